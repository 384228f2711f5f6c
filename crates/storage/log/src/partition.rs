//! The log of one partition: its state and what every operation shares.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use semel_env::{Disk, DiskFile as _, Open};
use semel_model::{LeaderEpoch, Offset, OffsetRange, Timestamp};
use semel_record::ProducerSnapshotEntry;

use crate::{
    checkpoint,
    config::Config,
    digests::PrefixDigest,
    epoch_file::EpochFile,
    epochs::LeaderEpochs,
    error::{Doing, Reach, StorageError},
    flush::Unsynced,
    index::{Growing, OffsetEntry, TimeEntry},
    journal::{DurableEnd, Link},
    keys::Keys,
    names::{self, CORRUPT_RANGES, DELETED, INDEX, LOG, SNAPSHOT, TIME_INDEX},
    scan::{MaxTimestamp, Tally},
    seal::Seals,
    snapshot,
    tail::Tail,
    truncate::Truncated,
    txn_index::{self, TxnIndex},
    warm::Cache,
};

/// What the producers' table is at the moment a segment is closed; asked for only then.
pub type ProducersNow<'a> = &'a dyn Fn() -> Vec<ProducerSnapshotEntry>;

/// The log of one partition on one disk. Synchronous: its owner decides on which thread it runs, and holds it in one
/// hand for everything that takes `&mut self`.
///
/// `log_start_offset ≤ log_end_offset` and `flushed_end ≤ log_end_offset`; batches lie in segments in the order of
/// their offsets.
#[derive(Debug)]
pub struct PartitionLog<D: Disk> {
    pub(crate) disk: D,
    pub(crate) dir: PathBuf,
    pub(crate) config: Config,
    // Persisted.
    pub(crate) closed: BTreeMap<Offset, Closed>,
    pub(crate) active: Active<D>,
    pub(crate) epochs: LeaderEpochs,
    pub(crate) snapshots: BTreeSet<Offset>,
    pub(crate) keys: Keys<D>,
    pub(crate) seals: Seals,
    /// Offsets whose bytes are damaged. Behind a lock, as reads find them too.
    pub(crate) corrupt: Mutex<Vec<OffsetRange>>,
    // In memory; the owner writes them to the directory's checkpoints.
    pub(crate) log_start_offset: Offset,
    pub(crate) flushed_end: Offset,
    pub(crate) cleaned_to: Offset,
    /// What was cut off on purpose below what the owner's checkpoint may still promise.
    pub(crate) truncated: Option<Truncated>,
    // In memory.
    /// Whether the file of `epochs` may say something that is not so, and has to be written before the next batch.
    pub(crate) epochs_dirty: bool,
    /// Whether that file lacks the latest epochs, which a flush writes.
    pub(crate) epoch_file: EpochFile,
    /// Snapshots that are not known to be on stable storage.
    pub(crate) unsynced_snapshots: Vec<Offset>,
    pub(crate) durable: DurableEnd,
    pub(crate) journal: Option<Link<D>>,
    /// Closed segments that are not known to be on stable storage, oldest first.
    pub(crate) unsynced: Vec<Unsynced<D>>,
    /// Counts names made or removed in the directory, and how many of these are known to be on stable storage.
    pub(crate) dir_changes: u64,
    pub(crate) dir_synced: u64,
    /// Counts truncations: a flush that began before one says nothing about what was written after it.
    pub(crate) truncations: u64,
    /// Files under their last name, with the time from which they may go.
    pub(crate) doomed: VecDeque<(Timestamp, PathBuf)>,
    pub(crate) holder: crate::hold::Holder<D>,
    pub(crate) failed: bool,
    pub(crate) awaits_checkpoint: bool,
    /// A read found damage in the active segment: the next append goes to a new one, where reads can get at it.
    pub(crate) damaged_active: AtomicBool,
    pub(crate) cache: Mutex<Cache<D>>,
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

/// The segment that is written to.
#[derive(Debug)]
pub(crate) struct Active<D: Disk> {
    pub base_offset: Offset,
    pub file: Arc<D::File>,
    pub size: u32,
    /// Up to where room in the file is set aside, in bytes; at most `size` if none is.
    pub reserved: u64,
    pub tally: Tally,
    pub tail: Tail,
    /// How many of `digests` their file begins with.
    pub digests_written: usize,
    pub digests_file: Option<D::File>,
    pub digests: Vec<PrefixDigest>,
    pub index: Growing<OffsetEntry>,
    pub times: Growing<TimeEntry>,
    pub txn: TxnIndex<D>,
    pub txn_unsynced: bool,
    /// When it was made, or opened if its file doesn't say.
    pub created: Timestamp,
}

impl<D: Disk> Active<D> {
    /// Makes the files of an empty segment. Leftovers of that name hold nothing that was acknowledged.
    pub(crate) fn create(
        disk: &D,
        dir: &Path,
        base_offset: Offset,
        config: &Config,
        now: Timestamp,
    ) -> Result<Self, StorageError> {
        let create = |kind| {
            let path = names::segment_file(dir, base_offset, kind);
            disk.open_cached(&path, Open::Truncate).doing("create", &path)
        };
        // It is left from a lost segment, and would contradict the new batches after a crash.
        if crate::synced_digest::remove(disk, &names::segment_file(dir, base_offset, names::DIGESTS))? {
            disk.sync_dir(dir).doing("sync", dir)?;
        }
        let file = Arc::new(create(LOG)?);
        let txn = (|| {
            create(INDEX)?;
            create(TIME_INDEX)?;
            TxnIndex::create(disk, txn_index::path(dir, base_offset))
        })();
        let mut txn = txn.inspect_err(|_| {
            // Without its indexes the segment was not made: an empty log of that name must not stay behind.
            let _ = disk.remove_file(&names::segment_file(dir, base_offset, LOG));
        })?;
        txn.rest();
        Ok(Self {
            base_offset,
            file,
            size: 0,
            reserved: 0,
            tail: Tail::default(),
            digests_written: 0,
            digests_file: None,
            digests: vec![PrefixDigest::default()],
            tally: Tally::new(base_offset, config.index_interval_bytes),
            index: Growing::stored(names::segment_file(dir, base_offset, INDEX), Vec::new()),
            times: Growing::stored(names::segment_file(dir, base_offset, TIME_INDEX), Vec::new()),
            txn,
            txn_unsynced: false,
            created: now,
        })
    }

