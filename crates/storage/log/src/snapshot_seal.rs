//! Seals of producer snapshots, as `semel-seal-snapshot-<offset>-<its CRC-32C>`.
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
    error::{Doing, StorageError},
    head_seal::create_if_possible,
    names::{LOG, SEAL, SNAPSHOT, parse_segment_file, segment_file},
    partition::{PartitionLog, ProducersNow},
    seal::remove,
    snapshot,
};

const COPY: &str = "semel-producers-";

/// The seals of a log's snapshots.
#[derive(Debug, Default)]
pub(crate) struct SnapshotSeals {
    checksums: BTreeMap<Offset, u32>,
    /// Whether the log was opened without any of its snapshots, and no longer has the batches that they stood for.
    are_lost: bool,
}

impl SnapshotSeals {
    /// Reads the seals among a directory's `names`. A snapshot without one is removed if the log can do without it.
    pub(crate) fn find<D: Disk>(
        disk: &D,
        dir: &Path,
        names: &mut BTreeSet<String>,
    ) -> Result<Self, StorageError> {
        let offsets =
            |kind| names.iter().filter_map(|name| parse_segment_file(name, kind)).collect::<BTreeSet<_>>();
        let (mut snapshots, segments) = (offsets(SNAPSHOT), offsets(LOG));
        let first_base = segments.first().copied().unwrap_or(Offset::ZERO);
        let found: Vec<_> = names.iter().filter_map(|name| parse(name)).collect();
        let copies: BTreeSet<_> =
            names.iter().filter_map(|name| name.strip_prefix(COPY)?.parse().ok().map(Offset)).collect();
        let (mut seals, mut outdated) = (Self::default(), Vec::new());
        for of_snapshot in found.chunk_by(|a, b| a.0 == b.0) {
            match *of_snapshot {
                [(at, crc)] if snapshots.contains(&at) || copies.contains(&at) => {
                    seals.checksums.insert(at, crc);
                }
                _ => outdated.extend(of_snapshot.iter().map(|(at, crc)| path(dir, *at, *crc))),
            }
        }
        let is_usable = |at: &Offset| seals.read(disk, dir, *at).is_some();
        for at in &copies {
            if !seals.checksums.contains_key(at) {
                outdated.push(copy_path(dir, *at));
            } else if snapshots.insert(*at) {
                names.insert(segment_file(Path::new(""), *at, SNAPSHOT).display().to_string());
            }
        }
        let is_one_segment =
            segments.last() == Some(&Offset::ZERO) && names.iter().any(|name| name.starts_with(SEAL));
        for at in snapshots.iter().filter(|at| !seals.checksums.contains_key(at) && !copies.contains(at)) {
            if is_one_segment
                || seals
                    .checksums
                    .range(..at)
                    .any(|(earlier, _)| *earlier >= first_base && is_usable(earlier))
            {
                outdated.push(segment_file(dir, *at, SNAPSHOT));
                names.retain(|name| parse_segment_file(name, SNAPSHOT) != Some(*at));
            }
        }
        if !outdated.is_empty() {
            outdated.iter().try_for_each(|path| remove(disk, path))?;
            disk.sync_dir(dir).doing("sync", dir)?;
        }
        let are_lost =
            first_base > Offset::ZERO && !found.is_empty() && !snapshots.iter().rev().any(is_usable);
        if are_lost {
            report_lost(dir, first_base);
        }
        Ok(Self { are_lost, ..seals })
    }

    /// The snapshot of an offset; `None` if it is missing, damaged or not the sealed one, and its copy cannot replace it.
    pub(crate) fn read<D: Disk>(
        &self,
        disk: &D,
        dir: &Path,
        at: Offset,
    ) -> Option<Vec<ProducerSnapshotEntry>> {
        let original = segment_file(dir, at, SNAPSHOT);
        let Some(crc) = self.checksums.get(&at) else { return snapshot::read(disk, &original) };
        let read =
            |path: &Path| snapshot::read(disk, path).filter(|entries| snapshot::checksum(entries) == *crc);
        read(&original).or_else(|| {
            let entries = read(&copy_path(dir, at))?;
            tracing::warn!(path = %original.display(), "a damaged or missing producer snapshot is replaced by its copy");
            // The next read tries again.
            let _ = snapshot::write(disk, &original, &entries);
            Some(entries)
        })
    }
}

impl<D: Disk> PartitionLog<D> {
    /// Whether the log has lost what it knew of the producers of deleted batches.
    #[doc(hidden)]
    #[must_use]
    pub const fn has_lost_producers(&self) -> bool {
        self.seals.snapshots.are_lost
    }

    /// At a start: batches below `end` cannot be read, and no record is lost with them. Their producers may be.
    pub(crate) fn miss_deleted_batches(&mut self, end: Offset) {
        let is_covered = || self.snapshots.range(end..).any(|at| self.read_snapshot(*at).is_some());
        if end > Offset::ZERO && !self.has_lost_producers() && !is_covered() {
            report_lost(&self.dir, end);
            self.seals.snapshots.are_lost = true;
        }
    }

    /// Ends [that](Self::has_lost_producers): no other replica has more to tell.
    #[doc(hidden)]
    pub const fn forget_lost_producers(&mut self) {
        self.seals.snapshots.are_lost = false;
    }

