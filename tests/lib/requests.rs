//! The Kafka requests that many tests send. Fields that are not named here have the protocol's defaults.

use semel_kafka_wire::messages as m;

use crate::batch::Producer;

/// A topic for `CreateTopics`, without assignments or settings.
#[must_use]
pub fn new_topic(name: &str, partitions: i32, replicas: i16) -> m::create_topics::CreatableTopic {
    m::create_topics::CreatableTopic {
        name: name.into(),
        num_partitions: partitions,
        replication_factor: replicas,
        ..Default::default()
    }
}

/// `Produce` to one partition, with acks=all.
#[must_use]
pub fn produce(topic: &str, index: i32, records: Vec<u8>) -> m::ProduceRequest {
    let partition_data = vec![m::produce::PartitionProduceData { index, records: Some(records.into()) }];
    let topic = m::produce::TopicProduceData { name: topic.into(), partition_data, ..Default::default() };
    m::ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 30_000, topic_data: vec![topic] }
}

/// A consumer's `Fetch` from one partition, without a session or a wait.
#[must_use]
pub fn fetch(topic: &str, partition: i32, fetch_offset: i64, partition_max_bytes: i32) -> m::FetchRequest {
    let partitions =
        vec![m::fetch::FetchPartition { partition, fetch_offset, partition_max_bytes, ..Default::default() }];
    let topics = vec![m::fetch::FetchTopic { topic: topic.into(), partitions, ..Default::default() }];
    m::FetchRequest { replica_id: -1, session_epoch: -1, topics, ..Default::default() }
}

/// A consumer's `ListOffsets` of one partition.
#[must_use]
pub fn list_offsets(topic: &str, partition_index: i32, timestamp: i64) -> m::ListOffsetsRequest {
    let partition =
        m::list_offsets::ListOffsetsPartition { partition_index, timestamp, current_leader_epoch: -1 };
    let topics = vec![m::list_offsets::ListOffsetsTopic { name: topic.into(), partitions: vec![partition] }];
    m::ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }
}

/// `InitProducerId` of a new transactional producer.
#[must_use]
pub fn init_producer_id(id: &str, transaction_timeout_ms: i32) -> m::InitProducerIdRequest {
    m::InitProducerIdRequest {
        transactional_id: Some(id.into()),
        transaction_timeout_ms,
        ..Default::default()
    }
}

/// `AddOffsetsToTxn` for the transactional id `id`.
#[must_use]
pub fn add_offsets_to_txn(id: &str, producer: Producer, group: &str) -> m::AddOffsetsToTxnRequest {
    m::AddOffsetsToTxnRequest {
        transactional_id: id.into(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        group_id: group.into(),
    }
}

/// `TxnOffsetCommit` for partition 0, from outside the group.
#[must_use]
pub fn txn_offset_commit(
    id: &str,
    producer: Producer,
    group: &str,
    topic: &str,
    offset: i64,
    metadata: &str,
) -> m::TxnOffsetCommitRequest {
    use m::txn_offset_commit::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic};
    let partitions = vec![TxnOffsetCommitRequestPartition {
        committed_offset: offset,
        committed_metadata: Some(metadata.into()),
        ..Default::default()
    }];
    m::TxnOffsetCommitRequest {
        transactional_id: id.into(),
        group_id: group.into(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        topics: vec![TxnOffsetCommitRequestTopic { name: topic.into(), partitions, ..Default::default() }],
        ..Default::default()
    }
}

/// `EndTxn`: a commit or an abort.
#[must_use]
pub fn end_txn(id: &str, producer: Producer, committed: bool) -> m::EndTxnRequest {
    m::EndTxnRequest {
        transactional_id: id.into(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        committed,
    }
}

/// `OffsetCommit` for partition 0, from outside the group.
#[must_use]
pub fn offset_commit(group: &str, topic: &str, offset: i64, metadata: &str) -> m::OffsetCommitRequest {
    use m::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
    let partitions = vec![OffsetCommitRequestPartition {
        committed_offset: offset,
        committed_metadata: Some(metadata.into()),
        ..Default::default()
    }];
    let topics = vec![OffsetCommitRequestTopic { name: topic.into(), partitions, ..Default::default() }];
    m::OffsetCommitRequest { group_id: group.into(), topics, ..Default::default() }
}

/// `OffsetFetch` of one partition, for versions up to 7.
#[must_use]
pub fn offset_fetch(group: &str, topic: &str, partition: i32) -> m::OffsetFetchRequest {
    let topic =
        m::offset_fetch::OffsetFetchRequestTopic { name: topic.into(), partition_indexes: vec![partition] };
    m::OffsetFetchRequest { group_id: group.into(), topics: Some(vec![topic]), ..Default::default() }
}

/// A new consumer's `JoinGroup`, with the range assignor.
#[must_use]
pub fn join_group(group: &str, session_timeout_ms: i32, metadata: bytes::Bytes) -> m::JoinGroupRequest {
    m::JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms,
        protocol_type: "consumer".into(),
        protocols: vec![m::join_group::JoinGroupRequestProtocol { name: "range".into(), metadata }],
        ..Default::default()
    }
}

/// The heartbeat with which a member joins a consumer group (KIP-848).
#[must_use]
pub fn join_consumer_group(
    group: &str,
    member: &str,
    topic: &str,
    rebalance_timeout_ms: i32,
) -> m::ConsumerGroupHeartbeatRequest {
    m::ConsumerGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: member.into(),
        rebalance_timeout_ms,
        subscribed_topic_names: Some(vec![topic.into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

/// The heartbeat with which a member joins a share group.
#[must_use]
pub fn join_share_group(group: &str, member: &str, topic: &str) -> m::ShareGroupHeartbeatRequest {
    m::ShareGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: member.into(),
        subscribed_topic_names: Some(vec![topic.into()]),
        ..Default::default()
    }
}

/// The heartbeat with which a member joins a streams group whose topology reads one topic.
#[must_use]
pub fn join_streams_group(
    group: &str,
    member: &str,
    topic: &str,
    changelog: Option<&str>,
) -> m::StreamsGroupHeartbeatRequest {
    use m::streams_group_heartbeat::{Subtopology, TopicInfo, Topology};
    let subtopology = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec![topic.into()],
        state_changelog_topics: Vec::from_iter(
            changelog.map(|name| TopicInfo { name: name.into(), ..Default::default() }),
        ),
        ..Default::default()
    };
    m::StreamsGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: member.into(),
        process_id: Some(member.into()),
        rebalance_timeout_ms: 600_000,
        topology: Some(Topology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    }
}
