//! Deleted topics that can be restored. Carried to the controller.

use std::{cmp::Reverse, time::Duration};

use semel_kafka_wire::ErrorCode;
use semel_metadata::config::broker::{DELETE_TOPIC_ENABLE, SEMEL_TOPIC_RESTORE_WINDOW_MS};
use semel_model::TopicId;
use semel_proto::{internal::v1 as internal, metadata::topic_id_bytes, v1};
use semel_service::controllers::Repeat;

use crate::{failure::Failure, node::Node};

impl Node {
    /// Errors: TOPIC_DELETION_DISABLED.
    pub(super) fn check_may_delete(&self) -> Result<(), Failure> {
        if self.settings.value(DELETE_TOPIC_ENABLE) {
            return Ok(());
        }
        Err(Failure::new(
            ErrorCode::TopicDeletionDisabled,
            "topics can't be deleted: delete.topic.enable is false",
        ))
    }

    pub(super) fn restore_window_ms(&self) -> i64 {
        self.settings.value(SEMEL_TOPIC_RESTORE_WINDOW_MS)
    }

    /// The last one to be deleted first.
    pub(crate) fn deleted_topics(&self) -> Vec<v1::list_deleted_topics_response::Topic> {
        let image = self.metadata.image();
        let topics = image.trash().map(|trashed| v1::list_deleted_topics_response::Topic {
            name: trashed.topic.name.to_string(),
            topic_id: trashed.topic.id.to_string(),
            partitions: trashed.topic.partition_count(),
            deleted_at_ms: trashed.deleted_at.get(),
            restorable_until_ms: trashed.until.get(),
        });
        let mut topics: Vec<_> = topics.collect();
        topics.sort_by_key(|topic| Reverse(topic.deleted_at_ms));
        topics
    }

    /// Errors: UNKNOWN_TOPIC_ID, TOPIC_ALREADY_EXISTS, TOPIC_DELETION_DISABLED.
    pub(crate) async fn restore_topic(
        &self,
        asked: &v1::RestoreTopicRequest,
        within: Duration,
        asked_by: &str,
    ) -> Result<(), Failure> {
        if asked.replace {
            self.check_may_delete()?;
        }
        let (id, topic) = self.parse_id(&asked.topic_id)?;
        let request = internal::RestoreTopicRequest {
            topic_id: topic_id_bytes(id),
            replace: asked.replace,
            restore_window_ms: self.restore_window_ms(),
        };
        let restore = |mut client: semel_service::controllers::Client| {
            let request = request.clone();
            async move { client.restore_topic(request).await }
        };
        let response = self.controller.call(within, Repeat::OnlyIfNotSent, restore).await?;
        tracing::info!(topic, asked.replace, asked_by, "topic restored");
        self.applied(response.metadata_index).await;
        Ok(())
    }

    /// Errors: UNKNOWN_TOPIC_ID, TOPIC_DELETION_DISABLED.
    pub(crate) async fn purge_topic(
        &self,
        id: &str,
        within: Duration,
        asked_by: &str,
    ) -> Result<(), Failure> {
        self.check_may_delete()?;
        let (id, topic) = self.parse_id(id)?;
        let purge = |mut client: semel_service::controllers::Client| async move {
            client.purge_topic(internal::PurgeTopicRequest { topic_id: topic_id_bytes(id) }).await
        };
        let response = self.controller.call(within, Repeat::OnlyIfNotSent, purge).await?;
        tracing::info!(topic, asked_by, "topic purged");
        self.applied(response.metadata_index).await;
        Ok(())
    }

    /// The id in a request, and what the log calls its topic. Whether it is in the trash is for the controller to say.
    fn parse_id(&self, id: &str) -> Result<(TopicId, String), Failure> {
        let wrong =
            || Failure::new(ErrorCode::InvalidRequest, "a topic's id is 22 characters of URL-safe base64");
        let id = TopicId::parse(id).ok_or_else(wrong)?;
        let name = self
            .metadata
            .image()
            .trashed(id)
            .map_or_else(|| id.to_string(), |known| known.topic.name.to_string());
        Ok((id, name))
    }
}
