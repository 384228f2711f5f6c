//! Outdated settings in recovered metadata delete no records.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use semel_tests::cluster::{Cluster, Kind};
use semel_tests::wait;
use semel_tests::wire::{Conn, LIMIT};

use super::rehearsals::{append, await_values, semel};
use super::{import, recover, restore};

fn start(brokers: usize) -> Result<Cluster> {
    let settings = [("log.retention.check.interval.ms", "50"), ("semel.unclean.recovery.timeout.ms", "0")];
    Cluster::of(1, brokers, &settings)
}

fn back_up(cluster: &Cluster, name: &str) -> Result<PathBuf> {
    fs::copy(cluster.path("c1/raft.log"), cluster.path(name))?;
    Ok(cluster.path(name))
}

fn recover_from(cluster: &mut Cluster, backup: &Path) -> Result<()> {
    restore(cluster, backup)?;
    recover(cluster, 1, &["--accept-loss"])?.ok()?;
    cluster.start_controller(0)
}

fn await_setting(cluster: &Cluster, topic: &str, name: &str, value: &str) -> Result<()> {
    let mut last = String::new();
    let set = wait::until(format!("{name}={value} on {topic}"), LIMIT, || {
        let entries = cluster.json(&["topic", "configs", topic]).unwrap_or_default();
        last = entries.to_string();
        let mut entries = entries.as_array().into_iter().flatten();
        Ok(entries.any(|entry| entry["name"] == name && entry["value"] == value).then_some(()))
    });
    set.with_context(|| format!("it has {last}"))
}

fn await_health(cluster: &Cluster, is_paused: bool) -> Result<()> {
    wait::until(format!("retention_paused to be {is_paused}"), LIMIT, || {
        let health = cluster.semel(30, &["cluster", "health"])?.stdout;
        Ok((health.contains("healthy") && health.contains("retention_paused") == is_paused).then_some(()))
    })
}

fn offset(cluster: &Cluster, topic: &str, timestamp: i64) -> Result<i64> {
    Ok(Conn::open(cluster.kafka())?.list_offset(topic, 0, timestamp)?.2)
}

fn await_expiry(cluster: &Cluster, topic: &str) -> Result<()> {
    append(cluster, topic, 0, "x")?;
    let end = offset(cluster, topic, -1)?;
    wait::until("a pass of retention", LIMIT, || Ok((offset(cluster, topic, -2)? == end).then_some(())))
}

/// A new record of `t` on broker 1 outlasts two passes of retention, which are seen on the new topic `probe`.
fn check_paused(cluster: &Cluster, probe: &str) -> Result<()> {
    wait::until("the election", LIMIT, || {
        cluster.semel(30, &["topic", "elect-leaders", "--yes", "t", "--unclean"])?;
        Ok(cluster.partitions("t")?[0]["leader"].as_u64())
    })?;
    append(cluster, "t", 0, "a")?;
    semel(cluster, &format!("topic create {probe} --assign 0=1 --set retention.ms=1"))?;
    (0..2).try_for_each(|_| await_expiry(cluster, probe))?;
    ensure!(offset(cluster, "t", -2)? < offset(cluster, "t", -1)?, "{probe}: the record has expired");
    await_health(cluster, true)
}

/// Creates `t` on broker 1, with records that expire at once, and backs the metadata up.
fn with_short_retention(brokers: usize) -> Result<(Cluster, PathBuf)> {
    let cluster = start(brokers)?;
    semel(&cluster, "topic create t --assign 0=1 --set retention.ms=1")?;
    append(&cluster, "t", 0, "x")?;
    let backup = back_up(&cluster, "backup.log")?;
    Ok((cluster, backup))
}

/// Has the only running broker see a longer retention of `t`, and stops it.
fn raise_and_stop(cluster: &mut Cluster, broker: usize) -> Result<()> {
    semel(cluster, "topic alter --yes t --set retention.ms=-1")?;
    await_setting(cluster, "t", "retention.ms", "-1")?;
    cluster.stop_broker(broker)
}

/// Adds a broker, and waits until broker 1 knows of it.
fn add_known_broker(cluster: &mut Cluster) -> Result<()> {
    cluster.add_broker()?;
    semel(cluster, "topic create later --assign 0=1")?;
    append(cluster, "later", 0, "x")
}

