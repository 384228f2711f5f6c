//! The runbook for a full disk, rehearsed on each supported file system.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use semel_tests::batch::Batch;
use semel_tests::cluster::{Cluster, Node};
use semel_tests::disk::{FileSystem, SmallDisk};
use semel_tests::node::Dev;
use semel_tests::programs::Programs;
use semel_tests::wire::{Conn, LIMIT, code};
use semel_tests::{clock, http, programs, wait};

use crate::health::remedies::rehearse;

const KAFKA_STORAGE_ERROR: i16 = 56;
const DAY_MS: i64 = 86_400_000;
const SHARDS: [(&str, &str); 2] =
    [("offsets.topic.num.partitions", "2"), ("transaction.state.log.num.partitions", "2")];

/// The runbook's commands for the topic `TOPIC`, whose records are three days old.
const RETENTION: &[&str] = &["topic alter TOPIC --set retention.ms=1d --yes"];
const DELETE_RECORDS: &[&str] = &["topic delete-records TOPIC --all-partitions --before -1d --yes"];
const PURGE: &[&str] = &["topic delete TOPIC --yes", "topic purge TOPIC --yes"];

fn semel(server: SocketAddr, words: &str) -> Result<String> {
    programs::semel(server, words)?.ok().with_context(|| words.to_owned())
}

fn apply(server: SocketAddr, remedy: &[&str], topic: &str) -> Result<()> {
    remedy.iter().try_for_each(|words| semel(server, &words.replace("TOPIC", topic)).map(drop))
}

fn produce(at: SocketAddr, topic: &str, partition: i32, bytes: usize) -> Result<i16> {
    let batch = Batch::of(clock::unix_ms() - 3 * DAY_MS, &[(None, Some(&vec![b'x'; bytes]))]);
    Ok(Conn::open(at)?.produce(topic, partition, &batch.encode())?.code)
}

fn await_code(at: SocketAddr, topic: &str, partition: i32, bytes: usize, wanted: i16) -> Result<()> {
    wait::until(format!("code {wanted} for {topic}-{partition}"), LIMIT, || {
        Ok((produce(at, topic, partition, bytes)? == wanted).then_some(()))
    })
}

/// 12 MiB, in one segment.
fn write_bulk(at: SocketAddr, topic: &str) -> Result<()> {
    (0..24).try_for_each(|_| await_code(at, topic, 0, 512 << 10, code::NONE))
}

/// Every role shares the disk, which something else fills to its last block, again whenever the node has left some.
fn one_process(kind: FileSystem) -> Result<()> {
    let settings = SHARDS.map(|(name, value)| format!("--set={name}={value}"));
    let mut dev = Dev::planned(Programs::default(), &settings.each_ref().map(String::as_str))?;
    let Some(disk) = SmallDisk::mount_as(&dev.data(), kind)? else { return Ok(()) };
    dev.launch()?;
    let (kafka, grpc) = (dev.kafka(), dev.addresses().grpc);
    semel(grpc, "topic create kept --partitions 2")?;
    type Stop = fn(&mut Dev) -> Result<()>;
    let rounds: [(Option<Stop>, _); 3] =
        [(Some(Dev::kill), RETENTION), (Some(Dev::stop), DELETE_RECORDS), (None, PURGE)];
    let mut kept = 0;
    for (round, (stop, remedy)) in rounds.into_iter().enumerate() {
        let bulk = format!("bulk-{round}");
        semel(grpc, &format!("topic create {bulk} --partitions 1"))?;
        write_bulk(kafka, &bulk)?;
        let producer = Conn::open(kafka)?.init_producer_id()?;
        let numbered = |sequence| {
            Batch::of(clock::unix_ms() - 3 * DAY_MS, &[(None, Some(b"x"))]).by(producer, sequence).encode()
        };
        ensure!(Conn::open(kafka)?.produce(&bulk, 0, &numbered(0))?.code == code::NONE);
        // In turn, so that they go through the journal.
        for partition in [0, 1, 0, 1] {
            await_code(kafka, "kept", partition, 100_000, code::NONE)?;
            kept += 1;
        }
        disk.fill()?;
        if let Some(stop) = stop {
            stop(&mut dev)?;
            disk.fill()?;
            dev.launch().context("a start on a full disk")?;
            disk.fill()?;
        }
        await_code(kafka, &bulk, 0, 1, KAFKA_STORAGE_ERROR)?;
        // Not OUT_OF_ORDER_SEQUENCE_NUMBER for the batch behind a refused one.
        for sequence in [1, 2] {
            assert_eq!(Conn::open(kafka)?.produce(&bulk, 0, &numbered(sequence))?.code, KAFKA_STORAGE_ERROR);
        }
        let read = semel(grpc, &format!("consume kept --group g{round} --exit-at-end"))?;
        ensure!(read.lines().count() == kept, "{} of {kept} records", read.lines().count());

        let client = || {
            let answer = produce(kafka, "kept", 0, 1)?;
            ensure!(answer == code::NONE, "error code {answer}");
            Ok(())
        };
        rehearse("disk_full", &grpc, remedy[0].trim_end_matches(" --yes"), client, |_| {
            apply(grpc, remedy, &bulk)
        })?;
        kept += 1;
        disk.relieve()?;
    }
    dev.stop()
}

#[test]
fn one_process_starts_reads_and_frees_space_on_ext4() -> Result<()> {
    one_process(FileSystem::Ext4)
}

#[test]
fn one_process_starts_reads_and_frees_space_on_btrfs() -> Result<()> {
    one_process(FileSystem::Btrfs)
}

#[test]
fn long_one_process_starts_reads_and_frees_space_on_xfs() -> Result<()> {
    one_process(FileSystem::Xfs)
}

