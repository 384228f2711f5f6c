//! Partitions with three replicas: brokers die, stop and come back, and nothing that was acknowledged is lost.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use semel_kafka_wire::ErrorCode as E;
use semel_tests::batch::{Batch, batches};
use semel_tests::cluster::Cluster;
use semel_tests::typed::Client;
use semel_tests::wire::{Conn, code};
use semel_tests::{clock, wait};

const LIMIT: Duration = Duration::from_secs(60);

/// Two of three die, one after the other, while every write waits for all that are in sync; the last one has everything,
/// and so have the others when they are back.
#[test]
fn the_last_replica_has_all_that_was_acknowledged() -> Result<()> {
    let mut cluster = Cluster::of(1, 3, &[])?;
    cluster
        .semel(
            30,
            &[
                "topic",
                "create",
                "t",
                "--partitions",
                "1",
                "--replication-factor",
                "3",
                "--set",
                "min.insync.replicas=1",
            ],
        )?
        .ok()?;
    let (mut written, producer) = (0_i64, Conn::open(cluster.kafka())?.init_producer_id()?);
    let mut write = |cluster: &Cluster, count: i64| -> Result<()> {
        for _ in 0..count {
            let value = written.to_string();
            let batch = Batch::of(1_750_000_000_000, &[(None, Some(value.as_bytes()))]);
            // Idempotent, as a leader may be deposed after it has stored the batch.
            let batch = batch.by(producer, written.try_into()?).encode();
            wait::until("a leader", LIMIT, || {
                let leader = cluster.leader_of("t", 0)?;
                let Ok(mut conn) = Conn::open(cluster.kafka_of(leader)) else { return Ok(None) };
                let answer = conn.produce("t", 0, &batch)?;
                ensure!(
                    [code::NONE, code::NOT_LEADER_OR_FOLLOWER].contains(&answer.code),
                    "produce: {}",
                    answer.code
                );
                Ok((answer.code == code::NONE).then_some(()))
            })?;
            written += 1;
        }
        Ok(())
    };
    write(&cluster, 50)?;
    for round in 0..2 {
        cluster.kill_broker(cluster.leader_of("t", 0)?)?;
        cluster.await_in_sync("t", 2 - round)?;
        write(&cluster, 50)?;
    }
    for index in 0..3 {
        if cluster.broker(index).is_err() {
            cluster.start_broker(index)?;
        }
    }
    cluster.await_in_sync("t", 3)?;
    write(&cluster, 50)?;
    let read = Conn::open(cluster.kafka_of(cluster.leader_of("t", 0)?))?.read_all("t", 0)?;
    let values: Vec<_> =
        batches(&read).flat_map(|b| b.values().map(<[u8]>::to_vec).collect::<Vec<_>>()).collect();
    let expected: Vec<_> = (0..200).map(|n: i32| n.to_string().into_bytes()).collect();
    ensure!(values == expected, "{} records", values.len());
    // Replicas in sync that nobody writes to hold the same bytes.
    for index in 0..3 {
        let log = cluster.path(&format!("b{}", index + 1)).join("t-0/00000000000000000000.log");
        let stored = std::fs::read(&log).with_context(|| log.display().to_string())?;
        ensure!(stored[..read.len()] == read, "broker {} has other bytes", index + 1);
    }
    cluster.stop()
}

/// Nobody writes, so a follower that is back has nothing new to say once it may be in sync again. Until it is, the next broker
/// of a rolling restart would leave too few.
#[test]
fn followers_of_idle_partitions_are_in_sync_as_soon_as_they_are_back() -> Result<()> {
    let mut cluster = Cluster::of(1, 3, &[])?;
    cluster.semel(30, &["topic", "create", "t", "--partitions", "6", "--replication-factor", "3"])?.ok()?;
    let batch = Batch::of(1_750_000_000_000, &[(None, Some(b"once"))]).encode();
    for partition in 0..6 {
        let leader = cluster.leader_of("t", partition)?;
        let answer = Conn::open(cluster.kafka_of(leader))?.produce("t", i32::try_from(partition)?, &batch)?;
        ensure!(answer.code == code::NONE, "produce: {}", answer.code);
    }
    for index in 0..3 {
        cluster.kill_broker(index)?;
        cluster.await_in_sync("t", 2)?;
        cluster.start_broker(index)?;
        let back = clock::now();
        cluster.await_in_sync("t", 3)?;
        // Half of replica.lag.time.max.ms is 15 s: by then it would be noticed anyway.
        ensure!(back.elapsed() < Duration::from_secs(5), "broker {} after {:?}", index + 1, back.elapsed());
    }
    cluster.stop()
}

/// With too few replicas in sync, writes were acknowledged elsewhere, or hung without a word. What was refused is not there.
#[test]
fn too_few_replicas_refuse_by_name() -> Result<()> {
    let mut cluster = Cluster::of(1, 3, &[])?;
    let create = ["topic", "create", "t", "--assign", "0=1,2,3", "--set", "min.insync.replicas=2"];
    cluster.semel(30, &create)?.ok()?;
    cluster.await_in_sync("t", 3)?;
    let mut client = Client::open(cluster.kafka_of(0))?;
    let record = |value: &[u8]| Batch::of(clock::unix_ms(), &[(None, Some(value))]);
    ensure!(client.produce_acked(9, -1, None, "t", 0, &record(b"0"))? == (E::None, 0));
    cluster.kill_broker(1)?;
    cluster.kill_broker(2)?;
    cluster.await_in_sync("t", 1)?;
    let refused = client.produce_acked(9, -1, None, "t", 0, &record(b"refused"))?;
    ensure!(refused == (E::NotEnoughReplicas, -1), "{refused:?}");
    let alone = client.produce_acked(9, 1, None, "t", 0, &record(b"1"))?;
    ensure!(alone == (E::None, 1), "acks=1: {alone:?}");
    cluster.start_broker(1)?;
    cluster.await_in_sync("t", 2)?;
    ensure!(client.produce_acked(9, -1, None, "t", 0, &record(b"2"))? == (E::None, 2));
    let read = Conn::open(cluster.kafka_of(0))?.read_all("t", 0)?;
    let values: Vec<_> =
        batches(&read).flat_map(|b| b.values().map(<[u8]>::to_vec).collect::<Vec<_>>()).collect();
    ensure!(values == [b"0", b"1", b"2"], "{values:?}");
    cluster.start_broker(2)?;
    cluster.stop()
}

/// A reader that is told `OFFSET_OUT_OF_RANGE` jumps. A leader that may have been deposed can't know where the log ends.
#[test]
fn only_a_proven_leader_says_that_an_offset_is_beyond_the_end() -> Result<()> {
    let mut cluster = Cluster::of(1, 2, &[])?;
    cluster.semel(30, &["topic", "create", "t", "--assign", "0=1,2"])?.ok()?;
    cluster.await_in_sync("t", 2)?;
    let mut conn = Conn::open(cluster.kafka_of(0))?;
    conn.await_topic("t", 1)?;
    ensure!(conn.fetch("t", 0, 7, 1024)?.code == E::OffsetOutOfRange.code());
    cluster.kill_controller(0)?;
    ensure!(conn.fetch("t", 0, 7, 1024)?.code == E::OffsetNotAvailable.code());
    cluster.start_controller(0)?;
    cluster.await_controller(0)?;
    cluster.stop()
}
