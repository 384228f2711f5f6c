//! Writing `leader-epoch-checkpoint`, with or without the log's lock.
//!
//! A new epoch need not be in the file before its first batch is acknowledged: recovery finds the epochs of all batches behind the
//! recovery point. It must be there before that point passes the batch, so a flush writes it.
//!
//! The file has no checksum, so a [seal](crate::seal) names one. The new seal is made before the file is replaced and the old one
//! removed afterwards: whatever a crash leaves has its seal.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use semel_env::Disk;

use crate::{
    epochs::LeaderEpochs,
    error::{Doing as _, StorageError},
    files::{LogFiles, create_empty, read_lossy, remove_if_present},
    names::{LEADER_EPOCHS, SEAL},
};

/// A log's leader epochs, and how far their file is behind.
#[derive(Debug, Default)]
pub(crate) struct EpochFile {
    pub history: LeaderEpochs,
    /// Whether the file may say something that is not so, and has to be written before the next batch.
    pub is_dirty: bool,
    /// Counts the changes of the epochs.
    version: u64,
    /// The latest version that the log knows to be in the file.
    stored: u64,
    /// Held during a write, so that an older version never replaces a newer.
    written: Arc<Mutex<Written>>,
}

/// What is on the disk.
#[derive(Debug, Default)]
struct Written {
    version: u64,
    is_seal_enabled: bool,
    /// The checksum that the seal names.
    seal: Option<u32>,
}

/// The file as a start found it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoredEpochs {
    /// It is the latest that was written.
    Sealed,
    /// Nothing speaks against it.
    Unsealed,
    Missing,
    Damaged,
}

/// One version of the file's content.
#[derive(Debug)]
pub(crate) struct EpochWrite {
    version: u64,
    text: String,
    written: Arc<Mutex<Written>>,
}

impl EpochFile {
    /// Holds the file's `text` against the seals among the directory's `names`. Also returns the names of outdated seals.
    pub(crate) fn parse(text: Option<&str>, names: &BTreeSet<String>) -> (Self, StoredEpochs, Vec<PathBuf>) {
        let seals: Vec<u32> = names.iter().filter_map(|name| parse_seal(name)).collect();
        let matching = text.map(checksum).filter(|checksum| seals.contains(checksum));
        let seal = matching.or(seals.first().copied());
        let outdated = seals
            .iter()
            .filter(|other| Some(**other) != seal)
            .map(|other| seal_path(Path::new(""), *other))
            .collect();
        let (stored, history) = match text.map(LeaderEpochs::parse) {
            None => (StoredEpochs::Missing, LeaderEpochs::default()),
            Some(Ok(epochs)) if matching.is_some() && seals.len() == 1 => (StoredEpochs::Sealed, epochs),
            Some(Ok(epochs)) if matching == seal => (StoredEpochs::Unsealed, epochs),
            Some(_) => (StoredEpochs::Damaged, LeaderEpochs::default()),
        };
        let written = Written { version: 0, is_seal_enabled: !seals.is_empty(), seal };
        (Self { history, written: Arc::new(Mutex::new(written)), ..Self::default() }, stored, outdated)
    }

    /// Seals every version from now on, and the one that is there if that can be done.
    pub(crate) fn enable_seal(&self, LogFiles { disk, dir, .. }: &LogFiles<impl Disk>) {
        let mut written = lock(&self.written);
        if !std::mem::replace(&mut written.is_seal_enabled, true)
            && let Ok(Some(text)) = read_lossy(disk, &dir.join(LEADER_EPOCHS))
        {
            written.seal =
                Some(checksum(&text)).filter(|new| create_empty(disk, &seal_path(dir, *new)).is_ok());
        }
    }

    /// Whether the file is not what its seal says. Not while it is being written.
    pub(crate) fn is_damaged<D: Disk>(&self, disk: &D, dir: &Path) -> Result<bool, StorageError> {
        let Ok(written) = self.written.try_lock() else { return Ok(false) };
        let Some(seal) = written.seal else { return Ok(false) };
        Ok(read_lossy(disk, &dir.join(LEADER_EPOCHS))?.as_deref().map(checksum) != Some(seal))
    }

    pub(crate) const fn changed(&mut self) {
        self.version += 1;
    }

    pub(crate) const fn is_behind(&self) -> bool {
        self.stored < self.version
    }

    pub(crate) fn pending(&self) -> Option<EpochWrite> {
        self.is_behind().then(|| EpochWrite {
            version: self.version,
            text: self.history.render(),
            written: self.written.clone(),
        })
    }

    pub(crate) fn stored(&mut self, write: &EpochWrite) {
        self.stored = self.stored.max(write.version);
    }

    /// Writes the history to stable storage now.
    pub(crate) fn write(&mut self, files: &LogFiles<impl Disk>) -> Result<(), StorageError> {
        self.is_dirty = true;
        self.changed();
        if let Some(write) = self.pending() {
            write.store(&files.disk, &files.dir)?;
            self.stored(&write);
        }
        self.is_dirty = false;
        Ok(())
    }
}

impl EpochWrite {
    /// This version or a later one is on stable storage when it returns.
    pub(crate) fn store<D: Disk>(&self, disk: &D, dir: &Path) -> Result<(), StorageError> {
        let mut written = lock(&self.written);
        if written.version >= self.version {
            return Ok(());
        }
        let new =
            written.is_seal_enabled.then(|| checksum(&self.text)).filter(|new| written.seal != Some(*new));
        if let Some(new) = new {
            create_empty(disk, &seal_path(dir, new))?;
        }
        let path = dir.join(LEADER_EPOCHS);
        disk.write_atomic(&path, self.text.as_bytes()).doing("write", &path)?;
        written.version = self.version;
        if let Some(old) = new.and_then(|new| written.seal.replace(new)) {
            // One that stays is removed by the next start.
            let _ = remove_if_present(disk, &seal_path(dir, old));
        }
        Ok(())
    }
}

/// Whether the file's `text` is none that the seals among its directory's `names` speak of.
pub(crate) fn breaks_seal(text: &str, names: impl Iterator<Item = String>) -> bool {
    let seals: Vec<u32> = names.filter_map(|name| parse_seal(&name)).collect();
    !seals.is_empty() && !seals.contains(&checksum(text))
}

fn parse_seal(name: &str) -> Option<u32> {
    u32::from_str_radix(name.strip_prefix(SEAL)?.strip_prefix("epochs-")?, 16).ok()
}

fn lock(written: &Mutex<Written>) -> MutexGuard<'_, Written> {
    written.lock().unwrap_or_else(PoisonError::into_inner)
}

fn checksum(text: &str) -> u32 {
    crc32c::crc32c(text.as_bytes())
}

fn seal_path(dir: &Path, checksum: u32) -> PathBuf {
    dir.join(format!("{SEAL}epochs-{checksum:08x}"))
}
