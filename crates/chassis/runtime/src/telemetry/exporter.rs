//! Delivery of one signal's requests, one at a time, with OTLP's retries and throttling.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use semel_env::{Entropy as _, RealEntropy};
use semel_http_client::Client;
use semel_model::Backoff;
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use super::{
    destination::Destination,
    failure::{Failure, FailureKind},
    outages::Outages,
    transport,
};

const BACKOFF: Backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(5) };
/// The longest pause that a collector can ask for.
const THROTTLE_MAX: Duration = Duration::from_secs(300);
/// A retry that succeeds before so many attempts have failed is not worth a line in the log.
const FAILURES_UNTIL_LOGGED: u32 = 3;

/// The sender of one signal.
pub(super) struct Exporter {
    destination: Destination,
    outages: Arc<Outages>,
    /// Once it is cancelled, nothing is retried and no pause is kept.
    stop: CancellationToken,
    /// The client, and the fingerprint of the TLS files that it loaded.
    client: Option<(Client, u64)>,
    /// Attempts that failed in a row.
    failures: u32,
    next_attempt: Instant,
}

impl Exporter {
    pub(super) fn new(destination: Destination, outages: Arc<Outages>, stop: CancellationToken) -> Self {
        Self { destination, outages, stop, client: None, failures: 0, next_attempt: Instant::now() }
    }

    pub(super) fn is_failing(&self) -> bool {
        self.outages.is_failing(self.destination.signal)
    }

    /// Sends an encoded request, and tries again within `limit` and the destination's timeout. Returns whether the collector took it.
    pub(super) async fn export(&mut self, message: Vec<u8>, limit: Duration) -> bool {
        let body = Bytes::from(message);
        self.pause().await;
        let limit = limit.min(self.destination.timeout);
        let deadline = Instant::now() + limit;
        loop {
            let timed_out =
                |_| Err(Failure::transient(format!("no response within {} ms", limit.as_millis())));
            match timeout_at(deadline, self.attempt(body.clone())).await.unwrap_or_else(timed_out) {
                Ok(()) => self.outages.succeeded(&self.destination),
                Err(failure) if failure.kind == FailureKind::PartialSuccess => {
                    self.outages.failed(&self.destination, &failure)
                }
                Err(failure) if self.schedule_retry(&failure, deadline) => {
                    self.pause().await;
                    continue;
                }
                Err(_) => return false,
            }
            self.failures = 0;
            return true;
        }
    }

    /// Sets the time of the next attempt, and returns whether that is still for the same request.
    fn schedule_retry(&mut self, failure: &Failure, deadline: Instant) -> bool {
        self.failures = self.failures.saturating_add(1);
        let backoff = BACKOFF.jittered(self.failures, RealEntropy.next_u64());
        self.next_attempt =
            Instant::now() + backoff.max(failure.retry_after.unwrap_or_default().min(THROTTLE_MAX));
        let retries = failure.kind == FailureKind::Transient
            && self.next_attempt < deadline
            && !self.stop.is_cancelled();
        if !retries || self.failures >= FAILURES_UNTIL_LOGGED {
            self.outages.failed(&self.destination, failure);
        }
        retries
    }

    async fn pause(&self) {
        if self.failures > 0 {
            self.stop.run_until_cancelled(sleep_until(self.next_attempt)).await;
        }
    }

    /// A timeout drops the client with this future, so the next attempt opens a new connection.
    async fn attempt(&mut self, body: Bytes) -> Result<(), Failure> {
        let fingerprint = self.destination.tls.fingerprint().await;
        let (client, loaded) = match self.client.take() {
            Some(kept) if kept.1 == fingerprint => kept,
            kept => match transport::client(&self.destination).await {
                Ok(client) => (client, fingerprint),
                // During a renewal, the certificate and the key may briefly not match.
                Err(failure) => kept.ok_or(failure)?,
            },
        };
        let outcome = Box::pin(transport::export(&client, &self.destination, body)).await;
        // A new client reloads the system's CAs, and reports files that have remained invalid.
        if !matches!(outcome, Err(Failure { kind: FailureKind::Tls | FailureKind::Transient, .. })) {
            self.client = Some((client, loaded));
        }
        outcome
    }
}
