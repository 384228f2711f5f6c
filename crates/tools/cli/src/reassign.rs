//! Who holds a topic's partitions: the part of `semel topic …` that moves them.

use clap::Args;
use semel_client::{Cluster, reassign_v1::AlterAutoReassignRequest, v1};
use semel_metadata::{planner::Move, replication::DEFAULT_FACTOR};
use serde_json::{Value, json};

use crate::{
    consent::Confirm,
    failure::Failure,
    moves::{self, Pace},
    output::{Io, Table, list, many},
};

/// What `reassign` takes.
#[derive(Args, Debug)]
pub struct ReassignArgs {
    /// The topic
    pub(crate) topic: String,
    /// The partition
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    pub(crate) partition: i32,
    /// The target replicas, the preferred leader first
    #[arg(long, value_name = "BROKER,…", value_delimiter = ',', required_unless_present = "cancel")]
    pub(crate) replicas: Vec<i32>,
    /// Cancel the reassignment in progress
    #[arg(long, conflicts_with = "replicas")]
    pub(crate) cancel: bool,
    #[command(flatten)]
    pub(crate) confirm: Confirm,
}

pub(crate) async fn reassign(cluster: &Cluster, args: ReassignArgs, io: &mut Io) -> Result<(), Failure> {
    use v1::alter_partition_reassignments_request::Partition;
    let ReassignArgs { topic, partition, replicas, cancel, .. } = args;
    let asked = Partition { topic: topic.clone(), partition, replicas: replicas.clone() };
    let request =
        v1::AlterPartitionReassignmentsRequest { partitions: vec![asked], keep_replication_factor: false };
    let results = cluster.admin().reassign(request).await?;
    if let Some(error) = results.first().and_then(|result| result.error.as_ref()) {
        return Err(moves::refusal(&topic, partition, Some(error)));
    }
    if io.is_json {
        return io.json(
            &json!({"topic": topic, "partition": partition, "replicas": replicas, "cancelled": cancel}),
        );
    }
    io.print(&if cancel {
        format!("the reassignment of {topic}-{partition} is cancelled\n")
    } else {
        format!(
            "{topic}-{partition} is being reassigned to {}; see the progress: semel topic reassignments\n",
            list(&replicas)
        )
    })
}

/// What is under way.
pub(crate) async fn reassignments(cluster: &Cluster, io: &mut Io) -> Result<(), Failure> {
    let topics = cluster.admin().list_topics().await?;
    let moving = topics.iter().flat_map(|topic| {
        topic.partitions.iter().filter(|one| moves::is_moving(one)).map(|one| (&topic.name, one))
    });
    if io.is_json {
        let one = |(topic, one): (&String, &v1::Partition)| {
            json!({
                "topic": topic,
                "partition": one.partition,
                "replicas": one.replicas,
                "adding_replicas": one.adding_replicas,
                "removing_replicas": one.removing_replicas,
                "isr": one.isr,
            })
        };
        return io.json(&moving.map(one).collect::<Value>());
    }
    let mut table = Table::new(&["PARTITION", "REPLICAS", "ADDING", "REMOVING", "ISR"]);
    let mut any = false;
    for (topic, one) in moving {
        any = true;
        table.row([
            format!("{topic}-{}", one.partition),
            list(&one.replicas),
            list(&one.adding_replicas),
            list(&one.removing_replicas),
            list(&one.isr),
        ]);
    }
    if !any {
        io.tell("no reassignment is in progress\n");
        return Ok(());
    }
    io.print(&table.render())
}

/// Gives each partition of a topic so many replicas, and waits until they have them.
pub(crate) async fn resize(
    cluster: &Cluster,
    topic: &str,
    factor: u16,
    dry_run: bool,
    io: &mut Io,
) -> Result<(), Failure> {
    // Says so if there is no such topic.
    cluster.admin().describe_topic(topic).await?;
    let planned = give_replicas(cluster, topic, factor, dry_run, io).await?;
    // A change of the factor tells the cluster by itself that it is chosen.
    if planned.is_empty() && !dry_run && usize::from(factor) < DEFAULT_FACTOR {
        let keep = AlterAutoReassignRequest {
            keep_replication_factor: vec![topic.to_owned()],
            ..Default::default()
        };
        cluster.admin().alter_auto_reassign(&keep).await?;
    }
    if io.is_json {
        return io.json(&moves::to_json(&planned, !dry_run));
    }
    let verb = if dry_run { "could have" } else { "has" };
    let replicas = many(factor.into(), "replica");
    io.print(&format!("topic {topic} {verb} {replicas} of each partition: {}\n", moves::summary(&planned)))
}

/// The moves that it takes; carried out unless it is a `dry_run`.
pub(crate) async fn give_replicas(
    cluster: &Cluster,
    topic: &str,
    factor: u16,
    dry_run: bool,
    io: &mut Io,
) -> Result<Vec<Move>, Failure> {
    // Of one topic: each new replica reads from another leader.
    let pace = Pace { dry_run, at_once: 20, throttle: None };
    let layout = moves::layout(cluster).await?;
    let planned = moves::sparing_drained(
        cluster,
        &layout,
        pace,
        &|layout| layout.resize(topic, usize::from(factor)),
        io,
    )
    .await?
    .map_err(|error| Failure::advised(error.to_string(), "list the brokers: semel cluster brokers"))?;
    if !dry_run {
        moves::carry_out(cluster, &planned, pace, io).await?;
    }
    Ok(planned)
}
