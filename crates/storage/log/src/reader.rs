//! Finding batches in one segment, also around damage.

use std::sync::Arc;

use semel_env::Disk;
use semel_model::{Offset, OffsetRange};
use semel_record::BatchHeader;

use crate::{
    error::{Reach, ReadError, StorageError},
    index::{Entries as _, OffsetEntry, TimeEntry, relative},
    read::Slice,
    scan::{Damage, Headers, Stop},
    segment_file::SegmentFile,
    segments::LogSegments,
    txn_index::TxnIndex,
    warm::Warm,
};

/// A segment that is being read.
#[derive(Debug)]
pub(crate) struct SegmentReader<'a, D: Disk> {
    pub segments: &'a LogSegments<D>,
    /// `None` for the active segment.
    closed: Option<Arc<Warm<D>>>,
}

impl<'a, D: Disk> SegmentReader<'a, D> {
    /// Opens the closed segment with this base offset, or else the active one.
    pub(crate) fn open(segments: &'a LogSegments<D>, closed: Option<Offset>) -> Result<Self, ReadError> {
        Ok(Self { segments, closed: closed.map(|base| segments.warm(base)).transpose()? })
    }

    /// The next segment, unless this is the active one.
    pub(crate) fn following(&self) -> Result<Option<Self>, ReadError> {
        let Some(warm) = &self.closed else { return Ok(None) };
        self.segments.reader_at(self.segments.segment_end(warm.base_offset)).map(Some)
    }

    pub(crate) fn base_offset(&self) -> Offset {
        self.closed.as_ref().map_or(self.segments.active.base_offset, |warm| warm.base_offset)
    }

    pub(crate) fn file(&self) -> &Arc<SegmentFile<D>> {
        self.closed.as_ref().map_or(&self.segments.active.file, |warm| &warm.file)
    }

    pub(crate) fn size(&self) -> u32 {
        self.closed.as_ref().map_or(self.segments.active.size, |warm| warm.size)
    }

    pub(crate) fn txn(&self) -> &TxnIndex<D> {
        self.closed.as_ref().map_or(&self.segments.active.txn, |warm| &warm.txn)
    }

    pub(crate) fn last_index(
        &self,
        holds: impl Fn(&OffsetEntry) -> bool,
    ) -> Result<Option<OffsetEntry>, ReadError> {
        Ok(match &self.closed {
            None => self.segments.active.index.entries().last_where(holds)?,
            Some(warm) => or_none(warm.index.last_where(holds))?,
        })
    }

    pub(crate) fn last_time(
        &self,
        holds: impl Fn(&TimeEntry) -> bool,
    ) -> Result<Option<TimeEntry>, ReadError> {
        Ok(match &self.closed {
            None => self.segments.active.times.entries().last_where(holds)?,
            Some(warm) => or_none(warm.times.last_where(holds))?,
        })
    }

