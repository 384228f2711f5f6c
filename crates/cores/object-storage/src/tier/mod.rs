//! Internal to Semel.
//! Tiered storage without I/O: the objects of a partition, their list, what retention removes, and what may be deleted.
//!
//! ```text
//! tiered/<topic id>/<partition>/<entry>.batches    record batches, and the aborted transactions among them   object
//!                               <entry>.page       the names of up to 512 of those                           list
//!                               <entry>.manifest   the names of the pages, and of the objects behind them    list
//! ```
//!
//! `Store::upload_bound` decides what may be uploaded, and `Replica::retention_bound` what may then be deleted locally.
//!
//! Invariants:
//! - An object counts once the partition's pointer leads to it. A list has no gaps.
//! - A name has all that a list says of its object, so lists can be [rebuilt](rebuild) from the names in the store.
//! - A later list has only objects of the earlier one, or with a later sequence number. So [`garbage`] needs no clock.
//!
//! Start with [`Uploader::step`]. Brokers and the simulator both run it, each with an [`UploadHost`] of its own.

mod entry;
mod host;
mod list;
pub mod object;
mod recovery;
mod sweep;
#[cfg(test)]
mod tests;
mod upload;

pub use entry::{Entry, Kind, ROOT, Stamp, directory};
pub use host::{LeaderState, LogRead, UploadHost};
pub use list::{List, Retention, Sealed, keys};
pub use recovery::{Adopted, LocalLog, Replay, adopt, last_upload, plan_replay, rebuild};
pub use sweep::{garbage, is_deleted, plan_sweep};
pub use upload::{Uploader, is_discard_unrecorded};
