//! `semel topic …`

use std::ops::Range;

use clap::{Args, Subcommand};
use semel_client::{
    At, Cluster, ConfigChange, Isolation, OffsetQuery, Resource, v1,
    v1::describe_configs_response::{Entry, Source},
};
use semel_model::PartitionIndex;
use serde_json::{Value, json};

use crate::{
    apply::{self, ApplyArgs},
    consent::{Confirm, Yes},
    failure::Failure,
    flags,
    global::Global,
    lookup::named_or_all,
    losses::{replica_loss, retention_losses},
    output::{Io, Table, count, list, many, size, span},
    position::Position,
    reassign::{self, ReassignArgs},
    setting_warnings::{note_reordered_keys, warn_of_moved_keys, warn_of_topic_settings},
    tiering, time,
    trash::{self, RestoreArgs},
};

/// What to do with topics.
#[derive(Subcommand, Debug)]
pub enum TopicCommand {
    /// Create topics
    Create(CreateArgs),
    /// Create or update topics from a JSON file
    Apply(ApplyArgs),
    /// List topics
    #[command(visible_alias = "ls")]
    List {
        /// Include internal topics
        #[arg(long)]
        internal: bool,
    },
    /// Show partitions, leaders and replicas
    Describe {
        /// The topics; by default all topics
        #[arg(value_name = "TOPIC")]
        topics: Vec<String>,
    },
    /// Delete topics with all their records
    #[command(visible_alias = "rm")]
    Delete {
        /// The topics
        #[arg(value_name = "TOPIC", required = true)]
        topics: Vec<String>,
        /// Do not fail for a topic that does not exist
        #[arg(long)]
        if_exists: bool,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// List deleted topics that can still be restored
    Deleted,
    /// Restore a deleted topic with its records, configuration and committed offsets
    Restore(RestoreArgs),
    /// Remove a deleted topic permanently now, and free its disk space
    Purge {
        /// The topic; every deleted topic of this name is purged
        topic: String,
        /// Only the deleted topic with this id
        #[arg(long, value_name = "ID", allow_hyphen_values = true)]
        id: Option<String>,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Change a topic's configuration or its replication factor
    Alter(AlterArgs),
    /// Elect the preferred replicas as leaders
    ElectLeaders {
        /// Only partitions of these topics
        #[arg(value_name = "TOPIC")]
        topics: Vec<String>,
        /// Unclean election: elect the most complete live replica of each leaderless partition, and force followers to truncate.
        /// RECORDS MAY BE LOST; --dry-run shows how many
        #[arg(long)]
        unclean: bool,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Reassign a partition to other brokers
    Reassign(ReassignArgs),
    /// List reassignments in progress
    Reassignments,
    /// Raise the number of partitions
    AddPartitions {
        /// The topic
        topic: String,
        /// The new total number of partitions
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(1..))]
        total: i32,
        /// Brokers of a new partition, the preferred leader first: 3=1,2
        #[arg(long, value_name = "PARTITION=BROKER,…", value_parser = assignment)]
        assign: Vec<Assignment>,
        /// Validate the request, and change nothing
        #[arg(long, visible_alias = "dry-run")]
        validate_only: bool,
    },
    /// Show a topic's configuration and where each value comes from
    Configs {
        /// The topic
        topic: String,
        /// Only settings that are not at their default
        #[arg(long)]
        changed: bool,
        /// Include each setting's documentation
        #[arg(short, long)]
        verbose: bool,
    },
    /// Show the first and last offsets, or look offsets up
    Offsets {
        /// The topic
        topic: String,
        /// Only these partitions
        #[arg(short, long, value_name = "N", value_delimiter = ',')]
        partition: Vec<i32>,
        /// Look up this position: earliest, latest, -N for the last N, -1h for an hour ago, or @TIME
        #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
        at: Option<Position>,
        /// The isolation level: the end is the last stable offset (committed) or the high watermark (uncommitted)
        #[arg(long, value_enum, default_value_t)]
        isolation: IsolationArg,
    },
    /// Delete the oldest records of partitions
    DeleteRecords {
        /// The topic
        topic: String,
        /// The partitions
        #[arg(
            short,
            long,
            value_name = "N",
            value_delimiter = ',',
            required_unless_present = "all_partitions"
        )]
        partition: Vec<i32>,
        /// All partitions
        #[arg(long, conflicts_with = "partition")]
        all_partitions: bool,
        /// The first record to keep: an offset, latest, -N to keep the last N, -7d to keep a week, or @TIME
        #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
        before: Position,
        #[command(flatten)]
        confirm: Confirm,
    },
}

