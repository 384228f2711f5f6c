//! A controller's Raft log, hard state and snapshot on stable storage: one file, over [`Disk`].
//!
//! Batches are appended to the file. A batch with a snapshot, and every start, replace it with one that holds only what is
//! current, so it stays about as large as a snapshot and the entries since.
//!
//! Invariants:
//! - a batch is there as a whole or not at all; a synced one survives a power cut, with all before it;
//! - only a tail that was never known to be synced is dropped: other damage, and a file that lacks a synced batch, are refused
//!   by name;
//! - an open store answers from memory, and [`RaftStore::scrub`] writes a file anew that differs from that;
//! - no byte of `raft.log` is ever overwritten, so a copy taken while a controller runs is a store too.
//!
//! It knows nothing of what the values mean, and takes no lock: its caller owns the directory. Start with [`RaftStore`];
//! `format.rs` draws the bytes.

mod format;
mod synced;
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

use crate::{
    format::{Change, FILE_HEADER_BYTES, FRAME_HEADER_BYTES, FrameWriter},
    synced::SyncedMark,
};

/// The file's name in a controller's data directory.
pub const FILE_NAME: &str = "raft.log";
const TEMPORARY_NAME: &str = "raft.log.tmp";
/// A new file is written in frames of about this size.
const FRAME_BYTES: u64 = 1 << 20;
/// How much of the file one scrub reads.
const SCRUB_BYTES: u64 = 1 << 20;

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
        "{} is damaged at byte {position}; if a majority of the other controllers is intact, empty this controller's data \
         directory and start it again with --join: the log is copied from them; otherwise keep this file, and continue from the \
         best copy with --recover",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Where the damaged frame starts, or the missing ones would.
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

/// A length of the file, and the checksum of all bytes up to there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Prefix {
    end: u64,
    crc: u32,
}

impl Prefix {
    fn extend(&mut self, bytes: &[u8]) {
        self.end += bytes.len() as u64;
        self.crc = crc32c::crc32c_append(self.crc, bytes);
    }
}

/// An open store. Its values are kept in memory too: a snapshot and the entries around it.
#[derive(Debug)]
pub struct RaftStore<D: Disk> {
    disk: D,
    dir: PathBuf,
    file: D::File,
    values: BTreeMap<Key, Bytes>,
    /// Of the last frame.
    number: u64,
    mark: SyncedMark<D>,
    written: Prefix,
    synced_end: u64,
    /// How far the current pass of the scrub has read.
    scrubbed: Prefix,
    has_failed: bool,
}

impl<D: Disk> RaftStore<D> {
    /// Opens the store in `dir`. All that it holds is on stable storage when this returns.
    /// `may_be_short` accepts a file that has lost its end, for a recovery. It counts as short until the next write.
    ///
    /// Errors: [`Error::Io`], also if there is none; [`Error::Damaged`]; [`Error::Version`].
    pub fn open(disk: D, dir: &Path, may_be_short: bool) -> Result<Self, Error> {
        let path = dir.join(FILE_NAME);
        let bytes = disk.read(&path, u64::MAX).map_err(failed("read", &path))?;
        let Replayed { values, number, end } = replay(&bytes, &path)?;
        let mark = SyncedMark::read(disk.clone(), dir);
        // An earlier release numbers no frames, and leaves the mark as it was.
        let number = number.unwrap_or(mark.number());
        if number < mark.number() && !may_be_short {
            return Err(Error::Damaged { path, position: end as u64 });
        }
        if end < bytes.len() {
            tracing::info!(path = %path.display(), bytes = bytes.len() - end, "truncating an incomplete write at the end of the Raft log");
        }
        // Written anew, not only synced: after a sync that failed, the page cache serves bytes that no later sync writes.
        Self::of_values(disk, dir, owned(values), number, mark)
    }

    /// Makes a store of these values in `dir`, in one step: it replaces one that is there.
    ///
    /// Errors: [`Error::Io`].
    pub fn create(disk: D, dir: &Path, values: BTreeMap<Key, impl AsRef<[u8]>>) -> Result<Self, Error> {
        let mark = SyncedMark::read(disk.clone(), dir);
        Self::of_values(disk, dir, owned(values), mark.number(), mark)
    }

