//! `semel group …`

use std::collections::BTreeMap;

use clap::Subcommand;
use semel_client::{At, Cluster, GroupPosition, Isolation, OffsetQuery, v1};
use semel_model::{Offset, PartitionIndex};
use serde_json::json;

use crate::{
    Global, Output,
    failure::Failure,
    output::{Io, Table, count, many},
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
        GroupCommand::Describe { group } => describe(&cluster, &group, json, io).await,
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

/// A partition that a group works on or has worked on.
struct Row {
    topic: String,
    partition: PartitionIndex,
    committed: Option<Offset>,
    /// What a reader may reach now; `None`: it couldn't be asked.
    end: Option<Offset>,
    member: Option<String>,
}

impl Row {
    fn lag(&self) -> Option<i64> {
        Some((self.end?.get() - self.committed?.get()).max(0))
    }
}

async fn describe(cluster: &Cluster, id: &str, json: bool, io: &mut Io) -> Result<(), Failure> {
    let group = cluster.group(id);
    let described = group.describe().await?;
    let mut positions = group.positions(Vec::new()).await?;
    let starts = described.start_offsets.iter();
    positions.extend(
        starts.map(|one| GroupPosition::new(&one.topic, PartitionIndex(one.partition), Offset(one.offset))),
    );
    let rows = rows(cluster, &described, positions).await;
    let total: i64 = rows.iter().filter_map(Row::lag).sum();
    if json {
        let members = described.members.iter().map(|member| {
            json!({
                "member_id": member.member_id, "instance_id": member.instance_id,
                "client_id": member.client_id, "client_host": member.client_host, "epoch": member.member_epoch,
                "subscribed": member.subscribed,
            })
        });
        let partitions = rows.iter().map(|row| {
            json!({
                "topic": row.topic, "partition": row.partition.get(), "committed": row.committed.map(Offset::get),
                "end": row.end.map(Offset::get), "lag": row.lag(), "member_id": row.member,
            })
        });
        return io.json(&json!({
            "group_id": described.group_id, "protocol": described.r#type, "state": described.state,
            "epoch": described.epoch, "assignor": described.assignor, "last_rebalance": described.last_rebalance,
            "lag": total, "members": members.collect::<Vec<_>>(), "partitions": partitions.collect::<Vec<_>>(),
        }));
    }
    let or_none = |text: &str| if text.is_empty() { "-".to_owned() } else { text.to_owned() };
    io.print(&format!(
        "group           {}\nstate           {} ({} protocol, epoch {}, assignor {})\nlag             {}\n\
         last rebalance  {}\n",
        described.group_id,
        described.state,
        described.r#type,
        described.epoch,
        or_none(&described.assignor),
        many(total, "record"),
        or_none(&described.last_rebalance),
    ))?;
    if !described.members.is_empty() {
        let mut table = Table::new(&["MEMBER", "INSTANCE", "CLIENT", "HOST", ">PARTITIONS"]);
        for member in &described.members {
            let partitions: usize = member.assigned.iter().map(|topic| topic.partitions.len()).sum();
            table.row([
                member.member_id.clone(),
                or_none(&member.instance_id),
                or_none(&member.client_id),
                or_none(&member.client_host),
                partitions.to_string(),
            ]);
        }
        io.print(&format!("\n{}", table.render()))?;
    }
    if rows.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(&["TOPIC", ">PARTITION", ">COMMITTED", ">END", ">LAG", "MEMBER"]);
    let number = |value: Option<i64>| value.map_or_else(|| "-".to_owned(), count);
    for row in &rows {
        table.row([
            row.topic.clone(),
            row.partition.to_string(),
            number(row.committed.map(Offset::get)),
            number(row.end.map(Offset::get)),
            number(row.lag()),
            row.member.clone().unwrap_or_else(|| "-".to_owned()),
        ]);
    }
    io.print(&format!("\n{}", table.render()))
}

/// What is assigned and what is committed, joined; with the end of each partition as a read_committed reader sees it.
async fn rows(
    cluster: &Cluster,
    described: &v1::DescribeGroupResponse,
    positions: Vec<GroupPosition>,
) -> Vec<Row> {
    let mut rows: BTreeMap<(String, PartitionIndex), Row> = BTreeMap::new();
    let mut row = |topic: &str, partition: PartitionIndex, change: &dyn Fn(&mut Row)| {
        let fresh = || Row { topic: topic.to_owned(), partition, committed: None, end: None, member: None };
        change(rows.entry((topic.to_owned(), partition)).or_insert_with(fresh));
    };
    for position in &positions {
        row(&position.topic, position.partition, &|row| row.committed = Some(position.offset));
    }
    for member in &described.members {
        for assigned in &member.assigned {
            for partition in &assigned.partitions {
                let id = if described.r#type == "share" { "all" } else { &member.member_id }.to_owned();
                row(&assigned.topic, PartitionIndex(*partition), &|row| row.member = Some(id.clone()));
            }
        }
    }
    let mut rows: Vec<Row> = rows.into_values().collect();
    for row in &mut rows {
        let query = OffsetQuery { topic: row.topic.clone(), partition: row.partition, at: At::Latest };
        // A topic that is gone has no end; its committed offset is worth seeing all the same.
        row.end =
            cluster.find_offset(&query, Isolation::ReadCommitted).await.ok().and_then(|found| found.offset);
    }
    rows
}
