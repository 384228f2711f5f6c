//! The one source of chance in a run.

use std::time::Duration;

use semel_model::SplitMix64;

/// One seed, one stream, the same on every machine.
#[derive(Clone, Debug)]
pub(crate) struct Random(SplitMix64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(SplitMix64::new(seed))
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Another source, of which this one knows nothing more.
    pub(crate) fn split(&mut self) -> Self {
        Self::new(self.next())
    }

    /// In `0..bound`, which is at least 1.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0.below(bound)
    }

    /// An index into something of that length, which is at least 1.
    pub(crate) fn index(&mut self, len: usize) -> usize {
        self.below(len as u64) as usize
    }

    pub(crate) fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.index(from.len())]
    }

    /// True `in_thousand` times out of a thousand.
    pub(crate) fn chance(&mut self, in_thousand: u64) -> bool {
        self.below(1000) < in_thousand
    }

    /// Evenly in `from..to`; `from` if that is empty.
    pub(crate) fn between(&mut self, from: Duration, to: Duration) -> Duration {
        let span = micros(to.saturating_sub(from));
        from + Duration::from_micros(if span == 0 { 0 } else { self.below(span) })
    }

    /// In `from..to`, each doubling as likely as the next: most spans are short and some are very long.
    pub(crate) fn spread(&mut self, from: Duration, to: Duration) -> Duration {
        let doublings = (micros(to) / micros(from).max(1)).max(1).ilog2();
        let low = from * (1 << self.below(u64::from(doublings) + 1));
        self.between(low, (low * 2).min(to))
    }
}

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_stay_within_their_bounds() {
        let mut random = Random::new(1);
        let (from, to) = (Duration::from_millis(3), Duration::from_secs(7));
        let drawn: Vec<Duration> = (0..10_000).map(|_| random.spread(from, to)).collect();
        assert!(drawn.iter().all(|span| (from..to).contains(span)));
        assert!(drawn.iter().any(|span| *span < from * 2) && drawn.iter().any(|span| *span > to / 2));
    }
}
