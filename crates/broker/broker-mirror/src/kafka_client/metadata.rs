//! The other cluster's brokers, topics and leaders.

use std::{collections::BTreeMap, ops::RangeInclusive};

use semel_kafka_wire::{
    ErrorCode, KString,
    messages::{
        MetadataRequest, MetadataResponse,
        metadata::{MetadataRequestTopic, MetadataResponseTopic},
    },
};
use semel_model::{LeaderEpoch, TopicId};

use crate::kafka_client::error::printable;

/// Before version 4, asking for a topic may create it.
pub(crate) const VERSIONS: RangeInclusive<i16> = 4..=12;

/// One broker's view of its cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Metadata {
    /// Empty if the cluster reports none.
    pub cluster_id: String,
    /// The ids of the live brokers, ascending.
    pub brokers: Vec<i32>,
    /// By name.
    pub topics: BTreeMap<String, TopicMetadata>,
}

/// A topic of the other cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicMetadata {
    /// LEADER_NOT_AVAILABLE also if the broker listed only some of the partitions.
    pub error: ErrorCode,
    /// [`TopicId::ZERO`] if the cluster reports none.
    pub id: TopicId,
    /// Whether the cluster keeps its own state in it.
    pub is_internal: bool,
    /// The smallest of any partition, because a reassignment adds replicas for a while.
    pub replication_factor: i32,
    /// By index, without gaps.
    pub partitions: Vec<Target>,
}

/// A partition and its leader.
#[derive(Clone, Debug, PartialEq)]
pub struct Target {
    /// The topic's name.
    pub topic: KString,
    /// [`TopicId::ZERO`] if the cluster reports none.
    pub topic_id: TopicId,
    /// The partition's index.
    pub partition: i32,
    /// The leader's broker id, or -1.
    pub leader: i32,
    /// [`LeaderEpoch::NONE`] if the cluster reports none.
    pub leader_epoch: LeaderEpoch,
}

/// A partition as a response identifies it: by topic name or by topic id, with the other one empty.
pub(crate) type PartitionKey<'a> = (&'a str, TopicId, i32);

impl Target {
    pub(crate) fn key(&self, by_id: bool) -> PartitionKey<'_> {
        if by_id {
            ("", self.topic_id, self.partition)
        } else {
            (self.topic.as_str(), TopicId::ZERO, self.partition)
        }
    }
}

pub(crate) fn request(topics: Option<&[String]>) -> MetadataRequest {
    let topic =
        |name: &String| MetadataRequestTopic { name: Some(name.as_str().into()), ..Default::default() };
    MetadataRequest {
        topics: topics.map(|names| names.iter().map(topic).collect()),
        allow_auto_topic_creation: false,
        ..Default::default()
    }
}

/// `host:port` by broker id.
pub(crate) fn addresses(response: &MetadataResponse) -> BTreeMap<i32, String> {
    let brokers = response.brokers.iter().map(|broker| {
        let (host, port) = (printable(broker.host.trim_matches(['[', ']'])), broker.port);
        (
            broker.node_id,
            if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") },
        )
    });
    brokers.collect()
}

impl From<MetadataResponse> for Metadata {
    fn from(response: MetadataResponse) -> Self {
        Self {
            brokers: addresses(&response).into_keys().collect(),
            cluster_id: response.cluster_id.map(String::from).unwrap_or_default(),
            topics: response.topics.into_iter().filter_map(topic).collect(),
        }
    }
}

fn topic(mut topic: MetadataResponseTopic) -> Option<(String, TopicMetadata)> {
    // A slice would keep the whole response in memory.
    let name = topic.name?.detached();
    topic.partitions.sort_unstable_by_key(|partition| partition.partition_index);
    if topic.partitions.iter().zip(0..).any(|(partition, index)| partition.partition_index != index) {
        topic.partitions.clear();
    }
    if topic.partitions.is_empty() && topic.error_code.is_none() {
        topic.error_code = ErrorCode::LeaderNotAvailable;
    }
    let replicas = topic.partitions.iter().map(|partition| partition.replica_nodes.len()).min();
    let partitions = topic.partitions.iter().map(|partition| Target {
        topic: name.clone(),
        topic_id: topic.topic_id,
        partition: partition.partition_index,
        leader: partition.leader_id.max(-1),
        leader_epoch: LeaderEpoch(partition.leader_epoch.max(-1)),
    });
    let metadata = TopicMetadata {
        error: topic.error_code,
        id: topic.topic_id,
        is_internal: topic.is_internal,
        replication_factor: replicas.unwrap_or(0).try_into().unwrap_or(i32::MAX),
        partitions: partitions.collect(),
    };
    Some((name.into(), metadata))
}
