//! A cluster of the released programs becomes one of today's while it serves.

use anyhow::{Context as _, Result, ensure};
use semel_tests::cluster::{Cluster, Node};
use semel_tests::load::{append, set};
use semel_tests::node::Process;
use semel_tests::programs::Programs;
use semel_tests::site::{Shape, Site};
use semel_tests::typed::READ_COMMITTED;
use semel_tests::wait;

use crate::{LIMIT, RELEASES, archive, released};

/// The highest `metadata.version` of today's programs.
const NEWEST_LEVEL: i32 = 31;

/// Today's programs stand in for the released ones, on their data and at their `metadata.version`.
#[test]
fn a_cluster_of_the_second_release_is_rolled_and_raised() -> Result<()> {
    let mut site = Site::planned(Shape::Cluster, Programs::default(), &[])?;
    archive::unpack(&released("831b725/cluster-stopped.tar.gz"), &site)?;
    roll(site.cluster().context("a cluster")?, 29, |_| {}, |_| Ok(()))?;
    site.stop()
}

#[test]
fn long_upgrade_from_the_first_release() -> Result<()> {
    upgrade(RELEASES[0], 25)
}

#[test]
fn long_upgrade_from_the_second_release() -> Result<()> {
    upgrade(RELEASES[1], 29)
}

#[test]
fn long_upgrade_from_the_third_release() -> Result<()> {
    upgrade(RELEASES[2], 30)
}

fn upgrade(commit: &str, level: i32) -> Result<()> {
    // Helm rolls every kind of process at the same time, so no order may matter.
    let orders: [fn(&mut [Node]); 2] = [|_| {}, <[Node]>::reverse];
    for arrange in orders {
        let mut cluster = Cluster::planned(Programs::released(commit), [3, 3, 2], &[])?;
        if level == NEWEST_LEVEL {
            roll(&mut cluster, level, arrange, |_| Ok(()))?;
            goes_back(cluster, commit)?;
            continue;
        }
        roll(&mut cluster, level, arrange, |cluster| {
            let early = cluster.semel(30, &["cluster", "upgrade"])?;
            ensure!(early.code == Some(1), "metadata.version rose too early: {}", early.stdout);
            Ok(())
        })?;
        refuses_to_go_back(cluster, commit)?;
    }
    Ok(())
}

/// Starts the cluster, replaces each process under load, and raises `metadata.version` from `level`.
fn roll(
    cluster: &mut Cluster,
    level: i32,
    arrange: fn(&mut [Node]),
    before_each: fn(&Cluster) -> Result<()>,
) -> Result<()> {
    let mut nodes = cluster.nodes();
    cluster.start_nodes(&nodes)?;
    // One client for each id: on a slow machine two would fence each other before either commits.
    let plan = append::Plan { databases: 2, clients: 1, partitions: 3, isolation: READ_COMMITTED, seed: 1 };
    for topic in plan.topics("lists").iter().map(String::as_str).chain(["plain"]) {
        cluster.create_topic(topic, plan.partitions, 3)?;
    }
    let writers = set::Load::start(&cluster.addresses(), "plain", plan.partitions);
    let transactions = append::Load::start(&cluster.addresses(), "lists", plan);
    transactions.await_more(20, LIMIT)?;
    cluster.use_programs(Programs::default());
    arrange(&mut nodes);
    for node in nodes {
        let name = cluster.name(node);
        let mut replace = || {
            before_each(cluster)?;
            cluster.stop_node(node)?;
            cluster.start_node(node)?;
            cluster.await_in_sync("plain", 3)?;
            // Metadata that is written now must reach the processes of both builds.
            cluster.create_topic(&format!("after-{name}"), 1, 3)?;
            cluster.await_in_sync(&format!("after-{name}"), 3)?;
            writers.await_more(50, LIMIT)?;
            transactions.await_more(10, LIMIT)
        };
        replace().with_context(|| format!("upgrading {name}"))?;
    }
    let raised = wait::until("every node's version to be known", LIMIT, || {
        Ok(cluster.json(&["cluster", "upgrade"]).ok())
    })?;
    ensure!(raised["from"] == level && raised["metadata_version"] == NEWEST_LEVEL, "{raised}");
    for verb in ["delete", "restore"] {
        cluster.semel(30, &["topic", verb, "after-b1"])?.ok()?;
    }
    transactions.await_more(10, LIMIT)?;
    let (written, transacted) = (writers.finish()?, transactions.finish()?);
    println!(
        "{} records; {:?}",
        written.check(&cluster.addresses())?,
        transacted.check(&cluster.addresses())?
    );
    (0..3).try_for_each(|partition| cluster.await_same_bytes("plain", partition))
}

/// While the level is the same, the released programs open what today's have written.
fn goes_back(mut cluster: Cluster, commit: &str) -> Result<()> {
    cluster.use_programs(Programs::released(commit));
    for node in cluster.nodes() {
        cluster.stop_node(node)?;
        cluster.start_node(node)?;
        cluster.await_in_sync("plain", 3)?;
    }
    (0..3).try_for_each(|partition| cluster.await_same_bytes("plain", partition))?;
    cluster.stop()
}

fn refuses_to_go_back(mut cluster: Cluster, commit: &str) -> Result<()> {
    cluster.stop_broker(2)?;
    let mut command = Programs::released(commit).command("semel-broker")?;
    command.arg("--config").arg(cluster.path("b3.toml"));
    let earlier = Process::spawn("broker", command, &cluster.path("earlier.log"))?;
    wait::until("its refusal", LIMIT, || {
        Ok(earlier.tail().contains(&format!("metadata.version {NEWEST_LEVEL}")).then_some(()))
    })?;
    drop(earlier);
    cluster.start_broker(2)?;
    cluster.stop()
}
