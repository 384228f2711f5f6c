//! A request without its body.

use std::sync::Arc;

use semel_broker_ops::{Origin, RequestContext};
use semel_kafka_gateway::{self as gateway, ClientSoftware};
use tokio::time::Instant;

/// Who sent a request, and what its header says.
pub(crate) struct Call {
    pub(crate) context: RequestContext,
    pub(crate) version: i16,
    /// When it had been read.
    pub(crate) received: Instant,
    /// The client's library, if it said.
    pub(crate) software: Option<Arc<ClientSoftware>>,
}

impl From<&gateway::RequestContext> for Call {
    fn from(header: &gateway::RequestContext) -> Self {
        let context = RequestContext {
            principal: header.client.user.clone(),
            host: Some(header.connection.peer),
            listener: header.connection.listener.clone(),
            client_id: if header.client_id.is_some() { header.client.id.clone() } else { Arc::default() },
            origin: Origin::Kafka { connection: header.connection.id, request: header.number },
        };
        Self {
            context,
            version: header.version,
            received: header.received,
            software: header.software.clone(),
        }
    }
}
