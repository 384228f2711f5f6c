//! The checks of a produced batch in which the Kafka protocol differs from gRPC. The partition does all other checks.

use bytes::Bytes;
use semel_broker_ops::Failure;
use semel_kafka_wire::ErrorCode;
use semel_model::{Offset, Timestamp};
use semel_record::{Batch, BatchError, BatchHeader, LOG_OVERHEAD, MAGIC};

/// The position of the magic byte, which is the same in all message formats.
const MAGIC_POSITION: usize = 16;
/// The length of an empty message in the oldest format.
const LENGTH_MIN: i32 = 14;

/// Returns the batch to append. A header that does not parse is left to the partition, which reports the reason.
pub(crate) fn new_batch(records: Option<Bytes>) -> Result<Bytes, Failure> {
    let invalid = |why| Failure::new(ErrorCode::InvalidRecord, why);
    let records = records.ok_or_else(|| invalid("no records"))?;
    let size = declared_size(&records)?;
    let Some(rest) = records.get(size..) else {
        let error = BatchError::Truncated { needed: size, available: records.len() };
        return Err(Failure::new(ErrorCode::InvalidRecord, error.to_string()));
    };
    // Kafka looks for a second batch, and reports a corrupt one as such.
    declared_size(rest)?;
    let Ok(header) = BatchHeader::parse(&records) else { return Ok(records) };
    if header.base_offset != Offset(0) {
        return Err(invalid("a new batch must have the base offset 0"));
    }
    if header.max_timestamp != Timestamp::NONE
        && header.max_timestamp < header.base_timestamp
        && let Ok(batch) = Batch::parse(records.clone())
    {
        // The partition computes a missing maximum from the records. A wrong CRC stays wrong.
        return Ok(batch.with_max_timestamp(Timestamp::NONE).bytes);
    }
    Ok(records)
}

/// The size of the batch that starts at `bytes`, or the size of a header if its length is cut off.
///
/// Errors: CORRUPT_MESSAGE for a length or magic byte that no message format has.
pub(crate) fn declared_size(bytes: &[u8]) -> Result<usize, Failure> {
    let corrupt = |error: BatchError| Err(Failure::new(ErrorCode::CorruptMessage, error.to_string()));
    let Some(length) = bytes.get(..LOG_OVERHEAD).and_then(<[u8]>::last_chunk) else {
        return Ok(BatchHeader::SIZE);
    };
    let length = i32::from_be_bytes(*length);
    match bytes.get(MAGIC_POSITION).map(|magic| magic.cast_signed()) {
        _ if length < LENGTH_MIN => corrupt(BatchError::BadLength { length }),
        Some(magic) if !(0..=MAGIC).contains(&magic) => corrupt(BatchError::UnsupportedMagic { magic }),
        _ => Ok(LOG_OVERHEAD + length.unsigned_abs() as usize),
    }
}
