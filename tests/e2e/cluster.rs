//! Separate processes: controllers with a quorum, and a broker beside them.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use semel_tests::batch::Batch;
use semel_tests::clock;
use semel_tests::cluster::Cluster;
use semel_tests::tools::{self, python_client};
use semel_tests::wait;
use semel_tests::wire::{Conn, code};
use serde_json::Value;

const LIMIT: Duration = Duration::from_secs(60);

fn names(listed: &Value) -> Result<Vec<String>> {
    let topics = listed.as_array().or_else(|| listed["topics"].as_array()).context("a list of topics")?;
    topics.iter().map(|t| Ok(t["name"].as_str().context("a name")?.to_owned())).collect()
}

/// The leader dies again and again while topics are made: none is lost, none is there twice.
#[test]
fn controllers_lose_no_topic_when_their_leader_dies() -> Result<()> {
    let mut cluster = Cluster::start(3)?;
    let mut acknowledged = BTreeSet::new();
    let (mut gaps, mut at_rest) = (Vec::new(), Vec::new());
    for round in 0..10 {
        for i in 0..5 {
            let (name, began) = (format!("before-{round}-{i}"), clock::now());
            cluster.semel(30, &["topic", "create", &name, "--partitions", "1"])?.ok()?;
            at_rest.push(began.elapsed());
            acknowledged.insert(name);
        }
        let leader = cluster.leader()?;
        let killed = clock::now();
        cluster.kill_controller(leader)?;
        // One request, whose own retries find the new leader: the gap is how long it took.
        let name = format!("after-{round}");
        let answer =
            cluster.semel(30, &["topic", "create", &name, "--partitions", "1", "--if-not-exists"])?;
        gaps.push(killed.elapsed());
        answer.ok().with_context(|| format!("the first topic after kill {round}"))?;
        acknowledged.insert(name);
        cluster.start_controller(leader)?;
        cluster.await_controller(leader)?;
    }
    gaps.sort();
    println!("from kill -9 of the leader to the next topic: {gaps:?}");
    // The same command without a kill shows how busy the machine is.
    at_rest.sort();
    let (gap, usual) = (gaps[gaps.len() / 2], at_rest[at_rest.len() / 2]);
    ensure!(gap < Duration::from_millis(1500) + usual * 5, "median gap {gap:?}, and {usual:?} at rest");

    let check = |cluster: &Cluster| {
        let listed = names(&cluster.json(&["topic", "list"])?)?;
        let unique: BTreeSet<_> = listed.iter().cloned().collect();
        ensure!(unique.len() == listed.len(), "a topic is there twice: {listed:?}");
        let lost: Vec<_> = acknowledged.difference(&unique).collect();
        ensure!(lost.is_empty(), "lost: {lost:?}");
        Ok(())
    };
    check(&cluster)?;
    // All at once, as when the power fails.
    for index in 0..3 {
        cluster.kill_controller(index)?;
    }
    for index in 0..3 {
        cluster.start_controller(index)?;
    }
    for index in 0..3 {
        cluster.await_controller(index)?;
    }
    cluster.leader()?;
    check(&cluster)?;
    // Each of them can be written.
    let mut conn = Conn::open(cluster.kafka())?;
    let batch = Batch::of(1_750_000_000_000, &[(None, Some(b"x"))]).encode();
    for topic in acknowledged.iter().take(10) {
        wait::until(format!("a leader of {topic}"), LIMIT, || {
            Ok((conn.produce(topic, 0, &batch)?.code == code::NONE).then_some(()))
        })?;
    }
    cluster.stop()
}

/// Clients work with separate processes as with one, before and after `kill -9` of each.
#[test]
fn separate_processes_survive_kill_9() -> Result<()> {
    let mut cluster = Cluster::start(1)?;
    let boot = cluster.kafka().to_string();
    let tour = || tools::run(python_client(&["tour", &boot]), None, Duration::from_secs(180))?.ok();
    tour()?;
    let corpus = cluster.path("corpus");
    semel_tests::dataset::write(&corpus, 20 << 20)?;
    cluster.semel(30, &["topic", "create", "corpus", "--partitions", "3"])?.ok()?;
    let text = |p: &Path| p.to_str().context("a UTF-8 path").map(str::to_owned);
    let client = |command: &str, file: &str| {
        let run = python_client(&[command, &boot, "corpus", file, "3"]);
        tools::run(run, None, Duration::from_secs(120))?.ok()
    };
    let sent = client("put", &text(&corpus)?)?;
    for round in 0..3 {
        if round != 1 {
            cluster.kill_broker(0)?;
            cluster.start_broker(0)?;
        }
        if round != 0 {
            cluster.kill_controller(0)?;
            cluster.start_controller(0)?;
            cluster.await_controller(0)?;
        }
        cluster.leader()?;
        let back = cluster.path(&format!("back-{round}"));
        ensure!(client("get", &text(&back)?)? == sent, "round {round}");
        ensure!(tools::sha256(&back)? == tools::sha256(&corpus)?, "other bytes in round {round}");
    }
    tour()?;
    cluster.stop()
}
