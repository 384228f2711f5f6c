//! Cuts whose metadata the cluster no longer has: it was recovered since, or all its disks were reset to a copy.

use std::collections::BTreeSet;

use semel_metadata::{
    ClusterImage,
    history::{Lineage, Seen, first_awaited, lineage},
};
use semel_model::BrokerId;

/// Whether `current` has all the changes of a cut's `saved` metadata. If not, the cluster may have given the cut's epochs and offsets to
/// other records. `None` for the moment until a new controller's leadership is recorded.
#[must_use]
pub fn continues(current: &ClusterImage, saved: &ClusterImage) -> Option<bool> {
    let leadership = saved.history().last_leadership().map_or(0, |last| last.id);
    let seen = Seen { index: saved.index(), leadership, ..Seen::default() };
    let is_recorded =
        current.history().last_leadership().is_none_or(|last| last.epoch == current.controller_epoch());
    is_recorded.then(|| lineage(current, &seen) == Lineage::Continued)
}

/// Whether a cut's `saved` metadata is of this cluster at all. Nodes that start on empty disks with a fixed cluster id are another one.
#[must_use]
pub fn is_related(current: &ClusterImage, saved: &ClusterImage) -> bool {
    let topics = saved.topics().chain(saved.trash().map(|trashed| &trashed.topic));
    let directories: BTreeSet<_> = current.brokers().flat_map(|broker| broker.directories.iter()).collect();
    continues(current, saved) == Some(true)
        || topics
            .map(|topic| topic.id)
            .any(|id| current.topic_or_trashed(id).is_some() || current.was_deleted(id))
        || saved.brokers().flat_map(|broker| broker.directories.iter()).any(|one| directories.contains(one))
}

/// What to do about a cut that is not [related](is_related).
#[must_use]
pub fn unrelated(number: u64) -> String {
    format!(
        "cut {number} belongs to an earlier cluster with the same cluster id, so this cluster leaves the backup alone: restore it with \
         `semel backup restore`, or give this cluster another prefix in semel.object.store.url"
    )
}

/// A broker that has yet to tell restored metadata which settings it had last. An import knows brokers only by their replicas.
#[must_use]
pub fn unreported(image: &ClusterImage) -> Option<BrokerId> {
    let restore = image.history().restore()?;
    let replicas =
        image.topics().flat_map(|topic| topic.iter()).flat_map(|(_, state)| state.replicas.iter().copied());
    let known = image.alive_brokers().map(|broker| broker.id).chain(replicas);
    first_awaited(image, known.filter(|broker| !restore.unregistered.contains(broker)))
}
