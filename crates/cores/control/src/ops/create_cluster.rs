//! The first records of a cluster.

use semel_metadata::{
    ClusterImage, Record,
    feature::{AUTO_REASSIGN, FEATURES, METADATA_VERSION, OPEN_LISTENER_CHECK},
    version,
};
use semel_rsm::{Ctx, Outcome};

use crate::{
    machine::{Changes, Control, Reply},
    random::Random,
};

/// Asked by a new leader of itself: gives the cluster its id and its features, unless it has them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateCluster {
    /// The id the operator chose; `None` draws one.
    pub cluster_id: Option<String>,
}

/// Whether a cluster has its first records. One from before there were features lacks those.
pub(crate) fn is_created(image: &ClusterImage) -> bool {
    image.cluster_id().is_some() && image.feature(METADATA_VERSION) > 0
}

impl Control {
    pub(crate) fn create_cluster(&self, ctx: &Ctx, request: &CreateCluster) -> Outcome<Self> {
        let mut changes = Changes::on(self, ctx);
        if self.image.cluster_id().is_none() {
            let cluster_id = match &request.cluster_id {
                Some(chosen) => chosen.clone(),
                None => Random::new(ctx.entropy).id().to_string(),
            };
            changes.push(Record::ClusterCreated { cluster_id: cluster_id.into() });
            for name in [OPEN_LISTENER_CHECK, AUTO_REASSIGN] {
                changes.push(Record::FeatureLevel { name: name.into(), level: 1 });
            }
        }
        if !is_created(changes.image()) {
            for feature in FEATURES {
                // One that is older than features may still have nodes that are.
                let is_old = feature.name == METADATA_VERSION && self.image.cluster_id().is_some();
                let level = if is_old { version::FIRST } else { *feature.levels.end() };
                changes.push(Record::FeatureLevel { name: feature.name.into(), level });
            }
        }
        changes.finish(false, Reply::Done)
    }
}