/// What `create` takes.
#[derive(Args, Debug)]
pub struct CreateArgs {
    /// The new topics' names
    #[arg(value_name = "TOPIC", required = true)]
    topics: Vec<String>,
    /// The number of partitions; by default the cluster's num.partitions
    #[arg(short, long, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// The replication factor; by default 3, as far as there are brokers, unless default.replication.factor is set
    #[arg(short, long, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(1..))]
    replication_factor: Option<i32>,
    /// A topic setting, such as retention.ms=7d; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    set: Vec<(String, String)>,
    /// Brokers of a partition, the preferred leader first: 0=1,2; repeat for each partition
    #[arg(
        long,
        value_name = "PARTITION=BROKER,…",
        value_parser = assignment,
        conflicts_with_all = ["partitions", "replication_factor"]
    )]
    assign: Vec<Assignment>,
    /// Do not fail for a topic that already exists
    #[arg(long)]
    if_not_exists: bool,
    /// Validate the request, and change nothing
    #[arg(long, visible_alias = "dry-run")]
    validate_only: bool,
}

/// What `alter` takes.
#[derive(Args, Debug)]
pub struct AlterArgs {
    /// The topic
    topic: String,
    /// Change a setting
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair,
          required_unless_present_any = ["unset", "append", "subtract", "replication_factor"])]
    set: Vec<(String, String)>,
    /// Reset a setting to its default
    #[arg(long, value_name = "NAME")]
    unset: Vec<String>,
    /// Add a value to a setting that is a list
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    append: Vec<(String, String)>,
    /// Remove a value from a setting that is a list
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    subtract: Vec<(String, String)>,
    /// The new replication factor; waits until the reassignment is complete
    #[arg(short, long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=1000),
          conflicts_with_all = ["set", "unset", "append", "subtract"])]
    replication_factor: Option<u16>,
    /// Validate the request, and change nothing
    #[arg(long, visible_alias = "dry-run")]
    validate_only: bool,
    #[command(flatten)]
    yes: Yes,
}

/// The isolation level.
#[derive(clap::ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IsolationArg {
    /// read_committed: no records of open or aborted transactions.
    #[default]
    #[value(aliases = ["read_committed", "read-committed"])]
    Committed,
    /// read_uncommitted: all records below the high watermark.
    #[value(aliases = ["read_uncommitted", "read-uncommitted"])]
    Uncommitted,
}

impl From<IsolationArg> for Isolation {
    fn from(arg: IsolationArg) -> Self {
        match arg {
            IsolationArg::Committed => Self::ReadCommitted,
            IsolationArg::Uncommitted => Self::ReadUncommitted,
        }
    }
}

/// A partition's replicas.
#[derive(Clone, Debug)]
pub struct Assignment(v1::ReplicaAssignment);

pub(crate) fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("expected NAME=VALUE".to_owned()),
    }
}

fn assignment(text: &str) -> Result<Assignment, String> {
    let (partition, brokers) = flags::assignment(text)?;
    Ok(Assignment(v1::ReplicaAssignment { partition, brokers }))
}

