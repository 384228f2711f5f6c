//! Looking for damage. Batches leave without a look at their checksums, and a start reads only a log's end, so rot shows only here.
//!
//! A scrub reads one segment, or the part that a reader is about to get, and holds each batch against its checksum, its neighbours
//! and the leader epochs, and the whole against the segment's [seal](crate::seal). If the batches are intact, what is derived from
//! them is made to agree.

pub(crate) mod at_start;

use std::{
    io,
    path::PathBuf,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
};

use semel_env::{Disk, DiskFile, Open};
use semel_model::{Offset, OffsetRange};
use semel_record::{BatchHeader, ProducerSnapshotEntry};

use crate::{
    aborted::AbortScan,
    digests::{self, PrefixDigest, recorded_digests},
    epochs::LeaderEpochs,
    error::{Doing as _, ReadError, StorageError},
    head_seal::is_foreign,
    index::OffsetEntry,
    mismatches::{self, Mismatch},
    names::{INDEX, LOG, TIME_INDEX},
    partition::PartitionLog,
    producers::read_control,
    read::Slice,
    scan::{Damage, Headers, Indexed, Stop, crc_of},
    seal::{Digest, Seal},
    segment_file::SegmentFile,
    segments::{Closed, LogSegments},
    txn_index::{self, OpenTransactions},
};

/// Batches of one segment to be checked. Taken under the log's lock, run without it.
#[derive(Debug)]
#[must_use = "nothing is checked before `run`"]
pub struct Scrub<D: Disk> {
    /// `None` if it is gone.
    file: Option<Arc<SegmentFile<D>>>,
    dir: PathBuf,
    segment: Offset,
    /// The bytes, and the offsets that may lie in them.
    positions: std::ops::Range<u32>,
    offsets: OffsetRange,
    truncations: u64,
    /// Empty if no seal vouches for them.
    epochs: LeaderEpochs,
    index: Vec<OffsetEntry>,
    known: Vec<OffsetRange>,
    /// The checksum of the segment's first batch, and all its offsets.
    head: Option<(u32, OffsetRange)>,
    /// `None` for a part of a segment.
    whole: Option<Expected>,
    /// Set by a run that found a whole segment intact.
    found: Mutex<Option<Derived>>,
    /// Set by a run in which only the digest showed the damage.
    is_replaced: AtomicBool,
    /// Of the bad batch that a run has found; `u32::MAX` if there is none.
    bad_position: AtomicU32,
}

/// What a whole segment is known to hold.
#[derive(Debug)]
struct Expected {
    /// Its last batch ends here or later.
    end_offset: Offset,
    /// Of its batches, if they end just there.
    digest: Option<Digest>,
    /// Its intermediate values, if the segment has known damage.
    digests: Vec<PrefixDigest>,
    /// Set by a run in which the known damage explains every mismatch.
    explained: OnceLock<Vec<Mismatch>>,
    was_active: bool,
    is_compacted: bool,
    /// Whether its file is longer than it was sealed. If it is damaged too, it may be the one from before a compaction.
    is_overlong: bool,
    /// Both change when compaction replaces it, which its size need not.
    version: (Offset, Option<Seal>),
    index_interval_bytes: u32,
    /// Those at its start, if no seal vouches for its index of aborted transactions.
    open: Option<OpenTransactions>,
}

/// What follows from a segment's batches.
#[derive(Debug)]
struct Derived {
    indexed: Indexed,
    size: u32,
    has_gaps: bool,
    open: Option<OpenTransactions>,
    aborted: Digest,
}

