//! A replica's failures to append, read or copy. An operation that succeeds pays nothing for it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use semel_kafka_wire::ErrorCode;
use semel_log::{Reach, ReadError, StorageError};
use semel_model::{Offset, causes::one_line};
use semel_partition::acks::WaitError;
use semel_store::{FollowError, Health, read::FetchError, read_error_code};

use super::{DiskStore, Partition};
use crate::{directory::Call, failure::Failure};

/// A failure is over when it has not happened again for this long.
const REMEMBERED: Duration = Duration::from_secs(5);

/// What is known of a replica's faults without its lock.
#[derive(Default)]
pub(super) struct FaultState {
    run: parking_lot::Mutex<Option<FailureRun>>,
    /// Whether housekeeping was called for damage in this log.
    is_damage_told: AtomicBool,
    /// Whether the replica is offline for a broken invariant.
    pub(super) is_broken: AtomicBool,
}

/// Failures in a row, between which the log did not grow. Times are on the monotonic clock.
struct FailureRun {
    first_at: Duration,
    last_at: Duration,
    /// `None` for a read, which may fail at one offset while the log grows.
    log_end_offset: Option<Offset>,
    reason: String,
}

impl FailureRun {
    fn is_current(&self, now: Duration, log_end_offset: Option<Offset>) -> bool {
        now.saturating_sub(self.last_at) < REMEMBERED
            && self.log_end_offset.is_none_or(|then| Some(then) == log_end_offset)
    }
}

/// Reports a replica's errors to its directory, to housekeeping and to the health check.
pub struct ReplicaFaults<'a>(pub &'a Partition);

impl ReplicaFaults<'_> {
    /// Notes that this follower could not copy from its leader.
    pub fn note_fetch_failure(&self, reason: String) {
        self.note_failure(Some(self.0.watermarks().log_end_offset), reason);
    }

    /// Notes an error of an append at `log_end_offset`, or of a read. A full or failed disk is its directory's to report.
    pub(super) fn note_storage_failure(&self, log_end_offset: Option<Offset>, error: &StorageError) {
        if matches!(error.reach(), Reach::Operation | Reach::Log) {
            self.note_failure(log_end_offset, one_line(error));
        }
    }

    /// A retry ends it, unless the log's files contradict each other.
    pub(super) fn changed_while_read(&self) -> Failure {
        let reason = "the log changed while it was read";
        self.note_failure(None, reason.to_owned());
        Failure::new(ErrorCode::KafkaStorageError, reason)
    }

    fn note_failure(&self, log_end_offset: Option<Offset>, reason: String) {
        let (now, mut run) = (self.0.clock.monotonic(), self.0.faults.run.lock());
        let first_at =
            run.take().filter(|run| run.is_current(now, log_end_offset)).map_or(now, |run| run.first_at);
        *run = Some(FailureRun { first_at, last_at: now, log_end_offset, reason });
    }

    /// The reason of a recent failure that no append has followed, and the time from the first such failure to the last.
    pub fn recent_failure(&self, log_end_offset: Offset) -> Option<(String, Duration)> {
        let run = self.0.faults.run.lock();
        let run =
            run.as_ref().filter(|run| run.is_current(self.0.clock.monotonic(), Some(log_end_offset)))?;
        Some((run.reason.clone(), run.last_at.saturating_sub(run.first_at)))
    }

    pub(super) fn follow_failed(&self, error: &FollowError) -> Failure {
        if let Some(cause) = error.storage() {
            self.0.directory().trouble(cause);
        }
        Failure::new(error.code(), one_line(error))
    }

    pub(super) fn fetch_failed(&self, store: &DiskStore, error: &FetchError) -> Failure {
        self.note_if_broken(store);
        let message =
            error.read_error().map_or_else(|| error.to_string(), |error| self.read_failed(error).message);
        Failure::new(error.code(), message)
    }

    pub(super) fn read_failed(&self, error: &ReadError) -> Failure {
        match error {
            ReadError::Storage(cause) => {
                self.note_storage_failure(None, cause);
                self.0.directory().trouble(cause);
            }
            ReadError::Corrupt { .. } => self.found_damage(),
            _ => {}
        }
        Failure::new(read_error_code(error), one_line(error))
    }

    /// After an operation that checks the invariants: if the store has gone offline, ends all waits and has the controllers told.
    pub(super) fn note_if_broken(&self, store: &DiskStore) {
        if store.replica.broken_invariant().is_some()
            && !self.0.faults.is_broken.swap(true, Ordering::Relaxed)
        {
            self.0.waiters.fail(WaitError::Storage);
            self.0.directory().attention.call(Call::Heal);
        }
    }

    /// See [`DiskStore::check_health`]; `None` if the partition is no longer this broker's.
    pub(crate) fn check_health(&self) -> Option<Health> {
        let health = self.0.with_store(|store| {
            let health = store.check_health(self.0.directory().dir.has_failed());
            self.note_if_broken(store);
            health
        })?;
        if health == Health::Offline {
            self.0.waiters.fail(WaitError::Storage);
        }
        Some(health)
    }

    /// Has housekeeping look at this replica now, and not at its next round.
    pub(crate) fn found_damage(&self) {
        if !self.0.faults.is_damage_told.swap(true, Ordering::Relaxed) {
            self.0.directory().attention.call(Call::Heal);
        }
    }
}
