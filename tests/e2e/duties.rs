//! What the controllers do for a cluster that nobody asks them for.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::messages as m;
use semel_tests::cluster::{Cluster, Kind};
use semel_tests::load::set;
use semel_tests::typed::{Client, once_loaded};
use semel_tests::wait;

const LIMIT: Duration = Duration::from_secs(60);

/// The last replica in sync comes back with an empty disk. Were it to lead, the others would cut their logs to its own, and
/// nothing would be left anywhere.
#[test]
fn an_empty_disk_does_not_empty_the_others() -> Result<()> {
    let mut cluster = Cluster::of(1, 3, &[])?;
    cluster
        .semel(30, &["topic", "create", "t", "--assign", "0=1,2,3", "--set", "min.insync.replicas=1"])?
        .ok()?;
    cluster.await_in_sync("t", 3)?;
    let load = set::Load::start(&cluster.addresses(), "t", 1);
    load.await_more(100, LIMIT)?;
    let record = load.finish()?;
    cluster.await_same_bytes("t", 0)?;

    cluster.kill_broker(1)?;
    cluster.kill_broker(2)?;
    cluster.await_in_sync("t", 1)?;
    cluster.kill_broker(0)?;
    fs::remove_dir_all(cluster.path("b1"))?;
    for broker in 0..3 {
        cluster.start_broker(broker)?;
    }
    let state = cluster.partitions("t")?.remove(0);
    ensure!(state["leader"].as_u64().is_none(), "{state}");

    // What the others have is all there is: somebody says so.
    cluster.semel(30, &["topic", "elect-leaders", "--yes", "t", "--unclean"])?.ok()?;
    cluster.await_in_sync("t", 3)?;
    println!("{} records", record.check(&cluster.addresses())?);
    cluster.stop()
}

/// The coordinators' topics were made while there was one broker. With three of them, each partition is on all three.
#[test]
fn the_coordinators_topics_grow_with_the_cluster() -> Result<()> {
    const TOPIC: &str = "__consumer_offsets";
    let mut cluster = Cluster::of(1, 1, &[("offsets.topic.num.partitions", "4")])?;
    cluster.add(Kind::Group)?;
    let mut client = Client::open(cluster.kafka())?;
    let request = m::FindCoordinatorRequest { key: "g".into(), ..Default::default() };
    once_loaded(|| Ok(client.ask(3, request.clone())?.error_code))?;
    cluster.await_in_sync(TOPIC, 1)?;

    cluster.add_broker()?;
    cluster.add_broker()?;
    cluster.await_in_sync(TOPIC, 3)?;
    wait::until("a minimum of two in sync", LIMIT, || {
        let entries = cluster.json(&["topic", "configs", TOPIC])?;
        let entries = entries.as_array().context("a list")?;
        let minimum = entries.iter().find(|entry| entry["name"] == "min.insync.replicas");
        Ok(minimum.is_some_and(|entry| entry["value"] == "2").then_some(()))
    })?;
    cluster.stop()
}
