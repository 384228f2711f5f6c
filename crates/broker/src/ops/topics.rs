//! Changes of topics and configurations, carried to the controller and awaited here.

use std::time::Duration;

use semel_metadata::{ClusterImage, CoordinatorKind, Topic};
use semel_model::MetadataIndex;
use semel_proto::{internal::v1 as internal, metadata::topic_id, v1};
use semel_service::controllers::Repeat;

use crate::{failure::Failure, node::Node};

/// A client's time limit, within bounds: Kafka's admin clients send 30 s or their own.
pub(crate) fn within(timeout_ms: i32) -> Duration {
    const LONGEST: Duration = Duration::from_secs(300);
    const SHORTEST: Duration = Duration::from_secs(1);
    Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0)).clamp(SHORTEST, LONGEST)
}

/// After a change is committed, how long to wait for it to be in force on this broker too.
const APPLY_WAIT: Duration = Duration::from_secs(5);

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

impl Node {
    pub(crate) async fn create_topics(
        &self,
        request: internal::CreateTopicsRequest,
        within: Duration,
    ) -> Result<internal::CreateTopicsResponse, Failure> {
        let response = self
            .controller
            .call(within, Repeat::OnlyIfNotSent, |mut client| {
                let request = request.clone();
                async move { client.create_topics(request).await }
            })
            .await?;
        self.applied(response.metadata_index).await;
        Ok(response)
    }

    pub(crate) async fn delete_topics(
        &self,
        topics: Vec<internal::delete_topics_request::Topic>,
        within: Duration,
        asked_by: &str,
    ) -> Result<internal::DeleteTopicsResponse, Failure> {
        self.check_may_delete()?;
        let mut request =
            internal::DeleteTopicsRequest { topics, restore_window_ms: self.restore_window_ms() };
        let mut refused = Vec::new();
        let image = self.metadata.image();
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
        let mut response = self
            .controller
            .call(within, Repeat::OnlyIfNotSent, |mut client| {
                let request = request.clone();
                async move { client.delete_topics(request).await }
            })
            .await
            .inspect_err(|error| tracing::info!(topics = ?request.topics, asked_by, %error, "topics may have been deleted"))?;
        for deleted in response.results.iter().filter(|result| result.error.is_none()) {
            tracing::info!(topic = deleted.name, asked_by, "topic deleted");
        }
        self.applied(response.metadata_index).await;
        response.results.extend(refused);
        Ok(response)
    }

    pub(crate) async fn create_partitions(
        &self,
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
            .controller
            .call(within, Repeat::OnlyIfNotSent, |mut client| {
                let request = request.clone();
                async move { client.create_partitions(request).await }
            })
            .await?;
        self.applied(response.metadata_index).await;
        response.results.extend(refused);
        Ok(response)
    }

    pub(crate) async fn alter_configs(
        &self,
        request: internal::AlterConfigsRequest,
        within: Duration,
    ) -> Result<internal::AlterConfigsResponse, Failure> {
        // Setting the same values again changes nothing, except for APPEND, which doesn't add what is there.
        let response = self
            .controller
            .call(within, Repeat::Safe, |mut client| {
                let request = request.clone();
                async move { client.alter_configs(request).await }
            })
            .await?;
        self.applied(response.metadata_index).await;
        Ok(response)
    }

    pub(crate) async fn describe_quorum(&self) -> Result<internal::DescribeQuorumResponse, Failure> {
        let response = self
            .controller
            .ask(Duration::from_secs(5), |mut client| async move {
                client.describe_quorum(internal::DescribeQuorumRequest {}).await
            })
            .await?;
        Ok(response)
    }

    pub(super) async fn applied(&self, index: u64) {
        self.metadata.wait_for(MetadataIndex(index), APPLY_WAIT).await;
    }
}
