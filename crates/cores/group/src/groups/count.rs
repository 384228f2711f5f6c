//! How much a shard holds: for metrics.

use std::collections::BTreeMap;

use semel_metadata::ClusterImage;
use semel_model::Offset;

use crate::{
    consumer::{self, Change},
    machine::{Group, GroupState, Record},
    offsets::PartitionKey,
    streams,
};

/// Of one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Groups by type and state, in Kafka's words. Groups that only have offsets are not counted.
    pub groups: BTreeMap<(&'static str, &'static str), u64>,
    /// Generations and group epochs that have begun since the shard was loaded.
    pub rebalances: u64,
    /// Committed offsets, in the order of their groups; no more than [`OFFSETS_MAX`].
    pub offsets: Vec<(PartitionKey, Offset)>,
    /// How many committed offsets there are beside those.
    pub offsets_left_out: u64,
}

/// The most committed offsets that one shard lists: each becomes a time series.
pub const OFFSETS_MAX: usize = 2_000;

impl Group {
    /// Looks at every group and committed offset.
    #[must_use]
    pub fn count(&self) -> Counts {
        let mut groups = BTreeMap::new();
        for group in self.groups.values() {
            *groups.entry(group.names()).or_default() += 1;
        }
        let offsets: Vec<_> = self.offsets.committed().take(OFFSETS_MAX).collect();
        let offsets_left_out = self.offsets.count().saturating_sub(offsets.len()) as u64;
        let rebalances = self.rebalances;
        Counts { groups, rebalances, offsets, offsets_left_out }
    }

    /// Whether it is known, without a look at any group, that [`count`](Self::count) says what it did for an earlier state.
    #[must_use]
    pub fn counts_like(&self, earlier: &Self) -> bool {
        self.groups.ptr_eq(&earlier.groups)
            && self.offsets.shares_committed(&earlier.offsets)
            && self.rebalances == earlier.rebalances
    }

    /// Whether a record begins a rebalance's new generation. Before the shard is active, nothing does: it is history.
    pub(crate) fn is_rebalance(&self, record: &Record) -> bool {
        if self.image.index() == ClusterImage::new().index() {
            return false;
        }
        match record {
            Record::Classic { group_id, group, .. } => match self.groups.get(group_id) {
                Some(GroupState::Classic(before)) => before.generation != group.generation,
                Some(_) => true,
                None => group.generation > 0,
            },
            Record::Consumer(consumer::Record { change: Change::Epoch(_), .. })
            | Record::Streams(_, streams::Change::Epoch(Some(_))) => true,
            _ => false,
        }
    }
}
