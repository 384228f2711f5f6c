//! Which partition a record goes to.

use std::{fmt, sync::Arc};

use semel_client_core::producer::Sticky;
pub use semel_client_core::producer::{murmur2, partition_for_key};
use semel_model::PartitionIndex;

use crate::{ProducerRecord, TopicView, idempotency::key_of};

/// How records without an explicit partition are placed.
///
/// ```
/// # use semel_client::{Partitioning, ProducerConfig};
/// let config = ProducerConfig { partitioning: Partitioning::Sticky, ..ProducerConfig::default() };
/// ```
#[derive(Clone, Debug, Default)]
pub enum Partitioning {
    /// By the key's hash, as Kafka's own clients do it ([`partition_for_key`]). A record without a key is placed by the
    /// hash of its idempotency key, and one with neither as by [`Partitioning::Sticky`].
    #[default]
    KeyHash,
    /// A batch to one partition, the next batch to the next one that has a leader, whatever the keys are (KIP-480).
    Sticky,
    /// By a rule of the caller's.
    Custom(Arc<dyn Partitioner>),
}

/// A placement rule.
///
/// ```
/// use semel_client::{Partitioner, Partitioning, PartitionIndex, ProducerConfig, ProducerRecord, TopicView};
///
/// /// Orders of the house go first.
/// #[derive(Debug)]
/// struct HouseFirst;
///
/// impl Partitioner for HouseFirst {
///     fn partition(&self, record: &ProducerRecord<'_>, _: &TopicView) -> Option<PartitionIndex> {
///         (record.key.as_deref() == Some(b"house")).then_some(PartitionIndex(0))
///     }
/// }
///
/// let partitioning = Partitioning::Custom(std::sync::Arc::new(HouseFirst));
/// let config = ProducerConfig { partitioning, ..ProducerConfig::default() };
/// ```
pub trait Partitioner: fmt::Debug + Send + Sync + 'static {
    /// A partition that the topic has, or `None` if it doesn't matter. Called once or more for each record, in the
    /// sender's task.
    fn partition(&self, record: &ProducerRecord<'_>, topic: &TopicView) -> Option<PartitionIndex>;
}

/// Places one record. `wanted` is the record's own or a custom rule's choice.
pub(crate) fn place(
    partitioning: &Partitioning,
    wanted: Option<PartitionIndex>,
    record: &ProducerRecord<'_>,
    topic: &TopicView,
    sticky: &mut Sticky,
    batch_bytes: usize,
) -> PartitionIndex {
    match (wanted, partitioning, record.key.as_deref().or_else(|| key_of(&record.headers))) {
        (Some(wanted), _, _) => wanted,
        (None, Partitioning::KeyHash, Some(key)) => partition_for_key(key, topic.partitions.len()),
        (None, _, _) => sticky.place(record.size(), batch_bytes, &topic.led, topic.partitions.len()),
    }
}
