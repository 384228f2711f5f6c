//! Taking offsets off the log's end or start.

use std::{path::PathBuf, sync::Arc};

use semel_env::{Disk, DiskFile as _, Open};
use semel_model::{Offset, OffsetRange, Timestamp};

use crate::{
    aborted::AbortScan,
    active::Active,
    corrupt::write_corrupt,
    cut_off::CutOffDir,
    digests::contradicts_digest,
    error::{Doing as _, ReadError, StorageError},
    index::relative,
    journal::DurableEnd,
    names::{INDEX, LOG, TIME_INDEX},
    partition::PartitionLog,
    reader::SegmentReader,
    scan::{Headers, Indexed, Stop},
    segment_file::SegmentFile,
    segments::LogSegments,
    synced_digest::ActiveDigests,
    tail::Tail,
};

/// The options of [`PartitionLog::truncate`].
#[derive(Clone, Copy, Debug, Default)]
pub struct TruncateOptions {
    /// Whether the records that go are kept in a directory beside the log. An offset before the log's start then leaves it empty.
    pub keeps_records: bool,
}

/// The options of [`PartitionLog::start_over`].
#[derive(Clone, Copy, Debug, Default)]
pub struct StartOverOptions {
    /// Whether the idempotency keys stay: they are the leader's, and reach to the new start or beyond.
    pub keeps_keys: bool,
}

/// Why a log could not be cut. What was not cut is still there; the log must be opened again.
#[derive(Debug, thiserror::Error)]
pub enum TruncateError {
    /// Below the log's start there is nothing to keep: `truncate_fully_and_start_at` is meant.
    #[error("cannot truncate to {offset}: the log starts at {log_start_offset}")]
    BelowLogStart {
        /// What was asked for.
        offset: Offset,
        /// The first offset there is.
        log_start_offset: Offset,
    },
    /// The place to cut at could not be found.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The disk refused.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl<D: Disk> PartitionLog<D> {
    /// Makes `offset` the log's end: it and all later ones go, with the rest of a batch that holds it. Nothing happens
    /// if the log ends there or before. Returns the directory in which records were kept.
    ///
    /// Epochs, indexes, aborted transactions and snapshots of what goes, go too; the producers' table must be built
    /// again by the caller. The cut is on stable storage when this returns: a follower must not find again after a
    /// crash what its leader told it to drop.
    /// Errors: [`TruncateError`]; on a disk error the log refuses everything from then on.
    pub fn truncate(
        &mut self,
        offset: Offset,
        options: TruncateOptions,
        now: Timestamp,
    ) -> Result<Option<PathBuf>, TruncateError> {
        let offset = if options.keeps_records { offset.max(self.log_start_offset) } else { offset };
        if offset >= self.log_end_offset() {
            return Ok(None);
        }
        if offset < self.log_start_offset {
            return Err(TruncateError::BelowLogStart { offset, log_start_offset: self.log_start_offset });
        }
        let aside = if options.keeps_records {
            // So that the truncation is noted on disk, wherever the checkpointed high watermark lies.
            self.flush()?;
            Some(CutOffDir::create(&self.segments, Some(offset), now)?)
        } else {
            None
        };
        self.cut_to(offset, aside.as_ref(), now).inspect_err(|_| self.files.fail())?;
        self.keys.truncate(self.log_end_offset()).inspect_err(|_| self.files.fail())?;
        Ok(aside.map(|aside| aside.0))
    }

    /// Empties the log, and returns the directory with its records. The segments are only renamed, so they may be damaged and take no
    /// more room.
    pub fn keep_all(&mut self, now: Timestamp) -> Result<Option<PathBuf>, TruncateError> {
        let start = self.log_start_offset;
        if start >= self.log_end_offset() {
            return Ok(None);
        }
        self.flush()?;
        let aside = CutOffDir::create(&self.segments, None, now)?;
        self.restart_at(start, Some(&aside), now).inspect_err(|_| self.files.fail())?;
        self.keys.truncate(self.log_end_offset()).inspect_err(|_| self.files.fail())?;
        Ok(Some(aside.0))
    }

    /// The lowest end that the log was cut to since a checkpoint may have been written.
    #[must_use]
    pub fn truncated_to(&self) -> Option<Offset> {
        self.truncation.0.map(|truncated| truncated.end_offset)
    }

