//! A request without its body.

use std::sync::Arc;

use semel_broker_ops::{Access, Origin, RequestContext};
use semel_kafka_gateway::{self as gateway, ClientSoftware};
use semel_kafka_wire::ErrorCode;
use semel_metadata::acl::{Operation, Resource};
use semel_node::access::Rights;
use tokio::time::Instant;

/// Who sent a request, and what its header says.
pub(crate) struct Call {
    pub(crate) context: RequestContext,
    /// As they were when the request came.
    pub(crate) rights: Rights,
    pub(crate) version: i16,
    /// When it had been read.
    pub(crate) received: Instant,
    /// The client's library, if it said.
    pub(crate) software: Option<Arc<ClientSoftware>>,
}

impl Call {
    pub(crate) fn new(header: &gateway::RequestContext, access: &Access) -> Self {
        let context = RequestContext {
            principal: header.client.user.clone(),
            is_node: false,
            granted_transactional_id: None,
            host: Some(header.connection.peer),
            listener: header.connection.listener.clone(),
            client_id: if header.client_id.is_some() { header.client.id.clone() } else { Arc::default() },
            origin: Origin::Kafka {
                connection: header.connection.id,
                request: header.number,
                has_waited: false,
            },
        };
        Self {
            rights: access.of(&context),
            context,
            version: header.version,
            received: header.received,
            software: header.software.clone(),
        }
    }

    /// Whether the client says that it is librdkafka, or one of the libraries around it.
    pub(crate) fn is_librdkafka(&self) -> bool {
        self.software.as_ref().is_some_and(|said| {
            said.name.starts_with("confluent-kafka-")
                || said.name.contains("rdkafka")
                || said.version.contains("rdkafka")
        })
    }

    /// Errors: TOPIC_AUTHORIZATION_FAILED.
    pub(crate) fn require_on_topic(&self, operation: Operation, topic: &str) -> Result<(), ErrorCode> {
        self.rights
            .require(operation, Resource::topic(topic))
            .map_err(|_| ErrorCode::TopicAuthorizationFailed)
    }
}
