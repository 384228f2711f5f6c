//! Lists from the names in the store, where a list is lost or the metadata is from a backup.

use std::cmp::Reverse;

use semel_metadata::tier::TierPointer;
use semel_model::{LeaderEpoch, MetadataIndex, Offset, OffsetRange};

use crate::tier::{Entry, Kind, List, Stamp};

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

/// The log of the leader that adopts a partition's objects.
#[derive(Clone, Copy, Debug)]
pub struct LocalLog {
    /// Inclusive.
    pub start: Offset,
    /// Of its last batch.
    pub last_epoch: LeaderEpoch,
    /// Of the last unclean election.
    pub forced_epoch: Option<LeaderEpoch>,
}

/// The objects that an elected replica has to read before it leads.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Replay {
    /// In the order of their offsets.
    pub objects: Vec<Entry>,
    /// Whether the replica's log is known to be the same as the objects before them.
    pub continues: bool,
}

/// The objects among `found` that `pointer` leads to. Errors: none has some of the offsets.
pub fn rebuild(found: &[Entry], pointer: &TierPointer) -> Result<List, String> {
    let objects = last_objects(found, pointer);
    check_complete(&objects, range_of(pointer)).map(|()| List(objects))
}

/// The objects behind the last one that is in the replica's log, or so old that nobody retries its batches. `has_batch` is as for
/// [`adopt`].
///
/// Errors: one is missing. Without its producers and idempotency keys, retries would be stored twice.
pub fn plan_replay(
    found: &[Entry],
    pointer: &TierPointer,
    is_old: impl Fn(&Entry) -> bool,
    has_batch: impl Fn(LeaderEpoch, Offset) -> bool,
) -> Result<Replay, String> {
    let is_shared = |entry: &Entry| has_batch(entry.last_epoch, entry.end);
    let mut objects = last_objects(found, pointer);
    match objects.iter().rposition(|entry| is_shared(entry) || is_old(entry)) {
        Some(at) => Ok(Replay { continues: is_shared(&objects[at]), objects: objects.split_off(at + 1) }),
        None => check_complete(&objects, range_of(pointer)).map(|()| Replay { objects, continues: false }),
    }
}

/// What a `stale` pointer would be by now, for a replica whose last batch is of `log_epoch`. An upload from before that epoch is no
/// reason to give up records: if it had counted, that leader would have continued behind it.
#[must_use]
pub fn last_upload(found: &[Entry], stale: &TierPointer, log_epoch: LeaderEpoch) -> Option<TierPointer> {
    let usable = candidates(found);
    let newest =
        |kind| usable.iter().find(|entry| entry.kind == kind && entry.stamp.sequence >= stale.sequence);
    let last = newest(Kind::Manifest)
        .or_else(|| newest(Kind::Batches))
        .filter(|last| last.stamp.leader_epoch >= log_epoch)?;
    let pointer = TierPointer {
        sequence: last.stamp.sequence,
        start: if last.kind == Kind::Manifest { last.start } else { stale.start },
        end: last.end,
        last_epoch: last.last_epoch,
        ..stale.clone()
    };
    Some(pointer.starting_at(stale.start)).filter(|pointer| pointer.end >= stale.end)
}

const fn range_of(pointer: &TierPointer) -> OffsetRange {
    OffsetRange { start: pointer.start, end: pointer.end }
}

/// Those that may have counted, newest first. A leader uses a sequence number again only if no earlier leader's move has taken it.
fn candidates<'a>(found: impl IntoIterator<Item = &'a Entry>) -> Vec<Entry> {
    let mut sorted: Vec<_> = found.into_iter().copied().collect();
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
fn last_objects(found: &[Entry], pointer: &TierPointer) -> Vec<Entry> {
    let usable = candidates(found.iter().filter(|entry| entry.may_belong_to(pointer)));
    // A retry may have uploaded more than counted, and an unclean election may have given that up.
    walk_back(usable.iter().filter(|entry| entry.end <= pointer.end), range_of(pointer))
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
    check_complete(&list, range).map(|()| List(list))
}

fn check_complete(last_objects: &[Entry], range: OffsetRange) -> Result<(), String> {
    let reached = last_objects.first().map_or(range.end, |first| first.start);
    if reached > range.start {
        return Err(format!(
            "the object with offset {} is missing: put it back, or give up the older records by deleting those before offset {reached}",
            reached.plus(-1)
        ));
    }
    Ok(())
}

/// Replaces a `stale` or missing pointer by what was `found`, for the leader of `log`. Objects that end
/// after its start must match it: `has_batch` says whether the log has the batch of an epoch that ends at an offset. `may_have_been_tiered`
/// refers to the time before the metadata was recovered.
///
/// Errors: records would be lost, so an operator has to decide.
pub fn adopt(
    found: &[Entry],
    stale: Option<&TierPointer>,
    (leader_epoch, incarnation): (LeaderEpoch, MetadataIndex),
    log: LocalLog,
    may_have_been_tiered: bool,
    has_batch: impl Fn(LeaderEpoch, Offset) -> bool,
) -> Result<Adopted, String> {
    let (sequence, deleted) = stale.map_or((0, Offset::ZERO), |stale| (stale.sequence, stale.start));
    let (local_start, mut usable) = (log.start, candidates(found));
    let is_foreign =
        |entry: &Entry| entry.end > entry.start.max(local_start) && !has_batch(entry.last_epoch, entry.end);
    // A later leader has continued without these uploads, so their offsets are its own.
    let overruled =
        usable.extract_if(.., |entry| entry.stamp.leader_epoch < log.last_epoch && is_foreign(entry));
    // Unless an election has given them up, they may be the only copy of records that counted.
    let unexplained =
        overruled.map(|entry| entry.stamp.leader_epoch).filter(|epoch| Some(*epoch) >= log.forced_epoch);
    let swept_from = unexplained.max().map_or(LeaderEpoch::NONE, LeaderEpoch::next);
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
        && last.end > start
        && is_foreign(last)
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
    let has_manifest =
        found.iter().any(|entry| entry.kind == Kind::Manifest && entry.stamp.sequence >= sequence);
    if start > deleted && !has_manifest && may_have_been_tiered {
        return Err(format!(
            "the object store has no trace of the records before offset {start}: check semel.object.store.url and put the objects \
             back, or give the records up by deleting them"
        ));
    }
    // No upload has a number in the upper half, and a stray name there must not leave too few.
    let used = found.iter().map(|entry| entry.stamp.sequence).filter(|used| *used < u64::MAX / 2);
    let pointer = TierPointer {
        sequence: used.fold(sequence, u64::max),
        // This may be the wrong store.
        first_epoch: found.iter().map(|entry| entry.stamp.leader_epoch).fold(leader_epoch, LeaderEpoch::min),
        ..TierPointer::empty(start, incarnation)
    };
    let first_epoch =
        stale.into_iter().chain([&pointer]).map(|one| one.first_epoch).fold(swept_from, LeaderEpoch::max);
    Ok(Adopted { list, pointer: TierPointer { first_epoch, ..pointer } })
}
