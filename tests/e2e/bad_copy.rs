//! One replica comes back with less than it had, and is the first to start.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use semel_tests::batch::{Batch, batches};
use semel_tests::cluster::Cluster;
use semel_tests::programs::Programs;
use semel_tests::typed::Client;
use semel_tests::wire::{Conn, LIMIT, append_once, code};
use semel_tests::{clock, wait};
use serde_json::Value;

use crate::health::remedies::{produce_again, reads, rehearse, run_printed};

/// A crash then leaves no high watermark to notice a loss by.
const NO_CHECKPOINTS: (&str, &str) = ("replica.high.watermark.checkpoint.interval.ms", "3600000");

fn produce(cluster: &Cluster, broker: usize, value: &str) -> Result<i64> {
    append_once(|| Ok(cluster.kafka_of(broker)), "t", 0, value)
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
    lose_silently(&mut cluster, half)?;
    Ok(cluster)
}

/// As if a power cut had taken the notes of the last syncs, and the disk had damaged just those writes.
fn lose_silently(cluster: &mut Cluster, size: u64) -> Result<()> {
    File::options().write(true).open(segment(cluster))?.set_len(size)?;
    fs::remove_file(cluster.path("b1").join("semel-synced"))?;
    cluster.start_broker(0).map(drop)
}

fn only_replica(settings: &[(&str, &str)]) -> Result<(Cluster, u64)> {
    let cluster = Cluster::of(1, 1, settings)?;
    cluster.create_topic("t", 1, 1)?;
    produce(&cluster, 0, "a")?;
    let first = fs::metadata(segment(&cluster))?.len();
    Ok((cluster, first))
}

/// The values that an election has cut off the log in this directory.
fn set_aside(cluster: &Cluster, directory: &str) -> Result<String> {
    let mut entries = fs::read_dir(cluster.path(directory))?
        .flatten()
        .map(|entry| entry.path().to_string_lossy().into_owned());
    let aside = entries.find(|path| path.ends_with("-truncated")).context("nothing was set aside")?;
    let value =
        |line| Ok(serde_json::from_str::<Value>(line)?["value"].as_str().context("a value")?.to_owned());
    cluster.semel(30, &["log", "read", &aside, "--json"])?.ok()?.lines().map(value).collect()
}

fn await_cause(cluster: &Cluster, kind: &str) -> Result<()> {
    wait::for_text(kind, LIMIT, || Ok(cluster.semel(30, &["cluster", "health"])?.stdout))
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
    let server = cluster.grpc_of(0);
    let client = || reads(server, "t --format %s", "abcdef");
    rehearse("partitions_recovering", &server, "start the brokers", client, |_| cluster.start_broker(1))?;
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
    let lowered =
        cluster.semel(30, &["topic", "reassign", "--yes", "t", "--partition", "0", "--replicas", "1"])?;
    ensure!(lowered.stderr.contains("has some committed records"), "{}{}", lowered.stdout, lowered.stderr);

    let server = cluster.grpc_of(0);
    let remedy = |cause: &Value| {
        run_printed(server, cause)?;
        cluster.await_in_sync("t", 2)?;
        produce_again(server, &cluster.path("b2"), "-truncated", "t").map(drop)
    };
    let client = || reads(server, "t --format %s", "abcxydef");
    rehearse("truncation_refused", &server, "let the followers set those records aside", client, remedy)?;
    cluster.await_same_bytes("t", 0)
}

#[test]
fn a_replica_that_is_removed_while_it_is_down_keeps_what_an_election_gave_up() -> Result<()> {
    let mut cluster = with_silent_loss(("semel.unclean.recovery.timeout.ms", "0"))?;
    produce(&cluster, 0, "x")?;
    cluster.semel(30, &["topic", "reassign", "--yes", "t", "--partition", "0", "--replicas", "1"])?.ok()?;
    wait::until("the move", LIMIT, || {
        Ok((cluster.partitions("t")?[0]["replicas"][1].is_null()).then_some(()))
    })?;
    cluster.start_broker(1)?;
    assert_eq!(wait::until("the log", LIMIT, || Ok(set_aside(&cluster, "b2").ok()))?, "abcdef");

    cluster.stop_broker(1)?;
    for verb in ["delete", "purge"] {
        cluster.semel(30, &["topic", verb, "t", "--yes"])?.ok()?;
    }
    cluster.start_broker(1)?;
    wait::until("its removal", LIMIT * 3, || Ok(set_aside(&cluster, "b2").err().map(drop)))
}

