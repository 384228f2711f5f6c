//! JSON that keeps the order of keys and the text of numbers.
//!
//! `serde_json` has features for both, but they would change its behaviour for every crate in the program.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    fmt::{self, Write},
    str::FromStr,
};

use serde::de::IgnoredAny;

use crate::format::{Error, limits::DEPTH_MAX};

/// A JSON value. It displays on one line, or indented with `{:#}`. Two values are equal if they display the same.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Json {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number, as it was written.
    Number(String),
    /// A string.
    String(String),
    /// An array.
    Array(Vec<Json>),
    /// An object, with distinct keys.
    Object(Vec<(String, Json)>),
}

/// Displays a string as a JSON literal.
#[derive(Clone, Copy, Debug)]
pub struct Quoted<'a>(pub &'a str);

impl Json {
    /// Parses a text with at most [`DEPTH_MAX`] levels. A repeated key keeps its first position and its last value.
    pub fn parse(text: &str) -> Result<Self, Error> {
        Builder::build(text, false)
    }

    /// Like [`parse`](Self::parse), but a repeated key is an error.
    pub fn parse_unique(text: &str) -> Result<Self, Error> {
        Builder::build(text, true)
    }

    /// The text, indented by two spaces.
    pub fn pretty(&self) -> String {
        format!("{self:#}")
    }

    /// Sorts the keys at every level.
    pub fn sort_keys(&mut self) {
        match self {
            Self::Array(items) => items.iter_mut().for_each(Self::sort_keys),
            Self::Object(members) => {
                members.sort_by(|a, b| a.0.cmp(&b.0));
                members.iter_mut().for_each(|(_, value)| value.sort_keys());
            }
            _ => {}
        }
    }

    /// A member of an object, by linear search.
    pub fn get(&self, key: &str) -> Option<&Self> {
        self.as_object()?.iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    /// The value of a string.
    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    /// The items of an array.
    pub fn as_array(&self) -> Option<&[Self]> {
        if let Self::Array(items) = self { Some(items) } else { None }
    }

    /// The members of an object.
    pub fn as_object(&self) -> Option<&[(String, Self)]> {
        if let Self::Object(members) = self { Some(members) } else { None }
    }

    /// The value of a number, if `T` can parse its text.
    pub fn number<T: FromStr>(&self) -> Option<T> {
        if let Self::Number(text) = self { text.parse().ok() } else { None }
    }

    /// Its type for a message, such as "a string".
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "a boolean",
            Self::Number(_) => "a number",
            Self::String(_) => "a string",
            Self::Array(_) => "an array",
            Self::Object(_) => "an object",
        }
    }

    fn write(&self, f: &mut fmt::Formatter<'_>, level: usize) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Number(text) => f.write_str(text),
            Self::String(text) => write!(f, "{}", Quoted(text)),
            Self::Array(items) => write_list(f, level, ['[', ']'], items, |f, item| item.write(f, level + 1)),
            Self::Object(members) => write_list(f, level, ['{', '}'], members, |f, (key, value)| {
                let space = if f.alternate() { " " } else { "" };
                write!(f, "{}:{space}", Quoted(key))?;
                value.write(f, level + 1)
            }),
        }
    }
}

impl From<&str> for Json {
    fn from(text: &str) -> Self {
        Self::String(text.to_owned())
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, 0)
    }
}

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('"')?;
        let mut rest = self.0;
        while let Some(at) = rest.bytes().position(|byte| matches!(byte, ..b' ' | b'"' | b'\\')) {
            f.write_str(&rest[..at])?;
            match rest.as_bytes()[at] {
                0x08 => f.write_str("\\b"),
                0x0c => f.write_str("\\f"),
                b'\n' => f.write_str("\\n"),
                b'\r' => f.write_str("\\r"),
                b'\t' => f.write_str("\\t"),
                // Java clients write upper case, and schemas are compared as text.
                byte @ ..b' ' => write!(f, "\\u{byte:04X}"),
                byte => write!(f, "\\{}", char::from(byte)),
            }?;
            rest = &rest[at + 1..];
        }
        f.write_str(rest)?;
        f.write_char('"')
    }
}

fn write_list<T>(
    f: &mut fmt::Formatter<'_>,
    level: usize,
    [open, close]: [char; 2],
    items: &[T],
    write_item: impl Fn(&mut fmt::Formatter<'_>, &T) -> fmt::Result,
) -> fmt::Result {
    let indent = f.alternate() && !items.is_empty();
    f.write_char(open)?;
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            f.write_char(',')?;
        }
        if indent {
            write!(f, "\n{:1$}", "", 2 * level + 2)?;
        }
        write_item(f, item)?;
    }
    if indent {
        write!(f, "\n{:1$}", "", 2 * level)?;
    }
    f.write_char(close)
}

/// Builds the tree of a text whose syntax `serde_json` has checked.
struct Builder<'a> {
    text: &'a str,
    rest: &'a str,
    unique: bool,
}

