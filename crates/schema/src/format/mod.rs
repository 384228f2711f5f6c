//! What the schema formats have in common: the [`Format`] trait, their errors and their limits.
//!
//! Schemas and payloads are untrusted. No format does I/O, and each works within [`limits`] on a stack of 2 MiB.

pub mod json;
pub mod limits;
mod source;

use std::fmt;

pub use self::source::Source;

/// A parsed schema with everything that it references.
///
/// `message` is Protobuf's list of message indexes. The other formats ignore it.
pub trait Format: Send + Sync + Sized {
    /// `references` has the indirect references too, each after those that it needs.
    fn parse(text: &str, references: &[Source<'_>]) -> Result<Self, Error>;

    /// The text that a registry stores and compares. It keeps the meaning and the order of the source, but not its layout.
    fn canonical(&self) -> String;

    /// Like [`canonical`](Self::canonical), with one spelling and order wherever these have no meaning.
    fn normalized(&self) -> String;

    /// A text that is the same for all spellings that clients take for one schema.
    fn identity(&self, normalize: bool) -> String {
        if normalize { self.normalized() } else { self.canonical() }
    }

    /// What the schema's author should know, although it is valid.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// Why this schema cannot read everything that `writer` allows. A comparison that exceeds a limit is also reported here.
    fn incompatibilities(&self, writer: &Self, sides: Sides<'_>) -> Vec<Incompatibility>;

    /// The name that the record name strategies use in a subject.
    fn record_name(&self, message: &[u32]) -> Option<String>;

    /// Checks that all of `payload` is one value of this schema.
    fn validate(&self, message: &[u32], payload: &[u8]) -> Result<(), Error>;

    /// The payload as one line of JSON, with exact numbers.
    fn decode(&self, message: &[u32], payload: &[u8]) -> Result<String, Error>;

    /// Appends the payload for a JSON text. It accepts whatever [`decode`](Self::decode) returns, and drops no field.
    fn encode(&self, message: &[u32], json: &str, payload: &mut Vec<u8>) -> Result<(), Error>;
}

/// What messages call the two schemas of a comparison, such as "the new schema" and "version 3".
#[derive(Clone, Copy, Debug)]
pub struct Sides<'a> {
    /// The schema that reads.
    pub reader: &'a str,
    /// The schema that wrote.
    pub writer: &'a str,
}

/// One reason why a schema cannot read another's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incompatibility {
    /// A stable name, such as `READER_FIELD_MISSING_DEFAULT_VALUE`.
    pub kind: &'static str,
    /// The field, such as `customer.address.zip`. Empty for the schema as a whole.
    pub path: String,
    /// The cause, and a remedy if there is one.
    pub message: String,
}

/// Why a schema, a payload or a JSON value is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// The field, such as `items[2].price`. Empty if there is none.
    pub path: String,
    /// The cause.
    pub message: String,
}

impl Error {
    /// An error without a field.
    pub fn new(message: impl fmt::Display) -> Self {
        Self { path: String::new(), message: message.to_string() }
    }

    /// Prefixes the path with a field name, or an index such as `[2]`.
    #[must_use]
    pub fn within(mut self, parent: impl fmt::Display) -> Self {
        let dot = if self.path.is_empty() || self.path.starts_with('[') { "" } else { "." };
        self.path = format!("{parent}{dot}{}", self.path);
        self
    }
}

impl std::error::Error for Error {}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_at(f, &self.path, &self.message)
    }
}

impl fmt::Display for Incompatibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_at(f, &self.path, &self.message)?;
        write!(f, " ({})", self.kind)
    }
}

fn write_at(f: &mut fmt::Formatter<'_>, path: &str, message: &str) -> fmt::Result {
    if path.is_empty() { f.write_str(message) } else { write!(f, "field '{path}': {message}") }
}
