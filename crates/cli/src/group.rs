//! `semel group …`

mod describe;

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use semel_client::{Cluster, GroupPosition, Isolation, v1};
use semel_model::{Offset, PartitionIndex};
use serde_json::json;

use crate::{
    Global, Output,
    failure::Failure,
    output::{Io, Table, count},
    position::Position,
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
    /// Let a group without members go on from somewhere else
    ResetOffsets(ResetArgs),
    /// Delete a group without members, and its committed offsets
    Delete {
        /// The group's id
        group: String,
    },
}

/// Where a group is to go on.
#[derive(Args, Debug)]
pub struct ResetArgs {
    /// The group's id
    group: String,
    /// The topic
    #[arg(short, long)]
    topic: String,
    /// Only these partitions
    #[arg(short, long, value_name = "NUMBER", value_delimiter = ',')]
    partition: Vec<i32>,
    /// beginning, end, an offset, -N for the last N, or @TIME
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    to: Position,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(command: GroupCommand, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let cluster = global.connect().await?;
    let json = global.output == Output::Json;
    match command {
        GroupCommand::List => list(&cluster, json, io).await,
        GroupCommand::Describe { group } => describe::run(&cluster, &group, json, io).await,
        GroupCommand::ResetOffsets(args) => reset(&cluster, &args, json, io).await,
        GroupCommand::Delete { group } => {
            cluster.group(&group).delete().await?;
            io.tell(&format!("deleted group {group}\n"));
            Ok(())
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

async fn reset(cluster: &Cluster, args: &ResetArgs, json: bool, io: &mut Io) -> Result<(), Failure> {
    let view = cluster.topic(&args.topic).await?;
    let partitions: Vec<PartitionIndex> = if args.partition.is_empty() {
        (0..i32::try_from(view.partitions.len()).unwrap_or(i32::MAX)).map(PartitionIndex).collect()
    } else {
        args.partition.iter().copied().map(PartitionIndex).collect()
    };
    let group = cluster.group(&args.group);
    let before: BTreeMap<PartitionIndex, Offset> = group
        .positions(Vec::new())
        .await?
        .into_iter()
        .filter(|position| position.topic == args.topic)
        .map(|position| (position.partition, position.offset))
        .collect();
    let mut after = Vec::new();
    for partition in partitions {
        let offset = args.to.resolve(cluster, &args.topic, partition, Isolation::ReadUncommitted).await?;
        after.push(GroupPosition::new(&args.topic, partition, offset));
    }
    if !args.dry_run {
        group.commit(&after).await?;
    }
    if json {
        let row = |position: &GroupPosition| {
            json!({
                "topic": position.topic, "partition": position.partition.get(),
                "before": before.get(&position.partition).map(|offset| offset.get()), "after": position.offset.get(),
            })
        };
        return io.json(&after.iter().map(row).collect());
    }
    let mut table = Table::new(&["TOPIC", ">PARTITION", ">BEFORE", ">AFTER"]);
    for position in &after {
        let before = before.get(&position.partition);
        table.row([
            position.topic.clone(),
            position.partition.to_string(),
            before.map_or_else(|| "-".to_owned(), |offset| count(offset.get())),
            count(position.offset.get()),
        ]);
    }
    io.print(&table.render())?;
    if args.dry_run {
        io.tell("nothing was changed (--dry-run)\n");
    }
    Ok(())
}
