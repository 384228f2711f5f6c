//! JSON as a payload.

use std::collections::{BTreeMap, BTreeSet};

use prost::encoding::WireType;
use prost_reflect::Kind;
use prost_types::field_descriptor_proto::Label;

use super::{
    FieldLayout, Layouts, MessageLayout, OPAQUE_KEY, UNKNOWN_KEY, WellKnown,
    scalar::{self, expected},
};
use crate::{
    format::{Error, json::Json},
    protobuf::wire::{self, put_field},
};

type Encoded = Result<Vec<u8>, Error>;

pub(crate) fn encode(layouts: &Layouts, message: &MessageLayout, json: &str) -> Encoded {
    Encoder(layouts).message(message, &Json::parse_unique(json)?, 0)
}

struct Encoder<'a>(&'a Layouts);

impl Encoder<'_> {
    fn message(&self, message: &MessageLayout, json: &Json, depth: usize) -> Encoded {
        wire::check_depth(depth)?;
        match (message.well_known, json) {
            (Some(WellKnown::Value), _) => {
                let at = match json {
                    Json::Null => 0,
                    Json::Number(_) => 1,
                    Json::String(_) => 2,
                    Json::Bool(_) => 3,
                    Json::Object(_) => 4,
                    Json::Array(_) => 5,
                };
                self.field(&message.fields[at], json, depth)
            }
            (Some(WellKnown::Collection), _) => self.field(&message.fields[0], json, depth),
            (Some(WellKnown::Any), Json::Object(members))
                if !members.is_empty() && (json.get("@type").is_some() || json.get("type_url").is_none()) =>
            {
                self.any(json.get("@type"), members, depth + 1)
            }
            (_, Json::Object(members)) => self.members(message, members, depth),
            (Some(WellKnown::Wrapper), _) => self.field(&message.fields[0], json, depth),
            (Some(WellKnown::Text(form)), _) => {
                json.as_str().and_then(|text| form.parse(text)).ok_or_else(|| expected(form.example(), json))
            }
            (Some(WellKnown::Any) | None, _) => {
                Err(expected(&format!("an object for {}", message.name()), json))
            }
        }
    }

    /// Fields are written by number, so that equal keys have equal bytes and reach the same partition.
    fn members<'j>(
        &self,
        message: &MessageLayout,
        members: impl IntoIterator<Item = &'j (String, Json)>,
        depth: usize,
    ) -> Encoded {
        let mut fields = BTreeMap::new();
        let mut chosen = BTreeMap::new();
        for (key, json) in members {
            let within = |error: Error| error.within(format_args!("{key:.100}"));
            if key == UNKNOWN_KEY {
                fields.insert(u32::MAX, unknown_fields(message, json).map_err(within)?);
                continue;
            }
            let field =
                &message.fields[*message.by_name.get(key).ok_or_else(|| within(no_such_field(message)))?];
            if *json == Json::Null && !self.takes_null(field) {
                continue;
            }
            if fields.insert(field.number, self.field(field, json, depth).map_err(within)?).is_some() {
                return Err(within(Error::new("the field is given under both of its names")));
            }
            if let Some(other) = field.oneof.and_then(|oneof| chosen.insert(oneof, key)) {
                return Err(within(Error::new(format!(
                    "'{other}' is in the same oneof; set only one of them"
                ))));
            }
        }
        Ok(fields.into_values().collect::<Vec<_>>().concat())
    }

    fn takes_null(&self, field: &FieldLayout) -> bool {
        let is_value =
            self.0.of_field(field).is_some_and(|message| message.well_known == Some(WellKnown::Value));
        field.label != Label::Repeated && (is_value || scalar::is_null_value(&field.kind))
    }

    fn field(&self, field: &FieldLayout, json: &Json, depth: usize) -> Encoded {
        if let Some(entry) = self.0.of_field(field).filter(|_| field.is_map) {
            return self.map(field.number, entry, json, depth + 1);
        }
        let mut out = Vec::new();
        if field.label != Label::Repeated {
            let value = self.value(field, json, depth)?;
            let is_zero = if field.wire_type == WireType::LengthDelimited {
                value.is_empty()
            } else {
                value.iter().all(|byte| *byte == 0)
            };
            if field.has_presence || !is_zero {
                put_field(&mut out, field.number, field.wire_type, &value);
            }
            return Ok(out);
        }
        let mut packed = Vec::new();
        for (index, item) in json.as_array().ok_or_else(|| expected("an array", json))?.iter().enumerate() {
            let value =
                self.value(field, item, depth).map_err(|error| error.within(format_args!("[{index}]")))?;
            if field.is_packed {
                packed.extend(value);
            } else {
                put_field(&mut out, field.number, field.wire_type, &value);
            }
        }
        if !packed.is_empty() {
            put_field(&mut out, field.number, WireType::LengthDelimited, &packed);
        }
        Ok(out)
    }

    fn value(&self, field: &FieldLayout, json: &Json, depth: usize) -> Encoded {
        match self.0.of_field(field) {
            Some(message) => self.message(message, json, depth + 1),
            None => scalar::from_json(&field.kind, json),
        }
    }

    fn map(&self, number: u32, entry: &MessageLayout, json: &Json, depth: usize) -> Encoded {
        let (key_field, value_field) = (&entry.fields[0], &entry.fields[1]);
        let (mut out, mut keys) = (Vec::new(), BTreeSet::new());
        for (text, value) in json.as_object().ok_or_else(|| expected("an object", json))? {
            let within = |error: Error| error.within(format_args!("{text:.100}"));
            let key = text
                .parse()
                .ok()
                .filter(|_| key_field.kind == Kind::Bool)
                .map_or_else(|| text.as_str().into(), Json::Bool);
            let key = scalar::from_json(&key_field.kind, &key).map_err(within)?;
            let mut pair = Vec::new();
            put_field(&mut pair, 1, key_field.wire_type, &key);
            put_field(
                &mut pair,
                2,
                value_field.wire_type,
                &self.value(value_field, value, depth).map_err(within)?,
            );
            put_field(&mut out, number, WireType::LengthDelimited, &pair);
            if !keys.insert(key) {
                return Err(within(Error::new("the map has this key twice")));
            }
        }
        Ok(out)
    }

    fn any(&self, url: Option<&Json>, members: &[(String, Json)], depth: usize) -> Encoded {
        let url = url
            .and_then(Json::as_str)
            .ok_or_else(|| Error::new("an Any needs its type's URL in \"@type\""))?;
        let members: Vec<_> = members.iter().filter(|(key, _)| key != "@type").collect();
        let content = match (&members[..], self.0.of_type_url(url)) {
            ([(key, json)], _) if key == OPAQUE_KEY => scalar::bytes(json)?,
            (_, None) => {
                return Err(Error::new(format!(
                    "the schema has no type '{url:.200}'; give its bytes in \"{OPAQUE_KEY}\", in base64"
                )));
            }
            (_, Some(inner)) if inner.well_known.is_none() => {
                let content = self.members(inner, members, depth)?;
                self.0.validate(inner, &content, depth)?;
                content
            }
            ([(key, json)], Some(inner)) if key == "value" => {
                self.message(inner, json, depth).map_err(|error| error.within(key))?
            }
            (_, Some(inner)) => {
                return Err(Error::new(format!(
                    "an Any of {} needs exactly \"@type\" and \"value\"",
                    inner.name()
                )));
            }
        };
        Ok(prost::Message::encode_to_vec(&prost_types::Any { type_url: url.into(), value: content }))
    }
}

fn unknown_fields(message: &MessageLayout, json: &Json) -> Encoded {
    let bytes = scalar::bytes(json)?;
    let mut rest = &bytes[..];
    while !rest.is_empty() {
        if let Some(at) = message.position(wire::take_field(&mut rest, 0)?.number) {
            return Err(Error::new(format!(
                "it contains the field '{}'; set that by name",
                message.fields[at].name
            )));
        }
    }
    Ok(bytes)
}

fn no_such_field(message: &MessageLayout) -> Error {
    let names: Vec<_> = message.fields.iter().take(20).map(|field| field.name.as_str()).collect();
    let known = match message.fields.len() {
        0 => String::new(),
        1..=20 => format!("; its fields are {}", names.join(", ")),
        _ => format!("; its fields include {}", names.join(", ")),
    };
    Error::new(format!("{} has no such field{known}", message.name()))
}
