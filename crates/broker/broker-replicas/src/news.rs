//! Which partitions have moved, told to whoever subscribed: a partition stands in an inbox once, however often it moved.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use semel_model::TopicPartition;
use tokio::sync::Notify;

/// Where one reader of news finds them.
#[derive(Default)]
pub struct Inbox {
    told: Mutex<Vec<Arc<Subscription>>>,
    /// Something else is to be done.
    nudged: AtomicBool,
    filled: Arc<Notify>,
}

/// One reader's interest in one partition.
pub struct Subscription {
    /// The partition.
    pub id: TopicPartition,
    inbox: Arc<Inbox>,
    /// It stands in the inbox.
    told: AtomicBool,
    /// More has changed than a leader's offsets.
    is_urgent: AtomicBool,
}

/// A partition that has moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Update {
    /// The partition.
    pub id: TopicPartition,
    /// False if only its high watermark has.
    pub is_urgent: bool,
}

impl Inbox {
    /// A subscription that tells this inbox.
    pub fn subscribe(self: &Arc<Self>, id: TopicPartition) -> Arc<Subscription> {
        Arc::new(Subscription { id, inbox: self.clone(), told: false.into(), is_urgent: false.into() })
    }

    /// What has moved since the last call; waits until something has, or for a [`nudge`](Self::nudge). What moves from
    /// here on is told again, so the caller looks at the partitions afterwards.
    pub async fn news(&self) -> Vec<Update> {
        loop {
            let told = std::mem::take(&mut *self.told.lock());
            if !told.is_empty() || self.nudged.swap(false, Ordering::SeqCst) {
                return told
                    .iter()
                    .map(|one| {
                        one.told.store(false, Ordering::SeqCst);
                        Update { id: one.id, is_urgent: one.is_urgent.swap(false, Ordering::SeqCst) }
                    })
                    .collect();
            }
            self.filled.notified().await;
        }
    }

    /// Wakes whoever waits for news, though there may be none: something else is to be done.
    pub fn nudge(&self) {
        self.nudged.store(true, Ordering::SeqCst);
        self.filled.notify_one();
    }
}

impl Subscription {
    /// Puts the partition into the inbox, unless it stands there.
    pub fn tell(self: &Arc<Self>) {
        self.is_urgent.store(true, Ordering::SeqCst);
        self.tell_high_watermark();
    }

    fn tell_high_watermark(self: &Arc<Self>) {
        if !self.told.swap(true, Ordering::SeqCst) {
            self.inbox.told.lock().push(self.clone());
        }
        // Also if it stood there: whoever put it there may still defer that.
        crate::wakeups::wake_task(&self.inbox.filled);
    }
}

/// Who wants to know when one partition moves. Read on each append: without a lock, and nearly always empty where a
/// partition has one replica.
#[derive(Default)]
pub(crate) struct Subscribers(ArcSwap<Vec<Arc<Subscription>>>);

impl Subscribers {
    pub(crate) fn add(&self, subscription: &Arc<Subscription>) {
        self.0.rcu(|known| {
            let mut next = Vec::clone(known);
            next.push(subscription.clone());
            next
        });
    }

    pub(crate) fn remove(&self, subscription: &Arc<Subscription>) {
        self.0.rcu(|known| {
            known.iter().filter(|one| !Arc::ptr_eq(one, subscription)).cloned().collect::<Vec<_>>()
        });
    }

    pub(crate) fn tell(&self) {
        for subscription in self.0.load().iter() {
            subscription.tell();
        }
    }

    /// As [`tell`](Self::tell), where nothing else has moved.
    pub(crate) fn tell_high_watermark(&self) {
        for subscription in self.0.load().iter() {
            subscription.tell_high_watermark();
        }
    }
}

#[cfg(test)]
mod tests {
    use semel_model::{PartitionIndex, TopicId};

    use super::*;

    #[tokio::test]
    async fn a_partition_is_told_once_and_again_after_it_was_looked_at() {
        let inbox = Arc::new(Inbox::default());
        let id = TopicPartition { topic: TopicId::from_bytes([1; 16]), partition: PartitionIndex(0) };
        let (subscribers, subscription) = (Subscribers::default(), inbox.subscribe(id));
        subscribers.add(&subscription);
        subscribers.tell();
        subscribers.tell_high_watermark();
        assert_eq!(inbox.news().await, [Update { id, is_urgent: true }]);
        subscribers.tell_high_watermark();
        assert_eq!(inbox.news().await, [Update { id, is_urgent: false }]);
        subscribers.remove(&subscription);
        subscribers.tell();
        assert!(inbox.told.lock().is_empty());
    }
}
