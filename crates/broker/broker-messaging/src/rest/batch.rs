//! The JSON of new records: those of a batch, and the outputs of a job.

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use bytes::Bytes;
use semel_proto::v1;
use semel_record::idempotency::{EXPECTED_OFFSET, is_key_name};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::rest::{
    json_input::{BoundedList, object},
    problem::Problem,
};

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
    /// Only of an output.
    topic: Option<String>,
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

/// The records and headers of one request so far.
#[derive(Default)]
pub(crate) struct RecordCount {
    records: usize,
    headers: usize,
}

impl RecordCount {
    fn add(&mut self, record: &v1::PublishRecord) -> Result<(), String> {
        self.records += 1;
        self.headers += record.headers.len();
        if self.records > RECORDS_MAX || self.headers > HEADERS_MAX {
            return Err(format!(
                "a request may have at most {RECORDS_MAX} records and {HEADERS_MAX} headers"
            ));
        }
        Ok(())
    }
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
    let (mut records, mut count) = (Vec::with_capacity(batch.records.0.len()), RecordCount::default());
    for (index, json) in batch.records.0.into_iter().enumerate() {
        let record = record(json, Some(template), has_key).map_err(|why| {
            Problem::invalid(format!("record {index}: {why}")).with("record_indexes", Some(vec![index]))
        })?;
        count.add(&record).map_err(Problem::invalid)?;
        records.push(record);
    }
    Ok(records)
}

/// An output of a job.
pub(crate) fn output(json: &RawValue, count: &mut RecordCount) -> Result<v1::PublishRecord, String> {
    let record = record(json, None, false)?;
    count.add(&record).map(|()| record)
}

/// Errors: the name is one that leaders act on, which would bypass the checks of the request's own key and offset.
pub(crate) fn record_header(name: String, value: Option<Bytes>) -> Result<v1::Header, String> {
    match name.as_str() {
        key if is_key_name(key.as_bytes()) => {
            Err(format!("the record header {name} is reserved: use the HTTP header Idempotency-Key"))
        }
        EXPECTED_OFFSET => {
            Err(format!("the record header {name} is reserved: use the parameter expected_offset"))
        }
        _ => Ok(v1::Header { key: name, value }),
    }
}

/// An output has no `template`.
fn record(
    json: &RawValue,
    template: Option<&v1::PublishRecord>,
    has_key: bool,
) -> Result<v1::PublishRecord, String> {
    let record: RecordJson<'_> = object(json.get().as_bytes())?;
    let (topic, partition) = match (record.topic, template) {
        (Some(topic), None) => (topic, None),
        (None, Some(template)) => (template.topic.clone(), template.partition),
        (None, None) => return Err("it has no topic".to_owned()),
        (Some(_), Some(_)) => return Err("it cannot have a topic, as the path names that".to_owned()),
    };
    match record.idempotency_key.as_deref() {
        Some("") => return Err("idempotency_key is empty".to_owned()),
        Some(_) if has_key => {
            return Err("idempotency_key cannot be combined with Idempotency-Key".to_owned());
        }
        _ => {}
    }
    if record.partition.zip(partition).is_some_and(|(own, all)| own != all) {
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
        let value = bytes("value", value, value_base64)?;
        // An output may have its job's headers. This one is renamed if the output's topic checks keys.
        if template.is_none() && is_key_name(name.as_bytes()) {
            return Ok(v1::Header { key: name, value });
        }
        record_header(name, value)
    };
    Ok(v1::PublishRecord {
        key: bytes("key", record.key, record.key_base64)?,
        value: bytes("value", value, record.value_base64)?,
        headers: record.headers.into_iter().flat_map(|list| list.0).map(header).collect::<Result<_, _>>()?,
        idempotency_key: record.idempotency_key.unwrap_or_default(),
        partition: record.partition.or(partition),
        timestamp_ms: record.timestamp_ms,
        topic,
        ..Default::default()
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

fn even_if_null<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'de RawValue>, D::Error> {
    Deserialize::deserialize(deserializer).map(Some)
}
