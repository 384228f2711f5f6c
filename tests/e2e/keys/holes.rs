//! Batches that have lost their duplicates are read like those that compaction has thinned.

use std::process::Command;

use anyhow::{Result, ensure};
use semel_client::v1::{self, Compression};
use semel_kafka_wire::Records;
use semel_tests::batch::{Batch, batches};
use semel_tests::node::{Dev, binary};
use semel_tests::wire::{Conn, LIMIT};
use semel_tests::{clock, requests, tools, wait};

use super::writer::{Grpc, Writer, batch};
use super::{KEYS_ON, start};

const CODECS: [Compression; 5] =
    [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

/// Leaves 6 records in each of the topics `trusting` and `rewriting`.
fn make_holes_under_every_codec(node: &Dev) -> Result<()> {
    let mut conn = Conn::open(node.kafka())?;
    let trusting = [KEYS_ON, ("semel.compressed.validation", "false")];
    let rewriting = [KEYS_ON, ("compression.type", "zstd"), ("message.timestamp.type", "LogAppendTime")];
    for (topic, settings) in [("trusting", &trusting[..]), ("rewriting", &rewriting)] {
        conn.create_topic(topic, 1, settings)?;
        let grpc = Grpc::open(node.addresses().grpc, topic)?;
        assert_eq!(grpc.send("a=a")?, "0");
        for (codec, base) in CODECS.into_iter().zip((1..).step_by(5)) {
            let mut producer = Writer::idempotent(node.kafka(), topic)?;
            let mut send = |words: String, count| {
                let idempotence = Some(producer.idempotence());
                producer.sequence += count;
                grpc.produce(v1::ProduceRequest {
                    compression: codec.into(),
                    idempotence,
                    ..grpc.request(&words)
                })
            };
            assert_eq!(send(format!("a=a@{base} {base}=b a=a"), 3)?, format!("{base} 0@0 2@0"));
            assert_eq!(send(format!("a=a {base}=b"), 2)?, format!("{} 0@0 1@{}", base + 3, base + 1));
        }
        assert_eq!(grpc.read()?, "0=a 2=b 7=b 12=b 17=b 22=b");
        // The Rust consumer reaches an end that no record stands before.
        let mut consume = Command::new(binary("semel")?);
        consume.args(["consume", topic, "--from", "beginning", "-e", "-q", "--server"]);
        consume.arg(node.addresses().grpc.to_string());
        assert_eq!(tools::run(consume, None, LIMIT)?.ok()?, "a\nb\nb\nb\nb\nb\n");
    }
    Ok(())
}

#[test]
fn semel_reads_and_recovers_holes_under_every_codec() -> Result<()> {
    let mut node = Dev::start()?;
    make_holes_under_every_codec(&node)?;
    node.kill()?;
    node.launch()?;
    Conn::open(node.kafka())?.await_topic("trusting", 1)?;
    assert_eq!(Grpc::open(node.addresses().grpc, "trusting")?.send("21=b =c")?, "26 0@22");
    node.stop()
}

#[test]
fn long_semel_lets_kafkas_tool_read_holes_under_every_codec() -> Result<()> {
    let mut node = Dev::start()?;
    make_holes_under_every_codec(&node)?;
    node.stop()?;
    assert_eq!(crate::dump_log::check(&node.partition_dir("trusting", 0)?, true)?, (1, 6));
    Ok(())
}

#[test]
fn semel_finds_no_dropped_record_by_its_time() -> Result<()> {
    let mut node = start()?;
    let (mut writer, now) = (Writer::idempotent(node.kafka(), "keyed")?, clock::unix_ms());
    for (time, words) in [(now, "a=1"), (now + 20, "a=1"), (now + 10, "a=1 b=1"), (now + 30, "b=1")] {
        let mut batch = batch(words);
        batch.timestamps = (time, time);
        writer.produce(&batch)?;
    }
    let mut conn = Conn::open(node.kafka())?;
    assert_eq!(conn.list_offset("keyed", 0, now + 1)?, (0, now + 10, 3));
    assert_eq!(conn.list_offset("keyed", 0, now + 11)?.2, -1);
    node.stop()
}

#[test]
fn semel_compacts_a_log_with_holes() -> Result<()> {
    let mut node = Dev::set(&["log.cleaner.backoff.ms=50"])?;
    let compacted =
        [KEYS_ON, ("cleanup.policy", "compact"), ("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0")];
    Conn::open(node.kafka())?.create_topic("t", 1, &compacted)?;
    let mut writer = Writer::idempotent(node.kafka(), "t")?;
    let send = |writer: &mut Writer, keys: &[&str]| {
        let records = keys.iter().map(|key| {
            let (whole, first) = (key.as_bytes(), &key.as_bytes()[..1]);
            ((Some(first), Some(whole)), vec![("idempotency-key", Some(whole))])
        });
        writer.produce(&Batch::with_headers(clock::unix_ms(), &records.collect::<Vec<_>>()))
    };
    for keys in [&["x1"][..], &["x1", "x2", "y1"], &["x2"], &["y2", "x1"]] {
        send(&mut writer, keys)?;
    }
    let mut fillers = (0..).map(|number| format!("z{number}"));
    wait::until("compaction", LIMIT, || {
        send(&mut writer, &[&fillers.next().unwrap_or_default()])?;
        Ok(writer.read()?.starts_with("2=x2 5=y2 ").then_some(()))
    })?;
    // Nor does a late duplicate bring an old value back.
    send(&mut writer, &["x1", "y1"])?;
    ensure!(!writer.read()?.contains("=x1"));
    node.stop()
}

#[test]
fn semel_sends_kafka_clients_no_batch_without_records() -> Result<()> {
    let mut node = start()?;
    let mut writer = Writer::idempotent(node.kafka(), "keyed")?;
    for words in ["a=1", "a=1", "a=1 a=1", "b=1 a=1 a=1", "b=1"] {
        writer.send(words)?;
    }
    for _start in 0..2 {
        // Each batch as its last offset, and whether it is a marker.
        for (version, fetch_offset, partition_max_bytes, expected) in [
            (10, 0, 9999, &[(0, false), (6, false)][..]),
            (10, 1, 1, &[(6, false)]),
            (10, 5, 9999, &[]),
            (11, 0, 9999, &[(0, false), (4, false)]),
            (11, 1, 1, &[(1, true)]),
            (11, 5, 9999, &[(7, true)]),
        ] {
            let request = requests::fetch("keyed", 0, fetch_offset, partition_max_bytes);
            let response = writer.client.ask(version, request)?;
            let Records::Bytes(bytes) = &response.responses[0].partitions[0].records else {
                anyhow::bail!("{response:?}")
            };
            let got: Vec<_> = batches(bytes).map(|one| (one.last_offset, one.attributes & 32 != 0)).collect();
            assert_eq!(got, expected, "version {version} from {fetch_offset}");
        }
        node.kill()?;
        node.launch()?;
        Conn::open(node.kafka())?.await_topic("keyed", 1)?;
        writer = Writer::anonymous(node.kafka(), "keyed")?;
    }
    node.stop()
}
