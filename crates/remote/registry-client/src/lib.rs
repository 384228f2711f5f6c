//! A client for Semel's schema registry, or any other with Confluent's REST interface.
//!
//! [`Registry`] makes the calls. [`Decoder`] and [`Encoder`] convert between records and JSON.
//!
//! Invariants:
//! - only a registry's own error code means "not found": a proxy's 404 or a wrong path is an outage;
//! - responses, references and the cache are bounded;
//! - errors never contain credentials.

mod calls;
mod codec;
mod error;
mod http;
pub mod import;
mod migrate;
mod resolve;
mod retry;
#[cfg(test)]
mod tests;
mod text;
mod tls;

pub use calls::{Definition, Deleted, SchemaVersion, SubjectVersion, Verdict, Version, optional};
pub use codec::{Decoded, Decoder, Encoder, SchemaChoice};
pub use error::{Error, ErrorKind};
pub use http::{Authorization, Registry};
pub use migrate::StoredVersion;
pub use resolve::Resolved;
pub use retry::retry;
pub use semel_schema::subjects::split_context;
pub use text::{Change, DiffLine, diff, pretty};
