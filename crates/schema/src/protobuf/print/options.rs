//! Options and constants as text.

use std::collections::BTreeMap;

use prost_reflect::{DynamicMessage, Kind, ReflectMessage, Value};

use super::{indent, too_large};
use crate::format::{Error, limits::SCHEMA_BYTES_MAX};

/// Writes the options of one declaration.
pub(super) struct OptionPrinter<'a> {
    /// Whether the name of a custom option needs a leading dot.
    pub is_shadowed: &'a dyn Fn(&str) -> bool,
    /// The names written so far. Two bytes of a descriptor can stand for a long one.
    pub name_bytes: usize,
}

impl OptionPrinter<'_> {
    /// `name = value` for each option, or `name: value` for each field inside an option's value.
    pub(super) fn entries(&mut self, message: &DynamicMessage, is_inner: bool) -> Result<Vec<String>, Error> {
        if let Some(unknown) = message.unknown_fields().next() {
            return Err(Error::new(format!(
                "an option sets field {} of '{}', which no imported file declares",
                unknown.number(),
                message.descriptor().full_name()
            )));
        }
        let mut fields: Vec<_> = message
            .fields()
            .map(|(field, value)| match field.kind() {
                Kind::Message(group) if field.is_group() => (group.name().to_owned(), field.kind(), value),
                kind => (field.name().to_owned(), kind, value),
            })
            .collect();
        fields.extend(message.extensions().map(|(extension, value)| {
            let name = match extension.full_name() {
                name if is_inner => format!("[{name}]"),
                name if (self.is_shadowed)(name) => format!("(.{name})"),
                name => format!("({name})"),
            };
            (name, extension.kind(), value)
        }));
        let mut entries = Vec::new();
        for (name, kind, value) in fields {
            let values = self.values(&kind, value, is_inner)?;
            self.count(name.len() * if is_inner { 1 } else { values.len() })?;
            if !is_inner {
                entries.extend(values.iter().map(|value| format!("{name} = {value}")));
            } else if matches!(value, Value::List(_) | Value::Map(_)) {
                entries.push(format!("{name}: [{}]", list(&values)));
            } else {
                entries.push(format!("{name}: {}", values.concat()));
            }
        }
        Ok(entries)
    }

    fn values(&mut self, kind: &Kind, value: &Value, is_inner: bool) -> Result<Vec<String>, Error> {
        let text = match (value, kind) {
            (Value::List(items), _) => {
                return items.iter().map(|item| Ok(self.values(kind, item, is_inner)?.concat())).collect();
            }
            (Value::Map(map), Kind::Message(entry)) => {
                let sorted: BTreeMap<_, _> = map.iter().collect();
                return sorted
                    .into_iter()
                    .map(|(key, value)| {
                        let value = self.values(&entry.map_entry_value_field().kind(), value, true)?.concat();
                        Ok(format!(
                            "{{{}}}",
                            list(&[
                                format!("key: {}", constant(&key.clone().into())),
                                format!("value: {value}")
                            ])
                        ))
                    })
                    .collect();
            }
            (Value::Message(message), _) => {
                let text = format!("{{{}}}", list(&self.entries(message, true)?));
                if text.len() > SCHEMA_BYTES_MAX {
                    return Err(too_large());
                }
                text
            }
            (Value::EnumNumber(number), Kind::Enum(values)) => {
                let name =
                    values.get_value(*number).map_or_else(|| number.to_string(), |value| value.name().into());
                self.count(name.len())?;
                name
            }
            // The parser knows `inf` only in defaults and inside braces.
            (Value::F32(_) | Value::F64(_), _) if !is_inner => constant(value).replace("inf", "1e999"),
            _ => constant(value),
        };
        Ok(vec![text])
    }

    fn count(&mut self, bytes: usize) -> Result<(), Error> {
        self.name_bytes += bytes;
        if self.name_bytes > SCHEMA_BYTES_MAX { Err(too_large()) } else { Ok(()) }
    }
}

/// A scalar value.
pub(super) fn constant(value: &Value) -> String {
    match value {
        Value::F32(number) => format!("{number:?}").to_lowercase(),
        Value::F64(number) => format!("{number:?}").to_lowercase(),
        Value::String(text) => quoted(text),
        Value::Bytes(bytes) => format!("\"{}\"", bytes.iter().map(|byte| escaped(*byte)).collect::<String>()),
        other => other.to_string(),
    }
}

pub(super) fn quoted(text: &str) -> String {
    format!(
        "\"{}\"",
        text.chars()
            .map(|one| if one.is_ascii() { escaped(one as u8) } else { one.into() })
            .collect::<String>()
    )
}

/// Options after a field, an enum value or a range.
pub(super) fn bracketed(options: &[String]) -> String {
    match options {
        [] => String::new(),
        [one] => format!(" [{one}]"),
        _ => format!(" [{}]", list(options)),
    }
}

fn list(items: &[String]) -> String {
    if items.is_empty() { String::new() } else { format!("\n{}\n", indent(&items.join(",\n"))) }
}

fn escaped(byte: u8) -> String {
    match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => byte.escape_ascii().to_string(),
        b' '..=b'~' => char::from(byte).into(),
        _ => format!("\\{byte:03o}"),
    }
}
