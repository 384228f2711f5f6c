//! A schema of any format, and the [framing](frame) by which a record names its schema.
//!
//! [`avro`], [`json_schema`] and [`protobuf`] each implement one [`mod@format`]. [`subjects`] is the registry's state. Nothing here does I/O.

pub mod avro;
pub mod format;
pub mod frame;
pub mod json_schema;
pub mod protobuf;
mod resolver;
pub mod subjects;

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

pub use self::resolver::Resolver;
pub use crate::format::{Error, Incompatibility, Sides, Source, json, limits};
use crate::{
    avro::AvroSchema,
    format::Format,
    json_schema::JsonSchema,
    limits::{REFERENCES_MAX, RESOLVED_BYTES_MAX, SCHEMA_BYTES_MAX},
    protobuf::ProtobufSchema,
};

/// A schema's format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum SchemaType {
    /// Apache Avro.
    #[default]
    Avro,
    /// JSON Schema.
    Json,
    /// Protocol Buffers.
    Protobuf,
}

/// A schema's reference to a version of a subject.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reference {
    /// The type name, import path or URL in the referring schema.
    pub name: String,
    /// The subject of the referenced schema.
    pub subject: String,
    /// Its version. In a request, -1 is the latest.
    pub version: i32,
}

/// A parsed schema. Its methods are those of [`Format`].
pub struct Schema(Parsed);

enum Parsed {
    Avro(Box<AvroSchema>),
    Json(Box<JsonSchema>),
    Protobuf(Box<ProtobufSchema>),
}

macro_rules! dispatch {
    ($schema:ident.$($call:tt)*) => {
        match &$schema.0 {
            Parsed::Avro(one) => one.$($call)*,
            Parsed::Json(one) => one.$($call)*,
            Parsed::Protobuf(one) => one.$($call)*,
        }
    };
}

impl Schema {
    /// See [`Format::parse`]. This also checks the limits on sizes and references.
    pub fn parse(schema_type: SchemaType, text: &str, references: &[Source<'_>]) -> Result<Self, Error> {
        check_size(text)?;
        check_references(
            references.len(),
            text.len() + references.iter().map(|one| one.text.len()).sum::<usize>(),
        )?;
        let text = text.trim_start_matches('\u{feff}');
        Ok(Self(match schema_type {
            SchemaType::Avro => Parsed::Avro(Box::new(Format::parse(text, references)?)),
            SchemaType::Json => Parsed::Json(Box::new(Format::parse(text, references)?)),
            SchemaType::Protobuf => Parsed::Protobuf(Box::new(Format::parse(text, references)?)),
        }))
    }

    /// Refuses what [`parse`](Self::parse) accepts only so that schemas from more lenient registries can be imported.
    pub fn check_new(&self) -> Result<(), Error> {
        let Parsed::Protobuf(schema) = &self.0 else { return Ok(()) };
        schema.check_new()
    }

    /// Refuses what only older libraries accept.
    pub fn check_strict(&self) -> Result<(), Error> {
        let Parsed::Avro(schema) = &self.0 else { return Ok(()) };
        schema.check_strict()
    }

    /// Its format.
    pub const fn schema_type(&self) -> SchemaType {
        match self.0 {
            Parsed::Avro(_) => SchemaType::Avro,
            Parsed::Json(_) => SchemaType::Json,
            Parsed::Protobuf(_) => SchemaType::Protobuf,
        }
    }

    /// See [`Format::canonical`].
    pub fn canonical(&self) -> String {
        dispatch!(self.canonical())
    }

    /// See [`Format::normalized`].
    pub fn normalized(&self) -> String {
        dispatch!(self.normalized())
    }

    /// See [`Format::identity`].
    pub fn identity(&self, normalize: bool) -> String {
        dispatch!(self.identity(normalize))
    }

    /// The normalised identity of a Protobuf schema after another registry has printed its fields before its nested messages.
    pub fn reprinted(&self) -> Option<String> {
        let Parsed::Protobuf(schema) = &self.0 else { return None };
        schema.reprinted()
    }

    /// See [`Format::warnings`].
    pub fn warnings(&self) -> Vec<String> {
        dispatch!(self.warnings())
    }

    /// A Protobuf schema as a `FileDescriptorProto` in base64.
    pub fn serialized(&self) -> Option<String> {
        let Parsed::Protobuf(schema) = &self.0 else { return None };
        Some(schema.serialized())
    }

    /// The indexes of the Protobuf message with this name.
    pub fn message_indexes(&self, name: &str) -> Result<Vec<u32>, Error> {
        match &self.0 {
            Parsed::Protobuf(schema) => schema.message_indexes(name),
            _ => Err(Error::new(format!(
                "only Protobuf schemas have messages, and this schema is {}",
                self.schema_type()
            ))),
        }
    }

    /// See [`Format::incompatibilities`].
    pub fn incompatibilities(&self, writer: &Self, sides: Sides<'_>) -> Vec<Incompatibility> {
        match (&self.0, &writer.0) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => reader.incompatibilities(writer, sides),
            (Parsed::Json(reader), Parsed::Json(writer)) => reader.incompatibilities(writer, sides),
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => reader.incompatibilities(writer, sides),
            _ => vec![Incompatibility {
                kind: "SCHEMA_TYPE_CHANGED",
                path: String::new(),
                message: format!(
                    "{} is {}, but {} is {}",
                    sides.reader,
                    self.schema_type(),
                    sides.writer,
                    writer.schema_type()
                ),
            }],
        }
    }

