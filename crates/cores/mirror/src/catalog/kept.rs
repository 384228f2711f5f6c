//! The positions of a group that has run here, between the deletion of a copy and the next copy's arrival at them.
//!
//! The source has them too, but the group may be deleted there. Its setting `semel.mirror.positions` has an entry for each topic, with the
//! ids of the deleted copy and of its original: `orders COPY ORIGINAL 0=120 1=7`.

use semel_metadata::{ClusterImage, config::group::SEMEL_MIRROR_POSITIONS};
use semel_model::{Offset, TopicId};

use super::{groups::Offsets, offsets::Committed};

/// A group's positions in one topic whose copy was deleted.
#[derive(Debug)]
pub struct Kept<'a> {
    /// Its name.
    pub topic: &'a str,
    /// The source's id of it.
    pub original: TopicId,
    /// Without their metadata.
    pub offsets: Offsets,
}

/// An entry is stored before the deletion, and counts once that has happened.
pub fn of<'a>(image: &'a ClusterImage, group: &str) -> impl Iterator<Item = Kept<'a>> + use<'a> {
    entries(image, group).filter_map(|entry| {
        let mut words = entry.split(' ');
        let (topic, deleted, original) =
            (words.next()?, TopicId::parse(words.next()?)?, TopicId::parse(words.next()?)?);
        let offsets = words.filter_map(|word| {
            let (partition, offset) = word.split_once('=')?;
            let committed = Committed { offset: Offset(offset.parse().ok()?), metadata: String::new() };
            Some(((topic.to_owned(), partition.parse().ok()?), committed))
        });
        image.topic(deleted).is_none().then(|| Kept { topic, original, offsets: offsets.collect() })
    })
}

/// Those on topics that have a copy of the same original again.
#[must_use]
pub fn positions(image: &ClusterImage, group: &str) -> Offsets {
    let is_copied =
        |kept: &Kept<'_>| ids(image, kept.topic).is_some_and(|(_, original)| original == kept.original);
    of(image, group).filter(is_copied).flat_map(|kept| kept.offsets).collect()
}

/// The groups that have kept positions on a mirror's topics.
pub fn waiting<'a>(image: &'a ClusterImage, mirror: &'a str) -> impl Iterator<Item = &'a str> {
    let is_own = move |kept: Kept<'_>| {
        let copy = image.topic_by_name(kept.topic).and_then(|topic| image.mirrored(topic.id));
        copy.is_some_and(|copy| copy.mirror.as_deref() == Some(mirror))
    };
    image.configured_groups().filter(move |id| of(image, id).any(is_own))
}

/// The group's setting, with `offsets` in place of what it has for `topics`. Empty if nothing is left.
#[must_use]
pub fn setting(image: &ClusterImage, group: &str, topics: &[&str], offsets: &Offsets) -> String {
    let others =
        entries(image, group).filter(|entry| !topics.contains(&entry.split(' ').next().unwrap_or_default()));
    let own = topics.iter().filter_map(|topic| {
        let within = offsets.iter().filter(|((one, _), _)| one == topic);
        let words = Vec::from_iter(within.map(|((_, partition), at)| format!("{partition}={}", at.offset)));
        let (copy, original) = ids(image, topic).filter(|_| !words.is_empty())?;
        Some(format!("{topic} {copy} {original} {}", words.join(" ")))
    });
    Vec::from_iter(others.map(str::to_owned).chain(own)).join(";")
}

fn entries<'a>(image: &'a ClusterImage, group: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let text = image.group_configs(group).get(SEMEL_MIRROR_POSITIONS.name());
    text.into_iter().flat_map(|text| text.split_terminator(';'))
}

/// Of the copy with this name, and of its original.
fn ids(image: &ClusterImage, topic: &str) -> Option<(TopicId, TopicId)> {
    let id = image.topic_by_name(topic)?.id;
    Some((id, image.mirrored(id)?.source_id))
}
