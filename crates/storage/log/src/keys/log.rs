//! How a log keeps its index in step.

use std::sync::Arc;

use semel_env::Disk;
use semel_model::{LeaderEpoch, Millis, Offset, Timestamp, causes::one_line};
use semel_record::{
    Batch, BatchHeader, Batches, ControlRecord, DecodeLimits, Outcome,
    idempotency::{KeyedRecord, keyed_records},
};

use super::{
    KeyBudget, KeyImport, KeyIndex,
    folder::{Folder, changed},
    format::Layout,
    lifecycle::unless_full,
    manifest::{Listed, Manifest, OpenRun, Run, Span},
    seal::TIMELESS,
};
use crate::{
    error::{Doing as _, ReadError, StorageError},
    partition::PartitionLog,
};

/// So much of the log is read at once in a replay.
const REPLAY_BYTES: u32 = 1 << 20;
/// A broker may hear that keys are on after producers have. A new index finds what it has missed in so many of its log's last bytes.
const LATE_START_BYTES: u32 = 16 << 20;
/// Indexes that begin together share so many: their broker applies no other metadata meanwhile.
const LATE_START_BYTES_IN_ALL: u32 = 128 << 20;
/// For the manifest that stands while an index is removed. An index that is opened from it gets its topic's.
const ANY_WINDOW: Millis = Millis(86_400_000);

/// How a log begins an index, if it has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyStart {
    /// Whether its replica leads. If not, the index [is missing](KeyIndex::is_missing_keys) the leader's keys.
    pub leads: bool,
    /// How many indexes its broker begins in this step. The more they are, the less each reads of its log.
    pub indexes: usize,
}

/// A log's index.
#[derive(Debug)]
pub(crate) enum Keys<D: Disk> {
    Off,
    /// Its files were found when the log was opened.
    Found,
    Open(Arc<KeyIndex<D>>),
}

impl<D: Disk> PartitionLog<D> {
    /// Its index of idempotency keys, if it [keeps](Self::keep_keys) one.
    #[must_use]
    pub const fn keys(&self) -> Option<&Arc<KeyIndex<D>>> {
        match &self.keys {
            Keys::Open(keys) => Some(keys),
            Keys::Off | Keys::Found => None,
        }
    }

    /// Whether it has files of an index, open or not. If so it must be told to [keep](Self::keep_keys) or [drop](Self::drop_keys) its
    /// keys before it is changed.
    #[must_use]
    pub const fn has_keys(&self) -> bool {
        !matches!(self.keys, Keys::Off)
    }

    /// Keeps the idempotency keys of its records for `window`: opens its index, begins one, or changes the window. A longer window
    /// holds for the keys that are there too, a shorter one only for new keys. `None`: as before.
    ///
    /// A new index has the keys of the log's latest records. After an error the log refuses everything.
    pub fn keep_keys(
        &mut self,
        window: Option<Millis>,
        start: KeyStart,
        budget: &Arc<KeyBudget>,
        now: Timestamp,
    ) -> Result<(), ReadError> {
        let mut keep = || {
            if self.keys().is_none() {
                self.open_keys(window, start, budget, now)?;
            }
            let changed = self.keys().zip(window).map(|(keys, window)| keys.set_window(window));
            Ok(changed.unwrap_or(Ok(()))?)
        };
        keep().inspect_err(|_| self.failed = true)
    }

    /// Forgets all idempotency keys and keeps no more. After an error the log refuses everything.
    pub fn drop_keys(&mut self) -> Result<(), StorageError> {
        self.close_keys();
        let end = self.log_end_offset();
        let empty = Manifest { is_missing: end > Offset::ZERO, ..Manifest::empty(end, ANY_WINDOW) };
        let removed = match std::mem::replace(&mut self.keys, Keys::Off) {
            Keys::Off => Ok(()),
            Keys::Found => self.key_folder(TIMELESS).and_then(|mut folder| folder.remove_all(&empty)),
            Keys::Open(keys) => keys.folder().remove_all(&empty),
        };
        removed.inspect_err(|_| self.failed = true)
    }

    /// Ends all work on the files of its index, for an owner who is about to rename or reopen the directory.
    pub fn close_keys(&mut self) {
        self.keys().inspect(|keys| keys.set_closed(true));
    }

    /// Replaces its index by the complete copy from the leader of `leader_epoch`.
    ///
    /// Errors: the copy is not complete, or not begun by this index; the disk's.
    pub fn install_keys(
        &mut self,
        import: KeyImport<D>,
        leader_epoch: LeaderEpoch,
        now: Timestamp,
    ) -> Result<(), ReadError> {
        let keys = Arc::clone(self.keys().ok_or_else(|| changed(&self.dir))?);
        let removed_below = keys.removed_below();
        keys.install(import, leader_epoch)?;
        self.replay_keys(&keys, removed_below, now).inspect_err(|_| self.failed = true)
    }