    pub(crate) fn digest_at_end(&self) -> Option<PrefixDigest> {
        Some(PrefixDigest { position: self.size, digest: self.tally.digest? })
    }

    /// Sets room aside for a write that ends at `end`, and for some that follow: the more, the larger the segment is.
    pub(crate) fn reserve(&mut self, end: u64, segment_bytes: u32) {
        const FROM: u32 = 1 << 20;
        const AHEAD_MAX: u64 = 16 << 20;
        if self.size < FROM || end <= self.reserved {
            return;
        }
        let size = u64::from(self.size);
        let upto =
            (end + (size / 4).clamp(u64::from(FROM), AHEAD_MAX)).min(u64::from(segment_bytes)).max(end);
        // Where it can't be had the write finds out for itself; asked again when the segment is full.
        self.reserved =
            if self.file.reserve(size, upto - size).is_ok() { upto } else { u64::from(segment_bytes) };
    }

    /// Gives back the room that was set aside and not used. What stays is given back when the file is cut or removed.
    pub(crate) fn release(&mut self) {
        if self.reserved > u64::from(self.size) && self.file.set_len(u64::from(self.size)).is_ok() {
            self.reserved = 0;
        }
    }

    /// Brings the index files to what the segment holds.
    pub(crate) fn finish_indexes(&mut self, disk: &D) -> Result<(), StorageError> {
        if let Some(entry) = self.tally.time_entry(self.times.last()) {
            self.times.push(entry);
        }
        match self.index.persist(disk).and_then(|()| self.times.persist(disk)) {
            // They can be built from the batches, so they are no reason to refuse an append.
            Err(error) if error.is_disk_full() => {
                self.index.remove_file(disk).and_then(|()| self.times.remove_file(disk))
            }
            written => written,
        }
    }
}

impl<D: Disk> PartitionLog<D> {
    /// Where its files are.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The settings in force.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Puts other settings in force, for what is written from now on. They must have passed [`Config::validate`].
    pub fn set_config(&mut self, config: Config) {
        self.active.tally.interval_bytes = config.index_interval_bytes;
        self.config = config;
    }

