//! The version gate: nodes tell which build they run, and `metadata.version` is never one that a member lacks.

use semel_metadata::{ClusterImage, NodeId, NodeVersion, Record};
use semel_rsm::{Ctx, Outcome};

use crate::{
    error::Error,
    machine::{Changes, Control, Reply},
};

/// How many of the nodes that hold an upgrade up are named.
const NAMED_MAX: usize = 10;

/// Asked by the leader of itself, when it has heard which build a node runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoteVersion {
    /// Which node.
    pub node: NodeId,
    /// Its build.
    pub version: NodeVersion,
}

impl NoteVersion {
    pub(crate) fn is_news(&self, image: &ClusterImage) -> bool {
        image.has_node(self.node) && image.version_of(self.node) != self.version
    }
}

impl Control {
    pub(crate) fn note_version(&self, ctx: &Ctx, request: NoteVersion) -> Outcome<Self> {
        let mut changes = Changes::on(self, ctx);
        if request.is_news(&self.image) {
            changes.push(Record::NodeVersion { node: request.node, version: request.version });
        }
        changes.finish(false, Reply::Done)
    }
}

/// Errors: [`Error::InvalidRegistration`] if a node of this build could not read the cluster's metadata.
pub(crate) fn check_member(image: &ClusterImage, node: NodeId, version: &NodeVersion) -> Result<(), Error> {
    let (level, levels) = (image.metadata_version(), &version.levels);
    if levels.contains(&level) {
        return Ok(());
    }
    Err(Error::InvalidRegistration(format!(
        "the cluster is at metadata.version {level}, and {node} supports {} to {}: run the release that the other nodes run",
        levels.start(),
        levels.end()
    )))
}

/// Errors: [`Error::InvalidUpdateVersion`] if the level is lower than the cluster's, or a member lacks it, running or not.
pub(crate) fn check_level(image: &ClusterImage, level: i16) -> Result<(), Error> {
    let now = image.metadata_version();
    if level < now {
        let text = format!(
            "metadata.version is at level {now} and cannot be downgraded: records of that level may already be stored"
        );
        return Err(Error::InvalidUpdateVersion(text));
    }
    let lacking = image.node_versions().filter(|(_, version)| !version.levels.contains(&level));
    let name = |(node, _)| match node {
        NodeId::Coordinator(id) => image
            .coordinator(id)
            .map_or_else(|| node.to_string(), |known| format!("the coordinator at {}", known.grpc_address)),
        NodeId::Controller(_) | NodeId::Broker(_) => node.to_string(),
    };
    let mut lacking: Vec<String> = lacking.map(name).collect();
    if level == now || lacking.is_empty() {
        return Ok(());
    }
    if lacking.len() > NAMED_MAX {
        let more = lacking.drain(NAMED_MAX..).len();
        lacking.push(format!("{more} more"));
    }
    Err(Error::InvalidUpdateVersion(format!(
        "metadata.version {level} is not known to be supported by {}: upgrade and start each, or remove it from the cluster",
        lacking.join(", ")
    )))
}
