//! A backup in an object store: how its objects are written and read, and which may be deleted.
//!
//! A cut lists each partition's batches as extents of data objects. It starts as a copy of its parent's lists, and needs no other cut
//! to be restored. Every `bucket` here is a cluster's prefix.
//!
//! Invariants:
//! - No name is given to two contents, and every byte that is read is under a checksum.
//! - A cut is written after all that it lists.
//! - A cut lists only what its parent lists, and objects with a higher number than its parent's. The [`sweep`] rests on that.
//! - Only a listing of all cuts for a user takes requests or memory in proportion to the backup's age.
//!
//! Start with [`CutManifest`], then [`write_cut`]. [`semel_object_storage::cut`] decides what is written.

pub mod audit;
mod cuts;
mod error;
mod format;
mod holds;
mod named;
mod read;
pub mod sweep;
mod write;

pub use cuts::{NewestFirst, list_cuts, numbered_cut, oldest_cut};
pub use error::Error;
pub use format::{decode_copies, decode_cut, encode_copies, encode_cut};
pub use holds::Hold;
pub use read::{log_extents, oldest_image, read_cut, read_extent, read_image, restore_bytes};
pub use semel_object_storage::cut::{
    Copies, CutManifest, CutName, DATA, Extent, KeyFile, ObjectId, PartitionCopy, history,
};
pub use write::{DataObject, OBJECT_BYTES, fold_pages, write_cut};

#[cfg(test)]
mod tests;
