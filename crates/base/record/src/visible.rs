//! Which records of fetched batches a reader sees: control records never, aborted ones not under read_committed.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use semel_model::{Offset, OffsetRange, ProducerId};

use crate::{
    Batch, BatchError, Batches, ControlRecord, DecodeLimits, Outcome, Record, RecordView, Records,
    memory::HEADER_BYTES,
};

/// A record with its offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Visible {
    /// In its partition.
    pub offset: Offset,
    /// Its key, value, headers and time.
    pub record: Record,
}

/// The record that comes next, before it takes any memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Upcoming {
    /// In its partition.
    pub offset: Offset,
    /// About what it takes when it is owned, which for a tiny one is much more than in its batch.
    pub bytes: usize,
}

/// Decodes whole batches, one at a time: what is held is the one batch that the walk stands in, decompressed. Ends
/// after an error, but for [`BatchError::DecompressedTooLarge`]: see [`raise`](Self::raise).
#[derive(Debug)]
pub struct VisibleRecords {
    batches: Batches,
    /// Its start is the [`position`](Self::position).
    range: OffsetRange,
    limits: DecodeLimits,
    checks_crc: bool,
    /// Aborted transactions whose first record is still to come, in order.
    starting: VecDeque<(Offset, ProducerId)>,
    /// Producers of whose aborted transaction we are inside: from its first record to its marker.
    inside: BTreeSet<ProducerId>,
    /// The batch that the walk stands in, and its records once it is decompressed.
    within: Option<(Batch, Option<Records>)>,
    failed: bool,
}

impl VisibleRecords {
    /// `batches` are whole ones. Records outside of `range` are left out: a batch is fetched whole even when the
    /// reader starts in its middle.
    ///
    /// `aborted`: the first offsets and producers of the transactions to leave out; empty under read_uncommitted.
    pub fn new(
        batches: Bytes,
        aborted: impl IntoIterator<Item = (Offset, ProducerId)>,
        range: OffsetRange,
        limits: DecodeLimits,
    ) -> Self {
        let mut starting = Vec::from_iter(aborted);
        starting.sort();
        Self {
            batches: Batches::new(batches),
            range,
            limits,
            checks_crc: false,
            starting: starting.into(),
            inside: BTreeSet::new(),
            within: None,
            failed: false,
        }
    }

    /// Also of what is not to be seen: a marker that is taken for another hides what follows.
    #[must_use]
    pub fn checking_crc(self) -> Self {
        Self { checks_crc: true, ..self }
    }

    /// Allows larger batches from here on; after [`BatchError::DecompressedTooLarge`] the walk goes on with the batch
    /// that was too large.
    pub fn raise(&mut self, limits: DecodeLimits) {
        self.limits = limits;
        self.failed &= !matches!(self.within, Some((_, None)));
    }

    /// No record below this offset is still to come. After an error, it is the first that cannot be read.
    #[must_use]
    pub const fn position(&self) -> Offset {
        self.range.start
    }

    /// The memory that the walk holds beside its batches.
    #[must_use]
    pub fn decompressed_bytes(&self) -> usize {
        let records = self.within.as_ref().and_then(|(_, records)| records.as_ref());
        records.map_or(0, |records| records.payload().decompressed_bytes())
    }

    /// Frees that memory. The batch is decompressed again for the next record.
    pub fn close(&mut self) {
        if self.decompressed_bytes() > 0
            && let Some((_, records)) = &mut self.within
        {
            *records = None;
        }
    }

    /// What [`next`](Iterator::next) would return.
    pub fn peek(&mut self) -> Result<Option<Upcoming>, BatchError> {
        if self.failed {
            return Ok(None);
        }
        self.seek().inspect_err(|_| self.failed = true)
    }

    /// Goes to the next record that is seen.
    fn seek(&mut self) -> Result<Option<Upcoming>, BatchError> {
        loop {
            if self.within.is_none() {
                self.within = self.next_batch()?.map(|batch| (batch, None));
            }
            let Some((batch, records)) = &mut self.within else { return Ok(None) };
            let records = match records {
                Some(records) => records,
                none => none.insert(batch.records(&self.limits)?),
            };
            records.skip_below(self.range.start.get().saturating_sub(batch.header.base_offset.get()));
            if let Some(view) = records.peek_view().transpose()? {
                let offset = batch.header.base_offset.plus(view.offset_delta.into());
                if self.range.contains(offset) {
                    self.range.start = offset;
                    records.check_cost(&view)?;
                    return Ok(Some(Upcoming { offset, bytes: owned_bytes(&view) }));
                }
            }
            self.within = None;
        }
    }

    /// The next batch with records to be seen; control batches only change whose records those are.
    fn next_batch(&mut self) -> Result<Option<Batch>, BatchError> {
        while let Some(batch) = self.batches.next().transpose()? {
            if self.checks_crc {
                batch.verify_crc()?;
            }
            let header = batch.header;
            while let Some((_, producer)) =
                self.starting.pop_front_if(|(first, _)| *first <= header.last_offset())
            {
                self.inside.insert(producer);
            }
            if header.attributes.is_control() {
                if let Some(ControlRecord::EndTransaction(marker)) = ControlRecord::of(&batch, &self.limits)?
                    && marker.outcome == Outcome::Abort
                {
                    self.inside.remove(&header.producer_id);
                }
            } else if !(header.attributes.is_transactional() && self.inside.contains(&header.producer_id))
                && header.last_offset() >= self.range.start
                && header.base_offset < self.range.end
            {
                self.range.start = self.range.start.max(header.base_offset);
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }

    /// The record that [`peek`](Self::peek) has just returned, without another look at it.
    pub fn take_peeked(&mut self) -> Option<Visible> {
        let (batch, records) = self.within.as_mut()?;
        let record = records.as_mut()?.next()?.ok()?;
        let offset = batch.header.base_offset.plus(record.offset_delta.into());
        self.range.start = offset.next();
        Some(Visible { offset, record })
    }
}

impl Iterator for VisibleRecords {
    type Item = Result<Visible, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        match self.peek() {
            Ok(upcoming) => upcoming.and_then(|_| self.take_peeked()).map(Ok),
            Err(error) => Some(Err(error)),
        }
    }
}

fn owned_bytes(view: &RecordView<'_>) -> usize {
    size_of::<Visible>() + view.raw.len() + view.headers().len() * HEADER_BYTES
}

#[cfg(test)]
mod tests {
    use semel_model::{LeaderEpoch, ProducerEpoch, Sequence, Timestamp};

