//! A controller's Raft log, hard state and snapshot on stable storage: one file, over [`Disk`].
//!
//! Batches are appended to the file. A batch with a snapshot, and every start, replace it with one that holds only what is
//! current, so it stays about as large as a snapshot and the entries since.
//!
//! Invariants:
//! - a batch is there as a whole or not at all; a synced one survives a power cut, with all before it;
//! - only a tail that was never known to be synced is dropped: other damage is refused by name;
//! - no byte of the file is ever overwritten, so a copy taken while a controller runs is a store too.
//!
//! It knows nothing of what the values mean, and takes no lock: its caller owns the directory. Start with [`RaftStore`];
//! `format.rs` draws the bytes.

mod format;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    io,
    ops::Range,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use semel_control::log_store::{Batch, Key, LogStore};
use semel_env::{Disk, DiskFile as _, Open};

use crate::format::{Change, FILE_HEADER_BYTES, FRAME_HEADER_BYTES, FrameWriter};

/// The file's name in a controller's data directory.
pub const FILE_NAME: &str = "raft.log";
const TEMPORARY_NAME: &str = "raft.log.tmp";
/// A new file is written in frames of about this size.
const FRAME_BYTES: u64 = 1 << 20;

/// Why the store failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The disk refused.
    #[error("cannot {doing} {}", path.display())]
    Io {
        /// The operation.
        doing: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        #[source]
        cause: io::Error,
    },
    /// Bytes that had been synced are wrong or missing.
    #[error(
        "{} is damaged at byte {position}; if a majority of the other controllers is intact, empty this one's data directory \
         and start it again with --join: they refill it; otherwise keep this file, and recover from another copy",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Where the damaged frame or value starts.
        position: u64,
    },
    /// A later release wrote the file.
    #[error("{} has format version {version}, and this release reads {}: upgrade it", path.display(), format::VERSION)]
    Version {
        /// The file.
        path: PathBuf,
        /// The version in its header.
        version: u32,
    },
    /// After a failed write or sync nothing is known of the file until it is opened again.
    #[error("an earlier write to the Raft log failed")]
    Failed,
}

/// Where a value is in the file.
#[derive(Clone, Copy, Debug)]
struct Location {
    position: u64,
    length: usize,
    crc: u32,
}

impl Location {
    fn of(value: &[u8], position: u64) -> Self {
        Self { position, length: value.len(), crc: crc32c::crc32c(value) }
    }
}

/// An open store. Only the values' locations are kept in memory.
#[derive(Debug)]
pub struct RaftStore<D: Disk> {
    disk: D,
    dir: PathBuf,
    file: D::File,
    locations: BTreeMap<Key, Location>,
    end: u64,
    synced_end: u64,
    has_failed: bool,
}

impl<D: Disk> RaftStore<D> {
    /// Opens the store in `dir`. All that it holds is on stable storage when this returns.
    ///
    /// Errors: [`Error::Io`], also if there is none; [`Error::Damaged`]; [`Error::Version`].
    pub fn open(disk: D, dir: &Path) -> Result<Self, Error> {
        let path = dir.join(FILE_NAME);
        let bytes = disk.read(&path, u64::MAX).map_err(failed("read", &path))?;
        // Written anew, not only synced: after a sync that failed, the page cache serves bytes that no later sync writes.
        Self::create(disk, dir, replay(&bytes, &path)?)
    }

    /// Makes a store of these values in `dir`, in one step: it replaces one that is there.
    ///
    /// Errors: [`Error::Io`].
    pub fn create(disk: D, dir: &Path, values: BTreeMap<Key, impl AsRef<[u8]>>) -> Result<Self, Error> {
        let (temporary, path) = (dir.join(TEMPORARY_NAME), dir.join(FILE_NAME));
        let file = disk.open(&temporary, Open::Truncate).map_err(failed("create", &temporary))?;
        let mut locations = BTreeMap::new();
        let mut write = || {
            let mut frame = FrameWriter::at(FILE_HEADER_BYTES as u64);
            for (key, value) in &values {
                if frame.end() - frame.position() >= FRAME_BYTES {
                    let (position, next) = (frame.position(), FrameWriter::at(frame.end()));
                    file.write_all_at(&std::mem::replace(&mut frame, next).finish(0), position)?;
                }
                locations.insert(*key, Location::of(value.as_ref(), frame.put(*key, value.as_ref())));
            }
            let (position, end) = (frame.position(), frame.end());
            file.write_all_at(&frame.finish(0), position)?;
            file.write_all_at(&format::file_header(end), 0)?;
            file.sync_all().map(|()| end)
        };
        let end = write().map_err(|cause| {
            // On a full disk that is room which the operator needs.
            let _ = disk.remove_file(&temporary);
            failed("write", &temporary)(cause)
        })?;
        disk.rename(&temporary, &path).map_err(failed("rename", &temporary))?;
        disk.sync_dir(dir).map_err(failed("sync", dir))?;
        Ok(Self { disk, dir: dir.to_owned(), file, locations, end, synced_end: end, has_failed: false })
    }

