//! Walking the batches of a segment's file, and what its indexes must say about them.

use std::io;

use semel_env::DiskFile;
use semel_model::{Offset, Timestamp};
use semel_record::{BatchHeader, LOG_OVERHEAD};

use crate::{
    digests::{self, PrefixDigest},
    index::{self, OffsetEntry, TimeEntry, relative},
    seal::Digest,
};

/// Read at once while walking the headers of small batches.
const CHUNK: usize = 4096;
/// Read at once while checking checksums.
pub(crate) const CRC_CHUNK: usize = 128 << 10;
/// How many bytes behind damage are searched for whole batches, at the most.
pub(crate) const SEARCH_BYTES_MAX: u32 = 16 << 20;
/// Where the bytes under a batch's checksum begin.
pub(crate) const CRC_START: u64 = 21;

/// Why a walk stopped before the end.
#[derive(Debug)]
pub(crate) enum Stop {
    /// The disk refused.
    Io(io::Error),
    /// What stands where the walk is, is no whole batch that follows the one before it.
    Bad,
}

/// A bad batch within a segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Damage {
    /// Where it begins.
    pub position: u32,
    /// The segment's.
    pub base_offset: Offset,
    /// Where the whole batches before it end.
    pub next_offset: Offset,
    /// Where the segment ends at the latest (exclusive).
    pub limit: Offset,
}

/// Walks batch headers in `position..end` of a file.
pub(crate) struct Headers<'a, F> {
    file: &'a F,
    position: u32,
    end: u32,
    /// The next batch begins at this offset or later.
    floor: Offset,
    /// Whether it begins at `floor` itself, unless compaction has left a gap.
    is_floor_exact: bool,
    /// No batch ends after this offset.
    limit: Offset,
    chunk: [u8; CHUNK],
    chunk_start: u32,
    chunk_len: usize,
}

impl<'a, F: DiskFile> Headers<'a, F> {
    pub(crate) fn new(file: &'a F, position: u32, end: u32) -> Self {
        Self {
            file,
            position,
            end,
            floor: Offset::ZERO,
            is_floor_exact: position == 0,
            limit: Offset(i64::MAX),
            chunk: [0; CHUNK],
            chunk_start: 0,
            chunk_len: 0,
        }
    }

    /// The same walk, to which batches that end after `limit`, their segment's end, are damage too.
    pub(crate) fn not_beyond(self, limit: Offset) -> Self {
        Self { limit, ..self }
    }

    /// Goes on at `position`, where the batches before end at `next_offset`.
    pub(crate) fn go_to(&mut self, position: u32, next_offset: Offset) {
        (self.position, self.floor, self.is_floor_exact) = (position.min(self.end), next_offset, true);
    }

    /// Goes on at the batch of an index entry, if that is what the entry says; its base offset. Otherwise the walk stays where it is.
    pub(crate) fn seek(&mut self, segment: Offset, entry: OffsetEntry) -> io::Result<Option<Offset>> {
        let before = (self.position, self.floor, self.is_floor_exact);
        (self.position, self.is_floor_exact) = (entry.position.min(self.end), false);
        let found = self.next();
        (self.position, self.floor, self.is_floor_exact) = before;
        match found {
            Ok(Some((at, header))) if relative(segment, header.last_offset()) == Some(entry.relative) => {
                self.go_to(at, header.base_offset);
                Ok(Some(header.base_offset))
            }
            Ok(_) | Err(Stop::Bad) => Ok(None),
            Err(Stop::Io(cause)) => Err(cause),
        }
    }

    /// The header that follows the batch that [`next`](Self::next) gave last, unchecked.
    pub(crate) fn peek(&self) -> io::Result<Option<BatchHeader>> {
        self.header_at(self.position)
    }

    /// As [`crc_matches`], without a read if the walk has the whole batch at hand.
    pub(crate) fn is_intact(
        &self,
        position: u32,
        header: &BatchHeader,
        buffer: &mut Vec<u8>,
    ) -> io::Result<bool> {
        match self.at_hand(position, header.size_in_bytes()) {
            Some(bytes) => Ok(crc32c::crc32c(&bytes[CRC_START as usize..]) == header.crc),
            None => crc_matches(self.file, position, header, buffer),
        }
    }

    fn at_hand(&self, position: u32, len: usize) -> Option<&[u8]> {
        self.chunk[..self.chunk_len].get(position.checked_sub(self.chunk_start)? as usize..)?.get(..len)
    }

    /// Whether a batch behind a gap has a damaged base offset: it reaches into the next one, and would fit without the gap.
    fn is_displaced(&self, position: u32, header: &BatchHeader) -> io::Result<bool> {
        let earliest_end = self.floor.plus(i64::from(header.last_offset_delta) + 1);
        let next = self.header_at(position + header.size_in_bytes() as u32)?;
        Ok(next.is_some_and(|next| (earliest_end..header.next_offset()).contains(&next.base_offset)))
    }

