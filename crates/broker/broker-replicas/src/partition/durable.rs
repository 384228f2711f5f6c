//! Making appends durable: by a sync of the segments, or by the directory's journal.

use semel_partition::RoleKind;
use std::sync::Arc;

use parking_lot::MutexGuard;
use semel_env::RealDisk;
use semel_log::{FlushTicket, Journal, JournalTicket, StorageError};
use semel_model::Offset;
use semel_store::Commit;

use super::{Partition, ReplicaFaults, State};
use crate::{directory::Call, flusher::Flush};

impl Partition {
    fn on_disk<T>(&self, operation: impl FnOnce() -> T) -> T {
        let directory = self.directory.load_full();
        directory.health.timed(|| directory.reserve().cover_with_half(operation))
    }

    fn synced(
        &self,
        ticket: &FlushTicket<RealDisk>,
        outcome: Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let (mut state, directory) = (self.lock_untimed(), self.directory());
        let moved = state
            .store
            .synced(&directory.dir, ticket, outcome)
            .inspect_err(|_| directory.attention.call(Call::Heal))?;
        state.unflushed_from = None;
        self.became_durable(state, moved);
        Ok(())
    }

    fn became_durable(&self, state: MutexGuard<'_, State>, high_watermark: Option<Offset>) {
        ReplicaFaults(self).note_if_broken(&state.store);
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
}

impl Flush for Partition {
    /// Lets the high watermark follow; appends go on meanwhile. Errors: as [`semel_store::Store::synced`].
    fn sync(&self) -> Result<bool, StorageError> {
        let _flushing = self.flushing.lock();
        let Some(ticket) = self.lock_untimed().store.flush_ticket() else { return Ok(false) };
        self.synced(&ticket, self.on_disk(|| ticket.sync())).map(|()| true)
    }

    fn write_back(&self, step_bytes: Option<u64>, goes_on: &dyn Fn() -> bool) {
        let (directory, Some(ticket)) =
            (self.directory.load_full(), self.lock_untimed().store.flush_ticket())
        else {
            return;
        };
        for step in ticket.write_back_steps(step_bytes).take_while(|_| goes_on()) {
            // For one step at a time, because appends may be waiting for a sync.
            let _flushing = self.flushing.lock();
            if self.tend(|_, log| log.has_failed()) != Some(false)
                || !Arc::ptr_eq(&directory, &self.directory())
            {
                return;
            }
            if let Err(error) = self.on_disk(step).or_else(|error| self.synced(&ticket, Err(error))) {
                return tracing::debug!(%error, "write-back failed");
            }
        }
    }

    fn release_journal(&self) -> Result<bool, StorageError> {
        let was_synced = self.sync()?;
        // Keeps it from being retired, after which its name may be another log's.
        let _flushing = self.flushing.lock();
        if self.tend(|_, log| log.has_failed()) != Some(true) {
            return Ok(was_synced);
        }
        self.directory.load_full().dir.journal().forget(&self.log_name()).map(|()| was_synced)
    }

    fn commit(&self, journal: &Arc<Journal<RealDisk>>) -> Commit<RealDisk> {
        self.prefetch();
        self.lock_untimed().store.commit(journal)
    }

    fn journaled(&self, ticket: &JournalTicket<RealDisk>) -> bool {
        self.prefetch();
        let mut state = self.lock_untimed();
        state.store.journaled(ticket).map(|moved| self.became_durable(state, moved)).is_ok()
    }

    fn trouble(&self, error: &StorageError) {
        self.directory().trouble(error);
    }

    fn journal_has_grown(&self) {
        self.directory().upkeep.call(Call::TendJournal);
    }
}
