//! Finding the aborted transactions of a segment again, from what was open at its start and from its markers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use semel_env::Disk;
use semel_model::{Offset, OffsetRange, ProducerId};
use semel_record::{BatchHeader, ControlRecord, Outcome};

use crate::{
    error::ReadError,
    files::remove_if_present,
    names::TXN_INDEX,
    partition::PartitionLog,
    producers::corrected_marker,
    scan::{Damage, Headers, Stop},
    seal::Seal,
    segment_file::SegmentFile,
    segments::LogSegments,
    txn_index::{AbortedTransaction, OpenTransactions, TxnIndex},
};

/// How much of each batch a walk reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    Headers,
    Checksums,
}

impl<D: Disk> PartitionLog<D> {
    /// Builds the active segment's index of aborted transactions again if its file is not what was written, and has those of closed
    /// segments checked at their next use. For a reader whose [`aborted_transactions`](Self::aborted_transactions) met damage.
    pub fn repair_aborted(&mut self) -> Result<(), ReadError> {
        self.segments.cache().clear();
        let base_offset = self.segments.active.base_offset;
        let stored = self.files.open_txn_index(base_offset);
        let is_stored = stored.is_some_and(|stored| stored.digest() == self.segments.active.txn.digest());
        if self.files.has_failed()
            || is_stored && self.segments.active.txn.entries(0).all(|entry| entry.is_ok())
        {
            return Ok(());
        }
        let file = Arc::clone(&self.segments.active.file);
        // What is in memory no longer describes the file.
        let rebuilt =
            AbortScan::new(&self.segments, &file, base_offset, self.segments.active.size).replace_index();
        self.segments.active.txn = rebuilt.inspect_err(|_| self.files.fail())?;
        self.segments.active.txn.rest();
        self.segments.active.txn_unsynced = true;
        self.files.changed();
        Ok(())
    }

    /// The first offsets that end after `from` and cannot be served to a read_committed reader: from the start of a transaction to the lost
    /// segment in which it may have been aborted.
    pub fn undecided_range(&self, from: Offset) -> Result<Option<OffsetRange>, ReadError> {
        if self.segments.corrupt.lock().is_empty() {
            return Ok(None);
        }
        let mut found: Option<OffsetRange> = None;
        for (&base, _) in
            self.segments.closed.range(from..).filter(|(base, closed)| **base > from && closed.size == 0)
        {
            let end = self.segments.segment_end(base);
            // An index that has outlived its segment still tells.
            if !self.segments.corrupt.overlaps(base, end)
                || self.segments.warm(base)?.txn.entries(0).next().is_some()
            {
                continue;
            }
            let ((before, _), (after, is_certain)) =
                (open_transactions_at(&self.segments, base)?, open_transactions_at(&self.segments, end)?);
            let may_have_ended =
                |first: &Offset| !is_certain || after.first_offsets().all(|open| open != *first);
            if let Some(start) = before.first_offsets().filter(may_have_ended).min()
                && found.is_none_or(|range| start < range.start)
            {
                found = Some(OffsetRange { start, end: base });
            }
        }
        Ok(found)
    }
}

/// A pass over one segment for the transactions that were aborted in it.
pub(crate) struct AbortScan<'a, D: Disk> {
    segments: &'a LogSegments<D>,
    file: &'a SegmentFile<D>,
    base_offset: Offset,
    size: u32,
}

impl<'a, D: Disk> AbortScan<'a, D> {
    pub(crate) fn new(
        segments: &'a LogSegments<D>,
        file: &'a SegmentFile<D>,
        base_offset: Offset,
        size: u32,
    ) -> Self {
        Self { segments, file, base_offset, size }
    }

    /// Opens the index of a closed segment's aborted transactions, and builds it again if it is not what was sealed.
    pub(crate) fn open_index(&self) -> Result<TxnIndex<D>, ReadError> {
        let Self { segments, base_offset, .. } = *self;
        let stored = segments.files.open_txn_index(base_offset);
        let seal = segments.seals.of(base_offset);
        match stored {
            Some(stored) if seal.is_none_or(|seal| seal.aborted == stored.digest()) => Ok(stored),
            Some(_) => self.replace_index(),
            None => self.rebuild_index(),
        }
    }

    /// Rebuilds an index that is known to be damaged.
    fn replace_index(&self) -> Result<TxnIndex<D>, ReadError> {
        let Self { segments, base_offset, .. } = *self;
        tracing::warn!(log = %segments.files.dir.display(), segment = %base_offset, "rebuilding a damaged index of aborted transactions");
        // Beside damaged batches it is still the best there is.
        if segments.corrupt.lock().is_empty() {
            remove_if_present(&segments.files.disk, &segments.files.path(base_offset, TXN_INDEX))?;
        }
        self.rebuild_index()
    }

