//! Random choices drawn from a request's entropy, so that a decision is a function of its inputs.

use semel_model::{SplitMix64, TopicId};

/// A generator seeded with a request's entropy. For spreading load and making ids, not for secrets.
#[derive(Clone, Debug)]
pub(crate) struct Random(SplitMix64);

impl Random {
    pub(crate) fn new(entropy: u128) -> Self {
        // The upper half makes each request's sequence its own.
        Self(SplitMix64::with_stream(entropy as u64, (entropy >> 64) as u64))
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Below `bound`, which is not 0.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.0.below(bound as u64)).unwrap_or(0)
    }

    /// A random (version 4) UUID whose printed form does not begin with a dash, as Kafka draws them: tools take
    /// such a one for an option.
    pub(crate) fn id(&mut self) -> TopicId {
        loop {
            let mut bytes = (u128::from(self.next()) << 64 | u128::from(self.next())).to_be_bytes();
            bytes[6] = (bytes[6] & 0x0f) | 0x40;
            bytes[8] = (bytes[8] & 0x3f) | 0x80;
            let id = TopicId::from_bytes(bytes);
            if !id.to_string().starts_with('-') {
                return id;
            }
        }
    }
}
