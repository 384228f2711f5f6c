//! Letting old segments go: by time, by size, and by the log's start (DeleteRecords).

use semel_env::{Disk, DiskFile as _, Open};
use semel_model::{Millis, Offset, OffsetRange, ReaderHold, Timestamp};

use crate::{
    config::Config,
    error::{Doing as _, ReadError, StorageError},
    names::LOG,
    partition::{PartitionLog, ProducersNow},
    segments::LogSegments,
};

/// Why segments could not be let go.
#[derive(Debug, thiserror::Error)]
pub enum RetentionError {
    /// `OFFSET_OUT_OF_RANGE`: records above the high watermark can't be deleted.
    #[error("cannot delete before {offset}: high watermark is {high_watermark}")]
    OffsetOutOfRange {
        /// What was asked for.
        offset: Offset,
        /// The limit, inclusive.
        high_watermark: Offset,
    },
    /// A segment could not be looked into.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The disk refused.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// How much of a log retention keeps; `None` is no limit.
#[derive(Clone, Copy, Debug)]
pub struct RetentionLimits {
    /// As `retention.ms`.
    pub age: Option<Millis>,
    /// As `retention.bytes`.
    pub bytes: Option<u64>,
}

impl RetentionLimits {
    /// A log's own limits, which hold only if `cleanup.policy` has `delete`.
    #[must_use]
    pub fn of(config: &Config) -> Self {
        let deletes = config.cleanup_policy.delete;
        Self {
            age: config.retention_ms.filter(|_| deletes),
            bytes: config.retention_bytes.filter(|_| deletes),
        }
    }
}

/// What retention would let go.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Expired {
    /// Base offsets of the segments, oldest first; without a gap, from the first segment on.
    pub segments: Vec<Offset>,
    /// Whether the active segment is one of them, and must be closed first.
    pub active_too: bool,
}

/// What retention did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Deleted {
    /// How many segments went.
    pub segments: usize,
    /// Their size in bytes.
    pub bytes: u64,
}

impl<D: Disk> PartitionLog<D> {
    /// Moves the log's start to `offset` (DeleteRecords); whether it moved. Segments that lie below as a whole go with
    /// the next [`enforce_retention`](Self::enforce_retention).
    ///
    /// `offset` is at most `high_watermark`. Producers keep their state: what is deleted was written all the same.
    ///
    /// Errors: idempotency keys can't be sealed. The start has then moved up to the first record whose key is not.
    pub fn delete_before(&mut self, offset: Offset, high_watermark: Offset) -> Result<bool, RetentionError> {
        if offset > high_watermark || offset > self.log_end_offset() {
            return Err(RetentionError::OffsetOutOfRange { offset, high_watermark });
        }
        if offset <= self.log_start_offset {
            return Ok(false);
        }
        let sealed = self.keys.seal_below(offset);
        let end = self.keys().map_or(offset, |keys| offset.min(keys.sealed_end()));
        self.move_start(end);
        match sealed {
            Err(error) if end < offset || !error.is_disk_full() => Err(error.into()),
            Ok(()) | Err(_) => Ok(true),
        }
    }

    fn move_start(&mut self, offset: Offset) {
        self.log_start_offset = self.log_start_offset.max(offset);
        self.cleaned_to = self.cleaned_to.max(self.log_start_offset);
        // The file says more than there is until it is next written, which does no harm: a start cuts it. A sync here
        // would make every DeleteRecords wait for the disk.
        self.epochs.history.truncate_from_start(self.log_start_offset);
        self.segments.corrupt.trim(&self.files, self.log_start_offset, self.log_end_offset());
        self.keys.move_start(self.log_start_offset);
    }

    /// The size of the batches from the one at `offset` on. A damaged segment counts as a whole.
    #[must_use]
    pub fn bytes_from(&self, offset: Offset) -> u64 {
        if offset >= self.log_end_offset() {
            return 0;
        }
        let Some(base) = self.segments.bases().take_while(|base| *base <= offset).last() else {
            return self.size_in_bytes();
        };
        let before: u64 =
            self.segments.closed.range(..base).map(|(_, segment)| u64::from(segment.size)).sum();
        let within =
            (base < offset).then(|| self.read(offset, 0, self.log_end_offset(), true).ok()).flatten();
        self.size_in_bytes().saturating_sub(before + within.map_or(0, |slice| slice.position))
    }

