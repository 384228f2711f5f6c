//! The features whose versions a cluster agrees on, by Kafka's names and levels (KIP-584).

use std::ops::RangeInclusive;

use crate::version;

/// Which metadata records may be written: see [`crate::version`].
pub const METADATA_VERSION: &str = "metadata.version";
/// Whether replicas that left a too small ISR may lead (KIP-966).
pub const ELIGIBLE_LEADER_REPLICAS: &str = "eligible.leader.replicas.version";
/// Whether groups may use the consumer protocol (KIP-848).
pub const GROUP_VERSION: &str = "group.version";
/// Whether controllers can be added and removed while they run (KIP-853). They always can, so it is not among [`FEATURES`] and no
/// record holds its level.
pub const KRAFT_VERSION: &str = "kraft.version";
/// The only level of [`KRAFT_VERSION`].
pub const KRAFT_LEVEL: i16 = 1;
/// Whether there are share groups (KIP-932), and at level 2 their dead letters (KIP-1191).
pub const SHARE_VERSION: &str = "share.version";
/// Whether Kafka Streams may use a protocol of its own (KIP-1071).
pub const STREAMS_VERSION: &str = "streams.version";
/// How transactions are verified and fenced (KIP-890).
pub const TRANSACTION_VERSION: &str = "transaction.version";
/// Whether a node refuses to start with a listener that needs no login and was not declared open. Only a new cluster gets it, so that an
/// upgrade locks nobody out. It is not among [`FEATURES`]: no client sees or sets it, and earlier builds keep its record without using it.
pub const CLOSED_LISTENERS: &str = "semel.closed.listeners";
/// Whether replicas are reassigned automatically where no setting says so. Only a new cluster gets it, as [`CLOSED_LISTENERS`].
pub const AUTO_REASSIGN: &str = "semel.auto.reassign";
/// Whether clients create no topics by using them, where no setting says so. Only a cluster that began empty gets it.
pub const EXPLICIT_TOPICS: &str = "semel.explicit.topics";

/// A feature that this version of Semel knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Feature {
    /// Kafka's name.
    pub name: &'static str,
    /// What it may be set to. 0: not used.
    pub levels: RangeInclusive<i16>,
}

/// All of them, by name. A new cluster uses the last level of each.
pub const FEATURES: &[Feature] = &[
    Feature { name: ELIGIBLE_LEADER_REPLICAS, levels: 0..=1 },
    Feature { name: GROUP_VERSION, levels: 0..=1 },
    Feature { name: METADATA_VERSION, levels: version::OLDEST..=version::LATEST },
    Feature { name: SHARE_VERSION, levels: 0..=2 },
    Feature { name: STREAMS_VERSION, levels: 0..=1 },
    Feature { name: TRANSACTION_VERSION, levels: 0..=2 },
];

/// The feature of this name.
#[must_use]
pub fn feature(name: &str) -> Option<&'static Feature> {
    FEATURES.iter().find(|feature| feature.name == name)
}
