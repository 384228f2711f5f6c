//! Opening a log, whatever the last process left of it.
//!
//! What counts is what was promised: below the recovery point everything was on stable storage, so damage there is
//! reported and never served, nothing is cut, and the log goes on behind it: no offset is given twice. From the recovery
//! point on batches may be torn, and the log ends at the last whole valid one that follows without a gap; but for damage
//! that a read had noted, behind which appends went on, and for damage that [no crash explains](crate::torn).

mod finish;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
};

use semel_env::{DirEntry, Disk, DiskFile, Open};
use semel_model::{LeaderEpoch, Offset, OffsetRange, Timestamp};
use semel_record::BatchHeader;

use crate::{
    cleaner,
    config::Config,
    epoch_file::{EpochFile, StoredEpochs},
    epochs::LeaderEpochs,
    error::{Doing, ReadError, StorageError},
    head_seal,
    index::{self, OffsetEntry, TimeEntry},
    names::{self, CLEANED, DELETED, INDEX, LOG, TEMPORARY, TIME_INDEX, TXN_INDEX},
    partition::{PartitionLog, add_range, read_corrupt, write_corrupt},
    scan::{Damage, Headers, Indexed, MaxTimestamp, Stop, crc_matches},
    seal::{self, Seal, Seals},
    snapshot_seal::SnapshotSeals,
    torn,
    truncate::{Truncated, read_truncated},
    warm::INDEX_BYTES_MAX,
};

/// What the directory's checkpoints say about a log that is opened.
#[derive(Clone, Copy, Debug)]
pub struct Known {
    /// Everything below was on stable storage. `None` if that is not known: then everything is read, and nothing but
    /// the last segment's tail is cut.
    pub recovery_point: Option<Offset>,
    /// The log's start, as DeleteRecords may have moved it; zero if nothing is known.
    pub log_start_offset: Offset,
    /// Whether the last process ended the log properly ([`PartitionLog::close`]).
    pub clean: bool,
}

/// What was found and done when a log was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    /// Bytes after the last whole valid batch that were cut off: a torn tail.
    pub truncated_bytes: u64,
    /// Whole valid batches that were cut with them, as they stood after a torn one; they were never promised.
    pub truncated_batches: u64,
    /// Segments after a torn one that were dropped with it.
    pub dropped_segments: usize,
    /// Segments whose indexes were missing or not what the log says, and were built again.
    pub rebuilt_indexes: usize,
    /// Offsets that are damaged, found now or earlier. Nothing of them was deleted; they are never served.
    pub corrupt: Vec<OffsetRange>,
    /// Offsets that were on stable storage and are gone from the log's end. Among `corrupt` too, and the log goes on
    /// behind them; unless there was no segment at all, then it begins anew.
    pub lost: Option<OffsetRange>,
    /// Whether an interrupted compaction was carried to its end.
    pub finished_compaction: bool,
    /// Bytes of batches that were read to check them.
    pub checked_bytes: u64,
}

impl Default for Known {
    fn default() -> Self {
        Self { recovery_point: None, log_start_offset: Offset::ZERO, clean: false }
    }
}

/// A segment as it was found on disk.
#[derive(Clone, Copy, Debug)]
struct Found {
    base_offset: Offset,
    size: u32,
}

/// What reading a segment showed.
struct Scanned<D: Disk> {
    file: Arc<D::File>,
    indexed: Indexed,
    /// Where the last whole valid batch ends.
    good: u32,
    /// Whether something else than a batch stands there.
    bad: bool,
    /// From here on nobody has promised that it is on stable storage, in bytes.
    unsure_from: u32,
    /// What the index files hold, if they hold an index at all.
    stored: Stored,
}

/// Both index files of a segment; `None` for one that is missing or makes no sense.
type Stored = (Option<Vec<OffsetEntry>>, Option<Vec<TimeEntry>>);

/// What is known of a segment's end before it is read.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    /// Everything below was on stable storage, whichever segment it is in.
    promised: Offset,
    /// Where the next segment begins, if there is one.
    next_base: Option<Offset>,
}

/// Whole valid batches behind a bad one.
#[derive(Clone, Copy, Debug, Default)]
struct Behind {
    count: u64,
    next_offset: Option<Offset>,
}

