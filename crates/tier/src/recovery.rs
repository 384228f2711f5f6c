//! Lists from the names in the store, where a list is lost or the metadata is from a backup.

use std::cmp::Reverse;

use semel_metadata::tier::TierPointer;
use semel_model::{LeaderEpoch, MetadataIndex, Offset, OffsetRange};

use crate::{Entry, Kind, List, Stamp};

/// The newest manifests may never have counted, and so have lost objects to the sweep.
const MANIFESTS_TRIED: usize = 8;

/// What the store has of a partition, to be [sealed](List::seal).
#[derive(Debug)]
pub struct Adopted {
    /// Its objects.
    pub list: List,
    /// With its start, and the highest sequence number in use.
    pub pointer: TierPointer,
}

/// The objects among `found` that hold `range`, which is a pointer's. Errors: none has some of the offsets.
pub fn rebuild(found: &[Entry], range: OffsetRange) -> Result<List, String> {
    // A retry may have uploaded more than counted, and an unclean election may have given that up.
    chain(candidates(found).iter().filter(|entry| entry.end <= range.end), range)
}

/// Those that may have counted, newest first. A leader uses a sequence number again only if no earlier leader's move has taken it.
fn candidates(found: &[Entry]) -> Vec<Entry> {
    let mut sorted = found.to_vec();
    sorted.sort_by_key(|entry| Reverse((entry.stamp, entry.end)));
    let mut later = Stamp { leader_epoch: LeaderEpoch::NONE, sequence: u64::MAX };
    sorted.retain(|entry| {
        let may_count = entry.stamp == later || entry.stamp.sequence < later.sequence;
        if may_count {
            later = entry.stamp;
        }
        may_count
    });
    sorted
}

/// As [`rebuild`], but only as far back as no object is missing.
#[must_use]
pub fn last_objects(found: &[Entry], range: OffsetRange) -> Vec<Entry> {
    walk_back(candidates(found).iter().filter(|entry| entry.end <= range.end), range)
}

fn walk_back<'a>(newest_first: impl Iterator<Item = &'a Entry>, range: OffsetRange) -> Vec<Entry> {
    let (mut list, mut reached) = (Vec::new(), range.end);
    for entry in newest_first.filter(|entry| entry.kind == Kind::Batches) {
        let joins = entry.end == reached || list.is_empty() && entry.end > reached;
        if joins && entry.start < reached && reached > range.start {
            list.push(*entry);
            reached = entry.start;
        }
    }
    list.reverse();
    list
}

/// The newest objects that hold `range`. The last may reach beyond it.
fn chain<'a>(newest_first: impl Iterator<Item = &'a Entry>, range: OffsetRange) -> Result<List, String> {
    let list = walk_back(newest_first, range);
    let reached = list.first().map_or(range.end, |first| first.start);
    if reached > range.start {
        return Err(format!(
            "the object with offset {} is missing: put it back, or give up the older records by deleting those before offset {reached}",
            reached.plus(-1)
        ));
    }
    Ok(List(list))
}

/// Replaces a `stale` or missing pointer by what was `found`, for a leader whose log starts at `local_start`. Objects that end
/// later must match the log: `has_batch` says whether the log has the batch of an epoch that ends at an offset.
///
/// Errors: records would be lost, so an operator has to decide.
pub fn adopt(
    found: &[Entry],
    stale: Option<&TierPointer>,
    (leader_epoch, incarnation): (LeaderEpoch, MetadataIndex),
    local_start: Offset,
    has_batch: impl Fn(LeaderEpoch, Offset) -> bool,
) -> Result<Adopted, String> {
    let (sequence, deleted) = stale.map_or((0, Offset::ZERO), |stale| (stale.sequence, stale.start));
    let usable = candidates(found);
    let of_kind = |kind| usable.iter().filter(move |entry| entry.kind == kind);
    let newest = |kind| of_kind(kind).find(|entry| entry.stamp.sequence >= sequence);
    let listed = newest(Kind::Manifest)
        .map(|one| one.start..one.end)
        .or(stale.map(|one| one.start..one.end))
        .unwrap_or(deleted..deleted);
    let mut start = listed.start.max(deleted);
    if start >= listed.end {
        // Nothing was listed then. A later manifest may be lost.
        let later = of_kind(Kind::Batches).filter(|entry| entry.end > start).map(|entry| entry.start);
        start = later.fold(local_start, Offset::min).max(start);
    }
    if let Some(last) = newest(Kind::Manifest).or(newest(Kind::Batches))
        && last.end > start.max(local_start)
        && !has_batch(last.last_epoch, last.end)
    {
        return Err(format!(
            "the object store has records before offset {} that the leader's log has lost: bring back a replica that has them, or \
             turn tiering off for the topic",
            last.end
        ));
    }
    let matches = |entry: &&Entry| entry.end <= local_start || has_batch(entry.last_epoch, entry.end);
    let up_to =
        |end: Offset| chain(usable.iter().filter(matches), OffsetRange { start, end: end.max(local_start) });
    // Another replica may have deleted all that was uploaded, so this log's start is only the last resort.
    let mut manifests = of_kind(Kind::Manifest).take(MANIFESTS_TRIED);
    let list =
        manifests.find_map(|manifest| up_to(manifest.end).ok()).map_or_else(|| up_to(local_start), Ok)?;
    let pointer = TierPointer {
        sequence: found.iter().map(|entry| entry.stamp.sequence).fold(sequence, u64::max),
        // This may be the wrong store.
        first_epoch: found.iter().map(|entry| entry.stamp.leader_epoch).fold(leader_epoch, LeaderEpoch::min),
        ..TierPointer::empty(start, incarnation)
    };
    let first_epoch = stale.map_or(pointer.first_epoch, |stale| stale.first_epoch.max(pointer.first_epoch));
    Ok(Adopted { list, pointer: TierPointer { first_epoch, ..pointer } })
}
