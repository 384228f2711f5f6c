//! Topics that get more partitions, and groups that meet dropped duplicates.

use anyhow::{Context as _, Result, ensure};
use semel_client_core::producer::partition_for_key;
use semel_kafka_wire::{ErrorCode, messages as m};
use semel_proto::v1::{PublishRecord, PublishResult, Subscription, subscription::Start};
use semel_tests::batch::Batch;
use semel_tests::node::Dev;
use semel_tests::typed::Client;
use semel_tests::wire::{Conn, LIMIT};
use semel_tests::{clock, wait};

use super::FEW_SHARDS;
use super::stubs::{KEYS, Stubs, keyed, record, subscription};
use crate::group_protocol::fetch_offset;

fn grow(node: &Dev, count: i32) -> Result<ErrorCode> {
    let topics =
        vec![m::create_partitions::CreatePartitionsTopic { name: "t".into(), count, assignments: None }];
    let request = m::CreatePartitionsRequest { topics, timeout_ms: 30_000, validate_only: false };
    let code = Client::open(node.kafka())?.ask(3, request)?.results[0].error_code;
    if code.is_none() {
        Conn::open(node.kafka())?.await_topic("t", count)?;
    }
    Ok(code)
}

fn await_offset(node: &Dev, offset: i64) -> Result<()> {
    let mut client = Client::open(node.kafka())?;
    let id = client.topic_id("t")?;
    wait::until(format!("offset {offset}"), LIMIT, || {
        Ok(fetch_offset(&mut client, 7, "g", "t", id, false)
            .is_ok_and(|(_, told)| told == offset)
            .then_some(()))
    })
}

#[test]
fn a_repeat_finds_its_key_after_partitions_were_added() -> Result<()> {
    let node = Dev::start_with(&FEW_SHARDS)?;
    let stubs = Stubs::new(node.addresses().grpc, None)?;
    stubs.create("t", (1, 1), &[KEYS])?;
    let mut stored = Vec::new();
    for (orders, partitions) in [(30, 3), (60, 4), (90, 7), (120, 8)] {
        let results = stubs.publish((0..orders).map(|order| keyed("t", order)).collect(), orders == 90)?;
        ensure!(results.starts_with(&stored) && results[stored.len()..].iter().all(|one| !one.duplicate));
        stored = results.into_iter().map(|one| PublishResult { duplicate: true, ..one }).collect();
        assert_eq!(grow(&node, partitions)?, ErrorCode::None);
    }
    // A repeat that names the partition which the former number gave.
    let moved = stored.iter().take_while(|one| one.partition == 0).count();
    let late = PublishRecord { partition: Some(0), ..keyed("t", moved) };
    ensure!(stubs.publish(vec![late], false)?[0].duplicate);
    assert_eq!(stubs.values("t", 8)?.len(), 120);

    let of_kafka =
        Batch::with_headers(clock::unix_ms(), &[((None, None), vec![("idempotency-key", Some(b"k"))])]);
    assert_eq!(Client::open(node.kafka())?.produce_batch(9, None, "t", 0, &of_kafka)?.0, ErrorCode::None);
    assert_eq!(grow(&node, 9)?, ErrorCode::None);
    assert_eq!(Client::open(node.kafka())?.produce_batch(9, None, "t", 8, &of_kafka)?.0, ErrorCode::None);
    assert_eq!(stubs.values("t", 9)?.len(), 121);
    Ok(())
}