    /// Builds damaged runs again from the log, if that still has their records; whether it did. Reads the log from the first of them on.
    /// After an error the log refuses everything.
    pub fn repair_keys(&mut self, now: Timestamp) -> Result<bool, ReadError> {
        let Some(keys) = self.keys().cloned() else { return Ok(false) };
        let removed_below = keys.removed_below();
        let can_repair = |run: &&OpenRun<D>| run.file.is_damaged() && run.span.start_offset >= removed_below;
        let first = keys.state().sealed.runs.iter().find(can_repair).map(|run| run.span.start_offset);
        let Some(from) = first else { return Ok(false) };
        let repair = || {
            keys.truncate(from)?;
            self.replay_keys(&keys, removed_below, now)
        };
        repair().map(|()| true).inspect_err(|_| self.failed = true)
    }

    /// The offset up to which records may be deleted, which is `wanted` unless their keys can't be sealed. Deleting the others may
    /// free the disk for that.
    #[must_use]
    pub fn deletable_end(&self, wanted: Offset) -> Offset {
        let Some(keys) = self.keys() else { return wanted };
        let Err(error) = keys.seal_below(wanted) else { return wanted };
        if !std::mem::replace(&mut keys.state().holds_records_back, true) {
            tracing::warn!(
                log = %self.dir.display(), error = one_line(&error),
                "cannot persist idempotency keys, so their records are not deleted"
            );
        }
        wanted.min(keys.sealed_end())
    }

    pub(crate) fn seal_keys_below(&self, end: Offset) -> Result<(), StorageError> {
        self.keys().map_or(Ok(()), |keys| keys.seal_below(end))
    }

    /// So that the next start replays nothing, if the disk has room for that.
    pub(crate) fn seal_keys_to_close(&self) -> Result<(), StorageError> {
        unless_full(self.seal_keys_below(self.log_end_offset()))
    }

    pub(crate) fn keys_before_append(&self, now: Timestamp) -> Result<(), StorageError> {
        self.keys().map_or(Ok(()), |keys| keys.make_room(now))
    }

    pub(crate) fn keys_before_removal(&self, end: Offset) -> Result<(), StorageError> {
        self.keys().map_or(Ok(()), |keys| keys.before_removal(end))
    }

    pub(crate) fn keys_after_truncation(&self) -> Result<(), StorageError> {
        self.keys().map_or(Ok(()), |keys| keys.truncate(self.log_end_offset()))
    }

    pub(crate) fn keys_after_start_over(&self) -> Result<(), StorageError> {
        self.keys().map_or(Ok(()), |keys| keys.start_over(self.log_start_offset))
    }

    pub(crate) fn keys_after_start_moved(&self) {
        self.keys().inspect(|keys| keys.state().log_start_offset = self.log_start_offset);
    }

    /// Takes note of a batch that was appended with this `header`. `records` are its keyed ones, if the caller knows them.
    #[inline]
    pub(crate) fn keys_after_append(
        &self,
        batch: &Batch,
        header: &BatchHeader,
        records: Option<&[KeyedRecord]>,
        now: Timestamp,
    ) {
        match (self.keys(), records) {
            (None, _) => {}
            (Some(keys), Some(records)) => keys.follow(header, records, None, now),
            (Some(keys), None) => self.index_batch(keys, batch, header, now),
        }
    }

    fn index_batch(&self, keys: &KeyIndex<D>, batch: &Batch, header: &BatchHeader, now: Timestamp) {
        if header.next_offset() <= keys.end() {
            return;
        }
        let limits = DecodeLimits { decompressed_bytes_max: self.config.decompressed_bytes_max };
        if header.attributes.is_control() {
            let aborts = match ControlRecord::of(batch, &limits) {
                Ok(Some(ControlRecord::EndTransaction(marker))) => Some(marker.outcome == Outcome::Abort),
                _ => None,
            };
            keys.follow(header, &[], aborts, now);
        } else {
            // A leader that checks keys refuses a batch that can't be decoded, so this one is from before.
            let records = batch.payload(&limits).and_then(|payload| keyed_records(&payload));
            keys.follow(header, &records.unwrap_or_default(), None, now);
        }
    }

    fn key_folder(&self, now: Timestamp) -> Result<Folder<D>, StorageError> {
        Folder::open(self.disk.clone(), self.dir.clone(), now)
    }