#[test]
fn a_replica_that_was_removed_keeps_its_log_while_the_partition_has_no_leader() -> Result<()> {
    let (mut cluster, _) = written(&[])?;
    cluster.kill_broker(1)?;
    cluster.semel(30, &["topic", "reassign", "--yes", "t", "--partition", "0", "--replicas", "1"])?.ok()?;
    wait::until("the move", LIMIT, || {
        Ok((cluster.partitions("t")?[0]["replicas"][1].is_null()).then_some(()))
    })?;
    cluster.stop_broker(0)?;
    fs::remove_dir_all(cluster.path("b1").join("t-0"))?;
    cluster.start_broker(0)?;
    await_cause(&cluster, "election_needed")?;
    cluster.start_broker(1)?;
    assert_eq!(wait::until("the log", LIMIT, || Ok(set_aside(&cluster, "b2").ok()))?, "abcdef");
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
        Ok(cluster.semel(30, &["topic", "elect-leaders", "--yes", "t", "--unclean"])?.ok().ok())
    })?;
    assert_eq!(produce(&cluster, 0, "c")?, 0);
    Ok(())
}

#[test]
fn committed_records_outrank_what_a_lone_leader_took_with_acks_1() -> Result<()> {
    let timeout = ("semel.unclean.recovery.timeout.ms", "0");
    let (mut cluster, half) = written(&[timeout, NO_CHECKPOINTS, ("semel.journal.bytes", "0")])?;
    cluster.semel(30, &["topic", "alter", "t", "--set", "min.insync.replicas=2"])?.ok()?;
    cluster.kill_broker(1)?;
    cluster.await_in_sync("t", 1)?;
    cluster.kill_broker(0)?;
    lose_silently(&mut cluster, half)?;
    let batch = Batch::of(clock::unix_ms(), &[(None, Some(b"x"))]);
    wait::until("a record with acks=1", LIMIT, || {
        let (error, _) = Client::open(cluster.kafka_of(0))?.produce_acked(9, 1, None, "t", 0, &batch)?;
        Ok((error.code() == code::NONE).then_some(()))
    })?;
    cluster.start_broker(1)?;
    cluster.await_in_sync("t", 2)?;
    assert_eq!(values(&cluster)?, "abcdef");
    assert_eq!(set_aside(&cluster, "b1")?, "x");
    Ok(())
}

#[test]
fn the_only_replica_reports_a_last_write_that_is_gone_also_after_a_time_in_the_trash() -> Result<()> {
    let (mut cluster, first) = only_replica(&[NO_CHECKPOINTS, ("semel.journal.bytes", "0")])?;
    produce(&cluster, 0, "b")?;
    cluster.kill_broker(0)?;
    File::options().write(true).open(segment(&cluster))?.set_len(first)?;
    cluster.start_broker(0)?;
    await_cause(&cluster, "election_needed")?;
    cluster.semel(30, &["topic", "delete", "--yes", "t"])?.ok()?;
    // It fails, as the partition gets no leader.
    cluster.semel(3, &["topic", "restore", "t"])?;
    await_cause(&cluster, "election_needed")
}

#[test]
fn a_snapshot_of_a_running_broker_is_recognised() -> Result<()> {
    let (mut cluster, _) = only_replica(&[NO_CHECKPOINTS])?;
    let (disk, snapshot) = (cluster.path("b1"), cluster.path("snapshot"));
    // A file may go while it is copied.
    wait::until("a copy", LIMIT, || {
        Ok(Command::new("cp").arg("-aT").args([&disk, &snapshot]).status()?.success().then_some(()))
    })?;
    produce(&cluster, 0, "b")?;
    cluster.stop_broker(0)?;
    fs::remove_dir_all(&disk)?;
    fs::rename(&snapshot, &disk)?;
    cluster.start_broker(0)?;
    await_cause(&cluster, "election_needed")
}

#[test]
fn a_log_that_is_lost_in_the_trash_is_reported() -> Result<()> {
    for is_removed in [false, true] {
        let (mut cluster, first) = only_replica(&[])?;
        produce(&cluster, 0, "b")?;
        cluster.semel(30, &["topic", "delete", "--yes", "t"])?.ok()?;
        let trashed = wait::until("the trash", LIMIT, || {
            let mut paths = fs::read_dir(cluster.path("b1"))?.flatten().map(|entry| entry.path());
            Ok(paths.find(|path| path.to_string_lossy().ends_with("-trashed")))
        })?;
        cluster.stop_broker(0)?;
        if is_removed {
            fs::remove_dir_all(trashed)?;
        } else {
            File::options().write(true).open(trashed.join("00000000000000000000.log"))?.set_len(first)?;
        }
        cluster.start_broker(0)?;
        cluster.semel(3, &["topic", "restore", "t"])?;
        await_cause(&cluster, "election_needed")?;
    }
    Ok(())
}

