//! Which cluster has the original of a topic or a group. All mirrors of one source share this, and it outlasts each of them.
//!
//! A topic's owner follows from its [`MirroredTopic`](semel_metadata::mirror::MirroredTopic). A group's is a [`GroupNote`].
//! A cutover or a rollback sets that, and it changes when the group shows up in the other cluster.

use std::collections::{BTreeMap, BTreeSet};

use semel_metadata::{
    ClusterImage,
    group_notes::{GroupNote, MirrorOwner},
    mirror::{Mirror, Phase},
};
use semel_model::TopicId;

use super::{
    Side,
    groups::{Group, Groups, Offsets, Partitions},
};

/// For each topic, the sum of a group's offsets. Any commit but a contrived one changes it.
pub type Sums = BTreeMap<String, i64>;

/// Where a group runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Owner {
    /// What it has committed here up to these offsets is no progress: a rollback has copied it, or it was a trial.
    Source(Sums),
    /// It has left these offsets behind at the source.
    Here(Sums),
}

/// One look at a group that the source has.
#[derive(Debug)]
struct Sighting<'a> {
    /// Of all its offsets at the source.
    source: &'a Sums,
    /// Of all its offsets here.
    here: Sums,
    /// Whether it has members at the source.
    runs_at_source: bool,
    /// Whether it has members here, if it exists here.
    runs_here: Option<bool>,
    /// Whether it has [`moved_on_here`].
    has_moved_on_here: bool,
    /// Whether it has read further at the source. Members here may then be ones that have not timed out yet.
    is_behind_here: bool,
    /// Whether the mirror's topics have been cut over.
    is_promoted: bool,
    /// Whether any topics have. Before that, what reads here is a trial.
    has_any_topic_moved: bool,
}

/// What a sighting means for a group's owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing.
    Keep,
    /// Store this before any offset is copied.
    Store(Owner),
    /// It commits in both clusters.
    Split,
}

/// What applies to all sightings of one round.
#[derive(Clone, Copy, Debug)]
pub struct Survey<'a> {
    /// The source's.
    groups: &'a Groups,
    is_promoted: bool,
    has_any_topic_moved: bool,
    has_siblings: bool,
}

impl<'a> Survey<'a> {
    /// `groups` are the source's, read after `image` was taken.
    #[must_use]
    pub fn new(image: &ClusterImage, name: &str, groups: &'a Groups, is_promoted: bool) -> Self {
        let has_any_topic_moved = !topics_owned_by(image, Side::Here).is_empty();
        let has_siblings = siblings(image, name).next().is_some();
        Self { groups, is_promoted, has_any_topic_moved, has_siblings }
    }

    /// Whether a group is worth a look in this cluster. An offset in an open transaction would be missing from its sums.
    #[must_use]
    pub fn may_change(self, id: &str, stored: Option<&Owner>) -> bool {
        !self.groups.unstable.iter().any(|one| one == id)
            && stored.map_or(self.has_any_topic_moved || self.has_siblings, |owner| {
                !owner.is_still_here(&self.groups.sums[id])
            })
    }

    /// `here` is the group in this cluster, if it exists.
    #[must_use]
    pub fn review(self, id: &str, stored: Option<&Owner>, here: Option<Group<'_>>) -> Verdict {
        let Self { groups, is_promoted, has_any_topic_moved, .. } = self;
        let source = &groups.offsets[id];
        let has_moved_on_here = here.filter(|here| !here.is_share).is_some_and(|here| {
            moved_on_here(source, here.offsets, &copies(stored, here.offsets, here.marked))
        });
        let is_behind = |here: Group<'_>| {
            source.iter().any(|(partition, theirs)| {
                here.offsets.get(partition).is_none_or(|own| own.offset < theirs.offset)
            })
        };
        let seen = Sighting {
            source: &groups.sums[id],
            here: here.map(|here| sums(here.offsets)).unwrap_or_default(),
            runs_at_source: groups.active.iter().any(|one| one == id),
            runs_here: here.map(|here| here.has_members),
            has_moved_on_here,
            is_behind_here: here.is_none_or(is_behind),
            is_promoted,
            has_any_topic_moved,
        };
        review(stored, &seen)
    }
}

