//! A log's segments, with the files that describe them: seals, producer snapshots and the list of damage.
//!
//! These belong together because reading a segment may find damage or rebuild an index, which needs all of them. The log's start, its
//! epochs, its keys and its durability are not known here.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use semel_env::{Disk, Open};
use semel_model::{Offset, OffsetRange, Timestamp};
use semel_record::{BatchHeader, ControlRecord};

use crate::{
    active::Active,
    config::Config,
    corrupt::CorruptRanges,
    digests::PrefixDigest,
    error::{Doing as _, ReadError, StorageError},
    files::{LogFiles, remove_if_present},
    index::OffsetEntry,
    names::{self, DELETED, INDEX, LOG, TIME_INDEX, TXN_INDEX},
    producers::read_control,
    reader::SegmentReader,
    scan::{MaxTimestamp, Stop},
    seal::{Digest, Seal, Seals},
    segment_file::SegmentFile,
    snapshot_seal::ProducerSnapshots,
    warm::{Cache, Warm},
};

/// The segments of one log, in the order of their offsets.
#[derive(Debug)]
pub(crate) struct LogSegments<D: Disk> {
    pub files: Arc<LogFiles<D>>,
    // Persisted.
    pub closed: BTreeMap<Offset, Closed>,
    pub active: Active<D>,
    pub seals: Seals,
    pub snapshots: ProducerSnapshots,
    pub corrupt: CorruptRanges,
    // In memory.
    /// Counts truncations: work that began before one says nothing about what was written after it.
    pub truncations: u64,
    /// Files under their last name, with the time from which they may go.
    pub deleted: VecDeque<(Timestamp, PathBuf)>,
    /// A read found damage in the active segment: the next append goes to a new one, where reads can get at it.
    pub damaged_active: AtomicBool,
    pub cache: Mutex<Cache<D>>,
}

/// A segment that is only read; its files are opened when somebody does.
#[derive(Debug)]
pub(crate) struct Closed {
    pub size: u32,
    /// Known once the time index was checked.
    pub max: OnceLock<MaxTimestamp>,
    /// Whether a transaction was aborted in it; known once it was open.
    pub has_aborted: OnceLock<bool>,
    /// Empty unless their file could not be written.
    pub digests: Vec<PrefixDigest>,
}

impl Closed {
    pub(crate) const fn new(size: u32, max: OnceLock<MaxTimestamp>) -> Self {
        Self { size, max, has_aborted: OnceLock::new(), digests: Vec::new() }
    }
}

