//! `semel group reset-offsets`.

use std::{collections::BTreeMap, ops::Range};

use clap::Args;
use semel_client::{Cluster, GroupPosition, Isolation, v1::ErrorCode};
use semel_model::{Offset, PartitionIndex, Timestamp};
use serde_json::json;

use crate::{
    consent::Yes,
    failure::Failure,
    output::{Io, Table, count},
    position::Position,
    time,
    topic::chosen,
};

/// The arguments of `reset-offsets`.
#[derive(Args, Debug)]
pub struct ResetArgs {
    /// The group id
    group: String,
    /// The topic
    #[arg(short, long)]
    topic: String,
    /// Only these partitions
    #[arg(short, long, value_name = "NUMBER", value_delimiter = ',')]
    partition: Vec<i32>,
    /// earliest, latest, an offset, -N for the last N, -1h for an hour ago, or @TIME
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    to: Position,
    /// Show what would be done, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pub(crate) yes: Yes,
}

const RANGE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

pub(crate) async fn run(cluster: &Cluster, args: &ResetArgs, io: &mut Io) -> Result<(), Failure> {
    let to = args.to.at(cluster.now());
    to.announce(cluster.now(), io);
    let partitions = chosen(cluster, &args.topic, &args.partition).await?;
    let group = cluster.group(&args.group);
    let committed = group.positions(Vec::new()).await?;
    let is_new = committed.is_empty()
        && group.describe().await.is_err_and(|error| error.code() == Some(ErrorCode::GroupIdNotFound));
    let of_topic = committed.iter().filter(|position| position.topic == args.topic);
    let before: BTreeMap<PartitionIndex, Offset> = of_topic.map(|one| (one.partition, one.offset)).collect();
    let mut after = Vec::new();
    for partition in partitions {
        let offset = to.resolve(cluster, &args.topic, partition, Isolation::ReadUncommitted).await?;
        if matches!(to, Position::Offset(_)) {
            let name = format!("{}-{partition}", args.topic);
            // Committing needs no leader of the partition, and no wait for one.
            let log = tokio::time::timeout(
                RANGE_TIMEOUT,
                cluster.offsets(&args.topic, partition, Isolation::ReadUncommitted),
            );
            match log.await {
                Ok(Ok(log)) => check_range(offset, &log, &name, io)?,
                _ => io.tell_line(&format!(
                    "warning: cannot check that {name} has offset {offset}, because the request to its leader failed"
                )),
            }
        }
        after.push(GroupPosition::new(&args.topic, partition, offset));
    }
    if !args.dry_run {
        let creation = is_new.then(|| format!("create group {}, which does not exist", args.group));
        let changes = after.iter().filter(|one| before.get(&one.partition) != Some(&one.offset)).map(|one| {
            let from = before.get(&one.partition).map(|offset| format!(" from {offset}")).unwrap_or_default();
            format!(
                "reset the offset of group {} in {}-{}{from} to {}",
                args.group, one.topic, one.partition, one.offset
            )
        });
        io.confirm(&creation.into_iter().chain(changes).collect::<Vec<_>>())?;
        group.commit(&after).await?;
    }
    if is_new {
        let outcome = if args.dry_run { "does not exist and would be" } else { "did not exist and was" };
        io.tell_line(&format!("group {} {outcome} created; `semel group list` shows the others", args.group));
    }
    if io.is_json {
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
        crate::dry_run::end_dry_run(true, io)?;
    }
    Ok(())
}

/// Warns of an offset outside the log, which may be meant: a mirror's log grows into it. Errors: it is a time without its `@`.
fn check_range(offset: Offset, log: &Range<Offset>, partition: &str, io: &mut Io) -> Result<(), Failure> {
    /// 2001 to 2099.
    const RECENT: Range<Timestamp> = Timestamp(1_000_000_000_000)..Timestamp(4_102_444_800_000);
    if (log.start..=log.end).contains(&offset) {
        return Ok(());
    }
    let what = format!(
        "offset {offset} is outside {partition}, which starts at {} and ends at {}",
        log.start, log.end
    );
    let as_time =
        time::parse(&offset.to_string()).map(|parsed| parsed.time).filter(|time| RECENT.contains(time));
    if let Some(time) = as_time.filter(|_| offset.get() / 2 > log.end.get()) {
        let next = format!("it looks like the time {}: for that, write --to @{offset}", time::format(time));
        return Err(Failure::advised(what, next));
    }
    io.tell_line(&format!(
        "warning: {what}; consumers will apply auto.offset.reset while it is out of range"
    ));
    Ok(())
}