    /// See [`Format::record_name`].
    pub fn record_name(&self, message: &[u32]) -> Option<String> {
        dispatch!(self.record_name(message))
    }

    /// The name of the Protobuf message that [`decode`](Self::decode) reads this payload as.
    pub fn message_name(&self, message: &[u32], payload: &[u8]) -> Option<String> {
        let Parsed::Protobuf(schema) = &self.0 else { return None };
        schema.message_name(message, payload)
    }

    /// See [`Format::validate`].
    pub fn validate(&self, message: &[u32], payload: &[u8]) -> Result<(), Error> {
        dispatch!(self.validate(message, payload))
    }

    /// See [`Format::decode`].
    pub fn decode(&self, message: &[u32], payload: &[u8]) -> Result<String, Error> {
        dispatch!(self.decode(message, payload))
    }

    /// A record's key or value for a JSON text, framed with this schema's `id`.
    pub fn encode(&self, id: i32, message: &[u32], json: &str) -> Result<Vec<u8>, Error> {
        let mut bytes = frame::prefix(id, (self.schema_type() == SchemaType::Protobuf).then_some(message));
        dispatch!(self.encode(message, json, &mut bytes))?;
        Ok(bytes)
    }
}

/// Fails if one schema's text exceeds the limit.
pub fn check_size(text: &str) -> Result<(), Error> {
    if text.len() > SCHEMA_BYTES_MAX {
        return Err(Error::new(format!(
            "the schema has {} bytes; the limit is {SCHEMA_BYTES_MAX}",
            text.len()
        )));
    }
    Ok(())
}

/// Fails if a schema's references so far, or their bytes, exceed the limits.
pub fn check_references(count: usize, bytes: usize) -> Result<(), Error> {
    if count > REFERENCES_MAX {
        Err(Error::new(format!("the schema has more than {REFERENCES_MAX} direct and indirect references")))
    } else if bytes > RESOLVED_BYTES_MAX {
        Err(Error::new(format!("the schema and its references have more than {RESOLVED_BYTES_MAX} bytes")))
    } else {
        Ok(())
    }
}

impl fmt::Debug for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Schema").field(&self.schema_type()).finish()
    }
}

impl fmt::Display for SchemaType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Avro => "AVRO",
            Self::Json => "JSON",
            Self::Protobuf => "PROTOBUF",
        })
    }
}

impl FromStr for SchemaType {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self, Error> {
        let found = [Self::Avro, Self::Json, Self::Protobuf]
            .into_iter()
            .find(|one| one.to_string().eq_ignore_ascii_case(name));
        found.ok_or_else(|| {
            Error::new(format!("unknown schema type '{name:.40}': expected AVRO, JSON or PROTOBUF"))
        })
    }
}
