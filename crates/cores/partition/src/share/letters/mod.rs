//! Dead letters as a record batch, in Kafka's format (KIP-1191).

mod originals;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use semel_model::{Offset, Timestamp, TopicPartition};
use semel_record::{
    BatchBuilder, BatchError, Record, RecordHeader, escaping,
    idempotency::{IDEMPOTENCY_KEY, key_digest},
    share_letter,
};

use self::originals::{Original, Originals};
use crate::share::{Cause, Due};

/// The most that the lengths and deltas of a record take, and the lengths of a header.
const RECORD_OVERHEAD_BYTES: usize = 36;
const HEADER_OVERHEAD_BYTES: usize = 10;

/// The group and the partition whose records were given up.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// The group's id.
    pub group: &'a str,
    /// The name of the partition's topic.
    pub topic: &'a str,
    /// The partition.
    pub partition: TopicPartition,
}

/// How letters are written for their topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LetterFormat {
    /// `errors.deadletterqueue.copy.record.enable`: whether they have their record's key, value and headers.
    pub copies: bool,
    /// The size of a record that is still copied, in bytes.
    pub copy_bytes_max: usize,
    /// Whether they get an idempotency key, by which their topic drops one that is written again.
    pub has_keys: bool,
    /// The size of a batch, in bytes. Its first letter may exceed it.
    pub batch_bytes_max: usize,
}

/// A part of the source partition's log.
#[derive(Clone, Debug)]
pub struct LogRange {
    /// Whole batches: all that the log has from the first offset that is due up to `end`.
    pub batches: Bytes,
    /// Exclusive.
    pub end: Offset,
}

/// The letters of one append.
#[derive(Clone, Debug)]
pub struct LetterBatch {
    /// `None` if no offset needed a letter.
    pub batch: Option<Bytes>,
    /// How many letters it has.
    pub count: u32,
    /// How many of them have a copy of their record.
    pub copied: u32,
    /// It deals with every offset that is due before this one.
    pub end: Offset,
}

impl LetterBatch {
    /// The first letters of `due`, as far as `log` reaches and a batch has room. A record that is no longer in the log, is too
    /// large or can't be decoded gets a letter without a copy.
    ///
    /// Errors: [`BatchError::TooLarge`] past 2 GiB.
    pub fn of(
        source: Source<'_>,
        format: LetterFormat,
        due: &[Due],
        log: LogRange,
        now: Timestamp,
    ) -> Result<Self, BatchError> {
        let mut originals = Originals::new(log.batches, format.copies.then_some(format.copy_bytes_max));
        let (mut builder, mut letters) =
            (BatchBuilder::new(), Self { batch: None, count: 0, copied: 0, end: log.end });
        let offsets = due.iter().flat_map(|one| (one.first.0..=one.last.0).map(move |at| (Offset(at), one)));
        for (offset, one) in offsets.take_while(|(offset, _)| *offset < log.end) {
            let record = match originals.at(offset) {
                Original::Marker => continue,
                Original::Record(record) => Some(record),
                Original::Unread => None,
            };
            let is_copy = record.is_some();
            let letter = Letter::of(source, format, (offset, one), record);
            if letters.count > 0 && builder.size_in_bytes() + letter.size_max() > format.batch_bytes_max {
                letters.end = offset;
                break;
            }
            // The time of the letter, so that retention does not count the record's age.
            builder.push(now, letter.key.as_deref(), letter.value.as_deref(), &letter.headers);
            letters.count += 1;
            letters.copied += u32::from(is_copy);
        }
        if letters.count > 0 {
            letters.batch = Some(builder.build()?.bytes);
        }
        Ok(letters)
    }
}

#[derive(Default)]
struct Letter {
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: Vec<RecordHeader>,
}

impl Letter {
    fn of(
        source: Source<'_>,
        format: LetterFormat,
        (offset, due): (Offset, &Due),
        record: Option<Record>,
    ) -> Self {
        let mut letter = record.map_or_else(Self::default, |Record { key, value, headers, .. }| Self {
            key,
            value,
            headers,
        });
        // A producer must not be able to forge where a letter comes from.
        letter.headers.retain(|header| !header.key.starts_with(share_letter::PREFIX.as_bytes()));
        escaping::escape(&mut letter.headers);
        if format.has_keys {
            letter.add(IDEMPOTENCY_KEY, letter.idempotency_key(source, offset));
        }
        let message = match due.cause {
            Cause::Rejected => "Offset rejected by client.",
            Cause::DeliveryLimit => "Offset delivery count exceeded the threshold.",
        };
        letter.add(share_letter::TOPIC, source.topic.to_owned());
        letter.add(share_letter::PARTITION, source.partition.partition.to_string());
        letter.add(share_letter::OFFSET, offset.to_string());
        letter.add(share_letter::GROUP, source.group.to_owned());
        letter.add(share_letter::DELIVERY_COUNT, due.deliveries.to_string());
        letter.add(share_letter::MESSAGE, message);
        letter
    }

    fn add(&mut self, name: &'static str, value: impl Into<Bytes>) {
        self.headers.push(RecordHeader { key: name.into(), value: Some(value.into()) });
    }

    /// The content is part of it: a key that came again with another would be refused until its window has passed.
    fn idempotency_key(&self, source: Source<'_>, offset: Offset) -> String {
        let digest = |part: &Option<Bytes>| part.as_deref().map_or(0, key_digest);
        let (TopicPartition { topic, partition }, group) = (source.partition, source.group);
        let identity =
            format!("{topic} {partition} {offset} {:x} {:x} {group}", digest(&self.key), digest(&self.value));
        format!("{:032x}", key_digest(identity.as_bytes()))
    }

    fn size_max(&self) -> usize {
        let len = |part: &Option<Bytes>| part.as_ref().map_or(0, Bytes::len);
        let headers =
            self.headers.iter().map(|header| HEADER_OVERHEAD_BYTES + header.key.len() + len(&header.value));
        RECORD_OVERHEAD_BYTES + len(&self.key) + len(&self.value) + headers.sum::<usize>()
    }
}
