//! The bank loses its cluster and all its disks, and continues from a backup.
//!
//! ```text
//!  run with backups ──▶ destroy ──▶ restore ──▶ audit as restored ──▶ run again ──▶ audit the balances
//!         ▲                                                                                │
//!         └────────────────────────────────── next round ◀─────────────────────────────────┘
//! ```
//!
//! The ledger's database is destroyed too. The ledger rebuilds it from the postings, which are a tiered topic.

mod audit;
mod backups;
mod site;

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::Context as _;
use clap::Args;
use semel_client::TlsSettings;
use semel_env::{Entropy as _, RealEntropy};
use semel_runtime::signals::{ProgramKind, stop_requested};

use self::{backups::Backups, site::Site};
use super::supervisor::folder;
use crate::{nodes, summary};

/// Later rounds restore a cluster that was itself restored. Each audit reads all records, so a bank does not last longer.
const ROUNDS_PER_BANK: u32 = 4;

/// Options of `semel demo restore`.
#[derive(Args, Clone, Debug)]
pub struct RestoreArguments {
    /// How many times to destroy and restore the cluster
    #[arg(long, value_name = "COUNT", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rounds: u32,
    /// The largest cluster; each one has a random number of brokers
    #[arg(long, value_name = "COUNT", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=9))]
    max_brokers: u32,
    /// The object store, such as s3://bucket/demo, where the demo leaves its backups; by default a directory in the data directory
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// A setting of that store, such as semel.object.store.region=eu-west-1; may be repeated
    #[arg(long, value_name = "NAME=VALUE", requires = "store", value_parser = backups::parse_setting)]
    set: Vec<(String, String)>,
    /// The data directory; by default a temporary directory that is removed if all audits pass
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
}

/// The sums over all rounds.
#[derive(Default)]
struct Totals {
    rounds: u32,
    transfers: i64,
    /// Acknowledged after the restored cut, and so not in the backup.
    after_cut: i64,
    tiered_bytes: u64,
    /// Processes that ended by themselves.
    failures: u64,
}

/// The last line on standard output has the counts; exit code 0 only if every audit passed.
pub(crate) async fn run(
    arguments: &RestoreArguments,
    tls: Option<&TlsSettings>,
    json: bool,
) -> anyhow::Result<ExitCode> {
    semel_runtime::signals::install(ProgramKind::Foreground)?;
    let stop = stop_requested(None);
    let (data, is_ours) = folder(arguments.data.as_deref())?;
    progress!("data in {}", data.display());
    let mut totals = Totals::default();
    let outcome = tokio::select! {
        biased;
        _ = stop => Err(anyhow::anyhow!("interrupted")),
        is_exact = Box::pin(rounds(arguments, &data, tls, &mut totals)) => is_exact,
    };
    if is_ours && matches!(outcome, Ok(true)) {
        remove(&data)?;
    } else {
        progress!("the data is kept in {}", data.display());
    }
    let is_exact = outcome?;
    let verdict = if is_exact { "exact" } else { "WRONG" };
    let Totals { rounds, transfers, after_cut, tiered_bytes, failures } = totals;
    let counts = format!(
        "books={verdict} rounds={rounds} transfers={transfers} after-cut={after_cut} tiered-bytes={tiered_bytes} failures={failures}"
    );
    Ok(summary::print("restore", &counts, json, is_exact))
}

/// Returns whether all audits passed. Stops at the first that fails.
async fn rounds(
    arguments: &RestoreArguments,
    data: &Path,
    tls: Option<&TlsSettings>,
    totals: &mut Totals,
) -> anyhow::Result<bool> {
    let max_brokers = if nodes::separate_programs()?.is_some() {
        arguments.max_brokers
    } else {
        progress!("the server programs are not beside this one, so each cluster is a single `semel dev`");
        1
    };
    for first in (1..=arguments.rounds).step_by(ROUNDS_PER_BANK as usize) {
        let data = data.join(format!("bank-{}", first.div_ceil(ROUNDS_PER_BANK)));
        let backups = Backups::open(arguments, &data)?;
        let mut brokers = 1 + random_below(max_brokers);
        let mut site = Site::start(&data.join("original"), brokers, &backups, tls).await?;
        site.create_topics(brokers).await?;
        let mut counted = 0;
        for round in first..=arguments.rounds.min(first + ROUNDS_PER_BANK - 1) {
            totals.rounds = round;
            progress!("round {round}: the bank runs on {}, with continuous backup", size(brokers));
            site.run_until_backed_up(&backups).await?;
            let lost = site.destroy_at_random().await?;
            totals.failures += lost.failures;
            progress!("  destroyed every process and disk after {} transfers", lost.receipts.total());

            // Any other size, if there is one.
            brokers = 1 + (brokers + random_below(max_brokers - 1)) % max_brokers;
            let folder = data.join(format!("restored-{round}"));
            let cut = backups.restore(&lost.cluster_id, &folder, brokers).await?;
            let age = lost.time_ms - cut.time_ms;
            progress!("  restored cut {}, taken {age} ms earlier, to {}", cut.number, size(brokers));
            site = Site::start(&folder, brokers, &backups, tls).await?;
            totals.tiered_bytes += site.tiered_bytes().await?;
            let restored = site.audit_as_restored(&lost.receipts, cut.time_ms).await?;
            progress!("  as restored: {restored}");
            if !restored.is_exact() {
                return Ok(false);
            }
            totals.after_cut += (lost.receipts.total() - restored.transfers).max(0);

            let books = site.resume_and_audit(restored.transfers).await?;
            progress!("  after resuming: {books}");
            if !books.is_exact() {
                return Ok(false);
            }
            totals.transfers += books.transfers - std::mem::replace(&mut counted, books.transfers);
        }
        totals.failures += site.kill().await?;
        if arguments.data.is_none() {
            remove(&data)?;
        }
    }
    Ok(true)
}

/// 0 if `limit` is 0.
fn random_below(limit: u32) -> u32 {
    (RealEntropy.next_u64() % u64::from(limit.max(1))) as u32
}

fn size(brokers: u32) -> String {
    format!("{brokers} broker{}", if brokers == 1 { "" } else { "s" })
}

fn remove(folder: &Path) -> anyhow::Result<()> {
    std::fs::remove_dir_all(folder).with_context(|| format!("cannot remove {}", folder.display()))
}
