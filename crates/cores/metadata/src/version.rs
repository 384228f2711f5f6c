//! `metadata.version`: its levels, and which of them each node supports.
//!
//! A record that an earlier build would not understand belongs to a new level, and is written only once the cluster is at that
//! level. The level rises only when every node supports it, and never falls. The numbers are Kafka's, so that its tools can name them.

use std::{fmt, ops::RangeInclusive, sync::Arc};

use semel_model::{BrokerId, ControllerId};

use crate::{ClusterImage, CoordinatorId, CoordinatorKind, feature::METADATA_VERSION};

/// The newest level of the previous release, and the oldest that this build runs at. Kafka's tools call it 4.4-IV0.
///
/// Older metadata is raised to it once all nodes have been stopped.
pub const OLDEST: i16 = 31;
/// Marks and the brokers' notes on groups are typed records, and a queue can start at a time or at a group's offsets.
pub const TYPED_RECORDS: i16 = 32;
/// The defaults that all nodes must agree on protect records: two replicas in sync, and retention that waits for readers.
pub const SAFE_DEFAULTS: i16 = 32;
/// The newest level that this build supports.
pub const LATEST: i16 = TYPED_RECORDS;

/// A running cluster is too old for this build to join.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "nodes of an earlier release run this cluster at metadata.version {level}, and a rolling upgrade needs {OLDEST}: upgrade to \
     Semel 0.1.3 and run `semel cluster upgrade` first, or stop all nodes and then start them with this release"
)]
pub struct OutdatedCluster {
    /// The cluster's level.
    pub level: i16,
}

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
        Self { release: env!("CARGO_PKG_VERSION").into(), levels: OLDEST..=LATEST }
    }

    /// For a node that has not told its build: no level is known to be supported.
    #[must_use]
    pub fn unknown() -> Self {
        Self { release: "".into(), levels: 0..=0 }
    }

    /// Whether it is of an earlier release than this build.
    #[must_use]
    pub fn is_earlier(&self) -> bool {
        *self.levels.start() < OLDEST
    }
}

impl ClusterImage {
    /// The level of `metadata.version` that the cluster is at.
    #[must_use]
    pub fn metadata_version(&self) -> i16 {
        self.feature(METADATA_VERSION)
    }

    /// Errors: this is a cluster below [`OLDEST`].
    pub fn check_not_outdated(&self) -> Result<(), OutdatedCluster> {
        let level = self.metadata_version();
        if self.cluster_id().is_some() && level < OLDEST { Err(OutdatedCluster { level }) } else { Ok(()) }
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
        self.versions.get(&node).cloned().unwrap_or_else(NodeVersion::unknown)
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
