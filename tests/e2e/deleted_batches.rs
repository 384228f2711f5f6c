//! A retry is recognised also by a replica that has never had the batch, or has lost what it knew of it.

use std::fs;

use anyhow::{Result, ensure};
use semel_tests::batch::Batch;
use semel_tests::cluster::Cluster;
use semel_tests::wire::{Conn, LIMIT, code};
use semel_tests::{clock, wait};

fn semel(cluster: &Cluster, words: &str) -> Result<String> {
    cluster.semel(60, &words.split(' ').collect::<Vec<_>>())?.ok()
}

/// A producer's three batches, whose segment is deleted on brokers 1 and 2.
fn deleted_batches() -> Result<(Cluster, Vec<Vec<u8>>)> {
    let cluster = Cluster::of(1, 3, &[("log.retention.check.interval.ms", "100")])?;
    semel(&cluster, "topic create t --assign 0=1,2 --set min.insync.replicas=2 --set segment.ms=60000")?;
    let mut conn = Conn::open(cluster.kafka())?;
    conn.await_topic("t", 1)?;
    let producer = conn.init_producer_id()?;
    let batch = |sequence| {
        Batch::of(clock::unix_ms() - 120_000, &[(None, Some(b"once"))]).by(producer, sequence).encode()
    };
    let batches: Vec<_> = (0..3).map(batch).collect();
    for batch in &batches {
        ensure!(conn.produce("t", 0, batch)?.code == code::NONE);
    }
    let in_next_segment = Batch::of(clock::unix_ms(), &[(None, Some(b"later"))]).encode();
    ensure!(conn.produce("t", 0, &in_next_segment)?.code == code::NONE);
    // The deletion must not rely on it.
    fs::write(cluster.path("b1/t-0/00000000000000000003.snapshot"), "damaged")?;
    semel(&cluster, "topic delete-records --yes t -p 0 --before 3")?;
    wait::until("the segment is deleted", LIMIT, || {
        let is_gone = |broker| !cluster.path(broker).join("t-0/00000000000000000000.log").exists();
        Ok((is_gone("b1") && is_gone("b2")).then_some(()))
    })?;
    Ok((cluster, batches))
}

fn offset_of_retry(cluster: &Cluster, batch: &[u8]) -> Result<i64> {
    wait::until("an acknowledgement", LIMIT, || {
        let Ok(leader) = cluster.leader_of("t", 0) else { return Ok(None) };
        let answer = Conn::open(cluster.kafka_of(leader))?.produce("t", 0, batch)?;
        Ok((answer.code == code::NONE).then_some(answer.base_offset))
    })
}

fn leave_alone(cluster: &Cluster, broker: u32) -> Result<()> {
    semel(cluster, "topic alter t --set min.insync.replicas=1")?;
    semel(cluster, &format!("topic reassign --yes t -p 0 --replicas {broker}"))?;
    wait::until("the move", LIMIT, || {
        Ok((cluster.partitions("t")?[0]["replicas"] == serde_json::json!([broker])).then_some(()))
    })
}

#[test]
fn a_new_replica_recognises_their_retries() -> Result<()> {
    let (mut cluster, batches) = deleted_batches()?;
    leave_alone(&cluster, 3)?;
    for (offset, batch) in (0..).zip(&batches) {
        assert_eq!(offset_of_retry(&cluster, batch)?, offset);
    }
    cluster.kill_broker(2)?;
    cluster.start_broker(2)?;
    for (offset, batch) in (0..).zip(&batches) {
        assert_eq!(offset_of_retry(&cluster, batch)?, offset);
    }
    cluster.stop()
}

#[test]
fn a_replica_that_stopped_last_and_lost_its_snapshots_learns_of_them_again() -> Result<()> {
    let (mut cluster, batches) = deleted_batches()?;
    cluster.stop_broker(1)?;
    cluster.stop_broker(0)?;
    for offset in [3, 4] {
        fs::remove_file(cluster.path(&format!("b1/t-0/{offset:020}.snapshot")))?;
        fs::remove_file(cluster.path(&format!("b1/t-0/semel-producers-{offset}")))?;
    }
    cluster.start_broker(0)?;
    cluster.start_broker(1)?;
    cluster.await_in_sync("t", 2)?;
    leave_alone(&cluster, 1)?;
    assert_eq!(offset_of_retry(&cluster, &batches[2])?, 2);
    cluster.stop()
}

