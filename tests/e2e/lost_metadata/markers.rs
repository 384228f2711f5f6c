//! Transactions whose markers a recovery or an unclean election could lose.

use std::fs;

use anyhow::{Result, ensure};
use semel_kafka_wire::{ErrorCode, messages as m};
use semel_tests::batch::{Batch, Producer};
use semel_tests::cluster::{Cluster, Kind, Node};
use semel_tests::typed::Client;
use semel_tests::wire::LIMIT;
use semel_tests::{clock, wait};

use super::{rebuild, recover, restore};
use crate::group_protocol::{commit_in, fetch_offset};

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
        ("offsets.topic.num.partitions", "1"),
        ("offsets.topic.replication.factor", "1"),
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

/// Both replicas of t-0 have an open transaction, and the follower, broker 3, has stopped.
fn with_open_transaction() -> Result<(Cluster, Producer)> {
    let (mut cluster, producer) = start()?;
    (0..2).try_for_each(|_| cluster.add_broker().map(drop))?;
    semel(&cluster, "topic create t --assign 0=2,3")?;
    cluster.await_in_sync("t", 2)?;
    insist(&cluster, 0, ErrorCode::None, |client| client.add_partition("x", producer, "t", 0))?;
    insist(&cluster, 1, ErrorCode::None, |client| Ok(client.produce_in(9, "x", producer, "t", 0, 0)?.0))?;
    cluster.stop_broker(2)?;
    Ok((cluster, producer))
}

/// Partition t-0 has no leader, and its only running replica, on broker 3, has a transaction without its abort marker.
fn without_abort_marker() -> Result<(Cluster, Producer)> {
    let (mut cluster, producer) = with_open_transaction()?;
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
    let said = cluster.semel(60, &["topic", "elect-leaders", "--yes", "t", "--unclean"])?.stderr;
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
    cluster.start_broker(1)?;
    cluster.await_in_sync("t", 2)?;
    [2, 1].into_iter().try_for_each(|broker| cluster.stop_broker(broker))?;
    cluster.start_broker(1)?;
    insist(&cluster, 0, ErrorCode::None, |client| client.add_partition("x", producer, "t", 0))?;
    insist(&cluster, 1, ErrorCode::InvalidTxnState, |client| {
        Ok(client.produce_in(9, "x", producer, "t", 0, 1)?.0)
    })?;
    // As a producer does whose records the old leader has acknowledged.
    insist(&cluster, 0, ErrorCode::None, |client| Ok(client.end(3, "x", producer, true)?.0))?;
    assert_eq!(committed(&cluster, 1)?, 0);
    Ok(())
}

/// How many records a `read_committed` consumer gets, once t-0 has no open transaction.
fn committed(cluster: &Cluster, leader: usize) -> Result<usize> {
    assert_eq!(Client::open(cluster.kafka_of(leader))?.await_stable("t", 0)?, 2);
    let words = ["consume", "t", "--from", "beginning", "-e", "--isolation", "committed"];
    Ok(cluster.semel(60, &words)?.ok()?.lines().count())
}

#[test]
fn a_commit_that_waits_for_an_unclean_election_counts_unless_it_is_of_a_later_epoch() -> Result<()> {
    for (version, is_later) in [(3, false), (5, false), (5, true)] {
        let (mut cluster, mut producer) = with_open_transaction()?;
        if is_later {
            producer = Client::open(cluster.kafka())?.init_transactions("x")?;
            insist(&cluster, 1, ErrorCode::None, |client| {
                Ok(client.produce_in(12, "x", producer, "t", 0, 0)?.0)
            })?;
        }
        cluster.stop_broker(1)?;
        cluster.start_broker(2)?;
        await_output(&cluster, "cluster health", "election_needed")?;
        insist(&cluster, 0, ErrorCode::None, |client| Ok(client.end(version, "x", producer, true)?.0))?;
        cluster.semel(60, &["topic", "elect-leaders", "--yes", "t", "--unclean"])?.ok()?;
        await_output(&cluster, "txn list", "Complete")?;
        assert_eq!(committed(&cluster, 2)?, usize::from(!is_later));
    }
    Ok(())
}

