//! How the producers of a topic choose partitions for records with idempotency keys.
//!
//! While all of them use one hash, a repeated record meets its original, and a leader asks no other. A leader has the controller note
//! the first batch that was placed otherwise. Until that batch's keys have expired, every leader looks keys up in all partitions.

use semel_model::{Millis, Timestamp};

/// A set of the hashes by which clients choose a partition for a record key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Partitioners(pub u32);

impl Partitioners {
    /// The empty set.
    pub const NONE: Self = Self(0);
    /// Java's and Semel's.
    pub const MURMUR2: Self = Self(1);
    /// librdkafka's.
    pub const CRC32: Self = Self(2);
    /// Sarama's.
    pub const FNV1A: Self = Self(4);
    /// All three.
    pub const ALL: Self = Self(7);

    /// Whether it has all of `others`.
    #[must_use]
    pub const fn contains(self, others: Self) -> bool {
        self.0 & others.0 == others.0
    }

    /// Those that `others` has too.
    #[must_use]
    pub const fn shared_with(self, others: Self) -> Self {
        Self(self.0 & others.0)
    }

    /// The set without `others`.
    #[must_use]
    pub const fn without(self, others: Self) -> Self {
        Self(self.0 & !others.0)
    }
}

/// Where the idempotency keys of a topic are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyPlacement {
    /// Each of them explains all keys since `mixed_at`. Never empty.
    pub partitioners: Partitioners,
    /// About when a key was last placed otherwise.
    pub mixed_at: Option<Timestamp>,
}

impl KeyPlacement {
    /// For how long one note stands for further batches that are placed otherwise.
    const NOTE_LASTS: Millis = Millis::from_secs(10 * 60);
    /// The same, with room for batches on their way and for clocks that differ.
    const MIXING_LASTS: Millis = Millis::from_secs(20 * 60);

    /// What is known once a batch is stored that each of `followed` explains.
    #[must_use]
    pub fn after(known: Option<Self>, followed: Partitioners, now: Timestamp) -> Self {
        let Self { partitioners, mixed_at } =
            known.unwrap_or(Self { partitioners: Partitioners::ALL, mixed_at: None });
        match partitioners.shared_with(followed) {
            Partitioners::NONE => Self {
                partitioners: if followed == Partitioners::NONE { partitioners } else { followed },
                mixed_at: mixed_at.max(Some(now)),
            },
            partitioners => Self { partitioners, mixed_at },
        }
    }

    /// Whether such a batch needs no new note.
    #[must_use]
    pub fn covers(self, followed: Partitioners, now: Timestamp) -> bool {
        followed.contains(self.partitioners)
            || self.mixed_at.is_some_and(|at| now < at.plus(Self::NOTE_LASTS))
    }

    /// Whether a key that still counts may be in any partition.
    #[must_use]
    pub fn is_mixed(self, window: Millis, now: Timestamp) -> bool {
        self.mixed_at.is_some_and(|at| now.since(at.plus(Self::MIXING_LASTS)) < window)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Millis = Millis::from_secs(86_400);

    fn minute(count: i64) -> Timestamp {
        Timestamp(count * 60_000)
    }

    #[test]
    fn a_hash_that_fits_by_chance_is_ruled_out_without_mixing() {
        let first = KeyPlacement::after(None, Partitioners::ALL.without(Partitioners::FNV1A), minute(0));
        assert!(!first.covers(Partitioners::CRC32, minute(1)));
        let second = KeyPlacement::after(Some(first), Partitioners::CRC32, minute(1));
        assert_eq!(second, KeyPlacement { partitioners: Partitioners::CRC32, mixed_at: None });
        assert!(second.covers(Partitioners::ALL, minute(2)) && !second.is_mixed(DAY, minute(2)));
    }

    #[test]
    fn another_hash_mixes_a_topic_until_its_keys_have_expired() {
        let java = KeyPlacement::after(None, Partitioners::MURMUR2, minute(0));
        for (other, kept) in
            [(Partitioners::CRC32, Partitioners::CRC32), (Partitioners::NONE, Partitioners::MURMUR2)]
        {
            let mixed = KeyPlacement::after(Some(java), other, minute(100));
            assert_eq!(mixed.partitioners, kept);
            assert_eq!([109, 110].map(|at| mixed.covers(Partitioners::FNV1A, minute(at))), [true, false]);
            assert_eq!([100, 1559, 1560].map(|at| mixed.is_mixed(DAY, minute(at))), [true, true, false]);
            let by_a_slow_clock = KeyPlacement::after(Some(mixed), Partitioners::FNV1A, minute(50));
            assert_eq!(by_a_slow_clock.mixed_at, mixed.mixed_at);
        }
    }
}
