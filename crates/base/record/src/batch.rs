//! One whole batch and what may be done to it.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use semel_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};

use crate::{
    BatchError, BatchHeader, Compression, DecodeLimits,
    codec::{Sink, compress, decompress_reserved},
    header::LOG_OVERHEAD,
    memory::{self, HEADER_BYTES, Reservation, UNRESERVED_BYTES},
    walk::{Cursor, RecordView, RecordViews},
};

/// Where the part that the CRC covers begins.
const CRC_START: usize = 21;
/// The records of a large batch are copied out of it in pieces of at least this size.
const COPY_BYTES: usize = 64 << 10;

/// One whole batch: `bytes` is exactly the batch, `header` what its first 61 bytes say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// Of these bytes.
    pub header: BatchHeader,
    /// Header and records.
    pub bytes: Bytes,
}

impl Batch {
    /// Takes `bytes` as one whole batch. Neither the CRC nor the records are looked at.
    ///
    /// Errors: those of [`BatchHeader::parse`], [`BatchError::Truncated`], [`BatchError::NotOneBatch`].
    pub fn parse(bytes: Bytes) -> Result<Self, BatchError> {
        let header = BatchHeader::parse(&bytes)?;
        let size = header.size_in_bytes();
        if bytes.len() < size {
            return Err(BatchError::Truncated { needed: size, available: bytes.len() });
        }
        if bytes.len() > size {
            return Err(BatchError::NotOneBatch { extra_bytes: bytes.len() - size });
        }
        Ok(Self { header, bytes })
    }

    /// Header and records, in bytes.
    #[must_use]
    pub fn size_in_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Compares the CRC with the bytes. Errors: [`BatchError::CrcMismatch`].
    pub fn verify_crc(&self) -> Result<(), BatchError> {
        let computed = crc32c::crc32c(&self.bytes[CRC_START..]);
        if computed != self.header.crc {
            return Err(BatchError::CrcMismatch { stored: self.header.crc, computed });
        }
        Ok(())
    }

    /// Bytes 0 to 15 with the two fields a leader stamps. They stand outside the CRC, so an append is one
    /// vectored write of this and `bytes[16..]`, without a copy.
    #[must_use]
    pub fn stamped_head(&self, base_offset: Offset, leader_epoch: LeaderEpoch) -> [u8; 16] {
        let mut head = [0; 16];
        head[0..8].copy_from_slice(&base_offset.0.to_be_bytes());
        head[8..12].copy_from_slice(&self.header.length.to_be_bytes());
        head[12..16].copy_from_slice(&leader_epoch.0.to_be_bytes());
        head
    }

    /// The batch with the two fields a leader stamps, for who needs it in one piece. Copies the bytes if they are
    /// shared.
    #[must_use]
    pub fn stamped(self, base_offset: Offset, leader_epoch: LeaderEpoch) -> Self {
        let header = self.header.stamped(base_offset, leader_epoch);
        self.with_header(header)
    }

    /// The batch with append time `now` in place of the producer's timestamps (`LogAppendTime`). Copies the
    /// bytes if they are shared.
    #[must_use]
    pub fn with_append_time(self, now: Timestamp) -> Self {
        let header = BatchHeader {
            attributes: self.header.attributes.with_append_time(),
            max_timestamp: now,
            ..self.header
        };
        self.with_header(header)
    }

    /// The batch with [given keys](crate::Attributes::has_given_keys). Copies the bytes if they are shared.
    #[must_use]
    pub fn with_given_keys(self) -> Self {
        let header = BatchHeader { attributes: self.header.attributes.with_given_keys(), ..self.header };
        self.with_header(header)
    }

    /// The batch as `id` sends it in `epoch`, its first record numbered `base_sequence`. Copies the bytes if they are
    /// shared; the records are not read again.
    #[must_use]
    pub fn with_producer(self, id: ProducerId, epoch: ProducerEpoch, base_sequence: Sequence) -> Self {
        let header = BatchHeader { producer_id: id, producer_epoch: epoch, base_sequence, ..self.header };
        self.with_header(header)
    }

    /// The batch with the max timestamp that its records really have. Copies the bytes if they are shared.
    #[must_use]
    pub fn with_max_timestamp(self, max_timestamp: Timestamp) -> Self {
        let header = BatchHeader { max_timestamp, ..self.header };
        self.with_header(header)
    }