    fn cut_to(
        &mut self,
        offset: Offset,
        aside: Option<&CutOffDir>,
        now: Timestamp,
    ) -> Result<(), TruncateError> {
        // Found before anything is changed.
        let (base, size, end) = {
            let reader = self.segments.reader_at(offset)?;
            match reader.locate(offset)? {
                Some((position, header)) => (reader.base_offset(), position, header.base_offset.min(offset)),
                None => (reader.base_offset(), reader.size(), offset),
            }
        };
        // The digest of what remains is computed from the file, which would hide replaced batches.
        let is_replaced = size > 0
            && contradicts_digest(&self.segments.reader_at(offset)?, end)
                .doing("read a segment in", &self.files.dir)?;
        self.files.remove_digests_durably(base)?;
        self.segments.active.digests.written = 0;
        self.durability.leave_journal()?;
        self.truncation.note(&self.files, end, self.durability.flushed_end)?;
        self.segments.truncations += 1;
        self.segments.cache().clear();
        self.segments.active.tail = Tail::default();
        let durable = self.durability.end;
        self.durability.lower_to(end);
        aside.map_or(Ok(()), |aside| aside.move_later_segments(&mut self.segments, base))?;
        // From the end, so that whatever a crash leaves is a log without a hole.
        let later: Vec<Offset> = self.segments.bases().filter(|other| *other > base).collect();
        for other in later.into_iter().rev() {
            self.segments.delete(other, now.plus(self.config.file_delete_delay_ms))?;
        }
        if base != self.segments.active.base_offset {
            let closed = self.segments.closed.get(&base).map_or(0, |closed| closed.size);
            let reopened = reopen(&self.segments, base, closed.min(size), now)?;
            self.segments.closed.retain(|other, _| *other < base);
            self.segments.active = reopened;
        }
        shrink_active(&mut self.segments, size, offset)?;
        if self.log_end_offset() < self.log_start_offset {
            // The log's start lies inside the batch that went: nothing is left.
            return Ok(self.restart_at(self.log_start_offset, None, now)?);
        }
        self.durability.unsynced.retain(|segment| segment.end_offset <= base);
        let end = self.log_end_offset();
        self.durability.flushed_end = self.durability.flushed_end.min(end);
        self.cleaned_to = self.cleaned_to.min(end);
        self.segments.snapshots.truncate(&self.files, end);
        if self.epochs.history.truncate_from_end(end) {
            self.epochs.write(&self.files)?;
        }
        self.segments.corrupt.trim(&self.files, self.log_start_offset, self.log_end_offset());
        if is_replaced {
            self.segments.active.tally.digest = None;
            self.segments.note_replaced(OffsetRange { start: base, end });
        }
        self.segments.active.file.sync_all().doing("sync a segment in", &self.files.dir)?;
        self.files.sync_dir()?;
        self.durability.dir_synced = self.files.changes();
        if let Some(end) = self.segments.active.digest_at_end() {
            self.note_synced_digest(end, false);
        }
        // With an earlier segment that is not durable in full, only a sync can go on from here.
        self.durability.end = if durable.offset >= end {
            self.segments.active.end()
        } else {
            DurableEnd { place: None, ..self.durability.end }
        };
        Ok(())
    }

    /// Drops everything and goes on at `offset`: a follower whose log its leader no longer has (KIP-101), or one that
    /// must start from a later point. Durable when it returns.
    pub fn start_over(
        &mut self,
        offset: Offset,
        options: StartOverOptions,
        now: Timestamp,
    ) -> Result<(), StorageError> {
        if let Some(keys) = self.keys().filter(|_| options.keeps_keys) {
            self.keys.before_removal(keys.end())?;
        }
        self.restart_at(offset, None, now).inspect_err(|_| self.files.fail())?;
        if options.keeps_keys {
            self.keys.move_start(offset);
            return Ok(());
        }
        self.keys.start_over(offset).inspect_err(|_| self.files.fail())
    }

    fn restart_at(
        &mut self,
        offset: Offset,
        aside: Option<&CutOffDir>,
        now: Timestamp,
    ) -> Result<(), StorageError> {
        self.durability.leave_journal()?;
        let all: Vec<Offset> = self.segments.bases().collect();
        let first = all.first().map_or(offset, |first| offset.min(*first));
        // Also before a later offset: a crash may leave any number of the first segments.
        self.truncation.note(&self.files, first, self.durability.flushed_end)?;
        self.segments.truncations += 1;
        self.segments.cache().clear();
        self.durability.lower_to(first);
        aside.map_or(Ok(()), |aside| aside.move_later_segments(&mut self.segments, first.plus(-1)))?;
        for base in all.into_iter().rev() {
            self.segments.delete(base, now.plus(self.config.file_delete_delay_ms))?;
        }
        self.segments.closed.clear();
        self.durability.unsynced.clear();
        self.segments.seals.seal_first(&self.files, offset)?;
        self.segments.active = Active::create(&self.files, offset, &self.config, now)?;
        self.log_start_offset = offset;
        self.durability.flushed_end = offset;
        self.durability.end = self.segments.active.end();
        self.cleaned_to = self.cleaned_to.min(offset);
        for snapshot in std::mem::take(&mut self.segments.snapshots.offsets) {
            self.segments.snapshots.remove(&self.files, snapshot);
        }
        self.epochs.history.clear();
        self.epochs.write(&self.files)?;
        self.segments.corrupt.lock().clear();
        write_corrupt(&self.files.disk, &self.files.dir, &[])?;
        self.files.sync_dir()?;
        self.files.changed();
        self.durability.dir_synced = self.files.changes();
        self.truncation.forget(&self.files, self.durability.flushed_end);
        Ok(())
    }

