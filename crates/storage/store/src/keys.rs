//! The log's index of idempotency keys, as far as it depends on the replica: its role, its leadership and its open transactions.

use std::sync::Arc;

use semel_env::Disk;
use semel_log::{
    ReadError, StorageError,
    keys::{KeyBudget, KeyImport, KeyIndex, KeyStart, Original},
};
use semel_model::{Millis, Offset, Timestamp};
use semel_partition::{RoleKind, fetcher::KeysEnd};
use semel_record::idempotency::KeyedRecord;

use crate::Store;

impl<D: Disk> Store<D> {
    /// Keeps idempotency keys for `window`: after each opening of a topic that checks them, and when its settings change. `now` is the
    /// wall clock's time. The broker begins so many `indexes` in this step. After an error the log refuses everything.
    pub fn keep_keys(
        &mut self,
        indexes: usize,
        window: Millis,
        budget: &Arc<KeyBudget>,
        now: Timestamp,
    ) -> Result<(), ReadError> {
        self.open_keys(indexes, Some(window), budget, now)
    }

    /// Goes on keeping the keys that the log has, if any: for a replica whose settings may be out of date.
    pub fn resume_keys(&mut self, budget: &Arc<KeyBudget>, now: Timestamp) -> Result<(), ReadError> {
        if self.log.has_keys() { self.open_keys(1, None, budget, now) } else { Ok(()) }
    }

    /// Forgets all idempotency keys, and keeps no more. After an error the log refuses everything.
    pub fn drop_keys(&mut self) -> Result<(), StorageError> {
        self.log.drop_keys()
    }

    /// The originals of those `records` whose keys are known, in their order; none if the log keeps no keys.
    ///
    /// Errors: the disk's, or the index is damaged where one of the keys could be.
    pub fn find_keys(&self, records: &[KeyedRecord], now: Timestamp) -> Result<Vec<Original>, StorageError> {
        self.align_keys()?;
        self.log.keys().map_or(Ok(Vec::new()), |keys| keys.find(records, now))
    }

    /// What a follower tells its leader of its keys.
    #[must_use]
    pub fn keys_end(&self) -> KeysEnd {
        match self.log.keys() {
            None => KeysEnd::Off,
            Some(keys) if keys.is_missing_keys() || keys.is_damaged() => KeysEnd::Missing,
            Some(keys) if self.is_import_current(keys) => KeysEnd::At(keys.end()),
            Some(_) => KeysEnd::At(self.log.log_end_offset()),
        }
    }

    /// A follower replaces its keys by the complete copy from its leader. Durable when it returns.
    pub fn install_keys(&mut self, import: KeyImport<D>, now: Timestamp) -> Result<(), ReadError> {
        self.log.install_keys(import, self.replica.leader_epoch(), now)?;
        Ok(self.reopen_key_transactions().inspect_err(|_| self.log.mark_failed())?)
    }

    /// Builds damaged keys again from the log, if that still has their records; whether it did.
    pub fn repair_keys(&mut self, now: Timestamp) -> Result<bool, ReadError> {
        let is_repaired = self.log.repair_keys(now)?;
        self.reopen_key_transactions()?;
        Ok(is_repaired)
    }

    /// Drops the keys beyond the log's end that an earlier leader has sent: this one may have other records there. A leader has nobody
    /// to ask for keys that it misses.
    #[inline]
    pub(crate) fn align_keys(&self) -> Result<(), StorageError> {
        let Some(keys) = self.log.keys() else { return Ok(()) };
        if keys.end() > self.log.log_end_offset() && !self.is_import_current(keys) {
            keys.truncate(self.log.log_end_offset())?;
            self.reopen_key_transactions()?;
        }
        if self.replica.role() == RoleKind::Leader { keys.take_for_complete() } else { Ok(()) }
    }

    /// Whether the index has its present leader's keys up to `offset`, whatever the log has.
    pub(crate) fn has_imported_keys(&self, offset: Offset) -> bool {
        self.log.keys().is_some_and(|keys| self.is_import_current(keys) && keys.end() >= offset)
    }

    /// After a truncation or a replay, in which the index may have taken an open transaction for committed.
    pub(crate) fn reopen_key_transactions(&self) -> Result<(), StorageError> {
        let Some(keys) = self.log.keys().filter(|keys| keys.end() == self.log.log_end_offset()) else {
            return Ok(());
        };
        let producers = self.replica.active_producers();
        let open = producers.filter_map(|row| Some((row.producer_id, row.current_txn_first_offset?)));
        keys.reopen_transactions(&open.collect::<Vec<_>>())
    }

    fn is_import_current(&self, keys: &KeyIndex<D>) -> bool {
        self.replica.role() == RoleKind::Follower && keys.imported_in() == self.replica.leader_epoch()
    }

    fn open_keys(
        &mut self,
        indexes: usize,
        window: Option<Millis>,
        budget: &Arc<KeyBudget>,
        now: Timestamp,
    ) -> Result<(), ReadError> {
        let was_open = self.log.keys().is_some();
        let start = KeyStart { leads: self.replica.role() == RoleKind::Leader, indexes };
        self.log.keep_keys(window, start, budget, now)?;
        if !was_open {
            self.reopen_key_transactions().inspect_err(|_| self.log.mark_failed())?;
        }
        Ok(())
    }
}
