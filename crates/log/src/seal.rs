//! Seals: what Kafka's files do not say of themselves, in the names of empty files beside them.
//!
//! ```text
//! semel-seal-<base offset>-<end offset>-<size>-<digest of its batches, or "none">-<digest of its .txnindex>
//! semel-seal-epochs-<CRC-32C of leader-epoch-checkpoint>
//! ```
//!
//! A name can't be torn, takes no block on a full disk, is durable with the sync of the directory that follows anyway, and costs a
//! start no read. A segment is sealed when it is closed, and the active one at a clean stop. Its seal goes before it does, so a seal
//! without its segment is a segment that was lost. A missing seal claims nothing: the next scrub makes it again.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use semel_env::{Disk, Open};
use semel_model::Offset;
use semel_record::BatchHeader;

use crate::{
    error::{Doing, StorageError},
    names::SEAL,
    partition::PartitionLog,
};

/// A running digest of a sequence of numbers. Each step is a bijection, so a change of one of them always shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Digest(u64);

impl Digest {
    pub(crate) const fn with(self, number: u64) -> Self {
        Self((self.0.rotate_left(23) ^ number).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    /// Takes in a batch's checksum, and the fields that are not under it.
    pub(crate) fn with_batch(self, header: &BatchHeader) -> Self {
        let leader_epoch = u64::from(header.leader_epoch.get().cast_unsigned());
        self.with(header.base_offset.get().cast_unsigned()).with(leader_epoch << 32 | u64::from(header.crc))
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
}

impl Seal {
    fn path(&self, dir: &Path) -> PathBuf {
        let Self { base_offset, end_offset, size, batches, aborted } = self;
        let batches = batches.map_or_else(|| "none".to_owned(), |digest| format!("{:016x}", digest.0));
        dir.join(format!("{SEAL}{base_offset}-{end_offset}-{size}-{batches}-{:016x}", aborted.0))
    }

    fn parse(name: &str) -> Option<Self> {
        let fields: Vec<&str> = name.strip_prefix(SEAL)?.split('-').collect();
        let [base_offset, end_offset, size, batches, aborted] = fields[..] else { return None };
        let digest = |text| u64::from_str_radix(text, 16).ok().map(Digest);
        Some(Self {
            base_offset: Offset(base_offset.parse().ok()?),
            end_offset: Offset(end_offset.parse().ok()?),
            size: size.parse().ok()?,
            batches: if batches == "none" { None } else { Some(digest(batches)?) },
            aborted: digest(aborted)?,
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
                remove(disk, &seal.path(dir))?;
            }
        }
        let is_enabled = names.iter().any(|name| name.starts_with(SEAL));
        Ok((Self { is_enabled, by_base: Mutex::new(by_base) }, lost))
    }

    pub(crate) fn of(&self, base_offset: Offset) -> Option<Seal> {
        self.lock().get(&base_offset).copied()
    }

    /// The files of those below `end_offset`.
    pub(crate) fn paths_below(&self, dir: &Path, end_offset: Offset) -> Vec<PathBuf> {
        self.lock().range(..end_offset).map(|(_, seal)| seal.path(dir)).collect()
    }

    pub(crate) fn remove<D: Disk>(&self, disk: &D, dir: &Path, base: Offset) -> Result<(), StorageError> {
        if let Some(seal) = self.of(base) {
            remove(disk, &seal.path(dir))?;
            self.lock().remove(&base);
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Offset, Seal>> {
        self.by_base.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<D: Disk> PartitionLog<D> {
    /// Has the log seal its files from now on, also after later starts: for a cluster that no earlier release can join any more.
    #[doc(hidden)]
    pub fn enable_seals(&mut self) {
        self.seals.is_enabled = true;
        self.epoch_file.enable_seal(&self.disk, &self.dir);
    }

    /// Replaces a segment's seal. On a full disk it may be left without one.
    pub(crate) fn seal(&self, seal: Seal) -> Result<(), StorageError> {
        let old = self.seals.of(seal.base_offset);
        let path = seal.path(&self.dir);
        if !self.seals.is_enabled || old == Some(seal) && self.disk.file_len(&path).is_ok() {
            return Ok(());
        }
        let is_renamed = old.is_some_and(|old| self.disk.rename(&old.path(&self.dir), &path).is_ok());
        if !is_renamed {
            self.unseal(seal.base_offset)?;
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
            self.unseal(self.active.base_offset)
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
            batches: active.tally.digest,
            aborted: active.txn.digest(),
        }
    }

    /// To be called before a segment is removed or replaced on purpose.
    pub(crate) fn unseal(&self, base_offset: Offset) -> Result<(), StorageError> {
        self.seals.remove(&self.disk, &self.dir, base_offset)
    }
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
        let seal = Seal { base_offset: Offset(7), end_offset: Offset(42), size: 900, batches: None, aborted };
        let name = "semel-seal-7-42-900-none-9e3779b97f4a7c15";
        assert_eq!((seal.path(Path::new("")), Seal::parse(name)), (name.into(), Some(seal)));
        let seal = Seal { batches: Some(aborted.with(5)), ..seal };
        assert_eq!(Seal::parse(seal.path(Path::new("")).to_str().unwrap()), Some(seal));
        assert_eq!(Seal::parse("semel-seal-epochs-0000002a"), None);
    }
}
