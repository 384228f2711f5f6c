//! Access to the store for the layers above, and the faults that the health check reports.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use semel_broker_replicas::membership::Membership;
use semel_bucket::{Bucket, Error, RequestOutcome};
use semel_metadata::{
    config::{
        FileOwner,
        broker::{SEMEL_BACKUP_INTERVAL_MS, SEMEL_OBJECT_STORE_URL as URL},
        topic::REMOTE_STORAGE_ENABLE,
    },
    tier::is_on,
};
use semel_model::BrokerId;
use semel_runtime::metrics::Registry;
use tokio::{sync::watch, time::Instant};

use crate::bucket::{
    claim::{Claim, Verdict},
    metrics::request_observer,
    probe::{Activity, QUIET_INTERVAL, has_tiered_records, list_markers, members},
};

/// How long writes continue while the claim cannot be checked.
const VERDICT_AGE_MAX: Duration = QUIET_INTERVAL.saturating_add(Duration::from_mins(1));
/// The probe's requests are tiny, so one that takes this long shows a slow store.
const SLOW_REQUEST: Duration = Duration::from_secs(5);
/// A single failed round is not reported.
const FAILED_ROUNDS: u32 = 2;

/// A fault that another layer reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trouble {
    /// A tiered partition cannot upload.
    Upload,
    /// Tiered records cannot be read.
    Read,
    /// An open transaction holds back a partition's uploads.
    OpenTransaction,
    /// The backup cannot take a cut.
    Backup,
}

/// The cluster's prefix in the object store. Every broker has one, with or without a store.
pub struct ObjectStorage {
    pub(crate) membership: Arc<Membership>,
    root: Option<Bucket>,
    pub(crate) verdict: watch::Sender<Option<(Verdict, Instant)>>,
    pub(crate) state: Mutex<ProbeState>,
    pub(crate) activity: Arc<Activity>,
    reported: Mutex<BTreeMap<Trouble, BTreeMap<String, String>>>,
}

#[derive(Default)]
pub(crate) struct ProbeState {
    pub(crate) claim: Claim,
    /// The last error, and the number of consecutive rounds that have failed.
    failure: Option<(Error, u32)>,
    pending_since: Option<Instant>,
    /// The slowest request of the current round and of the previous one.
    slowest: [Duration; 2],
}

