//! The active segment: the one that is appended to.

use std::{io, path::PathBuf, sync::Arc};

use semel_env::{Disk, DiskFile as _, Open};
use semel_model::{Offset, Timestamp};
use semel_record::BatchHeader;

use crate::{
    append::Appended,
    buffers::BufferPool,
    config::Config,
    digests::{self, PrefixDigest},
    error::{AppendError, Doing as _, StorageError},
    files::LogFiles,
    flush::Durability,
    index::{self, Entry, Growing, OffsetEntry, TimeEntry},
    journal::DurableEnd,
    names::{INDEX, LOG, TEMPORARY, TIME_INDEX, TXN_INDEX, with_suffix},
    scan::{Indexed, Tally},
    segment_file::SegmentFile,
    synced_digest::ActiveDigests,
    tail::Tail,
    txn_index::TxnIndex,
};

/// The segment that is written to.
#[derive(Debug)]
pub(crate) struct Active<D: Disk> {
    pub base_offset: Offset,
    pub file: Arc<SegmentFile<D>>,
    pub size: u32,
    /// Up to where room in the file was asked for, in bytes; at most `size` if none was.
    pub reserved: u64,
    pub tally: Tally,
    pub tail: Tail,
    pub digests: ActiveDigests<D>,
    pub index: Growing<OffsetEntry>,
    pub times: Growing<TimeEntry>,
    pub txn: TxnIndex<D>,
    pub txn_unsynced: bool,
    /// When it was made, or opened if its file doesn't say.
    pub created: Timestamp,
}

impl<D: Disk> Active<D> {
    /// Makes the files of an empty segment. Leftovers of that name hold nothing that was acknowledged.
    pub(crate) fn create(
        files: &LogFiles<D>,
        base_offset: Offset,
        config: &Config,
        now: Timestamp,
    ) -> Result<Self, StorageError> {
        let disk = &files.disk;
        let create = |kind| {
            let path = files.path(base_offset, kind);
            disk.open_cached(&path, Open::Truncate).doing("create", &path)
        };
        // It is left from a lost segment, and would contradict the new batches after a crash.
        files.remove_digests_durably(base_offset)?;
        let file = Arc::new(SegmentFile::new(create(LOG)?));
        let txn = (|| {
            create(INDEX)?;
            create(TIME_INDEX)?;
            TxnIndex::create(disk, files.path(base_offset, TXN_INDEX))
        })();
        let mut txn = txn.inspect_err(|_| {
            // Without its indexes the segment was not made: an empty log of that name must not stay behind.
            let _ = disk.remove_file(&files.path(base_offset, LOG));
        })?;
        txn.rest();
        Ok(Self {
            base_offset,
            file,
            size: 0,
            reserved: 0,
            tail: Tail::default(),
            digests: ActiveDigests::new(vec![PrefixDigest::default()]),
            tally: Tally::new(base_offset, config.index_interval_bytes),
            index: Growing::stored(files.path(base_offset, INDEX), Vec::new()),
            times: Growing::stored(files.path(base_offset, TIME_INDEX), Vec::new()),
            txn,
            txn_unsynced: false,
            created: now,
        })
    }

    pub(crate) fn digest_at_end(&self) -> Option<PrefixDigest> {
        Some(PrefixDigest { position: self.size, digest: self.tally.digest? })
    }

    /// Sets room aside for a write that ends at `end`, and for some that follow: the more, the larger the segment is. A segment
    /// below `from` gets none, so that small logs take little space.
    fn reserve(&mut self, end: u64, from: u64, segment_bytes: u32) {
        const AHEAD_MAX: u64 = 16 << 20;
        let size = u64::from(self.size);
        if size < from || end <= self.reserved {
            return;
        }
        self.reserved = (end + (size / 4).max(from).min(AHEAD_MAX)).min(u64::from(segment_bytes)).max(end);
        // Where it can't be had, the write finds out for itself.
        self.file.allocate(size..self.reserved);
    }

