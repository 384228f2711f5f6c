//! Head seals: which batch a segment begins with, as `semel-seal-head-<base offset>-<CRC-32C of that batch>`.
//!
//! A segment does not name its partition, so another log's file of the same name would pass for this one with a lost end. Unlike a
//! [seal](crate::seal), a head seal holds from the first append on, and after a crash. One that is missing claims nothing.
//!
//! `semel-seal-last-<offset>`: no segment with a higher base offset has got a batch. One that has, and no seal, was put there.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use semel_env::{Disk, DiskFile, Open};
use semel_model::Offset;
use semel_record::BatchHeader;

use crate::{
    error::{Doing, StorageError},
    names::{self, LOG, SEAL},
    partition::{PartitionLog, read_corrupt},
    scan::{Headers, crc_matches},
    seal::{Seal, create, remove},
};

/// The suffix of a segment that was set aside.
const FOREIGN: &str = ".foreign";

/// The checksum of each segment's first batch, by base offset.
pub(crate) type Heads = BTreeMap<Offset, u32>;

/// Reads the head seals among a directory's `names`. A segment that contradicts its own is set aside, and an empty one stands in.
pub(crate) fn check<D: Disk>(disk: &D, dir: &Path, names: &BTreeSet<String>) -> Result<Heads, StorageError> {
    let found: Vec<_> = names.iter().filter_map(|name| parse(name)).collect();
    let segments: BTreeSet<_> =
        names.iter().filter_map(|name| names::parse_segment_file(name, LOG)).collect();
    let (mut heads, mut has_changed) = (Heads::new(), false);
    for of_segment in found.chunk_by(|a, b| a.0 == b.0) {
        let (base_offset, crc) = of_segment[0];
        if of_segment.len() > 1 || !segments.contains(&base_offset) {
            of_segment.iter().try_for_each(|(_, crc)| remove(disk, &path(dir, base_offset, *crc)))?;
            has_changed = true;
            continue;
        }
        heads.insert(base_offset, crc);
        let from = names::segment_file(dir, base_offset, LOG);
        if disk.open(&from, Open::Read).is_ok_and(|file| is_foreign(&file, crc)) {
            set_aside(disk, &from)?;
            create(disk, &from)?;
            has_changed = true;
        }
    }
    if has_changed {
        disk.sync_dir(dir).doing("sync", dir)?;
    }
    Ok(heads)
}

/// Sets aside the segments without any seal that lie behind the last one or inside another, and takes them out of `sizes`.
/// Returns the base offset that is sealed as the last.
pub(crate) fn check_added<D: Disk>(
    disk: &D,
    dir: &Path,
    names: &BTreeSet<String>,
    heads: &Heads,
    recovery_point: Option<Offset>,
    sizes: &mut BTreeMap<Offset, u32>,
) -> Result<Option<Offset>, StorageError> {
    let mut lasts: BTreeSet<_> = names.iter().filter_map(|name| parse_last(name)).collect();
    let last = lasts.pop_last();
    lasts.into_iter().try_for_each(|earlier| remove(disk, &last_path(dir, earlier)))?;
    let seals: BTreeMap<_, _> =
        names.iter().filter_map(|name| Seal::parse(name)).map(|seal| (seal.base_offset, seal)).collect();
    let is_inside = |base: &Offset| {
        seals.range(..base).next_back().is_some_and(|(before, seal)| {
            sizes.get(before) == Some(&seal.size) && seal.next_base.unwrap_or(seal.end_offset) > *base
        })
    };
    // The seals may be stale, so a segment stays if the checkpoint counts on it and the one before leaves room.
    let is_behind_last = |base: &Offset| {
        let overlaps = |(before, size): (&Offset, &u32)| end_of(disk, dir, *before, *size) > Some(*base);
        last.is_some_and(|last| {
            *base > last
                && (recovery_point.is_none_or(|point| *base >= point)
                    || sizes.range(..=last).next_back().is_some_and(overlaps))
        })
    };
    let added: Vec<Offset> = sizes
        .iter()
        .filter(|(base, size)| **size > 0 && !heads.contains_key(base) && !seals.contains_key(base))
        .map(|(base, _)| *base)
        .filter(|base| is_behind_last(base) || is_inside(base))
        .collect();
    for base in added {
        // Where records were lost, the operator may have put their segment back.
        if read_corrupt(disk, dir)?
            .is_some_and(|lost| lost.iter().all(|range| !(range.start..range.end).contains(&base)))
        {
            set_aside(disk, &names::segment_file(dir, base, LOG))?;
            disk.sync_dir(dir).doing("sync", dir)?;
            sizes.remove(&base);
        }
    }
    Ok(last)
}

