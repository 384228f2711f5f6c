//! Looking for damage. Batches leave without a look at their checksums, and a start reads only a log's end, so rot shows only here.
//!
//! A scrub reads one segment, or the part that a reader is about to get, and holds each batch against its checksum, its neighbours
//! and the leader epochs, and the whole against the segment's [seal](crate::seal). If the batches are intact, what is derived from
//! them is made to agree.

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
    digests::PrefixDigest,
    epochs::LeaderEpochs,
    error::{Doing, ReadError, StorageError},
    head_seal::is_foreign,
    index::{self, Entry, Growing, OffsetEntry},
    mismatches::{self, Mismatch},
    names::{INDEX, LOG, TEMPORARY, TIME_INDEX, with_suffix},
    partition::{Closed, PartitionLog, write_corrupt},
    producers::read_control,
    read::Slice,
    scan::{Damage, Headers, Indexed, Stop, crc_of},
    seal::{Digest, Seal},
    txn_index::{self, OpenTransactions},
    warm::{INDEX_BYTES_MAX, store_index},
};

/// Batches of one segment to be checked. Taken under the log's lock, run without it.
#[derive(Debug)]
#[must_use = "nothing is checked before `run`"]
pub struct Scrub<D: Disk> {
    /// `None` if it is gone.
    file: Option<Arc<D::File>>,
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
    /// `go_on` is asked before each batch; once it says no, the run ends as if the rest were whole.
    pub fn run(&self, go_on: &mut dyn FnMut() -> bool) -> io::Result<Option<OffsetRange>> {
        self.run_paced(&mut |_| go_on())
    }

