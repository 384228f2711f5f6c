//! From batches as they lie in the log to the records that a consumer sees.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use bytes::Bytes;
use semel_model::{Offset, ProducerId, Timestamp};
use semel_record::{Batch, BatchError, Batches, ControlRecord, DecodeLimits, Outcome, RecordHeader, Records};

use super::exchange::{Aborted, Fetched, TopicPartition};

/// A record as a consumer gets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Where it lies.
    pub partition: TopicPartition,
    /// And where there.
    pub offset: Offset,
    /// The producer's time, or the broker's if the topic stamps records.
    pub timestamp: Timestamp,
    /// `None` is null, which is not empty.
    pub key: Option<Bytes>,
    /// `None` is null: a tombstone on a compacted topic.
    pub value: Option<Bytes>,
    /// In order; a key may occur more than once.
    pub headers: Vec<RecordHeader>,
}

impl Record {
    /// The value of the last header of this name, which is the one that counts where a header was overwritten.
    ///
    /// ```
    /// fn source(record: &semel_client_core::consumer::Record) -> Option<&str> {
    ///     std::str::from_utf8(record.header("source")?).ok()
    /// }
    /// ```
    #[must_use]
    pub fn header(&self, key: &str) -> Option<&[u8]> {
        let found = self.headers.iter().rev().find(|header| header.key == key.as_bytes());
        found.and_then(|header| header.value.as_deref())
    }
}

/// One answer to a fetch, decoded batch by batch while it is read.
#[derive(Debug)]
pub(super) struct Chunk {
    batches: Batches,
    /// What was asked for; a batch comes whole also if the reader starts in its middle.
    from: Offset,
    /// Where the next chunk begins.
    pub(super) next_offset: Offset,
    /// On the wire.
    pub(super) bytes: usize,
    /// Aborted transactions whose first record is still to come, in order.
    starting: VecDeque<Aborted>,
    /// Producers of whose aborted transaction we are inside: from its first record to its marker.
    inside: BTreeSet<ProducerId>,
    /// The batch we are in, and its base offset.
    within: Option<(Offset, Records)>,
    /// Looked at already, so that it is known whether more comes.
    peeked: Option<(Offset, semel_record::Record)>,
    /// Nothing behind this can be had: the batches there are whole, but what lies before them would be skipped.
    broken: Option<Arc<BatchError>>,
}

impl Chunk {
    pub(super) fn new(from: Offset, fetched: Fetched) -> Self {
        let mut starting = fetched.aborted;
        starting.sort_by_key(|transaction| transaction.first_offset);
        Self {
            bytes: fetched.batches.len(),
            batches: Batches::new(fetched.batches),
            from,
            next_offset: fetched.next_offset,
            starting: starting.into(),
            inside: BTreeSet::new(),
            within: None,
            peeked: None,
            broken: None,
        }
    }

    /// The next record's offset; `None`: the rest, if any, is not to be seen.
    ///
    /// Errors: [`BatchError`], from then on for ever: the chunk is of no use any more, and the partition is read again from
    /// where it was.
    pub(super) fn peek(&mut self) -> Result<Option<Offset>, Arc<BatchError>> {
        if let Some(error) = &self.broken {
            return Err(error.clone());
        }
        if self.peeked.is_none() {
            self.peeked = self.step().map_err(|error| self.broken.insert(Arc::new(error)).clone())?;
        }
        Ok(self.peeked.as_ref().map(|(offset, _)| *offset))
    }

    /// Takes what [`peek`](Self::peek) saw.
    pub(super) fn take(&mut self, partition: &TopicPartition) -> Option<Record> {
        let (offset, record) = self.peeked.take()?;
        let semel_record::Record { timestamp, key, value, headers, .. } = record;
        Some(Record { partition: partition.clone(), offset, timestamp, key, value, headers })
    }

    fn step(&mut self) -> Result<Option<(Offset, semel_record::Record)>, BatchError> {
        loop {
            if let Some((base_offset, records)) = &mut self.within {
                for record in records {
                    let record = record?;
                    let offset = base_offset.plus(i64::from(record.offset_delta));
                    if offset >= self.from {
                        return Ok(Some((offset, record)));
                    }
                }
                self.within = None;
            }
            let Some(batch) = self.batches.next().transpose()? else { return Ok(None) };
            // Also of what is not to be seen: a marker that is taken for another hides what follows.
            batch.verify_crc()?;
            if self.is_seen(&batch)? {
                let records = batch.records(&DecodeLimits::default())?;
                self.within = Some((batch.header.base_offset, records));
            }
        }
    }

    /// Control batches only change whose records are seen.
    fn is_seen(&mut self, batch: &Batch) -> Result<bool, BatchError> {
        let header = batch.header;
        while let Some(transaction) =
            self.starting.pop_front_if(|transaction| transaction.first_offset <= header.last_offset())
        {
            self.inside.insert(transaction.producer_id);
        }
        if header.attributes.is_control() {
            if let Some(ControlRecord::EndTransaction(marker)) =
                ControlRecord::of(batch, &DecodeLimits::default())?
                && marker.outcome == Outcome::Abort
            {
                self.inside.remove(&header.producer_id);
            }
            return Ok(false);
        }
        Ok(!(header.attributes.is_transactional() && self.inside.contains(&header.producer_id)))
    }
}
