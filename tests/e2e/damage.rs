//! Files that are cut, logs that part, and disks without room, under real processes: each a fault that somebody met elsewhere.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;

use anyhow::{Context as _, Result, ensure};
use semel_tests::batch::{Batch, batches};
use semel_tests::cluster::Cluster;
use semel_tests::disk::SmallDisk;
use semel_tests::wire::{Conn, LIMIT, Produced, code};
use semel_tests::{clock, wait};

fn record(value: &str) -> Batch {
    Batch::of(clock::unix_ms(), &[(None, Some(value.as_bytes()))])
}

/// To `t-0` at a broker, as soon as that leads it.
fn produce(cluster: &Cluster, broker: usize, batch: &Batch) -> Result<Produced> {
    wait::until(format!("broker {} to lead", broker + 1), LIMIT, || {
        let answer = Conn::open(cluster.kafka_of(broker))?.produce("t", 0, &batch.encode())?;
        Ok((![code::NOT_LEADER_OR_FOLLOWER, code::UNKNOWN_TOPIC_OR_PARTITION].contains(&answer.code))
            .then_some(answer))
    })
}

fn values(cluster: &Cluster, broker: usize) -> Result<Vec<String>> {
    let mut conn = Conn::open(cluster.kafka_of(broker))?;
    conn.await_topic("t", 1)?;
    let read = conn.read_all("t", 0)?;
    Ok(batches(&read)
        .flat_map(|batch| batch.values())
        .map(|value| String::from_utf8_lossy(value).into())
        .collect())
}

fn three_replicas(more: &[&str]) -> Result<Cluster> {
    let cluster = Cluster::of(1, 3, &[])?;
    cluster.semel(30, &[&["topic", "create", "t", "--assign", "0=1,2,3"], more].concat())?.ok()?;
    cluster.await_in_sync("t", 3)?;
    Ok(cluster)
}

/// The answer was lost with its leader. The next one called the retry out of order, and the client wrote it anew.
#[test]
fn the_next_leader_knows_a_retry() -> Result<()> {
    let mut cluster = three_replicas(&[])?;
    let producer = Conn::open(cluster.kafka())?.init_producer_id()?;
    let batch = |sequence| record("x").by(producer, sequence);
    for sequence in 0..7 {
        ensure!(produce(&cluster, 0, &batch(sequence))?.code == code::NONE);
    }
    cluster.kill_broker(0)?;
    for sequence in (2..7).rev() {
        assert_eq!(
            produce(&cluster, 1, &batch(sequence))?,
            Produced { code: code::NONE, base_offset: sequence.into() }
        );
    }
    for sequence in [1, 0, 8] {
        assert_eq!(produce(&cluster, 1, &batch(sequence))?.code, code::OUT_OF_ORDER_SEQUENCE_NUMBER);
    }
    assert_eq!(values(&cluster, 1)?.len(), 7);
    Ok(())
}

/// A replica lost the end of what it had promised. The others have it, and it must get it again before it may lead.
#[test]
fn a_torn_replica_is_filled_again() -> Result<()> {
    let mut cluster = three_replicas(&[])?;
    let written: Vec<_> = (0..100).map(|number| number.to_string()).collect();
    for value in &written {
        ensure!(produce(&cluster, 0, &record(value))?.code == code::NONE);
    }
    for cut in [1, 40, 500] {
        cluster.stop_broker(2)?;
        let log =
            File::options().write(true).open(cluster.path("b3").join("t-0/00000000000000000000.log"))?;
        log.set_len(log.metadata()?.len() - cut)?;
        cluster.start_broker(2)?;
        cluster.await_in_sync("t", 3)?;
        cluster.await_same_bytes("t", 0).with_context(|| format!("{cut} bytes cut"))?;
    }
    cluster.stop_broker(0)?;
    cluster.stop_broker(1)?;
    assert_eq!(values(&cluster, 2)?, written);
    Ok(())
}

