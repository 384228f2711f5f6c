//! A record as the API shows it.

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use bytes::Bytes;
use semel_record::Outcome;
use serde::{Deserialize, Serialize, Serializer, ser::SerializeMap as _};

use crate::schemas::decode::Decoded;

/// The most bytes of a key, of a value and of all headers in a list.
pub(crate) const PREVIEW_BYTES: usize = 4 << 10;
/// The same for a record that is opened.
pub(crate) const WHOLE_BYTES_MAX: usize = 8 << 20;

/// What has become of a record. One outside of any transaction is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RecordState {
    Committed,
    Aborted,
    Open,
    /// Its transaction has ended, but its marker lies further on than a scan looks ahead.
    Unknown,
}

impl From<Outcome> for RecordState {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Commit => Self::Committed,
            Outcome::Abort => Self::Aborted,
        }
    }
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LogRecord {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    /// `commit` or `abort`, for a transaction's marker.
    pub(crate) marker: Option<&'static str>,
    pub(crate) state: RecordState,
    pub(crate) transactional: bool,
    /// Whether it lies at or after the last stable offset.
    pub(crate) held: bool,
    pub(crate) producer_id: Option<String>,
    pub(crate) producer_epoch: Option<i16>,
    pub(crate) key: Option<Data>,
    pub(crate) value: Option<Data>,
    pub(crate) headers: Vec<Header>,
    pub(crate) truncated: bool,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Header {
    pub(crate) key: String,
    pub(crate) value: Option<Data>,
}

/// A key or a value, or the beginning of one.
#[derive(Clone, Debug)]
pub(crate) struct Data {
    /// Of the whole.
    size: usize,
    shown: Shown,
    pub(crate) schema: Option<Box<Decoded>>,
}

#[derive(Clone, Debug)]
pub(crate) enum Shown {
    Text(String),
    Binary(Bytes),
}

impl Data {
    /// A copy of at most `bytes_max` bytes: a slice would keep the whole batch in memory.
    pub(crate) fn new(bytes: &[u8], bytes_max: usize) -> Self {
        let shown = match std::str::from_utf8(bytes) {
            Ok(text) => Shown::Text(text[..text.floor_char_boundary(bytes_max)].to_owned()),
            Err(_) => Shown::Binary(Bytes::copy_from_slice(&bytes[..bytes.len().min(bytes_max)])),
        };
        Self { size: bytes.len(), shown, schema: None }
    }

    /// With at most `bytes_max` bytes of the decoded JSON too.
    pub(crate) fn with_schema(bytes: &[u8], decoded: Option<Decoded>, bytes_max: usize) -> Self {
        Self {
            schema: decoded.map(|decoded| Box::new(decoded.shortened(bytes_max))),
            ..Self::new(bytes, bytes_max)
        }
    }

    pub(crate) const fn shown(&self) -> &Shown {
        &self.shown
    }

    pub(crate) fn shown_bytes(&self) -> usize {
        match &self.shown {
            Shown::Text(text) => text.len(),
            Shown::Binary(bytes) => bytes.len(),
        }
    }

    pub(crate) fn is_truncated(&self) -> bool {
        self.shown_bytes() < self.size || self.schema.as_ref().is_some_and(|decoded| decoded.truncated)
    }
}

impl Serialize for Data {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("size", &self.size)?;
        match &self.shown {
            Shown::Text(text) if is_binary(text) => map.serialize_entry("base64", &BASE64.encode(text))?,
            Shown::Text(text) => map.serialize_entry("text", text)?,
            Shown::Binary(bytes) => map.serialize_entry("base64", &BASE64.encode(bytes))?,
        }
        if let Some(decoded) = &self.schema {
            map.serialize_entry("schema", decoded)?;
        }
        map.end()
    }
}

/// Whether valid UTF-8 is really binary data, as big-endian integers and Protobuf messages often are. Exports do not make this
/// distinction: they keep the format of `semel consume --json`.
fn is_binary(text: &str) -> bool {
    text.bytes().enumerate().any(|(at, byte)| match byte {
        b'\t' | b'\n' | b'\r' => false,
        // Log lines contain terminal colour codes.
        0x1b => !text[at + 1..].starts_with('['),
        _ => byte.is_ascii_control(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn text_is_shortened_between_characters_and_other_bytes_are_base64() {
        assert_eq!(json!(Data::new("aéb".as_bytes(), 2)), json!({"size": 4, "text": "a"}));
        assert_eq!(json!(Data::new(b"\xff\x00\x01", 1)), json!({"size": 3, "base64": "/w=="}));
        assert!(!Data::new(b"", 0).is_truncated());
    }

    #[test]
    fn control_characters_make_valid_utf8_binary() {
        assert_eq!(json!(Data::new(&42_i32.to_be_bytes(), 9)), json!({"size": 4, "base64": "AAAAKg=="}));
        assert!(is_binary("\n\x03Ada"));
        assert!(!is_binary("\x1b[31mgrüß\tdich\r\n"));
    }
}
