//! With nothing set, no record is lost, doubled or false. The only settings here shorten waits.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use semel_tests::batch::Batch;
use semel_tests::cluster::{Cluster, Kind};
use semel_tests::disk::SmallDisk;
use semel_tests::node::Dev;
use semel_tests::programs::{self, Programs};
use semel_tests::wire::{Conn, LIMIT, code};
use semel_tests::{clock, wait};

use crate::health::remedies::rehearse;

const DAY_MS: i64 = 86_400_000;
const NOT_ENOUGH_REPLICAS: i16 = 19;
const FEW_SHARDS: [(&str, &str); 2] =
    [("offsets.topic.num.partitions", "2"), ("transaction.state.log.num.partitions", "2")];
const QUICK: [&str; 6] = [
    "--set=offsets.topic.num.partitions=2",
    "--set=transaction.state.log.num.partitions=2",
    "--set=log.retention.check.interval.ms=250",
    "--set=offsets.retention.check.interval.ms=100",
    "--set=log.segment.delete.delay.ms=0",
    "--set=group.initial.rebalance.delay.ms=0",
];

fn semel(server: SocketAddr, words: &str) -> Result<String> {
    programs::semel(server, words)?.ok().with_context(|| words.to_owned())
}

fn health(server: SocketAddr) -> Result<String> {
    Ok(programs::semel(server, "cluster health")?.stdout)
}

fn send(at: SocketAddr, topic: &str, time_ms: i64, value: &[u8]) -> Result<i16> {
    Ok(Conn::open(at)?.produce(topic, 0, &Batch::of(time_ms, &[(None, Some(value))]).encode())?.code)
}

fn store(at: SocketAddr, topic: &str, time_ms: i64, value: &[u8]) -> Result<()> {
    wait::until(format!("a write to {topic}"), LIMIT, || {
        Ok((send(at, topic, time_ms, value)? == code::NONE).then_some(()))
    })
}

fn store_numbers(at: SocketAddr, topic: &str, mut numbers: Range<u32>) -> Result<()> {
    numbers.try_for_each(|number| store(at, topic, clock::unix_ms(), number.to_string().as_bytes()))
}

fn lines(numbers: Range<u32>) -> String {
    numbers.map(|number| number.to_string() + "\n").collect()
}

fn await_empty(server: SocketAddr, topic: &str) -> Result<()> {
    let read = || programs::semel(server, &format!("consume {topic} -eq -c 1 --format %o"));
    wait::until(format!("retention in {topic}"), LIMIT, || {
        Ok(read()?.ok().is_ok_and(|out| out.is_empty()).then_some(()))
    })
}

/// Restarts the node with a clock that is so far ahead.
fn restart_after(node: &mut Dev, ms: i64) -> Result<()> {
    node.stop()?;
    node.use_programs(Programs::default().with_clock_at(clock::unix_ms() + ms)?);
    node.launch()
}

#[test]
fn topics_get_three_replicas_as_brokers_join_and_then_need_two() -> Result<()> {
    let mut cluster = Cluster::of(1, 1, &FEW_SHARDS)?;
    Kind::ALL.into_iter().try_for_each(|kind| cluster.add(kind).map(drop))?;
    let first = cluster.grpc_of(0);
    for words in ["topic create orders", "topic create scratch -r 1", "queue create billing --topic orders"] {
        semel(first, words)?;
    }
    store_numbers(cluster.kafka_of(0), "orders", 0..10)?;
    ensure!(semel(first, "consume orders -g team -c 4")? == lines(0..4));
    cluster.add_broker()?;
    cluster.add_broker()?;
    for topic in ["orders", "__queue.billing", "__consumer_offsets"] {
        cluster.await_in_sync(topic, 3)?;
    }
    wait::for_text("healthy", LIMIT, || {
        semel(first, "cluster health --min-free-disk 0").or(Ok(String::new()))
    })?;
    ensure!(cluster.partitions("scratch")?[0]["replicas"] == serde_json::json!([1]));
    ensure!(semel(first, "config get min.insync.replicas --topic orders")?.trim() == "2");
    ensure!(semel(first, "topic create later")?.contains("3 replicas"));

    cluster.kill_broker(0)?;
    cluster.await_in_sync("orders", 2)?;
    ensure!(semel(cluster.grpc_of(1), "consume orders -g team -c 6")? == lines(4..10));
    let leader = cluster.leader_of("orders", 0)?;
    cluster.kill_broker(3 - leader)?;
    cluster.await_in_sync("orders", 1)?;
    wait::until("a refusal", LIMIT, || {
        let code = send(cluster.kafka_of(leader), "orders", clock::unix_ms(), b"one copy")?;
        ensure!(code != code::NONE, "a record on one disk was acknowledged");
        Ok((code == NOT_ENOUGH_REPLICAS).then_some(()))
    })
}

