//! Deleted topics that can be restored. Forwarded to the controller.

use std::{cmp::Reverse, collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use semel_broker_replicas::{Failure, Partitions};
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    acl::{CLUSTER, Operation, Resource},
    config::broker::{DELETE_TOPIC_ENABLE, SEMEL_TOPIC_RESTORE_WINDOW_MS},
};
use semel_model::{BrokerId, TopicId};
use semel_node::{access::Denied, controller_client::Repeat};
use semel_proto::{internal::v1 as internal, metadata::topic_id_bytes, v1};
use tokio::task::spawn_blocking;

use super::Admin;
use crate::context::RequestContext;

/// How often it is checked whether a disk needs the space of deleted topics.
const SPACE_CHECK: Duration = Duration::from_secs(10);

impl Admin {
    /// Errors: TOPIC_DELETION_DISABLED.
    pub(super) fn check_may_delete(&self) -> Result<(), Failure> {
        if self.membership.settings.value(DELETE_TOPIC_ENABLE) {
            return Ok(());
        }
        Err(Failure::new(
            ErrorCode::TopicDeletionDisabled,
            "topics can't be deleted: delete.topic.enable is false",
        ))
    }

    pub(super) fn restore_window_ms(&self) -> i64 {
        self.membership.settings.value(SEMEL_TOPIC_RESTORE_WINDOW_MS)
    }

    /// The last one to be deleted first.
    pub fn deleted_topics(&self, context: &RequestContext) -> Vec<v1::list_deleted_topics_response::Topic> {
        let (image, rights) = (self.membership.metadata.image(), self.access.of(context));
        let topics =
            image.trash().filter(|trashed| rights.sees(trashed.topic.name.as_str())).map(|trashed| {
                v1::list_deleted_topics_response::Topic {
                    name: trashed.topic.name.to_string(),
                    topic_id: trashed.topic.id.to_string(),
                    partitions: trashed.topic.partition_count(),
                    deleted_at_ms: trashed.deleted_at.get(),
                    restorable_until_ms: trashed.until.get(),
                }
            });
        let mut topics: Vec<_> = topics.collect();
        topics.sort_by_key(|topic| Reverse(topic.deleted_at_ms));
        topics
    }

    /// The names of the deleted topics that need one of `brokers` to be restored whole.
    pub fn last_copies(&self, context: &RequestContext, brokers: &[i32]) -> BTreeSet<String> {
        let (image, rights) = (self.membership.metadata.image(), self.access.of(context));
        let brokers = brokers.iter().copied().map(BrokerId).collect();
        let names = image.trashed_only_on(&brokers).map(|topic| topic.name.to_string());
        names.filter(|name| rights.sees(name)).collect()
    }

    /// Errors: UNKNOWN_TOPIC_ID, TOPIC_ALREADY_EXISTS, TOPIC_DELETION_DISABLED.
    pub async fn restore_topic(
        &self,
        context: &RequestContext,
        asked: &v1::RestoreTopicRequest,
        within: Duration,
    ) -> Result<(), Failure> {
        let needs: &[_] =
            if asked.replace { &[Operation::Create, Operation::Delete] } else { &[Operation::Create] };
        let (id, topic) = self.trashed(context, &asked.topic_id, needs)?;
        if asked.replace {
            self.check_may_delete()?;
        }
        let request = internal::RestoreTopicRequest {
            topic_id: topic_id_bytes(id),
            replace: asked.replace,
            restore_window_ms: self.restore_window_ms(),
        };
        let response = self
            .forward(context, within, Repeat::OnlyIfNotSent, &request, |mut client, request| async move {
                client.restore_topic(request).await
            })
            .await?;
        tracing::info!(topic, asked.replace, asked_by = %context, "topic restored");
        context.audit("restore_topic", format_args!("{topic:?}"));
        self.applied(response.metadata_index).await;
        Ok(())
    }

    /// Errors: UNKNOWN_TOPIC_ID, TOPIC_DELETION_DISABLED.
    pub async fn purge_topic(
        &self,
        context: &RequestContext,
        id: &str,
        within: Duration,
    ) -> Result<(), Failure> {
        let (id, topic) = self.trashed(context, id, &[Operation::Delete])?;
        self.check_may_delete()?;
        let request = internal::PurgeTopicRequest { topic_id: topic_id_bytes(id) };
        let response = self
            .forward(context, within, Repeat::OnlyIfNotSent, &request, |mut client, request| async move {
                client.purge_topic(request).await
            })
            .await?;
        tracing::info!(topic, asked_by = %context, "topic purged");
        context.audit("purge_topic", format_args!("{topic:?}"));
        self.applied(response.metadata_index).await;
        Ok(())
    }

    /// Purges deleted topics before their time when a disk here needs their space, unless somebody has set that time. Runs until
    /// it is dropped.
    pub fn purge_trash_for_space(self: Arc<Self>, partitions: Arc<Partitions>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                tokio::time::sleep(SPACE_CHECK).await;
                let (image, partitions) = (self.membership.metadata.image(), partitions.clone());
                if image.trash().len() == 0
                    || self.membership.settings.now().all.is_given(SEMEL_TOPIC_RESTORE_WINDOW_MS)
                {
                    continue;
                }
                let in_the_way = spawn_blocking(move || partitions.trash_in_the_way(&image)).await;
                let Ok(Some(id)) = in_the_way else { continue };
                tracing::warn!(topic_id = %id, "disk is running out of space, purging a deleted topic early");
                if let Err(failure) =
                    self.purge_topic(RequestContext::broker(), &id.to_string(), SPACE_CHECK).await
                {
                    tracing::info!(error = failure.message, "cannot purge a deleted topic yet");
                }
            }
        })
    }

    /// The id in a request, and what the log calls its topic, if the client may do all of `needs` to it. Whether it is in the trash is
    /// for the controller to say.
    fn trashed(
        &self,
        context: &RequestContext,
        id: &str,
        needs: &[Operation],
    ) -> Result<(TopicId, String), Failure> {
        let wrong =
            || Failure::new(ErrorCode::InvalidRequest, "a topic's id is 22 characters of URL-safe base64");
        let id = TopicId::parse(id).ok_or_else(wrong)?;
        let (image, rights) = (self.membership.metadata.image(), self.access.of(context));
        let name = image.trashed(id).map(|known| known.topic.name.as_str());
        for &operation in needs {
            match name {
                Some(name) => rights
                    .require_unless(operation, operation, Resource::topic(name))
                    .map_err(Denied::unnamed)?,
                // The controller may know it already.
                None if rights.permits(operation, CLUSTER) => {}
                None => {
                    return Err(Failure::new(
                        ErrorCode::UnknownTopicId,
                        format!("no deleted topic has id {id}"),
                    ));
                }
            }
        }
        Ok((id, name.map_or_else(|| id.to_string(), str::to_owned)))
    }
}
