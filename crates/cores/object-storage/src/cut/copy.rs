//! When a partition's earlier copy can be continued, although compaction and deletion go on.
//!
//! A leader copies its log as it was when it noted the start, with all that was appended since. Later compaction could drop a value for
//! one that a restore truncates or aborts. Later deletion could drop what a restored group reads again, as with Kafka Streams.
//!
//! Compaction between two cuts drops old tombstones and markers. Batches from before and after it may therefore have a value without its
//! tombstone, or a transaction without its marker.

use semel_model::{LeaderEpoch, Offset};
use semel_record::BatchHeader;

/// A leader's log just before a cut.
#[derive(Clone, Copy, Debug)]
pub struct LeaderLog {
    /// The log start offset that clients see.
    pub start: Offset,
    /// `start`, or the end of the tiered records.
    pub local_start: Offset,
    /// Exclusive.
    pub high_watermark: Offset,
    /// Of this leadership.
    pub leader_epoch: LeaderEpoch,
    /// Who wrote the offset before the copy's end, according to this log.
    pub epoch_at_copy_end: LeaderEpoch,
    /// How far it is known to be compacted; 0 if not at all. Each compaction raises it.
    pub cleaned_to: Offset,
    /// Of its batches.
    pub bytes: u64,
}

impl LeaderLog {
    /// Whether it goes on where a copy ends. An unclean election may have given the copied offsets to other records.
    #[must_use]
    pub fn continues(&self, end: Offset, last_epoch: LeaderEpoch) -> bool {
        self.local_start < end && end <= self.high_watermark && self.epoch_at_copy_end == last_epoch
    }

    /// Identifies this log between two compactions. A copy that began with another origin takes only [dense](is_dense) batches.
    #[must_use]
    pub const fn origin(&self) -> (LeaderEpoch, Offset) {
        (self.leader_epoch, self.cleaned_to)
    }

    /// Whether compaction has passed the end of a copy since that began, so that it must begin again.
    #[must_use]
    pub fn has_overtaken(&self, origin: (LeaderEpoch, Offset), end: Offset) -> bool {
        origin != self.origin() && end < self.cleaned_to
    }
}

/// Whether every offset from `next` to the end of this batch has its record. A replica does not know how far the leader from which it
/// copied had compacted, so only this shows that nothing is gone.
#[must_use]
pub fn is_dense(next: Offset, header: &BatchHeader) -> bool {
    header.base_offset <= next && header.record_count > header.last_offset_delta
}
