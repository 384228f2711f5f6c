//! `semel cluster …`

use std::collections::BTreeMap;

use clap::Subcommand;
use semel_client::{
    Cluster,
    v1::{self, change_voters_request::Change, describe_cluster_response::version::Node},
};
use semel_model::BrokerId;
use serde_json::{Value, json};

use crate::{
    Global, Output, balance,
    failure::Failure,
    moves::Pace,
    output::{Io, Table, count, many, size},
    scale::{self, MakeWayArgs, SettleArgs},
    topic::{Health, pair},
    upgrade::{self, version_of},
    watch,
};

/// What to look at in the cluster, and what to change.
#[derive(Subcommand, Debug)]
pub enum ClusterCommand {
    /// The whole at a glance
    Status,
    /// Brokers, their addresses and versions, and what they lead and hold
    Brokers,
    /// Controllers, who leads them, and how far the others are
    Quorum,
    /// Let a controller that runs vote
    AddController {
        /// Its id
        id: u64,
        /// Where the others reach it
        #[arg(value_name = "HOST:PORT")]
        address: String,
    },
    /// Let a controller vote no more
    RemoveController {
        /// Its id
        id: u64,
    },
    /// Show or change which versions of its features the cluster uses
    Features {
        /// Use this version from now on
        #[arg(long, value_name = "NAME=VERSION", value_parser = feature)]
        set: Vec<(String, i32)>,
        /// Also one that is older than the one in use
        #[arg(long, requires = "set")]
        allow_downgrade: bool,
    },
    /// When every node runs this release: raise metadata.version, after which no earlier release can join
    Upgrade {
        /// Only check whether every node supports it
        #[arg(long)]
        dry_run: bool,
    },
    /// Move partitions until all brokers hold and lead as many
    Rebalance {
        /// How
        #[command(flatten)]
        pace: Pace,
    },
    /// Move everything off a broker
    Drain {
        /// Which
        broker: i32,
        /// How
        #[command(flatten)]
        pace: Pace,
    },
    /// Forget a broker that was stopped for good
    Unregister {
        /// Which
        broker: i32,
        /// Also if it holds replicas: their partitions go without
        #[arg(long)]
        force: bool,
    },
    /// Before processes are stopped: empty the brokers beyond a number, and take such controllers' votes
    MakeWay(MakeWayArgs),
    /// After processes were started or stopped: wait for them, and give each its part
    Settle(SettleArgs),
    /// Changes as they happen, until interrupted
    Watch {
        /// End after this many messages
        #[arg(short, long, value_name = "COUNT")]
        count: Option<u64>,
        /// Wait for a cluster that doesn't answer yet
        #[arg(short, long)]
        wait: bool,
    },
    /// Log directories, their space and the replicas in them
    LogDirs {
        /// Only of these brokers
        #[arg(short, long, value_name = "ID", value_delimiter = ',')]
        broker: Vec<i32>,
        /// With every replica
        #[arg(short, long)]
        verbose: bool,
    },
}

pub(crate) async fn run(command: ClusterCommand, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let json = global.output == Output::Json;
    // Each connects for itself: `settle` waits for a cluster that is being started.
    let cluster = || global.connect();
    match command {
        ClusterCommand::Settle(args) => scale::settle(args, global, json, io).await,
        ClusterCommand::MakeWay(args) => scale::make_way(&cluster().await?, args, json, io).await,
        ClusterCommand::Status => status(&cluster().await?, json, io).await,
        ClusterCommand::Brokers => brokers(&cluster().await?, json, io).await,
        ClusterCommand::Quorum => quorum(&cluster().await?, json, io).await,
        ClusterCommand::AddController { id, address } => {
            let voter = v1::change_voters_request::Voter { id, grpc_address: address };
            change_voters(&cluster().await?, Change::Add(voter), json, io).await
        }
        ClusterCommand::RemoveController { id } => {
            change_voters(&cluster().await?, Change::Remove(id), json, io).await
        }
        ClusterCommand::Features { set, allow_downgrade } => {
            features(&cluster().await?, set, allow_downgrade, json, io).await
        }
        ClusterCommand::Upgrade { dry_run } => upgrade::run(&cluster().await?, dry_run, json, io).await,
        ClusterCommand::Rebalance { pace } => balance::rebalance(&cluster().await?, pace, json, io).await,
        ClusterCommand::Drain { broker, pace } => {
            balance::drain(&cluster().await?, broker, pace, json, io).await
        }
        ClusterCommand::Unregister { broker, force } => {
            balance::unregister(&cluster().await?, broker, force, json, io).await
        }
        ClusterCommand::Watch { count, wait } => {
            let cluster = if wait { watch::found(global).await } else { cluster().await? };
            watch::run(&cluster, count, json, io).await
        }
        ClusterCommand::LogDirs { broker, verbose } => {
            log_dirs(&cluster().await?, &broker, verbose, json, io).await
        }
    }
}

