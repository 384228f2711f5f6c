//! The memory of all connections' requests and responses, by principal.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use semel_runtime::budget::{Acquire, Budget, Permit, Principal, REQUEST_ENTRIES_MAX, memory};

use crate::large_buffers::LargeBuffers;

/// The responses that a connection may have, whatever its principal's others have.
const FREE_RESPONSE_BYTES: usize = 64 << 10;

/// A frame that has arrived is always counted, so a share can be passed by what one read brings; what it holds back is reading more.
/// When half-received frames fill it, one connection at a time may pass it, or none would ever be finished.
#[derive(Debug)]
pub(crate) struct Pool {
    requests: Budget,
    passes: Budget,
    entries: Budget,
    responses: Budget,
    pub(crate) buffers: Arc<LargeBuffers>,
}

impl Pool {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            requests: Budget::new("kafka_request_bytes", limit),
            passes: Budget::new("kafka_overdrafts", 1),
            entries: Budget::new("kafka_request_entries", 2 * REQUEST_ENTRIES_MAX),
            responses: Budget::of_memory(memory::KAFKA_RESPONSES, 256 << 20),
            buffers: Arc::new(LargeBuffers::new(memory::KAFKA_BUFFERS.bytes(limit.min(256 << 20)))),
        }
    }

    pub(crate) fn used(&self) -> usize {
        self.requests.used()
    }

    /// Whether a connection waits for memory to read a request into.
    pub(crate) fn is_wanted(&self) -> bool {
        self.requests.has_waiters()
    }
}

/// One connection's part of the pool; gives everything back when dropped.
#[derive(Debug)]
pub(crate) struct Share {
    pool: Arc<Pool>,
    requests: Permit,
    responses: Permit,
    pass: Option<Permit>,
    /// For bytes, and for the pass.
    wait: Option<(Acquire, Option<Acquire>)>,
}

impl Share {
    pub(crate) fn new(pool: Arc<Pool>, principal: &Principal) -> Self {
        let [requests, responses] =
            [&pool.requests, &pool.responses].map(|budget| budget.of(principal.clone()).charge(0));
        Self { pool, requests, responses, pass: None, wait: None }
    }

    pub(crate) fn principal(&self) -> &Principal {
        self.requests.share().principal()
    }

    pub(crate) fn belong_to(&mut self, principal: &Principal) {
        let before = std::mem::replace(self, Self::new(self.pool.clone(), principal));
        self.take(before.requests.amount());
    }

    /// Counts what is in memory already.
    pub(crate) fn take(&mut self, bytes: usize) {
        self.requests.resize(self.requests.amount() + bytes);
    }

    pub(crate) fn give(&mut self, bytes: usize) {
        self.requests.resize(self.requests.amount().saturating_sub(bytes));
    }

    /// Asks for `bytes` (0: whether reading is allowed at all) before memory is made. False: not now; the task of `cx` is woken to ask
    /// again.
    ///
    /// `partial` says that part of a frame is held, and so that the connection may use the pass.
    pub(crate) fn ask(&mut self, bytes: usize, partial: bool, cx: &mut Context<'_>) -> bool {
        if self.pass.is_some() {
            self.take(bytes);
            return true;
        }
        if self.wait.is_none() && self.requests.try_grow(bytes) {
            return true;
        }
        let share = self.requests.share();
        let (room, pass) = self.wait.get_or_insert_with(|| {
            (share.acquire(bytes), partial.then(|| self.pool.passes.of(share.principal().clone()).acquire(1)))
        });
        let granted = Pin::new(room).poll(cx);
        if granted.is_pending() {
            let Some(Poll::Ready(pass)) = pass.as_mut().map(|pass| Pin::new(pass).poll(cx)) else {
                return false;
            };
            self.pass = Some(pass);
        }
        self.take(bytes);
        self.stop_waiting();
        true
    }

    /// Whether a request for bytes is waiting.
    pub(crate) fn is_waiting(&self) -> bool {
        self.wait.is_some()
    }

    /// For a connection that no longer reads, and so must not be given the pass.
    pub(crate) fn stop_waiting(&mut self) {
        self.wait = None;
    }

    /// A frame is whole: others may pass now.
    pub(crate) fn return_pass(&mut self) {
        self.pass = None;
    }

    /// Room to work on a request with many entries.
    pub(crate) fn entries(&self, entries: usize) -> Acquire {
        self.pool.entries.of(self.principal().clone()).acquire(entries)
    }

    /// Counts the responses that the client has not read. False if its principal has too many.
    pub(crate) fn hold_responses(&mut self, bytes: usize) -> bool {
        let bytes = bytes.saturating_sub(FREE_RESPONSE_BYTES);
        if bytes > self.responses.amount() {
            return self.responses.try_grow(bytes - self.responses.amount());
        }
        self.responses.resize(bytes);
        true
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicUsize, Ordering},
        task::{Wake, Waker},
    };

    use super::*;

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    #[test]
    fn whoever_waits_is_woken_when_bytes_are_given_back() {
        let pool = Arc::new(Pool::new(100));
        let count = Arc::new(Count::default());
        let waker = Waker::from(count.clone());
        let mut cx = Context::from_waker(&waker);
        let (mut a, mut b) =
            (Share::new(pool.clone(), &Principal::Node), Share::new(pool.clone(), &Principal::Node));
        assert!(a.ask(80, false, &mut cx));
        assert!(b.ask(20, false, &mut cx) && !b.is_waiting());
        assert!(!b.ask(30, false, &mut cx));
        drop(a);
        assert_eq!(count.0.load(Ordering::SeqCst), 1);
        assert!(b.ask(30, false, &mut cx));
        assert_eq!(pool.used(), 50);
        drop(b);
        assert_eq!(pool.used(), 0);
    }

    #[test]
    fn half_received_frames_do_not_block_each_other_for_ever() {
        let pool = Arc::new(Pool::new(100));
        let waker = Waker::noop();
        let mut cx = Context::from_waker(waker);
        let (mut a, mut b) =
            (Share::new(pool.clone(), &Principal::Node), Share::new(pool.clone(), &Principal::Node));
        assert!(a.ask(50, true, &mut cx) && b.ask(50, true, &mut cx));
        assert!(a.ask(40, true, &mut cx), "one may pass the bound");
        assert!(!b.ask(40, true, &mut cx), "but not two");
        a.return_pass();
        assert!(b.ask(40, true, &mut cx));
        drop((a, b));
        assert_eq!(pool.used(), 0);
    }
}
