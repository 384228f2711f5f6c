//! What a mirror is shown of the two logs.

use std::{collections::BTreeSet, ops::Range};

use bytes::Bytes;
use semel_model::{Offset, ProducerEpoch, ProducerId, Timestamp};
use semel_record::{Batch, Batches, ControlRecord, DecodeLimits, Outcome, ProducerSnapshotEntry};

use crate::{Fault, batches::abort_marker};

/// The highest offset that can be mirrored. Each 2^31 offsets before the source's first record take a segment for a moment.
const OFFSET_MAX: Offset = Offset(1 << 44);

/// A log's offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The log start offset.
    pub start: Offset,
    /// The last stable offset.
    pub stable: Offset,
    /// The high watermark.
    pub end: Offset,
}

/// A transaction without a marker in the local log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// Its producer.
    pub producer_id: ProducerId,
    /// That producer's epoch.
    pub producer_epoch: ProducerEpoch,
    /// Of its first batch.
    pub first_offset: Offset,
}

impl OpenTransaction {
    /// From a row of the producer table.
    #[must_use]
    pub fn of(row: ProducerSnapshotEntry) -> Option<Self> {
        Some(Self {
            producer_id: row.producer_id,
            producer_epoch: row.producer_epoch,
            first_offset: row.current_txn_first_offset?,
        })
    }
}

/// The leader's log in this cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Local {
    /// What consumers see.
    pub bounds: Bounds,
    /// The log end offset.
    pub log_end: Offset,
    /// At the log end.
    pub open: Vec<OpenTransaction>,
}

impl Local {
    /// What a forced cutover appends.
    #[must_use]
    pub fn abort_markers(&self, now: Timestamp) -> Vec<Batch> {
        (0..).zip(&self.open).map(|(at, open)| abort_marker(open, self.log_end.plus(at), now)).collect()
    }
}

/// The verified result of a fetch from either cluster.
#[derive(Clone, Debug)]
pub struct Read {
    pub(crate) offset: Offset,
    pub(crate) batches: Vec<Batch>,
    pub(crate) bounds: Bounds,
    aborted: Vec<(ProducerId, Offset)>,
    /// The log has no batch from the offset on, although it may end later.
    pub(crate) is_exhausted: bool,
}

impl Read {
    /// Checks what a fetch at `offset` has returned. `had_room`: no limit or quota can have kept a batch back.
    pub fn new(
        offset: Offset,
        bytes: Bytes,
        bounds: Bounds,
        mut aborted: Vec<(ProducerId, Offset)>,
        had_room: bool,
    ) -> Result<Self, Fault> {
        if !(Offset::ZERO..=bounds.end).contains(&bounds.start) || bounds.end > OFFSET_MAX {
            let Bounds { start, end, .. } = bounds;
            return Err(Fault::Retry(format!(
                "the log's offsets {start} to {end} are not a range within 0 to {OFFSET_MAX}"
            )));
        }
        let is_exhausted = had_room && bytes.is_empty();
        let (mut batches, mut next) = (Vec::new(), Offset::ZERO);
        for batch in Batches::new(bytes) {
            let batch = match batch.and_then(|batch| batch.verify_crc().map(|()| batch)) {
                Ok(batch) => batch,
                Err(_) if next > offset.next() => break,
                Err(error) => {
                    return Err(Fault::Retry(format!(
                        "the batch at offset {} cannot be read: {error}",
                        next.max(offset)
                    )));
                }
            };
            // No checksum covers the base offset.
            let base = batch.header.base_offset;
            if !(next..=bounds.end.max(offset)).contains(&base) {
                return Err(Fault::Retry(format!(
                    "a batch has offset {base}, which is outside {next} to {}",
                    bounds.end
                )));
            }
            next = batch.header.next_offset();
            // The high watermark may have moved during the fetch.
            if next > bounds.end {
                break;
            }
            batches.extend((next > offset).then_some(batch));
        }
        aborted.sort_unstable_by_key(|(_, first_offset)| *first_offset);
        Ok(Self { offset, batches, bounds, aborted, is_exhausted })
    }

    /// Whether the response had no room left for this partition.
    #[must_use]
    pub const fn tells_nothing(&self) -> bool {
        self.batches.is_empty() && !self.is_exhausted
    }

    /// The offset after its last batch.
    pub(crate) fn next_offset(&self) -> Offset {
        self.batches.last().map_or(self.offset, |batch| batch.header.next_offset())
    }

    /// Whether records were removed from these offsets, as far as its batches tell.
    pub(crate) fn has_holes_in(&self, range: &Range<Offset>) -> bool {
        let mut next = self.offset;
        let mut holes = self.batches.iter().map(|Batch { header, .. }| {
            // A marker without a time was put into a gap by a mirror.
            let is_made_up = header.attributes.is_control() && header.max_timestamp == Timestamp::NONE;
            let is_whole = header.record_count > header.last_offset_delta && !is_made_up;
            std::mem::replace(&mut next, header.next_offset())..if is_whole {
                header.base_offset
            } else {
                next
            }
        });
        holes.any(|hole| hole.start.max(range.start) < hole.end.min(range.end))
    }

    /// The batches that a `read_committed` consumer takes records from. The fetch must have been one too.
    pub(crate) fn committed(&self) -> Result<Vec<&Batch>, Fault> {
        let (mut coming, mut aborting, mut committed) =
            (self.aborted.iter().peekable(), BTreeSet::new(), Vec::new());
        for batch @ Batch { header, .. } in &self.batches {
            while let Some((producer_id, _)) = coming.next_if(|(_, first)| *first <= header.last_offset()) {
                aborting.insert(*producer_id);
            }
            match ControlRecord::of(batch, &DecodeLimits::default())? {
                Some(ControlRecord::EndTransaction(marker)) if marker.outcome == Outcome::Abort => {
                    aborting.remove(&header.producer_id);
                }
                _ if header.attributes.is_control() || header.record_count == 0 => {}
                _ if header.attributes.is_transactional() && aborting.contains(&header.producer_id) => {}
                _ => committed.push(batch),
            }
        }
        Ok(committed)
    }
}
