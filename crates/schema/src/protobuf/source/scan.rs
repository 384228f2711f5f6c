//! Bounds `.proto` text before the recursive parser sees it.

use crate::format::{Error, limits::SCHEMA_BYTES_MAX};

/// Open brackets of any kind.
const BRACKETS_MAX: usize = 40;
/// The dots in a declaration. Each part of an option's name is a level of its value.
const DOTS_MAX: usize = 48;
/// The names in a declaration. The parser copies that of an `extend` into each field.
const NAME_BYTES_MAX: usize = 2048;

/// The same text in ASCII and without comments, on the same lines. The parser then cannot disagree about what is code.
pub(crate) fn scan(text: &str) -> Result<String, Error> {
    let mut out = String::with_capacity(text.len());
    // A lone CR ends a line too. Otherwise the first comment would hide the rest of the file.
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    match copy(text.as_bytes(), &mut out) {
        Ok(()) => Ok(out),
        Err(cause) => Err(Error::new(format!("line {}: {cause}", out.matches('\n').count() + 1))),
    }
}

fn copy(mut rest: &[u8], out: &mut String) -> Result<(), String> {
    let mut open = Vec::new();
    let (mut dots, mut name_bytes) = (0, 0);
    // The parser copies the options of `extensions 1, 2, 3 [...]` for each range.
    let (mut commas, mut copied_bytes) = (0, 0);
    let mut option_list = None;
    while let Some(&byte) = rest.split_off_first() {
        match (byte, rest.first()) {
            (b'/', Some(b'/')) | (b'#', _) if byte == b'/' || !open.is_empty() => {
                rest = &rest[rest.iter().position(|byte| *byte == b'\n').unwrap_or(rest.len())..];
                continue;
            }
            (b'/', Some(b'*')) => {
                let length =
                    rest[1..].windows(2).position(|pair| pair == b"*/").ok_or("a comment is not closed")? + 3;
                out.extend(rest[..length].iter().filter(|byte| **byte == b'\n').map(|_| '\n'));
                out.push(' ');
                rest = &rest[length..];
                continue;
            }
            (b'"' | b'\'', _) => {
                copy_string(&mut rest, byte, out)?;
                continue;
            }
            (b'{', _) => open.push(b'}'),
            (b'<', _) => open.push(b'>'),
            (b'[', _) => {
                complete_range(out);
                option_list.get_or_insert((open.len(), out.len(), commas));
                open.push(b']');
            }
            (b'}' | b'>' | b']', _) => {
                if open.pop() != Some(byte) {
                    return Err(format!("unexpected '{}'", char::from(byte)));
                }
                if let Some((_, start, copies)) = option_list.take_if(|(depth, ..)| *depth == open.len()) {
                    copied_bytes += (out.len() - start) * copies;
                }
            }
            (b',', _) => commas += 1,
            (b'.', _) => dots += 1,
            (b'#' | 0x80.., _) => return Err("unexpected character outside a string or comment".into()),
            _ => name_bytes += usize::from(!byte.is_ascii_whitespace()),
        }
        if b";=:{}[]<>,".contains(&byte) {
            (dots, name_bytes) = (0, 0);
            commas = if byte == b',' { commas } else { 0 };
        }
        if open.len() > BRACKETS_MAX {
            return Err(format!("the schema is nested more than {BRACKETS_MAX} levels deep"));
        } else if dots > DOTS_MAX || name_bytes > NAME_BYTES_MAX {
            return Err("a name is too long or has too many parts".into());
        } else if copied_bytes > SCHEMA_BYTES_MAX {
            return Err("too many extension ranges share their options".into());
        }
        out.push(byte.into());
    }
    open.pop()
        .map_or(Ok(()), |byte| Err(format!("expected '{}' before the end of the schema", char::from(byte))))
}

/// The parser takes options after `extensions 5 to 5`, but not after `extensions 5`.
fn complete_range(out: &mut String) {
    let statement = out.rsplit([';', '{', '}', '[', '=', ':', '"', '\'']).next().unwrap_or_default();
    if let Some(ranges) = statement.trim_start().strip_prefix("extensions")
        && ranges.starts_with(char::is_whitespace)
        && let Some(number) = ranges.rsplit(',').next().map(str::trim)
        && number.parse::<u32>().is_ok()
    {
        let end = format!(" to {number} ");
        out.push_str(&end);
    }
}

fn copy_string(rest: &mut &[u8], quote: u8, out: &mut String) -> Result<(), &'static str> {
    out.push(quote.into());
    let mut is_escaped = false;
    loop {
        let byte = *rest.split_off_first().filter(|byte| **byte != b'\n').ok_or("a string is not closed")?;
        match byte {
            ..0x80 => out.push(byte.into()),
            _ if is_escaped => return Err("invalid escape in a string"),
            _ => out.extend(byte.escape_ascii().map(char::from)),
        }
        if byte == quote && !is_escaped {
            return Ok(());
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
}
