//! The text of a payload.

use crate::{
    format::{Error, json::Json, limits::DECODED_BYTES_MAX},
    json_schema::value::Value,
};

/// A parsed value takes far more memory than the two bytes of `1,`.
const VALUES_MAX: usize = 1_000_000;

/// A repeated key is an error: consumers disagree on which of its values counts.
pub(crate) fn parse(payload: &[u8]) -> Result<Value, Error> {
    Value::new(Json::parse_unique(text(payload)?)?)
}

/// Removes white space and nothing else, so numbers, escapes and repeated keys stay as they were written.
pub(crate) fn compact(text: &str) -> String {
    characters(text)
        .filter(|(one, quoted)| *quoted || !one.is_ascii_whitespace())
        .map(|(one, _)| one)
        .collect()
}

/// Checks the encoding and the size.
pub(crate) fn text(payload: &[u8]) -> Result<&str, Error> {
    if payload.len() > DECODED_BYTES_MAX {
        return Err(Error::new(format!(
            "the payload has {} bytes; the limit is {DECODED_BYTES_MAX}",
            payload.len()
        )));
    }
    let text = str::from_utf8(payload).map_err(|cause| Error::new(format!("invalid JSON: {cause}")))?;
    let mut starts = characters(text).filter(|one| matches!(one, (',' | '[' | '{', false)));
    if text.len() > VALUES_MAX && starts.nth(VALUES_MAX).is_some() {
        return Err(Error::new(format!("the payload has more than {VALUES_MAX} values")));
    }
    Ok(text)
}

/// Each character, and whether it is inside a string.
fn characters(text: &str) -> impl Iterator<Item = (char, bool)> {
    let (mut quoted, mut escaped) = (false, false);
    text.chars().map(move |one| {
        quoted ^= one == '"' && !escaped;
        escaped = one == '\\' && !escaped;
        (one, quoted)
    })
}