#[test]
fn health_names_a_topic_with_one_replica_until_that_is_confirmed() -> Result<()> {
    let mut cluster = Cluster::of(1, 1, &FEW_SHARDS)?;
    let server = cluster.grpc_of(0);
    semel(server, "topic create cache")?;
    semel(server, "auto-reassign pause")?;
    ensure!(!health(server)?.contains("topics_unreplicated"), "one broker can do no better");
    cluster.add_broker()?;
    wait::for_text("topics_unreplicated", LIMIT, || health(server))?;
    semel(server, "cluster health --for-restart")?;
    semel(server, "topic alter cache -r 1")?;
    let causes = health(server)?;
    ensure!(!causes.contains("cache"), "{causes}");
    Ok(())
}

#[test]
fn a_team_that_is_away_misses_nothing_and_an_abandoned_group_holds_nothing_for_ever() -> Result<()> {
    let mut node = Dev::start_with(&QUICK)?;
    let (kafka, server) = (node.kafka(), node.addresses().grpc);
    semel(server, "topic create orders abandoned unread")?;
    semel(server, "topic create chosen --set retention.ms=7d")?;
    for topic in ["orders", "abandoned", "unread", "chosen"] {
        store_numbers(kafka, topic, 0..10)?;
    }
    for (topic, group) in [("orders", "team"), ("abandoned", "gone"), ("chosen", "warned")] {
        ensure!(semel(server, &format!("consume {topic} -g {group} -c 4"))? == lines(0..4));
    }

    semel(server, "topic create wide -p 2")?;
    store_numbers(kafka, "wide", 0..1)?;
    semel(server, "consume wide -g team -c 1")?;
    let late = Batch::of(clock::unix_ms(), &[(None, Some(b"late"))]);
    ensure!(Conn::open(kafka)?.produce("wide", 1, &late.encode())?.code == code::NONE);

    restart_after(&mut node, 21 * DAY_MS)?;
    await_empty(server, "unread")?;
    await_empty(server, "chosen")?;
    wait::for_text("retention_held", LIMIT, || health(server))?;
    ensure!(semel(server, "consume orders -g team -c 6")? == lines(4..10));
    await_empty(server, "orders")?;
    ensure!(
        semel(server, "consume wide -g team -e")? == "late\n",
        "the group had no offset in that partition"
    );
    wait::for_text("for group gone", LIMIT, || health(server))?;

    restart_after(&mut node, 31 * DAY_MS)?;
    await_empty(server, "abandoned")?;
    store_numbers(kafka, "orders", 10..11)?;
    for words in [
        "consume abandoned -g gone -c 1",
        "consume chosen -g warned -c 1",
        "copy chosen unread --id one -g warned",
    ] {
        let stopped = node.semel(words)?;
        ensure!(stopped.code == Some(1) && stopped.stderr.contains("offset 4 of"), "{words}: {stopped:?}");
    }
    semel(server, "group reset-offsets gone --topic abandoned --to earliest --yes")?;
    ensure!(semel(server, "consume abandoned -g gone -e")?.is_empty());
    Ok(())
}

