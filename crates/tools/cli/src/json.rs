//! Records as JSON, one object a line; what `consume --json` prints, `produce --json` reads.
//!
//! ```json
//! {"topic":"t","partition":0,"offset":7,"timestamp":1700000000000,"key":"k","value":"v","headers":[{"key":"h","value":null}]}
//! ```
//!
//! `null` is null and `""` is empty. Bytes that are no UTF-8 are `{"base64":"/w=="}`. Headers are a list, because
//! their keys may repeat; an object is read as well. A key or value that is a number, a boolean, a list or any other object
//! is its JSON text, as it was written.
//!
//! A decoded key or value is embedded as JSON, and `key_schema` or `value_schema` names its schema.

mod label;

use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use bytes::Bytes;
use semel_client::{Header, NewRecord, v1};
use semel_model::{PartitionIndex, Timestamp};
use serde::{Deserialize, Serialize, de::IgnoredAny};
use serde_json::{Value, value::RawValue};

pub(crate) use self::label::{Content, Encode, Form, SchemaLabel};
use crate::time;

#[derive(Serialize)]
struct Printed<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    timestamp: Option<i64>,
    key: Option<Text<'a>>,
    value: Option<Text<'a>>,
    headers: Vec<PrintedHeader<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_schema: Option<SchemaLabel>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_schema: Option<SchemaLabel>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_error: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_error: Option<&'a str>,
}

#[derive(Serialize)]
struct PrintedHeader<'a> {
    key: &'a str,
    value: Option<Text<'a>>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Text<'a> {
    Utf8(&'a str),
    Binary { base64: String },
    Decoded(&'a RawValue),
}

impl<'a> Text<'a> {
    fn new(bytes: &'a [u8]) -> Self {
        match std::str::from_utf8(bytes) {
            Ok(text) => Self::Utf8(text),
            Err(_) => Self::Binary { base64: BASE64.encode(bytes) },
        }
    }
}

/// A key or value with its schema, or with the reason why it is not decoded.
fn labelled<'a>(
    stored: Option<&'a [u8]>,
    content: &'a Content,
) -> (Option<Text<'a>>, Option<SchemaLabel>, Option<&'a str>) {
    let error = match content {
        Content::Stored => None,
        Content::Undecodable(cause) => Some(cause.as_str()),
        Content::Decoded(decoded) => match serde_json::from_str(&decoded.json) {
            Ok(json) => return (Some(Text::Decoded(json)), Some(SchemaLabel::new(decoded)), None),
            Err(_) => Some("the decoded text is not valid JSON"),
        },
    };
    (stored.map(Text::new), None, error)
}

/// A key or value by itself, as it stands in a record's line.
pub(crate) fn value(bytes: Option<&[u8]>) -> Value {
    // Texts only: nothing that could fail.
    serde_json::to_value(bytes.map(Text::new)).unwrap_or_default()
}

/// Appends one record and a line feed to `to`.
pub(crate) fn write(
    topic: &str,
    partition: i32,
    record: &v1::Record,
    [key, value]: &[Content; 2],
    to: &mut Vec<u8>,
) {
    let (key, key_schema, key_error) = labelled(record.key.as_deref(), key);
    let (value, value_schema, value_error) = labelled(record.value.as_deref(), value);
    let headers = record
        .headers
        .iter()
        .map(|header| PrintedHeader { key: &header.key, value: header.value.as_deref().map(Text::new) });
    let printed = Printed {
        topic,
        partition,
        offset: record.offset,
        timestamp: record.timestamp_ms,
        key,
        value,
        headers: headers.collect(),
        key_schema,
        value_schema,
        key_error,
        value_error,
    };
    // Strings and numbers into memory: neither can fail.
    let _ = serde_json::to_writer(&mut *to, &printed);
    to.push(b'\n');
}

/// A record to append, as a line of JSON gives it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Read {
    pub(crate) partition: Option<PartitionIndex>,
    pub(crate) record: NewRecord,
    pub(crate) forms: [Form; 2],
    pub(crate) idempotency_key: Option<Bytes>,
    /// The unit that the timestamp was taken to have, if that is not milliseconds.
    pub(crate) inferred_unit: Option<&'static str>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line<'a> {
    #[serde(default, borrow)]
    key: Option<&'a RawValue>,
    /// Not optional: a forgotten value would be a tombstone.
    #[serde(borrow)]
    value: &'a RawValue,
    #[serde(default, borrow)]
    headers: Option<&'a RawValue>,
    #[serde(default)]
    partition: Value,
    #[serde(default)]
    timestamp: Value,
    #[serde(default, borrow)]
    idempotency_key: Option<&'a RawValue>,
    key_schema: Option<SchemaLabel>,
    value_schema: Option<SchemaLabel>,
    key_error: Option<String>,
    value_error: Option<String>,
    /// What `consume` prints besides, and nobody may choose.
    #[serde(default, rename = "topic")]
    _topic: Option<String>,
    #[serde(default)]
    offset: Option<i64>,
    /// What `log read` prints besides.
    #[serde(default, rename = "transaction")]
    _transaction: Option<String>,
    /// What the console's export has besides. Its `key` and `value` are the stored bytes.
    state: Option<String>,
    marker: Option<String>,
    producer_id: Option<IgnoredAny>,
    key_schema_id: Option<IgnoredAny>,
    key_decoded: Option<IgnoredAny>,
    key_decode_error: Option<IgnoredAny>,
    value_schema_id: Option<IgnoredAny>,
    value_decoded: Option<IgnoredAny>,
    value_decode_error: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ListedHeader<'a> {
    key: String,
    #[serde(default, borrow)]
    value: Option<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Binary {
    base64: Value,
}

/// Why a line is no record.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JsonError {
    #[error("invalid record: {0}")]
    Syntax(serde_json::Error),
    #[error(
        "expected one JSON object on each line; convert an array with `jq -c '.[]'`, or indented objects with `jq -c .`"
    )]
    NotOnePerLine,
    #[error("{field} has bad base64")]
    Base64 { field: String },
    #[error("headers must be a list of {{\"key\":…,\"value\":…}}, or an object")]
    Headers,
    #[error("partition must be a whole number, and not negative")]
    Partition,
    #[error("timestamp {0} is neither milliseconds since 1970 nor a time such as \"2026-11-29T21:00:00Z\"")]
    Timestamp(Value),
    #[error(
        "it is not a committed record; filter the export with `jq -c 'select(.state == \"committed\" and .marker == null)'`"
    )]
    NotCommitted,
    #[error("{0} is only accepted in a line of the console's export")]
    NotExported(&'static str),
}

