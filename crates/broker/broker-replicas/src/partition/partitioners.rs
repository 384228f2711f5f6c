//! Which clients' hashes explain the partition of a batch with idempotency keys.

use semel_client_core::producer::{hashed_among, partition_for_key};
use semel_metadata::key_placement::Partitioners;
use semel_model::PartitionIndex;
use semel_record::{BatchHeader, RecordView};

use super::AppendOptions;

/// The hashes that would have put all records so far into one partition.
pub(super) struct Followed {
    pub(super) partitioners: Partitioners,
    /// Set if the sender has placed given keys by Semel's rule, which also finds those that have moved: whether it knew all partitions.
    pub(super) is_up_to_date: Option<bool>,
    /// Whether the records have to be looked at.
    pub(super) is_open: bool,
    here: PartitionIndex,
    partitions: usize,
}

impl Followed {
    pub(super) fn new(
        here: PartitionIndex,
        partitions: usize,
        batch: &[u8],
        options: &AppendOptions<'_>,
    ) -> Self {
        let matters = options.siblings.is_some();
        let header = (matters && options.demands.requires_keys).then(|| BatchHeader::parse(batch).ok());
        let is_up_to_date = header.flatten().as_ref().and_then(hashed_among).map(|among| among >= partitions);
        let partitioners = if is_up_to_date.is_some() { Partitioners::MURMUR2 } else { Partitioners::ALL };
        let is_open = matters && is_up_to_date.is_none() && partitions > 1;
        Self { partitioners, is_up_to_date, is_open, here, partitions }
    }

    /// Rules out those that would put `record` elsewhere, if it has an idempotency key.
    pub(super) fn note(&mut self, record: &RecordView<'_>) {
        if !self.is_open || record.headers().len() == 0 {
            return;
        }
        let left = match record.key {
            Some(key) => self.explaining(key, self.partitioners),
            // Only Semel's clients hash the idempotency key.
            None => {
                let Ok(Some(key)) = record.idempotency_key() else { return };
                self.explaining(key, self.partitioners.shared_with(Partitioners::MURMUR2))
            }
        };
        if left != self.partitioners && matches!(record.idempotency_key(), Ok(Some(_))) {
            self.partitioners = left;
        }
    }

    fn explaining(&self, key: &[u8], among: Partitioners) -> Partitioners {
        let is_here = |hash: u32| hash as usize % self.partitions == self.here.get() as usize;
        let mut left = among;
        if left.contains(Partitioners::MURMUR2) && partition_for_key(key, self.partitions) != self.here {
            left = left.without(Partitioners::MURMUR2);
        }
        if left.contains(Partitioners::CRC32) && !is_here(crc32fast::hash(key)) {
            left = left.without(Partitioners::CRC32);
        }
        if left.contains(Partitioners::FNV1A) && !is_here(fnv1a(key).cast_signed().unsigned_abs()) {
            left = left.without(Partitioners::FNV1A);
        }
        left
    }
}

fn fnv1a(key: &[u8]) -> u32 {
    key.iter().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}
