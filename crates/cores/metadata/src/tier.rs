//! Where each tiered partition's records are in the object store.
//!
//! Every node has all of the metadata, so it holds one pointer for a partition, and the list of objects is an object itself.

use std::sync::Arc;

use imbl::ordmap::DiffItem;
use semel_model::{BrokerId, LeaderEpoch, MetadataIndex, Offset, Timestamp, TopicPartition};

use crate::{ClusterImage, Configs, config::Key};

/// The part of a partition that is in the object store. It outlasts its topic, as the mark that the objects are to be deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TierPointer {
    /// Grows with each manifest. An object is uploaded for one sequence number, and counts from then on or never.
    pub sequence: u64,
    /// Inclusive. Records before it are deleted.
    pub start: Offset,
    /// Exclusive.
    pub end: Offset,
    /// Of the last batch; [`LeaderEpoch::NONE`] if that was deleted before it was uploaded.
    pub last_epoch: LeaderEpoch,
    /// Objects that leaders before this epoch uploaded were never looked at, so the sweep leaves them alone.
    pub first_epoch: LeaderEpoch,
    /// Of the listed batches.
    pub bytes: u64,
    /// Of the listed batches.
    pub max_timestamp: Timestamp,
    /// The name of the list of objects.
    pub manifest: Option<Arc<str>>,
    /// The [incarnation](ClusterImage::incarnation) of the metadata in which it was set.
    pub incarnation: MetadataIndex,
}

/// A broker's changes of pointers. Each succeeds or fails on its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeTiers {
    /// Who asks.
    pub broker: BrokerId,
    /// Each with the epoch in which the broker leads the partition.
    pub changes: Vec<(TopicPartition, LeaderEpoch, TierChange)>,
}

/// A change of one pointer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TierChange {
    /// Compare-and-set. A start that has moved further meanwhile stays.
    Move {
        /// The sequence number that it replaces; 0 if there is no pointer.
        from: u64,
        /// The new pointer.
        to: TierPointer,
    },
    /// DeleteRecords, which needs no object store.
    DeleteBefore(Offset),
    /// The topic is gone, and so are its objects.
    Forget,
}

impl TierPointer {
    /// One that lists nothing.
    #[must_use]
    pub const fn empty(at: Offset, incarnation: MetadataIndex) -> Self {
        Self {
            sequence: 0,
            start: at,
            end: at,
            last_epoch: LeaderEpoch::NONE,
            first_epoch: LeaderEpoch::NONE,
            bytes: 0,
            max_timestamp: Timestamp::NONE,
            manifest: None,
            incarnation,
        }
    }

    /// Whether no record is read from the object store.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.start >= self.end
    }

    /// The same, without the records before `start`.
    #[must_use]
    pub fn starting_at(mut self, start: Offset) -> Self {
        self.start = self.start.max(start);
        if self.start > self.end {
            (self.end, self.last_epoch) = (self.start, LeaderEpoch::NONE);
        }
        self
    }
}

/// Whether a topic has turned on a switch that brokers have no default for.
#[must_use]
pub fn is_on(configs: &Configs, key: Key<bool>) -> bool {
    configs.get(key.name()).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

impl ClusterImage {
    /// A partition's pointer, if it is or was tiered.
    #[must_use]
    pub fn tier(&self, id: TopicPartition) -> Option<&TierPointer> {
        self.tiers.get(&id)
    }

    /// Every pointer, also of topics that are in the trash or gone.
    pub fn tiers(&self) -> impl Iterator<Item = (TopicPartition, &TierPointer)> {
        self.tiers.iter().map(|(id, pointer)| (*id, pointer))
    }

    /// The partitions whose pointers differ from those in `before`.
    pub fn tiers_changed_since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = TopicPartition> {
        before.tiers.diff(&self.tiers).map(|item| {
            let (DiffItem::Add(id, _) | DiffItem::Update { new: (id, _), .. } | DiffItem::Remove(id, _)) =
                item;
            *id
        })
    }

    /// Changes whenever the metadata is recovered or rebuilt; 0 before the first time.
    #[must_use]
    pub fn incarnation(&self) -> MetadataIndex {
        self.history.restore().map_or(MetadataIndex::ZERO, |restore| restore.index)
    }

    /// Whether the object store may have more of a partition than its pointer says, because the metadata is from a backup.
    #[must_use]
    pub fn is_tier_stale(&self, id: TopicPartition) -> bool {
        self.tier(id).map_or(MetadataIndex::ZERO, |pointer| pointer.incarnation) != self.incarnation()
    }
}
