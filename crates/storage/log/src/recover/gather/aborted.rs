//! Reads the last segment's index of aborted transactions, and its markers if the index is in doubt.

use semel_env::Disk;

use crate::{
    error::ReadError,
    files::LogFiles,
    index,
    producers::read_control,
    recover::{
        gather::{Scanned, SegmentScan},
        plan::Plan,
    },
    scan::{Headers, Stop},
    snapshot_seal::IntactSnapshot,
    txn_index::{AbortedTransaction, OpenTransactions, TxnIndex},
};

/// What is known of the transactions that were aborted in the last segment.
#[derive(Debug)]
pub(crate) enum AbortEvidence {
    /// The index is the one of a clean stop.
    Confirmed,
    /// The segment is damaged or has no usable producer snapshot, so the segments before it are needed as well.
    Insufficient,
    /// The entries from a snapshot on: those of the index, and those of the markers unless they can't be read.
    Replayed {
        snapshot: IntactSnapshot,
        stored: Vec<AbortedTransaction>,
        found: Option<Vec<AbortedTransaction>>,
    },
}

/// `stored` is the segment's index, unless that is missing or malformed.
pub(crate) fn aborted<D: Disk>(
    files: &LogFiles<D>,
    plan: &Plan,
    last: &Scanned<D>,
    stored: Option<&TxnIndex<D>>,
) -> Result<AbortEvidence, ReadError> {
    let SegmentScan { base_offset, end, bad, .. } = last.scan;
    // Up to where the stored entries can be believed.
    let vouched = match (stored, plan.seals.of(base_offset)) {
        (None, _) => base_offset,
        (Some(stored), Some(seal)) => {
            let digest = stored.digest_of_first(stored.first_ending_at(seal.end_offset)?);
            if seal.end_offset <= end && digest == seal.aborted { seal.end_offset } else { base_offset }
        }
        (Some(_), None) if plan.seals.is_enabled => base_offset,
        (Some(_), None) => end,
    };
    if let Some(stored) = stored.filter(|_| plan.known.clean && !bad && vouched == end)
        && stored.first_ending_at(end)? == stored.count()
    {
        return Ok(AbortEvidence::Confirmed);
    }
    if plan.has_damage_from(base_offset) {
        return Ok(AbortEvidence::Insufficient);
    }
    let upto = plan.promised().min(vouched);
    let mut offsets = plan.snapshots.offsets.range(base_offset..).rev().filter(|at| **at <= upto);
    let Some(snapshot) = offsets.find_map(|at| plan.snapshots.find(files, *at)) else {
        return Ok(AbortEvidence::Insufficient);
    };
    let found = match replay(last, &snapshot) {
        Ok(found) => Some(found),
        Err(Stop::Bad) => None,
        Err(Stop::Io(cause)) => return Err(files.read_failed(base_offset, cause)),
    };
    let stored = match stored.filter(|_| found.is_some()) {
        Some(stored) => stored.entries(stored.first_ending_at(snapshot.offset)?).collect::<Result<_, _>>()?,
        None => Vec::new(),
    };
    Ok(AbortEvidence::Replayed { snapshot, stored, found })
}

fn replay<D: Disk>(last: &Scanned<D>, snapshot: &IntactSnapshot) -> Result<Vec<AbortedTransaction>, Stop> {
    let (mut open, mut aborted) = (OpenTransactions::at_snapshot(&snapshot.entries), Vec::new());
    // Every batch before this entry's ends before the snapshot.
    let before = index::relative(last.scan.base_offset, snapshot.offset).unwrap_or(0);
    let covering = last.indexed.index.partition_point(|entry| entry.relative < before);
    let start = covering.checked_sub(1).map_or(0, |at| last.indexed.index[at].position);
    let mut headers = Headers::new(&*last.file, start, last.scan.good);
    while let Some((position, header)) = headers.next()? {
        if header.next_offset() > snapshot.offset {
            let control =
                header.attributes.is_control().then(|| read_control(&*last.file, position, &header));
            aborted.extend(open.add(&header, control.transpose()?.flatten()));
        }
    }
    Ok(aborted)
}
