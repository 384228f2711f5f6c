//! `semel cluster …`

use std::{collections::BTreeMap, path::Path};

use clap::Subcommand;
use semel_client::{
    Cluster,
    v1::{self, ControllerState, change_voters_request::Change, describe_cluster_response::version::Node},
};
use semel_metadata::health::HealthSubject;
use semel_model::BrokerId;
use serde_json::{Value, json};

use crate::{
    balance,
    consent::{Confirm, Yes},
    failure::Failure,
    global::Global,
    health::{self, HealthArgs},
    moves::Pace,
    output::{Io, Table, count, many, size},
    scale::{self, MakeWayArgs, SettleArgs},
    topic::{Health, pair},
    upgrade::{self, version_of},
    wait::Wait,
    watch::{self, broker_json},
};

/// The subcommands of `semel cluster`.
#[derive(Subcommand, Debug)]
pub enum ClusterCommand {
    /// Summarize brokers, controllers, topics and health
    Status,
    /// Check every node and report each problem; exits with 1 if there are any
    Health(HealthArgs),
    /// List brokers with their addresses, state, leader and replica counts, and versions
    Brokers,
    /// Show the controller quorum: its leader, and the state and lag of each voter and observer
    Quorum,
    /// Add a running controller to the quorum's voters
    AddController {
        /// The controller's node id
        id: u64,
        /// Its gRPC address, as the other nodes reach it
        #[arg(value_name = "HOST:PORT", value_parser = |text: &str| semel_model::input::address(text, crate::global::CONTROLLER_PORT))]
        address: String,
    },
    /// Remove a controller from the quorum's voters
    RemoveController {
        /// The controller's node id
        id: u64,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Show or change the finalized feature versions
    Features {
        /// Finalize a feature at this version
        #[arg(long, value_name = "NAME=VERSION", value_parser = feature)]
        set: Vec<(String, i32)>,
        /// Allow a version lower than the finalized one
        #[arg(long, requires = "set")]
        allow_downgrade: bool,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Finalize an upgrade by raising metadata.version. Every node must run this release, and earlier releases can no longer join
    Upgrade {
        /// Only check whether every node supports it
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        yes: Yes,
    },
    /// Reassign partitions to even out replicas and leaders across brokers
    Rebalance {
        /// The pace of the reassignment
        #[command(flatten)]
        pace: Pace,
    },
    /// Reassign all replicas of a broker to other brokers, and keep it empty
    Drain {
        /// The broker's id
        broker: i32,
        /// The pace of the reassignment
        #[command(flatten)]
        pace: Pace,
    },
    /// Unregister a broker that was stopped permanently
    Unregister {
        /// The broker's id
        broker: i32,
        /// Unregister it even if it has replicas; their partitions lose them
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Prepare to scale down: drain the brokers and remove the voters above a given count
    MakeWay(MakeWayArgs),
    /// After scaling: wait for the nodes, add new voters, and rebalance partitions
    Settle(SettleArgs),
    /// Print metadata changes as they happen, until interrupted
    Watch {
        /// Exit after this many updates
        #[arg(short, long, value_name = "COUNT")]
        count: Option<u64>,
        /// Wait for a cluster that is not reachable yet
        #[arg(short, long)]
        wait: bool,
    },
    /// List log directories with their free space, state and replicas
    LogDirs {
        /// Only these brokers
        #[arg(short, long, value_name = "ID", value_delimiter = ',')]
        broker: Vec<i32>,
        /// List every replica too
        #[arg(short, long)]
        verbose: bool,
    },
}

impl ClusterCommand {
    pub(crate) fn confirm(&self) -> Confirm {
        match self {
            Self::RemoveController { confirm, .. }
            | Self::Features { confirm, .. }
            | Self::Unregister { confirm, .. } => *confirm,
            Self::Upgrade { yes, .. }
            | Self::MakeWay(MakeWayArgs { yes, .. })
            | Self::Settle(SettleArgs { yes, .. }) => (*yes).into(),
            _ => Confirm::default(),
        }
    }
}

pub(crate) async fn run(command: ClusterCommand, global: &Global, io: &mut Io) -> Result<(), Failure> {
    // Each connects for itself: `settle` waits for a cluster that is being started.
    let cluster = || global.connect();
    match command {
        ClusterCommand::Settle(args) => scale::settle(args, global, io).await,
        ClusterCommand::MakeWay(args) => scale::make_way(&cluster().await?, args, io).await,
        ClusterCommand::Status => status(global, io).await,
        ClusterCommand::Health(args) => health::run(args, global, io).await,
        ClusterCommand::Brokers => brokers(global, io).await,
        ClusterCommand::Quorum => quorum(global, io).await,
        ClusterCommand::AddController { id, address } => {
            let voter = v1::change_voters_request::Voter { id, grpc_address: address };
            add_controller(&cluster().await?, voter, Wait::new(global.timeout), io).await
        }
        ClusterCommand::RemoveController { id, .. } => remove_controller(&cluster().await?, id, io).await,
        ClusterCommand::Features { set, allow_downgrade, .. } => {
            features(&cluster().await?, set, allow_downgrade, io).await
        }
        ClusterCommand::Upgrade { dry_run, .. } => upgrade::run(&cluster().await?, dry_run, io).await,
        ClusterCommand::Rebalance { pace } => balance::rebalance(&cluster().await?, pace, io).await,
        ClusterCommand::Drain { broker, pace } => balance::drain(&cluster().await?, broker, pace, io).await,
        ClusterCommand::Unregister { broker, force, .. } => {
            balance::unregister(&cluster().await?, broker, force, io).await
        }
        ClusterCommand::Watch { count, wait } => {
            let cluster = if wait { watch::found(global).await? } else { cluster().await? };
            watch::run(&cluster, count, io).await
        }
        ClusterCommand::LogDirs { broker, verbose } => log_dirs(global, &broker, verbose, io).await,
    }
}

/// The cluster as the metadata describes it, and its health check.
async fn survey(
    global: &Global,
    io: &mut Io,
) -> Result<(Cluster, v1::DescribeClusterResponse, Result<v1::CheckHealthResponse, Failure>), Failure> {
    let cluster = global.connect().await?;
    let admin = cluster.admin();
    let (described, checked) = tokio::join!(admin.describe_cluster(), health::by_default(global));
    let mut described = described?;
    if let Err(why) = &checked {
        io.tell_line(&format!("warning: health is not checked, so a state may be worse than shown: {why}"));
    }
    // A follower names a dead leader until its election timeout.
    for controller in &mut described.controllers {
        if let Some(state) = state_of(checked.as_ref().ok(), controller.id) {
            controller.leader = state == ControllerState::Leader;
        }
    }
    Ok((cluster, described, checked))
}

fn state_of(checked: Option<&v1::CheckHealthResponse>, controller: u64) -> Option<ControllerState> {
    checked?.controllers.iter().find(|one| one.id == controller).map(v1::ControllerHealth::state)
}

/// The kinds of the causes that were found at `subject`.
fn causes_at<'a>(checked: Option<&'a v1::CheckHealthResponse>, subject: &str) -> Vec<&'a str> {
    let causes = checked.into_iter().flat_map(|checked| &checked.causes);
    causes.filter(|cause| cause.subject == subject).map(|cause| cause.kind.as_str()).collect()
}

async fn status(global: &Global, io: &mut Io) -> Result<(), Failure> {
    let (cluster, described, checked) = survey(global, io).await?;
    let topics = cluster.admin().list_topics().await?;
    let (mut leaderless, mut under_replicated) = (0, 0);
    for health in topics.iter().map(Health::of) {
        leaderless += health.leaderless;
        under_replicated += health.under_replicated;
    }
    let fenced = described.brokers.iter().filter(|broker| broker.fenced).count();
    let leader = described.controllers.iter().find(|controller| controller.leader);
    if io.is_json {
        return io.json(&json!({
            "cluster_id": described.cluster_id,
            "brokers": described.brokers.len(),
            "fenced_brokers": fenced,
            "controllers": described.controllers.len(),
            "controller_leader": leader.map(|controller| controller.id),
            "controller_epoch": described.controller_epoch,
            "metadata_index": described.metadata_index,
            "topics": described.topics,
            "partitions": described.partitions,
            "leaderless_partitions": leaderless,
            "under_replicated_partitions": under_replicated,
            "healthy": checked.as_ref().ok().map(|checked| checked.causes.is_empty()),
            "causes": checked.as_ref().ok().map(|checked| health::causes_json(&checked.causes)),
        }));
    }
    let fenced = if fenced == 0 { String::new() } else { format!(", {fenced} of them fenced") };
    let leader = match leader {
        Some(leader) => format!("{} leads in epoch {}", leader.id, described.controller_epoch),
        None => "no leader".to_owned(),
    };
    let health = match &checked {
        Ok(checked) => health::summary(&checked.causes),
        Err(_) => format!(
            "not checked (partitions: {}); see semel cluster health",
            Health { leaderless, under_replicated }
        ),
    };
    io.print(&format!(
        "cluster      {}\nbrokers      {}{fenced}\ncontrollers  {}, {leader}\ntopics       {} with {}\nhealth       {}\nmetadata     index {}\n",
        described.cluster_id,
        described.brokers.len(),
        described.controllers.len(),
        count(described.topics.into()),
        many(described.partitions.into(), "partition"),
        health,
        count(i64::try_from(described.metadata_index).unwrap_or(i64::MAX)),
    ))
}

fn feature(text: &str) -> Result<(String, i32), String> {
    let (name, version) = pair(text)?;
    let version = version.parse().ok().filter(|&version| version >= 0);
    Ok((name, version.ok_or("expected a version of 0 or more")?))
}

async fn brokers(global: &Global, io: &mut Io) -> Result<(), Failure> {
    let (cluster, v1::DescribeClusterResponse { mut brokers, versions, .. }, checked) =
        survey(global, io).await?;
    let admin = cluster.admin();
    brokers.sort_by_key(|broker| broker.id);
    let topics = admin.list_topics().await?;
    let (mut leaders, mut replicas) = (BTreeMap::<i32, i64>::new(), BTreeMap::<i32, i64>::new());
    for partition in topics.iter().flat_map(|topic| &topic.partitions) {
        *leaders.entry(partition.leader).or_default() += 1;
        for id in &partition.replicas {
            *replicas.entry(*id).or_default() += 1;
        }
    }
    let mut rows = Vec::new();
    let mut table =
        Table::new(&[">ID", "KAFKA", "GRPC", "RACK", "STATE", ">LEADERS", ">REPLICAS", ">SIZE", "VERSION"]);
    for broker in &brokers {
        let of = |counts: &BTreeMap<i32, i64>| counts.get(&broker.id).copied().unwrap_or(0);
        let causes =
            causes_at(checked.as_ref().ok(), &HealthSubject::Broker(BrokerId(broker.id)).to_string());
        let is_unreachable = causes.contains(&"broker_unreachable");
        let bytes = if broker.fenced || is_unreachable { None } else { bytes(&cluster, broker.id).await };
        let (version, version_json) = version_of(&versions, Node::BrokerId(broker.id));
        table.row([
            broker.id.to_string(),
            format!("{}:{}", broker.kafka_host, broker.kafka_port),
            broker.grpc_address.clone(),
            if broker.rack.is_empty() { "-".to_owned() } else { broker.rack.clone() },
            match (broker.fenced, broker.shutting_down) {
                (true, _) => "fenced",
                (false, _) if is_unreachable => "unreachable",
                (false, true) => "stopping",
                (false, false) => "serving",
            }
            .to_owned(),
            of(&leaders).to_string(),
            of(&replicas).to_string(),
            bytes.map_or_else(|| "-".to_owned(), size),
            version,
        ]);
        let mut row = broker_json(broker);
        row["leaders"] = of(&leaders).into();
        row["replicas"] = of(&replicas).into();
        row["size_bytes"] = bytes.into();
        row["version"] = version_json;
        row["causes"] = causes.into();
        rows.push(row);
    }
    if io.is_json { io.json(&Value::Array(rows)) } else { io.print(&table.render()) }
}

/// What a broker's replicas take on its disks; `None` if it doesn't say.
async fn bytes(cluster: &Cluster, broker: i32) -> Option<i64> {
    let directories = cluster.admin().describe_log_dirs(BrokerId(broker)).await.ok()?;
    let replicas = directories.iter().flat_map(|directory| &directory.replicas);
    Some(replicas.map(|one| one.size_bytes).fold(0, i64::saturating_add))
}

/// The controllers make one change at a time, and a controller that has just started is still joining, which is one.
async fn add_controller(
    cluster: &Cluster,
    voter: v1::change_voters_request::Voter,
    mut wait: Wait,
    io: &mut Io,
) -> Result<(), Failure> {
    let mut is_retry = false;
    while let Err(error) = cluster.admin().change_voters(Change::Add(voter.clone())).await {
        match error.code() {
            Some(v1::ErrorCode::RequestTimedOut) => {
                wait.longer("a change of the controllers is in progress", || error.into(), io).await?;
            }
            // The attempt that timed out took effect.
            Some(v1::ErrorCode::DuplicateVoter) if is_retry => break,
            _ => return Err(error.into()),
        }
        is_retry = true;
    }
    print_vote(voter.id, true, io)
}

async fn remove_controller(cluster: &Cluster, id: u64, io: &mut Io) -> Result<(), Failure> {
    // Only the warning needs it, so its failure must not prevent the removal.
    let before = cluster.admin().describe_cluster().await.map(|all| all.controllers).unwrap_or_default();
    cluster.admin().change_voters(Change::Remove(id)).await?;
    let voters: Vec<u64> = before.iter().filter(|one| !one.observer).map(|one| one.id).collect();
    let left = voters.iter().filter(|voter| **voter != id).count();
    let tolerated = |voters: usize| voters.saturating_sub(1) / 2;
    if tolerated(left) < tolerated(voters.len()) {
        io.tell_line(&format!(
            "warning: the quorum has {left} voters left, and tolerates {} instead of {}; \
             to add a voter: semel cluster add-controller ID HOST:PORT",
            many(tolerated(left) as i64, "failure"),
            tolerated(voters.len())
        ));
    }
    print_vote(id, false, io)
}

fn print_vote(id: u64, votes: bool, io: &mut Io) -> Result<(), Failure> {
    if io.is_json {
        return io.json(&json!({"controller": id, "votes": votes}));
    }
    io.print(&format!(
        "controller {id} {}\n",
        if votes { "is a voter now" } else { "was removed from the quorum: it can be stopped" }
    ))
}

async fn features(
    cluster: &Cluster,
    set: Vec<(String, i32)>,
    allow_downgrade: bool,
    io: &mut Io,
) -> Result<(), Failure> {
    let admin = cluster.admin();
    if !set.is_empty() {
        let feature = |(name, level)| v1::update_features_request::Feature { name, level, allow_downgrade };
        let features = set.into_iter().map(feature).collect();
        admin.update_features(v1::UpdateFeaturesRequest { features, validate_only: false }).await?;
    }
    let features = admin.describe_features().await?;
    if io.is_json {
        let one = |one: &v1::describe_features_response::Feature| {
            json!({
                "name": one.name,
                "version": one.level,
                "min_supported": one.min_supported,
                "max_supported": one.max_supported,
            })
        };
        return io.json(&features.iter().map(one).collect());
    }
    let mut table = Table::new(&["FEATURE", ">VERSION", "SUPPORTED"]);
    for one in features {
        let supported = format!("{} to {}", one.min_supported, one.max_supported);
        table.row([one.name, one.level.to_string(), supported]);
    }
    io.print(&table.render())
}

async fn quorum(global: &Global, io: &mut Io) -> Result<(), Failure> {
    let (_, described, checked) = survey(global, io).await?;
    let mut controllers = described.controllers;
    let version = |id| version_of(&described.versions, Node::ControllerId(id));
    controllers.sort_by_key(|controller| controller.id);
    let newest = controllers.iter().map(|one| one.match_index).max().unwrap_or(0);
    let has_leader = controllers.iter().any(|one| one.leader);
    let role = |one: &v1::describe_cluster_response::Controller| match state_of(checked.as_ref().ok(), one.id)
    {
        Some(ControllerState::Unreachable) => "unreachable",
        Some(ControllerState::Refilling) => "refilling",
        Some(ControllerState::Leaderless) => "leaderless",
        _ if one.leader => "leader",
        _ if !has_leader => "unknown",
        _ if one.observer => "observer",
        _ => "follower",
    };
    // Only a leader knows, and only of those that it hears.
    let behind = |one: &v1::describe_cluster_response::Controller| {
        (newest > 0 && matches!(role(one), "leader" | "follower" | "observer"))
            .then(|| newest - one.match_index)
    };
    if io.is_json {
        let controller = |one: &v1::describe_cluster_response::Controller| {
            json!({
                "id": one.id,
                "grpc_address": one.grpc_address,
                "leader": one.leader,
                "match_index": one.match_index,
                "observer": one.observer,
                "last_heard_ms": one.last_heard_ms,
                "version": version(one.id).1,
                "role": role(one),
                "behind": behind(one),
            })
        };
        return io.json(&json!({
            "controller_epoch": described.controller_epoch,
            "metadata_index": described.metadata_index,
            "controllers": controllers.iter().map(controller).collect::<Value>(),
        }));
    }
    let mut table = Table::new(&[">ID", "GRPC", "ROLE", ">BEHIND", "VERSION"]);
    for one in &controllers {
        table.row([
            one.id.to_string(),
            one.grpc_address.clone(),
            role(one).to_owned(),
            behind(one).map_or_else(|| "-".to_owned(), |behind| behind.to_string()),
            version(one.id).0,
        ]);
    }
    io.print(&table.render())?;
    let index = i64::try_from(described.metadata_index).unwrap_or(i64::MAX);
    // That broker may be the one that is cut off.
    let quorum = match &checked {
        _ if has_leader => String::new(),
        Ok(checked) if checked.causes.iter().all(|cause| cause.kind != "no_quorum") => {
            format!("; there is a quorum, but broker {} does not reach its leader", checked.broker_id)
        }
        Ok(checked) => {
            format!("; no quorum as seen from broker {}: see semel cluster health", checked.broker_id)
        }
        Err(_) => "; no quorum: see semel cluster health".to_owned(),
    };
    io.print(&format!("epoch {}, metadata index {}{quorum}\n", described.controller_epoch, count(index)))
}

async fn log_dirs(global: &Global, named: &[i32], verbose: bool, io: &mut Io) -> Result<(), Failure> {
    let (cluster, _, checked) = survey(global, io).await?;
    let admin = cluster.admin();
    let ids: Vec<BrokerId> = if named.is_empty() {
        cluster.brokers().iter().filter(|broker| !broker.fenced).map(|broker| broker.id).collect()
    } else {
        named.iter().copied().map(BrokerId).collect()
    };
    let mut rows = Vec::new();
    let mut table = Table::new(&[">BROKER", "DIRECTORY", ">REPLICAS", ">SIZE", ">FREE", ">TOTAL", "STATE"]);
    let mut replicas = Table::new(&[">BROKER", "PARTITION", ">SIZE", ">START", ">END", "DIRECTORY"]);
    let mut truncated = Vec::new();
    for id in ids {
        let directories = admin.describe_log_dirs(id).await?;
        let kept = admin.list_truncated_logs(id).await?;
        truncated.extend(kept.iter().map(|path| [id.to_string(), path.clone()]));
        for directory in directories {
            let bytes = directory.replicas.iter().map(|one| one.size_bytes).fold(0, i64::saturating_add);
            let subject = format!("{} {}", HealthSubject::Broker(id), directory.path);
            let causes = causes_at(checked.as_ref().ok(), &subject);
            let state = match &directory.error {
                None if causes.is_empty() => "ok".to_owned(),
                None => causes.join(", "),
                Some(error) => error.to_string(),
            };
            table.row([
                id.to_string(),
                directory.path.clone(),
                directory.replicas.len().to_string(),
                size(bytes),
                size(directory.usable_bytes),
                size(directory.total_bytes),
                state,
            ]);
            for one in &directory.replicas {
                replicas.row([
                    id.to_string(),
                    format!("{}-{}", one.topic, one.partition),
                    size(one.size_bytes),
                    one.log_start_offset.to_string(),
                    one.log_end_offset.to_string(),
                    directory.path.clone(),
                ]);
            }
            let mut row = directory_json(id, &directory);
            row["causes"] = causes.into();
            let is_here = |path: &&String| Path::new(path).parent() == Some(Path::new(&directory.path));
            row["truncated"] = kept.iter().filter(is_here).cloned().collect();
            rows.push(row);
        }
    }
    if io.is_json {
        return io.json(&Value::Array(rows));
    }
    io.print(&table.render())?;
    if !truncated.is_empty() {
        let mut table = Table::new(&[">BROKER", "TRUNCATED RECORDS"]);
        truncated.into_iter().for_each(|row| table.row(row));
        io.print(&format!("\n{}", table.render()))?;
    }
    if verbose {
        io.print("\n")?;
        io.print(&replicas.render())?;
    }
    Ok(())
}

fn directory_json(broker: BrokerId, directory: &v1::describe_log_dirs_response::Directory) -> Value {
    let replica = |one: &v1::describe_log_dirs_response::Replica| {
        json!({
            "topic": one.topic,
            "partition": one.partition,
            "size_bytes": one.size_bytes,
            "log_start_offset": one.log_start_offset,
            "log_end_offset": one.log_end_offset,
        })
    };
    json!({
        "broker": broker.get(),
        "path": directory.path,
        "total_bytes": directory.total_bytes,
        "usable_bytes": directory.usable_bytes,
        "error": directory.error.as_ref().map(|error| json!({"name": error.name, "message": error.message})),
        "replicas": directory.replicas.iter().map(replica).collect::<Value>(),
    })
}
