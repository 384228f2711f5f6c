//! What is asked of the controller: a file per operation, with its request, its answer and its rules.

pub mod alter_acls;
pub mod alter_configs;
pub mod alter_partition;
pub mod alter_reassignments;
pub mod auto_moves;
mod budget;
pub mod controllers;
pub mod coordinators;
pub mod create_cluster;
pub mod create_partitions;
pub mod create_topics;
pub mod delete_topics;
pub mod elect_leaders;
pub mod file_settings;
pub mod give_up_replicas;
pub mod heartbeat;
pub mod history;
pub mod inventory;
pub mod mirrors;
mod note_keys;
pub mod producer_ids;
pub mod register_broker;
pub mod report_logs;
mod set_marks;
pub mod tiers;
pub mod trash;
pub mod unregister_broker;
pub mod update_features;
pub mod versions;

use std::collections::BTreeSet;

use semel_metadata::{ClusterImage, Partition, Topic};
use semel_model::TopicPartition;

use crate::error::Error;

/// The first of `items` that comes twice, by key.
pub(crate) fn repeated<K: Ord>(items: impl IntoIterator<Item = K>) -> Option<K> {
    let mut seen = BTreeSet::new();
    items.into_iter().find_map(|key| seen.replace(key))
}

/// Those of `items` that come more than once.
pub(crate) fn all_repeated<K: Ord>(items: impl IntoIterator<Item = K>) -> BTreeSet<K> {
    let mut seen = BTreeSet::new();
    items.into_iter().filter_map(|key| seen.replace(key)).collect()
}

/// A partition with its topic.
///
/// Errors: [`Error::UnknownTopicId`], [`Error::UnknownTopicOrPartition`].
pub(crate) fn find_partition(
    image: &ClusterImage,
    id: TopicPartition,
) -> Result<(&Topic, &Partition), Error> {
    let topic = image
        .topic(id.topic)
        .ok_or_else(|| Error::UnknownTopicId(format!("there is no topic with id {}", id.topic)))?;
    let partition = topic.partition(id.partition).ok_or_else(|| {
        Error::UnknownTopicOrPartition(format!("topic '{}' has no partition {}", topic.name, id.partition))
    })?;
    Ok((topic, partition))
}
