//! The warnings about a Kafka client's idempotency keys that do not prevent duplicates.
//!
//! Other clients get an error, or choose the partition by the key. The Kafka protocol can do neither, and the header is legal in any topic.

use std::sync::atomic::{AtomicI64, Ordering};

use semel_client_core::producer::partition_for_key;
use semel_metadata::keys::KeyCheck;
use semel_model::{PartitionIndex, Timestamp, TopicName};
use semel_record::{
    RecordView,
    idempotency::{IDEMPOTENCY_KEY, is_key_name},
};

use crate::topic_settings::TopicSettings;

/// The value of [`UncheckedKeys`] after its warning.
const WARNED: i64 = i64::MAX;

/// The second in which a replica last searched a batch for keys. One batch a second keeps the search off the fast path.
#[derive(Default)]
pub(super) struct UncheckedKeys(AtomicI64);

impl UncheckedKeys {
    /// Whether to search the batch that arrives `now`.
    pub(super) fn is_due(&self, now: Timestamp) -> bool {
        let second = now.get() / 1000;
        let last = self.0.load(Ordering::Relaxed);
        last != WARNED
            && last != second
            && self.0.compare_exchange(last, second, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }

    /// Warns if the record's idempotency key may be in vain, once while the replica is open.
    pub(super) fn check(
        &self,
        record: &RecordView<'_>,
        topic: &TopicName,
        partition: PartitionIndex,
        settings: &TopicSettings,
    ) {
        if !record.headers().any(|(name, _)| is_key_name(name)) {
            return;
        }
        let problem = if settings.keys != KeyCheck::All {
            "but the topic does not check it and stores duplicates; to drop them, set semel.idempotency.keys=true on the topic"
        } else if record.key.is_some_and(|key| partition_for_key(key, settings.partitions) != partition) {
            "but to another partition than Java's and Semel's clients would, so a record that one of those resends is stored \
             again; in librdkafka, set partitioner=murmur2_random, unless all producers choose partitions alike"
        } else {
            return;
        };
        if self.0.swap(WARNED, Ordering::Relaxed) != WARNED {
            tracing::warn!(%topic, "a Kafka client sends the header {IDEMPOTENCY_KEY}, {problem}");
        }
    }
}
