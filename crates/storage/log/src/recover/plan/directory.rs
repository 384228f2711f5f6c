//! Decides which files belong to the log, and which segments it has lost.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map},
    path::{Path, PathBuf},
};

use semel_model::{Offset, OffsetRange};

use crate::{
    epoch_file::{EpochFile, StoredEpochs},
    head_seal::{self, Heads},
    keys::is_key_file,
    names::{CORRUPT_RANGES, LOG, SEAL, SNAPSHOT, TXN_INDEX, parse_segment_file, segment_file},
    recover::{
        Known, OpenOptions, Recovery,
        gather::{HeadSeals, Listing},
        plan::{Found, Plan, Step, TxnRepair, here},
    },
    seal::{self, Digest, Seal, Seals},
    snapshot_seal,
};

impl Plan {
    pub(crate) fn new(mut listing: Listing, OpenOptions { mut known, is_start_exact }: OpenOptions) -> Self {
        let mut steps: Vec<_> = listing.leftovers.drain(..).map(|name| Step::Remove(name.into())).collect();
        let mut seals = Seals::default();
        seals.is_enabled = listing.names.iter().any(|name| name.starts_with(SEAL));
        seals.heads = heads(&listing.heads, &mut steps);
        seals.last_base = highest(&listing.names, head_seal::parse_last, head_seal::last_path, &mut steps);
        for base in added_segments(&listing, seals.last_base, known) {
            steps.extend([Step::SetAside(base), Step::SyncDir]);
            listing.sizes.remove(&base);
        }
        let mut lost = segment_seals(&listing, known.log_start_offset, &mut seals.lock(), &mut steps);
        seals.first_base = highest(&listing.names, seal::parse_first, seal::first_path, &mut steps);
        // Repaired before the later snapshots go that it stands in for.
        steps.extend(listing.snapshots.damaged_first.take().map(Step::RestoreSnapshot));
        remove_outdated_snapshots(&listing, &mut steps);
        let Listing { names, mut sizes, snapshots, truncated, noted, epochs, .. } = listing;
        steps.extend(snapshots.damaged_latest.map(Step::RestoreSnapshot));

        // After a clean stop the recovery point is as new as the log.
        if let Some(truncated) = truncated.filter(|_| !known.clean) {
            known.recovery_point = known.recovery_point.map(|point| point.min(truncated.end_offset));
        }
        sizes.extend(lost.iter().map(|seal| (seal.base_offset, seal.size)));
        for seal in gaps(&seals, &sizes, known, is_start_exact) {
            steps.push(Step::Create(seal.path(here())));
            seals.lock().insert(seal.base_offset, seal);
            lost.push(seal);
        }
        for seal in &lost {
            // An empty file stands in, or the log would seem to start later, and its followers would delete their copies.
            steps.push(Step::Create(segment_file(here(), seal.base_offset, LOG)));
            sizes.insert(seal.base_offset, 0);
        }
        // Likewise for the last one: its index of aborted transactions speaks of earlier segments too.
        if let Some((base_offset, size)) = sizes.last_key_value()
            && let Some(Seal { end_offset, .. }) = seals.of(*base_offset).filter(|seal| seal.size == *size)
            && known.recovery_point.is_some_and(|point| point > end_offset)
            && end_offset > *base_offset
            && names.iter().any(|name| parse_segment_file(name, TXN_INDEX) == Some(end_offset))
            && truncated.is_none()
        {
            steps.push(Step::Create(segment_file(here(), end_offset, LOG)));
            sizes.insert(end_offset, 0);
        }
        let segments: Vec<_> =
            sizes.into_iter().map(|(base_offset, size)| Found { base_offset, size }).collect();

        let (mut epochs, stored_epochs, outdated) = EpochFile::parse(epochs.as_deref(), &names);
        steps.extend(outdated.into_iter().map(Step::Remove));
        epochs.is_dirty = stored_epochs == StoredEpochs::Damaged
            || stored_epochs == StoredEpochs::Missing && !segments.is_empty();
        if noted.is_none() {
            steps.push(Step::Remove(CORRUPT_RANGES.into()));
        }
        let mut plan = Self {
            steps,
            after_sync: Vec::new(),
            known,
            truncated,
            segments,
            dropped: Vec::new(),
            seals,
            snapshots: snapshots.trusted,
            epochs,
            stored_epochs,
            corrupt: noted.clone().unwrap_or_default(),
            noted,
            has_keys: names.iter().any(|name| is_key_file(name)),
            txn_repair: TxnRepair::None,
            end_offset: known.log_start_offset.max(Offset::ZERO),
            recovery: Recovery::default(),
        };
        for seal in lost {
            plan.note_corrupt(OffsetRange { start: seal.base_offset, end: seal.end_offset });
        }
        plan
    }
}

