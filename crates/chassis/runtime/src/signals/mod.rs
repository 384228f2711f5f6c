//! How every Semel program responds to signals. `docs/reference/signals.md` describes the result.
//!
//! A program calls [`install`] first, and awaits [`stop_requested`] wherever it can stop cleanly. A stop signal that nothing is waiting
//! for ends the process. That one rule covers startup, short commands and a second Ctrl-C.
//!
//! Signals are handled on a dedicated thread, so they work before the runtime starts and while it is blocked on a full pipe.

mod dispatch;
mod os;

use std::{
    io::{self, IsTerminal as _},
    sync::OnceLock,
    time::Duration,
};

pub use os::kill_with_parent;

/// The kinds of program that respond differently to signals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProgramKind {
    /// Ignores SIGHUP.
    Daemon,
    /// Stops on SIGHUP.
    Foreground,
}

impl ProgramKind {
    /// For a server that people run both from a shell and under a supervisor.
    #[must_use]
    pub fn daemon_unless_interactive() -> Self {
        if io::stdin().is_terminal() || io::stdout().is_terminal() || io::stderr().is_terminal() {
            Self::Foreground
        } else {
            Self::Daemon
        }
    }
}

/// A signal that asks the program to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopSignal {
    /// SIGHUP: the terminal was closed.
    Hangup,
    /// SIGINT: Ctrl-C.
    Interrupt,
    /// SIGTERM.
    Terminate,
}

/// Installs the signal handlers of the process. Only the first call has an effect.
///
/// Errors: the process is out of file descriptors or threads.
pub fn install(kind: ProgramKind) -> io::Result<()> {
    static INSTALLED: OnceLock<io::Result<()>> = OnceLock::new();
    let installed = INSTALLED.get_or_init(|| dispatch::start(kind)).as_ref().copied();
    installed.map_err(|cause| io::Error::new(cause.kind(), format!("cannot watch for signals: {cause}")))
}

/// Completes at the first stop signal after this call, even if that arrives before the first poll. Call [`install`] first.
///
/// With a `timeout`, the process is ended that long after SIGTERM or SIGHUP. After Ctrl-C, a person decides how long to wait.
pub fn stop_requested(timeout: Option<Duration>) -> impl Future<Output = StopSignal> + Send {
    let signal = dispatch::subscribe(timeout);
    async { signal.await.expect("a sender is kept until it has sent or its receiver is dropped") }
}
