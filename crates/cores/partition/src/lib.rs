//! One replica of one partition: what may be appended to its log, what readers may see of it, and who is in sync.
//!
//! The core decides and the shell does: [`Replica::check_append`] looks at a batch and changes nothing, the shell
//! appends it to the log, [`Replica::apply`] takes note. Followers and recovery call only `apply`, so a state
//! can't differ between a replica that led and one that followed.
//!
//! This crate never does I/O, never reads a clock, never holds a record: it sees batch headers and markers.
//!
//! Invariants ([`Replica::invariants`] checks those that one replica can show):
//! - `log start ≤ last stable offset ≤ high watermark ≤ log end`, and `flushed end ≤ log end`.
//! - The high watermark of a replica goes back only if its log is cut below it.
//! - For each producer id and epoch each sequence is appended once and in order; the retry of one of the last
//!   five batches is answered with its first offset.
//! - A transaction's records lie at or above the last stable offset until its marker is below the high watermark, or
//!   in the snapshot that the replica was opened from. Either way the coordinator's decision is durable.
//! - The producer table outlives the records it came from, and is bounded.
//! - After a lease of an internal partition has begun, no append under an earlier one enters; a retry changes nothing.
//!
//! Start with [`replica`] (the state), then [`append`] (check and apply), [`producers`] (idempotence and
//! fencing), [`leader`] (in-sync replicas and the high watermark), [`flow`] (where a follower's log parts from its
//! leader's), [`throttle`] (how fast replicas are filled), [`lease`] (coordinators' appends),
//! [`verification`] (what waits until a coordinator has confirmed a transaction). A broker's decisions about its replicas are in
//! [`assignment`] (which to host), [`role`], [`acks`], [`alter_partition`] (changes of the ISR), [`fetcher`] and [`feed`] (the two ends
//! of a replication stream), [`FailedLogs`] (offline replicas) and [`invariants`]. `transactions` holds the last stable offset back,
//! `idempotency` decides on idempotency keys, and `tiered` keeps local records until they are uploaded.
//!
//! [`share`] has a share group's state of the partition.

pub mod acks;
pub mod alter_partition;
pub mod append;
pub mod assignment;
mod completeness;
pub mod config;
pub mod error;
mod failed;
pub mod feed;
pub mod fetcher;
pub mod flow;
pub mod holds;
pub mod idempotency;
pub mod invariants;
pub mod leader;
pub mod lease;
mod mirrored;
pub mod producers;
pub mod replica;
mod reports;
pub mod role;
pub mod share;
pub mod throttle;
pub mod tiered;
mod transactions;
mod truncation;
pub mod verification;

#[cfg(test)]
mod clock_tests;
#[cfg(test)]
mod late_tests;
#[cfg(test)]
mod property_tests;
#[cfg(test)]
mod script_tests;
#[cfg(test)]
mod testing;

pub use append::{
    Acks, AppendContext, Applied, CompletedTransaction, MarkerContext, MarkerVerdict,
    TransactionVerification, TransactionVersion, Verdict,
};
pub use completeness::Evidence;
pub use config::{Config, ConfigError, Durability};
pub use error::Error;
pub use failed::{FailedLogs, OfflineReport, steps_aside};
pub use flow::FlowStart;
pub use leader::{FollowerPosition, FollowerState, IsrChange, LeaderState};
pub use lease::{Lease, LeaseVerdict, is_retry};
pub use producers::{BATCHES_REMEMBERED, PRODUCER_BYTES, resends::Unanswered};
pub use replica::{Isolation, RecoveredLog, Replica, RoleKind, ServedBy};
pub use reports::{DueReports, LogReporter};
pub use truncation::{Truncation, TruncationRules};
pub use verification::{Held, Question, Settled, Verifications};
