//! The changes a cluster's metadata is made of.

use std::sync::Arc;

use semel_model::{
    BrokerEpoch, BrokerId, ControllerEpoch, ControllerId, LeaderEpoch, MetadataIndex, PartitionEpoch,
    PartitionIndex, ProducerId, Timestamp, TopicId, TopicName, TopicPartition,
};

use crate::{
    coordinator::{CoordinatorId, CoordinatorKind, ShardLease},
    version::{NodeId, NodeVersion},
};

/// One change of the cluster's metadata. Its stored form is `semel.internal.v1.MetadataRecord`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// The first record of every cluster.
    ClusterCreated {
        /// Kafka's form: a UUID as 22 letters of URL-safe base64.
        cluster_id: Arc<str>,
    },
    /// A broker's life begins, fenced. Its epoch is the index of this record.
    RegisterBroker(RegisterBroker),
    /// A broker may lead and be in sync (`fenced: false`), or may not. Ignored unless `epoch` is the broker's.
    BrokerFence {
        /// Which broker.
        broker: BrokerId,
        /// Which of its lives.
        epoch: BrokerEpoch,
        /// Whether it is fenced from here on.
        fenced: bool,
        /// Whether it is handing its leaderships over before it stops.
        shutting_down: bool,
    },
    /// A broker is gone for good. Ignored unless `epoch` is the broker's.
    UnregisterBroker {
        /// Which broker.
        broker: BrokerId,
        /// Which of its lives.
        epoch: BrokerEpoch,
    },
    /// A topic without partitions; they follow as [`Record::PartitionState`]. One of this id leaves the trash.
    TopicCreated {
        /// Its name.
        name: TopicName,
        /// Its identity.
        id: TopicId,
    },
    /// A topic, its partitions and its configuration are gone for good, also from the trash.
    TopicRemoved {
        /// Which topic.
        id: TopicId,
    },
    /// The whole state of one partition after a change, also of a topic in the trash.
    PartitionState(PartitionState),
    /// One entry of a configuration.
    ConfigChange {
        /// Of what.
        resource: ConfigResource,
        /// Kafka's name of the setting.
        key: Arc<str>,
        /// `None`: back to the default.
        value: Option<Arc<str>>,
    },
    /// A block of producer ids was handed out.
    ProducerIdBlock {
        /// To which broker.
        broker: BrokerId,
        /// In which of its lives.
        epoch: BrokerEpoch,
        /// The first id that has not been handed out: the block ends before it.
        next_producer_id: ProducerId,
    },
    /// A coordinator's life begins, or `stopping` changes while it lives.
    CoordinatorJoined {
        /// Which process.
        id: CoordinatorId,
        /// What it holds.
        kind: CoordinatorKind,
        /// Where brokers and gRPC clients reach it, `host:port`.
        grpc_address: Arc<str>,
        /// Whether it hands its shards over before it stops.
        stopping: bool,
    },
    /// A coordinator has stopped or died.
    CoordinatorLeft {
        /// Which process.
        id: CoordinatorId,
    },
    /// The whole state of one shard's lease after a change. Ignored if the internal topic has no such partition.
    ShardLease(ShardLease),
    /// A controller has this log from here on, or its address or role has changed.
    ControllerJoined {
        /// Which controller.
        id: ControllerId,
        /// Where nodes reach it, `host:port`.
        grpc_address: Arc<str>,
        /// Whether it has a vote; else it only gets the log.
        is_voter: bool,
    },
    /// A controller was removed.
    ControllerLeft {
        /// Which controller.
        id: ControllerId,
    },
    /// Which version of a feature the cluster uses (KIP-584).
    FeatureLevel {
        /// Kafka's name of the feature.
        name: Arc<str>,
        /// 0: none.
        level: i16,
    },
    /// A broker can't serve a replica that it has, or can again. Ignored unless it has it.
    ReplicaOffline {
        /// Of which partition.
        partition: TopicPartition,
        /// Whose.
        broker: BrokerId,
        /// Whether it can't.
        offline: bool,
    },
    /// Which build a node runs. Ignored unless it is a member; builds that do not know this record pass over it.
    NodeVersion {
        /// Which node.
        node: NodeId,
        /// Its build.
        version: NodeVersion,
    },
    /// A topic is deleted and can be restored, or stays in the trash for another time.
    TopicTrashed {
        /// Which topic.
        id: TopicId,
        /// When.
        deleted_at: Timestamp,
        /// When it is to be removed for good.
        until: Timestamp,
    },
    /// The cluster-wide settings in a node's file, all of them. Builds that do not know this record pass over it.
    FileSettings {
        /// The node. A broker's are ignored unless it is registered.
        owner: crate::config::FileOwner,
        /// By Kafka's names.
        settings: crate::Configs,
    },
    /// An ACL is created or deleted.
    AclChange {
        /// The ACL.
        acl: crate::acl::Acl,
        /// Whether it is deleted.
        deleted: bool,
    },
    /// The whole state of a partition's [recovery](crate::recovery).
    PartitionRecovery {
        /// The partition, also of a topic in the trash.
        partition: TopicPartition,
        /// Its state; the default one ends the recovery.
        recovery: crate::recovery::PartitionRecovery,
    },
    /// A controller has begun to lead.
    Leadership(crate::history::Leadership),
    /// All that is known of the last recovery of the metadata.
    Restore(crate::history::Restore),
    /// A broker's log directories have stored these checkpoints. Builds that do not know it pass over it.
    Checkpoints(crate::history::Checkpoints),
    /// The whole state of the mirror of this name; `None` deletes it.
    Mirror(Arc<str>, Option<Arc<crate::mirror::Mirror>>),
    /// The whole state of a mirrored topic, also in the trash.
    MirroredTopic(TopicId, Arc<crate::mirror::MirroredTopic>),
    /// A tiered partition's pointer; `None` removes it.
    Tier(TopicPartition, Option<crate::tier::TierPointer>),
    /// The name and value of a setting of a topic in the trash, whose name another topic may have.
    TrashedTopicConfig(TopicId, Arc<str>, Arc<str>),
    /// A mark is set or cleared. From [`crate::version::TYPED_RECORDS`] on.
    Mark(crate::marks::Mark),
    /// A note about the group with this id. From [`crate::version::TYPED_RECORDS`] on.
    GroupNote(Arc<str>, crate::group_notes::GroupNote),
}

