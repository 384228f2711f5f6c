//! Semel's command line over gRPC: topics, producing, consuming, schemas, dead letters, databases, groups, transactions, ACLs, the cluster.
//!
//! This crate reads arguments, calls [`semel_client`] and prints. It must never decide anything about the protocol,
//! and never print anything but the asked-for data on standard output: progress, summaries and errors go to
//! standard error.
//!
//! Invariants:
//! - exit code 0: all that was asked for was done; 1: it was not, and standard error says why and what to do next;
//!   2: the command itself makes no sense;
//! - text is for people (aligned, sizes and times rounded), JSON for programs (exact, stable names);
//! - a reader that goes away (`| head`) ends the command quietly;
//! - text from clients cannot begin a line or move the cursor: tables and errors escape it, messages use `Io::tell_line`.
//!
//! Start with [`Command`] and `run_any`; each subcommand has its file. The binary that joins these subcommands to its
//! own does so with `#[command(flatten)]`, [`parse`] and [`run_with_options`].

mod acl;
mod apply;
mod auto_reassign;
mod balance;
mod bench;
mod certificate;
mod cluster;
mod compat;
mod completion;
mod config;
mod confirm;
mod consume;
mod copy;
mod database;
mod denial;
mod dlq;
mod drained;
mod dry_run;
mod election;
mod examples;
mod explain;
mod failure;
mod flags;
mod format;
mod group;
mod habits;
mod health;
mod input;
mod interrupt;
mod json;
mod kafka_port;
mod lines;
mod login;
mod lookup;
mod losses;
mod mirror;
mod moves;
mod open_transactions;
mod options;
mod output;
mod part;
mod position;
mod produce;
mod profile;
mod queue;
mod quota;
mod reassign;
mod registry;
mod reset;
mod scale;
mod schema;
mod setting_warnings;
mod startup;
mod throttle;
mod tiering;
mod time;
mod topic;
mod trash;
mod txn;
mod uncommitted;
mod upgrade;
mod user;
mod wait;
mod watch;

#[cfg(test)]
mod tests;

use std::{path::PathBuf, pin::Pin, process::ExitCode, time::Duration};

pub use acl::{AclCommand, AclResources, ExplainArgs, GrantArgs};
pub use apply::ApplyArgs;
pub use auto_reassign::AutoReassignArgs;
pub use bench::BenchCommand;
use clap::{Args, CommandFactory, Parser, Subcommand, ValueEnum};
pub use cluster::ClusterCommand;
pub use compat::{run, run_with_options};
pub use completion::CompletionArgs;
pub use config::{ConfigCommand, ConfigTarget};
pub use consume::ConsumeArgs;
pub use copy::CopyArgs;
pub use database::{OutboxCommand, SinkCommand};
pub use dlq::{DlqCommand, ListArgs, ReplayArgs};
pub use explain::{ExplainCommand, ExplainThresholds};
use failure::Failure;
pub use group::GroupCommand;
pub use health::HealthArgs;
pub use mirror::MirrorArgs;
pub use moves::Pace;
pub use options::{Options, parse, refine};
use output::Io;
pub use produce::ProduceArgs;
pub use profile::ProfileCommand;
pub use queue::QueueArgs;
pub use quota::{QuotaCommand, QuotaEntity};
pub use reassign::ReassignArgs;
pub use scale::{MakeWayArgs, SettleArgs, Size};
pub use schema::SchemaArgs;
use semel_client::{Cluster, Config, Connector, Tls, TlsSettings};
pub use time::parse_time;
pub use topic::TopicCommand;
pub use trash::RestoreArgs;
pub use txn::TxnCommand;
pub use user::UserCommand;

/// Where a node started without other orders serves gRPC.
pub const DEFAULT_SERVER: &str = "127.0.0.1:9190";
/// The default gRPC ports of a broker and of a controller.
const BROKER_PORT: u16 = 9190;
const CONTROLLER_PORT: u16 = 9191;
/// The section of each help that has the flags of all commands.
const GLOBAL_HEADING: &str = "Global options";