    fn open_keys(
        &mut self,
        window: Option<Millis>,
        start: KeyStart,
        budget: &Arc<KeyBudget>,
        now: Timestamp,
    ) -> Result<(), ReadError> {
        let mut folder = self.key_folder(now)?;
        let bytes = folder.read_manifest()?;
        // Keys are sealed before their records go, so a manifest that ends before them is an older copy. That matters if keys were sealed
        // since, or a marker is gone.
        let removed_below = self.log_start_offset.max(self.cleaned_to);
        let is_stale = |stored: &Manifest<Listed>| {
            !stored.is_missing
                && stored.sealed_end < removed_below
                && (folder.has_unlisted_run(stored) || !stored.transactions.open.is_empty())
        };
        let stored = bytes.as_deref().and_then(Manifest::parse).filter(|stored| !is_stale(stored));
        let (is_unrecorded, is_new) = (stored.is_none(), bytes.is_none() && !folder.has_runs());
        let manifest = match (stored, window) {
            (Some(stored), _) => stored,
            (None, None) => return Ok(()),
            (None, Some(window)) if is_new => self.first_manifest(window, start)?,
            (None, Some(window)) => self.damaged_manifest(folder.take_id(), window, now),
        };
        let keys = Arc::new(KeyIndex::open(folder, &manifest, is_unrecorded, budget)?);
        // A crash may have cost the log what was sealed already.
        keys.truncate(self.log_end_offset())?;
        self.keys = Keys::Open(Arc::clone(&keys));
        self.keys_after_start_moved();
        // Before the replay, which may seal and so drop what has expired under a shorter window.
        window.filter(|window| *window > manifest.window).map_or(Ok(()), |longer| keys.set_window(longer))?;
        self.replay_keys(&keys, self.log_start_offset, now)?;
        // A new index is written by its first seal or append: a start before that would begin it anew.
        if is_new { Ok(()) } else { Ok(unless_full(keys.make_room(now))?) }
    }

    fn first_manifest(&self, window: Millis, start: KeyStart) -> Result<Manifest<Listed>, ReadError> {
        let end = self.log_end_offset();
        let share = LATE_START_BYTES_IN_ALL / u32::try_from(start.indexes.max(1)).unwrap_or(u32::MAX);
        let recent = self.headers_before(end, share.min(LATE_START_BYTES))?;
        let from = recent.first().map_or(end, |header| header.base_offset).max(self.log_start_offset);
        Ok(Manifest { is_missing: !start.leads && end > Offset::ZERO, ..Manifest::empty(from, window) })
    }

    /// Stands in for a manifest that is gone or can't be read: one lost run, which may hold any key.
    fn damaged_manifest(&self, id: u64, window: Millis, now: Timestamp) -> Manifest<Listed> {
        let end_offset = self.log_end_offset();
        let span = Span {
            start_offset: Offset::ZERO,
            end_offset,
            resolved_to: end_offset,
            oldest: now,
            newest: now,
            window,
        };
        let file = Listed { id, layout: Layout::new(id, 0), is_damaged: true };
        let is_compacted = self.config.cleanup_policy.compact || self.cleaned_to > self.log_start_offset;
        Manifest {
            incomplete_below: if is_compacted { end_offset } else { Offset::ZERO },
            runs: if end_offset > Offset::ZERO { vec![Run { file, span }] } else { Vec::new() },
            ..Manifest::empty(end_offset, window)
        }
    }

    /// Brings the index from its end to the log's. The log tells all keys from `removed_below` on.
    fn replay_keys(
        &self,
        keys: &KeyIndex<D>,
        removed_below: Offset,
        now: Timestamp,
    ) -> Result<(), ReadError> {
        let end = self.log_end_offset();
        if keys.end() < removed_below.min(end) {
            keys.set_missing(true)?;
        }
        let mut next = keys.end().max(self.log_start_offset);
        while next < end {
            next = match self.read(next, REPLAY_BYTES, end, true) {
                Ok(slice) if slice.is_empty() => break,
                Ok(slice) => {
                    let batches = Batches::new(slice.read().doing("read a segment in", &self.dir)?);
                    // A damaged record is never served, so its key is free.
                    for batch in batches.map_while(Result::ok).filter(|batch| batch.verify_crc().is_ok()) {
                        self.settle_gap(keys, batch.header.base_offset)?;
                        unless_full(keys.free_memory(now))?;
                        self.index_batch(keys, &batch, &batch.header, now);
                    }
                    slice.next_offset
                }
                Err(ReadError::Corrupt { to, .. }) if to > next => to,
                Err(error) => return Err(error),
            };
        }
        self.settle_gap(keys, end)?;
        let mut state = keys.state();
        state.end = state.end.max(end);
        Ok(())
    }

    /// Ends the transactions whose markers may be among the offsets that a replay passes over, from the index's end up to `to`. Else
    /// their producers' next markers would decide on their keys.
    ///
    /// One that the log does not list as aborted counts as committed. If it is still open, the replica
    /// [says so](KeyIndex::reopen_transactions) after the replay.
    fn settle_gap(&self, keys: &KeyIndex<D>, to: Offset) -> Result<(), ReadError> {
        let from = keys.end().max(self.log_start_offset);
        if from >= to || keys.state().transactions.open.is_empty() {
            return Ok(());
        }
        let aborted = self.aborted_transactions(from, to, usize::MAX)?;
        let transactions = &mut keys.state().transactions;
        for (producer_id, first_offset) in transactions.open.clone() {
            let own =
                aborted.iter().find(|one| one.producer_id == producer_id && one.first_offset <= first_offset);
            match own.map(|one| one.last_offset) {
                Some(marker) if marker >= to => {}
                Some(marker) => transactions.end(producer_id, marker, true),
                None => transactions.end(producer_id, to, false),
            }
        }
        Ok(())
    }
}