async fn status(cluster: &Cluster, json: bool, io: &mut Io) -> Result<(), Failure> {
    let admin = cluster.admin();
    let described = admin.describe_cluster().await?;
    let topics = admin.list_topics().await?;
    let (mut leaderless, mut under_replicated) = (0, 0);
    for health in topics.iter().map(Health::of) {
        leaderless += health.leaderless;
        under_replicated += health.under_replicated;
    }
    let fenced = described.brokers.iter().filter(|broker| broker.fenced).count();
    let leader = described.controllers.iter().find(|controller| controller.leader);
    if json {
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
        }));
    }
    let fenced = if fenced == 0 { String::new() } else { format!(", {fenced} of them fenced") };
    let leader = match leader {
        Some(leader) => format!("{} leads in epoch {}", leader.id, described.controller_epoch),
        None => "none leads now".to_owned(),
    };
    io.print(&format!(
        "cluster      {}\nbrokers      {}{fenced}\ncontrollers  {}, {leader}\ntopics       {} with {}\nhealth       {}\nmetadata     index {}\n",
        described.cluster_id,
        described.brokers.len(),
        described.controllers.len(),
        count(described.topics.into()),
        many(described.partitions.into(), "partition"),
        Health { leaderless, under_replicated },
        count(i64::try_from(described.metadata_index).unwrap_or(i64::MAX)),
    ))
}

fn feature(text: &str) -> Result<(String, i32), String> {
    let (name, version) = pair(text)?;
    let version = version.parse().ok().filter(|&version| version >= 0);
    Ok((name, version.ok_or("a version is a number from 0 on")?))
}