#[test]
fn a_backup_does_not_bring_a_shorter_retention_back() -> Result<()> {
    for (restarts, forgets) in [(false, false), (true, false), (true, true)] {
        let mut cluster = Cluster::of(1, 1, &[("log.retention.check.interval.ms", "50")])?;
        semel(&cluster, "topic create kept --set retention.ms=1")?;
        semel(&cluster, "topic create expired --set retention.ms=1")?;
        let backup = back_up(&cluster, "backup.log")?;
        semel(&cluster, "topic alter --yes kept --set retention.ms=-1")?;
        append(&cluster, "kept", 0, "a")?;
        if restarts {
            cluster.stop_broker(0)?;
        }
        if forgets {
            fs::remove_file(cluster.path("b1/semel-retention"))?;
        }
        restore(&mut cluster, &backup)?;
        if restarts {
            // Without the flag at first, until its index has passed that of the setting.
            for _ in 0..3 {
                cluster.start_controller(0)?;
                cluster.await_controller(0)?;
                cluster.kill_controller(0)?;
            }
        }
        recover(&cluster, 1, &["--accept-loss"])?.ok()?;
        cluster.start_controller(0)?;
        if restarts {
            cluster.start_broker(0)?;
        }
        await_setting(&cluster, "kept", "retention.ms", "-1")?;
        if forgets {
            semel(&cluster, "topic alter expired --yes --set retention.ms=1")?;
        }
        await_expiry(&cluster, "expired")?;
        await_values(&cluster, "kept", 0, "a")?;
    }
    Ok(())
}

#[test]
fn retention_waits_for_a_broker_that_may_know_a_later_setting() -> Result<()> {
    let (mut cluster, backup) = with_short_retention(2)?;
    cluster.stop_broker(0)?;
    raise_and_stop(&mut cluster, 1)?;
    recover_from(&mut cluster, &backup)?;
    cluster.start_broker(0)?;
    check_paused(&cluster, "first")?;
    // Another setting of the topic says nothing about its retention.
    semel(&cluster, "topic alter t --set delete.retention.ms=5 --yes")?;
    check_paused(&cluster, "second")?;
    cluster.start_broker(1)?;
    await_setting(&cluster, "t", "retention.ms", "-1")?;
    await_health(&cluster, false)
}

#[test]
fn retention_waits_for_an_added_broker_through_several_recoveries() -> Result<()> {
    let (mut cluster, backup) = with_short_retention(1)?;
    add_known_broker(&mut cluster)?;
    cluster.stop_broker(0)?;
    raise_and_stop(&mut cluster, 1)?;
    recover_from(&mut cluster, &backup)?;
    cluster.await_controller(0)?;
    // Its index is above all that the brokers have seen.
    let unreported = back_up(&cluster, "unreported.log")?;
    for (probe, backup) in [("first", &unreported), ("second", &backup)] {
        recover_from(&mut cluster, backup)?;
        cluster.start_broker(0)?;
        check_paused(&cluster, probe)?;
        cluster.stop_broker(0)?;
    }
    cluster.start_broker(0)?;
    semel(&cluster, "cluster unregister --yes 2 --force")?;
    await_expiry(&cluster, "t")
}

#[test]
fn retention_waits_for_a_disk_that_is_not_mounted() -> Result<()> {
    for is_in_backup in [true, false] {
        let (mut cluster, backup) = with_short_retention(1 + usize::from(is_in_backup))?;
        if !is_in_backup {
            add_known_broker(&mut cluster)?;
        }
        cluster.stop_broker(0)?;
        raise_and_stop(&mut cluster, 1)?;
        let (disk, unmounted) = (cluster.path("b2"), cluster.path("unmounted"));
        fs::rename(&disk, &unmounted)?;
        recover_from(&mut cluster, &backup)?;
        cluster.start_broker(0)?;
        cluster.start_broker(1)?;
        check_paused(&cluster, "probe")?;
        cluster.stop_broker(1)?;
        fs::remove_dir_all(&disk)?;
        fs::rename(&unmounted, &disk)?;
        cluster.start_broker(1)?;
        await_setting(&cluster, "t", "retention.ms", "-1")?;
        await_health(&cluster, false)?;
    }
    Ok(())
}

#[test]
fn retention_waits_for_every_broker_after_an_import() -> Result<()> {
    let (mut cluster, _) = with_short_retention(2)?;
    cluster.stop_broker(0)?;
    raise_and_stop(&mut cluster, 1)?;
    import(&mut cluster, &["b1", "b2"])?;
    cluster.start_controller(0)?;
    cluster.start_broker(0)?;
    semel(&cluster, "topic alter t --set retention.ms=1 --yes")?;
    check_paused(&cluster, "probe")?;
    cluster.start_broker(1)?;
    await_setting(&cluster, "t", "retention.ms", "-1")?;
    await_health(&cluster, false)
}

#[test]
fn a_default_is_remembered_by_a_broker_without_a_replica() -> Result<()> {
    let mut cluster = start(2)?;
    semel(&cluster, "config set log.retention.ms=1 --yes")?;
    semel(&cluster, "topic create t --assign 0=1")?;
    let backup = back_up(&cluster, "backup.log")?;
    cluster.stop_broker(0)?;
    semel(&cluster, "config set log.retention.ms=-1 --yes")?;
    await_setting(&cluster, "t", "retention.ms", "-1")?;
    cluster.stop_broker(1)?;
    recover_from(&mut cluster, &backup)?;
    (0..2).try_for_each(|broker| cluster.start_broker(broker))?;
    await_setting(&cluster, "t", "retention.ms", "-1")
}

