//! Transactions whose markers a recovery or an unclean election could lose.

use std::fs;

use anyhow::{Result, ensure};
use semel_kafka_wire::{ErrorCode, messages as m};
use semel_tests::batch::Producer;
use semel_tests::cluster::{Cluster, Kind, Node};
use semel_tests::typed::Client;
use semel_tests::wait;
use semel_tests::wire::LIMIT;

use super::{recover, restore};

fn semel(cluster: &Cluster, words: &str) -> Result<String> {
    Ok(cluster.semel(60, &words.split(' ').collect::<Vec<_>>())?.stdout)
}

fn await_output(cluster: &Cluster, words: &str, text: &str) -> Result<()> {
    wait::until(text, LIMIT, || Ok(semel(cluster, words)?.contains(text).then_some(())))
}

/// One broker, which has the only replica of the coordinator's topic, and a producer.
fn start() -> Result<(Cluster, Producer)> {
    let settings = [
        ("transaction.state.log.num.partitions", "1"),
        ("transaction.state.log.replication.factor", "1"),
        ("semel.unclean.recovery.timeout.ms", "0"),
    ];
    let mut cluster = Cluster::of(1, 1, &settings)?;
    cluster.add(Kind::Transaction)?;
    let producer = Client::open(cluster.kafka())?.init_transactions("x")?;
    Ok((cluster, producer))
}

/// Repeats a request to a broker until it gets this answer.
fn insist(
    cluster: &Cluster,
    broker: usize,
    code: ErrorCode,
    ask: impl Fn(&mut Client) -> Result<ErrorCode>,
) -> Result<()> {
    let mut client = Client::open(cluster.kafka_of(broker))?;
    wait::until(format!("{code:?}"), LIMIT, || Ok((ask(&mut client)? == code).then_some(())))
}

#[test]
fn a_commit_waits_for_a_partition_that_restored_metadata_has_yet_to_find() -> Result<()> {
    let (mut cluster, producer) = start()?;
    cluster.create_topic("t", 1, 1)?;
    let backup = cluster.path("backup.log");
    fs::copy(cluster.path("c1/raft.log"), &backup)?;
    cluster.add_broker()?;
    let assignments = Some(vec![m::create_partitions::CreatePartitionsAssignment { broker_ids: vec![2] }]);
    let topics =
        vec![m::create_partitions::CreatePartitionsTopic { name: "t".into(), count: 2, assignments }];
    Client::open(cluster.kafka())?
        .ask(3, m::CreatePartitionsRequest { topics, timeout_ms: 30_000, validate_only: false })?;
    insist(&cluster, 1, ErrorCode::None, |client| Ok(client.produce_in(12, "x", producer, "t", 1, 0)?.0))?;
    cluster.create_topic("lost", 1, 1)?;
    let other = Client::open(cluster.kafka())?.init_transactions("y")?;
    insist(&cluster, 0, ErrorCode::None, |client| client.add_partition("y", other, "lost", 0))?;
    cluster.stop_broker(1)?;
    restore(&mut cluster, &backup)?;
    recover(&cluster, 1, &["--accept-loss"])?.ok()?;
    cluster.start_node(Node::Controller(0))?;
    await_output(&cluster, "cluster health", "added after the backup")?;
    insist(&cluster, 0, ErrorCode::None, |client| Ok(client.end(5, "x", producer, true)?.0))?;
    // A later transaction has given up the marker for a topic that is gone for good.
    insist(&cluster, 0, ErrorCode::None, |client| Ok(client.end(3, "y", other, true)?.0))?;
    await_output(&cluster, "txn describe y", "Complete")?;
    cluster.start_broker(1)?;
    await_output(&cluster, "consume t --from beginning -e --isolation committed", "in a transaction")
}

/// Partition t-0 has no leader, and its only running replica, on broker 3, has a transaction without its abort marker.
fn without_abort_marker() -> Result<(Cluster, Producer)> {
    let (mut cluster, producer) = start()?;
    (0..2).try_for_each(|_| cluster.add_broker().map(drop))?;
    semel(&cluster, "topic create t --assign 0=2,3")?;
    cluster.await_in_sync("t", 2)?;
    insist(&cluster, 0, ErrorCode::None, |client| client.add_partition("x", producer, "t", 0))?;
    insist(&cluster, 1, ErrorCode::None, |client| Ok(client.produce_in(9, "x", producer, "t", 0, 0)?.0))?;
    cluster.stop_broker(2)?;
    insist(&cluster, 0, ErrorCode::None, |client| Ok(client.end(3, "x", producer, false)?.0))?;
    await_output(&cluster, "txn list", "Complete")?;
    cluster.stop_broker(1)?;
    cluster.start_broker(2)?;
    await_output(&cluster, "cluster health", "election_needed")?;
    Ok((cluster, producer))
}

#[test]
fn an_unclean_election_aborts_a_transaction_whose_marker_it_cuts_off() -> Result<()> {
    let (cluster, _) = without_abort_marker()?;
    let said = cluster.semel(60, &["topic", "elect-leaders", "t", "--unclean"])?.stderr;
    ensure!(said.contains("from offset 0 has lost its marker"), "{said}");
    assert_eq!(Client::open(cluster.kafka_of(2))?.await_stable("t", 0)?, 2);
    Ok(())
}

#[test]
fn the_next_transaction_does_not_join_one_that_has_lost_its_marker() -> Result<()> {
    let (mut cluster, producer) = without_abort_marker()?;
    semel(&cluster, "topic alter t --yes --set unclean.leader.election.enable=true")?;
    insist(&cluster, 2, ErrorCode::InvalidTxnState, |client| {
        Ok(client.produce_in(9, "x", producer, "t", 0, 1)?.0)
    })?;
    // The election is forgotten, and only the producer's epoch tells.
    cluster.start_broker(1)?;
    cluster.await_in_sync("t", 2)?;
    [2, 1].into_iter().try_for_each(|broker| cluster.stop_broker(broker))?;
    cluster.start_broker(1)?;
    let next = Client::open(cluster.kafka())?.init_transactions("x")?;
    insist(&cluster, 1, ErrorCode::InvalidTxnState, |client| {
        Ok(client.produce_in(12, "x", next, "t", 0, 0)?.0)
    })
}
