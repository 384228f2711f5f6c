//! The subcommands that talk to a cluster. Each has its arguments in its own module.

use clap::Subcommand;

use crate::{
    acl::AclCommand,
    auto_reassign::AutoReassignArgs,
    bench::BenchCommand,
    cluster::ClusterCommand,
    completion::CompletionArgs,
    config::ConfigCommand,
    consent::Confirm,
    consume::ConsumeArgs,
    copy::CopyArgs,
    database::{OutboxCommand, SinkCommand},
    dlq::DlqCommand,
    explain::ExplainCommand,
    group::GroupCommand,
    mirror::MirrorArgs,
    produce::ProduceArgs,
    profile::ProfileCommand,
    queue::QueueArgs,
    quota::QuotaCommand,
    reset::ResetArgs,
    schema::SchemaArgs,
    topic::TopicCommand,
    txn::TxnCommand,
    user::UserCommand,
};

/// The subcommands.
#[derive(Subcommand, Debug)]
pub enum Command {
    /// Create, list, describe, change, delete and restore topics
    #[command(subcommand)]
    Topic(TopicCommand),
    /// Produce records from lines of standard input or files, whole files, or JSON
    Produce(Box<ProduceArgs>),
    /// Consume and print records
    Consume(Box<ConsumeArgs>),
    /// Copy a topic's records into another, each exactly once
    Copy(CopyArgs),
    /// List, inspect and replay dead-letter records, which could not be delivered or processed
    #[command(subcommand)]
    Dlq(DlqCommand),
    /// Check a sink's database for missing and duplicate records
    #[command(subcommand)]
    Sink(SinkCommand),
    /// Relay a database's outbox table to topics, each row exactly once
    #[command(subcommand)]
    Outbox(OutboxCommand),
    /// List, describe and delete consumer groups, and reset their offsets
    #[command(subcommand)]
    Group(GroupCommand),
    /// List, describe and abort transactions, and find hanging ones
    #[command(subcommand)]
    Txn(TxnCommand),
    /// Diagnose why a group, a queue, a topic or a transaction is stuck, and suggest a fix
    #[command(subcommand)]
    Explain(ExplainCommand),
    /// Manage users and their passwords
    #[command(subcommand)]
    User(UserCommand),
    /// List, grant, remove and explain permissions (ACLs)
    #[command(subcommand)]
    Acl(AclCommand),
    /// Show the principal that you are authenticated as
    Whoami,
    /// Show and change the settings of the cluster, a broker, a topic or a group
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Manage per-broker quotas for users, client ids and IP addresses
    #[command(subcommand)]
    Quota(QuotaCommand),
    /// Inspect brokers, controllers and log directories, and reassign partitions
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Measure throughput and latency
    #[command(subcommand)]
    Bench(BenchCommand),
    /// Save connection settings under a name, and switch between clusters
    #[command(subcommand)]
    Profile(ProfileCommand),
    /// Print a completion script for a shell
    Completion(CompletionArgs),
    /// Create, inspect and change work queues, and redrive their dead jobs
    #[command(arg_required_else_help = true)]
    Queue(Box<QueueArgs>),
    /// List, compare, check, register and import the schemas of a schema registry
    #[command(arg_required_else_help = true)]
    Schema(Box<SchemaArgs>),
    /// Copy topics from a running Kafka cluster with the same offsets, cut over to them, and roll back
    #[command(arg_required_else_help = true)]
    Mirror(Box<MirrorArgs>),
    /// Show, pause and resume the reassignments by which the cluster repairs and balances itself
    #[command(arg_required_else_help = true)]
    AutoReassign(AutoReassignArgs),
}

impl Command {
    /// Whether it waits for a node that is starting. The others have a wait of their own, or report a node that is down.
    pub(crate) const fn waits_for_node(&self) -> bool {
        !matches!(
            self,
            Self::Schema(_)
                | Self::Cluster(
                    ClusterCommand::Health(_)
                        | ClusterCommand::Settle(_)
                        | ClusterCommand::Watch { wait: true, .. }
                )
        )
    }

    /// The topic it is about, for advice.
    pub(crate) fn topic(&self) -> Option<&str> {
        match self {
            Self::Topic(command) => command.topic(),
            Self::Produce(args) => Some(&args.topic),
            Self::Consume(args) => args.topics.first().filter(|_| args.topics.len() == 1).map(String::as_str),
            Self::Copy(args) => Some(&args.from),
            Self::Bench(command) => Some(command.topic()),
            Self::Dlq(command) => Some(command.topic()),
            _ => None,
        }
    }

    /// Its `--yes`, and its `--dry-run` unless it has one of its own.
    pub(crate) fn confirm(&self) -> Confirm {
        match self {
            Self::Topic(command) => command.confirm(),
            Self::Cluster(command) => command.confirm(),
            Self::Queue(args) => args.confirm(),
            Self::Schema(args) => args.confirm(),
            Self::Mirror(args) => args.confirm(),
            Self::Group(GroupCommand::Delete { confirm, .. })
            | Self::Txn(TxnCommand::Abort { confirm, .. })
            | Self::User(UserCommand::Delete { confirm, .. })
            | Self::Profile(ProfileCommand::Delete { confirm, .. }) => *confirm,
            Self::Group(GroupCommand::ResetOffsets(ResetArgs { yes, .. }))
            | Self::Acl(
                AclCommand::Remove { yes, .. }
                | AclCommand::Replace { yes, .. }
                | AclCommand::Apply { yes, .. },
            )
            | Self::User(UserCommand::Apply { yes, .. })
            | Self::Config(ConfigCommand::Set { yes, .. } | ConfigCommand::Unset { yes, .. }) => {
                (*yes).into()
            }
            _ => Confirm::default(),
        }
    }
}