impl<'a> Builder<'a> {
    fn build(text: &'a str, unique: bool) -> Result<Json, Error> {
        // Skipping a value does not recurse, and does not convert numbers.
        serde_json::from_str::<IgnoredAny>(text)
            .map_err(|cause| Error::new(format!("invalid JSON: {cause}")))?;
        Self { text, rest: text, unique }.value(0)
    }

    fn value(&mut self, depth: usize) -> Result<Json, Error> {
        self.skip_separators();
        if depth == DEPTH_MAX && self.rest.starts_with(['[', '{']) {
            return Err(self.error(&format!("nested more than {DEPTH_MAX} levels deep")));
        }
        if self.rest.starts_with('"') {
            return self.string().map(Json::String);
        }
        if self.eat('{') {
            return self.object(depth);
        }
        if self.eat('[') {
            let mut items = Vec::new();
            while !self.eat(']') {
                items.push(self.value(depth + 1)?);
            }
            return Ok(Json::Array(items));
        }
        let word;
        (word, self.rest) = self.rest.split_at(self.rest.find([',', ']', '}']).unwrap_or(self.rest.len()));
        Ok(match word.trim_end() {
            "null" => Json::Null,
            "true" => Json::Bool(true),
            "false" => Json::Bool(false),
            number => Json::Number(number.to_owned()),
        })
    }

    fn object(&mut self, depth: usize) -> Result<Json, Error> {
        let (mut members, mut positions) = (Vec::new(), BTreeMap::new());
        while !self.eat('}') {
            let key = self.string()?;
            match positions.entry(key.clone()) {
                Entry::Vacant(position) => {
                    position.insert(members.len());
                    members.push((key, self.value(depth + 1)?));
                }
                Entry::Occupied(_) if self.unique => {
                    return Err(self.error(&format!("duplicate key '{key:.80}'")));
                }
                Entry::Occupied(position) => members[*position.get()] = (key, self.value(depth + 1)?),
            }
        }
        Ok(Json::Object(members))
    }

    fn string(&mut self) -> Result<String, Error> {
        let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
        let Some(Ok(text)) = strings.next() else {
            return Err(self.error("unpaired surrogate in the string"));
        };
        self.rest = &self.rest[strings.byte_offset()..];
        Ok(text)
    }

    fn eat(&mut self, token: char) -> bool {
        self.skip_separators();
        self.rest.strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    fn skip_separators(&mut self) {
        self.rest = self.rest.trim_start_matches([' ', '\t', '\r', '\n', ',', ':']);
    }

    fn error(&self, cause: &str) -> Error {
        let mut lines = self.text[..self.text.len() - self.rest.len()].rsplit('\n');
        let column = lines.next().map_or(0, str::len) + 1;
        Error::new(format!("invalid JSON: {cause} at line {} column {column}", lines.count() + 1))
    }
}

/// Whether rounding `text` to `value` changed a whole number, or made a number zero.
pub fn is_lost_by_rounding(text: &str, value: impl Into<f64>) -> bool {
    let wide: f64 = value.into();
    if wide == 0.0 {
        return text.chars().take_while(|c| !matches!(c, 'e' | 'E')).any(|c| matches!(c, '1'..='9'));
    }
    text.bytes().all(|byte| byte == b'-' || byte.is_ascii_digit()) && format!("{wide:.0}") != text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_and_numbers_are_kept() {
        let text =
            r#"{"b":[1.10,1e999,-0,18446744073709551617],"a":{"z":null,"":"é\"\\\n\u001F]"},"c":[{},true]}"#;
        let mut json = Json::parse(text).unwrap();
        assert_eq!(json.to_string(), text);
        assert_eq!(Json::parse(&json.pretty()).unwrap(), json);
        json.sort_keys();
        assert!(json.to_string().starts_with(r#"{"a":{"":"#));
        assert_eq!(Json::parse(r#"{"a":[1,[]]}"#).unwrap().pretty(), "{\n  \"a\": [\n    1,\n    []\n  ]\n}");
        assert_eq!(Json::parse(r#"{"a":1,"b":2,"a":3}"#).unwrap().to_string(), r#"{"a":3,"b":2}"#);
    }

    #[test]
    fn errors_have_a_position() {
        let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
        assert!(Json::parse(&nested(DEPTH_MAX)).is_ok());
        for (text, end) in [
            (&*nested(100_000), "levels deep at line 1 column 101"),
            ("[1,\n]", "at line 2 column 1"),
            ("1 2", "trailing characters at line 1 column 3"),
            ("[\n \"\\ud800\"]", "surrogate in the string at line 2 column 2"),
            (r#"{"a":1,"a":2}"#, "duplicate key 'a' at line 1 column 11"),
        ] {
            let error = Json::parse_unique(text).unwrap_err();
            assert!(error.message.ends_with(end), "{error}");
        }
    }
}