    fn read(&self, at: Location) -> Result<Bytes, Error> {
        let path = || self.dir.join(FILE_NAME);
        let value =
            self.file.read_vec_at(at.length, at.position).map_err(|cause| failed("read", &path())(cause))?;
        if crc32c::crc32c(&value) != at.crc {
            return Err(Error::Damaged { path: path(), position: at.position });
        }
        Ok(value.into())
    }

    fn append(&mut self, batch: &Batch) -> io::Result<()> {
        if !batch.remove.is_empty() || !batch.put.is_empty() {
            let mut frame = FrameWriter::at(self.end);
            for entries in &batch.remove {
                frame.remove(entries);
                remove(&mut self.locations, entries);
            }
            for (key, value) in &batch.put {
                self.locations.insert(*key, Location::of(value, frame.put(*key, value)));
            }
            let position = std::mem::replace(&mut self.end, frame.end());
            self.file.write_all_at(&frame.finish(self.synced_end), position)?;
        }
        if batch.sync && self.synced_end < self.end {
            self.file.sync_data()?;
            self.synced_end = self.end;
        }
        Ok(())
    }

    fn rewrite(&mut self, batch: Batch) -> Result<(), Error> {
        batch.remove.iter().for_each(|entries| remove(&mut self.locations, entries));
        let mut values: BTreeMap<Key, Bytes> = batch.put.into_iter().collect();
        self.locations.retain(|key, _| !values.contains_key(key));
        for (key, at) in &self.locations {
            values.insert(*key, self.read(*at)?);
        }
        *self = Self::create(self.disk.clone(), &self.dir, values)?;
        Ok(())
    }
}

impl<D: Disk> LogStore for RaftStore<D> {
    type Error = Error;

    fn get(&self, key: Key) -> Result<Option<Bytes>, Error> {
        self.locations.get(&key).map(|at| self.read(*at)).transpose()
    }

    fn entries(&self, range: Range<u64>, bytes_max: u64) -> Result<Vec<(u64, Bytes)>, Error> {
        let (mut found, mut size) = (Vec::new(), 0);
        for (key, at) in self.locations.range(Key::Entry(range.start)..) {
            let Key::Entry(index) = *key else { break };
            size += at.length as u64;
            if index >= range.end || (size > bytes_max && !found.is_empty()) {
                break;
            }
            found.push((index, self.read(*at)?));
        }
        Ok(found)
    }

    fn write(&mut self, batch: Batch) -> Result<(), Error> {
        if std::mem::replace(&mut self.has_failed, true) {
            return Err(Error::Failed);
        }
        if batch.put.iter().any(|(key, _)| *key == Key::Snapshot) {
            self.rewrite(batch)?;
        } else {
            self.append(&batch).map_err(|cause| failed("append to", &self.dir.join(FILE_NAME))(cause))?;
        }
        self.has_failed = false;
        Ok(())
    }
}

/// The values that a file's frames leave.
fn replay<'a>(file: &'a [u8], path: &Path) -> Result<BTreeMap<Key, &'a [u8]>, Error> {
    let damaged = |position: usize| Error::Damaged { path: path.to_owned(), position: position as u64 };
    let (version, base_end) = format::read_file_header(file).ok_or_else(|| damaged(0))?;
    if version != format::VERSION {
        return Err(Error::Version { path: path.to_owned(), version });
    }
    let (mut values, mut end) = (BTreeMap::new(), FILE_HEADER_BYTES);
    while let Some(mut changes) = format::read_frame(file, end).and_then(|frame| frame.changes) {
        let next = end + FRAME_HEADER_BYTES + changes.len();
        while !changes.is_empty() {
            match format::read_change(&mut changes).ok_or_else(|| damaged(end))? {
                Change::Remove(entries) => remove(&mut values, &entries),
                Change::Put(key, value) => drop(values.insert(key, value)),
            }
        }
        end = next;
    }
    // Pages reach the disk in any order, so an intact frame behind a torn one proves nothing by itself.
    let later = (end..file.len()).filter_map(|position| format::read_frame(file, position));
    if later.map(|frame| frame.synced_end).chain([base_end]).any(|synced_end| synced_end > end as u64) {
        return Err(damaged(end));
    }
    if end < file.len() {
        tracing::info!(path = %path.display(), bytes = file.len() - end, "dropping a torn tail of the Raft log");
    }
    Ok(values)
}

fn remove<V>(values: &mut BTreeMap<Key, V>, entries: &Range<u64>) {
    if !entries.is_empty() {
        values.extract_if(Key::Entry(entries.start)..Key::Entry(entries.end), |_, _| true).for_each(drop);
    }
}

fn failed(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |cause| Error::Io { doing, path: path.to_owned(), cause }
}
