//! Operations on the partitions of this broker.

mod confirm;
pub(crate) mod fetch;
pub(crate) mod markers;
pub(crate) mod offsets;
pub(crate) mod produce;
pub(crate) mod visible;

use std::sync::Arc;

use semel_broker_membership::Membership;
use semel_broker_replicas::{Failure, Partition, Partitions};
use semel_env::Clock;
use semel_model::{PartitionIndex, TopicId, TopicPartition};

use crate::{context::RequestContext, coordinators::Coordinators, producer_ids::ProducerIds, quotas::Quotas};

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
    producer_ids: ProducerIds,
    clock: Arc<dyn Clock>,
}

impl Records {
    pub(crate) fn new(
        membership: Arc<Membership>,
        partitions: Arc<Partitions>,
        coordinators: Arc<Coordinators>,
        quotas: Arc<Quotas>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let producer_ids =
            ProducerIds::new(membership.id, membership.controller.clone(), membership.registration.clone());
        Self { membership, partitions, coordinators, quotas, producer_ids, clock }
    }

    /// The partition that a request names: every operation on one begins here.
    ///
    /// Errors: UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN_TOPIC_ID, NOT_LEADER_OR_FOLLOWER, KAFKA_STORAGE_ERROR.
    fn partition(
        &self,
        _context: &RequestContext,
        topic: TopicRef<'_>,
        index: i32,
    ) -> Result<Arc<Partition>, Failure> {
        match topic {
            TopicRef::Name(name) => self.partitions.by_name(name, index),
            TopicRef::Id(topic) => {
                self.partitions.by_id(TopicPartition { topic, partition: PartitionIndex(index) })
            }
        }
    }
}
