//! Records on their way: gathered, packed, split.

use std::time::Duration;

use semel_model::{Sequence, Timestamp};
use semel_record::{Batch, BatchBuilder, BatchError, BatchHeader, Compression, DecodeLimits, RecordHeader};

use super::keyed::Keyed;

/// A record to append, borrowed: its bytes are copied into the batch at once.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    /// When it happened.
    pub timestamp: Timestamp,
    /// `None` is null, which is not empty.
    pub key: Option<&'a [u8]>,
    /// `None` is null: a tombstone on a compacted topic.
    pub value: Option<&'a [u8]>,
    /// In order; keys may repeat.
    pub headers: &'a [RecordHeader],
}

impl Record<'_> {
    /// Its bytes in a batch before compression, at the most.
    #[must_use]
    pub fn size(&self) -> usize {
        let part = |part: Option<&[u8]>| part.map_or(0, <[u8]>::len);
        // Each length takes up to 5 bytes.
        let header = |one: &RecordHeader| one.key.len() + part(one.value.as_deref()) + 10;
        let headers: usize = self.headers.iter().map(header).sum();
        part(self.key) + part(self.value) + headers + 32
    }
}

/// A closed batch whose records are to be compressed and summed up. That takes time, so it is the shell's to run, where
/// nobody waits for it; the result goes to [`Producer::packed`](super::Producer::packed).
#[derive(Debug)]
#[must_use = "the batch is sent once it is packed"]
pub struct Pack {
    pub(super) lane: u32,
    pub(super) ticket: u64,
    pub(super) builder: BatchBuilder,
}

/// What [`Pack::run`] made.
#[derive(Debug)]
pub struct Packed {
    pub(super) lane: u32,
    pub(super) ticket: u64,
    pub(super) result: Result<Batch, BatchError>,
}

impl Pack {
    /// Compresses the records and computes their checksum.
    #[must_use]
    pub fn run(self) -> Packed {
        Packed { lane: self.lane, ticket: self.ticket, result: self.builder.build() }
    }
}

/// The batch that a lane's records go into now.
#[derive(Debug)]
pub(super) struct Open<T> {
    pub(super) ticket: u64,
    pub(super) token: T,
    pub(super) builder: BatchBuilder,
    pub(super) size: usize,
    pub(super) opened_at: Duration,
    pub(super) keyed: Keyed,
    /// Whether a record has the header of an idempotency key as plain data.
    pub(super) has_copied_key: bool,
}

/// A closed batch.
#[derive(Debug)]
pub(super) struct Pending<T> {
    /// Orders batches over all lanes, for flush. Parts of a split batch share it.
    pub(super) ticket: u64,
    pub(super) token: T,
    /// The number of its first record in the batch that the caller knows.
    pub(super) first: u32,
    pub(super) count: u32,
    /// `None`: it is being packed.
    pub(super) batch: Option<Batch>,
    /// Of the buffer.
    pub(super) size: usize,
    pub(super) opened_at: Duration,
    /// Its place among the producer's records, once it was sent.
    pub(super) sequence: Option<Sequence>,
    pub(super) attempts: u32,
    /// Whether an attempt ended without saying if the batch is in the log.
    pub(super) doubt: bool,
    /// Those of its records that require idempotency keys, numbered like `first`.
    pub(super) keyed: Keyed,
}

impl<T: Clone> Pending<T> {
    /// Batches of the same records, numbered as before; a new one begins at each of `cuts`, which ascend within `1..count`. Errors
    /// if its records can't be read, which means that they were damaged in memory.
    pub(super) fn split(self, cuts: &[u32], compression: Compression) -> Result<Vec<Self>, Box<Self>> {
        let parts = self.batch.as_ref().and_then(|batch| rebuild(batch, cuts, compression).ok());
        let Some(parts) = parts else { return Err(Box::new(self)) };
        let share = self.size / parts.len();
        let (rest, starts) = (self.size - share * parts.len(), [0].into_iter().chain(cuts.iter().copied()));
        let part = |(start, batch): (u32, Batch)| {
            let (first, count) = (self.first + start, batch.header.record_count.unsigned_abs());
            Self {
                ticket: self.ticket,
                token: self.token.clone(),
                first,
                count,
                batch: Some(batch),
                size: if start == 0 { share + rest } else { share },
                opened_at: self.opened_at,
                sequence: self.sequence.map(|sequence| sequence.plus(start.cast_signed())),
                attempts: 0,
                doubt: self.doubt,
                keyed: self.keyed.within(first, count),
            }
        };
        Ok(starts.zip(parts).map(part).collect())
    }
}

fn rebuild(batch: &Batch, cuts: &[u32], compression: Compression) -> Result<Vec<Batch>, BatchError> {
    let fresh = || {
        let builder = BatchBuilder::new().compression(compression);
        if batch.header.attributes.is_transactional() { builder.transactional() } else { builder }
    };
    let mut parts: Vec<_> = std::iter::repeat_with(fresh).take(cuts.len() + 1).collect();
    // These are the producer's own records, so they fit.
    let limits = DecodeLimits { decompressed_bytes_max: i32::MAX as usize };
    for record in batch.records(&limits)? {
        let record = record?;
        let part = cuts.partition_point(|cut| *cut <= record.offset_delta.unsigned_abs());
        parts[part].push(record.timestamp, record.key.as_deref(), record.value.as_deref(), &record.headers);
    }
    let BatchHeader { producer_id, producer_epoch, base_sequence, .. } = batch.header;
    let numbered = |(part, start): (BatchBuilder, &u32)| match base_sequence {
        Sequence::NONE => part.build(),
        first => {
            Ok(part.build()?.with_producer(producer_id, producer_epoch, first.plus(start.cast_signed())))
        }
    };
    parts.into_iter().zip([&0].into_iter().chain(cuts)).map(numbered).collect()
}
