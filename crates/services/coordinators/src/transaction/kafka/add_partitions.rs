//! AddPartitionsToTxn: from clients up to version 3, from brokers later, for several transactions at a time.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use semel_kafka_wire::{
    ErrorCode,
    messages::add_partitions_to_txn::{
        AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
        AddPartitionsToTxnResult, AddPartitionsToTxnTopic, AddPartitionsToTxnTopicResult,
        AddPartitionsToTxnTransaction,
    },
};
use semel_model::{LeaderEpoch, PartitionIndex, TopicId, TopicName, TopicPartition};
use semel_proto::internal::v1::PartitionLeadership;
use semel_txn::{
    AddPartitions, Partition, Reply, Request, TransactionVersion, deferred::was_deleted, placing::Address,
    verification,
};

use super::{Asked, producer, refusal, unexpected};
use crate::{
    runtime::Unavailable,
    transaction::front::{Front, Shards},
};

/// The first version whose clients know PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;
/// The first version that brokers send.
const FROM_BROKERS: i16 = 4;

pub(super) async fn answer<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: AddPartitionsToTxnRequest,
) -> Result<AddPartitionsToTxnResponse, Unavailable> {
    if asked.version >= FROM_BROKERS {
        let each = request.transactions.into_iter().map(|transaction| one(front, &asked, transaction));
        let results_by_transaction = try_join_all(each).await?;
        return Ok(AddPartitionsToTxnResponse { results_by_transaction, ..Default::default() });
    }
    let transaction = AddPartitionsToTxnTransaction {
        transactional_id: request.v3_and_below_transactional_id,
        producer_id: request.v3_and_below_producer_id,
        producer_epoch: request.v3_and_below_producer_epoch,
        verify_only: false,
        topics: request.v3_and_below_topics,
    };
    let result = one(front, &asked, transaction).await?;
    Ok(AddPartitionsToTxnResponse {
        results_by_topic_v3_and_below: result.topic_results,
        ..Default::default()
    })
}

/// Whether the broker that asks has not heard that a topic was deleted. No marker would end what it appends there.
pub(super) fn names_deleted<S: Shards>(front: &Front<S>, leaderships: &[PartitionLeadership]) -> bool {
    let image = front.shards().image();
    leaderships.iter().any(|one| {
        one.topic_id[..].try_into().is_ok_and(|id| {
            let partition =
                TopicPartition { topic: TopicId::from_bytes(id), partition: PartitionIndex(one.partition) };
            was_deleted(&image, Address { partition, leader_epoch: LeaderEpoch(one.leader_epoch) })
        })
    })
}

pub(super) async fn not_leader<S: Shards>(
    _: &Front<S>,
    _: Asked,
    _: AddPartitionsToTxnRequest,
) -> Result<AddPartitionsToTxnResponse, Unavailable> {
    Ok(AddPartitionsToTxnResponse { error_code: ErrorCode::NotLeaderOrFollower, ..Default::default() })
}

async fn one<S: Shards>(
    front: &Front<S>,
    asked: &Asked,
    transaction: AddPartitionsToTxnTransaction,
) -> Result<AddPartitionsToTxnResult, Unavailable> {
    let outcome = outcome_of(front, asked, &transaction).await?;
    let topic_results = transaction.topics.into_iter().map(|topic| results(topic, &outcome)).collect();
    Ok(AddPartitionsToTxnResult { transactional_id: transaction.transactional_id, topic_results })
}

/// The shard's reply, or one error for all partitions.
type Outcome = Result<Reply, ErrorCode>;

async fn outcome_of<S: Shards>(
    front: &Front<S>,
    asked: &Asked,
    transaction: &AddPartitionsToTxnTransaction,
) -> Result<Outcome, Unavailable> {
    let mut partitions = BTreeSet::new();
    for topic in &transaction.topics {
        let Ok(name) = TopicName::new(&topic.name) else {
            return Ok(Err(ErrorCode::InvalidTopicException));
        };
        partitions.extend(
            topic
                .partitions
                .iter()
                .map(|index| Partition { topic: name.clone(), index: PartitionIndex(*index) }),
        );
    }
    let id = (&*transaction.transactional_id).into();
    let producer = producer(transaction.producer_id, transaction.producer_epoch);
    let request = if asked.version < FROM_BROKERS {
        let version = TransactionVersion::V0;
        Request::AddPartitions(AddPartitions { id, producer, partitions, version, sent: asked.sent })
    } else {
        verification::request(id, producer, partitions, transaction.verify_only)
    };
    Ok(match front.ask(asked.shard, request).await {
        Ok(reply) => Ok(reply),
        Err(failure) => Err(refusal(failure, asked.version, FENCED_FROM)?),
    })
}

fn results(topic: AddPartitionsToTxnTopic, outcome: &Outcome) -> AddPartitionsToTxnTopicResult {
    // Kafka returns TRANSACTION_ABORTABLE in every version that can verify.
    let version = verification::ABORTABLE_FROM;
    let code_of = |index: i32| match outcome {
        Ok(reply) => verification::partition_error(reply, &topic.name, PartitionIndex(index), version)
            .unwrap_or_else(|| unexpected(reply)),
        Err(code) => *code,
    };
    let results_by_partition = topic
        .partitions
        .iter()
        .map(|index| AddPartitionsToTxnPartitionResult {
            partition_index: *index,
            partition_error_code: code_of(*index),
        })
        .collect();
    AddPartitionsToTxnTopicResult { name: topic.name, results_by_partition }
}
