//! The last part of an opening: the log is made of what the scan has found, and its files are put in order.

use std::{
    collections::{BTreeMap, VecDeque},
    path::PathBuf,
    sync::{Arc, Mutex, OnceLock, atomic::AtomicBool},
};

use semel_env::{Disk, DiskFile};
use semel_model::{Offset, OffsetRange};
use semel_record::ProducerSnapshotEntry;

use crate::{
    error::{Doing, ReadError},
    index::{self, Growing},
    journal::DurableEnd,
    keys::{Keys, is_key_file},
    names::{self, DELETED, INDEX, LOG, SNAPSHOT, TIME_INDEX, TXN_INDEX},
    partition::{Active, Closed, PartitionLog},
    producers::read_control,
    scan::{Headers, Indexed, Stop},
    seal::Seal,
    tail::Tail,
    txn_index::{self, TxnIndex},
    warm::{Cache, store_index},
};

use super::{Bounds, Found, Opening, Recovery, Scanned};

impl<D: Disk> Opening<D> {
    /// Makes the log of what was found.
    pub(super) fn finish(mut self) -> Result<(PartitionLog<D>, Recovery), ReadError> {
        let unclean = !(self.known.clean && self.known.recovery_point.is_some());
        let was_there = !self.segments.is_empty();
        if unclean {
            self.write_again()?;
        }
        let active = match self.segments.pop() {
            Some(last) => self.make_active(last)?,
            None => {
                let start = self.known.log_start_offset.max(Offset::ZERO);
                Active::create(&self.disk, &self.dir, start, &self.config, self.now)?
            }
        };
        let mut closed = BTreeMap::new();
        for found in &self.segments {
            closed.insert(found.base_offset, Closed::new(found.size, OnceLock::new()));
        }
        if unclean {
            self.sync_kept(&active)?;
        }
        let first_base = closed.keys().next().copied().unwrap_or(active.base_offset);
        let log_end = active.tally.next_offset;
        let mut go_on_at = self.damaged_until(log_end);
        if let Some(point) = self.known.recovery_point
            && point > go_on_at
        {
            let lost = OffsetRange { start: go_on_at, end: point };
            self.recovery.lost = Some(lost);
            // Their offsets were given to records. A directory without any segment is another matter: it is a new one,
            // which is filled from the start.
            if was_there {
                self.note_corrupt(lost);
                go_on_at = point;
            }
        }
        let mut log = PartitionLog {
            snapshots: self
                .names
                .iter()
                .filter_map(|name| names::parse_segment_file(name, SNAPSHOT))
                .collect(),
            keys: if self.names.iter().any(|name| is_key_file(name)) { Keys::Found } else { Keys::Off },
            corrupt: Mutex::new(std::mem::take(&mut self.corrupt)),
            log_start_offset: self.known.log_start_offset.max(first_base),
            flushed_end: log_end,
            cleaned_to: Offset::ZERO,
            truncated: self.truncated,
            epochs: std::mem::take(&mut self.epochs),
            epochs_dirty: self.epochs_dirty,
            epoch_file: std::mem::take(&mut self.epoch_file),
            seals: std::mem::take(&mut self.seals),
            unsynced_snapshots: Vec::new(),
            durable: DurableEnd { offset: log_end, place: None },
            journal: None,
            unsynced: Vec::new(),
            // The first segment of a new log.
            dir_changes: u64::from(!was_there && !unclean),
            dir_synced: 0,
            truncations: 0,
            doomed: VecDeque::new(),
            holder: std::sync::Weak::new(),
            failed: false,
            awaits_checkpoint: false,
            cache: Mutex::new(Cache::default()),
            damaged_active: AtomicBool::new(false),
            disk: self.disk.clone(),
            dir: self.dir.clone(),
            config: self.config.clone(),
            closed,
            active,
        };
        for base in std::mem::take(&mut self.doomed) {
            log.doom_segment(base, self.now)?;
            let path = names::with_suffix(&log.file_path(base, LOG), DELETED);
            log.doomed.push_back((self.now.plus(self.config.file_delete_delay_ms), path));
        }
        if let Some(lost) = self.recovery.lost.filter(|_| !was_there) {
            // The next start must not miss it again, in the log that begins here.
            log.note_truncation(log_end, lost.end)?;
        }
        self.check_closed(&mut log)?;
        if self.txn_unknown {
            let file = Arc::clone(&log.active.file);
            log.active.txn = log.rebuild_txn_index(&file, log.active.base_offset, log.active.size)?;
            if let Some(file) = log.active.txn.shared_file() {
                file.sync_all().doing("sync an index in", &self.dir)?;
            }
        }
        log.scrub_damaged_active(go_on_at.max(log_end))?;
        // Damage that reaches beyond the last valid batch: offsets go on after all that was there, in a new segment.
        if go_on_at > log_end {
            log.seal(Seal { end_offset: go_on_at, batches: None, ..log.active_seal() })?;
            let next = Active::create(&self.disk, &self.dir, go_on_at, &self.config, self.now)?;
            log.replace_active(next);
            log.unsynced.clear();
            log.flushed_end = go_on_at;
            self.disk.sync_dir(&self.dir).doing("sync", &self.dir)?;
        }
        log.forget_truncation();
        let ends =
            log.corrupt_ranges().into_iter().map(|range| range.end).chain((!was_there).then_some(first_base));
        let unreadable_end = ends.filter(|end| *end <= log.log_start_offset).max();
        log.load_synced_digest(self.known.clean)?;
        self.settle_ends(&mut log)?;
        log.miss_deleted_batches(unreadable_end.unwrap_or(Offset::ZERO));
        self.rebuild_closed(&log)?;
        let noted = self.noted.take().unwrap_or_default();
        let was_damaged = |base: &Offset| {
            noted.iter().any(|range| range.start < log.segment_end(*base) && range.end > *base)
        };
        for base in log.segments().filter(was_damaged).collect::<Vec<_>>() {
            log.recheck(base)?;
        }
        self.recovery.corrupt = log.corrupt_ranges();
        log.active.txn.rest();
        log.durable = log.end_now();
        Ok((log, self.recovery))
    }

