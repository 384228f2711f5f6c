//! The groups whose offsets a mirror copies.

use std::collections::{BTreeMap, BTreeSet};

use semel_metadata::ClusterImage;
use semel_model::{Offset, TopicPartition};

use super::offsets::Committed;
use crate::Report;

/// End offsets, by topic and partition.
pub type Ends = BTreeMap<(String, i32), Offset>;
/// A group's offsets, by topic and partition.
pub type Offsets = BTreeMap<(String, i32), Committed>;

/// The selected groups of one side that have offsets on mirrored topics.
#[derive(Clone, Debug, Default)]
pub struct Groups {
    /// By group id.
    pub offsets: BTreeMap<String, Offsets>,
    /// With offsets in an open transaction, or unreadable at the moment.
    pub unstable: Vec<String>,
    /// With members.
    pub active: Vec<String>,
    /// Those that the mirror's user may not describe, whatever they read.
    pub denied: Vec<String>,
    /// Those that are share groups.
    pub share_groups: BTreeSet<String>,
}

impl Groups {
    /// The groups whose offsets have changed, appeared or disappeared.
    #[must_use]
    pub fn moved_since(&self, earlier: &Self) -> Vec<String> {
        let ids: BTreeSet<_> = self.offsets.keys().chain(earlier.offsets.keys()).collect();
        ids.into_iter().filter(|&id| self.offsets.get(id) != earlier.offsets.get(id)).cloned().collect()
    }
}

/// Which offsets a copy commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyMode {
    /// Those that the destination lacks.
    Follow,
    /// After the cutover: only what has moved at the source since this copier last saw it.
    ChangesOnly,
    /// None.
    DryRun,
}

/// The result of copying offsets.
#[derive(Clone, Debug, Default)]
pub struct GroupsCopied {
    /// The number of groups.
    pub in_sync: usize,
    /// About the groups that are not in sync.
    pub warnings: Vec<String>,
    /// The groups that are behind at the destination, and have members there.
    pub blocked: Vec<String>,
}

/// Up to where each partition is the same in both clusters, so that a group's offset means the same. Stopped topics are left out.
#[must_use]
pub fn common_ends(image: &ClusterImage, name: &str, reports: &BTreeMap<TopicPartition, Report>) -> Ends {
    let mut ends = BTreeMap::new();
    for (topic, mirrored) in image.topics_of_mirror(name).filter(|(_, mirrored)| mirrored.stopped.is_none()) {
        for (id, _) in topic.iter() {
            let copied = reports
                .get(&id)
                .and_then(|report| Some(report.local.bounds.end.min(report.progress.source_end?.0)));
            let end = copied.or(mirrored.cut_offsets.get(id.partition.0 as usize).copied());
            ends.extend(end.map(|end| ((topic.name.to_string(), id.partition.0), end)));
        }
    }
    ends
}
