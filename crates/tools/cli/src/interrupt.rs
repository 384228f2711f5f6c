//! Stopping a long-running command cleanly on a signal.

use std::time::Duration;

use futures::FutureExt as _;
use semel_runtime::signals::ProgramKind;

use crate::failure::Failure;

/// What a command still has to do after the signal. The time for it is limited, because a write to a full pipe may block forever.
#[derive(Clone, Copy)]
pub(crate) enum Cleanup {
    /// Flush its output.
    Local,
    /// Leave its group, or wait for records in flight.
    Remote,
}

/// Completes at the first SIGINT, SIGTERM or SIGHUP after this call.
pub(crate) fn stop_signal(cleanup: Cleanup) -> Result<impl Future<Output = ()>, Failure> {
    semel_runtime::signals::install(ProgramKind::Foreground).map_err(|error| Failure::chain(&error))?;
    let timeout = Duration::from_secs(match cleanup {
        Cleanup::Local => 2,
        // Longer than the consumer's own timeout for leaving, so that its error is reported.
        Cleanup::Remote => 35,
    });
    Ok(semel_runtime::signals::stop_requested(Some(timeout)).map(drop))
}
