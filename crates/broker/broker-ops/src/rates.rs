//! Token buckets for what is counted by the piece: partitions that change, producer ids, connections.

use std::{collections::BTreeMap, time::Duration};

/// Buckets that are remembered. Beyond that, the half that was used longest ago is forgotten.
const KNOWN_MAX: usize = 100_000;

/// So many in a period, all at once if they were saved up.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rate {
    pub(crate) per_second: f64,
    pub(crate) burst: f64,
}

/// The tokens of one client; it begins full.
#[derive(Debug, Default)]
pub(crate) struct Bucket {
    /// How many are missing to a full bucket.
    spent: f64,
    at: Duration,
}

impl Bucket {
    /// How long until it has `count` tokens; with 0, until it has no debt.
    pub(crate) fn wait(&mut self, count: f64, rate: Rate, now: Duration) -> Duration {
        self.spent = (self.spent - now.saturating_sub(self.at).as_secs_f64() * rate.per_second).max(0.0);
        self.at = now;
        let missing = self.spent + count - rate.burst.max(count);
        Duration::try_from_secs_f64(missing.max(0.0) / rate.per_second).unwrap_or(Duration::MAX)
    }

    /// Takes tokens, also more than it has.
    pub(crate) fn take(&mut self, count: f64) {
        self.spent += count;
    }
}

/// A bucket, and something beside it, for each client.
pub(crate) struct Buckets<K, T = ()>(BTreeMap<K, (Bucket, T)>);

impl<K, T> Default for Buckets<K, T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord, T: Default> Buckets<K, T> {
    pub(crate) fn of(&mut self, client: K) -> &mut (Bucket, T) {
        if self.0.len() >= KNOWN_MAX {
            let mut times: Vec<_> = self.0.values().map(|(bucket, _)| bucket.at).collect();
            let middle = *times.select_nth_unstable(KNOWN_MAX / 2).1;
            self.0.retain(|_, (bucket, _)| bucket.at > middle);
        }
        self.0.entry(client).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_gives_its_burst_and_then_its_rate() {
        let (mut bucket, rate, at) =
            (Bucket::default(), Rate { per_second: 2.0, burst: 4.0 }, Duration::from_secs);
        assert_eq!(bucket.wait(4.0, rate, at(100)), at(0));
        bucket.take(10.0);
        assert_eq!((bucket.wait(0.0, rate, at(100)), bucket.wait(2.0, rate, at(101))), (at(3), at(3)));
        assert_eq!(bucket.wait(4.0, rate, at(1000)), at(0));
        bucket.take(4.0);
        assert_eq!(bucket.wait(2.0, rate, at(1000)), at(1));
    }
}
