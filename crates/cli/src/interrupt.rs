//! The signals that end a member of a group in order.

use tokio::signal::unix::{SignalKind, signal};

use crate::failure::Failure;

/// Completes at SIGINT or SIGTERM. Both are caught from this call on, so that none is missed before the first poll.
pub(crate) fn stop_signal() -> Result<impl Future<Output = ()>, Failure> {
    let watch =
        |kind| signal(kind).map_err(|cause| Failure::other(format!("cannot watch for signals: {cause}")));
    let (mut interrupt, mut terminate) = (watch(SignalKind::interrupt())?, watch(SignalKind::terminate())?);
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}