impl<D: Disk> PartitionLog<D> {
    /// Opens the log in `dir`, which must exist; an empty one becomes an empty log.
    ///
    /// After an unclean stop, what follows the recovery point is read and checked, the rest of a torn batch is cut,
    /// and all that is kept is synced before this returns, so that what a reader sees after a crash it also sees after
    /// the next. A cleanly closed log costs a small read of each segment, and a few of the last.
    /// Errors: [`ReadError::Storage`] only.
    pub fn open(
        disk: D,
        dir: PathBuf,
        config: Config,
        known: Known,
        now: Timestamp,
    ) -> Result<(Self, Recovery), ReadError> {
        Self::open_with(disk, dir, config, known, false, now)
    }

    /// As [`open`](Self::open). `is_start_exact`: the log is known to have started at `known.log_start_offset`, which Kafka's checkpoint does
    /// not tell. Then its first segments are missed even if every seal is gone.
    #[doc(hidden)]
    pub fn open_with(
        disk: D,
        dir: PathBuf,
        config: Config,
        known: Known,
        is_start_exact: bool,
        now: Timestamp,
    ) -> Result<(Self, Recovery), ReadError> {
        let mut opening = Opening::new(disk, dir, config, known, is_start_exact, now)?;
        opening.scan()?;
        if opening.are_epochs_stale {
            opening.find_epochs()?;
        }
        opening.finish()
    }
}

/// A log half opened.
struct Opening<D: Disk> {
    disk: D,
    dir: PathBuf,
    config: Config,
    known: Known,
    now: Timestamp,
    names: BTreeSet<String>,
    segments: Vec<Found>,
    epochs: LeaderEpochs,
    epochs_dirty: bool,
    epoch_file: EpochFile,
    /// Whether the history is known to be right below the recovery point: a batch that disagrees is damaged then.
    are_epochs_sealed: bool,
    /// Whether it is not sealed, and lacks an epoch below the recovery point.
    are_epochs_stale: bool,
    seals: Seals,
    corrupt: Vec<OffsetRange>,
    /// The damage that earlier processes noted; `None` if their list is damaged itself.
    noted: Option<Vec<OffsetRange>>,
    truncated: Option<Truncated>,
    scanned: BTreeMap<Offset, Scanned<D>>,
    doomed: Vec<Offset>,
    recovery: Recovery,
    /// Whether the last segment's aborted transactions are still to be found, once the log is there to look in.
    txn_unknown: bool,
    buffer: Vec<u8>,
}