impl<D: Disk> Scrub<D> {
    /// Reads the segment up to damage that is not known yet: the offsets from the first bad batch to the next whole
    /// one, or to the segment's end if none is found. Run it again, from the log, for what else there may be.
    /// `go_on` is told the size of each batch before it is read; once it says no, the run ends as if the rest were whole.
    pub fn run(&self, go_on: &mut dyn FnMut(usize) -> bool) -> io::Result<Option<OffsetRange>> {
        let Some(file) = self.file.as_deref() else { return Ok(self.if_new(self.offsets)) };
        if let Some((_, all)) = self.head.filter(|(crc, _)| is_foreign(file, *crc)) {
            return Ok(self.if_new(all));
        }
        let OffsetRange { mut start, end: limit } = self.offsets;
        let mut headers = Headers::new(file, 0, self.positions.end).not_beyond(limit);
        headers.go_to(self.positions.start, start);
        let mut buffer = Vec::new();
        let digests = self.whole.as_ref().map_or(&[][..], |whole| &whole.digests);
        // The positions where a batch ended when it was appended, and which are now inside an intact one.
        let mut crossed = Vec::new();
        let mut derived = self.whole.as_ref().map(|whole| Derived {
            indexed: Indexed::new(self.segment, whole.index_interval_bytes),
            size: 0,
            has_gaps: false,
            open: whole.open.clone(),
            aborted: Digest::default(),
        });
        loop {
            let position = match headers.next() {
                Ok(None) => break,
                Ok(Some((position, header))) => {
                    if !go_on(header.size_in_bytes()) {
                        return Ok(None);
                    }
                    if self.epochs.agrees_with(&header)
                        && headers.is_intact(position, &header, &mut buffer)?
                    {
                        start = header.next_offset();
                        let next = digests.get(digests.partition_point(|one| one.position <= position));
                        crossed.extend(next.map(|next| next.position).filter(|at| *at < headers.position()));
                        derived.iter_mut().try_for_each(|derived| derived.add(file, position, &header))?;
                        continue;
                    }
                    position
                }
                Err(Stop::Bad) => headers.position(),
                Err(Stop::Io(cause)) => return Err(cause),
            };
            // Rubbish behind the last batch costs no offset.
            if start == limit {
                crossed.extend(digests.last().map(|end| end.position).filter(|end| position < *end));
                break;
            }
            let damage = Damage { position, base_offset: self.segment, next_offset: start, limit };
            let behind = headers.resume(damage, &self.index)?;
            derived = None;
            match (self.if_new(OffsetRange { start, end: behind.unwrap_or(limit) }), behind) {
                (None, Some(behind)) => start = behind,
                (None, None) => {
                    start = limit;
                    break;
                }
                (damaged, _) => {
                    self.bad_position.store(position, Ordering::Relaxed);
                    return Ok(damaged);
                }
            }
        }
        let Some(whole) = &self.whole else { return Ok(None) };
        let digest = match &derived {
            Some(derived) => derived.indexed.tally.digest,
            None if whole.digest.is_some() => self.digest_despite_damage(file, whole.is_compacted)?,
            None => None,
        };
        let has_all_bytes =
            whole.was_active || whole.version.1.is_some_and(|seal| seal.size == self.positions.end);
        if (has_all_bytes || start == whole.end_offset)
            && whole.digest.zip(digest).is_some_and(|(sealed, found)| sealed != found)
        {
            // Each batch is plausible, but they are not those that were written: which one differs can't be told.
            self.is_replaced.store(true, Ordering::Relaxed);
            return Ok(self.if_new(self.offsets));
        }
        let is_whole = start >= whole.end_offset;
        if !is_whole && let missing @ Some(_) = self.if_new(OffsetRange { start, end: whole.end_offset }) {
            return Ok(missing);
        }
        if derived.is_none() || !is_whole {
            return self.compare_intervals(file, whole, &crossed);
        }
        *self.found.lock().unwrap_or_else(PoisonError::into_inner) = derived;
        Ok(None)
    }

    /// The offsets of a damaged segment that look intact and may be another log's.
    fn compare_intervals(
        &self,
        file: &SegmentFile<D>,
        whole: &Expected,
        crossed: &[u32],
    ) -> io::Result<Option<OffsetRange>> {
        let mut found = mismatches::find(file, &whole.digests, self.offsets, &self.known)?;
        for part in &mut found {
            part.is_unexplained |=
                crossed.iter().any(|at| (part.start.position..=part.end.position).contains(at));
        }
        let suspects = found
            .iter()
            .filter(|part| !part.is_harmless(file))
            .find_map(|part| self.if_new(part.suspects(&self.known)));
        self.is_replaced.store(suspects.is_some(), Ordering::Relaxed);
        if suspects.is_none() {
            let _ = whole.explained.set(found);
        }
        Ok(suspects)
    }

