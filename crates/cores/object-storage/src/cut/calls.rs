//! Concurrent calls and timeouts, without a runtime.

use std::{convert::Infallible, future::poll_fn, pin::pin, task::Poll, time::Duration};

use crate::cut::AttemptHost;

/// `None` if `work` takes longer than `limit`.
pub(crate) async fn timeout<T>(
    host: &dyn AttemptHost,
    limit: Duration,
    work: impl Future<Output = T>,
) -> Option<T> {
    let began = host.monotonic();
    let deadline = || began + limit;
    let (mut work, mut timer) = (pin!(work), host.sleep_until(&deadline));
    poll_fn(|context| match work.as_mut().poll(context) {
        Poll::Ready(result) => Poll::Ready(Some(result)),
        Poll::Pending => timer.as_mut().poll(context).map(|()| None),
    })
    .await
}

/// Runs all at once until one fails. The results are in the order of the calls.
pub(crate) async fn try_join_all<T, E>(
    calls: impl Iterator<Item = impl Future<Output = Result<T, E>>>,
) -> Result<Vec<T>, E> {
    let mut calls: Vec<_> = calls.map(|call| (Box::pin(call), None)).collect();
    poll_fn(|context| {
        for (call, result) in calls.iter_mut().filter(|(_, result)| result.is_none()) {
            if let Poll::Ready(response) = call.as_mut().poll(context) {
                *result = Some(response?);
            }
        }
        if calls.iter().any(|(_, result)| result.is_none()) {
            return Poll::Pending;
        }
        Poll::Ready(Ok(calls.drain(..).filter_map(|(_, result)| result).collect()))
    })
    .await
}

/// Runs all at once, each to its end.
pub(crate) async fn join_all<T>(calls: impl Iterator<Item = impl Future<Output = T>>) -> Vec<T> {
    let Ok(results) = try_join_all(calls.map(|call| async { Ok::<_, Infallible>(call.await) })).await;
    results
}