#[test]
fn a_record_with_an_old_timestamp_is_kept_for_seven_days_from_its_append() -> Result<()> {
    let mut node = Dev::start_with(&QUICK)?;
    let (kafka, server) = (node.kafka(), node.addresses().grpc);
    semel(server, "topic create backfill")?;
    semel(server, "topic create chosen --set retention.ms=7d")?;
    for days in [0, 6] {
        restart_after(&mut node, days * DAY_MS)?;
        if days == 0 {
            store(kafka, "backfill", clock::unix_ms() - 400 * DAY_MS, b"old")?;
        }
        // Twice, so that a whole pass of retention lies between.
        for _ in 0..2 {
            store(kafka, "chosen", clock::unix_ms() - 400 * DAY_MS, b"old")?;
            await_empty(server, "chosen")?;
        }
        ensure!(semel(server, "consume backfill -eq")? == "old\n");
    }
    let refused = node.semel("topic alter backfill --set retention.ms=30d")?;
    ensure!(refused.code == Some(1) && refused.stderr.contains("older than 30 d"), "{refused:?}");
    // A restart must not make the records young again.
    let segment = node.partition_dir("backfill", 0)?.join("00000000000000000000.log");
    let appended_at = segment.metadata()?.modified()?;
    restart_after(&mut node, 0)?;
    ensure!(segment.metadata()?.modified()? == appended_at);
    restart_after(&mut node, 8 * DAY_MS)?;
    await_empty(server, "backfill")
}

fn store_bulk(at: SocketAddr, topic: &str, time_ms: i64) -> Result<()> {
    (0..20).try_for_each(|_| store(at, topic, time_ms, &vec![b'x'; 900 << 10]))
}

/// Something else takes all but a tenth of the disk. Returns its file.
fn crowd(node: &Dev) -> Result<PathBuf> {
    let path = node.data().join("ballast");
    let mut file = File::create(&path)?;
    while !node.semel("cluster health --min-free-disk 10")?.stdout.contains("disk_nearly_full") {
        file.write_all(&vec![0; 2 << 20])?;
        file.sync_all()?;
    }
    Ok(path)
}

fn on_small_disk() -> Result<Option<(Dev, SmallDisk)>> {
    let mut node = Dev::planned(Programs::default(), &QUICK)?;
    let Some(disk) = SmallDisk::mount(&node.data(), 96)? else { return Ok(None) };
    node.launch()?;
    Ok(Some((node, disk)))
}

#[test]
fn a_backlog_that_fills_the_disk_stops_only_its_own_topic() -> Result<()> {
    let Some((mut node, _disk)) = on_small_disk()? else { return Ok(()) };
    let (kafka, server) = (node.kafka(), node.addresses().grpc);
    semel(server, "topic create jobs other --set retention.ms=1h")?;
    semel(server, "queue create idle --topic jobs")?;
    store_bulk(kafka, "jobs", clock::unix_ms() - DAY_MS)?;
    crowd(&node)?;
    let client = || {
        ensure!(send(kafka, "jobs", clock::unix_ms() - DAY_MS, b"x")? == code::NONE);
        Ok(())
    };
    rehearse("queue_backlog_fills_disk", &server, "delete the queue", client, |_| {
        store(kafka, "other", clock::unix_ms(), b"x")?;
        ensure!(semel(server, "consume jobs -q -c 1 --format %o")? == "0");
        semel(server, "queue delete idle --yes").map(drop)
    })?;
    node.stop()
}

