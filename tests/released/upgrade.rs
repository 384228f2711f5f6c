//! A cluster of the released programs becomes one of today's while it serves.

use anyhow::{Context as _, Result, ensure};
use semel_tests::cluster::{Cluster, Node};
use semel_tests::load::{append, set};
use semel_tests::node::Process;
use semel_tests::programs::Programs;
use semel_tests::typed::READ_COMMITTED;
use semel_tests::wait;

use crate::LIMIT;

#[test]
fn long_upgrade_with_controllers_first() -> Result<()> {
    upgrade(|_| {})
}

/// Helm rolls every kind of process at the same time, so no order may matter.
#[test]
fn long_upgrade_with_controllers_last() -> Result<()> {
    upgrade(<[Node]>::reverse)
}

fn upgrade(arrange: fn(&mut [Node])) -> Result<()> {
    let mut cluster = Cluster::planned(Programs::released(), [3, 3, 2], &[])?;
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
            let early = cluster.semel(30, &["cluster", "upgrade"])?;
            ensure!(early.code == Some(1), "metadata.version rose too early: {}", early.stdout);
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
    ensure!(raised["from"] == 25 && raised["metadata_version"] == 30, "{raised}");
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
    (0..3).try_for_each(|partition| cluster.await_same_bytes("plain", partition))?;

    // There is no way back now.
    cluster.stop_broker(2)?;
    let mut command = Programs::released().command("semel-broker")?;
    command.arg("--config").arg(cluster.path("b3.toml"));
    let earlier = Process::spawn("broker", command, &cluster.path("earlier.log"))?;
    wait::until("its refusal", LIMIT, || Ok(earlier.tail().contains("metadata.version 30").then_some(())))?;
    drop(earlier);
    cluster.start_broker(2)?;
    cluster.stop()
}
