//! What a mirror decides: what to copy from another cluster, whether both logs are still the same, what to write back, and
//! when the topics may move. It does no I/O and reads no clock.
//!
//! Invariants:
//! - A copied record has the source's offset and bytes. Nothing is appended before the copy's last batch is confirmed at the source.
//! - Below [`Progress::compared`](semel_metadata::mirror::Progress::compared), a `read_committed` consumer gets the same records from
//!   both clusters, or the same table if the topic is compacted. Otherwise the topic stops with a reason.
//! - Topics move only in a state that both clusters had at one moment, with no open transaction.
//!
//! Start with [`PartitionMirror`], which a partition's leader runs, and then [`proof`] and [`cutover`].

mod batches;
pub mod catalog;
mod comparer;
mod copier;
pub mod cutover;
mod fault;
mod log;
mod partition;
mod pauses;
pub mod proof;
#[cfg(test)]
mod tests;
mod writer;

pub use comparer::Ticket;
pub use copier::Step;
pub use fault::Fault;
pub use log::{Bounds, Local, OpenTransaction, Read};
pub use partition::{Job, Now, PartitionMirror, Report};
pub use writer::{ENDS_AGE_MAX, Next, Write};
