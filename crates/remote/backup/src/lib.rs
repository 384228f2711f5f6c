//! Internal. A backup in an object store: how its objects are written and read, and which may be deleted.
//!
//! A cut lists each partition's batches as extents of data objects. It starts as a copy of its parent's lists, and needs no other cut
//! to be restored. Every `bucket` here is a cluster's prefix.
//!
//! Invariants:
//! - No name is given to two contents, and every byte that is read is under a checksum.
//! - A cut is written after all that it lists.
//! - A cut lists only what its parent lists, and objects with a higher number than its parent's. The [`sweep`] rests on that.
//!
//! Start with [`CutManifest`], then [`write_cut`]. [`semel_cut`] decides what is written.

mod error;
mod format;
mod read;
pub mod sweep;
mod write;

pub use error::Error;
pub use format::{decode_copies, decode_cut, encode_copies, encode_cut};
pub use read::{list_all_cuts, list_cuts, log_extents, oldest_image, read_cut, read_extent, read_image};
pub use semel_cut::{Copies, CutManifest, CutName, Extent, KeyFile, ObjectId, PartitionCopy, history};
pub use write::{DataObject, OBJECT_BYTES, write_cut, write_pages};

#[cfg(test)]
mod tests;