    /// The same walk, to which batches below `floor`, its segment's base offset, are damage too.
    pub(crate) fn not_below(self, floor: Offset) -> Self {
        Self { floor, ..self }
    }

    /// Goes on behind damage: with the batch that follows the bad one, or else with the first whole one before the next of
    /// `entries` (of this segment, in order) that is what its entry says, or before the end. Its base offset; `None` if there is none.
    ///
    /// Always moves on.
    pub(crate) fn resume(&mut self, damage: Damage, entries: &[OffsetEntry]) -> io::Result<Option<Offset>> {
        let damage = Damage { position: self.last_suspect(damage)?, ..damage };
        let head = self.head_at(damage.position)?;
        // The length may be right where the rest of the header is not: what stands there shows.
        let next = head.and_then(|head| {
            let length = u32::from_be_bytes([head[8], head[9], head[10], head[11]]);
            damage.position.checked_add(LOG_OVERHEAD as u32)?.checked_add(length)
        });
        let mut buffer = Vec::new();
        let behind = entries.partition_point(|entry| entry.position <= damage.position);
        let indexed = entries[behind..].iter().map(|entry| (entry.position, Some(entry.relative)));
        for (position, wanted) in next.map(|next| (next, None)).into_iter().chain(indexed) {
            let Some(header) = self.header_at(position)? else { continue };
            let fits = u64::from(position) + header.size_in_bytes() as u64 <= u64::from(self.end)
                && header.base_offset > damage.next_offset
                && header.next_offset() <= damage.limit
                && wanted
                    .is_none_or(|wanted| relative(damage.base_offset, header.last_offset()) == Some(wanted));
            if fits && crc_matches(self.file, position, &header, &mut buffer)? {
                let found = (position, header.base_offset);
                (self.position, self.floor) = self.first_leading_to(damage, found)?.unwrap_or(found);
                return Ok(Some(self.floor));
            }
        }
        let found = self.first_leading_to(damage, (self.end, damage.limit))?;
        Ok(found.map(|found| {
            (self.position, self.floor) = found;
            self.floor
        }))
    }

    /// The position of the bad batch, or of the next one if both overlap among compaction's gaps: either may be the one that moved.
    fn last_suspect(&self, damage: Damage) -> io::Result<u32> {
        let Some(header) = self.header_at(damage.position)? else { return Ok(damage.position) };
        let earliest_end = damage.next_offset.plus(i64::from(header.last_offset_delta) + 1);
        let behind = damage.position.saturating_add(header.size_in_bytes() as u32);
        let overlaps = |next: &BatchHeader| (earliest_end..header.next_offset()).contains(&next.base_offset);
        let Some(next) = self.header_at(behind)?.filter(overlaps) else { return Ok(damage.position) };
        // The next one is where it belongs if there is no gap on either side of it. An active segment's end is not known.
        let is_end_known = relative(damage.base_offset, damage.limit).is_some();
        let after = self.header_at(behind.saturating_add(next.size_in_bytes() as u32))?;
        let end = after.map(|after| after.base_offset).or(is_end_known.then_some(damage.limit));
        let is_in_place = next.base_offset == earliest_end && end.is_none_or(|end| end == next.next_offset());
        Ok(if is_in_place { damage.position } else { behind })
    }

    /// The first position behind damage from which whole batches lead exactly to `goal`, a position and the offset there; with its
    /// base offset. That they must lead there keeps a batch inside a record's value from being taken for one of the log.
    fn first_leading_to(&self, damage: Damage, goal: (u32, Offset)) -> io::Result<Option<(u32, Offset)>> {
        let from = damage
            .position
            .saturating_add(BatchHeader::SIZE as u32)
            .max(goal.0.saturating_sub(SEARCH_BYTES_MAX));
        let bytes = match self.file.read_vec_at(goal.0.saturating_sub(from) as usize, u64::from(from)) {
            Ok(bytes) => bytes,
            Err(cause) if cause.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            Err(cause) => return Err(cause),
        };
        let (mut end, mut first) = (bytes.len(), None);
        for at in (0..bytes.len()).rev() {
            let Ok(header) = BatchHeader::parse(&bytes[at..]) else { continue };
            let next_base = first.map_or(goal.1, |(_, base)| base);
            if at + header.size_in_bytes() == end
                && header.base_offset > damage.next_offset
                && header.next_offset() <= next_base
                && crc32c::crc32c(&bytes[at + CRC_START as usize..end]) == header.crc
            {
                (end, first) = (at, Some((from + at as u32, header.base_offset)));
            }
        }
        Ok(first)
    }

