//! Values and files as people type and save them: one parser for each kind, shared by flags, files, variables and settings.
//!
//! It opens no file and reads no clock. What could mean two things is an error that names both; nothing is guessed.

mod address;
mod file;
mod properties;
mod quantity;
mod re2;
mod text;

pub use address::{AddressError, address};
pub use file::{password, read_bytes, read_text};
pub use properties::{PropertiesError, Property, properties};
pub use quantity::{QuantityError, duration, integer, size};
pub use re2::whole_re2;
pub use text::{EncodingError, decode, escaped, escaped_json, list, nearest};