impl TopicCommand {
    pub(crate) fn topic(&self) -> Option<&str> {
        match self {
            Self::Create(CreateArgs { topics, .. })
            | Self::Delete { topics, .. }
            | Self::Describe { topics } => match topics.as_slice() {
                [topic] => Some(topic),
                _ => None,
            },
            Self::List { .. } | Self::Deleted | Self::Reassignments | Self::Apply(_) => None,
            Self::ElectLeaders { topics, .. } => topics.first().map(String::as_str),
            Self::Alter(AlterArgs { topic, .. })
            | Self::Reassign(ReassignArgs { topic, .. })
            | Self::Restore(RestoreArgs { topic, .. })
            | Self::Purge { topic, .. }
            | Self::AddPartitions { topic, .. }
            | Self::Configs { topic, .. }
            | Self::Offsets { topic, .. }
            | Self::DeleteRecords { topic, .. } => Some(topic),
        }
    }
}

impl TopicCommand {
    pub(crate) fn confirm(&self) -> Confirm {
        match self {
            Self::Apply(ApplyArgs { confirm, .. })
            | Self::Delete { confirm, .. }
            | Self::Restore(RestoreArgs { confirm, .. })
            | Self::Purge { confirm, .. }
            | Self::ElectLeaders { confirm, .. }
            | Self::Reassign(ReassignArgs { confirm, .. })
            | Self::DeleteRecords { confirm, .. } => *confirm,
            Self::Alter(args) => args.yes.into(),
            _ => Confirm::default(),
        }
    }
}

pub(crate) async fn run(command: TopicCommand, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let cluster = global.connect().await?;
    match command {
        TopicCommand::Create(args) => create(&cluster, args, io).await,
        TopicCommand::Apply(args) => apply::apply(&cluster, &args, io).await,
        TopicCommand::List { internal } => print_topics(&cluster, internal, io).await,
        TopicCommand::Describe { topics } => describe(&cluster, &topics, io).await,
        TopicCommand::Delete { topics, if_exists, .. } => delete(&cluster, &topics, if_exists, io).await,
        TopicCommand::Deleted => trash::list(&cluster, io).await,
        TopicCommand::Restore(args) => trash::restore(&cluster, args, io).await,
        TopicCommand::Purge { topic, id, .. } => trash::purge(&cluster, &topic, id.as_deref(), io).await,
        TopicCommand::Alter(args) => alter(&cluster, args, io).await,
        TopicCommand::ElectLeaders { topics, unclean, .. } => {
            crate::election::elect(&cluster, topics, unclean, io).await
        }
        TopicCommand::Reassign(args) => reassign::reassign(&cluster, args, io).await,
        TopicCommand::Reassignments => reassign::reassignments(&cluster, io).await,
        TopicCommand::AddPartitions { topic, total, assign, validate_only } => {
            let request = v1::CreatePartitionsRequest {
                topic: topic.clone(),
                count: total,
                assignments: assign.into_iter().map(|one| one.0).collect(),
                validate_only,
            };
            warn_of_moved_keys(&cluster, &topic, io).await;
            cluster.admin().create_partitions(request).await?;
            note_reordered_keys(&topic, io);
            if io.is_json {
                return io
                    .json(&json!({"topic": topic, "partitions": total, "validated_only": validate_only}));
            }
            let verb = if validate_only { "could have" } else { "has" };
            io.print(&format!("topic {topic} {verb} {}\n", many(i64::from(total), "partition")))
        }
        TopicCommand::Configs { topic, changed, verbose } => {
            configs(&cluster, topic, changed, verbose, io).await
        }
        TopicCommand::Offsets { topic, partition, at, isolation } => {
            let partitions = chosen(&cluster, &topic, &partition).await?;
            match at {
                None => offsets(&cluster, &topic, &partitions, isolation.into(), io).await,
                Some(at) => {
                    let at = at.for_reading(cluster.now(), io);
                    look_up(&cluster, &topic, &partitions, at, isolation.into(), io).await
                }
            }
        }
        TopicCommand::DeleteRecords { topic, partition, all_partitions: _, before, .. } => {
            // No partition is named exactly if all are meant.
            let partitions = chosen(&cluster, &topic, &partition).await?;
            delete_records(&cluster, &topic, &partitions, before, io).await
        }
    }
}