#[test]
fn a_topic_in_the_trash_gets_its_later_settings() -> Result<()> {
    let (mut cluster, _) = with_short_retention(1)?;
    semel(&cluster, "topic delete --yes t")?;
    let backup = back_up(&cluster, "backup.log")?;
    semel(&cluster, "topic restore t")?;
    semel(&cluster, "topic alter --yes t --set retention.ms=-1")?;
    append(&cluster, "t", 0, "a")?;
    cluster.stop_broker(0)?;
    recover_from(&mut cluster, &backup)?;
    cluster.start_broker(0)?;
    // A new topic's records expire once the broker has reported.
    semel(&cluster, "topic create probe --set retention.ms=1")?;
    await_expiry(&cluster, "probe")?;
    semel(&cluster, "topic restore t")?;
    await_setting(&cluster, "t", "retention.ms", "-1")
}

#[test]
fn brokers_that_disagree_on_a_cleanup_policy_leave_none() -> Result<()> {
    for order in [[0, 1], [1, 0]] {
        let mut cluster = start(2)?;
        semel(&cluster, "topic create t --assign 0=1 --set cleanup.policy=compact")?;
        semel(&cluster, "topic create agreed --assign 0=1")?;
        let backup = back_up(&cluster, "backup.log")?;
        semel(&cluster, "topic alter agreed --set cleanup.policy=compact --yes")?;
        semel(&cluster, "topic alter t --set cleanup.policy=delete --yes")?;
        append(&cluster, "t", 0, "a")?;
        cluster.stop_broker(0)?;
        semel(&cluster, "topic alter t --set cleanup.policy=compact --yes")?;
        await_setting(&cluster, "t", "cleanup.policy", "compact")?;
        cluster.stop_broker(1)?;
        recover_from(&mut cluster, &backup)?;
        order.into_iter().try_for_each(|broker| cluster.start_broker(broker))?;
        await_setting(&cluster, "t", "cleanup.policy", "")?;
        await_setting(&cluster, "agreed", "cleanup.policy", "compact")?;
        await_values(&cluster, "t", 0, "a")?;
        let health = || anyhow::Ok(cluster.semel(30, &["cluster", "health"])?.stdout);
        wait::for_text("the cleanup.policy of topic t is empty", LIMIT, health)?;
        semel(&cluster, "topic alter t --set cleanup.policy=delete --yes")?;
        wait::until("the cause to end", LIMIT, || Ok((!health()?.contains("cleanup_policy")).then_some(())))?;
    }
    Ok(())
}

#[test]
fn recovered_settings_do_not_contradict_each_other() -> Result<()> {
    let mut cluster = start(1)?;
    semel(&cluster, "topic create t --set cleanup.policy=compact --set max.compaction.lag.ms=1000")?;
    let backup = back_up(&cluster, "backup.log")?;
    semel(&cluster, "topic alter t --set max.compaction.lag.ms=9000 --set min.compaction.lag.ms=5000 --yes")?;
    await_setting(&cluster, "t", "min.compaction.lag.ms", "5000")?;
    cluster.stop_broker(0)?;
    recover_from(&mut cluster, &backup)?;
    cluster.start_broker(0)?;
    await_setting(&cluster, "t", "min.compaction.lag.ms", "5000")?;
    semel(&cluster, "topic alter t --set segment.ms=5000").map(drop)
}

#[test]
fn offsets_are_found_on_a_broker_that_is_late_and_has_lost_its_notes() -> Result<()> {
    let settings = [("offsets.topic.num.partitions", "2"), ("offsets.topic.replication.factor", "1")];
    let mut cluster = Cluster::of(1, 1, &settings)?;
    cluster.add(Kind::Group)?;
    cluster.create_topic("t", 1, 1)?;
    let backup = back_up(&cluster, "backup.log")?;
    append(&cluster, "t", 0, "a")?;
    assert_eq!(semel(&cluster, "consume t --group g --exit-at-end")?.lines().count(), 1);
    cluster.add_broker()?;
    cluster.stop_broker(0)?;
    fs::remove_file(cluster.path("b1/semel-retention"))?;
    recover_from(&mut cluster, &backup)?;
    // Looking for a coordinator creates the topic, if the controller lets it.
    cluster.semel(60, &["group", "describe", "g", "--timeout", "2s"])?;
    cluster.start_broker(0)?;
    append(&cluster, "t", 0, "b")?;
    assert_eq!(semel(&cluster, "consume t --group g --exit-at-end")?.lines().count(), 1);
    wait::until("the end of the stray logs", LIMIT, || {
        Ok((!cluster.semel(30, &["cluster", "health"])?.stdout.contains("logs_set_aside")).then_some(()))
    })
}