/// The head seals that hold. A segment that contradicts its own is set aside, and an empty one stands in.
pub(crate) fn heads(found: &[HeadSeals], steps: &mut Vec<Step>) -> Heads {
    let (mut heads, before) = (Heads::new(), steps.len());
    for seals in found {
        match *seals {
            HeadSeals::Void(ref all) => {
                steps.extend(all.iter().map(|(base, crc)| Step::Remove(head_seal::path(here(), *base, *crc))))
            }
            HeadSeals::One { base_offset, crc, is_foreign } => {
                heads.insert(base_offset, crc);
                if is_foreign {
                    steps.push(Step::SetAside(base_offset));
                    steps.push(Step::Create(segment_file(here(), base_offset, LOG)));
                }
            }
        }
    }
    if steps.len() > before {
        steps.push(Step::SyncDir);
    }
    heads
}

/// The highest offset among the seals of one kind. The others are removed.
fn highest(
    names: &BTreeSet<String>,
    parse: fn(&str) -> Option<Offset>,
    path: fn(&Path, Offset) -> PathBuf,
    steps: &mut Vec<Step>,
) -> Option<Offset> {
    let mut offsets: BTreeSet<_> = names.iter().filter_map(|name| parse(name)).collect();
    let highest = offsets.pop_last();
    steps.extend(offsets.into_iter().map(|lower| Step::Remove(path(here(), lower))));
    highest
}

/// The segments without any seal that lie behind the `last` one or inside another.
fn added_segments(listing: &Listing, last: Option<Offset>, known: Known) -> Vec<Offset> {
    let Listing { names, sizes, unsealed, last_end, noted, .. } = listing;
    let seals: BTreeMap<_, _> =
        names.iter().filter_map(|name| Seal::parse(name)).map(|seal| (seal.base_offset, seal)).collect();
    let is_inside = |base: &Offset| {
        seals.range(..base).next_back().is_some_and(|(before, seal)| {
            sizes.get(before) == Some(&seal.size) && seal.next_base.unwrap_or(seal.end_offset) > *base
        })
    };
    // The seals may be stale, so a segment stays if the checkpoint counts on it and the one before leaves room.
    let is_behind_last = |base: &Offset| {
        last.is_some_and(|last| *base > last)
            && (known.recovery_point.is_none_or(|point| *base >= point) || *last_end > Some(*base))
    };
    // Where records were lost, the operator may have put their segment back.
    let may_be_restored =
        |base: &Offset| noted.as_ref().is_none_or(|lost| lost.iter().any(|range| range.contains(*base)));
    let is_added = |base: &Offset| (is_behind_last(base) || is_inside(base)) && !may_be_restored(base);
    unsealed.iter().copied().filter(is_added).collect()
}

