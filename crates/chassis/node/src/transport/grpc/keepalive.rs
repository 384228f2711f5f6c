//! The keepalive timer of one connection, which a stream with a timeout of its own can suspend.
//!
//! When its client reads slowly, a proxy stops reading from the socket, and a ping waits behind the unread responses. A longer ping
//! timeout would not be enough: while h2 cannot write a ping it reads nothing, not even the client's acknowledgements.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use hyper::rt::{Sleep, Timer};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Controls the HTTP/2 pings of a connection. Each of its requests has it as an extension.
#[derive(Clone, Debug)]
pub struct Keepalive {
    interval: Duration,
    suspended_until: Arc<Mutex<Instant>>,
}

impl Keepalive {
    pub(super) fn new(interval: Duration) -> Self {
        Self { interval, suspended_until: Arc::new(Mutex::new(Instant::now())) }
    }

    /// How long the connection is silent before it is pinged.
    #[must_use]
    pub const fn interval(&self) -> Duration {
        self.interval
    }

    /// For at least this long, no ping is sent and none times out.
    pub fn suspend(&self, duration: Duration) {
        let mut until = self.suspended_until.lock();
        *until = until.max(Instant::now() + duration);
    }
}

// hyper's HTTP/2 server sleeps only for the next ping, and for the response to it.
impl Timer for Keepalive {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: std::time::Instant) -> Pin<Box<dyn Sleep>> {
        let sleep = Box::pin(tokio::time::sleep_until(deadline.into()));
        Box::pin(SuspendableSleep { sleep, suspended_until: self.suspended_until.clone() })
    }

    fn now(&self) -> std::time::Instant {
        Instant::now().into_std()
    }
}

struct SuspendableSleep {
    sleep: Pin<Box<tokio::time::Sleep>>,
    suspended_until: Arc<Mutex<Instant>>,
}

impl Sleep for SuspendableSleep {}

impl Future for SuspendableSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            ready!(self.sleep.as_mut().poll(cx));
            let until = *self.suspended_until.lock();
            if until <= self.sleep.deadline() {
                return Poll::Ready(());
            }
            self.sleep.as_mut().reset(until);
        }
    }
}
