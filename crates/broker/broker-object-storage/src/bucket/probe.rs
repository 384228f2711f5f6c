//! Lists and renews the markers. This also tests the store while nothing else uses it.
//!
//! Stores charge for each request, and a bucket with versioning remembers each deleted name. So a broker with nothing to answer keeps
//! its marker, and lists rarely.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use semel_bucket::{Bucket, Error, RequestOutcome};
use semel_metadata::{
    ClusterImage,
    config::broker::{REMOTE_LOG_MANAGER_TASK_INTERVAL_MS, SEMEL_BACKUP_INTERVAL_MS},
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

use crate::bucket::{
    ObjectStorage,
    claim::{Claimant, MARKERS_DIR, Marker, Verdict},
};

const INTERVAL_MIN: Duration = Duration::from_millis(500);
const INTERVAL_MAX: Duration = Duration::from_secs(10);
/// The interval once nothing has happened for so long. It replaces only [`INTERVAL_MAX`].
pub(crate) const QUIET_INTERVAL: Duration = Duration::from_mins(2);
/// After so many intervals a marker is written again under its name, which tests that uploads work.
const INTERVALS_PER_WRITE: u32 = 30;
/// The interval while the claim is in doubt or the store fails.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The interval while uploads wait for a broker's first marker.
const JOIN_INTERVAL: Duration = Duration::from_millis(100);

const MARKER_TEXT: &str = "A Semel broker uses this prefix. Do not delete this object.\n";
const TIERED_DIR: &str = "tiered";

/// What the broker's other requests mean for the probe.
#[derive(Default)]
pub(crate) struct Activity {
    /// Ends a [`QUIET_INTERVAL`] early.
    calls_for_check: Notify,
    /// Whether a request has failed since the probe last wrote and read.
    has_failed: AtomicBool,
}

impl Activity {
    pub(crate) fn note(&self, outcome: &RequestOutcome<'_>) {
        let has_failed = outcome.result.is_err_and(|error| !error.is_not_found());
        self.has_failed.fetch_or(has_failed, Relaxed);
        // Tiered records soon have no other copy, so it must be the right store.
        if has_failed || outcome.operation == "put" && outcome.key.starts_with(TIERED_DIR) {
            self.calls_for_check.notify_one();
        }
    }
}

struct Probe {
    storage: Arc<ObjectStorage>,
    bucket: Bucket,
    /// This broker's newest marker, and when it was last written.
    written: Option<(Marker, Instant)>,
    sequence: u64,
    /// Since when the claim is exclusive and the store works.
    quiet_since: Option<Instant>,
}

impl ObjectStorage {
    /// Maintains the claim. It never returns, and may be dropped at any time.
    pub async fn run(self: Arc<Self>) {
        self.membership.until_unfenced().await;
        let Ok(bucket) = self.bucket() else {
            return std::future::pending().await;
        };
        let mut applied = self.membership.metadata.follow();
        let mut probe =
            Probe { storage: self.clone(), bucket, written: None, sequence: 0, quiet_since: None };
        let inputs = || (members(&self.membership.metadata.image()), self.interval());
        loop {
            let before = inputs();
            let outcome = probe.round(before.1).await;
            self.state.lock().end_round(outcome.as_ref().err(), Instant::now());
            if outcome.is_err() {
                probe.quiet_since = None;
                self.activity.has_failed.store(true, Relaxed);
            }
            let pause = outcome.unwrap_or(RETRY_INTERVAL.min(before.1));
            let rest = async {
                sleep(pause.min(before.1)).await;
                drop(timeout(pause.saturating_sub(before.1), self.activity.calls_for_check.notified()).await);
            };
            tokio::select! {
                () = rest => {}
                () = async { while inputs() == before && applied.changed().await.is_ok() {} } => {}
            }
        }
    }

    /// A cluster that uploads more often checks more often.
    fn interval(&self) -> Duration {
        let settings = &self.membership.settings;
        let intervals =
            [REMOTE_LOG_MANAGER_TASK_INTERVAL_MS, SEMEL_BACKUP_INTERVAL_MS].map(|key| settings.duration(key));
        let shortest = intervals.into_iter().filter(|one| !one.is_zero()).fold(INTERVAL_MAX, Duration::min);
        (shortest * 2).clamp(INTERVAL_MIN, INTERVAL_MAX)
    }
}

impl Probe {
    /// Returns the pause before the next round.
    async fn round(&mut self, interval: Duration) -> Result<Duration, Error> {
        let (membership, state) = (&self.storage.membership, &self.storage.state);
        let listed_at = Instant::now();
        let markers = self.timed(list_markers(&self.bucket)).await?;
        // After the listing, so that the image has every member whose marker is in it.
        let is_current = membership.reach_read_index().await;
        let image = membership.metadata.image();
        let me = image
            .broker(membership.id)
            .filter(|me| is_current && me.is_alive() && me.epoch == membership.registration.epoch());
        let Some(me) = me.map(Claimant::of) else {
            self.quiet_since = None;
            return Ok(RETRY_INTERVAL.min(interval));
        };

        let mut verdict = state.lock().claim.judge(me, &members(&image), &markers, interval, listed_at);
        let is_first = verdict == Verdict::Awaiting(me.broker);
        if is_first
            && has_tiered_records(&image)
            && self.timed(self.bucket.list_dirs(TIERED_DIR)).await?.is_empty()
        {
            verdict = Verdict::WrongStore;
        }
        self.storage.verdict.send_replace(Some((verdict, Instant::now())));
        let since = self.quiet_since.unwrap_or(listed_at);
        self.quiet_since = (verdict == Verdict::Exclusive).then_some(since);
        let is_quiet =
            interval == INTERVAL_MAX && self.quiet_since.is_some_and(|at| at.elapsed() >= QUIET_INTERVAL);
        let longest = if is_quiet { QUIET_INTERVAL } else { interval };
        let pause = match verdict {
            Verdict::Emptied | Verdict::WrongStore => return Ok(RETRY_INTERVAL.min(interval)),
            Verdict::Exclusive => longest,
            Verdict::Awaiting(_) if is_first => Duration::ZERO,
            Verdict::Awaiting(_) => JOIN_INTERVAL,
            Verdict::Unsettled | Verdict::Missing(_) | Verdict::Conflict(_) => RETRY_INTERVAL.min(interval),
        };

        let obsolete: Vec<_> = state.lock().claim.obsolete(me, &markers).iter().map(Marker::key).collect();
        let bucket = if is_first { self.bucket.clone() } else { self.bucket.clone().existing() };
        // First, so that markers do not pile up in a store that refuses deletes.
        self.timed(bucket.delete(&obsolete)).await?;
        let is_challenged = state.lock().claim.is_challenged;
        let due = match self.written {
            Some((_, at)) if at.elapsed() < INTERVAL_MIN => return Ok(pause.min(INTERVAL_MIN)),
            Some((marker, at)) if !is_challenged && (marker.claimant, marker.interval) == (me, longest) => {
                let has_failed = self.storage.activity.has_failed.load(Relaxed);
                (has_failed || at.elapsed() >= longest * INTERVALS_PER_WRITE).then_some(marker)
            }
            _ => {
                self.sequence += 1;
                Some(Marker { claimant: me, sequence: self.sequence, interval: longest })
            }
        };
        if let Some(marker) = due {
            self.write(&bucket, marker).await?;
        }
        Ok(pause)
    }

    async fn write(&mut self, bucket: &Bucket, marker: Marker) -> Result<(), Error> {
        let key = marker.key();
        self.timed(bucket.put(&key, vec![MARKER_TEXT.into()])).await?;
        self.written = Some((marker, Instant::now()));
        {
            let claim = &mut self.storage.state.lock().claim;
            (claim.has_written, claim.is_challenged) = (true, false);
        }
        self.timed(bucket.get(&key, MARKER_TEXT.len() as u64)).await?;
        self.storage.activity.has_failed.store(false, Relaxed);
        Ok(())
    }

    async fn timed<F: Future>(&self, request: F) -> F::Output {
        self.storage.state.lock().begin_request(Instant::now());
        let result = request.await;
        self.storage.state.lock().end_request(Instant::now());
        result
    }
}

pub(crate) async fn list_markers(bucket: &Bucket) -> Result<BTreeSet<Marker>, Error> {
    Ok(bucket.list(MARKERS_DIR).await?.iter().filter_map(|one| Marker::parse(&one.key)).collect())
}

pub(crate) fn members(image: &ClusterImage) -> BTreeSet<Claimant> {
    image.brokers().filter(|broker| broker.is_alive()).map(Claimant::of).collect()
}

pub(crate) fn has_tiered_records(image: &ClusterImage) -> bool {
    image.tiers().any(|(id, pointer)| !pointer.is_empty() && image.partition(id).is_some())
}
