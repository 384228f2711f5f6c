//! Publish, and reads by offset, for the broker's HTTP listener.

use std::{sync::Arc, time::Duration};

use semel_broker_grpc::Gate;
use semel_broker_ops::{Quotas, RequestContext};
use semel_metadata::{
    ClusterImage, Topic,
    acl::{Operation, Resource},
    config::topic::{SEMEL_HTTP_HEADERS, SEMEL_HTTP_IDEMPOTENCY_KEY},
};
use semel_model::{PartitionIndex, TopicPartition, lineage::Lineage};
use semel_node::transport::grpc::ResponseShare;
use semel_proto::v1::{self, Error, list_offsets_request::Position};
use semel_runtime::budget::{Principal, Share};
use tokio::time::Instant;

use crate::{
    call::{Call, retry},
    error::{classify, not_found},
    jobs::{Jobs, Owners},
    node::Node,
    placement::unknown_topic,
    publish::{Conditions, PublishError, publish_if},
    shares::principal,
    subscribe::fetcher::Fetcher,
};

/// How long a read is tried, besides the time that it waits for records.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// An authenticated caller that has not come through gRPC.
pub struct DirectCall {
    pub(crate) gate: Arc<Gate<Node>>,
    pub(crate) owners: Arc<Owners>,
    pub(crate) call: Call,
}

/// What a topic takes from a request that publishes over HTTP.
pub struct WebhookSettings {
    /// `semel.http.idempotency.key`; empty if it is not set.
    pub key: Arc<str>,
    /// `semel.http.headers`; empty if it is not set.
    pub headers: Arc<str>,
    /// Whether `key` is set, and the topic checks idempotency keys.
    pub checks_keys: bool,
}

/// Reads one partition at its leader, with the caller's rights and quotas.
#[derive(Clone)]
pub struct PartitionReader {
    call: Call,
    fetcher: Arc<Fetcher>,
    topic: String,
    partition: TopicPartition,
    isolation: v1::Isolation,
}

impl DirectCall {
    /// Who calls.
    #[must_use]
    pub const fn context(&self) -> &RequestContext {
        &self.call.context
    }

    /// Whose share of a budget the call takes.
    #[must_use]
    pub fn principal(&self) -> Principal {
        principal(self.context())
    }

    /// The calls of JobService.
    #[must_use]
    pub(crate) fn jobs(&self, memory: crate::jobs::ShareFor) -> Jobs {
        Jobs::new(self.gate.clone(), self.owners.clone(), self.call.clone(), memory)
    }

    /// The broker's quotas.
    #[must_use]
    pub fn quotas(&self) -> &Arc<Quotas> {
        &self.call.node.ops.quotas
    }

    /// The number of a topic's partitions.
    pub async fn partition_count(&self, topic: &str) -> Result<i32, Error> {
        self.find(topic, Operation::Describe, |_, topic| topic.partition_count()).await
    }

    /// The settings of a topic that the caller may write to.
    pub async fn webhook_settings(&self, topic: &str) -> Result<WebhookSettings, Error> {
        let settings = |image: &ClusterImage, topic: &Topic| {
            let [key, headers] = [SEMEL_HTTP_IDEMPOTENCY_KEY, SEMEL_HTTP_HEADERS]
                .map(|setting| topic.configs.get(setting.name()).cloned().unwrap_or_default());
            let checks_keys =
                !key.is_empty() && self.call.node.ops.cluster.key_check(image, topic).accepts_keys();
            WebhookSettings { key, headers, checks_keys }
        };
        self.find(topic, Operation::Write, settings).await
    }

    /// Stores all of the records, which are for one topic, or none.
    pub async fn publish(
        &self,
        records: Vec<v1::PublishRecord>,
        conditions: Conditions<'_>,
        deadline: Instant,
    ) -> Result<Vec<v1::PublishResult>, PublishError> {
        let refused = |error| PublishError { error: Box::new(error), is_repeatable: true };
        let _in_flight = self.gate.enter().map_err(|failure| refused(failure.to_grpc()))?;
        Box::pin(publish_if(&self.call, v1::PublishRequest { records, atomic: true }, conditions, deadline))
            .await
            .map_err(|mut failed| {
                // The next attempt gets another producer, if this one was fenced.
                failed.error.retriable = classify(&failed.error).retry_cause().is_some();
                failed
            })
    }