    /// Replaces an empty active segment by one that begins at `offset`: the leader's log has a hole that no segment
    /// can span.
    pub(crate) fn restart_active_at(&mut self, offset: Offset, now: Timestamp) -> Result<(), StorageError> {
        match self.segments.closed.last_key_value() {
            // Its seal names the segment that goes.
            Some((before, _)) => self.segments.unseal(*before)?,
            None => self.segments.seals.seal_first(&self.files, offset)?,
        }
        let next = Active::create(&self.files, offset, &self.config, now)?;
        let old = std::mem::replace(&mut self.segments.active, next);
        self.durability.end.place = None;
        self.files.changed();
        self.segments.cache().clear();
        if self.segments.closed.is_empty() {
            self.log_start_offset = self.log_start_offset.max(offset);
            self.keys.move_start(self.log_start_offset);
        }
        self.segments.delete(old.base_offset, now.plus(self.config.file_delete_delay_ms))
    }
}

/// Makes a closed segment the one that is written to, up to `size`.
fn reopen<D: Disk>(
    segments: &LogSegments<D>,
    base_offset: Offset,
    size: u32,
    now: Timestamp,
) -> Result<Active<D>, TruncateError> {
    // Its indexes were checked when the place to cut at was looked for.
    let path = segments.files.path(base_offset, LOG);
    let file =
        Arc::new(SegmentFile::new(segments.files.disk.open_cached(&path, Open::Write).doing("open", &path)?));
    let mut indexed = Indexed::new(base_offset, segments.index_interval_bytes());
    let mut headers = Headers::new(&*file, 0, size).not_below(base_offset);
    loop {
        match headers.next() {
            Ok(Some((position, header))) => indexed.add(position, &header),
            Ok(None) => break,
            Err(Stop::Io(cause)) => return Err(segments.files.read_failed(base_offset, cause).into()),
            Err(Stop::Bad) => {
                let range =
                    OffsetRange { start: indexed.tally.next_offset, end: segments.segment_end(base_offset) };
                segments.note_corrupt(range);
                return Err(ReadError::Corrupt { from: range.start, to: range.end }.into());
            }
        }
    }
    let txn = match segments.files.open_txn_index(base_offset) {
        Some(txn) => txn,
        None => AbortScan::new(segments, &file, base_offset, size).rebuild_index()?,
    };
    Ok(Active {
        tail: Tail::default(),
        reserved: 0,
        base_offset,
        file,
        size,
        tally: indexed.tally,
        digests: ActiveDigests::new(indexed.digests),
        index: segments.files.store_growing(base_offset, INDEX, indexed.index),
        times: segments.files.store_growing(base_offset, TIME_INDEX, indexed.times),
        txn,
        txn_unsynced: true,
        created: now,
    })
}

/// Cuts the active segment's files to `size`, which is where the batch of `offset` begins.
fn shrink_active<D: Disk>(
    segments: &mut LogSegments<D>,
    size: u32,
    offset: Offset,
) -> Result<(), TruncateError> {
    let path = segments.files.path(segments.active.base_offset, LOG);
    let base = segments.active.base_offset;
    segments.active.file.set_len(u64::from(size)).doing("truncate", &path)?;
    segments.active.reserved = 0;
    segments.active.txn.truncate(offset)?;
    if segments.active.size != size || segments.active.tally.next_offset > offset {
        let mut indexed = Indexed::new(base, segments.index_interval_bytes());
        let mut headers = Headers::new(&*segments.active.file, 0, size);
        loop {
            match headers.next() {
                Ok(Some((position, header))) => indexed.add(position, &header),
                Ok(None) => break,
                Err(stop) => {
                    let expected = indexed.tally.next_offset;
                    let reader = SegmentReader::open(segments, None)?;
                    return Err(reader.stopped(headers.position(), expected, stop).into());
                }
            }
        }
        let keep_index = segments.active.index.entries().partition_point(|entry| entry.position < size);
        let end = relative(base, indexed.tally.next_offset).unwrap_or(u32::MAX);
        let keep_times = segments.active.times.entries().partition_point(|entry| entry.relative < end);
        segments.active.index.truncate(&segments.files.disk, keep_index)?;
        segments.active.times.truncate(&segments.files.disk, keep_times)?;
        (segments.active.tally, segments.active.digests.entries) = (indexed.tally, indexed.digests);
        segments.active.size = size;
    }
    Ok(())
}
