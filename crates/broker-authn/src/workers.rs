//! Threads for the computations that unauthenticated clients can cause.

use std::{sync::LazyLock, time::Duration};

use tokio::sync::Semaphore;

use crate::Refused;

/// How long a login waits for its turn.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

/// Each kind has its own, so that a flood of guessed passwords holds up no token.
pub(crate) static PASSWORDS: Workers = Workers::new();
pub(crate) static TOKENS: Workers = Workers::new();

/// A bound of the process: a quarter of its cores, and at least one.
pub(crate) struct Workers(LazyLock<Semaphore>);

impl Workers {
    const fn new() -> Self {
        Self(LazyLock::new(|| {
            Semaphore::new(std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(4)))
        }))
    }

    /// Runs `work` on a blocking thread, in the order of the calls.
    pub(crate) async fn run<T: Send + 'static>(
        &'static self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Refused> {
        let turn = tokio::time::timeout(QUEUE_TIMEOUT, self.0.acquire()).await;
        let permit = turn.ok().and_then(Result::ok).ok_or(Refused::Busy)?;
        // The permit goes along: the work goes on when its caller hangs up.
        let done = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        done.await.map_err(|_| Refused::Busy)
    }
}