    /// The digest of a segment with damaged batches, unless their own headers look damaged and so would explain a mismatch.
    ///
    /// A misdirected write tears the batches at its ends, and can leave another log's intact batches between them.
    fn digest_despite_damage(&self, file: &SegmentFile<D>, is_compacted: bool) -> io::Result<Option<Digest>> {
        let mut headers = Headers::new(file, 0, self.positions.end);
        let (mut digest, mut next_offset, mut buffer) = (Digest::default(), self.segment, Vec::new());
        let is_damaged = |offset| self.known.iter().any(|range| range.contains(offset));
        loop {
            // By lengths alone, because the offsets of another log's batches need not be in order.
            let position = headers.position();
            let Some(mut header) = headers.peek()? else {
                return Ok(
                    (position == self.positions.end && next_offset == self.offsets.end).then_some(digest)
                );
            };
            headers.go_to(position.saturating_add(header.size_in_bytes() as u32), next_offset);
            if !is_compacted {
                header.base_offset = next_offset;
            }
            if is_damaged(header.base_offset) || is_damaged(next_offset.plus(-1)) {
                let crc = crc_of(file, position, &header, &mut buffer)?;
                // Damage anywhere else changes nearly every byte of the checksum.
                let is_crc_damaged = crc.is_none_or(|crc| {
                    (crc ^ header.crc).to_be_bytes().iter().filter(|byte| **byte != 0).count() == 1
                });
                if is_crc_damaged
                    || header.base_offset != next_offset
                    || header.record_count == 0
                    || !self.epochs.agrees_with(&header)
                {
                    return Ok(None);
                }
            }
            (digest, next_offset) = (digest.with_batch(&header), header.next_offset());
        }
    }

    fn if_new(&self, range: OffsetRange) -> Option<OffsetRange> {
        let range =
            if self.whole.as_ref().is_some_and(|whole| whole.is_overlong) { self.offsets } else { range };
        let covers = |other: &OffsetRange| other.start <= range.start && range.end <= other.end;
        (!range.is_empty() && !self.known.iter().any(covers)).then_some(range)
    }

    fn of_part(
        log: &PartitionLog<D>,
        file: Option<Arc<SegmentFile<D>>>,
        segment: Offset,
        positions: std::ops::Range<u32>,
        offsets: OffsetRange,
    ) -> Self {
        let epochs =
            log.segments.seals.is_enabled.then(|| log.epochs.history.between(offsets.start, offsets.end));
        Self {
            file,
            dir: log.files.dir.clone(),
            segment,
            positions,
            offsets,
            truncations: log.segments.truncations,
            epochs: epochs.unwrap_or_default(),
            index: Vec::new(),
            known: log.segments.corrupt.ranges(),
            head: None,
            whole: None,
            found: Mutex::default(),
            is_replaced: AtomicBool::new(false),
            bad_position: AtomicU32::new(u32::MAX),
        }
    }

    /// A slice's end may come from the damaged header itself, so the rest of the segment shows where the damage ends.
    fn narrowed(&self, segments: &LogSegments<D>, range: OffsetRange) -> Option<OffsetRange> {
        let position = self.bad_position.load(Ordering::Relaxed);
        // Each check that finds damage has to add to what it knew, or its reader would repeat it for ever.
        if self.whole.is_some()
            || position == u32::MAX
            || self.known.iter().any(|known| known.contains(range.start))
        {
            return None;
        }
        let (_, end) = segments.reader_at(range.start).ok()?.behind(position, range.start).ok()??;
        Some(OffsetRange { end: end.min(range.end), ..range })
    }

