//! The files of an index in its partition's directory.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use semel_env::{Disk, DiskFile as _, Open};
use semel_model::Timestamp;

use super::{
    KeyBudget,
    budget::{Charge, Resource},
    format::{PAGE_BYTES, Page},
    lifecycle::unless_full,
    manifest::{Listed, Manifest, OpenManifest, OpenRun, Run},
    run::RunFile,
    writer::WrittenRun,
};
use crate::{
    error::{Doing as _, StorageError},
    files::remove_if_present,
    names::{self, KEY_MANIFEST, KEY_RUN, TEMPORARY},
};

const MANIFEST_BYTES_MAX: u64 = 256 << 20;
/// A large run is synced in steps of so many pages, so that the logs' syncs never queue behind all of it.
const PAGES_PER_SYNC: usize = 2048;
/// No clock gives an id from here on. Counting on from a stray one could overflow.
const IDS_END: u64 = 1 << 63;

/// Whether a file in a partition's directory is of its key index.
pub(crate) fn is_key_file(name: &str) -> bool {
    name == KEY_MANIFEST || run_id(name).is_some()
}

fn run_id(name: &str) -> Option<u64> {
    name.strip_suffix(KEY_RUN)?.parse().ok()
}

/// The directory of an index. Whoever holds it may change the files.
#[derive(Debug)]
pub(super) struct Folder<D: Disk> {
    disk: D,
    pub dir: PathBuf,
    /// Nothing may be done by path: the directory is being copied, or may be another log's by now.
    pub is_closed: bool,
    pub has_manifest: bool,
    next_id: u64,
    /// The runs that have their final names, whether the manifest lists them or not.
    runs: BTreeSet<u64>,
}

impl<D: Disk> Folder<D> {
    pub(super) fn open(disk: D, dir: PathBuf, now: Timestamp) -> Result<Self, StorageError> {
        let listed = disk.read_dir(&dir).doing("list", &dir)?;
        let runs: BTreeSet<u64> = listed.iter().filter_map(|entry| run_id(&entry.name)).collect();
        // A name is not used twice, also not after keys were off: a move between directories knows files by their names.
        let by_clock = now.0.max(0).cast_unsigned().saturating_mul(1000);
        let next_id = runs.range(..IDS_END).next_back().map_or(0, |last| last + 1).max(by_clock);
        let has_manifest = listed.iter().any(|entry| entry.name == KEY_MANIFEST);
        Ok(Self { disk, dir, is_closed: false, has_manifest, next_id, runs })
    }

    pub(super) fn has_runs(&self) -> bool {
        !self.runs.is_empty()
    }

    pub(super) fn has_unlisted_run(&self, manifest: &Manifest<Listed>) -> bool {
        self.runs.iter().any(|id| manifest.runs.iter().all(|run| run.file.id != *id))
    }

    /// A run's file as it is now under its name, which the one that is open need not be.
    pub(super) fn reopen_run(
        &self,
        run: &RunFile<D>,
        budget: &Arc<KeyBudget>,
    ) -> Result<RunFile<D>, StorageError> {
        RunFile::open_charged(
            &self.disk,
            self.run_path(run.id),
            run.id,
            run.layout,
            Charge::new(budget, Resource::Disk, 0),
        )
    }

    pub(super) fn free_bytes(&self) -> Result<u64, StorageError> {
        self.disk.space(&self.dir).map(|space| space.free).doing("look up the free space of", &self.dir)
    }

    pub(super) fn check_open(&self) -> Result<(), StorageError> {
        if self.is_closed { Err(changed(&self.dir)) } else { Ok(()) }
    }