#[test]
fn the_only_replica_has_a_copy_of_its_only_snapshot() -> Result<()> {
    let (mut cluster, batches) = deleted_batches()?;
    leave_alone(&cluster, 1)?;
    let snapshot = cluster.path("b1/t-0/00000000000000000003.snapshot");
    for is_deleted in [false, true] {
        cluster.kill_broker(0)?;
        if is_deleted { fs::remove_file(&snapshot) } else { fs::write(&snapshot, "damaged") }?;
        cluster.start_broker(0)?;
        assert_eq!(offset_of_retry(&cluster, &batches[2])?, 2);
    }
    cluster.stop()
}

#[test]
fn a_snapshot_without_a_seal_gets_one_and_a_copy() -> Result<()> {
    let (mut cluster, batches) = deleted_batches()?;
    leave_alone(&cluster, 1)?;
    for lost in [&["semel-seal-snapshot-", "semel-producers-"][..], &[".snapshot"]] {
        cluster.kill_broker(0)?;
        for file in fs::read_dir(cluster.path("b1/t-0"))? {
            let file = file?;
            if lost.iter().any(|kind| file.file_name().to_string_lossy().contains(kind)) {
                fs::remove_file(file.path())?;
            }
        }
        cluster.start_broker(0)?;
        assert_eq!(offset_of_retry(&cluster, &batches[2])?, 2);
    }
    cluster.stop()
}

/// A producer's only batch, at offset 0 on these brokers.
fn one_batch(replicas: &str, settings: &[(&str, &str)]) -> Result<(Cluster, Vec<u8>)> {
    let cluster = Cluster::of(1, 2, settings)?;
    semel(&cluster, &format!("topic create t --assign 0={replicas} --set min.insync.replicas=1"))?;
    let mut conn = Conn::open(cluster.kafka())?;
    conn.await_topic("t", 1)?;
    let batch =
        Batch::of(clock::unix_ms(), &[(None, Some(b"once"))]).by(conn.init_producer_id()?, 0).encode();
    ensure!(offset_of_retry(&cluster, &batch)? == 0);
    Ok((cluster, batch))
}

const FIRST_SEGMENT: &str = "b1/t-0/00000000000000000000.log";

#[test]
fn the_only_replica_reports_once_that_it_has_lost_them_with_its_only_segment() -> Result<()> {
    let (mut cluster, batch) = one_batch("1", &[("semel.journal.bytes", "0")])?;
    semel(&cluster, "topic delete-records --yes t -p 0 --before 1")?;
    cluster.kill_broker(0)?;
    fs::remove_file(cluster.path(FIRST_SEGMENT))?;
    cluster.start_broker(0)?;
    wait::for_text("election_needed", LIMIT, || Ok(cluster.semel(60, &["cluster", "health"])?.stdout))?;
    semel(&cluster, "topic elect-leaders t --unclean --yes")?;
    assert_eq!(offset_of_retry(&cluster, &batch)?, 1);
    cluster.stop_broker(0)?;
    cluster.start_broker(0)?;
    assert_eq!(offset_of_retry(&cluster, &batch)?, 1);
    cluster.stop()
}

#[test]
fn the_journal_brings_them_back_with_their_only_segment() -> Result<()> {
    let (mut cluster, batch) = one_batch("1", &[])?;
    semel(&cluster, "topic delete-records --yes t -p 0 --before 1")?;
    cluster.kill_broker(0)?;
    fs::remove_file(cluster.path(FIRST_SEGMENT))?;
    cluster.start_broker(0)?;
    assert_eq!(offset_of_retry(&cluster, &batch)?, 0);
    cluster.stop()
}

#[test]
fn a_replica_that_keeps_a_damaged_batch_recognises_its_retry() -> Result<()> {
    let (mut cluster, batch) = one_batch("1,2", &[])?;
    offset_of_retry(&cluster, &Batch::of(clock::unix_ms(), &[(None, Some(b"later"))]).encode())?;
    // Its checkpoint leaves the journal nothing to repair the batch with.
    cluster.stop_broker(0)?;
    fs::remove_file(cluster.path("b1/t-0/00000000000000000002.snapshot"))?;
    let mut segment = fs::read(cluster.path(FIRST_SEGMENT))?;
    segment[batch.len() - 2] ^= 1;
    fs::write(cluster.path(FIRST_SEGMENT), segment)?;
    cluster.start_broker(0)?;
    cluster.await_in_sync("t", 2)?;
    cluster.stop_broker(1)?;
    assert_eq!(offset_of_retry(&cluster, &batch)?, 0);
    cluster.stop()
}
