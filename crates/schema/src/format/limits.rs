//! The limits on schemas and payloads.

/// The size of one schema's text.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// The size of a schema together with everything that it references.
pub const RESOLVED_BYTES_MAX: usize = 4 << 20;
/// The direct and indirect references of one schema.
pub const REFERENCES_MAX: usize = 256;
/// The nesting of a schema's text, and of a value.
pub const DEPTH_MAX: usize = 100;
/// The size of the JSON for one payload.
pub const DECODED_BYTES_MAX: usize = 16 << 20;
/// The incompatibilities that one comparison reports.
pub const INCOMPATIBILITIES_MAX: usize = 100;