impl Owner {
    /// For a group whose offsets a move has copied `to` one side, where it now has `there`. A bystander stays where it is, and what
    /// was copied back for it must pass neither for commits at the source nor for progress here.
    #[must_use]
    pub fn after_move(
        to: Side,
        groups: &Groups,
        id: &str,
        stored: Option<&Self>,
        there: &Offsets,
    ) -> Option<Self> {
        let has_progress = groups.has_progress(id);
        let has_arrived =
            has_progress && groups.progress(id).all(|(partition, own)| there.get(partition) == Some(own));
        // Anything else at the source is the group's own commit, which must not pass for what it has left there.
        let is_ours = |left: &Sums| {
            let (own, now) = (&groups.offsets[id], sums(there));
            there.iter().all(|(partition, theirs)| {
                let topic = &partition.0;
                left.get(topic) == now.get(topic)
                    || own
                        .get(partition)
                        .map_or_else(|| own.keys().any(|(one, _)| one == topic), |own| own == theirs)
            })
        };
        match (to, groups.bystanders.contains(id)) {
            (Side::Here, true) => None,
            (Side::Here, false) => Some(Self::Here(groups.sums[id].clone())),
            (Side::Source, true)
                if has_arrived || matches!(stored, Some(Self::Here(left)) if is_ours(left)) =>
            {
                Some(Self::Here(sums(there)))
            }
            (Side::Source, true) if !has_progress => None,
            (Side::Source, _) => Some(Self::Source(groups.sums[id].clone())),
        }
    }

    /// As stored for the source with this cluster id.
    #[must_use]
    pub fn of(image: &ClusterImage, source: &str, group: &str) -> Option<Self> {
        let source = word(source);
        let stored = image.group_notes(group).mirror_owners.iter().find(|one| one.source == source)?;
        Some(if stored.is_here { Self::Here(stored.sums.clone()) } else { Self::Source(stored.sums.clone()) })
    }

    /// The group's note with this owner. It keeps the entries of other sources.
    #[must_use]
    pub fn note(&self, image: &ClusterImage, source: &str, group: &str) -> GroupNote {
        let (Self::Source(sums) | Self::Here(sums)) = self;
        let own =
            MirrorOwner { source: word(source), is_here: matches!(self, Self::Here(_)), sums: sums.clone() };
        let mut owners = image.group_notes(group).mirror_owners.clone();
        owners.retain(|other| other.source != own.source);
        owners.push(own);
        GroupNote::MirrorOwners(owners)
    }

    /// Whether the group is here, and has not committed at the source since. Offsets that have expired there do not count.
    #[must_use]
    pub fn is_still_here(&self, source: &Sums) -> bool {
        matches!(self, Self::Here(left) if source.iter().all(|(topic, sum)| left.get(topic) == Some(sum)))
    }
}

/// Follows a group that moves by itself. One without an owner is the source's, unless a release without owners has cut it over.
fn review(stored: Option<&Owner>, seen: &Sighting<'_>) -> Verdict {
    let here = || Verdict::Store(Owner::Here(seen.source.clone()));
    let has_members = seen.runs_here == Some(true);
    let source = || Verdict::Store(Owner::Source(seen.here.clone()));
    let is_trial = !seen.has_any_topic_moved || seen.runs_at_source && !seen.is_promoted;
    let is_running = has_members && !seen.is_behind_here;
    match stored {
        Some(owner) if owner.is_still_here(seen.source) => Verdict::Keep,
        Some(Owner::Here(_)) if has_members && seen.runs_at_source => Verdict::Split,
        Some(Owner::Here(_)) if is_running => here(),
        Some(Owner::Here(_)) => source(),
        _ if is_trial && seen.has_moved_on_here && !has_members => source(),
        _ if !seen.has_any_topic_moved => Verdict::Keep,
        _ if !seen.runs_at_source && (is_running || seen.has_moved_on_here) => here(),
        _ if !seen.is_promoted => Verdict::Keep,
        _ if seen.has_moved_on_here => Verdict::Split,
        None if seen.runs_here.is_some() && !seen.runs_at_source => here(),
        None => Verdict::Store(Owner::Source(Sums::new())),
        Some(Owner::Source(_)) => Verdict::Keep,
    }
}

