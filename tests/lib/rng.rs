//! A small seeded generator, so that a failure names a seed and a seed repeats a failure.

use semel_model::SplitMix64;

/// Enough to choose inputs, not for secrets.
#[derive(Debug, Clone)]
pub struct Rng(SplitMix64);

impl Rng {
    /// A generator whose whole sequence follows from `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(SplitMix64::new(seed))
    }

    /// The seed in `SEMEL_TEST_SEED`, or `default`.
    #[must_use]
    pub fn from_env(default: u64) -> Self {
        Self::new(std::env::var("SEMEL_TEST_SEED").ok().and_then(|s| s.parse().ok()).unwrap_or(default))
    }

    /// The next 64 bits.
    pub fn bits(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// A number in `0..bound`; `bound` is exclusive and at least 1.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0.below(bound)
    }
}
