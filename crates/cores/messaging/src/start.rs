//! Where a stream begins in a partition for which its group has no usable offset.

use std::collections::BTreeMap;

use semel_metadata::ClusterImage;
use semel_model::{Offset, PartitionIndex, TopicId, TopicPartition};

/// Begins the metadata of the offsets of a group that starts at the latest, which goes on with its number of first partitions.
const FIRST_PARTITIONS: &str = "semel.partitions=";

/// An end of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartAt {
    /// The log start offset.
    Earliest,
    /// The last stable offset. It is committed before anything is read, so that the next stream does not begin somewhere else.
    Latest,
}

/// A subscription's start position. Partitions that were added later are always read from their beginning.
#[derive(Debug)]
pub struct StartPolicy {
    start: StartAt,
    /// How many partitions each topic had when the group began to read it, as far as that is known.
    first_partitions: BTreeMap<TopicId, i32>,
}

/// Why a stream has got OFFSET_OUT_OF_RANGE. It ends, as any guess would repeat outputs or skip records.
#[derive(Debug, PartialEq, Eq)]
pub enum OutOfRange {
    /// Records were deleted before the group read them.
    Deleted,
    /// The log has gone back under the stream. The next stream begins at the group's offset.
    Truncated,
    /// The group's offset is wrong.
    BeyondEnd,
}

impl OutOfRange {
    /// For an offset that a partition which begins at `earliest` does not have.
    #[must_use]
    pub fn of(offset: Offset, earliest: Offset, has_fetched: bool) -> Self {
        match (offset < earliest, has_fetched) {
            (true, _) => Self::Deleted,
            (false, true) => Self::Truncated,
            (false, false) => Self::BeyondEnd,
        }
    }
}

impl StartPolicy {
    /// With the current partition count of each topic.
    pub const fn new(start: StartAt, partition_counts: BTreeMap<TopicId, i32>) -> Self {
        Self { start, first_partitions: partition_counts }
    }

    /// The partition whose offset's metadata must be read before [`start`](Self::start): one that has always existed.
    pub fn depends_on(&self, of: TopicPartition) -> Option<TopicPartition> {
        (self.start == StartAt::Latest).then_some(TopicPartition { partition: PartitionIndex(0), ..of })
    }

    /// Where to begin without a committed offset.
    pub fn start(&self, of: TopicPartition) -> StartAt {
        let is_added = self.first_partitions.get(&of.topic).is_some_and(|count| of.partition.get() >= *count);
        if is_added { StartAt::Earliest } else { self.start }
    }

    /// What is committed with each offset in a topic, for the group's later streams.
    pub fn metadata(&self, topic: TopicId) -> String {
        let count = self.first_partitions.get(&topic).filter(|_| self.start == StartAt::Latest);
        count.map_or_else(String::new, |count| format!("{FIRST_PARTITIONS}{count}"))
    }

    /// Takes the metadata of a committed offset.
    pub fn read_metadata(&mut self, topic: TopicId, metadata: &str, image: &ClusterImage) {
        let stored = metadata
            .strip_prefix(FIRST_PARTITIONS)
            .and_then(|rest| rest.split(' ').next()?.parse::<i32>().ok());
        // Somebody else has committed it, and the group may be older than any partition that was added.
        let stored = stored.or_else(|| Some(image.former_partition_counts(topic).next()?.0));
        if let Some((count, stored)) = self.first_partitions.get_mut(&topic).zip(stored) {
            *count = stored.min(*count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_stream_reads_added_partitions_from_their_beginning() {
        let topic = TopicId::ZERO;
        let policy = |count| StartPolicy::new(StartAt::Latest, [(topic, count)].into());
        let mut later = policy(3);
        later.read_metadata(topic, &(policy(2).metadata(topic) + " more"), &ClusterImage::new());
        let starts =
            [1, 2].map(|index| later.start(TopicPartition { topic, partition: PartitionIndex(index) }));
        assert_eq!(starts, [StartAt::Latest, StartAt::Earliest]);
    }

    #[test]
    fn an_offset_outside_the_log_has_a_cause() {
        assert_eq!(OutOfRange::of(Offset(4), Offset(5), true), OutOfRange::Deleted);
        assert_eq!(OutOfRange::of(Offset(9), Offset(5), true), OutOfRange::Truncated);
        assert_eq!(OutOfRange::of(Offset(9), Offset(5), false), OutOfRange::BeyondEnd);
    }
}
