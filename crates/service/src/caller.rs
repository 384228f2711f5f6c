//! Who a gRPC call comes from, as the server has established it.

use std::sync::{Arc, LazyLock};

use semel_model::ANONYMOUS;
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
