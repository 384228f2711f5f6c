//! An index from its opening to its end: changes of the window, truncation, and moves between directories.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use semel_env::Disk;
use semel_model::{LeaderEpoch, Millis, Offset, ProducerId};

use super::{
    KeyBudget, KeyIndex, State,
    folder::Folder,
    manifest::{Listed, Manifest, OpenManifest, Run},
    seal::TIMELESS,
    tail::Tail,
};
use crate::error::StorageError;

impl<D: Disk> KeyIndex<D> {
    /// The index that `manifest` describes, without a tail. `is_unrecorded` unless that was read from the folder.
    pub(super) fn open(
        mut folder: Folder<D>,
        manifest: &Manifest<Listed>,
        is_unrecorded: bool,
        budget: &Arc<KeyBudget>,
    ) -> Result<Self, StorageError> {
        let open = |run: &Run<Listed>| Ok(Run { file: folder.open_run(run.file, budget)?, span: run.span });
        let sealed = manifest.with_runs(manifest.runs.iter().map(open).collect::<Result<_, StorageError>>()?);
        let state = State {
            frozen: None,
            tail: Tail::new(budget),
            transactions: sealed.transactions.clone(),
            end: sealed.sealed_end,
            window: sealed.window,
            log_start_offset: Offset::ZERO,
            unsealed: None,
            is_unrecorded,
            holds_records_back: false,
            recorded_damage: Vec::new(),
            generation: 0,
            imported_in: LeaderEpoch::NONE,
            sealed,
        };
        Ok(Self {
            budget: Arc::clone(budget),
            has_reserve: false.into(),
            folder: Mutex::new(folder),
            state: Mutex::new(state),
        })
    }

    /// Drops the keys of the records from `end` on. Transactions that were committed from there on are open again, which
    /// [`reopen_transactions`](Self::reopen_transactions) has to be told next.
    ///
    /// Errors: the disk's, after which the log must be opened again.
    pub fn truncate(&self, end: Offset) -> Result<(), StorageError> {
        if end >= self.end() {
            return Ok(());
        }
        self.amend(|state| {
            let mut tail = Tail::new(&self.budget);
            tail.extend(state.tail.entries().take_while(|entry| entry.offset < end).copied());
            (state.tail, state.end) = (tail, end);
            state.transactions.truncate(end);
            state.generation += 1;
            let cuts_sealed = end < state.sealed.sealed_end;
            if cuts_sealed {
                state.sealed.truncate(end);
            }
            cuts_sealed
        })
    }

    /// Tells which transactions are open at the index's [end](Self::end), with their first offsets.
    pub fn reopen_transactions(&self, open: &[(ProducerId, Offset)]) -> Result<(), StorageError> {
        if open.is_empty() {
            return Ok(());
        }
        self.amend(|state| {
            let begun =
                open.iter().filter(|(producer_id, first)| state.transactions.reopen(*producer_id, *first));
            begun.count() > 0
        })
    }

    /// For a replica that leads: nobody has more keys than it has.
    pub fn take_for_complete(&self) -> Result<(), StorageError> {
        self.set_missing(false)
    }

    /// Brings the damage that was found to the manifest, so that it is known after the log was opened again.
    pub fn record_damage(&self) -> Result<(), StorageError> {
        self.amend(|state| {
            let files = state.sealed.runs.iter().map(|run| &run.file);
            let damaged: Vec<u64> = files.filter(|file| file.is_damaged()).map(|file| file.id).collect();
            let is_new = damaged != state.recorded_damage;
            state.recorded_damage = damaged;
            is_new
        })
    }

    pub(super) fn set_missing(&self, is_missing: bool) -> Result<(), StorageError> {
        if self.is_missing_keys() == is_missing {
            return Ok(());
        }
        self.amend(|state| std::mem::replace(&mut state.sealed.is_missing, is_missing) != is_missing)
    }

    pub(super) fn set_window(&self, window: Millis) -> Result<(), StorageError> {
        if self.state().window == window {
            return Ok(());
        }
        self.amend(|state| {
            state.window = window;
            state.generation += 1;
            true
        })
    }

    /// Drops all keys, for a log that begins anew at `offset`.
    pub(super) fn start_over(&self, offset: Offset) -> Result<(), StorageError> {
        self.amend(|state| {
            state.log_start_offset = offset;
            self.reset(
                state,
                Manifest { is_missing: offset > Offset::ZERO, ..Manifest::empty(offset, state.window) },
            );
            true
        })
    }

    pub(super) fn reset(&self, state: &mut State<D>, sealed: OpenManifest<D>) {
        (state.tail, state.unsealed) = (Tail::new(&self.budget), None);
        (state.end, state.transactions) = (sealed.sealed_end, sealed.transactions.clone());
        state.sealed = sealed;
        state.generation += 1;
    }

    /// Before records below `end` are removed in a way that the log's start does not tell.
    pub(super) fn before_removal(&self, end: Offset) -> Result<(), StorageError> {
        self.amend(|state| {
            let is_new = state.sealed.incomplete_below < end;
            state.sealed.incomplete_below = state.sealed.incomplete_below.max(end);
            is_new
        })?;
        self.seal_below(end)
    }

    /// Changes the state, and seals if `change` says that the manifest has to know. On a full disk that is left to the next append,
    /// so that the log can still be opened, read and cut.
    pub(super) fn amend(&self, change: impl FnOnce(&mut State<D>) -> bool) -> Result<(), StorageError> {
        let mut folder = self.folder();
        folder.check_open()?;
        let mut state = self.state();
        state.is_unrecorded |= change(&mut state);
        let is_unrecorded = state.is_unrecorded;
        drop(state);
        if is_unrecorded { unless_full(self.seal_in(&mut folder, TIMELESS)) } else { Ok(()) }
    }

    /// Ends all work on its files, or lets it go on. Waits for a seal that is under way.
    pub(crate) fn set_closed(&self, is_closed: bool) {
        let mut folder = self.folder();
        folder.is_closed = is_closed;
        self.state().generation += 1;
    }

    /// Closes it for good and gives its share of the budget back, for a replica that is offline. Its files stay as they are.
    /// Does nothing while another thread works on them, as the disk may hang: call it again later.
    pub fn release(&self) {
        let Ok(mut folder) = self.folder.try_lock() else { return };
        folder.is_closed = true;
        let mut state = self.state();
        let empty = Manifest { is_missing: true, ..state.sealed.with_runs(Vec::new()) };
        self.reset(&mut state, empty);
    }

    /// The files of its runs, which never change.
    pub(crate) fn run_paths(&self) -> Vec<PathBuf> {
        self.state().sealed.runs.iter().map(|run| run.file.path.clone()).collect()
    }

    /// Goes on with the copies of its files in `dir`, which were made while it was closed.
    pub(crate) fn move_to(&self, dir: &Path) -> Result<(), StorageError> {
        let mut folder = self.folder();
        folder.dir = dir.to_owned();
        let mut runs = self.state().sealed.runs.clone();
        for Run { file, .. } in &mut runs {
            let listed = Listed { id: file.id, layout: file.layout, is_damaged: file.is_damaged() };
            let copy = folder.open_run(listed, &self.budget)?;
            copy.set_filter(file.filter());
            *file = copy;
        }
        self.state().sealed.runs = runs;
        folder.is_closed = false;
        Ok(())
    }
}

pub(super) fn unless_full(outcome: Result<(), StorageError>) -> Result<(), StorageError> {
    outcome.or_else(|error| if error.is_disk_full() { Ok(()) } else { Err(error) })
}
