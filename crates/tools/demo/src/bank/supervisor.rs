//! Starts everything, kills at random, waits until the last posting is booked, and audits.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use anyhow::Context as _;
use semel_client::{Cluster, TransactionalConfig, v1};
use semel_console::{Config, Console, DEFAULT_PORT, Logins, Upstream};
use semel_env::{Entropy as _, RealEntropy};
use semel_runtime::signals::{ProgramKind, StopSignal, stop_requested};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    ABORTED, Arguments, Names, PARTITIONS, Service, ServiceArguments, books, ledger, services, teller,
};
use crate::{
    connection::{LOOK, PATIENCE, connect, create_topic, within},
    nodes::{self, Nodes, Process},
    summary,
};

/// After so many kills the next one waits until money has moved. A slow machine would otherwise only restart processes, and
/// the books of an idle bank prove nothing.
const KILLS_IN_A_ROW: u64 = 3;

/// Runs the whole bank. The last line on standard output says the counts; exit code 0 only if the books are exact.
pub(crate) async fn run(
    arguments: &Arguments,
    tls: Option<&semel_client::TlsSettings>,
    json: bool,
) -> anyhow::Result<ExitCode> {
    semel_runtime::signals::install(ProgramKind::Foreground)?;
    let (data, is_ours) = folder(arguments.data.as_deref())?;
    let database = arguments.database.clone().unwrap_or_else(|| ledger::sqlite_in(&data));
    // In a cluster that others use too, each run is a bank of its own.
    let (Nodes { processes: mut all, server, ports: _ports }, bank) = match &arguments.cluster {
        Some(server) => {
            let bank = format!("bank-{:08x}", RealEntropy.next_u64() >> 32);
            (Nodes { server: server.clone(), ..Nodes::default() }, bank)
        }
        None => (nodes::prepare(&data)?, "bank".to_owned()),
    };
    for node in &mut all {
        node.launch(tls)?;
    }
    if arguments.cluster.is_none() {
        let kinds: Vec<_> = all.iter().map(|node| node.name.as_str()).collect();
        progress!("cluster of {} at {server}, data in {}", kinds.join(", "), data.display());
    } else {
        progress!("{bank} at {server}, data in {}", data.display());
    }
    let names = Names::of(&bank);
    // The bank's own nodes have no secret.
    let secret = arguments.node_secret_file.as_deref().filter(|_| arguments.cluster.is_some());
    let cluster = within("the cluster did not become ready", || connect(&server, tls, secret)).await?;
    for name in [&names.transfers, &names.postings] {
        let topic = v1::NewTopic { name: name.clone(), partitions: PARTITIONS, ..Default::default() };
        create_topic(&cluster, topic).await?;
    }
    let balances = ledger::open(&database).await?;
    ledger::create(&balances, &names, arguments.accounts).await?;
    for service in Service::ALL {
        let told = ServiceArguments {
            service,
            server: server.clone(),
            bank: bank.clone(),
            database: database.clone(),
            accounts: arguments.accounts,
            at_least_once: arguments.at_least_once,
            receipts: false,
            node_secret_file: secret.map(Path::to_owned),
        };
        all.push(services::launch(&data, &told, tls)?);
    }

    let _console = if arguments.console { Some(console(arguments, &server, tls).await?) } else { None };
    let began = cluster.now().get();
    let kills = havoc(arguments, &cluster, &names, &mut all).await?;
    let ended = cluster.now().get();
    let mut closed = Vec::new();
    let auditing = async {
        let taken = close(&cluster, &names, arguments.at_least_once, &mut all, &mut closed).await?;
        settle(&cluster, &names, &balances, taken, &mut all).await
    };
    let (audit, mut times) = tokio::select! {
        audited = auditing => audited?,
        _ = stop_requested(None) => anyhow::bail!("the audit was interrupted; the data is kept in {}", data.display()),
    };
    // Kills can also delay the first transfer, and a pause can last to the end.
    times.extend((kills > 0).then_some(began).into_iter().chain([ended]));
    let pause = books::longest_pause(times);
    for process in all.iter_mut().rev() {
        process.kill().await?;
    }
    all.append(&mut closed);
    let (mut ends, mut aborts) = (0, 0);
    for process in &all {
        ends += process.ends;
        for line in process.printed()?.lines().filter(|line| line.starts_with(ABORTED)) {
            aborts += 1;
            progress!("{}: {line}", process.name);
        }
    }
    if arguments.cluster.is_some() && audit.is_exact() {
        for topic in [&names.transfers, &names.postings] {
            cluster.admin().delete_topic(topic).await?;
        }
    }
    let verdict = if audit.is_exact() { "exact" } else { "WRONG" };
    if audit.is_exact() && is_ours {
        std::fs::remove_dir_all(&data).with_context(|| format!("cannot remove {}", data.display()))?;
    } else {
        progress!("the data is kept in {}", data.display());
    }
    let counts = format!(
        "books={verdict} {audit} kills={kills} failures={ends} aborts={aborts} longest-pause-ms={pause}"
    );
    Ok(summary::print("bank", &counts, json, audit.is_exact()))
}

/// Serves the console until the guard is dropped. It is read-only, since a change by hand would spoil the books.
async fn console(
    arguments: &Arguments,
    server: &str,
    tls: Option<&semel_client::TlsSettings>,
) -> anyhow::Result<DropGuard> {
    let servers = server.split(',').map(str::to_owned).collect();
    let upstream = Upstream { servers, tls: tls.cloned(), is_single_node: false };
    let config = Config {
        read_only: true,
        // The bank's own nodes have no users, and with TLS they ask for a certificate.
        logins: if arguments.cluster.is_none() { Logins::None } else { Logins::Auto },
        ..Config::new(upstream, format!("127.0.0.1:{DEFAULT_PORT}"))
    };
    let (console, stop) = (Console::bind_or_any_port(config).await?, CancellationToken::new());
    progress!("watch the bank at {}", console.url());
    tokio::spawn(console.serve(stop.clone()));
    Ok(stop.drop_guard())
}

