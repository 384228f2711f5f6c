//! Validates produced records against the schemas of a registry.
//!
//! Invariants:
//! - a record is refused for its schema id only by a lookup that began after the record arrived;
//! - a failed lookup never makes a record invalid, and never removes a cached schema;
//! - lookups and cached schemas count against the user who caused them.
//!
//! Start with `batch.rs`, then [`Validator`].

mod batch;
mod cache;
mod source;
mod timer;
mod validator;

pub use source::{InvalidSetting, SchemaSource};
pub use validator::{Validator, ValidatorMetrics};
