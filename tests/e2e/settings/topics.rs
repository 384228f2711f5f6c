//! Settings of the creation of topics, the coordinators' topics included.

use anyhow::{Context as _, Result};
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_tests::requests;

use super::cases::{QUIET, all, becomes, each, same, stays};
use super::members::commit;
use super::node::{INT_MAX, Node, metadata};

const OFFSETS: &str = "__consumer_offsets";
const TRANSACTIONS: &str = "__transaction_state";

/// Creates a topic with the defaults; gives the error and the number of partitions.
fn create_with_defaults(node: &Node) -> Result<(E, i32)> {
    let topic = requests::new_topic("defaults", -1, -1);
    let answer =
        node.client()?.ask(5, m::CreateTopicsRequest { topics: vec![topic], ..Default::default() })?;
    let topic = answer.topics.first().context("a topic in the response")?;
    Ok((topic.error_code, topic.num_partitions))
}

#[test]
fn topics_are_created_with_the_defaults_that_are_set() -> Result<()> {
    let node =
        Node::start(&["auto.create.topics.enable=true", "num.partitions=3", "default.replication.factor=1"])?;
    let mut client = node.client()?;
    same(create_with_defaults(&node)?, (E::None, 3))?;
    becomes(3, || Ok(metadata(&mut client, "automatic", true)?.partitions.len()))?;
    drop(node);

    let node = Node::start(&["auto.create.topics.enable=false", "num.partitions=1"])?;
    let mut client = node.client()?;
    same(create_with_defaults(&node)?, (E::None, 1))?;
    stays(E::UnknownTopicOrPartition, QUIET, || Ok(metadata(&mut client, "automatic", true)?.error_code))
}

#[test]
fn replication_factors_beyond_the_brokers_create_nothing() -> Result<()> {
    let node = Node::start(&[
        "default.replication.factor=2",
        "offsets.topic.replication.factor=2",
        "transaction.state.log.replication.factor=2",
    ])?;
    let mut client = node.client()?;
    same(create_with_defaults(&node)?.0, E::InvalidReplicationFactor)?;
    each(&[(0, OFFSETS), (1, TRANSACTIONS)], |(key_type, topic)| {
        let request = m::FindCoordinatorRequest { key: "any".into(), key_type, ..Default::default() };
        stays((E::CoordinatorNotAvailable, 0), QUIET, || {
            Ok((
                client.ask(3, request.clone())?.error_code,
                metadata(&mut client, topic, false)?.partitions.len(),
            ))
        })
    })
}

#[test]
fn a_minimum_in_sync_above_the_replication_factor_counts_as_all_replicas() -> Result<()> {
    let node = Node::start(&[])?;
    node.set_default("min.insync.replicas", Some("2"))?;
    node.topic(&[])?.append_aged(&[0])?;
    node.topic(&[("min.insync.replicas", INT_MAX)])?.append_aged(&[0])
}

/// Writes a little over a mebibyte to one partition of each coordinator's topic; gives the most segments of a partition of each.
fn fill_internal_topics(node: &Node) -> Result<[usize; 2]> {
    let (topic, mut client, long) = (node.topic(&[])?, node.client()?, "x".repeat(30_000));
    node.await_coordinator(0)?;
    for _ in 0..40 {
        same(commit(&mut client, &long, &topic.name, "")?, E::None)?;
        client.init_transactions(&long)?;
    }
    let mut most = |name| -> Result<usize> {
        let mut topic = node.existing(name)?;
        let partitions = metadata(&mut client, name, false)?.partitions;
        partitions.iter().try_fold(0, |most, partition| {
            topic.partition = partition.partition_index;
            Ok(topic.segments()?.len().max(most))
        })
    };
    Ok([most(OFFSETS)?, most(TRANSACTIONS)?])
}

#[test]
fn the_coordinators_topics_have_the_partitions_and_segments_that_are_set() -> Result<()> {
    let cases = [
        (["offsets.topic.num.partitions=2", "offsets.topic.segment.bytes=1048576"], [2, 1]),
        (["transaction.state.log.num.partitions=2", "transaction.state.log.segment.bytes=1048576"], [1, 2]),
    ];
    each(&cases, |(settings, expected)| {
        let node = Node::start(&settings)?;
        let (segments, mut client) = (fill_internal_topics(&node)?, node.client()?);
        let mut partitions = |topic| metadata(&mut client, topic, false).map(|topic| topic.partitions.len());
        all([
            same(segments, expected).context("segments"),
            same([partitions(OFFSETS)?, partitions(TRANSACTIONS)?], expected).context("partitions"),
        ])
    })
}

#[test]
fn semel_raises_the_coordinators_segment_size_to_the_least_of_a_topic() -> Result<()> {
    let node = Node::start(&["offsets.topic.segment.bytes=1", "transaction.state.log.segment.bytes=1"])?;
    same(fill_internal_topics(&node)?, [2, 2])
}
