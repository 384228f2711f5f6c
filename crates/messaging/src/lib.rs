//! Internal. The decisions behind Publish, Subscribe and Process, without I/O. The broker and the simulator both run them.
//!
//! Invariants:
//! - a commit covers a gapless run of each partition's records, with all their outputs;
//! - a partition is released to the group only when no commit for it is due or running.
//!
//! Start with [`queue`], or with [`ledger`] for Subscribe.

pub mod assignment;
pub mod ledger;
pub mod queue;
