//! Limits and quotas are the same by Kafka's protocol and by gRPC, and what a broker forwards says who asked.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use semel_tests::batch::Batch;
use semel_tests::node::Dev;
use semel_tests::wire::{Conn, code};
use semel_tests::{clock, requests, tools, wait};

/// Runs `semel` against the node, with `input` as its standard input.
fn semel(node: &Dev, arguments: &str, input: &[u8]) -> Result<tools::Output> {
    let file = node.scratch().join("input");
    fs::write(&file, input)?;
    tools::run(node.command(arguments.split(' '))?, Some(&file), Duration::from_secs(120))
}

#[test]
fn a_topic_allows_the_same_record_by_both() -> Result<()> {
    let mut node = Dev::start()?;
    let mut kafka = Conn::open(node.kafka())?;
    kafka.create_topic("large", 1, &[("max.message.bytes", "18000000")])?;
    let by_kafka = |kafka: &mut Conn, value: &[u8]| {
        kafka.produce("large", 0, &Batch::of(clock::unix_ms(), &[(None, Some(value))]).encode())
    };
    let (fits, too_large) = (vec![b'x'; 17_000_000], vec![b'x'; 18_000_000]);
    ensure!(by_kafka(&mut kafka, &fits)?.code == code::NONE);
    semel(&node, "produce large", &fits)?.ok()?;
    ensure!(by_kafka(&mut kafka, &too_large)?.code == code::MESSAGE_TOO_LARGE);
    let refused = semel(&node, "produce large", &too_large)?.ok().err().map(|error| format!("{error:#}"));
    ensure!(refused.as_ref().is_some_and(|why| why.contains("18000000")), "{refused:?}");

    let read = semel(&node, "consume large --from beginning -e -q", b"")?.ok()?;
    ensure!(read.lines().map(str::len).eq([fits.len(); 2]));
    ensure!(kafka.fetch("large", 0, 1, 1)?.records.len() > fits.len());
    node.stop()
}

#[test]
fn a_grpc_client_is_throttled_by_its_quota() -> Result<()> {
    let mut node = Dev::start()?;
    semel(&node, "topic create t --partitions 1", b"")?.ok()?;
    semel(&node, "quota set --default-user --produce 100000 --consume 100000", b"")?.ok()?;
    // Three batches, each worth a second of the quota.
    let records = [vec![b'x'; 100_000], vec![b'\n']].concat().repeat(3);
    for (command, input) in
        [("produce t --batch-bytes 1000", &*records), ("consume t --from beginning -e -q", b"")]
    {
        let began = clock::now();
        let said = semel(&node, command, input)?.ok()?;
        ensure!(began.elapsed() > Duration::from_millis(1500), "{command}: {:?}", began.elapsed());
        ensure!(command.starts_with("produce") || said.as_bytes() == records);
    }
    node.stop()
}

#[test]
fn controllers_and_coordinators_are_told_who_asks() -> Result<()> {
    let mut node = Dev::start_with(&[
        "--log",
        "info,semel_node::transport::grpc=debug,semel_coordinators::runtime=debug",
    ])?;
    let mut kafka = Conn::open(node.kafka())?;
    kafka.create_topic("t", 1, &[])?;
    semel(&node, "topic delete t --yes", b"")?.ok()?;
    let mut client = semel_tests::typed::Client::open(node.kafka())?;
    let request = requests::init_producer_id("payer", 60_000);
    wait::until("a coordinator's answer", Duration::from_secs(60), || {
        Ok(client.ask(4, request.clone())?.error_code.is_none().then_some(()))
    })?;
    node.stop()?;
    let log = fs::read_to_string(node.scratch().join("node.log"))?;
    for (request, listener) in
        [("CreateTopics", "PLAINTEXT"), ("DeleteTopics", "GRPC"), ("InitProducerId", "PLAINTEXT")]
    {
        let parts = ["forwarded request", request, listener, "ANONYMOUS", "/127.0.0.1"];
        ensure!(log.lines().any(|line| parts.iter().all(|part| line.contains(part))), "{parts:?} in:\n{log}");
    }
    Ok(())
}