    /// As [`run`](Self::run), and `go_on` is told the size in bytes of the batch that is read next.
    pub fn run_paced(&self, go_on: &mut dyn FnMut(usize) -> bool) -> io::Result<Option<OffsetRange>> {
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
        file: &D::File,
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
    fn digest_despite_damage(&self, file: &D::File, is_compacted: bool) -> io::Result<Option<Digest>> {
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
}

impl<D: Disk> PartitionLog<D> {
    /// The check of the segment that begins at `base_offset`, as far as it is written; `None` if there is none.
    pub fn scrub(&self, base_offset: Offset) -> Result<Option<Scrub<D>>, StorageError> {
        let was_active = base_offset == self.active.base_offset;
        let Some(size) = self.segment_size(base_offset).filter(|_| !self.failed) else { return Ok(None) };
        // By its name: the file that is open may have been deleted or replaced.
        let path = self.file_path(base_offset, LOG);
        let file = match self.disk.open_cached(&path, Open::Read) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => None,
            opened => Some(Arc::new(opened.doing("open", &path)?)),
        };
        let offsets = OffsetRange { start: base_offset, end: self.segment_end(base_offset) };
        let (end_offset, digest, open) = match self.seals.of(base_offset) {
            _ if was_active => (offsets.end, self.active_digest(), None),
            Some(seal) => (seal.end_offset.min(offsets.end), seal.batches, None),
            None => {
                let at_start = self.read_snapshot(base_offset);
                (base_offset, None, Some(OpenTransactions::at_snapshot(&at_start.unwrap_or_default())))
            }
        };
        let index_interval_bytes = self.config.index_interval_bytes;
        let version = (self.cleaned_to, self.seals.of(base_offset));
        let len = file.as_deref().map_or(Ok(0), DiskFile::len).doing("look up the size of", &path)?;
        let is_overlong = !was_active
            && self.config.cleanup_policy.compact
            && version.1.is_some_and(|seal| len > u64::from(seal.size));
        Ok(Some(Scrub {
            index: self.stored_entries(base_offset),
            head: self.head_to_check(base_offset).filter(|_| size > 0),
            whole: Some(Expected {
                end_offset,
                digest,
                digests: if self.has_damage(offsets.start, offsets.end) {
                    self.recorded_digests(base_offset)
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
            ..self.scrub_part(file, base_offset, 0..size, offsets)
        }))
    }

    /// The check of the batches that a [`read`](Self::read) has just given.
    #[doc(hidden)]
    pub fn scrub_slice(&self, slice: &Slice<D>) -> Scrub<D> {
        let closed = self.closed.range(..=slice.start_offset).next_back().map(|(base, _)| *base);
        let segment = closed
            .filter(|_| slice.start_offset < self.active.base_offset)
            .unwrap_or(self.active.base_offset);
        // No segment is longer.
        let start = u32::try_from(slice.position).unwrap_or(u32::MAX);
        let offsets = OffsetRange { start: slice.start_offset, end: slice.next_offset };
        let part = self.scrub_part(
            Some(Arc::clone(&slice.file)),
            segment,
            start..start.saturating_add(slice.len),
            offsets,
        );
        Scrub { head: self.head_of_slice(slice), ..part }
    }

    /// Whether a slice's file was overwritten by another log's, which its [check](Self::scrub_slice) then finds. Costs one small read.
    #[doc(hidden)]
    pub fn is_overwritten(&self, slice: &Slice<D>) -> bool {
        self.head_of_slice(slice).is_some_and(|(crc, _)| is_foreign(&*slice.file, crc))
    }

    fn head_of_slice(&self, slice: &Slice<D>) -> Option<(u32, OffsetRange)> {
        let place = (!slice.is_empty()).then(|| self.place_of(slice.start_offset))?.ok()?;
        // Compaction or retention may have taken its file since it was read.
        self.head_to_check(place.base_offset()).filter(|_| Arc::ptr_eq(place.file(), &slice.file))
    }

    fn head_to_check(&self, start: Offset) -> Option<(u32, OffsetRange)> {
        Some((self.seals.head_of(start)?, OffsetRange { start, end: self.segment_end(start) }))
    }

    fn scrub_part(
        &self,
        file: Option<Arc<D::File>>,
        segment: Offset,
        positions: std::ops::Range<u32>,
        offsets: OffsetRange,
    ) -> Scrub<D> {
        let epochs = self.seals.is_enabled.then(|| self.epochs.between(offsets.start, offsets.end));
        Scrub {
            file,
            dir: self.dir.clone(),
            segment,
            positions,
            offsets,
            truncations: self.truncations,
            epochs: epochs.unwrap_or_default(),
            index: Vec::new(),
            known: self.corrupt_ranges(),
            head: None,
            whole: None,
            found: Mutex::default(),
            is_replaced: AtomicBool::new(false),
            bad_position: AtomicU32::new(u32::MAX),
        }
    }

    /// Takes note of what a check found: these offsets are never served again. Whether there was anything to note; if
    /// the log changed meanwhile there is not.
    pub fn scrubbed(&mut self, scrub: &Scrub<D>, damaged: Option<OffsetRange>) -> bool {
        let damaged = damaged
            .filter(|_| self.still_holds(scrub))
            .map(|range| self.narrowed(scrub, range).unwrap_or(range));
        let is_replaced =
            scrub.is_replaced.load(Ordering::Relaxed) && scrub.segment == self.active.base_offset;
        if damaged.is_some() {
            self.cache().forget_hints(scrub.segment);
        }
        let note = if is_replaced { Self::note_replaced } else { Self::note_corrupt };
        damaged.inspect(|range| note(self, *range)).is_some()
    }

    /// After a failed digest check and a scrub that found nothing new. Where known damage is the cause, later reads do not repeat both.
    #[doc(hidden)]
    pub fn accept_mismatch(&mut self, scrub: &Scrub<D>) {
        let Some(whole) = scrub.whole.as_ref().filter(|_| self.still_holds(scrub)) else { return };
        let Some(explained) = whole.explained.get() else { return };
        // Their file may be missing, and a damaged segment can't be scrubbed to write it again.
        if let Some(closed) = self.closed.get_mut(&scrub.segment).filter(|_| !whole.was_active) {
            closed.digests.clone_from(&whole.digests);
        } else if scrub.segment == self.active.base_offset
            && scrub.positions.end == self.active.size
            && self.active.digests != whole.digests
        {
            (self.active.digests, self.active.digests_written) = (whole.digests.clone(), 0);
        }
        let unconfirmed = &mut self.cache().unconfirmed;
        unconfirmed.retain(|(segment, _)| *segment != scrub.segment);
        unconfirmed.extend(explained.iter().map(|part| (scrub.segment, *part)));
    }

    /// A slice's end may come from the damaged header itself, so the rest of the segment shows where the damage ends.
    fn narrowed(&self, scrub: &Scrub<D>, range: OffsetRange) -> Option<OffsetRange> {
        let position = scrub.bad_position.load(Ordering::Relaxed);
        // Each check that finds damage has to add to what it knew, or its reader would repeat it for ever.
        if scrub.whole.is_some()
            || position == u32::MAX
            || scrub.known.iter().any(|known| known.contains(range.start))
        {
            return None;
        }
        let (_, end) = self.behind(&self.place_of(range.start).ok()?, position, range.start).ok()??;
        Some(OffsetRange { end: end.min(range.end), ..range })
    }

    /// After a run that found a segment intact: makes its indexes and its seal agree with its batches.
    #[doc(hidden)]
    pub fn repair_indexes(&mut self, scrub: &Scrub<D>) -> Result<(), ReadError> {
        let found = scrub.found.lock().unwrap_or_else(PoisonError::into_inner).take();
        let (Some(derived), Some(whole), Some(file)) = (found, &scrub.whole, &scrub.file) else {
            return Ok(());
        };
        match (whole.was_active, scrub.segment == self.active.base_offset) {
            _ if !self.still_holds(scrub) => Ok(()),
            (true, true) => self.repair_active(&derived),
            (false, false) if whole.version == (self.cleaned_to, self.seals.of(scrub.segment)) => {
                self.repair_closed(file, derived)
            }
            // It was closed or compacted meanwhile.
            _ => Ok(()),
        }
    }

    /// Writes the leader epochs and a snapshot of the producers' table again, if a start could not use those that are there.
    #[doc(hidden)]
    pub fn repair_state(
        &mut self,
        producers: &dyn Fn() -> Vec<ProducerSnapshotEntry>,
    ) -> Result<(), StorageError> {
        if self.failed {
            return Ok(());
        }
        if self.epoch_file.is_damaged(&self.disk, &self.dir)? {
            tracing::warn!(log = %self.dir.display(), "rewriting a damaged leader-epoch-checkpoint");
            self.write_epochs()?;
        }
        let is_damaged = |at: &Offset| self.read_snapshot(*at).is_none();
        if self.snapshots.last().is_some_and(is_damaged) {
            tracing::warn!(log = %self.dir.display(), "replacing a damaged producer state snapshot");
            self.snapshot_producers(&producers())?;
        }
        self.repair_snapshot_copy();
        Ok(())
    }

    /// If the active segment was deleted or replaced while it is open, appends go to a file without a name. This writes it back, and
    /// returns true: then the log has [failed](Self::has_failed), and must be opened again.
    #[doc(hidden)]
    pub fn rescue_unlinked(&mut self) -> bool {
        let was_unlinked = self.write_back_if_unlinked();
        self.failed |= was_unlinked;
        was_unlinked
    }

    /// Whether the active segment had lost its name. Nothing may be appended to it then.
    pub(crate) fn write_back_if_unlinked(&self) -> bool {
        const CHUNK: usize = 1 << 20;
        let (path, size) = (self.file_path(self.active.base_offset, LOG), u64::from(self.active.size));
        let is_short = match self.disk.file_len(&path) {
            Ok(len) => len < size,
            Err(cause) => cause.kind() == io::ErrorKind::NotFound,
        };
        if self.failed || !is_short || !self.active.file.len().is_ok_and(|len| len >= size) {
            return false;
        }
        let write_back = || {
            let temporary = with_suffix(&path, TEMPORARY);
            let copy = self.disk.open(&temporary, Open::Truncate)?;
            for at in (0..size).step_by(CHUNK) {
                copy.write_all_at(&self.active.file.read_vec_at(CHUNK.min((size - at) as usize), at)?, at)?;
            }
            copy.sync_all()?;
            self.disk.rename(&temporary, &path)?;
            self.disk.sync_dir(&self.dir)
        };
        match write_back() {
            Ok(()) => {
                tracing::warn!(path = %path.display(), "the active segment was deleted or replaced, and is written back")
            }
            Err(cause) => {
                tracing::error!(path = %path.display(), %cause, "the active segment was deleted or replaced, and cannot be written back")
            }
        }
        true
    }

    /// Scrubs a segment here and now, for a start that has reason to doubt it.
    pub(crate) fn scrub_now(&mut self, base_offset: Offset) -> Result<(), ReadError> {
        while let Some(scrub) = self.scrub(base_offset)? {
            let damaged = scrub.run(&mut || true).map_err(|cause| self.read_failed(base_offset, cause))?;
            if !self.scrubbed(&scrub, damaged) {
                return self.repair_indexes(&scrub);
            }
        }
        Ok(())
    }

    /// At a start: compares a damaged active segment, which ends at `end`, with its synced digests. They may not outlast the start.
    pub(crate) fn scrub_damaged_active(&mut self, end: Offset) -> Result<(), ReadError> {
        let base_offset = self.active.base_offset;
        let digests = if self.has_damage(base_offset, end) { self.synced_digests() } else { Vec::new() };
        while !digests.is_empty()
            && let Some(mut scrub) = self.scrub(base_offset)?
        {
            scrub.offsets.end = end;
            scrub.whole = scrub.whole.map(|whole| Expected {
                end_offset: end,
                digest: None,
                digests: digests.clone(),
                ..whole
            });
            match scrub.run(&mut || true).map_err(|cause| self.read_failed(base_offset, cause))? {
                Some(damaged) => self.note_corrupt(damaged),
                None => break,
            }
        }
        Ok(())
    }

    /// Forgets the damage that was noted of a segment if it is provably intact now: its file was put back from a copy.
    pub(crate) fn recheck(&mut self, base_offset: Offset) -> Result<(), ReadError> {
        let Some(mut scrub) = self.scrub(base_offset)? else { return Ok(()) };
        scrub.known.clear();
        // Its index of aborted transactions may have been built and sealed without its batches.
        if let Some(whole) = scrub.whole.as_mut().filter(|whole| !whole.was_active) {
            whole.open = Some(self.open_transactions_at(base_offset)?.0);
        }
        scrub.run(&mut || true).map_err(|cause| self.read_failed(base_offset, cause))?;
        let OffsetRange { start, end } = scrub.offsets;
        let is_sealed = scrub.whole.as_ref().is_some_and(|whole| !whole.was_active && whole.digest.is_some());
        let found = scrub.found.get_mut().unwrap_or_else(PoisonError::into_inner).as_ref();
        if !found
            .is_some_and(|found| found.indexed.tally.next_offset == end && (is_sealed || !found.has_gaps))
        {
            return Ok(());
        }
        tracing::info!(log = %self.dir.display(), segment = %base_offset, "a segment that was damaged is intact again");
        // One range may stand for several lost segments.
        let outside = |range: OffsetRange| {
            [
                OffsetRange { end: range.end.min(start), ..range },
                OffsetRange { start: range.start.max(end), ..range },
            ]
        };
        let left = self
            .corrupt_ranges()
            .into_iter()
            .flat_map(outside)
            .filter(|range| range.start < range.end)
            .collect();
        *self.corrupt() = left;
        // If it can't be written now, the next start checks again.
        let _ = write_corrupt(&self.disk, &self.dir, &self.corrupt());
        self.repair_indexes(&scrub)
    }

    fn segment_size(&self, base_offset: Offset) -> Option<u32> {
        let active = (base_offset == self.active.base_offset).then_some(self.active.size);
        active.or_else(|| self.closed.get(&base_offset).map(|closed| closed.size))
    }

    /// Whether the log still has the bytes that were checked.
    fn still_holds(&self, scrub: &Scrub<D>) -> bool {
        let may_be_longer = scrub.whole.as_ref().is_none_or(|whole| whole.was_active);
        let fits = |size| size == scrub.positions.end || may_be_longer && size > scrub.positions.end;
        !self.failed
            && scrub.truncations == self.truncations
            && scrub.dir == self.dir
            && self.segment_size(scrub.segment).is_some_and(fits)
    }

    /// Its indexes are in memory, but a start has taken their first entries from the files.
    fn repair_active(&mut self, derived: &Derived) -> Result<(), ReadError> {
        let (base_offset, tally) = (self.active.base_offset, derived.indexed.tally);
        let end = index::relative(base_offset, tally.next_offset).unwrap_or(u32::MAX);
        let (index_path, times_path) =
            (self.file_path(base_offset, INDEX), self.file_path(base_offset, TIME_INDEX));
        splice(&mut self.active.index, index_path, &derived.indexed.index, |entry| {
            entry.position >= derived.size
        });
        splice(&mut self.active.times, times_path, &derived.indexed.times, |entry| entry.relative >= end);
        if self.active.size == derived.size {
            self.active.tally.digest = tally.digest;
        }
        self.active.digests_written = 0;
        let scrubbed = self.active.digests.partition_point(|entry| entry.position <= derived.size);
        self.active.digests.splice(..scrubbed, derived.indexed.digests.iter().copied());
        self.seal_head_as_found(base_offset)?;
        self.repair_aborted()
    }

    fn repair_closed(&mut self, file: &D::File, derived: Derived) -> Result<(), ReadError> {
        let Derived { mut indexed, size, open, aborted, .. } = derived;
        indexed.finish();
        let Indexed { tally, index, times, digests } = indexed;
        let base_offset = tally.base_offset;
        self.cache().forget(base_offset);
        self.closed.insert(
            base_offset,
            Closed { digests: digests.clone(), ..Closed::new(size, OnceLock::from(tally.max)) },
        );
        self.store_if_other(base_offset, INDEX, &index)?;
        self.store_if_other(base_offset, TIME_INDEX, &times)?;
        let mut txn = self.open_txn_index(file, base_offset, size)?;
        if open.is_some() && txn.digest() != aborted {
            txn = self.rebuild_txn_index(file, base_offset, size)?;
        }
        if let Some(closed) = self.closed.get(&base_offset) {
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
        self.seal_head_as_found(base_offset)?;
        self.seal(seal)?;
        let unstored = self.store_digests(base_offset, &digests);
        self.closed.entry(base_offset).and_modify(|closed| closed.digests = unstored);
        Ok(())
    }

    pub(crate) fn store_if_other<E: Entry + PartialEq>(
        &self,
        base_offset: Offset,
        kind: &str,
        entries: &[E],
    ) -> Result<(), StorageError> {
        let path = self.file_path(base_offset, kind);
        if index::load::<D, E>(&self.disk, &path, INDEX_BYTES_MAX).is_some_and(|stored| stored == entries) {
            return Ok(());
        }
        store_index(&self.disk, &path, entries).doing("write", &path)
    }
}

/// Makes `right` the first entries of an index, before those that came later. The file is written when it next would be.
fn splice<E: Entry + PartialEq>(
    index: &mut Growing<E>,
    path: PathBuf,
    right: &[E],
    is_later: impl Fn(&E) -> bool,
) {
    let mut entries = right.to_vec();
    index
        .entries()
        .iter()
        .filter(|entry| is_later(entry))
        .for_each(|entry| index::push(&mut entries, *entry));
    if entries != index.entries() {
        *index = Growing::unstored(path, entries);
    }
}
