//! A set that forgets.

use std::{collections::BTreeSet, time::Duration};

/// Keeps each value for its lifetime, or until so many others have come as its capacity, and for about twice that at the most.
#[derive(Debug)]
pub(crate) struct Recent<T> {
    lifetime: Duration,
    capacity: usize,
    newer: BTreeSet<T>,
    older: BTreeSet<T>,
    /// When `newer` began, on the monotonic clock.
    since: Duration,
    /// Whether a value has gone since this was last reset.
    pub(crate) has_forgotten: bool,
}

impl<T: Ord> Recent<T> {
    pub(crate) const fn new(lifetime: Duration, capacity: usize) -> Self {
        Self {
            lifetime,
            capacity,
            newer: BTreeSet::new(),
            older: BTreeSet::new(),
            since: Duration::ZERO,
            has_forgotten: false,
        }
    }

    pub(crate) fn insert(&mut self, value: T, now: Duration) {
        self.age(now);
        self.newer.insert(value);
    }

    pub(crate) fn contains(&self, value: &T) -> bool {
        self.newer.contains(value) || self.older.contains(value)
    }

    pub(crate) fn has_any(&self, values: std::ops::RangeInclusive<T>) -> bool {
        [&self.newer, &self.older].iter().any(|set| set.range(values.start()..=values.end()).next().is_some())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.newer.is_empty() && self.older.is_empty()
    }

    pub(crate) fn age(&mut self, now: Duration) {
        if now >= self.since + 2 * self.lifetime {
            self.has_forgotten |= !self.newer.is_empty();
            self.newer.clear();
        }
        if now >= self.since + self.lifetime || self.newer.len() >= self.capacity {
            self.has_forgotten |= !self.older.is_empty();
            (self.older, self.since) = (std::mem::take(&mut self.newer), now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_go_by_age_and_by_number() {
        let mut recent = Recent::new(Duration::from_secs(10), 2);
        for (value, second, expected) in [(0, 9, 1), (1, 18, 2), (2, 18, 3), (3, 18, 3), (4, 40, 1)] {
            recent.insert(value, Duration::from_secs(second));
            assert_eq!((0..5).filter(|value| recent.contains(value)).count(), expected, "{value}");
        }
    }
}
