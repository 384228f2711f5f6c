//! Records that could not be delivered or handled, with headers that say whence they come and why.

use std::error::Error;

use semel_client_core::dead_letter;
use semel_model::{Offset, PartitionIndex, Timestamp, causes};
use semel_record::escaping;

use crate::{NewRecord, Record};

/// Header of a dead letter: the topic that the record was for, or was read from.
///
/// ```no_run
/// # fn example(letter: semel_client::Record) {
/// # use semel_client::DEAD_LETTER_TOPIC;
/// let is_an_order = letter.header(DEAD_LETTER_TOPIC) == Some(b"orders");
/// # }
/// ```
pub const DEAD_LETTER_TOPIC: &str = dead_letter::TOPIC;
/// Header of a dead letter: its partition there, in decimal digits.
///
/// ```no_run
/// # fn example(letter: semel_client::Record) {
/// # use semel_client::DEAD_LETTER_PARTITION;
/// let is_from_the_first = letter.header(DEAD_LETTER_PARTITION) == Some(b"0");
/// # }
/// ```
pub const DEAD_LETTER_PARTITION: &str = dead_letter::PARTITION;
/// Header of a dead letter: its offset there, in decimal digits. Absent: a producer gave it up.
///
/// ```no_run
/// # fn example(letter: semel_client::Record) {
/// # use semel_client::DEAD_LETTER_OFFSET;
/// let was_in_a_log = letter.header(DEAD_LETTER_OFFSET).is_some();
/// # }
/// ```
pub const DEAD_LETTER_OFFSET: &str = dead_letter::OFFSET;
/// Header of a dead letter: the record's own time, in milliseconds since 1970. The letter's is that of its death, so that
/// retention does not count the years before.
///
/// ```no_run
/// # fn example(letter: semel_client::Record) {
/// # use semel_client::DEAD_LETTER_TIMESTAMP;
/// let millis = letter.header(DEAD_LETTER_TIMESTAMP).map(String::from_utf8_lossy);
/// # }
/// ```
pub const DEAD_LETTER_TIMESTAMP: &str = dead_letter::TIMESTAMP;
/// Header of a dead letter: the consumer group that could not handle it.
///
/// ```no_run
/// # fn example(letter: semel_client::Record) {
/// # use semel_client::DEAD_LETTER_GROUP;
/// let is_ours = letter.header(DEAD_LETTER_GROUP) == Some(b"billing");
/// # }
/// ```
pub const DEAD_LETTER_GROUP: &str = dead_letter::GROUP;
/// Header of a dead letter: why, in words, with all causes.
///
/// ```no_run
/// # fn example(letter: semel_client::Record) {
/// # use semel_client::DEAD_LETTER_ERROR;
/// let why = letter.header(DEAD_LETTER_ERROR).map(String::from_utf8_lossy);
/// # }
/// ```
pub const DEAD_LETTER_ERROR: &str = dead_letter::ERROR;
/// Header of a dead letter: what began it, for whoever counts: Kafka's name of the error, or the last cause in words.
///
/// ```no_run
/// # fn example(letter: semel_client::Record) {
/// # use semel_client::DEAD_LETTER_CAUSE;
/// let is_too_large = letter.header(DEAD_LETTER_CAUSE) == Some(b"MESSAGE_TOO_LARGE");
/// # }
/// ```
pub const DEAD_LETTER_CAUSE: &str = dead_letter::CAUSE;
/// Header of a dead letter: how often the record was tried, in decimal digits.
///
/// ```no_run
/// # fn example(letter: semel_client::Record) {
/// # use semel_client::DEAD_LETTER_ATTEMPTS;
/// let was_tried_once = letter.header(DEAD_LETTER_ATTEMPTS) == Some(b"1");
/// # }
/// ```
pub const DEAD_LETTER_ATTEMPTS: &str = dead_letter::ATTEMPTS;
/// Header of a dead letter of a producer, `true` or `false`: whether the record may be in its topic all the same.
///
/// ```no_run
/// # fn example(letter: semel_client::Record) {
/// # use semel_client::DEAD_LETTER_UNCERTAIN;
/// let may_be_there = letter.header(DEAD_LETTER_UNCERTAIN) == Some(b"true");
/// # }
/// ```
pub const DEAD_LETTER_UNCERTAIN: &str = dead_letter::UNCERTAIN;