impl Line<'_> {
    fn check_export(&self) -> Result<(), JsonError> {
        if self.offset.is_some()
            && let Some(state) = &self.state
        {
            return (state == "committed" && self.marker.is_none())
                .then_some(())
                .ok_or(JsonError::NotCommitted);
        }
        // In a line written by hand, these would seem to have an effect.
        let fields = [
            ("state", self.state.is_some()),
            ("marker", self.marker.is_some()),
            ("producer_id", self.producer_id.is_some()),
            ("key_schema_id", self.key_schema_id.is_some()),
            ("key_decoded", self.key_decoded.is_some()),
            ("key_decode_error", self.key_decode_error.is_some()),
            ("value_schema_id", self.value_schema_id.is_some()),
            ("value_decoded", self.value_decoded.is_some()),
            ("value_decode_error", self.value_decode_error.is_some()),
        ];
        fields
            .iter()
            .find(|(_, is_set)| *is_set)
            .map_or(Ok(()), |(name, _)| Err(JsonError::NotExported(name)))
    }
}

/// Reads one line. `encode` is for the key and the value.
pub(crate) fn read(line: &[u8], encode: [Encode; 2]) -> Result<Read, JsonError> {
    let is_list = matches!(line.trim_ascii(), [b'['] | [b'[', b'{', ..]);
    if is_list || line.trim_ascii() == b"{" {
        return Err(JsonError::NotOnePerLine);
    }
    let line: Line<'_> = serde_json::from_slice(line).map_err(JsonError::Syntax)?;
    line.check_export()?;
    let partition = match &line.partition {
        Value::Null => None,
        given => Some(whole_number(given).filter(|index: &i32| *index >= 0).ok_or(JsonError::Partition)?),
    };
    let (timestamp, inferred_unit) = match (&line.timestamp, line.timestamp.as_i64()) {
        (Value::Null, _) => (None, None),
        // A line with an offset is from `consume`, which prints milliseconds however few they are.
        (_, Some(ms)) if line.offset.is_some() => (Some(Timestamp(ms)), None),
        (given, _) => {
            let parsed = given.as_str().map_or_else(|| time::parse(&given.to_string()), time::parse);
            let parsed = parsed.ok_or_else(|| JsonError::Timestamp(given.clone()))?;
            (Some(parsed.time), parsed.inferred_unit)
        }
    };
    let part = |field, json: Option<&RawValue>, label: Option<SchemaLabel>, error: Option<String>, encode| {
        let is_consumed = line.offset.is_some() || error.is_some();
        let text = || Bytes::copy_from_slice(json.map_or("null", RawValue::get).as_bytes());
        Ok::<_, JsonError>(match (encode, label) {
            (Encode::Never, Some(_)) => (Some(text()), Form::Stored),
            // With a label, null is a value of the schema and not a tombstone.
            (_, Some(label)) => (Some(text()), Form::Json(Some(label))),
            // `consume` prints a record that holds plain JSON as a string.
            (Encode::Always, None) if is_consumed => (bytes(field, json)?, Form::Json(None)),
            (Encode::Always | Encode::UnlessConsumed, None) if !is_consumed => {
                (Some(text()).filter(|text| text != "null"), Form::Json(None))
            }
            (_, None) => (bytes(field, json)?, Form::Stored),
        })
    };
    let (key, key_form) = part("key", line.key, line.key_schema, line.key_error, encode[0])?;
    let (value, value_form) =
        part("value", Some(line.value), line.value_schema, line.value_error, encode[1])?;
    Ok(Read {
        forms: [key_form, value_form],
        partition: partition.map(PartitionIndex),
        record: NewRecord { key, value, headers: line.headers.map_or(Ok(Vec::new()), headers)?, timestamp },
        idempotency_key: bytes("idempotency_key", line.idempotency_key)?,
        inferred_unit,
    })
}