/// Each broker in turn leads alone and writes what no other has, twice over. Replicas that cut by their high watermark, or by one
/// epoch only, kept different bytes at one offset.
#[test]
fn logs_that_parted_again_and_again_agree_in_the_end() -> Result<()> {
    let mut cluster =
        three_replicas(&["--set", "unclean.leader.election.enable=true", "--set", "min.insync.replicas=1"])?;
    ensure!(produce(&cluster, 0, &record("all"))?.code == code::NONE);
    cluster.kill_broker(1)?;
    cluster.kill_broker(2)?;
    for (turn, broker) in (0..6).zip((0..3).cycle()) {
        for _ in 0..=broker {
            ensure!(produce(&cluster, broker, &record(&turn.to_string()))?.code == code::NONE);
        }
        cluster.kill_broker(broker)?;
        cluster.start_broker((broker + 1) % 3)?;
    }
    ensure!(produce(&cluster, 0, &record("last"))?.code == code::NONE);
    cluster.start_broker(1)?;
    cluster.start_broker(2)?;
    cluster.await_in_sync("t", 3)?;
    cluster.await_same_bytes("t", 0)?;
    assert_eq!(values(&cluster, 0)?, ["all", "0", "3", "last"]);
    Ok(())
}

/// Brokers died of a full disk and could not start again, as starting writes too.
#[test]
fn a_broker_starts_on_a_full_disk() -> Result<()> {
    let mut cluster = Cluster::of(1, 1, &[])?;
    let Some(disk) = SmallDisk::mount(&cluster.path("b2"), 48)? else { return Ok(()) };
    cluster.add_broker()?;
    cluster.semel(30, &["topic", "create", "t", "--assign", "0=2"])?.ok()?;
    let large = record(&"x".repeat(100_000));
    ensure!(produce(&cluster, 1, &large)?.code == code::NONE);
    disk.fill()?;
    let mut acknowledged = 1;
    let refusal = wait::until("a refusal", LIMIT, || {
        let code = produce(&cluster, 1, &large)?.code;
        acknowledged += usize::from(code == code::NONE);
        Ok((code != code::NONE).then_some(code))
    })?;
    assert_eq!(refusal, semel_kafka_wire::ErrorCode::KafkaStorageError.code());
    cluster.kill_broker(1)?;
    disk.fill()?;
    cluster.start_broker(1)?;
    assert_eq!(values(&cluster, 1)?.len(), acknowledged);
    disk.relieve()?;
    wait::until("room", LIMIT, || Ok((produce(&cluster, 1, &large)?.code == code::NONE).then_some(())))?;
    assert_eq!(values(&cluster, 1)?.len(), acknowledged + 1);
    cluster.halt()
}

/// An embedded store would not open again after the end of its file was lost.
#[test]
fn a_controller_whose_store_lost_its_end_is_filled_again() -> Result<()> {
    let mut cluster = Cluster::start(3)?;
    for (round, is_cut) in [true, false].into_iter().enumerate() {
        for number in 0..10 {
            cluster.create_topic(&format!("t-{round}-{number}"), 1, 1)?;
        }
        let leader = cluster.leader()?;
        let (hurt, other) = ((leader + 1) % 3, (leader + 2) % 3);
        cluster.kill_controller(hurt)?;
        let path = cluster.path(&format!("c{}", hurt + 1)).join("raft.log");
        let end = fs::read(&path)?.iter().rposition(|byte| *byte != 0).context("an empty store")? as u64;
        let file = File::options().write(true).open(&path)?;
        if is_cut { file.set_len(end - 1000) } else { file.write_all_at(&[0; 1001], end - 1000) }?;
        cluster.start_controller(hurt)?;
        cluster.await_controller(hurt)?;
        // Now nothing is decided without it.
        cluster.kill_controller(other)?;
        cluster.create_topic(&format!("after-{round}"), 1, 1)?;
        cluster.start_controller(other)?;
        cluster.await_controller(other)?;
    }
    assert_eq!(cluster.json(&["topic", "list"])?.as_array().map(Vec::len), Some(22));
    Ok(())
}
