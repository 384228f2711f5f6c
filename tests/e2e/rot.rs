//! Bytes that change on a disk while their broker runs.

use std::fs::File;
use std::net::SocketAddr;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use anyhow::{Result, ensure};
use semel_tests::batch::{Batch, batches};
use semel_tests::cluster::{Cluster, Node};
use semel_tests::node::Dev;
use semel_tests::wire::{Conn, LIMIT, code};
use semel_tests::{clock, http, wait};

const BATCHES: usize = 30;
/// In a batch: its length, and a byte of its record.
const PLACES: [u64; 2] = [9, 5000];

/// Three segments of `t-0`; gives a batch's size.
fn fill(address: SocketAddr) -> Result<u64> {
    let mut conn = Conn::open(address)?;
    conn.await_topic("t", 1)?;
    let batch = Batch::of(clock::unix_ms(), &[(None, Some(&[b'x'; 100_000]))]).encode();
    for _ in 0..BATCHES {
        ensure!(conn.produce("t", 0, &batch)?.code == code::NONE);
    }
    Ok(batch.len() as u64)
}

/// Damages a byte that readers get from memory until the broker's logs are quiet.
pub(crate) fn flip_in_tail(http: SocketAddr, log: &Path, at: u64) -> Result<()> {
    await_metric(http, "semel_log_tail_bytes 0")?;
    flip(log, at)
}

fn flip(log: &Path, at: u64) -> Result<()> {
    let file = File::options().read(true).write(true).open(log.join("00000000000000000000.log"))?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, at)?;
    Ok(file.write_all_at(&[!byte[0]], at)?)
}

fn await_metric(http: SocketAddr, line: &str) -> Result<()> {
    wait::until(line, LIMIT, || {
        Ok(http::get(http, "/metrics")?.1.lines().any(|found| found == line).then_some(()))
    })
}

fn three_replicas(settings: &[(&str, &str)]) -> Result<(Cluster, u64)> {
    let cluster = Cluster::of(1, 3, settings)?;
    let create = "topic create t --assign 0=1,2,3 --set segment.bytes=1048576 --set min.insync.replicas=2";
    cluster.semel(30, &create.split(' ').collect::<Vec<_>>())?.ok()?;
    let size = fill(cluster.kafka())?;
    Ok((cluster, size))
}

fn await_mended(cluster: &Cluster, broker: usize) -> Result<()> {
    let http = cluster.http_of(Node::Broker(broker));
    await_metric(http, "semel_damaged_replicas_given_up_total 1")?;
    await_metric(http, "semel_logs_damaged 0")?;
    cluster.await_in_sync("t", 3)?;
    cluster.await_same_bytes("t", 0)
}

#[test]
fn a_leader_whose_reader_meets_damage_hands_over_and_is_refilled() -> Result<()> {
    let (cluster, size) = three_replicas(&[("semel.log.scrub.interval.ms", "-1")])?;
    flip(&cluster.path("b1/t-0"), 3 * size + PLACES[0])?;
    let answer = Conn::open(cluster.kafka())?.fetch("t", 0, 3, 1000)?;
    ensure!(answer.code == semel_kafka_wire::ErrorCode::KafkaStorageError.code(), "{}", answer.code);
    // A client goes on by itself, and misses nothing.
    let read = cluster.semel(30, &["consume", "t", "--from", "beginning", "-e", "-f", "%o\\n"])?.ok()?;
    assert_eq!(read.lines().count(), BATCHES);
    await_mended(&cluster, 0)?;
    cluster.stop()
}

#[test]
fn a_damaged_leader_epoch_in_the_newest_batch_is_mended() -> Result<()> {
    let cluster = Cluster::of(1, 3, &[])?;
    let mut conn = Conn::open(cluster.kafka())?;
    for topic in ["t", "u"] {
        cluster.semel(30, &["topic", "create", topic, "--assign", "0=1,2,3"])?.ok()?;
        conn.await_topic(topic, 1)?;
    }
    let batch = Batch::of(clock::unix_ms(), &[(None, Some(b"x"))]).encode();
    // Two logs share the journal, so their segments are not synced.
    for topic in ["u", "t"].repeat(5) {
        ensure!(conn.produce(topic, 0, &batch)?.code == code::NONE);
    }
    flip_in_tail(cluster.http_of(Node::Broker(0)), &cluster.path("b1/t-0"), 4 * batch.len() as u64 + 14)?;
    ensure!(conn.fetch("t", 0, 4, 1000)?.code != code::NONE);
    await_mended(&cluster, 0)?;
    cluster.stop()
}