    /// The first offset there is (inclusive).
    #[must_use]
    pub fn log_start_offset(&self) -> Offset {
        self.log_start_offset
    }

    /// The offset that the next record will get (exclusive end).
    #[must_use]
    pub fn log_end_offset(&self) -> Offset {
        self.active.tally.next_offset
    }

    /// Everything below is on stable storage (exclusive end): the recovery point.
    #[must_use]
    pub fn flushed_end(&self) -> Offset {
        self.flushed_end
    }

    /// Everything below was compacted (exclusive end): `cleaner-offset-checkpoint`.
    #[must_use]
    pub fn cleaned_to(&self) -> Offset {
        self.cleaned_to
    }

    /// Tells the log what the directory's `cleaner-offset-checkpoint` says about it.
    pub fn set_cleaned_to(&mut self, offset: Offset) {
        self.cleaned_to = offset;
    }

    /// The latest leader epoch in the log; [`LeaderEpoch::NONE`] if there is none.
    #[must_use]
    pub fn latest_epoch(&self) -> LeaderEpoch {
        self.epochs.latest().map_or(LeaderEpoch::NONE, |entry| entry.leader_epoch)
    }

    /// Each leader epoch with the offset where it begins, in order.
    #[doc(hidden)]
    #[must_use]
    pub fn leader_epochs(&self) -> &[crate::EpochEntry] {
        self.epochs.entries()
    }

    /// How many segments there are, the active one included.
    #[must_use]
    pub fn segment_count(&self) -> usize {
        self.closed.len() + 1
    }

    /// Of all batches, in bytes; indexes are not counted, as in Kafka.
    #[must_use]
    pub fn size_in_bytes(&self) -> u64 {
        self.closed.values().map(|segment| u64::from(segment.size)).sum::<u64>() + u64::from(self.active.size)
    }

    /// The base offsets of all segments, oldest first.
    pub fn segments(&self) -> impl Iterator<Item = Offset> + '_ {
        self.closed.keys().copied().chain([self.active.base_offset])
    }

    /// Offsets whose stored bytes are damaged; reads of them answer [`ReadError::Corrupt`](crate::ReadError::Corrupt).
    #[must_use]
    pub fn corrupt_ranges(&self) -> Vec<OffsetRange> {
        self.corrupt().clone()
    }

