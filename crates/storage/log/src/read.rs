//! Reading.

use std::{io, sync::Arc};

use bytes::Bytes;
use semel_env::{Disk, DiskFile};
use semel_model::{Offset, OffsetRange};
use semel_record::BatchHeader;

use crate::{
    error::{Reach, ReadError, StorageError},
    index::{Entries, OffsetEntry, TimeEntry, relative},
    partition::PartitionLog,
    scan::{Damage, Headers, Stop},
    warm::Warm,
};

/// Whole batches in a segment's file, ready for `sendfile`. Stays readable whatever happens to the log.
#[derive(Debug)]
pub struct Slice<D: Disk> {
    /// The segment's file.
    pub file: Arc<D::File>,
    /// Where the first batch begins, in bytes.
    pub position: u64,
    /// Of all batches, in bytes; 0 if there is nothing to read yet.
    pub len: u32,
    /// The base offset of the first batch, at most the offset asked for; the offset asked for if there is none.
    pub start_offset: Offset,
    /// Where to read on (exclusive end).
    pub next_offset: Offset,
}

impl<D: Disk> Slice<D> {
    /// Whether there is nothing to read yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Reads the bytes into memory, for connections that can't use `sendfile`.
    pub fn read(&self) -> io::Result<Bytes> {
        Ok(self.file.read_vec_at(self.len as usize, self.position)?.into())
    }

    /// Each batch's header, with where it begins in the file; read as they are asked for. Ends after an error.
    pub fn headers(&self) -> impl Iterator<Item = io::Result<(u64, BatchHeader)>> {
        // No segment is longer.
        let start = u32::try_from(self.position).unwrap_or(u32::MAX);
        let mut walk = Some(Headers::new(&*self.file, start, start.saturating_add(self.len)));
        std::iter::from_fn(move || {
            let cause = match walk.as_mut()?.next() {
                // The base offset is not under the checksum.
                Ok(Some((position, header))) if header.next_offset() <= self.next_offset => {
                    return Some(Ok((position.into(), header)));
                }
                Ok(None) => return None,
                Err(Stop::Io(cause)) => cause,
                Ok(Some(_)) | Err(Stop::Bad) => {
                    io::Error::new(io::ErrorKind::InvalidData, "a batch's header is damaged")
                }
            };
            walk = None;
            Some(Err(cause))
        })
    }
}

impl<D: Disk> Clone for Slice<D> {
    fn clone(&self) -> Self {
        Self { file: Arc::clone(&self.file), ..*self }
    }
}

/// A segment that is being read.
#[derive(Debug)]
pub(crate) enum Place<'a, D: Disk> {
    Active(&'a PartitionLog<D>),
    Closed(Arc<Warm<D>>),
}

impl<D: Disk> Place<'_, D> {
    pub(crate) fn base_offset(&self) -> Offset {
        match self {
            Self::Active(log) => log.active.base_offset,
            Self::Closed(warm) => warm.base_offset,
        }
    }

    pub(crate) fn file(&self) -> &Arc<D::File> {
        match self {
            Self::Active(log) => &log.active.file,
            Self::Closed(warm) => &warm.file,
        }
    }

    pub(crate) fn size(&self) -> u32 {
        match self {
            Self::Active(log) => log.active.size,
            Self::Closed(warm) => warm.size,
        }
    }

    pub(crate) fn last_index(
        &self,
        holds: impl Fn(&OffsetEntry) -> bool,
    ) -> Result<Option<OffsetEntry>, ReadError> {
        Ok(match self {
            Self::Active(log) => log.active.index.entries().last_where(holds)?,
            Self::Closed(warm) => or_none(warm.index.last_where(holds))?,
        })
    }

    pub(crate) fn last_time(
        &self,
        holds: impl Fn(&TimeEntry) -> bool,
    ) -> Result<Option<TimeEntry>, ReadError> {
        Ok(match self {
            Self::Active(log) => log.active.times.entries().last_where(holds)?,
            Self::Closed(warm) => or_none(warm.times.last_where(holds))?,
        })
    }
}

/// An index whose file has shrunk since it was opened finds nothing: the walk then begins at the segment's start.
fn or_none<E>(found: Result<Option<E>, StorageError>) -> Result<Option<E>, StorageError> {
    found.or_else(|error| if error.reach() == Reach::Log { Ok(None) } else { Err(error) })
}