    /// The first batch of a segment that ends at or after `offset`; `None` if there is none.
    pub(crate) fn locate(&self, offset: Offset) -> Result<Option<(u32, BatchHeader)>, ReadError> {
        let base = self.base_offset();
        let hint = self.segments.cache().hint(base, offset).filter(|position| *position <= self.size());
        let segment_end = self.segments.segment_end(base);
        // A batch that claims offsets of another segment would keep its reader waiting for them.
        let mut headers =
            Headers::new(&**self.file(), 0, self.size()).not_below(base).not_beyond(segment_end);
        let mut expected = match hint {
            Some(position) => {
                headers.go_to(position, offset);
                offset
            }
            None => {
                let target = relative(base, offset).unwrap_or(if offset < base { 0 } else { u32::MAX });
                self.seek(&mut headers, |entry| entry.relative <= target)?.unwrap_or(base)
            }
        };
        let is_intact = |headers: &Headers<'_, SegmentFile<D>>, position, header: &BatchHeader| {
            headers
                .is_intact(position, header, &mut Vec::new())
                .map_err(|cause| self.segments.files.read_failed(base, cause))
        };
        let mut passed = None;
        loop {
            let before = passed.take();
            let bad_at = match headers.next() {
                Ok(Some((position, header))) if header.last_offset() < offset => {
                    (expected, passed) = (header.next_offset(), Some((position, header)));
                    continue;
                }
                // Its last offset may be what is damaged.
                Ok(Some((position, header)))
                    if header.base_offset < offset
                        && self.segments.corrupt.overlaps(header.base_offset, header.base_offset.next())
                        && !self.segments.corrupt.overlaps(offset, offset.next())
                        && !is_intact(&headers, position, &header)? =>
                {
                    expected = header.base_offset;
                    position
                }
                Ok(found) => {
                    // A damaged length or last offset makes a gap behind its batch, which no check of what is sent would see.
                    let is_in_gap = found.map_or(segment_end, |(_, header)| header.base_offset) > offset;
                    let Some((position, header)) = before.filter(|_| is_in_gap) else { return Ok(found) };
                    if is_intact(&headers, position, &header)? {
                        return Ok(found);
                    }
                    expected = header.base_offset;
                    position
                }
                // A damaged length of the previous batch leads to a wrong position.
                Err(Stop::Bad) if hint == Some(headers.position()) => {
                    self.segments.cache().forget_hints(base);
                    return self.locate(offset);
                }
                Err(Stop::Bad) => match before {
                    Some((position, header)) if !is_intact(&headers, position, &header)? => {
                        expected = header.base_offset;
                        position
                    }
                    _ => headers.position(),
                },
                Err(Stop::Io(cause)) => return Err(self.segments.files.read_failed(base, cause)),
            };
            match self.behind(bad_at, expected)? {
                // Behind the damage, which is none of this reader's business.
                Some((position, next)) if next <= offset => {
                    expected = next;
                    headers.go_to(position, next);
                }
                behind => {
                    let end = behind.map_or(segment_end, |(_, next)| next);
                    return Err(self.damaged(OffsetRange { start: expected.max(offset), end }));
                }
            }
        }
    }

    /// Where in a segment the batch of `from` begins, or the first one behind damage there; its end if there is none.
    pub(crate) fn locate_or_damage(&self, mut from: Offset) -> Result<u32, ReadError> {
        loop {
            match self.locate(from) {
                Ok(found) => return Ok(found.map_or(self.size(), |(position, _)| position)),
                Err(ReadError::Corrupt { to, .. }) if to > from => from = to,
                Err(ReadError::Corrupt { .. }) => return Ok(self.size()),
                Err(error) => return Err(error),
            }
        }
    }

    /// Moves a walk on to the last index entry for which `holds` and that the log confirms; the base offset there, if it moved.
    /// Either may be damaged.
    fn seek(
        &self,
        headers: &mut Headers<'_, SegmentFile<D>>,
        holds: impl Fn(&OffsetEntry) -> bool,
    ) -> Result<Option<Offset>, ReadError> {
        let (base, mut before) = (self.base_offset(), u32::MAX);
        while let Some(entry) = self.last_index(|entry| entry.position < before && holds(entry))?
            && entry.position > headers.position()
        {
            match headers.seek(base, entry).map_err(|cause| self.segments.files.read_failed(base, cause))? {
                None => before = entry.position,
                found => return Ok(found),
            }
        }
        Ok(None)
    }

    /// Turns the end of a walk at `position`, with offset `expected` next, into the caller's error; damage is noted.
    pub(crate) fn stopped(&self, position: u32, expected: Offset, stop: Stop) -> ReadError {
        match stop {
            Stop::Io(cause) => self.segments.files.read_failed(self.base_offset(), cause),
            Stop::Bad => match self.behind(position, expected) {
                Ok(behind) => {
                    let end = behind.map_or(self.segments.segment_end(self.base_offset()), |(_, next)| next);
                    self.damaged(OffsetRange { start: expected, end })
                }
                Err(error) => error,
            },
        }
    }

    fn damaged(&self, range: OffsetRange) -> ReadError {
        self.segments.note_corrupt(range);
        ReadError::Corrupt { from: range.start, to: range.end }
    }

    /// Where a segment can be read again behind the bad batch at `position`, and the first offset there; `None` if
    /// nowhere.
    pub(crate) fn behind(
        &self,
        position: u32,
        next_offset: Offset,
    ) -> Result<Option<(u32, Offset)>, ReadError> {
        let base_offset = self.base_offset();
        let mut headers = Headers::new(&**self.file(), position, self.size());
        let damage =
            Damage { position, base_offset, next_offset, limit: self.segments.segment_end(base_offset) };
        let behind = headers
            .resume(damage, &self.segments.stored_entries(base_offset))
            .map_err(|cause| self.segments.files.read_failed(base_offset, cause))?;
        Ok(behind.map(|next| (headers.position(), next)))
    }

    /// The batches from `first`, at `position`, that are within the bounds of a read.
    pub(crate) fn slice(
        &self,
        offset: Offset,
        position: u32,
        first: &BatchHeader,
        max_bytes: u32,
        bound: Offset,
        min_one: bool,
    ) -> Result<Slice<D>, ReadError> {
        // `locate` found the whole batch within the segment, so its size is an u32.
        let first_size = first.size_in_bytes() as u32;
        if first.next_offset() > bound || (first_size > max_bytes && !min_one) {
            return Ok(Slice::empty(&self.segments.active, offset));
        }
        let base = self.base_offset();
        let limit = self.size().min(position.saturating_add(max_bytes));
        let (mut end, mut next_offset) = (position + first_size, first.next_offset());
        let segment_end = self.segments.segment_end(base);
        if limit == self.size() && bound >= segment_end {
            // The rest of the segment: its last batch ends there, so none has to be looked at.
            (end, next_offset) = (limit, segment_end);
        } else if end < limit {
            let target = relative(base, bound).unwrap_or(u32::MAX);
            let mut headers = Headers::new(&**self.file(), end, self.size()).not_beyond(segment_end);
            headers.go_to(end, next_offset);
            // Up to the entry's position every batch ends below the bound, so none of them is looked at.
            self.seek(&mut headers, |entry| entry.position <= limit && entry.relative < target)?;
            loop {
                match headers.next() {
                    Ok(Some((at, header))) => {
                        // Never beyond the bound: what stands there may be damage that names any offset.
                        (end, next_offset) = (at, header.base_offset.min(bound));
                        if headers.position() > limit || header.next_offset() > bound {
                            break;
                        }
                        (end, next_offset) = (headers.position(), header.next_offset());
                    }
                    Ok(None) | Err(Stop::Bad) => break,
                    Err(Stop::Io(cause)) => return Err(self.segments.files.read_failed(base, cause)),
                }
            }
        }
        self.segments.cache().note(base, next_offset, end);
        Ok(Slice {
            file: Arc::clone(self.file()),
            position: u64::from(position),
            len: end - position,
            start_offset: first.base_offset,
            next_offset,
        })
    }
}

/// An index whose file has shrunk since it was opened finds nothing: the walk then begins at the segment's start.
fn or_none<E>(found: Result<Option<E>, StorageError>) -> Result<Option<E>, StorageError> {
    found.or_else(|error| if error.reach() == Reach::Log { Ok(None) } else { Err(error) })
}