    /// What stands at a position, if that is a header.
    fn header_at(&self, position: u32) -> io::Result<Option<BatchHeader>> {
        Ok(self.head_at(position)?.and_then(|head| BatchHeader::parse(&head).ok()))
    }

    /// As many bytes as a header has; `None` behind the end.
    fn head_at(&self, position: u32) -> io::Result<Option<[u8; BatchHeader::SIZE]>> {
        let mut bytes = [0; BatchHeader::SIZE];
        if u64::from(position) + bytes.len() as u64 > u64::from(self.end) {
            return Ok(None);
        }
        if let Some(head) = self.at_hand(position, bytes.len()) {
            return Ok(head.first_chunk().copied());
        }
        match self.file.read_exact_at(&mut bytes, u64::from(position)) {
            Ok(()) => Ok(Some(bytes)),
            Err(cause) if cause.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Err(cause) => Err(cause),
        }
    }

    /// Where the next batch starts.
    pub(crate) fn position(&self) -> u32 {
        self.position
    }

    /// As [`next`](Self::next), to which a batch with a wrong checksum is bad too.
    pub(crate) fn next_intact(&mut self, buffer: &mut Vec<u8>) -> Result<Option<(u32, BatchHeader)>, Stop> {
        let before = (self.position, self.floor, self.is_floor_exact);
        let Some((position, header)) = self.next()? else { return Ok(None) };
        let stop = match self.is_intact(position, &header, buffer) {
            Ok(true) => return Ok(Some((position, header))),
            Ok(false) => Stop::Bad,
            Err(cause) => Stop::Io(cause),
        };
        (self.position, self.floor, self.is_floor_exact) = before;
        Err(stop)
    }

    /// The next batch's position and header; `None` at the end. Errors leave the walk where it is.
    pub(crate) fn next(&mut self) -> Result<Option<(u32, BatchHeader)>, Stop> {
        let at = self.position;
        let left = (self.end - at) as usize;
        if left == 0 {
            return Ok(None);
        }
        let skip = at.checked_sub(self.chunk_start).map_or(CHUNK, |skip| skip as usize);
        let bytes = match self.chunk[..self.chunk_len].get(skip..) {
            Some(bytes) if bytes.len() >= BatchHeader::SIZE => bytes,
            _ => {
                // A large batch is probably followed by another, and copying a chunk of each would slow down fetches.
                let follows_large = self.chunk_len > 0 && skip > 2 * CHUNK;
                let wanted = left.min(if follows_large { BatchHeader::SIZE } else { CHUNK });
                self.chunk_len = 0;
                self.chunk_start = at;
                while self.chunk_len < wanted {
                    let from = u64::from(at) + self.chunk_len as u64;
                    match self
                        .file
                        .read_at(&mut self.chunk[self.chunk_len..wanted], from)
                        .map_err(Stop::Io)?
                    {
                        // The file is shorter than it was: a damaged segment, not a broken disk.
                        0 => break,
                        read => self.chunk_len += read,
                    }
                }
                &self.chunk[..self.chunk_len]
            }
        };
        let header = BatchHeader::parse(bytes).map_err(|_| Stop::Bad)?;
        let size = header.size_in_bytes();
        // The base offset is not under the checksum: its neighbours guard it.
        if size > left || header.base_offset < self.floor || header.next_offset() > self.limit {
            return Err(Stop::Bad);
        }
        let follows_gap = self.is_floor_exact && header.base_offset > self.floor;
        if follows_gap && self.is_displaced(at, &header).map_err(Stop::Io)? {
            return Err(Stop::Bad);
        }
        (self.floor, self.is_floor_exact) = (header.next_offset(), true);
        // A batch is at most 2 GiB and `left` an u32, so this can't overflow.
        self.position = at + size as u32;
        Ok(Some((at, header)))
    }
}

/// Checks the CRC of the batch at `position` without holding it in memory; `buffer` is scratch.
pub(crate) fn crc_matches<F: DiskFile>(
    file: &F,
    position: u32,
    header: &BatchHeader,
    buffer: &mut Vec<u8>,
) -> io::Result<bool> {
    Ok(crc_of(file, position, header, buffer)? == Some(header.crc))
}

