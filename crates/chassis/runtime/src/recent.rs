//! A bounded table of what has happened lately, for diagnosis.

use std::{borrow::Borrow, collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::Instant;

/// How long a node remembers a denial or a throttled client.
pub const WINDOW: Duration = Duration::from_secs(600);

/// Entries with the time of their last use. When it is full, the older half is forgotten.
#[derive(Debug)]
pub struct Recent<K, V> {
    capacity: usize,
    entries: BTreeMap<K, (Instant, V)>,
}

impl<K: Ord, V> Recent<K, V> {
    /// For at most `capacity` entries, at least one.
    #[must_use]
    pub const fn new(capacity: usize) -> Self {
        Self { capacity, entries: BTreeMap::new() }
    }

    /// The entry of a key, which counts as used `now`.
    pub fn touch(&mut self, key: K, now: Instant, new: impl FnOnce() -> V) -> &mut V {
        if self.entries.len() >= self.capacity && !self.entries.contains_key(&key) {
            let mut times: Vec<_> = self.entries.values().map(|(used, _)| *used).collect();
            let middle = *times.select_nth_unstable(self.capacity / 2).1;
            self.entries.retain(|_, (used, _)| *used > middle);
        }
        let (used, value) = self.entries.entry(key).or_insert_with(|| (now, new()));
        *used = now;
        value
    }

    /// As [`touch`](Self::touch), where each key has a `user`. A full table forgets what is outside the [`WINDOW`], and the older half of the
    /// entries of those users that have most.
    pub fn touch_fairly(
        &mut self,
        key: K,
        user: fn(&K) -> &Arc<str>,
        now: Instant,
        new: impl FnOnce() -> V,
    ) -> &mut V {
        if self.entries.len() >= self.capacity && !self.entries.contains_key(&key) {
            let mut by_user = BTreeMap::<_, Vec<_>>::new();
            for (key, (used, _)) in &self.entries {
                by_user.entry(user(key).clone()).or_default().push(*used);
            }
            let most = by_user.values().map(Vec::len).max().unwrap_or(0);
            by_user.retain(|_, times| times.len() * 2 > most);
            let mut times: Vec<_> = by_user.values().flatten().collect();
            let half = times.len() / 2;
            let middle = **times.select_nth_unstable(half).1;
            self.entries.retain(|key, (used, _)| {
                now.duration_since(*used) < WINDOW && (*used > middle || !by_user.contains_key(user(key)))
            });
        }
        self.touch(key, now, new)
    }

    /// The entry of a key, however old.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.entries.get(key).map(|(_, value)| value)
    }

    /// The entries that were used within the [`WINDOW`], each with the time since then.
    pub fn iter(&self, now: Instant) -> impl Iterator<Item = (&K, &V, Duration)> {
        let all =
            self.entries.iter().map(move |(key, (used, value))| (key, value, now.duration_since(*used)));
        all.filter(|(.., age)| *age < WINDOW)
    }
}

/// A span of time as a field of a response.
#[must_use]
pub fn millis(span: Duration) -> i64 {
    i64::try_from(span.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_with_many_entries_pushes_out_only_its_own() {
        let (mut recent, now) = (Recent::<(Arc<str>, u32), ()>::new(8), Instant::now());
        for number in 0..100 {
            let user = if number == 0 { "quiet" } else { "busy" };
            recent.touch_fairly((user.into(), number), |key| &key.0, now, || ());
            assert!(recent.entries.len() <= 8);
        }
        assert!(recent.get(&("quiet".into(), 0)).is_some());
    }

    #[test]
    fn the_oldest_entries_are_forgotten_and_old_ones_are_not_listed() {
        let (mut recent, start) = (Recent::new(8), Instant::now());
        for second in 0..100 {
            let now = start + Duration::from_secs(second);
            *recent.touch(0, now, || 0) += 1;
            recent.touch(second + 1, now, || 0);
            assert!(recent.entries.len() <= 8);
        }
        assert_eq!((recent.get(&0), recent.get(&1), recent.get(&100)), (Some(&100), None, Some(&0)));
        let listed: Vec<_> =
            recent.iter(start + Duration::from_secs(98) + WINDOW).map(|(key, ..)| *key).collect();
        assert_eq!(listed, [0, 100]);
    }
}
