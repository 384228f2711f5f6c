//! `semel cluster make-way` and `settle`: for whoever starts and stops the cluster's processes by number, as Kubernetes does.
//!
//! Brokers have the ids 0, 1, …, controllers 1, 2, …; the highest go first. `make-way` comes before processes are stopped and
//! refuses what the others can't take over; `settle` comes after processes were started or stopped, and waits for them.

use std::collections::BTreeMap;

use clap::Args;
use semel_client::{
    Cluster,
    v1::{self, change_voters_request::Change, describe_cluster_response::Broker},
};
use semel_model::BrokerId;
use serde_json::json;
use tokio::time::Instant;

use crate::{
    balance,
    consent::Yes,
    drained,
    failure::Failure,
    flags,
    global::Global,
    moves::{self, Pace},
    output::{Io, list, many},
    wait::{POLL_INTERVAL, Wait},
};

/// How long a controller may be silent until it counts as down.
pub(crate) const SILENCE_MS_MAX: i64 = 5000;

/// How many processes there shall be.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Size {
    /// The number of brokers, with ids from 0
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(1..))]
    brokers: i32,
    /// The number of controllers, with ids from 1; the quorum is left unchanged if not given
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..=32))]
    controllers: Option<u64>,
}

/// For whom `make-way` makes way.
#[derive(Args, Clone, Copy, Debug)]
pub struct MakeWayArgs {
    #[command(flatten)]
    size: Size,
    /// Prepare for a rolling restart, highest id first: fail if a node with a lower id is down or out of sync
    #[arg(long)]
    rolling: bool,
    /// How long to wait for nodes that are down or out of sync; a bare number is seconds
    #[arg(long, visible_alias = "max-wait", value_name = "DURATION", default_value_t = 60, value_parser = flags::seconds(0..=flags::DAY_SECONDS))]
    patience: u64,
    #[command(flatten)]
    pace: Pace,
    #[command(flatten)]
    pub(crate) yes: Yes,
}

/// What `settle` waits for, and what it does then.
#[derive(Args, Clone, Debug)]
pub struct SettleArgs {
    #[command(flatten)]
    size: Size,
    /// The controllers' gRPC address; {id} is replaced by each controller's id
    #[arg(long, value_name = "HOST:PORT", requires = "controllers")]
    controller_address: Option<String>,
    /// How long to wait for the nodes; a bare number is seconds
    #[arg(long, visible_alias = "max-wait", value_name = "DURATION", default_value_t = 600, value_parser = flags::seconds(1..=flags::DAY_SECONDS))]
    patience: u64,
    /// Do not rebalance, even if a broker has no replicas
    #[arg(long)]
    no_rebalance: bool,
    /// Then wait until every node runs this release, and raise metadata.version as `upgrade` does
    #[arg(long)]
    upgrade: bool,
    #[command(flatten)]
    pace: Pace,
    #[command(flatten)]
    pub(crate) yes: Yes,
}

/// Empties the brokers that are to go, and takes the vote of such controllers. Changes nothing if that can't be.
pub(crate) async fn make_way(cluster: &Cluster, args: MakeWayArgs, io: &mut Io) -> Result<(), Failure> {
    let MakeWayArgs { size, pace, rolling, patience, .. } = args;
    let mut wait = Wait::new(patience);
    while rolling && let Some(lacks) = in_danger(cluster, size).await? {
        let failure = || {
            Failure::advised(
                format!("{lacks}: a rolling restart now would take too many nodes down"),
                "restore that node first, or skip this check: helm upgrade --no-hooks",
            )
        };
        wait.longer(&lacks, failure, io).await?;
    }
    let described = cluster.admin().describe_cluster().await?;
    let mut leaving: Vec<i32> =
        described.brokers.iter().map(|broker| broker.id).filter(|id| *id >= size.brokers).collect();
    leaving.sort_unstable();
    let mut voters: Vec<u64> = described.controllers.iter().map(|controller| controller.id).collect();
    voters.retain(|id| size.controllers.is_some_and(|count| *id > count));
    voters.sort_unstable();
    let layout = moves::layout(cluster).await?.without(&leaving);
    for broker in &leaving {
        // Before anything moves: all of them can go, or none goes.
        layout.drain(*broker).map_err(|error| balance::not_drained(*broker, &error))?;
    }
    balance::check_last_copies(cluster, &leaving).await?;
    if !pace.dry_run {
        io.confirm(
            &voters.iter().map(|id| format!("remove controller {id} from the quorum")).collect::<Vec<_>>(),
        )?;
    }
    let mut moved = 0;
    for broker in leaving.iter().rev() {
        moved += balance::empty(cluster, *broker, &leaving, pace, io).await?.len();
    }
    for id in voters.iter().rev().filter(|_| !pace.dry_run) {
        cluster.admin().change_voters(Change::Remove(*id)).await?;
    }
    if io.is_json {
        return io.json(&json!({"brokers": leaving, "controllers": voters, "moved_partitions": moved}));
    }
    if leaving.is_empty() && voters.is_empty() {
        return io.print("no broker or controller has to be removed\n");
    }
    let would = would_be(pace);
    if !leaving.is_empty() {
        io.print(&format!("brokers {would}drained: {}\n", list(&leaving)))?;
    }
    if !voters.is_empty() {
        let voters: Vec<String> = voters.iter().map(u64::to_string).collect();
        io.print(&format!("controllers {would}removed from the quorum: {}\n", voters.join(",")))?;
    }
    Ok(())
}

