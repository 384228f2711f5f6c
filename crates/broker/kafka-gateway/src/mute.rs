//! The rest of a connection whose client is over its quota (KIP-219).

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::time::{Instant, Sleep, sleep_until};

/// How often a long rest asks whether its quota was raised or removed.
const STEP: Duration = Duration::from_secs(1);

/// A rest that is under way.
pub(crate) struct Mute {
    end: Instant,
    step: Pin<Box<Sleep>>,
}

impl Mute {
    pub(crate) fn new(now: Instant, pause: Duration) -> Self {
        Self { end: now + pause, step: Box::pin(sleep_until(now + pause.min(STEP))) }
    }

    pub(crate) const fn end(&self) -> Instant {
        self.end
    }

    /// Ready at its end, which `owed` can bring nearer and never puts off: the client's other connections must not starve this one.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>, owed: impl Fn() -> Duration) -> Poll<()> {
        loop {
            ready!(self.step.as_mut().poll(cx));
            let now = Instant::now();
            if now < self.end {
                self.end = self.end.min(now + owed());
            }
            if self.end <= now {
                return Poll::Ready(());
            }
            self.step.as_mut().reset(self.end.min(now + STEP));
        }
    }
}