/// The length of the JSON value that `bytes` start with, or 0.
pub(crate) fn leading_value_bytes(bytes: &[u8]) -> usize {
    let mut values = serde_json::Deserializer::from_slice(bytes).into_iter::<IgnoredAny>();
    if matches!(values.next(), Some(Ok(_))) { values.byte_offset() } else { 0 }
}

/// A whole number however it was written: `6`, `"6"` or `6.0`.
pub(crate) fn whole_number<T: TryFrom<i64>>(value: &Value) -> Option<T> {
    // Beyond 2^53 a float has lost digits.
    let float = || {
        value.as_f64().filter(|float| float.fract() == 0.0 && float.abs() < 9e15).map(|float| float as i64)
    };
    value
        .as_i64()
        .or_else(float)
        .or_else(|| semel_model::input::integer(value.as_str()?).ok())?
        .try_into()
        .ok()
}

fn bytes(field: &str, value: Option<&RawValue>) -> Result<Option<Bytes>, JsonError> {
    let Some(text) = value.map(RawValue::get).filter(|text| *text != "null") else { return Ok(None) };
    if text.starts_with('"') {
        return serde_json::from_str::<String>(text).map(|text| Some(text.into())).map_err(JsonError::Syntax);
    }
    if text.starts_with('{')
        && let Ok(Binary { base64 }) = serde_json::from_str(text)
    {
        let bytes = base64.as_str().and_then(|text| BASE64.decode(text).ok());
        return bytes
            .map(|bytes| Some(bytes.into()))
            .ok_or_else(|| JsonError::Base64 { field: field.to_owned() });
    }
    Ok(Some(Bytes::copy_from_slice(text.as_bytes())))
}

