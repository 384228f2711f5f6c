//! What the metadata says of shards and their logs: which a coordinator hosts, who leads a log, and when a checkpoint of it holds.

use std::collections::BTreeSet;

use semel_metadata::{
    ClusterImage, CoordinatorId, CoordinatorKind, Shard,
    config::{FileOwner, broker::MESSAGE_MAX_BYTES, resolve::given, topic::MAX_MESSAGE_BYTES},
};
use semel_model::{BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicId};

/// The shards that a coordinator owns or is to take over.
#[must_use]
pub fn hosted_by(image: &ClusterImage, kind: CoordinatorKind, me: CoordinatorId) -> BTreeSet<PartitionIndex> {
    let own = image.leases(kind).filter(|lease| lease.owner == Some(me) || lease.successor == Some(me));
    own.map(|lease| lease.shard.index).collect()
}

/// The leader of a shard's partition, unless it is fenced.
#[must_use]
pub fn leader(image: &ClusterImage, shard: Shard) -> Option<BrokerId> {
    let partition = image.topic_by_name(shard.kind.topic())?.partition(shard.index)?;
    partition.leader.filter(|leader| image.is_alive(*leader))
}

/// `max.message.bytes` of a shard's topic, or else `message.max.bytes` of its leader, if either is given.
pub(crate) fn batch_bytes_max(image: &ClusterImage, shard: Shard) -> Option<usize> {
    let topic = image.topic_by_name(shard.kind.topic())?;
    let own = topic.configs.get(MAX_MESSAGE_BYTES.name()).and_then(|bytes| bytes.trim().parse().ok());
    own.or_else(|| {
        let state = topic.partition(shard.index)?;
        let broker = state.leader.or(state.replicas.first().copied())?;
        given(image, FileOwner::Broker(broker), None, MESSAGE_MAX_BYTES)?.try_into().ok()
    })
}

/// The log that a state was read from. A log may lose its end with its leader, so another leadership's is another log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The internal topic.
    pub topic: TopicId,
    /// Of the shard's partition.
    pub leader_epoch: LeaderEpoch,
}

impl Origin {
    /// A shard's log as it is now.
    #[must_use]
    pub fn of(image: &ClusterImage, shard: Shard) -> Option<Self> {
        let topic = image.topic_by_name(shard.kind.topic())?;
        Some(Self { topic: topic.id, leader_epoch: topic.partition(shard.index)?.leader_epoch })
    }
}

/// The last checkpoint of a shard's state, or where the reading of its log began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastCheckpoint {
    origin: Option<Origin>,
    position: Offset,
}

impl LastCheckpoint {
    /// Before anything was read.
    pub const NONE: Self = Self::new(None, Offset::ZERO);

    /// Of a state that is read from `origin`, from `position` on.
    #[must_use]
    pub const fn new(origin: Option<Origin>, position: Offset) -> Self {
        Self { origin, position }
    }

    /// Whether the state at `position` is to be written, and under which origin: if it is `records_min` further, and its log is
    /// still the `current` one. It then counts as written.
    pub fn advance(&mut self, current: Option<Origin>, position: Offset, records_min: i64) -> Option<Origin> {
        let origin =
            self.origin.filter(|_| self.origin == current && position.since(self.position) >= records_min)?;
        self.position = position;
        Some(origin)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_needs_new_records_of_the_same_leadership() {
        let origin =
            |epoch| Some(Origin { topic: TopicId::from_bytes([1; 16]), leader_epoch: LeaderEpoch(epoch) });
        let mut last = LastCheckpoint::new(origin(3), Offset(100));
        for (current, position, written) in [
            (origin(3), 109, None),
            (origin(4), 110, None),
            (None, 110, None),
            (origin(3), 110, origin(3)),
            (origin(3), 119, None),
        ] {
            assert_eq!(last.advance(current, Offset(position), 10), written, "{current:?} {position}");
        }
    }
}
