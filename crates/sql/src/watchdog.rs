//! A timeout for the statements of a sink's handler, which uses the connection directly.
//!
//! Every answer of the database wakes the handler. So one that nothing has woken for long enough waits for a dead connection,
//! however long its many statements may take together.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

use futures::task::AtomicWaker;
use tokio::time::{Sleep, sleep};

/// Ends a future that is not woken for `limit`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Watchdog {
    pub(crate) limit: Duration,
}

/// The future of [`Watchdog::watch`].
pub(crate) struct Watched<F> {
    future: Pin<Box<F>>,
    limit: Duration,
    deadline: Pin<Box<Sleep>>,
    activity: Arc<Activity>,
}

/// The watched future's own waker: its task may be woken for other reasons too.
struct Activity {
    was_woken: AtomicBool,
    task: AtomicWaker,
}

impl Watchdog {
    /// The future's output; `None` if the watchdog fired.
    pub(crate) fn watch<F: Future>(self, future: F) -> Watched<F> {
        Watched {
            future: Box::pin(future),
            limit: self.limit,
            deadline: Box::pin(sleep(self.limit)),
            activity: Arc::new(Activity { was_woken: AtomicBool::new(true), task: AtomicWaker::new() }),
        }
    }
}

impl<F: Future> Future for Watched<F> {
    type Output = Option<F::Output>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { future, limit, deadline, activity } = self.get_mut();
        activity.task.register(context.waker());
        if activity.was_woken.swap(false, Ordering::AcqRel) {
            let waker = Waker::from(activity.clone());
            if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
                return Poll::Ready(Some(output));
            }
            deadline.set(sleep(*limit));
        }
        deadline.as_mut().poll(context).map(|()| None)
    }
}

impl Wake for Activity {
    fn wake(self: Arc<Self>) {
        self.was_woken.store(true, Ordering::Release);
        self.task.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(2);

    async fn steps(count: u32, each: Duration) {
        for _ in 0..count {
            sleep(each).await;
        }
    }

    #[tokio::test]
    async fn it_limits_each_wait_and_not_their_sum() {
        let watchdog = Watchdog { limit: 10 * STEP };
        assert_eq!(watchdog.watch(steps(30, STEP)).await, Some(()));
        assert_eq!(Watchdog { limit: Duration::MAX }.watch(steps(1, STEP)).await, Some(()));
        tokio::select! {
            watched = watchdog.watch(std::future::pending::<()>()) => assert_eq!(watched, None),
            () = steps(1_000, STEP) => panic!("another future of its task has kept it alive"),
        }
    }
}