impl<D: Disk> Opening<D> {
    fn new(
        disk: D,
        dir: PathBuf,
        config: Config,
        mut known: Known,
        is_start_exact: bool,
        now: Timestamp,
    ) -> Result<Self, ReadError> {
        let finished_compaction = cleaner::finish_swap(&disk, &dir)?;
        let listed = disk.read_dir(&dir).doing("list", &dir)?;
        let mut names = BTreeSet::new();
        for DirEntry { name, is_dir } in listed {
            if !is_dir && [DELETED, CLEANED, TEMPORARY].iter().any(|end| name.ends_with(end)) {
                let path = dir.join(&name);
                disk.remove_file(&path).doing("remove", &path)?;
            } else if !is_dir {
                names.insert(name);
            }
        }
        let heads = head_seal::check(&disk, &dir, &names)?;
        let mut sizes = BTreeMap::new();
        for name in &names {
            if let Some(base_offset) = names::parse_segment_file(name, LOG) {
                let path = dir.join(name);
                let len = disk.file_len(&path).doing("look up the size of", &path)?;
                let size = u32::try_from(len).ok().filter(|size| *size <= i32::MAX as u32);
                let size = size.ok_or_else(|| StorageError::invalid("open", &path, "larger than 2 GiB"))?;
                sizes.insert(base_offset, size);
            }
        }
        let last_base =
            head_seal::check_added(&disk, &dir, &names, &heads, known.recovery_point, &mut sizes)?;
        let (mut seals, mut lost) = Seals::find(&disk, &dir, &names, &sizes, known.log_start_offset)?;
        *seals.heads() = heads;
        seals.last_base = last_base;
        seals.snapshots = SnapshotSeals::find(&disk, &dir, &mut names)?;
        sizes.extend(lost.iter().map(|seal| (seal.base_offset, seal.size)));
        let truncated = read_truncated(&disk, &dir);
        // After a clean stop the recovery point is as new as the log.
        if let Some(truncated) = truncated.filter(|_| !known.clean) {
            known.recovery_point = known.recovery_point.map(|point| point.min(truncated.end_offset));
        }
        lost.extend(seals.seal_gaps(&disk, &dir, &sizes, known, is_start_exact)?);
        for seal in &lost {
            // An empty file stands in, or the log would seem to start later, and its followers would delete their copies.
            seal::create(&disk, &names::segment_file(&dir, seal.base_offset, LOG))?;
            sizes.insert(seal.base_offset, 0);
        }
        // Likewise for the last one: its index of aborted transactions speaks of earlier segments too.
        if let Some((base_offset, size)) = sizes.last_key_value()
            && let Some(Seal { end_offset, .. }) = seals.of(*base_offset).filter(|seal| seal.size == *size)
            && known.recovery_point.is_some_and(|point| point > end_offset)
            && end_offset > *base_offset
            && names.iter().any(|name| names::parse_segment_file(name, TXN_INDEX) == Some(end_offset))
            && truncated.is_none()
        {
            seal::create(&disk, &names::segment_file(&dir, end_offset, LOG))?;
            sizes.insert(end_offset, 0);
        }
        let segments: Vec<_> =
            sizes.into_iter().map(|(base_offset, size)| Found { base_offset, size }).collect();
        let corrupt = read_corrupt(&disk, &dir)?;
        let (epoch_file, stored) = EpochFile::open(&disk, &dir, &names)?;
        let are_epochs_sealed = matches!(stored, StoredEpochs::Sealed(_));
        let epochs = match stored {
            StoredEpochs::Sealed(epochs) | StoredEpochs::Unsealed(epochs) => Some(epochs),
            StoredEpochs::Missing if segments.is_empty() => Some(LeaderEpochs::default()),
            StoredEpochs::Missing => None,
            StoredEpochs::Damaged => {
                tracing::warn!(log = %dir.display(), "rebuilding a damaged leader-epoch-checkpoint");
                None
            }
        };
        let mut opening = Self {
            disk,
            dir,
            config,
            known,
            now,
            names,
            segments,
            epochs_dirty: epochs.is_none(),
            epochs: epochs.unwrap_or_default(),
            epoch_file,
            are_epochs_sealed,
            are_epochs_stale: false,
            seals,
            noted: corrupt.clone(),
            corrupt: corrupt.unwrap_or_default(),
            truncated,
            scanned: BTreeMap::new(),
            doomed: Vec::new(),
            recovery: Recovery { finished_compaction, ..Recovery::default() },
            txn_unknown: false,
            buffer: Vec::new(),
        };
        if opening.noted.is_none() {
            write_corrupt(&opening.disk, &opening.dir, &[])?;
        }
        for seal in lost {
            opening.note_corrupt(OffsetRange { start: seal.base_offset, end: seal.end_offset });
        }
        if opening.epochs_dirty {
            opening.find_epochs()?;
        }
        Ok(opening)
    }

    fn path(&self, base_offset: Offset, kind: &str) -> PathBuf {
        names::segment_file(&self.dir, base_offset, kind)
    }

    fn open_log(&self, base_offset: Offset) -> Result<Arc<D::File>, StorageError> {
        let path = self.path(base_offset, LOG);
        self.disk.open_cached(&path, Open::Write).doing("open", &path).map(Arc::new)
    }

    fn failed(&self, base_offset: Offset, cause: std::io::Error) -> ReadError {
        StorageError::new("read", &self.path(base_offset, LOG), cause).into()
    }

    /// Builds the leadership history from the batches: all but leaderships that wrote nothing are found again.
    fn find_epochs(&mut self) -> Result<(), ReadError> {
        self.epochs.clear();
        for (at, found) in self.segments.clone().into_iter().enumerate() {
            let (base_offset, file) = (found.base_offset, self.open_log(found.base_offset)?);
            let limit = self.segments.get(at + 1).map_or(Offset(i64::MAX), |next| next.base_offset);
            let mut headers = Headers::new(&*file, 0, found.size).not_below(base_offset).not_beyond(limit);
            let mut next_offset = base_offset;
            loop {
                match headers.next() {
                    Ok(Some((_, header))) => {
                        self.epochs.assign(header.leader_epoch, header.base_offset);
                        next_offset = header.next_offset();
                    }
                    Err(Stop::Bad) if self.damaged_until(next_offset) > next_offset => {
                        let damage = Damage { position: headers.position(), base_offset, next_offset, limit };
                        let behind =
                            headers.resume(damage, &[]).map_err(|cause| self.failed(base_offset, cause))?;
                        let Some(behind) = behind else { break };
                        next_offset = behind;
                    }
                    Ok(None) | Err(Stop::Bad) => break,
                    Err(Stop::Io(cause)) => return Err(self.failed(base_offset, cause)),
                }
            }
        }
        Ok(())
    }

