//! Settings of transactions and of the producers that a partition remembers.

use anyhow::{Context as _, Result};
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_tests::{clock, requests};

use super::cases::{QUIET, all, becomes, each, same, stays, takes_at_least};
use super::members::patiently;
use super::node::{Node, Topic, sized};

/// The answer to an older client's transactional batch for a partition that it has not added.
fn unannounced_batch(node: &Node) -> Result<E> {
    let mut topic = node.topic(&[])?;
    let producer = topic.client.init_transactions(&topic.name)?;
    Ok(patiently(|| topic.client.produce_in(9, &topic.name, producer, &topic.name, 0, 0))?.0)
}

#[test]
fn a_transaction_timeout_above_the_maximum_is_refused() -> Result<()> {
    each(&[1, 5_000_000], |max_ms| {
        let node = Node::start(&[&format!("transaction.max.timeout.ms={max_ms}")])?;
        node.await_coordinator(1)?;
        let (mut client, refused) = (node.client()?, E::InvalidTransactionTimeout);
        each(
            &[(0, refused), (max_ms, E::None), (max_ms + 1, refused)],
            |(transaction_timeout_ms, expected)| {
                let request = requests::init_producer_id(&node.unique_name(), transaction_timeout_ms);
                same(patiently(|| Ok((client.ask(4, request.clone())?.error_code, ())))?.0, expected)
            },
        )
    })
}

#[test]
fn an_unannounced_batch_enters_a_partition_only_without_verification() -> Result<()> {
    each(&[(true, E::InvalidTxnState), (false, E::None)], |(verifies, expected)| {
        let node = Node::start(&[&format!("transaction.partition.verification.enable={verifies}")])?;
        same(unannounced_batch(&node)?, expected)
    })
}

#[test]
fn verification_changes_while_the_broker_runs() -> Result<()> {
    let node = Node::start(&[])?;
    each(&[("false", E::None), ("true", E::InvalidTxnState)], |(value, expected)| {
        node.set_default("transaction.partition.verification.enable", Some(value))?;
        becomes(expected, || unannounced_batch(&node))
    })
}

/// Appends a batch of a new idempotent producer.
pub(super) fn append_idempotent(topic: &mut Topic) -> Result<()> {
    let producer = topic.conn.init_producer_id()?;
    topic.append(&sized(clock::unix_ms(), 1).by(producer, 0))
}

pub(super) fn producer_count(topic: &mut Topic) -> Result<usize> {
    let topics = vec![m::describe_producers::TopicRequest {
        name: topic.name.as_str().into(),
        partition_indexes: vec![0],
    }];
    let answer = topic.client.ask(0, m::DescribeProducersRequest { topics })?;
    Ok(answer.topics[0].partitions[0].active_producers.len())
}

/// Registers a new transactional id, and waits until its coordinator has forgotten it.
pub(super) fn await_id_expiry(node: &Node) -> Result<()> {
    let (mut client, id) = (node.client()?, node.unique_name());
    client.init_transactions(&id)?;
    let request = m::DescribeTransactionsRequest { transactional_ids: vec![id.into()] };
    becomes(E::TransactionalIdNotFound, || {
        Ok(client.ask(0, request.clone())?.transaction_states[0].error_code)
    })
}

#[test]
fn idle_producers_and_transactional_ids_last_until_their_expiration() -> Result<()> {
    let node = Node::start(&[
        "producer.id.expiration.ms=1500",
        "producer.id.expiration.check.interval.ms=50",
        "transactional.id.expiration.ms=1500",
        "transaction.remove.expired.transaction.cleanup.interval.ms=50",
    ])?;
    let mut topic = node.topic(&[])?;
    topic.client.init_transactions("first")?;
    all([
        takes_at_least(1500, || {
            append_idempotent(&mut topic).and_then(|()| becomes(0, || producer_count(&mut topic)))
        })
        .context("the producer"),
        takes_at_least(1500, || await_id_expiry(&node)).context("the transactional id"),
    ])
}

#[test]
fn the_expiration_of_producers_changes_while_the_broker_runs() -> Result<()> {
    let node = Node::start(&["producer.id.expiration.check.interval.ms=50"])?;
    let mut topic = node.topic(&[])?;
    append_idempotent(&mut topic)?;
    stays(1, QUIET, || producer_count(&mut topic))?;
    node.set_default("producer.id.expiration.ms", Some("1"))?;
    becomes(0, || producer_count(&mut topic))
}

/// An EndTxn arrives through a connection that its producer has left, while the next transaction is open.
#[test]
fn semel_refuses_a_late_end_only_with_the_guard() -> Result<()> {
    each(&[(true, E::CoordinatorLoadInProgress), (false, E::None)], |(guard, expected)| {
        let node = Node::start(&[&format!("semel.transaction.guard={guard}")])?;
        let (topic, mut older, mut newer) = (node.topic(&[])?.name, node.client()?, node.client()?);
        let producer = older.init_transactions("id")?;
        same(patiently(|| Ok((older.add_partition("id", producer, &topic, 0)?, ())))?.0, E::None)?;
        same(older.end(3, "id", producer, true)?.0, E::None)?;
        same(patiently(|| Ok((newer.add_partition("id", producer, &topic, 0)?, ())))?.0, E::None)?;
        same(older.end(3, "id", producer, true)?.0, expected)
    })
}

#[test]
fn semel_tells_clients_the_transaction_version_that_is_set() -> Result<()> {
    each(&[0, 1, 2], |version| {
        let node = Node::start(&[&format!("semel.transaction.version={version}")])?;
        let (client_software_name, client_software_version) = ("test".into(), "1".into());
        let request =
            m::ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() };
        let features = node.client()?.ask(3, request)?.finalized_features;
        let feature = features.iter().find(|feature| feature.name == "transaction.version");
        same(feature.map_or(0, |feature| feature.max_version_level), version)
    })
}
