//! Avro schemas: parsing, text form, compatibility, and conversion between payloads and JSON.
//!
//! Apache Avro's Java library is the reference, and `tests/e2e/schemas/avro.rs` compares this module with it.
//! Start reading at `model`.
//!
//! The `apache-avro` crate (0.23) does not fit a registry. It drops the properties of primitive types, such as
//! `avro.java.string`, and sorts the others, so it cannot return the text that Java clients register. Its
//! compatibility check returns one error and, unlike Java's, compares the precision and scale of decimals. Its
//! decoder is bounded, but only by limits that apply to the whole process.

mod compatibility;
mod model;
mod parse;
mod payload;
#[cfg(test)]
mod tests;
mod text;

use crate::{
    avro::model::{Type, TypeId},
    format::{Error, Format, Incompatibility, Sides, Source, json::Json},
};

/// An Avro schema with the types that it references.
#[derive(Debug)]
pub struct AvroSchema {
    types: Vec<Type>,
    root: TypeId,
    /// The types before this one come from references.
    first_own: TypeId,
    /// The first construct that only older Avro libraries accept.
    obsolete: Option<Error>,
}

impl AvroSchema {
    /// Refuses what current Avro libraries refuse, such as a default of the wrong type or a hyphen in a namespace.
    ///
    /// [`Format::parse`] accepts these, because existing registries hold such schemas and their records must stay readable.
    pub fn check_strict(&self) -> Result<(), Error> {
        self.obsolete.clone().map_or_else(|| payload::check_defaults(self, self.first_own), Err)
    }
}

impl Format for AvroSchema {
    fn parse(text: &str, references: &[Source<'_>]) -> Result<Self, Error> {
        parse::parse(text, references)
    }

    fn canonical(&self) -> String {
        text::render(self, false)
    }

    fn normalized(&self) -> String {
        text::render(self, true)
    }

    fn identity(&self, _: bool) -> String {
        // Cut off at the limit of depth, the text would stand for several schemas.
        Some(text::render_whole(self))
            .filter(|text| Json::parse(text).is_ok())
            .unwrap_or_else(|| self.normalized())
    }

    fn incompatibilities(&self, writer: &Self, sides: Sides<'_>) -> Vec<Incompatibility> {
        compatibility::compare(self, writer, sides)
    }

    fn record_name(&self, _: &[u32]) -> Option<String> {
        self.types[self.root].named.as_ref().map(|named| named.name.full.clone())
    }

    fn validate(&self, _: &[u32], payload: &[u8]) -> Result<(), Error> {
        payload::read::<false>(self, payload).map(drop)
    }

    fn decode(&self, _: &[u32], payload: &[u8]) -> Result<String, Error> {
        payload::read::<true>(self, payload)
    }

    fn encode(&self, _: &[u32], json: &str, payload: &mut Vec<u8>) -> Result<(), Error> {
        let written = payload::write(self, json)?;
        // Defaults can take a value past the limits of readers.
        self.validate(&[], &written)?;
        payload.extend(written);
        Ok(())
    }
}

/// Returns an [`Error`] with a formatted message.
macro_rules! bail {
    ($($message:tt)*) => {
        return Err(crate::format::Error::new(format_args!($($message)*)))
    };
}
use bail;

/// The first few of `names`, for a message.
fn list<'a>(mut names: impl Iterator<Item = &'a str>) -> String {
    let shown = names.by_ref().take(10).collect::<Vec<_>>().join(", ");
    format!("[{shown}{}]", if names.next().is_some() { ", ..." } else { "" })
}
