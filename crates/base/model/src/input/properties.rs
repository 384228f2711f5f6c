//! Java's properties files, such as Kafka's `server.properties`.

use crate::input::text::{EncodingError, decode};

/// One entry of a properties file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Property {
    /// The line on which it begins, counted from 1.
    pub line: usize,
    /// The key.
    pub name: String,
    /// The value, trimmed as Kafka trims it.
    pub value: String,
}

/// Bytes that are no properties file. No message quotes the file: it may hold passwords.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PropertiesError {
    /// Not text.
    #[error(transparent)]
    Encoding(#[from] EncodingError),
    /// A malformed `\uXXXX`.
    #[error("line {line}: \\u must be followed by four hexadecimal digits; write a backslash as \\\\")]
    Escape {
        /// Counted from 1.
        line: usize,
    },
}

const BLANK: [char; 3] = [' ', '\t', '\x0c'];

/// The entries in the order of the file, by the syntax of `java.util.Properties.load`.
///
/// The encoding is that of [`decode`].
pub fn properties(bytes: &[u8]) -> Result<Vec<Property>, PropertiesError> {
    let text = decode(bytes)?;
    let mut lines = text.split(['\n', '\r']).map(|line| line.trim_start_matches(BLANK)).zip(1..);
    let mut entries = Vec::new();
    while let Some((mut part, line)) = lines.next() {
        if part.starts_with(['#', '!']) {
            continue;
        }
        let mut whole = String::new();
        while part.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1 {
            whole.push_str(&part[..part.len() - 1]);
            part = lines.next().map_or("", |(next, _)| next);
        }
        whole.push_str(part);
        if !whole.is_empty() {
            let (name, value) = split(&whole);
            let (name, value) =
                unescaped(name).zip(unescaped(value)).ok_or(PropertiesError::Escape { line })?;
            entries.push(Property { line, name, value: value.trim().to_owned() });
        }
    }
    Ok(entries)
}

/// Key and value, at the first separator that is not escaped.
fn split(line: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let end = line.find(|c: char| {
        let ends = !is_escaped && (c == '=' || c == ':' || BLANK.contains(&c));
        is_escaped = !is_escaped && c == '\\';
        ends
    });
    let (name, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start_matches(BLANK);
    (name, rest.strip_prefix(['=', ':']).unwrap_or(rest))
}

fn unescaped(text: &str) -> Option<String> {
    // Two escapes may be the halves of one character.
    let (mut units, mut chars) = (Vec::new(), text.chars());
    while let Some(c) = chars.next() {
        let c = match if c == '\\' { chars.next() } else { None } {
            None => c,
            Some('t') => '\t',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('f') => '\x0c',
            Some('u') => {
                let unit = (0..4).try_fold(0, |unit, _| Some(unit * 16 + chars.next()?.to_digit(16)?))?;
                units.push(u16::try_from(unit).ok()?);
                continue;
            }
            Some(other) => other,
        };
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    }
    Some(String::from_utf16_lossy(&units))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: impl AsRef<[u8]>) -> Vec<String> {
        let entries = properties(bytes.as_ref()).unwrap();
        entries.iter().map(|Property { line, name, value }| format!("{line} <{name}> <{value}>")).collect()
    }

    #[test]
    fn the_syntax_is_javas() {
        for (text, expected) in [
            ("a=b", "1 <a> <b>"),
            ("  a : b ", "1 <a> <b>"),
            ("a\tb", "1 <a> <b>"),
            ("a", "1 <a> <>"),
            ("a = = b # c", "1 <a> <= b # c>"),
            ("# a\\\n! b\n\nc=d", "4 <c> <d>"),
            ("a=b,\\\r\n   c,\\\r #d", "1 <a> <b,c,#d>"),
            ("a=b\\\\\n", "1 <a> <b\\>"),
            ("a=b\\", "1 <a> <b>"),
            ("a\\=\\ b=PLAINTEXT\\://h\\:1", "1 <a= b> <PLAINTEXT://h:1>"),
            ("a=x\\ty\\u00e9\\ud83d\\ude00\\q", "1 <a> <x\tyé😀q>"),
            ("\u{feff}a=ö", "1 <a> <ö>"),
        ] {
            assert_eq!(read(text), [expected], "{text:?}");
        }
        assert!(properties(b"a=\xf6").unwrap_err().to_string().contains("not UTF-8"));
        assert_eq!(properties(b"\nlog.dirs=C:\\users"), Err(PropertiesError::Escape { line: 2 }));
    }
}
