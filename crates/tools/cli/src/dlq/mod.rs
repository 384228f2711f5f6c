//! `semel dlq …`: what could not be delivered or handled, and putting it back.

mod list;
mod replay;

use clap::{Args, Subcommand};
use semel_troubleshoot::dlq::{Filter, Place};

use crate::{failure::Failure, global::Global, output::Io};

/// What to do with dead letters.
#[derive(Subcommand, Debug)]
pub enum DlqCommand {
    /// Summarize a dead-letter topic by source topic, group and cause
    List(ListArgs),
    /// Show a dead-letter record with its source and its error
    Show {
        /// The dead-letter topic
        topic: String,
        /// The record's position, as shown by `dlq list --each`
        #[arg(value_name = "PARTITION/OFFSET")]
        letter: Place,
    },
    /// Replay dead-letter records to their source topics exactly once, even if the command is killed and run again
    Replay(ReplayArgs),
}

/// What `list` takes.
#[derive(Args, Debug)]
pub struct ListArgs {
    /// The dead-letter topic
    topic: String,
    #[command(flatten)]
    which: Which,
    /// List each record instead of a summary
    #[arg(short, long)]
    each: bool,
}

/// What `replay` takes.
#[derive(Args, Debug)]
pub struct ReplayArgs {
    /// The dead-letter topic
    topic: String,
    #[command(flatten)]
    which: Which,
    /// Replay to this topic instead, such as one that only the failed group reads
    #[arg(long, value_name = "TOPIC")]
    to: Option<String>,
    /// Also replay records that another group or queue would receive again, or that could replace newer ones in a compacted topic
    #[arg(long)]
    force: bool,
    /// Include records whose delivery had an unknown outcome; they may then be duplicated
    #[arg(long)]
    uncertain: bool,
    /// The maximum number of records per transaction
    #[arg(long, value_name = "COUNT", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    at_once: u32,
    /// Show what would be replayed, and change nothing
    #[arg(long)]
    dry_run: bool,
}

/// Which letters are meant: those that fit everything that is given.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Which {
    /// Only records from this source topic
    #[arg(long, value_name = "TOPIC")]
    from: Option<String>,
    /// Only records that failed in this consumer group
    #[arg(short, long, value_name = "GROUP")]
    group: Option<String>,
    /// Only records with this text in their cause or error
    #[arg(short, long, value_name = "TEXT")]
    cause: Option<String>,
    /// Only the records at these positions; may be repeated
    #[arg(short, long, value_name = "PARTITION/OFFSET", value_delimiter = ',')]
    letter: Vec<Place>,
}

impl Which {
    fn filter(&self) -> Filter {
        let Self { from, group, cause, letter: letters } = self.clone();
        Filter { from, group, cause, kind: None, letters }
    }
}

impl DlqCommand {
    pub(crate) fn topic(&self) -> &str {
        match self {
            Self::List(args) => &args.topic,
            Self::Show { topic, .. } => topic,
            Self::Replay(args) => &args.topic,
        }
    }
}

pub(crate) async fn run(command: DlqCommand, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let cluster = global.connect().await?;
    match command {
        DlqCommand::List(args) => list::run(&cluster, &args, io).await,
        DlqCommand::Show { topic, letter } => list::show(&cluster, &topic, letter, io).await,
        DlqCommand::Replay(args) => replay::run(&cluster, &args, global, io).await,
    }
}
