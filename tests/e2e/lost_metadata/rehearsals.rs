//! The manual's procedures for controllers, after a history with moves, deletions and transactions.

use std::fs;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use semel_tests::batch::{Batch, batches};
use semel_tests::cluster::{Cluster, Kind, Node};
use semel_tests::load::append;
use semel_tests::node::{Process, binary};
use semel_tests::typed::READ_COMMITTED;
use semel_tests::wire::{Conn, LIMIT, append_once, code};
use semel_tests::{clock, tools, wait};

use super::{await_http, recover, restore};

const CONTROLLER: Node = Node::Controller(0);

pub(super) fn semel(cluster: &Cluster, words: &str) -> Result<String> {
    cluster.semel(60, &words.split(' ').collect::<Vec<_>>())?.ok()
}

pub(super) fn append(cluster: &Cluster, topic: &str, partition: i32, value: &str) -> Result<()> {
    let leader = || Ok(cluster.kafka_of(cluster.leader_of(topic, partition.try_into()?)?));
    append_once(leader, topic, partition, value).map(drop)
}

/// Waits until the partition serves exactly these values.
pub(super) fn await_values(cluster: &Cluster, topic: &str, partition: i32, expected: &str) -> Result<()> {
    let mut last = String::new();
    let served = wait::until(format!("{expected:?} in {topic}-{partition}"), LIMIT, || {
        let mut conn = Conn::open(cluster.kafka_of(cluster.leader_of(topic, partition.try_into()?)?))?;
        let bytes = conn.read_all(topic, partition).unwrap_or_default();
        last = batches(&bytes).flat_map(|batch| batch.values()).map(String::from_utf8_lossy).collect();
        Ok((last == expected).then_some(()))
    });
    served.with_context(|| format!("it has {last:?}"))
}

fn replicas(cluster: &Cluster, topic: &str, partition: usize) -> Result<Vec<i64>> {
    let mut ids: Vec<i64> =
        serde_json::from_value(cluster.partitions(topic)?[partition]["replicas"].clone())?;
    ids.sort_unstable();
    Ok(ids)
}

/// Three brokers with coordinators, and a load of transactions.
fn busy_cluster(voters: usize) -> Result<(Cluster, append::Load)> {
    let settings = [
        ("semel.unclean.recovery.timeout.ms", "1000"),
        ("offsets.topic.num.partitions", "2"),
        ("transaction.state.log.num.partitions", "2"),
    ];
    let mut cluster = Cluster::of(voters, 3, &settings)?;
    Kind::ALL.into_iter().try_for_each(|kind| cluster.add(kind).map(drop))?;
    cluster.create_topic("lists-0", 2, 3)?;
    for topic in
        ["moved --assign 0=1", "widened --assign 0=1,2", "shrunk --assign 0=1,2,3", "deleted --assign 0=1"]
    {
        semel(&cluster, &format!("topic create {topic}"))?;
        append(&cluster, topic.split(' ').next().unwrap_or_default(), 0, "a")?;
    }
    let plan = append::Plan { databases: 1, clients: 1, partitions: 2, isolation: READ_COMMITTED, seed: 1 };
    let load = append::Load::start(&cluster.addresses(), "lists", plan);
    load.await_more(5, LIMIT)?;
    Ok((cluster, load))
}

/// What a backup from before it does not know.
fn make_history(cluster: &mut Cluster, load: &append::Load) -> Result<()> {
    cluster.add_broker()?;
    semel(cluster, "topic reassign --yes moved --partition 0 --replicas 4")?;
    semel(cluster, "topic reassign --yes shrunk --partition 0 --replicas 2,3")?;
    semel(cluster, "topic reassign --yes lists-0 --partition 0 --replicas 2,3,4")?;
    semel(cluster, "topic add-partitions widened --total 3")?;
    semel(cluster, "topic delete --yes deleted")?;
    semel(cluster, "topic purge --yes deleted")?;
    wait::until("the moves", LIMIT, || {
        Ok((replicas(cluster, "moved", 0)? == [4] && replicas(cluster, "shrunk", 0)? == [2, 3]).then_some(()))
    })?;
    for (topic, partition) in [("moved", 0), ("shrunk", 0), ("widened", 0), ("widened", 2)] {
        append(cluster, topic, partition, "b")?;
    }
    load.await_more(5, LIMIT)
}

