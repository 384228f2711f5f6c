//! An issuer's keys, kept up to date by a task of their own.

mod source;

use std::{sync::Arc, time::Duration};

use semel_model::Backoff;
use semel_runtime::{
    critical,
    metrics::{IntCounterVec, IntGaugeVec, Registry},
};
use semel_sasl::jwt::KeySet;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

#[cfg(test)]
pub(crate) use self::source::DOCUMENT_BYTES_MAX;
use self::source::FetchError;
pub(crate) use self::source::Source;

const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// The least time between two fetches: anybody can send a token with a key id of their own making.
const PAUSE: Duration = Duration::from_secs(1);
/// The time between two fetches while they fail.
const BACKOFF: Backoff = Backoff { first: PAUSE, max: Duration::from_secs(60) };

/// The keys of one listener. Dropping it ends the task.
pub(crate) struct Jwks {
    fetched: watch::Receiver<Fetched>,
    wanted: Arc<Notify>,
    _task: AbortOnDropHandle<()>,
}

pub(crate) struct Metrics {
    fetches: IntCounterVec,
    keys: IntGaugeVec,
}

#[derive(Default)]
struct Fetched {
    /// Of the last fetch that succeeded.
    keys: Option<Arc<KeySet>>,
    /// When the last fetch began, and whether it succeeded.
    last: Option<(Instant, bool)>,
}

struct Fetcher {
    listener: String,
    source: Source,
    refresh: Duration,
    metrics: Metrics,
    fetched: watch::Sender<Fetched>,
    wanted: Arc<Notify>,
}

impl Jwks {
    /// Begins to fetch, and does not wait for it: a broker starts though its issuer is down.
    pub(crate) fn start(listener: &str, source: Source, refresh: Duration, metrics: Metrics) -> Self {
        if source.is_exposed() {
            tracing::warn!(listener, url = %source, "the issuer's keys are fetched without TLS: an attacker who can modify them in transit can log in as any user");
        }
        let ((sender, fetched), wanted) = (watch::channel(Fetched::default()), Arc::new(Notify::new()));
        let listener = listener.to_owned();
        let fetcher = Fetcher { listener, source, refresh, metrics, fetched: sender, wanted: wanted.clone() };
        Self {
            fetched,
            wanted,
            _task: AbortOnDropHandle::new(tokio::spawn(critical::task("jwks", fetcher.run()))),
        }
    }

    /// The last good keys.
    pub(crate) fn keys(&self) -> Option<Arc<KeySet>> {
        self.fetched.borrow().keys.clone()
    }

    /// The keys of a fetch that begins after this call; `None` if it fails. An earlier one might have missed a key that is in use by now.
    /// All who wait share one fetch.
    pub(crate) async fn fresh_keys(&self) -> Option<Arc<KeySet>> {
        let (asked, mut fetched) = (Instant::now(), self.fetched.clone());
        self.wanted.notify_one();
        let is_fresh = |fetched: &Fetched| fetched.last.is_some_and(|(began, _)| began >= asked);
        let fresh = timeout(PAUSE + FETCH_TIMEOUT, fetched.wait_for(is_fresh)).await.ok()?.ok()?;
        fresh.keys.clone().filter(|_| matches!(fresh.last, Some((_, true))))
    }
}

impl Metrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        Self {
            fetches: registry.counter_vec(
                "oauthbearer_jwks_fetches_total",
                "Fetches of the keys that sign tokens, by listener and result: ok or failed.",
                &["listener", "result"],
            ),
            keys: registry.gauge_vec(
                "oauthbearer_jwks_keys",
                "Keys available to verify tokens, by listener; at 0 every OAUTHBEARER login fails.",
                &["listener"],
            ),
        }
    }
}

impl Fetcher {
    async fn run(self) {
        self.metrics.keys.with_label_values(&[&self.listener]).set(0);
        let mut failures = 0_u32;
        loop {
            let began = Instant::now();
            let result =
                timeout(FETCH_TIMEOUT, self.source.fetch()).await.unwrap_or(Err(FetchError::TimedOut));
            let is_ok = result.is_ok();
            self.publish(began, result, failures > 0);
            failures = if is_ok { 0 } else { failures.saturating_add(1) };
            let next = if is_ok { self.refresh } else { BACKOFF.delay(failures).min(self.refresh) };
            sleep(PAUSE).await;
            let _ = timeout(next.saturating_sub(PAUSE), self.wanted.notified()).await;
        }
    }

    fn publish(&self, began: Instant, result: Result<KeySet, FetchError>, was_failing: bool) {
        let (listener, url, before) =
            (self.listener.as_str(), &self.source, self.fetched.borrow().keys.clone());
        let is_ok = result.is_ok();
        self.metrics.fetches.with_label_values(&[listener, if is_ok { "ok" } else { "failed" }]).inc();
        let keys = match result {
            Ok(keys) => {
                if was_failing || before.as_deref() != Some(&keys) {
                    tracing::info!(listener, %url, keys = keys.count(), "fetched the issuer's keys");
                }
                self.metrics.keys.with_label_values(&[listener]).set(keys.count() as i64);
                Some(Arc::new(keys))
            }
            Err(error) => {
                let kept = before.as_ref().map_or(0, |keys| keys.count());
                tracing::warn!(listener, %url, %error, kept, "cannot fetch the issuer's keys");
                before
            }
        };
        self.fetched.send_replace(Fetched { keys, last: Some((began, is_ok)) });
    }
}
