//! The journal's two files, written in turn. They are read only after a crash, so they bypass the page cache where that is possible.

use std::{
    io,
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
/// Ahead of a larger frame, zeros would cost more than a change of length.
const SMALL_FRAME: u64 = 64 << 10;
/// The most that one call writes to the page cache. Linux caches a file in units as large as the writes that made them, also after it
/// has evicted them, and each frame dirties whole units.
const PIECE: u64 = 16 << 10;
/// Writes are whole pages from aligned memory, as direct ones must be.
const PAGE: usize = 4096;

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
    is_direct: bool,
    /// As it was last written.
    first_page: Vec<u8>,
}

/// Bytes that begin at a page of memory.
#[derive(Debug, Default)]
struct Pages {
    buffer: Vec<u8>,
    start: usize,
}

impl Pages {
    /// Begins anew with `first`. No more than `room` bytes may follow, or the buffer would move.
    fn begin(&mut self, first: &[u8], room: usize) {
        self.buffer.clear();
        self.buffer.reserve(first.len() + room + 2 * PAGE);
        self.start = self.buffer.as_ptr().addr().wrapping_neg() % PAGE;
        self.buffer.resize(self.start, 0);
        self.buffer.extend_from_slice(first);
    }

    /// Its bytes, with zeros up to `len` and to the end of that page.
    fn padded(&mut self, len: usize) -> &[u8] {
        self.buffer.resize(self.start + len.next_multiple_of(PAGE), 0);
        &self.buffer[self.start..]
    }
}

/// Where the next frame goes.
#[derive(Debug)]
pub(super) struct Writer<D: Disk> {
    files: [Option<JournalFile<D>>; 2],
    /// Of the file in use; generation 0 before the first.
    header: Header,
    position: u64,
    /// What its page has before `position`, which is written again with the next frame.
    page: Vec<u8>,
    frame: Pages,
    salts: SplitMix64,
}

impl<D: Disk> Writer<D> {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            files: [None, None],
            header: Header { generation: 0, salt: 0 },
            position: 0,
            page: Vec::new(),
            frame: Pages::default(),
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
                none.insert(JournalFile {
                    path,
                    is_direct: file.set_direct(true).is_ok(),
                    file,
                    len: 0,
                    first_page: vec![0; PAGE],
                })
            }
        };
        file.grow(SECTOR + room, true)?;
        if self.header.generation < 2 {
            disk.sync_dir(dir).doing("sync", dir).map_err(|error| {
                if error.lacks_descriptors() { WriteError::Refused(error) } else { WriteError::Failed(error) }
            })?;
        }
        // Synced before any frame: under the old header, a file that is partly written over could lack the entry that makes an
        // earlier one void.
        let header = Header { generation: self.header.generation + 1, salt: self.salts.next_u64() | 1 };
        let page = header.encode();
        self.frame.begin(&page, PAGE);
        // The rest of the page stays: if the write tears, the old header must not be left without its first frames.
        self.frame.buffer.extend_from_slice(&file.first_page[page.len()..]);
        file.write(self.frame.padded(PAGE), 0)?;
        (self.header, self.position, self.page) = (header, SECTOR, page);
        Ok(())
    }

    /// Sets room aside for a frame of so many bytes, and for `more` behind it.
    pub(super) fn reserve(&mut self, bytes: u64, more: u64) -> Result<(), WriteError> {
        let (current, end) = (self.current(), self.position + bytes + more);
        self.files[current].as_mut().map_or(Ok(()), |file| file.grow(end, bytes <= SMALL_FRAME))
    }

    /// The buffer to which the next frame's entries are added, at most `bytes`.
    pub(super) fn begin(&mut self, bytes: u64) -> &mut Vec<u8> {
        self.frame.begin(&self.page, (bytes + SECTOR) as usize);
        format::begin(&mut self.frame.buffer);
        &mut self.frame.buffer
    }

    /// Seals, writes and syncs the frame that was begun, and for which room was set aside.
    pub(super) fn write(&mut self) -> Result<(), WriteError> {
        let current = self.current();
        let Some(file) = &mut self.files[current] else {
            let cause = io::Error::other("it is closed");
            return Err(WriteError::Failed(StorageError::new("write", Path::new(FILES[0]), cause)));
        };
        let frame = &mut self.frame.buffer[self.frame.start + self.page.len()..];
        format::seal(frame, self.header.salt);
        let start = self.position - self.page.len() as u64;
        let len = self.page.len() + frame.len().next_multiple_of(SECTOR as usize);
        let pages = self.frame.padded(len);
        file.write(pages, start)?;
        self.page.clear();
        self.page.extend_from_slice(&pages[len / PAGE * PAGE..len]);
        self.position = start + len as u64;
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
    /// Makes sure that writes up to `len` find space.
    fn grow(&mut self, len: u64, with_zeros: bool) -> Result<(), WriteError> {
        if len <= self.len {
            return Ok(());
        }
        let len = len.next_multiple_of(GROWTH.min(len.next_power_of_two()).max(PAGE as u64));
        if with_zeros || !self.file.reserve(self.len, len - self.len).is_ok_and(|is_certain| is_certain) {
            let (mut zeros, count) = (Pages::default(), (len - self.len) as usize);
            zeros.begin(&[], count);
            self.put(zeros.padded(count), self.len)
                .doing("extend", &self.path)
                .map_err(WriteError::Refused)?;
        }
        self.len = len;
        Ok(())
    }

    fn write(&mut self, pages: &[u8], position: u64) -> Result<(), WriteError> {
        self.put(pages, position).doing("write", &self.path).map_err(|error| {
            if error.is_disk_full() { WriteError::Refused(error) } else { WriteError::Failed(error) }
        })?;
        if position == 0 {
            self.first_page.copy_from_slice(&pages[..PAGE]);
        }
        self.file.sync_data().doing("sync", &self.path).map_err(WriteError::Failed)
    }

    fn put(&mut self, pages: &[u8], position: u64) -> io::Result<()> {
        if self.is_direct {
            match semel_env::blocking(|| self.file.write_all_at(pages, position)) {
                // The device has larger blocks, or the file system only accepted the flag.
                Err(cause) if cause.kind() == io::ErrorKind::InvalidInput => self.file.set_direct(false)?,
                written => return written,
            }
            self.is_direct = false;
        }
        pieces(position..position + pages.len() as u64).try_for_each(|Range { start, end }| {
            self.file.write_all_at(&pages[(start - position) as usize..(end - position) as usize], start)
        })
    }
}

/// A range of a file, split at the multiples of [`PIECE`].
fn pieces(Range { start, end }: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    (start / PIECE..end.div_ceil(PIECE)).map(move |at| start.max(at * PIECE)..end.min((at + 1) * PIECE))
}
