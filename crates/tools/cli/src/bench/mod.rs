//! `semel bench`: load for a cluster, and what it costs this client.
//!
//! [`report`] has what each kind of load measures; a kind has a file of its own.

mod consume;
mod produce;
mod report;

use clap::Subcommand;
use consume::BenchConsumeArgs;
use produce::BenchProduceArgs;

use crate::{failure::Failure, global::Global, output::Io};

/// The kinds of load.
#[derive(Subcommand, Debug)]
pub enum BenchCommand {
    /// Produce fixed-size records at full speed or at a given rate
    Produce(BenchProduceArgs),
    /// Consume records at full speed
    Consume(BenchConsumeArgs),
}

impl BenchCommand {
    pub(crate) fn topic(&self) -> &str {
        match self {
            Self::Produce(args) => &args.topic,
            Self::Consume(args) => &args.topic,
        }
    }
}

pub(crate) async fn run(command: BenchCommand, global: &Global, io: &mut Io) -> Result<(), Failure> {
    match command {
        BenchCommand::Produce(args) => produce::run(args, global, io).await,
        BenchCommand::Consume(args) => consume::run(args, global, io).await,
    }
}
