//! Values and files as people type and save them: one parser for each kind, shared by flags, files, variables and settings.
//!
//! It does no I/O and reads no clock. What could mean two things is an error that names both; nothing is guessed.

mod address;
mod properties;
mod quantity;
mod re2;
mod text;

pub use address::{AddressError, address};
pub use properties::{PropertiesError, Property, properties};
pub use quantity::{QuantityError, duration, integer, size};
pub use re2::whole_re2;
pub use text::{EncodingError, decode, escaped, list, nearest};
