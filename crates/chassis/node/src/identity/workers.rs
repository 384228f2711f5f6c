//! Threads for the computations that unauthenticated clients can cause.

use std::{sync::LazyLock, time::Duration};

use semel_runtime::budget::{Budget, Principal};

/// How long a login waits for its turn.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

/// Each kind has its own, so that a flood of guessed passwords holds up no token.
pub(crate) static PASSWORDS: LazyLock<Workers> = LazyLock::new(|| Workers::new("password_checks"));
/// The workers that verify signatures.
pub static TOKENS: LazyLock<Workers> = LazyLock::new(|| Workers::new("token_checks"));

/// A login's turn did not come in time.
#[derive(Debug, thiserror::Error)]
#[error("too many logins are waiting")]
pub struct Busy;

/// A bound of the process: a quarter of its cores, and at least one.
pub struct Workers(Budget);

impl Workers {
    fn new(name: &'static str) -> Self {
        // Unauthenticated callers get an eighth.
        Self(Budget::new(name, std::thread::available_parallelism().map_or(1, |cores| 2 * cores.get())))
    }

    /// Runs `work` on a blocking thread, in the order of the calls.
    pub async fn run<T: Send + 'static>(
        &'static self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Busy> {
        let turn =
            tokio::time::timeout(QUEUE_TIMEOUT, self.0.of(Principal::Unauthenticated).acquire(1)).await;
        let permit = turn.map_err(|_| Busy)?;
        // The permit goes along: the work goes on when its caller hangs up.
        let done = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        done.await.map_err(|_| Busy)
    }
}
