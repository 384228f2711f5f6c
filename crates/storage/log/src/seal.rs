//! Seals: what Kafka's files do not say of themselves, in the names of empty files beside them.
//!
//! ```text
//! semel-seal-<base offset>-<end offset>-<size>-<digest of its batches, or "none">-<digest of its .txnindex>[-<next base offset>]
//! semel-seal-first-<base offset of the first segment>
//! semel-seal-epochs-<CRC-32C of leader-epoch-checkpoint>
//! ```
//!
//! A name can't be torn, takes no block on a full disk, is durable with the sync of the directory that follows anyway, and costs a
//! start no read. A segment is sealed when it is closed, and the active one at a clean stop. Its seal goes before it does, so a seal
//! without its segment is a segment that was lost. A missing seal claims nothing: the next scrub makes it again.
//!
//! Each seal also names the next segment, and the first one is named before those ahead of it go. So a segment that is lost together with
//! its seal is noticed too, and never passes for retention, which followers would repeat.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    io,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use semel_env::{Disk, Open};
use semel_model::{LeaderEpoch, Offset};
use semel_record::BatchHeader;

use crate::{
    error::{Doing, StorageError},
    head_seal::{self, Heads},
    names::{LOG, SEAL, parse_segment_file},
    partition::PartitionLog,
    recover::Known,
    snapshot_seal::SnapshotSeals,
};

/// A running digest of a sequence of numbers. Each step is a bijection, so a change of one of them always shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Digest(pub u64);