    /// Gives back its memory, and the room that was set aside and not used. Room that stays is given back when the file is cut or removed.
    pub(crate) fn release(&mut self, files: &LogFiles<D>) -> Result<(), StorageError> {
        self.file.release().doing("write a segment in", &files.dir)?;
        if self.reserved > u64::from(self.size) && self.file.set_len(u64::from(self.size)).is_ok() {
            self.reserved = 0;
        }
        Ok(())
    }

    /// Brings the index files to what the segment holds.
    pub(crate) fn finish_indexes(&mut self, disk: &D) -> Result<(), StorageError> {
        if let Some(entry) = self.tally.time_entry(self.times.last()) {
            self.times.push(entry);
        }
        match self.index.persist(disk).and_then(|()| self.times.persist(disk)) {
            // They can be built from the batches, so they are no reason to refuse an append.
            Err(error) if error.is_disk_full() => {
                self.index.remove_file(disk).and_then(|()| self.times.remove_file(disk))
            }
            written => written,
        }
    }

    pub(crate) fn end(&self) -> DurableEnd {
        DurableEnd { offset: self.tally.next_offset, place: Some((self.base_offset, self.size)) }
    }

    /// Whether the batch belongs in a new segment, as this one is full or old.
    pub(crate) fn must_roll(&self, header: &BatchHeader, config: &Config, now: Timestamp) -> bool {
        if self.size == 0 {
            return false;
        }
        let age = match self.tally.first_timestamp {
            // A record from the future must not close a segment with each batch that follows.
            Some(first) => header.max_timestamp.min(now).since(first),
            None => now.since(self.created),
        };
        let index_bytes_max = config.segment_index_bytes as usize;
        self.size as usize + header.size_in_bytes() > config.segment_bytes as usize
            || age.get() > config.segment_ms.get() - config.segment_jitter_ms.get()
            || self.index.size_in_bytes() + OffsetEntry::SIZE > index_bytes_max
            // One entry is kept free for the last one, which is written when the segment is closed.
            || self.times.size_in_bytes() + 2 * TimeEntry::SIZE > index_bytes_max
            || header.last_offset().since(self.base_offset) > i64::from(i32::MAX)
    }

    /// Writes at the end of the active segment; on an error the file is cut back to what it was.
    pub(crate) fn write(
        &mut self,
        files: &LogFiles<D>,
        config: &Config,
        durability: &Durability<D>,
        parts: [&[u8]; 2],
    ) -> Result<(), AppendError> {
        /// Without buffers, room ahead only speeds the syncs of large segments up.
        const UNBUFFERED_FROM: usize = 1 << 20;
        let (end, link) = (u64::from(self.size), durability.journal.as_ref());
        let pool = link.and_then(|link| link.buffers().pool.get());
        let from = pool.map(|pool| &**pool).map_or(UNBUFFERED_FROM, BufferPool::append_bytes_max);
        self.reserve(end + (parts[0].len() + parts[1].len()) as u64, from as u64, config.segment_bytes);
        match self.file.append(end, parts, pool, durability.defers) {
            Ok(has_first_buffer) => {
                if let Some(link) = link.filter(|_| has_first_buffer) {
                    link.buffers().add(link.id(), &self.file);
                }
                Ok(())
            }
            Err(cause) => {
                // What may have been written lies behind the end, where no read looks. If it can't be cut off, a start
                // after a crash could take it for a batch, so nothing more may follow it.
                if self.file.set_len(end).is_err() {
                    files.fail();
                }
                Err(StorageError::new("append to", &files.path(self.base_offset, LOG), cause).into())
            }
        }
    }

