//! The journal's two files, written in turn.

use std::{
    ops::Range,
    path::{Path, PathBuf},
};

use semel_env::{Disk, DiskFile as _, Open};
use semel_model::SplitMix64;

use super::{
    FILES,
    format::{self, Header, SECTOR},
    replay::{JournalPosition, remove},
};
use crate::error::{Doing, StorageError};

/// A file grows by zeros, ahead of its frames: most syncs then change no length, and writing needs no new room on the disk,
/// unless its file system copies on write.
const GROWTH: u64 = 256 << 10;
/// The most that one call writes. Linux caches a file in units as large as the writes that made them, also after it has evicted
/// them, and each frame dirties whole units.
const PIECE: u64 = 16 << 10;
/// Writes end at a page's end, or the system would first read the page.
const PAGE: u64 = 4096;

/// Why a frame or a header is not on stable storage.
#[derive(Debug)]
pub(super) enum WriteError {
    /// The journal holds what it held. Behind that may lie a part of the frame, which the next one replaces.
    Refused(StorageError),
    /// Nobody knows what the journal holds.
    Failed(StorageError),
}

#[derive(Debug)]
struct JournalFile<D: Disk> {
    path: PathBuf,
    file: D::File,
    len: u64,
}

/// Where the next frame goes.
#[derive(Debug)]
pub(super) struct Writer<D: Disk> {
    files: [Option<JournalFile<D>>; 2],
    /// Of the file in use; generation 0 before the first.
    header: Header,
    position: u64,
    salts: SplitMix64,
}

impl<D: Disk> Writer<D> {
    pub(super) const fn new(seed: u64) -> Self {
        Self {
            files: [None, None],
            header: Header { generation: 0, salt: 0 },
            position: 0,
            salts: SplitMix64::new(seed),
        }
    }

    /// The index of the file in use.
    pub(super) const fn current(&self) -> usize {
        (self.header.generation % 2) as usize
    }

    /// Where the next frame goes.
    pub(super) fn position(&self) -> JournalPosition {
        let Header { generation, salt } = self.header;
        self.used().map(|bytes| JournalPosition { generation, bytes, salt }).unwrap_or_default()
    }

    /// Bytes of the file in use that are taken; `None` before the first.
    pub(super) fn used(&self) -> Option<u64> {
        (self.header.generation > 0).then_some(self.position)
    }

    /// Goes on in the other file, whose entries must no longer be needed, with `room` bytes set aside.
    pub(super) fn switch(&mut self, disk: &D, dir: &Path, room: u64) -> Result<(), WriteError> {
        let next = 1 - self.current();
        let file = match &mut self.files[next] {
            Some(file) => file,
            none => {
                let path = dir.join(FILES[next]);
                let file =
                    disk.open(&path, Open::Truncate).doing("create", &path).map_err(WriteError::Refused)?;
                none.insert(JournalFile { path, file, len: 0 })
            }
        };
        file.grow(SECTOR + room)?;
        if self.header.generation < 2 {
            disk.sync_dir(dir).doing("sync", dir).map_err(|error| {
                if error.lacks_descriptors() { WriteError::Refused(error) } else { WriteError::Failed(error) }
            })?;
        }
        // Synced before any frame: under the old header, a file that is partly written over could lack the entry that makes an
        // earlier one void.
        let header = Header { generation: self.header.generation + 1, salt: self.salts.next_u64() | 1 };
        file.write(&header.encode(), 0)?;
        (self.header, self.position) = (header, SECTOR);
        Ok(())
    }

    /// Sets room aside for frames of so many bytes.
    pub(super) fn reserve(&mut self, bytes: u64) -> Result<(), WriteError> {
        let (current, end) = (self.current(), self.position + bytes);
        self.files[current].as_mut().map_or(Ok(()), |file| file.grow(end))
    }

    /// Seals, writes and syncs a frame for which room was set aside.
    pub(super) fn write(&mut self, frame: &mut Vec<u8>) -> Result<(), WriteError> {
        let Some(file) = &self.files[self.current()] else {
            let cause = std::io::Error::other("it is closed");
            return Err(WriteError::Failed(StorageError::new("write", Path::new(FILES[0]), cause)));
        };
        format::seal(frame, self.header.salt);
        let end = self.position + (frame.len() as u64).next_multiple_of(SECTOR);

        frame.resize((end.next_multiple_of(PAGE) - self.position) as usize, 0);
        file.write(frame, self.position)?;
        self.position = end;
        Ok(())
    }

    /// Removes both files, whose entries must no longer be needed.
    pub(super) fn remove(&mut self, disk: &D, dir: &Path) -> Result<(), StorageError> {
        for index in [1 - self.current(), self.current()] {
            if let Some(file) = self.files[index].take() {
                remove(disk, dir, &file.path)?;
            }
        }
        self.header.generation = 0;
        Ok(())
    }
}

impl<D: Disk> JournalFile<D> {
    fn grow(&mut self, len: u64) -> Result<(), WriteError> {
        if len > self.len {
            let len = len.next_multiple_of(GROWTH.min(len.next_power_of_two()).max(PAGE));
            for piece in pieces(self.len..len) {
                let zeros = &[0; PIECE as usize][..(piece.end - piece.start) as usize];
                let written = self.file.write_all_at(zeros, piece.start);
                written.doing("extend", &self.path).map_err(WriteError::Refused)?;
            }
            self.len = len;
        }
        Ok(())
    }

    fn write(&self, bytes: &[u8], position: u64) -> Result<(), WriteError> {
        for piece in pieces(position..position + bytes.len() as u64) {
            let part = &bytes[(piece.start - position) as usize..(piece.end - position) as usize];
            self.file.write_all_at(part, piece.start).doing("write", &self.path).map_err(|error| {
                if error.is_disk_full() { WriteError::Refused(error) } else { WriteError::Failed(error) }
            })?;
        }
        self.file.sync_data().doing("sync", &self.path).map_err(WriteError::Failed)
    }
}

/// A range of a file, split at the multiples of [`PIECE`].
fn pieces(Range { start, end }: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    (start / PIECE..end.div_ceil(PIECE)).map(move |at| start.max(at * PIECE)..end.min((at + 1) * PIECE))
}