fn check_history(cluster: &Cluster, load: append::Load) -> Result<()> {
    wait::until("the added partitions", LIMIT, || {
        Ok((cluster.partitions("widened")?.len() == 3).then_some(()))
    })?;
    for (topic, partition, values) in
        [("moved", 0, "ab"), ("shrunk", 0, "ab"), ("widened", 0, "ab"), ("widened", 2, "b")]
    {
        append(cluster, topic, partition, "c")?;
        await_values(cluster, topic, partition, &format!("{values}c"))?;
    }
    assert_eq!(replicas(cluster, "moved", 0)?, [4]);
    cluster.await_in_sync("widened", 2)?;
    load.await_more(5, LIMIT)?;
    load.finish()?.check(&cluster.addresses()).map(drop)
}

#[test]
fn a_replica_that_was_removed_since_the_backup_brings_no_deleted_key_back() -> Result<()> {
    let settings = [("semel.unclean.recovery.timeout.ms", "0"), ("log.cleaner.backoff.ms", "100")];
    let mut cluster = Cluster::of(1, 2, &settings)?;
    let compaction = [
        "cleanup.policy=compact",
        "segment.ms=100",
        "min.cleanable.dirty.ratio=0.001",
        "delete.retention.ms=0",
    ];
    semel(&cluster, &format!("topic create t --assign 0=1,2 --set {}", compaction.join(" --set ")))?;
    cluster.await_in_sync("t", 2)?;
    let put = |cluster: &Cluster, key: &[u8], value: Option<&[u8]>| {
        let batch = Batch::of(clock::unix_ms(), &[(Some(key), value)]).encode();
        wait::until("an append", LIMIT, || {
            Ok((Conn::open(cluster.kafka_of(0))?.produce("t", 0, &batch)?.code == code::NONE).then_some(()))
        })
    };
    let has_key = |cluster: &Cluster, broker: &str| {
        let log = cluster.path(broker).join("t-0");
        Ok::<_, anyhow::Error>(
            semel(cluster, &format!("log read {} --json", log.display()))?.contains("secret"),
        )
    };
    put(&cluster, b"secret", Some(b"v"))?;
    let backup = cluster.path("backup.log");
    fs::copy(cluster.path("c1/raft.log"), &backup)?;
    cluster.stop_broker(1)?;
    semel(&cluster, "topic reassign --yes t --partition 0 --replicas 1")?;
    put(&cluster, b"secret", None)?;
    wait::until("the tombstone to go", LIMIT, || {
        put(&cluster, b"other", Some(b"v"))?;
        Ok(has_key(&cluster, "b1").is_ok_and(|has| !has).then_some(()))
    })?;
    restore(&mut cluster, &backup)?;
    recover(&cluster, 1, &["--accept-loss"])?.ok()?;
    cluster.start_node(CONTROLLER)?;
    cluster.start_broker(1)?;
    cluster.await_in_sync("t", 2)?;
    wait::until("the same table", LIMIT, || Ok(has_key(&cluster, "b2").is_ok_and(|has| !has).then_some(())))
}

#[test]
fn a_log_that_is_left_over_does_not_lead_while_the_holder_is_down() -> Result<()> {
    let mut cluster = Cluster::of(1, 2, &[("semel.unclean.recovery.timeout.ms", "0")])?;
    semel(&cluster, "topic create t --assign 0=1")?;
    append(&cluster, "t", 0, "a")?;
    let backup = cluster.path("backup.log");
    fs::copy(cluster.path("c1/raft.log"), &backup)?;
    semel(&cluster, "topic alter --yes t --replication-factor 2")?;
    cluster.stop_broker(0)?;
    semel(&cluster, "topic alter --yes t --replication-factor 1")?;
    append(&cluster, "t", 0, "b")?;
    cluster.stop_broker(1)?;
    restore(&mut cluster, &backup)?;
    recover(&cluster, 1, &["--accept-loss"])?.ok()?;
    cluster.start_node(CONTROLLER)?;
    cluster.start_broker(0)?;
    wait::for_text("election_needed", LIMIT, || Ok(cluster.semel(30, &["cluster", "health"])?.stdout))?;
    cluster.start_broker(1)?;
    await_values(&cluster, "t", 0, "ab")
}