    /// Takes note of a batch that now stands at the end of the active segment.
    pub(crate) fn written(&mut self, files: &LogFiles<D>, header: &BatchHeader, now: Timestamp) -> Appended {
        let position = self.size;
        self.tail.push(position, header);
        if let Some(entry) = self.tally.add(position, header) {
            self.index.push(entry);
            if let Some(entry) = self.tally.time_entry(self.times.last()) {
                self.times.push(entry);
            }
            if self.index.take_due(now) {
                // A start after a crash finds less to read again. An index that can't be written now is written
                // later or built anew: it is no reason to refuse a batch that stands in the log.
                let _ = self.index.persist(&files.disk);
                let _ = self.times.persist(&files.disk);
            }
        }
        // `must_roll` keeps the size within `segment_bytes` or that of one batch: at most `i32::MAX`.
        self.size += header.size_in_bytes() as u32;
        digests::advance(&mut self.digests.entries, self.size, self.tally.digest);
        Appended {
            base_offset: header.base_offset,
            log_end_offset: self.tally.next_offset,
            segment: self.base_offset,
            position,
        }
    }

    /// Whether the active segment had lost its name. Nothing may be appended to it then.
    pub(crate) fn write_back_if_unlinked(&self, files: &LogFiles<D>) -> bool {
        const CHUNK: usize = 1 << 20;
        let (path, size) = (files.path(self.base_offset, LOG), u64::from(self.size));
        if self.file.write_out().is_err() {
            return false;
        }
        let is_short = match files.disk.file_len(&path) {
            Ok(len) => len < size,
            Err(cause) => cause.kind() == io::ErrorKind::NotFound,
        };
        if files.has_failed() || !is_short || !self.file.len().is_ok_and(|len| len >= size) {
            return false;
        }
        let write_back = || {
            let temporary = with_suffix(&path, TEMPORARY);
            let copy = files.disk.open(&temporary, Open::Truncate)?;
            for at in (0..size).step_by(CHUNK) {
                copy.write_all_at(&self.file.read_vec_at(CHUNK.min((size - at) as usize), at)?, at)?;
            }
            copy.sync_all()?;
            files.disk.rename(&temporary, &path)?;
            files.disk.sync_dir(&files.dir)
        };
        match write_back() {
            Ok(()) => {
                tracing::warn!(path = %path.display(), "the active segment was deleted or replaced, and is written back")
            }
            Err(cause) => {
                tracing::error!(path = %path.display(), %cause, "the active segment was deleted or replaced, and cannot be written back")
            }
        }
        true
    }

    /// Takes over what a scrub has derived from the first `size` bytes.
    ///
    /// The indexes are in memory, but a start has taken their first entries from the files.
    pub(crate) fn repair_indexes(&mut self, files: &LogFiles<D>, indexed: &Indexed, size: u32) {
        let (base_offset, tally) = (self.base_offset, indexed.tally);
        let end = index::relative(base_offset, tally.next_offset).unwrap_or(u32::MAX);
        let (index_path, times_path) = (files.path(base_offset, INDEX), files.path(base_offset, TIME_INDEX));
        splice(&mut self.index, index_path, &indexed.index, |entry| entry.position >= size);
        splice(&mut self.times, times_path, &indexed.times, |entry| entry.relative >= end);
        if self.size == size {
            self.tally.digest = tally.digest;
        }
        self.digests.written = 0;
        let scrubbed = self.digests.entries.partition_point(|entry| entry.position <= size);
        self.digests.entries.splice(..scrubbed, indexed.digests.iter().copied());
    }
}

/// Makes `right` the first entries of an index, before those that came later. The file is written when it next would be.
fn splice<E: Entry + PartialEq>(
    index: &mut Growing<E>,
    path: PathBuf,
    right: &[E],
    is_later: impl Fn(&E) -> bool,
) {
    let mut entries = right.to_vec();
    index
        .entries()
        .iter()
        .filter(|entry| is_later(entry))
        .for_each(|entry| index::push(&mut entries, *entry));
    if entries != index.entries() {
        *index = Growing::unstored(path, entries);
    }
}