#[test]
fn damage_that_nobody_reads_is_found_and_mended() -> Result<()> {
    let (cluster, size) = three_replicas(&[("semel.log.scrub.interval.ms", "1000")])?;
    for broker in [2, 0] {
        flip(&cluster.log_dirs(broker)[0].join("t-0"), 3 * size + PLACES[1])?;
        await_mended(&cluster, broker)?;
    }
    let mut conn = Conn::open(cluster.kafka_of(cluster.leader_of("t", 0)?))?;
    assert_eq!(batches(&conn.read_all("t", 0)?).count(), BATCHES);
    cluster.stop()
}

#[test]
fn a_repair_keeps_no_foreign_batch_ahead_of_the_damage() -> Result<()> {
    let (mut cluster, size) = three_replicas(&[("semel.log.scrub.interval.ms", "1000")])?;
    cluster.stop_broker(2)?;
    let segment = File::options().write(true).open(cluster.path("b3/t-0/00000000000000000010.log"))?;
    let foreign = Batch::of(clock::unix_ms(), &[(None, Some(&[b'y'; 100_000]))]).encode();
    // The offset, the length and the leader epoch stay.
    segment.write_all_at(&foreign[16..], 2 * size + 16)?;
    segment.set_len(6 * size)?;
    cluster.start_broker(2)?;
    cluster.await_same_bytes("t", 0)?;
    cluster.await_in_sync("t", 3)?;
    cluster.stop()
}

#[test]
fn damage_that_nobody_knows_of_is_mended_before_the_other_replicas_go() -> Result<()> {
    let (cluster, size) = three_replicas(&[("semel.log.scrub.interval.ms", "-1")])?;
    flip(&cluster.path("b2/t-0"), 3 * size + PLACES[1])?;
    cluster.semel(60, &["topic", "reassign", "--yes", "t", "--partition", "0", "--replicas", "2"])?.ok()?;
    cluster.await_in_sync("t", 1)?;
    let mut conn = Conn::open(cluster.kafka_of(1))?;
    conn.await_topic("t", 1)?;
    assert_eq!(batches(&conn.read_all("t", 0)?).count(), BATCHES);
    cluster.stop()
}

#[test]
fn the_only_replica_hides_nothing_but_the_damaged_batch() -> Result<()> {
    for place in PLACES {
        let mut node = Dev::set(&["semel.log.scrub.interval.ms=1000"])?;
        let mut conn = Conn::open(node.kafka())?;
        conn.create_topic("t", 1, &[("segment.bytes", "1048576")])?;
        let size = fill(node.kafka())?;
        flip(&node.partition_dir("t", 0)?, 3 * size + place)?;
        await_metric(node.addresses().http, "semel_logs_damaged 1")?;
        let mut refused = Vec::new();
        for offset in 0..BATCHES as i64 {
            refused.extend((conn.fetch("t", 0, offset, 1)?.code != code::NONE).then_some(offset));
        }
        assert_eq!(refused, [3], "damage at byte {place}");
        node.stop()?;
    }
    Ok(())
}

#[test]
fn no_consumer_gets_a_damaged_batch_from_a_quiet_broker() -> Result<()> {
    // A record, and the base offset, which no client can check.
    for place in [PLACES[1], 7] {
        let (cluster, size) = three_replicas(&[("semel.log.scrub.interval.ms", "-1")])?;
        flip(&cluster.path("b1/t-0"), 3 * size + place)?;
        let read = cluster.semel(30, &["consume", "t", "--from", "beginning", "-e", "-f", "%o\\n"])?.ok()?;
        ensure!(read.lines().eq((0..BATCHES).map(|offset| offset.to_string())), "{read}");
        await_mended(&cluster, 0)?;
        cluster.stop()?;
    }
    Ok(())
}

