//! When a request times out, and when it is repeated. All requests are idempotent, and each attempt is signed anew.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use semel_model::Backoff;
use tokio::time::{Instant, timeout_at};

use crate::{Error, error::Kind};

const RETRIES_MAX: u32 = 4;
const BACKOFF: Backoff = Backoff { first: Duration::from_millis(50), max: Duration::from_secs(5) };
/// A request up to this size takes no noticeable time to send.
const SMALL_REQUEST_BYTES: u64 = 64 << 10;
const STRETCH_MAX: u32 = 32;

tokio::task_local! {
    static PROGRESS: Arc<Progress>;
}

pub(crate) type Attempt<T> = BoxFuture<'static, Result<T, Error>>;
pub(crate) type OnWait = Arc<dyn Fn(&Error) + Send + Sync>;

/// The rules for the requests to one store.
#[derive(Clone)]
pub(crate) struct Policy {
    timeout: Duration,
    /// How long an outage is waited out. Without it, the caller has retries of its own.
    pub(crate) patience: Option<(Duration, OnWait)>,
    link: Arc<Link>,
}

/// What earlier requests have shown.
struct Link {
    /// Until then, a store that cannot be reached is more likely a wrong address.
    has_responded: AtomicBool,
    /// The timeouts that an upload may be silent for. The progress of its last bytes, in the kernel's buffers, cannot be seen.
    stretch: AtomicU32,
}

/// How far a request has come. A store finds it with [`Progress::current`].
pub(crate) struct Progress {
    /// When bytes last moved, and the longest time for which none did.
    moved: Mutex<(Instant, Duration)>,
    has_timed_out: AtomicBool,
    /// The start of a download, which the next attempt continues.
    pub(crate) received: Mutex<Vec<u8>>,
}

impl Progress {
    fn new() -> Arc<Self> {
        let moved = Mutex::new((Instant::now(), Duration::ZERO));
        Arc::new(Self { moved, has_timed_out: false.into(), received: Mutex::default() })
    }

    pub(crate) fn current() -> Arc<Self> {
        PROGRESS.try_with(Arc::clone).unwrap_or_else(|_| Self::new())
    }

    pub(crate) fn advance(&self) {
        let (mut moved, now) = (self.moved.lock(), Instant::now());
        *moved = (now, moved.1.max(now - moved.0));
    }

    pub(crate) fn has_timed_out(&self) -> bool {
        self.has_timed_out.load(Relaxed)
    }

    async fn watch<T>(self: &Arc<Self>, limit: Duration, attempt: Attempt<T>) -> Result<T, Error> {
        *self.moved.lock() = (Instant::now(), Duration::ZERO);
        self.has_timed_out.store(false, Relaxed);
        let mut attempt = std::pin::pin!(PROGRESS.scope(self.clone(), attempt));
        loop {
            let since = self.moved.lock().0;
            if let Ok(result) = timeout_at(since + limit, &mut attempt).await {
                self.advance();
                return result;
            }
            if self.moved.lock().0 == since {
                self.has_timed_out.store(true, Relaxed);
                return Err(Error::timed_out(limit));
            }
        }
    }
}

impl Policy {
    pub(crate) fn new(timeout: Duration) -> Self {
        let link = Link { has_responded: false.into(), stretch: 1.into() };
        Self { timeout, patience: None, link: Arc::new(link) }
    }

    /// Makes attempts at a request that sends so many bytes.
    pub(crate) async fn run<T>(self, sent_bytes: u64, attempt: impl Fn() -> Attempt<T>) -> Result<T, Error> {
        let (progress, is_upload) = (Progress::new(), sent_bytes > SMALL_REQUEST_BYTES);
        let (mut since, mut failures, mut received) = (Instant::now(), 0, 0);
        loop {
            let stretch = self.link.stretch.load(Relaxed);
            let limit = match failures {
                _ if is_upload => self.timeout.saturating_mul(stretch),
                // A pooled connection that has died silently must not use up the whole timeout.
                0 => self.timeout / 3,
                _ if self.patience.is_some() => self.timeout,
                _ => self.timeout.saturating_sub(since.elapsed()).max(self.timeout / 4),
            };
            let result = progress.watch(limit, attempt()).await;
            if is_upload && progress.has_timed_out() {
                self.link.stretch.fetch_max(STRETCH_MAX.min(stretch * 2), Relaxed);
            } else if is_upload && result.is_ok() && progress.moved.lock().1 < limit / 8 {
                self.link.stretch.store((stretch / 2).max(1), Relaxed);
            }
            let error = match result {
                Err(error) if error.is_unavailable() => error,
                result => {
                    self.link.has_responded.store(true, Relaxed);
                    return result;
                }
            };
            let had = std::mem::replace(&mut received, progress.received.lock().len());
            if received > had {
                (since, failures) = (Instant::now(), 0);
            }
            // It has had a connection, so the address is right.
            self.link.has_responded.fetch_or(received > 0 || is_upload && progress.has_timed_out(), Relaxed);
            failures += 1;
            let Some(pause) = self.pause(&error, failures, since.elapsed()) else { return Err(error) };
            tokio::time::sleep(pause).await;
        }
    }

    /// The time until the next attempt, if there is one.
    fn pause(&self, error: &Error, failures: u32, elapsed: Duration) -> Option<Duration> {
        let (is_busy, asked) = if let Kind::Busy(asked) = error.kind { (true, asked) } else { (false, None) };
        let pause = BACKOFF.jittered(failures, getrandom::u64().unwrap_or(0)).max(asked.unwrap_or_default());
        // Stopping early reports the cause instead of a timeout.
        if failures <= RETRIES_MAX && elapsed.saturating_add(pause) <= self.timeout / 4 * 3 {
            return Some(pause);
        }
        let (patience, on_wait) =
            self.patience.as_ref().filter(|_| is_busy || self.link.has_responded.load(Relaxed))?;
        let left = patience.checked_sub(elapsed)?;
        on_wait(error);
        Some(pause.min(left))
    }
}
