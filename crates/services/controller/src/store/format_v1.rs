//! Format version 1: the Raft log in sled, which does not survive a power cut. It is only read, once.
//!
//! ```text
//!   L <index, 8 bytes, big-endian>   a log entry
//!   M conf | hard | snapshot | trunc the other values of `semel_control::log_store::Key`
//! ```

use std::{collections::BTreeMap, fs, io, panic, path::Path};

use bytes::Bytes;
use semel_control::log_store::Key;
use semel_env::Disk;

use super::{StoreError, in_directory};

/// sled's log, and the file that it locks.
pub(super) const DATABASE: &str = "db";
/// Values that are too large for that log.
const BLOBS: &str = "blobs";
/// Summaries of the log begin so.
const SUMMARY: &str = "snap.";
/// sled writes as it opens a store, and does not sync all of that: it is given a copy.
const COPY: &str = "migrating";

pub(super) fn read(dir: &Path, cache_bytes: u64) -> Result<BTreeMap<Key, Bytes>, StoreError> {
    let copy = dir.join(COPY);
    copy_store(dir, &copy).map_err(in_directory(dir))?;
    let pairs = panic::catch_unwind(|| {
        let config = sled::Config::new().path(&copy).flush_every_ms(None).cache_capacity(cache_bytes);
        config.mode(sled::Mode::LowSpace).open()?.iter().collect::<sled::Result<Vec<_>>>()
    });
    let pairs = pairs.unwrap_or_else(|_| Err(sled::Error::ReportableBug("sled panicked".to_owned())));
    let pairs = pairs.map_err(|cause| StoreError::Open { path: dir.to_owned(), cause })?;
    pairs.iter().map(|(key, value)| Ok((read_key(key)?, Bytes::copy_from_slice(value)))).collect()
}

fn read_key(key: &[u8]) -> Result<Key, StoreError> {
    Ok(match key {
        b"Mconf" => Key::ConfState,
        b"Mhard" => Key::HardState,
        b"Msnapshot" => Key::Snapshot,
        b"Mtrunc" => Key::Truncated,
        [b'L', index @ ..] => Key::Entry(u64::from_be_bytes(index.try_into().map_err(|_| StoreError::Key)?)),
        _ => return Err(StoreError::Key),
    })
}

/// Also syncs the original, which may be in the page cache only and has to outlast a power cut during the migration.
fn copy_store(from: &Path, to: &Path) -> io::Result<()> {
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    for (from, to, is_all) in
        [(from.to_owned(), to.to_owned(), false), (from.join(BLOBS), to.join(BLOBS), true)]
    {
        fs::create_dir(&to)?;
        if !from.exists() {
            continue;
        }
        for entry in fs::read_dir(&from)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            // sled refuses a summary that a crash left half-written, though it needs none to open.
            let is_summary =
                name.starts_with(SUMMARY) && !name.ends_with(".generating") && entry.metadata()?.len() > 0;
            if is_all || is_summary || name == DATABASE || name == "conf" {
                fs::File::open(entry.path())?.sync_all()?;
                fs::copy(entry.path(), to.join(name))?;
            }
        }
        fs::File::open(from)?.sync_all()?;
    }
    Ok(())
}

/// Removes what is left of a store that was migrated.
pub(super) fn remove(disk: &impl Disk, dir: &Path) -> io::Result<()> {
    for entry in disk.read_dir(dir)? {
        if entry.is_dir && [BLOBS, COPY].contains(&&*entry.name) {
            disk.remove_dir_all(&dir.join(entry.name))?;
        } else if entry.name == DATABASE || entry.name.starts_with(SUMMARY) {
            disk.remove_file(&dir.join(entry.name))?;
        }
    }
    Ok(())
}