    /// Whether the fields of a batch that its checksum does not cover are plausible; `headers` stand behind it.
    ///
    /// `before` is the batch before it, if that was read.
    fn is_plausible(
        &self,
        header: &BatchHeader,
        before: Option<&BatchHeader>,
        headers: &Headers<'_, D::File>,
    ) -> std::io::Result<bool> {
        let Some(point) = self.known.recovery_point else { return Ok(true) };
        if header.next_offset() <= point {
            return Ok(!self.are_epochs_sealed || self.epochs.agrees_with(header));
        }
        // The history may not know these batches yet, but epochs never go back.
        let of_previous_segment = || {
            let previous =
                self.segments.iter().rev().filter(|found| found.base_offset <= header.base_offset).nth(1);
            let previous = previous.filter(|_| self.are_epochs_sealed);
            previous.map_or(LeaderEpoch::NONE, |found| self.epochs.epoch_at(found.base_offset))
        };
        let earlier = before.map_or_else(of_previous_segment, |before| before.leader_epoch);
        if !self.seals.is_enabled || header.leader_epoch == earlier {
            return Ok(true);
        }
        let is_above_next = |next: BatchHeader| {
            next.base_offset == header.next_offset()
                && next.crc != 0
                && (earlier..header.leader_epoch).contains(&next.leader_epoch)
        };
        Ok(header.leader_epoch > earlier && (before.is_none() || !headers.peek()?.is_some_and(is_above_next)))
    }

    /// Whether the log's last batch, which has no neighbour behind it, has a damaged base offset; those before end at `next_offset`.
    fn is_last_displaced(&self, header: &BatchHeader, next_offset: Offset) -> bool {
        // Only the copy of a compacted log has gaps there, and a clean stop tells its end.
        let may_have_gaps = self.config.cleanup_policy.compact && !self.known.clean;
        header.base_offset > next_offset
            && self.seals.is_enabled
            && !may_have_gaps
            && self.known.recovery_point.is_some_and(|point| header.next_offset() != point)
    }

    /// Whether the log was closed at its recovery point, so that bytes behind it stand for no offsets.
    fn is_end_known(&self) -> bool {
        self.known.clean && self.known.recovery_point.is_some() && self.seals.is_enabled
    }

    /// Reads what must be read, and decides where the log ends.
    fn scan(&mut self) -> Result<(), ReadError> {
        let Some(last) = self.segments.last().copied() else { return Ok(()) };
        let clean = self.known.clean && self.known.recovery_point.is_some();
        let first = match self.known.recovery_point {
            _ if clean => self.segments.len() - 1,
            Some(point) => {
                self.segments.partition_point(|found| found.base_offset <= point).saturating_sub(1)
            }
            None => 0,
        };
        // Without a recovery point only the last segment's tail may be taken for torn.
        let promised = self.known.recovery_point.unwrap_or(last.base_offset);
        for at in first..self.segments.len() {
            let found = self.segments[at];
            let next_base = self.segments.get(at + 1).map(|next| next.base_offset);
            let check_from = self.known.recovery_point.unwrap_or(Offset::ZERO);
            let bounds = Bounds { promised, next_base };
            let mut scanned = self.scan_segment(found, check_from, clean, bounds)?;
            let end = scanned.indexed.tally.next_offset;
            let torn = if scanned.bad {
                self.settle_bad(found, bounds, &mut scanned)?
            } else if let Some(next) = next_base.filter(|next| end < promised && promised < *next) {
                // It has lost an end that was promised, which is no reason to drop those behind it.
                self.note_corrupt(OffsetRange { start: end, end: next });
                false
            } else {
                // A later segment that was never promised must go on where this one ends, or where its damage does.
                self.known.recovery_point.is_some()
                    && next_base
                        .is_some_and(|next| next > promised && next != end && next != self.damaged_until(end))
            };
            self.scanned.insert(found.base_offset, scanned);
            if torn {
                self.drop_after(at)?;
                break;
            }
        }
        Ok(())
    }