/// The named partitions, or all.
pub(crate) async fn chosen(
    cluster: &Cluster,
    topic: &str,
    named: &[i32],
) -> Result<Vec<PartitionIndex>, Failure> {
    let view = cluster.topic(topic).await?;
    let count = view.partitions.len();
    if named.is_empty() {
        return Ok((0..count).filter_map(|at| i32::try_from(at).ok()).map(PartitionIndex).collect());
    }
    let mut partitions = named.to_vec();
    partitions.sort_unstable();
    partitions.dedup();
    if let Some(&partition) =
        partitions.iter().find(|&&one| usize::try_from(one).map_or(true, |at| at >= count))
    {
        let topic = topic.to_owned();
        return Err(semel_client::Error::NoSuchPartition { topic, partition, count }.into());
    }
    Ok(partitions.into_iter().map(PartitionIndex).collect())
}

async fn create(cluster: &Cluster, args: CreateArgs, io: &mut Io) -> Result<(), Failure> {
    let mut made = Vec::new();
    for name in &args.topics {
        let new = v1::NewTopic {
            name: name.clone(),
            partitions: args.partitions.unwrap_or(0),
            replication_factor: args.replication_factor.unwrap_or(0),
            configs: args.set.iter().cloned().collect(),
            assignments: args.assign.iter().map(|one| one.0.clone()).collect(),
        };
        match cluster.admin().create_topic(new, args.validate_only).await {
            Ok(result) => {
                if !args.validate_only {
                    warn_of_topic_settings(cluster, name, &args.set, io).await;
                }
                if !io.is_json {
                    let verb = if args.validate_only { "could be created" } else { "created" };
                    io.print(&format!(
                        "topic {name} {verb}: {}, {} of each\n",
                        many(result.partitions.into(), "partition"),
                        many(result.replication_factor.into(), "replica")
                    ))?;
                }
                made.push(json!({
                    "name": name,
                    "topic_id": result.topic_id,
                    "partitions": result.partitions,
                    "replication_factor": result.replication_factor,
                    "created": !args.validate_only,
                }));
            }
            Err(error) if args.if_not_exists && error.code() == Some(v1::ErrorCode::TopicAlreadyExists) => {
                if !io.is_json {
                    io.print(&format!("topic {name} already exists\n"))?;
                }
                made.push(json!({"name": name, "created": false}));
            }
            Err(error) => return Err(error.into()),
        }
    }
    if io.is_json { io.json(&Value::Array(made)) } else { Ok(()) }
}

async fn print_topics(cluster: &Cluster, internal: bool, io: &mut Io) -> Result<(), Failure> {
    let topics = cluster.admin().list_topics().await?;
    let mut topics: Vec<&v1::Topic> = topics.iter().filter(|topic| internal || !topic.internal).collect();
    if io.is_json {
        return io.json(&topics.iter().copied().map(topic_json).collect());
    }
    if topics.is_empty() {
        io.tell("no topics; create one with: semel topic create NAME\n");
        return Ok(());
    }
    // The topics of tools, such as `_schemas`, come after the user's own.
    topics.sort_by_key(|topic| topic.name.starts_with('_'));
    let mut table = Table::new(&["TOPIC", ">PARTITIONS", ">REPLICAS", "HEALTH"]);
    for topic in topics {
        let replicas = topic.partitions.iter().map(|one| one.replicas.len()).max().unwrap_or(0);
        table.row([
            topic.name.clone(),
            topic.partitions.len().to_string(),
            replicas.to_string(),
            Health::of(topic).to_string(),
        ]);
    }
    io.print(&table.render())
}

/// How many partitions of a topic are not as they should be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Health {
    pub(crate) leaderless: usize,
    pub(crate) under_replicated: usize,
}

impl Health {
    pub(crate) fn of(topic: &v1::Topic) -> Self {
        let leaderless = topic.partitions.iter().filter(|one| one.leader < 0).count();
        let under_replicated =
            topic.partitions.iter().filter(|one| one.isr.len() < one.replicas.len()).count();
        Self { leaderless, under_replicated }
    }
}

