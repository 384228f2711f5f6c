//! Internal. `semel backup`: lists and verifies the cuts in an object store, and turns one into the directories of a new cluster.
//!
//! Invariants:
//! - Nothing under the source cluster's prefix is changed, and no directory that has data.
//! - An older cut is restored only if the operator asks for it.
//! - What is written follows from the plan alone, and the new cluster id is the plan's digest. So nodes that were restored separately
//!   either have the same records, or refuse each other.
//! - No node starts on a directory that is not complete.
//!
//! Start with `restore`, then `plan`.

mod agreement;
mod arguments;
mod flags;
mod plan;
mod report;
mod restore;
mod source;
mod verify;
mod workers;
mod write;

use anyhow::Result;
use semel_model::Timestamp;

pub use crate::arguments::{Command, RestoreArgs, StoreArgs, VerifyArgs};

/// What the program gives to a command.
pub struct Terminal<'a> {
    /// Whether to print one JSON value instead of text.
    pub json: bool,
    /// Writes to standard output.
    pub print: &'a dyn Fn(&str),
    /// Reads a time as the other commands do.
    pub parse_time: fn(&str) -> Option<Timestamp>,
}

/// Runs a command to its end. It blocks, and needs no async runtime.
pub fn run(command: &Command, terminal: &Terminal<'_>) -> Result<()> {
    match command {
        Command::List(store) => {
            report::cuts(&source::Source::all(store)?, terminal);
            Ok(())
        }
        Command::Verify(arguments) => verify::run(arguments, terminal),
        Command::Restore(arguments) => restore::run(arguments, terminal),
    }
}
