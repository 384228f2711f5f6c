//! An order service that is killed between the storing of an order and its acknowledgement.
//!
//! ```text
//!  customer ──order 123──▶ service ──▶ log      stored
//!                             ✗ kill -9         the acknowledgement reaches nobody
//!  customer ──order 123──▶ service ──▶ log      a new process with a new producer id: stored again?
//! ```
//!
//! The story runs twice: without idempotency keys, where each kill doubles an order, and with them, where none does.

mod audit;
mod customer;
mod service;

use std::{path::PathBuf, process::ExitCode};

use anyhow::Context as _;
use clap::Args;
use semel_client::{TlsSettings, v1};
use semel_env::{Entropy as _, RealEntropy};
use semel_runtime::signals::{ProgramKind, stop_requested};

use self::customer::{Counts, Customer};
pub(crate) use self::service::serve;
use crate::{
    connection::{connect, create_topic, within},
    nodes::{self, Nodes},
};

const PARTITIONS: i32 = 3;

/// Options of `semel demo orders`.
#[derive(Args, Clone, Debug)]
pub struct Arguments {
    /// How many orders are placed, once without keys and once with them
    #[arg(long, value_name = "COUNT", default_value_t = 200, value_parser = clap::value_parser!(u32).range(2..=100_000))]
    orders: u32,
    /// How many times the service is killed in each run; must be less than --orders
    #[arg(long, value_name = "COUNT", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    kills: u32,
    /// Use this cluster (brokers' gRPC addresses) instead of starting one
    #[arg(long, value_name = "HOST:PORT,…")]
    cluster: Option<String>,
    /// Authenticate to that cluster as a node, using its semel.node.secret.file
    #[arg(long, value_name = "FILE", env = "SEMEL_NODE_SECRET_FILE")]
    node_secret_file: Option<PathBuf>,
}

/// The arguments of one run of the order service.
#[derive(Args, Clone, Debug)]
pub struct ServiceArguments {
    /// The brokers' gRPC addresses, separated by commas
    #[arg(long)]
    server: String,
    /// The topic of orders
    #[arg(long)]
    topic: String,
    /// The first order to send
    #[arg(long)]
    from: u32,
    /// The last order to send
    #[arg(long)]
    to: u32,
    /// Stall after sending the last order, before its acknowledgement is read
    #[arg(long)]
    stall: bool,
    /// Send each order with an idempotency key
    #[arg(long)]
    keys: bool,
    /// The cluster's node secret
    #[arg(long)]
    node_secret_file: Option<PathBuf>,
}

/// Runs the story twice. The last line on standard output has the counts; exit code 0 only if they are what it promises.
pub(crate) async fn run(
    arguments: &Arguments,
    tls: Option<&TlsSettings>,
    json: bool,
) -> anyhow::Result<ExitCode> {
    let &Arguments { orders, kills, .. } = arguments;
    anyhow::ensure!(kills < orders, "--kills {kills} must be less than --orders {orders}");
    semel_runtime::signals::install(ProgramKind::Foreground)?;
    let stop = stop_requested(None);
    let data = std::env::temp_dir().join(format!("semel-orders-{}", RealEntropy.uuid()));
    let Nodes { mut processes, server, ports: _ports } = match &arguments.cluster {
        Some(server) => Nodes { server: server.clone(), ..Nodes::default() },
        None => {
            std::fs::create_dir(&data).with_context(|| format!("cannot create {}", data.display()))?;
            nodes::prepare(&data)?
        }
    };
    for node in &mut processes {
        node.launch(tls)?;
    }
    let counted = tokio::select! {
        counted = both_ways(arguments, &server, tls) => counted.map(Some),
        _ = stop => Ok(None),
    };
    for node in processes.iter_mut().rev() {
        node.kill().await?;
    }
    if arguments.cluster.is_none() {
        if counted.is_ok() {
            std::fs::remove_dir_all(&data).with_context(|| format!("cannot remove {}", data.display()))?;
        } else {
            progress!("the nodes' logs are left in {}", data.display());
        }
    }
    let [plain, keyed] = counted?.context("interrupted")?;
    Ok(report(arguments, plain, keyed, json))
}

/// The counts without keys, and with them.
async fn both_ways(
    arguments: &Arguments,
    server: &str,
    tls: Option<&TlsSettings>,
) -> anyhow::Result<[Counts; 2]> {
    // The demonstration's own nodes have no secret.
    let secret = arguments.node_secret_file.as_deref().filter(|_| arguments.cluster.is_some());
    let cluster = &within("the cluster did not become ready", || connect(server, tls, secret)).await?;
    let run = RealEntropy.next_u64() >> 32;
    let mut counts = [Counts::default(); 2];
    for (counts, (keys, how)) in counts.iter_mut().zip([(false, "without"), (true, "with")]) {
        let topic = &format!("orders-{run:08x}-{how}-keys");
        let configs = [("semel.idempotency.keys".to_owned(), keys.to_string())].into_iter().collect();
        let new = v1::NewTopic { name: topic.clone(), partitions: PARTITIONS, configs, ..Default::default() };
        create_topic(cluster, new).await?;
        progress!("{} orders {how} idempotency keys", arguments.orders);
        let customer = Customer { cluster, server, tls, secret, topic, keys };
        *counts = customer.order(arguments.orders, arguments.kills).await?;
        progress!("  the log has {} records, {} of them duplicates", counts.stored, counts.duplicates);
        cluster.admin().delete_topic(topic).await?;
    }
    Ok(counts)
}

fn report(arguments: &Arguments, plain: Counts, keyed: Counts, json: bool) -> ExitCode {
    let &Arguments { orders, kills, .. } = arguments;
    let lost = plain.lost + keyed.lost;
    let is_once = lost == 0 && keyed.duplicates == 0 && keyed.recognised == kills;
    let result = if is_once { "once" } else { "WRONG" };
    let counts = format!(
        "result={result} orders={orders} kills={kills} duplicates-without-keys={} duplicates-with-keys={} \
         recognised={} lost={lost}",
        plain.duplicates, keyed.duplicates, keyed.recognised
    );
    crate::summary::print("orders", &counts, json, is_once)
}
