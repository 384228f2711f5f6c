//! The settings that the schema topic is created with, and those that it must have.

use std::time::Duration;

use semel_metadata::{
    ClusterImage, Topic,
    config::{
        FileOwner,
        broker::OFFSETS_TOPIC_REPLICATION_FACTOR,
        resolve::{given, resolve_topic},
        topic::{
            CLEANUP_POLICY, DELETE_RETENTION_MS, MAX_MESSAGE_BYTES, MIN_INSYNC_REPLICAS, SEGMENT_BYTES,
            SEMEL_DURABILITY, UNCLEAN_LEADER_ELECTION_ENABLE,
        },
    },
    replication::DEFAULT_FACTOR,
};
use semel_model::BrokerId;
use semel_proto::v1::NewTopic;
use semel_schema::subjects::BATCH_BYTES_MAX;

use super::StoreError;

pub(super) fn new_topic(image: &ClusterImage, name: &str, replication_factor: Option<i32>) -> NewTopic {
    let of_offsets = |broker| given(image, FileOwner::Broker(broker), None, OFFSETS_TOPIC_REPLICATION_FACTOR);
    let replication_factor =
        replication_factor.or_else(|| image.brokers().find_map(|broker| of_offsets(broker.id)));
    // Without a choice the topic grows with the cluster, and then needs two in sync by default.
    let replicas =
        replication_factor.map_or(image.brokers().count(), |factor| factor.unsigned_abs() as usize);
    let minimum = (replicas >= DEFAULT_FACTOR).then_some("2").or(replication_factor.map(|_| "1"));
    let configs = [
        (CLEANUP_POLICY.name(), "compact"),
        (MAX_MESSAGE_BYTES.name(), &(2 * BATCH_BYTES_MAX).to_string()),
        (SEGMENT_BYTES.name(), "104857600"),
        (SEMEL_DURABILITY.name(), "fsync"),
        (UNCLEAN_LEADER_ELECTION_ENABLE.name(), "false"),
    ];
    NewTopic {
        name: name.to_owned(),
        partitions: 1,
        replication_factor: replication_factor.unwrap_or(0),
        configs: configs
            .into_iter()
            .chain(minimum.map(|count| (MIN_INSYNC_REPLICAS.name(), count)))
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect(),
        assignments: Vec::new(),
    }
}

/// Refuses a topic that cannot keep schemas. Returns how long it keeps tombstones.
pub(super) fn check(image: &ClusterImage, topic: &Topic, leader: BrokerId) -> Result<Duration, StoreError> {
    let (name, partitions) = (topic.name.as_str(), topic.partition_count());
    if partitions != 1 {
        return Err(StoreError::Unusable(format!(
            "topic {name} has {partitions} partitions, but the registry needs exactly one"
        )));
    }
    let file = image.file(FileOwner::Broker(leader)).into_iter().flatten();
    let file = file.map(|(name, value)| (name.to_string(), value.to_string())).collect();
    let settings = resolve_topic(image, leader, &file, &topic.configs);
    if settings.value(CLEANUP_POLICY).iter().any(|policy| policy == "delete") {
        return Err(StoreError::Unusable(format!(
            "retention could delete schemas from topic {name}: set cleanup.policy=compact on it"
        )));
    }
    Ok(Duration::from_millis(settings.value(DELETE_RETENTION_MS).unsigned_abs()))
}
