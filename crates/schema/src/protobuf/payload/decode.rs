//! A validated payload as JSON.

use std::{
    collections::BTreeMap,
    fmt::{Display, Write},
};

use base64::Engine;
use prost_reflect::Kind;
use prost_types::field_descriptor_proto::Label;

use super::{FieldLayout, Layouts, MessageLayout, OPAQUE_KEY, UNKNOWN_KEY, WellKnown, scalar};
use crate::{
    format::{
        Error,
        json::{Json, Quoted},
        limits::DECODED_BYTES_MAX,
    },
    protobuf::{
        BASE64,
        wire::{self, WireValue},
    },
};

pub(crate) fn decode(layouts: &Layouts, message: &MessageLayout, bytes: &[u8]) -> Result<String, Error> {
    let mut decoder = Decoder { layouts, out: String::new(), open: 0 };
    decoder.message(message, &[WireValue { bits: 0, bytes }], 0)?;
    Ok(decoder.out)
}

/// A message's values, by the position of their field.
#[derive(Default)]
struct FieldValues<'a> {
    known: BTreeMap<usize, Vec<WireValue<'a>>>,
    unknown: Vec<u8>,
}

impl<'a> FieldValues<'a> {
    /// A message that occurs several times is the merge of its `parts`.
    fn read(message: &MessageLayout, parts: &[WireValue<'a>]) -> Result<Self, Error> {
        let mut all = Self::default();
        let mut chosen = BTreeMap::new();
        for mut rest in parts.iter().map(|part| part.bytes) {
            while !rest.is_empty() {
                let mut found = wire::take_field(&mut rest, 0)?;
                let Some(at) = message.position(found.number) else {
                    all.unknown.extend(found.encoded);
                    continue;
                };
                let field = &message.fields[at];
                if let Some(previous) =
                    field.oneof.and_then(|oneof| chosen.insert(oneof, at)).filter(|previous| *previous != at)
                {
                    all.known.remove(&previous);
                }
                let values = all.known.entry(at).or_default();
                if found.wire_type == field.wire_type {
                    values.push(found.value);
                } else {
                    while !found.value.bytes.is_empty() && values.len() <= DECODED_BYTES_MAX / 2 {
                        values.push(wire::take_value(&mut found.value.bytes, field.wire_type)?);
                    }
                }
                // Each value takes at least a digit and a comma.
                check_size(values.len() * 2)?;
            }
        }
        Ok(all)
    }

    fn all(&self, at: usize) -> &[WireValue<'a>] {
        self.known.get(&at).map_or(&[], Vec::as_slice)
    }

    fn last(&self, at: usize) -> WireValue<'a> {
        self.all(at).last().copied().unwrap_or_default()
    }

    fn refuse_unknown(&self, message: &MessageLayout) -> Result<(), Error> {
        if self.unknown.is_empty() {
            Ok(())
        } else {
            Err(Error::new(format!("JSON cannot show the unknown fields in this {}", message.name())))
        }
    }
}

struct Decoder<'a> {
    layouts: &'a Layouts,
    out: String,
    /// The open objects and arrays.
    open: usize,
}

