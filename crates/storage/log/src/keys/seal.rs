//! Sealing: the tail becomes a run, and the manifest moves on to the end of the index.

use std::sync::Arc;

use semel_env::Disk;
use semel_model::{Millis, Offset, Timestamp};

use super::{
    KeyIndex, State,
    folder::Folder,
    format::Entry,
    manifest::{OpenManifest, OpenRun},
    tail::Tail,
    writer::RunWriter,
};
use crate::error::StorageError;

/// The time for a seal whose caller has no clock: nothing counts as expired.
pub(super) const TIMELESS: Timestamp = Timestamp(i64::MIN);

/// A tail of so many keys is due.
const DUE_KEYS: usize = 100_000;
/// These two bound what a start replays, and so how much longer than their window keys live after a crash.
const DUE_LOG_BYTES: u64 = 256 << 20;
const DUE_AGE: Millis = Millis(300_000);
/// So many aborted transactions are due, however few keys they had.
const DUE_ABORTS: usize = 10_000;
/// An append waits for the seal of a tail of so many keys, whatever the budget.
const TAIL_KEYS_MAX: usize = 1 << 24;

impl<D: Disk> KeyIndex<D> {
    /// Whether it is time to [seal](Self::seal), apart from the [pressure](super::KeyBudget::is_under_pressure) on memory.
    #[must_use]
    pub fn is_seal_due(&self, now: Timestamp) -> bool {
        let state = self.state();
        let is_old = |since: Timestamp| now.0.abs_diff(since.0) >= DUE_AGE.0.cast_unsigned();
        let has_expired = state.tail.oldest().is_some_and(|oldest| oldest.plus(state.sealed.window) <= now);
        state.is_unrecorded
            || state.window != state.sealed.window
            || state.tail.len() >= DUE_KEYS
            || state.transactions.aborted.len() >= state.sealed.transactions.aborted.len() + DUE_ABORTS
            || state.unsealed.is_some_and(|(since, bytes)| bytes >= DUE_LOG_BYTES || is_old(since))
            || (has_expired && self.budget.check_disk().is_err())
    }

    /// Brings all keys to stable storage, and frees their memory. Appends and lookups go on meanwhile.
    ///
    /// Errors: the disk's; the keys stay in memory then.
    pub fn seal(&self, now: Timestamp) -> Result<(), StorageError> {
        let mut folder = self.folder();
        if folder.is_closed { Ok(()) } else { self.seal_in(&mut folder, now) }
    }

    /// Removes the runs in which every key has expired.
    pub fn expire(&self, now: Timestamp) -> Result<(), StorageError> {
        let is_due = || {
            let state = self.state();
            state.window <= state.sealed.window
                && state.sealed.runs.iter().any(|run| run.span.is_expired(now))
        };
        if !is_due() {
            return Ok(());
        }
        let mut folder = self.folder();
        if folder.is_closed || !is_due() {
            return Ok(());
        }
        let mut next = self.state().sealed.clone();
        next.runs.retain(|run| !run.span.is_expired(now));
        self.commit(&mut folder, next, None)
    }

    /// Keeps filters of at most `bytes_max` in memory, those of the latest runs first.
    pub fn fit_filters(&self, bytes_max: u64) -> Result<(), StorageError> {
        let files: Vec<_> = self.state().sealed.runs.iter().rev().map(|run| Arc::clone(&run.file)).collect();
        let (mut bytes, mut outcome) = (0, Ok(()));
        for file in files {
            if bytes + file.layout.filter_bytes() > bytes_max {
                file.set_filter(None);
            } else {
                bytes += file.layout.filter_bytes();
                outcome = outcome.and(file.load_filter(&self.budget));
            }
        }
        outcome
    }

    /// Whether the manifest tells all that the index knows.
    pub(super) fn is_sealed(&self) -> bool {
        let state = self.state();
        !state.is_unrecorded
            && (state.end, state.window) == (state.sealed.sealed_end, state.sealed.window)
            && state.transactions == state.sealed.transactions
    }

    /// Runs without a manifest are taken for damage, so a new index writes its manifest first.
    pub(super) fn before_first_run(&self, folder: &mut Folder<D>) -> Result<(), StorageError> {
        if folder.has_manifest {
            return Ok(());
        }
        let sealed = self.state().sealed.clone();
        folder.write_manifest(&sealed)
    }

    /// Before an append: seals if the manifest is behind, or memory is used up.
    pub(super) fn make_room(&self, now: Timestamp) -> Result<(), StorageError> {
        self.seal_if(now, |state| state.is_unrecorded || self.is_tail_full(state))
    }

    /// In a replay: seals if memory is used up.
    pub(super) fn free_memory(&self, now: Timestamp) -> Result<(), StorageError> {
        self.seal_if(now, |state| self.is_tail_full(state))
    }

