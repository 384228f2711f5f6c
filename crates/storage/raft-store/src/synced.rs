//! `raft.synced`: the number of the last frame that was synced, and so may have been acknowledged.
//!
//! It is written after the log's sync and before anything is answered. So it is never ahead of an intact log, and a log that is
//! behind it has lost acknowledged frames. A mark that is damaged, missing or old only says less, and is written again.

use std::{
    io,
    path::{Path, PathBuf},
};

use semel_env::{Disk, DiskFile as _, Open};

use crate::format;

const FILE_NAME: &str = "raft.synced";

#[derive(Debug)]
pub(crate) struct SyncedMark<D: Disk> {
    disk: D,
    dir: PathBuf,
    /// `None` until it is written, and after a write failed.
    file: Option<D::File>,
    number: u64,
    is_failing: bool,
}

impl<D: Disk> SyncedMark<D> {
    pub(crate) fn read(disk: D, dir: &Path) -> Self {
        let mut mark = Self { disk, dir: dir.to_owned(), file: None, number: 0, is_failing: false };
        mark.number = mark.stored().unwrap_or(0);
        mark
    }

    /// 0 if nothing is known.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// The frames up to `number` are on stable storage.
    pub(crate) fn raise(&mut self, number: u64) {
        if number > self.number {
            self.number = number;
            self.store();
        }
    }

    pub(crate) fn scrub(&mut self) {
        if self.number > 0 && self.stored() != Some(self.number) {
            self.file = None;
            self.store();
        }
    }

    fn stored(&self) -> Option<u64> {
        format::read_synced_mark(&self.disk.read(&self.dir.join(FILE_NAME), 64).ok()?)
    }

    /// A failure stops nothing: the log itself is intact.
    fn store(&mut self) {
        let written = self.write();
        if let Err(error) = &written
            && !self.is_failing
        {
            tracing::warn!(path = %self.dir.join(FILE_NAME).display(), %error, "cannot record how far the Raft log is synced");
        }
        self.is_failing = written.is_err();
    }

    fn write(&mut self) -> io::Result<()> {
        let (path, bytes) = (self.dir.join(FILE_NAME), format::synced_mark(self.number));
        self.file = Some(if let Some(file) = self.file.take() {
            file.write_all_at(&bytes, 0)?;
            file.sync_data()?;
            file
        } else {
            self.disk.write_atomic(&path, &bytes)?;
            self.disk.open(&path, Open::Write)?
        });
        Ok(())
    }
}
