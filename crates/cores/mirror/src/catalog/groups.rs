//! The groups whose offsets a mirror copies.

use std::collections::{BTreeMap, BTreeSet};

use semel_metadata::ClusterImage;
use semel_model::{Offset, TopicPartition};

use super::{offsets::Committed, owners::Sums};
use crate::Report;

/// End offsets, by topic and partition.
pub type Ends = BTreeMap<(String, i32), Offset>;
/// A group's offsets, by topic and partition.
pub type Offsets = BTreeMap<(String, i32), Committed>;

/// The selected groups of one side that have offsets on the topics of any mirror of the source.
#[derive(Clone, Debug, Default)]
pub struct Groups {
    /// Their offsets on those topics, by group id.
    pub offsets: BTreeMap<String, Offsets>,
    /// Of their offsets on all topics.
    pub sums: BTreeMap<String, Sums>,
    /// Those that nothing ties to this mirror's move: they read only other mirrors' topics, or run in the other cluster.
    pub bystanders: BTreeSet<String>,
    /// With offsets in an open transaction, or unreadable at the moment. Such a bystander has no offsets here instead.
    pub unstable: Vec<String>,
    /// With members.
    pub active: Vec<String>,
    /// Those that the mirror's user may not describe, whatever they read.
    pub denied: Vec<String>,
    /// Those that are share groups.
    pub share_groups: BTreeSet<String>,
}

impl Groups {
    /// The groups but bystanders whose offsets have changed, appeared or disappeared.
    #[must_use]
    pub fn moved_since(&self, earlier: &Self) -> Vec<String> {
        let ids: BTreeSet<_> = self.tied().chain(earlier.tied()).collect();
        ids.into_iter().filter(|&id| self.offsets.get(id) != earlier.offsets.get(id)).cloned().collect()
    }

    /// The groups that are not bystanders.
    pub fn tied(&self) -> impl Iterator<Item = &String> {
        self.offsets.keys().filter(|id| !self.bystanders.contains(*id))
    }
}

/// Which offsets a copy commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyMode {
    /// Those that the destination lacks.
    Follow,
    /// None, with requests that fail where the real ones would.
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
    /// The bystanders whose offsets were committed.
    pub carried: Vec<String>,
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
            let compared = mirrored.progress_of(id.partition).compared;
            let end =
                copied.or(mirrored.cut_offsets.get(id.partition.0 as usize).map(|cut| compared.max(*cut)));
            ends.extend(end.map(|end| ((topic.name.to_string(), id.partition.0), end)));
        }
    }
    ends
}
