//! `semel topic elect-leaders`, and what an unclean election would lose.

use std::{collections::BTreeSet, time::Duration};

use futures::{StreamExt as _, stream};
use semel_client::{
    BrokerId, Cluster, LeaderEpoch, Offset, PartitionRecovery, ReplicaRecovery,
    v1::{self, ErrorCode},
};
use semel_model::input::escaped;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::{
    dry_run::end_dry_run,
    failure::Failure,
    moves,
    output::{Io, Table, many},
    trash,
};

/// Other partitions of a topic, or the coordinators, may still be down after an election.
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);
const GROUPS_TIMEOUT: Duration = Duration::from_secs(3);
const CONCURRENT_GROUPS_MAX: usize = 32;

/// Lets preferred replicas lead, or the most complete ones that live.
pub(crate) async fn elect(
    cluster: &Cluster,
    names: Vec<String>,
    unclean: bool,
    io: &mut Io,
) -> Result<(), Failure> {
    // The election itself reports a topic that does not exist, and does not need the right to describe it.
    let planned = if unclean { cluster.admin().describe_recoveries(names.clone()).await.ok() } else { None }
        .unwrap_or_default();
    let topic = |name| v1::elect_leaders_request::Topic { name, partitions: Vec::new() };
    let results = cluster.admin().elect_leaders(names.into_iter().map(topic).collect(), unclean).await?;
    let recovery_of = |result: &v1::elect_leaders_response::Result| {
        planned.iter().find(|one| one.partition.get() == result.partition && one.topic == result.topic)
    };
    if io.is_json {
        let row = |one: &v1::elect_leaders_response::Result| {
            let mut row = json!({
                "topic": one.topic,
                "partition": one.partition,
                "elected": one.error.is_none(),
                "error": one.error.as_ref().map(|error| &error.name),
            });
            if let Some(recovery) = recovery_of(one) {
                row["recovery"] = recovery_json(recovery);
            }
            row
        };
        io.json(&results.iter().map(row).collect())?;
    } else {
        let elected = || results.iter().filter(|one| one.error.is_none());
        for recovery in elected().filter_map(recovery_of) {
            io.print(&format!("{}\n{}\n", escaped(&action(recovery)), replicas(recovery)))?;
        }
        io.print(&format!("{} got another leader\n", many(elected().count() as i64, "partition")))?;
    }
    let changed: BTreeSet<&str> =
        results.iter().filter(|one| unclean && one.error.is_none()).map(|one| one.topic.as_str()).collect();
    let elected = results.iter().filter(|one| one.error.is_none()).filter_map(recovery_of).collect();
    warn_of_groups_ahead(cluster, elected, io).await;
    for topic in changed {
        abort_unmarked(cluster, topic, io).await;
    }
    let is_needed = |error: &v1::Error| error.error_code() != ErrorCode::ElectionNotNeeded;
    match results.iter().find(|one| one.error.as_ref().is_some_and(is_needed)) {
        Some(one) => Err(moves::refusal(&one.topic, one.partition, one.error.as_ref())),
        None => Ok(()),
    }
}

/// New records reuse the offsets of lost ones. A group that had committed those gets no error once the log has grown past its offset.
async fn warn_of_groups_ahead(cluster: &Cluster, mut elected: Vec<&PartitionRecovery>, io: &mut Io) {
    elected.retain(|one| one.lost_offsets > 0 || one.uncertainty.is_some());
    if !elected.is_empty()
        && !matches!(timeout(GROUPS_TIMEOUT, check_groups(cluster, &elected, io)).await, Ok(Ok(())))
    {
        io.tell_line(
            "warning: cannot check all groups' offsets; one that is beyond the new log end skips new records: see `semel group describe GROUP`",
        );
    }
}

async fn check_groups(cluster: &Cluster, elected: &[&PartitionRecovery], io: &mut Io) -> Result<(), Failure> {
    // A cluster that has never had a group may have no coordinator to ask.
    let offsets_topic = cluster.admin().describe_topic("__consumer_offsets").await;
    if offsets_topic.is_err_and(|error| error.code() == Some(ErrorCode::UnknownTopicOrPartition)) {
        return Ok(());
    }
    let groups = cluster.list_groups().await?.into_iter().map(|group| group.group_id);
    let lookups = groups.map(|id| async move { (cluster.group(&id).positions(Vec::new()).await, id) });
    let mut lookups = stream::iter(lookups).buffer_unordered(CONCURRENT_GROUPS_MAX);
    let mut outcome = Ok(());
    while let Some((positions, group)) = lookups.next().await {
        let positions = positions.unwrap_or_else(|error| {
            outcome = Err(error.into());
            Vec::new()
        });
        for position in positions {
            let (topic, partition, offset) = (&position.topic, position.partition, position.offset);
            let recovery = elected.iter().find(|one| one.topic == *topic && one.partition == partition);
            if let Some(end) = recovery.copied().and_then(elected_log_end).filter(|end| offset > *end) {
                io.tell_line(&format!(
                    "warning: group {group} has offset {offset} in {topic}-{partition}, but new records start at {end}; so that it skips none, stop it and run: semel group reset-offsets {} --topic {topic} --partition {partition} --to {end}",
                    semel_troubleshoot::explain::quoted(&group)
                ));
            }
        }
    }
    outcome
}

