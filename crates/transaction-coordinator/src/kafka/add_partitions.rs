//! AddPartitionsToTxn: from clients up to version 3, from brokers later, for several transactions at a time.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use semel_coordinator_runtime::Unavailable;
use semel_kafka_wire::{
    ErrorCode,
    messages::add_partitions_to_txn::{
        AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
        AddPartitionsToTxnResult, AddPartitionsToTxnTopic, AddPartitionsToTxnTopicResult,
        AddPartitionsToTxnTransaction,
    },
};
use semel_model::{PartitionIndex, ProducerEpoch, ProducerId, TopicName};
use semel_txn::{AddPartitions, Partition, Producer, Reply, Request, TransactionVersion, VerifyPartitions};

use super::{Asked, refusal, unexpected};
use crate::front::{Front, Shards};

/// The first version whose clients know PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;
/// The first version that brokers send.
const FROM_BROKERS: i16 = 4;
/// The first version whose senders know TRANSACTION_ABORTABLE (KIP-890).
const ABORTABLE_FROM: i16 = 5;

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

async fn one<S: Shards>(
    front: &Front<S>,
    asked: &Asked,
    transaction: AddPartitionsToTxnTransaction,
) -> Result<AddPartitionsToTxnResult, Unavailable> {
    let outcome = outcome_of(front, asked, &transaction).await?;
    let topic_results = transaction.topics.into_iter().map(|topic| results(topic, &outcome)).collect();
    Ok(AddPartitionsToTxnResult { transactional_id: transaction.transactional_id, topic_results })
}

/// One code for all partitions, or the partitions that the transaction has and a code for the others.
enum Outcome {
    All(ErrorCode),
    Only(BTreeSet<Partition>, ErrorCode),
}

async fn outcome_of<S: Shards>(
    front: &Front<S>,
    asked: &Asked,
    transaction: &AddPartitionsToTxnTransaction,
) -> Result<Outcome, Unavailable> {
    let mut partitions = BTreeSet::new();
    for topic in &transaction.topics {
        let Ok(name) = TopicName::new(&topic.name) else {
            return Ok(Outcome::All(ErrorCode::InvalidTopicException));
        };
        partitions.extend(
            topic
                .partitions
                .iter()
                .map(|index| Partition { topic: name.clone(), index: PartitionIndex(*index) }),
        );
    }
    let id = (&*transaction.transactional_id).into();
    let producer = Producer {
        id: ProducerId(transaction.producer_id),
        epoch: ProducerEpoch(transaction.producer_epoch),
    };
    let from_client = asked.version < FROM_BROKERS;
    let request = if transaction.verify_only {
        Request::VerifyPartitions(VerifyPartitions { id, producer, partitions })
    } else {
        let version = if from_client { TransactionVersion::V0 } else { TransactionVersion::V2 };
        let sent = asked.sent.filter(|_| from_client);
        Request::AddPartitions(AddPartitions { id, producer, partitions, version, sent })
    };
    Ok(match front.ask(asked.shard, request).await {
        Ok(Reply::Done) => Outcome::All(ErrorCode::None),
        Ok(Reply::Verified(touched)) => {
            let abortable = asked.version >= ABORTABLE_FROM;
            let other = if abortable { ErrorCode::TransactionAbortable } else { ErrorCode::InvalidTxnState };
            Outcome::Only(touched, other)
        }
        Ok(Reply::Unproven) => Outcome::All(ErrorCode::ConcurrentTransactions),
        Ok(reply) => Outcome::All(unexpected(&reply)),
        Err(failure) => Outcome::All(refusal(failure, asked.version, FENCED_FROM)?),
    })
}

fn results(topic: AddPartitionsToTxnTopic, outcome: &Outcome) -> AddPartitionsToTxnTopicResult {
    let code_of = |index: i32| match outcome {
        Outcome::All(code) => *code,
        Outcome::Only(touched, other) => {
            let is_touched = touched
                .iter()
                .any(|partition| partition.index.0 == index && partition.topic.as_str() == &*topic.name);
            if is_touched { ErrorCode::None } else { *other }
        }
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