/// The whole command line without what a binary adds to it.
#[derive(Parser, Debug)]
#[command(name = "semel", version, about = "Talk to a Semel cluster")]
pub struct Cli {
    /// The flags of every subcommand.
    #[command(flatten)]
    pub global: Global,
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// The flags of every subcommand.
#[derive(Args, Clone, Debug)]
pub struct Global {
    /// The gRPC addresses of the bootstrap brokers; the default port is 9190
    #[arg(
        long,
        value_name = "HOST:PORT,…",
        env = "SEMEL_SERVER",
        default_value = DEFAULT_SERVER,
        value_delimiter = ',',
        global = true,
 help_heading = GLOBAL_HEADING
    )]
    pub server: Vec<String>,
    /// The output format
    #[arg(long, value_enum, default_value_t, global = true, help_heading = GLOBAL_HEADING)]
    pub output: Output,
    /// The timeout for an operation including its retries: 30s, 2m; a bare number is seconds
    #[arg(long, value_name = "DURATION", default_value_t = 30, global = true, help_heading = GLOBAL_HEADING,
          value_parser = flags::seconds(1..=flags::DAY_SECONDS))]
    pub timeout: u64,
    /// Use TLS and trust ca.crt in this directory; tls.crt and tls.key, if present, are the client certificate and key
    #[arg(long, value_name = "DIR", env = "SEMEL_TLS__DIR", global = true, help_heading = GLOBAL_HEADING)]
    pub tls_dir: Option<PathBuf>,
    /// The name to verify in the nodes' certificates, if it is not their host name
    #[arg(long, value_name = "NAME", env = "SEMEL_TLS__SERVER_NAME", global = true, help_heading = GLOBAL_HEADING)]
    pub tls_server_name: Option<String>,
    /// From the flags that [`refine`] adds, once a command runs.
    #[arg(skip)]
    login: login::Login,
}

/// How results are printed.
#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Output {
    /// Aligned tables, rounded sizes and times.
    #[default]
    Text,
    /// Exact values with stable field names.
    Json,
}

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
}

/// All subcommands. [`Command`] cannot grow, because programs may match all its variants.
#[derive(Subcommand, Debug)]
#[command(mut_subcommands(explain::with_queue))]
#[non_exhaustive]
pub enum AnyCommand {
    // First, so that it takes `explain` before the released commands do.
    #[command(flatten)]
    Explain(explain::AnyExplain),
    #[command(flatten)]
    Released(Box<Command>),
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

/// [`Cli`] with all subcommands.
#[derive(Parser, Debug)]
#[command(name = "semel", version, about = "Talk to a Semel cluster")]
struct FullCli {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: AnyCommand,
}

/// The command line as clap sees it, for completions and tests.
#[must_use]
pub fn command() -> clap::Command {
    refine(FullCli::command())
}

/// Does what `command` says with the process's own standard streams.
///
/// Returns 0, or 1 after the reason was printed to standard error.
pub fn run_any(
    command: AnyCommand,
    global: Global,
    options: Options,
) -> Pin<Box<dyn Future<Output = ExitCode>>> {
    // Boxed, so that the subcommands are compiled here and not again in the crate that awaits them.
    Box::pin(async move { ExitCode::from(run_with(command, global, Io::real(options)).await) })
}

/// For a binary's own commands: asks a user at a terminal whether to do `action`, unless `--yes` was given.
///
/// Errors: the user declined.
pub fn confirm(action: &str, options: &Options) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    Io::real(options.clone()).confirm(&[action.to_owned()]).map_err(|failure| failure.to_string().into())
}

