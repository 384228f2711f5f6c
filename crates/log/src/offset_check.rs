//! Checking the offsets of a part of a compacted segment.
//!
//! No checksum covers a base offset, and among compaction's gaps a damaged one is plausible. Only the seal's digest of the whole segment
//! shows it. A scrub that has confirmed that digest keeps its intermediate values, against which each later read is checked.

use std::sync::Arc;

use semel_env::Disk;
use semel_model::Offset;

use crate::{partition::PartitionLog, read::Slice, scan::Headers, seal::PrefixDigest};

/// One [`PrefixDigest`] is kept for so many bytes.
pub(crate) const DIGEST_INTERVAL: u32 = 128 << 10;

/// The check of the offsets in and around a slice. Taken under the log's lock, run without it.
#[derive(Debug)]
pub struct OffsetCheck<D: Disk> {
    /// The base offset of the slice's segment.
    pub segment: Offset,
    file: Arc<D::File>,
    /// `None` before the segment's first scrub.
    bounds: Option<(PrefixDigest, PrefixDigest)>,
}

impl<D: Disk> OffsetCheck<D> {
    /// Whether they are as they were sealed. If not, the segment has to be [scrubbed](PartitionLog::scrub) before the slice is sent.
    #[must_use]
    pub fn passes(&self) -> bool {
        let Some((start, end)) = self.bounds else { return false };
        let (mut headers, mut digest) =
            (Headers::new(&*self.file, start.position, end.position), start.digest);
        while let Ok(Some((_, header))) = headers.next() {
            digest = digest.with_batch(&header);
        }
        digest == end.digest
    }
}

impl<D: Disk> PartitionLog<D> {
    /// The check of a slice that a [`read`](Self::read) has just given, if it is of a compacted segment.
    #[doc(hidden)]
    pub fn offset_check(&self, slice: &Slice<D>) -> Option<OffsetCheck<D>> {
        if !self.config.cleanup_policy.compact || slice.start_offset >= self.active.base_offset {
            return None;
        }
        let (&segment, closed) = self.closed.range(..=slice.start_offset).next_back()?;
        // A segment that is known to be damaged has no digest to be confirmed.
        self.seals.of(segment)?.batches.filter(|_| !self.has_damage(segment, self.segment_end(segment)))?;
        let below = |position| closed.digests.partition_point(|one| u64::from(one.position) < position);
        // From before the slice: the batch that was asked for may have moved down.
        let start = closed.digests[..below(slice.position)].last().copied().unwrap_or_default();
        let end = closed.digests.get(below(slice.position + u64::from(slice.len)));
        Some(OffsetCheck { segment, file: Arc::clone(&slice.file), bounds: end.map(|end| (start, *end)) })
    }
}
