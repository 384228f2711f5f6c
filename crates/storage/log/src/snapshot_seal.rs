//! A log's producer snapshots, and their seals: `semel-seal-snapshot-<offset>-<its CRC-32C>`.
//!
//! A snapshot does not name its partition. Another log's would hide this one's producers and open transactions.
//!
//! Once segments are deleted or compacted, a snapshot can no longer be built from the log. So it then gets a copy, `semel-producers-<offset>`.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use semel_env::Disk;
use semel_model::Offset;
use semel_record::ProducerSnapshotEntry;

use crate::{
    error::StorageError,
    files::{LogFiles, create_if_possible, remove_if_present},
    names::{SEAL, SNAPSHOT},
    partition::ProducersNow,
    snapshot,
};

const COPY: &str = "semel-producers-";

/// A log's producer snapshots. `needs_copy` in its methods says that the log may lack batches that a snapshot stands for.
#[derive(Debug, Default)]
pub(crate) struct ProducerSnapshots {
    pub offsets: BTreeSet<Offset>,
    /// Those that are not known to be on stable storage.
    pub unsynced: Vec<Offset>,
    /// Whether new ones get a seal.
    pub is_sealed: bool,
    /// What their seals say.
    pub checksums: BTreeMap<Offset, u32>,
    /// Whether the log was opened without any of its snapshots, and no longer has the batches that they stood for.
    pub are_lost: bool,
}

/// A snapshot that was read and found intact.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct IntactSnapshot {
    pub offset: Offset,
    pub entries: Vec<ProducerSnapshotEntry>,
    /// Whether it was read from its copy, as the original is missing or damaged.
    pub is_copy: bool,
}

impl IntactSnapshot {
    /// Writes the original again.
    pub(crate) fn restore(&self, files: &LogFiles<impl Disk>) {
        let original = files.path(self.offset, SNAPSHOT);
        tracing::warn!(path = %original.display(), "a damaged or missing producer snapshot is replaced by its copy");
        // The next read tries again.
        let _ = snapshot::write(&files.disk, &original, &self.entries);
    }
}

impl ProducerSnapshots {
    /// The snapshot of an offset; `None` if it is missing, damaged or not the sealed one, and its copy cannot replace it.
    pub(crate) fn find(&self, files: &LogFiles<impl Disk>, offset: Offset) -> Option<IntactSnapshot> {
        let sealed = self.checksums.get(&offset);
        let read = |path: PathBuf, is_copy| {
            let entries = snapshot::read(&files.disk, &path)?;
            sealed.is_none_or(|crc| snapshot::checksum(&entries) == *crc).then_some(IntactSnapshot {
                offset,
                entries,
                is_copy,
            })
        };
        read(files.path(offset, SNAPSHOT), false)
            .or_else(|| sealed.and_then(|_| read(copy_path(&files.dir, offset), true)))
    }

    /// [Finds](Self::find) a snapshot, and repairs it if only its copy is intact.
    pub(crate) fn read(&self, files: &LogFiles<impl Disk>, at: Offset) -> Option<Vec<ProducerSnapshotEntry>> {
        let found = self.find(files, at)?;
        if found.is_copy {
            found.restore(files);
        }
        Some(found.entries)
    }

    /// Writes a snapshot to stable storage.
    pub(crate) fn write(
        &mut self,
        files: &LogFiles<impl Disk>,
        at: Offset,
        entries: &[ProducerSnapshotEntry],
        needs_copy: bool,
    ) -> Result<(), StorageError> {
        self.unseal_other(files, at, entries)?;
        snapshot::write(&files.disk, &files.path(at, SNAPSHOT), entries)?;
        self.offsets.insert(at);
        self.seal(files, at, entries, needs_copy)
    }

    /// Makes sure of the snapshot where a new segment begins.
    pub(crate) fn roll(
        &mut self,
        files: &LogFiles<impl Disk>,
        at: Offset,
        producers: ProducersNow<'_>,
        needs_copy: bool,
    ) -> Result<(), StorageError> {
        if self.offsets.contains(&at) && self.read(files, at).is_some() {
            return Ok(());
        }
        let entries = producers();
        self.unseal_other(files, at, &entries)?;
        // An append must not wait for the disk. The next flush syncs it, and until then a start has the segments before it.
        snapshot::write_unsynced(&files.disk, &files.path(at, SNAPSHOT), &entries)?;
        self.offsets.insert(at);
        self.unsynced.push(at);
        self.seal(files, at, &entries, needs_copy)
    }

    /// Before batches go from which a start could build the producers' table.
    pub(crate) fn sync(&mut self, files: &LogFiles<impl Disk>) -> Result<(), StorageError> {
        if !self.unsynced.is_empty() {
            snapshot::sync(&files.disk, &files.dir, &self.unsynced)?;
            files.sync_dir()?;
            self.unsynced.clear();
        }
        Ok(())
    }

    pub(crate) fn remove(&mut self, files: &LogFiles<impl Disk>, offset: Offset) {
        self.offsets.remove(&offset);
        self.unsynced.retain(|at| *at != offset);
        // One that stays is seen as stray by the next start.
        let _ = self.unseal(files, offset);
        let _ = files.disk.remove_file(&files.path(offset, SNAPSHOT));
    }

