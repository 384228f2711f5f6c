//! The delays between attempts, and when to stop retrying. The caller owns the loop and the clock.

use std::time::Duration;

/// A delay that doubles with each consecutive failure, up to a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// The delay after the first failure (`retry.backoff.ms`).
    pub first: Duration,
    /// The longest delay, before jitter (`retry.backoff.max.ms`).
    pub max: Duration,
}

/// The retries of one operation: a [`Backoff`] with a deadline.
#[derive(Clone, Debug)]
pub struct Retries {
    backoff: Backoff,
    timeout: Duration,
    /// Whether the last delay may end after the timeout.
    may_overrun: bool,
    failures: u32,
}

/// A million times the first delay is as far as it grows.
const DOUBLINGS_MAX: u32 = 20;

impl Backoff {
    /// A delay that does not grow, so that the end of a failover is noticed promptly.
    #[must_use]
    pub const fn fixed(delay: Duration) -> Self {
        Self { first: delay, max: delay }
    }

    /// The delay after `failures` consecutive failures; 0 counts as 1.
    #[must_use]
    pub fn delay(self, failures: u32) -> Duration {
        let doublings = failures.saturating_sub(1).min(DOUBLINGS_MAX);
        self.first.saturating_mul(1 << doublings).min(self.max)
    }

    /// [`delay`](Self::delay) times 0.8 to 1.2, by the lowest 12 bits of `random`, so that clients which failed together don't
    /// retry together (KIP-580).
    #[must_use]
    pub fn jittered(self, failures: u32, random: u64) -> Duration {
        let fraction = (random & 0xfff) as f64 / 4095.0;
        self.delay(failures).mul_f64(0.8 + 0.4 * fraction)
    }

    /// A quarter of the time already `waited`, from `first` to `max`. Doubling could make a wait twice as long as its cause.
    #[must_use]
    pub fn proportional(self, waited: Duration) -> Duration {
        (waited / 4).max(self.first).min(self.max)
    }

    /// Retries that all begin before `timeout`, for a caller that must respond by then.
    #[must_use]
    pub const fn for_at_most(self, timeout: Duration) -> Retries {
        Retries { backoff: self, timeout, may_overrun: false, failures: 0 }
    }

    /// Retries of every failure before `timeout`, for a caller that must outlast an outage of that length.
    #[must_use]
    pub const fn for_at_least(self, timeout: Duration) -> Retries {
        Retries { backoff: self, timeout, may_overrun: true, failures: 0 }
    }
}

impl Retries {
    /// Counts a failure at `elapsed` since the start. Returns the delay before the next attempt, or `None` if time is up.
    pub fn next_delay(&mut self, elapsed: Duration) -> Option<Duration> {
        self.failures = self.failures.saturating_add(1);
        let delay = self.backoff.delay(self.failures);
        let needed = if self.may_overrun { elapsed } else { elapsed.saturating_add(delay) };
        (needed < self.timeout).then_some(delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Backoff = Backoff { first: Duration::from_millis(50), max: Duration::from_secs(1) };

    #[test]
    fn delays_double_up_to_the_limit() {
        let delays = [0, 1, 2, 3, 5, 6, 40, u32::MAX].map(|failures| BACKOFF.delay(failures).as_millis());
        assert_eq!(delays, [50, 50, 100, 200, 800, 1000, 1000, 1000]);
        assert_eq!(Backoff { first: Duration::MAX, ..BACKOFF }.delay(9), BACKOFF.max);
    }

    #[test]
    fn proportional_delays_stay_within_the_limits() {
        let delays = [0, 1, 60].map(|waited| BACKOFF.proportional(Duration::from_secs(waited)).as_millis());
        assert_eq!(delays, [50, 250, 1000]);
    }

    #[test]
    fn retries_end_on_the_chosen_side_of_the_timeout() {
        let last_attempt = |mut retries: Retries| {
            let mut elapsed = Duration::ZERO;
            while let Some(delay) = retries.next_delay(elapsed) {
                elapsed += delay;
            }
            elapsed.as_millis()
        };
        let timeouts = [0, 350, 351].map(Duration::from_millis);
        assert_eq!(timeouts.map(|one| last_attempt(BACKOFF.for_at_most(one))), [0, 150, 350]);
        assert_eq!(timeouts.map(|one| last_attempt(BACKOFF.for_at_least(one))), [0, 350, 750]);
        assert_eq!(last_attempt(Backoff::fixed(BACKOFF.first).for_at_least(timeouts[2])), 400);
    }

    #[test]
    fn jitter_is_a_fifth_either_way() {
        let delays = [0, 2048, u64::MAX].map(|random| BACKOFF.jittered(6, random).as_millis());
        assert_eq!(delays, [800, 1000, 1200]);
    }
}
