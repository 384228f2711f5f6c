//! `semel backup`: lists and verifies the cuts in an object store, and turns one into the directories of a new cluster, or
//! into a [`topic`] of a running one.
//!
//! Invariants:
//! - Nothing under the source cluster's prefix is changed but for a [`hold`], and no directory that has data.
//! - An older cut is restored only if the operator asks for it.
//! - What is written follows from the plan alone, and the new cluster id is the plan's digest. So nodes that were restored separately
//!   either have the same records, or refuse each other.
//! - No node starts on a directory that is not complete.
//!
//! Start with `restore`, then `plan`.

mod agreement;
mod arguments;
mod cluster;
mod flags;
mod hold;
mod plan;
mod report;
mod schemas;
mod source;
mod store;
mod topic;
mod verify;
mod workers;
mod write;

use anyhow::{Context as _, Result};
use semel_client::Cluster;
use semel_model::Timestamp;
use tokio::runtime::Handle;

pub use crate::restore::arguments::{Command, RestoreArgs, StoreArgs, TopicArgs, VerifyArgs};

/// What the program gives to a command.
pub struct Terminal<'a> {
    /// Whether to print one JSON value instead of text.
    pub json: bool,
    /// Writes to standard output.
    pub print: &'a dyn Fn(&str),
    /// Reads a time as the other commands do.
    pub parse_time: fn(&str) -> Option<Timestamp>,
    /// With its runtime, for a command that [needs it](Command::needs_cluster).
    pub cluster: Option<(Handle, Cluster)>,
}

/// Runs a command to its end. It blocks, and must not be called in an async runtime.
pub fn run(command: &Command, terminal: &Terminal<'_>) -> Result<()> {
    match command {
        Command::List(store) => report::cuts(&source::Source::all(store)?, terminal),
        Command::Verify(arguments) => verify::run(arguments, terminal),
        Command::Restore(arguments) => cluster::run(arguments, terminal),
        Command::RestoreTopic(arguments) => {
            let (runtime, cluster) = terminal.cluster.as_ref().context("the command needs a cluster")?;
            topic::run(arguments, runtime, cluster, terminal)
        }
    }
}
