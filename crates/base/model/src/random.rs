//! The seeded random generator. One seed gives one sequence on every machine, so a failure replays.

/// SplitMix64 (Steele, Lea and Flood, 2014). For jitter, ids and simulation, never for secrets.
///
/// The sequences must not change: the simulator's pinned seeds depend on them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SplitMix64 {
    state: u64,
    /// The step between states. Odd, so that all 2^64 of them are visited.
    gamma: u64,
}

/// 2^64 divided by the golden ratio, made odd.
const GOLDEN_GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

impl SplitMix64 {
    /// The standard sequence of `seed`.
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        Self::with_stream(seed, 0)
    }

    /// One of 2^63 sequences of `seed`; the lowest bit of `stream` is ignored. Stream 0 is the standard one.
    #[must_use]
    pub const fn with_stream(seed: u64, stream: u64) -> Self {
        Self { state: seed, gamma: (GOLDEN_GAMMA ^ stream) | 1 }
    }

    /// The next 64 bits.
    pub const fn next_u64(&mut self) -> u64 {
        self.state = self.state.wrapping_add(self.gamma);
        let mut mixed = self.state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number in `0..bound`, or 0 if `bound` is 0. Always takes one draw.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.next_u64() % bound.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_three(mut random: SplitMix64) -> [u64; 3] {
        [(); 3].map(|()| random.next_u64())
    }

    #[test]
    fn the_sequence_is_that_of_the_reference_implementation() {
        let expected = [6_457_827_717_110_365_317, 3_203_168_211_198_807_973, 9_817_491_932_198_370_423];
        assert_eq!(first_three(SplitMix64::new(1_234_567)), expected);
    }

    #[test]
    fn streams_differ_unless_only_in_their_lowest_bit() {
        let stream = |stream| first_three(SplitMix64::with_stream(7, stream));
        assert_eq!(stream(1), first_three(SplitMix64::new(7)));
        assert_eq!(stream(2), stream(3));
        assert_ne!(stream(1), stream(2));
        // This one would have a step of zero.
        let [first, second, _] = stream(GOLDEN_GAMMA);
        assert_ne!(first, second);
    }

    #[test]
    fn a_bounded_number_takes_one_draw_whatever_the_bound() {
        let mut random = SplitMix64::new(1_234_567);
        assert_eq!([0, 1, 1000].map(|bound| random.below(bound)), [0, 0, 423]);
    }
}
