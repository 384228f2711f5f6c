//! Creating, growing and deleting topics.

use std::{collections::BTreeSet, time::Duration};

use futures::future::BoxFuture;
use semel_broker_replicas::Failure;
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    ClusterImage, CoordinatorKind, Topic,
    acl::{CLUSTER, Operation, Resource},
    config::broker::NUM_PARTITIONS,
    keys::KeyCheck,
};
use semel_model::TopicName;
use semel_node::{
    access::{Denied, Rights},
    controller_client::Repeat,
};
use semel_proto::{
    internal::v1::{self as internal, delete_topics_request::topic::By},
    metadata::topic_id,
    v1,
};

use super::{Admin, queues};
use crate::context::RequestContext;

/// A log directory with a partition of this name is taken for Kafka's, and a node does not start on it.
const KAFKA_METADATA_TOPIC: &str = "__cluster_metadata";

/// The topic that a deletion names, if it is known here.
fn named<'a>(image: &'a ClusterImage, by: Option<&By>) -> Option<&'a Topic> {
    match by? {
        By::Name(name) => image.topic_by_name(name),
        By::TopicId(id) => image.topic(topic_id(id).ok()?),
    }
}

/// As Kafka: who may not describe a topic learns neither whether it exists nor the name of its id.
fn check_deletion(rights: &Rights, by: Option<&By>, known: Option<&Topic>) -> Result<(), Failure> {
    let unknown = |code| Err(Failure::new(code, "there is no such topic"));
    let delete = |name| rights.require_unless(Operation::Delete, Operation::Delete, Resource::topic(name));
    // Deleting its state deletes a queue.
    if let Some(queue) =
        known.filter(|topic| rights.sees(topic.name.as_str())).and_then(semel_metadata::queue::name_of)
    {
        rights.require(Operation::Delete, Resource::group(queue))?;
    }
    match (by, known) {
        (Some(By::Name(name)), known) => {
            rights.require_unless(Operation::Delete, Operation::Describe, Resource::topic(name))?;
            if known.is_none()
                && !rights.permits(Operation::Delete, Resource::topic(name))
                && !rights.permits(Operation::Delete, CLUSTER)
            {
                return unknown(ErrorCode::UnknownTopicOrPartition);
            }
            Ok(delete(name)?)
        }
        (_, Some(topic)) => Ok(delete(topic.name.as_str()).map_err(Denied::unnamed)?),
        // The controller may know it already.
        (_, None) if rights.permits(Operation::Delete, CLUSTER) => Ok(()),
        (_, None) => unknown(ErrorCode::UnknownTopicId),
    }
}

fn not_by_clients(name: &str) -> v1::Error {
    let message = format!("the coordinators keep groups and transactions in {name:?}");
    v1::Error::new(v1::ErrorCode::InvalidTopicException, message)
}

