//! Counting the records that a read_committed consumer has yet to get, from the headers of their batches.

use std::collections::BTreeMap;

use semel_model::{Offset, ProducerId, Timestamp};
use semel_record::BatchHeader;
use semel_store::read::FetchError;

use super::{
    Aborted, Holes, Isolation, Partition, ReadSpec, ReplicaFaults, Slice, TieredScanner, storage_failure,
};
use crate::failure::Failure;

/// The bytes of log that are located under the partition's lock at a time.
const SLICE_BYTES: u32 = 4 << 20;

/// The records between two offsets, without markers and aborted records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadableRecords {
    /// Their number.
    pub records: i64,
    /// Whether the count ended early, and the rest was taken to be like what came before.
    pub is_estimate: bool,
    /// The greatest time in the first one's batch.
    pub first_timestamp: Option<Timestamp>,
    /// The first one's offset, or a lower one if its batch is compacted.
    pub first_offset: Option<Offset>,
}

/// Counts the records of a partition that a consumer would get.
pub struct RecordCounter<'a>(pub &'a Partition);

impl RecordCounter<'_> {
    /// Counts from `from` to `end` (exclusive, at most what `isolation` may see), and reads at most `batches_max` headers. Blocks.
    pub fn count(
        &self,
        from: Offset,
        end: Offset,
        batches_max: usize,
        isolation: Isolation,
    ) -> Result<ReadableRecords, Failure> {
        let scan = TieredScanner(self.0).scanned(from, isolation);
        let found = ReadableRecords {
            first_timestamp: scan.found.filter(|_| scan.next < end),
            ..ReadableRecords::default()
        };
        let mut count = Count { from: scan.next, next: scan.next, batches_left: batches_max, found };
        while count.next < end && count.batches_left > 0 {
            let spec = ReadSpec::new(count.next, SLICE_BYTES, isolation);
            let (read, _) = {
                let mut state = self.0.lock_untimed();
                match state.store.find(&spec, false) {
                    Err(FetchError::Tiered(_)) => {
                        // An exact count would download the whole lag.
                        let local_start = state.store.log.log_start_offset().min(end);
                        count.found.records += local_start.since(count.next);
                        count.found.first_offset.get_or_insert(count.next);
                        (count.found.is_estimate, count.next) = (true, local_start);
                        continue;
                    }
                    read => read.map_err(|error| ReplicaFaults(self.0).fetch_failed(&state.store, &error))?,
                }
            };
            // Compaction has removed the rest.
            let Some(slice) = read.slice else { return Ok(count.found) };
            self.add_slice(&mut count, &slice, &read.aborted, end)?;
        }
        Ok(count.finish(end))
    }

    /// Counts the records of one slice from an offset on.
    pub(super) fn count_slice(
        &self,
        slice: &Slice,
        aborted: &[Aborted],
        from: Offset,
    ) -> Result<ReadableRecords, Failure> {
        let mut count =
            Count { from, next: from, batches_left: usize::MAX, found: ReadableRecords::default() };
        self.add_slice(&mut count, slice, aborted, slice.next_offset).map(|()| count.found)
    }

    fn add_slice(
        &self,
        count: &mut Count,
        slice: &Slice,
        aborted: &[Aborted],
        end: Offset,
    ) -> Result<(), Failure> {
        let (aborted, mut headers) = (AbortedRanges::new(aborted), slice.headers());
        while count.next < end && count.batches_left > 0 {
            let Some(header) = headers.next() else {
                count.next = count.next.max(slice.next_offset);
                break;
            };
            let mut batch = header.map_err(|error| storage_failure(&error))?;
            if !Holes(self.0).has_records_from(slice, &batch, count.from)? {
                batch.1.record_count = 0;
            }
            count.add(&batch.1, end, &aborted);
        }
        Ok(())
    }
}

/// The first offset of each aborted transaction, by its producer and its last offset.
struct AbortedRanges(BTreeMap<(ProducerId, Offset), Offset>);

impl AbortedRanges {
    fn new(aborted: &[Aborted]) -> Self {
        Self(aborted.iter().map(|one| ((one.producer_id, one.last_offset), one.first_offset)).collect())
    }

    fn contains(&self, header: &BatchHeader) -> bool {
        let next = self.0.range((header.producer_id, header.base_offset)..).next();
        header.attributes.is_transactional()
            && next.is_some_and(|((id, _), first)| *id == header.producer_id && *first <= header.base_offset)
    }
}

struct Count {
    from: Offset,
    /// The first offset that is not counted yet.
    next: Offset,
    batches_left: usize,
    found: ReadableRecords,
}

impl Count {
    fn add(&mut self, header: &BatchHeader, end: Offset, aborted: &AbortedRanges) {
        let offsets = header.next_offset().min(end).get() - header.base_offset.max(self.from).get();
        // A compacted batch has fewer records than offsets.
        let records = offsets.min(header.record_count.into());
        if records > 0 && !header.attributes.is_control() && !aborted.contains(header) {
            self.found.records += records;
            self.found.first_timestamp.get_or_insert(header.max_timestamp);
            self.found.first_offset.get_or_insert(header.base_offset.max(self.from));
        }
        self.next = self.next.max(header.next_offset());
        self.batches_left -= 1;
    }

    fn finish(self, end: Offset) -> ReadableRecords {
        let (counted, rest) = (self.next.get() - self.from.get(), end.get() - self.next.get());
        if rest <= 0 {
            return self.found;
        }
        // Without a readable record to go by, the rest may all be readable: a lag of 0 would say that nothing waits.
        let estimated = match self.found.records {
            0 => rest,
            records => {
                i64::try_from(i128::from(rest) * i128::from(records) / i128::from(counted)).unwrap_or(rest)
            }
        };
        ReadableRecords { records: self.found.records + estimated, is_estimate: true, ..self.found }
    }
}

#[cfg(test)]
mod tests {
    use semel_model::{LeaderEpoch, ProducerEpoch, Sequence};
    use semel_record::BatchBuilder;

    use super::*;

    fn header(base: i64, producer: i64, records: usize) -> BatchHeader {
        let builder = BatchBuilder::new().stamp(Offset(base), LeaderEpoch(0));
        let mut builder =
            builder.producer(ProducerId(producer), ProducerEpoch(0), Sequence(0)).transactional();
        for _ in 0..records {
            builder.push(Timestamp(base), None, None, &[]);
        }
        builder.build().unwrap().header
    }

    #[test]
    fn aborted_records_do_not_count_and_the_rest_is_estimated() {
        let aborted = AbortedRanges([((ProducerId(7), Offset(9)), Offset(4))].into());
        let log = [header(0, 7, 3), header(4, 7, 2), header(6, 8, 3), header(10, 7, 2)];
        for (from, end, batches, expected) in [
            (0, 12, 4, (8, false, Some(0))),
            (2, 12, 4, (6, false, Some(0))),
            (4, 6, 4, (0, false, None)),
            (4, 12, 4, (5, false, Some(6))),
            (0, 1200, 2, (600, true, Some(0))),
            (4, 100, 1, (94, true, None)),
        ] {
            let (from, end) = (Offset(from), Offset(end));
            let mut count =
                Count { from, next: from, batches_left: batches, found: ReadableRecords::default() };
            for header in log.iter().filter(|header| header.next_offset() > from).take(batches) {
                count.add(header, end, &aborted);
            }
            let found = count.finish(end);
            assert_eq!(
                (found.records, found.is_estimate, found.first_timestamp.map(Timestamp::get)),
                expected
            );
        }
    }
}
