//! Hosts the shards of a kind of coordinator: a [`Role`] brings the machine, this module everything else.
//!
//! A [`Host`] joins the controllers, holds the leases they give it, reads each shard's log from the partition's leader,
//! takes requests, appends their records, and answers when they are committed. It never knows what a transaction or a
//! group is. What a shard does next is decided by [`semel_rsm::shard`], without I/O; the loop around it only carries.
//!
//! Invariants:
//! - a reply leaves only after everything it was decided on is in the shard's log, replicated;
//! - one append of a shard is under way at a time, and a retry sends the same bytes for the same place: nothing is doubled;
//! - an owner that lost its lease is refused by the partition's leader, and answers nobody any more;
//! - queues, parked requests, appends and connections are bounded; at the bound the caller gets [`Unavailable::Busy`];
//! - each principal has its own share of a shard's queue and of its parked requests;
//! - a shard that cannot be loaded is tried again without end, and a health check is told why;
//! - a checkpoint is a cache: deleting or damaging it costs time at the next load, nothing else.
//!
//! Start with [`host`], then `worker.rs`; a role's `main.rs` is [`process::main`].

pub mod carried;
pub mod charges;
mod checkpoint_header;
mod checkpoints;
pub mod config;
mod config_file;
pub mod error;
pub mod host;
mod inbox;
mod log;
pub mod logins;
mod membership;
mod metrics;
pub mod nodes;
pub mod perform;
pub mod principal;
mod probe;
pub mod process;
pub mod settings;
pub mod stored;
mod worker;

pub use config::{Config, File, Surroundings};
pub use error::{StartError, status_of};
pub use host::Host;
pub use nodes::{Markers, Nodes};
pub use perform::{NothingOwed, Perform, Tenure};
pub use process::Coordinator;
pub use semel_rsm::shard::{
    CallError, Effect, Limits, Refusal, Reply, Request, Role, Timer, Unavailable, Wait,
};
