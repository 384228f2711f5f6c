//! Checking the files of an index while it is in use, as the next start would find them.

use std::sync::{Arc, Weak};

use semel_env::Disk;

use super::{
    KeyIndex,
    lifecycle::unless_full,
    manifest::Manifest,
    run::{PageReader, RunFile},
    seal::TIMELESS,
};
use crate::error::StorageError;

impl<D: Disk> KeyIndex<D> {
    /// Reads every run to find damage, which is [noted](Self::is_damaged), and writes a damaged manifest again. `go_on` is told the bytes
    /// of each step.
    pub fn scrub(&self, go_on: &mut dyn FnMut(usize) -> bool) -> Result<(), StorageError> {
        // Held weakly: a scrub is slow, and a run that was merged must give back its space.
        let files: Vec<_> = self.state().sealed.runs.iter().map(|run| Arc::downgrade(&run.file)).collect();
        for file in files.iter().filter_map(Weak::upgrade).filter(|file| !file.is_damaged()) {
            let Some(stored) = self.reopen(&file)? else { continue };
            let read = read_whole(&stored, go_on);
            if stored.is_damaged() {
                file.mark_damaged();
            }
            if !read? {
                return Ok(());
            }
        }
        self.repair_manifest()
    }

    /// `None` if the run has been merged, moved or dropped.
    fn reopen(&self, file: &Arc<RunFile<D>>) -> Result<Option<RunFile<D>>, StorageError> {
        let folder = self.folder();
        let is_listed = self.state().sealed.runs.iter().any(|run| Arc::ptr_eq(&run.file, file));
        (is_listed && !folder.is_closed).then(|| folder.reopen_run(file, &self.budget)).transpose()
    }

    fn repair_manifest(&self) -> Result<(), StorageError> {
        let mut folder = self.folder();
        if folder.is_closed || !folder.has_manifest {
            return Ok(());
        }
        let stored = folder.read_manifest()?.as_deref().and_then(Manifest::parse);
        let mut state = self.state();
        let is_current = stored.is_some_and(|stored| {
            stored.sealed_end == state.sealed.sealed_end
                && stored.runs.iter().map(|run| run.file.id).eq(state
                    .sealed
                    .runs
                    .iter()
                    .map(|run| run.file.id))
        });
        if is_current || std::mem::replace(&mut state.is_unrecorded, true) {
            return Ok(());
        }
        drop(state);
        tracing::warn!(log = %folder.dir.display(), "rewriting a damaged manifest of idempotency keys");
        unless_full(self.seal_in(&mut folder, TIMELESS))
    }
}

/// Whether `go_on` has let it end.
fn read_whole<D: Disk>(
    file: &RunFile<D>,
    go_on: &mut dyn FnMut(usize) -> bool,
) -> Result<bool, StorageError> {
    let mut reader = PageReader::new(file, 0..file.layout.pages());
    while !file.is_damaged()
        && let Some((_, page)) = reader.next()?
    {
        if !go_on(page.len()) {
            return Ok(false);
        }
    }
    Ok(true)
}
