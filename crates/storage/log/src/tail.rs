//! The last batches of the active segment, which readers that keep up ask for.
//!
//! The log remembers where it wrote them and what their checksums are, so one read finds, verifies and loads them.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use semel_env::{Disk, DiskFile as _};
use semel_model::{LeaderEpoch, Offset, OffsetRange};
use semel_record::BatchHeader;

use crate::{
    digests::PrefixDigest,
    head_seal::is_foreign,
    partition::PartitionLog,
    read::Slice,
    scan::{CRC_START, crc_matches},
    segments::LogSegments,
};

const BATCHES_MAX: usize = 8;
/// Above this size, `sendfile` is cheaper than a copy.
const LOADED_BYTES_MAX: u32 = 32 << 10;

/// Adjacent batches, of which the last ends the segment.
#[derive(Debug, Default)]
pub(crate) struct Tail(VecDeque<Written>);

/// A batch's place and checksum, and the fields that the checksum does not cover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Written {
    base_offset: Offset,
    next_offset: Offset,
    leader_epoch: LeaderEpoch,
    position: u32,
    size: u32,
    crc: u32,
}

impl Written {
    fn new(position: u32, header: &BatchHeader) -> Self {
        let BatchHeader { base_offset, leader_epoch, crc, .. } = *header;
        let (next_offset, size) = (header.next_offset(), header.size_in_bytes() as u32);
        Self { base_offset, next_offset, leader_epoch, position, size, crc }
    }

    fn has_header(&self, bytes: &[u8]) -> bool {
        BatchHeader::parse(bytes).is_ok_and(|header| Self::new(self.position, &header) == *self)
    }
}

impl Tail {
    pub(crate) fn push(&mut self, position: u32, header: &BatchHeader) {
        if self.0.len() == BATCHES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Written::new(position, header));
    }

    /// The digests before and after a slice of these batches, counted from its start. Its check then reads no other header.
    pub(crate) fn digests_of<D: Disk>(&self, slice: &Slice<D>) -> Option<(PrefixDigest, PrefixDigest)> {
        let start = PrefixDigest { position: slice.position.try_into().ok()?, ..PrefixDigest::default() };
        let batches =
            self.starting_at(slice.start_offset).take_while(|batch| batch.next_offset <= slice.next_offset);
        let end = batches.fold(start, |before, batch| PrefixDigest {
            position: batch.position + batch.size,
            digest: before.digest.with_fields(batch.base_offset, batch.leader_epoch, batch.crc),
        });
        (end.position == start.position + slice.len).then_some((start, end))
    }

    fn starting_at(&self, offset: Offset) -> impl Iterator<Item = &Written> + Clone {
        self.0.iter().skip_while(move |batch| batch.base_offset != offset)
    }
}

impl<D: Disk> PartitionLog<D> {
    /// The batches that fill `offset..bound`, verified and in memory, if they are small and among the last ones appended.
    ///
    /// `None` in every other case, including damage and errors, which [`read`](Self::read) and the check of its slice then report.
    #[doc(hidden)]
    pub fn read_tail(&self, offset: Offset, max_bytes: u32, bound: Offset) -> Option<(Slice<D>, Bytes)> {
        let mut batches =
            self.segments.active.tail.starting_at(offset).take_while(|batch| batch.next_offset <= bound);
        let position = batches.clone().next()?.position;
        let last = batches.clone().last().filter(|last| last.next_offset == bound)?;
        let len = last.position + last.size - position;
        if len > max_bytes.min(LOADED_BYTES_MAX)
            || offset < self.log_start_offset
            || !self.segments.corrupt.lock().is_empty()
        {
            return None;
        }
        let mut bytes = vec![0; len as usize];
        self.segments.active.file.read_exact_at(&mut bytes, position.into()).ok()?;
        let is_intact = batches.all(|batch| {
            let bytes = &bytes[(batch.position - position) as usize..][..batch.size as usize];
            let is_intact =
                batch.has_header(bytes) && crc32c::crc32c(&bytes[CRC_START as usize..]) == batch.crc;
            if !is_intact && let Ok(header) = BatchHeader::parse(bytes) {
                note_if_replaced(&self.segments, batch.position, &header);
            }
            is_intact
        });
        let (file, position) = (Arc::clone(&self.segments.active.file), position.into());
        is_intact
            .then(|| (Slice { file, position, len, start_offset: offset, next_offset: bound }, bytes.into()))
    }

