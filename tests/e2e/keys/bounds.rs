//! The broker's bounds on the memory and the disk space of keys, and keys that are damaged on disk.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use semel_tests::cluster::{Cluster, Node};
use semel_tests::node::Dev;
use semel_tests::wire::{Conn, LIMIT};
use semel_tests::{disk, http, wait};

use super::{KEYS_ON, start, writer::Writer};
use crate::health::remedies::rehearse;

fn words(keys: Range<u32>) -> String {
    keys.map(|key| format!("{key}=v")).collect::<Vec<_>>().join(" ")
}

/// The files of the sealed keys in a partition's directory.
fn runs(log: &Path) -> Result<Vec<PathBuf>> {
    disk::files(log, "keys")
}

/// Flips a bit in the first entry of a small run.
fn damage(log: &Path) -> Result<PathBuf> {
    let run = runs(log)?.pop().context("sealed keys")?;
    let mut bytes = fs::read(&run)?;
    bytes[4096] ^= 1;
    fs::write(&run, bytes)?;
    Ok(run)
}

#[test]
fn semel_keeps_keys_beyond_its_memory_on_disk() -> Result<()> {
    const KEYS: u32 = 36_000;
    let mut node = Dev::set(&["semel.idempotency.memory.bytes=65536"])?;
    Conn::open(node.kafka())?.create_topic("keyed", 1, &[KEYS_ON])?;
    let (mut writer, http) = (Writer::anonymous(node.kafka(), "keyed")?, node.addresses().http);
    // Each batch is more than the memory, and the second time it is answered with the offset of the first.
    for _ in 0..2 {
        for first in (0..KEYS).step_by(1000) {
            assert_eq!(writer.send(&words(first..first + 1000))?, first.to_string());
        }
    }
    wait::until("sealed and merged keys", LIMIT, || {
        let memory = http::metric(http, "semel_idempotency_memory_bytes")?;
        Ok((memory <= 65536.0 && runs(&node.partition_dir("keyed", 0)?)?.len() < 15).then_some(()))
    })?;
    ensure!(http::metric(http, "semel_idempotency_keys")? == f64::from(KEYS));
    ensure!(http::metric(http, "semel_idempotency_disk_bytes")? >= f64::from(KEYS * 50));
    assert_eq!(writer.send(&words(KEYS..KEYS + 1))?, KEYS.to_string());
    node.stop()
}

#[test]
fn semel_refuses_new_keys_rather_than_forget_one() -> Result<()> {
    let mut node = Dev::set(&["semel.idempotency.disk.bytes=65536"])?;
    Conn::open(node.kafka())?.create_topic("keyed", 1, &[KEYS_ON])?;
    let mut writer = Writer::anonymous(node.kafka(), "keyed")?;
    assert_eq!(writer.send(&words(0..1400))?, "0");
    assert_eq!(writer.send("new=v")?, "NotEnoughReplicas IDEMPOTENCY_KEYS_FULL");
    ensure!(writer.message.contains("semel.idempotency.disk.bytes of 65536"), "{}", writer.message);
    wait::for_text("clients_refused", LIMIT, || Ok(http::get(node.addresses().http, "/readyz")?.1))?;
    assert_eq!((writer.send("7=v")?.as_str(), writer.send("=v")?.as_str()), ("7", "1400"));
    let client = || {
        let answer = writer.send("new=v")?;
        ensure!(answer == "1401", "{answer}");
        Ok(())
    };
    rehearse("clients_refused", &node.addresses().grpc, "raise the limit", client, |_| {
        node.semel("config set semel.idempotency.disk.bytes=1000000")?.ok().map(drop)
    })?;
    node.stop()
}