/// For a binary's own commands: the bootstrap addresses and the certificates that the flags and the profile name.
///
/// Errors: the profile can't be read, or an address is none.
pub fn endpoints(
    mut global: Global,
    options: &Options,
) -> Result<(Vec<String>, Option<TlsSettings>), Box<dyn std::error::Error + Send + Sync>> {
    let servers = profile::apply(&mut global, &mut Io::real(options.clone())).and_then(|()| global.servers());
    Ok((servers.map_err(|failure| semel_model::causes::one_line(&failure))?, global.tls()))
}

/// For a binary's own commands: a connection by the flags and the profile. The error is text for the user.
pub fn connect(
    mut global: Global,
    options: &Options,
) -> futures::future::LocalBoxFuture<'static, Result<Cluster, String>> {
    let mut io = Io::real(options.clone());
    Box::pin(async move {
        let connected = async {
            prepare_login(&mut global, true, &mut io).await?;
            global.connect().await
        };
        connected.await.map_err(|failure| {
            failure.explain(&global, None).trim_start_matches("semel: ").trim_end().to_owned()
        })
    })
}

async fn prepare_login(global: &mut Global, waits_for_node: bool, io: &mut Io) -> Result<(), Failure> {
    profile::apply(global, io)?;
    global.login = login::resolve(io)?;
    if waits_for_node {
        startup::wait_for_node(global, io).await;
    }
    login::fall_back_to_legacy_password(global, io).await;
    Ok(())
}

async fn run_with(command: AnyCommand, mut global: Global, mut io: Io) -> u8 {
    let released = if let AnyCommand::Released(command) = &command { Some(&**command) } else { None };
    let topic = released.and_then(Command::topic).map(str::to_owned);
    let connects = !matches!(released, Some(Command::Profile(_) | Command::Completion(_)));
    let waits_for_node = released.is_some_and(|command| !command.waits_for_cluster());
    let waits_for_node = waits_for_node || matches!(command, AnyCommand::Explain(_));
    io.is_json = global.output == Output::Json;
    let result = async {
        if connects {
            prepare_login(&mut global, waits_for_node, &mut io).await?;
        }
        match command {
            AnyCommand::Explain(command) => Box::pin(explain::run_any(command, &global, &mut io)).await?,
            AnyCommand::Queue(args) => Box::pin(queue::run(*args, &global, &mut io)).await?,
            AnyCommand::Schema(args) => Box::pin(schema::run(*args, &global, &mut io)).await?,
            AnyCommand::Mirror(args) => Box::pin(mirror::run(*args, &global, &mut io)).await?,
            AnyCommand::AutoReassign(args) => Box::pin(auto_reassign::run(args, &global, &mut io)).await?,
            AnyCommand::Released(command) => {
                if confirm::clear(&command, &global, &mut io).await? {
                    Box::pin(dispatch(*command, &global, &mut io)).await?;
                }
            }
        }
        io.flush()
    };
    match result.await {
        // Whoever read the output has seen enough.
        Ok(()) | Err(Failure::BrokenPipe) => 0,
        Err(failure) => {
            let failure = kafka_port::diagnose(failure, &global).await;
            io.tell(&failure.explain(&global, topic.as_deref()));
            1
        }
    }
}

async fn dispatch(mut command: Command, global: &Global, io: &mut Io) -> Result<(), Failure> {
    if let Command::Cluster(ClusterCommand::AddController { address, .. }) = &mut command {
        *address =
            semel_model::input::address(address, CONTROLLER_PORT).map_err(|error| Failure::chain(&error))?;
    }
    match command {
        Command::Topic(command) => topic::run(command, global, io).await,
        Command::Produce(args) => produce::run(*args, global, io).await,
        Command::Consume(args) => consume::run(*args, global, io).await,
        Command::Copy(args) => copy::run(args, global, io).await,
        Command::Dlq(command) => dlq::run(command, global, io).await,
        Command::Sink(command) => database::verify(command, global, io).await,
        Command::Outbox(command) => database::relay(command, global, io).await,
        Command::Group(command) => group::run(command, global, io).await,
        Command::Txn(command) => txn::run(command, global, io).await,
        Command::Explain(command) => explain::run(command, global, io).await,
        Command::User(command) => user::run(command, global, io).await,
        Command::Acl(command) => acl::run(command, global, io).await,
        Command::Whoami => login::who_am_i(global, io).await,
        Command::Config(command) => config::run(command, global, io).await,
        Command::Quota(command) => quota::run(command, global, io).await,
        Command::Cluster(command) => cluster::run(command, global, io).await,
        Command::Bench(command) => bench::run(command, global, io).await,
        Command::Profile(command) => profile::run(command, global, io),
        Command::Completion(args) => completion::run(&args, global, io),
    }
}

