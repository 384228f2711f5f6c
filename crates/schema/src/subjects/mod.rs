//! The schema registry's core: its state, the records of `_schemas`, and the decision on every REST request.
//!
//! It does no I/O. A shell passes each record to [`State::apply`] and each [`Request`] to [`decide`], and appends the
//! resulting records on the condition that the log has not grown.
//!
//! - An id never stands for two schemas. The highest id has its own record, and an id that loses a version or is claimed
//!   by a conflicting record is *pinned* to its schema's fingerprint by another.
//! - Contexts have their own ids. New ones come from one counter, so only imported ids can occur twice.
//! - Compaction does not change the state. Where another writer's record would break that, the next write repairs it.
//! - Loading parses no schema, unless two records have different texts for one id.
//!
//! Start at `rest/routes.rs`, `ops/register.rs` and `state/apply.rs`.

mod contexts;
mod definition;
mod error;
mod ops;
mod parser;
mod rest;
mod rights;
mod settings;
mod state;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

pub use crate::subjects::{
    contexts::{qualify, split_context},
    ops::{Context, Decision, decide},
    rest::{HttpRequest, Request, Response, content_type},
    rights::{Access, Denial, Resource, Rights, Unrestricted},
    state::{Export, ExportedVersion, Skipped, State, record::Record},
};

/// The size of a request's body. It leaves room for escaping the largest schema.
pub const BODY_BYTES_MAX: usize = 4 << 20;
/// The size of the records of one [`Decision`].
pub const BATCH_BYTES_MAX: usize = 8 << 20;
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// The size of a subject's or a reference's name.
const NAME_BYTES_MAX: usize = 1024;

type Subject = std::sync::Arc<str>;

fn names_context(subject: &str) -> bool {
    subject.starts_with(":.") || subject.starts_with(":*:")
}

fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("all maps have string keys")
}

/// Whether a value is what clients send for a feature that they do not use.
fn is_blank(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Bool(true) | Value::Number(_) => false,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_blank),
    }
}

fn null_as_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    input: D,
) -> Result<T, D::Error> {
    Option::deserialize(input).map(Option::unwrap_or_default)
}
