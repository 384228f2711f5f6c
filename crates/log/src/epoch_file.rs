//! Writing `leader-epoch-checkpoint`, with or without the log's lock.
//!
//! A new epoch need not be in the file before its first batch is acknowledged: recovery finds the epochs of all batches behind the
//! recovery point. It must be there before that point passes the batch, so a flush writes it.

use std::{
    path::Path,
    sync::{Arc, Mutex, PoisonError},
};

use semel_env::Disk;

use crate::{
    epochs::LeaderEpochs,
    error::{Doing, StorageError},
    names::LEADER_EPOCHS,
};

/// How far the file is behind a log's epochs.
#[derive(Debug, Default)]
pub(crate) struct EpochFile {
    /// Counts the changes of the epochs.
    version: u64,
    /// The latest version that the log knows to be in the file.
    stored: u64,
    /// The version in the file. Held during a write, so that an older one never replaces a newer.
    written: Arc<Mutex<u64>>,
}

/// One version of the file's content.
#[derive(Debug)]
pub(crate) struct EpochWrite {
    version: u64,
    text: String,
    written: Arc<Mutex<u64>>,
}

impl EpochFile {
    pub(crate) const fn changed(&mut self) {
        self.version += 1;
    }

    pub(crate) const fn is_behind(&self) -> bool {
        self.stored < self.version
    }

    pub(crate) fn pending(&self, epochs: &LeaderEpochs) -> Option<EpochWrite> {
        self.is_behind().then(|| EpochWrite {
            version: self.version,
            text: epochs.render(),
            written: self.written.clone(),
        })
    }

    pub(crate) fn stored(&mut self, write: &EpochWrite) {
        self.stored = self.stored.max(write.version);
    }
}

impl EpochWrite {
    /// This version or a later one is on stable storage when it returns.
    pub(crate) fn store<D: Disk>(&self, disk: &D, dir: &Path) -> Result<(), StorageError> {
        let mut written = self.written.lock().unwrap_or_else(PoisonError::into_inner);
        if *written < self.version {
            let path = dir.join(LEADER_EPOCHS);
            disk.write_atomic(&path, self.text.as_bytes()).doing("write", &path)?;
            *written = self.version;
        }
        Ok(())
    }
}
