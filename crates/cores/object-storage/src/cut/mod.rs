//! Consistent cuts of a cluster: an end for every partition, such that the logs up to those ends hold exactly the transactions
//! that had committed at one instant, with the consumer offsets that go with them (invariant 22).
//!
//! No log says which transaction read whose output, so a cut cannot be chosen afterwards. It is taken while commits are paused:
//!
//! 1. **Prepare.** Wait for the commit markers that are owed, without pausing anything, and note where the partitions start. Whatever is
//!    down or stuck fails the attempt here, at no cost to clients.
//! 2. **Hold and drain.** Every transaction shard parks new commits, and answers when it owes no commit marker.
//! 3. **Note the ends of `__consumer_offsets` and of the state of queues**, then read the metadata.
//! 4. **Note the ends of all other partitions.** A plain offset commit follows the reads and writes that it covers, so these have them.
//! 5. **Release.** Each shard confirms, under a lease that the controllers have just confirmed, that its hold never lapsed.
//! 6. **Confirm** by the metadata that the ends came from the leaders, and that no shard was added.
//!
//! A transaction that was decided before the last shard was held has all its markers below the ends. Any other has no commit marker
//! there, and a restore aborts it. No step looks at a producer's epoch, so transaction versions 1 and 2 are alike.
//!
//! Markers that no coordinator of this cluster decides are not held: those that a mirror copies, and an operator's WriteTxnMarkers.
//!
//! This module does no I/O and reads no clock. Brokers and the simulator both run [`take_cuts`], each with a [`TakerHost`] of its own.
//! Start with `attempt.rs` for the steps above, then `taker.rs` and [`copy`].

mod attempt;
mod calls;
pub mod copy;
pub mod history;
mod host;
mod manifest;
mod names;
mod pacing;
mod plan;
mod survey;
mod taker;
#[cfg(test)]
mod tests;
mod void;

pub use host::{
    AttemptHost, Call, CoordinatorCall, CutStore, Damage, End, LeaderCall, LeaderUpload, Prepared,
    StoreError, TakerEvent, TakerHost,
};
pub use manifest::{Copies, CutManifest, Extent, KeyFile, PartitionCopy, covers, total_bytes};
pub use names::{CUTS, CutName, DATA, ObjectId};
pub use plan::{OWN_BYTES_MIN, lasting_bytes_min};
pub use survey::taker;
pub use taker::{PARENT_DISTANCE_MAX, take_cuts};
pub use void::Void;
