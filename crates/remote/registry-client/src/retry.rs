//! Waits out an outage or a rate limit.

use std::time::Duration;

use semel_model::Backoff;
use tokio::time::{Instant, sleep};

use crate::{Error, ErrorKind};

const BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(200));

/// Repeats a call while the registry is unavailable, for about `limit`.
pub async fn retry<T, F: Future<Output = Result<T, Error>>>(
    limit: Duration,
    call: impl Fn() -> F,
) -> Result<T, Error> {
    let (began, mut retries) = (Instant::now(), BACKOFF.for_at_least(limit));
    loop {
        match call().await {
            Err(error) if error.kind == ErrorKind::Unavailable && !error.is_unknown_call() => {
                sleep(retries.next_delay(began.elapsed()).ok_or(error)?).await;
            }
            result => return result,
        }
    }
}
