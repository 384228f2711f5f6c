//! The headers of a dead-letter record.

use bytes::Bytes;
use semel_model::{Offset, PartitionIndex, Timestamp};
use semel_record::{RecordHeader, escaping};

/// The original record's topic.
pub const TOPIC: &str = "semel.dead-letter.topic";
/// The original record's partition.
pub const PARTITION: &str = "semel.dead-letter.partition";
/// The original record's offset.
pub const OFFSET: &str = "semel.dead-letter.offset";
/// The original record's timestamp.
pub const TIMESTAMP: &str = "semel.dead-letter.timestamp";
/// The group or queue that failed to process it.
pub const GROUP: &str = "semel.dead-letter.group";
/// The text of the last failure.
pub const ERROR: &str = "semel.dead-letter.error";
/// The kind of failure.
pub const CAUSE: &str = "semel.dead-letter.cause";
/// The number of attempts.
pub const ATTEMPTS: &str = "semel.dead-letter.attempts";
/// Whether an attempt may have had its effect.
pub const UNCERTAIN: &str = "semel.dead-letter.uncertain";

/// The longest text in a header; the record itself may need the room.
const TEXT_BYTES_MAX: usize = 4096;

/// Where a record is from, and why it failed.
#[derive(Debug)]
pub struct Headers {
    /// See [`TOPIC`].
    pub topic: String,
    /// See [`PARTITION`].
    pub partition: Option<PartitionIndex>,
    /// See [`OFFSET`].
    pub offset: Option<Offset>,
    /// See [`TIMESTAMP`].
    pub timestamp: Option<Timestamp>,
    /// See [`GROUP`].
    pub group: Option<String>,
    /// See [`ERROR`].
    pub error: String,
    /// See [`CAUSE`].
    pub cause: String,
    /// See [`ATTEMPTS`].
    pub attempts: u32,
    /// See [`UNCERTAIN`].
    pub is_uncertain: bool,
}

impl Headers {
    /// Escapes a record's own headers, and adds these.
    pub fn append_to(self, headers: &mut Vec<RecordHeader>) {
        escaping::escape(headers);
        let mut add = |key: &'static str, value: Option<String>| {
            let value = value.map(|text| Some(Bytes::from(truncated(&text).to_owned())));
            headers.extend(value.map(|value| RecordHeader { key: key.into(), value }));
        };
        // Readers take everything before this header for the record's own.
        add(TOPIC, Some(self.topic));
        add(PARTITION, self.partition.map(|partition| partition.to_string()));
        add(OFFSET, self.offset.map(|offset| offset.to_string()));
        add(TIMESTAMP, self.timestamp.map(|time| time.get().to_string()));
        let is_producers = self.group.is_none();
        add(GROUP, self.group);
        add(ERROR, Some(self.error));
        add(CAUSE, Some(self.cause));
        add(ATTEMPTS, Some(self.attempts.to_string()));
        add(UNCERTAIN, is_producers.then(|| self.is_uncertain.to_string()));
    }
}

/// The part of a text that a header keeps.
#[must_use]
pub fn truncated(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}
