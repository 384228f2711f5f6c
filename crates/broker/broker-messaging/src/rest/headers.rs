//! The request headers `Accept` and `Idempotency-Key`, and those that are refused.

use hyper::{
    HeaderMap, StatusCode,
    header::{ACCEPT, ACCEPT_ENCODING},
};
use semel_proto::error::reason;
use semel_record::idempotency::KEY_BYTES_MAX;

use crate::rest::{parameters::single_header, problem::Problem};

pub(crate) const EVENT_STREAM: &str = "text/event-stream";

pub(crate) fn accepts_events(headers: &HeaderMap) -> bool {
    let lists = headers.get_all(ACCEPT).into_iter().filter_map(|value| value.to_str().ok());
    lists.flat_map(|list| list.split(',')).any(|range| {
        let mut parts = range.split(';').map(str::trim);
        parts.next().is_some_and(|name| name.eq_ignore_ascii_case(EVENT_STREAM))
            && !parts.any(|part| part.trim_end_matches(['0', '.']) == "q=")
    })
}

/// Errors: a header would change the meaning of the body.
pub(crate) fn refuse_encodings(headers: &HeaderMap) -> Result<(), Problem> {
    if single_header(headers, "Content-Encoding")?.is_some_and(|name| !name.eq_ignore_ascii_case("identity"))
    {
        let detail = "Content-Encoding is not supported: send the body uncompressed";
        let problem =
            Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "UNSUPPORTED_COMPRESSION_TYPE", detail);
        return Err(problem.with_header(ACCEPT_ENCODING, "identity"));
    }
    if single_header(headers, "Transfer-Encoding")?.is_some_and(|name| !name.eq_ignore_ascii_case("chunked"))
    {
        return Err(Problem::invalid("the only supported Transfer-Encoding is chunked"));
    }
    Ok(())
}

/// Whether the request has a precondition.
pub(crate) fn is_conditional(headers: &HeaderMap) -> bool {
    ["If-Match", "If-None-Match", "Semel-Expected-Offset"].into_iter().any(|name| headers.contains_key(name))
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
