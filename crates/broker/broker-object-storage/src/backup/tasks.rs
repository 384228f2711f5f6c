//! Starts and ends a broker's backup tasks as its duty changes.

use std::sync::Arc;

use semel_model::Timestamp;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use crate::backup::{
    age,
    backups::{Backups, Duty, Progress, TICK},
    sweeper, taker,
};

impl Backups {
    /// Follows the metadata until `stop`.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut applied = self.membership.metadata.follow();
        let dir = self.partitions.directories().first().map(|directory| directory.dir.path().to_owned());
        let read_from = dir.clone();
        let mut stored = spawn_blocking(move || age::stored(&read_from?)).await.unwrap_or_default();
        while !stop.is_cancelled() {
            let (duty, end, mut tasks) = (self.duty(), stop.child_token(), Vec::new());
            let began = (duty == Duty::CutAndSweep).then(|| self.clock.monotonic_stamp());
            let estimate =
                stored.or(*self.uploaded_at.lock()).map_or(0, |time| self.clock.now().since(time).0.max(0));
            let cut_stamp = began.map(|began| Timestamp(began.0.saturating_sub(estimate)));
            *self.progress.lock() = Progress { cut_stamp, began, ..Progress::default() };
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
                let time = self.time_to_store(stored);
                if let Some(dir) = dir.clone().filter(|_| time != stored) {
                    let earlier = std::mem::replace(&mut stored, time);
                    spawn_blocking(move || age::store(&dir, earlier, time));
                }
                if let Ok(mut held) = self.held.try_lock() {
                    held.expire(self.clock.monotonic());
                }
                stop.run_until_cancelled(tokio::time::timeout(TICK, applied.changed())).await;
            }
            drop(guard);
            futures::future::join_all(tasks).await;
        }
    }

    fn time_to_store(&self, stored: Option<Timestamp>) -> Option<Timestamp> {
        if self.interval().is_zero() {
            *self.uploaded_at.lock() = None;
            return None;
        }
        match self.overdue_age() {
            Some(age) => {
                stored.or(Some(Timestamp(self.clock.now().0.saturating_sub(age.as_millis() as i64))))
            }
            None if self.progress.lock().cut_time.is_some() => None,
            None => stored.filter(|time| Some(*time) > *self.uploaded_at.lock()),
        }
    }
}