fn headers(value: &RawValue) -> Result<Vec<Header>, JsonError> {
    let header = |key: String, value: Option<&RawValue>| {
        let value = bytes(&format!("header {key}"), value)?;
        Ok(Header { key: key.into(), value })
    };
    if let Ok(list) = serde_json::from_str::<Vec<ListedHeader<'_>>>(value.get()) {
        return list.into_iter().map(|one| header(one.key, one.value)).collect();
    }
    let object: BTreeMap<String, &RawValue> =
        serde_json::from_str(value.get()).ok().ok_or(JsonError::Headers)?;
    object.into_iter().map(|(key, value)| header(key, Some(value))).collect()
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use proptest::prelude::*;

    use super::*;

    const STORED: [Content; 2] = [Content::Stored, Content::Stored];

    fn read(line: &[u8]) -> Result<Read, JsonError> {
        super::read(line, [Encode::IfLabelled; 2])
    }

    fn check(record: &v1::Record, expected: Expect) {
        let mut line = Vec::new();
        write("t", 2, record, &STORED, &mut line);
        expected.assert_eq(std::str::from_utf8(&line).unwrap());
    }

    #[test]
    fn null_empty_and_binary_look_different() {
        check(
            &v1::Record::default(),
            expect![[r#"
                {"topic":"t","partition":2,"offset":0,"timestamp":null,"key":null,"value":null,"headers":[]}
            "#]],
        );
        check(
            &v1::Record {
                key: Some("".into()),
                value: Some(vec![0xff, 0].into()),
                headers: vec![
                    v1::Header { key: "h".to_owned(), value: None },
                    v1::Header { key: "h".to_owned(), value: Some("\"é\n".into()) },
                ],
                timestamp_ms: Some(5),
                offset: 9,
            },
            expect![[r#"
                {"topic":"t","partition":2,"offset":9,"timestamp":5,"key":"","value":{"base64":"/wA="},"headers":[{"key":"h","value":null},{"key":"h","value":"\"é\n"}]}
            "#]],
        );
    }

    #[test]
    fn what_is_wrong_is_said() {
        let error = |line: &str| read(line.as_bytes()).unwrap_err().to_string();
        assert!(
            error(r#"{"value":"","timestamp":"01/02/2024"}"#)
                .starts_with(r#"timestamp "01/02/2024" is neither"#)
        );
        assert!(error("[").contains("jq -c") && error(r#"[{"value":1}]"#).contains("jq -c"));
        assert_eq!(error(r#"{"value":{"base64":"!"}}"#), "value has bad base64");
        assert_eq!(
            error(r#"{"value":"","headers":[1]}"#),
            r#"headers must be a list of {"key":…,"value":…}, or an object"#
        );
        assert_eq!(
            error(r#"{"value":"","partition":-1}"#),
            "partition must be a whole number, and not negative"
        );
        assert!(error(r#"{"key":"k"}"#).contains("missing field `value`"));
        assert!(error(r#"{"value":"","payload":1}"#).contains("unknown field `payload`"));
        assert!(error("nonsense").starts_with("invalid record: "));
    }

    #[test]
    fn headers_may_be_an_object() {
        let found = read(br#"{"value":null,"headers":{"a":"1","b":null}}"#).unwrap().record.headers;
        let header = |key: &'static str, value: Option<&'static str>| Header {
            key: key.into(),
            value: value.map(Bytes::from),
        };
        assert_eq!(found, [header("a", Some("1")), header("b", None)]);
    }

    fn some_bytes() -> impl Strategy<Value = Option<Bytes>> {
        proptest::option::of(prop_oneof![
            ".{0,8}".prop_map(Bytes::from),
            proptest::collection::vec(any::<u8>(), 0..8).prop_map(Bytes::from),
        ])
    }

    proptest! {
        #[test]
        fn what_consume_prints_produce_reads(
            key in some_bytes(),
            value in some_bytes(),
            headers in proptest::collection::vec((".{0,4}", some_bytes()), 0..4),
            timestamp in 0..i64::MAX,
            partition in 0..i32::MAX,
        ) {
            let record = v1::Record {
                key: key.clone(),
                value: value.clone(),
                headers: headers.iter().cloned().map(|(key, value)| v1::Header { key, value }).collect(),
                timestamp_ms: Some(timestamp),
                offset: 1,
            };
            let mut line = Vec::new();
            write("t", partition, &record, &STORED, &mut line);
            let headers = headers.into_iter().map(|(key, value)| Header { key: key.into(), value }).collect();
            let expected = NewRecord { key, value, headers, timestamp: Some(Timestamp(timestamp)) };
            prop_assert_eq!(read(&line).unwrap(), Read { partition: Some(PartitionIndex(partition)), record: expected, forms: [Form::Stored, Form::Stored], idempotency_key: None, inferred_unit: None });
        }
    }
}
