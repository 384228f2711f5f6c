//! A record that was read, as JSON.

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use semel_proto::v1;
use serde::{Serialize, Serializer, ser::SerializeMap};

use crate::rest::{parameters::Parameters, problem::Problem};

/// How keys and values are written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// Text as a string, and anything else in base64.
    Auto,
    Base64,
}

pub(crate) struct Encoded<'a, T>(pub(crate) &'a T, pub(crate) Encoding);

impl Serialize for Encoded<'_, v1::Record> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (&Self(record, encoding), mut map) = (self, serializer.serialize_map(None)?);
        map.serialize_entry("offset", &record.offset)?;
        map.serialize_entry("timestamp_ms", &record.timestamp_ms.unwrap_or(-1))?;
        encoding.write(&mut map, ["key", "key_base64"], record.key.as_deref())?;
        encoding.write(&mut map, ["value", "value_base64"], record.value.as_deref())?;
        map.serialize_entry("headers", &Encoded(&record.headers, encoding))?;
        map.end()
    }
}

/// Only its content.
impl Serialize for Encoded<'_, v1::ReceivedRecord> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (&Self(record, encoding), mut map) = (self, serializer.serialize_map(None)?);
        encoding.write(&mut map, ["key", "key_base64"], record.key.as_deref())?;
        encoding.write(&mut map, ["value", "value_base64"], record.value.as_deref())?;
        map.serialize_entry("headers", &Encoded(&record.headers, encoding))?;
        map.end()
    }
}

impl Serialize for Encoded<'_, Vec<v1::Header>> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|header| Encoded(header, self.1)))
    }
}

impl Serialize for Encoded<'_, v1::Header> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("name", &self.0.key)?;
        self.1.write(&mut map, ["value", "value_base64"], self.0.value.as_deref())?;
        map.end()
    }
}

impl Encoding {
    /// The parameter `encoding`.
    pub(crate) fn of(parameters: &Parameters) -> Result<Self, Problem> {
        parameters.choice("encoding", [("auto", Self::Auto), ("base64", Self::Base64)])
    }

    fn write<M: SerializeMap>(
        self,
        map: &mut M,
        [as_text, as_base64]: [&str; 2],
        bytes: Option<&[u8]>,
    ) -> Result<(), M::Error> {
        match bytes.filter(|_| self == Self::Auto).and_then(text) {
            Some(text) => map.serialize_entry(as_text, text),
            None if bytes.is_none() && self == Self::Auto => map.serialize_entry(as_text, &()),
            None => map.serialize_entry(as_base64, &bytes.map(|bytes| BASE64.encode(bytes))),
        }
    }
}

/// Control characters mean binary data, and JSON would take six bytes for each.
fn text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes)
        .ok()
        .filter(|text| text.bytes().all(|byte| matches!(byte, b'\t' | b'\n' | b'\r' | b' '..)))
}

/// About the length of its JSON.
pub(crate) fn estimated_bytes(record: &v1::Record) -> usize {
    content_bytes(record.key.as_deref(), record.value.as_deref(), &record.headers)
}

/// About the length of these as JSON.
pub(crate) fn content_bytes(key: Option<&[u8]>, value: Option<&[u8]>, headers: &[v1::Header]) -> usize {
    let length = |bytes: Option<&[u8]>| 32 + bytes.map_or(0, <[u8]>::len);
    let headers = headers.iter().map(|header| header.key.len() + length(header.value.as_deref()));
    length(key) + length(value) + headers.sum::<usize>()
}
