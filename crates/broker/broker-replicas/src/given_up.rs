//! The logs that have failed on this broker, until the controller knows.

use parking_lot::Mutex;
use semel_model::TopicPartition;
use semel_partition::{FailedLogs, LogReporter};
use tokio::sync::Notify;

/// Which logs failed while this broker lived.
#[derive(Default)]
pub struct GivenUp {
    /// Those that the controller has yet to hear of, or to act on.
    pub failed: Mutex<FailedLogs>,
    changed: Notify,
    /// What the controller has to know to elect a leader.
    pub reports: std::sync::Arc<LogReports>,
    /// Wakes the scrubber.
    pub(crate) scrubber: std::sync::Arc<crate::directory::Attention>,
}

/// This broker's logs of partitions without a leader, and its refusals to truncate.
#[derive(Default)]
pub struct LogReports {
    /// What there is to report.
    pub reporter: Mutex<LogReporter>,
    /// Notified when that changes without a change of the metadata.
    pub changed: Notify,
}

impl GivenUp {
    /// A log has failed and may be opened again.
    pub(crate) fn log_failed(&self, id: TopicPartition) {
        self.failed.lock().insert(id);
        self.changed.notify_one();
    }

    /// Something can't be served, or can again.
    pub fn look(&self) {
        self.changed.notify_one();
    }

    /// Ends when a replica may have gone offline or come back.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }
}