#[test]
fn a_damaged_replica_neither_leads_nor_is_all_that_stays() -> Result<()> {
    let (cluster, half) = written(&[("semel.log.scrub.interval.ms", "1")])?;
    File::options().write(true).open(segment(&cluster))?.write_all_at(b"!", half - 2)?;
    wait::until("broker 2 to lead", LIMIT, || Ok((cluster.leader_of("t", 0).ok() == Some(1)).then_some(())))?;
    cluster.await_in_sync("t", 2)?;
    wait::until("the refusal of an election", LIMIT, || {
        let elected = cluster.semel(30, &["topic", "elect-leaders", "t"])?;
        Ok(format!("{}{}", elected.stdout, elected.stderr).contains("is damaged").then_some(()))
    })?;
    let lowered =
        cluster.semel(30, &["topic", "reassign", "--yes", "t", "--partition", "0", "--replicas", "1"])?;
    ensure!(lowered.stderr.contains("only damaged logs"), "{}{}", lowered.stdout, lowered.stderr);
    assert_eq!(values(&cluster)?, "abcdef");

    // The runbook, where there is no other broker to move to.
    for (replicas, count) in [("2", 1), ("1,2", 2)] {
        cluster
            .semel(30, &["topic", "reassign", "--yes", "t", "--partition", "0", "--replicas", replicas])?
            .ok()?;
        cluster.await_in_sync("t", count)?;
    }
    cluster.await_same_bytes("t", 0)?;
    assert_eq!(values(&cluster)?, "abcdef");
    Ok(())
}

#[test]
fn without_automatic_reassignment_a_log_that_has_left_a_stopped_broker_is_kept_for_a_while() -> Result<()> {
    for is_deleted in [false, true] {
        let (mut cluster, _) = written(&[("semel.auto.reassign.enable", "false")])?;
        cluster.stop_broker(1)?;
        cluster.semel(30, &["topic", "alter", "--yes", "t", "--replication-factor", "1"])?.ok()?;
        if is_deleted {
            cluster.semel(30, &["topic", "delete", "--yes", "t"])?.ok()?;
        }
        cluster.start_broker(1)?;
        if is_deleted {
            cluster.semel(30, &["topic", "restore", "t"])?.ok()?;
        }
        assert_eq!(wait::until("the log to go", LIMIT, || Ok(set_aside(&cluster, "b2").ok()))?, "abcdef");
    }
    Ok(())
}

#[test]
fn a_drain_tells_of_the_last_copies_of_a_deleted_topic() -> Result<()> {
    let (mut cluster, _) = written(&[])?;
    cluster.semel(30, &["topic", "create", "only", "--assign", "0=2"])?.ok()?;
    for topic in ["t", "only"] {
        cluster.semel(30, &["topic", "delete", "--yes", topic])?.ok()?;
    }
    let names_it = |said: &str| said.contains("deleted topic only,");
    let drained = cluster.semel(30, &["cluster", "drain", "2"])?;
    ensure!(names_it(&drained.stderr), "{}", drained.stderr);
    drained.ok()?;
    cluster.stop_broker(1)?;
    let unregister = || cluster.semel(30, &["cluster", "unregister", "--yes", "2"]);
    wait::until("the refusal", LIMIT, || Ok(names_it(&unregister()?.stderr).then_some(())))?;
    cluster.semel(30, &["topic", "purge", "--yes", "only"])?.ok()?;
    unregister()?.ok().map(drop)
}

/// Broker 1 has taken g alone and is down, and broker 2 was elected without it.
fn with_unclean_election() -> Result<Cluster> {
    let (mut cluster, _) = written(&[])?;
    cluster.stop_broker(1)?;
    produce(&cluster, 0, "g")?;
    cluster.stop_broker(0)?;
    cluster.start_broker(1)?;
    wait::until("the election", LIMIT, || {
        Ok(cluster.semel(30, &["topic", "elect-leaders", "--yes", "t", "--unclean"])?.ok().ok())
    })?;
    Ok(cluster)
}

