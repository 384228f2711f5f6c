//! What recovery writes: the steps of a plan, the active segment's indexes, and the syncs.

use std::{
    collections::{BTreeMap, VecDeque},
    mem::take,
    sync::{Arc, Mutex, OnceLock, atomic::AtomicBool},
};

use semel_env::{Disk, DiskFile as _};
use semel_model::{Offset, OffsetRange, Timestamp};

use crate::{
    active::Active,
    config::Config,
    corrupt::{CorruptRanges, write_corrupt},
    error::{Doing as _, StorageError},
    files::{LogFiles, create_empty, remove_if_present},
    flush::Durability,
    head_seal,
    hold::Holder,
    index::{self, Growing},
    journal::DurableEnd,
    keys::Keys,
    names::{DELETED, INDEX, LOG, TIME_INDEX, TXN_INDEX, with_suffix},
    partition::PartitionLog,
    recover::{
        gather::Scanned,
        plan::{Plan, Step, TxnRepair},
    },
    scan::Indexed,
    segments::{Closed, LogSegments},
    snapshot,
    synced_digest::ActiveDigests,
    tail::Tail,
    truncation_note::TruncationNote,
    txn_index::TxnIndex,
};

/// Applies `steps` in order. `corrupt` is the plan's, and `scanned` has every segment whose bytes they change.
pub(super) fn steps<D: Disk>(
    files: &LogFiles<D>,
    steps: Vec<Step>,
    corrupt: &[OffsetRange],
    scanned: &BTreeMap<Offset, Scanned<D>>,
) -> Result<(), StorageError> {
    const CHUNK: usize = 1 << 20;
    let LogFiles { disk, dir, .. } = files;
    for step in steps {
        match step {
            Step::Remove(name) => remove_if_present(disk, &dir.join(name))?,
            Step::Create(name) => create_empty(disk, &dir.join(name))?,
            Step::SyncDir => files.sync_dir()?,
            Step::SetAside(base) => head_seal::set_aside(disk, &files.path(base, LOG))?,
            Step::Delete(base) => {
                let from = files.path(base, LOG);
                disk.rename(&from, &with_suffix(&from, DELETED)).doing("rename", &from)?;
            }
            Step::Truncate(base, size) => {
                scanned[&base].file.set_len(size.into()).doing("truncate", &files.path(base, LOG))?;
            }
            Step::WriteAgain(base, range) => {
                let (file, path, mut buffer) = (&scanned[&base].file, files.path(base, LOG), Vec::new());
                for at in range.clone().step_by(CHUNK) {
                    buffer.resize(CHUNK.min((range.end - at) as usize), 0);
                    file.read_exact_at(&mut buffer, at.into()).doing("read", &path)?;
                    file.write_again_at(&buffer, at.into()).doing("write again", &path)?;
                }
            }
            Step::RestoreSnapshot(snapshot) => snapshot.restore(files),
            Step::NoteCorrupt(range) => {
                let so_far = corrupt.split_inclusive(|other| *other == range).next().unwrap_or_default();
                // Found again by the next start if it can't be written now.
                let _ = write_corrupt(disk, dir, so_far);
            }
        }
    }
    Ok(())
}

