//! The cluster-wide settings in nodes' files enter the metadata, where the role that decides by them finds them.

use semel_metadata::{
    ClusterImage, Configs, Record,
    config::{FileOwner, Key, Value, broker, resolve::given},
};
use semel_rsm::{Ctx, Outcome};

use crate::{
    election::reelect_all,
    machine::{Changes, Control, Reply},
};

/// Asked by the leader of itself, when it has heard what a node's file says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordFile {
    /// The node.
    pub owner: FileOwner,
    /// All of its cluster-wide settings.
    pub settings: Configs,
}

impl RecordFile {
    pub(crate) fn is_change(&self, image: &ClusterImage) -> bool {
        image.file(self.owner).map_or(!self.settings.is_empty(), |known| *known != self.settings)
    }
}

/// The value that somebody has given a setting that the controller decides by.
pub(crate) fn setting<T: Value>(image: &ClusterImage, key: Key<T>) -> Option<T> {
    given(image, FileOwner::Controller, None, key)
}

impl Control {
    pub(crate) fn record_file(&self, ctx: &Ctx, request: RecordFile) -> Outcome<Self> {
        let mut changes = Changes::on(self, ctx);
        if request.is_change(&self.image) {
            let name = broker::MIN_INSYNC_REPLICAS.name();
            let has_new_minimum = self.image.file(request.owner).and_then(|known| known.get(name))
                != request.settings.get(name);
            changes.push(Record::FileSettings { owner: request.owner, settings: request.settings });
            let unclean = |image| setting(image, broker::UNCLEAN_LEADER_ELECTION_ENABLE);
            // In this batch, so that no leader commits under a lower minimum while replicas are still eligible.
            if has_new_minimum || unclean(changes.image()) != unclean(&self.image) {
                reelect_all(&mut changes);
            }
        }
        changes.finish(false, Reply::Done)
    }
}
