//! One shard's timers, in the order in which they fire.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Times are the monotonic clock's.
#[derive(Debug)]
pub(crate) struct Timers<K> {
    by_key: BTreeMap<K, Duration>,
    by_time: BTreeSet<(Duration, K)>,
}

impl<K: Ord + Clone> Timers<K> {
    pub(crate) const fn new() -> Self {
        Self { by_key: BTreeMap::new(), by_time: BTreeSet::new() }
    }

    /// Replaces an earlier one of the same key.
    pub(crate) fn set(&mut self, key: K, at: Duration) {
        self.cancel(&key);
        self.by_time.insert((at, key.clone()));
        self.by_key.insert(key, at);
    }

    /// Unless there is one of the same key.
    pub(crate) fn set_if_absent(&mut self, key: K, at: Duration) {
        if !self.by_key.contains_key(&key) {
            self.set(key, at);
        }
    }

    pub(crate) fn cancel(&mut self, key: &K) {
        if let Some((key, at)) = self.by_key.remove_entry(key) {
            self.by_time.remove(&(at, key));
        }
    }

    pub(crate) fn next_at(&self) -> Option<Duration> {
        self.by_time.first().map(|(at, _)| *at)
    }

    /// Takes one that is due.
    pub(crate) fn pop_due(&mut self, now: Duration) -> Option<K> {
        if self.next_at()? > now {
            return None;
        }
        let (_, key) = self.by_time.pop_first()?;
        self.by_key.remove(&key);
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_word_about_a_key_counts() {
        let ms = Duration::from_millis;
        let mut timers = Timers::new();
        timers.set("a", ms(5));
        timers.set("b", ms(7));
        timers.set("a", ms(9));
        timers.set_if_absent("b", ms(1));
        timers.set("c", ms(1));
        timers.cancel(&"c");
        assert_eq!(timers.next_at(), Some(ms(7)));
        assert_eq!(timers.pop_due(ms(6)), None);
        assert_eq!(
            [timers.pop_due(ms(9)), timers.pop_due(ms(9)), timers.pop_due(ms(9))],
            [Some("b"), Some("a"), None]
        );
    }
}