#[test]
fn semel_rebuilds_damaged_keys_from_the_log() -> Result<()> {
    let mut node = start()?;
    assert_eq!(Writer::anonymous(node.kafka(), "keyed")?.send("=v a=1 b=1")?, "0");
    node.stop()?;
    let run = damage(&node.partition_dir("keyed", 0)?)?;
    node.launch()?;
    Conn::open(node.kafka())?.await_topic("keyed", 1)?;
    let mut writer = Writer::anonymous(node.kafka(), "keyed")?;
    let answer = wait::until("the keys to be rebuilt", LIMIT, || {
        Ok(Some(writer.send("b=1")?).filter(|answer| !answer.starts_with("KafkaStorageError")))
    })?;
    assert_eq!((answer.as_str(), writer.read()?.as_str()), ("2", "0=v 1=1 2=1"));
    ensure!(!run.exists());
    node.stop()
}

#[test]
fn long_a_leader_whose_keys_are_damaged_hands_over_and_gets_them_back() -> Result<()> {
    let mut cluster = Cluster::of(1, 2, &[])?;
    let create =
        "topic create keyed --assign 0=1,2 --set min.insync.replicas=1 --set semel.idempotency.keys=true";
    cluster.semel(30, &create.split(' ').collect::<Vec<_>>())?.ok()?;
    cluster.await_in_sync("keyed", 2)?;
    Conn::open(cluster.kafka_of(0))?.await_topic("keyed", 1)?;
    let mut writer = Writer::anonymous(cluster.kafka_of(0), "keyed")?;
    assert_eq!(writer.send("=v a=1")?, "0");
    ensure!(writer.client.delete_before("keyed", 0, -1)?.1 == 2);
    let run = damage(&cluster.path("b1/keyed-0"))?;
    ensure!(writer.send("a=1")?.starts_with("KafkaStorageError"), "{}", writer.message);

    let http = cluster.http_of(Node::Broker(0));
    wait::until("a copy of the keys", LIMIT, || {
        Ok((http::metric(http, "semel_damaged_replicas_given_up_total")? == 1.0 && !run.exists())
            .then_some(()))
    })?;
    cluster.await_in_sync("keyed", 2)?;
    cluster.stop_broker(1)?;
    let answer = wait::until("the first broker to lead again", LIMIT, || {
        Ok(Some(writer.send("a=1")?).filter(|answer| !answer.starts_with("NotLeader")))
    })?;
    assert_eq!((answer.as_str(), writer.send("b=1")?.as_str()), ("1", "2"));
    cluster.stop()
}

#[test]
fn long_appends_go_on_while_keys_are_switched_and_the_next_leader_knows_them() -> Result<()> {
    let mut cluster = Cluster::of(1, 2, &[])?;
    let create = "topic create keyed --assign 0=1,2 --set min.insync.replicas=1";
    cluster.semel(30, &create.split(' ').collect::<Vec<_>>())?.ok()?;
    cluster.await_in_sync("keyed", 2)?;
    Conn::open(cluster.kafka_of(0))?.await_topic("keyed", 1)?;
    let mut writer = Writer::anonymous(cluster.kafka_of(0), "keyed")?;
    // Far less than it takes for a follower that is stuck to leave the in-sync replicas.
    writer.timeout_ms = 5000;
    for (word, is_on) in [("a=1", true), ("b=1", false), ("c=1", true)] {
        writer.client.set_configs(2, "keyed", &[(KEYS_ON.0, if is_on { "true" } else { "false" })])?;
        wait::until("the setting to act", LIMIT, || {
            let (first, again): (i64, i64) = (writer.send(word)?.parse()?, writer.send(word)?.parse()?);
            Ok(((first == again) == is_on).then_some(()))
        })?;
    }
    let stored = writer.send("d=1")?;
    cluster.stop_broker(0)?;
    let mut next = Writer::anonymous(cluster.kafka_of(1), "keyed")?;
    let answer = wait::until("the next leader", LIMIT, || {
        Ok(Some(next.send("d=1")?).filter(|answer| !answer.starts_with("NotLeader")))
    })?;
    assert_eq!(answer, stored);
    cluster.stop()
}
