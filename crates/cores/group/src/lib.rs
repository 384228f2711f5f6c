//! The group coordinator's decisions: who is in a group, who gets which partition, and how far each group has read.
//!
//! [`Group`] is one shard, a partition of `__consumer_offsets`, as a replicated state machine. It knows four kinds of
//! groups: classic ones, where a member assigns; those of KIP-848, where the coordinator does; those of Kafka Streams
//! (KIP-1071), where it assigns tasks; and share groups (KIP-932), whose members all read the same partitions. This crate must
//! never open a file or socket, wait, or read a clock: time, entropy, timers and the log are its shell's
//! (`semel-group-coordinator`).
//!
//! Invariants:
//! - In a generation each partition has at most one owner, as far as the leader's assignment says so: a member gets its
//!   part only when the whole is in the log.
//! - No commit of an older generation or member epoch, nor of a replaced static member, is accepted.
//! - Offsets committed in a transaction count from its marker on, all or none, and only if the transaction was open.
//! - Offsets never expire while a member that is subscribed to their topic lives.
//! - Replaying the log, or a snapshot, gives every stored part of the state; what Kafka keeps only in memory is soft.
//! - No request looks at every group: there are indexes for expiry, for topics and for open transactions.
//!
//! Start with [`machine`] (the state and the one `match`), then [`classic`], [`offsets`], [`consumer`], [`streams`] and
//! [`share`]; [`records`] is how the state stands in the log.

mod bounds;
pub mod classic;
mod config;
pub mod consumer;
mod error;
pub mod groups;
mod ids;
pub mod machine;
pub mod offsets;
#[cfg(test)]
mod property_tests;
pub mod records;
mod role;
pub mod share;
pub mod streams;
#[cfg(test)]
mod testing;

pub use bounds::MemberFootprint;
pub use config::{Config, ConfigError, Membership, StreamsConfig};
pub use error::Error;
pub use ids::{GroupId, InstanceId, MemberId};
pub use machine::{Group, GroupState, Record, Reply, Request, Timer, Wait};
pub use role::GroupRole;
