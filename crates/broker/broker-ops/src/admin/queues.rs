//! Creating, changing and deleting work queues. A queue has the ACLs of the group with its name; its state topic needs none.

use std::time::Duration;

use futures::future::BoxFuture;
use semel_broker_replicas::Failure;
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    ClusterImage, Topic,
    acl::{Operation, Resource},
    config::topic::{MIN_INSYNC_REPLICAS, SEMEL_QUEUE_POLICY},
    min_isr,
    queue::{self, FIXED_SETTINGS, QueuePolicy},
    replication::DEFAULT_FACTOR,
};
use semel_node::controller_client::Repeat;
use semel_proto::{
    internal::v1::{self as internal, alter_configs_request, delete_topics_request},
    metadata::topic_id_bytes,
    v1::{self, alter_configs_request::change},
};

use super::Admin;
use crate::context::RequestContext;

const TIMEOUT: Duration = Duration::from_secs(20);
/// What clients may set on a state topic.
const FREE_SETTINGS: [&str; 4] = [
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
    "min.insync.replicas",
    "semel.auto.reassign",
];

/// What is done to a queue's state topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueChange {
    /// It is created.
    Create,
    /// It has lost its settings in a metadata recovery, and gets them again.
    Adopt,
    /// It gets another policy.
    Alter,
}

impl Admin {
    /// Creates a queue, or gives one that exists this policy. Errors: TOPIC_ALREADY_EXISTS if another call has just created it.
    pub fn put_queue<'a>(
        &'a self,
        context: &'a RequestContext,
        name: &'a str,
        policy: &'a QueuePolicy,
        change: QueueChange,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let (image, rights) = (self.membership.metadata.image(), self.access.of(context));
            let state =
                queue::state_topic(name).map_err(|why| Failure::new(ErrorCode::InvalidRequest, why))?;
            let is_new = change != QueueChange::Alter;
            if is_new {
                rights.require_unless(Operation::Create, Operation::Create, Resource::topic(name))?;
            } else {
                rights.require(Operation::AlterConfigs, Resource::group(name))?;
            }
            let fixed = FIXED_SETTINGS.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
            let settings = fixed.chain([(SEMEL_QUEUE_POLICY.name().to_owned(), policy.to_string())]);
            match image.topic_by_name(state.as_str()) {
                None => {
                    self.quotas.admit_mutations(context, 1)?;
                    let mut topic = replicated_like(&image, policy);
                    topic.name = state.to_string();
                    topic.configs.extend(settings);
                    self.create_state_topic(context, topic).await?;
                }
                Some(topic) if change != QueueChange::Create => {
                    self.set_state_topic(context, topic, settings).await?;
                }
                Some(_) => {
                    return Err(Failure::new(
                        ErrorCode::TopicAlreadyExists,
                        format!("there is a topic {state} already"),
                    ));
                }
            }
            context.audit(
                if is_new { "create_queue" } else { "alter_queue" },
                format_args!("{name:?}: {:?}", policy.to_string()),
            );
            Ok(())
        })
    }

    /// Deletes a queue's state topic, which can be restored as any other.
    pub fn delete_queue<'a>(
        &'a self,
        context: &'a RequestContext,
        state: &'a Topic,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let name = queue::name_of(state).unwrap_or_default();
            self.access.of(context).require(Operation::Delete, Resource::group(name))?;
            self.quotas.admit_mutations(context, 1)?;
            let by = Some(delete_topics_request::topic::By::TopicId(topic_id_bytes(state.id)));
            let topics = vec![delete_topics_request::Topic { by }];
            let response = self.delete_topics(RequestContext::broker(), topics, TIMEOUT).await?;
            first_error(response.results.into_iter().map(|result| result.error))?;
            context.audit("delete_queue", format_args!("{name:?}"));
            Ok(())
        })
    }

    /// Notes in the audit log that dead jobs were redriven or discarded.
    pub fn audit_redrive(&self, context: &RequestContext, queue: &str, discards: bool, jobs: i64) {
        context.audit(
            if discards { "discard_jobs" } else { "redrive_jobs" },
            format_args!("{jobs} of queue {queue:?}"),
        );
    }
}

