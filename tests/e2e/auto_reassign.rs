//! The cluster repairs and balances itself.

use anyhow::{Result, ensure};
use semel_tests::batch::batches;
use semel_tests::cluster::{Cluster, Node};
use semel_tests::disk::SmallDisk;
use semel_tests::wait;
use semel_tests::wire::{Conn, LIMIT, append_once};
use serde_json::{Value, json};

const PARTITIONS: usize = 8;

/// Four brokers that wait a second before they move anything, and a topic with three replicas and a large record in each partition.
fn cluster() -> Result<Cluster> {
    // How full the machine's own disk is must not matter.
    let settings = [("semel.auto.reassign.delay.ms", "1000"), ("semel.auto.reassign.disk.percent", "100")];
    let cluster = Cluster::of(1, 4, &settings)?;
    cluster.create_topic("t", PARTITIONS as i32, 3)?;
    cluster.await_in_sync("t", 3)?;
    for partition in 0..PARTITIONS {
        let leader = || Ok(cluster.kafka_of(cluster.leader_of("t", partition)?));
        for _ in 0..2 {
            append_once(leader, "t", partition.try_into()?, &"x".repeat(20_000))?;
        }
    }
    Ok(cluster)
}

fn status(cluster: &Cluster) -> Result<Value> {
    cluster.json(&["auto-reassign", "status"])
}

fn await_state(cluster: &Cluster, state: &str) -> Result<Value> {
    wait::until(format!("the state {state}"), LIMIT, || {
        Ok(Some(status(cluster)?).filter(|now| now["state"] == state))
    })
}

/// Waits until nothing moves, and the brokers have so many replicas of `t` in sync.
fn await_counts(cluster: &Cluster, counts: [usize; 4]) -> Result<()> {
    wait::until(format!("{counts:?} replicas"), LIMIT, || {
        let partitions = cluster.partitions("t")?;
        let on = |id: usize| {
            partitions.iter().filter(|one| one["isr"].as_array().unwrap().contains(&json!(id))).count()
        };
        Ok(([1, 2, 3, 4].map(on) == counts && status(cluster)?["state"] == "idle").then_some(()))
    })
}

#[test]
fn a_lost_brokers_replicas_are_replaced_and_it_fills_again() -> Result<()> {
    let mut cluster = cluster()?;
    await_counts(&cluster, [6; 4])?;
    cluster.semel(30, &["config", "set", "semel.auto.reassign.rate=1"])?.ok()?;
    cluster.kill_broker(3)?;
    let moving = await_state(&cluster, "moving")?;
    ensure!(moving["moves"][0]["goal"] == "repair" && moving["moves"][0]["from"] == 4, "{moving}");

    // Each leader may send one batch beyond the rate, and every partition has two.
    let paused = cluster.json(&["auto-reassign", "pause", "--cancel"])?;
    ensure!(paused["state"] == "paused" && paused["moves"] == json!([]), "{paused}");
    wait::for_text("its 6 replicas are not being replaced", LIMIT, || Ok(status(&cluster)?.to_string()))?;
    let on_4 = |one: &&Value| one["replicas"].as_array().unwrap().contains(&json!(4));
    assert_eq!(cluster.partitions("t")?.iter().filter(on_4).count(), 6);

    cluster.semel(30, &["config", "set", "semel.auto.reassign.rate=10MB"])?.ok()?;
    cluster.json(&["auto-reassign", "resume"])?;
    await_counts(&cluster, [8, 8, 8, 0])?;
    cluster.start_broker(3)?;
    await_counts(&cluster, [6; 4])?;
    let directories = cluster.json(&["cluster", "log-dirs"])?.to_string();
    ensure!(!directories.contains("-truncated"), "{directories}");
    for partition in 0..PARTITIONS {
        let leader = cluster.kafka_of(cluster.leader_of("t", partition)?);
        assert_eq!(batches(&Conn::open(leader)?.read_all("t", partition.try_into()?)?).count(), 2);
    }
    Ok(())
}

