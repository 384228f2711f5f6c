//! The decisions behind Publish, Subscribe and queues, without I/O. The broker and the simulator both run them.
//!
//! Invariants:
//! - a commit covers a gapless run of each partition's records, with all their outputs;
//! - a call or a transaction is safe to repeat only if none of its requests can have had an effect;
//! - a partition is released to the group only when no commit for it is due or running.
//!
//! Start with [`queue`], or with [`ledger`] for Subscribe.

pub mod assignment;
pub mod error;
pub mod incarnation;
pub mod ledger;
pub mod member;
pub mod producer;
pub mod publish;
pub mod queue;
pub mod start;
pub mod transaction;