    /// Decides about a segment with a bad batch and nothing whole to go on with: cuts a torn tail (and says so), or
    /// leaves all in place and marks the damage.
    ///
    /// Damage is what was promised, and what a read already found and noted: then the log went on behind it.
    fn settle_bad(
        &mut self,
        found: Found,
        Bounds { promised, next_base }: Bounds,
        scanned: &mut Scanned<D>,
    ) -> Result<bool, ReadError> {
        let from = scanned.indexed.tally.next_offset;
        let behind = self.look_behind(found, scanned)?;
        let noted_end = self.damaged_until(from);
        if from < promised || noted_end > from {
            let seen_end = behind
                .next_offset
                .filter(|_| !self.is_end_known())
                .unwrap_or(from)
                .max(promised)
                .max(noted_end);
            let end = next_base.unwrap_or(seen_end);
            if end > from {
                self.note_corrupt(OffsetRange { start: from, end });
            } else {
                // The next segment goes on where the last whole batch ends, so no offset is missing: what stands
                // behind that batch is rubbish, which a range of damaged offsets could not keep from being served.
                self.cut(found, scanned)?;
            }
            return Ok(false);
        }
        self.recovery.truncated_batches += behind.count;
        self.cut(found, scanned)?;
        Ok(true)
    }

    /// Where damage that is known and reaches over `offset` ends; `offset` itself if it is not damaged.
    fn damaged_until(&self, offset: Offset) -> Offset {
        let mut end = offset;
        // Each round but the last goes on behind another range.
        while let Some(range) = self.corrupt.iter().find(|range| range.start <= end && range.end > end) {
            end = range.end;
        }
        end
    }

    /// Remembers damage, also for later starts.
    fn note_corrupt(&mut self, range: OffsetRange) {
        if add_range(&mut self.corrupt, range) {
            // Found again by the next start if it can't be written now.
            let _ = write_corrupt(&self.disk, &self.dir, &self.corrupt);
        }
    }

    /// Cuts a segment's file behind its last whole valid batch.
    fn cut(&mut self, found: Found, scanned: &Scanned<D>) -> Result<(), ReadError> {
        let path = self.path(found.base_offset, LOG);
        scanned.file.set_len(u64::from(scanned.good)).doing("truncate", &path)?;
        self.recovery.truncated_bytes += u64::from(found.size - scanned.good);
        for segment in self.segments.iter_mut().filter(|segment| segment.base_offset == found.base_offset) {
            segment.size = scanned.good;
        }
        Ok(())
    }

    /// Looks for whole valid batches behind a bad one: where its length leads, and where the index points.
    fn look_behind(&mut self, found: Found, scanned: &Scanned<D>) -> Result<Behind, ReadError> {
        let mut starts = BTreeSet::new();
        let mut head = [0; BatchHeader::SIZE];
        let fits = found.size - scanned.good >= BatchHeader::SIZE as u32;
        if fits
            && scanned.file.read_exact_at(&mut head, u64::from(scanned.good)).is_ok()
            && let Ok(header) = BatchHeader::parse(&head)
        {
            let next = u64::from(scanned.good) + header.size_in_bytes() as u64;
            starts.extend(u32::try_from(next).ok().filter(|next| *next < found.size));
        }
        let path = self.path(found.base_offset, INDEX);
        let entries: Vec<OffsetEntry> = index::load(&self.disk, &path, INDEX_BYTES_MAX).unwrap_or_default();
        starts.extend(
            entries
                .iter()
                .map(|entry| entry.position)
                .filter(|at| (scanned.good + 1..found.size).contains(at)),
        );
        let mut behind = Behind::default();
        let mut reached = scanned.good;
        for start in starts {
            if start < reached {
                continue;
            }
            let mut headers = Headers::new(&*scanned.file, start, found.size);
            while let Ok(Some((position, header))) = headers.next() {
                let valid = header.base_offset >= scanned.indexed.tally.next_offset
                    && crc_matches(&*scanned.file, position, &header, &mut self.buffer)
                        .map_err(|cause| self.failed(found.base_offset, cause))?;
                if !valid {
                    break;
                }
                behind.count += 1;
                behind.next_offset = behind.next_offset.max(Some(header.next_offset()));
                reached = headers.position();
            }
        }
        Ok(behind)
    }

