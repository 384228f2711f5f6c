//! `semel import`: a cluster of Semel from the log directories of a stopped one.
//!
//! Those of Apache Kafka bring their metadata with them. Those of Semel, whose controllers are all gone, bring only what the logs
//! themselves tell. Logs are in the same format either way, so the work is to make a controller's store that describes them.
//!
//! Invariants:
//! - Without `--in-place` no source is written to, and nothing at all is before everything was read and checked. The exception is the
//!   journal of a crashed Semel broker, which is replayed first unless this is a dry run.
//! - What would be lost is named, and stops the import unless the operator accepts it.
//! - No leader epoch, coordinator epoch or producer id that the source may have used is given out again.
//!
//! Start with [`run`], then `plan`. `read` is `semel log read`, the other command that reads logs without a broker.

mod batches;
mod in_sync;
mod kraft;
mod kraft_copies;
mod missing;
mod old_settings;
mod plan;
pub mod read;
mod rebuild;
mod repeated;
mod report;
mod salvage;
mod settings;
mod source;
mod target;
mod translate;

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::Args;
use semel_model::ControllerId;

use crate::import::{plan::Plan, source::Source, target::Target};

/// Options of `semel import`.
#[derive(Args, Clone, Debug)]
pub struct Arguments {
    /// The log directories of every broker in the stopped cluster; for Kafka, also those of one controller
    #[arg(value_name = "DIR", required = true)]
    sources: Vec<PathBuf>,
    /// The destination for the new controller directory and the copied logs
    #[arg(long, value_name = "DIR", required_unless_present_any = ["dry_run", "logs_only"])]
    to: Option<PathBuf>,
    /// Run all checks and show what would be done, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// Convert the brokers' directories instead of copying them; --to then receives only the controller directory. Kafka can no
    /// longer run on them
    #[arg(long)]
    in_place: bool,
    /// Do not create a controller directory; use this on each broker's host when the directories are on several hosts
    #[arg(long, conflicts_with_all = ["kafka_config", "controller_id"])]
    logs_only: bool,
    /// A Kafka broker's server.properties: its defaults for topics become the cluster's
    #[arg(long, value_name = "FILE")]
    kafka_config: Option<PathBuf>,
    /// The id of the new controller, which is initially the only voter
    #[arg(long, value_name = "ID", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    controller_id: u64,
    /// Continue even if some state cannot be imported, such as the progress of share groups
    #[arg(long)]
    accept_loss: bool,
}

impl Arguments {
    /// Whether Kafka's own directories will be changed.
    #[must_use]
    pub const fn converts_in_place(&self) -> bool {
        self.in_place && !self.dry_run
    }
}

/// Does the import, and tells `print` what it found and did: as one JSON value, or as text for people.
///
/// Errors: a source is in use, incomplete or damaged; the target is taken or too small; something would be lost.
pub fn run(arguments: &Arguments, json: bool, print: &mut dyn FnMut(&str)) -> Result<()> {
    ensure!(
        arguments.to.is_some() || arguments.dry_run || arguments.in_place,
        "specify a destination: --to DIR, or --in-place"
    );
    ensure!(
        !(arguments.logs_only && arguments.in_place && arguments.to.is_some()),
        "--to cannot be used with both --logs-only and --in-place, because no directory is created"
    );
    let source = Source::open(arguments)?;
    let plan = if arguments.logs_only {
        Plan::of_logs(&source)?
    } else {
        Plan::of_cluster(&source, arguments.kafka_config.as_deref())?
    };
    let target = Target::new(&source, arguments, plan.image.is_some())?;
    let is_refused = !plan.losses.is_empty() && !arguments.accept_loss;
    let is_done = !arguments.dry_run && !is_refused;
    if !json {
        print(&report::found(&source, &plan));
    }
    if is_done {
        target.write(ControllerId(arguments.controller_id), &plan)?;
    }
    if json {
        print(&format!("{}\n", report::json(&source, &plan, &target, is_done)));
    } else if !is_refused {
        print(&report::outcome(&target, arguments));
    }
    ensure!(
        !is_refused,
        "nothing was imported, because some state would be lost; to import anyway, add --accept-loss"
    );
    Ok(())
}
