//! Metadata for the tests of this crate and of those that use it. A test overrides the fields that it is about.

use semel_model::{
    BrokerId, CoordinatorEpoch, LeaderEpoch, MetadataIndex, Offset, PartitionEpoch, PartitionIndex,
    ProducerEpoch, ProducerId, TopicId, TopicName, TopicPartition,
};

use crate::{
    ClusterImage, Configs, CoordinatorKind, IncarnationId, Partition, PartitionState, Record, RegisterBroker,
    Shard, ShardLease,
    acl::{Acl, Entry, Operation, Pattern, PatternType, Permission, ResourceType},
    mirror::{Mirror, MirrorSpec, MirroredTopic, Phase},
};

/// The registration of a broker's incarnation 1, without a rack or log directories.
pub fn registration(broker: BrokerId, host: &str, port: u16, grpc_address: &str) -> RegisterBroker {
    RegisterBroker {
        broker,
        incarnation: IncarnationId([1; 16]),
        kafka_host: host.into(),
        kafka_port: port,
        grpc_address: grpc_address.into(),
        rack: None,
        directories: [].into(),
    }
}

/// The record that creates a topic.
pub fn topic_created(name: &str, id: TopicId) -> Record {
    Record::TopicCreated { name: TopicName::new(name).expect("a valid topic name"), id }
}

/// A partition with all replicas in sync, led by the first. `epoch` is its leader epoch and its partition epoch.
pub fn in_sync(replicas: &[BrokerId], epoch: i32) -> Partition {
    Partition {
        replicas: replicas.into(),
        isr: replicas.into(),
        leader: replicas.first().copied(),
        leader_epoch: LeaderEpoch(epoch),
        partition_epoch: PartitionEpoch(epoch),
        adding_replicas: [].into(),
        removing_replicas: [].into(),
        elr: [].into(),
    }
}

/// The first state of a partition: [`in_sync`] at epoch 0.
pub fn new_partition(topic: TopicId, index: i32, replicas: &[BrokerId]) -> PartitionState {
    in_sync(replicas, 0).to_state(TopicPartition { topic, partition: PartitionIndex(index) })
}

/// Adds partitions on broker 1 until a topic has `count`. A missing topic is created with `new_id`.
pub fn grow_topic(image: &mut ClusterImage, name: &str, new_id: TopicId, count: i32) {
    let known = image.topic_by_name(name).map(|topic| (topic.id, topic.partition_count()));
    if known.is_none() {
        image.apply(image.index().next(), &topic_created(name, new_id));
    }
    let (id, first) = known.unwrap_or((new_id, 0));
    for index in first..count {
        image.apply(image.index().next(), &Record::PartitionState(new_partition(id, index, &[BrokerId(1)])));
    }
}

/// The lease of shard 0, without an owner, at producer epoch 0.
pub fn shard_lease(kind: CoordinatorKind, lease_epoch: i32, producer_id: ProducerId) -> ShardLease {
    ShardLease {
        shard: Shard { kind, index: PartitionIndex(0) },
        owner: None,
        lease_epoch: CoordinatorEpoch(lease_epoch),
        producer_id,
        producer_epoch: ProducerEpoch(0),
        retired_producer_id: None,
        successor: None,
    }
}

/// An ACL that allows a principal on `host` to read one topic.
pub fn allow_read(principal: &str, host: &str, topic: &str) -> Acl {
    let (operation, permission) = (Operation::Read, Permission::Allow);
    Acl {
        pattern: Pattern {
            kind: ResourceType::Topic,
            pattern_type: PatternType::Literal,
            name: topic.into(),
        },
        entry: Entry { principal: principal.into(), host: host.into(), operation, permission },
    }
}

/// A mirror at revision 1, with default settings and no errors.
pub fn mirror_of(source_cluster_id: &str, phase: Phase) -> Mirror {
    Mirror {
        spec: MirrorSpec::default(),
        source_cluster_id: source_cluster_id.into(),
        phase,
        revision: MetadataIndex(1),
        is_forced: false,
        trouble: None,
        alarm: None,
        acls: Vec::new(),
        fence: Vec::new(),
        evidence: Vec::new(),
    }
}

/// A topic of a mirror, with cut epoch 1. It has `cut_offsets` unless `phase` precedes the cutover.
pub fn mirrored_topic(mirror: &str, phase: Phase, cut_offsets: &[Offset]) -> MirroredTopic {
    MirroredTopic {
        mirror: Some(mirror.into()),
        source_id: TopicId::ZERO,
        configs: Configs::new(),
        is_compacted: false,
        stopped: None,
        needs_recheck: false,
        progress: Vec::new(),
        cut_offsets: if phase.precedes_cutover() { Vec::new() } else { cut_offsets.to_vec() },
        cut_epoch: LeaderEpoch(1),
    }
}