    /// Scrubs the closed segments that are not as large as they were sealed.
    fn check_closed(&self, log: &mut PartitionLog<D>) -> Result<(), ReadError> {
        if log.seals.is_enabled {
            log.enable_seals();
        }
        for &Found { base_offset, size } in &self.segments {
            let is_resized = log.seals.of(base_offset).is_some_and(|seal| seal.size != size);
            let end = log.segment_end(base_offset);
            if (is_resized || self.noted.is_none()) && !log.has_damage(base_offset, end) {
                log.scrub_now(base_offset)?;
            }
        }
        Ok(())
    }

    /// Makes the last segment the one that is written to.
    fn make_active(&mut self, last: Found) -> Result<Active<D>, ReadError> {
        let base_offset = last.base_offset;
        let scanned = match self.scanned.remove(&base_offset) {
            Some(scanned) => scanned,
            None => {
                let bounds = Bounds { promised: base_offset, next_base: None };
                self.scan_segment(last, Offset(i64::MAX), true, bounds)?
            }
        };
        let index_path = self.path(base_offset, INDEX);
        let times_path = self.path(base_offset, TIME_INDEX);
        let end = scanned.indexed.tally.next_offset;
        let damaged = self.damaged_until(end) > end;
        // The damaged part stays in the file, and the file stays as large.
        let size = if damaged { last.size } else { scanned.good };
        let unclean = !self.known.clean || scanned.bad;
        let txn = match self.recover_txn_index(base_offset, &scanned, unclean)? {
            Some(txn) => txn,
            None => {
                self.txn_unknown = true;
                let path = txn_index::path(&self.dir, base_offset);
                TxnIndex::open(&self.disk, path.clone(), base_offset)
                    .map_or_else(|| TxnIndex::create(&self.disk, path), Ok)?
            }
        };
        let created = scanned.file.modified().map_or(self.now, |at| at.min(self.now));
        let Indexed { mut tally, index, mut times, digests } = scanned.indexed;
        // Only after a clean stop is the seal of the last segment known to be that of its last state.
        let seal =
            self.seals.of(base_offset).filter(|seal| !unclean && (seal.size, seal.end_offset) == (size, end));
        let digests = if tally.digest.is_some() { digests } else { Vec::new() };
        if let Some(sealed) = seal.and_then(|seal| seal.batches)
            && tally.digest.replace(sealed).is_some_and(|found| found != sealed)
            && self.corrupt.iter().all(|range| range.end <= base_offset)
        {
            self.note_corrupt(OffsetRange { start: base_offset, end });
        }
        // Nothing was appended since, so a file with other whole batches up to that end or beyond is not this log's.
        let is_replaced = self.seals.of(base_offset).is_some_and(|seal| {
            self.known.recovery_point == Some(seal.end_offset) && end >= seal.end_offset && size != seal.size
        });
        if is_replaced
            && !unclean
            && end > base_offset
            && self.corrupt.iter().all(|range| range.end <= base_offset)
        {
            // Else a scrub would find it intact.
            tally.digest = Some(self.seals.of(base_offset).and_then(|seal| seal.batches).unwrap_or_default());
            self.note_corrupt(OffsetRange { start: base_offset, end });
        }
        let (stored_index, stored_times) = scanned.stored;
        // A log that was closed properly ends its time index with an entry of its own.
        let last = tally.time_entry(times.last().copied());
        if stored_times
            .as_ref()
            .is_some_and(|stored| stored.len() == times.len() + 1 && stored.last().copied() == last)
        {
            times.extend(last);
        }
        Ok(Active {
            tail: Tail::default(),
            digests_written: 0,
            digests_file: None,
            digests,
            reserved: 0,
            base_offset,
            file: scanned.file,
            size,
            tally,
            index: self.regrow(index_path, index, stored_index),
            times: self.regrow(times_path, times, stored_times),
            txn,
            txn_unsynced: false,
            created,
        })
    }