    /// Puts another header in front of the same records and corrects the CRC.
    pub(crate) fn with_header(self, mut header: BatchHeader) -> Self {
        let before = self.header.to_bytes();
        let after = header.to_bytes();
        // The CRC is linear: it changes by the change of the covered header bytes, shifted past the records,
        // which needn't be read again.
        let change = crc32c::crc32c(&before[CRC_START..]) ^ crc32c::crc32c(&after[CRC_START..]);
        let record_bytes = self.bytes.len() - BatchHeader::SIZE;
        header.crc = self.header.crc ^ crate::crc::shifted(change, record_bytes);
        let bytes = match self.bytes.try_into_mut() {
            Ok(mut own) => {
                own[..BatchHeader::SIZE].copy_from_slice(&header.to_bytes());
                own.freeze()
            }
            Err(shared) => {
                let mut own = Vec::with_capacity(shared.len());
                own.extend_from_slice(&header.to_bytes());
                own.extend_from_slice(&shared[BatchHeader::SIZE..]);
                own.into()
            }
        };
        Self { header, bytes }
    }

    /// The plain records: a slice of the batch, or its decompressed bytes. For many of those it may wait for [memory](crate::memory).
    ///
    /// Errors: [`BatchError::UnknownCodec`], [`BatchError::Decompress`], [`BatchError::DecompressedTooLarge`].
    pub fn payload(&self, limits: &DecodeLimits) -> Result<Payload, BatchError> {
        let packed = self.bytes.slice(BatchHeader::SIZE..);
        let (plain, _reservation, streams) = match self.header.attributes.codec()? {
            crate::Codec::None => (packed, None, 1),
            codec => {
                let Sink { plain, reservation, streams, .. } = decompress_reserved(codec, &packed, limits)?;
                (plain.into(), reservation.map(Arc::new), streams)
            }
        };
        Ok(Payload { header: self.header, plain, _reservation, has_several_streams: streams > 1 })
    }

    /// The records, as slices of the batch or of its decompressed bytes.
    ///
    /// Errors: those of [`Batch::payload`] at once, [`BatchError::MalformedRecord`] from the iterator.
    pub fn records(&self, limits: &DecodeLimits) -> Result<Records, BatchError> {
        Ok(self.payload(limits)?.records())
    }

    /// The batch compressed as `to` says; itself if it already has that codec. All else stays.
    ///
    /// The records are walked, so a batch that comes out is well formed inside too.
    /// Errors: those of [`Batch::payload`], [`BatchError::MalformedRecord`], [`BatchError::TooLarge`].
    pub fn recompress(&self, to: Compression, limits: &DecodeLimits) -> Result<Self, BatchError> {
        if self.header.attributes.codec()? == to.codec {
            return Ok(self.clone());
        }
        let payload = self.payload(limits)?;
        payload.check()?;
        seal_records(self.header, to, &payload.plain)
    }
}

/// The plain records of a batch, whatever codec it has.
#[derive(Clone, Debug)]
pub struct Payload {
    header: BatchHeader,
    plain: Bytes,
    _reservation: Option<Arc<Reservation>>,
    /// librdkafka reads only the first, and then skips records or stops.
    pub(crate) has_several_streams: bool,
}

impl Payload {
    /// The records' bytes, uncompressed.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.plain
    }

    /// A walk without allocation.
    #[must_use]
    pub fn views(&self) -> RecordViews<'_> {
        RecordViews::new(&self.header, &self.plain)
    }

    /// A walk whose records own their slices.
    #[must_use]
    pub fn records(self) -> Records {
        Records { cursor: Cursor::new(&self.header), payload: self, copy: (0, Bytes::new()) }
    }

    /// The memory that it takes beside its batch.
    #[must_use]
    pub fn decompressed_bytes(&self) -> usize {
        if matches!(self.header.attributes.codec(), Ok(crate::Codec::None)) { 0 } else { self.plain.len() }
    }

    /// Walks once. Errors: [`BatchError::MalformedRecord`].
    pub fn check(&self) -> Result<(), BatchError> {
        self.views().try_for_each(|view| view.map(drop))
    }
}

/// A header of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordHeader {
    /// UTF-8 by convention; any bytes on the wire.
    pub key: Bytes,
    /// `None` is null, which is not empty.
    pub value: Option<Bytes>,
}

/// A record with its own handles on the bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Its offset minus the batch's base offset.
    pub offset_delta: i32,
    /// The producer's, or the append time of the batch.
    pub timestamp: Timestamp,
    /// `None` is null, which is not empty.
    pub key: Option<Bytes>,
    /// `None` is null: a tombstone on a compacted topic.
    pub value: Option<Bytes>,
    /// In order, with repeated keys as they are.
    pub headers: Vec<RecordHeader>,
}