/// The disks of all three replicas are full. Those that have stepped aside must still learn what they may delete.
fn all_replicas(kind: FileSystem) -> Result<()> {
    let mut cluster = Cluster::planned(Programs::default(), [1, 3, 0], &[])?;
    let disks = ["b1", "b2", "b3"].map(|name| SmallDisk::mount_as(&cluster.path(name), kind));
    let Some(disks) = disks.into_iter().collect::<Result<Option<Vec<_>>>>()? else { return Ok(()) };
    cluster.start_nodes(&cluster.nodes())?;
    let grpc = cluster.grpc_of(0);
    let leader = |topic: &str| cluster.leader_of(topic, 0).map(|index| cluster.kafka_of(index));
    for (round, remedy) in [RETENTION, DELETE_RECORDS, PURGE].into_iter().enumerate() {
        let (bulk, kept) = (format!("bulk-{round}"), format!("kept-{round}"));
        for topic in [&bulk, &kept] {
            semel(grpc, &format!("topic create {topic} --assign 0=1,2,3 --set min.insync.replicas=2"))?;
            cluster.await_in_sync(topic, 3)?;
        }
        write_bulk(leader(&bulk)?, &bulk)?;
        await_code(leader(&kept)?, &kept, 0, 1, code::NONE)?;
        disks.iter().try_for_each(SmallDisk::fill)?;
        cluster.await_in_sync(&bulk, 2)?;
        cluster.await_in_sync(&kept, 2)?;
        ensure!(semel(grpc, &format!("consume {kept} --exit-at-end"))? == "x\n");

        apply(grpc, remedy, &bulk)?;
        cluster.await_in_sync(&kept, 3).with_context(|| format!("after {remedy:?}"))?;
        await_code(leader(&kept)?, &kept, 0, 1, code::NONE)?;
        disks.iter().try_for_each(SmallDisk::relieve)?;
    }
    cluster.halt()
}

#[test]
fn long_replicas_that_are_all_full_serve_reads_and_free_space() -> Result<()> {
    [FileSystem::Ext4, FileSystem::Xfs, FileSystem::Btrfs].into_iter().try_for_each(all_replicas)
}

/// The leader's only segment ends in a batch that is not committed, as its follower has no space for it.
#[test]
fn retention_frees_a_full_follower_that_holds_a_write_up() -> Result<()> {
    let mut cluster =
        Cluster::planned(Programs::default(), [1, 2, 0], &[("replica.lag.time.max.ms", "2000")])?;
    let Some(disk) = SmallDisk::mount_as(&cluster.path("b2"), FileSystem::Ext4)? else { return Ok(()) };
    cluster.start_nodes(&cluster.nodes())?;
    let (kafka, grpc) = (cluster.kafka_of(0), cluster.grpc_of(0));
    semel(grpc, "topic create bulk --assign 0=1,2 --set min.insync.replicas=2")?;
    cluster.await_in_sync("bulk", 2)?;
    write_bulk(kafka, "bulk")?;
    disk.fill()?;
    let batch = Batch::of(clock::unix_ms() - 3 * DAY_MS, &[(None, Some(&vec![b'x'; 900 << 10]))]);
    for _ in 0..6 {
        semel_tests::typed::Client::open(kafka)?.produce_acked(9, 1, None, "bulk", 0, &batch)?;
    }
    cluster.await_in_sync("bulk", 1)?;
    apply(grpc, RETENTION, "bulk")?;
    cluster.await_in_sync("bulk", 2)?;
    await_code(kafka, "bulk", 0, 1, code::NONE)?;
    cluster.halt()
}

/// A controller and both coordinators, each with a disk of its own.
fn other_roles(kind: FileSystem) -> Result<()> {
    let mut cluster = Cluster::planned(Programs::default(), [1, 1, 1], &SHARDS)?;
    let nodes = [Node::Controller(0), Node::Coordinator(0), Node::Coordinator(1)];
    let disks = nodes.map(|node| SmallDisk::mount_as(&cluster.path(&cluster.name(node)), kind));
    let Some(disks) = disks.into_iter().collect::<Result<Option<Vec<_>>>>()? else { return Ok(()) };
    cluster.start_nodes(&cluster.nodes())?;
    let (kafka, grpc, page) = (cluster.kafka(), cluster.grpc_of(0), cluster.http_of(nodes[0]));
    let await_gauge = |value: u8| {
        let line = format!("semel_controller_disk_full {value}");
        wait::until(&line, LIMIT, || Ok(http::get(page, "/metrics")?.1.contains(&line).then_some(())))
    };
    for (round, stop) in [Cluster::kill_node, Cluster::stop_node].into_iter().enumerate() {
        disks.iter().try_for_each(SmallDisk::fill)?;
        nodes.iter().rev().try_for_each(|node| stop(&mut cluster, *node))?;
        disks.iter().try_for_each(SmallDisk::fill)?;
        cluster.start_nodes(&nodes)?;
        disks.iter().try_for_each(SmallDisk::fill)?;
        semel(grpc, &format!("topic create t{round} --partitions 100"))?;
        await_gauge(1)?;
        await_code(kafka, &format!("t{round}"), 0, 1, code::NONE)?;
        semel(grpc, "txn list")?;
        ensure!(semel(grpc, &format!("consume t{round} --group g --exit-at-end"))? == "x\n");
    }
    disks[0].relieve()?;
    await_gauge(0)?;
    cluster.halt()
}

#[test]
fn long_controllers_and_coordinators_start_and_work_on_full_disks() -> Result<()> {
    [FileSystem::Ext4, FileSystem::Xfs, FileSystem::Btrfs].into_iter().try_for_each(other_roles)
}
