//! The warning about a Kafka client's idempotency keys in a topic that does not check them.
//!
//! Other clients say that a header is a key. The Kafka protocol cannot, and the header is legal in any topic.

use std::sync::atomic::{AtomicI64, Ordering};

use semel_model::{Timestamp, TopicName};
use semel_record::{
    RecordView,
    idempotency::{IDEMPOTENCY_KEY, is_key_name},
};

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

    /// Warns if the record has the header, once while the replica is open.
    pub(super) fn check(&self, record: &RecordView<'_>, topic: &TopicName) {
        if record.headers().any(|(name, _)| is_key_name(name))
            && self.0.swap(WARNED, Ordering::Relaxed) != WARNED
        {
            tracing::warn!(
                %topic,
                "a Kafka client sends the header {IDEMPOTENCY_KEY}, but the topic does not check it and stores duplicates; \
                 to drop them, set semel.idempotency.keys=true on the topic"
            );
        }
    }
}
