//! The headers of a dead-letter record, as the client and the broker's work queue write them.

use bytes::Bytes;
use semel_model::{Offset, PartitionIndex, Timestamp};
use semel_record::{RecordHeader, escaping};

pub const TOPIC: &str = "semel.dead-letter.topic";
pub const PARTITION: &str = "semel.dead-letter.partition";
pub const OFFSET: &str = "semel.dead-letter.offset";
pub const TIMESTAMP: &str = "semel.dead-letter.timestamp";
pub const GROUP: &str = "semel.dead-letter.group";
pub const ERROR: &str = "semel.dead-letter.error";
pub const CAUSE: &str = "semel.dead-letter.cause";
pub const ATTEMPTS: &str = "semel.dead-letter.attempts";
pub const UNCERTAIN: &str = "semel.dead-letter.uncertain";

/// The longest text in a header; the record itself may need the room.
const TEXT_BYTES_MAX: usize = 4096;

/// Where a record is from, and why it failed. The client's `DeadLetter` describes the fields.
#[derive(Debug)]
pub struct Headers {
    pub topic: String,
    pub partition: Option<PartitionIndex>,
    pub offset: Option<Offset>,
    pub timestamp: Option<Timestamp>,
    pub group: Option<String>,
    pub error: String,
    pub cause: String,
    pub attempts: u32,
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
