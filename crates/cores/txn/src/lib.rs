//! Transactions of one shard: who may write under a transactional id, what its open transaction has touched, and which
//! markers are still owed.
//!
//! A state machine over one partition of `__transaction_state`, in Kafka's own records. It decides on
//! [`Request`]s and never does I/O, reads a clock or draws an id: times, new producer ids and the results of markers
//! come in with requests.
//!
//! Invariants ([`Transactions::invariants`] checks those that one state can show):
//! - A decided transaction (Prepare is in the log) ends in the decided direction, and the next one under its id begins
//!   only when every partition it touched has its marker.
//! - What a fenced producer asks for changes nothing.
//! - Markers owed follow from committed state alone: a new owner finds the same ones.
//! - Everything that waits is bounded.
//!
//! # What older clients are promised
//!
//! In Kafka's older protocol (EndTxn up to v4) all transactions of a producer have one epoch, so an EndTxn that was delayed
//! in the network can end the *next* transaction. [`guard`] refuses it; its docs say what that rests on.
//!
//! Start with [`transaction`] (the state of one id), then [`machine`] (requests and the one `match`), then `ops`, a file
//! per operation.

pub mod asking;
pub mod config;
pub mod deferred;
pub mod error;
pub mod guard;
pub mod machine;
pub mod ops;
pub mod placing;
pub mod record;
mod role;
pub mod transaction;
pub mod verification;

#[cfg(test)]
mod driver_tests;
#[cfg(test)]
mod model;
#[cfg(test)]
mod script_tests;

pub use config::Config;
pub use error::Error;
pub use guard::{Connection, Sent};
pub use machine::{Reply, Request, Timer, Totals, Transactions, Wait};
pub use ops::hold::DrainCommits;
pub use ops::{
    abort::AbortTransaction,
    add_offsets::AddOffsets,
    add_partitions::{AddPartitions, VerifyPartitions},
    describe::{Describe, Description},
    end::EndTransaction,
    init_producer::InitProducer,
    list::{List, Listed},
    markers::{Marker, MarkerResults},
};
pub use record::Record;
pub use role::TransactionRole;
pub use transaction::{
    LastAbort, Partition, Producer, State, Transaction, TransactionVersion, TransactionalId,
};
