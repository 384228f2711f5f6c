//! Where a queue's letters go, whether they may, and the append that takes them there.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use semel_broker_replicas::Failure;
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    ClusterImage, Topic,
    acl::{Operation, Resource},
    config::{
        broker::ERRORS_DEADLETTERQUEUE_AUTO_CREATE_TOPICS_ENABLE as AUTO_CREATE,
        dead_letters::{check_name, check_topic, topic_of},
        group::ERRORS_DEADLETTERQUEUE_COPY_RECORD_ENABLE,
        resolve_group, resolve_topic,
        topic::{
            CLEANUP_POLICY, ERRORS_DEADLETTERQUEUE_GROUP_ENABLE, MAX_MESSAGE_BYTES, MESSAGE_TIMESTAMP_TYPE,
        },
    },
    keys::KeyCheck,
};
use semel_model::{PartitionIndex, TopicName};
use semel_node::transport::grpc::{Channel, ChannelConfig, channel};
use semel_partition::share::LetterFormat;
use semel_proto::{
    internal::v1::CreateTopicsRequest,
    v1::{self, log_service_client::LogServiceClient, produce_request::Payload},
};
use semel_runtime::budget::Budget;

use super::{DeadLetters, Shared};
use crate::context::RequestContext;

/// Of a batch with several letters.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Batches on their way to one leader, so that one that hangs leaves room for the others.
const IN_FLIGHT_PER_LEADER_MAX: usize = 8;
/// For the creation of a topic, and for the replication of a batch.
const TIMEOUT: Duration = Duration::from_secs(10);
/// What the leader gets beyond that, to say why it took so long.
const GRACE: Duration = Duration::from_secs(1);

/// A partition of a dead-letter topic.
pub(super) struct Destination {
    topic: TopicName,
    partition: PartitionIndex,
    pub(super) leader: Arc<Leader>,
    pub(super) format: LetterFormat,
}

/// A broker that leads partitions of dead-letter topics.
pub(super) struct Leader {
    channel: Channel,
    pub(super) in_flight: Budget,
}

impl DeadLetters {
    /// By the metadata of this moment; a topic that is missing is created if it may be. `None`: no letters are needed, because the
    /// group no longer has a dead-letter topic, or the records are in that topic already.
    pub(super) async fn destination(&self, shared: &Shared) -> Result<Option<Destination>, Failure> {
        let (image, source) = (self.membership.metadata.image(), shared.partition.topic.as_str());
        let Some(name) = topic_of(&image, &shared.group).filter(|name| *name != source) else {
            return Ok(None);
        };
        check_name(name, Some(&self.membership.settings.now().all)).map_err(|why| {
            Failure::new(ErrorCode::InvalidConfig, format!("the dead-letter topic {name:?} {why}"))
        })?;
        let group =
            resolve_group(&image, self.membership.id, self.membership.settings.statics(), &shared.group);
        let owner = owner(&image, &shared.group);
        let rights = self.access.by(&image, &owner);
        let copies = match group.is_given(ERRORS_DEADLETTERQUEUE_COPY_RECORD_ENABLE) {
            true => group.value(ERRORS_DEADLETTERQUEUE_COPY_RECORD_ENABLE),
            // The default must not stop a group whose letters need no such right.
            false => rights.permits(Operation::Read, Resource::topic(source)),
        };
        rights.require(Operation::Write, Resource::topic(name))?;
        if copies {
            rights.require(Operation::Read, Resource::topic(source))?;
        }
        if image.topic_by_name(name).is_none() {
            self.create(&owner, name).await?;
        }
        let image = self.membership.metadata.image();
        let topic = image.topic_by_name(name).ok_or_else(|| Failure::unknown_topic(name))?;
        self.partition_of(&image, topic, shared.partition.id.partition, copies).map(Some)
    }

