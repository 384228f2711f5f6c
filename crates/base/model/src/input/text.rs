//! Files of text, lists, names, and text from others that is to be shown.

use std::borrow::Cow;

/// Bytes that are not text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not {encoding} text: save the file as UTF-8")]
pub struct EncodingError {
    /// Counted from 1.
    pub line: usize,
    /// UTF-8, unless a byte order mark says otherwise.
    pub encoding: &'static str,
}

/// A whole file as an editor shows it: UTF-8 or, by its byte order mark, UTF-16; without that mark, and with LF for CRLF.
pub fn decode(bytes: &[u8]) -> Result<String, EncodingError> {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    match text.find(|c| c == '\0' || is_malformed && c == char::REPLACEMENT_CHARACTER) {
        Some(at) => Err(EncodingError { line: text[..at].split('\n').count(), encoding: encoding.name() }),
        None => Ok(text.replace("\r\n", "\n")),
    }
}

/// The entries of `a,b`, `a, b,` or `[a, b]`.
pub fn list(text: &str) -> impl Iterator<Item = &str> {
    let text = text.trim();
    // An IPv6 address has brackets of its own.
    let is_wrapper =
        |inner: &&str| inner.parse::<std::net::Ipv6Addr>().is_err() && !inner.contains(['[', ']']);
    let inner = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).filter(is_wrapper);
    inner.unwrap_or(text).split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

/// The known name that `given` is most likely a misspelling of.
pub fn nearest<'a>(given: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    // The distance costs the product of both lengths, and a client may send any name.
    const LENGTH_MAX: usize = 128;
    if given.len() > LENGTH_MAX {
        return None;
    }
    let given = given.to_lowercase();
    let distances = known.into_iter().map(|name| (strsim::osa_distance(&given, name), name));
    distances.filter(|(distance, _)| *distance <= given.len().div_ceil(3)).min().map(|(_, name)| name)
}

/// Text from others for a terminal or a log line: what could begin a line, move the cursor or reverse the direction of writing is
/// written as an escape.
#[must_use]
pub fn escaped(text: &str) -> Cow<'_, str> {
    if !text.contains(is_unsafe) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        if is_unsafe(c) { shown.extend(c.escape_default()) } else { shown.push(c) }
    }
    Cow::Owned(shown)
}

/// The same JSON for a terminal: its own escapes end at U+001F, and the other characters that [`escaped`] replaces can only be in strings.
#[must_use]
pub fn escaped_json(json: &str) -> Cow<'_, str> {
    let is_left = |c: char| c > ' ' && is_unsafe(c);
    if !json.contains(is_left) {
        return Cow::Borrowed(json);
    }
    json.chars()
        .map(|c| if is_left(c) { format!("\\u{:04x}", u32::from(c)) } else { c.to_string() })
        .collect()
}

fn is_unsafe(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_way_to_save_a_file_gives_the_same_text() {
        let clean = "größe=1\nb=😀\n";
        let saved = format!("\u{feff}{}", clean.replace('\n', "\r\n"));
        let little: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = saved.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [clean.as_bytes(), saved.as_bytes(), &little, &big] {
            assert_eq!(decode(bytes).as_deref(), Ok(clean));
        }
        assert_eq!(decode(&little[..little.len() - 1]), Err(EncodingError { line: 2, encoding: "UTF-16LE" }));
        assert_eq!(decode(b"a\0=\0"), Err(EncodingError { line: 1, encoding: "UTF-8" }));
        assert_eq!(decode(b"a\ngr\xf6\xdfe"), Err(EncodingError { line: 2, encoding: "UTF-8" }));
    }

    #[test]
    fn lists() {
        for text in ["a,b", " a , b, ", "[a, b]"] {
            assert_eq!(list(text).collect::<Vec<_>>(), ["a", "b"], "{text}");
        }
        assert_eq!(list("[::1],[::2]").collect::<Vec<_>>(), ["[::1]", "[::2]"]);
        assert_eq!(list("[::1]").collect::<Vec<_>>(), ["[::1]"]);
    }

    #[test]
    fn only_a_near_name_is_suggested() {
        let known = ["offsets.retention.minutes", "log.retention.minutes"];
        assert_eq!(nearest("ofsets.retention.minutes", known), Some(known[0]));
        assert_eq!(nearest("LOG_RETENTION_MINUTES", known), Some(known[1]));
        assert_eq!(nearest("nonsense", known), None);
    }

    #[test]
    fn text_from_others_stays_on_its_line() {
        assert_eq!(escaped("größe 1"), "größe 1");
        assert_eq!(escaped("a\nb\x1b[2J\u{202e}"), "a\\nb\\u{1b}[2J\\u{202e}");
    }
}
