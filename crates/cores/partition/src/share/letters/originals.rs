//! The records that letters are about, looked up in their batches.

use std::iter::{Flatten, Peekable};

use bytes::Bytes;
use semel_model::Offset;
use semel_record::{Batch, Batches, DecodeLimits, Record, Records};

/// What the log has at an offset.
pub(super) enum Original {
    Record(Record),
    /// A transaction's marker, which members are handed like a record.
    Marker,
    /// No copy is wanted, or the record is gone, too large or can't be decoded.
    Unread,
}

/// Holds one decompressed batch at a time, and decompresses only those that are asked about.
pub(super) struct Originals {
    batches: Peekable<Flatten<Batches>>,
    /// Of a record that is copied; `None` if none is.
    copy_bytes_max: Option<usize>,
    /// The rest of the first of `batches`, once it was [decoded](decode).
    records: Option<Option<Records>>,
}

impl Originals {
    pub(super) fn new(batches: Bytes, copy_bytes_max: Option<usize>) -> Self {
        Self { batches: Batches::new(batches).flatten().peekable(), copy_bytes_max, records: None }
    }

    /// Offsets must be asked for in rising order.
    pub(super) fn at(&mut self, offset: Offset) -> Original {
        while self.batches.next_if(|batch| batch.header.last_offset() < offset).is_some() {
            self.records = None;
        }
        let batch = self.batches.peek().filter(|batch| batch.header.base_offset <= offset);
        match (batch, self.copy_bytes_max) {
            (Some(batch), _) if batch.header.attributes.is_control() => Original::Marker,
            (Some(batch), Some(bytes_max)) => {
                let records = self.records.get_or_insert_with(|| decode(batch)).as_mut();
                let delta = offset.since(batch.header.base_offset);
                records
                    .and_then(|records| take(records, delta, bytes_max))
                    .map_or(Original::Unread, Original::Record)
            }
            _ => Original::Unread,
        }
    }
}

/// Owns no other record, and none that is too large: an owned header takes 32 times the bytes of an empty one.
fn take(records: &mut Records, offset_delta: i64, bytes_max: usize) -> Option<Record> {
    records.skip_below(offset_delta);
    let view = records.peek_view()?.ok()?;
    let is_wanted = i64::from(view.offset_delta) == offset_delta && view.raw.len() <= bytes_max;
    is_wanted.then(|| records.next()?.ok())?
}

/// `None` for a damaged batch. That may be why its records were given up, so it must not hold up their letters.
fn decode(batch: &Batch) -> Option<Records> {
    batch.verify_crc().and_then(|()| batch.records(&DecodeLimits::default())).ok()
}
