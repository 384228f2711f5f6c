//! The positions of readers, between brokers and coordinators.

use semel_model::{Offset, TopicPartition};

use crate::{
    internal::v1::PartitionOffset,
    metadata::{partition_id, topic_id_bytes},
};

impl PartitionOffset {
    /// An offset in a partition.
    #[must_use]
    pub fn new(id: TopicPartition, offset: Offset) -> Self {
        Self { topic_id: topic_id_bytes(id.topic), partition: id.partition.get(), offset: offset.get() }
    }

    /// `None` if it is malformed.
    #[must_use]
    pub fn parsed(&self) -> Option<(TopicPartition, Offset)> {
        Some((partition_id(&self.topic_id, self.partition).ok()?, Offset(self.offset)))
    }
}
