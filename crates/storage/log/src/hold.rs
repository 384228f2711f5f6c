//! A view of a log for a backup: its batches at one moment, and all that are appended afterwards, as they were written.
//!
//! Retention and compaction go on meanwhile. The view keeps the files that they remove open, and with that their disk space.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use semel_env::Disk;
use semel_model::Offset;

use crate::{DigestCheck, PartitionLog, ReadError, Slice};

/// Where a log notes the segments that it closes during a hold.
pub(crate) type Holder<D> = Weak<Mutex<Vec<HeldSlice<D>>>>;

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

#[doc(hidden)]
impl<D: Disk> PartitionLog<D> {
    /// Holds the batches from the one with `from` on, until the result is dropped. A log has one hold: this one voids any other.
    ///
    /// Errors: as [`read`](Self::read), also for damage after `from`.
    pub fn hold(&mut self, from: Offset) -> Result<LogHold<D>, ReadError> {
        let end = self.log_end_offset();
        let (first, mut slices) = (self.read(from, u32::MAX, end, true)?, Vec::new());
        if !first.is_empty() {
            let segment = self.place_of(first.start_offset)?.base_offset();
            slices.push(HeldSlice { segment, digests: self.digest_check(&first), slice: first });
            // Their indexes are not opened: appends wait meanwhile.
            for (&base, closed) in self.closed.range(segment.next()..) {
                let slice = Slice {
                    file: Arc::new(self.open_segment(base)?),
                    position: 0,
                    len: closed.size,
                    start_offset: base,
                    next_offset: self.segment_end(base),
                };
                slices.push(HeldSlice { segment: base, digests: self.seal_check(&slice), slice });
            }
            if segment < self.active.base_offset && self.active.size > 0 {
                let held = self.held_active();
                slices.push(HeldSlice { digests: self.digest_check(&held.slice), ..held });
            }
        }
        if let Some(range) = self.corrupt().iter().find(|range| range.end > from) {
            return Err(ReadError::Corrupt { from: range.start, to: range.end });
        }
        let rolled = Arc::new(Mutex::new(Vec::new()));
        self.holder = Arc::downgrade(&rolled);
        Ok(LogHold { slices, rolled, end: (end, self.active.size), truncations: self.truncations })
    }

    /// The held batches up to the log's present end, without any I/O. `None` if the log was truncated, opened or held again.
    #[must_use]
    pub fn finish_hold(&self, hold: LogHold<D>) -> Option<Vec<HeldSlice<D>>> {
        let LogHold { mut slices, rolled, end: (offset, size), truncations } = hold;
        if truncations != self.truncations || !self.holder.ptr_eq(&Arc::downgrade(&rolled)) {
            return None;
        }
        let mut later = std::mem::take(&mut *rolled.lock().unwrap_or_else(PoisonError::into_inner));
        later.push(self.held_active());
        let first = &mut later.first_mut()?.slice;
        first.len = first.len.checked_sub(size)?;
        (first.position, first.start_offset) = (u64::from(size), offset);
        slices.extend(later.into_iter().filter(|held| !held.slice.is_empty()));
        Some(slices)
    }

    /// Before the active segment is closed.
    pub(crate) fn extend_hold(&self) {
        if let Some(rolled) = self.holder.upgrade() {
            rolled.lock().unwrap_or_else(PoisonError::into_inner).push(self.held_active());
        }
    }

    fn held_active(&self) -> HeldSlice<D> {
        let slice = Slice {
            file: Arc::clone(&self.active.file),
            position: 0,
            len: self.active.size,
            start_offset: self.active.base_offset,
            next_offset: self.log_end_offset(),
        };
        HeldSlice { segment: self.active.base_offset, slice, digests: None }
    }
}