/// The CRC of the bytes that are there; `None` if the file ends before the batch does.
pub(crate) fn crc_of<F: DiskFile>(
    file: &F,
    position: u32,
    header: &BatchHeader,
    buffer: &mut Vec<u8>,
) -> io::Result<Option<u32>> {
    buffer.resize(buffer.len().max(header.size_in_bytes()).min(CRC_CHUNK), 0);
    let end = u64::from(position) + LOG_OVERHEAD as u64 + u64::from(header.length.unsigned_abs());
    let mut at = u64::from(position) + CRC_START;
    let mut crc = 0;
    while at < end {
        let count = usize::try_from(end - at).unwrap_or(CRC_CHUNK).min(CRC_CHUNK);
        match file.read_exact_at(&mut buffer[..count], at) {
            Err(cause) if cause.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            read => read?,
        }
        crc = crc32c::crc32c_append(crc, &buffer[..count]);
        at += count as u64;
    }
    Ok(Some(crc))
}

/// The largest timestamp of some batches and the last offset of the first batch that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MaxTimestamp {
    pub timestamp: Timestamp,
    pub offset: Offset,
}

impl MaxTimestamp {
    pub(crate) const NONE: Self = Self { timestamp: Timestamp::NONE, offset: Offset(-1) };

    pub(crate) fn add(&mut self, header: &BatchHeader) {
        // A batch that compaction emptied keeps its timestamps, but no record has them.
        if header.max_timestamp > self.timestamp && header.record_count > 0 {
            *self = Self { timestamp: header.max_timestamp, offset: header.last_offset() };
        }
    }
}

/// Which index entries a segment's batches call for. Appending, recovery and compaction all go through this, so that
/// indexes built in any of these ways are the same.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tally {
    pub base_offset: Offset,
    pub interval_bytes: u32,
    pub bytes_since_entry: u32,
    pub max: MaxTimestamp,
    /// The largest timestamp of the first batch; the segment's age counts from it.
    pub first_timestamp: Option<Timestamp>,
    pub next_offset: Offset,
    /// Of all its batches; `None` if the first ones were not read.
    pub digest: Option<Digest>,
}

impl Tally {
    pub(crate) fn new(base_offset: Offset, interval_bytes: u32) -> Self {
        Self {
            base_offset,
            interval_bytes,
            bytes_since_entry: 0,
            max: MaxTimestamp::NONE,
            first_timestamp: None,
            next_offset: base_offset,
            digest: Some(Digest::default()),
        }
    }

    /// Takes in the batch at `position` and says which entry the offset index gets for it, if any; then
    /// [`time_entry`](Self::time_entry) is due too.
    pub(crate) fn add(&mut self, position: u32, header: &BatchHeader) -> Option<OffsetEntry> {
        self.max.add(header);
        if self.first_timestamp.is_none() && header.max_timestamp >= Timestamp(0) {
            self.first_timestamp = Some(header.max_timestamp);
        }
        self.next_offset = header.next_offset();
        self.digest = self.digest.map(|digest| digest.with_batch(header));
        let due = self.bytes_since_entry > self.interval_bytes;
        let size = u32::try_from(header.size_in_bytes()).unwrap_or(u32::MAX);
        self.bytes_since_entry = if due { size } else { self.bytes_since_entry.saturating_add(size) };
        let relative = relative(self.base_offset, header.last_offset()).filter(|_| due)?;
        Some(OffsetEntry { relative, position })
    }

    /// The entry that the time index gets now, unless `last` says it all already.
    pub(crate) fn time_entry(&self, last: Option<TimeEntry>) -> Option<TimeEntry> {
        let newer = last.map_or(Timestamp::NONE, |last| last.timestamp) < self.max.timestamp;
        let relative = relative(self.base_offset, self.max.offset).filter(|_| newer)?;
        Some(TimeEntry { timestamp: self.max.timestamp, relative })
    }
}

/// The indexes of a segment, in memory, with the tally that made them.
#[derive(Clone, Debug)]
pub(crate) struct Indexed {
    pub tally: Tally,
    pub index: Vec<OffsetEntry>,
    pub times: Vec<TimeEntry>,
    pub digests: Vec<PrefixDigest>,
}

impl Indexed {
    pub(crate) fn new(base_offset: Offset, interval_bytes: u32) -> Self {
        Self {
            tally: Tally::new(base_offset, interval_bytes),
            index: Vec::new(),
            times: Vec::new(),
            digests: vec![PrefixDigest::default()],
        }
    }

    pub(crate) fn add(&mut self, position: u32, header: &BatchHeader) {
        if let Some(entry) = self.tally.add(position, header) {
            index::push(&mut self.index, entry);
            self.add_time();
        }
        digests::advance(&mut self.digests, position + header.size_in_bytes() as u32, self.tally.digest);
    }

    /// What a closed segment's time index ends with.
    pub(crate) fn finish(&mut self) {
        self.add_time();
    }

    fn add_time(&mut self) {
        if let Some(entry) = self.tally.time_entry(self.times.last().copied()) {
            index::push(&mut self.times, entry);
        }
    }
}