    fn partition_of(
        &self,
        image: &ClusterImage,
        topic: &Topic,
        source: PartitionIndex,
        copies: bool,
    ) -> Result<Destination, Failure> {
        let settings =
            resolve_topic(image, self.membership.id, self.membership.settings.statics(), &topic.configs);
        check_topic(&settings).map_err(|why| {
            Failure::new(ErrorCode::InvalidConfig, format!("the topic {} {why}", topic.name))
        })?;
        let partition = PartitionIndex(source.0 % topic.partition_count().max(1));
        let leader = topic.partition(partition).and_then(|state| image.broker(state.leader?));
        let no_leader = || {
            Failure::new(ErrorCode::LeaderNotAvailable, format!("{}-{partition} has no leader", topic.name))
        };
        let format = LetterFormat {
            copies,
            copy_bytes_max: settings.size(MAX_MESSAGE_BYTES),
            has_keys: KeyCheck::of(image, topic, &settings).accepts_keys(),
            batch_bytes_max: settings.size(MAX_MESSAGE_BYTES).min(BATCH_BYTES_MAX),
        };
        Ok(Destination {
            topic: topic.name.clone(),
            partition,
            leader: self.leader(&leader.ok_or_else(no_leader)?.grpc_address)?,
            format,
        })
    }

    /// With the cluster's default partitions and replicas, as in Kafka.
    async fn create(&self, owner: &RequestContext, name: &str) -> Result<(), Failure> {
        if !self.membership.settings.now().all.value(AUTO_CREATE) {
            let why =
                format!("the dead-letter topic {name:?} does not exist, and {} is false", AUTO_CREATE.name());
            return Err(Failure::new(ErrorCode::UnknownTopicOrPartition, why));
        }
        let configs = [
            (ERRORS_DEADLETTERQUEUE_GROUP_ENABLE.name(), "true"),
            (MESSAGE_TIMESTAMP_TYPE.name(), "CreateTime"),
            (CLEANUP_POLICY.name(), "delete"),
        ];
        let configs = configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let topics = vec![v1::NewTopic { name: name.to_owned(), configs, ..Default::default() }];
        let response = self
            .admin
            .create_topics(owner, CreateTopicsRequest { topics, validate_only: false }, TIMEOUT)
            .await?;
        let mut errors = response.results.into_iter().filter_map(|result| result.error);
        // Another partition's leader may have been first.
        errors
            .find(|error| error.error_code() != v1::ErrorCode::TopicAlreadyExists)
            .map_or(Ok(()), |error| Err(error.into()))
    }

    /// Ends when the batch is with all in-sync replicas; gives the number of letters that the topic had already.
    pub(super) async fn append(&self, to: &Destination, batch: Bytes) -> Result<u64, Failure> {
        let request = v1::ProduceRequest {
            topic: to.topic.to_string(),
            partition: to.partition.0,
            payload: Some(Payload::Batch(batch)),
            acks: v1::Acks::All.into(),
            require_idempotency_keys: to.format.has_keys,
            timeout_ms: i32::try_from(TIMEOUT.as_millis()).unwrap_or(i32::MAX),
            ..Default::default()
        };
        let mut leader = LogServiceClient::new(to.leader.channel.clone());
        let error = match tokio::time::timeout(TIMEOUT + GRACE, leader.produce(request)).await {
            Ok(Ok(response)) => return Ok(response.get_ref().duplicates.len() as u64),
            Ok(Err(status)) => v1::Error::from_status(&status),
            Err(_) => v1::Error::new(v1::ErrorCode::RequestTimedOut, "its leader did not respond"),
        };
        let message = format!("cannot append to {}-{}: {}", to.topic, to.partition, error.message);
        Err(v1::Error { message, ..error }.into())
    }

    fn leader(&self, address: &Arc<str>) -> Result<Arc<Leader>, Failure> {
        let mut leaders = self.leaders.lock();
        if let Some(known) = leaders.get(address) {
            return Ok(known.clone());
        }
        let image = self.membership.metadata.image();
        leaders.retain(|known, _| image.brokers().any(|broker| broker.grpc_address == *known));
        let channel = channel(address, &ChannelConfig::default())
            .map_err(|error| Failure::new(ErrorCode::BrokerNotAvailable, error.to_string()))?;
        let new = Arc::new(Leader {
            channel,
            in_flight: Budget::new("dead_letter_batches_per_leader", IN_FLIGHT_PER_LEADER_MAX),
        });
        leaders.insert(address.clone(), new.clone());
        Ok(new)
    }
}

/// The user in whose name a group's letters are written. Settings that were made without ACLs, or by a node, have none.
fn owner(image: &ClusterImage, group: &str) -> RequestContext {
    let broker = RequestContext::broker().clone();
    let Some(owner) = &image.group_notes(group).dead_letter_owner else { return broker };
    let host = owner.host.map(|ip| SocketAddr::new(ip, 0));
    RequestContext { principal: owner.user.as_str().into(), is_node: false, host, ..broker }
}