impl Command {
    /// Whether it has a wait of its own for a cluster that is starting, or reports a node that is down.
    fn waits_for_cluster(&self) -> bool {
        matches!(
            self,
            Self::Cluster(
                ClusterCommand::Health(_)
                    | ClusterCommand::Settle(_)
                    | ClusterCommand::Watch { wait: true, .. }
            )
        )
    }

    /// The topic it is about, for advice.
    fn topic(&self) -> Option<&str> {
        match self {
            Self::Topic(command) => command.topic(),
            Self::Produce(args) => Some(&args.topic),
            Self::Consume(args) => args.topics.first().filter(|_| args.topics.len() == 1).map(String::as_str),
            Self::Copy(args) => Some(&args.from),
            Self::Bench(command) => Some(command.topic()),
            Self::Dlq(command) => Some(command.topic()),
            Self::Profile(_) | Self::Completion(_) | Self::Config(_) | Self::Quota(_) => None,
            Self::Sink(_)
            | Self::Outbox(_)
            | Self::Group(_)
            | Self::Txn(_)
            | Self::Explain(_)
            | Self::User(_)
            | Self::Acl(_)
            | Self::Whoami
            | Self::Cluster(_) => None,
        }
    }
}

impl Global {
    /// Where certificates are, if TLS is spoken.
    #[must_use]
    pub fn tls(&self) -> Option<TlsSettings> {
        Some(TlsSettings { dir: self.tls_dir.clone()?, server_name: self.tls_server_name.clone() })
    }

    fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout)
    }

    /// The bootstrap addresses as `HOST:PORT`.
    fn servers(&self) -> Result<Vec<String>, Failure> {
        let address = |text: &str| {
            semel_model::input::address(text, BROKER_PORT)
                .map_err(|_| semel_client::Error::Address { address: text.to_owned() }.into())
        };
        semel_model::input::list(&self.server.join(",")).map(address).collect()
    }

    /// ` --server …` for a command that is suggested; empty for the default.
    fn server_flag(&self) -> String {
        match self.server.join(",") {
            server if server == DEFAULT_SERVER => String::new(),
            server => format!(" --server {server}"),
        }
    }

    /// `config` with TLS and the login.
    fn connector(&self, config: Config) -> Result<Connector, Failure> {
        let tls =
            self.tls().as_ref().map(Tls::load_client).transpose().map_err(|error| Failure::chain(&error))?;
        let user_agent = concat!("semel-cli/", env!("CARGO_PKG_VERSION")).to_owned();
        let mut connector = Connector::new(Config { tls, user_agent, ..config });
        if let Some(credentials) = &self.login.credentials {
            connector = connector.credentials(credentials.clone());
        }
        if let Some(client_id) = &self.login.client_id {
            connector = connector.client_id(client_id);
        }
        Ok(connector)
    }

    /// The client's settings, within `--timeout`.
    fn client_config(&self) -> Config {
        let defaults = Config::default();
        Config {
            operation_timeout: self.timeout(),
            request_timeout: defaults.request_timeout.min(self.timeout()),
            connect_timeout: defaults.connect_timeout.min(self.timeout()),
            ..defaults
        }
    }

    async fn connect(&self) -> Result<Cluster, Failure> {
        Ok(self.connector(self.client_config())?.connect(&self.servers()?).await?)
    }
}
