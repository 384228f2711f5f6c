//! The groups whose offsets a mirror copies.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use semel_metadata::ClusterImage;
use semel_model::{Offset, TopicId, TopicPartition};

use super::{
    Side,
    kept::Kept,
    offsets::Committed,
    owners::{Owner, Sums, copies, siblings, sums, topics_owned_by},
};
use crate::Report;

/// End offsets, by topic and partition.
pub type Ends = BTreeMap<(String, i32), Offset>;
/// A group's offsets, by topic and partition.
pub type Offsets = BTreeMap<(String, i32), Committed>;
/// Topics and partitions.
pub type Partitions = BTreeSet<(String, i32)>;

/// One group in one cluster.
#[derive(Clone, Copy, Debug)]
pub struct Group<'a> {
    /// On all topics.
    pub offsets: &'a Offsets,
    /// Where the offset has the mark of a copy.
    pub marked: &'a Partitions,
    /// Whether it runs in that cluster.
    pub has_members: bool,
    /// Whether it is a share group.
    pub is_share: bool,
}

/// The topics on which a mirror reads offsets.
#[derive(Debug)]
pub struct Topics<'a> {
    /// Those that tie a group to its move.
    pub own: BTreeSet<&'a str>,
    /// Those of all mirrors of its source.
    pub shared: BTreeSet<&'a str>,
    /// Those that have moved, and whose mirror was deleted.
    pub finished: BTreeSet<&'a str>,
}

impl<'a> Topics<'a> {
    /// For the mirror with this name.
    #[must_use]
    pub fn of(image: &'a ClusterImage, name: &'a str) -> Self {
        let names = |mirror| image.topics_of_mirror(mirror).map(|(topic, _)| topic.name.as_str());
        let mut finished = topics_owned_by(image, Side::Here);
        finished.retain(|topic| {
            image.topic_by_name(topic).is_some_and(|topic| image.mirror_of(topic.id).is_none())
        });
        Self {
            finished,
            own: names(name).collect(),
            shared: siblings(image, name).map(|(sibling, _)| sibling).chain([name]).flat_map(names).collect(),
        }
    }
}