    /// Whether an earlier failure left files in a state that only opening the log again can mend.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.failed
    }

    /// Refuses appends from now on: for an owner whose sync failed, after which no later sync can be trusted.
    pub fn mark_failed(&mut self) {
        self.failed = true;
    }

    pub(crate) fn corrupt(&self) -> MutexGuard<'_, Vec<OffsetRange>> {
        self.corrupt.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn cache(&self) -> MutexGuard<'_, Cache<D>> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn file_path(&self, base_offset: Offset, kind: &str) -> PathBuf {
        names::segment_file(&self.dir, base_offset, kind)
    }

    /// Where the segment of `base_offset` ends (exclusive): at the next one's base, or at the log's end.
    pub(crate) fn segment_end(&self, base_offset: Offset) -> Offset {
        if base_offset >= self.active.base_offset {
            return self.log_end_offset();
        }
        let next = self.closed.range(base_offset.next()..).next();
        next.map_or(self.active.base_offset, |(base, _)| *base)
    }

    /// Remembers that these offsets are damaged, also for later starts.
    pub(crate) fn note_corrupt(&self, range: OffsetRange) {
        let mut corrupt = self.corrupt();
        if !add_range(&mut corrupt, range) {
            return;
        }
        if range.end > self.active.base_offset {
            self.damaged_active.store(true, Ordering::Release);
        }
        tracing::error!(
            log = %self.dir.display(), from = %range.start, to = %range.end,
            "stored batches are damaged and will not be served"
        );
        // Found again by the next read if it can't be written now.
        let _ = write_corrupt(&self.disk, &self.dir, &corrupt);
    }

    /// Whether some of the offsets `from..to` are known to be damaged.
    pub(crate) fn has_damage(&self, from: Offset, to: Offset) -> bool {
        self.corrupt().iter().any(|range| range.start < to && range.end > from)
    }

    /// Forgets damage outside of what the log holds.
    pub(crate) fn trim_corrupt(&mut self) {
        let (start, end) = (self.log_start_offset, self.log_end_offset());
        let mut corrupt = self.corrupt();
        let before = corrupt.clone();
        corrupt.retain(|range| range.end > start && range.start < end);
        for range in &mut *corrupt {
            range.end = range.end.min(end);
        }
        if *corrupt != before {
            let _ = write_corrupt(&self.disk, &self.dir, &corrupt);
        }
    }

    pub(crate) fn write_epochs(&mut self) -> Result<(), StorageError> {
        self.epochs_dirty = true;
        self.epoch_file.changed();
        if let Some(write) = self.epoch_file.pending(&self.epochs) {
            write.store(&self.disk, &self.dir)?;
            self.epoch_file.stored(&write);
        }
        self.epochs_dirty = false;
        Ok(())
    }

    /// Says whether the directory's checkpoint may lack this log, as it does a new one. Meanwhile a segment is synced before the
    /// next begins: a start without a recovery point can't tell a hole between segments from one that compaction left.
    pub const fn set_awaits_checkpoint(&mut self, awaits: bool) {
        self.awaits_checkpoint = awaits;
    }

    /// Closes the active segment and goes on in a new one; nothing happens if it is empty.
    ///
    /// The producers' table as of now is written beside the new segment, so that a start need not read older ones.
    /// On an error the log goes on in the old segment.
    pub fn roll(&mut self, now: Timestamp, producers: ProducersNow<'_>) -> Result<(), StorageError> {
        if self.active.size == 0 {
            return Ok(());
        }
        if self.awaits_checkpoint {
            self.flush_ticket().sync().inspect_err(|error| self.failed |= !error.lacks_descriptors())?;
        }
        let next_base = self.log_end_offset();
        self.active.finish_indexes(&self.disk)?;
        self.active.release();
        // An append must not wait for the disk. The next flush syncs it, and until then a start has the segments before it.
        let path = self.file_path(next_base, SNAPSHOT);
        if !self.snapshots.contains(&next_base) || self.read_snapshot(next_base).is_none() {
            let producers = producers();
            self.unseal_other_snapshot(next_base, &producers)?;
            snapshot::write_unsynced(&self.disk, &path, &producers)?;
            self.snapshots.insert(next_base);
            self.unsynced_snapshots.push(next_base);
            self.seal_snapshot(next_base, &producers)?;
        }
        // First: a closed segment must never have the seal of an earlier state.
        self.seal_active()?;
        let next = Active::create(&self.disk, &self.dir, next_base, &self.config, now)?;
        self.dir_changes += 1;
        self.write_back_if_unlinked();
        self.replace_active(next);
        self.remove_stray_snapshots();
        Ok(())
    }

    /// Before batches go from which a start could build the producers' table.
    pub(crate) fn sync_snapshots(&mut self) -> Result<(), StorageError> {
        if !self.unsynced_snapshots.is_empty() {
            snapshot::sync(&self.disk, &self.dir, &self.unsynced_snapshots)?;
            self.disk.sync_dir(&self.dir).doing("sync", &self.dir)?;
            self.unsynced_snapshots.clear();
        }
        Ok(())
    }

    /// Makes `next` the active segment and what was active a closed one.
    pub(crate) fn replace_active(&mut self, next: Active<D>) {
        self.extend_hold();
        self.damaged_active.store(false, Ordering::Release);
        let old = std::mem::replace(&mut self.active, next);
        if self.flushed_end < old.tally.next_offset || old.txn_unsynced {
            self.unsynced.push(Unsynced {
                end_offset: old.tally.next_offset,
                file: old.file,
                txn: old.txn_unsynced.then(|| old.txn.shared_file()).flatten(),
            });
        }
        let closed = Closed {
            digests: self.store_digests(old.base_offset, &old.digests),
            size: old.size,
            max: OnceLock::from(old.tally.max),
            has_aborted: OnceLock::from(old.txn.count() > 0),
        };
        self.closed.insert(old.base_offset, closed);
    }

    pub(crate) fn write_snapshot(
        &mut self,
        offset: Offset,
        producers: &[ProducerSnapshotEntry],
    ) -> Result<(), StorageError> {
        self.unseal_other_snapshot(offset, producers)?;
        snapshot::write(&self.disk, &self.file_path(offset, SNAPSHOT), producers)?;
        self.snapshots.insert(offset);
        self.seal_snapshot(offset, producers)
    }

    /// Writes the producers' table as of now, so that a start after a crash replays only what follows. For an owner that
    /// writes its checkpoints; rolling and closing do it by themselves.
    pub fn snapshot_producers(&mut self, producers: &[ProducerSnapshotEntry]) -> Result<(), StorageError> {
        self.write_snapshot(self.log_end_offset(), producers)?;
        self.remove_stray_snapshots();
        Ok(())
    }

    /// Notes that `leader_epoch` writes from the log's end on, on stable storage when this returns: what a new leader
    /// does before it answers followers. Nothing happens if the epoch is not newer than the latest.
    pub fn assign_epoch(&mut self, leader_epoch: LeaderEpoch) -> Result<(), StorageError> {
        if self.epochs.assign(leader_epoch, self.log_end_offset()) { self.write_epochs() } else { Ok(()) }
    }

    /// Removes snapshots that no segment begins with, but for the latest.
    pub(crate) fn remove_stray_snapshots(&mut self) {
        // The latest on stable storage, and those that are on their way there.
        let Some(latest) = self.snapshots.iter().rfind(|at| !self.unsynced_snapshots.contains(at)).copied()
        else {
            return;
        };
        let stray: Vec<Offset> = self
            .snapshots
            .iter()
            .copied()
            .filter(|at| *at < latest && *at != self.active.base_offset && !self.closed.contains_key(at))
            .collect();
        for offset in stray {
            self.remove_snapshot(offset);
        }
    }

    pub(crate) fn remove_snapshot(&mut self, offset: Offset) {
        self.snapshots.remove(&offset);
        self.unsynced_snapshots.retain(|at| *at != offset);
        // One that stays is seen as stray by the next start.
        let _ = self.unseal_snapshot(offset);
        let _ = self.disk.remove_file(&self.file_path(offset, SNAPSHOT));
    }

    /// Takes all files of a segment out of the log: renamed now, removed once the delay has passed, so that whoever
    /// reads by name has time to finish. Readers that hold the file are never disturbed.
    pub(crate) fn doom_segment(&mut self, base_offset: Offset, now: Timestamp) -> Result<(), StorageError> {
        let due = now.plus(self.config.file_delete_delay_ms);
        self.unseal(base_offset)?;
        // The log file goes first: indexes without a log are swept at the next start, a log without indexes is a log.
        for kind in [LOG, INDEX, TIME_INDEX, names::TXN_INDEX] {
            let path = self.file_path(base_offset, kind);
            let to = names::with_suffix(&path, DELETED);
            match self.disk.rename(&path, &to) {
                Ok(()) => self.doomed.push_back((due, to)),
                Err(cause) if cause.kind() == io::ErrorKind::NotFound => {}
                Err(cause) => return Err(StorageError::new("rename", &path, cause)),
            }
        }
        self.dir_changes += 1;
        self.cache().forget(base_offset);
        Ok(())
    }

    /// Removes files of deleted segments whose delay has passed; how many.
    pub fn remove_due(&mut self, now: Timestamp) -> Result<usize, StorageError> {
        let mut removed = 0;
        while let Some((_, path)) = self.doomed.pop_front_if(|(due, _)| *due <= now) {
            match self.disk.remove_file(&path) {
                Ok(()) => removed += 1,
                Err(cause) if cause.kind() == io::ErrorKind::NotFound => {}
                Err(cause) => return Err(StorageError::new("remove", &path, cause)),
            }
        }
        Ok(removed)
    }

    /// Ends the log for a clean stop: indexes complete, everything on stable storage, and the producers' table
    /// written, so that the next start reads no batches. Nothing may be appended afterwards.
    ///
    /// A log that has failed is not closed but left for recovery: a sync that now succeeds says nothing of the pages
    /// that an earlier one lost.
    pub fn close(&mut self, producers: &[ProducerSnapshotEntry]) -> Result<(), StorageError> {
        if self.failed {
            return Err(StorageError::new("close", &self.dir, io::Error::other("the log has failed")));
        }
        self.write_back_if_unlinked();
        self.active.finish_indexes(&self.disk)?;
        self.active.release();
        self.seal_active()?;
        self.write_snapshot(self.log_end_offset(), producers)?;
        self.remove_stray_snapshots();
        // A flush does without it on a full disk; a start after a clean stop does not look for epochs in the batches.
        if self.epoch_file.is_behind() {
            self.write_epochs()?;
        }
        self.flush()?;
        if let Some(end) = self.active.digest_at_end() {
            self.note_synced_digest(end, false);
        }
        self.seal_keys_to_close()
    }
}