impl std::fmt::Display for Health {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (self.leaderless, self.under_replicated) {
            (0, 0) => f.write_str("ok"),
            (0, under) => write!(f, "{under} under-replicated"),
            (leaderless, 0) => write!(f, "{leaderless} without a leader"),
            (leaderless, under) => write!(f, "{leaderless} without a leader, {under} under-replicated"),
        }
    }
}

pub(crate) fn topic_json(topic: &v1::Topic) -> Value {
    let partition = |one: &v1::Partition| {
        json!({
            "partition": one.partition,
            "leader": (one.leader >= 0).then_some(one.leader),
            "leader_epoch": one.leader_epoch,
            "replicas": one.replicas,
            "isr": one.isr,
            "offline_replicas": one.offline_replicas,
        })
    };
    json!({
        "name": topic.name,
        "topic_id": topic.topic_id,
        "internal": topic.internal,
        "partitions": topic.partitions.iter().map(partition).collect::<Value>(),
    })
}

async fn describe(cluster: &Cluster, names: &[String], io: &mut Io) -> Result<(), Failure> {
    let topics = named_or_all(cluster, names).await?;
    let tiered = tiering::describe(cluster, names).await?;
    if io.is_json {
        let described = |topic| tiering::add_to_json(topic_json(topic), tiered.get(&topic.name));
        return io.json(&topics.iter().map(described).collect());
    }
    for (at, topic) in topics.iter().enumerate() {
        if at > 0 {
            io.print("\n")?;
        }
        io.print(&format!(
            "topic {}  id {}  {}  {}\n",
            topic.name,
            topic.topic_id,
            many(topic.partitions.len() as i64, "partition"),
            Health::of(topic)
        ))?;
        let tiered = tiered.get(&topic.name);
        let mut titles = vec![">PARTITION", ">LEADER", ">EPOCH", "REPLICAS", "ISR", "OFFLINE"];
        titles.extend(tiered.iter().flat_map(|_| tiering::TITLES));
        let mut table = Table::new(&titles);
        for (index, one) in topic.partitions.iter().enumerate() {
            let cells = [
                one.partition.to_string(),
                if one.leader < 0 { "-".to_owned() } else { one.leader.to_string() },
                one.leader_epoch.to_string(),
                list(&one.replicas),
                list(&one.isr),
                list(&one.offline_replicas),
            ];
            let tiered = tiered.map(|all| tiering::cells(all.get(index).copied().unwrap_or_default()));
            table.row(cells.into_iter().chain(tiered.into_iter().flatten()));
        }
        io.print(&table.render())?;
    }
    io.flush()?;
    let names: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
    crate::mirror::note_read_only(cluster, &names, io).await;
    Ok(())
}

async fn delete(cluster: &Cluster, names: &[String], if_exists: bool, io: &mut Io) -> Result<(), Failure> {
    // Without --yes, the question has named these.
    if !io.needs_consent() {
        for loss in crate::queue::losses::of_deleting(&cluster.admin(), names).await {
            io.tell_line(&format!("warning: this will {loss}"));
        }
    }
    let mut gone = Vec::new();
    for name in names {
        let deleted = match cluster.admin().delete_topic(name).await {
            Ok(()) => true,
            Err(error) if if_exists && error.code() == Some(v1::ErrorCode::UnknownTopicOrPartition) => false,
            Err(error) => return Err(error.into()),
        };
        if !io.is_json {
            io.print(&format!("topic {name} {}\n", if deleted { "deleted" } else { "does not exist" }))?;
        }
        gone.push(json!({"name": name, "deleted": deleted}));
    }
    if io.is_json {
        return io.json(&Value::Array(gone));
    }
    // Only advice: the topics are deleted whatever this says.
    let restorable = cluster.admin().list_deleted_topics().await.unwrap_or_default();
    for topic in names.iter().filter_map(|name| restorable.iter().find(|topic| topic.name == *name)) {
        io.tell(&format!(
            "you can undo this with `semel topic restore {}` until {}\n",
            topic.name,
            trash::until(topic)
        ));
    }
    Ok(())
}