impl<D: Disk> LogSegments<D> {
    /// The base offsets, oldest first.
    pub(crate) fn bases(&self) -> impl Iterator<Item = Offset> + '_ {
        self.closed.keys().copied().chain([self.active.base_offset])
    }

    pub(crate) fn end_offset(&self) -> Offset {
        self.active.tally.next_offset
    }

    pub(crate) fn index_interval_bytes(&self) -> u32 {
        self.active.tally.interval_bytes
    }

    /// Where the segment of `base_offset` ends (exclusive): at the next one's base, or at the log's end.
    pub(crate) fn segment_end(&self, base_offset: Offset) -> Offset {
        if base_offset >= self.active.base_offset {
            return self.end_offset();
        }
        let next = self.closed.range(base_offset.next()..).next();
        next.map_or(self.active.base_offset, |(base, _)| *base)
    }

    pub(crate) fn segment_size(&self, base_offset: Offset) -> Option<u32> {
        let active = (base_offset == self.active.base_offset).then_some(self.active.size);
        active.or_else(|| self.closed.get(&base_offset).map(|closed| closed.size))
    }

    /// The largest timestamp in a segment.
    pub(crate) fn segment_max(&self, base_offset: Offset) -> Result<MaxTimestamp, ReadError> {
        if base_offset >= self.active.base_offset {
            return Ok(self.active.tally.max);
        }
        let Some(closed) = self.closed.get(&base_offset) else { return Ok(MaxTimestamp::NONE) };
        if closed.max.get().is_none() {
            self.warm(base_offset)?;
        }
        Ok(closed.max.get().copied().unwrap_or(MaxTimestamp::NONE))
    }

    pub(crate) fn cache(&self) -> MutexGuard<'_, Cache<D>> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The segment that holds `offset`, or the first one if that is later.
    pub(crate) fn reader_at(&self, offset: Offset) -> Result<SegmentReader<'_, D>, ReadError> {
        if offset >= self.active.base_offset {
            return SegmentReader::open(self, None);
        }
        let found = self.closed.range(..=offset).next_back().or_else(|| self.closed.first_key_value());
        SegmentReader::open(self, found.map(|(base, _)| *base))
    }

    /// Opens a closed segment for reading, or finds it open. The first time its indexes are checked against the log,
    /// and built again if they say anything else.
    pub(crate) fn warm(&self, base_offset: Offset) -> Result<Arc<Warm<D>>, ReadError> {
        if let Some(warm) = self.cache().get(base_offset) {
            return Ok(warm);
        }
        let warm = Arc::new(Warm::open(self, base_offset)?);
        self.cache().insert(Arc::clone(&warm));
        Ok(warm)
    }

    /// Opens a closed segment's file. One that is gone is damage, and an empty file takes its place: what the log knows of its
    /// aborted transactions still holds for the segments before it.
    pub(crate) fn open_segment(&self, base_offset: Offset) -> Result<SegmentFile<D>, ReadError> {
        let path = self.files.path(base_offset, LOG);
        let open = |how| self.files.disk.open_cached(&path, how).map(SegmentFile::new);
        match open(Open::Read) {
            Err(cause) if cause.kind() == std::io::ErrorKind::NotFound && !self.files.has_failed() => {
                let (from, to) = (base_offset, self.segment_end(base_offset));
                self.note_corrupt(OffsetRange { start: from, end: to });
                open(Open::Create).map_err(|_| ReadError::Corrupt { from, to })
            }
            opened => Ok(opened.doing("open", &path)?),
        }
    }

    /// The control record of a batch, if it is one of these and can be read.
    pub(crate) fn control_of(
        &self,
        file: &SegmentFile<D>,
        position: u32,
        header: &BatchHeader,
    ) -> Result<Option<ControlRecord>, ReadError> {
        if !header.attributes.is_control() {
            return Ok(None);
        }
        match read_control(file, position, header) {
            Ok(control) => Ok(control),
            Err(Stop::Io(cause)) => Err(self.files.read_failed(header.base_offset, cause)),
            Err(Stop::Bad) => {
                self.note_corrupt(OffsetRange { start: header.base_offset, end: header.base_offset.next() });
                Ok(None)
            }
        }
    }

    /// What the index of a segment says, as far as it can be read: to go on behind damage.
    pub(crate) fn stored_entries(&self, base_offset: Offset) -> Vec<OffsetEntry> {
        if base_offset == self.active.base_offset {
            return self.active.index.entries().to_vec();
        }
        self.files.load_index(base_offset, INDEX).unwrap_or_default()
    }

    /// Remembers that these offsets are damaged, also for later starts.
    pub(crate) fn note_corrupt(&self, range: OffsetRange) {
        if self.corrupt.add(&self.files, range) && range.end > self.active.base_offset {
            self.damaged_active.store(true, Ordering::Release);
        }
    }

    /// Notes that intact batches of the active segment are not the ones that were appended.
    ///
    /// The seal comes first. Without it, a start after a crash would find nothing wrong and clear the damage.
    pub(crate) fn note_replaced(&self, range: OffsetRange) {
        // If the digest is not known, no contents can be confirmed.
        let batches = Some(self.active_digest().unwrap_or_default());
        if let Err(error) = self.seal(Seal { batches, ..self.active_seal() }) {
            tracing::warn!(%error, "cannot seal a damaged segment");
        }
        self.note_corrupt(range);
    }

    /// The digest that the active segment should have. Recovery computes the tally's from the file, so a damaged segment's seal wins.
    pub(crate) fn active_digest(&self) -> Option<Digest> {
        let (start, end) = (self.active.base_offset, self.end_offset());
        let seal = self.seals.of(start).filter(|seal| {
            (seal.size, seal.end_offset) == (self.active.size, end) && self.corrupt.overlaps(start, end)
        });
        seal.and_then(|seal| seal.batches).or(self.active.tally.digest)
    }

    /// Replaces a segment's seal by one that names the next segment.
    pub(crate) fn seal(&self, seal: Seal) -> Result<(), StorageError> {
        let next_base = Some(self.segment_end(seal.base_offset).max(seal.end_offset));
        self.seals.store(&self.files, Seal { next_base, ..seal })
    }

    /// Seals what the active segment holds now.
    pub(crate) fn seal_active(&self) -> Result<(), StorageError> {
        if self.active.size == 0 {
            self.seals.remove_keeping_head(&self.files, self.active.base_offset)
        } else {
            self.seal(self.active_seal())
        }
    }

    pub(crate) fn active_seal(&self) -> Seal {
        let active = &self.active;
        Seal {
            base_offset: active.base_offset,
            end_offset: active.tally.next_offset,
            size: active.size,
            batches: self.active_digest(),
            aborted: active.txn.digest(),
            next_base: None,
        }
    }

    /// To be called before a segment is removed or replaced on purpose.
    pub(crate) fn unseal(&mut self, base_offset: Offset) -> Result<(), StorageError> {
        self.files.remove_digests(base_offset)?;
        self.seals.remove(&self.files, base_offset)
    }

    /// Whether a producer snapshot may stand for batches that are gone.
    ///
    /// Compaction counts too: an earlier snapshot may have an open transaction whose marker it has removed.
    pub(crate) fn may_lack_batches(&self, config: &Config) -> bool {
        self.bases().next() > Some(Offset::ZERO) || config.cleanup_policy.compact && !self.closed.is_empty()
    }

    pub(crate) fn repair_snapshot_copy(&mut self, config: &Config) {
        if let Some(&latest) = self.snapshots.offsets.last().filter(|_| self.may_lack_batches(config)) {
            self.snapshots.copy(&self.files, latest, true);
        }
    }

    /// Removes snapshots that no segment begins with, but for the latest.
    pub(crate) fn remove_stray_snapshots(&mut self) {
        let ProducerSnapshots { offsets, unsynced, .. } = &self.snapshots;
        // The latest on stable storage stays, and those that are on their way there.
        let Some(latest) = offsets.iter().rfind(|at| !unsynced.contains(at)) else { return };
        let stray: Vec<Offset> =
            offsets.range(..latest).copied().filter(|at| self.segment_size(*at).is_none()).collect();
        for offset in stray {
            self.snapshots.remove(&self.files, offset);
        }
    }

    /// Takes all files of a segment out of the log: renamed now, removed once the delay has passed, so that whoever
    /// reads by name has time to finish. Readers that hold the file are never disturbed.
    pub(crate) fn delete(&mut self, base_offset: Offset, due: Timestamp) -> Result<(), StorageError> {
        self.unseal(base_offset)?;
        // The log file goes first: indexes without a log are swept at the next start, a log without indexes is a log.
        for kind in [LOG, INDEX, TIME_INDEX, TXN_INDEX] {
            let path = self.files.path(base_offset, kind);
            let to = names::with_suffix(&path, DELETED);
            match self.files.disk.rename(&path, &to) {
                Ok(()) => self.deleted.push_back((due, to)),
                Err(cause) if cause.kind() == io::ErrorKind::NotFound => {}
                Err(cause) => return Err(StorageError::new("rename", &path, cause)),
            }
        }
        self.files.changed();
        self.cache().forget(base_offset);
        Ok(())
    }

    /// Removes files of deleted segments whose delay has passed; how many.
    pub(crate) fn remove_due(&mut self, now: Timestamp) -> Result<usize, StorageError> {
        let mut removed = 0;
        while let Some((_, path)) = self.deleted.pop_front_if(|(due, _)| *due <= now) {
            match self.files.disk.remove_file(&path) {
                Ok(()) => removed += 1,
                Err(cause) if cause.kind() == io::ErrorKind::NotFound => {}
                Err(cause) => return Err(StorageError::new("remove", &path, cause)),
            }
        }
        Ok(removed)
    }

    pub(crate) fn remove_at_once(&mut self, base_offset: Offset) -> Result<(), StorageError> {
        self.unseal(base_offset)?;
        for path in [LOG, INDEX, TIME_INDEX, TXN_INDEX].map(|kind| self.files.path(base_offset, kind)) {
            remove_if_present(&self.files.disk, &path)?;
        }
        self.files.changed();
        self.cache().forget(base_offset);
        Ok(())
    }
}