/// Puts the seals that hold into `by_base`, and removes the others.
/// Returns the seals of segments that were lost: those between `log_start_offset` and the last segment.
fn segment_seals(
    Listing { names, sizes, .. }: &Listing,
    log_start_offset: Offset,
    by_base: &mut BTreeMap<Offset, Seal>,
    steps: &mut Vec<Step>,
) -> Vec<Seal> {
    let mut found: Vec<Seal> = names.iter().filter_map(|name| Seal::parse(name)).collect();
    // Of two for one segment the first counts.
    found.sort_unstable_by_key(|seal| {
        (seal.base_offset, sizes.get(&seal.base_offset) != Some(&seal.size), -seal.end_offset.get())
    });
    let (mut lost, mut outdated) = (Vec::new(), Vec::new());
    for seal in found {
        let is_there = sizes.contains_key(&seal.base_offset);
        let is_lost = !is_there
            && seal.end_offset > log_start_offset
            && sizes.range(seal.base_offset..).next().is_some_and(|(next, _)| seal.end_offset <= *next)
            && by_base.last_key_value().is_none_or(|(_, before)| before.end_offset <= seal.base_offset);
        if (is_there || is_lost) && !by_base.contains_key(&seal.base_offset) {
            by_base.insert(seal.base_offset, seal);
            lost.extend(is_lost.then_some(seal));
        } else {
            outdated.push(seal);
        }
    }
    for seal in outdated {
        // An older copy of the directory was put over a compacted log: what was its active segment lacks all that followed.
        if seal.size > 0
            && by_base.contains_key(&seal.base_offset)
            && sizes.range(seal.end_offset..).next().is_some()
            && let Some((&base_offset, size)) = sizes.range(..seal.end_offset).next_back()
            && let btree_map::Entry::Vacant(unsealed) = by_base.entry(base_offset)
        {
            let longer = Seal { base_offset, size: size + 1, batches: None, ..seal };
            steps.push(Step::Create(unsealed.insert(longer).path(here())));
        }
        steps.push(Step::Remove(seal.path(here())));
    }
    lost
}

/// A seal for each run of segments that was lost with its seals. `sizes` are those of the other segments.
fn gaps(seals: &Seals, sizes: &BTreeMap<Offset, u32>, known: Known, is_start_exact: bool) -> Vec<Seal> {
    let Some(recovery_point) = known.recovery_point.filter(|_| seals.is_enabled || is_start_exact) else {
        return Vec::new();
    };
    let first_base = seals.first_base.unwrap_or(known.log_start_offset);
    let start = first_base.max(known.log_start_offset);
    let next_base =
        |(base, size): (&Offset, &u32)| seals.of(*base).filter(|seal| seal.size == *size)?.next_base;
    let expected = std::iter::once(Some(first_base)).chain(sizes.iter().map(next_base));
    expected
        .zip(sizes.keys())
        .filter_map(|(expected, found)| Some((expected?.max(first_base), *found)))
        // A crash may take any segment that was never synced.
        .filter(|(expected, found)| start.max(*expected) < recovery_point.min(*found))
        .filter(|(expected, _)| !sizes.contains_key(expected))
        .map(|(base_offset, end_offset)| Seal {
            base_offset,
            end_offset,
            size: 0,
            batches: None,
            aborted: Digest::default(),
            next_base: Some(end_offset),
        })
        .collect()
}

/// Removes the seals and copies that stand for no snapshot, and the snapshots that are not trusted.
fn remove_outdated_snapshots(Listing { names, snapshots, .. }: &Listing, steps: &mut Vec<Step>) {
    let is_void = |at: &Offset| !snapshots.trusted.checksums.contains_key(at);
    let seals = names.iter().filter_map(|name| snapshot_seal::parse(name)).filter(|(at, _)| is_void(at));
    let copies: BTreeSet<_> =
        names.iter().filter_map(|name| snapshot_seal::parse_copy(name)).filter(is_void).collect();
    let before = steps.len();
    steps.extend(seals.map(|(at, crc)| Step::Remove(snapshot_seal::path(here(), at, crc))));
    steps.extend(copies.into_iter().map(|at| Step::Remove(snapshot_seal::copy_path(here(), at))));
    steps.extend(snapshots.untrusted.iter().map(|at| Step::Remove(segment_file(here(), *at, SNAPSHOT))));
    if steps.len() > before {
        steps.push(Step::SyncDir);
    }
}
