//! Cuts fetched batches into messages of records.

use bytes::Bytes;
use semel_broker_ops::Failure;
use semel_kafka_wire::ErrorCode;
use semel_model::Offset;
use semel_proto::v1;
use semel_record::{Batch, BatchError, Batches, Upcoming, Visible, VisibleRecords};
use semel_runtime::budget::Permit;

use super::RECORDS_BYTES;

/// The least that a message of decoded records may take, however little log was asked for: each is cut from a whole batch.
const PIECE_BYTES_MIN: usize = 128 << 10;

/// Batches on their way to a reader as records.
pub(super) struct Decoding {
    batches: Bytes,
    pub(super) records: VisibleRecords,
    /// The message without records; its next offset is where these batches end.
    template: v1::FetchResponse,
    /// Of a message's records in memory, unless a single one has more.
    piece_bytes: usize,
    /// What ended the records, to be told after those before it were sent.
    failed: Option<BatchError>,
    pub(super) large: Option<Permit>,
}

/// A message, and whether it is the last of its batches.
pub(super) struct Piece {
    pub(super) message: v1::FetchResponse,
    /// In memory.
    pub(super) bytes: usize,
    pub(super) last: bool,
}

impl Piece {
    pub(super) const fn undecoded(message: v1::FetchResponse) -> Self {
        Self { bytes: message.batches.len(), message, last: true }
    }
}

impl Decoding {
    /// `records` are those of `batches`, for a reader that has asked for `max_bytes` of log.
    pub(super) fn new(
        batches: Bytes,
        records: VisibleRecords,
        template: v1::FetchResponse,
        max_bytes: usize,
    ) -> Self {
        let piece_bytes = (2 * max_bytes).clamp(PIECE_BYTES_MIN, RECORDS_BYTES);
        Self { batches, records, template, piece_bytes, failed: None, large: None }
    }

    /// What the reader is told. Damage can be repaired, but not a batch that a producer has sent like this.
    pub(super) fn failure(self, error: BatchError) -> Failure {
        let why = format!("cannot read offset {}: {error}", self.records.position());
        let is_intact = |one: Result<Batch, _>| one.is_ok_and(|one| one.verify_crc().is_ok());
        let code = match Failure::from(error).code {
            ErrorCode::CorruptMessage if Batches::new(self.batches).all(is_intact) => {
                ErrorCode::InvalidRecord
            }
            code => code,
        };
        Failure::new(code, why)
    }

    /// The next message, of bounded size; or the next record, if that alone takes more than `room`. The last message moves the reader on
    /// even if it sees nothing.
    pub(super) fn piece(&mut self, room: usize) -> Result<Result<Piece, Upcoming>, BatchError> {
        if let Some(error) = self.failed.take() {
            return Err(error);
        }
        let (mut records, mut size) = (Vec::<v1::Record>::new(), 0);
        let next_offset = loop {
            match self.records.peek() {
                Ok(Some(next)) if records.is_empty() && next.bytes > room => return Ok(Err(next)),
                Ok(Some(next)) if !records.is_empty() && size + next.bytes > self.piece_bytes => {
                    break Some(next.offset);
                }
                Ok(Some(next)) => {
                    size += next.bytes;
                    records.extend(self.records.take_peeked().map(record));
                }
                Ok(None) => break None,
                Err(error) if records.is_empty() => return Err(error),
                Err(error) => {
                    self.failed = Some(error);
                    break records.last().map(|last| Offset(last.offset + 1));
                }
            }
            // Without a look at the next record, whose batch would be decompressed in vain.
            if size > self.piece_bytes {
                break Some(self.records.position());
            }
        };
        let message = v1::FetchResponse {
            records: Some(v1::Records { records }),
            next_offset: next_offset.map_or(self.template.next_offset, Offset::get),
            ..self.template.clone()
        };
        Ok(Ok(Piece { message, bytes: size, last: next_offset.is_none() }))
    }
}

fn record(visible: Visible) -> v1::Record {
    let Visible { offset, record } = visible;
    let headers = record
        .headers
        .into_iter()
        .map(|header| v1::Header {
            key: String::from_utf8_lossy(&header.key).into_owned(),
            value: header.value,
        })
        .collect();
    v1::Record {
        key: record.key,
        value: record.value,
        headers,
        timestamp_ms: Some(record.timestamp.get()),
        offset: offset.get(),
    }
}

#[cfg(test)]
mod tests {
    use semel_model::{LeaderEpoch, OffsetRange, Timestamp};
    use semel_record::{BatchBuilder, Codec, Compression, DecodeLimits};

    use super::*;

    fn decoding(bytes: Bytes, next: i64, start: i64) -> Decoding {
        let range = OffsetRange { start: Offset(start), end: Offset(i64::MAX) };
        Decoding {
            batches: bytes.clone(),
            records: VisibleRecords::new(bytes, [], range, DecodeLimits::default()),
            template: v1::FetchResponse { next_offset: next, high_watermark: next, ..Default::default() },
            piece_bytes: RECORDS_BYTES,
            failed: None,
            large: None,
        }
    }

    fn tiny_records(count: i64) -> Bytes {
        let mut builder =
            BatchBuilder::new().compression(Compression::of(Codec::Zstd)).stamp(Offset(0), LeaderEpoch(0));
        for _ in 0..count {
            builder.push(Timestamp(1), None, None, &[]);
        }
        builder.build().unwrap().bytes
    }

    #[test]
    fn a_bomb_of_tiny_records_leaves_in_pieces_that_join() {
        let count = 100_000;
        let batch = tiny_records(count);
        let mut decoding = decoding(batch.clone(), count, 0);
        let (mut next, mut pieces) = (0, 0);
        loop {
            let Piece { message, last, .. } = decoding.piece(usize::MAX).unwrap().unwrap();
            let records = message.records.unwrap().records;
            assert!(records.len() * size_of::<v1::Record>() <= RECORDS_BYTES);
            for record in records {
                assert_eq!(record.offset, next);
                next += 1;
            }
            assert_eq!(message.next_offset, next);
            pieces += 1;
            if last {
                break;
            }
        }
        assert_eq!(next, count);
        assert!(pieces > 3, "{pieces}");
        // Whoever was let go in the middle goes on from the same offset.
        let again = super::tests::decoding(batch, count, 70_000)
            .piece(usize::MAX)
            .unwrap()
            .unwrap()
            .message
            .records
            .unwrap();
        assert_eq!(again.records[0].offset, 70_000);
    }

    #[test]
    fn records_before_a_bad_batch_are_sent_and_then_the_error() {
        let mut bytes = tiny_records(3).to_vec();
        let mut bad = {
            let mut builder = BatchBuilder::new().stamp(Offset(3), LeaderEpoch(0));
            builder.push(Timestamp(1), None, Some(b"value"), &[]);
            builder.build().unwrap().bytes.to_vec()
        };
        let end = bad.len();
        bad[end - 8..].fill(0xff);
        bytes.extend(bad);
        let mut decoding = decoding(bytes.into(), 4, 0);
        let Piece { message, last, .. } = decoding.piece(usize::MAX).unwrap().unwrap();
        assert_eq!((message.next_offset, last), (3, false));
        assert_eq!(message.records.unwrap().records.len(), 3);
        assert!(decoding.piece(usize::MAX).is_err());
    }

    #[test]
    fn a_reader_that_sees_nothing_moves_on() {
        let Piece { message, last, .. } = decoding(tiny_records(5), 5, 5).piece(usize::MAX).unwrap().unwrap();
        assert!(last && message.records.unwrap().records.is_empty());
        assert_eq!(message.next_offset, 5);
    }
}
