//! Who a gRPC call comes from, as the server has established it.

use std::sync::{Arc, LazyLock};

use semel_model::ANONYMOUS;
use semel_proto::v1::ClientIdentity;
use semel_runtime::budget::Principal;
use tonic::Request;

/// The sender of a gRPC call. The server puts it into the extensions of each request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// One of the cluster's nodes, or a tool with a node's identity: no ACL and no quota applies.
    Node,
    /// A client with this user name, which is [`ANONYMOUS`] without a login.
    User(Arc<str>),
}

impl Caller {
    /// Of a call; an anonymous client if the server has not said.
    #[must_use]
    pub fn of<T>(request: &Request<T>) -> Self {
        static NOBODY: LazyLock<Arc<str>> = LazyLock::new(|| ANONYMOUS.into());
        request.extensions().get().cloned().unwrap_or_else(|| Self::User(NOBODY.clone()))
    }

    /// The sender of a call, with the name that it gives itself in the header `client-id`.
    #[must_use]
    pub fn identity_of<T>(request: &Request<T>) -> ClientIdentity {
        let client_id = request.metadata().get("client-id").and_then(|value| value.to_str().ok());
        ClientIdentity {
            user: match Self::of(request) {
                Self::Node => String::new(),
                Self::User(user) => user.to_string(),
            },
            client_id: client_id.unwrap_or_default().to_owned(),
            host: request.remote_addr().map(|at| at.ip().to_canonical().to_string()).unwrap_or_default(),
        }
    }

    /// The sender of a call and its address, for the audit log.
    #[must_use]
    pub fn name_of<T>(request: &Request<T>) -> String {
        let at = request.remote_addr().map(|address| format!(" at {address}")).unwrap_or_default();
        match Self::of(request) {
            Self::Node => format!("a node{at}"),
            Self::User(user) => format!("user {user}{at}"),
        }
    }
}

impl From<Caller> for Principal {
    fn from(caller: Caller) -> Self {
        match caller {
            Caller::Node => Self::Node,
            Caller::User(user) => Self::User(user),
        }
    }
}