async fn alter(cluster: &Cluster, args: AlterArgs, io: &mut Io) -> Result<(), Failure> {
    if io.needs_consent() && !args.validate_only {
        let set =
            args.set.iter().chain(&args.append).map(|(name, value)| (name.as_str(), Some(value.as_str())));
        let changes: Vec<_> = set.chain(args.unset.iter().map(|name| (name.as_str(), None))).collect();
        let mut losses = retention_losses(cluster, &args.topic, &changes).await?;
        if let Some(factor) = args.replication_factor {
            losses.extend(replica_loss(&cluster.admin().describe_topic(&args.topic).await?, factor));
        }
        io.confirm(&losses)?;
    }
    let changes: Vec<ConfigChange> =
        (args.set.iter().cloned().map(|(name, value)| ConfigChange::Set(name, value)))
            .chain(args.unset.into_iter().map(ConfigChange::Delete))
            .chain(args.append.into_iter().map(|(name, value)| ConfigChange::Append(name, value)))
            .chain(args.subtract.into_iter().map(|(name, value)| ConfigChange::Subtract(name, value)))
            .collect();
    if let Some(factor) = args.replication_factor {
        return reassign::resize(cluster, &args.topic, factor, args.validate_only, io).await;
    }
    let resource = Resource::Topic(args.topic.clone());
    cluster.admin().alter_configs(&resource, &changes, args.validate_only).await?;
    warn_of_topic_settings(cluster, &args.topic, &args.set, io).await;
    if io.is_json {
        return io.json(&json!({
            "topic": args.topic,
            "changes": changes.len(),
            "validated_only": args.validate_only,
        }));
    }
    let verb = if args.validate_only { "could be changed" } else { "changed" };
    io.print(&format!(
        "topic {}: {} {verb}\n",
        args.topic,
        many(changes.len() as i64, "entry").replace("entrys", "entries")
    ))
}

async fn configs(
    cluster: &Cluster,
    topic: String,
    changed: bool,
    verbose: bool,
    io: &mut Io,
) -> Result<(), Failure> {
    let mut entries = cluster.admin().describe_configs(&Resource::Topic(topic)).await?;
    entries.retain(|entry| !changed || source(entry) != "default");
    if io.is_json {
        let entry = |entry: &Entry| {
            json!({
                "name": entry.name,
                "value": entry.value,
                "source": source(entry),
                "read_only": entry.read_only,
                "documentation": entry.documentation,
            })
        };
        return io.json(&entries.iter().map(entry).collect());
    }
    let mut table = Table::new(if verbose {
        &["NAME", "VALUE", "SOURCE", "WHAT IT DOES"]
    } else {
        &["NAME", "VALUE", "SOURCE"]
    });
    for entry in &entries {
        table.row([
            entry.name.clone(),
            with_unit(&entry.name, &entry.value),
            source(entry).to_owned(),
            entry.documentation.clone(),
        ]);
    }
    io.print(&table.render())
}

/// Where a setting's value comes from.
pub(crate) fn source(entry: &Entry) -> &'static str {
    match entry.source() {
        Source::Topic => "topic",
        Source::Group => "group",
        Source::Broker => "broker",
        Source::ClusterDefault => "cluster",
        Source::Static => "file",
        Source::Default => "default",
        Source::Unspecified => "unknown",
    }
}

/// A value with what it means, if its name has a unit: `604800000 (7 d)`.
pub(crate) fn with_unit(name: &str, value: &str) -> String {
    match value.parse::<i64>() {
        Ok(-1) if name.ends_with(".ms") || name.ends_with(".bytes") => "-1 (no limit)".to_owned(),
        Ok(i64::MAX) => format!("{value} (no limit)"),
        Ok(ms) if name.ends_with(".ms") && ms >= 1000 => format!("{value} ({})", span(ms)),
        Ok(bytes) if name.ends_with(".bytes") && bytes >= 1024 => format!("{value} ({})", size(bytes)),
        _ => value.to_owned(),
    }
}

