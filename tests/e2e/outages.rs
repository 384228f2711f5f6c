//! After an outage that leaves a majority intact, the cluster serves again without a command.

use anyhow::Result;
use semel_tests::batch::batches;
use semel_tests::cluster::{Cluster, Node};
use semel_tests::wire::{Conn, append_once};

/// The minimum is in the brokers' files, as with the Helm chart. No election may depend on the timeout.
const SETTINGS: [(&str, &str); 2] =
    [("min.insync.replicas", "2"), ("semel.unclean.recovery.timeout.ms", "3600000")];

/// Creates `t` with a partition for each broker, and one record in each.
fn fill(cluster: &Cluster) -> Result<()> {
    let count = cluster.brokers().to_string();
    cluster
        .semel(30, &["topic", "create", "t", "--partitions", &count, "--replication-factor", &count])?
        .ok()?;
    cluster.await_in_sync("t", cluster.brokers())?;
    append(cluster, "a", 1)
}

/// Appends to each partition of `t`, which must then have so many records.
fn append(cluster: &Cluster, value: &str, count: usize) -> Result<()> {
    for partition in 0..cluster.brokers() {
        let leader = || Ok(cluster.kafka_of(cluster.leader_of("t", partition)?));
        append_once(leader, "t", partition.try_into()?, value)?;
        let stored = Conn::open(leader()?)?.read_all("t", partition.try_into()?)?;
        assert_eq!(batches(&stored).count(), count, "t-{partition}");
    }
    Ok(())
}

#[test]
fn two_of_three_stopped_brokers_serve_again() -> Result<()> {
    let mut cluster = Cluster::of(1, 3, &SETTINGS)?;
    fill(&cluster)?;
    (0..3).try_for_each(|broker| cluster.stop_broker(broker))?;
    cluster.start_nodes(&[Node::Broker(0), Node::Broker(1)])?;
    append(&cluster, "b", 2)
}
