//! Internal. A backup in an object store: its objects, what a cut adds to them, how they are read, and which may be deleted.
//!
//! A cut lists each partition's batches as extents of data objects. It starts as a copy of its parent's lists, and needs no other cut
//! to be restored. Every `bucket` here is a cluster's prefix.
//!
//! Invariants:
//! - No name is given to two contents, and every byte that is read is under a checksum.
//! - A cut is written after all that it lists.
//! - A cut lists only what its parent lists, and objects with a higher number than its parent's. The [`sweep`] rests on that.
//!
//! Start with [`Cut`], then [`plan`].

mod cut;
mod error;
mod format;
pub mod history;
mod names;
pub mod plan;
mod read;
pub mod sweep;
mod write;

pub use cut::{Copies, Cut, Extent, KeyFile, PartitionCopy};
pub use error::Error;
pub use format::{decode_copies, encode_copies};
pub use names::{CutName, ObjectId};
pub use read::{list_all_cuts, list_cuts, log_extents, oldest_image, read_cut, read_extent, read_image};
pub use write::{DataObject, OBJECT_BYTES, write_cut, write_pages};

#[cfg(test)]
mod tests;
