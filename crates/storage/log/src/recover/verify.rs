//! The checks of a log that has just been opened. They are the scrubs and index repairs of a running log, so they need one.

use std::collections::BTreeMap;

use semel_env::Disk;
use semel_model::{Offset, Timestamp};

use crate::{
    aborted::AbortScan,
    active::Active,
    error::ReadError,
    files::store_index,
    names::{INDEX, TIME_INDEX, TXN_INDEX},
    partition::PartitionLog,
    recover::{
        gather::Scanned,
        plan::{Found, Plan, TxnRepair},
    },
    scrub::at_start,
    seal::Seal,
    synced_digest,
    truncate::StartOverOptions,
    txn_index,
};

/// `scanned` are the closed segments that were read. Completes the report in `plan`.
pub(super) fn run<D: Disk>(
    log: &mut PartitionLog<D>,
    plan: &mut Plan,
    scanned: BTreeMap<Offset, Scanned<D>>,
    now: Timestamp,
) -> Result<(), ReadError> {
    let (go_on_at, new_start) =
        (plan.end_offset, plan.segments.is_empty().then_some(log.segments.active.base_offset));
    check_closed(log, plan)?;
    if plan.txn_repair == TxnRepair::Rebuild {
        let Active { file, base_offset, size, .. } = &log.segments.active;
        log.segments.active.txn = AbortScan::new(&log.segments, file, *base_offset, *size).rebuild_index()?;
        log.segments.active.txn.sync(&log.files.dir)?;
    }
    at_start::scrub_damaged_active(log, go_on_at)?;
    // Damage that reaches beyond the last valid batch: offsets go on after all that was there, in a new segment.
    if go_on_at > log.log_end_offset() {
        log.segments.seal(Seal { end_offset: go_on_at, batches: None, ..log.segments.active_seal() })?;
        let next = Active::create(&log.files, go_on_at, &log.config, now)?;
        log.replace_active(next);
        log.durability.unsynced.clear();
        log.durability.flushed_end = go_on_at;
        log.files.sync_dir()?;
    }
    log.truncation.forget(&log.files, log.durability.flushed_end);
    let ends = log.segments.corrupt.ranges().into_iter().map(|range| range.end).chain(new_start);
    let unreadable_end = ends.filter(|end| *end <= log.log_start_offset).max();
    synced_digest::load(&mut log.segments, plan.known.clean)?;
    settle_ends(log, plan, now)?;
    log.segments.snapshots.miss_deleted_batches(&log.files, unreadable_end.unwrap_or(Offset::ZERO));
    plan.recovery.rebuilt_indexes += rebuild_closed(log, scanned)?;
    let noted = plan.noted.take().unwrap_or_default();
    let was_damaged = |base: &Offset| {
        noted.iter().any(|range| range.start < log.segments.segment_end(*base) && range.end > *base)
    };
    for base in log.segments.bases().filter(was_damaged).collect::<Vec<_>>() {
        at_start::recheck(log, base)?;
    }
    plan.recovery.corrupt = log.segments.corrupt.ranges();
    log.segments.active.txn.rest();
    log.durability.end = log.segments.active.end();
    Ok(())
}

/// Scrubs the closed segments that are not as large as they were sealed.
fn check_closed<D: Disk>(log: &mut PartitionLog<D>, plan: &Plan) -> Result<(), ReadError> {
    if log.segments.seals.is_enabled {
        log.enable_seals();
    }
    for &Found { base_offset, size } in &plan.segments[..log.segments.closed.len()] {
        let is_resized = log.segments.seals.of(base_offset).is_some_and(|seal| seal.size != size);
        let end = log.segments.segment_end(base_offset);
        if (is_resized || plan.noted.is_none()) && !log.segments.corrupt.overlaps(base_offset, end) {
            log.scrub_now(base_offset)?;
        }
    }
    Ok(())
}

/// Brings start, end, epochs and snapshots together.
fn settle_ends<D: Disk>(log: &mut PartitionLog<D>, plan: &Plan, now: Timestamp) -> Result<(), ReadError> {
    if log.log_start_offset > log.log_end_offset() {
        // All that was left lies below what was deleted on purpose.
        log.start_over(log.log_start_offset, StartOverOptions { keeps_keys: false }, now)?;
    }
    let (start, end) = (log.log_start_offset, log.log_end_offset());
    if log.segments.snapshots.truncate(&log.files, end) {
        // Other batches will reach their offsets, and the journal makes those durable without this directory.
        log.files.sync_dir()?;
    }
    log.segments.remove_stray_snapshots();
    log.segments.repair_snapshot_copy(&log.config);
    let cut_end = log.epochs.history.truncate_from_end(end);
    let cut_start = log.epochs.history.truncate_from_start(start);
    if cut_end || cut_start || log.epochs.is_dirty {
        match log.epochs.write(&log.files) {
            // A full disk can still be read from. Until the history is written, a start must find the same batches again.
            Err(error) if error.is_disk_full() => {
                let promised = plan.known.recovery_point.unwrap_or(log.segments.active.base_offset);
                log.durability.flushed_end = log.flushed_end().min(promised);
            }
            written => written?,
        }
    }
    log.segments.corrupt.trim(&log.files, log.log_start_offset, log.log_end_offset());
    Ok(())
}

/// Builds the indexes of closed segments again where a look at their files is enough to see that they are wrong,
/// and of all that were read. Returns how many were wrong.
fn rebuild_closed<D: Disk>(
    log: &PartitionLog<D>,
    mut scanned: BTreeMap<Offset, Scanned<D>>,
) -> Result<usize, ReadError> {
    let mut wrong = 0;
    for (&base, closed) in &log.segments.closed {
        // Of a damaged one too: entries that point behind the damage would lead reads there.
        if let Some(mut scanned) = scanned.remove(&base) {
            scanned.indexed.finish();
            let _ = store_index(&log.files.disk, &log.files.path(base, INDEX), &scanned.indexed.index);
            let _ = store_index(&log.files.disk, &log.files.path(base, TIME_INDEX), &scanned.indexed.times);
            let _ = closed.max.set(scanned.indexed.tally.max);
            // The recovery point is about to pass it, and an index that is too short would be believed.
            let txn = AbortScan::new(&log.segments, &scanned.file, base, closed.size).rebuild_index()?;
            txn.sync(&log.files.dir)?;
            continue;
        }
        if !looks_indexed(log, base, closed.size) {
            wrong += 1;
            match log.segments.warm(base) {
                Ok(_) | Err(ReadError::Corrupt { .. }) => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(wrong)
}

fn looks_indexed<D: Disk>(log: &PartitionLog<D>, base_offset: Offset, size: u32) -> bool {
    let whole = |kind, entry_size: u64, may_be_empty| {
        let len = log.files.disk.file_len(&log.files.path(base_offset, kind));
        len.is_ok_and(|len| len % entry_size == 0 && (len > 0 || may_be_empty))
    };
    // One batch calls for no entry, however large it is; and none may have a timestamp. What is wrong beyond that
    // is found when the segment is first read.
    let one_batch = log.config.index_interval_bytes.saturating_add(log.config.max_message_bytes);
    whole(INDEX, 8, size <= one_batch)
        && whole(TIME_INDEX, 12, true)
        && whole(TXN_INDEX, txn_index::SIZE as u64, true)
}
