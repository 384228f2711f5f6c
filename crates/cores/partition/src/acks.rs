//! Appends that wait for the high watermark: produce requests with acks=all, markers, and coordinators' appends.

use std::collections::VecDeque;

use semel_kafka_wire::ErrorCode;
use semel_model::Offset;

/// Why a wait for the high watermark ended without reaching it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WaitError {
    /// This broker stopped leading the partition: what was appended may or may not stay.
    #[error("leadership moved before the append was acknowledged")]
    NoLongerLeader,
    /// The replica went offline.
    #[error("the log directory failed before the append was acknowledged")]
    Storage,
    /// What was appended is in the leader's log, and too few others are in sync to make it safe.
    #[error("the ISR shrank below min.insync.replicas before the append was acknowledged")]
    TooFewInSync,
}

impl WaitError {
    /// The error code that a client gets.
    #[must_use]
    pub const fn code(self) -> ErrorCode {
        match self {
            Self::NoLongerLeader => ErrorCode::NotLeaderOrFollower,
            Self::Storage => ErrorCode::KafkaStorageError,
            Self::TooFewInSync => ErrorCode::NotEnoughReplicasAfterAppend,
        }
    }
}

/// One partition's waiting appends. `W` is the shell's handle of a waiter.
#[derive(Debug)]
pub struct PendingAcks<W> {
    inserted: u64,
    /// Sorted. Nearly all come at the back and leave at the front.
    by_offset: VecDeque<(AckKey, W)>,
}

/// The key of a waiter in [`PendingAcks`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AckKey(Offset, u64);

impl<W> Default for PendingAcks<W> {
    fn default() -> Self {
        Self { inserted: 0, by_offset: VecDeque::new() }
    }
}

impl<W> PendingAcks<W> {
    /// Adds a waiter for records that end at `end_offset` (exclusive).
    pub fn insert(&mut self, end_offset: Offset, waiter: W) -> AckKey {
        self.inserted += 1;
        let key = AckKey(end_offset, self.inserted);
        if self.by_offset.back().is_none_or(|(last, _)| *last < key) {
            self.by_offset.push_back((key, waiter));
        } else {
            self.by_offset.insert(self.by_offset.partition_point(|(other, _)| *other < key), (key, waiter));
        }
        key
    }

    /// Removes a waiter that has gone.
    pub fn remove(&mut self, key: AckKey) {
        if let Ok(at) = self.by_offset.binary_search_by_key(&key, |(key, _)| *key) {
            self.by_offset.remove(at);
        }
    }

    /// Removes the next waiter whose records lie below `high_watermark`, in the order of their offsets.
    pub fn pop_acknowledged(&mut self, high_watermark: Offset) -> Option<W> {
        /// The room that stays after a burst.
        const KEPT: usize = 64;
        if self.by_offset.is_empty() {
            self.by_offset.shrink_to(KEPT);
        }
        self.by_offset.pop_front_if(|(key, _)| key.0 <= high_watermark).map(|(_, waiter)| waiter)
    }

    /// Removes all waiters, to tell them a [`WaitError`].
    pub fn take_all(&mut self) -> impl Iterator<Item = W> + use<W> {
        std::mem::take(&mut self.by_offset).into_iter().map(|(_, waiter)| waiter)
    }

    /// The number of waiters.
    #[must_use]
    pub fn count(&self) -> usize {
        self.by_offset.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiters_are_acknowledged_in_offset_order_and_never_early() {
        let mut acks = PendingAcks::default();
        let keys = [(5, 'a'), (3, 'b'), (3, 'c'), (4, 'd'), (9, 'e')]
            .map(|(end, name)| acks.insert(Offset(end), name));
        acks.remove(keys[3]);
        for (high_watermark, expected) in [(2, ""), (4, "bc"), (5, "a")] {
            let acknowledged: String =
                std::iter::from_fn(|| acks.pop_acknowledged(Offset(high_watermark))).collect();
            assert_eq!(acknowledged, expected);
        }
        assert_eq!((acks.take_all().collect::<String>().as_str(), acks.count()), ("e", 0));
    }
}
