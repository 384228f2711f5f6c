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
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use semel_env::Disk;
use semel_model::{LeaderEpoch, Offset};
use semel_record::BatchHeader;

use crate::{
    error::StorageError,
    files::{LogFiles, create_empty, remove_if_present},
    head_seal::{self, Heads},
    names::{LOG, SEAL, parse_segment_file},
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
    pub(crate) fn path(&self, dir: &Path) -> PathBuf {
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
    pub heads: Heads,
    /// No later segment has got a batch.
    pub last_base: Option<Offset>,
    /// The segments below were removed on purpose. `None`: there is no such seal, as for a log that starts at 0.
    pub first_base: Option<Offset>,
}

impl Seals {
    pub(crate) fn of(&self, base_offset: Offset) -> Option<Seal> {
        self.lock().get(&base_offset).copied()
    }

    /// The files of those below `end_offset`.
    pub(crate) fn paths_below(&self, dir: &Path, end_offset: Offset) -> Vec<PathBuf> {
        self.lock().range(..end_offset).map(|(_, seal)| seal.path(dir)).collect()
    }

    pub(crate) fn remove(&mut self, files: &LogFiles<impl Disk>, base: Offset) -> Result<(), StorageError> {
        if let Some(crc) = self.head_of(base) {
            remove_if_present(&files.disk, &head_seal::path(&files.dir, base, crc))?;
            self.heads.remove(&base);
        }
        self.remove_keeping_head(files, base)
    }

    pub(crate) fn remove_keeping_head(
        &self,
        files: &LogFiles<impl Disk>,
        base: Offset,
    ) -> Result<(), StorageError> {
        if let Some(seal) = self.of(base) {
            remove_if_present(&files.disk, &seal.path(&files.dir))?;
            self.lock().remove(&base);
        }
        Ok(())
    }

    pub(crate) fn head_of(&self, base_offset: Offset) -> Option<u32> {
        self.heads.get(&base_offset).copied()
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<Offset, Seal>> {
        self.by_base.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// To be called before the segment at `base_offset` becomes the first on purpose. Durable when it returns, unless the disk is full.
    pub(crate) fn seal_first(
        &mut self,
        files: &LogFiles<impl Disk>,
        base_offset: Offset,
    ) -> Result<(), StorageError> {
        let old = self.first_base;
        if !self.is_enabled || old.unwrap_or(Offset::ZERO) == base_offset {
            return Ok(());
        }
        let path = first_path(&files.dir, base_offset);
        let is_renamed =
            old.is_some_and(|old| files.disk.rename(&first_path(&files.dir, old), &path).is_ok());
        let named = if is_renamed { Ok(()) } else { create_empty(&files.disk, &path) };
        match named.and_then(|()| files.sync_dir()) {
            // It must not keep retention from freeing space.
            Err(error) if error.is_disk_full() => return Ok(()),
            sealed => sealed?,
        }
        self.first_base = Some(base_offset);
        Ok(())
    }

    /// Replaces a segment's seal. On a full disk it may be left without one.
    pub(crate) fn store(&self, files: &LogFiles<impl Disk>, seal: Seal) -> Result<(), StorageError> {
        let old = self.of(seal.base_offset);
        let path = seal.path(&files.dir);
        if !self.is_enabled || old == Some(seal) && files.disk.file_len(&path).is_ok() {
            return Ok(());
        }
        let is_renamed = old.is_some_and(|old| files.disk.rename(&old.path(&files.dir), &path).is_ok());
        if !is_renamed {
            self.remove_keeping_head(files, seal.base_offset)?;
            match create_empty(&files.disk, &path) {
                Err(error) if error.is_disk_full() => return Ok(()),
                created => created?,
            }
        }
        self.lock().insert(seal.base_offset, seal);
        Ok(())
    }
}

/// The base offsets of the segments that are missing or end early, by the seals among a directory's files and their sizes.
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

pub(crate) fn first_path(dir: &Path, base_offset: Offset) -> PathBuf {
    dir.join(format!("{SEAL}first-{base_offset}"))
}

pub(crate) fn parse_first(name: &str) -> Option<Offset> {
    name.strip_prefix(SEAL)?.strip_prefix("first-")?.parse().ok().map(Offset)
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
