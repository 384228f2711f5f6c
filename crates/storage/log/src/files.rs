//! A log's directory, which all parts of the log share.

use std::{
    io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

use semel_env::{Disk, DiskFile as _, Open};
use semel_model::Offset;

use crate::{
    checkpoint,
    error::{Doing as _, Reach, ReadError, StorageError},
    index::{self, Entry, Growing, Lookup},
    names::{self, DIGESTS, LOG, TXN_INDEX},
    txn_index::TxnIndex,
    warm::INDEX_BYTES_MAX,
};

/// Where a log's files are, and whether they can still be trusted.
#[derive(Debug)]
pub(crate) struct LogFiles<D: Disk> {
    pub disk: D,
    pub dir: PathBuf,
    /// Counts names made or removed, which the next flush has to sync.
    changes: AtomicU64,
    has_failed: AtomicBool,
}

impl<D: Disk> LogFiles<D> {
    pub(crate) fn new(disk: D, dir: PathBuf) -> Self {
        Self { disk, dir, changes: AtomicU64::new(0), has_failed: AtomicBool::new(false) }
    }

    pub(crate) fn path(&self, base_offset: Offset, kind: &str) -> PathBuf {
        names::segment_file(&self.dir, base_offset, kind)
    }

    pub(crate) fn sync_dir(&self) -> Result<(), StorageError> {
        self.disk.sync_dir(&self.dir).doing("sync", &self.dir)
    }

    pub(crate) fn changed(&self) {
        self.changes.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }

    /// Marks the files as being in a state that only recovery can repair.
    pub(crate) fn fail(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// No sync can be trusted after one has failed, unless that one could not even open its file.
    pub(crate) fn sync_failed(&self, error: &StorageError) {
        if !error.lacks_descriptors() {
            self.fail();
        }
    }

    /// `None` if the file is missing or can't be an index.
    pub(crate) fn load_index<E: Entry>(&self, base_offset: Offset, kind: &str) -> Option<Vec<E>> {
        index::load(&self.disk, &self.path(base_offset, kind), INDEX_BYTES_MAX)
    }

    pub(crate) fn open_txn_index(&self, base_offset: Offset) -> Option<TxnIndex<D>> {
        TxnIndex::open(&self.disk, self.path(base_offset, TXN_INDEX), base_offset)
    }

    /// `None` if the file is missing or can't be an index.
    pub(crate) fn open_lookup<E: Entry>(&self, base_offset: Offset, kind: &str) -> Option<Lookup<D, E>> {
        let path = self.path(base_offset, kind);
        let entries: Vec<E> = index::load(&self.disk, &path, INDEX_BYTES_MAX)?;
        let file = self.disk.open_cached(&path, Open::Read).ok()?;
        Some(Lookup::file(path, file, entries.len()))
    }

    /// Writes an index anew and opens it; if that can't be done (the disk is full) it lives in memory.
    pub(crate) fn store_lookup<E: Entry>(
        &self,
        base_offset: Offset,
        kind: &str,
        entries: Vec<E>,
    ) -> Lookup<D, E> {
        let path = self.path(base_offset, kind);
        let stored =
            store_index(&self.disk, &path, &entries).and_then(|()| self.disk.open_cached(&path, Open::Read));
        match stored {
            Ok(file) => Lookup::file(path, file, entries.len()),
            Err(_) => Lookup::Memory(entries),
        }
    }

    pub(crate) fn store_if_other<E: Entry + PartialEq>(
        &self,
        base_offset: Offset,
        kind: &str,
        entries: &[E],
    ) -> Result<(), StorageError> {
        let path = self.path(base_offset, kind);
        if index::load::<D, E>(&self.disk, &path, INDEX_BYTES_MAX).is_some_and(|stored| stored == entries) {
            return Ok(());
        }
        store_index(&self.disk, &path, entries).doing("write", &path)
    }

    /// An index that is whole in memory and is written when it next would be; what its file holds until then is of no use.
    pub(crate) fn store_growing<E: Entry>(
        &self,
        base_offset: Offset,
        kind: &str,
        entries: Vec<E>,
    ) -> Growing<E> {
        let path = self.path(base_offset, kind);
        match store_index(&self.disk, &path, &entries) {
            Ok(()) => Growing::stored(path, entries),
            // The disk may be full: reading goes on, and the file is written once it can be.
            Err(_) => Growing::unstored(path, entries),
        }
    }

    pub(crate) fn read_failed(&self, base_offset: Offset, cause: std::io::Error) -> ReadError {
        StorageError::new("read", &self.path(base_offset, LOG), cause).into()
    }

    /// Before other batches can take the place of a segment's.
    pub(crate) fn remove_digests_durably(&self, base_offset: Offset) -> Result<(), StorageError> {
        if self.remove_digests(base_offset)? { self.sync_dir() } else { Ok(()) }
    }

    /// Returns whether there was a file. Usually there is none, and a lookup is cheaper than a removal.
    pub(crate) fn remove_digests(&self, base_offset: Offset) -> Result<bool, StorageError> {
        let path = self.path(base_offset, DIGESTS);
        match self.disk.file_len(&path) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(false),
            _ => remove_if_present(&self.disk, &path).map(|()| true),
        }
    }
}

/// Replaces an index file. Not synced: what a crash leaves of it is checked before it is used.
pub(crate) fn store_index<D: Disk, E: Entry>(disk: &D, path: &Path, entries: &[E]) -> io::Result<()> {
    let file = disk.open(path, Open::Truncate)?;
    file.write_all_at(&index::encode(entries), 0)
}

/// A small text file; `None` if there is none. One that is no text reads as empty, which no format allows.
pub(crate) fn read_lossy<D: Disk>(disk: &D, path: &Path) -> Result<Option<String>, StorageError> {
    match checkpoint::read_text(disk, path) {
        Err(error) if error.reach() == Reach::Log => Ok(Some(String::new())),
        read => read,
    }
}

pub(crate) fn create_empty<D: Disk>(disk: &D, path: &Path) -> Result<(), StorageError> {
    disk.open(path, Open::Create).map(drop).doing("create", path)
}

pub(crate) fn create_if_possible<D: Disk>(disk: &D, seal: &Path) -> Result<(), StorageError> {
    match create_empty(disk, seal) {
        Err(error) if error.is_disk_full() || error.lacks_descriptors() => Ok(()),
        created => created,
    }
}

pub(crate) fn remove_if_present<D: Disk>(disk: &D, path: &Path) -> Result<(), StorageError> {
    match disk.remove_file(path) {
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.doing("remove", path),
    }
}
