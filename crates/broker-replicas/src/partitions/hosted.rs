//! The index of the open partitions.

use std::sync::Arc;

use imbl::OrdMap;
use semel_model::{PartitionIndex, TopicName, TopicPartition};

use crate::partition::Partition;

/// The partitions that are open, in two orders. Cheap to clone: a change makes the next one.
#[derive(Clone, Default)]
pub(super) struct Hosted {
    pub(super) by_id: OrdMap<TopicPartition, Arc<Partition>>,
    pub(super) by_name: OrdMap<TopicName, OrdMap<PartitionIndex, Arc<Partition>>>,
}

impl Hosted {
    pub(super) fn insert(&mut self, partition: Arc<Partition>) {
        self.by_name
            .entry(partition.topic.clone())
            .or_default()
            .insert(partition.id.partition, partition.clone());
        self.by_id.insert(partition.id, partition);
    }

    pub(super) fn remove(&mut self, id: TopicPartition) -> Option<Arc<Partition>> {
        let partition = self.by_id.remove(&id)?;
        if let Some(of_topic) = self.by_name.get_mut(partition.topic.as_str()) {
            // A topic of the same name may have been created since.
            if of_topic.get(&id.partition).is_some_and(|there| there.id == id) {
                of_topic.remove(&id.partition);
            }
            if of_topic.is_empty() {
                self.by_name.remove(partition.topic.as_str());
            }
        }
        Some(partition)
    }
}
