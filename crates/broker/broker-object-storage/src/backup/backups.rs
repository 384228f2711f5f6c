//! One broker's part in backups: what its tasks share, and what it reports.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use semel_broker_replicas::{Partitions, membership::Membership};
use semel_bucket::backup::{CutName, audit::Damage, sweep::RetentionClock};
use semel_env::Clock;
use semel_metadata::config::broker::{
    SEMEL_BACKUP_INTERVAL_MS, SEMEL_BACKUP_MAX_BYTES_PER_SECOND, SEMEL_BACKUP_RETENTION_MS,
};
use semel_model::Timestamp;
use semel_runtime::{
    budget::{Budget, memory},
    critical,
    metrics::Registry,
};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::{
    backup::{held::HeldLogs, metrics::Metrics},
    bucket::{ObjectStorage, Throttle, Trouble},
};

pub(crate) const TICK: Duration = Duration::from_secs(1);
const UPLOAD_BYTES_MAX: usize = 64 << 20;
/// The newest cut is overdue after so many intervals and the grace period.
const OVERDUE_INTERVALS: u32 = 3;
const OVERDUE_GRACE: Duration = Duration::from_secs(10);

/// Backs up the cluster, together with the other brokers.
pub struct Backups {
    pub(crate) membership: Arc<Membership>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) storage: Arc<ObjectStorage>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Metrics,
    pub(crate) upload_bytes: Budget,
    pub(crate) throttle: Throttle,
    /// When this broker last finished its upload for a cut.
    pub(crate) uploaded_at: Mutex<Option<Timestamp>>,
    /// Calls queue here and not in the thread pool, as a disk may hang.
    pub(crate) held: Arc<tokio::sync::Mutex<HeldLogs>>,
    pub(crate) progress: Mutex<Progress>,
    pub(crate) retention_clock: Mutex<RetentionClock>,
}

/// What the tasks of the broker that takes cuts have found.
#[derive(Default)]
pub(crate) struct Progress {
    /// Of the newest complete cut.
    pub(crate) cut_time: Option<Timestamp>,
    /// The same by the monotonic clock. Until it is known, an estimate, or when this broker began to take cuts.
    pub(crate) cut_stamp: Option<Timestamp>,
    /// When this broker began to take cuts.
    pub(crate) began: Option<Timestamp>,
    pub(crate) cut_error: Option<String>,
    pub(crate) sweep_error: Option<String>,
    /// The newest cut in the sweep's last listing.
    pub(crate) listed: Option<CutName>,
    /// What the next cut has to upload again, with the number of the cut in which it was found.
    pub(crate) damage: Option<(u64, Damage)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Duty {
    None,
    /// Backups are off, and earlier cuts have yet to expire.
    Sweep,
    CutAndSweep,
}

impl Backups {
    /// No cut is taken before [`run`](Self::run).
    #[must_use]
    pub fn new(
        membership: Arc<Membership>,
        partitions: Arc<Partitions>,
        storage: Arc<ObjectStorage>,
        clock: Arc<dyn Clock>,
        registry: &Registry,
    ) -> Arc<Self> {
        Arc::new(Self {
            membership,
            partitions,
            storage,
            clock,
            metrics: Metrics::new(registry),
            upload_bytes: Budget::of_memory(memory::BACKUP_UPLOADS, UPLOAD_BYTES_MAX),
            throttle: Throttle::default(),
            uploaded_at: Mutex::default(),
            held: Arc::default(),
            progress: Mutex::default(),
            retention_clock: Mutex::default(),
        })
    }

    /// Runs a task on a thread of its own until `end`, so that it may read files and work through long lists.
    pub(crate) fn spawn<T: Send + 'static>(
        self: &Arc<Self>,
        name: &'static str,
        end: &CancellationToken,
        task: impl AsyncFnOnce(&Self) -> T + Send + 'static,
    ) -> JoinHandle<Option<T>> {
        let (backups, end, runtime) = (self.clone(), end.clone(), tokio::runtime::Handle::current());
        tokio::task::spawn_blocking(move || {
            runtime.block_on(end.run_until_cancelled(critical::task(name, Box::pin(task(&backups)))))
        })
    }

    pub(crate) fn duty(&self) -> Duty {
        match semel_object_storage::cut::taker(&self.membership.metadata.image()) == Some(self.membership.id)
        {
            true if !self.interval().is_zero() => Duty::CutAndSweep,
            true if self.storage.is_configured() => Duty::Sweep,
            _ => Duty::None,
        }
    }

    pub(crate) fn interval(&self) -> Duration {
        self.membership.settings.duration(SEMEL_BACKUP_INTERVAL_MS)
    }

    pub(crate) fn retention(&self) -> Duration {
        self.membership.settings.duration(SEMEL_BACKUP_RETENTION_MS)
    }

    /// The wall clock's time, or the controller's if that is much earlier.
    pub(crate) fn now(&self) -> Timestamp {
        let own = self.clock.now();
        self.membership.metadata.expiry_time(own).unwrap_or(own)
    }

    /// Waits until `period` has passed `since` a monotonic time. It may change with the settings meanwhile.
    pub(crate) async fn wait(&self, since: Duration, period: impl Fn() -> Duration) {
        while let Some(left) = period().checked_sub(self.clock.monotonic().saturating_sub(since)) {
            tokio::time::sleep(left.min(TICK)).await;
        }
    }

    /// The age of the newest cut, if it is overdue.
    pub(crate) fn overdue_age(&self) -> Option<Duration> {
        let age = self.since(self.progress.lock().cut_stamp);
        (age > self.overdue_after()).then_some(age)
    }

    fn overdue_after(&self) -> Duration {
        self.interval() * OVERDUE_INTERVALS + OVERDUE_GRACE
    }

    fn since(&self, stamp: Option<Timestamp>) -> Duration {
        let age = stamp.map_or(0, |stamp| self.clock.monotonic_stamp().0.saturating_sub(stamp.0));
        Duration::from_millis(age.try_into().unwrap_or(0))
    }

    /// Updates the gauges and the health cause.
    pub(crate) fn report(&self) {
        let (progress, interval) = (self.progress.lock(), self.interval());
        let age = self.since(progress.cut_stamp);
        // An estimate may be outdated, which the first round shows.
        let is_estimate = progress.cut_time.is_none() && progress.cut_error.is_none();
        let waited = if is_estimate { self.since(progress.began) } else { age };
        self.metrics.interval.set(interval.as_millis().div_ceil(1000) as i64);
        self.metrics.last_cut_age.set(age.as_secs().cast_signed());
        self.metrics.last_cut_timestamp.set(progress.cut_time.map_or(0, |time| time.0 / 1000));
        let overdue = (waited > self.overdue_after()).then(|| {
            let why = progress.cut_error.as_deref().unwrap_or(
                match self.membership.settings.value(SEMEL_BACKUP_MAX_BYTES_PER_SECOND) {
                    i64::MAX => "the upload is still in progress",
                    _ => "the upload is still in progress, within semel.backup.max.bytes.per.second",
                },
            );
            format!("no cut has been completed for more than {OVERDUE_INTERVALS} backup intervals: {why}")
        });
        let damaged = progress.damage.as_ref().and_then(|(number, damage)| {
            Some(format!("cut {number} cannot be restored: {}", damage.values().next()?))
        });
        self.storage.report(
            Trouble::Backup,
            "",
            overdue.or(damaged).or_else(|| progress.sweep_error.clone()),
        );
    }
}