/// Applies the rest of `plan`, and makes the log of its parts. The last of `scanned` becomes the active segment, with the index `txn`.
pub(super) fn log<D: Disk>(
    files: LogFiles<D>,
    config: Config,
    plan: &mut Plan,
    scanned: &mut BTreeMap<Offset, Scanned<D>>,
    txn: Option<TxnIndex<D>>,
    now: Timestamp,
) -> Result<PartitionLog<D>, StorageError> {
    steps(&files, take(&mut plan.steps), &plan.corrupt, scanned)?;
    let active = match scanned.pop_last() {
        Some((_, last)) => activate(&files, plan, last, txn, now)?,
        None => Active::create(&files, plan.known.log_start_offset.max(Offset::ZERO), &config, now)?,
    };
    if !plan.is_clean() {
        sync_kept(&files, plan, scanned, &active)?;
    } else if plan.segments.is_empty() {
        // The first segment of a new log.
        files.changed();
    }
    steps(&files, take(&mut plan.after_sync), &plan.corrupt, scanned)?;

    let (files, end) = (Arc::new(files), active.tally.next_offset);
    let mut closed = BTreeMap::new();
    for found in plan.segments.iter().filter(|found| found.base_offset < active.base_offset) {
        closed.insert(found.base_offset, Closed::new(found.size, OnceLock::new()));
    }
    let mut segments = LogSegments {
        files: Arc::clone(&files),
        closed,
        active,
        seals: take(&mut plan.seals),
        snapshots: take(&mut plan.snapshots),
        corrupt: CorruptRanges::new(take(&mut plan.corrupt)),
        truncations: 0,
        deleted: VecDeque::new(),
        damaged_active: AtomicBool::new(false),
        cache: Mutex::default(),
    };
    let due = now.plus(config.file_delete_delay_ms);
    for &base in &plan.dropped {
        segments.delete(base, due)?;
        segments.deleted.push_back((due, with_suffix(&files.path(base, LOG), DELETED)));
    }
    let mut truncation = TruncationNote(plan.truncated);
    if let Some(lost) = plan.recovery.lost.filter(|_| plan.segments.is_empty()) {
        // The next start must not miss it again, in the log that begins here.
        truncation.note(&files, end, lost.end)?;
    }
    let log_start_offset = plan.known.log_start_offset.max(segments.bases().next().unwrap_or(end));
    Ok(PartitionLog {
        files,
        config,
        segments,
        epochs: take(&mut plan.epochs),
        keys: if plan.has_keys { Keys::Found } else { Keys::Off },
        truncation,
        log_start_offset,
        cleaned_to: Offset::ZERO,
        reader_hold: semel_model::ReaderHold::default(),
        durability: Durability {
            flushed_end: end,
            end: DurableEnd { offset: end, place: None },
            journal: None,
            unsynced: Vec::new(),
            dir_synced: 0,
            defers: false,
        },
        holder: Holder::NONE,
        awaits_checkpoint: false,
    })
}

/// Makes the last segment the one that is written to.
fn activate<D: Disk>(
    files: &LogFiles<D>,
    plan: &Plan,
    Scanned { scan, file, indexed, stored: (stored_index, stored_times) }: Scanned<D>,
    txn: Option<TxnIndex<D>>,
    now: Timestamp,
) -> Result<Active<D>, StorageError> {
    let base_offset = scan.base_offset;
    let mut txn =
        txn.map_or_else(|| TxnIndex::create(&files.disk, files.path(base_offset, TXN_INDEX)), Ok)?;
    if let TxnRepair::Replace(from, entries) = &plan.txn_repair {
        txn.truncate(*from)?;
        entries.iter().try_for_each(|entry| txn.append(&files.disk, entry))?;
    }
    let Indexed { tally, index, mut times, digests } = indexed;
    // A log that was closed properly ends its time index with an entry of its own.
    let last = tally.time_entry(times.last().copied());
    if stored_times
        .as_ref()
        .is_some_and(|stored| stored.len() == times.len() + 1 && stored.last().copied() == last)
    {
        times.extend(last);
    }
    Ok(Active {
        base_offset,
        created: file.modified().map_or(now, |at| at.min(now)),
        file,
        // A damaged part stays in the file, and counts.
        size: plan.segments.last().map_or(0, |last| last.size),
        reserved: 0,
        tally,
        tail: Tail::default(),
        digests: ActiveDigests::new(digests),
        index: regrow(files, base_offset, INDEX, index, stored_index),
        times: regrow(files, base_offset, TIME_INDEX, times, stored_times),
        txn,
        txn_unsynced: false,
    })
}

/// An index in memory whose file holds the same, or is written anew.
fn regrow<E: index::Entry + PartialEq>(
    files: &LogFiles<impl Disk>,
    base_offset: Offset,
    kind: &str,
    entries: Vec<E>,
    stored: Option<Vec<E>>,
) -> Growing<E> {
    if stored.is_some_and(|stored| stored == entries) {
        return Growing::stored(files.path(base_offset, kind), entries);
    }
    files.store_growing(base_offset, kind, entries)
}

/// What is served from now on must still be there after the next crash.
fn sync_kept<D: Disk>(
    files: &LogFiles<D>,
    plan: &Plan,
    closed: &BTreeMap<Offset, Scanned<D>>,
    active: &Active<D>,
) -> Result<(), StorageError> {
    for scanned in closed.values() {
        scanned.file.sync_all().doing("sync a segment in", &files.dir)?;
    }
    active.file.sync_all().doing("sync a segment in", &files.dir)?;
    active.txn.sync(&files.dir)?;
    // That of a roll may have been in the page cache alone.
    let promised = plan.known.recovery_point.unwrap_or(active.base_offset);
    let snapshots: Vec<_> = plan.snapshots.offsets.range(promised..).copied().collect();
    snapshot::sync(&files.disk, &files.dir, &snapshots)?;
    files.sync_dir()
}