/// A record that a producer could not deliver or a [`Process`](crate::Process) could not handle, and what is known about that.
///
/// ```no_run
/// # async fn example(mut consumer: semel_client::Consumer) -> Result<(), semel_client::ConsumerError> {
/// use semel_client::DeadLetter;
///
/// consumer.subscribe(["orders.dead"])?;
/// while let Some(record) = consumer.next().await? {
///     if let Some(letter) = DeadLetter::read((&record).into()) {
///         println!("{}-{:?} {:?}: {}", letter.topic, letter.partition, letter.offset, letter.error);
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeadLetter {
    /// The topic that the record was for, or was read from.
    pub topic: String,
    /// Its partition there.
    pub partition: Option<PartitionIndex>,
    /// Its offset there; `None`: a producer gave it up.
    pub offset: Option<Offset>,
    /// The consumer group that could not handle it.
    pub group: Option<String>,
    /// Why, in words.
    pub error: String,
    /// What began it: Kafka's name of the error, or the last cause in words.
    pub cause: String,
    /// How often it was tried.
    pub attempts: u32,
    /// It may be in its topic all the same, though its producer gave it up.
    pub is_uncertain: bool,
    /// The record as it was.
    pub record: NewRecord,
}

impl DeadLetter {
    /// Of a record that a member of `group` has tried so often, and could not handle.
    ///
    /// ```
    /// # use semel_client::{DeadLetter, Record};
    /// fn unreadable(order: &Record, why: &std::str::Utf8Error) -> DeadLetter {
    ///     DeadLetter::of(order, "billing", 1, why)
    /// }
    /// ```
    #[must_use]
    pub fn of(record: &crate::Record, group: &str, attempts: u32, why: &(dyn Error + 'static)) -> Self {
        let letter = Self {
            topic: record.partition.topic.to_string(),
            partition: Some(record.partition.partition),
            offset: Some(record.offset),
            group: Some(group.to_owned()),
            attempts,
            record: record.into(),
            ..Self::default()
        };
        letter.because(why)
    }

    /// Reads a record of a dead-letter topic. `None`: it is no dead letter.
    ///
    /// ```
    /// use semel_client::{DeadLetter, NewRecord};
    ///
    /// assert_eq!(DeadLetter::read(NewRecord::default()), None);
    /// ```
    #[must_use]
    pub fn read(mut letter: NewRecord) -> Option<Self> {
        // The last ones are ours; earlier ones of the same name were the record's, which may have died before.
        let added = letter.headers.iter().rposition(|header| header.key == DEAD_LETTER_TOPIC.as_bytes())?;
        let ours = letter.headers.split_off(added);
        escaping::unescape(&mut letter.headers);
        let text = |key: &str| {
            let found = ours.iter().find(|header| header.key == key.as_bytes())?;
            Some(String::from_utf8_lossy(found.value.as_deref()?).into_owned())
        };
        let error = text(DEAD_LETTER_ERROR).unwrap_or_default();
        let own_time = text(DEAD_LETTER_TIMESTAMP).and_then(|time| time.parse().ok()).map(Timestamp);
        letter.timestamp = own_time.or(letter.timestamp);
        Some(Self {
            topic: text(DEAD_LETTER_TOPIC)?,
            partition: text(DEAD_LETTER_PARTITION).and_then(|one| one.parse().ok()).map(PartitionIndex),
            offset: text(DEAD_LETTER_OFFSET).and_then(|one| one.parse().ok()).map(Offset),
            group: text(DEAD_LETTER_GROUP),
            cause: text(DEAD_LETTER_CAUSE).unwrap_or_else(|| error.clone()),
            error,
            attempts: text(DEAD_LETTER_ATTEMPTS).and_then(|one| one.parse().ok()).unwrap_or(0),
            is_uncertain: text(DEAD_LETTER_UNCERTAIN).is_some_and(|text| text == "true"),
            record: letter,
        })
    }

    /// The record with these facts as headers behind its own, and without a time. Its idempotency key and expected offset get the
    /// prefix `semel.original.`, so that the dead-letter topic does not act on them; [`DeadLetter::read`] takes it off.
    ///
    /// ```
    /// # use semel_client::DeadLetter;
    /// let dead = DeadLetter { topic: "orders".into(), attempts: 5, ..DeadLetter::default() };
    /// assert_eq!(DeadLetter::read(dead.clone().write()), Some(dead));
    /// ```
    #[must_use]
    pub fn write(self) -> NewRecord {
        let Self { topic, partition, offset, group, error, cause, attempts, is_uncertain, mut record } = self;
        let timestamp = record.timestamp.take();
        dead_letter::Headers {
            topic,
            partition,
            offset,
            timestamp,
            group,
            error,
            cause,
            attempts,
            is_uncertain,
        }
        .append_to(&mut record.headers);
        record
    }

    /// Its error and cause from an error with its sources.
    pub(crate) fn because(mut self, error: &(dyn Error + 'static)) -> Self {
        self.error = causes::one_line_without_repeats(error);
        let last = causes::of(error).last().unwrap_or(error);
        self.cause = match last.downcast_ref::<semel_proto::v1::Error>() {
            Some(kafka) if kafka.reason.is_empty() => kafka.name.clone(),
            Some(kafka) => kafka.reason.clone(),
            None => last.to_string(),
        };
        self
    }
}

impl From<&Record> for NewRecord {
    /// The same key, value, headers and time, to be sent somewhere else. Copies no bytes.
    fn from(record: &Record) -> Self {
        Self {
            key: record.key.clone(),
            value: record.value.clone(),
            headers: record.headers.clone(),
            timestamp: Some(record.timestamp),
        }
    }
}

#[cfg(test)]
mod tests {
    use semel_proto::v1::{self, ErrorCode};
    use semel_record::RecordHeader;

    use super::*;

    fn letter() -> DeadLetter {
        DeadLetter {
            topic: "orders".to_owned(),
            partition: Some(PartitionIndex(3)),
            offset: Some(Offset(42)),
            group: Some("billing".to_owned()),
            attempts: 5,
            record: NewRecord {
                key: Some("k".into()),
                timestamp: Some(Timestamp(7)),
                headers: vec![RecordHeader { key: "own".into(), value: None }],
                ..NewRecord::default()
            },
            ..DeadLetter::default()
        }
    }

    #[test]
    fn a_letter_reads_as_it_was_written_even_if_it_dies_twice() {
        let first = letter().because(&v1::Error::new(ErrorCode::MessageTooLarge, "9 bytes"));
        assert_eq!((&*first.error, &*first.cause), ("MESSAGE_TOO_LARGE: 9 bytes", "MESSAGE_TOO_LARGE"));
        let written = first.clone().write();
        assert_eq!((written.timestamp, written.headers.len()), (None, 9));
        assert_eq!(DeadLetter::read(written.clone()), Some(first.clone()));
        let again = DeadLetter { topic: "orders.dead".to_owned(), record: written.clone(), ..letter() };
        let again = DeadLetter::read(again.write()).unwrap();
        assert_eq!((again.topic.as_str(), again.record), ("orders.dead", written));
        // A producer's, of before there was a header for the time.
        let producers = DeadLetter { group: None, offset: None, is_uncertain: true, ..letter() };
        let mut written = producers.write();
        written.headers.retain(|header| header.key != DEAD_LETTER_TIMESTAMP.as_bytes());
        written.timestamp = Some(Timestamp(8));
        let read = DeadLetter::read(written).unwrap();
        assert_eq!((read.is_uncertain, read.offset, read.record.timestamp), (true, None, Some(Timestamp(8))));
    }

    #[test]
    fn every_cause_is_told_once_and_no_text_is_endless() {
        #[derive(Debug, thiserror::Error)]
        #[error("cannot read the order")]
        struct Outer(#[source] std::num::ParseIntError);
        let found = letter().because(&Outer("x".parse::<i32>().unwrap_err()));
        assert_eq!(found.error, "cannot read the order: invalid digit found in string");
        assert_eq!(found.cause, "invalid digit found in string");
        assert_eq!(dead_letter::truncated(&"é".repeat(4096)).len(), 4096);
        assert_eq!(dead_letter::truncated(&format!("x{}", "é".repeat(4096))).len(), 4095);
    }
}
