//! What may be deleted from the store.

use std::collections::BTreeSet;

use bytes::Bytes;
use semel_metadata::{ClusterImage, tier::TierPointer};
use semel_model::{TopicId, TopicPartition};

use crate::tier::{Entry, Kind, directory, keys, rebuild};

/// The keys of a partition's [`garbage`], in the order of their deletion; `None` if `get` cannot fetch its lists.
///
/// Errors: an object with records is not among those that were `found`.
pub async fn plan_sweep<F: Future<Output = Result<Bytes, String>>>(
    id: TopicPartition,
    mut found: Vec<Entry>,
    oldest: &TierPointer,
    current: &TierPointer,
    get: impl Fn(String) -> F + Copy,
) -> Result<Option<Vec<String>>, String> {
    // Lists first, so that none is left that names a deleted object.
    found.sort_unstable();
    let Ok(mut needed) = keys(id, current, get).await else {
        return rebuild(&found, current).map(|_| None).map_err(|why| format!("in {}, {why}", directory(id)));
    };
    if let Some((key, Entry { end, .. })) =
        needed.iter().find(|(_, entry)| entry.kind == Kind::Batches && found.binary_search(entry).is_err())
    {
        return Err(format!("{key} is missing: put it back, or delete the records before offset {end}"));
    }
    if oldest != current {
        let Ok(earlier) = keys(id, oldest, get).await else { return Ok(None) };
        needed.extend(earlier);
    }
    let needed: BTreeSet<_> = needed.into_iter().map(|(_, entry)| entry).collect();
    Ok(Some(garbage(&found, oldest, current, &needed).map(|entry| entry.key(id)).collect()))
}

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