impl<D: Disk> PartitionLog<D> {
    /// Whole batches from the one that holds `offset` on, of one segment, that end at or before
    /// `max_offset_exclusive` and take at most `max_bytes`. With `min_one` the first batch is given even if it is
    /// larger than `max_bytes`, so that a reader with a small buffer never stands still (KIP-74).
    ///
    /// Empty if nothing lies between `offset` and the bound.
    /// Errors: [`ReadError::OffsetOutOfRange`] outside of `log start ..= log end`; [`ReadError::Corrupt`].
    pub fn read(
        &self,
        offset: Offset,
        max_bytes: u32,
        max_offset_exclusive: Offset,
        min_one: bool,
    ) -> Result<Slice<D>, ReadError> {
        let log_end_offset = self.log_end_offset();
        if offset < self.log_start_offset || offset > log_end_offset {
            return Err(ReadError::OffsetOutOfRange {
                offset,
                log_start_offset: self.log_start_offset,
                log_end_offset,
            });
        }
        let bound = self.bound_before_damage(offset, max_offset_exclusive.min(log_end_offset))?;
        if offset >= bound {
            return Ok(self.nothing_at(offset));
        }
        let mut place = self.place_of(offset)?;
        loop {
            if let Some((position, header)) = self.locate(&place, offset)? {
                self.note_if_replaced(position, &header);
                // Opening the segment may have found damage.
                let bound = self.bound_before_damage(offset, bound)?;
                return self.cut(&place, offset, position, &header, max_bytes, bound, min_one);
            }
            // Compaction may have emptied the rest of a segment.
            match self.place_after(&place)? {
                Some(next) if next.base_offset() < bound => place = next,
                _ => return Ok(self.nothing_at(offset)),
            }
        }
    }

    fn nothing_at(&self, offset: Offset) -> Slice<D> {
        Slice {
            file: Arc::clone(&self.active.file),
            position: 0,
            len: 0,
            start_offset: offset,
            next_offset: offset,
        }
    }

    /// Damaged offsets are an error for whoever asks for them and the end for whoever asks for earlier ones.
    fn bound_before_damage(&self, offset: Offset, mut bound: Offset) -> Result<Offset, ReadError> {
        for range in &*self.corrupt() {
            if range.contains(offset) {
                return Err(ReadError::Corrupt { from: range.start, to: range.end });
            }
            if range.start > offset {
                bound = bound.min(range.start);
            }
        }
        Ok(bound)
    }