    use super::*;
    use crate::{BatchBuilder, Codec, Compression, RecordHeader};

    const ALL: OffsetRange = OffsetRange { start: Offset(0), end: Offset(i64::MAX) };

    fn batch(base: i64, producer: Option<i64>, codec: Codec, values: &[&[u8]]) -> Bytes {
        let mut builder =
            BatchBuilder::new().compression(Compression::of(codec)).stamp(Offset(base), LeaderEpoch(0));
        if let Some(id) = producer {
            builder = builder.producer(ProducerId(id), ProducerEpoch(0), Sequence(0)).transactional();
        }
        for value in values {
            builder.push(Timestamp(1), None, Some(value), &[]);
        }
        builder.build().unwrap().bytes
    }

    fn offsets(records: VisibleRecords) -> Vec<i64> {
        records.map(|visible| visible.unwrap().offset.get()).collect()
    }

    #[test]
    fn aborted_transactions_and_what_is_out_of_range_are_left_out() {
        let batches = [
            batch(0, None, Codec::None, &[b"a", b"b"]),
            batch(2, Some(7), Codec::Lz4, &[b"c"]),
            batch(3, Some(8), Codec::Gzip, &[b"d", b"e"]),
        ]
        .concat();
        let aborted = [(Offset(2), ProducerId(7))];
        let seen = |range, aborted: &[(Offset, ProducerId)]| {
            offsets(VisibleRecords::new(
                batches.clone().into(),
                aborted.iter().copied(),
                range,
                DecodeLimits::default(),
            ))
        };
        assert_eq!(seen(ALL, &[]), [0, 1, 2, 3, 4]);
        assert_eq!(seen(ALL, &aborted), [0, 1, 3, 4]);
        assert_eq!(seen(OffsetRange { start: Offset(1), end: Offset(4) }, &aborted), [1, 3]);
    }

    #[test]
    fn a_batch_that_is_too_large_is_decoded_once_the_limit_is_raised() {
        let large = vec![0; 10_000];
        let batches =
            [batch(0, None, Codec::None, &[b"a"]), batch(1, None, Codec::Zstd, &[&large, b"z"])].concat();
        let small = DecodeLimits { decompressed_bytes_max: 1000 };
        let mut records = VisibleRecords::new(batches.into(), [], ALL, small);
        assert_eq!(records.next().unwrap().unwrap().offset, Offset(0));
        assert!(matches!(records.next(), Some(Err(BatchError::DecompressedTooLarge { max: 1000 }))));
        assert!(records.next().is_none());
        records.raise(DecodeLimits::default());
        assert_eq!(offsets(records), [1, 2]);
    }

    #[test]
    fn an_error_ends_the_walk_for_good() {
        let mut bytes = batch(0, None, Codec::Zstd, &[b"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"]).to_vec();
        let end = bytes.len();
        bytes[end - 12..].fill(0xff);
        let mut records = VisibleRecords::new(bytes.into(), [], ALL, DecodeLimits::default());
        assert!(records.next().unwrap().is_err());
        records.raise(DecodeLimits::default());
        // The batch is still at hand, and still bad: no panic, no endless loop.
        assert!(records.next().is_none_or(|again| again.is_err()));
    }

    #[test]
    fn a_walk_that_is_closed_goes_on_where_it_was() {
        let large = vec![7; 3 << 20];
        let batches = batch(5, None, Codec::Lz4, &[&large, b"b", &large, b"d"]);
        let mut records = VisibleRecords::new(batches, [], ALL, DecodeLimits::default());
        let mut values = Vec::new();
        while let Some(Visible { offset, record }) = records.next().transpose().unwrap() {
            assert!(records.decompressed_bytes() > 6 << 20);
            records.close();
            assert_eq!((records.decompressed_bytes(), records.position()), (0, offset.next()));
            values.push(record.value.unwrap());
        }
        assert!(values == [&large[..], b"b", &large, b"d"]);
    }

    #[test]
    fn a_record_that_nobody_can_afford_is_reported_by_its_offset_and_can_be_passed() {
        let mut builder =
            BatchBuilder::new().compression(Compression::of(Codec::Zstd)).stamp(Offset(10), LeaderEpoch(0));
        let headers = vec![RecordHeader { key: Bytes::new(), value: None }; 2_200_000];
        for headers in [&[][..], &headers, &[]] {
            builder.push(Timestamp(1), None, None, headers);
        }
        let batches = builder.build().unwrap().bytes;
        let mut records = VisibleRecords::new(batches.clone(), [], ALL, DecodeLimits::default());
        assert_eq!(records.next().unwrap().unwrap().offset, Offset(10));
        assert!(matches!(records.next(), Some(Err(BatchError::RecordTooCostly { offset: Offset(11), .. }))));
        assert!(records.next().is_none());
        let behind = OffsetRange { start: Offset(12), ..ALL };
        assert_eq!(offsets(VisibleRecords::new(batches, [], behind, DecodeLimits::default())), [12]);
    }
}