    /// The segments that may go: below the log's start, or too old or too much by `limits`.
    /// Never one with an offset at or above `high_watermark`, nor for its age one that is [held](Self::hold_for_readers).
    ///
    /// A segment is as old as its largest timestamp says; if that lies in the future, as old as its file, so that one
    /// record with a wrong clock does not keep a log for ever (KAFKA-20609).
    pub fn expired_segments(
        &self,
        now: Timestamp,
        high_watermark: Offset,
        limits: RetentionLimits,
    ) -> Result<Expired, ReadError> {
        let mut excess = limits.bytes.map_or(0, |max| self.size_in_bytes().saturating_sub(max));
        let mut expired = Expired::default();
        for (&base, segment) in &self.segments.closed {
            let end = self.segments.segment_end(base);
            if end > high_watermark {
                return Ok(expired);
            }
            let size = u64::from(segment.size);
            let below_start = end <= self.log_start_offset;
            let too_much = excess > 0 && excess >= size;
            if !(below_start
                || too_much
                || self.is_too_old(base, now, self.reader_hold.age_limit(end, limits.age))?)
            {
                return Ok(expired);
            }
            excess = excess.saturating_sub(size);
            expired.segments.push(base);
        }
        let active = &self.segments.active;
        if active.size > 0 && self.log_end_offset() <= high_watermark {
            let age = self.reader_hold.age_limit(self.log_end_offset(), limits.age);
            expired.active_too =
                excess >= u64::from(active.size) || self.is_too_old(active.base_offset, now, age)?;
        }
        Ok(expired)
    }

    fn is_too_old(
        &self,
        base_offset: Offset,
        now: Timestamp,
        limit: Option<Millis>,
    ) -> Result<bool, ReadError> {
        let Some(limit) = limit else { return Ok(false) };
        Ok(now.since(age_of(&self.segments, base_offset, now, self.config.ages_from_append)?) > limit)
    }

    /// Sets the records that do not expire by age from now on.
    pub const fn hold_for_readers(&mut self, hold: ReaderHold) {
        self.reader_hold = hold;
    }

    /// The offsets that retention would delete but for `hold`.
    pub fn held_by(
        &mut self,
        hold: ReaderHold,
        now: Timestamp,
        high_watermark: Offset,
    ) -> Result<OffsetRange, ReadError> {
        let mut first_kept = |hold| {
            let before = std::mem::replace(&mut self.reader_hold, hold);
            let expired = self.expired_segments(now, high_watermark, RetentionLimits::of(&self.config));
            self.reader_hold = before;
            let expired = expired?;
            let kept = self.segments.bases().nth(expired.segments.len()).filter(|_| !expired.active_too);
            Ok::<_, ReadError>(kept.unwrap_or(self.log_end_offset()))
        };
        Ok(OffsetRange { start: first_kept(hold)?, end: first_kept(ReaderHold::default())? })
    }

    /// Moves the log's start to `bound` if only the records behind that keep their segment from expiring; whether it moved. For a
    /// leader whose followers may need the space before they can copy those.
    pub fn expire_before(&mut self, now: Timestamp, bound: Offset) -> Result<bool, RetentionError> {
        let expired = self.expired_segments(now, self.log_end_offset(), RetentionLimits::of(&self.config))?;
        let last = expired
            .active_too
            .then_some(self.segments.active.base_offset)
            .or(expired.segments.last().copied());
        if last.is_none_or(|last| self.segments.segment_end(last) <= bound) {
            return Ok(false);
        }
        self.delete_before(self.deletable_end(bound), bound)
    }

