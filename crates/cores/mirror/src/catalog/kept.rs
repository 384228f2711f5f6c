//! The positions of a group that has moved here, between the deletion of a copy and the next copy's arrival at them.
//!
//! The source has them too, but the group may be deleted there. Its setting `semel.mirror.positions` has an entry for each topic, with the
//! ids of the deleted copy and of its original: `orders COPY ORIGINAL 0=120 1=7`.

use std::str::Split;

use semel_metadata::{ClusterImage, config::group::SEMEL_MIRROR_POSITIONS};
use semel_model::Offset;

use super::{groups::Offsets, offsets::Committed};

/// Those on topics that have a copy of the same original again.
#[must_use]
pub fn positions(image: &ClusterImage, group: &str) -> Offsets {
    let mut offsets = Offsets::new();
    for (topic, mut words) in current(image, group) {
        if ids(image, topic).is_some_and(|(_, original)| words.next() == Some(&original)) {
            offsets.extend(words.filter_map(|word| {
                let (partition, offset) = word.split_once('=')?;
                let committed = Committed { offset: Offset(offset.parse().ok()?), metadata: String::new() };
                Some(((topic.to_owned(), partition.parse().ok()?), committed))
            }));
        }
    }
    offsets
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

/// The topics for which it has positions, and that were made anew since.
pub fn topics<'a>(image: &'a ClusterImage, group: &str) -> impl Iterator<Item = &'a str> {
    current(image, group).map(|(topic, _)| topic)
}

/// Each with the words behind the copy's id. An entry is stored before the deletion, and means nothing until that has happened.
fn current<'a>(image: &'a ClusterImage, group: &str) -> impl Iterator<Item = (&'a str, Split<'a, char>)> {
    entries(image, group).filter_map(|entry| {
        let mut words = entry.split(' ');
        let (topic, deleted) = (words.next()?, words.next()?);
        (ids(image, topic)?.0 != deleted).then_some((topic, words))
    })
}

fn entries<'a>(image: &'a ClusterImage, group: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let text = image.group_configs(group).get(SEMEL_MIRROR_POSITIONS.name());
    text.into_iter().flat_map(|text| text.split_terminator(';'))
}

/// Of the copy with this name, and of its original.
fn ids(image: &ClusterImage, topic: &str) -> Option<(String, String)> {
    let id = image.topic_by_name(topic)?.id;
    Some((id.to_string(), image.mirrored(id)?.source_id.to_string()))
}
