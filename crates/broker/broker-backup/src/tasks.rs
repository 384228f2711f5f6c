//! Starts and ends a broker's backup tasks as its duty changes.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::{
    backups::{Backups, Duty, Progress, TICK},
    sweeper, taker,
};

impl Backups {
    /// Follows the metadata until `stop`.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut applied = self.membership.metadata.follow();
        while !stop.is_cancelled() {
            let (duty, end, mut tasks) = (self.duty(), stop.child_token(), Vec::new());
            let cut_stamp = (duty == Duty::CutAndSweep).then(|| self.clock.monotonic_stamp());
            *self.progress.lock() = Progress { cut_stamp, ..Progress::default() };
            if duty == Duty::CutAndSweep {
                tasks.push(self.spawn("backup cuts", &end, async |backups| taker::run(backups).await));
            }
            if duty != Duty::None {
                tasks.push(
                    self.spawn("backup sweep", &end, async move |backups| sweeper::run(backups, duty).await),
                );
            }
            let guard = end.drop_guard();
            while !stop.is_cancelled() && self.duty() == duty {
                self.report();
                if let Ok(mut held) = self.held.try_lock() {
                    held.expire(self.clock.monotonic());
                }
                stop.run_until_cancelled(tokio::time::timeout(TICK, applied.changed())).await;
            }
            drop(guard);
            futures::future::join_all(tasks).await;
        }
    }
}
