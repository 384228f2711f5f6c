//! What may be deleted from the store.

use std::collections::BTreeSet;

use semel_metadata::{ClusterImage, tier::TierPointer};
use semel_model::TopicId;

use crate::Entry;

/// Those of a partition's objects that no pointer from `oldest` on can name. `needed` are the objects of that one and of the `current`.
pub fn garbage<'a>(
    found: &'a [Entry],
    oldest: &TierPointer,
    current: &TierPointer,
    needed: &'a BTreeSet<Entry>,
) -> impl Iterator<Item = &'a Entry> + use<'a> {
    let (sequence, first_epoch) =
        (oldest.sequence.min(current.sequence), oldest.first_epoch.max(current.first_epoch));
    found.iter().filter(move |entry| {
        entry.stamp.sequence <= sequence && entry.stamp.leader_epoch >= first_epoch && !needed.contains(entry)
    })
}

/// Whether `image` says that a topic is gone for good. That it does not know the topic is not enough: it may be from a backup.
#[must_use]
pub fn is_deleted(image: &ClusterImage, topic: TopicId) -> bool {
    image.topic_or_trashed(topic).is_none()
        && (image.was_deleted(topic) || image.tiers().any(|(id, _)| id.topic == topic))
}