#[test]
fn a_move_stops_no_writes_and_outlives_its_target() -> Result<()> {
    let settings = [
        ("min.insync.replicas", "2"),
        ("semel.auto.reassign.delay.ms", "1000"),
        ("semel.auto.reassign.balance", "false"),
        ("semel.auto.reassign.enable", "false"),
        ("semel.auto.reassign.disk.percent", "100"),
    ];
    let mut cluster = Cluster::of(1, 3, &settings)?;
    cluster.create_topic("t", 1, 1)?;
    cluster.await_in_sync("t", 1)?;
    let source = cluster.leader_of("t", 0)?;
    let [target, spare] = [1, 2].map(|step| (source + step) % 3);
    cluster.kill_broker(target)?;
    cluster.json(&[
        "topic",
        "reassign",
        "--yes",
        "t",
        "--partition=0",
        &format!("--replicas={}", target + 1),
    ])?;
    wait::until("the move", LIMIT, || {
        let said = cluster.semel_beside(source, 30, &["topic", "reassignments"])?;
        Ok(said.stdout.contains("adding_replicas").then_some(()))
    })?;
    append_once(|| Ok(cluster.kafka_of(source)), "t", 0, "during the move")?;

    cluster.json(&["config", "set", "semel.auto.reassign.enable=true"])?;
    wait::until("another target", LIMIT, || {
        Ok((cluster.partitions("t")?[0]["replicas"] == json!([spare + 1])).then_some(()))
    })?;
    append_once(|| Ok(cluster.kafka_of(spare)), "t", 0, "after the move")?;
    assert_eq!(batches(&Conn::open(cluster.kafka_of(spare))?.read_all("t", 0)?).count(), 2);
    Ok(())
}

#[test]
fn a_drained_broker_stays_empty_until_it_is_undrained() -> Result<()> {
    let cluster = cluster()?;
    cluster.semel(60, &["cluster", "drain", "2"])?.ok()?;
    cluster.create_topic("later", 4, 3)?;
    ensure!(
        cluster
            .partitions("later")?
            .iter()
            .all(|one| !one["replicas"].as_array().unwrap().contains(&json!(2)))
    );
    assert_eq!(status(&cluster)?["drained_brokers"], json!([2]));
    // What needs all four gets it, and keeps it.
    cluster.create_topic("everywhere", 1, 4)?;
    let blocked = await_state(&cluster, "blocked")?;
    ensure!(
        blocked["reasons"].to_string().contains("no other broker can take 1 of the replicas of broker 2"),
        "{blocked}"
    );
    await_moved_off(&cluster)?;

    ["later", "everywhere"]
        .iter()
        .try_for_each(|topic| cluster.semel(30, &["topic", "delete", topic, "--yes"])?.ok().map(drop))?;
    cluster.json(&["auto-reassign", "undrain", "2"])?;
    await_counts(&cluster, [6; 4])
}

#[test]
fn each_setting_holds_moves_back() -> Result<()> {
    let mut cluster = Cluster::of(1, 3, &[("semel.auto.reassign.enable", "false")])?;
    cluster.create_topic("t", PARTITIONS as i32, 3)?;
    let path = cluster.path(&cluster.name(Node::Broker(3)));
    let Some(_disk) = SmallDisk::mount(&path, 256)? else { return Ok(()) };
    cluster.add_broker()?;
    std::fs::write(path.join("ballast"), vec![1; 32 << 20])?;
    let semel =
        |cluster: &Cluster, words: &str| cluster.semel(30, &words.split(' ').collect::<Vec<_>>())?.ok();
    let await_reason =
        |cluster: &Cluster, text| wait::for_text(text, LIMIT, || Ok(status(cluster)?.to_string()));
    await_state(&cluster, "off")?;

    semel(&cluster, "config set semel.auto.reassign.enable=true semel.auto.reassign.disk.percent=100")?;
    await_reason(&cluster, "balancing begins in")?;
    semel(&cluster, "config set semel.auto.reassign.delay.ms=1000 semel.auto.reassign.disk.percent=20")?;
    await_reason(&cluster, "broker 4 is not filled, because its disks are over 10 % full")?;
    semel(&cluster, "config set semel.auto.reassign.balance=false semel.auto.reassign.disk.percent=100")?;
    await_counts(&cluster, [8, 8, 8, 0])?;

    semel(&cluster, "topic alter t --set semel.auto.reassign=false")?;
    cluster.kill_broker(0)?;
    await_reason(&cluster, "t-0 and 7 more cannot leave broker 1")?;
    semel(&cluster, "topic alter t --set semel.auto.reassign=true")?;
    await_counts(&cluster, [0, 8, 8, 8])
}

/// A replica that somebody puts on the drained broker 2 leaves it again.
fn await_moved_off(cluster: &Cluster) -> Result<()> {
    cluster
        .semel(30, &["topic", "reassign", "--yes", "t", "--partition", "0", "--replicas", "1,2,3"])?
        .ok()?;
    wait::until("t-0 off broker 2", LIMIT, || {
        Ok((!cluster.partitions("t")?[0]["replicas"].as_array().unwrap().contains(&json!(2))).then_some(()))
    })
}
