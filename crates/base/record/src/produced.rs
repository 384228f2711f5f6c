//! What a leader checks of a batch that came from an untrusted hand.

use bytes::Bytes;
use semel_model::{ProducerEpoch, Sequence, Timestamp};

use crate::{
    Batch, BatchError, BatchHeader, Codec, DecodeLimits, RecordView, RecordViews, TimestampType,
    header::Attributes,
};

/// How many records of a refused batch are named.
pub(crate) const NAMED_MAX: usize = 1_000;

/// Of one record. They take 8 MiB when it is read.
pub const HEADERS_MAX: usize = 1 << 16;
/// Of one compressed batch, which a reader decompresses again for each page of them.
pub const COMPRESSED_RECORDS_MAX: i32 = 1 << 20;

/// What a topic takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Of the whole batch as it came, compressed, overhead included (`max.message.bytes`), inclusive.
    pub message_bytes_max: usize,
    /// The earliest timestamp taken, inclusive: now minus `message.timestamp.before.max.ms`.
    pub timestamp_min: Timestamp,
    /// The latest timestamp taken, inclusive: now plus `message.timestamp.after.max.ms`.
    pub timestamp_max: Timestamp,
    /// Whether each record needs a key, as compaction does. A compressed batch is then decompressed, within
    /// `decode`.
    pub keys_required: bool,
    /// For a compressed batch that is looked into.
    pub decode: DecodeLimits,
}

impl Default for Limits {
    /// Kafka's default size (1 MiB and the overhead), any timestamp, any key.
    fn default() -> Self {
        Self {
            message_bytes_max: (1 << 20) + crate::LOG_OVERHEAD,
            timestamp_min: Timestamp(i64::MIN),
            timestamp_max: Timestamp(i64::MAX),
            keys_required: false,
            decode: DecodeLimits::default(),
        }
    }
}

/// What is checked of the records in a compressed batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compressed {
    /// All that is checked of plain ones, within [`Limits::decode`].
    Checked {
        /// Of one decompressed record, inclusive (`max.decompressed.message.bytes`).
        record_bytes_max: usize,
    },
    /// Nothing, unless [`Limits::keys_required`] or a missing max timestamp needs them: a wrong batch is stored, and stops its readers.
    Trusted,
}

/// Checks what a producer sent for one partition: exactly one well-formed batch that this topic takes.
///
/// Costs the header, one pass for the CRC, and one walk over the records: without allocation if they are plain, and as
/// `compressed` says if they are not.
/// The base offset is not looked at: the leader stamps its own. A max timestamp that is not
/// the records' is corrected, since time indexes are built on it.
///
/// Errors: any [`BatchError`] but [`BatchError::NoRecords`], [`BatchError::Compress`] and
/// [`BatchError::MalformedControlRecord`].
pub fn validate_produced(
    records: Bytes,
    limits: &Limits,
    compressed: Compressed,
) -> Result<Batch, BatchError> {
    validate_visiting(records, limits, compressed, |_| {})
}

