//! A shard's request queue. Each principal has a share of it, and they take turns: a request waits for its principal's earlier ones,
//! but not for another's backlog. The one that has used the least of the shard's time is next (start-time fair queuing).

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use semel_rsm::shard::Unavailable;
use semel_runtime::budget::{Budget, Permit, Principal};
use tokio::sync::mpsc;

/// All principals together hold at most so many times the limit of a budget.
pub(crate) const TOTAL_PER_LIMIT: usize = 3;

pub(crate) struct InboxSender<T> {
    budget: Budget,
    channel: mpsc::Sender<(Permit, T)>,
}

pub(crate) struct Inbox<T> {
    channel: mpsc::Receiver<(Permit, T)>,
    /// None is empty.
    queues: BTreeMap<Principal, VecDeque<(Permit, T)>>,
    /// In time used: where the last request began. A principal that was idle begins here, so it cannot save time up.
    virtual_time: Duration,
    /// Where the next requests begin of those that are ahead of it.
    ahead: BTreeMap<Principal, Duration>,
    last_served: Principal,
}

/// One user alone can queue `limit` requests.
pub(crate) fn inbox<T>(limit: usize) -> (InboxSender<T>, Inbox<T>) {
    let (sender, channel) = mpsc::channel(limit.saturating_mul(TOTAL_PER_LIMIT));
    let sender = InboxSender { budget: Budget::new("shard_queue", limit), channel: sender };
    (
        sender,
        Inbox {
            channel,
            queues: BTreeMap::new(),
            virtual_time: Duration::ZERO,
            ahead: BTreeMap::new(),
            last_served: Principal::Node,
        },
    )
}

impl<T> InboxSender<T> {
    /// Never waits, which keeps a connection's requests in order.
    pub(crate) fn send(&self, principal: Principal, request: T) -> Result<(), Unavailable> {
        let permit = self.budget.of(principal).try_acquire(1).ok_or(Unavailable::Busy)?;
        self.channel.try_send((permit, request)).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => Unavailable::Busy,
            mpsc::error::TrySendError::Closed(_) => Unavailable::NotCoordinator,
        })
    }

    pub(crate) fn queued(&self) -> usize {
        self.budget.used()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.channel.is_closed()
    }
}

impl<T> Inbox<T> {
    /// `None` when the sender has gone. Dropping the future loses nothing.
    pub(crate) async fn recv(&mut self) -> Option<T> {
        if self.queues.is_empty() {
            let first = self.channel.recv().await?;
            self.enqueue(first);
        } else {
            tokio::task::coop::consume_budget().await;
        }
        while let Ok(next) = self.channel.try_recv() {
            self.enqueue(next);
        }
        let start_of = |principal| self.ahead.get(principal).copied().unwrap_or(self.virtual_time);
        let (start, next) = self.queues.keys().map(|principal| (start_of(principal), principal)).min()?;
        (self.virtual_time, self.last_served) = (start, next.clone());
        // Turns pass also where the clock is too coarse to measure a request.
        self.charge(Duration::from_micros(1));
        self.ahead.retain(|_, next_start| *next_start > start);
        let queue = self.queues.get_mut(&self.last_served)?;
        let (_, request) = queue.pop_front()?;
        if queue.is_empty() {
            self.queues.remove(&self.last_served);
        }
        Some(request)
    }

    /// Counts time that the last request took.
    pub(crate) fn charge(&mut self, time: Duration) {
        *self.ahead.entry(self.last_served.clone()).or_insert(self.virtual_time) += time;
    }

    /// Drops what waits, and takes no more.
    pub(crate) fn close(&mut self) {
        self.channel.close();
        while self.channel.try_recv().is_ok() {}
        self.queues.clear();
    }

    fn enqueue(&mut self, queued: (Permit, T)) {
        self.queues.entry(queued.0.share().principal().clone()).or_default().push_back(queued);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_full_share_neither_refuses_nor_delays_others() {
        let (sender, mut inbox) = inbox(6);
        let user = |name: &str| Principal::User(name.into());
        (0..6).for_each(|number| sender.send(user("a"), number).unwrap());
        assert_eq!(sender.send(user("a"), 6), Err(Unavailable::Busy));
        sender.send(user("b"), 10).unwrap();
        sender.send(Principal::Node, 20).unwrap();
        for expected in [20, 0, 10, 1, 2] {
            assert_eq!(inbox.recv().await, Some(expected));
        }
        inbox.close();
        assert_eq!((sender.send(user("a"), 7), sender.queued()), (Err(Unavailable::NotCoordinator), 0));
    }

    #[tokio::test]
    async fn turns_go_by_time_used() {
        let (sender, mut inbox) = inbox(100);
        let send = |user: &'static str| sender.send(Principal::User(user.into()), user).unwrap();
        send("a");
        (0..7).for_each(|_| send("b"));
        let mut order = String::new();
        for _ in 0..11 {
            let user = inbox.recv().await.unwrap();
            inbox.charge(Duration::from_millis(if user == "a" { 30 } else { 10 }));
            // An empty queue cancels no debt.
            if user == "a" {
                send(user);
            }
            order += user;
        }
        assert_eq!(order, "abbbabbbaba");
    }
}
