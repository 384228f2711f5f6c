//! Chance from a seed: waits that differ between consumers, and ids that nobody else has.

use semel_model::{Backoff, Millis, SplitMix64};

/// The source of a consumer's jitter and ids.
#[derive(Clone, Debug)]
pub(super) struct Random(SplitMix64);

impl Random {
    pub(super) const fn new(seed: u64) -> Self {
        Self(SplitMix64::new(seed))
    }

    pub(super) const fn draw(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// The [`Backoff`] after `failures` (≥ 1) in a row, give or take a fifth, in the whole milliseconds that a consumer counts
    /// in: at least one.
    pub(super) fn backoff(&mut self, first: Millis, max: Millis, failures: u32) -> Millis {
        let base = Millis::of(Backoff { first: first.duration(), max: max.duration() }.delay(failures));
        let per_mille = 800 + self.0.below(401).cast_signed();
        Millis((base.0.saturating_mul(per_mille) / 1000).max(1))
    }
}

/// A UUID of version 4 from 128 random bits.
pub(super) fn uuid(bits: u128) -> String {
    let bits = bits & !(0xf << 76 | 0x3 << 62) | 0x4 << 76 | 0x2 << 62;
    let hex = format!("{bits:032x}");
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_double_up_to_the_bound() {
        let mut random = Random::new(1);
        for (failures, expected) in [(1, 100), (2, 200), (3, 400), (5, 1000), (u32::MAX, 1000)] {
            let Millis(wait) = random.backoff(Millis(100), Millis(1000), failures);
            assert!((expected * 8 / 10..=expected * 12 / 10).contains(&wait), "{failures}: {wait} ms");
        }
    }

    #[test]
    fn ids_have_the_form_of_a_uuid() {
        assert_eq!(uuid(0), "00000000-0000-4000-8000-000000000000");
        assert_eq!(uuid(u128::MAX), "ffffffff-ffff-4fff-bfff-ffffffffffff");
    }
}
