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
    index::{self, OffsetEntry},
    names::INDEX,
    partition::PartitionLog,
    producers::corrected_marker,
    scan::{Damage, Headers, Stop},
    seal::{self, Seal},
    txn_index::{self, AbortedTransaction, OpenTransactions, TxnIndex},
    warm::INDEX_BYTES_MAX,
};

/// How much of each batch a walk reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    Headers,
    Checksums,
}

impl<D: Disk> PartitionLog<D> {
    /// Opens the index of a closed segment's aborted transactions, and builds it again if it is not what was sealed.
    pub(crate) fn open_txn_index(
        &self,
        file: &D::File,
        base_offset: Offset,
        size: u32,
    ) -> Result<TxnIndex<D>, ReadError> {
        let stored = TxnIndex::open(&self.disk, txn_index::path(&self.dir, base_offset), base_offset);
        match stored {
            Some(stored) if self.seals.of(base_offset).is_none_or(|seal| seal.aborted == stored.digest()) => {
                Ok(stored)
            }
            Some(_) => self.replace_txn_index(file, base_offset, size),
            None => self.rebuild_txn_index(file, base_offset, size),
        }
    }

    /// Builds the active segment's index of aborted transactions again if its file is not what was written, and has those of closed
    /// segments checked at their next use. For a reader whose [`aborted_transactions`](Self::aborted_transactions) met damage.
    #[doc(hidden)]
    pub fn repair_aborted(&mut self) -> Result<(), ReadError> {
        self.cache().clear();
        let base_offset = self.active.base_offset;
        let stored = TxnIndex::open(&self.disk, txn_index::path(&self.dir, base_offset), base_offset);
        let is_stored = stored.is_some_and(|stored| stored.digest() == self.active.txn.digest());
        if self.failed || is_stored && self.active.txn.entries(0).all(|entry| entry.is_ok()) {
            return Ok(());
        }
        let file = Arc::clone(&self.active.file);
        // What is in memory no longer describes the file.
        let rebuilt = self.replace_txn_index(&file, base_offset, self.active.size);
        self.active.txn = rebuilt.inspect_err(|_| self.failed = true)?;
        self.active.txn.rest();
        self.active.txn_unsynced = true;
        self.dir_changes += 1;
        Ok(())
    }