/// Where the new leader's log ended before the election; producers may have appended since.
fn elected_log_end(recovery: &PartitionRecovery) -> Option<Offset> {
    recovery.replicas.iter().find(|replica| Some(replica.broker) == recovery.candidate)?.log_end_offset
}

/// An unclean election may cut off a transaction's marker. The election stands whatever comes of this.
async fn abort_unmarked(cluster: &Cluster, topic: &str, io: &mut Io) {
    let Ok(Ok(aborted)) = timeout(ABORT_TIMEOUT, trash::abort_orphans(cluster, topic)).await else {
        return io.tell(&format!(
            "transactions may hang in {topic}: see `semel txn find-hanging --topic {topic} --open-for 0`\n"
        ));
    };
    for one in aborted {
        io.tell(&format!(
            "{topic}-{}: the transaction of producer {} from offset {} has lost its marker, and was aborted in this partition\n",
            one.partition, one.producer.producer_id, one.from
        ));
    }
}

/// The output of `--unclean --dry-run`.
pub(crate) fn print_dry_run(planned: &[PartitionRecovery], io: &mut Io) -> Result<(), Failure> {
    if io.is_json {
        let actions: Value = planned.iter().map(action).collect();
        let partitions: Value = planned.iter().map(recovery_json).collect();
        return io.json(&json!({"dry_run": true, "actions": actions, "partitions": partitions}));
    }
    for one in planned {
        io.print(&format!("would {}\n{}\n", escaped(&action(one)), replicas(one)))?;
    }
    end_dry_run(!planned.is_empty(), io)
}

/// Completes "this will …".
pub(crate) fn action(one: &PartitionRecovery) -> String {
    let partition = format!("{}-{}", one.topic, one.partition);
    let lost = many(one.lost_offsets, "committed offset");
    let loss = match &one.uncertainty {
        None if one.lost_offsets == 0 => "no committed offset".to_owned(),
        None => lost,
        Some(why) if one.lost_offsets == 0 => format!("an unknown number of offsets: {why}"),
        Some(why) => format!("at least {lost}, and perhaps more: {why}"),
    };
    match (one.candidate, one.state.as_str()) {
        (None, "offline") => format!("leave {partition} without a leader: no replica is online"),
        (None, _) => {
            format!("leave {partition} without a leader until its replicas have reported their logs")
        }
        (Some(leader), "contested") => {
            format!(
                "keep broker {leader} as leader of {partition} and let its followers truncate, which loses {loss}"
            )
        }
        (Some(leader), _) => format!("elect broker {leader} as leader of {partition}, which loses {loss}"),
    }
}

fn replicas(partition: &PartitionRecovery) -> String {
    fn known(value: Option<impl ToString>) -> String {
        value.map_or_else(|| "-".to_owned(), |value| value.to_string())
    }
    let yes_or_no = |is: bool| if is { "yes" } else { "no" }.to_owned();
    let mut table =
        Table::new(&[">BROKER", "ONLINE", "IN SYNC", ">LOG END", ">COMMITTED", ">EPOCH", "STATE"]);
    for one in &partition.replicas {
        table.row([
            one.broker.to_string(),
            yes_or_no(one.is_online),
            yes_or_no(one.is_in_sync),
            known(one.log_end_offset),
            known(one.high_watermark),
            known(one.last_leader_epoch),
            format!("{}{}", one.state, if one.is_damaged { ", damaged" } else { "" }),
        ]);
    }
    table.render()
}

fn recovery_json(partition: &PartitionRecovery) -> Value {
    let replica = |one: &ReplicaRecovery| {
        json!({
            "broker": one.broker.get(),
            "state": one.state,
            "online": one.is_online,
            "in_sync": one.is_in_sync,
            "damaged": one.is_damaged,
            "log_end_offset": one.log_end_offset.map(Offset::get),
            "high_watermark": one.high_watermark.map(Offset::get),
            "last_leader_epoch": one.last_leader_epoch.map(LeaderEpoch::get),
        })
    };
    json!({
        "topic": partition.topic,
        "partition": partition.partition.get(),
        "state": partition.state,
        "candidate": partition.candidate.map(BrokerId::get),
        "lost_offsets": partition.lost_offsets,
        "uncertainty": partition.uncertainty,
        "replicas": partition.replicas.iter().map(replica).collect::<Value>(),
    })
}
