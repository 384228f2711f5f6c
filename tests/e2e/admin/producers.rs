//! DescribeProducers on followers, and `kafka-transactions find-hanging` on top of it.

use anyhow::{Result, ensure};
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_tests::batch::{Batch, Producer};
use semel_tests::cluster::Cluster;
use semel_tests::typed::{Client, TRANSACTIONAL};
use semel_tests::wire::LIMIT;
use semel_tests::{clock, wait};

use super::tool;

const HOUR_MS: i64 = 3_600_000;

/// Two replicas of `t` with a transaction that no coordinator knows, open since an hour; and its producer.
fn with_a_hanging_transaction() -> Result<(Cluster, Producer)> {
    let cluster = Cluster::of(1, 2, &[("transaction.partition.verification.enable", "false")])?;
    cluster.create_topic("t", 1, 2)?;
    cluster.await_in_sync("t", 2)?;
    let mut leader = Client::open(cluster.kafka_of(cluster.leader_of("t", 0)?))?;
    let producer = Producer { id: 4711, epoch: 0 };
    let mut batch = Batch::of(clock::unix_ms() - HOUR_MS, &[(None, Some(b"x"))]).by(producer, 0);
    batch.attributes |= TRANSACTIONAL;
    wait::until("the append", LIMIT, || {
        Ok(leader.produce_batch(9, Some("lost"), "t", 0, &batch)?.0.is_none().then_some(()))
    })?;
    Ok((cluster, producer))
}

#[test]
fn every_replica_describes_its_producers() -> Result<()> {
    let (cluster, producer) = with_a_hanging_transaction()?;
    for broker in 0..2 {
        let topics =
            vec![m::describe_producers::TopicRequest { name: "t".into(), partition_indexes: vec![0, 1] }];
        let response =
            Client::open(cluster.kafka_of(broker))?.ask(0, m::DescribeProducersRequest { topics })?;
        let [hosted, unknown] = &response.topics[0].partitions[..] else { anyhow::bail!("{response:?}") };
        let open: Vec<_> = hosted
            .active_producers
            .iter()
            .map(|one| (one.producer_id, one.current_txn_start_offset))
            .collect();
        ensure!(hosted.error_code == E::None && open == [(producer.id, 0)], "broker {broker}: {hosted:?}");
        ensure!(unknown.error_code == E::UnknownTopicOrPartition, "{unknown:?}");
    }
    Ok(())
}

#[test]
fn long_kafkas_tool_finds_a_hanging_transaction_on_every_replica() -> Result<()> {
    let (cluster, producer) = with_a_hanging_transaction()?;
    for id in 1..=2 {
        let found =
            tool("TransactionsCommand", cluster.kafka(), &format!("find-hanging --broker-id {id}"))?.ok()?;
        let rows: Vec<Vec<&str>> =
            found.lines().skip(1).map(|row| row.split_whitespace().take(3).collect()).collect();
        ensure!(rows == [["t", "0", &producer.id.to_string()]], "broker {id}: {found}");
    }
    cluster.stop()
}
