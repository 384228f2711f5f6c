//! `metadata.version`: its levels, and which of them each node supports.
//!
//! A record that an earlier build would not understand belongs to a new level, and is written only once the cluster is at that
//! level. The level rises only when every node supports it, and never falls. The numbers are Kafka's, so that its tools can name them.

use std::{fmt, ops::RangeInclusive, sync::Arc};

use semel_model::{BrokerId, ControllerId};

use crate::{ClusterImage, CoordinatorId, CoordinatorKind, feature::METADATA_VERSION};

/// The first level. Kafka's tools call it 4.0-IV3.
pub const FIRST: i16 = 25;
/// Deleted topics go to the [trash](crate::trash). Kafka's tools call it 4.1-IV0.
pub const TRASH: i16 = 26;
/// Log directories have a journal, which an earlier build would not replay. Kafka's tools call it 4.1-IV1.
pub const JOURNAL: i16 = 27;
/// ACLs, and quotas of addresses. Kafka's tools call it 4.2-IV0.
pub const ACLS: i16 = 28;
/// Topics can check idempotency keys, whose index an earlier build would not keep. Kafka's tools call it 4.2-IV1.
pub const IDEMPOTENCY_KEYS: i16 = 29;
/// Replicas report their logs before one is elected, and log directories have checksummed checkpoints. Kafka's tools call it 4.3-IV0.
pub const RECOVERY: i16 = 30;
/// Brokers validate records against schemas. An earlier build would ignore those topic settings.
pub const SCHEMA_VALIDATION: i16 = RECOVERY;
/// Topics can be mirrors of another cluster's. An earlier build would let clients write to them.
pub const MIRRORS: i16 = RECOVERY;
/// Topics can be tiered, and the cluster backed up. An earlier build would take tiered records for deleted.
pub const OBJECT_STORAGE: i16 = RECOVERY;
/// There are work queues, of which an earlier build would take inconsistent backups, and topics have settings for webhooks, which it
/// would ignore. Kafka's tools call it 4.4-IV0.
pub const QUEUES: i16 = 31;
/// The newest level that this build supports.
pub const LATEST: i16 = QUEUES;

/// A process of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeId {
    /// A controller, with or without a vote.
    Controller(ControllerId),
    /// A broker, in its current registration.
    Broker(BrokerId),
    /// A coordinator of either kind.
    Coordinator(CoordinatorId),
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Controller(id) => write!(f, "controller {id}"),
            Self::Broker(id) => write!(f, "broker {id}"),
            Self::Coordinator(id) => write!(f, "coordinator {id}"),
        }
    }
}

/// The build that a node runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeVersion {
    /// Semel's version; empty if the node does not tell.
    pub release: Arc<str>,
    /// The levels of `metadata.version` that it supports.
    pub levels: RangeInclusive<i16>,
}

impl NodeVersion {
    /// This build.
    #[must_use]
    pub fn own() -> Self {
        Self { release: env!("CARGO_PKG_VERSION").into(), levels: FIRST..=LATEST }
    }

    /// A build from before nodes told their versions, or a node that has not been heard of.
    #[must_use]
    pub fn untold() -> Self {
        Self { release: "".into(), levels: FIRST..=FIRST }
    }
}

impl ClusterImage {
    /// The level of `metadata.version` that the cluster is at.
    #[must_use]
    pub fn metadata_version(&self) -> i16 {
        self.feature(METADATA_VERSION).max(FIRST)
    }

    /// Whether a node is a member of the cluster, running or not.
    #[must_use]
    pub fn has_node(&self, node: NodeId) -> bool {
        match node {
            NodeId::Controller(id) => self.controller(id).is_some(),
            NodeId::Broker(id) => self.broker(id).is_some(),
            NodeId::Coordinator(id) => self.coordinator(id).is_some(),
        }
    }

    /// The build that a node last said it runs.
    #[must_use]
    pub fn version_of(&self, node: NodeId) -> NodeVersion {
        self.versions.get(&node).cloned().unwrap_or_else(NodeVersion::untold)
    }

    /// Every member of the cluster, running or not, with its build.
    pub fn node_versions(&self) -> impl Iterator<Item = (NodeId, NodeVersion)> {
        let controllers = self.controllers().map(|known| NodeId::Controller(known.id));
        let brokers = self.brokers().map(|known| NodeId::Broker(known.id));
        let coordinators = CoordinatorKind::ALL.into_iter().flat_map(|kind| self.coordinators(kind));
        let coordinators = coordinators.map(|known| NodeId::Coordinator(known.id));
        controllers.chain(brokers).chain(coordinators).map(|node| (node, self.version_of(node)))
    }
}
