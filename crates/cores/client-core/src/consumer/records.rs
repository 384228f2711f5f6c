//! From batches as they lie in the log to the records that a consumer sees.

use std::sync::Arc;

use bytes::Bytes;
use semel_model::{Offset, OffsetRange, Timestamp};
use semel_record::{
    BatchError, BatchHeader, Codec, DecodeLimits, RecordHeader, Upcoming, Visible, VisibleRecords,
};

use super::exchange::{Fetched, TopicPartition};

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
    records: VisibleRecords,
    /// Where the next chunk begins.
    pub(super) next_offset: Offset,
    /// On the wire.
    pub(super) bytes: usize,
    /// Whether its first batch is.
    pub(super) is_compressed: bool,
    /// Nothing behind this can be had: the batches there are whole, but what lies before them would be skipped.
    broken: Option<Arc<BatchError>>,
}

impl Chunk {
    /// A batch comes whole also if the reader starts in its middle, at `from`.
    pub(super) fn new(from: Offset, Fetched { batches, aborted, next_offset, .. }: Fetched) -> Self {
        let codec = BatchHeader::parse(&batches).and_then(|header| header.attributes.codec());
        let aborted = aborted.into_iter().map(|one| (one.first_offset, one.producer_id));
        let range = OffsetRange { start: from, end: Offset(i64::MAX) };
        Self {
            bytes: batches.len(),
            is_compressed: codec.is_ok_and(|codec| codec != Codec::None),
            records: VisibleRecords::new(batches, aborted, range, DecodeLimits::default()).checking_crc(),
            next_offset,
            broken: None,
        }
    }

    /// The next record; `None`: the rest, if any, is not to be seen.
    ///
    /// Errors: [`BatchError`], from then on for ever: the chunk is of no use any more, and the partition is read again from
    /// where it was.
    pub(super) fn peek(&mut self) -> Result<Option<Upcoming>, Arc<BatchError>> {
        if let Some(error) = &self.broken {
            return Err(error.clone());
        }
        self.records.peek().map_err(|error| self.broken.insert(Arc::new(error)).clone())
    }

    /// Takes what [`peek`](Self::peek) saw.
    pub(super) fn take(&mut self, partition: &TopicPartition) -> Option<Record> {
        let Visible { offset, record } = self.records.take_peeked()?;
        let semel_record::Record { timestamp, key, value, headers, .. } = record;
        Some(Record { partition: partition.clone(), offset, timestamp, key, value, headers })
    }

    /// Frees the decompressed batch that it stands in.
    pub(super) fn close(&mut self) {
        self.records.close();
    }
}