    /// The first offsets that end after `from` and cannot be served to a read_committed reader: from the start of a transaction to the lost
    /// segment in which it may have been aborted.
    #[doc(hidden)]
    pub fn undecided_range(&self, from: Offset) -> Result<Option<OffsetRange>, ReadError> {
        if self.corrupt().is_empty() {
            return Ok(None);
        }
        let mut found: Option<OffsetRange> = None;
        for (&base, _) in self.closed.range(from..).filter(|(base, closed)| **base > from && closed.size == 0)
        {
            let end = self.segment_end(base);
            // An index that has outlived its segment still tells.
            if !self.has_damage(base, end) || self.warm(base)?.txn.entries(0).next().is_some() {
                continue;
            }
            let ((before, _), (after, is_certain)) =
                (self.open_transactions_at(base)?, self.open_transactions_at(end)?);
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

    /// As [`rebuild_txn_index`](Self::rebuild_txn_index), for an index that is known to be damaged.
    fn replace_txn_index(
        &self,
        file: &D::File,
        base_offset: Offset,
        size: u32,
    ) -> Result<TxnIndex<D>, ReadError> {
        tracing::warn!(log = %self.dir.display(), segment = %base_offset, "rebuilding a damaged index of aborted transactions");
        // Beside damaged batches it is still the best there is.
        if self.corrupt().is_empty() {
            seal::remove(&self.disk, &txn_index::path(&self.dir, base_offset))?;
        }
        self.rebuild_txn_index(file, base_offset, size)
    }

    /// Builds the index of the segment's aborted transactions again, or finds it right.
    ///
    /// Where not all that came before can be read (no snapshot of the producers' table, or damage), the batches do not
    /// tell every transaction's start: then stored entries whose markers are there, or are damaged, are kept. To drop
    /// one would show aborted records to read_committed readers.
    pub(crate) fn rebuild_txn_index(
        &self,
        file: &D::File,
        base_offset: Offset,
        size: u32,
    ) -> Result<TxnIndex<D>, ReadError> {
        let path = txn_index::path(&self.dir, base_offset);
        let stored = TxnIndex::open(&self.disk, path.clone(), base_offset);
        let entries: Vec<_> = stored.iter().flat_map(|stored| stored.entries(0)).collect::<Result<_, _>>()?;
        let mut aborted = self.find_aborted(file, base_offset, size, &entries, Check::Headers)?;
        if !aborted.starts_with(&entries) {
            // The index may be right, and a batch's header damaged.
            aborted = self.find_aborted(file, base_offset, size, &entries, Check::Checksums)?;
        }
        // What is right is left alone: on a full disk it could not be written again.
        let index = match stored.filter(|_| entries == aborted) {
            Some(stored) => stored,
            None => TxnIndex::rebuild(&self.disk, path, &aborted)?,
        };
        if let Some(seal) = self.seals.of(base_offset).filter(|_| base_offset < self.active.base_offset) {
            self.seal(Seal { aborted: index.digest(), ..seal })?;
        }
        Ok(index)
    }

    /// The aborted transactions of a segment by its batches, and by the `stored` ones where those do not tell.
    fn find_aborted(
        &self,
        file: &D::File,
        base_offset: Offset,
        size: u32,
        stored: &[AbortedTransaction],
        check: Check,
    ) -> Result<Vec<AbortedTransaction>, ReadError> {
        let (mut open, is_certain) = self.open_transactions_at(base_offset)?;
        let mut aborted = BTreeMap::new();
        let mut markers: BTreeSet<(Offset, ProducerId)> = BTreeSet::new();
        self.walk(file, base_offset, size, check, &mut |header, control| {
            if let Some(ControlRecord::EndTransaction(marker)) = &control
                && marker.outcome == Outcome::Abort
            {
                markers.insert((header.last_offset(), header.producer_id));
            }
            aborted.extend(open.add(header, control).map(|entry| (entry.last_offset, entry)));
        })?;
        // Also damage that begins at its end: there the active segment has lost its last batches.
        if !is_certain || self.has_damage(base_offset, self.segment_end(base_offset).next()) {
            let stays = |entry: &&AbortedTransaction| {
                markers.contains(&(entry.last_offset, entry.producer_id))
                    || self.has_damage(entry.last_offset, entry.last_offset.next())
            };
            aborted.extend(stored.iter().filter(stays).map(|entry| (entry.last_offset, *entry)));
        }
        Ok(aborted.into_values().collect())
    }

    /// The transactions that were open where a segment begins, and whether that is certain: from the snapshot there, or
    /// from the latest one before it and the batches since.
    pub(crate) fn open_transactions_at(
        &self,
        base_offset: Offset,
    ) -> Result<(OpenTransactions, bool), ReadError> {
        let first_base = self.segments().next().unwrap_or(base_offset);
        let usable = self.snapshots.range(..=base_offset).rev().find_map(|&at| {
            let entries = self.read_snapshot(at)?;
            Some((at, OpenTransactions::at_snapshot(&entries)))
        });
        let (from, mut open) = usable.unwrap_or((Offset::ZERO, OpenTransactions::default()));
        for &base in self.closed.range(..base_offset).map(|(base, _)| base) {
            if self.segment_end(base) <= from {
                continue;
            }
            let size = self.closed.get(&base).map_or(0, |closed| closed.size);
            self.walk(&self.open_segment(base)?, base, size, Check::Headers, &mut |header, control| {
                if header.next_offset() > from {
                    // What was aborted there stands in that segment's own index.
                    let _ = open.add(header, control);
                }
            })?;
        }
        // Without a snapshot all is known only if nothing was ever deleted.
        Ok((open, from >= first_base && !self.has_damage(from, base_offset)))
    }

    /// Shows all batches of a segment with the control records of those that have one. Notes damage, and goes on behind it.
    fn walk(
        &self,
        file: &D::File,
        base_offset: Offset,
        size: u32,
        check: Check,
        each: &mut dyn FnMut(&BatchHeader, Option<ControlRecord>),
    ) -> Result<(), ReadError> {
        let limit = self.segment_end(base_offset);
        let failed = |cause| self.read_failed(base_offset, cause);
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
                        each(&header, self.control_of(file, position, &header)?);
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
            let behind = headers.resume(damage, &self.stored_entries(base_offset)).map_err(failed)?;
            self.note_corrupt(OffsetRange { start: next_offset, end: behind.unwrap_or(limit) });
            match behind {
                Some(behind) => next_offset = behind,
                None => return Ok(()),
            }
        }
    }

    /// What the index of a segment says, as far as it can be read: to go on behind damage.
    pub(crate) fn stored_entries(&self, base_offset: Offset) -> Vec<OffsetEntry> {
        if base_offset == self.active.base_offset {
            return self.active.index.entries().to_vec();
        }
        index::load(&self.disk, &self.file_path(base_offset, INDEX), INDEX_BYTES_MAX).unwrap_or_default()
    }
}
