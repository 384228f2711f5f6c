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
    /// No copy is wanted, or the record is gone or can't be decoded.
    Unread,
}

/// Holds one decompressed batch at a time, and decompresses only those that are asked about.
pub(super) struct Originals {
    batches: Peekable<Flatten<Batches>>,
    decodes: bool,
    /// The rest of the first of `batches`, once it was decoded.
    records: Option<Peekable<Flatten<Flatten<std::option::IntoIter<Records>>>>>,
}

impl Originals {
    pub(super) fn new(batches: Bytes, decodes: bool) -> Self {
        Self { batches: Batches::new(batches).flatten().peekable(), decodes, records: None }
    }

    /// Offsets must be asked for in rising order.
    pub(super) fn at(&mut self, offset: Offset) -> Original {
        while self.batches.next_if(|batch| batch.header.last_offset() < offset).is_some() {
            self.records = None;
        }
        match self.batches.peek().filter(|batch| batch.header.base_offset <= offset) {
            Some(batch) if batch.header.attributes.is_control() => Original::Marker,
            Some(batch) if self.decodes => {
                let records = self
                    .records
                    .get_or_insert_with(|| decode(batch).into_iter().flatten().flatten().peekable());
                let delta = offset.since(batch.header.base_offset);
                while records.next_if(|record| i64::from(record.offset_delta) < delta).is_some() {}
                records
                    .next_if(|record| i64::from(record.offset_delta) == delta)
                    .map_or(Original::Unread, Original::Record)
            }
            Some(_) | None => Original::Unread,
        }
    }
}

/// `None` for a damaged batch. That may be why its records were given up, so it must not hold up their letters.
fn decode(batch: &Batch) -> Option<Records> {
    batch.verify_crc().and_then(|()| batch.records(&DecodeLimits::default())).ok()
}