/// Each producer has a group and a topic of its own name. After the abort, x commits before the election, y stays idle, and z goes on later.
#[test]
fn aborted_offsets_stay_aborted_after_an_unclean_election() -> Result<()> {
    const OFFSETS: &str = "__consumer_offsets";
    let (mut cluster, x) = start()?;
    cluster.add(Kind::Group)?;
    let mut client = Client::open(cluster.kafka())?;
    let producers = [("x", x), ("y", client.init_transactions("y")?), ("z", client.init_transactions("z")?)];
    client.find_group("x")?;
    for (id, producer) in producers {
        cluster.create_topic(id, 1, 1)?;
        insist(&cluster, 0, ErrorCode::None, |client| client.add_partition(id, producer, OFFSETS, 0))?;
        insist(&cluster, 0, ErrorCode::None, |client| commit_in(client, producer, id, -1, "", None))?;
    }
    leave_to_broker_2(&mut cluster, OFFSETS)?;
    for (id, producer) in producers {
        insist(&cluster, 0, ErrorCode::None, |client| Ok(client.end(3, id, producer, false)?.0))?;
        await_output(&cluster, &format!("txn describe {id}"), "Complete")?;
    }
    insist(&cluster, 0, ErrorCode::None, |client| client.add_partition("x", x, OFFSETS, 0))?;
    cluster.stop_broker(1)?;
    insist(&cluster, 0, ErrorCode::None, |client| Ok(client.end(3, "x", x, true)?.0))?;
    cluster.start_broker(2)?;
    await_output(&cluster, "cluster health", "election_needed")?;
    cluster
        .semel(60, &["topic", "alter", OFFSETS, "--set", "unclean.leader.election.enable=true", "--yes"])?
        .ok()?;
    await_output(&cluster, "txn describe x", "Complete")?;
    let hanging: serde_json::Value =
        serde_json::from_str(&semel(&cluster, "txn find-hanging --open-for 0")?)?;
    let [id, offset] = ["producer_id", "open_from_offset"].map(|name| hanging[0][name].to_string());
    cluster
        .semel(
            60,
            &["txn", "abort", "--yes", "-t", OFFSETS, "-p", "0", "--producer", &id, "--offset", &offset],
        )?
        .ok()?;
    let [_, _, (_, z)] = producers;
    insist(&cluster, 0, ErrorCode::None, |client| client.add_partition("z", z, OFFSETS, 0))?;
    insist(&cluster, 0, ErrorCode::InvalidTxnState, |client| commit_in(client, z, "z", -1, "", None))?;
    insist(&cluster, 0, ErrorCode::None, |client| Ok(client.end(3, "z", z, false)?.0))?;
    await_output(&cluster, "txn describe z", "Complete")?;
    for (id, _) in producers {
        let topic_id = client.topic_id(id)?;
        assert_eq!(fetch_offset(&mut client, 7, id, id, topic_id, true)?, (ErrorCode::None, -1));
    }
    Ok(())
}

#[test]
fn an_unclean_election_of_its_partition_or_its_coordinators_log_aborts_an_open_transaction() -> Result<()> {
    for (topic, refusal) in
        [("t", ErrorCode::ProducerFenced), ("__transaction_state", ErrorCode::InvalidProducerIdMapping)]
    {
        let (mut cluster, producer) = start()?;
        cluster.create_topic("t", 1, 1)?;
        insist(&cluster, 0, ErrorCode::None, |client| client.add_partition("x", producer, "t", 0))?;
        let late = Client::open(cluster.kafka())?.init_transactions("y")?;
        leave_to_broker_2(&mut cluster, topic)?;
        insist(&cluster, 0, ErrorCode::None, |client| client.add_partition("y", late, "t", 0))?;
        cluster.stop_broker(1)?;
        cluster.start_broker(2)?;
        await_output(&cluster, "cluster health", "election_needed")?;
        cluster.semel(60, &["topic", "elect-leaders", "--yes", topic, "--unclean"])?.ok()?;
        if topic == "t" {
            await_output(&cluster, "txn describe x", "Complete")?;
        } else {
            await_output(&cluster, "txn list", "[]")?;
        }
        insist(&cluster, 0, refusal, |client| Ok(client.end(3, "x", producer, true)?.0))?;
        insist(&cluster, 0, refusal, |client| client.add_partition("y", late, "t", 0))?;
        let next = Client::open(cluster.kafka())?.init_transactions("y")?;
        assert_eq!(next.id == late.id, topic == "t");
        insist(&cluster, 0, ErrorCode::None, |client| client.add_partition("y", next, "t", 0))?;
    }
    Ok(())
}

