//! Which cluster has the original of a topic or a group. All mirrors of one source share this, and it outlasts each of them.
//!
//! A topic's owner follows from its [`MirroredTopic`](semel_metadata::mirror::MirroredTopic). A group's is its setting `semel.mirror.owner`.
//! A cutover or a rollback sets that, and it changes when the group shows up in the other cluster.

use std::collections::{BTreeMap, BTreeSet};

use semel_metadata::{ClusterImage, config::group::SEMEL_MIRROR_OWNER, mirror::Phase};
use semel_model::TopicId;

use super::{Side, groups::Offsets};

/// For each topic, the sum of a group's offsets. Any commit but a contrived one changes it.
pub type Sums = BTreeMap<String, i64>;

/// Where a group runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Owner {
    /// Its offsets here are copies.
    Source,
    /// It has left these offsets behind at the source.
    Here(Sums),
}

/// One look at a group that the source has.
#[derive(Clone, Copy, Debug)]
pub struct Sighting<'a> {
    /// Of all its offsets at the source.
    pub source: &'a Sums,
    /// Whether it has members there.
    pub runs_at_source: bool,
    /// Whether it has members here, if it exists here.
    pub runs_here: Option<bool>,
    /// Whether the mirror's topics have been cut over.
    pub is_promoted: bool,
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

impl Owner {
    /// As stored for the source with this cluster id.
    #[must_use]
    pub fn of(image: &ClusterImage, source: &str, group: &str) -> Option<Self> {
        let source = word(source);
        let mut words = entries(image, group)
            .find_map(|entry| entry.strip_prefix(&source)?.strip_prefix(' '))?
            .split(' ');
        let sum = |word: &str| {
            word.split_once('=').and_then(|(topic, sum)| Some((topic.to_owned(), sum.parse().ok()?)))
        };
        match words.next()? {
            "source" => Some(Self::Source),
            "here" => words.map(sum).collect::<Option<_>>().map(Self::Here),
            _ => None,
        }
    }

    /// The group's setting with this owner, such as `CLUSTER here orders=120`. It keeps the entries of other sources.
    #[must_use]
    pub fn setting(&self, image: &ClusterImage, source: &str, group: &str) -> String {
        let prefix = word(source) + " ";
        let mut words = vec![word(source)];
        match self {
            Self::Source => words.push("source".to_owned()),
            Self::Here(sums) => {
                words.push("here".to_owned());
                words.extend(sums.iter().map(|(topic, sum)| format!("{topic}={sum}")));
            }
        }
        let (own, others) =
            (words.join(" "), entries(image, group).filter(|entry| !entry.starts_with(&prefix)));
        others.chain([&*own]).collect::<Vec<_>>().join(";")
    }

    /// Whether the group is here, and has not committed at the source since. Offsets that have expired there do not count.
    #[must_use]
    pub fn is_still_here(&self, source: &Sums) -> bool {
        matches!(self, Self::Here(left) if source.iter().all(|(topic, sum)| left.get(topic) == Some(sum)))
    }
}

/// Follows a group that moves by itself. One without an owner is the source's, unless a release without owners has cut it over.
#[must_use]
pub fn review(stored: Option<&Owner>, seen: Sighting<'_>) -> Verdict {
    let here = || Verdict::Store(Owner::Here(seen.source.clone()));
    match (stored, seen.runs_here) {
        (Some(owner), _) if owner.is_still_here(seen.source) => Verdict::Keep,
        (Some(Owner::Here(_)), Some(true)) if seen.runs_at_source => Verdict::Split,
        (_, Some(true)) if !seen.runs_at_source => here(),
        (Some(Owner::Here(_)), _) => Verdict::Store(Owner::Source),
        (None, Some(_)) if seen.is_promoted && !seen.runs_at_source => here(),
        (None, _) if seen.is_promoted => Verdict::Store(Owner::Source),
        _ => Verdict::Keep,
    }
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

/// The other mirrors of the same source.
pub fn siblings<'a>(image: &'a ClusterImage, name: &'a str) -> impl Iterator<Item = &'a str> {
    let source = image.mirror(name).map(|mirror| &mirror.source_cluster_id);
    let same = image
        .mirrors()
        .filter(move |(other, mirror)| &***other != name && Some(&mirror.source_cluster_id) == source);
    same.map(|(other, _)| &**other)
}

fn entries<'a>(image: &'a ClusterImage, group: &str) -> impl Iterator<Item = &'a str> {
    image
        .group_configs(group)
        .get(SEMEL_MIRROR_OWNER.name())
        .into_iter()
        .flat_map(|text| text.split_terminator(';'))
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
    use semel_metadata::{ConfigResource, Record};
    use semel_model::MetadataIndex;

    use super::*;

    #[test]
    fn each_source_has_its_own_entry() {
        let (mut image, here) =
            (ClusterImage::new(), Owner::Here([("a".into(), 7), ("b.c".into(), 0)].into()));
        for (source, owner) in
            [("one", &Owner::Source), ("on e;", &Owner::Source), ("", &Owner::Source), ("one", &here)]
        {
            let (key, value) =
                (SEMEL_MIRROR_OWNER.name().into(), Some(owner.setting(&image, source, "g").into()));
            let resource = ConfigResource::Group("g".into());
            image.apply(MetadataIndex(1), &Record::ConfigChange { resource, key, value });
        }
        let owners = ["one", "on e;", "", "on"].map(|source| Owner::of(&image, source, "g"));
        assert_eq!(owners, [Some(here), Some(Owner::Source), Some(Owner::Source), None]);
    }

    #[test]
    fn a_group_belongs_to_the_cluster_in_which_it_runs() {
        use Verdict::{Keep, Split, Store};
        let at = |sum| Sums::from([("a".to_owned(), sum)]);
        let (source, here) = (Owner::Source, |sum| Owner::Here(at(sum)));
        for (stored, now, runs_at_source, runs_here, is_promoted, verdict) in [
            (None, at(5), true, Some(false), false, Keep),
            (None, at(5), false, Some(true), false, Store(here(5))),
            (None, at(5), false, Some(false), true, Store(here(5))),
            (None, at(5), false, None, true, Store(source.clone())),
            (Some(source.clone()), at(5), false, Some(false), true, Keep),
            (Some(source.clone()), at(5), true, Some(true), true, Keep),
            (Some(here(5)), at(5), true, Some(false), true, Keep),
            (Some(here(5)), Sums::new(), false, Some(false), true, Keep),
            (Some(here(5)), at(6), true, Some(false), true, Store(source.clone())),
            (Some(here(5)), at(6), true, Some(true), true, Split),
            (Some(here(5)), at(6), false, Some(true), true, Store(here(6))),
        ] {
            let seen = Sighting { source: &now, runs_at_source, runs_here, is_promoted };
            assert_eq!(review(stored.as_ref(), seen), verdict, "{stored:?} {seen:?}");
        }
    }
}
