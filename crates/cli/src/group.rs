//! `semel group …`

mod describe;

use clap::Subcommand;
use semel_client::{Cluster, v1};
use serde_json::json;

use crate::{
    Global, Output,
    failure::Failure,
    output::{Io, Table},
    reset::{self, ResetArgs},
};

/// What to do with consumer groups.
#[derive(Subcommand, Debug)]
pub enum GroupCommand {
    /// Every group with its state
    List,
    /// Members, committed offsets and lag, and why the group last rebalanced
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
    },
}

pub(crate) async fn run(command: GroupCommand, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let cluster = global.connect().await?;
    let json = global.output == Output::Json;
    match command {
        GroupCommand::List => list(&cluster, json, io).await,
        GroupCommand::Describe { group } => describe::run(&cluster, &group, json, io).await,
        GroupCommand::ResetOffsets(args) => reset::run(&cluster, &args, json, io).await,
        GroupCommand::Delete { group } => {
            cluster.group(&group).delete().await?;
            io.report(global, &format!("deleted group {group}"), &json!({"group_id": group, "deleted": true}))
        }
    }
}

async fn list(cluster: &Cluster, json: bool, io: &mut Io) -> Result<(), Failure> {
    let groups = cluster.list_groups().await?;
    if json {
        let row = |group: &v1::list_groups_response::Group| {
            json!({
                "group_id": group.group_id, "type": group.r#type,
                "protocol_type": group.protocol_type, "state": group.state,
            })
        };
        return io.json(&groups.iter().map(row).collect());
    }
    let mut table = Table::new(&["GROUP", "PROTOCOL", "STATE"]);
    for group in groups {
        table.row([group.group_id, group.r#type, group.state]);
    }
    io.print(&table.render())
}
