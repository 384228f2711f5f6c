//! What a topic's settings take from a request: its idempotency key, and the HTTP headers that its record keeps.

use bytes::Bytes;
use hyper::{HeaderMap, StatusCode};
use semel_metadata::config::{
    split_list,
    topic::{SEMEL_HTTP_IDEMPOTENCY_KEY, SEMEL_IDEMPOTENCY_KEYS},
    webhooks::{KeySource, has_too_many_levels, keeps},
};
use semel_proto::{error::reason, v1};
use semel_record::{
    escaping::ACTING,
    idempotency::{IDEMPOTENCY_KEY, KEY_BYTES_MAX, key_digest},
};
use serde_json::{Value, value::RawValue};

use crate::{
    WebhookSettings,
    rest::{headers::idempotency_key, json_pointer, parameters::single_header, problem::Problem},
};

const KEY_SETTING: &str = SEMEL_HTTP_IDEMPOTENCY_KEY.name();

/// Errors: the topic says where its keys are, but does not check them.
pub(crate) fn check(settings: &WebhookSettings) -> Result<(), Problem> {
    if !requires_key(settings) || settings.checks_keys {
        return Ok(());
    }
    let detail = format!(
        "the topic has {KEY_SETTING}, but does not check keys: it has {}=false, or the cluster's upgrade is not finished",
        SEMEL_IDEMPOTENCY_KEYS.name()
    );
    Err(Problem::new(StatusCode::BAD_REQUEST, reason::IDEMPOTENCY_KEYS_OFF, detail))
}

/// Whether each record needs an idempotency key.
pub(crate) fn requires_key(settings: &WebhookSettings) -> bool {
    split_list(&settings.key).next().is_some()
}

/// The key of a single record, by `semel.http.idempotency.key`. `explicit` is that of `Idempotency-Key`.
pub(crate) fn key_of(
    setting: &str,
    headers: &HeaderMap,
    body: &[u8],
    explicit: Option<String>,
) -> Result<String, Problem> {
    if has_too_many_levels(setting) {
        return Err(invalid_key(format!(
            "the JSON pointers of the topic's {KEY_SETTING} have too many levels"
        )));
    }
    let mut parts = Vec::new();
    for entry in split_list(setting) {
        let part = match KeySource::parse(entry) {
            Some(KeySource::Header(name)) if name.eq_ignore_ascii_case(IDEMPOTENCY_KEY) => {
                single_header(headers, name)?.map(idempotency_key).transpose()?
            }
            Some(KeySource::Header(name)) => single_header(headers, name)?.map(str::to_owned),
            Some(KeySource::Json(pointer)) => {
                semel_runtime::off_worker_if(body.len() > 64 << 10, || field(body, pointer))
            }
            None => return Err(invalid_key(format!("this broker cannot apply {entry} of {KEY_SETTING}"))),
        };
        let Some(part) = part.filter(|part| !part.is_empty()) else {
            return explicit.ok_or_else(|| {
                invalid_key(format!(
                    "the topic's {KEY_SETTING} needs {entry}, which must be a string that is not empty, or a number"
                ))
            });
        };
        parts.push(shorten(part));
    }
    // Keys are stored, so their form must not change.
    let key = match <[String; 1]>::try_from(parts) {
        Ok([only]) => only,
        Err(parts) => shorten(Value::from(parts).to_string()),
    };
    if explicit.is_some_and(|explicit| explicit != key) {
        return Err(invalid_key(format!(
            "Idempotency-Key differs from the key {key:?} that the topic's {KEY_SETTING} selects"
        )));
    }
    Ok(key)
}

/// Errors: a batch has records without a key. The setting describes one delivery, so it cannot give them any.
pub(crate) fn check_batch(records: &[v1::PublishRecord]) -> Result<(), Problem> {
    let Some(index) = records.iter().position(|record| record.idempotency_key.is_empty()) else {
        return Ok(());
    };
    let detail = format!(
        "record {index}: the topic has {KEY_SETTING}, so a batch needs Idempotency-Key, or idempotency_key in each record"
    );
    Err(invalid_key(detail).with("record_indexes", Some(vec![index])))
}

/// The headers that `semel.http.headers` selects, with their names in lower case.
pub(crate) fn kept_headers(setting: &str, headers: &HeaderMap) -> Vec<v1::Header> {
    let is_kept = |name: &str| split_list(setting).any(|entry| keeps(entry, name)) && !ACTING.contains(&name);
    let kept = headers.iter().filter(|(name, _)| is_kept(name.as_str()));
    kept.map(|(name, value)| v1::Header {
        key: name.as_str().to_owned(),
        value: Some(Bytes::copy_from_slice(value.as_bytes())),
    })
    .collect()
}

/// A string, or a number as it is written.
fn field(body: &[u8], pointer: &str) -> Option<String> {
    let text = json_pointer::find(serde_json::from_slice::<&RawValue>(body).ok()?, pointer)?.get();
    let is_number = text.starts_with(|first: char| first == '-' || first.is_ascii_digit());
    if is_number { Some(text.to_owned()) } else { serde_json::from_str(text).ok() }
}

/// A sender cannot be asked for a shorter id.
fn shorten(key: String) -> String {
    if key.len() <= KEY_BYTES_MAX { key } else { format!("sha256:{:032x}", key_digest(key.as_bytes())) }
}

fn invalid_key(detail: String) -> Problem {
    Problem::new(StatusCode::BAD_REQUEST, reason::IDEMPOTENCY_KEY_INVALID, detail)
}