/// The records of a batch, in order. Ends after the first error.
///
/// Errors: [`BatchError::MalformedRecord`], [`BatchError::RecordTooCostly`].
#[derive(Clone, Debug)]
pub struct Records {
    payload: Payload,
    cursor: Cursor,
    /// Of a large payload: the piece that the last record came from, and where that begins.
    copy: (usize, Bytes),
}

impl Records {
    /// The next record as it lies in its batch, which takes no memory for its headers.
    #[must_use]
    pub fn peek_view(&self) -> Option<Result<RecordView<'_>, BatchError>> {
        { self.cursor }.next(&self.payload.plain)
    }

    /// Passes over the records below an offset delta, without a look at their keys, values and headers.
    pub fn skip_below(&mut self, offset_delta: i64) {
        self.cursor.skip_below(&self.payload.plain, offset_delta);
    }

    /// What they are read from.
    #[must_use]
    pub const fn payload(&self) -> &Payload {
        &self.payload
    }

    /// Errors: this process cannot afford to own the record.
    pub(crate) fn check_cost(&self, view: &RecordView<'_>) -> Result<(), BatchError> {
        let bytes =
            view.raw.len().min(self.payload.decompressed_bytes()) + view.headers().len() * HEADER_BYTES;
        if bytes <= UNRESERVED_BYTES || bytes <= memory::record_bytes_max() {
            return Ok(());
        }
        let offset = self.payload.header.base_offset.plus(view.offset_delta.into());
        Err(BatchError::RecordTooCostly { offset, bytes, max: memory::record_bytes_max() })
    }
}

impl Iterator for Records {
    type Item = Result<Record, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        let plain = &self.payload.plain;
        let view = match self.cursor.next(plain)?.and_then(|view| self.check_cost(&view).map(|()| view)) {
            Ok(view) => view,
            Err(error) => {
                self.cursor.end();
                return Some(Err(error));
            }
        };
        let place = |bytes: &[u8]| {
            let start = bytes.as_ptr().addr() - plain.as_ptr().addr();
            start..start + bytes.len()
        };
        let (start, owner) = if self.payload.decompressed_bytes() > UNRESERVED_BYTES {
            let Range { start, end } = place(view.raw);
            if end > self.copy.0 + self.copy.1.len() {
                self.copy = (
                    start,
                    Bytes::copy_from_slice(&plain[start..end.max(start + COPY_BYTES).min(plain.len())]),
                );
            }
            (self.copy.0, &self.copy.1)
        } else {
            (0, plain)
        };
        let own = |bytes: &[u8]| owner.slice(place(bytes).start - start..place(bytes).end - start);
        // The headers were walked, so their count is real.
        let headers = view
            .headers()
            .map(|(key, value)| RecordHeader { key: own(key), value: value.map(own) })
            .collect();
        Some(Ok(Record {
            offset_delta: view.offset_delta,
            timestamp: view.timestamp,
            key: view.key.map(own),
            value: view.value.map(own),
            headers,
        }))
    }
}

/// Makes a batch of a header and plain records; length, codec and CRC of the header are set here.
pub(crate) fn seal_records(
    header: BatchHeader,
    compression: Compression,
    plain: &[u8],
) -> Result<Batch, BatchError> {
    let mut bytes = Vec::with_capacity(BatchHeader::SIZE + plain.len());
    bytes.resize(BatchHeader::SIZE, 0);
    compress(compression, plain, &mut bytes)?;
    seal(header, compression, bytes)
}

/// Makes a batch of a header and `bytes`, in which the records (as compressed as they shall be) stand behind room
/// for the header; length, codec and CRC of the header are set here.
pub(crate) fn seal(
    mut header: BatchHeader,
    compression: Compression,
    mut bytes: Vec<u8>,
) -> Result<Batch, BatchError> {
    let length = i32::try_from(bytes.len() - LOG_OVERHEAD)
        .map_err(|_| BatchError::TooLarge { size: bytes.len(), max: i32::MAX as usize })?;
    header.length = length;
    header.attributes = header.attributes.with_codec(compression.codec);
    bytes[..BatchHeader::SIZE].copy_from_slice(&header.to_bytes());
    header.crc = crc32c::crc32c(&bytes[CRC_START..]);
    bytes[17..21].copy_from_slice(&header.crc.to_be_bytes());
    Ok(Batch { header, bytes: bytes.into() })
}
