//! The JSON of a batch. Lists are bounded while they are parsed, as a few bytes of JSON can take many more in memory.

use std::{fmt, marker::PhantomData};

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use bytes::Bytes;
use semel_proto::v1;
use semel_record::idempotency::{EXPECTED_OFFSET, IDEMPOTENCY_KEY};
use serde::{
    Deserialize, Deserializer,
    de::{self, SeqAccess, Visitor},
};
use serde_json::value::RawValue;

use crate::problem::Problem;

const RECORDS_MAX: usize = 10_000;
/// Of all records together.
const HEADERS_MAX: usize = 100_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BatchJson<'a> {
    #[serde(borrow)]
    records: BoundedList<&'a RawValue, RECORDS_MAX>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RecordJson<'a> {
    key: Option<String>,
    key_base64: Option<String>,
    #[serde(borrow, default, deserialize_with = "even_if_null")]
    value: Option<&'a RawValue>,
    value_base64: Option<String>,
    #[serde(borrow)]
    headers: Option<BoundedList<&'a RawValue, HEADERS_MAX>>,
    partition: Option<i32>,
    timestamp_ms: Option<i64>,
    idempotency_key: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HeaderJson {
    name: String,
    value: Option<String>,
    value_base64: Option<String>,
}

/// The most memory that the records of such a body take.
pub(crate) fn decoded_bytes_max(body_bytes: usize) -> usize {
    body_bytes + body_bytes.saturating_mul(64).min(24 << 20)
}

/// `template` has the topic and the request's partition. `has_key`: the request has an idempotency key.
pub(crate) fn parse(
    body: &[u8],
    template: &v1::PublishRecord,
    has_key: bool,
) -> Result<Vec<v1::PublishRecord>, Problem> {
    let batch: BatchJson<'_> = object(body)
        .map_err(|why| Problem::invalid(format!(r#"the body must be {{"records": [...]}}: {why}"#)))?;
    let (mut records, mut headers) = (Vec::with_capacity(batch.records.0.len()), 0);
    for (index, json) in batch.records.0.into_iter().enumerate() {
        let record = record(json, template, has_key).map_err(|why| {
            Problem::invalid(format!("record {index}: {why}")).with("record_indexes", Some(vec![index]))
        })?;
        headers += record.headers.len();
        if headers > HEADERS_MAX {
            return Err(Problem::invalid(format!("a batch may have at most {HEADERS_MAX} headers")));
        }
        records.push(record);
    }
    Ok(records)
}

/// Errors: the name is one that leaders act on, which would bypass the checks of the request's own key and offset.
pub(crate) fn record_header(name: String, value: Option<Bytes>) -> Result<v1::Header, String> {
    match name.as_str() {
        IDEMPOTENCY_KEY => {
            Err(format!("the record header {name} is reserved: use the HTTP header Idempotency-Key"))
        }
        EXPECTED_OFFSET => {
            Err(format!("the record header {name} is reserved: use the parameter expected_offset"))
        }
        _ => Ok(v1::Header { key: name, value }),
    }
}

fn record(json: &RawValue, template: &v1::PublishRecord, has_key: bool) -> Result<v1::PublishRecord, String> {
    let record: RecordJson<'_> = object(json.get().as_bytes())?;
    match record.idempotency_key.as_deref() {
        Some("") => return Err("idempotency_key is empty".to_owned()),
        Some(_) if has_key => {
            return Err("idempotency_key cannot be combined with Idempotency-Key".to_owned());
        }
        _ => {}
    }
    if record.partition.zip(template.partition).is_some_and(|(own, all)| own != all) {
        return Err("its partition differs from that of the request".to_owned());
    }
    let value = match record.value.map(RawValue::get) {
        None if record.value_base64.is_none() => {
            return Err("it has no value; for a tombstone, set value to null".to_owned());
        }
        None | Some("null") => None,
        Some(text) if text.starts_with('"') => {
            serde_json::from_str(text).map_err(|error| error.to_string())?
        }
        // As it was written, so that no number is rounded.
        Some(other) => Some(other.to_owned()),
    };
    let header = |json: &RawValue| {
        let HeaderJson { name, value, value_base64 } = object(json.get().as_bytes())?;
        record_header(name, bytes("value", value, value_base64)?)
    };
    Ok(v1::PublishRecord {
        key: bytes("key", record.key, record.key_base64)?,
        value: bytes("value", value, record.value_base64)?,
        headers: record.headers.into_iter().flat_map(|list| list.0).map(header).collect::<Result<_, _>>()?,
        idempotency_key: record.idempotency_key.unwrap_or_default(),
        partition: record.partition.or(template.partition),
        timestamp_ms: record.timestamp_ms,
        ..template.clone()
    })
}

fn bytes(field: &str, text: Option<String>, base64: Option<String>) -> Result<Option<Bytes>, String> {
    match (text, base64.map(|encoded| BASE64.decode(encoded))) {
        (text, None) => Ok(text.map(Bytes::from)),
        (None, Some(Ok(decoded))) => Ok(Some(decoded.into())),
        (None, Some(Err(error))) => Err(format!("{field}_base64 is not base64: {error}")),
        (Some(_), Some(_)) => Err(format!("it has both {field} and {field}_base64")),
    }
}

/// Serde would also take a struct's fields from an array.
fn object<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, String> {
    if !json.trim_ascii_start().starts_with(b"{") {
        return Err("expected a JSON object".to_owned());
    }
    serde_json::from_slice(json).map_err(|error| error.to_string())
}

fn even_if_null<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'de RawValue>, D::Error> {
    Deserialize::deserialize(deserializer).map(Some)
}

struct BoundedList<T, const MAX: usize>(Vec<T>);

struct BoundedListVisitor<T, const MAX: usize>(PhantomData<T>);

impl<'de, T: Deserialize<'de>, const MAX: usize> Deserialize<'de> for BoundedList<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(BoundedListVisitor::<T, MAX>(PhantomData)).map(Self)
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for BoundedListVisitor<T, MAX> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Vec<T>, A::Error> {
        let mut list = Vec::new();
        while let Some(element) = elements.next_element()? {
            if list.len() == MAX {
                return Err(de::Error::custom(format_args!("the array has more than {MAX} elements")));
            }
            list.push(element);
        }
        Ok(list)
    }
}