fn end_of<D: Disk>(disk: &D, dir: &Path, base_offset: Offset, size: u32) -> Option<Offset> {
    let file = disk.open(&names::segment_file(dir, base_offset, LOG), Open::Read).ok()?;
    let mut headers = Headers::new(&file, 0, size);
    std::iter::from_fn(|| headers.next().ok()?).last().map(|(_, header)| header.next_offset())
}

fn set_aside<D: Disk>(disk: &D, segment: &Path) -> Result<(), StorageError> {
    let to = names::with_suffix(segment, FOREIGN);
    tracing::error!(to = %to.display(), "a segment was not written by this replica, so it is set aside");
    disk.rename(segment, &to).doing("rename", segment)
}

/// Whether a segment begins with an intact batch other than the sealed one. A damaged batch costs only itself.
pub(crate) fn is_foreign(file: &impl DiskFile, sealed: u32) -> bool {
    first_header(file).is_some_and(|header| {
        header.crc != sealed
            && file.len().is_ok_and(|len| len >= header.size_in_bytes() as u64)
            && crc_matches(file, 0, &header, &mut Vec::new()).unwrap_or(false)
    })
}

fn first_header(file: &impl DiskFile) -> Option<BatchHeader> {
    let mut bytes = [0; BatchHeader::SIZE];
    file.read_exact_at(&mut bytes, 0).ok()?;
    BatchHeader::parse(&bytes).ok()
}

impl<D: Disk> PartitionLog<D> {
    /// To be called before a segment gets its first batch.
    pub(crate) fn seal_head(&mut self, base_offset: Offset, crc: u32) -> Result<(), StorageError> {
        if !self.seals.is_enabled {
            return Ok(());
        }
        let earlier = self.seals.head_of(base_offset);
        if let Some(earlier) = earlier.filter(|earlier| *earlier != crc) {
            // The journal makes the new batch durable without this directory.
            remove(&self.disk, &path(&self.dir, base_offset, earlier))?;
            self.disk.sync_dir(&self.dir).doing("sync", &self.dir)?;
        }
        self.seals.heads().insert(base_offset, crc);
        self.dir_changes += u64::from(earlier != Some(crc));
        create_if_possible(&self.disk, &path(&self.dir, base_offset, crc))
    }

    /// To be called before the segment at `base_offset` gets its first batch.
    pub(crate) fn seal_last(&mut self, base_offset: Offset) -> Result<(), StorageError> {
        if !self.seals.is_enabled || self.seals.last_base == Some(base_offset) {
            return Ok(());
        }
        let (old, new) =
            (self.seals.last_base.map(|old| last_path(&self.dir, old)), last_path(&self.dir, base_offset));
        if old.as_ref().is_none_or(|old| self.disk.rename(old, &new).is_err()) {
            old.map_or(Ok(()), |old| remove(&self.disk, &old))?;
            create_if_possible(&self.disk, &new)?;
        }
        self.seals.last_base = Some(base_offset);
        self.dir_changes += 1;
        Ok(())
    }

    /// For a segment that is known to be this log's.
    pub(crate) fn seal_head_as_found(&mut self, base_offset: Offset) -> Result<(), StorageError> {
        let found = || first_header(&self.disk.open(&self.file_path(base_offset, LOG), Open::Read).ok()?);
        let crc = self.seals.head_of(base_offset).or_else(|| found().map(|header| header.crc));
        crc.map_or(Ok(()), |crc| self.seal_head(base_offset, crc))
    }
}

pub(crate) fn create_if_possible<D: Disk>(disk: &D, seal: &Path) -> Result<(), StorageError> {
    match create(disk, seal) {
        Err(error) if error.is_disk_full() || error.lacks_descriptors() => Ok(()),
        created => created,
    }
}

pub(crate) fn last_path(dir: &Path, base_offset: Offset) -> PathBuf {
    dir.join(format!("{SEAL}last-{base_offset}"))
}

pub(crate) fn parse_last(name: &str) -> Option<Offset> {
    name.strip_prefix(SEAL)?.strip_prefix("last-")?.parse().ok().map(Offset)
}

pub(crate) fn path(dir: &Path, base_offset: Offset, crc: u32) -> PathBuf {
    dir.join(format!("{SEAL}head-{base_offset}-{crc:08x}"))
}

fn parse(name: &str) -> Option<(Offset, u32)> {
    let (base_offset, crc) = name.strip_prefix(SEAL)?.strip_prefix("head-")?.split_once('-')?;
    Some((Offset(base_offset.parse().ok()?), u32::from_str_radix(crc, 16).ok()?))
}
