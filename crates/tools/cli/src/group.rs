//! `semel group …`

mod describe;
mod list;

use clap::Subcommand;
use serde_json::json;

use crate::{
    consent::Confirm,
    failure::Failure,
    global::Global,
    output::Io,
    reset::{self, ResetArgs},
};

/// What to do with consumer groups.
#[derive(Subcommand, Debug)]
pub enum GroupCommand {
    /// List groups with their state and total lag
    List,
    /// Show a group's members, committed offsets and lag, and why it last rebalanced
    Describe {
        /// The group's id
        group: String,
    },
    /// Reset the committed offsets of a group without members
    ResetOffsets(ResetArgs),
    /// Delete a group without members, and its committed offsets
    Delete {
        /// The group's id
        group: String,
        #[command(flatten)]
        confirm: Confirm,
    },
}

pub(crate) async fn run(command: GroupCommand, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let cluster = global.connect().await?;
    match command {
        GroupCommand::List => list::run(&cluster, global, io).await,
        GroupCommand::Describe { group } => describe::run(&cluster, &group, io).await,
        GroupCommand::ResetOffsets(args) => reset::run(&cluster, &args, io).await,
        GroupCommand::Delete { group, .. } => {
            cluster.group(&group).delete().await?;
            io.report(&format!("deleted group {group}"), &json!({"group_id": group, "deleted": true}))
        }
    }
}
