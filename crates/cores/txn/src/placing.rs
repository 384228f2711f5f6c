//! Who writes a marker: the leader of its partition, or the group coordinator that holds the shard where the partition is one
//! of committed offsets. And what the writer's answer means.

use std::time::Duration;

use semel_kafka_wire::ErrorCode;
use semel_metadata::{ClusterImage, CoordinatorKind, Shard};
use semel_model::{BrokerId, LeaderEpoch, PartitionIndex, TopicPartition};
use semel_rsm::shard::route::Owner;

use crate::transaction::Partition;

/// How long one writer may take. An attempt that outlives its repetition is refused there: a marker says when its transaction began.
pub const WRITE_TIMEOUT: Duration = Duration::from_secs(15);

/// Who writes a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Writer {
    /// Its leader.
    Broker(BrokerId),
    /// The group coordinator that owns it.
    Group(PartitionIndex),
}

impl Writer {
    /// Whether the node that this was by `before` is fenced, gone or newly isolated `now`, so that its response is not worth waiting for.
    #[must_use]
    pub fn is_lost(self, before: &ClusterImage, now: &ClusterImage) -> bool {
        match self {
            Self::Broker(id) => !now.is_alive(id) || now.is_isolated(id) && !before.is_isolated(id),
            Self::Group(index) => {
                let shard = Shard { kind: CoordinatorKind::Group, index };
                Owner::of(before, shard).is_some_and(|owner| owner.is_replaced(now, shard))
            }
        }
    }
}

/// A partition under one leadership. A marker must not reach the next one: its leader has not heard when the transactions
/// began that ended before its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    /// Which partition.
    pub partition: TopicPartition,
    /// The leadership that the marker is for.
    pub leader_epoch: LeaderEpoch,
}

/// Where a marker has to go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// There.
    Writer(Writer, Address),
    /// Nobody leads the partition, or nobody holds the shard: later.
    Nobody,
    /// The topic is not in the metadata: gone, or not known here yet.
    UnknownTopic,
}

/// Who writes `partition`, by this metadata.
#[must_use]
pub fn place_of(image: &ClusterImage, partition: &Partition) -> Place {
    // Restored metadata gets added partitions and the coordinators' topics back when their brokers report them.
    let missing = || match image.history().restore() {
        Some(restore) if restore.incomplete().next().is_some() => Place::Nobody,
        _ => Place::UnknownTopic,
    };
    let Some(topic) = image.topic_by_name(partition.topic.as_str()) else {
        return if partition.topic.is_internal() { missing() } else { Place::UnknownTopic };
    };
    let Some(state) = topic.partition(partition.index) else { return missing() };
    let identity = TopicPartition { topic: topic.id, partition: partition.index };
    let address = Address { partition: identity, leader_epoch: state.leader_epoch };
    if CoordinatorKind::of_topic(partition.topic.as_str()) == Some(CoordinatorKind::Group) {
        return Place::Writer(Writer::Group(partition.index), address);
    }
    state.leader.map_or(Place::Nobody, |leader| Place::Writer(Writer::Broker(leader), address))
}

/// Markers for one node share a lane, so that one that is down holds up nobody else's.
#[must_use]
pub fn lane(image: &ClusterImage, partition: &Partition) -> u64 {
    const GROUP: u64 = 1 << 32;
    match place_of(image, partition) {
        Place::Writer(Writer::Broker(leader), _) => u64::from(leader.0.cast_unsigned()),
        Place::Writer(Writer::Group(index), _) => {
            let shard = Shard { kind: CoordinatorKind::Group, index };
            let owner = image.lease(shard).and_then(|lease| lease.owner);
            owner.map_or(GROUP, |owner| {
                GROUP + u64::from(u32::from_be_bytes([owner.0[0], owner.0[1], owner.0[2], owner.0[3]]))
            })
        }
        Place::Nobody | Place::UnknownTopic => u64::MAX,
    }
}

/// Whether nothing is owed to a partition any more after its writer has answered with `code`.
#[must_use]
pub const fn is_settled(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::None
            // The partition has seen a newer epoch, so this transaction was ended there by an operator.
            | ErrorCode::InvalidProducerEpoch
            // A partition that only its coordinator writes: a producer may name it, and can have nothing there.
            | ErrorCode::InvalidTopicException
    )
}

#[cfg(test)]
mod tests {

    use semel_metadata::{PartitionState, Record, testing::new_partition};
    use semel_model::{MetadataIndex, TopicId, TopicName};

    use super::*;

    /// A topic `a` whose partitions 0 and 1 are led by brokers 1 and 2, and 2 by nobody.
    fn image() -> ClusterImage {
        let mut image = ClusterImage::new();
        let topics = [("a", vec![Some(1), Some(2), None]), ("__consumer_offsets", vec![Some(1)])];
        for (number, (name, leaders)) in (1..).zip(topics) {
            let id = TopicId::from_bytes([number; 16]);
            image.apply(MetadataIndex(1), &Record::TopicCreated { id, name: TopicName::new(name).unwrap() });
            for (index, leader) in (0..).zip(leaders) {
                let first = new_partition(id, index, &[BrokerId(1), BrokerId(2)]);
                let state = PartitionState { leader: leader.map(BrokerId), ..first };
                image.apply(MetadataIndex(2), &Record::PartitionState(state));
            }
        }
        image
    }

    fn partition(topic: &str, index: i32) -> Partition {
        Partition { topic: TopicName::new(topic).unwrap(), index: PartitionIndex(index) }
    }

    #[test]
    fn each_marker_goes_where_its_partition_is_written() {
        let image = image();
        let place = |topic, index| match place_of(&image, &partition(topic, index)) {
            Place::Writer(writer, _) => format!("{writer:?}"),
            Place::Nobody => "later".to_owned(),
            Place::UnknownTopic => "unknown".to_owned(),
        };
        assert_eq!(place("a", 1), "Broker(BrokerId(2))");
        assert_eq!(place("a", 2), "later");
        assert_eq!(place("a", 3), "unknown");
        assert_eq!(place("b", 0), "unknown");
        // Led by broker 1, and written by its owner alone.
        assert_eq!(place("__consumer_offsets", 0), "Group(PartitionIndex(0))");
        let lanes = [("a", 0), ("a", 1), ("a", 2), ("__consumer_offsets", 0)]
            .map(|(topic, index)| lane(&image, &partition(topic, index)));
        assert!(lanes.iter().enumerate().all(|(at, lane)| !lanes[..at].contains(lane)), "{lanes:?}");
    }
}