    /// An index in memory whose file holds the same, or is written anew.
    fn regrow<E: index::Entry + PartialEq>(
        &self,
        path: PathBuf,
        entries: Vec<E>,
        stored: Option<Vec<E>>,
    ) -> Growing<E> {
        if stored.is_some_and(|stored| stored == entries) {
            return Growing::stored(path, entries);
        }
        crate::truncate::grown(&self.disk, path, entries)
    }

    /// The aborted transactions of the last segment. After a bad end those after the last usable snapshot of the
    /// producers' table are found again from the markers. `None` if there is no such snapshot in this segment or some
    /// of it is damaged: then the segments before it are needed as well.
    fn recover_txn_index(
        &self,
        base_offset: Offset,
        scanned: &Scanned<D>,
        unclean: bool,
    ) -> Result<Option<TxnIndex<D>>, ReadError> {
        let path = txn_index::path(&self.dir, base_offset);
        let promised = self.known.recovery_point.unwrap_or(base_offset);
        let stored = TxnIndex::open(&self.disk, path.clone(), base_offset);
        let end = scanned.indexed.tally.next_offset;
        // Up to where the stored entries can be believed.
        let vouched = match (&stored, self.seals.of(base_offset)) {
            (None, _) => base_offset,
            (Some(stored), Some(seal)) => {
                let digest = stored.digest_of_first(stored.first_ending_at(seal.end_offset)?);
                if seal.end_offset <= end && digest == seal.aborted { seal.end_offset } else { base_offset }
            }
            (Some(_), None) if self.seals.is_enabled => base_offset,
            (Some(_), None) => end,
        };
        let upto = match stored {
            Some(stored) if !unclean && vouched == end && stored.first_ending_at(end)? == stored.count() => {
                return Ok(Some(stored));
            }
            _ => promised.min(vouched),
        };
        if self.corrupt.iter().any(|range| range.end > base_offset) {
            return Ok(None);
        }
        let Some((from, at_start)) = self.snapshot_in(base_offset, upto) else { return Ok(None) };
        let mut open = txn_index::OpenTransactions::at_snapshot(&at_start);
        let mut aborted = Vec::new();
        // Every batch before this entry's ends before the snapshot.
        let before = index::relative(base_offset, from).unwrap_or(0);
        let index = &scanned.indexed.index;
        let covering = index.partition_point(|entry| entry.relative < before);
        let start = covering.checked_sub(1).map_or(0, |at| index[at].position);
        let mut headers = Headers::new(&*scanned.file, start, scanned.good);
        while let Some((position, header)) = match headers.next() {
            Ok(next) => next,
            Err(Stop::Bad) => return Ok(None),
            Err(Stop::Io(cause)) => return Err(self.failed(base_offset, cause)),
        } {
            if header.next_offset() <= from {
                continue;
            }
            let is_control = header.attributes.is_control();
            let control =
                match is_control.then(|| read_control(&*scanned.file, position, &header)).transpose() {
                    Ok(control) => control.flatten(),
                    Err(Stop::Bad) => return Ok(None),
                    Err(Stop::Io(cause)) => return Err(self.failed(base_offset, cause)),
                };
            aborted.extend(open.add(&header, control));
        }
        let Some(mut stored) = stored else {
            return Ok(Some(TxnIndex::rebuild(&self.disk, path, &aborted)?));
        };
        let keep = stored.first_ending_at(from)?;
        let entries: Vec<_> = stored.entries(keep).collect::<Result<_, _>>()?;
        if entries != aborted {
            // No crash changes an entry that was promised: either it is damaged, or a batch is.
            if !aborted.starts_with(&entries[..entries.partition_point(|entry| entry.last_offset < promised)])
            {
                return Ok(None);
            }
            stored.truncate(from)?;
            for entry in &aborted {
                stored.append(&self.disk, entry)?;
            }
        }
        Ok(Some(stored))
    }

