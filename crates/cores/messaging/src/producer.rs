//! An idempotent producer that serves one Publish call after another.

use std::collections::BTreeMap;

use semel_model::{ProducerEpoch, ProducerId, Sequence, TopicPartition};

/// Partitions whose sequences a producer keeps between calls.
const SEQUENCES_MAX: usize = 1024;

/// What a producer's batches and requests carry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct ProducerIdAndEpoch {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

/// A producer's epoch and sequences.
#[derive(Debug)]
pub struct IdempotentProducer {
    identity: ProducerIdAndEpoch,
    /// The next one of each partition that it has written in this epoch.
    sequences: BTreeMap<TopicPartition, Sequence>,
    /// Whether the leaders have taken every sequence that was reserved.
    are_sequences_known: bool,
}

impl IdempotentProducer {
    /// With an id that has never been used.
    pub const fn new(id: ProducerId) -> Self {
        let identity = ProducerIdAndEpoch { id, epoch: ProducerEpoch::FIRST };
        Self { identity, sequences: BTreeMap::new(), are_sequences_known: true }
    }

    /// For the batches of the current call.
    pub const fn identity(&self) -> ProducerIdAndEpoch {
        self.identity
    }

    /// Reserves sequences for so many records, and returns the first.
    pub fn reserve(&mut self, partition: TopicPartition, records: i32) -> Sequence {
        self.are_sequences_known = false;
        let next = self.sequences.entry(partition).or_insert(Sequence::FIRST);
        std::mem::replace(next, next.plus(records))
    }

    /// Notes that all records of the call were acknowledged.
    pub const fn acknowledged(&mut self, has_duplicates: bool) {
        // The retry of a conditional append, which is reported as duplicates, takes no sequences.
        self.are_sequences_known = !has_duplicates;
    }

    /// The producer for the next call, however this one has ended. `None` if its epochs are used up.
    pub fn recycle(self) -> Option<Self> {
        if self.are_sequences_known && self.sequences.len() <= SEQUENCES_MAX {
            return Some(self);
        }
        // In a new epoch every partition begins at the first sequence (KIP-360).
        let ProducerIdAndEpoch { id, epoch } = self.identity;
        let epoch = ProducerEpoch(epoch.get().checked_add(1).filter(|next| *next < i16::MAX)?);
        Some(Self { identity: ProducerIdAndEpoch { id, epoch }, ..Self::new(id) })
    }
}

#[cfg(test)]
mod tests {
    use semel_model::{PartitionIndex, TopicId};

    use super::*;

    const PARTITION: TopicPartition = TopicPartition { topic: TopicId::ZERO, partition: PartitionIndex(0) };

    #[test]
    fn sequences_continue_only_if_all_were_taken() {
        for (has_duplicates, epoch, sequence) in [(Some(false), 0, 3), (Some(true), 1, 0), (None, 1, 0)] {
            let mut producer = IdempotentProducer::new(ProducerId(7));
            producer.reserve(PARTITION, 3);
            if let Some(has_duplicates) = has_duplicates {
                producer.acknowledged(has_duplicates);
            }
            let mut next = producer.recycle().unwrap();
            assert_eq!(next.identity().epoch, ProducerEpoch(epoch));
            assert_eq!(next.reserve(PARTITION, 1), Sequence(sequence));
        }
    }

    #[test]
    fn a_producer_without_another_epoch_is_dropped() {
        let mut producer = IdempotentProducer::new(ProducerId(7));
        producer.identity.epoch = ProducerEpoch(i16::MAX - 1);
        producer.reserve(PARTITION, 1);
        assert!(producer.recycle().is_none());
    }
}
