//! Requests that a client sends without waiting for the answers of earlier ones, such as offset commits.
//!
//! They go to the coordinator side by side and take effect there in the order in which they arrive. One that was refused
//! and is sent again could take effect behind those that came after it: an old offset would stand over a new one. So it
//! is sent again only while no later one has, or may still have, its effect. Otherwise its client decides, as with Kafka.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;

/// What is under way, by connection and key. As many entries as there are such requests at the most.
#[derive(Debug, Default)]
pub(super) struct Order {
    keys: Mutex<BTreeMap<(u64, String), Requests>>,
}

/// Requests are told apart by their numbers, which grow in the order of the connection.
#[derive(Debug, Default)]
struct Requests {
    /// How many have no answer yet.
    places: usize,
    /// Sent, and not answered by the coordinator.
    under_way: BTreeSet<u64>,
    /// The last one that took effect, or may have.
    done: u64,
}

/// A request's place among those of its connection and key, until dropped.
#[derive(Debug)]
pub(super) struct Place<'a> {
    order: &'a Order,
    key: (u64, String),
    number: u64,
}

impl Order {
    pub(super) fn enter(&self, connection: u64, number: u64, key: &str) -> Place<'_> {
        let key = (connection, key.to_owned());
        self.keys.lock().entry(key.clone()).or_default().places += 1;
        Place { order: self, key, number }
    }
}

impl Place<'_> {
    /// Whether it may be sent now; it counts as sent then, until [`ended`](Self::ended).
    pub(super) fn send(&self) -> bool {
        self.with(|requests| {
            let is_overtaken =
                requests.done > self.number || requests.under_way.range(self.number + 1..).next().is_some();
            if !is_overtaken {
                requests.under_way.insert(self.number);
            }
            !is_overtaken
        })
    }

    /// What became of it.
    pub(super) fn ended(&self, may_have_effect: bool) {
        self.with(|requests| {
            requests.under_way.remove(&self.number);
            if may_have_effect {
                requests.done = requests.done.max(self.number);
            }
        });
    }

    fn with<T>(&self, change: impl FnOnce(&mut Requests) -> T) -> T {
        change(self.order.keys.lock().entry(self.key.clone()).or_default())
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut keys = self.order.keys.lock();
        if let Some(requests) = keys.get_mut(&self.key) {
            requests.places -= 1;
            if requests.places == 0 {
                keys.remove(&self.key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_not_repeated_behind_a_later_one_that_took_effect() {
        let order = Order::default();
        let (first, second) = (order.enter(1, 7, "g"), order.enter(1, 9, "g"));
        let others = [order.enter(1, 8, "h"), order.enter(2, 10, "g")];
        assert!(first.send() && second.send() && others.iter().all(Place::send));
        // The shard moves. As long as the later one may still be taken there, the earlier one can't follow.
        first.ended(false);
        assert!(!first.send());
        second.ended(false);
        assert!(first.send() && second.send());
        first.ended(false);
        second.ended(true);
        drop(second);
        assert!(!first.send(), "its offset would stand over the later one");
        drop((first, others));
        assert!(order.keys.lock().is_empty());
    }
}
