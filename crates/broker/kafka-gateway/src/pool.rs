//! The memory of all connections' requests and responses, by principal.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll},
};

use semel_runtime::budget::{Acquire, Budget, Permit, Principal, memory, request_entries_max};

use crate::{inbound::Progress, large_buffers::LargeBuffers};

/// The responses that a connection may have, whatever its principal's others have.
const FREE_RESPONSE_BYTES: usize = 64 << 10;

/// A frame that has arrived is always counted, so a share can be passed by what one read brings; what it holds back is reading more.
/// When half-received frames fill it, one connection at a time may pass it, or none would ever be finished. It keeps the pass
/// until its request is answered, or whole frames would pile up.
///
/// Large frames take only half of a share, and beyond that wait for the pass. So their slow senders hold up no other requests.
#[derive(Debug)]
pub(crate) struct Pool {
    requests: Budget,
    passes: Budget,
    /// What those with a pass have taken. It holds nobody back until their frames are whole.
    overdrawn: AtomicUsize,
    entries: Budget,
    rebalances: Budget,
    responses: Budget,
    pub(crate) buffers: Arc<LargeBuffers>,
}

impl Pool {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            requests: Budget::new("kafka_request_bytes", limit),
            passes: Budget::new("kafka_overdrafts", 1),
            overdrawn: AtomicUsize::new(0),
            entries: Budget::new("kafka_request_entries", 2 * request_entries_max()),
            rebalances: Budget::of_memory(memory::KAFKA_REBALANCES, 256 << 20),
            responses: Budget::of_memory(memory::KAFKA_RESPONSES, 256 << 20),
            buffers: Arc::new(LargeBuffers::new(memory::KAFKA_BUFFERS.bytes(limit.min(256 << 20)))),
        }
    }

    pub(crate) fn used(&self) -> usize {
        self.requests.used() + self.overdrawn.load(Relaxed)
    }

    /// Whether a connection waits for memory to read a request into.
    pub(crate) fn is_wanted(&self) -> bool {
        self.requests.has_waiters() || self.passes.has_waiters()
    }
}

/// One connection's part of the pool; gives everything back when dropped.
#[derive(Debug)]
pub(crate) struct Share {
    pool: Arc<Pool>,
    requests: Permit,
    responses: Permit,
    pass: Option<Pass>,
    /// The pass of a frame that is whole.
    spent_pass: Option<Pass>,
    /// For bytes, and for the pass.
    wait: Option<(Option<Acquire>, Option<Acquire>)>,
}

/// The right to finish a frame beyond the share.
#[derive(Debug)]
struct Pass {
    pool: Arc<Pool>,
    bytes: usize,
    _permit: Permit,
}

impl Drop for Pass {
    fn drop(&mut self) {
        self.pool.overdrawn.fetch_sub(self.bytes, Relaxed);
    }
}

