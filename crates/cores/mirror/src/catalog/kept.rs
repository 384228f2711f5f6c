//! The positions of a group that has run here, between the deletion of a copy and the next copy's arrival at them.
//!
//! The source has them too, but the group may be deleted there.

use semel_metadata::{
    ClusterImage,
    group_notes::{GroupNote, KeptPositions},
};
use semel_model::{PartitionIndex, TopicId};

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
    let deleted =
        image.group_notes(group).kept_positions.iter().filter(|kept| image.topic(kept.copy).is_none());
    deleted.map(|kept| {
        let offsets = kept.offsets.iter().map(|(partition, offset)| {
            ((kept.topic.clone(), partition.0), Committed { offset: *offset, metadata: String::new() })
        });
        Kept { topic: &kept.topic, original: kept.original, offsets: offsets.collect() }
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
    image.noted_groups().filter(move |id| of(image, id).any(is_own))
}

/// The group's note, with `offsets` in place of what it has for `topics`.
#[must_use]
pub fn note(image: &ClusterImage, group: &str, topics: &[&str], offsets: &Offsets) -> GroupNote {
    let others =
        image.group_notes(group).kept_positions.iter().filter(|kept| !topics.contains(&&*kept.topic));
    let own = topics.iter().filter_map(|topic| {
        let within = offsets.iter().filter(|((one, _), _)| one == topic);
        let offsets = within.map(|((_, partition), at)| (PartitionIndex(*partition), at.offset)).collect();
        let (copy, original) = ids(image, topic)?;
        Some(KeptPositions { topic: (*topic).to_owned(), copy, original, offsets })
            .filter(|kept| !kept.offsets.is_empty())
    });
    GroupNote::KeptPositions(others.cloned().chain(own).collect())
}

/// Of the copy with this name, and of its original.
fn ids(image: &ClusterImage, topic: &str) -> Option<(TopicId, TopicId)> {
    let id = image.topic_by_name(topic)?.id;
    Some((id, image.mirrored(id)?.source_id))
}