#[test]
fn a_partition_that_may_have_moved_waits_for_a_disk_that_is_not_mounted() -> Result<()> {
    let mut cluster = Cluster::of(1, 2, &[("semel.unclean.recovery.timeout.ms", "0")])?;
    semel(&cluster, "topic create t --assign 0=1")?;
    append(&cluster, "t", 0, "a")?;
    let backup = cluster.path("backup.log");
    fs::copy(cluster.path("c1/raft.log"), &backup)?;
    semel(&cluster, "topic reassign --yes t --partition 0 --replicas 2")?;
    wait::until("the move", LIMIT, || Ok((!cluster.path("b1/t-0").exists()).then_some(())))?;
    cluster.stop_broker(1)?;
    let (disk, unmounted) = (cluster.path("b2"), cluster.path("unmounted"));
    fs::rename(&disk, &unmounted)?;
    restore(&mut cluster, &backup)?;
    recover(&cluster, 1, &["--accept-loss"])?.ok()?;
    cluster.start_node(CONTROLLER)?;
    cluster.start_broker(1)?;
    wait::until("the reports", LIMIT, || {
        let added = cluster.semel(30, &["topic", "add-partitions", "t", "--total", "2"])?;
        Ok(added.stderr.contains("without one of its log directories").then_some(()))
    })?;
    ensure!(cluster.partitions("t")?[0]["leader"].as_u64().is_none(), "an empty log leads");
    cluster.stop_broker(1)?;
    fs::remove_dir_all(&disk)?;
    fs::rename(&unmounted, &disk)?;
    cluster.start_broker(1)?;
    await_values(&cluster, "t", 0, "a")
}

/// Broker 4 is not in the backup, has the only copy of a partition, and is down when the others go on.
#[test]
fn long_a_backup_is_recovered_after_partitions_have_moved() -> Result<()> {
    let (mut cluster, load) = busy_cluster(1)?;
    let backup = cluster.path("backup.log");
    fs::copy(cluster.path("c1/raft.log"), &backup)?;
    make_history(&mut cluster, &load)?;
    cluster.kill_broker(3)?;
    restore(&mut cluster, &backup)?;
    cluster.kill_broker(2)?;
    recover(&cluster, 1, &["--accept-loss"])?.ok()?;
    cluster.start_node(CONTROLLER)?;
    cluster.start_broker(2)?;
    await_values(&cluster, "widened", 0, "ab")?;
    ensure!(cluster.partitions("moved")?[0]["leader"].as_u64().is_none(), "an empty log leads");
    cluster.start_broker(3)?;
    check_history(&cluster, load)?;
    assert_eq!(replicas(&cluster, "lists-0", 0)?, [2, 3, 4]);
    await_values(&cluster, "deleted", 0, "")
}

#[test]
fn a_broker_that_was_unregistered_after_the_backup_is_not_waited_for() -> Result<()> {
    let mut cluster = Cluster::of(1, 2, &[])?;
    semel(&cluster, "topic create t --assign 0=2")?;
    append(&cluster, "t", 0, "a")?;
    let backup = cluster.path("backup.log");
    fs::copy(cluster.path("c1/raft.log"), &backup)?;
    semel(&cluster, "cluster drain 2")?;
    cluster.stop_broker(1)?;
    wait::until("its unregistration", LIMIT, || Ok(semel(&cluster, "cluster unregister --yes 2").ok()))?;
    append(&cluster, "t", 0, "b")?;
    restore(&mut cluster, &backup)?;
    recover(&cluster, 1, &["--accept-loss"])?.ok()?;
    cluster.start_node(CONTROLLER)?;
    wait::until("the recovered metadata", LIMIT, || {
        Ok((cluster.partitions("t")?[0]["leader_epoch"].as_i64() > Some(1000)).then_some(()))
    })?;
    await_values(&cluster, "t", 0, "ab")?;
    assert_eq!(replicas(&cluster, "t", 0)?, [1]);
    Ok(())
}