async fn offsets(
    cluster: &Cluster,
    topic: &str,
    partitions: &[PartitionIndex],
    isolation: Isolation,
    io: &mut Io,
) -> Result<(), Failure> {
    let mut rows = Vec::new();
    let mut table = Table::new(&[">PARTITION", ">START", ">END", ">RECORDS", "LATEST TIME"]);
    let mut total = 0_i64;
    for &partition in partitions {
        let Range { start, end } = cluster.offsets(topic, partition, isolation).await?;
        let query = OffsetQuery { topic: topic.to_owned(), partition, at: At::MaxTimestamp };
        let latest = cluster.find_offset(&query, isolation).await?;
        total = total.saturating_add(end.since(start));
        table.row([
            partition.to_string(),
            start.to_string(),
            end.to_string(),
            end.since(start).to_string(),
            latest.timestamp.map_or_else(|| "-".to_owned(), time::format),
        ]);
        rows.push(json!({
            "partition": partition.get(),
            "start": start.get(),
            "end": end.get(),
            "latest_timestamp": latest.timestamp.map(|time| time.get()),
        }));
    }
    if io.is_json {
        return io.json(&Value::Array(rows));
    }
    io.print(&table.render())?;
    if partitions.len() > 1 {
        io.print(&format!("{} altogether\n", many(total, "offset")))?;
    }
    Ok(())
}

async fn look_up(
    cluster: &Cluster,
    topic: &str,
    partitions: &[PartitionIndex],
    at: Position,
    isolation: Isolation,
    io: &mut Io,
) -> Result<(), Failure> {
    let mut rows = Vec::new();
    let mut table = Table::new(&[">PARTITION", ">OFFSET"]);
    for &partition in partitions {
        let offset = at.resolve(cluster, topic, partition, isolation).await?;
        table.row([partition.to_string(), offset.to_string()]);
        rows.push(json!({"partition": partition.get(), "offset": offset.get()}));
    }
    if io.is_json { io.json(&Value::Array(rows)) } else { io.print(&table.render()) }
}

async fn delete_records(
    cluster: &Cluster,
    topic: &str,
    partitions: &[PartitionIndex],
    before: Position,
    io: &mut Io,
) -> Result<(), Failure> {
    let before = before.for_deletion(cluster.now())?;
    before.announce(cluster.now(), io);
    let mut rows = Vec::new();
    for &partition in partitions {
        let before = match before {
            // The leader knows its own high watermark best.
            Position::End => None,
            other => Some(other.resolve(cluster, topic, partition, Isolation::ReadUncommitted).await?),
        };
        let start = cluster.delete_records(topic, partition, before).await?;
        if !io.is_json {
            io.print(&format!("{topic}-{partition} now starts at offset {}\n", count(start.get())))?;
        }
        rows.push(json!({"partition": partition.get(), "log_start_offset": start.get()}));
    }
    if io.is_json { io.json(&Value::Array(rows)) } else { Ok(()) }
}

#[cfg(test)]
mod unit_tests {
    use super::*;

    #[test]
    fn values_with_units_say_what_they_mean() {
        for (name, value, shown) in [
            ("retention.ms", "604800000", "604800000 (7 d)"),
            ("retention.bytes", "-1", "-1 (no limit)"),
            ("segment.bytes", "1073741824", "1073741824 (1.0 GiB)"),
            ("flush.messages", "9223372036854775807", "9223372036854775807 (no limit)"),
            ("cleanup.policy", "delete", "delete"),
            ("linger.ms", "5", "5"),
        ] {
            assert_eq!(with_unit(name, value), shown);
        }
    }

    #[test]
    fn pairs_and_assignments_are_read() {
        assert_eq!(pair("a=b=c"), Ok(("a".to_owned(), "b=c".to_owned())));
        assert_eq!(pair("a="), Ok(("a".to_owned(), String::new())));
        assert!(pair("a").is_err() && pair("=b").is_err());
        assert_eq!(
            assignment("3=1,2").unwrap().0,
            v1::ReplicaAssignment { partition: 3, brokers: vec![1, 2] }
        );
        assert!(assignment("3").is_err() && assignment("x=1").is_err() && assignment("0=").is_err());
    }
}
