//! DescribeTransactions.

use futures::future::try_join_all;
use semel_kafka_wire::{
    KString,
    messages::describe_transactions::{
        DescribeTransactionsRequest, DescribeTransactionsResponse, TopicData, TransactionState,
    },
};
use semel_txn::{Describe, Description, Reply, Request};

use super::{Asked, refusal, unexpected};
use crate::{
    runtime::Unavailable,
    transaction::front::{Front, Shards},
};

pub(super) async fn answer<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: DescribeTransactionsRequest,
) -> Result<DescribeTransactionsResponse, Unavailable> {
    let each = request.transactional_ids.into_iter().map(|id| one(front, &asked, id));
    Ok(DescribeTransactionsResponse { transaction_states: try_join_all(each).await?, ..Default::default() })
}

async fn one<S: Shards>(
    front: &Front<S>,
    asked: &Asked,
    id: KString,
) -> Result<TransactionState, Unavailable> {
    let describe = Request::Describe(Describe { id: (&*id).into() });
    let refused = |error_code| TransactionState {
        error_code,
        transactional_id: id.clone(),
        producer_id: -1,
        producer_epoch: -1,
        transaction_start_time_ms: -1,
        ..Default::default()
    };
    Ok(match front.ask(asked.shard, describe).await {
        Ok(Reply::Described(description)) => state_of(&description),
        Ok(reply) => refused(unexpected(&reply)),
        Err(failure) => refused(refusal(failure, asked.version, 0)?),
    })
}

fn state_of(description: &Description) -> TransactionState {
    let mut topics: Vec<TopicData> = Vec::new();
    for partition in description.partitions.iter().filter(|_| description.state.is_open()) {
        let name = partition.topic.as_str();
        match topics.last_mut() {
            Some(last) if &*last.topic == name => last.partitions.push(partition.index.0),
            _ => topics.push(TopicData { topic: KString::from(name), partitions: vec![partition.index.0] }),
        }
    }
    TransactionState {
        transactional_id: KString::from(description.id.as_str()),
        transaction_state: KString::from(description.state.name()),
        transaction_timeout_ms: i32::try_from(description.timeout.0).unwrap_or(i32::MAX),
        transaction_start_time_ms: description.start.0,
        producer_id: description.producer.id.0,
        producer_epoch: description.producer.epoch.0,
        topics,
        ..Default::default()
    }
}
