//! A position that has outlived its log is an error for every reader.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use semel_client::{
    Cluster, Config, ConsumerConfig, ConsumerError, Offset, PartitionIndex, ReadOptions, Reset,
    TopicPartition, v1,
};
use semel_tests::http;
use semel_tests::node::{Dev, free_port};
use semel_tests::wire::LIMIT;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use super::{Store, semel, text};

async fn connect(node: &Dev) -> Result<Cluster> {
    let config = Config { attempts: u32::MAX, operation_timeout: LIMIT, ..Config::default() };
    Ok(Cluster::connect(&[node.addresses().grpc.to_string()], config).await?)
}

/// The first response of a reader of the topic `t`.
fn fetch(node: &Dev, log_id: &str, from: i64) -> Result<v1::FetchResponse> {
    Runtime::new()?.block_on(async {
        let options = ReadOptions::new("t", PartitionIndex(0), Offset(from));
        let mut reader = connect(node).await?.read(ReadOptions { log_id: log_id.to_owned(), ..options });
        loop {
            let response = timeout(LIMIT, reader.next()).await?.context("a response")??;
            if response.records.as_ref().is_some_and(|all| !all.records.is_empty()) {
                return Ok(response);
            }
        }
    })
}

#[test]
fn a_reader_that_has_seen_what_a_restore_loses_is_told_where_to_continue() -> Result<()> {
    let store = Store::new()?;
    let rest = SocketAddr::from(([127, 0, 0, 1], free_port()?));
    let events =
        |last: String| http::events(rest, &format!("/v1/topics/t/records?limit=1&last_event_id={last}"));
    let mut node = store.node(&format!("--rest={rest}"))?;
    let at = node.addresses().grpc;
    semel(at, "topic create t -p 1", "")?;
    semel(at, "produce t", "kept")?;
    let cut = store.next_cut()?;
    semel(at, "produce t", "lost")?;
    let first_log = fetch(&node, "", 1)?.log_id;
    let flags = format!("--cluster-id={} --cut {}", text(&cut["cluster_id"]), cut["cut"]);
    store.replace_as_given(&mut node, &flags)?;
    semel(at, "produce t", "new")?;

    let refusal = format!("{:#}", fetch(&node, &first_log, 2).unwrap_err());
    ensure!(refusal.contains("another reader at offset 1"), "{refusal}");
    let second_log = fetch(&node, &first_log, 1)?.log_id;
    assert_ne!(second_log, first_log);
    let refused = events(format!("{first_log}:1"))?;
    ensure!(
        refused.contains("TOPIC_RESTORED") && refused.contains(&format!("resume at {second_log}:0")),
        "{refused}"
    );
    let page = |offset| http::get(rest, &format!("/v1/topics/t/records?offset={offset}&log_id={first_log}"));
    assert_eq!([page(2)?.0, page(1)?.0], [410, 200]);
    ensure!(page(1)?.1.contains(&second_log));
    let resumed = events(format!("{first_log}:0"))?;
    ensure!(resumed.contains("new") && resumed.contains(&format!("id: {second_log}:")), "{resumed}");

    // Another restore of the same cut has none of the first one's records, whatever their offsets are.
    store.replace_as_given(&mut node, &flags)?;
    semel(at, "produce t", "newer")?;
    ensure!(format!("{:#}", fetch(&node, &second_log, 1).unwrap_err()).contains("another restore"));
    ensure!(events(format!("{second_log}:0"))?.contains("INCONSISTENT_TOPIC_ID"));

    store.replace_as_given(&mut node, &format!("{flags} --offset-gap 100"))?;
    semel(at, "produce t", "newest")?;
    ensure!(events(format!("{first_log}:1"))?.contains("newest"));
    Ok(())
}

#[test]
fn a_running_consumer_that_is_ahead_of_a_restore_does_not_start_over() -> Result<()> {
    let (store, runtime) = (Store::new()?, Runtime::new()?);
    let mut node = store.node("")?;
    let at = node.addresses().grpc;
    semel(at, "topic create t -p 1", "")?;
    semel(at, "produce t", "kept")?;
    let cut = store.next_cut()?;
    semel(at, "produce t", "lost")?;
    runtime.block_on(async {
        let config = ConsumerConfig { reset: Reset::Earliest, ..ConsumerConfig::default() };
        let (mut consumer, mut read) = (connect(&node).await?.consumer(config)?, 0);
        consumer.assign([TopicPartition::new("t", 0)])?;
        while read < 2 {
            read += timeout(LIMIT, consumer.poll()).await??.len();
        }
        store.replace_as_given(&mut node, &format!("--cut {}", cut["cut"]))?;
        loop {
            match timeout(LIMIT, consumer.poll()).await? {
                Err(ConsumerError::Restored { .. }) => return Ok(()),
                polled => ensure!(polled?.is_empty(), "a record was read twice"),
            }
        }
    })
}

#[test]
fn a_reader_of_whatever_is_left_begins_at_the_start_that_has_just_moved() -> Result<()> {
    let node = Dev::start()?;
    let at = node.addresses().grpc;
    semel(at, "topic create t -p 1", "")?;
    semel(at, "produce t", "a\nb")?;
    semel(at, "topic delete-records t -p 0 --before 1 --yes", "")?;
    ensure!(fetch(&node, "", 0).is_err());
    Runtime::new()?.block_on(async {
        let options = ReadOptions::new("t", PartitionIndex(0), Offset::ZERO);
        let mut reader =
            connect(&node).await?.read(ReadOptions { begins_with_what_is_left: true, ..options });
        let response = timeout(LIMIT, reader.next()).await?.context("a response")??;
        assert_eq!(response.records.unwrap_or_default().records[0].offset, 1);
        Ok(())
    })
}

#[test]
fn a_running_consumer_does_not_carry_its_position_into_a_new_topic_of_the_same_name() -> Result<()> {
    let (node, runtime) = (Dev::start()?, Runtime::new()?);
    let at = node.addresses().grpc;
    semel(at, "topic create t -p 1", "")?;
    semel(at, "produce t", "a")?;
    runtime.block_on(async {
        let mut consumer = connect(&node).await?.consumer(ConsumerConfig::default())?;
        let partitions = [TopicPartition::new("t", 0)];
        consumer.assign(partitions.clone())?;
        while timeout(LIMIT, consumer.poll()).await??.is_empty() {}
        // So that it asks for nothing until the new topic is longer than its position.
        consumer.pause(partitions.clone())?;
        semel(at, "topic delete t --yes", "")?;
        semel(at, "topic create t -p 1", "")?;
        semel(at, "produce t", "b\nc")?;
        consumer.resume(partitions)?;
        loop {
            match timeout(LIMIT, consumer.poll()).await? {
                Err(ConsumerError::Gone { offset: Offset(1), .. }) => return Ok(()),
                Err(ConsumerError::NoPartition { .. }) => {}
                polled => ensure!(polled?.is_empty(), "a record was skipped"),
            }
        }
    })
}
