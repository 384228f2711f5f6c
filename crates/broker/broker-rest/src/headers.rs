//! The request headers `Accept`, `Last-Event-ID` and `Idempotency-Key`.

use hyper::{HeaderMap, StatusCode, header::ACCEPT};
use semel_proto::error::reason;
use semel_record::idempotency::KEY_BYTES_MAX;

use crate::{parameters::single_header, problem::Problem};

pub(crate) const EVENT_STREAM: &str = "text/event-stream";

pub(crate) fn accepts_events(headers: &HeaderMap) -> bool {
    let lists = headers.get_all(ACCEPT).into_iter().filter_map(|value| value.to_str().ok());
    lists.flat_map(|list| list.split(',')).any(|range| {
        let mut parts = range.split(';').map(str::trim);
        parts.next().is_some_and(|name| name.eq_ignore_ascii_case(EVENT_STREAM))
            && !parts.any(|part| part.trim_end_matches(['0', '.']) == "q=")
    })
}

/// The offset after `Last-Event-ID`.
pub(crate) fn resumed_offset(headers: &HeaderMap) -> Result<Option<i64>, Problem> {
    let Some(id) = single_header(headers, "Last-Event-ID")?.filter(|id| !id.is_empty()) else {
        return Ok(None);
    };
    let next = id.parse::<i64>().ok().and_then(|id| id.checked_add(1)).filter(|next| *next >= 0);
    next.map(Some).ok_or_else(|| Problem::invalid("Last-Event-ID must be the id of an event"))
}

/// The IETF draft has a quoted string (RFC 9651), and most senders write a bare one. Both name the same key.
pub(crate) fn idempotency_key(header: &str) -> Result<String, Problem> {
    let key = header.strip_prefix('"').map_or_else(|| Some(header.to_owned()), unquote);
    key.filter(|key| (1..=KEY_BYTES_MAX).contains(&key.len())).ok_or_else(|| {
        let detail =
            format!("Idempotency-Key must have 1 to {KEY_BYTES_MAX} bytes, bare or as one quoted string");
        Problem::new(StatusCode::BAD_REQUEST, reason::IDEMPOTENCY_KEY_INVALID, detail)
    })
}

fn unquote(after_quote: &str) -> Option<String> {
    let (mut text, mut rest) = (String::new(), after_quote.chars());
    loop {
        match rest.next()? {
            '"' => return rest.next().is_none().then_some(text),
            '\\' => text.push(rest.next().filter(|escaped| matches!(escaped, '"' | '\\'))?),
            other => text.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_bare_or_quoted() {
        for (header, key) in [("a b", "a b"), (r#""a b""#, "a b"), (r#""a\"\\""#, r#"a"\"#)] {
            assert_eq!(idempotency_key(header).unwrap(), key);
        }
        for header in ["", r#""""#, r#""a"#, r#""a", "b""#, r#""\n""#, &"k".repeat(257)] {
            assert!(idempotency_key(header).is_err(), "{header}");
        }
    }
}