    /// Lets go what [`expired_segments`](Self::expired_segments) names, and moves the log's start.
    ///
    /// Files are renamed now and removed by [`remove_due`](Self::remove_due) later; who reads them goes on reading. On a full disk the
    /// active segment may stay, as the next one needs space.
    pub fn enforce_retention(
        &mut self,
        now: Timestamp,
        high_watermark: Offset,
        producers: ProducersNow<'_>,
    ) -> Result<Deleted, RetentionError> {
        let mut expired = self.expired_segments(now, high_watermark, RetentionLimits::of(&self.config))?;
        let last = expired
            .active_too
            .then_some(self.segments.active.base_offset)
            .or(expired.segments.last().copied());
        if let Some(end) = last.map(|last| self.segments.segment_end(last))
            && let bound = self.deletable_end(end)
            && bound < end
        {
            expired = self.expired_segments(now, bound, RetentionLimits::of(&self.config))?;
        }
        if expired.active_too {
            let active = self.segments.active.base_offset;
            match self.roll(now, producers) {
                Ok(()) => expired.segments.push(active),
                Err(error)
                    if error.is_disk_full() && !self.files.has_failed() && !expired.segments.is_empty() => {}
                Err(error) => return Err(error.into()),
            }
        }
        let mut deleted = Deleted::default();
        // The start moves first: if a crash comes between, it says no more than what is there.
        if let Some(last) = expired.segments.last() {
            let (start, needs_copy) =
                (self.segments.segment_end(*last), self.segments.may_lack_batches(&self.config));
            self.segments.snapshots.sync(&self.files)?;
            self.segments.snapshots.preserve(&self.files, start, producers, needs_copy)?;
            self.segments.seals.seal_first(&self.files, start)?;
            self.move_start(start);
        }
        for base in expired.segments {
            match self.segments.delete(base, now.plus(self.config.file_delete_delay_ms)) {
                // A longer name may need space in the directory.
                Err(error) if error.is_disk_full() => self.segments.remove_at_once(base)?,
                renamed => renamed?,
            }
            if let Some(segment) = self.segments.closed.remove(&base) {
                deleted.segments += 1;
                deleted.bytes += u64::from(segment.size);
            }
            if self.segments.snapshots.offsets.last() != Some(&base) {
                self.segments.snapshots.remove(&self.files, base);
            }
        }
        // What is gone needs no sync.
        let first = self.segments.bases().next().unwrap_or(self.log_start_offset);
        self.durability.flushed_end = self.durability.flushed_end.max(first);
        self.durability.unsynced.retain(|segment| segment.end_offset > first);
        Ok(deleted)
    }

    /// [Retention](Self::enforce_retention) for a full disk: files are removed without their delay, and the active segment goes too
    /// if all its records were deleted.
    pub fn free_space(
        &mut self,
        now: Timestamp,
        high_watermark: Offset,
        producers: ProducersNow<'_>,
    ) -> Result<Deleted, RetentionError> {
        const EVER: Timestamp = Timestamp(i64::MAX);
        self.remove_due(EVER)?;
        let closed = self.enforce_retention(now, high_watermark, producers)?;
        self.remove_due(EVER)?;
        // Now there may be space for the next segment.
        if self.log_start_offset >= self.log_end_offset() {
            self.roll(now, producers)?;
        }
        let last = self.enforce_retention(now, high_watermark, producers)?;
        self.remove_due(EVER)?;
        Ok(Deleted { segments: closed.segments + last.segments, bytes: closed.bytes + last.bytes })
    }
}

/// The time from which a segment's age counts; never in the future.
fn age_of<D: Disk>(
    segments: &LogSegments<D>,
    base_offset: Offset,
    now: Timestamp,
    is_from_append: bool,
) -> Result<Timestamp, ReadError> {
    let largest = segments.segment_max(base_offset)?.timestamp;
    let is_plausible = (Timestamp(0)..=now).contains(&largest);
    // Its newest records may be among the damaged ones, and the followers would delete their intact copies.
    if is_plausible
        && !is_from_append
        && !segments.corrupt.overlaps(base_offset, segments.segment_end(base_offset))
    {
        return Ok(largest);
    }
    let path = segments.files.path(base_offset, LOG);
    let modified = if base_offset == segments.active.base_offset {
        segments.active.file.modified()
    } else {
        segments.files.disk.open(&path, Open::Read).and_then(|file| file.modified())
    };
    let modified = modified.doing("look up the age of", &path)?;
    Ok(if is_plausible { modified.max(largest) } else { modified }.min(now))
}
