//! What the metadata says of shards and their logs: which a coordinator hosts, who leads a log, and when a checkpoint of it holds.

use std::collections::BTreeSet;

use semel_metadata::{
    ClusterImage, CoordinatorId, CoordinatorKind, Shard,
    config::{
        FileOwner,
        broker::MESSAGE_MAX_BYTES,
        resolve::given,
        topic::{MAX_MESSAGE_BYTES, SEMEL_COORDINATOR_SKIP_DAMAGED},
    },
};
use semel_model::{BrokerId, LeaderEpoch, Offset, PartitionIndex, Timestamp, TopicId};
use semel_record::BatchHeader;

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

/// Where a load goes on that has met damage at `offset`, if `semel.coordinator.skip.damaged` gives up that offset.
#[must_use]
pub fn end_of_skipped(image: &ClusterImage, shard: Shard, offset: Offset) -> Option<Offset> {
    let skipped =
        image.topic_by_name(shard.kind.topic())?.configs.get(SEMEL_COORDINATOR_SKIP_DAMAGED.name())?;
    end_of_range(skipped, shard.index, offset)
}

fn end_of_range(ranges: &str, shard: PartitionIndex, offset: Offset) -> Option<Offset> {
    let ranges = semel_metadata::config::skipped::parse(ranges)?;
    ranges.into_iter().find(|(of, range)| *of == shard && range.contains(offset)).map(|(_, range)| range.end)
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

    /// Whether an election since this leadership may have lost committed records.
    pub(crate) fn may_have_lost_records(self, image: &ClusterImage, shard: Shard) -> bool {
        let recovery =
            image.recovery(semel_model::TopicPartition { topic: self.topic, partition: shard.index });
        recovery
            .and_then(|one| one.unclean_epoch.max(one.forced_epoch))
            .is_some_and(|at| at > self.leader_epoch)
            && Self::of(image, shard) != Some(self)
    }
}

/// Whether `batches`, which the log has from the offset before `position`, begin with the last batch that a checkpoint has seen.
///
/// [`Origin`] alone cannot tell: a cluster that is restored from a copy reaches the same leader epochs again, with other records. Those
/// were `written` after the checkpoint was.
#[must_use]
pub fn confirms_checkpoint(batches: &[u8], position: Offset, written: Timestamp) -> bool {
    BatchHeader::parse(batches)
        .is_ok_and(|last| last.next_offset() == position && last.max_timestamp <= written)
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
    fn only_the_listed_offsets_of_a_shard_are_skipped() {
        let ends = [9, 10, 11, 12, 40]
            .map(|at| end_of_range("2:0-99, 3:10-12,3:40-50", PartitionIndex(3), Offset(at)));
        assert_eq!(ends, [None, Some(Offset(12)), Some(Offset(12)), None, Some(Offset(50))]);
    }

    #[test]
    fn a_log_that_went_another_way_does_not_confirm_a_checkpoint() {
        let mut batch = semel_record::BatchBuilder::new();
        batch.push(Timestamp(50), None, None, &[]);
        let last = batch.build().unwrap().stamped(Offset(9), LeaderEpoch(3)).bytes;
        assert!(confirms_checkpoint(&last, Offset(10), Timestamp(50)));
        assert!(!confirms_checkpoint(&last, Offset(10), Timestamp(49)), "appended after the checkpoint");
        assert!(!confirms_checkpoint(&last, Offset(9), Timestamp(50)), "no batch ends there");
        assert!(!confirms_checkpoint(&[], Offset(10), Timestamp(50)), "the log is shorter");
    }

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