impl Digest {
    pub(crate) const fn with(self, number: u64) -> Self {
        Self((self.0.rotate_left(23) ^ number).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    /// Takes in a batch's checksum, and the fields that are not under it.
    pub(crate) fn with_batch(self, header: &BatchHeader) -> Self {
        self.with_fields(header.base_offset, header.leader_epoch, header.crc)
    }

    pub(crate) fn with_fields(self, base_offset: Offset, leader_epoch: LeaderEpoch, crc: u32) -> Self {
        let leader_epoch = u64::from(leader_epoch.get().cast_unsigned());
        self.with(base_offset.get().cast_unsigned()).with(leader_epoch << 32 | u64::from(crc))
    }
}

/// What a segment held when it was sealed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Seal {
    pub base_offset: Offset,
    /// Where its last batch ends (exclusive).
    pub end_offset: Offset,
    pub size: u32,
    /// `None` until a scrub, if the segment was begun by an earlier process.
    pub batches: Option<Digest>,
    pub aborted: Digest,
    /// Where the next segment begins. The log fills it in.
    pub next_base: Option<Offset>,
}

impl Seal {
    fn path(&self, dir: &Path) -> PathBuf {
        let Self { base_offset, end_offset, size, batches, aborted, next_base } = self;
        let next_base = next_base.map(|next| format!("-{next}")).unwrap_or_default();
        let batches = batches.map_or_else(|| "none".to_owned(), |digest| format!("{:016x}", digest.0));
        dir.join(format!("{SEAL}{base_offset}-{end_offset}-{size}-{batches}-{:016x}{next_base}", aborted.0))
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        let fields: Vec<&str> = name.strip_prefix(SEAL)?.split('-').collect();
        let [base_offset, end_offset, size, batches, aborted, ref rest @ ..] = fields[..] else {
            return None;
        };
        let digest = |text| u64::from_str_radix(text, 16).ok().map(Digest);
        Some(Self {
            base_offset: Offset(base_offset.parse().ok()?),
            end_offset: Offset(end_offset.parse().ok()?),
            size: size.parse().ok()?,
            batches: if batches == "none" { None } else { Some(digest(batches)?) },
            aborted: digest(aborted)?,
            next_base: rest.first().map(|next| next.parse()).transpose().ok()?.map(Offset),
        })
    }
}

/// The seals of a log's segments.
#[derive(Debug, Default)]
pub(crate) struct Seals {
    /// Whether they are written. A release that knows none would leave them stale.
    pub is_enabled: bool,
    /// Behind a lock, as a read may build a `.txnindex` again.
    by_base: Mutex<BTreeMap<Offset, Seal>>,
    heads: Mutex<Heads>,
    pub snapshots: SnapshotSeals,
    /// No later segment has got a batch.
    pub last_base: Option<Offset>,
    /// The segments below were removed on purpose. `None`: there is no such seal, as for a log that starts at 0.
    first_base: Option<Offset>,
}

impl Seals {
    /// Reads the seals among a directory's `names`, and removes those that are out of date. `sizes` are those of its segments.
    /// Also returns the seals of segments that were lost: those between `log_start_offset` and the last segment.
    pub(crate) fn find<D: Disk>(
        disk: &D,
        dir: &Path,
        names: &BTreeSet<String>,
        sizes: &BTreeMap<Offset, u32>,
        log_start_offset: Offset,
    ) -> Result<(Self, Vec<Seal>), StorageError> {
        let mut found: Vec<Seal> = names.iter().filter_map(|name| Seal::parse(name)).collect();
        // Of two for one segment the first counts.
        found.sort_unstable_by_key(|seal| {
            (seal.base_offset, sizes.get(&seal.base_offset) != Some(&seal.size), -seal.end_offset.get())
        });
        let (mut by_base, mut lost) = (BTreeMap::<Offset, Seal>::new(), Vec::new());
        let mut outdated = Vec::new();
        for seal in found {
            let is_there = sizes.contains_key(&seal.base_offset);
            let is_lost = !is_there
                && seal.end_offset > log_start_offset
                && sizes.range(seal.base_offset..).next().is_some_and(|(next, _)| seal.end_offset <= *next)
                && by_base.last_key_value().is_none_or(|(_, before)| before.end_offset <= seal.base_offset);
            if (is_there || is_lost) && !by_base.contains_key(&seal.base_offset) {
                by_base.insert(seal.base_offset, seal);
                lost.extend(is_lost.then_some(seal));
            } else {
                outdated.push(seal);
            }
        }
        for seal in outdated {
            // An older copy of the directory was put over a compacted log: what was its active segment lacks all that followed.
            if seal.size > 0
                && by_base.contains_key(&seal.base_offset)
                && sizes.range(seal.end_offset..).next().is_some()
                && let Some((&base_offset, size)) = sizes.range(..seal.end_offset).next_back()
                && let Entry::Vacant(unsealed) = by_base.entry(base_offset)
            {
                let longer = Seal { base_offset, size: size + 1, batches: None, ..seal };
                create(disk, &unsealed.insert(longer).path(dir))?;
            }
            remove(disk, &seal.path(dir))?;
        }
        let mut firsts: BTreeSet<Offset> = names.iter().filter_map(|name| parse_first(name)).collect();
        let first_base = firsts.pop_last();
        firsts.into_iter().try_for_each(|earlier| remove(disk, &first_path(dir, earlier)))?;
        let is_enabled = names.iter().any(|name| name.starts_with(SEAL));
        Ok((Self { is_enabled, by_base: Mutex::new(by_base), first_base, ..Self::default() }, lost))
    }

    /// Makes a seal for each run of segments that was lost with its seals, and returns those. `sizes` are those of the other segments.
    pub(crate) fn seal_gaps<D: Disk>(
        &self,
        disk: &D,
        dir: &Path,
        sizes: &BTreeMap<Offset, u32>,
        known: Known,
        is_start_exact: bool,
    ) -> Result<Vec<Seal>, StorageError> {
        let Some(recovery_point) = known.recovery_point.filter(|_| self.is_enabled || is_start_exact) else {
            return Ok(Vec::new());
        };
        let first_base = self.first_base.unwrap_or(known.log_start_offset);
        let start = first_base.max(known.log_start_offset);
        let next_base =
            |(base, size): (&Offset, &u32)| self.of(*base).filter(|seal| seal.size == *size)?.next_base;
        let expected = std::iter::once(Some(first_base)).chain(sizes.iter().map(next_base));
        let gaps: Vec<Seal> = expected
            .zip(sizes.keys())
            .filter_map(|(expected, found)| Some((expected?.max(first_base), *found)))
            // A crash may take any segment that was never synced.
            .filter(|(expected, found)| start.max(*expected) < recovery_point.min(*found))
            .filter(|(expected, _)| !sizes.contains_key(expected))
            .map(|(base_offset, end_offset)| Seal {
                base_offset,
                end_offset,
                size: 0,
                batches: None,
                aborted: Digest::default(),
                next_base: Some(end_offset),
            })
            .collect();
        for seal in &gaps {
            create(disk, &seal.path(dir))?;
            self.lock().insert(seal.base_offset, *seal);
        }
        Ok(gaps)
    }