#[test]
fn an_automatic_unclean_election_does_not_take_an_empty_disk_that_is_back_first() -> Result<()> {
    let mut cluster = Cluster::of(1, 2, &[("semel.unclean.recovery.timeout.ms", "600000")])?;
    semel(&cluster, "topic create t --assign 0=1,2 --set unclean.leader.election.enable=true")?;
    cluster.await_in_sync("t", 2)?;
    let batch = Batch::of(clock::unix_ms(), &[(None, Some(b"kept"))]);
    insist(&cluster, 0, ErrorCode::None, |client| Ok(client.produce_batch(9, None, "t", 0, &batch)?.0))?;
    (0..2).try_for_each(|broker| cluster.stop_broker(broker))?;
    fs::remove_dir_all(cluster.path("b1/t-0"))?;
    cluster.start_broker(0)?;
    await_output(&cluster, "cluster health", "election_needed")?;
    cluster.start_broker(1)?;
    await_output(&cluster, "consume t --from beginning -e", "kept")
}

/// Moves partition 0 to two new brokers, and stops the follower.
fn leave_to_broker_2(cluster: &mut Cluster, topic: &str) -> Result<()> {
    (0..2).try_for_each(|_| cluster.add_broker().map(drop))?;
    cluster.semel(60, &["topic", "reassign", "--yes", topic, "-p", "0", "--replicas", "2,3"])?.ok()?;
    wait::until("the move", LIMIT, || {
        Ok((!semel(cluster, "topic reassignments")?.contains(topic)).then_some(()))
    })?;
    cluster.semel(60, &["topic", "alter", topic, "--set", "min.insync.replicas=1", "--yes"])?.ok()?;
    cluster.stop_broker(2)
}

#[test]
fn a_producer_of_the_newer_protocol_ends_its_unmarked_transaction_by_an_abort() -> Result<()> {
    let (mut cluster, _) = without_abort_marker()?;
    cluster.stop_node(Node::Controller(0))?;
    cluster.start_node(Node::Controller(0))?;
    cluster
        .semel(60, &["topic", "alter", "t", "--set", "unclean.leader.election.enable=true", "--yes"])?
        .ok()?;
    let next = Client::open(cluster.kafka())?.init_transactions("x")?;
    insist(&cluster, 2, ErrorCode::InvalidTxnState, |client| {
        Ok(client.produce_in(12, "x", next, "t", 0, 0)?.0)
    })?;
    insist(&cluster, 0, ErrorCode::None, |client| Ok(client.end(5, "x", next, false)?.0))?;
    assert_eq!(committed(&cluster, 2)?, 0);
    // The controller might have been started on a backup.
    let topic: serde_json::Value = serde_json::from_str(&semel(&cluster, "topic describe t")?)?;
    ensure!(topic[0]["partitions"][0]["leader_epoch"].as_i64() > Some(1000), "{topic}");
    Ok(())
}

#[test]
fn an_unclean_election_that_no_coordinator_has_seen_outlasts_the_metadata() -> Result<()> {
    const STATE: &str = "__transaction_state";
    for has_backup in [true, false] {
        let (mut cluster, producer) = start()?;
        cluster.create_topic("t", 1, 1)?;
        insist(&cluster, 0, ErrorCode::None, |client| client.add_partition("x", producer, "t", 0))?;
        let backup = cluster.path("backup.log");
        fs::copy(cluster.path("c1/raft.log"), &backup)?;
        leave_to_broker_2(&mut cluster, STATE)?;
        insist(&cluster, 0, ErrorCode::None, |client| Ok(client.end(3, "x", producer, false)?.0))?;
        let coordinator = Node::Coordinator(0);
        cluster.kill_node(coordinator)?;
        cluster.stop_broker(1)?;
        cluster.start_broker(2)?;
        await_output(&cluster, "cluster health", "election_needed")?;
        cluster
            .semel(60, &["topic", "alter", STATE, "--set", "unclean.leader.election.enable=true", "--yes"])?
            .ok()?;
        await_output(&cluster, "consume __transaction_state --from beginning -e", "offset")?;
        cluster.start_broker(1)?;
        cluster.await_in_sync(STATE, 2)?;
        if has_backup {
            restore(&mut cluster, &backup)?;
            recover(&cluster, 1, &["--accept-loss"])?.ok()?;
            cluster.start_nodes(&[Node::Controller(0), coordinator])?;
        } else {
            rebuild(&mut cluster, &["b1", "b2", "b3"])?;
        }
        insist(&cluster, 0, ErrorCode::InvalidProducerIdMapping, |client| {
            Ok(client.end(3, "x", producer, true)?.0)
        })?;
    }
    Ok(())
}

