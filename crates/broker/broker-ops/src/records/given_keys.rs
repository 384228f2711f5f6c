//! A topic's first idempotency key begins its index.

use std::time::Duration;

use semel_broker_replicas::Failure;
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    acl::{Operation, Resource},
    keys::{KeyCheck, KeyNote},
};
use semel_node::controller_client::Repeat;
use semel_proto::{
    internal::v1::{
        NoteKeysRequest, controller_service_client::ControllerServiceClient, note_keys_request::Placed,
    },
    metadata::topic_id_bytes,
};

use super::{Records, TopicRef};
use crate::context::RequestContext;

const TIMEOUT: Duration = Duration::from_secs(10);
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(2);

impl Records {
    /// Before a batch with given keys: returns when the partition can check them, or its append will say why not.
    ///
    /// Errors: NOT_ENOUGH_REPLICAS, which clients retry, if the controller cannot be reached.
    pub async fn prepare_for_keys(
        &self,
        context: &RequestContext,
        topic: &str,
        index: i32,
    ) -> Result<(), Failure> {
        let Ok(partition) = self.hosted(TopicRef::Name(topic), index) else { return Ok(()) };
        let is_pending = || {
            partition.settings().keys.accepts_keys()
                && !partition.keeps_keys()
                && partition.leadership().is_ok()
        };
        if !is_pending() || !self.access.of(context).permits(Operation::Write, Resource::topic(topic)) {
            return Ok(());
        }
        let begin = async {
            if partition.settings().keys == KeyCheck::Unused {
                self.note_keys(partition.id.topic, KeyNote::Given).await?;
            }
            while is_pending() {
                tokio::time::sleep(POLL).await;
            }
            Some(())
        };
        tokio::time::timeout(TIMEOUT, Box::pin(begin)).await.ok().flatten().ok_or_else(|| {
            let why = format!(
                "the first idempotency key of {topic} needs the controller, which did not respond in time"
            );
            Failure::new(ErrorCode::NotEnoughReplicas, why)
        })
    }

    /// Has all replicas keep the keys that this broker finds without having been given one. Never ends.
    pub async fn note_found_keys(&self) {
        loop {
            tokio::time::sleep(SEARCH_INTERVAL).await;
            for topic in self.partitions.topics_with_unnoted_keys() {
                self.note_keys(topic, KeyNote::Given).await;
            }
        }
    }

    /// `None`: the controller cannot be reached.
    pub(super) async fn note_keys(&self, topic: semel_model::TopicId, note: KeyNote) -> Option<()> {
        let placed = match note {
            KeyNote::Given => None,
            KeyNote::Placed(followed, at) => Some(Placed { partitioners: followed.0, at_ms: at.get() }),
        };
        let request = &NoteKeysRequest { topic_id: topic_id_bytes(topic), placed };
        let call =
            |channel| async move { ControllerServiceClient::new(channel).note_keys(request.clone()).await };
        self.membership.controller.call_on(TIMEOUT, Repeat::Safe, call).await.ok().map(drop)
    }
}