/// The selected groups of one side that have offsets on the topics of any mirror of the source.
#[derive(Clone, Debug, Default)]
pub struct Groups {
    /// Their offsets on those topics, by group id.
    pub offsets: BTreeMap<String, Offsets>,
    /// In this cluster, those of the offsets that are no progress of their group. The source may have gone back since.
    pub copies: BTreeMap<String, Partitions>,
    /// In this cluster, the groups that have committed here, and that the source has had since.
    pub returned: BTreeSet<String>,
    /// Groups with offsets that no mirror copies any more, each with such a topic.
    pub unlinked: BTreeMap<String, String>,
    /// In this cluster, the source's ids of the topics with [kept](super::kept) positions.
    pub originals: BTreeMap<String, TopicId>,
    /// The highest of those positions. The source has at least these records.
    pub kept_ends: Ends,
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
    /// Adds a group of `side`, unless it has nothing to do with the topics. `unreadable` are those with an offset that could not be read.
    pub fn add(
        &mut self,
        (side, topics): (Side, &Topics<'_>),
        id: &str,
        owner: Option<&Owner>,
        group: Group<'_>,
        unreadable: &[&str],
    ) {
        let mut read =
            group.offsets.keys().map(|(topic, _)| topic.as_str()).chain(unreadable.iter().copied());
        let is_elsewhere = side == Side::Here && matches!(owner, Some(Owner::Source(_)));
        let is_bystander = is_elsewhere || !read.any(|topic| topics.own.contains(topic));
        let is_unstable = unreadable.iter().any(|topic| topics.shared.contains(topic));
        let mut offsets = group.offsets.clone();
        offsets
            .retain(|(topic, _), _| topics.shared.contains(topic.as_str()) && !(is_bystander && is_unstable));
        let all = sums(group.offsets);
        // Nothing shows where a group writes, so any that runs here may go back with these topics.
        let needs_link = match side {
            Side::Source => !owner.is_some_and(|owner| owner.is_still_here(&all)),
            Side::Here => !offsets.is_empty() || !is_elsewhere,
        };
        let unlinked = all.keys().find(|topic| needs_link && topics.finished.contains(topic.as_str()));
        self.unlinked.extend(unlinked.map(|topic| (id.to_owned(), topic.clone())));
        if side == Side::Here && !offsets.is_empty() {
            let mut copies = copies(owner, group.offsets, group.marked);
            self.returned.extend((!copies.is_subset(group.marked)).then(|| id.to_owned()));
            // Those of a share group have no mark.
            if group.is_share && is_bystander && !matches!(owner, Some(Owner::Here(_))) {
                copies.extend(offsets.keys().cloned());
            }
            self.copies.insert(id.to_owned(), copies);
        }
        self.unstable.extend((is_unstable && !is_bystander).then(|| id.to_owned()));
        if !offsets.is_empty() || is_bystander && is_unstable {
            self.active.extend(group.has_members.then(|| id.to_owned()));
            self.share_groups.extend(group.is_share.then(|| id.to_owned()));
            self.bystanders.extend(is_bystander.then(|| id.to_owned()));
            self.sums.insert(id.to_owned(), all);
            self.offsets.insert(id.to_owned(), offsets);
        }
    }

    /// Adds a group's [kept](super::kept) positions to those of the source, where that has lost them.
    pub fn add_kept(&mut self, id: &str, topics: &Topics<'_>, mut kept: Offsets) {
        kept.retain(|(topic, _), _| topics.own.contains(topic.as_str()));
        if !kept.is_empty() && !self.unstable.iter().any(|one| one == id) {
            let offsets = self.offsets.entry(id.to_owned()).or_default();
            kept.append(offsets);
            *offsets = kept;
            self.sums.entry(id.to_owned()).or_default();
        }
    }

    /// Adds a group's [kept](super::kept) positions to those of this cluster, as copies: they replace only what the source has lost.
    pub fn add_kept_copies(&mut self, id: &str, kept: Kept<'_>) {
        if self.unstable.iter().any(|one| one == id) || self.offsets.get(id).is_some_and(Offsets::is_empty) {
            return;
        }
        self.bystanders.extend((!self.offsets.contains_key(id)).then(|| id.to_owned()));
        self.sums.entry(id.to_owned()).or_default();
        self.originals.insert(kept.topic.to_owned(), kept.original);
        let (offsets, copies) =
            (self.offsets.entry(id.to_owned()).or_default(), self.copies.entry(id.to_owned()).or_default());
        for (partition, committed) in kept.offsets {
            if let Entry::Vacant(slot) = offsets.entry(partition.clone()) {
                let end = self.kept_ends.entry(partition.clone()).or_insert(committed.offset);
                *end = committed.offset.max(*end);
                copies.insert(partition);
                slot.insert(committed);
            }
        }
    }

    /// The groups but bystanders whose offsets have changed, appeared or disappeared.
    #[must_use]
    pub fn moved_since(&self, earlier: &Self) -> Vec<String> {
        let ids: BTreeSet<_> = self.tied().chain(earlier.tied()).collect();
        ids.into_iter().filter(|&id| self.offsets.get(id) != earlier.offsets.get(id)).cloned().collect()
    }

    /// A group's offsets but the [`copies`](Self::copies).
    pub(super) fn progress(&self, id: &str) -> impl Iterator<Item = (&(String, i32), &Committed)> {
        let copies = self.copies.get(id);
        self.offsets
            .get(id)
            .into_iter()
            .flatten()
            .filter(move |(partition, _)| copies.is_none_or(|copies| !copies.contains(*partition)))
    }

    /// Whether a group has an offset that is none of the [`copies`](Self::copies).
    #[must_use]
    pub fn has_progress(&self, id: &str) -> bool {
        self.progress(id).next().is_some()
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
    /// The groups that have read records that the destination lacks so far.
    pub behind: Vec<String>,
    /// The groups that have read further here, and keep their offsets at the source.
    pub returned: Vec<String>,
    /// The share groups that the destination cannot have.
    pub unsupported: Vec<String>,
    /// The bystanders that move along.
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
