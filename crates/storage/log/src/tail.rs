//! The last batches of the active segment, which readers that keep up ask for.
//!
//! The log remembers where it wrote them and what their checksums are, so they are found without a read. Those whose bytes have left
//! [memory](crate::segment_file) are checked with one.

use std::{collections::VecDeque, sync::Arc};

use semel_env::Disk;
use semel_model::{LeaderEpoch, Offset, OffsetRange};
use semel_record::BatchHeader;

use crate::{
    digests::PrefixDigest, head_seal::is_foreign, partition::PartitionLog, read::Slice, scan::crc_matches,
    segments::LogSegments,
};

/// 32 KiB. A log that is written to at the broker's limit has about a second's batches in that.
const BATCHES_MAX: usize = 1024;
/// What an idle log keeps.
const BATCHES_MIN: usize = 8;

/// Adjacent batches, of which the last ends the segment.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    batches: VecDeque<Written>,
    /// How many have come since the last [`PartitionLog::trim_tail`].
    new: usize,
}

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
        if self.batches.len() == BATCHES_MAX {
            self.batches.pop_front();
        }
        self.batches.push_back(Written::new(position, header));
        self.new += 1;
    }

    pub(crate) fn prefetch(&self) {
        self.batches.back().inspect(|last| semel_env::prefetch(*last));
    }

    /// How many batches come before the first for which `is_before` fails. Readers are near the end, where a search touches least memory.
    fn count_where(&self, is_before: impl Fn(&Written) -> bool) -> usize {
        const NEAR: usize = 32;
        let near = self.batches.iter().rev().take(NEAR).position(&is_before);
        near.map_or_else(|| self.batches.partition_point(&is_before), |after| self.batches.len() - after)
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

    /// Empty unless a batch begins at `offset`.
    fn starting_at(&self, offset: Offset) -> impl Iterator<Item = &Written> + Clone {
        let found = self.batches.binary_search_by_key(&offset, |batch| batch.base_offset);
        self.batches.range(found.unwrap_or(self.batches.len())..)
    }
}

impl<D: Disk> PartitionLog<D> {
    /// What [`read`](Self::read) would return, if its batches are among the last ones appended.
    ///
    /// It reads nothing, so a slice that is not in memory must pass its [`digest_check`](Self::digest_check). If not, `read` finds out why.
    pub fn find_in_tail(
        &self,
        offset: Offset,
        max_bytes: u32,
        bound: Offset,
        at_least_one: bool,
    ) -> Option<Slice<D>> {
        let tail @ Tail { batches, .. } = &self.segments.active.tail;
        let start = tail.count_where(|batch| batch.next_offset <= offset);
        let first = batches.get(start).filter(|first| first.base_offset <= offset)?;
        let limit =
            first.position.saturating_add(if at_least_one { max_bytes.max(first.size) } else { max_bytes });
        let end =
            tail.count_where(|batch| batch.next_offset <= bound && batch.position + batch.size <= limit);
        if end <= start || offset < self.log_start_offset || !self.segments.corrupt.lock().is_empty() {
            return None;
        }
        let last = &batches[end - 1];
        Some(Slice {
            file: Arc::clone(&self.segments.active.file),
            position: first.position.into(),
            len: last.position + last.size - first.position,
            start_offset: first.base_offset,
            next_offset: last.next_offset,
        })
    }

    /// Forgets the places of the batches that were appended before the previous call. To be called every few seconds.
    pub fn trim_tail(&mut self) {
        let Tail { batches, new } = &mut self.segments.active.tail;
        let kept = std::mem::take(new).max(BATCHES_MIN);
        batches.drain(..batches.len().saturating_sub(kept));
        batches.shrink_to(2 * kept);
    }

