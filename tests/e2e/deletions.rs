//! What was deleted, by DeleteRecords or by a tombstone, stays deleted on every replica.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use semel_kafka_wire::ErrorCode as E;
use semel_tests::batch::{Batch, KeyValue};
use semel_tests::cluster::{Cluster, Kind};
use semel_tests::typed::Client;
use semel_tests::wire::Conn;
use semel_tests::{clock, wait};

const LIMIT: Duration = Duration::from_secs(90);

fn write(cluster: &Cluster, records: &[KeyValue<'_>]) -> Result<()> {
    let mut client = Client::open(cluster.kafka_of(cluster.leader_of("t", 0)?))?;
    ensure!(client.produce_batch(9, None, "t", 0, &Batch::of(clock::unix_ms(), records))?.0 == E::None);
    Ok(())
}

fn semel(cluster: &Cluster, words: &str) -> Result<String> {
    cluster.semel(30, &words.split(' ').collect::<Vec<_>>())?.ok()
}

fn log_start(cluster: &Cluster, broker: usize) -> Result<i64> {
    let mut conn = Conn::open(cluster.kafka_of(broker))?;
    conn.await_topic("t", 1)?;
    wait::until("a leader", LIMIT, || {
        Ok(Some(conn.list_offset("t", 0, -2)?).filter(|found| found.0 == 0).map(|found| found.2))
    })
}

#[test]
fn deleted_records_stay_deleted_when_every_replica_is_killed_at_once() -> Result<()> {
    let mut cluster = Cluster::of(1, 2, &[])?;
    semel(&cluster, "topic create t --assign 0=1,2")?;
    write(&cluster, &[(None, Some(&b"x"[..])); 9])?;
    for before in 1..4 {
        cluster.await_in_sync("t", 2)?;
        let leader = cluster.leader_of("t", 0)?;
        semel(&cluster, &format!("topic delete-records --yes t -p 0 --before {before}"))?;
        (0..2).try_for_each(|broker| cluster.kill_broker(broker))?;
        for dir in ["b1", "b2"] {
            let starts = fs::read_to_string(cluster.path(dir).join("log-start-offset-checkpoint"))?;
            ensure!(starts.contains(&format!("t 0 {before}\n")), "{dir}: {starts}");
        }
        cluster.start_broker(1 - leader)?;
        cluster.start_broker(leader)?;
        ensure!(log_start(&cluster, cluster.leader_of("t", 0)?)? == before);
    }
    cluster.stop()
}

#[test]
fn a_log_that_starts_inside_a_batch_is_copied() -> Result<()> {
    let mut cluster = Cluster::of(1, 3, &[])?;
    semel(&cluster, "topic create t --assign 0=1,2")?;
    write(&cluster, &[(None, Some(b"early"))])?;
    cluster.stop_broker(1)?;
    for count in [2, 5, 1] {
        write(&cluster, &vec![(None, Some(&b"x"[..])); count])?;
    }
    semel(&cluster, "topic delete-records --yes t -p 0 --before 6")?;
    // A follower that returns, and then a new one.
    cluster.start_broker(1)?;
    cluster.await_in_sync("t", 2)?;
    semel(&cluster, "topic reassign --yes t -p 0 --replicas 3")?;
    wait::until("the move", LIMIT, || Ok((cluster.leader_of("t", 0)? == 2).then_some(())))?;
    ensure!(log_start(&cluster, 2)? == 6);
    ensure!(semel(&cluster, "consume t --from beginning -e")?.lines().count() == 3);
    cluster.stop()
}

/// Broker 3 has a value and an undecided record, and misses the tombstone and the abort marker.
#[test]
fn compaction_keeps_what_an_absent_replica_has_not_seen() -> Result<()> {
    let mut cluster = Cluster::of(1, 3, &[])?;
    cluster.add(Kind::Transaction)?;
    let compacted = "--set cleanup.policy=compact --set delete.retention.ms=0 --set min.cleanable.dirty.ratio=0 --set segment.ms=1";
    semel(&cluster, &format!("topic create t --assign 0=1,2,3 {compacted}"))?;
    cluster.await_in_sync("t", 3)?;
    let mut client = Client::open(cluster.kafka())?;
    let mut producer = client.init_transactions("id")?;
    let transact = |client: &mut Client, producer, value: &[u8]| {
        let mut batch = Batch::of(clock::unix_ms(), &[(Some(value), Some(value))]).by(producer, 0);
        batch.attributes |= semel_tests::typed::TRANSACTIONAL;
        ensure!(client.produce_batch(12, Some("id"), "t", 0, &batch)?.0 == E::None);
        Ok(())
    };
    write(&cluster, &[(Some(b"deleted"), Some(b"deleted"))])?;
    transact(&mut client, producer, b"aborted")?;
    cluster.stop_broker(2)?;
    write(&cluster, &[(Some(b"deleted"), None)])?;
    for commits in [false, true] {
        producer = wait::until("the end", LIMIT, || {
            Ok(Some(client.end(5, "id", producer, commits)?).filter(|end| end.0 == E::None))
        })?
        .1;
        client.await_stable("t", 0)?;
        if !commits {
            transact(&mut client, producer, b"committed")?;
        }
    }
    // The first run removes records and sets horizons; the second would remove what has expired by them.
    let runs = |cluster: &Cluster| {
        Ok::<_, anyhow::Error>(fs::read_to_string(cluster.path("b1.log"))?.matches(" compacted ").count())
    };
    let compact = |cluster: &Cluster| {
        let before = runs(cluster)?;
        wait::until("compaction", LIMIT, || {
            write(cluster, &[(Some(b"filler"), Some(b"filler"))])?;
            Ok((runs(cluster)? >= before + 2).then_some(()))
        })
    };
    compact(&cluster)?;
    cluster.start_broker(2)?;
    cluster.await_in_sync("t", 3)?;
    // Now that all have it, it goes.
    let has_tombstone = |cluster: &Cluster| {
        Ok::<_, anyhow::Error>(semel(cluster, "consume t --from beginning -e")?.contains("\"value\":null"))
    };
    ensure!(has_tombstone(&cluster)?);
    compact(&cluster)?;
    ensure!(!has_tombstone(&cluster)?);

    semel(&cluster, "topic reassign --yes t -p 0 --replicas 3")?;
    wait::until("the move", LIMIT, || Ok((cluster.leader_of("t", 0)? == 2).then_some(())))?;
    let read = semel(&cluster, "consume t --from beginning -e --isolation committed")?;
    ensure!(read.contains("committed") && !read.contains("aborted"), "{read}");
    ensure!(
        read.lines()
            .rfind(|line| line.contains("deleted"))
            .is_none_or(|last| last.contains("\"value\":null")),
        "{read}"
    );
    cluster.stop()
}
