//! The command line.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand, value_parser};

use crate::restore::{
    flags,
    plan::layout::{NewBroker, Node},
};

/// Each 2^31 offsets of a gap take a segment in every replica.
pub(super) const GAP_MAX: i64 = 10_000_000_000;

/// The commands of `semel backup`.
#[derive(Subcommand, Clone, Debug)]
pub enum Command {
    /// List the cuts in an object store: the points in time that can be restored, with the sizes of the newest five
    #[command(after_help = "Examples:
  semel backup list --from s3://acme/semel
  semel backup list --from file:///mnt/backups --output json")]
    List(StoreArgs),
    /// Download a cut and check every byte, including its tiered data
    #[command(after_help = "Examples:
  semel backup verify --from s3://acme/semel
  semel backup verify --from s3://acme/semel --all")]
    Verify(VerifyArgs),
    /// Create the data directories of a new cluster from a cut
    #[command(after_help = "Examples:
  semel backup restore --from s3://acme/semel --to restored --at 2027-01-31T09:30Z
  semel backup restore --from s3://acme/semel --to restored --brokers 1,2,3 --controllers 1,2,3
  semel backup restore --from s3://acme/semel --to /data --brokers 1,2 --name jan --node broker-2")]
    Restore(Box<RestoreArgs>),
    /// Copy one topic's committed records from a cut into a running cluster, at new offsets
    #[command(after_help = "Examples:
  semel backup restore-topic orders --from s3://acme/semel --at 2027-01-31T09:30Z --as orders-before
  semel backup restore-topic orders --from s3://acme/semel --cut 1200 --groups")]
    RestoreTopic(Box<TopicArgs>),
}

impl Command {
    /// Whether it connects to a running cluster.
    #[must_use]
    pub const fn needs_cluster(&self) -> bool {
        matches!(self, Self::RestoreTopic(_))
    }
}

/// Where the backup is.
#[derive(Args, Clone, Debug)]
pub struct StoreArgs {
    /// The object store, as in the brokers' semel.object.store.url
    #[arg(long, value_name = "URL", env = "SEMEL_SETTINGS__SEMEL_OBJECT_STORE_URL", hide_env_values = true)]
    pub(crate) from: String,
    /// Sets one of the other semel.object.store settings, such as semel.object.store.region=eu-west-1; may be repeated
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = flags::setting)]
    pub(crate) settings: Vec<(String, String)>,
    /// The cluster that was backed up, if the store has backups of several
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    pub(crate) cluster_id: Option<String>,
    /// How long to wait for a store that has become unavailable
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = flags::duration)]
    pub(crate) wait: Duration,
    /// The most bytes to download in a second, such as 20MB [default: no limit]
    #[arg(long, value_name = "SIZE", value_parser = flags::rate)]
    pub(crate) rate: Option<u64>,
}

#[derive(Args, Clone, Debug)]
pub(crate) struct CutArgs {
    /// The number of the cut [default: the newest]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) cut: Option<u64>,
    /// Use the last cut at or before this time, such as 2027-01-31T09:30Z; UTC unless it has an offset
    #[arg(long, value_name = "TIME", conflicts_with = "cut")]
    pub(crate) at: Option<String>,
}

impl CutArgs {
    pub(crate) const fn is_given(&self) -> bool {
        self.cut.is_some() || self.at.is_some()
    }
}

/// Options of `semel backup verify`.
#[derive(Args, Clone, Debug)]
pub struct VerifyArgs {
    #[command(flatten)]
    pub(crate) store: StoreArgs,
    #[command(flatten)]
    pub(crate) which: CutArgs,
    /// Check every cut; records that cuts share are downloaded once
    #[arg(long, conflicts_with_all = ["cut", "at"])]
    pub(crate) all: bool,
}

/// Options of `semel backup restore`.
#[derive(Args, Clone, Debug)]
pub struct RestoreArgs {
    #[command(flatten)]
    pub(crate) store: StoreArgs,
    #[command(flatten)]
    pub(crate) which: CutArgs,
    /// The directory in which each node's directory is created; with --node, that node's own directory
    #[arg(long, value_name = "DIR")]
    pub(crate) to: PathBuf,
    /// The new cluster's object store, to which tiered records are copied [default: the one of --from]
    #[arg(long, value_name = "URL")]
    pub(crate) new_store: Option<String>,
    /// As --set, for --new-store
    #[arg(long = "new-set", value_name = "NAME=VALUE", requires = "new_store", value_parser = flags::setting)]
    pub(crate) new_settings: Vec<(String, String)>,
    /// The ids of the new brokers, separated by commas, each as ID or ID:RACK [default: the broker of `semel dev`]
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    pub(crate) brokers: Vec<NewBroker>,
    /// The ids of the new controllers, separated by commas [default: 1]
    #[arg(long, value_name = "IDS", value_delimiter = ',', requires = "brokers", value_parser = value_parser!(u64).range(1..))]
    pub(crate) controllers: Vec<u64>,
    /// Restore only this node, such as broker-2 or controller-1; give every node the same other options
    #[arg(long, value_name = "NODE", requires_all = ["brokers", "name"])]
    pub(crate) node: Option<Node>,
    /// With --node: a name for this restore that is the same on every node, and was not used before
    #[arg(long, value_name = "NAME", requires = "node", value_parser = flags::name)]
    pub(crate) name: Option<String>,
    /// The replication factor of every topic [default: as in the cut, but at most the number of brokers]
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u16).range(1..))]
    pub(crate) replication_factor: Option<u16>,
    /// Skip this many offsets at the end of each partition, so that readers who store their positions outside Semel miss no new record.
    /// If you set it, sinks and event streams that had read past the cut continue without an error
    /// [default: a billion, and 10,000 for each second since the cut, up to ten billion]
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(i64).range(0..=GAP_MAX))]
    pub(crate) offset_gap: Option<i64>,
    /// Give up a partition's tiered records before this offset, because an object is lost (repeatable)
    #[arg(long, value_name = "TOPIC:PARTITION:OFFSET", value_parser = flags::position)]
    pub(crate) drop_tiered: Vec<(String, i32, i64)>,
    /// Never suspend retention or compaction, even if that deletes restored records as soon as the brokers start
    #[arg(long)]
    pub(crate) keep_retention: bool,
    /// Take users, ACLs and schemas from this cut [default: the newest]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) users_cut: Option<u64>,
    /// The schema registry's topic
    #[arg(long, value_name = "TOPIC", default_value = "_schemas")]
    pub(crate) schema_topic: String,
    /// Show what would be restored, and check that its objects exist and that it could be written
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// Options of `semel backup restore-topic`.
#[derive(Args, Clone, Debug)]
pub struct TopicArgs {
    /// The topic's name in the cut
    pub(crate) topic: String,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
    #[command(flatten)]
    pub(crate) which: CutArgs,
    /// The name of the new topic [default: the same]
    #[arg(long = "as", value_name = "TOPIC")]
    pub(crate) new_name: Option<String>,
    /// Also commit the consumer groups' offsets of the cut, translated to the new offsets; the groups must have no members
    #[arg(long)]
    pub(crate) groups: bool,
    /// The replication factor [default: as in the cut, but at most the number of brokers]
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u16).range(1..))]
    pub(crate) replication_factor: Option<u16>,
    /// Do not suspend retention.ms and retention.bytes, even if that deletes restored records at once
    #[arg(long)]
    pub(crate) keep_retention: bool,
    /// Continue in the topic that an interrupted run has created, from the same --cut
    #[arg(long, requires = "cut")]
    pub(crate) resume: bool,
    /// Check that the cut's objects exist and that the topic could be created, and write nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}