async fn brokers(cluster: &Cluster, json: bool, io: &mut Io) -> Result<(), Failure> {
    let admin = cluster.admin();
    let v1::DescribeClusterResponse { mut brokers, versions, .. } = admin.describe_cluster().await?;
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
        let bytes = if broker.fenced { None } else { bytes(cluster, broker.id).await };
        let (version, version_json) = version_of(&versions, Node::BrokerId(broker.id));
        table.row([
            broker.id.to_string(),
            format!("{}:{}", broker.kafka_host, broker.kafka_port),
            broker.grpc_address.clone(),
            if broker.rack.is_empty() { "-".to_owned() } else { broker.rack.clone() },
            match (broker.fenced, broker.shutting_down) {
                (true, _) => "fenced",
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
        rows.push(row);
    }
    if json { io.json(&Value::Array(rows)) } else { io.print(&table.render()) }
}

/// What a broker's replicas take on its disks; `None` if it doesn't say.
async fn bytes(cluster: &Cluster, broker: i32) -> Option<i64> {
    let directories = cluster.admin().describe_log_dirs(BrokerId(broker)).await.ok()?;
    let replicas = directories.iter().flat_map(|directory| &directory.replicas);
    Some(replicas.map(|one| one.size_bytes).fold(0, i64::saturating_add))
}

async fn change_voters(cluster: &Cluster, change: Change, json: bool, io: &mut Io) -> Result<(), Failure> {
    let (id, votes) = match &change {
        Change::Add(voter) => (voter.id, true),
        Change::Remove(id) => (*id, false),
    };
    cluster.admin().change_voters(change).await?;
    if json {
        return io.json(&json!({"controller": id, "votes": votes}));
    }
    io.print(&format!(
        "controller {id} {}\n",
        if votes { "votes" } else { "votes no more: it may be stopped" }
    ))
}

async fn features(
    cluster: &Cluster,
    set: Vec<(String, i32)>,
    allow_downgrade: bool,
    json: bool,
    io: &mut Io,
) -> Result<(), Failure> {
    let admin = cluster.admin();
    if !set.is_empty() {
        let feature = |(name, level)| v1::update_features_request::Feature { name, level, allow_downgrade };
        let features = set.into_iter().map(feature).collect();
        admin.update_features(v1::UpdateFeaturesRequest { features, validate_only: false }).await?;
    }
    let features = admin.describe_features().await?;
    if json {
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

pub(crate) fn broker_json(broker: &v1::describe_cluster_response::Broker) -> Value {
    json!({
        "id": broker.id,
        "kafka_host": broker.kafka_host,
        "kafka_port": broker.kafka_port,
        "grpc_address": broker.grpc_address,
        "rack": (!broker.rack.is_empty()).then_some(&broker.rack),
        "fenced": broker.fenced,
        "shutting_down": broker.shutting_down,
        "broker_epoch": broker.broker_epoch,
    })
}

async fn quorum(cluster: &Cluster, json: bool, io: &mut Io) -> Result<(), Failure> {
    let described = cluster.admin().describe_cluster().await?;
    let mut controllers = described.controllers;
    let version = |id| version_of(&described.versions, Node::ControllerId(id));
    controllers.sort_by_key(|controller| controller.id);
    let newest = controllers.iter().map(|one| one.match_index).max().unwrap_or(0);
    if json {
        let controller = |one: &v1::describe_cluster_response::Controller| {
            json!({
                "id": one.id,
                "grpc_address": one.grpc_address,
                "leader": one.leader,
                "match_index": one.match_index,
                "observer": one.observer,
                "last_heard_ms": one.last_heard_ms,
                "version": version(one.id).1,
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
        let role = match (one.leader, one.observer) {
            (true, _) => "leader",
            (false, true) => "observer",
            (false, false) => "follower",
        };
        let behind = newest - one.match_index;
        table.row([
            one.id.to_string(),
            one.grpc_address.clone(),
            role.to_owned(),
            behind.to_string(),
            version(one.id).0,
        ]);
    }
    io.print(&table.render())?;
    let index = i64::try_from(described.metadata_index).unwrap_or(i64::MAX);
    io.print(&format!("epoch {}, metadata index {}\n", described.controller_epoch, count(index)))
}

async fn log_dirs(
    cluster: &Cluster,
    named: &[i32],
    verbose: bool,
    json: bool,
    io: &mut Io,
) -> Result<(), Failure> {
    let admin = cluster.admin();
    let ids: Vec<BrokerId> = if named.is_empty() {
        admin.describe_cluster().await?;
        cluster.brokers().iter().filter(|broker| !broker.fenced).map(|broker| broker.id).collect()
    } else {
        named.iter().copied().map(BrokerId).collect()
    };
    let mut rows = Vec::new();
    let mut table = Table::new(&[">BROKER", "DIRECTORY", ">REPLICAS", ">SIZE", ">FREE", ">TOTAL", "STATE"]);
    let mut replicas = Table::new(&[">BROKER", "PARTITION", ">SIZE", ">START", ">END", "DIRECTORY"]);
    for id in ids {
        for directory in admin.describe_log_dirs(id).await? {
            let bytes = directory.replicas.iter().map(|one| one.size_bytes).fold(0, i64::saturating_add);
            let state = match &directory.error {
                None => "ok".to_owned(),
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
            rows.push(directory_json(id, &directory));
        }
    }
    if json {
        return io.json(&Value::Array(rows));
    }
    io.print(&table.render())?;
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
