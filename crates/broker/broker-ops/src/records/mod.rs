//! Operations on the partitions of this broker.

mod confirm;
pub(crate) mod fetch;
mod final_holes;
mod given_keys;
mod inspect;
pub(crate) mod markers;
mod moved_keys;
pub(crate) mod offsets;
pub(crate) mod produce;
pub(crate) mod queue_log;
mod sibling_keys;

use std::sync::Arc;

use semel_broker_replicas::{Failure, Partition, Partitions, membership::Membership};
use semel_env::Clock;
use semel_kafka_wire::ErrorCode;
use semel_metadata::acl::{Operation, Resource};
use semel_model::{PartitionIndex, TopicId, TopicPartition};
use semel_node::{
    access::{Denied, Rights},
    controller_client::ProducerIds,
};
use semel_runtime::budget::{Budget, Principal};

use crate::{
    access::Access,
    activity::{Activity, Refused},
    context::RequestContext,
    coordinators::Coordinators,
    peers::Peers,
    producer_ids,
    quotas::Quotas,
    searches::Searches,
};

/// A user's calls to coordinators about the first batches of transactions.
const VERIFICATIONS_MAX: usize = 1024;
/// A user's searches by timestamp. Each takes a blocking thread, and decompresses a batch.
const SEARCHES_MAX: usize = 16;
/// Lookups of one topic's idempotency keys for other brokers. Each takes a blocking thread.
const KEY_LOOKUPS_MAX: usize = 16;

/// A topic as a request names it.
#[derive(Clone, Copy, Debug)]
pub enum TopicRef<'a> {
    /// By its name.
    Name(&'a str),
    /// By its id.
    Id(TopicId),
}

/// Writes and reads the partitions of this broker.
pub struct Records {
    membership: Arc<Membership>,
    partitions: Arc<Partitions>,
    coordinators: Arc<Coordinators>,
    quotas: Arc<Quotas>,
    access: Arc<Access>,
    producer_ids: ProducerIds,
    verifications: Budget,
    searches: Budget,
    key_lookups: Budget,
    peers: Arc<Peers>,
    pub(crate) activity: Arc<Activity>,
    clock: Arc<dyn Clock>,
    /// For calls from threads that have none.
    runtime: tokio::runtime::Handle,
}

impl Records {
    pub(crate) fn new(
        membership: Arc<Membership>,
        partitions: Arc<Partitions>,
        coordinators: Arc<Coordinators>,
        quotas: Arc<Quotas>,
        access: Arc<Access>,
        clock: Arc<dyn Clock>,
        activity: Arc<Activity>,
    ) -> Self {
        let producer_ids = producer_ids::of_broker(&membership);
        let peers = Arc::new(Peers::new(membership.clone()));
        Self {
            peers,
            activity,
            membership,
            partitions,
            coordinators,
            quotas,
            access,
            producer_ids,
            verifications: Budget::new("transaction_verifications", VERIFICATIONS_MAX),
            searches: Budget::new("offset_searches", SEARCHES_MAX),
            key_lookups: Budget::new("key_lookups", KEY_LOOKUPS_MAX),
            clock,
            runtime: tokio::runtime::Handle::current(),
        }
    }

    /// Records a refused read or write of an existing topic, for `semel explain`.
    #[cold]
    pub fn note_refused(
        &self,
        context: &RequestContext,
        kind: Refused<'_>,
        (topic, index): (TopicRef<'_>, i32),
        error: semel_proto::v1::Error,
    ) {
        let image = self.membership.metadata.image();
        let topic = match topic {
            TopicRef::Name(name) => image.topic_by_name(name),
            TopicRef::Id(id) => image.topic(id),
        };
        let operation = if matches!(kind, Refused::Read) { Operation::Read } else { Operation::Write };
        // Some requests are refused before they are authorized. They must not put findings on another tenant's topic.
        if let Some(topic) = topic
            && self.access.by(&image, context).permits(operation, Resource::topic(topic.name.as_str()))
        {
            self.activity.refused(context, kind, (topic.id, index), error);
        }
    }

    /// Searches logs by timestamp on a blocking thread, in the client's turn. Once this is dropped no further search is admitted.
    pub async fn search<T: Send + 'static>(
        &self,
        principal: Principal,
        search: impl FnOnce(Searches) -> T + Send + 'static,
    ) -> Result<T, tokio::task::JoinError> {
        Searches::run(self.searches.of(principal).acquire(1).await, search).await
    }

    /// The partition that a client names, if it may do `operation` to the topic.
    fn partition(
        &self,
        context: &RequestContext,
        operation: Operation,
        topic: TopicRef<'_>,
        index: i32,
    ) -> Result<Arc<Partition>, Failure> {
        self.checked(&mut TopicRights::new(self.access.of(context), operation), topic, index)
    }

    /// The same for one of many: every operation of a client on a partition begins here.
    ///
    /// Errors: TOPIC_AUTHORIZATION_FAILED, whether the topic exists or not; those of [`hosted`](Self::hosted).
    fn checked(
        &self,
        rights: &mut TopicRights,
        topic: TopicRef<'_>,
        index: i32,
    ) -> Result<Arc<Partition>, Failure> {
        let found = self.hosted(topic, index);
        if rights.rights.is_limited() {
            match (&found, topic) {
                (Ok(partition), TopicRef::Name(_)) => rights.require(partition)?,
                (Ok(partition), TopicRef::Id(_)) => rights.require(partition).map_err(Denied::unnamed)?,
                (Err(_), TopicRef::Name(name)) => rights.require_name(name)?,
                (Err(_), TopicRef::Id(id)) => match self.membership.metadata.image().topic(id) {
                    Some(known) => rights.require_name(known.name.as_str()).map_err(Denied::unnamed)?,
                    None => {
                        return Err(Failure::new(
                            ErrorCode::UnknownTopicId,
                            format!("no topic with id {id}"),
                        ));
                    }
                },
            }
        }
        if let Ok(partition) = &found {
            let image = || self.membership.metadata.image();
            queue_log::check_access(image, &rights.rights, rights.operation, partition.topic.as_str())?;
        }
        found
    }

    /// The partition that a node names.
    ///
    /// Errors: UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN_TOPIC_ID, NOT_LEADER_OR_FOLLOWER, KAFKA_STORAGE_ERROR.
    fn hosted(&self, topic: TopicRef<'_>, index: i32) -> Result<Arc<Partition>, Failure> {
        match topic {
            TopicRef::Name(name) => self.partitions.by_name(name, index),
            TopicRef::Id(topic) => {
                self.partitions.by_id(TopicPartition { topic, partition: PartitionIndex(index) })
            }
        }
    }
}

/// A client's right to one operation, decided once for the partitions of a topic that follow each other.
struct TopicRights {
    rights: Rights,
    operation: Operation,
    last: Option<(TopicId, Result<(), Denied>)>,
}

impl TopicRights {
    const fn new(rights: Rights, operation: Operation) -> Self {
        Self { rights, operation, last: None }
    }

    fn require(&mut self, partition: &Partition) -> Result<(), Denied> {
        match &self.last {
            Some((topic, result)) if *topic == partition.id.topic => result.clone(),
            _ => {
                self.last.insert((partition.id.topic, self.require_name(partition.topic.as_str()))).1.clone()
            }
        }
    }

    fn require_name(&self, topic: &str) -> Result<(), Denied> {
        self.rights.require(self.operation, Resource::topic(topic))
    }
}