    /// Removes the snapshots beyond the log's `end`; whether there were any.
    pub(crate) fn truncate(&mut self, files: &LogFiles<impl Disk>, end: Offset) -> bool {
        let gone = self.offsets.split_off(&end.next());
        gone.iter().for_each(|at| self.remove(files, *at));
        !gone.is_empty()
    }

    /// At a start: batches below `end` cannot be read, and no record is lost with them. Their producers may be.
    pub(crate) fn miss_deleted_batches(&mut self, files: &LogFiles<impl Disk>, end: Offset) {
        let is_covered = || self.offsets.range(end..).any(|at| self.read(files, *at).is_some());
        if end > Offset::ZERO && !self.are_lost && !is_covered() {
            report_lost(&files.dir, end);
            self.are_lost = true;
        }
    }

    /// To be called after a snapshot was written.
    fn seal(
        &mut self,
        files: &LogFiles<impl Disk>,
        at: Offset,
        entries: &[ProducerSnapshotEntry],
        needs_copy: bool,
    ) -> Result<(), StorageError> {
        if !self.is_sealed {
            return Ok(());
        }
        let crc = snapshot::checksum(entries);
        self.checksums.insert(at, crc);
        files.changed();
        if needs_copy {
            self.write_copy(files, at, entries);
        }
        create_if_possible(&files.disk, &path(&files.dir, at, crc))
    }

    /// To be called before the segments below `start` go: the snapshot there is then all that tells of their producers.
    pub(crate) fn preserve(
        &mut self,
        files: &LogFiles<impl Disk>,
        start: Offset,
        producers: ProducersNow<'_>,
        needs_copy: bool,
    ) -> Result<(), StorageError> {
        if self.is_sealed && self.read(files, start).is_none() {
            // The others are replayed from their later batches.
            let mut entries = producers();
            entries.retain(|entry| entry.last_offset < start && entry.current_txn_first_offset < Some(start));
            match self.write(files, start, &entries, needs_copy) {
                Err(error) if error.is_disk_full() => {}
                written => written?,
            }
        }
        self.copy(files, start, needs_copy);
        Ok(())
    }

    /// Gives a snapshot its seal and its copy, if it lacks intact ones.
    pub(crate) fn copy(&mut self, files: &LogFiles<impl Disk>, at: Offset, needs_copy: bool) {
        // Later ones first: a start distrusts a snapshot without a seal that follows a sealed one.
        let is_unsealed = |at: &Offset| self.is_sealed && !self.checksums.contains_key(at);
        for at in self.offsets.range(at..).rev().copied().filter(is_unsealed).collect::<Vec<_>>() {
            if let Some(entries) = self.read(files, at) {
                // The next start tries again.
                let _ = self.seal(files, at, &entries, needs_copy);
            }
        }
        if self.checksums.contains_key(&at)
            && let Some(entries) = self.read(files, at)
            && snapshot::read(&files.disk, &copy_path(&files.dir, at)).as_ref() != Some(&entries)
        {
            self.write_copy(files, at, &entries);
        }
    }

    fn write_copy(&self, files: &LogFiles<impl Disk>, at: Offset, entries: &[ProducerSnapshotEntry]) {
        // That of a roll is synced together with its snapshot.
        let write = if self.unsynced.contains(&at) { snapshot::write_unsynced } else { snapshot::write };
        // It must hold up neither an append nor retention on a full disk. A start or a scrub makes up for it.
        let _ = write(&files.disk, &copy_path(&files.dir, at), entries);
    }

    /// To be called before a snapshot is written: after a crash, the seal of the one that it replaces must not contradict it.
    fn unseal_other(
        &mut self,
        files: &LogFiles<impl Disk>,
        at: Offset,
        entries: &[ProducerSnapshotEntry],
    ) -> Result<(), StorageError> {
        if self.checksums.get(&at).is_some_and(|crc| *crc != snapshot::checksum(entries)) {
            self.unseal(files, at)?;
            files.sync_dir()?;
        }
        Ok(())
    }

    pub(crate) fn unseal(&mut self, files: &LogFiles<impl Disk>, at: Offset) -> Result<(), StorageError> {
        if let Some(crc) = self.checksums.get(&at) {
            remove_if_present(&files.disk, &path(&files.dir, at, *crc))?;
            remove_if_present(&files.disk, &copy_path(&files.dir, at))?;
            self.checksums.remove(&at);
        }
        Ok(())
    }
}

pub(crate) fn report_lost(dir: &Path, below: Offset) {
    tracing::error!(
        log = %dir.display(), %below,
        "no producer snapshot is intact, so only another replica can recognise retries of deleted batches"
    );
}

pub(crate) fn path(dir: &Path, at: Offset, crc: u32) -> PathBuf {
    dir.join(format!("{SEAL}snapshot-{at}-{crc:08x}"))
}

pub(crate) fn copy_path(dir: &Path, at: Offset) -> PathBuf {
    dir.join(format!("{COPY}{at}"))
}

pub(crate) fn parse_copy(name: &str) -> Option<Offset> {
    name.strip_prefix(COPY)?.parse().ok().map(Offset)
}

pub(crate) fn parse(name: &str) -> Option<(Offset, u32)> {
    let (at, crc) = name.strip_prefix(SEAL)?.strip_prefix("snapshot-")?.split_once('-')?;
    Some((Offset(at.parse().ok()?), u32::from_str_radix(crc, 16).ok()?))
}