    /// Takes the segments after the `at`-th out of the log.
    fn drop_after(&mut self, at: usize) -> Result<(), ReadError> {
        // The last first, so that a crash meanwhile leaves no hole.
        for found in self.segments.split_off(at + 1).into_iter().rev() {
            self.recovery.dropped_segments += 1;
            self.recovery.truncated_bytes += u64::from(found.size);
            self.doomed.push(found.base_offset);
            self.seals.remove(&self.disk, &self.dir, found.base_offset)?;
            let from = self.path(found.base_offset, LOG);
            self.disk.rename(&from, &names::with_suffix(&from, DELETED)).doing("rename", &from)?;
        }
        Ok(())
    }

    /// Reads a segment from as far on as its indexes can be trusted, and from `check_from` at the latest. Batches are checked
    /// against their checksums.
    fn scan_segment(
        &mut self,
        found: Found,
        check_from: Offset,
        clean: bool,
        Bounds { promised, next_base }: Bounds,
    ) -> Result<Scanned<D>, ReadError> {
        let base_offset = found.base_offset;
        let file = self.open_log(base_offset)?;
        // A cleanly closed log is checked from its last index entry on, whatever the recovery point.
        let upto = if clean { Offset(i64::MAX) } else { check_from };
        let stored: Stored = (
            index::load(&self.disk, &self.path(base_offset, INDEX), INDEX_BYTES_MAX),
            index::load(&self.disk, &self.path(base_offset, TIME_INDEX), INDEX_BYTES_MAX),
        );
        let mut indexed = self.trusted_prefix(&file, found, upto, &stored)?;
        let start = indexed.index.last().map_or(0, |entry| entry.position);
        // The batch that the last entry names is met again.
        let mut next_offset = indexed.tally.next_offset;
        let mut first = !indexed.index.is_empty();
        let check_all = clean || self.known.recovery_point.is_none();
        let limit = next_base.unwrap_or(base_offset.plus(i64::from(i32::MAX) + 1));
        let (mut unsure_from, mut before) = (None, None);
        let mut headers = Headers::new(&*file, start, found.size).not_beyond(limit);
        headers.go_to(start, next_offset);
        let (good, bad) = loop {
            let bad_at = match headers.next() {
                Ok(None) => break (found.size, false),
                Ok(Some((position, header))) => {
                    let is_last = next_base.is_none() && headers.position() == found.size;
                    let valid = header.last_offset().since(base_offset) <= i64::from(i32::MAX)
                        && !(is_last && self.is_last_displaced(&header, next_offset))
                        && self
                            .is_plausible(&header, before.as_ref(), &headers)
                            .map_err(|cause| self.failed(base_offset, cause))?;
                    if valid && (check_all || header.next_offset() > check_from) {
                        self.recovery.checked_bytes += header.size_in_bytes() as u64;
                        unsure_from.get_or_insert(position);
                    }
                    // Also below the recovery point: retention goes by the timestamps that are found here.
                    if valid
                        && headers
                            .is_intact(position, &header, &mut self.buffer)
                            .map_err(|cause| self.failed(base_offset, cause))?
                    {
                        (next_offset, before) = (header.next_offset(), Some(header));
                        if self.epochs.assign(header.leader_epoch, header.base_offset) {
                            self.epochs_dirty = true;
                            self.are_epochs_stale |= next_offset <= check_from && !self.are_epochs_sealed;
                        }
                        if first {
                            // Its entry stands already: it only counts towards the next one.
                            first = false;
                            indexed.tally.max.add(&header);
                            indexed.tally.next_offset = next_offset;
                            indexed.tally.bytes_since_entry =
                                u32::try_from(header.size_in_bytes()).unwrap_or(u32::MAX);
                        } else {
                            indexed.add(position, &header);
                        }
                        continue;
                    }
                    position
                }
                Err(Stop::Bad) => headers.position(),
                Err(Stop::Io(cause)) => return Err(self.failed(base_offset, cause)),
            };
            if first {
                // Both indexes end with what the bad batch says. They are made anew from those before it.
                first = false;
                indexed = Indexed::new(base_offset, self.config.index_interval_bytes);
                next_offset = base_offset;
                headers.go_to(0, base_offset);
                continue;
            }
            // What may be a torn tail ends the segment; behind damage it goes on.
            let mut own_end = next_offset;
            if next_offset >= promised && self.damaged_until(next_offset) == next_offset {
                let offsets = torn::damaged_offsets(&*file, bad_at, found.size, next_offset)
                    .map_err(|cause| self.failed(base_offset, cause))?;
                let Some(offsets) = offsets.filter(|_| !self.is_end_known()) else { break (bad_at, true) };
                own_end = next_offset.plus(offsets).min(limit);
            }
            let entries = stored.0.as_deref().unwrap_or_default();
            let behind = headers
                .resume(Damage { position: bad_at, base_offset, next_offset, limit }, entries)
                .map_err(|cause| self.failed(base_offset, cause))?;
            self.note_corrupt(OffsetRange { start: next_offset, end: behind.unwrap_or(own_end) });
            // It would lack the damaged batches, and a seal with it would refuse the intact file.
            indexed.tally.digest = None;
            let Some(behind) = behind else { break (bad_at, true) };
            next_offset = behind;
        };
        Ok(Scanned { file, indexed, good, bad, unsure_from: unsure_from.unwrap_or(good), stored })
    }