/// Where everything is kept, and whether that is a folder of this run's own.
pub(super) fn folder(given: Option<&Path>) -> anyhow::Result<(PathBuf, bool)> {
    let (folder, is_ours) = match given {
        Some(folder) => (folder.to_owned(), false),
        None => (std::env::temp_dir().join(format!("semel-bank-{}", RealEntropy.uuid())), true),
    };
    std::fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    let is_empty = std::fs::read_dir(&folder)?.next().is_none();
    anyhow::ensure!(is_empty, "{} is not empty: the demo needs an empty directory", folder.display());
    Ok((std::path::absolute(folder)?, is_ours))
}

/// Kills one process after another, each started again at once; how many. Ends early when it is told to: the books are
/// audited all the same.
async fn havoc(
    arguments: &Arguments,
    cluster: &Cluster,
    names: &Names,
    all: &mut [Process],
) -> anyhow::Result<u64> {
    let end = Instant::now() + Duration::from_secs(arguments.seconds);
    let mut stop = std::pin::pin!(stop_requested(None));
    let (mut kills, mut spared, mut booked) = (0_u64, Vec::new(), 0);
    while Instant::now() < end {
        // Sometimes two in quick succession, sometimes time enough for everything to run.
        let pause = Duration::from_millis(200 + RealEntropy.next_u64() % 1_800);
        let turn = tokio::time::timeout_at(end, async {
            tokio::time::sleep(pause).await;
            let must_wait = kills > 0 && kills.is_multiple_of(KILLS_IN_A_ROW);
            !arguments.no_kills && (!must_wait || has_booked_more(cluster, names, &mut booked).await)
        });
        let may_kill = tokio::select! {
            may_kill = turn => may_kill.unwrap_or(false),
            signal = &mut stop => {
                anyhow::ensure!(signal != StopSignal::Hangup, "interrupted by SIGHUP");
                if signal == StopSignal::Terminate {
                    break;
                }
                progress!("auditing the books; press Ctrl-C again to quit");
                // A terminal interrupts the children too, and the audit needs them.
                for process in all.iter_mut() {
                    process.kill().await?;
                    process.start()?;
                }
                break;
            }
        };
        for process in all.iter_mut() {
            // A service that can't go on ends; its next life does.
            process.revive()?;
        }
        if !may_kill {
            continue;
        }
        // In any order, but each has its turn: also a short run kills them all.
        if spared.is_empty() {
            spared.extend(0..all.len());
        }
        let victim = spared.swap_remove((RealEntropy.next_u64() % spared.len() as u64) as usize);
        if let Some(process) = all.get_mut(victim) {
            process.kill().await?;
            process.start()?;
            kills += 1;
            progress!("kill -9 {} ({kills})", process.name);
        }
    }
    Ok(kills)
}

/// Whether the ledger's positions add up to more than `booked`, which then becomes their sum.
async fn has_booked_more(cluster: &Cluster, names: &Names, booked: &mut i64) -> bool {
    let postings =
        v1::GroupPartitions { topic: names.postings.clone(), partitions: (0..PARTITIONS).collect() };
    let positions = cluster.group(&names.ledger).positions(vec![postings]).await.unwrap_or_default();
    let before = *booked;
    *booked = before.max(positions.iter().map(|position| position.offset.get()).sum());
    *booked > before
}

/// No more transfers from here on; how many were taken. The teller is put to `closed`.
pub(super) async fn close(
    cluster: &Cluster,
    names: &Names,
    at_least_once: bool,
    all: &mut Vec<Process>,
    closed: &mut Vec<Process>,
) -> anyhow::Result<i64> {
    if let Some(at) = all.iter().position(|process| process.name == Service::Teller.name()) {
        let mut teller = all.remove(at);
        teller.kill().await?;
        closed.push(teller);
    }
    if !at_least_once {
        // Whatever the teller had open is decided after this.
        within("the outcome of the last transfer is unknown", || async move {
            cluster.transactional(&names.teller, TransactionalConfig::default()).await?;
            Ok(())
        })
        .await?;
    }
    within("cannot read how many transfers were accepted", || teller::next_transfer(cluster, names)).await
}

/// Waits until every transfer is posted and booked, then audits.
pub(super) async fn settle(
    cluster: &Cluster,
    names: &Names,
    database: &ledger::LedgerPool,
    taken: i64,
    all: &mut [Process],
) -> anyhow::Result<(books::Audit, Vec<i64>)> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        for process in all.iter_mut() {
            process.revive()?;
        }
        let done = async {
            // In this order: each has then had all that it will ever get.
            let is_done = books::has_read_all(cluster, &names.clerk, &names.transfers).await?
                && books::has_read_all(cluster, &names.ledger, &names.postings).await?;
            anyhow::Ok(if is_done { Some(ledger::balances(database).await?) } else { None })
        };
        match done.await {
            Ok(Some(ledger)) => return books::audit(cluster, names, taken, &ledger).await,
            Ok(None) if Instant::now() > deadline => {
                anyhow::bail!("the clerk or the ledger did not finish within {} s", PATIENCE.as_secs())
            }
            Err(error) if Instant::now() > deadline => return Err(error),
            Ok(None) | Err(_) => tokio::time::sleep(LOOK).await,
        }
    }
}