impl ObjectStorage {
    /// `root` comes from [`open`](crate::bucket::open). Nothing is claimed before [`run`](Self::run).
    #[must_use]
    pub fn new(membership: Arc<Membership>, root: Option<Bucket>, registry: &Registry) -> Arc<Self> {
        let (count, activity) = (request_observer(registry), Arc::<Activity>::default());
        let noted = activity.clone();
        let observer = move |outcome: RequestOutcome<'_>| {
            noted.note(&outcome);
            count(outcome);
        };
        let storage = Arc::new(Self {
            membership,
            activity,
            root: root.map(|root| root.observed(observer)),
            verdict: watch::Sender::new(None),
            state: Mutex::default(),
            reported: Mutex::default(),
        });
        let claimed = registry.gauge(
            "broker_object_store_claimed",
            "1 while this broker may write to the object store, else 0",
        );
        let weak = Arc::downgrade(&storage);
        registry
            .on_scrape(move || claimed.set(weak.upgrade().is_some_and(|one| one.claimed().is_ok()).into()));
        storage
    }

    /// Whether this broker has `semel.object.store.url`.
    #[must_use]
    pub const fn is_configured(&self) -> bool {
        self.root.is_some()
    }

    /// The cluster's prefix, for reading.
    pub fn bucket(&self) -> Result<Bucket, String> {
        let root = self.root.as_ref().ok_or_else(|| not_configured(self.membership.id))?;
        Ok(root.under(self.membership.metadata.image().cluster_id().ok_or("the broker has no metadata yet")?))
    }

    /// The cluster's prefix, for writing. Call it again for each step.
    pub fn claimed(&self) -> Result<Bucket, String> {
        let bucket = self.bucket()?;
        match self.current_verdict() {
            Some(verdict) => self.refusal(verdict, &bucket).map_or_else(|| Ok(bucket.existing()), Err),
            None => Err(match &self.state.lock().failure {
                Some((error, _)) => error.to_string(),
                None => format!("the claim on {bucket} has not been confirmed yet"),
            }),
        }
    }

    /// Waits until [`claimed`](Self::claimed) succeeds, which may be never.
    pub async fn until_claimed(&self) -> Bucket {
        let mut verdicts = self.verdict.subscribe();
        loop {
            if let Ok(bucket) = self.claimed() {
                return bucket;
            }
            // The sender lives in self.
            let _ = verdicts.changed().await;
        }
    }

    /// Whether deletes are paused because a broker has just started or stopped, which is no fault.
    #[must_use]
    pub fn is_settling(&self) -> bool {
        self.current_verdict() == Some(Verdict::Unsettled)
    }

    /// The cluster's prefix, for deleting. It lists the markers again, and fails for a while after any broker has stopped.
    pub async fn claimed_for_deletion(&self) -> Result<Bucket, String> {
        let bucket = self.claimed()?;
        let markers = list_markers(&bucket).await.map_err(|error| error.to_string())?;
        if !self.state.lock().claim.is_exclusive(&members(&self.membership.metadata.image()), &markers) {
            return Err(format!(
                "deletes are paused while the broker checks that no other cluster uses {bucket}"
            ));
        }
        Ok(bucket)
    }

    /// Sets or clears a fault of `subject`, which is a partition's name or empty.
    pub fn report(&self, trouble: Trouble, subject: &str, reason: Option<String>) {
        let mut reported = self.reported.lock();
        let reasons = reported.entry(trouble).or_default();
        match reason {
            Some(reason) => reasons.insert(subject.to_owned(), reason),
            None => reasons.remove(subject),
        };
    }

    /// The reason for every current fault, by the name of its health cause and its subject.
    #[must_use]
    pub fn troubles(&self) -> BTreeMap<&'static str, BTreeMap<String, String>> {
        let store_fault = self.state.lock().fault(Instant::now());
        let own = store_fault.into_iter().chain(self.claim_fault());
        let mut all: BTreeMap<_, _> =
            own.map(|(cause, reason)| (cause, [(String::new(), reason)].into())).collect();
        for (trouble, reasons) in self.reported.lock().iter().filter(|(_, reasons)| !reasons.is_empty()) {
            all.insert(trouble.cause(), reasons.clone());
        }
        all
    }

    fn current_verdict(&self) -> Option<Verdict> {
        self.verdict.borrow().filter(|(_, at)| at.elapsed() < VERDICT_AGE_MAX).map(|(verdict, _)| verdict)
    }

    fn claim_fault(&self) -> Option<(&'static str, String)> {
        const MISMATCH: &str = "object_store_mismatch";
        if !self.is_configured() {
            return self.is_needed().then(|| (MISMATCH, not_configured(self.membership.id)));
        }
        let verdict = self.current_verdict()?;
        let cause = match verdict {
            Verdict::Exclusive | Verdict::Unsettled | Verdict::Awaiting(_) => return None,
            // A rolling restart is adding or removing the store.
            Verdict::Missing(broker) if self.url_of(broker).is_none() && !self.is_needed() => {
                return None;
            }
            Verdict::Missing(_) | Verdict::Emptied | Verdict::WrongStore => MISMATCH,
            Verdict::Conflict(_) => "object_store_conflict",
        };
        Some((cause, self.refusal(verdict, &self.bucket().ok()?)?))
    }

    fn refusal(&self, verdict: Verdict, bucket: &Bucket) -> Option<String> {
        Some(match verdict {
            Verdict::Exclusive | Verdict::Unsettled => return None,
            Verdict::Awaiting(broker) => format!("broker {broker} has not claimed {bucket} yet"),
            Verdict::Missing(broker) => match self.url_of(broker) {
                Some(url) => format!(
                    "broker {broker} has no claim in {bucket}: its {url} is a different store, or it cannot write there"
                ),
                None => not_configured(broker),
            },
            Verdict::Emptied => format!(
                "this broker's claim has disappeared from {bucket}: the store was emptied, replaced or unmounted; \
                 bring the objects back, or restart the broker to accept their loss"
            ),
            Verdict::WrongStore => format!(
                "the cluster has tiered records, but {bucket} contains none: it is the wrong store, or it was emptied; \
                 bring the objects back, or delete the tiered records to accept their loss"
            ),
            Verdict::Conflict(broker) => {
                format!("broker {broker} of another cluster with the same cluster id is using {bucket}")
            }
        })
    }

    fn url_of(&self, broker: BrokerId) -> Option<String> {
        let image = self.membership.metadata.image();
        image
            .file(FileOwner::Broker(broker))?
            .get(URL.name())
            .filter(|url| !url.is_empty())
            .map(ToString::to_string)
    }

    fn is_needed(&self) -> bool {
        let image = self.membership.metadata.image();
        self.membership.settings.value(SEMEL_BACKUP_INTERVAL_MS) > 0
            || has_tiered_records(&image)
            || image.topics().any(|topic| is_on(&topic.configs, REMOTE_STORAGE_ENABLE))
    }
}

impl Trouble {
    /// The name of its health cause.
    #[must_use]
    pub const fn cause(self) -> &'static str {
        match self {
            Self::Upload => "tiered_upload_failing",
            Self::Read => "tiered_read_failing",
            Self::OpenTransaction => "tiered_upload_blocked",
            Self::Backup => "backup_failing",
        }
    }
}

impl ProbeState {
    pub(crate) fn begin_request(&mut self, now: Instant) {
        self.pending_since = Some(now);
    }

    pub(crate) fn end_request(&mut self, now: Instant) {
        self.slowest[0] = self.slowest[0].max(now - self.pending_since.take().unwrap_or(now));
    }

    pub(crate) fn end_round(&mut self, error: Option<&Error>, now: Instant) {
        let rounds = self.failure.as_ref().map_or(1, |(_, rounds)| rounds.saturating_add(1));
        self.failure = error.map(|error| (error.clone(), rounds));
        if error.is_some() || self.slowest[0] >= SLOW_REQUEST {
            self.claim.interrupt(now);
        }
        self.slowest = [Duration::ZERO, self.slowest[0]];
    }

    fn fault(&self, now: Instant) -> Option<(&'static str, String)> {
        if let Some((error, FAILED_ROUNDS..)) = &self.failure {
            return Some(("object_store_failing", error.to_string()));
        }
        let slowest = self.slowest.into_iter().fold(now - self.pending_since.unwrap_or(now), Duration::max);
        (slowest >= SLOW_REQUEST).then(|| {
            ("object_store_slow", format!("a small request had no response for {} s", slowest.as_secs()))
        })
    }
}

fn not_configured(broker: BrokerId) -> String {
    format!("{} is not set on broker {broker}", URL.name())
}
