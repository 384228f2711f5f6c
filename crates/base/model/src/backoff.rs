//! Exponential back-off between attempts.

use std::time::Duration;

/// A delay that doubles with each consecutive failure, up to a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// The delay after the first failure (`retry.backoff.ms`).
    pub first: Duration,
    /// The longest delay, before jitter (`retry.backoff.max.ms`).
    pub max: Duration,
}

/// A million times the first delay is as far as it grows.
const DOUBLINGS_MAX: u32 = 20;

impl Backoff {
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
    fn jitter_is_a_fifth_either_way() {
        let delays = [0, 2048, u64::MAX].map(|random| BACKOFF.jittered(6, random).as_millis());
        assert_eq!(delays, [800, 1000, 1200]);
    }
}
