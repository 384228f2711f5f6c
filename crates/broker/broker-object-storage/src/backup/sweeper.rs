//! The task that deletes expired cuts, and audits the backup's objects.

use std::time::Duration;

use futures::future::LocalBoxFuture;
use semel_bucket::backup::{
    Error, NewestFirst,
    audit::Audit,
    history, read_cut,
    sweep::{Round, RoundResult, Sweep, Swept},
};
use semel_env::{Entropy as _, RealEntropy};
use semel_model::Millis;

use crate::backup::{
    Backups,
    backups::{Duty, TICK},
};

const PERIOD_MIN: Duration = Duration::from_secs(1);
const PERIOD_MAX: Duration = Duration::from_hours(1);
/// The audit makes one request in so many backup intervals, on average.
const INTERVALS_PER_REQUEST: u32 = 4;
const AUDIT_PERIOD_MAX: Duration = Duration::from_hours(24);
/// For the newest cut and its name.
const REQUESTS_BEFORE_AUDIT: u32 = 2;
const RETRY_AFTER: Duration = Duration::from_secs(30);
const FAILURES_BEFORE_REPORT: u32 = 3;
const DELETIONS_AT_ONCE: usize = 1000;

struct Sweeper<'a> {
    backups: &'a Backups,
    duty: Duty,
    /// Whether the newest cut is known to be this cluster's.
    is_own: bool,
    sweep: Sweep,
    /// By the monotonic clock; `None` while a round is due.
    swept_at: Option<Duration>,
    audit: Audit,
    /// The same for the audit's last step, with its requests.
    audited: Option<(Duration, u32)>,
}

pub(crate) async fn run(backups: &Backups, duty: Duty) {
    let (sweep, audit) = (Sweep::default(), Audit::new(RealEntropy.next_u64()));
    let mut sweeper = Sweeper { backups, duty, is_own: false, sweep, swept_at: None, audit, audited: None };
    let mut failures = 0_u32;
    loop {
        while !sweeper.is_sweep_due() && !sweeper.is_audit_due() {
            tokio::time::sleep(TICK).await;
        }
        backups.storage.until_claimed().await;
        let error = match Box::pin(sweeper.round()).await {
            Ok(Swept::Empty) if duty == Duty::Sweep => {
                backups.progress.lock().sweep_error = None;
                return;
            }
            Ok(_) => {
                (failures, backups.progress.lock().sweep_error) = (0, None);
                continue;
            }
            Err(error) => error,
        };
        tracing::debug!(%error, "cannot delete expired backups");
        if let Some(Error::Unrelated(_)) = error.downcast_ref() {
            backups.progress.lock().sweep_error = Some(error.to_string());
        } else if !backups.storage.is_settling() && failures + 1 >= FAILURES_BEFORE_REPORT {
            backups.progress.lock().sweep_error = Some(format!("cannot delete expired backups: {error}"));
        }
        failures = failures.saturating_add(u32::from(!backups.storage.is_settling()));
        let delay = || sweeper.pause(3).min(RETRY_AFTER.saturating_mul(failures.max(1)));
        backups.wait(backups.clock.monotonic(), delay).await;
    }
}

impl Sweeper<'_> {
    fn period(&self) -> Duration {
        (self.backups.retention() / 2).clamp(PERIOD_MIN, PERIOD_MAX)
    }

    /// The audit's pause after so many requests.
    fn pause(&self, requests: u32) -> Duration {
        let by_interval = Some(self.backups.interval().saturating_mul(INTERVALS_PER_REQUEST));
        let each = by_interval.filter(|each| !each.is_zero()).unwrap_or(PERIOD_MAX).min(self.period() / 3);
        each.saturating_mul(requests).clamp(PERIOD_MIN, AUDIT_PERIOD_MAX)
    }

    fn is_sweep_due(&self) -> bool {
        // After damage, an older cut may be the only one that can be restored.
        self.swept_at.is_none_or(|at| self.backups.clock.monotonic() >= at + self.period())
            && self.backups.progress.lock().damage.is_none()
            && !self.backups.storage.is_settling()
    }

    fn is_audit_due(&self) -> bool {
        self.duty == Duty::CutAndSweep
            && self
                .audited
                .is_none_or(|(at, requests)| self.backups.clock.monotonic() >= at + self.pause(requests))
    }

    async fn round(&mut self) -> RoundResult<Swept> {
        let (backups, duty) = (self.backups, self.duty);
        let retention = Millis(backups.retention().as_millis() as i64);
        let now = backups.retention_clock.lock().now(backups.now(), backups.clock.monotonic(), retention);
        let (bucket, image) = (backups.storage.claimed()?, backups.membership.metadata.image());
        let delete = |keys| -> LocalBoxFuture<'_, _> { Box::pin(delete(backups, duty, retention, keys)) };
        let is_on = duty == Duty::CutAndSweep;
        let round = Round { bucket: &bucket, image: &image, now, retention, is_on, delete: &delete };
        if !self.is_own || self.is_audit_due() {
            self.check_newest(&round).await?;
        }
        if !self.is_sweep_due() {
            return Ok(Swept::UpToDate);
        }
        let swept = self.sweep.run(&round).await?;
        self.swept_at = (swept != Swept::Partly).then(|| backups.clock.monotonic());
        Ok(swept)
    }

    async fn check_newest(&mut self, round: &Round<'_>) -> RoundResult<()> {
        let Backups { progress, clock, .. } = self.backups;
        let hint = progress.lock().listed.map_or(0, |listed| listed.number);
        let newest = NewestFirst::new(round.bucket, hint).await?.find(|_| true).await?;
        progress.lock().listed = newest;
        if let Some(newest) = newest.filter(|_| !self.is_own) {
            round.read_own(newest).await?;
        }
        self.is_own = true;
        let mut requests = Some(REQUESTS_BEFORE_AUDIT);
        if let Some(newest) = newest.filter(|_| round.is_on) {
            let found =
                self.audit.step(round, &read_cut(round.bucket, newest).await?, clock.monotonic()).await?;
            // Where there were objects to delete, there may be many more.
            requests = (found.deleted == 0).then(|| found.requests.saturating_add(REQUESTS_BEFORE_AUDIT));
            if !found.damage.is_empty() {
                progress.lock().damage = Some((newest.number, found.damage));
            }
        }
        self.audited = requests.map(|requests| (clock.monotonic(), requests));
        Ok(())
    }
}

async fn delete(backups: &Backups, duty: Duty, retention: Millis, keys: Vec<String>) -> RoundResult<()> {
    for keys in keys.chunks(DELETIONS_AT_ONCE) {
        if !backups.membership.reach_read_index().await || backups.duty() != duty {
            return Err(semel_object_storage::cut::Void::Unconfirmed.into());
        }
        if let Some(broker) = history::unreported(&backups.membership.metadata.image()) {
            return Err(format!("the metadata was restored, and broker {broker} may know a longer retention: start it with all its log directories, or reassign its partitions and unregister it").into());
        }
        if backups.retention().as_millis() as i64 > retention.0 {
            return Err("the retention was raised in the meantime".into());
        }
        backups.storage.claimed_for_deletion().await?.delete(keys).await?;
    }
    Ok(())
}
