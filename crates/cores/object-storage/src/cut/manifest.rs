//! What a cut's own object lists.

use std::{collections::BTreeMap, ops::Range};

use semel_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicPartition};

use crate::cut::{CutName, ObjectId};

/// What a backup has of each partition.
pub type Copies = BTreeMap<TopicPartition, PartitionCopy>;

/// A cluster at one instant, as a backup stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CutManifest {
    /// Its number and time.
    pub name: CutName,
    /// Of the cluster that was backed up.
    pub cluster_id: String,
    /// Where the metadata is.
    pub image: Vec<Extent>,
    /// All partitions of the metadata, except those of `__transaction_state` and of deleted topics.
    pub partitions: Copies,
}

/// One partition in a cut.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionCopy {
    /// The log start offset that clients see.
    pub start: Offset,
    /// Where the copy begins. The records from `start` to here are tiered.
    pub local_start: Offset,
    /// Where the copy ends (exclusive). In a complete cut this is the high watermark.
    pub end: Offset,
    /// At the cut.
    pub last_stable_offset: Offset,
    /// Of the batch before `end`, or [`LeaderEpoch::NONE`].
    pub last_epoch: LeaderEpoch,
    /// Of the leader at the cut.
    pub leader_epoch: LeaderEpoch,
    /// The leadership in which the copy was begun, and how far that leader had compacted its log.
    pub origin: (LeaderEpoch, Offset),
    /// The producers whose transactions began before `local_start`, and were still open just before the cut.
    pub open_before_start: Vec<(ProducerId, ProducerEpoch)>,
    /// Pages, then lasting extents, then shared ones. The data's objects have ascending cut numbers, and no page is older than its entries.
    pub log: Vec<Extent>,
    /// The index of idempotency keys: its manifest, then its runs.
    pub key_files: Vec<KeyFile>,
}

/// A file in a partition's directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyFile {
    /// Without a directory.
    pub name: String,
    /// Differs between contents that had this name.
    pub version: u64,
    /// In bytes.
    pub size: u64,
    /// In order.
    pub extents: Vec<Extent>,
}

/// A range of bytes in a data object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Extent {
    /// The object.
    pub object: ObjectId,
    /// Where it begins in the object.
    pub position: u32,
    /// In bytes.
    pub len: u32,
    /// The CRC-32C of those bytes.
    pub crc: u32,
    /// The first offset of a log, or byte of a file, that it covers.
    pub start: i64,
    /// Exclusive.
    pub end: i64,
    /// 0 for data. Otherwise it is a page: a list of extents whose depth is one less.
    pub depth: u8,
    /// `len`, or for a page the size of all data under it.
    pub bytes: u64,
    /// Whether the object may have other topics' extents too. Such an extent is never in a page.
    pub is_shared: bool,
}

impl CutManifest {
    /// Whether its lists cover their ranges. Checked before it is written and after it is read.
    #[must_use]
    pub fn is_consistent(&self) -> bool {
        let is_valid_file = |file: &KeyFile| {
            let run = file.name.strip_suffix(".keys");
            (file.name == "semel-keys" || run.is_some_and(|id| id.parse::<u64>().is_ok()))
                && (!self.name.is_complete || covers(&file.extents, 0, file.size.cast_signed()))
        };
        let is_valid = |copy: &PartitionCopy| {
            [Offset::ZERO, copy.start, copy.local_start, copy.end].is_sorted()
                && covers(&copy.log, copy.local_start.0, copy.end.0)
                && copy.key_files.iter().all(is_valid_file)
        };
        self.partitions.values().all(is_valid)
    }

    /// See [`PartitionCopy::bytes`].
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.partitions.values().map(PartitionCopy::bytes).fold(0, u64::saturating_add)
    }
}

impl PartitionCopy {
    /// Of its batches and keys. Includes deleted batches in the first extent or page.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.key_files.iter().map(|file| file.size).fold(total_bytes(&self.log), u64::saturating_add)
    }
}

impl Default for PartitionCopy {
    fn default() -> Self {
        Self {
            start: Offset::ZERO,
            local_start: Offset::ZERO,
            end: Offset::ZERO,
            last_stable_offset: Offset::ZERO,
            last_epoch: LeaderEpoch::NONE,
            leader_epoch: LeaderEpoch::NONE,
            origin: (LeaderEpoch::NONE, Offset::ZERO),
            open_before_start: Vec::new(),
            log: Vec::new(),
            key_files: Vec::new(),
        }
    }
}

impl KeyFile {
    /// How many of its bytes the backup has.
    #[must_use]
    pub fn copied(&self) -> u64 {
        total_bytes(&self.extents)
    }
}

impl Extent {
    /// Its bytes in the object.
    #[must_use]
    pub fn range(&self) -> Range<u64> {
        u64::from(self.position)..u64::from(self.position) + u64::from(self.len)
    }
}

/// The size of all data in and under `extents`.
#[must_use]
pub fn total_bytes(extents: &[Extent]) -> u64 {
    extents.iter().map(|extent| extent.bytes).fold(0, u64::saturating_add)
}

/// Whether the extents follow each other without a gap, from `start` or before it to exactly `end`.
#[must_use]
pub fn covers(extents: &[Extent], start: i64, end: i64) -> bool {
    let first = extents.first().map_or(start, |first| first.start.min(start));
    let follow = |at, extent: &Extent| (extent.start == at && extent.end > at).then_some(extent.end);
    extents.iter().try_fold(first, follow) == Some(end)
}
