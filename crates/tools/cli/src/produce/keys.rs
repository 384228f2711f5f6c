//! Where the idempotency keys of `semel produce` come from.

use std::collections::BTreeMap;

use bytes::Bytes;
use clap::{Args, builder::NonEmptyStringValueParser};
use semel_client::{IDEMPOTENCY_KEY, IDEMPOTENCY_KEY_BYTES_MAX as KEY_BYTES_MAX, NewRecord};
use serde_json::value::RawValue;

/// The flags that give records idempotency keys.
#[derive(Args, Debug)]
#[group(multiple = false)]
pub(super) struct KeyArgs {
    /// The idempotency key for a single-record input; a retry with the same key is not stored again
    #[arg(long, value_name = "KEY", value_parser = NonEmptyStringValueParser::new())]
    idempotency_key: Option<String>,
    /// Take each record's idempotency key from this field of its JSON value, such as id or order.id
    #[arg(long, value_name = "FIELD", value_parser = NonEmptyStringValueParser::new())]
    idempotency_key_field: Option<String>,
    /// Give each record the idempotency key PREFIX:LINE, so that the same input can be sent again
    #[arg(long, value_name = "PREFIX", value_parser = NonEmptyStringValueParser::new())]
    idempotency_key_prefix: Option<String>,
}

/// Why a line has no idempotency key.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum KeyError {
    #[error("its value is not a JSON object with the field {0}")]
    NoField(String),
    #[error("the field {0} is neither a string nor a number")]
    FieldType(String),
    #[error("an idempotency key has 1 to {KEY_BYTES_MAX} bytes, not {0}")]
    Length(usize),
}

impl KeyArgs {
    /// Whether there is one key, and so may be one record only.
    pub(super) const fn is_single(&self) -> bool {
        self.idempotency_key.is_some()
    }

    /// Whether the values must be JSON.
    pub(super) const fn reads_value(&self) -> bool {
        self.idempotency_key_field.is_some()
    }

    /// The key of the record on `line`. `own` is the one that a line of JSON names itself, and wins.
    pub(super) fn key(
        &self,
        own: Option<Bytes>,
        value: Option<&[u8]>,
        line: u64,
    ) -> Result<Option<Bytes>, KeyError> {
        let key = match (own, &self.idempotency_key_field, &self.idempotency_key_prefix) {
            (Some(own), _, _) => Some(own),
            (None, Some(path), _) => Some(field(value.unwrap_or_default(), path)?),
            (None, None, Some(prefix)) => Some(format!("{prefix}:{line}").into()),
            (None, None, None) => self.idempotency_key.clone().map(Bytes::from),
        };
        match key {
            Some(key) if !(1..=KEY_BYTES_MAX).contains(&key.len()) => Err(KeyError::Length(key.len())),
            key => Ok(key),
        }
    }
}

/// Whether one of the `--header` flags gives an idempotency key.
pub(super) fn is_among<V>(headers: &[(String, V)]) -> bool {
    headers.iter().any(|(name, _)| name.eq_ignore_ascii_case(IDEMPOTENCY_KEY))
}

/// Removes a record's idempotency key from its headers. One that is repeated or invalid stays, for the broker to refuse.
pub(super) fn take_header(record: &mut NewRecord) -> Option<Bytes> {
    let mut keys = record
        .headers
        .iter()
        .enumerate()
        .filter(|(_, header)| header.key.eq_ignore_ascii_case(IDEMPOTENCY_KEY.as_bytes()));
    let (at, header) = keys.next()?;
    let is_valid = header.value.as_ref().is_some_and(|key| (1..=KEY_BYTES_MAX).contains(&key.len()));
    if !is_valid || keys.next().is_some() {
        return None;
    }
    record.headers.remove(at).value
}

/// A string's text, or a number as it was written: a long one would lose digits as a float.
fn field(value: &[u8], path: &str) -> Result<Bytes, KeyError> {
    let found = str::from_utf8(value).ok().and_then(|object| find(object, path));
    let text = found.ok_or_else(|| KeyError::NoField(path.to_owned()))?;
    if text.starts_with(|first: char| first == '-' || first.is_ascii_digit()) {
        return Ok(Bytes::copy_from_slice(text.as_bytes()));
    }
    serde_json::from_str::<String>(text).map(Bytes::from).map_err(|_| KeyError::FieldType(path.to_owned()))
}

/// A field that has dots in its name comes before a nested one.
fn find<'a>(object: &'a str, path: &str) -> Option<&'a str> {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_str(object).ok()?;
    if let Some(found) = fields.get(path) {
        return Some(found.get());
    }
    let (outer, inner) = path.split_once('.')?;
    find(fields.get(outer)?.get(), inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_a_string_or_a_number_as_written() {
        let value =
            br#"{"id": "a\u00e9", "n": 12345678901234567890123, "o": {"id": -7}, "x.y": "dot", "no": null}"#;
        for (path, key) in [("id", "aé"), ("n", "12345678901234567890123"), ("o.id", "-7"), ("x.y", "dot")] {
            assert_eq!(field(value, path), Ok(Bytes::from(key)));
        }
        for path in ["no", "o"] {
            assert_eq!(field(value, path), Err(KeyError::FieldType(path.to_owned())));
        }
        for (value, path) in [(&value[..], "id.x"), (value, "gone"), (b"id", "id"), (b"\xff", "id")] {
            assert_eq!(field(value, path), Err(KeyError::NoField(path.to_owned())));
        }
    }
}
