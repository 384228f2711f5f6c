//! The logs that have failed on this broker, until the controller knows.

use parking_lot::Mutex;
use semel_model::TopicPartition;
use semel_partition::FailedLogs;
use tokio::sync::Notify;

/// Which logs failed while this broker lived.
#[derive(Default)]
pub struct GivenUp {
    /// Those that the controller has yet to hear of, or to act on.
    pub failed: Mutex<FailedLogs>,
    changed: Notify,
}

impl GivenUp {
    /// A log has failed and may be opened again.
    pub(crate) fn log_failed(&self, id: TopicPartition) {
        self.failed.lock().insert(id);
        self.changed.notify_one();
    }

    /// Something can't be served, or can again.
    pub(crate) fn look(&self) {
        self.changed.notify_one();
    }

    /// Ends when a replica may have gone offline or come back.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }
}
