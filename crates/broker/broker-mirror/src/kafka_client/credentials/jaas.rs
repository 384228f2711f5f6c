//! The value of `sasl.jaas.config`: `MODULE required name="value" …;`.

use std::collections::BTreeMap;

/// The options of the one login module. `None` if the syntax is wrong.
pub(super) fn options(mut text: &str) -> Option<BTreeMap<String, String>> {
    let (_module, flag) = (token(&mut text)?, token(&mut text)?);
    ["required", "requisite", "sufficient", "optional"]
        .iter()
        .find(|known| flag.eq_ignore_ascii_case(known))?;
    let mut options = BTreeMap::new();
    while !matches!(text.trim(), "" | ";") {
        let name = token(&mut text)?;
        text = text.trim_start().strip_prefix('=')?;
        options.insert(name, token(&mut text)?);
    }
    Some(options)
}

/// Takes a word, or a quoted string with the escapes of Java's `StreamTokenizer`.
fn token(text: &mut &str) -> Option<String> {
    let rest = text.trim_start();
    let mut chars = rest.chars();
    let quote = chars.next()?;
    if !matches!(quote, '"' | '\'') {
        let end = rest.find(|c: char| c.is_whitespace() || "=;\"'".contains(c)).unwrap_or(rest.len());
        *text = &rest[end..];
        return (end > 0).then(|| rest[..end].to_owned());
    }
    let mut value = String::new();
    loop {
        value.push(match chars.next()? {
            c if c == quote => break,
            '\\' => unescape(&mut chars)?,
            c => c,
        });
    }
    *text = chars.as_str();
    Some(value)
}

fn unescape(chars: &mut std::str::Chars<'_>) -> Option<char> {
    let rest = chars.as_str();
    Some(match chars.next()? {
        first @ '0'..='7' => {
            let digits =
                rest.chars().take(if first <= '3' { 3 } else { 2 }).take_while(|c| c.is_digit(8)).count();
            *chars = rest[digits..].chars();
            u8::from_str_radix(&rest[..digits], 8).ok()?.into()
        }
        'a' => '\x07',
        'b' => '\x08',
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\x0b',
        other => other,
    })
}