/// The partitions in which a group's offset here is no commit of its own: the `marked` copies, and those of [`Owner::Source`].
pub(super) fn copies(stored: Option<&Owner>, here: &Offsets, marked: &Partitions) -> Partitions {
    let now = sums(here);
    let is_left = |topic| matches!(stored, Some(Owner::Source(left)) if left.get(topic) == now.get(topic));
    here.keys().filter(|one| marked.contains(*one) || is_left(&one.0)).cloned().collect()
}

/// Whether a group has committed here beyond its offset at the source.
fn moved_on_here(source: &Offsets, here: &Offsets, copies: &Partitions) -> bool {
    let mut own = here.iter().filter(|(partition, _)| !copies.contains(*partition));
    own.any(|(partition, own)| source.get(partition).is_some_and(|theirs| own.offset > theirs.offset))
}

/// The [`Sums`] of a group's offsets.
#[must_use]
pub fn sums(offsets: &Offsets) -> Sums {
    let mut sums = Sums::new();
    for ((topic, _), committed) in offsets {
        let sum = sums.entry(topic.clone()).or_default();
        *sum = sum.wrapping_add(committed.offset.0);
    }
    sums
}

/// `None` for a topic that was never mirrored.
#[must_use]
pub fn owner_of_topic(image: &ClusterImage, id: TopicId) -> Option<Side> {
    let is_back = image.mirror_of(id).is_some_and(|mirror| mirror.phase == Phase::RolledBack);
    Some(if image.mirrored(id)?.cut_offsets.is_empty() || is_back { Side::Source } else { Side::Here })
}

/// The names of the mirrored topics that `owner` has the original of.
#[must_use]
pub fn topics_owned_by(image: &ClusterImage, owner: Side) -> BTreeSet<&str> {
    let owned = image.topics().filter(|topic| owner_of_topic(image, topic.id) == Some(owner));
    owned.map(|topic| topic.name.as_str()).collect()
}

/// The other mirrors of the same source, with their names.
pub fn siblings<'a>(image: &'a ClusterImage, name: &'a str) -> impl Iterator<Item = (&'a str, &'a Mirror)> {
    let source = image.mirror(name).map(|mirror| &mirror.source_cluster_id);
    let same = image
        .mirrors()
        .filter(move |(other, mirror)| &***other != name && Some(&mirror.source_cluster_id) == source);
    same.map(|(other, mirror)| (&**other, &**mirror))
}

/// A cluster id can be any text, or none.
fn word(cluster_id: &str) -> String {
    if cluster_id.is_empty() {
        "-".to_owned()
    } else {
        cluster_id.replace(|one: char| one == ';' || !one.is_ascii_graphic(), "_")
    }
}

#[cfg(test)]
mod tests {
    use semel_metadata::Record;
    use semel_model::{MetadataIndex, Offset};

    use super::*;
    use crate::catalog::offsets::Committed;

    #[test]
    fn each_source_has_its_own_entry() {
        let (mut image, here) =
            (ClusterImage::new(), Owner::Here([("a".into(), 7), ("b.c".into(), 0)].into()));
        let (back, never) = (Owner::Source([("a".into(), 3)].into()), Owner::Source(Sums::new()));
        for (source, owner) in [("one", &back), ("on e;", &back), ("", &never), ("one", &here)] {
            let text = owner.note(&image, source, "g").to_string();
            let note = GroupNote::parse("semel.mirror.owner", &text).unwrap();
            image.apply(MetadataIndex(1), &Record::GroupNote("g".into(), note));
        }
        let owners = ["one", "on e;", "", "on"].map(|source| Owner::of(&image, source, "g"));
        assert_eq!(owners, [Some(here), Some(back), Some(never), None]);
    }