#[test]
fn groups_and_deleted_topics_give_up_the_space_that_a_disk_needs() -> Result<()> {
    let Some((mut node, _disk)) = on_small_disk()? else { return Ok(()) };
    let server = node.addresses().grpc;
    semel(server, "topic create small bulk read")?;
    store_numbers(node.kafka(), "small", 0..1)?;
    store_bulk(node.kafka(), "bulk", clock::unix_ms())?;
    semel(server, "topic delete small bulk --yes")?;
    restart_after(&mut node, DAY_MS / 2)?;
    ensure!(semel(server, "topic deleted")?.contains("bulk"));
    let ballast = crowd(&node)?;
    wait::until("a purge", LIMIT, || Ok((!semel(server, "topic deleted")?.contains("bulk")).then_some(())))?;
    fs::remove_file(ballast)?;
    semel(server, "topic restore small")?;
    ensure!(semel(server, "consume small -c 1")? == "0\n");

    store_bulk(node.kafka(), "read", clock::unix_ms())?;
    semel(server, "consume read -g slow -c 1 --format %o")?;
    restart_after(&mut node, 9 * DAY_MS)?;
    wait::for_text("for group slow", LIMIT, || health(server))?;
    crowd(&node)?;
    await_empty(server, "read")?;
    wait::for_text("read-0: group slow", LIMIT, || health(server))?;
    node.stop()
}

#[test]
fn a_cluster_creates_no_topic_for_a_client_and_a_new_topic_outranks_its_namesake() -> Result<()> {
    let mut cluster = Cluster::of(1, 1, &FEW_SHARDS)?;
    let server = cluster.grpc_of(0);
    let metadata = semel_kafka_wire::messages::MetadataRequest {
        topics: Some(vec![semel_kafka_wire::messages::metadata::MetadataRequestTopic {
            name: Some("ordrs".into()),
            ..Default::default()
        }]),
        allow_auto_topic_creation: true,
        ..Default::default()
    };
    semel_tests::typed::Client::open(cluster.kafka())?.ask(9, metadata)?;
    let epoch = || anyhow::Ok(cluster.partitions("orders")?[0]["leader_epoch"].as_i64());
    semel(server, "topic create orders")?;
    ensure!(!semel(server, "topic list")?.contains("ordrs"));
    let before = epoch()?;
    semel(server, "topic delete orders --yes")?;
    semel(server, "topic create orders")?;
    ensure!(epoch()? > before, "librdkafka would keep the old topic's leader");
    store_numbers(cluster.kafka(), "orders", 0..3)?;
    ensure!(semel(server, "consume orders -eq")? == lines(0..3));

    // A consumer that was running commits what it has read in the deleted topic.
    cluster.add(Kind::Group)?;
    semel(server, "consume orders -g other -eq")?;
    let mut client = semel_tests::typed::Client::open(cluster.kafka())?;
    for (leader_epoch, is_accepted) in [(0, false), (1, true)] {
        let mut commit = semel_tests::requests::offset_commit("team", "orders", 2, "");
        commit.topics[0].partitions[0].committed_leader_epoch = leader_epoch;
        let code = wait::until("the coordinator", LIMIT, || {
            let code = client.ask(8, commit.clone())?.topics[0].partitions[0].error_code;
            Ok(Some(code).filter(|code| !semel_tests::typed::is_early(*code)))
        })?;
        ensure!(code.is_none() == is_accepted, "epoch {leader_epoch}: {code:?}");
    }
    Ok(())
}

#[test]
fn a_cutover_waits_out_the_pauses_of_a_slow_producer() -> Result<()> {
    let (source, node) = (Dev::start_with(&QUICK)?, Dev::start_with(&QUICK)?);
    let server = node.addresses().grpc;
    source.semel("topic create orders")?.ok()?;
    store_numbers(source.kafka(), "orders", 0..1)?;
    semel(server, &format!("mirror create m --from {} --topics orders", source.kafka()))?;
    let await_copy = |count| {
        wait::until("the copy", LIMIT, || {
            Ok(semel(server, "consume orders -eq").is_ok_and(|read| read == lines(0..count)).then_some(()))
        })
    };
    await_copy(1)?;
    // Each of these takes the quiet time of 2 s, and together they are the producer's pause.
    for _ in 0..2 {
        semel(server, "mirror cutover m --dry-run")?;
    }
    store_numbers(source.kafka(), "orders", 1..2)?;
    await_copy(2)?;
    let early = node.semel("mirror cutover m --wait 0")?;
    ensure!(early.code == Some(1) && early.stderr.contains("longest pause"), "{early:?}");
    semel(server, "mirror cutover m --quiet-for 100ms").map(drop)
}