    /// Builds the index of the segment's aborted transactions again, or finds it right.
    ///
    /// Where not all that came before can be read (no snapshot of the producers' table, or damage), the batches do not
    /// tell every transaction's start: then stored entries whose markers are there, or are damaged, are kept. To drop
    /// one would show aborted records to read_committed readers.
    pub(crate) fn rebuild_index(&self) -> Result<TxnIndex<D>, ReadError> {
        let Self { segments, base_offset, .. } = *self;
        let path = segments.files.path(base_offset, TXN_INDEX);
        let stored = segments.files.open_txn_index(base_offset);
        let entries: Vec<_> = stored.iter().flat_map(|stored| stored.entries(0)).collect::<Result<_, _>>()?;
        let mut aborted = self.find_aborted(&entries, Check::Headers)?;
        if !aborted.starts_with(&entries) {
            // The index may be right, and a batch's header damaged.
            aborted = self.find_aborted(&entries, Check::Checksums)?;
        }
        // What is right is left alone: on a full disk it could not be written again.
        let index = match stored.filter(|_| entries == aborted) {
            Some(stored) => stored,
            None => TxnIndex::rebuild(&segments.files.disk, path, &aborted)?,
        };
        if let Some(seal) =
            segments.seals.of(base_offset).filter(|_| base_offset < segments.active.base_offset)
        {
            segments.seal(Seal { aborted: index.digest(), ..seal })?;
        }
        Ok(index)
    }

    /// The aborted transactions of a segment by its batches, and by the `stored` ones where those do not tell.
    fn find_aborted(
        &self,
        stored: &[AbortedTransaction],
        check: Check,
    ) -> Result<Vec<AbortedTransaction>, ReadError> {
        let Self { segments, base_offset, .. } = *self;
        let (mut open, is_certain) = open_transactions_at(segments, base_offset)?;
        let mut aborted = BTreeMap::new();
        let mut markers: BTreeSet<(Offset, ProducerId)> = BTreeSet::new();
        self.walk(check, &mut |header, control| {
            if let Some(ControlRecord::EndTransaction(marker)) = &control
                && marker.outcome == Outcome::Abort
            {
                markers.insert((header.last_offset(), header.producer_id));
            }
            aborted.extend(open.add(header, control).map(|entry| (entry.last_offset, entry)));
        })?;
        // Also damage that begins at its end: there the active segment has lost its last batches.
        if !is_certain || segments.corrupt.overlaps(base_offset, segments.segment_end(base_offset).next()) {
            let stays = |entry: &&AbortedTransaction| {
                markers.contains(&(entry.last_offset, entry.producer_id))
                    || segments.corrupt.overlaps(entry.last_offset, entry.last_offset.next())
            };
            aborted.extend(stored.iter().filter(stays).map(|entry| (entry.last_offset, *entry)));
        }
        Ok(aborted.into_values().collect())
    }

    /// Shows all batches of a segment with the control records of those that have one. Notes damage, and goes on behind it.
    fn walk(
        &self,
        check: Check,
        each: &mut dyn FnMut(&BatchHeader, Option<ControlRecord>),
    ) -> Result<(), ReadError> {
        let Self { segments, file, base_offset, size } = *self;
        let limit = segments.segment_end(base_offset);
        let failed = |cause| segments.files.read_failed(base_offset, cause);
        let mut headers = Headers::new(file, 0, size).not_below(base_offset).not_beyond(limit);
        let (mut next_offset, mut buffer) = (base_offset, Vec::new());
        loop {
            let position = match headers.next() {
                Ok(None) => return Ok(()),
                Ok(Some((position, header))) => {
                    if check == Check::Headers && !header.attributes.is_control()
                        || headers.is_intact(position, &header, &mut buffer).map_err(failed)?
                    {
                        next_offset = header.next_offset();
                        each(&header, segments.control_of(file, position, &header)?);
                        continue;
                    }
                    position
                }
                Err(Stop::Io(cause)) => return Err(failed(cause)),
                Err(Stop::Bad) => headers.position(),
            };
            if let Some((header, marker)) = corrected_marker(file, position) {
                each(&BatchHeader { base_offset: next_offset, ..header }, Some(marker));
            }
            let damage = Damage { position, base_offset, next_offset, limit };
            let behind = headers.resume(damage, &segments.stored_entries(base_offset)).map_err(failed)?;
            segments.note_corrupt(OffsetRange { start: next_offset, end: behind.unwrap_or(limit) });
            match behind {
                Some(behind) => next_offset = behind,
                None => return Ok(()),
            }
        }
    }
}

/// The transactions that were open where a segment begins, and whether that is certain: from the snapshot there, or
/// from the latest one before it and the batches since.
pub(crate) fn open_transactions_at<D: Disk>(
    segments: &LogSegments<D>,
    base_offset: Offset,
) -> Result<(OpenTransactions, bool), ReadError> {
    let first_base = segments.bases().next().unwrap_or(base_offset);
    let usable = segments.snapshots.offsets.range(..=base_offset).rev().find_map(|&at| {
        let entries = segments.snapshots.read(&segments.files, at)?;
        Some((at, OpenTransactions::at_snapshot(&entries)))
    });
    let (from, mut open) = usable.unwrap_or((Offset::ZERO, OpenTransactions::default()));
    for (&base, closed) in segments.closed.range(..base_offset) {
        if segments.segment_end(base) <= from {
            continue;
        }
        let file = segments.open_segment(base)?;
        AbortScan::new(segments, &file, base, closed.size).walk(Check::Headers, &mut |header, control| {
            if header.next_offset() > from {
                // What was aborted there stands in that segment's own index.
                let _ = open.add(header, control);
            }
        })?;
    }
    // Without a snapshot all is known only if nothing was ever deleted.
    Ok((open, from >= first_base && !segments.corrupt.overlaps(from, base_offset)))
}