#[test]
fn metadata_is_rebuilt_from_the_logs_after_partitions_have_moved() -> Result<()> {
    let (mut cluster, load) = busy_cluster(1)?;
    make_history(&mut cluster, &load)?;
    super::rebuild(&mut cluster, &["b1", "b2", "b3", "b4"])?;
    check_history(&cluster, load)
}

/// One loses its disk, and each of the others has its log damaged in turn. Then the quorum consists of refilled ones.
#[test]
fn long_controllers_are_refilled_after_a_lost_disk_and_damaged_logs() -> Result<()> {
    let (mut cluster, load) = busy_cluster(3)?;
    let older = fs::read(cluster.path("c3/raft.log"))?;
    make_history(&mut cluster, &load)?;
    for index in 0..3 {
        cluster.kill_controller(index)?;
        let dir = cluster.path(&format!("c{}", index + 1));
        let mut log = fs::read(dir.join("raft.log"))?;
        if index == 0 {
            fs::remove_dir_all(&dir)?;
            let other = cluster.controller_address(1).to_string();
            cluster.start_controller_with(index, ["--join", &other])?;
        } else {
            let middle = log.len() / 2;
            log[middle] ^= 1;
            fs::write(dir.join("raft.log"), if index == 1 { &log } else { &older })?;
            cluster.start_controller(index)?;
        }
        cluster.await_controller(index)?;
        ensure!(dir.join("raft.log.1-damaged").exists() == (index > 0));
    }
    check_history(&cluster, load)
}