impl Admin {
    async fn create_state_topic(&self, context: &RequestContext, topic: v1::NewTopic) -> Result<(), Failure> {
        let request = internal::CreateTopicsRequest { topics: vec![topic], validate_only: false };
        let create = |mut client: semel_node::controller_client::Client, request| async move {
            client.create_topics(request).await
        };
        let response = self.forward(context, TIMEOUT, Repeat::Safe, &request, create).await?;
        self.applied(response.metadata_index).await;
        first_error(response.results.into_iter().map(|result| result.error))
    }

    async fn set_state_topic(
        &self,
        context: &RequestContext,
        topic: &Topic,
        settings: impl Iterator<Item = (String, String)>,
    ) -> Result<(), Failure> {
        let set = |(name, value)| v1::alter_configs_request::Change {
            name,
            value,
            operation: change::Operation::Set.into(),
        };
        let resource = alter_configs_request::Resource {
            r#type: v1::ResourceType::Topic.into(),
            name: topic.name.to_string(),
            changes: settings.map(set).collect(),
            ..Default::default()
        };
        let request = internal::AlterConfigsRequest { resources: vec![resource], validate_only: false };
        let alter = |mut client: semel_node::controller_client::Client, request| async move {
            client.alter_configs(request).await
        };
        let response = self.forward(context, TIMEOUT, Repeat::Safe, &request, alter).await?;
        self.applied(response.metadata_index).await;
        first_error(response.results.into_iter().map(|result| result.error))
    }
}

/// Refuses a client's topic that would be taken for a queue's state.
pub(super) fn check_new_topic(topic: &v1::NewTopic) -> Result<(), Failure> {
    if topic.name.starts_with(queue::PREFIX) {
        let why = format!(
            "names that begin with {} are for the state of queues: use semel queue create",
            queue::PREFIX
        );
        return Err(Failure::new(ErrorCode::InvalidTopicException, why));
    }
    topic.configs.iter().try_for_each(|(name, value)| check_not_policy(name, value))
}

/// Refuses a client's change of what a queue relies on.
pub(super) fn check_settings(
    image: &ClusterImage,
    asked: &alter_configs_request::Resource,
) -> Result<(), Failure> {
    if asked.r#type() != v1::ResourceType::Topic || asked.client_metrics {
        return Ok(());
    }
    if image.topic_by_name(&asked.name).and_then(queue::name_of).is_none() {
        return asked.changes.iter().try_for_each(|change| check_not_policy(&change.name, &change.value));
    }
    if asked.replace || asked.changes.iter().any(|change| !FREE_SETTINGS.contains(&&*change.name)) {
        let why = format!(
            "{} holds the state of a queue: use semel queue alter; only {} can be set",
            asked.name,
            FREE_SETTINGS.join(", ")
        );
        return Err(Failure::new(ErrorCode::InvalidConfig, why));
    }
    Ok(())
}

fn check_not_policy(name: &str, value: &str) -> Result<(), Failure> {
    if name == SEMEL_QUEUE_POLICY.name() && !value.is_empty() {
        return Err(Failure::new(
            ErrorCode::InvalidConfig,
            format!("{name} cannot be set: use semel queue create"),
        ));
    }
    Ok(())
}

/// A state topic that is as safe as the safest of the queue's topics, and no less than the defaults.
fn replicated_like(image: &ClusterImage, policy: &QueuePolicy) -> v1::NewTopic {
    let sources = || policy.topics.iter().filter_map(|name| image.topic_by_name(name));
    let factor =
        sources().map(Topic::replication_factor).max().filter(|factor| *factor > DEFAULT_FACTOR).unwrap_or(0);
    let minimum = sources().filter_map(min_isr::of_topic).max().filter(|minimum| *minimum > 1);
    v1::NewTopic {
        partitions: 1,
        replication_factor: factor.try_into().unwrap_or(i32::MAX),
        configs: minimum
            .map(|count| (MIN_INSYNC_REPLICAS.name().to_owned(), count.to_string()))
            .into_iter()
            .collect(),
        ..Default::default()
    }
}

fn first_error(errors: impl Iterator<Item = Option<v1::Error>>) -> Result<(), Failure> {
    errors.flatten().next().map_or(Ok(()), |error| Err(error.into()))
}