#[test]
fn records_that_an_election_cut_off_are_kept_also_behind_the_leaders_log_start() -> Result<()> {
    for (values, log_start) in [(&["x"][..], "7"), (&["x", "y", "z"], "8")] {
        let mut cluster = with_unclean_election()?;
        values.iter().try_for_each(|value| produce(&cluster, 1, value).map(drop))?;
        cluster
            .semel(30, &["topic", "delete-records", "--yes", "t", "--all-partitions", "--before", log_start])?
            .ok()?;
        cluster.start_broker(0)?;
        cluster.await_in_sync("t", 2)?;
        assert_eq!(set_aside(&cluster, "b1")?, "abcdefg");
    }
    Ok(())
}

#[test]
fn a_frozen_leader_that_is_replaced_and_removed_keeps_what_it_alone_has() -> Result<()> {
    let (mut cluster, _) =
        written(&[("broker.session.timeout.ms", "3000"), ("broker.heartbeat.interval.ms", "300")])?;
    cluster.stop_broker(1)?;
    produce(&cluster, 0, "g")?;
    cluster.broker(0)?.pause()?;
    cluster.start_broker(1)?;
    let server = format!("--server={}", cluster.grpc_of(1));
    let semel = |words: &str| {
        let mut command = Command::new(semel_tests::node::binary("semel")?);
        command.args(words.split(' ')).arg(&server);
        semel_tests::tools::run(command, None, LIMIT)?.ok()
    };
    wait::until("the election", LIMIT, || {
        let _ = semel("topic elect-leaders --yes t --unclean");
        Ok(Conn::open(cluster.kafka_of(1))?
            .list_offset("t", 0, -1)
            .is_ok_and(|found| found.2 == 6)
            .then_some(()))
    })?;
    semel("topic alter --yes t --replication-factor 1")?;
    cluster.broker(0)?.resume()?;
    wait::until("the log to go", LIMIT, || Ok((!cluster.path("b1/t-0").exists()).then_some(())))?;
    assert_eq!(set_aside(&cluster, "b1")?, "abcdefg");
    Ok(())
}

#[test]
fn a_leader_whose_first_segment_is_gone_with_its_seal_does_not_move_the_log_start() -> Result<()> {
    let mut cluster = Cluster::of(1, 3, &[])?;
    cluster.semel(30, &["topic", "create", "t", "--assign", "0=1,2,3", "--set", "segment.ms=1"])?.ok()?;
    cluster.await_in_sync("t", 3)?;
    let mut written = String::new();
    let seal = wait::until("the first segment to be sealed", LIMIT, || {
        produce(&cluster, 0, "a")?;
        written.push('a');
        let mut files = fs::read_dir(cluster.path("b1").join("t-0"))?.flatten();
        Ok(files.find(|file| file.file_name().to_string_lossy().starts_with("semel-seal-0-")))
    })?;
    (0..3).rev().try_for_each(|broker| cluster.stop_broker(broker))?;
    [segment(&cluster), seal.path()].iter().try_for_each(fs::remove_file)?;
    (0..3).try_for_each(|broker| cluster.start_broker(broker))?;
    wait::until("every record to be served", LIMIT, || {
        Ok(values(&cluster).ok().filter(|read| *read == written))
    })?;
    Ok(())
}

#[test]
fn a_leader_whose_clock_is_a_year_ahead_deletes_only_what_has_expired() -> Result<()> {
    const YEAR_MS: i64 = 365 * 86_400_000;
    let mut cluster = Cluster::of(1, 1, &[("log.retention.check.interval.ms", "100")])?;
    cluster.semel(30, &["topic", "create", "t", "--set", "retention.ms=-1"])?.ok()?;
    let mut conn = Conn::open(cluster.kafka())?;
    conn.await_topic("t", 1)?;
    let old = Batch::of(clock::unix_ms() - YEAR_MS, &[(None, Some(b"old".as_slice()))]).encode();
    assert_eq!(conn.produce("t", 0, &old)?.code, code::NONE);
    produce(&cluster, 0, "new")?;
    cluster.stop_broker(0)?;
    cluster.use_programs(Programs::default().with_clock_at(clock::unix_ms() + YEAR_MS)?);
    cluster.start_broker(0)?;
    cluster.semel(30, &["topic", "alter", "t", "--set", "retention.ms=7d", "--yes"])?.ok()?;
    wait::until("the old segment to go", LIMIT, || Ok((!segment(&cluster).exists()).then_some(())))?;
    let left: Value = serde_json::from_str(&cluster.semel(30, &["consume", "t", "--exit-at-end"])?.ok()?)?;
    assert_eq!(left["value"], "new");
    Ok(())
}
