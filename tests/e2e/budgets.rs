//! Heavy but honest use: more files than descriptors, large groups, long lists.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use semel_tests::http::metric;
use semel_tests::load::spread::Spread;
use semel_tests::node::Dev;
use semel_tests::programs::Programs;
use semel_tests::site::{Shape, Site};
use semel_tests::typed::Client;
use semel_tests::wire::{Body, Conn, Reader};
use semel_tests::{clock, disk, wait};

const LIMIT: Duration = Duration::from_secs(600);

#[test]
fn more_segments_than_descriptors() -> Result<()> {
    within_open_files(256, 120, 3)
}

#[test]
fn long_five_thousand_partitions_of_twenty_segments() -> Result<()> {
    within_open_files(4096, 5000, 20)
}

/// Written, read, compacted, and restarted after a kill and after a stop.
fn within_open_files(limit: u32, partitions: i32, segments: i64) -> Result<()> {
    let mut node =
        Dev::planned(Programs::default().with_open_files(limit), &["--set=log.cleaner.backoff.ms=100"])?;
    // A start looks at every segment, on a disk that other tests keep busy.
    node.extend_ready_limit(Duration::from_millis(2 * u64::try_from(i64::from(partitions) * segments)?));
    node.launch()?;
    let mut load = Spread::create(node.kafka(), "t", partitions, &[("segment.ms", "60000")])?;
    load.times = (clock::unix_ms() - segments * 100_000, 100_000);
    (0..segments).try_for_each(|_| load.append_to_all(node.kafka(), 50))?;
    load.check(node.kafka())?;
    let gauge = |name| metric(node.addresses().http, name);
    ensure!(gauge("semel_log_files_open_max")? == f64::from(limit / 8 * 3));
    ensure!(
        gauge("semel_log_files_open")? < f64::from(limit / 2)
            && gauge("semel_log_files_reopened_total")? > 0.0
    );
    node.kill()?;
    node.launch()?;

    let logs = (0..partitions).map(|index| node.partition_dir("t", index)).collect::<Result<Vec<_>>>()?;
    let count = |dir: &std::path::Path| disk::files(dir, "log").map(|segments| segments.len());
    ensure!(i64::try_from(count(&logs[0])?)? == segments);
    Client::open(node.kafka())?.set_configs(2, "t", &[("cleanup.policy", "compact")])?;
    for dir in &logs {
        wait::until("merged segments", LIMIT, || Ok((count(dir)? <= 2).then_some(()))).with_context(
            || format!("{}\n{}", dir.display(), node.process().map(|node| node.tail()).unwrap_or_default()),
        )?;
    }
    load.check(node.kafka())?;
    node.stop()?;
    node.launch()?;
    load.check(node.kafka())?;
    ensure!(metric(node.addresses().http, "semel_log_directories_failed")? == 0.0);
    node.stop()
}

#[test]
fn indexes_stay_within_their_memory() -> Result<()> {
    let mut node = Dev::set(&[])?;
    let mut load = Spread::create(node.kafka(), "t", 10, &[("index.interval.bytes", "0")])?;
    (0..50).try_for_each(|_| load.append_to_all(node.kafka(), 50))?;
    let http = node.addresses().http;
    let memory = || metric(http, "semel_log_index_memory_bytes");
    ensure!(memory()? > 4000.0, "{}", memory()?);
    Client::open(node.kafka())?.set_configs(4, "", &[("semel.index.memory.bytes", "2000")])?;
    wait::until("smaller indexes", LIMIT, || Ok((memory()? <= 2000.0).then_some(())))?;
    load.append_to_all(node.kafka(), 50)?;
    load.check(node.kafka())?;
    node.stop()
}

#[test]
fn replicas_beyond_a_brokers_budget_are_refused_by_name() -> Result<()> {
    let mut site = Site::planned(Shape::Node, Programs::default(), &[])?;
    site.start()?;
    let mut client = Client::open(site.kafka()[0])?;
    client.set_configs(4, "", &[("semel.broker.max.replicas", "1")])?;
    let refused = format!("{:#}", site.create_topic("t", 2, "").err().context("it was created")?);
    ensure!(refused.contains("semel.broker.max.replicas is 1"), "{refused}");
    client.find_group("the-coordinators-topic-is-made-all-the-same")?;
    client.set_configs(4, "", &[("semel.broker.max.replicas", "1000")])?;
    site.create_topic("t", 2, "")?;
    site.stop()
}

#[test]
fn a_group_may_be_as_large_as_a_message() -> Result<()> {
    let mut node = Dev::set(&["message.max.bytes=5000000", "group.initial.rebalance.delay.ms=0"])?;
    Client::open(node.kafka())?.find_group("big")?;
    let (mut conn, large) = (Conn::open(node.kafka())?, vec![7; 2 << 20]);
    let join =
        Body::new().str("big").i32(30_000).i32(30_000).str("").str("custom").i32(1).str("one").bytes(&large);
    let (generation, member) = wait::until("a generation", LIMIT, || {
        let answer = conn.call(11, 1, &join)?;
        let mut answer = Reader(&answer);
        if answer.i16()? != 0 {
            return Ok(None);
        }
        let (generation, _protocol, leader) = (answer.i32()?, answer.str()?, answer.str()?);
        Ok(Some((generation, leader.to_owned())))
    })?;
    let sync = Body::new().str("big").i32(generation).str(&member).i32(1).str(&member).bytes(b"all");
    let answer = conn.call(14, 0, &sync)?;
    let mut answer = Reader(&answer);
    ensure!((answer.i16()?, answer.bytes()?) == (0, &b"all"[..]));
    node.stop()
}

#[test]
fn a_list_of_groups_may_have_megabytes() -> Result<()> {
    let mut site = Site::planned(Shape::Node, Programs::default(), &[])?;
    site.start()?;
    site.create_topic("t", 1, "")?;
    Client::open(site.kafka()[0])?.find_group("any")?;
    let mut conn = Conn::open(site.kafka()[0])?;
    for number in 0..150 {
        let group = format!("group-{number}-{}", "x".repeat(30_000));
        let commit =
            Body::new().str(&group).i32(-1).str("").i64(-1).i32(1).str("t").i32(1).i32(0).i64(0).str("");
        wait::until("a commit", LIMIT, || Ok(conn.call(8, 2, &commit)?.ends_with(&[0, 0]).then_some(())))?;
    }
    ensure!(site.semel("group list")?.matches("group-").count() == 150);
    site.stop()
}