/// Adds a range unless it is empty or lies in one that is there already; whether it was added.
pub(crate) fn add_range(ranges: &mut Vec<OffsetRange>, range: OffsetRange) -> bool {
    let known = |other: &OffsetRange| other.start <= range.start && range.end <= other.end;
    let is_new = !range.is_empty() && !ranges.iter().any(known);
    if is_new {
        ranges.push(range);
    }
    is_new
}

/// A small text file; `None` if there is none. One that is no text reads as empty, which no format allows.
pub(crate) fn read_lossy<D: Disk>(disk: &D, path: &Path) -> Result<Option<String>, StorageError> {
    match checkpoint::read_text(disk, path) {
        Err(error) if error.reach() == Reach::Log => Ok(Some(String::new())),
        read => read,
    }
}

/// `None` if the list is damaged itself: the damage has to be found again.
pub(crate) fn read_corrupt<D: Disk>(disk: &D, dir: &Path) -> Result<Option<Vec<OffsetRange>>, StorageError> {
    let Some(text) = read_lossy(disk, &dir.join(CORRUPT_RANGES))? else { return Ok(Some(Vec::new())) };
    let ranges = checkpoint::parse(&text, |line| {
        let (start, end) = checkpoint::pair(line)?;
        (start < end).then_some(OffsetRange { start: Offset(start), end: Offset(end) })
    });
    Ok(ranges.ok())
}

pub(crate) fn write_corrupt<D: Disk>(
    disk: &D,
    dir: &Path,
    ranges: &[OffsetRange],
) -> Result<(), StorageError> {
    let path = dir.join(CORRUPT_RANGES);
    if ranges.is_empty() {
        return match disk.remove_file(&path) {
            Err(cause) if cause.kind() != io::ErrorKind::NotFound => {
                Err(StorageError::new("remove", &path, cause))
            }
            _ => Ok(()),
        };
    }
    let text = checkpoint::render(ranges.iter().map(|range| format!("{} {}", range.start, range.end)));
    disk.write_atomic(&path, text.as_bytes()).doing("write", &path)
}