    fn is_tail_full(&self, state: &State<D>) -> bool {
        let keys = state.tail.len();
        keys >= TAIL_KEYS_MAX || (keys > 0 && self.budget.is_out_of_memory())
    }

    fn seal_if(&self, now: Timestamp, condition: impl Fn(&State<D>) -> bool) -> Result<(), StorageError> {
        let is_needed = || condition(&self.state());
        if !is_needed() {
            return Ok(());
        }
        let mut folder = self.folder();
        // The seal that was waited for may have done it.
        if is_needed() { self.seal_in(&mut folder, now) } else { Ok(()) }
    }

    /// Before the records below `end` leave the log.
    pub(super) fn seal_below(&self, end: Offset) -> Result<(), StorageError> {
        let is_needed = || {
            let state = self.state();
            state.is_unrecorded || state.sealed.sealed_end < end
        };
        if is_needed() { self.seal_in(&mut self.folder(), TIMELESS) } else { Ok(()) }
    }

    pub(super) fn seal_in(&self, folder: &mut Folder<D>, now: Timestamp) -> Result<(), StorageError> {
        folder.check_open()?;
        let mut state = self.state();
        // A tail that was sealed for its size is followed by one as large.
        let keys = state.tail.len();
        let expected = if keys >= DUE_KEYS { keys.min(4 * DUE_KEYS) * 5 / 4 } else { 0 };
        let frozen = Arc::new(std::mem::replace(&mut state.tail, Tail::expecting(&self.budget, expected)));
        state.frozen = Some(Arc::clone(&frozen));
        let (mut next, unsealed) = (state.sealed.clone(), state.unsealed.take());
        let tail_window = next.window.max(state.window);
        (next.sealed_end, next.window, next.transactions) =
            (state.end, state.window, state.transactions.clone());
        drop(state);

        for run in &mut next.runs {
            run.span.window = run.span.window.max(next.window);
        }
        let sealed = self.write_tail(folder, &frozen, &next, tail_window, now).and_then(|run| {
            let added = run.as_ref().map(|run| run.file.id);
            next.runs.extend(run);
            self.commit(folder, next, added)
        });
        if sealed.is_err() {
            let mut state = self.state();
            let mut tail = Tail::new(&self.budget);
            tail.extend(frozen.entries().chain(state.tail.entries()).copied());
            (state.tail, state.frozen, state.unsealed) = (tail, None, unsealed.or(state.unsealed));
        }
        sealed
    }

    fn write_tail(
        &self,
        folder: &mut Folder<D>,
        tail: &Tail,
        next: &OpenManifest<D>,
        window: Millis,
        now: Timestamp,
    ) -> Result<Option<OpenRun<D>>, StorageError> {
        if tail.entries().all(|entry| entry.is_expired(window, now)) {
            return Ok(None);
        }
        self.before_first_run(folder)?;
        let entries_max = tail.len() as u64;
        let mut writer =
            RunWriter::new(folder.create_draft()?, entries_max, next.sealed_end, window, &self.budget);
        let is_live = |entry: &Entry| !entry.is_expired(window, now) && !next.transactions.is_aborted(entry);
        tail.for_each_sorted(|entry| if is_live(&entry) { writer.push(entry) } else { Ok(()) })?;
        let Some(written) = writer.finish()? else { return Ok(None) };
        let run = folder.adopt(written, &self.budget)?;
        run.file.load_filter(&self.budget).inspect_err(|_| folder.remove_run(run.file.id))?;
        Ok(Some(run))
    }

    /// Writes a manifest and puts it in force. `added` is the run that no manifest has listed before.
    pub(super) fn commit(
        &self,
        folder: &mut Folder<D>,
        mut next: OpenManifest<D>,
        added: Option<u64>,
    ) -> Result<(), StorageError> {
        let mut aborted = std::mem::take(&mut next.transactions.aborted);
        aborted.retain(|(_, first_offset), marker| next.may_hold(*first_offset, *marker));
        next.transactions.aborted = aborted;
        if let Err(error) = folder.write_manifest(&next) {
            // After any other error the new manifest may be the one that a start finds.
            if let Some(id) = added.filter(|_| error.is_disk_full()) {
                folder.remove_run(id);
            }
            return Err(error);
        }
        let mut state = self.state();
        state.transactions.aborted.retain(|(_, first_offset), marker| next.may_hold(*first_offset, *marker));
        // Only a seal records the open transactions and the end of the index.
        state.is_unrecorded &= state.frozen.is_none();
        state.holds_records_back &= state.frozen.is_none();
        let replaced = (std::mem::replace(&mut state.sealed, next), state.frozen.take());
        drop(state);
        // Closing the last descriptor of a large file that was removed takes long: not under the lock.
        drop(replaced);
        Ok(())
    }
}