/// Waits until exactly the named processes serve; then controllers get their vote, brokers that have gone are forgotten, and
/// new ones get their share.
pub(crate) async fn settle(args: SettleArgs, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let mut wait = Wait::new(args.patience);
    let cluster = serving(args.size.brokers, &mut wait, global, io).await?;
    let admin = cluster.admin();
    let would = would_be(args.pace);
    let added = give_votes(&cluster, &args, wait.deadline).await?;
    if !io.is_json && !added.is_empty() {
        let added: Vec<String> = added.iter().map(u64::to_string).collect();
        io.print(&format!("controllers {would}added to the quorum: {}\n", added.join(",")))?;
    }
    let described = admin.describe_cluster().await?;
    let mut gone: Vec<i32> =
        described.brokers.iter().map(|broker| broker.id).filter(|id| *id >= args.size.brokers).collect();
    gone.sort_unstable();
    if !args.pace.dry_run {
        io.confirm(&gone.iter().map(|id| format!("unregister broker {id}")).collect::<Vec<_>>())?;
    }
    for broker in &gone {
        // Topics that were made after it was emptied may have replicas there.
        balance::empty(&cluster, *broker, &gone, args.pace, io).await?;
        if !args.pace.dry_run {
            admin.unregister_broker(BrokerId(*broker)).await?;
        }
    }
    if !io.is_json && !gone.is_empty() {
        io.print(&format!("brokers {would}unregistered: {}\n", list(&gone)))?;
    }
    if !args.pace.dry_run {
        // A scale-down that was abandoned has drained brokers that stay.
        let mut staying = drained::brokers(&cluster).await?;
        staying.retain(|id| *id < args.size.brokers);
        drained::mark(&cluster, &[], &staying).await?;
    }
    // Topics may be growing onto the new brokers, and a plan made now would be refused.
    let is_moving = admin.describe_auto_reassign().await.is_ok_and(|auto| {
        !auto.moves.is_empty()
            || auto.reasons.iter().any(|reason| reason == semel_metadata::planner::auto::ABOUT_TO_BEGIN)
    });
    let loads = moves::layout(&cluster).await?.loads();
    let replicas = || loads.iter().filter(|(id, _)| **id < args.size.brokers).map(|(_, load)| load.replicas);
    let is_uneven = replicas().any(|count| count == 0) && replicas().any(|count| count > 1);
    if is_uneven && !is_moving && !args.no_rebalance {
        balance::rebalance(&cluster, args.pace, io).await?;
    }
    if args.upgrade {
        crate::upgrade::raise(&cluster, args.pace.dry_run, &mut Wait::new(args.patience), io).await?;
    }
    if io.is_json {
        return io.json(&json!({"brokers": args.size.brokers, "voters_added": added, "brokers_gone": gone}));
    }
    if args.pace.dry_run {
        io.tell("nothing was changed (--dry-run)\n");
        return Ok(());
    }
    io.print(&format!("settled: {} and every partition in place\n", many(args.size.brokers.into(), "broker")))
}

fn would_be(pace: Pace) -> &'static str {
    if pace.dry_run { "that would be " } else { "" }
}

/// Waits until the brokers with the first `count` ids serve, and no other does.
async fn serving(count: i32, wait: &mut Wait, global: &Global, io: &mut Io) -> Result<Cluster, Failure> {
    loop {
        // A cluster that is being started can't be reached at first.
        let look = async {
            let cluster = global.connect().await?;
            let described = cluster.admin().describe_cluster().await?;
            Ok::<_, Failure>((cluster, lacks(count, &described.brokers)))
        };
        let lacks = match look.await {
            Ok((cluster, None)) => return Ok(cluster),
            Ok((_, Some(lacks))) => lacks,
            Err(failure) if failure.is_denial() => return Err(failure),
            Err(failure) => {
                wait.longer("no broker responds", || failure, io).await?;
                continue;
            }
        };
        let next = "see why: semel cluster brokers, and that broker's log".to_owned();
        wait.longer(&lacks, || Failure::advised(lacks.clone(), next), io).await?;
    }
}

