//! A view of a log for a backup: its batches at one moment, and all that are appended afterwards, as they were written.
//!
//! Retention and compaction go on meanwhile. The view keeps the files that they remove open, and with that their disk space.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use semel_env::Disk;
use semel_model::Offset;

use crate::{DigestCheck, PartitionLog, ReadError, Slice, active::Active};

/// Where a log notes the segments that it closes during a hold.
#[derive(Debug)]
pub(crate) struct Holder<D: Disk>(Weak<Mutex<Vec<HeldSlice<D>>>>);

impl<D: Disk> Holder<D> {
    pub(crate) const NONE: Self = Self(Weak::new());

    /// Before the active segment is closed.
    pub(crate) fn extend(&self, active: &Active<D>) {
        if let Some(rolled) = self.0.upgrade() {
            rolled.lock().unwrap_or_else(PoisonError::into_inner).push(HeldSlice::of_active(active));
        }
    }
}

/// The held part of one segment.
#[derive(Debug)]
pub struct HeldSlice<D: Disk> {
    /// The segment's base offset.
    pub segment: Offset,
    /// Its batches, unchecked.
    pub slice: Slice<D>,
    /// `None` if the segment has no digest, or the batches were appended during the hold.
    pub digests: Option<DigestCheck<D>>,
}

/// See [`PartitionLog::hold`].
#[derive(Debug)]
pub struct LogHold<D: Disk> {
    slices: Vec<HeldSlice<D>>,
    rolled: Arc<Mutex<Vec<HeldSlice<D>>>>,
    /// The log's end and the active segment's size when it began.
    end: (Offset, u32),
    truncations: u64,
}

impl<D: Disk> LogHold<D> {
    /// The size of the batches that were there when it began.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.slices.iter().map(|held| u64::from(held.slice.len)).sum()
    }
}

impl<D: Disk> PartitionLog<D> {
    /// Holds the batches from the one with `from` on, until the result is dropped. A log has one hold: this one voids any other.
    ///
    /// Errors: as [`read`](Self::read), also for damage after `from`.
    pub fn hold(&mut self, from: Offset) -> Result<LogHold<D>, ReadError> {
        let end = self.log_end_offset();
        let (first, mut slices) = (self.read(from, u32::MAX, end, true)?, Vec::new());
        if !first.is_empty() {
            let segment = self.segments.reader_at(first.start_offset)?.base_offset();
            slices.push(HeldSlice { segment, digests: self.digest_check(&first), slice: first });
            // Their indexes are not opened: appends wait meanwhile.
            for (&base, closed) in self.segments.closed.range(segment.next()..) {
                let slice = Slice {
                    file: Arc::new(self.segments.open_segment(base)?),
                    position: 0,
                    len: closed.size,
                    start_offset: base,
                    next_offset: self.segments.segment_end(base),
                };
                slices.push(HeldSlice {
                    segment: base,
                    digests: DigestCheck::of_segment(&self.segments.seals, &slice),
                    slice,
                });
            }
            if segment < self.segments.active.base_offset && self.segments.active.size > 0 {
                let held = HeldSlice::of_active(&self.segments.active);
                slices.push(HeldSlice { digests: self.digest_check(&held.slice), ..held });
            }
        }
        if let Some(range) = self.segments.corrupt.lock().iter().find(|range| range.end > from) {
            return Err(ReadError::Corrupt { from: range.start, to: range.end });
        }
        let rolled = Arc::new(Mutex::new(Vec::new()));
        self.holder = Holder(Arc::downgrade(&rolled));
        Ok(LogHold {
            slices,
            rolled,
            end: (end, self.segments.active.size),
            truncations: self.segments.truncations,
        })
    }

    /// The held batches up to the log's present end, without any I/O. `None` if the log was truncated, opened or held again.
    #[must_use]
    pub fn finish_hold(&self, hold: LogHold<D>) -> Option<Vec<HeldSlice<D>>> {
        let LogHold { mut slices, rolled, end: (offset, size), truncations } = hold;
        if truncations != self.segments.truncations || !self.holder.0.ptr_eq(&Arc::downgrade(&rolled)) {
            return None;
        }
        let mut later = std::mem::take(&mut *rolled.lock().unwrap_or_else(PoisonError::into_inner));
        later.push(HeldSlice::of_active(&self.segments.active));
        let first = &mut later.first_mut()?.slice;
        first.len = first.len.checked_sub(size)?;
        (first.position, first.start_offset) = (u64::from(size), offset);
        slices.extend(later.into_iter().filter(|held| !held.slice.is_empty()));
        Some(slices)
    }
}

impl<D: Disk> HeldSlice<D> {
    fn of_active(active: &Active<D>) -> Self {
        let slice = Slice {
            file: Arc::clone(&active.file),
            position: 0,
            len: active.size,
            start_offset: active.base_offset,
            next_offset: active.tally.next_offset,
        };
        Self { segment: active.base_offset, slice, digests: None }
    }
}