#[test]
fn a_restore_of_the_metadata_keeps_what_was_written_just_after_an_unclean_election() -> Result<()> {
    for has_backup in [true, false] {
        let mut cluster = Cluster::of(1, 2, &[])?;
        semel(&cluster, "topic create t --assign 0=1,2")?;
        cluster.await_in_sync("t", 2)?;
        let backup = cluster.path("backup.log");
        fs::copy(cluster.path("c1/raft.log"), &backup)?;
        semel(&cluster, "topic alter t --yes --set unclean.leader.election.enable=true")?;
        let write = |cluster: &Cluster, broker, value: &str| {
            let batch = Batch::of(clock::unix_ms(), &[(None, Some(value.as_bytes()))]);
            insist(cluster, broker, ErrorCode::None, |client| {
                Ok(client.produce_batch(9, None, "t", 0, &batch)?.0)
            })
        };
        cluster.stop_broker(1)?;
        (0..3).try_for_each(|_| write(&cluster, 0, "given up"))?;
        cluster.stop_broker(0)?;
        cluster.start_broker(1)?;
        write(&cluster, 1, "kept")?;
        cluster.kill_node(Node::Broker(1))?;
        if has_backup {
            restore(&mut cluster, &backup)?;
            recover(&cluster, 1, &["--accept-loss"])?.ok()?;
            cluster.start_nodes(&cluster.nodes())?;
        } else {
            rebuild(&mut cluster, &["b1", "b2"])?;
        }
        cluster.await_in_sync("t", 2)?;
        await_output(&cluster, "consume t --from beginning -e", "kept")?;
    }
    Ok(())
}

#[test]
fn an_operators_abort_in_one_partition_splits_no_living_transaction() -> Result<()> {
    let (cluster, producer) = start()?;
    cluster.create_topic("t", 1, 1)?;
    insist(&cluster, 0, ErrorCode::None, |client| Ok(client.produce_in(12, "x", producer, "t", 0, 0)?.0))?;
    semel(&cluster, &format!("txn abort --yes -t t -p 0 --producer {} --offset 0", producer.id))?;
    assert_eq!(Client::open(cluster.kafka())?.end(5, "x", producer, true)?.0, ErrorCode::ProducerFenced);
    assert_eq!(committed(&cluster, 0)?, 0);
    Ok(())
}

#[test]
fn a_commit_in_a_topic_of_the_same_name_commits_nothing_in_the_restored_one() -> Result<()> {
    let (mut cluster, producer) = start()?;
    for is_first in [true, false] {
        cluster.create_topic("t", 1, 1)?;
        insist(&cluster, 0, ErrorCode::None, |client| client.add_partition("x", producer, "t", 0))?;
        insist(&cluster, 0, ErrorCode::None, |client| Ok(client.produce_in(9, "x", producer, "t", 0, 0)?.0))?;
        if is_first {
            semel(&cluster, "topic delete --yes t")?;
            insist(&cluster, 0, ErrorCode::None, |client| Ok(client.end(3, "x", producer, false)?.0))?;
            await_output(&cluster, "txn list", "Complete")?;
        }
    }
    cluster.semel(60, &["topic", "restore", "--yes", "t", "--replace"])?.ok()?;
    cluster.stop_broker(0)?;
    cluster.start_broker(0)?;
    insist(&cluster, 0, ErrorCode::None, |client| Ok(client.end(3, "x", producer, true)?.0))?;
    await_output(&cluster, "txn list", "Complete")?;
    let words = ["consume", "t", "--from", "beginning", "-e", "--isolation", "committed"];
    assert_eq!(cluster.semel(60, &words)?.ok()?, "");
    Ok(())
}