    /// The manifest's bytes, if there is one.
    pub(super) fn read_manifest(&self) -> Result<Option<Vec<u8>>, StorageError> {
        let path = self.dir.join(KEY_MANIFEST);
        match self.disk.read(&path, MANIFEST_BYTES_MAX) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some).doing("read", &path),
        }
    }

    /// Replaces the manifest, and removes the runs that it does not list.
    pub(super) fn write_manifest(&mut self, manifest: &OpenManifest<D>) -> Result<(), StorageError> {
        self.check_open()?;
        let path = self.dir.join(KEY_MANIFEST);
        self.disk.write_atomic(&path, &manifest.to_bytes()).doing("write", &path)?;
        self.has_manifest = true;
        // It stands in for one that was lost, which an operator may have a copy of.
        if manifest.runs.iter().any(|run| run.file.is_damaged() && run.file.layout.entries == 0) {
            return Ok(());
        }
        let listed: BTreeSet<u64> = manifest.runs.iter().map(|run| run.file.id).collect();
        for id in &self.runs - &listed {
            self.remove_run(id);
        }
        Ok(())
    }

    /// For a run that no manifest lists. One that stays is removed with a later manifest.
    pub(super) fn remove_run(&mut self, id: u64) {
        if remove_if_present(&self.disk, &self.run_path(id)).is_ok() {
            self.runs.remove(&id);
        }
    }

    /// Removes every file. A crash meanwhile leaves the `empty` manifest, unless the disk has no room for it: either a manifest
    /// without its runs or runs without a manifest would be damage.
    pub(super) fn remove_all(&mut self, empty: &OpenManifest<D>) -> Result<(), StorageError> {
        let path = self.dir.join(KEY_MANIFEST);
        if self.has_runs() {
            unless_full(self.disk.write_atomic(&path, &empty.to_bytes()).doing("write", &path))?;
            self.runs.iter().try_for_each(|id| remove_if_present(&self.disk, &self.run_path(*id)))?;
            self.sync()?;
        }
        remove_if_present(&self.disk, &path)?;
        self.sync()
    }

    pub(super) fn open_run(
        &mut self,
        listed: Listed,
        budget: &Arc<KeyBudget>,
    ) -> Result<Arc<RunFile<D>>, StorageError> {
        if listed.id < IDS_END {
            self.next_id = self.next_id.max(listed.id + 1);
        }
        let file = RunFile::open(&self.disk, self.run_path(listed.id), listed.id, listed.layout, budget)?;
        if listed.is_damaged {
            file.mark_damaged();
        }
        Ok(Arc::new(file))
    }

    pub(super) const fn take_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id - 1
    }

    pub(super) fn create_draft(&mut self) -> Result<Draft<D>, StorageError> {
        self.check_open()?;
        let id = self.take_id();
        let path = names::with_suffix(&self.run_path(id), TEMPORARY);
        let file = self.disk.open(&path, Open::Truncate).doing("create", &path)?;
        Ok(Draft { id, disk: self.disk.clone(), path, file: Some(file), unsynced_pages: 0 })
    }

    /// Gives a run its final name, on stable storage before a manifest lists it.
    pub(super) fn adopt(
        &mut self,
        run: WrittenRun<D>,
        budget: &Arc<KeyBudget>,
    ) -> Result<OpenRun<D>, StorageError> {
        let WrittenRun { draft, layout, span } = run;
        if self.is_closed || draft.path.parent() != Some(&self.dir) {
            return Err(changed(&self.dir));
        }
        self.disk.rename(&draft.path, &self.run_path(draft.id)).doing("rename", &draft.path)?;
        self.runs.insert(draft.id);
        let listed = Listed { id: draft.id, layout, is_damaged: false };
        let opened = self.sync().and_then(|()| self.open_run(listed, budget));
        Ok(Run { file: opened.inspect_err(|_| self.remove_run(draft.id))?, span })
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.disk.sync_dir(&self.dir).doing("sync", &self.dir)
    }

    fn run_path(&self, id: u64) -> PathBuf {
        self.dir.join(format!("{id:020}{KEY_RUN}"))
    }
}

/// The error of work that was overtaken by a truncation, a move or the end of its index.
pub(super) fn changed(dir: &Path) -> StorageError {
    let cause = io::Error::new(io::ErrorKind::Interrupted, "they were truncated, moved or closed meanwhile");
    StorageError::new("use the idempotency keys in", dir, cause)
}

/// A run under its temporary name, which goes when this is dropped.
#[derive(Debug)]
pub(super) struct Draft<D: Disk> {
    pub id: u64,
    disk: D,
    path: PathBuf,
    /// Until it is finished.
    file: Option<D::File>,
    unsynced_pages: usize,
}

impl<D: Disk> Draft<D> {
    pub(super) fn write(&mut self, first: u64, pages: &[Page]) -> Result<(), StorageError> {
        let Some(file) = &self.file else { return Err(changed(&self.path)) };
        file.write_all_at(pages.as_flattened(), first * PAGE_BYTES as u64).doing("write", &self.path)?;
        self.unsynced_pages += pages.len();
        if self.unsynced_pages >= PAGES_PER_SYNC {
            self.unsynced_pages = 0;
            file.sync_data().doing("sync", &self.path)?;
        }
        Ok(())
    }

    /// Syncs and closes the file.
    pub(super) fn finish(&mut self) -> Result<(), StorageError> {
        self.file.take().map_or(Ok(()), |file| file.sync_all().doing("sync", &self.path))
    }
}

impl<D: Disk> Drop for Draft<D> {
    fn drop(&mut self) {
        // One that stays is swept by the next start.
        let _ = self.disk.remove_file(&self.path);
    }
}