impl Share {
    pub(crate) fn new(pool: Arc<Pool>, principal: &Principal) -> Self {
        let [requests, responses] =
            [&pool.requests, &pool.responses].map(|budget| budget.of(principal.clone()).charge(0));
        Self { pool, requests, responses, pass: None, spent_pass: None, wait: None }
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
    /// Only a connection that holds part of a frame may use the pass.
    pub(crate) fn ask(&mut self, bytes: usize, progress: Progress, cx: &mut Context<'_>) -> bool {
        if self.pass.is_none() {
            if self.wait.is_none() && self.try_take(bytes, progress) {
                return true;
            }
            let share = self.requests.share();
            let (room, pass) = self.wait.get_or_insert_with(|| {
                let pass = || self.pool.passes.of(share.principal().clone()).acquire(1);
                (
                    (progress != Progress::WithinLarge).then(|| share.acquire(bytes)),
                    (progress != Progress::Between).then(pass),
                )
            });
            let mut poll = |wait: &mut Option<Acquire>| wait.as_mut().map(|wait| Pin::new(wait).poll(cx));
            if let Some(Poll::Ready(_granted)) = poll(room) {
                self.take(bytes);
                self.stop_waiting();
                return true;
            }
            let Some(Poll::Ready(_permit)) = poll(pass) else { return false };
            self.pass = Some(Pass { pool: self.pool.clone(), bytes: 0, _permit });
            self.stop_waiting();
        }
        self.pass.iter_mut().for_each(|pass| pass.bytes += bytes);
        self.pool.overdrawn.fetch_add(bytes, Relaxed);
        true
    }

    fn try_take(&mut self, bytes: usize, progress: Progress) -> bool {
        let share = self.requests.share();
        (progress != Progress::WithinLarge || share.held() + bytes <= share.limit() / 2)
            && self.requests.try_grow(bytes)
    }

    /// Whether a request for bytes is waiting.
    pub(crate) fn is_waiting(&self) -> bool {
        self.wait.is_some()
    }

    /// For a connection that no longer reads, and so must not be given the pass.
    pub(crate) fn stop_waiting(&mut self) {
        self.wait = None;
    }

    /// A frame is whole, and counts like any other.
    pub(crate) fn finish_frame(&mut self) {
        if let Some(mut pass) = self.pass.take() {
            self.take(pass.bytes);
            self.pool.overdrawn.fetch_sub(std::mem::take(&mut pass.bytes), Relaxed);
            self.spent_pass = Some(pass);
        }
    }

    /// Lets others pass, if the share is within its limit again or this connection `is_answered` in full.
    pub(crate) fn return_pass(&mut self, is_answered: bool) {
        let share = self.requests.share();
        self.spent_pass.take_if(|_| is_answered || share.held() <= share.limit());
    }

    /// Room to work on a request with many entries.
    pub(crate) fn entries(&self, entries: usize) -> Acquire {
        self.pool.entries.of(self.principal().clone()).acquire(entries)
    }

    /// Whether its principal's requests take a quarter of its share. Those that may wait for long must leave the rest to the others.
    pub(crate) fn is_crowded(&self) -> bool {
        let share = self.requests.share();
        share.held() > share.limit() / 4
    }

    /// Room for a request that waits for other members of its group, whose requests it must not keep from being read.
    pub(crate) fn rebalance(&self, bytes: usize) -> Option<Permit> {
        let share = self.pool.rebalances.of(self.principal().clone());
        if bytes == 0 { Some(share.charge(0)) } else { share.try_acquire(bytes) }
    }

    /// Whether its principal's unread responses take a quarter of its share, which leaves room for busy users beside it.
    pub(crate) fn are_responses_scarce(&self) -> bool {
        let share = self.responses.share();
        share.held() > share.limit() / 4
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
        assert!(a.ask(80, Progress::Between, &mut cx));
        assert!(b.ask(20, Progress::Between, &mut cx) && !b.is_waiting());
        assert!(!b.ask(30, Progress::Between, &mut cx));
        drop(a);
        assert_eq!(count.0.load(Ordering::SeqCst), 1);
        assert!(b.ask(30, Progress::Between, &mut cx));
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
        assert!(a.ask(50, Progress::Within, &mut cx) && b.ask(50, Progress::Within, &mut cx));
        assert!(a.ask(40, Progress::Within, &mut cx), "one may pass the bound");
        assert!(!b.ask(40, Progress::Within, &mut cx), "but not two");
        a.finish_frame();
        a.return_pass(false);
        assert!(!b.ask(40, Progress::Within, &mut cx), "nor the next while the first is in memory");
        a.return_pass(true);
        assert!(b.ask(40, Progress::Within, &mut cx));
        drop((a, b));
        assert_eq!(pool.used(), 0);
    }

    #[test]
    fn large_frames_leave_half_of_the_share_to_others() {
        let pool = Arc::new(Pool::new(100));
        let mut cx = Context::from_waker(Waker::noop());
        let [mut a, mut b, mut c, mut small] = [(); 4].map(|()| Share::new(pool.clone(), &Principal::Node));
        assert!(a.ask(50, Progress::WithinLarge, &mut cx) && b.ask(100, Progress::WithinLarge, &mut cx));
        assert!(!c.ask(10, Progress::WithinLarge, &mut cx) && pool.is_wanted());
        assert!(small.ask(50, Progress::Between, &mut cx));
        assert_eq!(pool.used(), 200);
        b.finish_frame();
        b.return_pass(true);
        assert!(!small.ask(0, Progress::Between, &mut cx), "a whole frame counts");
        assert!(c.ask(10, Progress::WithinLarge, &mut cx));
        drop((a, b, c, small));
        assert_eq!(pool.used(), 0);
    }
}