    pub(crate) fn of(&self, base_offset: Offset) -> Option<Seal> {
        self.lock().get(&base_offset).copied()
    }

    /// The files of those below `end_offset`.
    pub(crate) fn paths_below(&self, dir: &Path, end_offset: Offset) -> Vec<PathBuf> {
        self.lock().range(..end_offset).map(|(_, seal)| seal.path(dir)).collect()
    }

    pub(crate) fn remove<D: Disk>(&self, disk: &D, dir: &Path, base: Offset) -> Result<(), StorageError> {
        if let Some(crc) = self.head_of(base) {
            remove(disk, &head_seal::path(dir, base, crc))?;
            self.heads().remove(&base);
        }
        self.remove_keeping_head(disk, dir, base)
    }

    fn remove_keeping_head<D: Disk>(&self, disk: &D, dir: &Path, base: Offset) -> Result<(), StorageError> {
        if let Some(seal) = self.of(base) {
            remove(disk, &seal.path(dir))?;
            self.lock().remove(&base);
        }
        Ok(())
    }

    pub(crate) fn head_of(&self, base_offset: Offset) -> Option<u32> {
        self.heads().get(&base_offset).copied()
    }

    pub(crate) fn heads(&self) -> MutexGuard<'_, Heads> {
        self.heads.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Offset, Seal>> {
        self.by_base.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<D: Disk> PartitionLog<D> {
    /// Has the log seal its files from now on, also after later starts: for a cluster that no earlier release can join any more.
    #[doc(hidden)]
    pub fn enable_seals(&mut self) {
        if !std::mem::replace(&mut self.seals.is_enabled, true) {
            self.repair_snapshot_copy();
        }
        let first_base = self.segments().next().max(self.seals.first_base).unwrap_or(Offset::ZERO);
        // The next checkpoint names the start too.
        let _ = self.seal_first(first_base);
        let last_base = self.active.base_offset.plus(-i64::from(self.active.size == 0));
        if self.seals.last_base.is_none_or(|sealed| sealed < last_base) {
            // The next segment's first append tries again.
            let _ = self.seal_last(last_base);
        }
        self.epoch_file.enable_seal(&self.disk, &self.dir);
    }

    /// To be called before the segment at `base_offset` becomes the first on purpose. Durable when it returns, unless the disk is full.
    pub(crate) fn seal_first(&mut self, base_offset: Offset) -> Result<(), StorageError> {
        let old = self.seals.first_base;
        if !self.seals.is_enabled || old.unwrap_or(Offset::ZERO) == base_offset {
            return Ok(());
        }
        let path = first_path(&self.dir, base_offset);
        let is_renamed = old.is_some_and(|old| self.disk.rename(&first_path(&self.dir, old), &path).is_ok());
        let named = if is_renamed { Ok(()) } else { create(&self.disk, &path) };
        match named.and_then(|()| self.disk.sync_dir(&self.dir).doing("sync", &self.dir)) {
            // It must not keep retention from freeing space.
            Err(error) if error.is_disk_full() => return Ok(()),
            sealed => sealed?,
        }
        self.seals.first_base = Some(base_offset);
        Ok(())
    }

    /// Replaces a segment's seal. On a full disk it may be left without one.
    pub(crate) fn seal(&self, seal: Seal) -> Result<(), StorageError> {
        let seal = Seal { next_base: Some(self.segment_end(seal.base_offset).max(seal.end_offset)), ..seal };
        let old = self.seals.of(seal.base_offset);
        let path = seal.path(&self.dir);
        if !self.seals.is_enabled || old == Some(seal) && self.disk.file_len(&path).is_ok() {
            return Ok(());
        }
        let is_renamed = old.is_some_and(|old| self.disk.rename(&old.path(&self.dir), &path).is_ok());
        if !is_renamed {
            self.seals.remove_keeping_head(&self.disk, &self.dir, seal.base_offset)?;
            match create(&self.disk, &path) {
                Err(error) if error.is_disk_full() => return Ok(()),
                created => created?,
            }
        }
        self.seals.lock().insert(seal.base_offset, seal);
        Ok(())
    }

    /// Seals what the active segment holds now.
    pub(crate) fn seal_active(&self) -> Result<(), StorageError> {
        if self.active.size == 0 {
            self.seals.remove_keeping_head(&self.disk, &self.dir, self.active.base_offset)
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
    pub(crate) fn unseal(&self, base_offset: Offset) -> Result<(), StorageError> {
        self.remove_digests(base_offset)?;
        self.seals.remove(&self.disk, &self.dir, base_offset)
    }
}

/// The base offsets of the segments that are missing or end early, by the seals among a directory's files and their sizes.
#[doc(hidden)]
#[must_use]
pub fn short_segments(files: &BTreeMap<String, u64>) -> BTreeSet<Offset> {
    let sizes: BTreeMap<_, _> =
        files.iter().filter_map(|(name, size)| Some((parse_segment_file(name, LOG)?, *size))).collect();
    let mut short = BTreeSet::new();
    for seal in files.keys().filter_map(|name| Seal::parse(name)) {
        let least = u64::from(seal.size).max((seal.end_offset > seal.base_offset).into());
        if sizes.get(&seal.base_offset).is_none_or(|size| *size < least) {
            short.insert(seal.base_offset);
        } else if sizes.get(&seal.base_offset) == Some(&seal.size.into()) {
            short.extend(
                seal.next_base
                    .filter(|next| sizes.range(next..).next().is_some_and(|(found, _)| found > next)),
            );
        }
    }
    short
}

fn first_path(dir: &Path, base_offset: Offset) -> PathBuf {
    dir.join(format!("{SEAL}first-{base_offset}"))
}

fn parse_first(name: &str) -> Option<Offset> {
    name.strip_prefix(SEAL)?.strip_prefix("first-")?.parse().ok().map(Offset)
}

pub(crate) fn create<D: Disk>(disk: &D, path: &Path) -> Result<(), StorageError> {
    disk.open(path, Open::Create).map(drop).doing("create", path)
}

pub(crate) fn remove<D: Disk>(disk: &D, path: &Path) -> Result<(), StorageError> {
    match disk.remove_file(path) {
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.doing("remove", path),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_digests_stay_what_they_are() {
        let aborted = Digest::default().with(0);
        let seal = Seal {
            base_offset: Offset(7),
            end_offset: Offset(42),
            size: 900,
            batches: None,
            aborted,
            next_base: None,
        };
        let name = "semel-seal-7-42-900-none-9e3779b97f4a7c15";
        assert_eq!((seal.path(Path::new("")), Seal::parse(name)), (name.into(), Some(seal)));
        let seal = Seal { next_base: Some(Offset(50)), ..seal };
        assert_eq!(Seal::parse(&format!("{name}-50")), Some(seal));
        let seal = Seal { batches: Some(aborted.with(5)), ..seal };
        assert_eq!(Seal::parse(seal.path(Path::new("")).to_str().unwrap()), Some(seal));
        assert_eq!(Seal::parse("semel-seal-epochs-0000002a"), None);
    }
}