/// Who of those that stay is down or behind, and has one above it that is well. Kubernetes replaces the pods of a StatefulSet from
/// the highest down, waits for each, and doesn't look at those below. So whoever is missing at the top is replaced first, which may
/// be its cure; anyone else would be one of two.
async fn in_danger(cluster: &Cluster, size: Size) -> Result<Option<String>, Failure> {
    let described = cluster.admin().describe_cluster().await?;
    let stays = described.brokers.iter().filter(|broker| broker.id < size.brokers);
    let mut brokers: BTreeMap<i32, bool> =
        stays.map(|broker| (broker.id, !broker.fenced && !broker.shutting_down)).collect();
    for partition in cluster.admin().list_topics().await?.iter().flat_map(|topic| &topic.partitions) {
        for id in &partition.replicas {
            let is_behind = !partition.isr.contains(id) && !partition.adding_replicas.contains(id);
            if let Some(is_well) = brokers.get_mut(id).filter(|_| is_behind) {
                *is_well = false;
            }
        }
    }
    // The leader hears itself.
    let Some(now) = described.controllers.iter().find(|one| one.leader).map(|one| one.last_heard_ms) else {
        return Ok(Some("the controller quorum has no leader".to_owned()));
    };
    let stays = |one: &&v1::describe_cluster_response::Controller| {
        !one.observer && size.controllers.is_none_or(|count| one.id <= count)
    };
    let controllers: BTreeMap<u64, bool> = described
        .controllers
        .iter()
        .filter(stays)
        .map(|one| (one.id, now - one.last_heard_ms <= SILENCE_MS_MAX))
        .collect();
    let broker = below_others(&brokers).map(|id| format!("broker {id} is down or behind"));
    Ok(broker.or_else(|| below_others(&controllers).map(|id| format!("controller {id} is down"))))
}

/// The lowest that isn't well, if one above it is.
fn below_others<Id: Copy + Ord>(are_well: &BTreeMap<Id, bool>) -> Option<Id> {
    let (lowest, _) = are_well.iter().find(|(_, is_well)| !**is_well)?;
    are_well.range(*lowest..).any(|(_, is_well)| *is_well).then_some(*lowest)
}

/// What is not as it shall be.
fn lacks(count: i32, brokers: &[Broker]) -> Option<String> {
    let serves =
        |id: i32| brokers.iter().any(|broker| broker.id == id && !broker.fenced && !broker.shutting_down);
    let missing: Vec<i32> = (0..count).filter(|id| !serves(*id)).collect();
    if !missing.is_empty() {
        return Some(format!("not serving yet: {} {}", word("broker", missing.len()), list(&missing)));
    }
    let surplus: Vec<i32> = brokers
        .iter()
        .filter(|broker| broker.id >= count && !broker.fenced)
        .map(|broker| broker.id)
        .collect();
    (!surplus.is_empty())
        .then(|| format!("still serving: {} {}", word("broker", surplus.len()), list(&surplus)))
}

fn word(what: &str, count: usize) -> String {
    if count == 1 { what.to_owned() } else { format!("{what}s") }
}

/// Lets controllers vote that run and don't; who got a vote.
async fn give_votes(cluster: &Cluster, args: &SettleArgs, deadline: Instant) -> Result<Vec<u64>, Failure> {
    let (Some(count), Some(template)) = (args.size.controllers, &args.controller_address) else {
        return Ok(Vec::new());
    };
    let mut added = Vec::new();
    for id in 1..=count {
        loop {
            let controllers = cluster.admin().describe_cluster().await?.controllers;
            if controllers.iter().any(|controller| controller.id == id && !controller.observer) {
                break;
            }
            let grpc_address = semel_model::input::address(
                &template.replace("{id}", &id.to_string()),
                crate::global::CONTROLLER_PORT,
            )
            .map_err(|error| Failure::chain(&error))?;
            if args.pace.dry_run {
                added.push(id);
                break;
            }
            let voter = v1::change_voters_request::Voter { id, grpc_address };
            match cluster.admin().change_voters(Change::Add(voter)).await {
                Ok(()) => {
                    added.push(id);
                    break;
                }
                Err(error) if Instant::now() >= deadline => return Err(error.into()),
                // It may still be starting, or be filled with the log.
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }
    Ok(added)
}