    fn of_values(
        disk: D,
        dir: &Path,
        values: BTreeMap<Key, Bytes>,
        number: u64,
        mut mark: SyncedMark<D>,
    ) -> Result<Self, Error> {
        let (file, written) = write_file(&disk, dir, &values, number)?;
        mark.raise(number);
        let (dir, synced_end, scrubbed) = (dir.to_owned(), written.end, Prefix::default());
        Ok(Self { disk, dir, file, values, number, mark, written, synced_end, scrubbed, has_failed: false })
    }

    /// Compares the next part of the file with what was written, and writes the file anew if it differs, cannot be read or is
    /// gone. Returns whether that completed a pass over the file.
    ///
    /// Errors: [`Error::Io`] if the file cannot be written anew; [`Error::Failed`].
    pub fn scrub(&mut self) -> Result<bool, Error> {
        if self.has_failed {
            return Err(Error::Failed);
        }
        if let Err(cause) = self.check_next_part() {
            tracing::error!(
                path = %self.dir.join(FILE_NAME).display(), error = %cause,
                "the Raft log is damaged on disk, rewriting it from memory"
            );
            self.has_failed = true;
            self.rewrite()?;
            self.has_failed = false;
        } else if self.scrubbed.end < self.written.end {
            return Ok(false);
        }
        self.scrubbed = Prefix::default();
        self.mark.scrub();
        Ok(true)
    }

    fn check_next_part(&mut self) -> io::Result<()> {
        // By name: appends go on to a file that was deleted or replaced.
        let file = self.disk.open(&self.dir.join(FILE_NAME), Open::Read)?;
        if file.len()? != self.written.end {
            return Err(io::Error::other("its length differs from what was written"));
        }
        let length = (self.written.end - self.scrubbed.end).min(SCRUB_BYTES);
        self.scrubbed.extend(&file.read_vec_at(usize::try_from(length).unwrap_or(0), self.scrubbed.end)?);
        if self.scrubbed.end == self.written.end && self.scrubbed != self.written {
            return Err(io::Error::other("its contents differ from what was written"));
        }
        Ok(())
    }

    fn append(&mut self, batch: &Batch) -> io::Result<()> {
        if !batch.remove.is_empty() || !batch.put.is_empty() {
            let mut frame = FrameWriter::at(self.written.end, self.number);
            batch
                .remove
                .iter()
                .filter(|entries| !entries.is_empty())
                .for_each(|entries| frame.remove(entries));
            batch.put.iter().for_each(|(key, value)| frame.put(*key, value));
            let bytes = frame.finish(self.synced_end);
            self.file.write_all_at(&bytes, self.written.end)?;
            self.written.extend(&bytes);
        }
        if batch.sync && self.synced_end < self.written.end {
            self.file.sync_data()?;
            self.synced_end = self.written.end;
            self.mark.raise(self.number);
        }
        Ok(())
    }

    fn rewrite(&mut self) -> Result<(), Error> {
        (self.file, self.written) = write_file(&self.disk, &self.dir, &self.values, self.number)?;
        (self.synced_end, self.scrubbed) = (self.written.end, Prefix::default());
        self.mark.raise(self.number);
        Ok(())
    }
}

impl<D: Disk> LogStore for RaftStore<D> {
    type Error = Error;

    fn get(&self, key: Key) -> Result<Option<Bytes>, Error> {
        Ok(self.values.get(&key).cloned())
    }

    fn entries(&self, range: Range<u64>, bytes_max: u64) -> Result<Vec<(u64, Bytes)>, Error> {
        let (mut found, mut size) = (Vec::new(), 0);
        for (key, value) in self.values.range(Key::Entry(range.start)..) {
            let Key::Entry(index) = *key else { break };
            size += value.len() as u64;
            if index >= range.end || (size > bytes_max && !found.is_empty()) {
                break;
            }
            found.push((index, value.clone()));
        }
        Ok(found)
    }

