//! What recovery reads. Nothing here changes a file.

mod aborted;
mod directory;
mod tail;

pub(super) use aborted::{AbortEvidence, aborted};
pub(super) use directory::{HeadSeals, Listing, directory, heads};
pub(super) use tail::{Scanned, SegmentScan, epochs, tail};