/// The topic is on two controllers. One loses the end of its log, and the other is down.
#[test]
fn a_controller_that_lost_its_last_entries_elects_nobody() -> Result<()> {
    let mut cluster = Cluster::start(3)?;
    let leader = cluster.leader()?;
    let (hurt, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.kill_controller(behind)?;
    let log = cluster.path(&format!("c{}/raft.log", hurt + 1));
    let before = fs::read(&log)?;
    cluster.create_topic("acknowledged", 1, 1)?;
    cluster.kill_broker(0)?;
    [leader, hurt].into_iter().try_for_each(|index| cluster.kill_controller(index))?;
    fs::write(&log, before)?;
    [hurt, behind].into_iter().try_for_each(|index| cluster.start_controller(index))?;
    wait::until("the short log to be set aside", LIMIT, || {
        Ok(log.with_extension("log.1-damaged").exists().then_some(()))
    })?;
    cluster.start_nodes(&[Node::Controller(leader), Node::Broker(0)])?;
    cluster.await_controller(hurt)?;
    ensure!(cluster.partitions("acknowledged")?.len() == 1);
    Ok(())
}

#[test]
fn a_single_controller_repairs_its_log_while_it_runs_and_reports_a_lost_end_at_its_start() -> Result<()> {
    let mut cluster = Cluster::start(1)?;
    cluster.create_topic("t", 1, 1)?;
    append(&cluster, "t", 0, "a")?;
    let log = cluster.path("c1/raft.log");
    fs::remove_file(&log)?;
    wait::until("the repair", LIMIT, || Ok(log.exists().then_some(())))?;
    cluster.create_topic("last", 1, 1)?;
    cluster.stop_node(CONTROLLER)?;
    let bytes = fs::read(&log)?;
    let name = bytes.windows(4).rposition(|some| some == b"last").context("the topic's name")?;
    fs::write(&log, &bytes[..name])?;
    let mut start = Command::new(binary("semel-controller")?);
    start
        .args(["--node-id", "1", "--grpc", "127.0.0.1:0", "--http", "127.0.0.1:0", "--data"])
        .arg(cluster.path("c1"));
    let said = tools::run(start, None, LIMIT)?;
    ensure!(said.code == Some(1) && said.stderr.contains("--recover"), "{}", said.stderr);
    recover(&cluster, 1, &["--accept-loss"])?.ok()?;
    cluster.start_node(CONTROLLER)?;
    append(&cluster, "t", 0, "b")?;
    await_values(&cluster, "t", 0, "ab")
}

/// The broker runs throughout, and so would refuse any epoch that it has had.
#[test]
fn one_backup_is_recovered_again_and_again() -> Result<()> {
    let mut cluster = Cluster::start(1)?;
    cluster.add(Kind::Transaction)?;
    cluster.create_topic("t", 1, 1)?;
    let (mut backups, mut given) = (Vec::new(), (-1, -1));
    // The second leaps from a recovered copy, and so beyond where the clock takes the third.
    for (round, from) in [0, 1, 0, 0].into_iter().enumerate() {
        backups.push(cluster.path(&format!("backup-{round}.log")));
        fs::copy(cluster.path("c1/raft.log"), &backups[round])?;
        restore(&mut cluster, &backups[from])?;
        recover(&cluster, 1, &["--accept-loss"])?.ok()?;
        cluster.start_node(CONTROLLER)?;
        cluster.kill(0)?;
        cluster.revive(0)?;
        cluster.create_topic(&format!("after-{round}"), 1, 1)?;
        append(&cluster, "t", 0, "x")?;
        let epoch = cluster.partitions("t")?[0]["leader_epoch"].as_i64().context("a leader epoch")?;
        let producer = Conn::open(cluster.kafka())?.init_producer_id()?.id;
        ensure!(epoch > given.0 && producer > given.1, "{epoch} and {producer} after {given:?}");
        given = (epoch, producer);
    }
    await_values(&cluster, "t", 0, "xxxx")
}

/// Nobody said `--recover`, and restarts have taken the controller's index and epoch past the broker's.
#[test]
fn a_backup_is_refused_also_when_its_index_is_higher() -> Result<()> {
    let mut cluster = Cluster::start(1)?;
    cluster.create_topic("t", 1, 1)?;
    let backup = cluster.path("backup.log");
    fs::copy(cluster.path("c1/raft.log"), &backup)?;
    cluster.create_topic("later", 1, 1)?;
    cluster.process(Node::Broker(0))?.pause()?;
    restore(&mut cluster, &backup)?;
    for _ in 0..3 {
        cluster.start_node(CONTROLLER)?;
        cluster.kill_controller(0)?;
    }
    cluster.start_node(CONTROLLER)?;
    cluster.process(Node::Broker(0))?.resume()?;
    await_http(&cluster, "/readyz", "started on an older copy")?;

    cluster.kill_broker(0)?;
    let mut command = Command::new(binary("semel-broker")?);
    command.arg("--config").arg(cluster.path("b1.toml"));
    let mut refusing = Process::spawn("broker", command, &cluster.path("refusing.log"))?;
    await_http(&cluster, "/readyz", "started on an older copy")?;
    cluster.kill_controller(0)?;
    recover(&cluster, 1, &["--accept-loss"])?.ok()?;
    cluster.start_node(CONTROLLER)?;
    refusing.line("the ready line", LIMIT, |line| line.starts_with("semel-broker ready").then_some(()))
}

/// The runbooks for partitions that refuse writes, a missing broker and an impaired controller.
#[test]
fn a_broker_and_a_controller_are_gone_for_good() -> Result<()> {
    let (mut cluster, load) = busy_cluster(3)?;
    make_history(&mut cluster, &load)?;
    semel(&cluster, "topic alter shrunk --set min.insync.replicas=2")?;
    let controller = (cluster.leader()? + 1) % 3;
    cluster.kill_controller(controller)?;
    cluster.kill_broker(1)?;
    let health =
        || Ok::<_, anyhow::Error>(cluster.semel(60, &["cluster", "health", "--min-free-disk", "0"])?.stdout);
    wait::until("the refusal", LIMIT, || Ok(health()?.contains("partitions_under_min_isr").then_some(())))?;
    semel(&cluster, "topic alter shrunk --set min.insync.replicas=1")?;
    semel(&cluster, "cluster drain 2")?;
    semel(&cluster, "cluster unregister --yes 2")?;
    semel(&cluster, &format!("cluster remove-controller --yes {}", controller + 1))?;
    wait::until("health", LIMIT, || Ok(health()?.contains(r#""healthy": true"#).then_some(())))
        .with_context(|| health().unwrap_or_default())?;
    check_history(&cluster, load)
}

#[test]
fn a_backup_from_before_the_first_transaction_finds_the_coordinators_topics() -> Result<()> {
    let settings = [("offsets.topic.num.partitions", "3"), ("transaction.state.log.num.partitions", "3")];
    let mut cluster = Cluster::of(1, 2, &settings)?;
    Kind::ALL.into_iter().try_for_each(|kind| cluster.add(kind).map(drop))?;
    cluster.create_topic("lists-0", 2, 2)?;
    cluster.create_topic("t", 1, 2)?;
    let backup = cluster.path("backup.log");
    fs::copy(cluster.path("c1/raft.log"), &backup)?;
    let plan = append::Plan { databases: 1, clients: 1, partitions: 2, isolation: READ_COMMITTED, seed: 1 };
    let load = append::Load::start(&cluster.addresses(), "lists", plan);
    load.await_more(5, LIMIT)?;
    append(&cluster, "t", 0, "a")?;
    assert_eq!(semel(&cluster, "consume t --group g --exit-at-end")?.lines().count(), 1);

    restore(&mut cluster, &backup)?;
    recover(&cluster, 1, &["--accept-loss"])?.ok()?;
    cluster.start_controller(0)?;
    load.await_more(5, LIMIT)?;
    append(&cluster, "t", 0, "b")?;
    assert_eq!(semel(&cluster, "consume t --group g --exit-at-end")?.lines().count(), 1);
    load.finish()?.check(&cluster.addresses()).map(drop)
}

#[test]
fn a_rebuild_believes_the_manifest_about_topic_ids_and_partitions() -> Result<()> {
    let mut cluster = Cluster::of(1, 1, &[])?;
    for (topic, partitions) in [("t", 1), ("wide", 2)] {
        cluster.create_topic(topic, partitions, 1)?;
        append(&cluster, topic, 0, "a")?;
    }
    cluster.stop_broker(0)?;
    let mut damaged = fs::read(cluster.path("b1/t-0/partition.metadata"))?;
    damaged[30] = if damaged[30] == b'B' { b'C' } else { b'B' };
    fs::write(cluster.path("b1/t-0/partition.metadata"), damaged)?;
    super::rebuild(&mut cluster, &["b1"])?;
    await_values(&cluster, "t", 0, "a")?;

    cluster.stop_broker(0)?;
    ["b1/wide-1", "rebuilt"].iter().try_for_each(|name| fs::remove_dir_all(cluster.path(name)))?;
    let refusal = format!("{:?}", super::rebuild(&mut cluster, &["b1"]));
    ensure!(refusal.contains("--accept-loss"), "{refusal}");
    Ok(())
}

#[test]
fn a_restore_reports_that_the_only_copy_of_an_added_partition_is_lost() -> Result<()> {
    let mut cluster = Cluster::of(1, 1, &[])?;
    cluster.create_topic("t", 1, 1)?;
    let backup = cluster.path("backup.log");
    fs::copy(cluster.path("c1/raft.log"), &backup)?;
    semel(&cluster, "topic add-partitions t --total 2")?;
    append(&cluster, "t", 1, "a")?;
    cluster.stop_broker(0)?;
    fs::remove_file(cluster.path("b1/t-1/00000000000000000000.log"))?;
    let refusal = format!("{:?}", super::rebuild(&mut cluster, &["b1"]));
    ensure!(refusal.contains("--accept-loss"), "{refusal}");

    fs::remove_dir_all(cluster.path("b1/t-1"))?;
    fs::create_dir(cluster.path("c1"))?;
    fs::copy(&backup, cluster.path("c1/raft.log"))?;
    recover(&cluster, 1, &["--accept-loss"])?.ok()?;
    cluster.start_nodes(&cluster.nodes())?;
    wait::for_text("would lose 1 ", LIMIT, || Ok(cluster.semel(60, &["cluster", "health"])?.stdout))
}

#[test]
fn a_loss_that_a_broker_has_found_outlasts_the_metadata() -> Result<()> {
    let mut cluster = Cluster::of(1, 1, &[])?;
    cluster.create_topic("t", 1, 1)?;
    let backup = cluster.path("backup.log");
    fs::copy(cluster.path("c1/raft.log"), &backup)?;
    semel(&cluster, "topic add-partitions t --total 2")?;
    append(&cluster, "t", 1, "a")?;
    let await_loss = |cluster: &Cluster| {
        wait::for_text("would lose 1 ", LIMIT, || Ok(cluster.semel(60, &["cluster", "health"])?.stdout))
    };
    cluster.stop_broker(0)?;
    fs::remove_dir_all(cluster.path("b1/t-1"))?;
    cluster.start_broker(0)?;
    await_loss(&cluster)?;
    cluster.stop_broker(0)?;
    let refusal = format!("{:?}", super::rebuild(&mut cluster, &["b1"]));
    ensure!(refusal.contains("--accept-loss"), "{refusal}");

    fs::create_dir(cluster.path("c1"))?;
    fs::copy(&backup, cluster.path("c1/raft.log"))?;
    recover(&cluster, 1, &["--accept-loss"])?.ok()?;
    cluster.start_nodes(&cluster.nodes())?;
    await_loss(&cluster)
}

#[test]
fn files_of_an_earlier_topic_of_the_same_name_are_not_served() -> Result<()> {
    [Cluster::stop_broker, Cluster::kill_broker].into_iter().try_for_each(put_back_an_earlier_topics_files)
}

fn put_back_an_earlier_topics_files(stop: fn(&mut Cluster, usize) -> Result<()>) -> Result<()> {
    const SEGMENT: &str = "00000000000000000000.log";
    // The journal may restore only "b", and beside a single other replica, damage before an intact batch is kept.
    let mut cluster = Cluster::of(1, 3, &[])?;
    let mut earlier = Vec::new();
    for (topic, values, files) in [
        ("d", &["x"][..], &[SEGMENT, "partition.metadata"][..]),
        ("longer", &["x", "y", "z"], &[SEGMENT]),
        ("shorter", &["x"], &[SEGMENT]),
    ] {
        semel(&cluster, &format!("topic create {topic} --assign 0=1,2,3"))?;
        values.iter().try_for_each(|value| append(&cluster, topic, 0, value))?;
        for path in files.iter().map(|file| cluster.path(&format!("b1/{topic}-0/{file}"))) {
            earlier.push((fs::read(&path)?, path));
        }
        semel(&cluster, &format!("topic delete --yes {topic}"))?;
        semel(&cluster, &format!("topic create {topic} --assign 0=1,2,3"))?;
        ["a", "b"].iter().try_for_each(|value| append(&cluster, topic, 0, value))?;
    }
    stop(&mut cluster, 0)?;
    earlier.into_iter().try_for_each(|(bytes, path)| fs::write(path, bytes))?;
    cluster.start_broker(0)?;
    for topic in ["d", "longer", "shorter"] {
        cluster.await_in_sync(topic, 3)?;
        cluster.await_same_bytes(topic, 0)?;
        await_values(&cluster, topic, 0, "ab")?;
    }
    Ok(())
}

#[test]
fn a_directory_from_before_a_truncation_does_not_lead() -> Result<()> {
    let mut cluster = Cluster::of(1, 2, &[])?;
    semel(&cluster, "topic create t --assign 0=1,2 --set min.insync.replicas=1")?;
    append(&cluster, "t", 0, "a")?;
    cluster.stop_broker(1)?;
    append(&cluster, "t", 0, "x")?;
    cluster.stop_broker(0)?;
    let (log, older) = (cluster.path("b1/t-0"), cluster.path("older"));
    ensure!(Command::new("cp").arg("-a").args([&log, &older]).status()?.success());
    cluster.start_broker(1)?;
    wait::until("the election", LIMIT, || Ok(semel(&cluster, "topic elect-leaders --yes t --unclean").ok()))?;
    append(&cluster, "t", 0, "b")?;
    cluster.start_broker(0)?;
    cluster.await_in_sync("t", 2)?;
    cluster.stop_broker(1)?;
    cluster.stop_broker(0)?;

    fs::remove_dir_all(&log)?;
    fs::rename(&older, &log)?;
    cluster.start_broker(0)?;
    cluster.start_broker(1)?;
    cluster.await_in_sync("t", 2)?;
    cluster.await_same_bytes("t", 0)?;
    await_values(&cluster, "t", 0, "ab")
}
