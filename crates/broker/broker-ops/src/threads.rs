//! Users' shares of the process's threads.
//!
//! Any read or append may wait for a disk, or for a lock whose holder does, and keeps its thread meanwhile. Whether it will is not known
//! before. So a client's task needs a permit for as long as it is on a thread, and none while it awaits something.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::{
        LazyLock,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
};

use semel_broker_replicas::Failure;
use semel_kafka_wire::ErrorCode;
use semel_runtime::budget::{Acquire, Budget, Permit, Principal};
use tokio::{sync::oneshot, task::spawn_blocking};

/// The threads of this process that work for clients. All users together have five eighths of the threads.
pub static CLIENT_THREADS: LazyLock<ClientThreads> = LazyLock::new(|| {
    let threads = semel_runtime::blocking_threads_max();
    ClientThreads {
        uncharged: AtomicUsize::new(threads / 16),
        budget: Budget::new("client_threads", threads * 3 / 8),
    }
});

/// See [`CLIENT_THREADS`].
pub struct ClientThreads {
    /// Those that are free, and only counted. While nothing waits for a disk just the workers run, and they need not meet at the budget's lock.
    uncharged: AtomicUsize,
    budget: Budget,
}

/// The right to keep a thread. Never to be held across an await.
pub struct ThreadPermit {
    uncharged: Option<&'static AtomicUsize>,
    _charged: Option<Permit>,
}

impl Drop for ThreadPermit {
    fn drop(&mut self) {
        if let Some(free) = self.uncharged {
            free.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl ClientThreads {
    /// `None` if it would have to wait, which nodes never do.
    pub fn try_acquire(&'static self, principal: impl FnOnce() -> Principal) -> Option<ThreadPermit> {
        if self.uncharged.try_update(Ordering::Relaxed, Ordering::Relaxed, |free| free.checked_sub(1)).is_ok()
        {
            return Some(ThreadPermit { uncharged: Some(&self.uncharged), _charged: None });
        }
        let _charged = match principal() {
            Principal::Node => None,
            client => Some(self.budget.of(client).try_acquire(1)?),
        };
        Some(ThreadPermit { uncharged: None, _charged })
    }

    /// `queued` keeps the caller's place, and gets the permit also while it is not polled. So this is for the top of a task only.
    pub fn poll_acquire(
        &'static self,
        principal: impl Fn() -> Principal,
        queued: &mut Option<Acquire>,
        cx: &mut Context<'_>,
    ) -> Poll<ThreadPermit> {
        if queued.is_none()
            && let Some(permit) = self.try_acquire(&principal)
        {
            return Poll::Ready(permit);
        }
        let permit =
            ready!(Pin::new(queued.get_or_insert_with(|| self.budget.of(principal()).acquire(1))).poll(cx));
        *queued = None;
        Poll::Ready(ThreadPermit { uncharged: None, _charged: Some(permit) })
    }

    /// Runs all that a task does, with a permit for each poll. Must not be nested.
    pub async fn run<T>(&'static self, principal: Principal, task: impl Future<Output = T>) -> T {
        let (mut task, mut queued) = (pin!(task), None);
        poll_fn(|cx| {
            let _permit = ready!(self.poll_acquire(|| principal.clone(), &mut queued, cx));
            task.as_mut().poll(cx)
        })
        .await
    }

    /// Runs `work` on a blocking thread, unless the caller leaves before its turn. Errors: it has panicked.
    pub async fn offload<T: Send + 'static>(
        &'static self,
        principal: Principal,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let (mut sender, result) = oneshot::channel();
        let start = |permit: ThreadPermit, sender: oneshot::Sender<T>| {
            spawn_blocking(move || {
                let _permit = permit;
                // The caller may have left.
                let _ = sender.send(work());
            });
        };
        if let Some(permit) = self.try_acquire(|| principal.clone()) {
            start(permit, sender);
        } else {
            // In its own task: a stream whose client does not read is not polled, and would keep the permit.
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    () = sender.closed() => {}
                    permit = self.budget.of(principal).acquire(1) => {
                        start(ThreadPermit { uncharged: None, _charged: Some(permit) }, sender);
                    }
                }
            });
        }
        result
            .await
            .map_err(|_| Failure::new(ErrorCode::UnknownServerError, "the request's thread has failed"))
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use futures::{FutureExt as _, future::try_join_all};

    use super::*;

    fn threads(uncharged: usize, limit: usize) -> &'static ClientThreads {
        Box::leak(Box::new(ClientThreads {
            uncharged: uncharged.into(),
            budget: Budget::new("threads", limit),
        }))
    }

    fn user(name: &str) -> Principal {
        Principal::User(name.into())
    }

    #[test]
    fn a_user_on_a_stalled_disk_leaves_threads_to_others() {
        let (threads, disk) = (threads(1, 2), Arc::new(parking_lot::RwLock::new(())));
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .max_blocking_threads(6)
            .build()
            .unwrap();
        let stall = disk.write();
        let reads: Vec<_> = (0..40)
            .map(|index| {
                let disk = disk.clone();
                let read = move || drop(disk.read());
                runtime.spawn(threads.run(user("busy"), async move {
                    match index % 2 {
                        0 => tokio::task::block_in_place(read),
                        _ => threads.offload(user("busy"), read).await.unwrap(),
                    }
                }))
            })
            .collect();
        while threads.budget.used() < 2 {
            std::thread::yield_now();
        }
        for other in [user("quiet"), Principal::Node] {
            let (sender, done) = std::sync::mpsc::channel();
            runtime.spawn(threads.run(other.clone(), threads.offload(other, move || sender.send(()))));
            done.recv_timeout(Duration::from_secs(60)).unwrap();
        }
        drop(stall);
        runtime.block_on(try_join_all(reads)).unwrap();
    }

    #[tokio::test]
    async fn work_that_waits_or_is_not_polled_keeps_no_permit() {
        let threads = threads(0, 1);
        let mut idle = pin!(threads.run(user("a"), std::future::pending::<()>()));
        assert!(idle.as_mut().now_or_never().is_none());
        let held = threads.try_acquire(|| user("a")).unwrap();
        let mut unread = pin!(threads.offload(user("a"), || 1));
        assert!(unread.as_mut().now_or_never().is_none());
        tokio::task::yield_now().await;
        drop(held);
        assert_eq!(threads.offload(user("a"), || 2).await, Ok(2));
        assert_eq!(unread.await, Ok(1));
    }
}
