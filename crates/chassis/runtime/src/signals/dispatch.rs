//! The thread that receives signals and decides what each one does.

use std::{
    ffi::c_int,
    io,
    sync::{Mutex, MutexGuard, PoisonError, mpsc},
    thread,
    time::Duration,
};

use signal_hook::{
    consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2},
    iterator::Signals,
    low_level::signal_name,
};
use tokio::{sync::oneshot, time::Instant};

use crate::signals::{ProgramKind, StopSignal, os};

/// `timeout` sends its signal to its child and again to the process group. That is one request, not two.
const DUPLICATE_WINDOW: Duration = Duration::from_millis(100);
const LOG_TIMEOUT: Duration = Duration::from_millis(200);

struct Waiter {
    sender: oneshot::Sender<StopSignal>,
    timeout: Option<Duration>,
}

pub(crate) fn subscribe(timeout: Option<Duration>) -> oneshot::Receiver<StopSignal> {
    let (sender, receiver) = oneshot::channel();
    let mut waiters = waiters();
    waiters.retain(|waiter| !waiter.sender.is_closed());
    waiters.push(Waiter { sender, timeout });
    receiver
}

pub(crate) fn start(kind: ProgramKind) -> io::Result<()> {
    let mut handled = vec![SIGTERM, SIGINT, SIGUSR1, SIGUSR2];
    // Under nohup it stays ignored, also for child processes.
    if !os::is_ignored(SIGHUP) {
        handled.push(SIGHUP);
    }
    // Any other process keeps the default action, whose core dump shows the moment of the signal.
    if os::is_init() {
        handled.push(SIGQUIT);
    }
    let mut dispatcher = Dispatcher { kind, is_background_job: os::is_ignored(SIGINT), last_request: None };
    let mut signals = Signals::new(handled)?;
    thread::Builder::new()
        .name("signals".to_owned())
        .spawn(move || signals.forever().for_each(|number| dispatcher.handle(number)))?;
    Ok(())
}

struct Dispatcher {
    kind: ProgramKind,
    /// A script starts its background jobs with SIGINT ignored. `kill -INT` still stops them cleanly, but must not kill them.
    is_background_job: bool,
    last_request: Option<(StopSignal, Instant)>,
}

impl Dispatcher {
    fn handle(&mut self, number: c_int) {
        let signal = signal_name(number);
        let request = match number {
            SIGTERM => StopSignal::Terminate,
            SIGINT => StopSignal::Interrupt,
            SIGHUP if self.kind != ProgramKind::Daemon => StopSignal::Hangup,
            SIGQUIT => os::terminate(number),
            _ => {
                return log(move || {
                    tracing::info!(
                        signal,
                        "ignoring the signal; restart to apply a changed configuration file"
                    )
                });
            }
        };
        // A closing terminal sends SIGHUP more than once, and systemd sends it together with SIGTERM at the end of a session.
        let is_duplicate = self.last_request.is_some_and(|(last, at)| {
            request == StopSignal::Hangup
                || ([request, StopSignal::Hangup].contains(&last) && at.elapsed() < DUPLICATE_WINDOW)
        });
        if is_duplicate {
            return;
        }
        let waiting: Vec<Waiter> = waiters().drain(..).filter(|waiter| !waiter.sender.is_closed()).collect();
        if !waiting.is_empty() {
            log(move || tracing::info!(signal, "stopping"));
            self.last_request = Some((request, Instant::now()));
            let timeout = waiting.iter().filter_map(|waiter| waiter.timeout).max();
            for waiter in waiting {
                let _ = waiter.sender.send(request);
            }
            if let Some(timeout) = timeout
                && request != StopSignal::Interrupt
            {
                drop(thread::Builder::new().spawn(move || {
                    thread::sleep(timeout);
                    os::terminate(number)
                }));
            }
        } else if self.last_request.is_some() {
            log(move || tracing::warn!(signal, "second signal, exiting without a clean stop"));
            os::exit(number);
        } else if request != StopSignal::Interrupt || !self.is_background_job {
            os::terminate(number);
        }
    }
}

fn waiters() -> MutexGuard<'static, Vec<Waiter>> {
    static WAITERS: Mutex<Vec<Waiter>> = Mutex::new(Vec::new());
    WAITERS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Logs from another thread, because standard error may be a pipe that nobody reads.
fn log(write: impl FnOnce() + Send + 'static) {
    let (done, finished) = mpsc::channel::<()>();
    drop(thread::Builder::new().spawn(move || {
        write();
        drop(done);
    }));
    let _ = finished.recv_timeout(LOG_TIMEOUT);
}