    /// The part of both stored indexes, up to `upto`, that the log confirms. Empty if anything contradicts it.
    fn trusted_prefix(
        &mut self,
        file: &D::File,
        found: Found,
        upto: Offset,
        stored: &Stored,
    ) -> Result<Indexed, ReadError> {
        let base_offset = found.base_offset;
        let mut trusted = Indexed::new(base_offset, self.config.index_interval_bytes);
        let none = trusted.clone();
        let (Some(mut index), Some(mut times)) = stored.clone() else {
            self.recovery.rebuilt_indexes += 1;
            return Ok(none);
        };
        let before =
            index::relative(base_offset, upto).unwrap_or(if upto < base_offset { 0 } else { u32::MAX });
        index.truncate(index.partition_point(|entry| entry.relative < before && entry.position < found.size));
        let Some(last) = index.last().copied() else { return Ok(none) };
        times.truncate(times.partition_point(|entry| entry.relative <= last.relative));
        let time = times.last().copied();
        let time_start = time.map_or(0, |time| {
            let covering = index.partition_point(|entry| entry.relative <= time.relative);
            covering.checked_sub(1).map_or(0, |at| index[at].position)
        });
        // From the batch of the last time entry to that of the last offset entry no timestamp may be larger.
        let mut headers = Headers::new(file, time_start, found.size).not_below(base_offset);
        let (mut max, mut time_seen) = (MaxTimestamp::NONE, time.is_none());
        let largest = time.map_or(Timestamp::NONE, |time| time.timestamp);
        let confirmed = loop {
            match headers.next() {
                Ok(Some((position, header))) => {
                    let relative = index::relative(base_offset, header.last_offset());
                    max.add(&header);
                    time_seen |= time.is_some_and(|time| {
                        relative == Some(time.relative) && header.max_timestamp == time.timestamp
                    });
                    if position >= last.position {
                        trusted.tally.next_offset = header.base_offset;
                        break position == last.position && relative == Some(last.relative);
                    }
                }
                Ok(None) | Err(Stop::Bad) => break false,
                Err(Stop::Io(cause)) => return Err(self.failed(base_offset, cause)),
            }
        };
        if !confirmed || !time_seen || max.timestamp > largest {
            self.recovery.rebuilt_indexes += 1;
            return Ok(none);
        }
        trusted.tally.max = time.map_or(MaxTimestamp::NONE, |time| MaxTimestamp {
            timestamp: time.timestamp,
            offset: base_offset.plus(i64::from(time.relative)),
        });
        // The age counts from the first batch, which is not read again.
        let mut headers = Headers::new(file, 0, found.size);
        if let Ok(Some((_, header))) = headers.next() {
            trusted.tally.first_timestamp = Some(header.max_timestamp).filter(|at| *at >= Timestamp(0));
        }
        (trusted.index, trusted.times, trusted.tally.digest) = (index, times, None);
        Ok(trusted)
    }
}