    /// Whether the log still has the bytes that were checked.
    fn still_holds(&self, segments: &LogSegments<D>) -> bool {
        let may_be_longer = self.whole.as_ref().is_none_or(|whole| whole.was_active);
        let fits = |size| size == self.positions.end || may_be_longer && size > self.positions.end;
        !segments.files.has_failed()
            && self.truncations == segments.truncations
            && self.dir == segments.files.dir
            && segments.segment_size(self.segment).is_some_and(fits)
    }
}

impl Derived {
    fn add(&mut self, file: &impl DiskFile, position: u32, header: &BatchHeader) -> io::Result<()> {
        self.has_gaps |= header.base_offset != self.indexed.tally.next_offset;
        self.indexed.add(position, header);
        self.size = position + header.size_in_bytes() as u32;
        let Some(open) = &mut self.open else { return Ok(()) };
        let control = match header.attributes.is_control().then(|| read_control(file, position, header)) {
            Some(Ok(control)) => control,
            Some(Err(Stop::Io(cause))) => return Err(cause),
            Some(Err(Stop::Bad)) | None => None,
        };
        if let Some(entry) = open.add(header, control) {
            self.aborted = txn_index::digest_with(self.aborted, &entry);
        }
        Ok(())
    }

    fn repair_closed<D: Disk>(
        self,
        segments: &mut LogSegments<D>,
        file: &SegmentFile<D>,
    ) -> Result<(), ReadError> {
        let Self { mut indexed, size, open, aborted, .. } = self;
        indexed.finish();
        let Indexed { tally, index, times, digests } = indexed;
        let base_offset = tally.base_offset;
        segments.cache().forget(base_offset);
        segments.closed.insert(
            base_offset,
            Closed { digests: digests.clone(), ..Closed::new(size, OnceLock::from(tally.max)) },
        );
        segments.files.store_if_other(base_offset, INDEX, &index)?;
        segments.files.store_if_other(base_offset, TIME_INDEX, &times)?;
        let mut txn = AbortScan::new(segments, file, base_offset, size).open_index()?;
        if open.is_some() && txn.digest() != aborted {
            txn = AbortScan::new(segments, file, base_offset, size).rebuild_index()?;
        }
        if let Some(closed) = segments.closed.get(&base_offset) {
            let _ = closed.has_aborted.set(txn.count() > 0);
        }
        let seal = Seal {
            base_offset,
            end_offset: tally.next_offset,
            size,
            batches: tally.digest,
            aborted: txn.digest(),
            next_base: None,
        };
        segments.seals.seal_head_as_found(&segments.files, base_offset)?;
        segments.seal(seal)?;
        let unstored = digests::store(&segments.files, &segments.seals, base_offset, &digests);
        segments.closed.entry(base_offset).and_modify(|closed| closed.digests = unstored);
        Ok(())
    }
}

