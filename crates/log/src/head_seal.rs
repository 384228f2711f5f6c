//! Head seals: which batch a segment begins with, as `semel-seal-head-<base offset>-<CRC-32C of that batch>`.
//!
//! A segment does not name its partition, so another log's file of the same name would pass for this one with a lost end. Unlike a
//! [seal](crate::seal), a head seal holds from the first append on, and after a crash. One that is missing claims nothing.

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
    partition::PartitionLog,
    scan::crc_matches,
    seal::{create, remove},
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
            let to = names::with_suffix(&from, FOREIGN);
            tracing::error!(to = %to.display(), "a segment is not the one that was written, so it is set aside");
            disk.rename(&from, &to).doing("rename", &from)?;
            create(disk, &from)?;
            has_changed = true;
        }
    }
    if has_changed {
        disk.sync_dir(dir).doing("sync", dir)?;
    }
    Ok(heads)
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
        match create(&self.disk, &path(&self.dir, base_offset, crc)) {
            Err(error) if error.is_disk_full() || error.lacks_descriptors() => Ok(()),
            created => created,
        }
    }

    /// For a segment that is known to be this log's.
    pub(crate) fn seal_head_as_found(&mut self, base_offset: Offset) -> Result<(), StorageError> {
        let found = || first_header(&self.disk.open(&self.file_path(base_offset, LOG), Open::Read).ok()?);
        let crc = self.seals.head_of(base_offset).or_else(|| found().map(|header| header.crc));
        crc.map_or(Ok(()), |crc| self.seal_head(base_offset, crc))
    }
}

pub(crate) fn path(dir: &Path, base_offset: Offset, crc: u32) -> PathBuf {
    dir.join(format!("{SEAL}head-{base_offset}-{crc:08x}"))
}

fn parse(name: &str) -> Option<(Offset, u32)> {
    let (base_offset, crc) = name.strip_prefix(SEAL)?.strip_prefix("head-")?.split_once('-')?;
    Some((Offset(base_offset.parse().ok()?), u32::from_str_radix(crc, 16).ok()?))
}