    /// Whether `bytes` have the headers that this log recently appended from `offset` on. Then they are not another log's.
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

/// Notes the damage if one of the last batches was replaced by another intact one, which no checksum shows.
pub(crate) fn note_if_replaced<D: Disk>(segments: &LogSegments<D>, position: u32, found: &BatchHeader) {
    let file = &*segments.active.file;
    // For older batches, the digests tell more closely which ones were replaced.
    let mut last = segments.active.tail.batches.iter().rev().take(BATCHES_MIN);
    if let Some(written) = last.find(|batch| batch.base_offset == found.base_offset)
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

    fn load<D: Disk>(
        log: &PartitionLog<D>,
        offset: Offset,
        max_bytes: u32,
        bound: Offset,
    ) -> Option<(Slice<D>, bytes::Bytes)> {
        let slice = log.find_in_tail(offset, max_bytes, bound, true)?;
        let is_intact =
            log.digest_check(&slice)?.passes() && log.scrub_slice(&slice).run(&mut |_| true).ok()?.is_none();
        slice.read().ok().filter(|_| is_intact).map(|bytes| (slice, bytes))
    }

    proptest::proptest! {
        #[test]
        fn it_agrees_with_an_ordinary_read(steps in proptest::collection::vec((1..4_usize, 0..30_i64), 1..30), max_bytes in 1..900_u32, at_least_one: bool) {
            let mut log = fresh(&disk(1), small());
            for (records, cut) in steps {
                let last = append(&mut log, &batch(cut, records, 3)).unwrap();
                assert!(load(&log, last.base_offset, 1000, last.log_end_offset).is_some());
                let end = last.log_end_offset.get();
                if cut < 6 {
                    log.truncate(Offset((end - cut).max(0)), crate::TruncateOptions::default(), NOW).unwrap();
                } else if cut > 20 {
                    log.trim_tail();
                }
                for (offset, bound) in (0..end).flat_map(|at| (at..=end).map(move |bound| (Offset(at), Offset(bound)))) {
                    let Some(found) = log.find_in_tail(offset, max_bytes, bound, at_least_one) else { continue };
                    let expected = log.read(offset, max_bytes, bound, at_least_one).unwrap();
                    let place = |slice: &Slice<_>| (slice.position, slice.len, slice.start_offset, slice.next_offset);
                    assert_eq!(place(&found), place(&expected));
                    assert_eq!(load(&log, offset, max_bytes, bound).unwrap().1, expected.read().unwrap());
                }
            }
        }
    }

    #[test]
    fn a_busy_log_remembers_many_batches_and_an_idle_one_few() {
        let mut log = fresh(
            &disk(1),
            crate::Config { segment_bytes: 1 << 20, segment_index_bytes: 1 << 20, ..small() },
        );
        fill(&mut log, 1100);
        let mut counts = Vec::new();
        for _ in 0..3 {
            let end = log.log_end_offset();
            counts.extend(
                (0..end.get())
                    .find_map(|at| log.find_in_tail(Offset(at), u32::MAX, end, false))
                    .map(|slice| slice.headers().count()),
            );
            log.trim_tail();
        }
        assert_eq!(counts, [1024, 1024, 8]);
        assert!(log.segments.active.tail.batches.capacity() < 32);
    }

    #[test]
    fn an_intact_batch_in_the_place_of_a_recent_one_is_damage() {
        let (own, other, segment) = (disk(1), disk(2), path(0, "log"));
        let (mut log, mut twin) = (fresh(&own, small()), fresh(&other, small()));
        fill(&mut log, 2);
        fill(&mut twin, 1);
        append(&mut twin, &batch(5, 2, 20)).unwrap();
        overwrite(&own, &segment, &file(&other, &segment));
        assert!(load(&log, Offset(0), 1000, Offset(4)).is_none());
        assert!(log.read(Offset(2), 1000, Offset(4), true).is_err());
        assert_eq!(log.corrupt_ranges(), [OffsetRange { start: Offset(0), end: Offset(4) }]);
    }

    #[test]
    fn no_changed_bit_and_no_other_logs_batch_passes() {
        let (own, other, segment) = (disk(1), disk(2), path(0, "log"));
        let mut log = fresh(&own, small());
        fill(&mut log, 2);
        let intact = file(&own, &segment);
        for bit in 0..intact.len() * 8 {
            let mut damaged = intact.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            overwrite(&own, &segment, &damaged);
            assert!(load(&log, Offset(0), 1000, Offset(4)).is_none(), "bit {bit}");
        }
        append(&mut fresh(&other, small()), &batch(5, 2, 20)).unwrap();
        for (bytes, is_own) in [(file(&other, &segment), false), (intact, true)] {
            overwrite(&own, &segment, &bytes);
            assert_eq!(load(&log, Offset(0), 1000, Offset(2)).is_some(), is_own);
            assert_eq!(log.has_appended(Offset(0), &bytes), is_own);
        }
    }
}