impl Admin {
    /// For how long a client's creations and deletions of partitions are refused (`controller_mutation_rate`).
    #[must_use]
    pub fn mutation_throttle(&self, context: &RequestContext) -> Duration {
        self.quotas.mutation_throttle(context)
    }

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
        // Each once: the controller refuses a name that a request has twice.
        let missing: BTreeSet<_> = names
            .filter(|name| image.topic_by_name(name).is_none() && *name != KAFKA_METADATA_TOPIC)
            .collect();
        missing
            .into_iter()
            .filter_map(|name| TopicName::new(name).ok())
            .filter(|name| !name.is_internal() && !name.as_str().starts_with(semel_metadata::queue::PREFIX))
            .collect()
    }

    /// Each topic has its own result.
    pub async fn create_topics(
        &self,
        context: &RequestContext,
        request: internal::CreateTopicsRequest,
        within: Duration,
    ) -> Result<internal::CreateTopicsResponse, Failure> {
        self.create_topics_boxed(context, request, within).await
    }

    fn create_topics_boxed<'a>(
        &'a self,
        context: &'a RequestContext,
        mut request: internal::CreateTopicsRequest,
        within: Duration,
    ) -> BoxFuture<'a, Result<internal::CreateTopicsResponse, Failure>> {
        Box::pin(async move {
            let (image, rights, is_real) =
                (self.membership.metadata.image(), self.access.of(context), !request.validate_only);
            let admit = |topic: &v1::NewTopic| {
                rights.require_unless(Operation::Create, Operation::Create, Resource::topic(&topic.name))?;
                if topic.name == KAFKA_METADATA_TOPIC {
                    let why =
                        format!("{KAFKA_METADATA_TOPIC} is the name of Kafka's metadata log: choose another");
                    return Err(Failure::new(ErrorCode::InvalidRequest, why));
                }
                queues::check_new_topic(topic)?;
                topic.configs.iter().try_for_each(|(name, value)| self.require_registry_for(name, value))?;
                if !is_real || image.topic_by_name(&topic.name).is_some() {
                    return Ok(());
                }
                let partitions = match (topic.partitions, topic.assignments.len()) {
                    (0, 0) => self.membership.settings.value(NUM_PARTITIONS),
                    (0, assigned) => i32::try_from(assigned).unwrap_or(i32::MAX),
                    (partitions, _) => partitions,
                };
                self.quotas.admit_mutations(context, partitions)
            };
            let mut refused = Vec::new();
            request.topics.retain(|topic| {
                let Err(failure) = admit(topic) else { return true };
                let (name, error) = (topic.name.clone(), Some(Failure::to_grpc(&failure)));
                refused.push(v1::create_topics_response::Result { name, error, ..Default::default() });
                false
            });
            if request.topics.is_empty() && !refused.is_empty() {
                return Ok(internal::CreateTopicsResponse { results: refused, metadata_index: 0 });
            }
            let mut response = self
                .forward(context, within, Repeat::OnlyIfNotSent, &request, |mut client, request| async move {
                    client.create_topics(request).await
                })
                .await?;
            for created in response.results.iter().filter(|result| is_real && result.error.is_none()) {
                context.audit(
                    "create_topic",
                    format_args!("{:?} with {} partitions", created.name, created.partitions),
                );
            }
            self.applied(response.metadata_index).await;
            response.results.extend(refused);
            Ok(response)
        })
    }

    /// Each topic has its own result. Errors: TOPIC_DELETION_DISABLED.
    pub async fn delete_topics(
        &self,
        context: &RequestContext,
        topics: Vec<internal::delete_topics_request::Topic>,
        within: Duration,
    ) -> Result<internal::DeleteTopicsResponse, Failure> {
        self.delete_topics_boxed(context, topics, within).await
    }

    fn delete_topics_boxed<'a>(
        &'a self,
        context: &'a RequestContext,
        topics: Vec<internal::delete_topics_request::Topic>,
        within: Duration,
    ) -> BoxFuture<'a, Result<internal::DeleteTopicsResponse, Failure>> {
        Box::pin(async move {
            self.check_may_delete()?;
            let mut request =
                internal::DeleteTopicsRequest { topics, restore_window_ms: self.restore_window_ms() };
            let mut refused = Vec::new();
            let (image, rights) = (self.membership.metadata.image(), self.access.of(context));
            let allowed = request.topics.iter().filter_map(|topic| {
                let known = named(&image, topic.by.as_ref());
                known.filter(|_| check_deletion(&rights, topic.by.as_ref(), known).is_ok())
            });
            let undeletable = self.undeletable_copies(context, &image, allowed.collect()).await;
            request.topics.retain(|topic| {
                let (by, known) = (topic.by.as_ref(), named(&image, topic.by.as_ref()));
                let admitted = check_deletion(&rights, by, known).and_then(|()| match known {
                    Some(known) if CoordinatorKind::of_topic(known.name.as_str()).is_some() => {
                        Err(not_by_clients(known.name.as_str()).into())
                    }
                    Some(known) => match undeletable.get(&known.id) {
                        Some(failure) => Err(failure.clone()),
                        None => self.quotas.admit_mutations(context, known.partition_count()),
                    },
                    None => Ok(()),
                });
                let Err(failure) = admitted else { return true };
                let (name, topic_id) = match (known.filter(|known| rights.sees(known.name.as_str())), by) {
                    (_, Some(By::Name(name))) => (name.clone(), Default::default()),
                    (Some(known), _) => (known.name.to_string(), known.id.to_bytes().to_vec().into()),
                    (None, Some(By::TopicId(id))) => (String::new(), id.clone()),
                    (None, None) => Default::default(),
                };
                refused.push(internal::delete_topics_response::Result {
                    name,
                    topic_id,
                    error: Some(failure.to_grpc()),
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
                context.audit("delete_topic", format_args!("{:?}", deleted.name));
            }
            self.applied(response.metadata_index).await;
            response.results.extend(refused);
            Ok(response)
        })
    }

    /// Each topic has its own result.
    pub async fn create_partitions(
        &self,
        context: &RequestContext,
        request: internal::CreatePartitionsRequest,
        within: Duration,
    ) -> Result<internal::CreatePartitionsResponse, Failure> {
        self.create_partitions_boxed(context, request, within).await
    }

    fn create_partitions_boxed<'a>(
        &'a self,
        context: &'a RequestContext,
        mut request: internal::CreatePartitionsRequest,
        within: Duration,
    ) -> BoxFuture<'a, Result<internal::CreatePartitionsResponse, Failure>> {
        Box::pin(async move {
            let (image, rights, is_real) =
                (self.membership.metadata.image(), self.access.of(context), !request.validate_only);
            let admit = |topic: &internal::create_partitions_request::Topic| {
                rights.require(Operation::Alter, Resource::topic(&topic.name))?;
                let checks_all = |topic| {
                    crate::Cluster::new(self.membership.clone()).key_check(&image, topic) == KeyCheck::All
                };
                if image.metadata_version() < semel_metadata::version::SAFE_DEFAULTS
                    && image.topic_by_name(&topic.name).is_some_and(checks_all)
                {
                    let why = format!(
                        "{:?} checks idempotency keys, and brokers find those of Kafka clients after partitions were added only \
                         once the upgrade is finished: run semel cluster upgrade",
                        topic.name
                    );
                    return Err(Failure::new(ErrorCode::PolicyViolation, why));
                }
                // Which shard holds a key follows from their number.
                if CoordinatorKind::of_topic(&topic.name).is_some() {
                    return Err(not_by_clients(&topic.name).into());
                }
                if let Some(queue) = image.topic_by_name(&topic.name).and_then(semel_metadata::queue::name_of)
                {
                    let why = format!(
                        "the state of the queue {queue} has one partition, which serves any number of workers"
                    );
                    return Err(Failure::new(ErrorCode::InvalidTopicException, why));
                }
                let added = image
                    .topic_by_name(&topic.name)
                    .map(|known| topic.count.saturating_sub(known.partition_count()));
                added.filter(|_| is_real).map_or(Ok(()), |added| self.quotas.admit_mutations(context, added))
            };
            let mut refused = Vec::new();
            request.topics.retain(|topic| {
                let Err(failure) = admit(topic) else { return true };
                refused.push(internal::create_partitions_response::Result {
                    name: topic.name.clone(),
                    error: Some(Failure::to_grpc(&failure)),
                });
                false
            });
            if request.topics.is_empty() {
                return Ok(internal::CreatePartitionsResponse { results: refused, metadata_index: 0 });
            }
            let mut response = self
                .forward(context, within, Repeat::OnlyIfNotSent, &request, |mut client, request| async move {
                    client.create_partitions(request).await
                })
                .await?;
            for grown in response.results.iter().filter(|result| is_real && result.error.is_none()) {
                context.audit("create_partitions", format_args!("topic {:?}", grown.name));
            }
            self.applied(response.metadata_index).await;
            response.results.extend(refused);
            Ok(response)
        })
    }
}
