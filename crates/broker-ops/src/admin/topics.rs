//! Creating, growing and deleting topics.

use std::time::Duration;

use semel_broker_replicas::Failure;
use semel_metadata::{ClusterImage, CoordinatorKind, Topic};
use semel_model::TopicName;
use semel_proto::{internal::v1 as internal, metadata::topic_id, v1};
use semel_service::controllers::Repeat;

use super::Admin;
use crate::context::RequestContext;

/// The topic, if coordinators keep their state in it.
fn internal_topic<'a>(
    image: &'a ClusterImage,
    topic: &internal::delete_topics_request::Topic,
) -> Option<&'a Topic> {
    use internal::delete_topics_request::topic::By;
    let topic = match topic.by.as_ref()? {
        By::Name(name) => image.topic_by_name(name),
        By::TopicId(id) => image.topic(topic_id(id).ok()?),
    };
    topic.filter(|topic| CoordinatorKind::of_topic(topic.name.as_str()).is_some())
}

fn not_by_clients(name: &str) -> v1::Error {
    let message = format!("the coordinators keep groups and transactions in {name:?}");
    v1::Error::new(v1::ErrorCode::InvalidTopicException, message)
}

impl Admin {
    /// Of the topics that a client has asked about, those that don't exist and are created for it (`auto.create.topics.enable`).
    pub fn topics_to_create<'a>(
        &self,
        _context: &RequestContext,
        names: impl Iterator<Item = &'a str>,
    ) -> Vec<TopicName> {
        if !self.membership.settings.now().auto_create_topics {
            return Vec::new();
        }
        let image = self.membership.metadata.image();
        let missing = names.filter(|name| image.topic_by_name(name).is_none());
        missing.filter_map(|name| TopicName::new(name).ok()).filter(|name| !name.is_internal()).collect()
    }

    /// Each topic has its own result.
    pub async fn create_topics(
        &self,
        context: &RequestContext,
        request: internal::CreateTopicsRequest,
        within: Duration,
    ) -> Result<internal::CreateTopicsResponse, Failure> {
        let response = self
            .forward(context, within, Repeat::OnlyIfNotSent, &request, |mut client, request| async move {
                client.create_topics(request).await
            })
            .await?;
        self.applied(response.metadata_index).await;
        Ok(response)
    }

    /// Each topic has its own result. Errors: TOPIC_DELETION_DISABLED.
    pub async fn delete_topics(
        &self,
        context: &RequestContext,
        topics: Vec<internal::delete_topics_request::Topic>,
        within: Duration,
    ) -> Result<internal::DeleteTopicsResponse, Failure> {
        self.check_may_delete()?;
        let mut request =
            internal::DeleteTopicsRequest { topics, restore_window_ms: self.restore_window_ms() };
        let mut refused = Vec::new();
        let image = self.membership.metadata.image();
        request.topics.retain(|topic| {
            let Some(internal) = internal_topic(&image, topic) else { return true };
            refused.push(internal::delete_topics_response::Result {
                name: internal.name.to_string(),
                topic_id: internal.id.to_bytes().to_vec().into(),
                error: Some(not_by_clients(internal.name.as_str())),
            });
            false
        });
        if request.topics.is_empty() {
            return Ok(internal::DeleteTopicsResponse { results: refused, metadata_index: 0 });
        }
        let answer = self.forward(
            context,
            within,
            Repeat::OnlyIfNotSent,
            &request,
            |mut client, request| async move { client.delete_topics(request).await },
        );
        let mut response = answer.await.inspect_err(|error| {
            tracing::info!(topics = ?request.topics, asked_by = %context, %error, "topics may have been deleted");
        })?;
        for deleted in response.results.iter().filter(|result| result.error.is_none()) {
            tracing::info!(topic = deleted.name, asked_by = %context, "topic deleted");
        }
        self.applied(response.metadata_index).await;
        response.results.extend(refused);
        Ok(response)
    }

    /// Each topic has its own result.
    pub async fn create_partitions(
        &self,
        context: &RequestContext,
        mut request: internal::CreatePartitionsRequest,
        within: Duration,
    ) -> Result<internal::CreatePartitionsResponse, Failure> {
        // Which shard holds a key follows from their number.
        let mut refused = Vec::new();
        request.topics.retain(|topic| {
            let is_internal = CoordinatorKind::of_topic(&topic.name).is_some();
            if is_internal {
                let error = Some(not_by_clients(&topic.name));
                refused
                    .push(internal::create_partitions_response::Result { name: topic.name.clone(), error });
            }
            !is_internal
        });
        if request.topics.is_empty() {
            return Ok(internal::CreatePartitionsResponse { results: refused, metadata_index: 0 });
        }
        let mut response = self
            .forward(context, within, Repeat::OnlyIfNotSent, &request, |mut client, request| async move {
                client.create_partitions(request).await
            })
            .await?;
        self.applied(response.metadata_index).await;
        response.results.extend(refused);
        Ok(response)
    }
}
