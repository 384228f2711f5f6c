//! A replica's latest failure to append, read or copy, for the health check. An operation that succeeds pays nothing for it.

use std::time::Duration;

use semel_kafka_wire::ErrorCode;
use semel_log::{Reach, StorageError};
use semel_model::{Offset, causes::one_line};

use super::Partition;
use crate::failure::Failure;

/// A failure is over when it has not happened again for this long.
const REMEMBERED: Duration = Duration::from_secs(5);

/// Failures in a row, between which the log did not grow. Times are on the monotonic clock.
pub(super) struct FailureRun {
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

impl Partition {
    /// Notes that this follower could not copy from its leader.
    #[doc(hidden)]
    pub fn note_fetch_failure(&self, reason: String) {
        self.note_failure(Some(self.watermarks().log_end_offset), reason);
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
        let (now, mut run) = (self.clock.monotonic(), self.failures.lock());
        let first_at =
            run.take().filter(|run| run.is_current(now, log_end_offset)).map_or(now, |run| run.first_at);
        *run = Some(FailureRun { first_at, last_at: now, log_end_offset, reason });
    }

    /// The reason of a recent failure that no append has followed, and the time from the first such failure to the last.
    #[doc(hidden)]
    pub fn recent_failure(&self, log_end_offset: Offset) -> Option<(String, Duration)> {
        let run = self.failures.lock();
        let run = run.as_ref().filter(|run| run.is_current(self.clock.monotonic(), Some(log_end_offset)))?;
        Some((run.reason.clone(), run.last_at.saturating_sub(run.first_at)))
    }
}