#[test]
fn an_overtaken_attempt_is_refused_also_after_a_restart() -> Result<()> {
    let mut node = Dev::start_with(&FEW_SHARDS)?;
    let stubs = Stubs::new(node.addresses().grpc, None)?;
    stubs.create("t", (1, 1), &[KEYS])?;
    assert_eq!(grow(&node, 4)?, ErrorCode::None);
    let stored = stubs.publish((0..20).map(|order| keyed("t", order)).collect(), false)?;
    // With five partitions, this key's hash leads to the first one again.
    let is_back = |order: usize| partition_for_key(order.to_string().as_bytes(), 5).get() == 0;
    let moved =
        (0..20).find(|order| stored[*order].partition != 0 && is_back(*order)).context("a key")?.to_string();
    assert_eq!(grow(&node, 5)?, ErrorCode::None);
    node.kill()?;
    node.launch()?;

    let stubs = Stubs::new(node.addresses().grpc, None)?;
    stubs.publish((20..40).map(|order| keyed("t", order)).collect(), false)?;
    stubs.publish(
        (40..60).map(|order| PublishRecord { partition: Some(0), ..keyed("t", order) }).collect(),
        false,
    )?;
    let late = |key: &str| {
        let key = Some(key.as_bytes());
        let mut late =
            Batch::with_headers(clock::unix_ms(), &[((None, key), vec![("idempotency-key", key)])]).encode();
        // Placed by hash, among one partition.
        late[12..16].copy_from_slice(&(-2_i32).to_be_bytes());
        stubs.produce("t", 0, late)
    };
    assert_eq!(late(&moved)?.duplicates.len(), 1);
    // Its repeat may still be on its way to another partition.
    let has_left = |order: usize| partition_for_key(order.to_string().as_bytes(), 4).get() != 0;
    let unstored = (100..200).find(|order| has_left(*order) && is_back(*order)).context("a new key")?;
    assert_eq!(
        super::refusal(late(&unstored.to_string()), tonic::Code::Aborted)?.reason,
        "IDEMPOTENCY_KEY_MOVED"
    );
    assert_eq!(stubs.values("t", 5)?.len(), 60);
    Ok(())
}

#[test]
fn a_group_that_began_at_the_latest_reads_added_partitions_from_their_start() -> Result<()> {
    let node = Dev::start_with(&FEW_SHARDS)?;
    let stubs = Stubs::new(node.addresses().grpc, None)?;
    stubs.create("t", (1, 1), &[])?;
    stubs.publish(vec![record("t", "old")], false)?;
    let subscribe =
        || stubs.subscribe(Subscription { start: Start::Latest.into(), ..subscription("g", "t") });
    let mut stream = subscribe()?;
    await_offset(&node, 1)?;
    stream.close()?;
    // A reset leaves no metadata, and the next stream acknowledges nothing.
    stubs.commit("g", "t", 0)?;
    let mut stream = subscribe()?;
    stream.until_records(1)?;
    stream.close()?;
    grow(&node, 2)?;
    stubs.publish(vec![PublishRecord { partition: Some(1), ..record("t", "new") }], false)?;
    let mut stream = subscribe()?;
    stream.until_records(2)?;
    ensure!(stream.values().contains(&"new".to_owned()));
    stream.records.iter().for_each(|record| stream.ack(record, Vec::new()));

    // It also commits its way over an aborted record and its marker.
    let mut client = Client::open(node.kafka())?;
    let producer = client.init_transactions("x")?;
    client.produce_in(12, "x", producer, "t", 0, 0)?;
    client.end(5, "x", producer, false)?;
    await_offset(&node, 3)
}

#[test]
fn a_committed_offset_moves_over_the_duplicates_that_end_a_log() -> Result<()> {
    let node = Dev::start_with(&FEW_SHARDS)?;
    let stubs = Stubs::new(node.addresses().grpc, None)?;
    stubs.create("t", (1, 1), &[KEYS])?;
    for orders in [["a", "a"], ["b", "a"], ["a", "b"]] {
        stubs.publish(orders.map(|order| keyed("t", order)).into(), false)?;
    }
    Client::open(node.kafka())?.find_group("g")?;
    for (committed, told) in [(1, 1), (3, 6), (2, 2)] {
        wait::until("the commit", LIMIT, || Ok(stubs.commit("g", "t", committed).ok()))?;
        await_offset(&node, told)?;
    }
    Ok(())
}
