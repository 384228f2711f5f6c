//! The pauses between the writes to a source partition. They tell a slow producer from one that has stopped.

use std::time::Duration;

use semel_model::Offset;

/// Producers have stopped when they have been silent for so many times their longest pause.
const PAUSES: u32 = 3;

/// What a partition's leaders have seen of the source's end. Times are of the monotonic clock.
#[derive(Debug)]
pub(crate) struct Pauses {
    /// The highest end, and when it was first seen.
    last: Option<(Offset, Duration)>,
    pub(crate) longest: Duration,
}

impl Pauses {
    /// For a new leader. It cannot know when the last write was, so its first look at the source counts as one.
    pub(crate) const fn after(longest: Duration) -> Self {
        Self { last: None, longest }
    }

    pub(crate) fn note(&mut self, end: Offset, now: Duration) {
        match self.last {
            Some((known, _)) if end <= known => return,
            Some((_, since)) => self.longest = self.longest.max(now.saturating_sub(since)),
            None => {}
        }
        self.last = Some((end, now));
    }

    /// How much longer the source must be silent for its producers to count as stopped.
    pub(crate) fn silence_left(&self, now: Duration) -> Duration {
        let needed = self.longest.saturating_mul(PAUSES);
        self.last.map_or(Duration::ZERO, |(_, since)| since.saturating_add(needed).saturating_sub(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_lasts_three_times_the_longest_pause() {
        let mut pauses = Pauses::after(Duration::ZERO);
        for (end, second, left) in
            [(7, 0, 0), (7, 4, 0), (8, 5, 15), (9, 6, 15), (9, 16, 5), (9, 22, 0), (10, 3606, 10_800)]
        {
            pauses.note(Offset(end), Duration::from_secs(second));
            assert_eq!(pauses.silence_left(Duration::from_secs(second)).as_secs(), left, "at {second}");
        }
        let (mut next, now) = (Pauses::after(Duration::from_secs(5)), Duration::from_secs(1));
        next.note(Offset(10), now);
        assert_eq!(next.silence_left(now).as_secs(), 15);
    }
}
