//! The batches that a mirror makes itself, and a walk through the records of others.

use std::{iter::Peekable, ops::Range, vec};

use semel_model::{CoordinatorEpoch, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};
use semel_record::{
    Attributes, Batch, BatchError, BatchHeader, Codec, DecodeLimits, EndTransactionMarker, LOG_OVERHEAD,
    Outcome, Record, Records, control::end_txn_marker,
};

use crate::OpenTransaction;

const FILLER_OFFSETS_MAX: i64 = 1 << 30;
const CRC_START: usize = 21;

/// Batches without records for offsets that the source has no batch for. To recovery, a gap in a log is damage.
pub(crate) fn fillers(Range { start, end }: Range<Offset>) -> impl Iterator<Item = Batch> {
    (start.0..end.0).step_by(FILLER_OFFSETS_MAX as usize).map(move |base| {
        let header = BatchHeader {
            base_offset: Offset(base),
            length: (BatchHeader::SIZE - LOG_OVERHEAD) as i32,
            leader_epoch: LeaderEpoch::NONE,
            crc: 0,
            attributes: Attributes::new(Codec::None),
            last_offset_delta: ((end.0 - base).min(FILLER_OFFSETS_MAX) - 1) as i32,
            base_timestamp: Timestamp::NONE,
            max_timestamp: Timestamp::NONE,
            producer_id: ProducerId::NONE,
            producer_epoch: ProducerEpoch::NONE,
            base_sequence: Sequence::NONE,
            record_count: 0,
        };
        sealed(header, &[])
    })
}

pub(crate) fn abort_marker(open: &OpenTransaction, offset: Offset, time: Timestamp) -> Batch {
    let marker = EndTransactionMarker { outcome: Outcome::Abort, coordinator_epoch: CoordinatorEpoch(0) };
    end_txn_marker(marker, open.producer_id, open.producer_epoch, time).stamped(offset, LeaderEpoch::NONE)
}

/// The same records, still compressed, as a producer would send them outside a transaction.
pub(crate) fn plain(batch: &Batch) -> Result<Batch, BatchError> {
    let attributes = Attributes::new(batch.header.attributes.codec()?);
    let header = BatchHeader { attributes, ..batch.header.stamped(Offset::ZERO, LeaderEpoch::NONE) };
    Ok(sealed(header, &batch.bytes[BatchHeader::SIZE..]))
}

fn sealed(mut header: BatchHeader, records: &[u8]) -> Batch {
    header.crc = crc32c::crc32c_append(crc32c::crc32c(&header.to_bytes()[CRC_START..]), records);
    Batch { header, bytes: [&header.to_bytes()[..], records].concat().into() }
}

/// Walks records in order, and decompresses only the batches that it is asked to enter.
pub(crate) struct Walk<'a> {
    from: Offset,
    batches: Peekable<vec::IntoIter<&'a Batch>>,
    /// The base offset of the batch that was entered, its next record, and the rest.
    entered: Option<(Offset, Record, Records)>,
}

impl<'a> Walk<'a> {
    pub(crate) fn new(batches: Vec<&'a Batch>, from: Offset) -> Self {
        Self { from, batches: batches.into_iter().peekable(), entered: None }
    }

    /// The next batch, unless it is inside one.
    pub(crate) fn batch(&mut self) -> Option<&'a Batch> {
        self.batches.peek().copied().filter(|_| self.entered.is_none())
    }

    /// The offset of the next record or batch; the highest offset at the end.
    pub(crate) fn position(&mut self) -> Offset {
        match &self.entered {
            Some((base, record, _)) => base.plus(record.offset_delta.into()),
            None => self.batch().map_or(Offset(i64::MAX), |batch| batch.header.base_offset),
        }
    }

    pub(crate) fn skip_batch(&mut self) {
        self.batches.next();
    }

    /// False if it is inside a batch already, or at the end.
    pub(crate) fn enter(&mut self) -> Result<bool, BatchError> {
        let Some(batch) = self.batch() else { return Ok(false) };
        self.skip_batch();
        self.advance(batch.header.base_offset, batch.records(&DecodeLimits::default())?).map(|()| true)
    }

    /// The next record of the batch that was entered, if it has this offset.
    pub(crate) fn take(&mut self, offset: Offset) -> Result<Option<Record>, BatchError> {
        let is_there = self.position() == offset;
        let Some((base, record, rest)) = self.entered.take_if(|_| is_there) else { return Ok(None) };
        self.advance(base, rest)?;
        Ok(Some(Record { offset_delta: 0, ..record }))
    }

    fn advance(&mut self, base: Offset, mut records: Records) -> Result<(), BatchError> {
        let is_early = |record: &Record| base.plus(record.offset_delta.into()) < self.from;
        let next = records.find(|record| !record.as_ref().is_ok_and(is_early)).transpose()?;
        self.entered = next.map(|record| (base, record, records));
        Ok(())
    }
}
