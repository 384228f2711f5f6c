//! What housekeeping and the gauges do with each partition at intervals.

use std::time::Duration;

use semel_model::{Millis, Timestamp};

use super::{Partition, State};
use crate::directory::Call;

/// The periodic work on one partition.
pub(crate) struct Upkeep<'a>(pub(crate) &'a Partition);

impl Upkeep<'_> {
    /// Whether something is not synced yet and was first seen so at least `span` ago.
    pub(crate) fn unflushed_since(&self, now: Timestamp, span: Millis) -> bool {
        let mut state = self.0.lock_untimed();
        if !state.store.log.needs_flush() {
            state.unflushed_from = None;
            return false;
        }
        let from = *state.unflushed_from.get_or_insert(now);
        now.since(from) >= span
    }

    /// Whether too few replicas are in sync for acks=all.
    pub(crate) fn refuses_all(&self) -> bool {
        self.0.lock().store.replica.check_in_sync().is_err()
    }

    /// Gives back what it no longer needs of the reserves; `is_full` is about the table of producers. Returns the number of its producers.
    pub(crate) fn recount(&self, is_full: bool) -> usize {
        let State { store, reserved, retired, .. } = &mut *self.0.lock_untimed();
        if *retired { 0 } else { reserved.recount(store, is_full) }
    }

    /// To be called every few seconds, on a thread that may wait for the disk.
    pub(crate) fn age_appends(&self, now: Duration) {
        let State { recent, store, moved_keys, retired, .. } = &mut *self.0.lock_untimed();
        moved_keys.fenced.age(now);
        recent.age(store.log.log_end_offset(), now);
        store.log.trim_tail();
        if !*retired && recent.start < store.log.log_end_offset() && store.log.rescue_unlinked() {
            self.0.directory().attention.call(Call::Heal);
        }
    }

    /// Of its active segment.
    pub(crate) fn index_memory_bytes(&self) -> usize {
        self.0.lock_untimed().store.log.index_memory_bytes()
    }
}