/// A broker as it registers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegisterBroker {
    /// Its id.
    pub broker: BrokerId,
    /// Which process it is.
    pub incarnation: IncarnationId,
    /// Where Kafka clients reach it.
    pub kafka_host: Arc<str>,
    /// Where Kafka clients reach it.
    pub kafka_port: u16,
    /// Where nodes and gRPC clients reach it, `host:port`.
    pub grpc_address: Arc<str>,
    /// Where it stands, for placement.
    pub rack: Option<Arc<str>>,
    /// The log directories it has locked; none if its registration named none.
    pub directories: Arc<[DirectoryId]>,
}

/// One partition's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionState {
    /// Which partition.
    pub partition: TopicPartition,
    /// Who holds it, the preferred leader first.
    pub replicas: Arc<[BrokerId]>,
    /// Who is in sync. Never empty once created.
    pub isr: Arc<[BrokerId]>,
    /// Who leads, if anyone can.
    pub leader: Option<BrokerId>,
    /// Of this leadership.
    pub leader_epoch: LeaderEpoch,
    /// Of this state.
    pub partition_epoch: PartitionEpoch,
    /// Those of `replicas` that a reassignment adds and that are not in sync yet (KIP-455).
    pub adding_replicas: Arc<[BrokerId]>,
    /// Those of `replicas` that go once the ones to be added are in sync.
    pub removing_replicas: Arc<[BrokerId]>,
    /// Eligible leader replicas (KIP-966): they left the ISR while it was too small for the high watermark to move, so
    /// each of them has every committed record. None of them is in the ISR.
    pub elr: Arc<[BrokerId]>,
}

/// What a configuration entry belongs to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConfigResource {
    /// One topic.
    Topic(TopicName),
    /// One broker.
    Broker(BrokerId),
    /// Every broker that has no value of its own.
    Cluster,
    /// One group, whether it exists or not.
    Group(Arc<str>),
    /// One user, who exists by its entries: a credential for each mechanism of SASL.
    User(Arc<str>),
    /// Clients with a quota.
    Quota(crate::config::quota::Entity),
    /// Connections from an IP address, or from each that has no quota of its own.
    AddressQuota(crate::config::quota::Address),
    /// A subscription to clients' metrics (KIP-714), which exists by its entries.
    ClientMetrics(Arc<str>),
}

/// Drawn by a process at its start: tells the retry of a registration from another process with the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IncarnationId(pub [u8; 16]);

/// A log directory's identity, from its `meta.properties`: Kafka's `directory.id` (KIP-858). One process at a time has
/// the directory locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DirectoryId(pub [u8; 16]);

/// What was committed at one index of the metadata log: one atomic change. Deltas are contiguous; one without
/// records tells of a new controller epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delta {
    /// The Raft index.
    pub index: MetadataIndex,
    /// The Raft term under which it was proposed.
    pub controller_epoch: ControllerEpoch,
    /// Applied together.
    pub records: Vec<Record>,
}

impl DirectoryId {
    /// Whether it is one of the first hundred, which Kafka keeps for "unassigned", "lost" and the like: no directory
    /// has such an id.
    #[must_use]
    pub fn is_reserved(self) -> bool {
        u128::from_be_bytes(self.0) < 100
    }
}

impl PartitionState {
    /// The position of the partition in its topic.
    #[must_use]
    pub fn index(&self) -> PartitionIndex {
        self.partition.partition
    }
}