    /// Whether `bytes` have the headers that this log recently appended from `offset` on. Then they are not another log's.
    #[doc(hidden)]
    pub fn has_appended(&self, offset: Offset, mut bytes: &[u8]) -> bool {
        for batch in self.segments.active.tail.starting_at(offset) {
            match bytes.get(batch.size as usize..) {
                Some(rest) if batch.has_header(bytes) => bytes = rest,
                _ => break,
            }
        }
        bytes.is_empty()
    }
}

/// Notes the damage if a recent batch was replaced by another intact one, which no checksum shows.
pub(crate) fn note_if_replaced<D: Disk>(segments: &LogSegments<D>, position: u32, found: &BatchHeader) {
    let file = &*segments.active.file;
    if let Some(written) = segments.active.tail.starting_at(found.base_offset).next()
            && written.position == position && written.crc != found.crc
            && crc_matches(file, position, found, &mut Vec::new()).unwrap_or(false)
            // The check of a slice finds that the whole segment was replaced.
            && !segments.seals.head_of(segments.active.base_offset).is_some_and(|crc| is_foreign(file, crc))
    {
        // Earlier batches may have been replaced too.
        segments
            .note_replaced(OffsetRange { start: segments.active.base_offset, end: segments.end_offset() });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{NOW, append, batch, disk, file, fill, fresh, overwrite, path, small};

    proptest::proptest! {
        #[test]
        fn it_agrees_with_an_ordinary_read(steps in proptest::collection::vec((1..4_usize, 0..30_i64), 1..30), max_bytes in 100..900_u32) {
            let mut log = fresh(&disk(1), small());
            for (records, cut) in steps {
                let last = append(&mut log, &batch(cut, records, 3)).unwrap();
                assert!(log.read_tail(last.base_offset, 1000, last.log_end_offset).is_some());
                let end = last.log_end_offset.get();
                if cut < 6 {
                    log.truncate_to(Offset((end - cut).max(0)), NOW).unwrap();
                }
                for (offset, bound) in (0..end).flat_map(|at| (at..=end).map(move |bound| (Offset(at), Offset(bound)))) {
                    let Some((slice, bytes)) = log.read_tail(offset, max_bytes, bound) else { continue };
                    let expected = log.read(offset, max_bytes, bound, false).unwrap();
                    assert_eq!((slice.position, slice.next_offset), (expected.position, expected.next_offset));
                    assert_eq!(bytes, expected.read().unwrap());
                }
            }
        }
    }

    #[test]
    fn an_intact_batch_in_the_place_of_a_recent_one_is_damage() {
        for loads in [false, true] {
            let (own, other, segment) = (disk(1), disk(2), path(0, "log"));
            let (mut log, mut twin) = (fresh(&own, small()), fresh(&other, small()));
            fill(&mut log, 2);
            fill(&mut twin, 1);
            append(&mut twin, &batch(5, 2, 20)).unwrap();
            overwrite(&own, &segment, &file(&other, &segment));
            if loads {
                assert!(log.read_tail(Offset(0), 1000, Offset(4)).is_none());
            } else {
                assert!(log.read(Offset(2), 1000, Offset(4), true).is_err());
            }
            assert_eq!(log.corrupt_ranges(), [OffsetRange { start: Offset(0), end: Offset(4) }]);
        }
    }

    #[test]
    fn no_changed_bit_and_no_other_logs_batch_is_loaded() {
        let (own, other, segment) = (disk(1), disk(2), path(0, "log"));
        let mut log = fresh(&own, small());
        fill(&mut log, 2);
        let intact = file(&own, &segment);
        for bit in 0..intact.len() * 8 {
            let mut damaged = intact.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            overwrite(&own, &segment, &damaged);
            assert!(log.read_tail(Offset(0), 1000, Offset(4)).is_none(), "bit {bit}");
        }
        append(&mut fresh(&other, small()), &batch(5, 2, 20)).unwrap();
        for (bytes, is_own) in [(file(&other, &segment), false), (intact, true)] {
            overwrite(&own, &segment, &bytes);
            assert_eq!(log.read_tail(Offset(0), 1000, Offset(2)).is_some(), is_own);
            assert_eq!(log.has_appended(Offset(0), &bytes), is_own);
        }
    }
}
