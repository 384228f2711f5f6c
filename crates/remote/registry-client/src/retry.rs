//! Waits out an outage or a rate limit.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::{Error, ErrorKind};

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Repeats a call while the registry is unavailable, for about `limit`.
pub async fn retry<T, F: Future<Output = Result<T, Error>>>(
    limit: Duration,
    call: impl Fn() -> F,
) -> Result<T, Error> {
    let deadline = Instant::now() + limit;
    loop {
        match call().await {
            Err(error)
                if error.kind == ErrorKind::Unavailable
                    && !error.is_unknown_call()
                    && Instant::now() < deadline =>
            {
                sleep(RETRY_INTERVAL).await
            }
            result => return result,
        }
    }
}