impl Decoder<'_> {
    fn message(
        &mut self,
        message: &MessageLayout,
        parts: &[WireValue<'_>],
        depth: usize,
    ) -> Result<(), Error> {
        wire::check_depth(depth)?;
        let values = FieldValues::read(message, parts)?;
        match message.well_known {
            Some(WellKnown::Collection) => {
                values.refuse_unknown(message)?;
                return self.field(&message.fields[0], values.all(0), depth);
            }
            Some(WellKnown::Value) => return self.dynamic_value(message, &values, depth),
            // The others can be shown as plain messages.
            _ if !values.unknown.is_empty() => {}
            Some(WellKnown::Any) => return self.any(&values, depth),
            Some(WellKnown::Wrapper) => return self.field(&message.fields[0], values.all(0), depth),
            Some(WellKnown::Text(form)) => {
                if let Some(text) =
                    form.format(&parts.iter().flat_map(|part| part.bytes).copied().collect::<Vec<_>>())
                {
                    return self.write(Quoted(&text));
                }
            }
            None => {}
        }
        self.open('{')?;
        self.members(message, values, depth)?;
        self.close('}')
    }

    fn members(
        &mut self,
        message: &MessageLayout,
        mut values: FieldValues<'_>,
        depth: usize,
    ) -> Result<(), Error> {
        for at in &message.implicit {
            values.known.entry(*at).or_default();
        }
        for (at, values) in &values.known {
            let field = &message.fields[*at];
            self.key(&field.name)?;
            self.field(field, values, depth).map_err(|error| error.within(&field.name))?;
        }
        if values.unknown.is_empty() {
            Ok(())
        } else {
            self.string_member(UNKNOWN_KEY, &BASE64.encode(values.unknown))
        }
    }

    fn field(&mut self, field: &FieldLayout, values: &[WireValue<'_>], depth: usize) -> Result<(), Error> {
        if let Some(entry) = self.layouts.of_field(field).filter(|_| field.is_map) {
            return self.map(entry, values, depth + 1);
        } else if field.label != Label::Repeated {
            return self.value(field, values, depth);
        }
        self.open('[')?;
        for (index, value) in values.iter().enumerate() {
            self.separate();
            self.value(field, &[*value], depth).map_err(|error| error.within(format_args!("[{index}]")))?;
        }
        self.close(']')
    }

    fn value(&mut self, field: &FieldLayout, parts: &[WireValue<'_>], depth: usize) -> Result<(), Error> {
        match self.layouts.of_field(field) {
            Some(message) => self.message(message, parts, depth + 1),
            None => self.write(scalar::to_json(&field.kind, parts.last().copied().unwrap_or_default())),
        }
    }

    fn map(&mut self, entry: &MessageLayout, entries: &[WireValue<'_>], depth: usize) -> Result<(), Error> {
        let mut by_key = BTreeMap::new();
        for one in entries {
            let values = FieldValues::read(entry, &[*one])?;
            values.refuse_unknown(entry)?;
            let key = match scalar::to_json(&entry.fields[0].kind, values.last(0)) {
                Json::String(text) => text,
                other => other.to_string(),
            };
            by_key.insert(key, values.all(1).to_vec());
        }
        self.open('{')?;
        for (key, parts) in by_key {
            self.key(&key)?;
            self.value(&entry.fields[1], &parts, depth)
                .map_err(|error| error.within(format_args!("{key:.100}")))?;
        }
        self.close('}')
    }

    fn dynamic_value(
        &mut self,
        message: &MessageLayout,
        values: &FieldValues<'_>,
        depth: usize,
    ) -> Result<(), Error> {
        values.refuse_unknown(message)?;
        let Some((at, parts)) = values.known.first_key_value().filter(|(at, _)| **at > 0) else {
            return self.write("null");
        };
        let field = &message.fields[*at];
        if field.kind == Kind::Double && !f64::from_bits(values.last(*at).bits).is_finite() {
            return Err(Error::new("JSON cannot show NaN or infinity in a google.protobuf.Value"));
        }
        self.value(field, parts, depth)
    }

    fn any(&mut self, values: &FieldValues<'_>, depth: usize) -> Result<(), Error> {
        let (url, content) = (String::from_utf8_lossy(values.last(0).bytes), values.last(1));
        self.open('{')?;
        if !url.is_empty() || !content.bytes.is_empty() {
            self.string_member("@type", &url)?;
            match self
                .layouts
                .of_type_url(&url)
                .filter(|inner| self.layouts.validate(inner, content.bytes, depth + 1).is_ok())
            {
                Some(inner) if inner.well_known.is_some() => {
                    self.key("value")?;
                    self.message(inner, &[content], depth + 1)?;
                }
                Some(inner) => self.members(inner, FieldValues::read(inner, &[content])?, depth + 1)?,
                None => self.string_member(OPAQUE_KEY, &BASE64.encode(content.bytes))?,
            }
        }
        self.close('}')
    }

    fn string_member(&mut self, key: &str, text: &str) -> Result<(), Error> {
        self.key(key)?;
        self.write(Quoted(text))
    }

    fn key(&mut self, key: &str) -> Result<(), Error> {
        self.separate();
        self.write(format_args!("{}:", Quoted(key)))
    }

    fn separate(&mut self) {
        if !self.out.ends_with(['{', '[']) {
            self.out.push(',');
        }
    }

    fn open(&mut self, bracket: char) -> Result<(), Error> {
        wire::check_depth(self.open)?;
        self.open += 1;
        self.write(bracket)
    }

    fn close(&mut self, bracket: char) -> Result<(), Error> {
        self.open -= 1;
        self.write(bracket)
    }

    fn write(&mut self, text: impl Display) -> Result<(), Error> {
        write!(self.out, "{text}").map_err(Error::new)?;
        check_size(self.out.len())
    }
}

fn check_size(bytes: usize) -> Result<(), Error> {
    if bytes > DECODED_BYTES_MAX {
        Err(Error::new(format!("the JSON has more than {DECODED_BYTES_MAX} bytes")))
    } else {
        Ok(())
    }
}
