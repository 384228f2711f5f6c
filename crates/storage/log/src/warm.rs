//! Closed segments that are being read: open files, checked indexes, and where readers stopped.

use std::sync::Arc;

use semel_env::Disk;
use semel_model::{Offset, OffsetRange};

use crate::{
    aborted::AbortScan,
    digests::{PrefixDigest, open_digests},
    error::ReadError,
    index::{self, Entries as _, Lookup, OffsetEntry, TimeEntry},
    mismatches::Mismatch,
    names::{INDEX, TIME_INDEX},
    scan::{Damage, Headers, Indexed, MaxTimestamp, Stop},
    segment_file::SegmentFile,
    segments::LogSegments,
    txn_index::TxnIndex,
};

/// How many closed segments of one log stay open: each costs no memory to speak of, and descriptors only within the process's budget.
const WARM_MAX: usize = 4;
/// How many readers' positions are remembered per log.
const HINTS_MAX: usize = 8;
/// No index is larger: a 2 GiB segment of the smallest batches with an entry for each.
pub(crate) const INDEX_BYTES_MAX: u64 = 512 << 20;

/// A closed segment ready to be read.
#[derive(Debug)]
pub(crate) struct Warm<D: Disk> {
    pub base_offset: Offset,
    pub file: Arc<SegmentFile<D>>,
    pub size: u32,
    pub index: Lookup<D, OffsetEntry>,
    pub times: Lookup<D, TimeEntry>,
    pub digests: Option<Lookup<D, PrefixDigest>>,
    pub txn: TxnIndex<D>,
}

/// A read ended at `position` of this segment, and the next one of the same reader will ask for `offset`.
#[derive(Clone, Copy, Debug)]
struct Hint {
    offset: Offset,
    segment: Offset,
    position: u32,
}

/// What reads leave behind for the next.
#[derive(Debug)]
pub(crate) struct Cache<D: Disk> {
    warm: Vec<Arc<Warm<D>>>,
    hints: [Option<Hint>; HINTS_MAX],
    next_hint: usize,
    /// The parts of segments in which known damage explains a mismatch of their digests.
    pub unconfirmed: Vec<(Offset, Mismatch)>,
}

impl<D: Disk> Default for Cache<D> {
    fn default() -> Self {
        Self { warm: Vec::new(), hints: [None; HINTS_MAX], next_hint: 0, unconfirmed: Vec::new() }
    }
}

impl<D: Disk> Cache<D> {
    pub(crate) fn forget(&mut self, base_offset: Offset) {
        self.warm.retain(|warm| warm.base_offset != base_offset);
        self.unconfirmed.retain(|(other, _)| *other != base_offset);
        self.forget_hints(base_offset);
    }

