//! Head seals: which batch a segment begins with, as `semel-seal-head-<base offset>-<CRC-32C of that batch>`.
//!
//! A segment does not name its partition, so another log's file of the same name would pass for this one with a lost end. Unlike a
//! [seal](crate::seal), a head seal holds from the first append on, and after a crash. One that is missing claims nothing.
//!
//! `semel-seal-last-<offset>`: no segment with a higher base offset has got a batch. One that has, and no seal, was put there.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use semel_env::{Disk, DiskFile, Open};
use semel_model::Offset;
use semel_record::BatchHeader;

use crate::{
    error::{Doing as _, StorageError},
    files::{LogFiles, create_if_possible, remove_if_present},
    names::{self, LOG, SEAL},
    scan::crc_matches,
    seal::Seals,
};

/// The suffix of a segment that was set aside.
const FOREIGN: &str = ".foreign";

/// The checksum of each segment's first batch, by base offset.
pub(crate) type Heads = BTreeMap<Offset, u32>;

pub(crate) fn set_aside<D: Disk>(disk: &D, segment: &Path) -> Result<(), StorageError> {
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

impl Seals {
    /// To be called before a segment gets its first batch.
    pub(crate) fn seal_head(
        &mut self,
        files: &LogFiles<impl Disk>,
        base_offset: Offset,
        crc: u32,
    ) -> Result<(), StorageError> {
        if !self.is_enabled {
            return Ok(());
        }
        let earlier = self.head_of(base_offset);
        if let Some(earlier) = earlier.filter(|earlier| *earlier != crc) {
            // The journal makes the new batch durable without this directory.
            remove_if_present(&files.disk, &path(&files.dir, base_offset, earlier))?;
            files.sync_dir()?;
        }
        self.heads.insert(base_offset, crc);
        if earlier != Some(crc) {
            files.changed();
        }
        create_if_possible(&files.disk, &path(&files.dir, base_offset, crc))
    }

    /// To be called before the segment at `base_offset` gets its first batch.
    pub(crate) fn seal_last(
        &mut self,
        files: &LogFiles<impl Disk>,
        base_offset: Offset,
    ) -> Result<(), StorageError> {
        if !self.is_enabled || self.last_base == Some(base_offset) {
            return Ok(());
        }
        let (old, new) =
            (self.last_base.map(|old| last_path(&files.dir, old)), last_path(&files.dir, base_offset));
        if old.as_ref().is_none_or(|old| files.disk.rename(old, &new).is_err()) {
            old.map_or(Ok(()), |old| remove_if_present(&files.disk, &old))?;
            create_if_possible(&files.disk, &new)?;
        }
        self.last_base = Some(base_offset);
        files.changed();
        Ok(())
    }

    /// For a segment that is known to be this log's.
    pub(crate) fn seal_head_as_found(
        &mut self,
        files: &LogFiles<impl Disk>,
        base_offset: Offset,
    ) -> Result<(), StorageError> {
        let found = || first_header(&files.disk.open(&files.path(base_offset, LOG), Open::Read).ok()?);
        let crc = self.head_of(base_offset).or_else(|| found().map(|header| header.crc));
        crc.map_or(Ok(()), |crc| self.seal_head(files, base_offset, crc))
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

pub(crate) fn parse(name: &str) -> Option<(Offset, u32)> {
    let (base_offset, crc) = name.strip_prefix(SEAL)?.strip_prefix("head-")?.split_once('-')?;
    Some((Offset(base_offset.parse().ok()?), u32::from_str_radix(crc, 16).ok()?))
}