    fn write(&mut self, batch: Batch) -> Result<(), Error> {
        if std::mem::replace(&mut self.has_failed, true) {
            return Err(Error::Failed);
        }
        if !batch.remove.is_empty() || !batch.put.is_empty() {
            self.number = self.number.max(self.mark.number()) + 1;
        }
        batch.remove.iter().for_each(|entries| remove(&mut self.values, entries));
        self.values.extend(batch.put.iter().cloned());
        if batch.put.iter().any(|(key, _)| *key == Key::Snapshot) {
            self.rewrite()?;
        } else if let Err(cause) = self.append(&batch) {
            let path = self.dir.join(FILE_NAME);
            // A new file lies on other blocks, and owes nothing to a sync that failed.
            if self.rewrite().is_err() {
                return Err(failed("append to", &path)(cause));
            }
            tracing::error!(path = %path.display(), error = %cause, "cannot append to the Raft log, so it was rewritten");
        }
        self.has_failed = false;
        Ok(())
    }
}

fn owned(values: BTreeMap<Key, impl AsRef<[u8]>>) -> BTreeMap<Key, Bytes> {
    values.into_iter().map(|(key, value)| (key, Bytes::copy_from_slice(value.as_ref()))).collect()
}

/// Replaces the file by one with these values, in one step.
fn write_file<D: Disk>(
    disk: &D,
    dir: &Path,
    values: &BTreeMap<Key, Bytes>,
    number: u64,
) -> Result<(D::File, Prefix), Error> {
    let mut bytes = vec![0; FILE_HEADER_BYTES];
    let mut frame = FrameWriter::at(FILE_HEADER_BYTES as u64, number);
    for (key, value) in values {
        if frame.end() - frame.position() >= FRAME_BYTES {
            let next = FrameWriter::at(frame.end(), number);
            bytes.extend(std::mem::replace(&mut frame, next).finish(0));
        }
        frame.put(*key, value);
    }
    bytes.extend(frame.finish(0));
    let header = format::file_header(bytes.len() as u64);
    bytes[..FILE_HEADER_BYTES].copy_from_slice(&header);

    let (temporary, path) = (dir.join(TEMPORARY_NAME), dir.join(FILE_NAME));
    let file = disk.open(&temporary, Open::Truncate).map_err(failed("create", &temporary))?;
    file.write_all_at(&bytes, 0).and_then(|()| file.sync_all()).map_err(|cause| {
        // On a full disk that is room which the operator needs.
        let _ = disk.remove_file(&temporary);
        failed("write", &temporary)(cause)
    })?;
    disk.rename(&temporary, &path).map_err(failed("rename", &temporary))?;
    disk.sync_dir(dir).map_err(failed("sync", dir))?;
    let mut written = Prefix::default();
    written.extend(&bytes);
    Ok((file, written))
}

/// What a file's intact frames leave.
struct Replayed<'a> {
    values: BTreeMap<Key, &'a [u8]>,
    /// Of the last frame that has one.
    number: Option<u64>,
    end: usize,
}

fn replay<'a>(file: &'a [u8], path: &Path) -> Result<Replayed<'a>, Error> {
    let damaged = |position: usize| Error::Damaged { path: path.to_owned(), position: position as u64 };
    let (version, base_end) = format::read_file_header(file).ok_or_else(|| damaged(0))?;
    if version != format::VERSION {
        return Err(Error::Version { path: path.to_owned(), version });
    }
    let (mut values, mut number, mut end) = (BTreeMap::new(), None, FILE_HEADER_BYTES);
    while let Some(mut changes) = format::read_frame(file, end).and_then(|frame| frame.changes) {
        let next = end + FRAME_HEADER_BYTES + changes.len();
        while !changes.is_empty() {
            match format::read_change(&mut changes).ok_or_else(|| damaged(end))? {
                Change::Number(of_frame) => number = Some(of_frame),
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
    Ok(Replayed { values, number, end })
}

fn remove<V>(values: &mut BTreeMap<Key, V>, entries: &Range<u64>) {
    if !entries.is_empty() {
        values.extract_if(Key::Entry(entries.start)..Key::Entry(entries.end), |_, _| true).for_each(drop);
    }
}

fn failed(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |cause| Error::Io { doing, path: path.to_owned(), cause }
}