    pub(crate) fn forget_hints(&mut self, base_offset: Offset) {
        for hint in &mut self.hints {
            *hint = hint.filter(|hint| hint.segment != base_offset);
        }
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    pub(crate) fn hint(&self, segment: Offset, offset: Offset) -> Option<u32> {
        let hint =
            self.hints.iter().flatten().find(|hint| hint.offset == offset && hint.segment == segment)?;
        Some(hint.position)
    }

    pub(crate) fn note(&mut self, segment: Offset, offset: Offset, position: u32) {
        let hint = Some(Hint { offset, segment, position });
        // The position of a reader that moves on replaces its last one only by age: readers are not told apart.
        let same =
            self.hints.iter().flatten().any(|known| known.offset == offset && known.segment == segment);
        if !same {
            self.hints[self.next_hint] = hint;
            self.next_hint = (self.next_hint + 1) % HINTS_MAX;
        }
    }

    pub(crate) fn get(&mut self, base_offset: Offset) -> Option<Arc<Warm<D>>> {
        let at = self.warm.iter().position(|warm| warm.base_offset == base_offset)?;
        // Move to the front: the last one is the first to be forgotten.
        self.warm[..=at].rotate_right(1);
        Some(Arc::clone(&self.warm[0]))
    }

    pub(crate) fn insert(&mut self, warm: Arc<Warm<D>>) {
        self.warm.insert(0, warm);
        self.warm.truncate(WARM_MAX);
    }
}

impl<D: Disk> Warm<D> {
    pub(crate) fn open(segments: &LogSegments<D>, base_offset: Offset) -> Result<Self, ReadError> {
        let file = segments.open_segment(base_offset)?;
        let closed = segments.closed.get(&base_offset);
        let size = closed.map_or(0, |closed| closed.size);
        let mut indexes = (
            segments.files.open_lookup(base_offset, INDEX),
            segments.files.open_lookup(base_offset, TIME_INDEX),
        );
        let checked = closed.is_some_and(|closed| closed.max.get().is_some());
        let found = match &indexes {
            (Some(index), Some(times)) if checked => {
                // Checked before in this process; only a file that was tampered with since could differ.
                (index.len() > 0 || times.len() > 0 || size <= segments.index_interval_bytes())
                    .then_some(None)
            }
            (Some(index), Some(times)) => {
                check_indexes(segments, &file, base_offset, size, index, times)?.map(Some)
            }
            _ => None,
        };
        let max = match found {
            Some(max) => max,
            None => {
                let rebuilt = rebuild_indexes(segments, &file, base_offset, size)?;
                let max = rebuilt.tally.max;
                indexes = (
                    Some(segments.files.store_lookup(base_offset, INDEX, rebuilt.index)),
                    Some(segments.files.store_lookup(base_offset, TIME_INDEX, rebuilt.times)),
                );
                Some(max)
            }
        };
        if let (Some(closed), Some(max)) = (closed, max) {
            let _ = closed.max.set(max);
        }
        let txn = AbortScan::new(segments, &file, base_offset, size).open_index()?;
        if let Some(closed) = closed {
            let _ = closed.has_aborted.set(txn.count() > 0);
        }
        let (index, times) = match indexes {
            (Some(index), Some(times)) => (index, times),
            _ => (Lookup::Memory(Vec::new()), Lookup::Memory(Vec::new())),
        };
        Ok(Self {
            base_offset,
            file: Arc::new(file),
            size,
            index,
            times,
            digests: open_digests(segments, base_offset),
            txn,
        })
    }
}

/// Whether both indexes are complete and right as far as their last entries tell; the largest timestamp if so.
///
/// Reads on from the last entries to the segment's end: a few KiB, unless timestamps are out of order.
fn check_indexes<D: Disk>(
    segments: &LogSegments<D>,
    file: &SegmentFile<D>,
    base_offset: Offset,
    size: u32,
    index: &Lookup<D, OffsetEntry>,
    times: &Lookup<D, TimeEntry>,
) -> Result<Option<MaxTimestamp>, ReadError> {
    let last_index = index.len().checked_sub(1).map(|at| index.get(at)).transpose()?;
    let last_time = times.len().checked_sub(1).map(|at| times.get(at)).transpose()?;
    let time_start = match last_time {
        Some(time) => index.last_where(|entry| entry.relative <= time.relative)?,
        None => None,
    };
    let index_start = last_index.map_or(0, |entry| entry.position);
    let start = time_start.map_or(0, |entry| entry.position).min(index_start);
    if start > 0 && start >= size {
        return Ok(None);
    }
    let mut headers = Headers::new(file, start, size).not_below(base_offset);
    let mut tail = Indexed::new(base_offset, segments.index_interval_bytes());
    let (mut max, mut index_seen, mut time_seen) =
        (MaxTimestamp::NONE, last_index.is_none(), last_time.is_none());
    loop {
        match headers.next() {
            Ok(None) => break,
            Ok(Some((position, header))) => {
                let relative = index::relative(base_offset, header.last_offset());
                if position >= index_start {
                    index_seen |= last_index
                        .is_some_and(|entry| entry.position == position && relative == Some(entry.relative));
                    tail.add(position, &header);
                }
                max.add(&header);
                time_seen |= last_time.is_some_and(|entry| {
                    relative == Some(entry.relative) && header.max_timestamp == entry.timestamp
                });
            }
            Err(Stop::Io(cause)) => return Err(segments.files.read_failed(base_offset, cause)),
            // The damage is found, and noted, by building the indexes again.
            Err(Stop::Bad) => return Ok(None),
        }
    }
    let complete = index_seen && time_seen && tail.index.is_empty();
    let largest = last_time.map_or(MaxTimestamp::NONE, |time| MaxTimestamp {
        timestamp: time.timestamp,
        offset: base_offset.plus(i64::from(time.relative)),
    });
    Ok((complete && max.timestamp <= largest.timestamp).then_some(largest))
}

/// Builds both indexes from the log's batches. Damage is noted and passed over; it ends them only if nothing whole
/// is found behind it.
fn rebuild_indexes<D: Disk>(
    segments: &LogSegments<D>,
    file: &SegmentFile<D>,
    base_offset: Offset,
    size: u32,
) -> Result<Indexed, ReadError> {
    tracing::info!(log = %segments.files.dir.display(), segment = %base_offset, "rebuilding indexes");
    let mut indexed = Indexed::new(base_offset, segments.index_interval_bytes());
    let limit = segments.segment_end(base_offset);
    let mut headers = Headers::new(file, 0, size).not_below(base_offset).not_beyond(limit);
    let mut buffer = Vec::new();
    loop {
        // Retention goes by these timestamps, and the indexes may have disagreed because one is damaged.
        match headers.next_intact(&mut buffer) {
            Ok(None) => break,
            Ok(Some((position, header))) => indexed.add(position, &header),
            Err(Stop::Io(cause)) => return Err(segments.files.read_failed(base_offset, cause)),
            Err(Stop::Bad) => {
                let next_offset = indexed.tally.next_offset;
                let damage = Damage { position: headers.position(), base_offset, next_offset, limit };
                let behind = headers
                    .resume(damage, &segments.stored_entries(base_offset))
                    .map_err(|cause| segments.files.read_failed(base_offset, cause))?;
                segments.note_corrupt(OffsetRange { start: next_offset, end: behind.unwrap_or(limit) });
                match behind {
                    Some(behind) => indexed.tally.next_offset = behind,
                    None => break,
                }
            }
        }
    }
    let sealed =
        segments.seals.of(base_offset).filter(|seal| seal.size == size).and_then(|seal| seal.batches);
    if sealed.zip(indexed.tally.digest).is_some_and(|(sealed, found)| sealed != found)
        && !segments.corrupt.overlaps(base_offset, limit)
    {
        // It was not the indexes that were wrong. Which batches differ from those that were written can't be told.
        segments.note_corrupt(OffsetRange { start: base_offset, end: limit });
    }
    indexed.finish();
    Ok(indexed)
}
