//! Threads for parsing and comparing schemas.

use std::sync::LazyLock;

use semel_runtime::budget::{Budget, Principal};
use semel_schema::subjects::Response;

static THREADS: LazyLock<Budget> = LazyLock::new(|| {
    Budget::new("registry_threads", std::thread::available_parallelism().map_or(1, usize::from).max(4))
});

/// Runs `work` within the principal's share of the threads. A panic becomes a 500.
pub(crate) async fn run<T: Send + 'static>(
    principal: &Principal,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Response> {
    let permit = THREADS.of(principal.clone()).acquire(1).await;
    // The work continues if its caller disconnects, so it keeps the permit.
    let done = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    done.await.map_err(internal_error)
}

pub(crate) fn internal_error(error: impl std::fmt::Display) -> Response {
    tracing::error!(%error, "a schema registry request failed unexpectedly");
    Response::error(500, 500, "internal error; see the registry's log")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_is_a_500_and_frees_its_thread() {
        let failed = run::<()>(&Principal::Node, || panic!("a bug")).await;
        assert_eq!((failed.err().map(|response| response.status), THREADS.used()), (Some(500), 0));
    }
}