    /// The latest readable snapshot of the producers' table from a segment's start up to `upto` (inclusive).
    fn snapshot_in(&self, base_offset: Offset, upto: Offset) -> Option<(Offset, Vec<ProducerSnapshotEntry>)> {
        let offsets = self.names.iter().rev().filter_map(|name| names::parse_segment_file(name, SNAPSHOT));
        for offset in offsets.filter(|at| base_offset <= *at && *at <= upto) {
            if let Some(entries) = self.seals.snapshots.read(&self.disk, &self.dir, offset) {
                return Some((offset, entries));
            }
        }
        None
    }

    /// Writes again, as it was read, what may not be on stable storage, for [`sync_kept`](Self::sync_kept).
    ///
    /// The process before may have ended because a sync failed. The system reports that once and then takes the pages for
    /// written: they can be read until the machine stops, and a sync now would succeed without them.
    fn write_again(&mut self) -> Result<(), ReadError> {
        const CHUNK: usize = 1 << 20;
        let last = self.segments.last().map(|found| found.base_offset);
        for (base_offset, scanned) in &self.scanned {
            // Without a recovery point closed segments count as safe, as everywhere else.
            if self.known.recovery_point.is_none() && Some(*base_offset) != last {
                continue;
            }
            let path = self.path(*base_offset, LOG);
            let mut at = scanned.unsure_from;
            while at < scanned.good {
                let len = CHUNK.min((scanned.good - at) as usize);
                self.buffer.resize(len, 0);
                scanned.file.read_exact_at(&mut self.buffer, u64::from(at)).doing("read", &path)?;
                scanned.file.write_again_at(&self.buffer, u64::from(at)).doing("write again", &path)?;
                at += len as u32;
            }
        }
        self.buffer = Vec::new();
        Ok(())
    }