    /// The segment that holds `offset`, or the first one if that is later.
    pub(crate) fn place_of(&self, offset: Offset) -> Result<Place<'_, D>, ReadError> {
        if offset >= self.active.base_offset {
            return Ok(Place::Active(self));
        }
        let found = self.closed.range(..=offset).next_back().or_else(|| self.closed.iter().next());
        match found {
            Some((base, _)) => self.warm(*base).map(Place::Closed),
            None => Ok(Place::Active(self)),
        }
    }

    pub(crate) fn place_after(&self, place: &Place<'_, D>) -> Result<Option<Place<'_, D>>, ReadError> {
        let base = match place {
            Place::Active(_) => return Ok(None),
            Place::Closed(warm) => warm.base_offset,
        };
        match self.closed.range(base.next()..).next() {
            Some((next, _)) => self.warm(*next).map(|warm| Some(Place::Closed(warm))),
            None => Ok(Some(Place::Active(self))),
        }
    }

    /// The first batch of a segment that ends at or after `offset`; `None` if there is none.
    pub(crate) fn locate(
        &self,
        place: &Place<'_, D>,
        offset: Offset,
    ) -> Result<Option<(u32, BatchHeader)>, ReadError> {
        let base = place.base_offset();
        let hint = self.cache().hint(base, offset).filter(|position| *position <= place.size());
        let segment_end = self.segment_end(base);
        // A batch that claims offsets of another segment would keep its reader waiting for them.
        let mut headers =
            Headers::new(&**place.file(), 0, place.size()).not_below(base).not_beyond(segment_end);
        let mut expected = match hint {
            Some(position) => {
                headers.go_to(position, offset);
                offset
            }
            None => {
                let target = relative(base, offset).unwrap_or(if offset < base { 0 } else { u32::MAX });
                self.seek(place, &mut headers, |entry| entry.relative <= target)?.unwrap_or(base)
            }
        };
        let is_intact = |headers: &Headers<'_, D::File>, position, header: &BatchHeader| {
            headers
                .is_intact(position, header, &mut Vec::new())
                .map_err(|cause| self.read_failed(base, cause))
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
                        && self.has_damage(header.base_offset, header.base_offset.next())
                        && !self.has_damage(offset, offset.next())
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
                    self.cache().forget_hints(base);
                    return self.locate(place, offset);
                }
                Err(Stop::Bad) => match before {
                    Some((position, header)) if !is_intact(&headers, position, &header)? => {
                        expected = header.base_offset;
                        position
                    }
                    _ => headers.position(),
                },
                Err(Stop::Io(cause)) => return Err(self.read_failed(base, cause)),
            };
            match self.behind(place, bad_at, expected)? {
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

    /// Moves a walk on to the last index entry for which `holds` and that the log confirms; the base offset there, if it moved.
    /// Either may be damaged.
    fn seek(
        &self,
        place: &Place<'_, D>,
        headers: &mut Headers<'_, D::File>,
        holds: impl Fn(&OffsetEntry) -> bool,
    ) -> Result<Option<Offset>, ReadError> {
        let (base, mut before) = (place.base_offset(), u32::MAX);
        while let Some(entry) = place.last_index(|entry| entry.position < before && holds(entry))?
            && entry.position > headers.position()
        {
            match headers.seek(base, entry).map_err(|cause| self.read_failed(base, cause))? {
                None => before = entry.position,
                found => return Ok(found),
            }
        }
        Ok(None)
    }

    /// Turns the end of a walk at `position`, with offset `expected` next, into the caller's error; damage is noted.
    pub(crate) fn stopped(
        &self,
        place: &Place<'_, D>,
        position: u32,
        expected: Offset,
        stop: Stop,
    ) -> ReadError {
        match stop {
            Stop::Io(cause) => self.read_failed(place.base_offset(), cause),
            Stop::Bad => match self.behind(place, position, expected) {
                Ok(behind) => {
                    let end = behind.map_or(self.segment_end(place.base_offset()), |(_, next)| next);
                    self.damaged(OffsetRange { start: expected, end })
                }
                Err(error) => error,
            },
        }
    }

    fn damaged(&self, range: OffsetRange) -> ReadError {
        self.note_corrupt(range);
        ReadError::Corrupt { from: range.start, to: range.end }
    }

    /// Where a segment can be read again behind the bad batch at `position`, and the first offset there; `None` if
    /// nowhere.
    pub(crate) fn behind(
        &self,
        place: &Place<'_, D>,
        position: u32,
        next_offset: Offset,
    ) -> Result<Option<(u32, Offset)>, ReadError> {
        let base_offset = place.base_offset();
        let mut headers = Headers::new(&**place.file(), position, place.size());
        let damage = Damage { position, base_offset, next_offset, limit: self.segment_end(base_offset) };
        let behind = headers
            .resume(damage, &self.stored_entries(base_offset))
            .map_err(|cause| self.read_failed(base_offset, cause))?;
        Ok(behind.map(|next| (headers.position(), next)))
    }

    #[expect(
        clippy::too_many_arguments,
        reason = "the bounds of one read, each of its own type or named at the one call"
    )]
    fn cut(
        &self,
        place: &Place<'_, D>,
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
            return Ok(self.nothing_at(offset));
        }
        let base = place.base_offset();
        let limit = place.size().min(position.saturating_add(max_bytes));
        let (mut end, mut next_offset) = (position + first_size, first.next_offset());
        let segment_end = self.segment_end(base);
        if limit == place.size() && bound >= segment_end {
            // The rest of the segment: its last batch ends there, so none has to be looked at.
            (end, next_offset) = (limit, segment_end);
        } else if end < limit {
            let target = relative(base, bound).unwrap_or(u32::MAX);
            let mut headers = Headers::new(&**place.file(), end, place.size()).not_beyond(segment_end);
            headers.go_to(end, next_offset);
            // Up to the entry's position every batch ends below the bound, so none of them is looked at.
            self.seek(place, &mut headers, |entry| entry.position <= limit && entry.relative < target)?;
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
                    Err(Stop::Io(cause)) => return Err(self.read_failed(base, cause)),
                }
            }
        }
        self.cache().note(base, next_offset, end);
        Ok(Slice {
            file: Arc::clone(place.file()),
            position: u64::from(position),
            len: end - position,
            start_offset: first.base_offset,
            next_offset,
        })
    }
}
