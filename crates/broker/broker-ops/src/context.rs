//! Who a request comes from.

use std::{
    fmt,
    net::SocketAddr,
    sync::{Arc, LazyLock},
};

use semel_proto::internal::v1 as internal;
use semel_runtime::budget::Principal;

/// The sender of a request. Cheap to clone.
#[derive(Clone, Debug)]
pub struct RequestContext {
    /// The authenticated user, or [`semel_model::ANONYMOUS`]; empty for the broker itself.
    pub principal: Arc<str>,
    /// Whether it is one of the cluster's nodes, to which no ACL applies.
    pub is_node: bool,
    /// The client's address.
    pub host: Option<SocketAddr>,
    /// The name of the listener that it came through.
    pub listener: Arc<str>,
    /// What the client calls itself.
    pub client_id: Arc<str>,
    /// Its protocol.
    pub origin: Origin,
    /// A transactional id that a broker has made for the client, which needs no ACL for it.
    pub granted_transactional_id: Option<Arc<str>>,
}

/// The protocol of a request, and what only that one tells.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A Kafka client, which relies on the order of its connection's requests.
    Kafka {
        /// The connection's number at this broker.
        connection: u64,
        /// The request's number in the connection, from 1.
        request: u64,
        /// Whether its version is older than THROTTLING_QUOTA_EXCEEDED: it has waited for its quota, and is not refused.
        has_waited: bool,
    },
    /// A gRPC client.
    Grpc {
        /// Its `user-agent` header.
        user_agent: Arc<str>,
    },
    /// The cluster's own work, to which no quota applies.
    Broker,
}

impl RequestContext {
    /// Of what a broker does for itself.
    #[must_use]
    pub fn broker() -> &'static Self {
        static BROKER: LazyLock<RequestContext> = LazyLock::new(|| RequestContext {
            principal: Arc::default(),
            is_node: true,
            granted_transactional_id: None,
            host: None,
            listener: Arc::default(),
            client_id: Arc::default(),
            origin: Origin::Broker,
        });
        &BROKER
    }

    /// The numbers of a Kafka request's connection, and of the request in it.
    pub(crate) const fn connection(&self) -> Option<(u64, u64)> {
        match self.origin {
            Origin::Kafka { connection, request, .. } => Some((connection, request)),
            Origin::Grpc { .. } | Origin::Broker => None,
        }
    }

    /// As Java prints an address, which is what DescribeGroups shows: `/127.0.0.1`.
    pub(crate) fn client_host(&self) -> String {
        self.host.map(|host| format!("/{}", host.ip().to_canonical())).unwrap_or_default()
    }

    /// Whether quotas apply.
    pub(crate) fn is_client(&self) -> bool {
        !self.is_node && self.origin != Origin::Broker
    }

    /// Notes in the audit log that it has changed something.
    pub(crate) fn audit(&self, action: &str, what: fmt::Arguments<'_>) {
        semel_runtime::audit::change(self, action, what);
    }

    /// As it travels to another node.
    pub(crate) fn forwarded(&self) -> internal::RequestContext {
        internal::RequestContext {
            principal: self.principal.to_string(),
            client_host: self.client_host(),
            listener: self.listener.to_string(),
            client_id: self.client_id.to_string(),
        }
    }
}

impl From<&RequestContext> for Principal {
    fn from(context: &RequestContext) -> Self {
        if context.is_client() { Self::User(context.principal.clone()) } else { Self::Node }
    }
}

/// For the log.
impl fmt::Display for RequestContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.origin {
            Origin::Kafka { .. } => write!(f, "user {}, Kafka client {}", self.principal, self.client_id)?,
            Origin::Grpc { user_agent } if self.is_node => write!(f, "a node, gRPC client {user_agent}")?,
            Origin::Grpc { user_agent } => write!(f, "user {}, gRPC client {user_agent}", self.principal)?,
            Origin::Broker => return f.write_str("this broker"),
        }
        match self.host {
            Some(host) => write!(f, " at {host}"),
            None => f.write_str(" at an unknown address"),
        }
    }
}
