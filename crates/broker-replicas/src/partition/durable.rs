//! Making appends durable: by a sync of the segments, or by the directory's journal.

use semel_partition::RoleKind;
use std::sync::Arc;

use parking_lot::MutexGuard;
use semel_env::RealDisk;
use semel_log::{Journal, JournalTicket, PartitionName, StorageError};
use semel_model::{Millis, Offset, Timestamp};
use semel_store::Commit;

use super::{Partition, State};
use crate::{
    directory::Call,
    flusher::{Flush, Turns},
};

impl Partition {
    /// Syncs what was appended and lets the high watermark follow; appends go on meanwhile.
    ///
    /// Errors: as [`semel_store::Store::synced`].
    pub(crate) fn flush(&self) -> Result<(), StorageError> {
        let _flushing = self.flushing.lock();
        let Some(ticket) = self.lock_untimed().store.flush_ticket() else { return Ok(()) };
        let directory = self.directory.load_full();
        let synced = directory.health.timed(|| directory.reserve().cover_with_half(|| ticket.sync()));
        let mut state = self.lock_untimed();
        let moved = state
            .store
            .synced(&directory.dir, &ticket, synced)
            .inspect_err(|_| directory.attention.call(Call::Heal))?;
        state.unflushed_from = None;
        self.became_durable(state, moved);
        Ok(())
    }

    fn became_durable(&self, state: MutexGuard<'_, State>, high_watermark: Option<Offset>) {
        self.note_if_broken(&state.store);
        let leads = state.store.replica.role() == RoleKind::Leader;
        drop(state);
        if let Some(high_watermark) = high_watermark {
            self.waiters.moved(high_watermark);
        }
        // A follower tells its leader what is safe here; a leader's followers hear only of the high watermark.
        if !leads {
            self.subscribers.tell();
        } else if high_watermark.is_some() {
            self.subscribers.tell_high_watermark();
        }
    }

    /// Whether something is not synced yet and was first seen so at least `span` ago.
    pub(crate) fn unflushed_since(&self, now: Timestamp, span: Millis) -> bool {
        let mut state = self.lock_untimed();
        if !state.store.log.needs_flush() {
            state.unflushed_from = None;
            return false;
        }
        let from = *state.unflushed_from.get_or_insert(now);
        now.since(from) >= span
    }
}

impl Flush for Partition {
    fn turns(&self) -> &Turns {
        &self.turns
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.flush()
    }

    fn release_journal(&self) -> Result<(), StorageError> {
        self.flush()?;
        // Keeps it from being retired, after which its name may be another log's.
        let _flushing = self.flushing.lock();
        if self.tend(|_, log| log.has_failed()) != Some(true) {
            return Ok(());
        }
        let name = PartitionName { topic: self.topic.clone(), partition: self.id.partition };
        self.directory.load_full().dir.journal().forget(&name)
    }

    fn commit(&self, journal: &Arc<Journal<RealDisk>>) -> Commit<RealDisk> {
        self.lock_untimed().store.commit(journal)
    }

    fn journaled(&self, ticket: &JournalTicket<RealDisk>) -> bool {
        let mut state = self.lock_untimed();
        state.store.journaled(ticket).map(|moved| self.became_durable(state, moved)).is_ok()
    }

    fn trouble(&self, error: &StorageError) {
        self.directory().trouble(error);
    }
}