    #[test]
    fn a_group_belongs_to_the_cluster_in_which_it_runs() {
        use Verdict::{Keep, Split, Store};
        let at = |sum| Sums::from([("a".to_owned(), sum)]);
        let (source, here) = (|sum| Owner::Source(at(sum)), |sum| Owner::Here(at(sum)));
        for (stored, now, facts, verdict) in [
            (None, at(5), "there idle", Keep),
            (None, at(5), "members ahead", Keep),
            (None, at(5), "members wave", Store(here(5))),
            (None, at(5), "idle ahead wave", Store(here(5))),
            (None, at(5), "there idle ahead wave", Store(source(9))),
            (None, at(5), "idle ahead", Store(source(9))),
            (None, at(5), "idle promoted wave", Store(here(5))),
            (None, at(5), "promoted wave", Store(Owner::Source(Sums::new()))),
            (Some(source(1)), at(5), "idle promoted wave", Keep),
            (Some(source(1)), at(5), "idle ahead promoted wave", Store(here(5))),
            (Some(source(1)), at(5), "there idle ahead promoted wave", Split),
            (Some(source(1)), at(5), "there members promoted wave", Keep),
            (Some(here(5)), at(5), "there idle promoted wave", Keep),
            (Some(here(5)), Sums::new(), "idle promoted wave", Keep),
            (Some(here(5)), at(6), "there idle promoted wave", Store(source(9))),
            (Some(here(5)), at(6), "there members promoted wave", Split),
            (Some(here(5)), at(6), "members promoted wave", Store(here(6))),
            (Some(here(5)), at(6), "members behind wave", Store(source(9))),
            (Some(source(1)), at(6), "members behind wave", Keep),
        ] {
            let has = |word| facts.split(' ').any(|one| one == word);
            let seen = Sighting {
                source: &now,
                here: at(9),
                runs_at_source: has("there"),
                runs_here: (has("idle") || has("members")).then(|| has("members")),
                has_moved_on_here: has("ahead"),
                is_behind_here: has("behind"),
                is_promoted: has("promoted"),
                has_any_topic_moved: has("wave"),
            };
            assert_eq!(review(stored.as_ref(), &seen), verdict, "{stored:?} {facts}");
        }
    }

    fn at(offset: i64) -> Offsets {
        Offsets::from([(("a".to_owned(), 0), Committed { offset: Offset(offset), metadata: String::new() })])
    }

    #[test]
    fn another_waves_rollback_does_not_claim_a_group_that_has_gone_on_at_the_source() {
        let groups = Groups {
            offsets: [("g".into(), at(4))].into(),
            sums: [("g".into(), sums(&at(4)))].into(),
            bystanders: ["g".into()].into(),
            ..Groups::default()
        };
        let after = |there| {
            Owner::after_move(Side::Source, &groups, "g", Some(&Owner::Here(sums(&at(2)))), &at(there))
        };
        let (here, source) = (|sum| Some(Owner::Here(sums(&at(sum)))), Some(Owner::Source(sums(&at(4)))));
        assert_eq!([2, 4, 6].map(after), [here(2), here(4), source]);
    }

    #[test]
    fn neither_a_copy_nor_what_was_copied_back_is_progress() {
        let (left, all) = (Owner::Source(sums(&at(7))), Partitions::from_iter(at(0).into_keys()));
        let has_moved = |stored, here, marked: &Partitions| {
            moved_on_here(&at(5), &at(here), &copies(stored, &at(here), marked))
        };
        let none = &Partitions::new();
        assert!(has_moved(None, 7, none) && !has_moved(None, 7, &all) && !has_moved(None, 2, none));
        assert!(has_moved(Some(&left), 8, none) && !has_moved(Some(&left), 7, none));
    }
}
