//! Decides where the log ends: what is torn and goes, and what is damaged and stays.

use semel_model::{Offset, OffsetRange};

use crate::{
    corrupt, head_seal,
    recover::{
        gather::{AbortEvidence, SegmentScan},
        plan::{Found, Plan, Step, here},
    },
    seal::Digest,
    txn_index::AbortedTransaction,
};

/// What follows a segment's last valid batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// The next segment, or nothing.
    Intact,
    /// Offsets up to this one that were promised, or that a read had noted as damaged. The log goes on behind them.
    Damaged(Offset),
    /// Bytes that stand for no offset, so that a damaged range could not keep them from being served.
    Rubbish,
    /// What a crash has left. The log ends here.
    Torn,
}

/// What the active segment's index of aborted transactions needs.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum TxnRepair {
    None,
    /// These entries in place of those from an offset on.
    Replace(Offset, Vec<AbortedTransaction>),
    /// To be built from the whole log, once that is open.
    Rebuild,
}

impl Plan {
    pub(crate) fn ending(&self, scan: &SegmentScan) -> Ending {
        let (promised, &SegmentScan { end, next_base, damaged_until, .. }) = (self.promised(), scan);
        if scan.bad {
            if end >= promised && damaged_until == end {
                return Ending::Torn;
            }
            let seen_end = scan.end_behind.filter(|_| !self.is_end_known()).unwrap_or(end);
            let until = next_base.unwrap_or(seen_end.max(promised).max(damaged_until));
            return if until > end { Ending::Damaged(until) } else { Ending::Rubbish };
        }
        match next_base.filter(|next| *next > promised) {
            // It has lost an end that was promised, which is no reason to drop those behind it.
            Some(next) if end < promised => Ending::Damaged(next),
            // A later segment that was never promised must go on where this one ends, or where its damage does.
            Some(next) if next != end && next != damaged_until => Ending::Torn,
            _ => Ending::Intact,
        }
    }

    /// Plans for the segments that were read, of which only the last may be torn.
    pub(crate) fn tail(&mut self, scans: &[&SegmentScan]) {
        for scan in scans {
            scan.damage.iter().for_each(|range| self.note_corrupt(*range));
            let at = self.segments.partition_point(|found| found.base_offset < scan.base_offset);
            match self.ending(scan) {
                Ending::Intact => {}
                Ending::Damaged(end) => self.note_corrupt(OffsetRange { start: scan.end, end }),
                Ending::Rubbish => self.truncate(at, scan.good),
                Ending::Torn => {
                    self.recovery.truncated_batches += scan.batches_behind;
                    if scan.bad {
                        self.truncate(at, scan.good);
                    }
                    self.drop_after(at);
                }
            }
            self.end_offset = scan.end;
        }
        // The process before may have ended because a sync failed. The system reports that once and then takes the pages for
        // written: they can be read until the machine stops, and a sync now would succeed without them.
        let unsure = match self.known.recovery_point {
            _ if self.is_clean() => &[],
            Some(_) => scans,
            // Closed segments count as safe then, as everywhere else.
            None => &scans[scans.len().saturating_sub(1)..],
        };
        for scan in unsure.iter().filter(|scan| scan.unsure_from < scan.good) {
            self.steps.push(Step::WriteAgain(scan.base_offset, scan.unsure_from..scan.good));
        }
    }

    fn truncate(&mut self, at: usize, size: u32) {
        let segment = &mut self.segments[at];
        self.steps.push(Step::Truncate(segment.base_offset, size));
        self.recovery.truncated_bytes += u64::from(segment.size - size);
        segment.size = size;
    }

    fn drop_after(&mut self, at: usize) {
        // The last first, so that a crash meanwhile leaves no hole.
        for Found { base_offset, size } in self.segments.split_off(at + 1).into_iter().rev() {
            self.recovery.dropped_segments += 1;
            self.recovery.truncated_bytes += u64::from(size);
            self.dropped.push(base_offset);
            let head =
                self.seals.heads.remove(&base_offset).map(|crc| head_seal::path(here(), base_offset, crc));
            let seal = self.seals.lock().remove(&base_offset).map(|seal| seal.path(here()));
            self.steps.extend(head.into_iter().chain(seal).map(Step::Remove));
            self.steps.push(Step::Delete(base_offset));
        }
    }

    /// Plans for the active segment's index of aborted transactions.
    pub(crate) fn aborted(&mut self, evidence: AbortEvidence) {
        self.txn_repair = match evidence {
            AbortEvidence::Confirmed => TxnRepair::None,
            AbortEvidence::Insufficient => TxnRepair::Rebuild,
            AbortEvidence::Replayed { snapshot, stored, found } => {
                let from = snapshot.offset;
                self.steps.extend(snapshot.is_copy.then_some(Step::RestoreSnapshot(snapshot)));
                let promised = &stored[..stored.partition_point(|entry| entry.last_offset < self.promised())];
                match found {
                    Some(found) if found == stored => TxnRepair::None,
                    Some(found) if found.starts_with(promised) => TxnRepair::Replace(from, found),
                    // No crash changes an entry that was promised: either it is damaged, or a batch is.
                    _ => TxnRepair::Rebuild,
                }
            }
        };
    }

    /// Compares the active segment, whose batches have the digest `found`, with its seal. Returns the digest that it should have.
    pub(crate) fn active(&mut self, scan: &SegmentScan, found: Option<Digest>) -> Option<Digest> {
        let (&SegmentScan { base_offset, end, size, bad, .. }, known) = (scan, self.known);
        // Only after a clean stop is the seal of the last segment known to be that of its last state.
        let Some(seal) = self.seals.of(base_offset).filter(|_| known.clean && !bad) else { return found };
        let (all, is_undamaged) =
            (OffsetRange { start: base_offset, end }, !self.has_damage_from(base_offset));
        if (seal.size, seal.end_offset) == (size, end) {
            if is_undamaged && seal.batches.zip(found).is_some_and(|(sealed, found)| sealed != found) {
                self.note_corrupt(all);
            }
            return seal.batches.or(found);
        }
        // Nothing was appended since, so a file with other whole batches up to that end or beyond is not this log's.
        let is_replaced =
            known.recovery_point == Some(seal.end_offset) && end >= seal.end_offset && size != seal.size;
        if is_replaced && is_undamaged && end > base_offset {
            self.note_corrupt(all);
            // Else a scrub would find it intact.
            return Some(seal.batches.unwrap_or_default());
        }
        found
    }

    /// Moves the log's end behind all offsets that were ever given.
    pub(crate) fn end(&mut self) {
        self.end_offset = corrupt::damaged_until(&self.corrupt, self.end_offset);
        let Some(point) = self.known.recovery_point.filter(|point| *point > self.end_offset) else { return };
        let lost = OffsetRange { start: self.end_offset, end: point };
        self.recovery.lost = Some(lost);
        // A directory without any segment is another matter: it is a new one, which is filled from the start.
        if !self.segments.is_empty() {
            self.corrupt.push(lost);
            self.after_sync.push(Step::NoteCorrupt(lost));
            self.end_offset = point;
        }
    }
}