/// [`validate_produced`], which shows `visit` each record that it looks at.
pub(crate) fn validate_visiting(
    records: Bytes,
    limits: &Limits,
    compressed: Compressed,
    visit: impl FnMut(&RecordView<'_>),
) -> Result<Batch, BatchError> {
    if records.is_empty() {
        return Err(BatchError::NotOneBatch { extra_bytes: 0 });
    }
    let header = BatchHeader::parse(&records)?;
    // First, so that nothing is read of what is too large anyway.
    if header.size_in_bytes() > limits.message_bytes_max {
        return Err(BatchError::TooLarge { size: header.size_in_bytes(), max: limits.message_bytes_max });
    }
    let batch = Batch::parse(records)?;
    batch.verify_crc()?;
    let codec = check_attributes(header.attributes)?;
    check_counts(&header)?;
    if codec != Codec::None && header.record_count > COMPRESSED_RECORDS_MAX {
        return Err(BatchError::TooManyRecords { count: header.record_count });
    }
    check_producer(&header)?;
    check_timestamps(&header, limits)?;
    // Sarama leaves it to the broker; a batch without it could not be found by time.
    let lacks_max = header.max_timestamp == Timestamp::NONE && header.base_timestamp != Timestamp::NONE;
    let max_timestamp = if codec == Codec::None {
        walk(RecordViews::new(&header, &batch.bytes[BatchHeader::SIZE..]), limits, usize::MAX, visit)?
    } else if let Compressed::Checked { record_bytes_max } = compressed {
        let payload = batch.payload(&limits.decode)?;
        if payload.has_several_streams {
            return Err(BatchError::SeveralStreams { codec });
        }
        walk(payload.views(), limits, record_bytes_max, visit)?
    } else if limits.keys_required || lacks_max {
        walk(batch.payload(&limits.decode)?.views(), limits, usize::MAX, visit)?
    } else {
        header.max_timestamp
    };
    if max_timestamp != header.max_timestamp {
        return Ok(batch.with_max_timestamp(max_timestamp));
    }
    Ok(batch)
}

/// The records of a refused batch that this topic does not take, by their place in it from 0 (KIP-467): the first 1,000. None if
/// the batch as a whole is to blame.
#[must_use]
pub fn refused_records(records: Bytes, limits: &Limits, refusal: &BatchError) -> Vec<(i32, BatchError)> {
    if !matches!(
        refusal,
        BatchError::MissingKey { .. }
            | BatchError::TooManyHeaders { .. }
            | BatchError::TimestampOutOfRange { .. }
    ) {
        return Vec::new();
    }
    let Ok(payload) = Batch::parse(records).and_then(|batch| batch.payload(&limits.decode)) else {
        return Vec::new();
    };
    let each = (0..).zip(payload.views().map_while(Result::ok));
    each.filter_map(|(index, view)| Some((index, check_record(index, &view, limits).err()?)))
        .take(NAMED_MAX)
        .collect()
}

#[inline]
fn check_record(index: i32, view: &RecordView<'_>, limits: &Limits) -> Result<(), BatchError> {
    if limits.keys_required && view.key.is_none() {
        return Err(BatchError::MissingKey { index });
    }
    if view.headers().len() > HEADERS_MAX {
        return Err(BatchError::TooManyHeaders { index, count: view.headers().len() });
    }
    check_timestamp(view.timestamp, limits)
}

fn check_attributes(attributes: Attributes) -> Result<Codec, BatchError> {
    let codec = attributes.codec()?;
    if attributes.is_control() {
        return Err(BatchError::ControlBatch);
    }
    // With the delete horizon bit a client could tell the cleaner when to drop tombstones.
    if attributes.unused_bits() != 0 || attributes.has_delete_horizon() {
        return Err(BatchError::ReservedAttributes { attributes: attributes.0 });
    }
    Ok(codec)
}

fn check_counts(header: &BatchHeader) -> Result<(), BatchError> {
    // The header's own check left `count ≤ delta + 1`; only compaction makes it less.
    if header.record_count < 1 || header.record_count - 1 != header.last_offset_delta {
        return Err(BatchError::BadCount {
            record_count: header.record_count,
            last_offset_delta: header.last_offset_delta,
        });
    }
    Ok(())
}

fn check_producer(header: &BatchHeader) -> Result<(), BatchError> {
    let consistent = if header.is_idempotent() {
        header.producer_epoch >= ProducerEpoch::FIRST && header.base_sequence >= Sequence::FIRST
    } else {
        // Without an id, epoch and sequence mean nothing, and clients such as sarama leave them at 0.
        header.producer_id.0 == -1
    };
    if header.attributes.is_transactional() && !header.is_idempotent() {
        return Err(BatchError::TransactionalWithoutProducer);
    }
    if !consistent {
        return Err(BatchError::BadProducer {
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            base_sequence: header.base_sequence,
        });
    }
    Ok(())
}

fn check_timestamps(header: &BatchHeader, limits: &Limits) -> Result<(), BatchError> {
    if header.attributes.timestamp_type() == TimestampType::LogAppendTime {
        return Err(BatchError::AppendTimeFromProducer);
    }
    if header.max_timestamp != Timestamp::NONE && header.max_timestamp < header.base_timestamp {
        return Err(BatchError::BadMaxTimestamp {
            base_timestamp: header.base_timestamp,
            max_timestamp: header.max_timestamp,
        });
    }
    check_timestamp(header.base_timestamp, limits)?;
    check_timestamp(header.max_timestamp, limits)
}

#[inline]
fn check_timestamp(timestamp: Timestamp, limits: &Limits) -> Result<(), BatchError> {
    let (min, max) = (limits.timestamp_min, limits.timestamp_max);
    if timestamp != Timestamp::NONE && !(min..=max).contains(&timestamp) {
        return Err(BatchError::TimestampOutOfRange { timestamp, min, max });
    }
    Ok(())
}

/// Checks each record, and gives the largest timestamp.
fn walk(
    views: RecordViews<'_>,
    limits: &Limits,
    record_bytes_max: usize,
    mut visit: impl FnMut(&RecordView<'_>),
) -> Result<Timestamp, BatchError> {
    let (mut largest, mut index) = (Timestamp::NONE, -1);
    // Counted by hand: `zip` is not inlined here, and then copies each view.
    for view in views {
        let view = view?;
        index += 1;
        if view.raw.len() > record_bytes_max {
            return Err(BatchError::RecordTooLarge { index, size: view.raw.len(), max: record_bytes_max });
        }
        check_record(index, &view, limits)?;
        visit(&view);
        largest = largest.max(view.timestamp);
    }
    Ok(largest)
}
