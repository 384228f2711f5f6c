//! EndTxn.

use semel_kafka_wire::messages::end_txn::{EndTxnRequest, EndTxnResponse};
use semel_txn::{EndTransaction, Reply, Request, TransactionVersion, asking::UNPROVEN_END};

use super::{Asked, producer, refusal, unexpected};
use crate::{
    runtime::Unavailable,
    transaction::front::{Front, Shards},
};

/// The first version whose clients know PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;
/// The first version in which the epoch rises with each transaction (KIP-890).
const EPOCH_PER_TRANSACTION_FROM: i16 = 5;

pub(super) async fn answer<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: EndTxnRequest,
) -> Result<EndTxnResponse, Unavailable> {
    let refused = |error_code| EndTxnResponse { error_code, ..Default::default() };
    let newer = asked.version >= EPOCH_PER_TRANSACTION_FROM;
    let end = EndTransaction {
        id: (&*request.transactional_id).into(),
        producer: producer(request.producer_id, request.producer_epoch),
        commit: request.committed,
        version: if newer { TransactionVersion::V2 } else { TransactionVersion::V0 },
        new_producer_id: None,
        sent: asked.sent.filter(|_| !newer),
    };
    Ok(match front.ask(asked.shard, Request::End(end)).await {
        Ok(Reply::Producer(producer)) => EndTxnResponse {
            producer_id: producer.id.0,
            producer_epoch: producer.epoch.0,
            ..Default::default()
        },
        Ok(Reply::Unproven) => refused(UNPROVEN_END),
        Ok(reply) => refused(unexpected(&reply)),
        Err(failure) => refused(refusal(failure, asked.version, FENCED_FROM)?),
    })
}
