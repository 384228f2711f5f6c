//! Lists and renews the markers. This also tests every kind of request while nothing else uses the store.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use semel_bucket::{Bucket, Error};
use semel_metadata::{
    ClusterImage,
    config::broker::{REMOTE_LOG_MANAGER_TASK_INTERVAL_MS, SEMEL_BACKUP_INTERVAL_MS},
};
use tokio::time::{Instant, timeout};

use crate::{
    ObjectStorage,
    claim::{Claimant, MARKERS_DIR, Marker, Verdict},
};

const INTERVAL_MIN: Duration = Duration::from_millis(500);
/// Cloud stores charge for each request.
const INTERVAL_MAX: Duration = Duration::from_secs(10);
/// The interval while the claim is in doubt or the store fails.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The interval while uploads wait for a broker's first marker.
const JOIN_INTERVAL: Duration = Duration::from_millis(100);

const MARKER_TEXT: &str = "A Semel broker uses this prefix. Do not delete this object.\n";
const TIERED_DIR: &str = "tiered";

struct Probe {
    storage: Arc<ObjectStorage>,
    bucket: Bucket,
    sequence: u64,
    renewed_at: Option<Instant>,
}

impl ObjectStorage {
    /// Maintains the claim. It never returns, and may be dropped at any time.
    pub async fn run(self: Arc<Self>) {
        self.membership.until_unfenced().await;
        let Ok(bucket) = self.bucket() else {
            return std::future::pending().await;
        };
        let mut applied = self.membership.metadata.follow();
        let mut probe = Probe { storage: self.clone(), bucket, sequence: 0, renewed_at: None };
        let inputs = || (members(&self.membership.metadata.image()), self.interval());
        loop {
            let before = inputs();
            let outcome = probe.round(before.1).await;
            self.state.lock().end_round(outcome.as_ref().err(), Instant::now());
            let pause = outcome.unwrap_or(RETRY_INTERVAL).min(before.1);
            drop(
                timeout(pause, async { while inputs() == before && applied.changed().await.is_ok() {} })
                    .await,
            );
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
            return Ok(RETRY_INTERVAL);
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
        let pause = match verdict {
            Verdict::Emptied | Verdict::WrongStore => return Ok(RETRY_INTERVAL),
            Verdict::Exclusive => interval,
            Verdict::Awaiting(_) if is_first => Duration::ZERO,
            Verdict::Awaiting(_) => JOIN_INTERVAL,
            Verdict::Unsettled | Verdict::Missing(_) | Verdict::Conflict(_) => RETRY_INTERVAL,
        };
        if self.renewed_at.is_none_or(|at| at.elapsed() >= INTERVAL_MIN) {
            self.sequence += 1;
            self.renew(Marker { claimant: me, sequence: self.sequence, interval }, &markers, is_first)
                .await?;
            self.renewed_at = Some(Instant::now());
        }
        Ok(pause)
    }

    async fn renew(&self, marker: Marker, markers: &BTreeSet<Marker>, is_first: bool) -> Result<(), Error> {
        let bucket = if is_first { self.bucket.clone() } else { self.bucket.clone().existing() };
        let obsolete: Vec<_> = self
            .storage
            .state
            .lock()
            .claim
            .obsolete(marker.claimant, markers)
            .iter()
            .map(Marker::key)
            .collect();
        // First, so that markers do not pile up in a store that refuses deletes.
        self.timed(bucket.delete(&obsolete)).await?;
        let key = marker.key();
        self.timed(bucket.put(&key, vec![MARKER_TEXT.into()])).await?;
        self.storage.state.lock().claim.has_written = true;
        self.timed(bucket.get(&key, MARKER_TEXT.len() as u64)).await.map(drop)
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
