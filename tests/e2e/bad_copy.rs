//! One replica comes back with less than it had, and is the first to start.

use std::fs::{self, File};
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use semel_tests::batch::{Batch, batches};
use semel_tests::cluster::Cluster;
use semel_tests::wire::{Conn, LIMIT, code};
use semel_tests::{clock, wait};

/// A crash then leaves no high watermark to notice a loss by.
const NO_CHECKPOINTS: (&str, &str) = ("replica.high.watermark.checkpoint.interval.ms", "3600000");

fn produce(cluster: &Cluster, broker: usize, value: &str) -> Result<i64> {
    let batch = Batch::of(clock::unix_ms(), &[(None, Some(value.as_bytes()))]).encode();
    wait::until(format!("broker {} to take a record", broker + 1), LIMIT, || {
        let answer = Conn::open(cluster.kafka_of(broker))?.produce("t", 0, &batch)?;
        Ok((answer.code == code::NONE).then_some(answer.base_offset))
    })
}

fn values(cluster: &Cluster) -> Result<String> {
    let mut conn = Conn::open(cluster.kafka_of(cluster.leader_of("t", 0)?))?;
    conn.await_topic("t", 1)?;
    let read = conn.read_all("t", 0)?;
    Ok(batches(&read)
        .flat_map(|batch| batch.values())
        .map(|value| String::from_utf8_lossy(value).into_owned())
        .collect())
}

fn segment(cluster: &Cluster) -> PathBuf {
    cluster.path("b1").join("t-0/00000000000000000000.log")
}

/// With the records a to f on brokers 1 and 2, and the size of the first three in broker 1's segment.
fn written(settings: &[(&str, &str)]) -> Result<(Cluster, u64)> {
    let cluster = Cluster::of(1, 2, settings)?;
    cluster.semel(30, &["topic", "create", "t", "--assign", "0=1,2"])?.ok()?;
    cluster.await_in_sync("t", 2)?;
    ["a", "b", "c"].iter().try_for_each(|value| produce(&cluster, 0, value).map(drop))?;
    let half = fs::metadata(segment(&cluster))?.len();
    ["d", "e", "f"].iter().try_for_each(|value| produce(&cluster, 0, value).map(drop))?;
    Ok((cluster, half))
}

/// Broker 1 is the last in sync, crashes, and comes back without the last three records and without a sign of that.
fn with_silent_loss(timeout: (&str, &str)) -> Result<Cluster> {
    let (mut cluster, half) = written(&[timeout, NO_CHECKPOINTS, ("semel.journal.bytes", "0")])?;
    cluster.stop_broker(1)?;
    cluster.await_in_sync("t", 1)?;
    cluster.kill_broker(0)?;
    File::options().write(true).open(segment(&cluster))?.set_len(half)?;
    cluster.start_broker(0)?;
    Ok(cluster)
}

fn await_cause(cluster: &Cluster, kind: &str) -> Result<()> {
    wait::until(kind, LIMIT, || {
        Ok(cluster.semel(30, &["cluster", "health"])?.stdout.contains(kind).then_some(()))
    })
}

#[test]
fn the_last_broker_does_not_lead_with_a_log_that_is_gone() -> Result<()> {
    let (mut cluster, _) = written(&[])?;
    cluster.stop_broker(1)?;
    cluster.stop_broker(0)?;
    fs::remove_dir_all(cluster.path("b1").join("t-0"))?;
    cluster.start_broker(0)?;
    await_cause(&cluster, "partitions_offline")?;
    cluster.start_broker(1)?;
    cluster.await_in_sync("t", 2)?;
    cluster.await_same_bytes("t", 0)?;
    assert_eq!(values(&cluster)?, "abcdef");
    Ok(())
}

#[test]
fn a_replica_that_crashed_waits_to_be_compared() -> Result<()> {
    let mut cluster = with_silent_loss(("semel.unclean.recovery.timeout.ms", "3600000"))?;
    await_cause(&cluster, "partitions_recovering")?;
    cluster.start_broker(1)?;
    cluster.await_in_sync("t", 2)?;
    assert_eq!(values(&cluster)?, "abcdef");
    Ok(())
}

#[test]
fn after_the_timeout_it_leads_until_a_replica_with_more_returns() -> Result<()> {
    let mut cluster = with_silent_loss(("semel.unclean.recovery.timeout.ms", "0"))?;
    wait::until("broker 1 to lead", LIMIT, || Ok(cluster.leader_of("t", 0).ok()))?;
    cluster.start_broker(1)?;
    cluster.await_in_sync("t", 2)?;
    assert_eq!(values(&cluster)?, "abcdef");
    Ok(())
}

#[test]
fn a_follower_gives_up_committed_records_only_for_an_operator_and_keeps_them() -> Result<()> {
    let mut cluster = with_silent_loss(("semel.unclean.recovery.timeout.ms", "0"))?;
    assert_eq!(produce(&cluster, 0, "x")?, 3);
    cluster.start_broker(1)?;
    await_cause(&cluster, "truncation_refused")?;
    produce(&cluster, 0, "y")?;
    let kept = cluster
        .semel(30, &["log", "read", &cluster.path("b2").join("t-0").to_string_lossy(), "--json"])?
        .ok()?;
    ensure!(kept.lines().count() == 6, "{kept}");

    cluster.semel(30, &["topic", "elect-leaders", "t", "--unclean"])?.ok()?;
    cluster.await_in_sync("t", 2)?;
    cluster.await_same_bytes("t", 0)?;
    assert_eq!(values(&cluster)?, "abcxy");
    let mut entries =
        fs::read_dir(cluster.path("b2"))?.flatten().map(|entry| entry.path().to_string_lossy().into_owned());
    let aside = entries.find(|path| path.ends_with("-truncated")).context("nothing was set aside")?;
    let read = cluster.semel(30, &["log", "read", &aside, "--json"])?.ok()?;
    let value = |line| {
        Ok(serde_json::from_str::<serde_json::Value>(line)?["value"].as_str().context("a value")?.to_owned())
    };
    assert_eq!(read.lines().map(value).collect::<Result<String>>()?, "def");
    Ok(())
}

#[test]
fn the_only_replica_waits_for_its_disk_or_for_an_operator() -> Result<()> {
    let mut cluster = Cluster::of(1, 1, &[])?;
    cluster.create_topic("t", 1, 1)?;
    produce(&cluster, 0, "a")?;
    let (disk, unmounted) = (cluster.path("b1"), cluster.path("unmounted"));
    cluster.stop_broker(0)?;
    fs::rename(&disk, &unmounted)?;
    // The second start has only its own files to go by.
    for _ in 0..2 {
        cluster.start_broker(0)?;
        await_cause(&cluster, "election_needed")?;
        cluster.stop_broker(0)?;
    }
    fs::remove_dir_all(&disk)?;
    fs::rename(&unmounted, &disk)?;
    cluster.start_broker(0)?;
    assert_eq!(produce(&cluster, 0, "b")?, 1);

    cluster.kill_broker(0)?;
    fs::remove_dir_all(disk.join("t-0"))?;
    cluster.start_broker(0)?;
    await_cause(&cluster, "election_needed")?;
    wait::until("the election", LIMIT, || {
        Ok(cluster.semel(30, &["topic", "elect-leaders", "t", "--unclean"])?.ok().ok())
    })?;
    assert_eq!(produce(&cluster, 0, "c")?, 0);
    Ok(())
}
