//! The scrubs that recovery runs on segments with known damage.

use std::sync::PoisonError;

use semel_env::Disk;
use semel_model::{Offset, OffsetRange};

use crate::{
    aborted::open_transactions_at, error::ReadError, partition::PartitionLog, scrub::Expected, synced_digest,
};

/// At a start: compares a damaged active segment, which ends at `end`, with its synced digests. They may not outlast the start.
pub(crate) fn scrub_damaged_active<D: Disk>(log: &mut PartitionLog<D>, end: Offset) -> Result<(), ReadError> {
    let base_offset = log.segments.active.base_offset;
    let digests = if log.segments.corrupt.overlaps(base_offset, end) {
        synced_digest::read(&log.files, log.segments.active.base_offset)
    } else {
        Vec::new()
    };
    while !digests.is_empty()
        && let Some(mut scrub) = log.scrub(base_offset)?
    {
        scrub.offsets.end = end;
        scrub.whole = scrub.whole.map(|whole| Expected {
            end_offset: end,
            digest: None,
            digests: digests.clone(),
            ..whole
        });
        match scrub.run(&mut |_| true).map_err(|cause| log.files.read_failed(base_offset, cause))? {
            Some(damaged) => log.segments.note_corrupt(damaged),
            None => break,
        }
    }
    Ok(())
}

/// Forgets the damage that was noted of a segment if it is provably intact now: its file was put back from a copy.
pub(crate) fn recheck<D: Disk>(log: &mut PartitionLog<D>, base_offset: Offset) -> Result<(), ReadError> {
    let Some(mut scrub) = log.scrub(base_offset)? else { return Ok(()) };
    scrub.known.clear();
    // Its index of aborted transactions may have been built and sealed without its batches.
    if let Some(whole) = scrub.whole.as_mut().filter(|whole| !whole.was_active) {
        whole.open = Some(open_transactions_at(&log.segments, base_offset)?.0);
    }
    scrub.run(&mut |_| true).map_err(|cause| log.files.read_failed(base_offset, cause))?;
    let OffsetRange { start, end } = scrub.offsets;
    let is_sealed = scrub.whole.as_ref().is_some_and(|whole| !whole.was_active && whole.digest.is_some());
    let found = scrub.found.get_mut().unwrap_or_else(PoisonError::into_inner).as_ref();
    if !found.is_some_and(|found| found.indexed.tally.next_offset == end && (is_sealed || !found.has_gaps)) {
        return Ok(());
    }
    tracing::info!(log = %log.files.dir.display(), segment = %base_offset, "a segment that was damaged is intact again");
    log.segments.corrupt.remove(&log.files, start, end);
    log.repair_indexes(&scrub)
}