    /// A reader whose reads of this broker's own logs count in `memory`.
    pub async fn reader(
        &self,
        topic: &str,
        index: i32,
        isolation: v1::Isolation,
        memory: Share,
    ) -> Result<PartitionReader, Error> {
        let (id, count) =
            self.find(topic, Operation::Read, |_, topic| (topic.id, topic.partition_count())).await?;
        if !(0..count).contains(&index) {
            return Err(not_found(format!("topic {topic} has no partition {index}")));
        }
        let call = Call { response_share: Some(ResponseShare(memory)), ..self.call.clone() };
        let partition = TopicPartition { topic: id, partition: PartitionIndex(index) };
        Ok(PartitionReader {
            fetcher: Arc::new(Fetcher::new(call.clone())),
            call,
            topic: topic.to_owned(),
            partition,
            isolation,
        })
    }

    async fn find<T>(
        &self,
        name: &str,
        operation: Operation,
        select: impl FnOnce(&ClusterImage, &Topic) -> T,
    ) -> Result<T, Error> {
        self.call.rights().require(operation, Resource::topic(name))?;
        let image = self.call.image_with(|image| image.topic_by_name(name).is_some()).await;
        let topic = image.topic_by_name(name).ok_or_else(|| unknown_topic(name))?;
        Ok(select(&image, topic))
    }
}

impl PartitionReader {
    /// A reader of another partition of the topic. The two share their calls to leaders.
    #[must_use]
    pub fn of_partition(&self, index: i32) -> Self {
        Self {
            partition: TopicPartition { partition: PartitionIndex(index), ..self.partition },
            ..self.clone()
        }
    }

    /// Which positions are valid in its topic.
    #[must_use]
    pub fn lineage(&self) -> Lineage {
        self.call.node.image().lineage(self.partition.topic)
    }

    /// The index of its partition.
    #[must_use]
    pub const fn index(&self) -> i32 {
        self.partition.partition.get()
    }

    /// Whether it returns open and aborted transactions.
    #[must_use]
    pub const fn isolation(&self) -> v1::Isolation {
        self.isolation
    }

    /// The number of its topic's partitions; 0 once the topic is deleted.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.call.node.image().topic(self.partition.topic).map_or(0, |topic| topic.partitions.len())
    }

    /// Waits until its topic has more than `count` partitions.
    pub async fn until_more_partitions(&self, count: usize) {
        let mut changes = self.call.node.ops.cluster.changes();
        while self.partition_count() <= count {
            if changes.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// The offset of a named position.
    pub async fn offset_of(&self, position: Position) -> Result<i64, Error> {
        let list = || {
            self.call.list_offset(
                self.topic.clone(),
                self.partition,
                v1::list_offsets_request::query::At::Position(position.into()),
                self.isolation,
            )
        };
        Ok(retry(Instant::now() + READ_TIMEOUT, list).await?.offset)
    }

    /// The records from `offset` on. At the end of the partition it waits `until` then.
    pub async fn fetch(
        &self,
        offset: i64,
        max_bytes: i32,
        until: Instant,
    ) -> Result<v1::FetchResponse, Error> {
        let fetch = |address| {
            let wait = until.saturating_duration_since(Instant::now());
            let wait_ms = i32::try_from(wait.as_millis()).unwrap_or(i32::MAX);
            let request = v1::FetchRequest {
                topic: self.topic.clone(),
                partition: self.partition.partition.get(),
                offset,
                isolation: self.isolation.into(),
                stop_at_end: wait_ms == 0,
                max_bytes,
                ..Default::default()
            };
            self.fetcher.fetch(address, request, wait_ms)
        };
        let fetched = retry(until + READ_TIMEOUT, || self.call.at_leader(self.partition, fetch)).await;
        // The right may have been revoked during the wait.
        self.call.rights().require(Operation::Read, Resource::topic(&self.topic))?;
        fetched
    }
}
