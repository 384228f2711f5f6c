//! `semel cluster rebalance`, `drain` and `unregister`: which brokers hold the cluster's data.

use semel_client::Cluster;
use semel_metadata::planner::{Move, TooFewBrokers};
use semel_model::BrokerId;
use serde_json::json;

use crate::{
    drained,
    failure::Failure,
    moves::{self, Pace},
    output::{Io, list, many},
};

/// While one plan is carried out, topics may be created: how often to look again.
const ROUNDS_MAX: usize = 5;

const KEEP_LAST_COPIES: &str =
    "restore it and drain again, or delete it permanently: semel topic purge TOPIC";

pub(crate) async fn rebalance(cluster: &Cluster, pace: Pace, io: &mut Io) -> Result<(), Failure> {
    if !pace.dry_run {
        drained::mark(cluster, &[], &drained::brokers(cluster).await?).await?;
    }
    let layout = moves::layout(cluster).await?;
    let planned = layout.rebalance();
    if !io.is_json && planned.is_empty() {
        if !pace.dry_run {
            moves::carry_out(cluster, &planned, pace, io).await?;
        }
        io.print("the brokers are balanced: nothing to move\n")?;
        // The hint is optional, so a failed lookup does not fail the command.
        let topics = cluster.admin().list_topics().await.unwrap_or_default();
        if topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .any(|one| one.replicas.first() != Some(&one.leader))
        {
            io.flush()?;
            io.tell_line("note: some partitions are not led by their preferred replica; run: semel topic elect-leaders");
        }
        return Ok(());
    }
    if !io.is_json {
        moves::show(&layout, &planned, io)?;
        io.flush()?;
    }
    if !pace.dry_run {
        moves::carry_out(cluster, &planned, pace, io).await?;
    }
    report(&planned, pace, io)
}

pub(crate) async fn drain(cluster: &Cluster, broker: i32, pace: Pace, io: &mut Io) -> Result<(), Failure> {
    let moved = empty(cluster, broker, &[broker], pace, io).await?;
    report(&moved, pace, io)?;
    if let Some(what) = last_copies(cluster, &[broker]).await? {
        io.tell_line(&format!("warning: {what}; {KEEP_LAST_COPIES}"));
    } else if !io.is_json && !pace.dry_run {
        io.print(&format!(
            "broker {broker} has no replicas left: stop it, then semel cluster unregister {broker}\n"
        ))?;
    }
    Ok(())
}

/// Names the deleted topics that would be lost with these brokers: a reassignment cannot move them.
async fn last_copies(cluster: &Cluster, brokers: &[i32]) -> Result<Option<String>, Failure> {
    let topics = cluster.admin().list_last_copies(brokers.to_vec()).await?;
    Ok(topics.split_first().map(|(first, others)| {
        let others =
            if others.is_empty() { String::new() } else { format!(", and of {} more", others.len()) };
        format!(
            "broker {} has the last copy of deleted topic {first}, which can still be restored{others}",
            list(brokers)
        )
    }))
}

/// Errors: a deleted topic would be lost with these brokers.
pub(crate) async fn check_last_copies(cluster: &Cluster, brokers: &[i32]) -> Result<(), Failure> {
    let found = if brokers.is_empty() { None } else { last_copies(cluster, brokers).await? };
    found.map_or(Ok(()), |what| Err(Failure::advised(what, KEEP_LAST_COPIES)))
}

/// Moves everything off a broker, and nothing to any of `leaving`; what was moved.
pub(crate) async fn empty(
    cluster: &Cluster,
    broker: i32,
    leaving: &[i32],
    pace: Pace,
    io: &mut Io,
) -> Result<Vec<Move>, Failure> {
    let mut all = Vec::new();
    for round in 0.. {
        if round > 0 && !pace.dry_run {
            moves::await_removals(cluster, broker, io).await?;
        }
        let layout = moves::layout(cluster).await?.without(leaving);
        if !layout.brokers.iter().any(|one| one.id == broker) {
            return Err(unknown(broker));
        }
        let planned =
            moves::sparing_drained(cluster, &layout, pace, &|layout| layout.drain(broker), io).await?;
        let planned = planned.map_err(|error| not_drained(broker, &error))?;
        if round == 0 && !pace.dry_run {
            drained::mark(cluster, &[broker], &[]).await?;
        }
        // The layout shows targets: what an earlier command began may still be on its way.
        if planned.is_empty() && round > 0 {
            break;
        }
        if round == ROUNDS_MAX {
            return Err(Failure::advised(
                format!(
                    "broker {broker} keeps getting new replicas, as topics or partitions are being created"
                ),
                format!(
                    "stop the broker so that it gets no new replicas, then run: semel cluster drain {broker}"
                ),
            ));
        }
        if !io.is_json && round == 0 && !planned.is_empty() {
            moves::show(&layout, &planned, io)?;
            io.flush()?;
        }
        if !pace.dry_run {
            moves::carry_out(cluster, &planned, pace, io).await?;
        }
        all.extend(planned);
        if pace.dry_run {
            break;
        }
    }
    Ok(all)
}

pub(crate) fn not_drained(broker: i32, error: &TooFewBrokers) -> Failure {
    Failure::advised(
        format!("broker {broker} can't be drained: {error}"),
        "add a broker, or give the topic fewer replicas: semel topic alter --replication-factor",
    )
}

fn report(moved: &[Move], pace: Pace, io: &mut Io) -> Result<(), Failure> {
    if io.is_json {
        return io.json(&moves::to_json(moved, !pace.dry_run));
    }
    if moved.is_empty() {
        return Ok(());
    }
    let verb = if pace.dry_run { "would be moved" } else { "moved" };
    io.print(&format!("\n{verb}: {}\n", moves::summary(moved)))
}

/// `force`: also if it holds replicas, which its partitions then go without until they are reassigned.
pub(crate) async fn unregister(
    cluster: &Cluster,
    broker: i32,
    force: bool,
    io: &mut Io,
) -> Result<(), Failure> {
    let held = check_unregister(cluster, broker, force).await?;
    cluster.admin().unregister_broker(BrokerId(broker)).await?;
    if io.is_json {
        return io.json(&json!({"broker": broker, "unregistered": true, "replicas_left": held}));
    }
    io.print(&format!("broker {broker} is unregistered\n"))
}

/// How many replicas a broker holds that may be unregistered.
pub(crate) async fn check_unregister(cluster: &Cluster, broker: i32, force: bool) -> Result<usize, Failure> {
    let admin = cluster.admin();
    let described = admin.describe_cluster().await?;
    let known = described.brokers.iter().find(|one| one.id == broker);
    // Restored metadata may wait for a broker that is not registered in it.
    if known.is_none() && !force {
        return Err(unknown(broker));
    }
    if known.is_some_and(|known| !known.fenced) {
        return Err(Failure::advised(
            format!("broker {broker} is serving"),
            "stop it first, or it will register again",
        ));
    }
    let topics = admin.list_topics().await?;
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let held = partitions.filter(|one| one.replicas.contains(&broker)).count();
    if held > 0 && !force {
        return Err(Failure::advised(
            format!("broker {broker} holds {}", many(held as i64, "replica")),
            format!("move them first: semel cluster drain {broker}; or add --force to drop these replicas"),
        ));
    }
    if !force {
        check_last_copies(cluster, &[broker]).await?;
    }
    Ok(held)
}

pub(crate) fn unknown(broker: i32) -> Failure {
    Failure::advised(format!("there is no broker {broker}"), "list the brokers: semel cluster brokers")
}
