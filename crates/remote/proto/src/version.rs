//! Nodes' builds, to and from messages.

use semel_metadata::{ClusterImage, NodeId, NodeVersion};
use semel_model::{BrokerId, ControllerId};

use crate::{
    internal::v1::{self as pb, node_version::Node},
    metadata::{MalformedMetadata, coordinator_id, coordinator_id_bytes},
    v1::describe_cluster_response::{Version, version},
};

/// In characters: more of a release's name is not kept.
const RELEASE_LENGTH_MAX: usize = 64;

/// What this process tells the controllers.
#[must_use]
pub fn own_build() -> Option<pb::Build> {
    Some(build(&NodeVersion::own()))
}

fn build(version: &NodeVersion) -> pb::Build {
    pb::Build {
        release: version.release.to_string(),
        min_metadata_version: i32::from(*version.levels.start()),
        max_metadata_version: i32::from(*version.levels.end()),
    }
}

/// What a node has told, or not.
#[must_use]
pub fn told(build: Option<&pb::Build>) -> NodeVersion {
    let level = |level: i32| i16::try_from(level.max(0)).unwrap_or(i16::MAX);
    build.map_or_else(NodeVersion::unknown, |build| NodeVersion {
        release: build.release.chars().take(RELEASE_LENGTH_MAX).collect::<String>().into(),
        levels: level(build.min_metadata_version)..=level(build.max_metadata_version),
    })
}

/// Every member's build, for clients.
#[must_use]
pub fn describe(image: &ClusterImage) -> Vec<Version> {
    let describe = |(node, known): (NodeId, NodeVersion)| {
        let node = match node {
            NodeId::Controller(id) => version::Node::ControllerId(id.0),
            NodeId::Broker(id) => version::Node::BrokerId(id.0),
            NodeId::Coordinator(id) => {
                version::Node::CoordinatorAddress(image.coordinator(id)?.grpc_address.to_string())
            }
        };
        let pb::Build { release, min_metadata_version, max_metadata_version } = build(&known);
        Some(Version { node: Some(node), release, min_metadata_version, max_metadata_version })
    };
    image.node_versions().filter_map(describe).collect()
}

pub(crate) fn to_record(node: NodeId, version: &NodeVersion) -> pb::MetadataRecord {
    let node = match node {
        NodeId::Controller(id) => Node::ControllerId(id.0),
        NodeId::Broker(id) => Node::BrokerId(id.0),
        NodeId::Coordinator(id) => Node::CoordinatorId(coordinator_id_bytes(id)),
    };
    pb::MetadataRecord {
        node_version: Some(pb::NodeVersion { node: Some(node), build: Some(build(version)) }),
        ..passed_over()
    }
}

/// A record that changes nothing in a build that does not know its further fields: a feature that nobody has is not used.
pub(crate) fn passed_over() -> pb::MetadataRecord {
    let record = pb::metadata_record::Record::FeatureLevel(pb::FeatureLevel::default());
    pb::MetadataRecord { record: Some(record), ..Default::default() }
}

pub(crate) fn from_record(record: pb::NodeVersion) -> Result<(NodeId, NodeVersion), MalformedMetadata> {
    let node = match record.node.ok_or(MalformedMetadata::UnknownRecord)? {
        Node::ControllerId(id) => NodeId::Controller(ControllerId(id)),
        Node::BrokerId(id) => NodeId::Broker(BrokerId(id)),
        Node::CoordinatorId(id) => NodeId::Coordinator(coordinator_id(&id)?),
    };
    Ok((node, told(record.build.as_ref())))
}