impl<D: Disk> PartitionLog<D> {
    /// The check of the segment that begins at `base_offset`, as far as it is written; `None` if there is none.
    pub fn scrub(&self, base_offset: Offset) -> Result<Option<Scrub<D>>, StorageError> {
        let was_active = base_offset == self.segments.active.base_offset;
        let Some(size) = self.segments.segment_size(base_offset).filter(|_| !self.files.has_failed()) else {
            return Ok(None);
        };
        // By its name: the file that is open may have been deleted or replaced.
        let path = self.files.path(base_offset, LOG);
        self.write_out()?;
        let file = match self.files.disk.open_cached(&path, Open::Read) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => None,
            opened => Some(Arc::new(SegmentFile::new(opened.doing("open", &path)?))),
        };
        let offsets = OffsetRange { start: base_offset, end: self.segments.segment_end(base_offset) };
        let (end_offset, digest, open) = match self.segments.seals.of(base_offset) {
            _ if was_active => (offsets.end, self.segments.active_digest(), None),
            Some(seal) => (seal.end_offset.min(offsets.end), seal.batches, None),
            None => {
                let at_start = self.segments.snapshots.read(&self.files, base_offset);
                (base_offset, None, Some(OpenTransactions::at_snapshot(&at_start.unwrap_or_default())))
            }
        };
        let index_interval_bytes = self.config.index_interval_bytes;
        let version = (self.cleaned_to, self.segments.seals.of(base_offset));
        let len = file.as_deref().map_or(Ok(0), DiskFile::len).doing("look up the size of", &path)?;
        let is_overlong = !was_active
            && self.config.cleanup_policy.compact
            && version.1.is_some_and(|seal| len > u64::from(seal.size));
        Ok(Some(Scrub {
            index: self.segments.stored_entries(base_offset),
            head: head_to_check(&self.segments, base_offset).filter(|_| size > 0),
            whole: Some(Expected {
                end_offset,
                digest,
                digests: if self.segments.corrupt.overlaps(offsets.start, offsets.end) {
                    recorded_digests(&self.segments, base_offset)
                } else {
                    Vec::new()
                },
                explained: OnceLock::new(),
                was_active,
                is_compacted: !was_active && self.config.cleanup_policy.compact,
                is_overlong,
                version,
                index_interval_bytes,
                open,
            }),
            ..Scrub::of_part(self, file, base_offset, 0..size, offsets)
        }))
    }

    /// The check of the batches that a [`read`](Self::read) has just given.
    pub fn scrub_slice(&self, slice: &Slice<D>) -> Scrub<D> {
        let closed = self.segments.closed.range(..=slice.start_offset).next_back().map(|(base, _)| *base);
        let segment = closed
            .filter(|_| slice.start_offset < self.segments.active.base_offset)
            .unwrap_or(self.segments.active.base_offset);
        // No segment is longer.
        let start = u32::try_from(slice.position).unwrap_or(u32::MAX);
        let offsets = OffsetRange { start: slice.start_offset, end: slice.next_offset };
        let part = Scrub::of_part(
            self,
            Some(Arc::clone(&slice.file)),
            segment,
            start..start.saturating_add(slice.len),
            offsets,
        );
        Scrub { head: head_of_slice(&self.segments, slice), ..part }
    }

    /// Whether a slice's file was overwritten by another log's, which its [check](Self::scrub_slice) then finds. Costs one small read.
    pub fn is_overwritten(&self, slice: &Slice<D>) -> bool {
        head_of_slice(&self.segments, slice).is_some_and(|(crc, _)| is_foreign(&*slice.file, crc))
    }

    /// Takes note of what a check found: these offsets are never served again. Whether there was anything to note; if
    /// the log changed meanwhile there is not.
    pub fn scrubbed(&mut self, scrub: &Scrub<D>, damaged: Option<OffsetRange>) -> bool {
        let damaged = damaged
            .filter(|_| scrub.still_holds(&self.segments))
            .map(|range| scrub.narrowed(&self.segments, range).unwrap_or(range));
        let is_replaced =
            scrub.is_replaced.load(Ordering::Relaxed) && scrub.segment == self.segments.active.base_offset;
        if damaged.is_some() {
            self.segments.cache().forget_hints(scrub.segment);
        }
        let note = if is_replaced { LogSegments::note_replaced } else { LogSegments::note_corrupt };
        damaged.inspect(|range| note(&self.segments, *range)).is_some()
    }

    /// After a failed digest check and a scrub that found nothing new. Where known damage is the cause, later reads do not repeat both.
    pub fn accept_mismatch(&mut self, scrub: &Scrub<D>) {
        let Some(whole) = scrub.whole.as_ref().filter(|_| scrub.still_holds(&self.segments)) else { return };
        let Some(explained) = whole.explained.get() else { return };
        // Their file may be missing, and a damaged segment can't be scrubbed to write it again.
        if let Some(closed) = self.segments.closed.get_mut(&scrub.segment).filter(|_| !whole.was_active) {
            closed.digests.clone_from(&whole.digests);
        } else if scrub.segment == self.segments.active.base_offset
            && scrub.positions.end == self.segments.active.size
            && self.segments.active.digests.entries != whole.digests
        {
            (self.segments.active.digests.entries, self.segments.active.digests.written) =
                (whole.digests.clone(), 0);
        }
        let unconfirmed = &mut self.segments.cache().unconfirmed;
        unconfirmed.retain(|(segment, _)| *segment != scrub.segment);
        unconfirmed.extend(explained.iter().map(|part| (scrub.segment, *part)));
    }

    /// After a run that found a segment intact: makes its indexes and its seal agree with its batches.
    pub fn repair_indexes(&mut self, scrub: &Scrub<D>) -> Result<(), ReadError> {
        let found = scrub.found.lock().unwrap_or_else(PoisonError::into_inner).take();
        let (Some(derived), Some(whole), Some(file)) = (found, &scrub.whole, &scrub.file) else {
            return Ok(());
        };
        match (whole.was_active, scrub.segment == self.segments.active.base_offset) {
            _ if !scrub.still_holds(&self.segments) => Ok(()),
            (true, true) => {
                self.segments.active.repair_indexes(&self.files, &derived.indexed, derived.size);
                self.segments.seals.seal_head_as_found(&self.files, scrub.segment)?;
                self.repair_aborted()
            }
            (false, false) if whole.version == (self.cleaned_to, self.segments.seals.of(scrub.segment)) => {
                derived.repair_closed(&mut self.segments, file)
            }
            // It was closed or compacted meanwhile.
            _ => Ok(()),
        }
    }

    /// Writes the leader epochs and a snapshot of the producers' table again, if a start could not use those that are there.
    pub fn repair_state(
        &mut self,
        producers: &dyn Fn() -> Vec<ProducerSnapshotEntry>,
    ) -> Result<(), StorageError> {
        if self.files.has_failed() {
            return Ok(());
        }
        if self.epochs.is_damaged(&self.files.disk, &self.files.dir)? {
            tracing::warn!(log = %self.files.dir.display(), "rewriting a damaged leader-epoch-checkpoint");
            self.epochs.write(&self.files)?;
        }
        let is_damaged = |at: &Offset| self.segments.snapshots.read(&self.files, *at).is_none();
        if self.segments.snapshots.offsets.last().is_some_and(is_damaged) {
            tracing::warn!(log = %self.files.dir.display(), "replacing a damaged producer state snapshot");
            self.snapshot_producers(&producers())?;
        }
        self.segments.repair_snapshot_copy(&self.config);
        Ok(())
    }

    /// If the active segment was deleted or replaced while it is open, appends go to a file without a name. This writes it back, and
    /// returns true: then the log has [failed](Self::has_failed), and must be opened again.
    pub fn rescue_unlinked(&mut self) -> bool {
        let was_unlinked = self.segments.active.write_back_if_unlinked(&self.files);
        if was_unlinked {
            self.files.fail();
        }
        was_unlinked
    }

    /// Scrubs a segment here and now, for a start that has reason to doubt it.
    pub(crate) fn scrub_now(&mut self, base_offset: Offset) -> Result<(), ReadError> {
        while let Some(scrub) = self.scrub(base_offset)? {
            let damaged =
                scrub.run(&mut |_| true).map_err(|cause| self.files.read_failed(base_offset, cause))?;
            if !self.scrubbed(&scrub, damaged) {
                return self.repair_indexes(&scrub);
            }
        }
        Ok(())
    }
}

fn head_of_slice<D: Disk>(segments: &LogSegments<D>, slice: &Slice<D>) -> Option<(u32, OffsetRange)> {
    let reader = (!slice.is_empty()).then(|| segments.reader_at(slice.start_offset))?.ok()?;
    // Compaction or retention may have taken its file since it was read.
    head_to_check(segments, reader.base_offset()).filter(|_| Arc::ptr_eq(reader.file(), &slice.file))
}

fn head_to_check<D: Disk>(segments: &LogSegments<D>, start: Offset) -> Option<(u32, OffsetRange)> {
    Some((segments.seals.head_of(start)?, OffsetRange { start, end: segments.segment_end(start) }))
}