    pub(crate) fn read_snapshot(&self, at: Offset) -> Option<Vec<ProducerSnapshotEntry>> {
        self.seals.snapshots.read(&self.disk, &self.dir, at)
    }

    /// To be called after a snapshot was written.
    pub(crate) fn seal_snapshot(
        &mut self,
        at: Offset,
        entries: &[ProducerSnapshotEntry],
    ) -> Result<(), StorageError> {
        if !self.seals.is_enabled {
            return Ok(());
        }
        let crc = snapshot::checksum(entries);
        self.seals.snapshots.checksums.insert(at, crc);
        self.dir_changes += 1;
        if self.may_lack_batches() {
            self.write_copy(at, entries);
        }
        create_if_possible(&self.disk, &path(&self.dir, at, crc))
    }

    /// To be called before the segments below `start` go: the snapshot there is then all that tells of their producers.
    pub(crate) fn preserve_producers(
        &mut self,
        start: Offset,
        producers: ProducersNow<'_>,
    ) -> Result<(), StorageError> {
        if self.seals.is_enabled && self.read_snapshot(start).is_none() {
            // The others are replayed from their later batches.
            let mut entries = producers();
            entries.retain(|entry| entry.last_offset < start && entry.current_txn_first_offset < Some(start));
            match self.write_snapshot(start, &entries) {
                Err(error) if error.is_disk_full() => {}
                written => written?,
            }
        }
        self.copy_snapshot(start);
        Ok(())
    }

    pub(crate) fn repair_snapshot_copy(&mut self) {
        if let Some(&latest) = self.snapshots.last().filter(|_| self.may_lack_batches()) {
            self.copy_snapshot(latest);
        }
    }

    /// Gives a snapshot its seal and its copy, if it lacks intact ones.
    fn copy_snapshot(&mut self, at: Offset) {
        // Later ones first: a start distrusts a snapshot without a seal that follows a sealed one.
        let is_unsealed =
            |at: &Offset| self.seals.is_enabled && !self.seals.snapshots.checksums.contains_key(at);
        for at in self.snapshots.range(at..).rev().copied().filter(is_unsealed).collect::<Vec<_>>() {
            if let Some(entries) = self.read_snapshot(at) {
                // The next start tries again.
                let _ = self.seal_snapshot(at, &entries);
            }
        }
        if self.seals.snapshots.checksums.contains_key(&at)
            && let Some(entries) = self.read_snapshot(at)
            && snapshot::read(&self.disk, &copy_path(&self.dir, at)).as_ref() != Some(&entries)
        {
            self.write_copy(at, &entries);
        }
    }

    fn write_copy(&self, at: Offset, entries: &[ProducerSnapshotEntry]) {
        // That of a roll is synced together with its snapshot.
        let write =
            if self.unsynced_snapshots.contains(&at) { snapshot::write_unsynced } else { snapshot::write };
        // It must hold up neither an append nor retention on a full disk. A start or a scrub makes up for it.
        let _ = write(&self.disk, &copy_path(&self.dir, at), entries);
    }

    /// Compaction counts too: an earlier snapshot may have an open transaction whose marker it has removed.
    fn may_lack_batches(&self) -> bool {
        self.segments().next() > Some(Offset::ZERO)
            || self.config.cleanup_policy.compact && !self.closed.is_empty()
    }

    /// To be called before a snapshot is written: after a crash, the seal of the one that it replaces must not contradict it.
    pub(crate) fn unseal_other_snapshot(
        &mut self,
        at: Offset,
        entries: &[ProducerSnapshotEntry],
    ) -> Result<(), StorageError> {
        if self.seals.snapshots.checksums.get(&at).is_some_and(|crc| *crc != snapshot::checksum(entries)) {
            self.unseal_snapshot(at)?;
            self.disk.sync_dir(&self.dir).doing("sync", &self.dir)?;
        }
        Ok(())
    }

    pub(crate) fn unseal_snapshot(&mut self, at: Offset) -> Result<(), StorageError> {
        if let Some(crc) = self.seals.snapshots.checksums.get(&at) {
            remove(&self.disk, &path(&self.dir, at, *crc))?;
            remove(&self.disk, &copy_path(&self.dir, at))?;
            self.seals.snapshots.checksums.remove(&at);
        }
        Ok(())
    }
}

fn report_lost(dir: &Path, below: Offset) {
    tracing::error!(
        log = %dir.display(), %below,
        "no producer snapshot is intact, so only another replica can recognise retries of deleted batches"
    );
}

fn path(dir: &Path, at: Offset, crc: u32) -> PathBuf {
    dir.join(format!("{SEAL}snapshot-{at}-{crc:08x}"))
}

pub(crate) fn copy_path(dir: &Path, at: Offset) -> PathBuf {
    dir.join(format!("{COPY}{at}"))
}

fn parse(name: &str) -> Option<(Offset, u32)> {
    let (at, crc) = name.strip_prefix(SEAL)?.strip_prefix("snapshot-")?.split_once('-')?;
    Some((Offset(at.parse().ok()?), u32::from_str_radix(crc, 16).ok()?))
}