#[test]
fn no_consumer_gets_a_small_damaged_batch_from_a_busy_broker() -> Result<()> {
    let mut node = Dev::start()?;
    let mut conn = Conn::open(node.kafka())?;
    conn.create_topic("t", 1, &[])?;
    fill(node.kafka())?;
    let batch = Batch::of(clock::unix_ms(), &[(None, Some(b"pay 100"))]).encode();
    for (topic, max_bytes) in [("kafka", Some(1000)), ("small-limit", Some(1)), ("grpc", None)] {
        conn.create_topic(topic, 1, &[])?;
        conn.await_topic(topic, 1)?;
        ensure!(conn.produce(topic, 0, &batch)?.code == code::NONE);
        flip_in_tail(node.addresses().http, &node.partition_dir(topic, 0)?, batch.len() as u64 - 4)?;
        let (address, mut busy) = (node.kafka(), Conn::open(node.kafka())?);
        // These use up the budget for checks of large batches.
        let mut fetch_large = || (0..50).try_for_each(|_| busy.fetch("t", 0, 0, 3 << 20).map(drop));
        fetch_large()?;
        let is_refused = std::thread::scope(|scope| {
            scope.spawn(fetch_large);
            anyhow::Ok(match max_bytes {
                Some(max_bytes) => Conn::open(address)?.fetch(topic, 0, 0, max_bytes)?.code != code::NONE,
                None => node
                    .semel(&format!("consume {topic} --from beginning -e --timeout 2s"))?
                    .ok()
                    .is_err_and(|error| format!("{error:#}").contains("CORRUPT_MESSAGE")),
            })
        })?;
        ensure!(is_refused, "{topic}");
    }
    node.stop()
}

#[test]
fn a_missing_first_segment_is_refilled_and_moves_no_log_start() -> Result<()> {
    let (mut cluster, _) = three_replicas(&[("semel.log.scrub.interval.ms", "-1")])?;
    cluster.stop_broker(0)?;
    std::fs::remove_file(cluster.path("b1/t-0/00000000000000000000.log"))?;
    cluster.start_broker(0)?;
    cluster.await_same_bytes("t", 0)?;
    cluster.await_in_sync("t", 3)?;
    let mut conn = Conn::open(cluster.kafka_of(cluster.leader_of("t", 0)?))?;
    assert_eq!(batches(&conn.read_all("t", 0)?).count(), BATCHES);
    cluster.stop()
}

#[test]
fn a_leader_learns_of_damage_from_the_follower_that_it_feeds() -> Result<()> {
    let cluster = Cluster::of(1, 4, &[("semel.log.scrub.interval.ms", "-1")])?;
    cluster.semel(30, &["topic", "create", "t", "--assign", "0=1,2,3"])?.ok()?;
    let size = fill(cluster.kafka())?;
    flip(&cluster.path("b1/t-0"), 23 * size + PLACES[1])?;
    cluster.semel(30, &["topic", "reassign", "--yes", "t", "-p", "0", "--replicas", "1,2,3,4"])?.ok()?;
    cluster.await_same_bytes("t", 0)?;
    cluster.await_in_sync("t", 4)?;
    cluster.stop()
}

#[test]
fn an_offset_that_is_flipped_into_a_gap_of_a_compacted_log_is_not_served() -> Result<()> {
    let mut cluster = Cluster::of(1, 1, &[("log.cleaner.backoff.ms", "50")])?;
    let create = "topic create t --set cleanup.policy=compact --set segment.ms=1000 --set min.cleanable.dirty.ratio=0.001";
    cluster.semel(30, &create.split(' ').collect::<Vec<_>>())?.ok()?;
    let mut conn = Conn::open(cluster.kafka())?;
    conn.await_topic("t", 1)?;
    let now = clock::unix_ms();
    // The last one closes the segment.
    for (key, age) in ["a", "x", "x", "x", "x"].map(|key| (key, 60_000)).into_iter().chain([("z", 0)]) {
        let batch = Batch::of(now - age, &[(Some(key.as_bytes()), Some(b"v"))]).encode();
        ensure!(conn.produce("t", 0, &batch)?.code == code::NONE);
    }
    wait::until("compaction", LIMIT, || Ok((batches(&conn.read_all("t", 0)?).count() == 3).then_some(())))?;
    cluster.stop_broker(0)?;
    let segment =
        File::options().write(true).open(cluster.path("b1").join("t-0/00000000000000000000.log"))?;
    segment.write_all_at(&[2], 7)?;
    cluster.start_broker(0)?;
    let mut conn = Conn::open(cluster.kafka())?;
    conn.await_topic("t", 1)?;
    ensure!(conn.read_all("t", 0).is_err(), "offset 0 was served as 2");
    Ok(())
}