    /// What is served from now on must still be there after the next crash.
    fn sync_kept(&self, active: &Active<D>) -> Result<(), ReadError> {
        for scanned in self.scanned.values() {
            scanned.file.sync_all().doing("sync a segment in", &self.dir)?;
        }
        active.file.sync_all().doing("sync a segment in", &self.dir)?;
        if let Some(file) = active.txn.shared_file() {
            file.sync_all().doing("sync an index in", &self.dir)?;
        }
        // That of a roll may have been in the page cache alone.
        let promised = self.known.recovery_point.unwrap_or(active.base_offset);
        let snapshots = self.names.iter().filter_map(|name| names::parse_segment_file(name, SNAPSHOT));
        crate::snapshot::sync(
            &self.disk,
            &self.dir,
            &snapshots.filter(|at| *at >= promised).collect::<Vec<_>>(),
        )?;
        self.disk.sync_dir(&self.dir).doing("sync", &self.dir)?;
        Ok(())
    }

    /// Brings start, end, epochs and snapshots together.
    fn settle_ends(&mut self, log: &mut PartitionLog<D>) -> Result<(), ReadError> {
        if log.log_start_offset > log.log_end_offset() {
            // All that was left lies below what was deleted on purpose.
            log.truncate_fully_and_start_at(log.log_start_offset, self.now)?;
        }
        let (start, end) = (log.log_start_offset, log.log_end_offset());
        let gone: Vec<Offset> = log.snapshots.range(end.next()..).copied().collect();
        for snapshot in &gone {
            log.remove_snapshot(*snapshot);
        }
        if !gone.is_empty() {
            // Other batches will reach their offsets, and the journal makes those durable without this directory.
            self.disk.sync_dir(&self.dir).doing("sync", &self.dir)?;
        }
        log.remove_stray_snapshots();
        log.repair_snapshot_copy();
        let cut_end = log.epochs.truncate_from_end(end);
        let cut_start = log.epochs.truncate_from_start(start);
        if cut_end || cut_start || log.epochs_dirty {
            match log.write_epochs() {
                // A full disk can still be read from. Until the history is written, a start must find the same batches again.
                Err(error) if error.is_disk_full() => {
                    log.flushed_end =
                        log.flushed_end.min(self.known.recovery_point.unwrap_or(log.active.base_offset))
                }
                written => written?,
            }
        }
        log.trim_corrupt();
        Ok(())
    }

    /// Builds the indexes of closed segments again where a look at their files is enough to see that they are wrong,
    /// and of all that were read.
    fn rebuild_closed(&mut self, log: &PartitionLog<D>) -> Result<(), ReadError> {
        for (&base, closed) in &log.closed {
            // Of a damaged one too: entries that point behind the damage would lead reads there.
            if let Some(mut scanned) = self.scanned.remove(&base) {
                scanned.indexed.finish();
                let _ = store_index(&self.disk, &self.path(base, INDEX), &scanned.indexed.index);
                let _ = store_index(&self.disk, &self.path(base, TIME_INDEX), &scanned.indexed.times);
                let _ = closed.max.set(scanned.indexed.tally.max);
                // The recovery point is about to pass it, and an index that is too short would be believed.
                if let Some(file) = log.rebuild_txn_index(&scanned.file, base, closed.size)?.shared_file() {
                    file.sync_all().doing("sync an index in", &self.dir)?;
                }
                continue;
            }
            if !self.looks_indexed(base, closed.size) {
                self.recovery.rebuilt_indexes += 1;
                match log.warm(base) {
                    Ok(_) | Err(ReadError::Corrupt { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    fn looks_indexed(&self, base_offset: Offset, size: u32) -> bool {
        let whole = |kind, entry_size: u64, may_be_empty| {
            self.disk
                .file_len(&self.path(base_offset, kind))
                .is_ok_and(|len| len % entry_size == 0 && (len > 0 || may_be_empty))
        };
        // One batch calls for no entry, however large it is; and none may have a timestamp. What is wrong beyond that
        // is found when the segment is first read.
        let one_batch = self.config.index_interval_bytes.saturating_add(self.config.max_message_bytes);
        whole(INDEX, 8, size <= one_batch)
            && whole(TIME_INDEX, 12, true)
            && whole(TXN_INDEX, txn_index::SIZE as u64, true)
    }
}
