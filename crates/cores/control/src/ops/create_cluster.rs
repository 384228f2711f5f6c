//! The first records of a cluster.

use semel_metadata::{
    ClusterImage, Record,
    feature::{AUTO_REASSIGN, CLOSED_LISTENERS, EXPLICIT_TOPICS, FEATURES, METADATA_VERSION},
    version,
};
use semel_rsm::{Ctx, Outcome};

use crate::{
    machine::{Changes, Control, Reply},
    random::Random,
};

/// Asked by a new leader of itself: gives the cluster its id and its features, unless it has them, and raises an
/// outdated `metadata.version`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateCluster {
    /// The id the operator chose; `None` draws one.
    pub cluster_id: Option<String>,
}

/// Whether a cluster has its first records. One from before there were features lacks those.
pub(crate) fn is_created(image: &ClusterImage) -> bool {
    image.cluster_id().is_some() && image.feature(METADATA_VERSION) > 0
}

/// The record that brings an older cluster to the oldest level of this build.
pub(crate) fn raise_to_oldest() -> Record {
    Record::FeatureLevel { name: METADATA_VERSION.into(), level: version::OLDEST }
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
            for name in [CLOSED_LISTENERS, AUTO_REASSIGN, EXPLICIT_TOPICS] {
                changes.push(Record::FeatureLevel { name: name.into(), level: 1 });
            }
        }
        if !is_created(changes.image()) {
            for feature in FEATURES {
                changes
                    .push(Record::FeatureLevel { name: feature.name.into(), level: *feature.levels.end() });
            }
        }
        if changes.image().check_not_outdated().is_err() {
            changes.push(raise_to_oldest());
        }
        changes.finish(false, Reply::Done)
    }
}
