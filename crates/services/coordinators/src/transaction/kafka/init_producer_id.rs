//! InitProducerId.

use semel_kafka_wire::{
    ErrorCode,
    messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse},
};
use semel_model::Millis;
use semel_proto::v1::ClientIdentity;
use semel_txn::{InitProducer, Reply};

use super::{Asked, producer, refusal, unexpected};
use crate::{
    runtime::Unavailable,
    transaction::front::{Front, Shards},
};

/// The first version whose clients know PRODUCER_FENCED.
const FENCED_FROM: i16 = 4;

pub(super) async fn answer<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: InitProducerIdRequest,
) -> Result<InitProducerIdResponse, Unavailable> {
    let refused =
        |error_code| InitProducerIdResponse { error_code, producer_epoch: -1, ..Default::default() };
    let current = match (request.producer_id, request.producer_epoch) {
        (-1, -1) => None,
        (id, epoch) if id >= 0 && epoch >= 0 => Some(producer(id, epoch)),
        // One without the other.
        _ => return Ok(refused(ErrorCode::InvalidRequest)),
    };
    // Brokers serve producers without a transactional id themselves; an empty one is refused by the core.
    let id = request.transactional_id.as_deref().unwrap_or_default();
    let init = InitProducer {
        id: id.into(),
        timeout: Millis(request.transaction_timeout_ms.into()),
        current,
        two_phase_commit: request.enable_2pc,
        keep_prepared: request.keep_prepared_txn,
        new_producer_id: None,
    };
    let host = asked.client_host.trim_start_matches('/').to_owned();
    let client = ClientIdentity { user: asked.principal, client_id: asked.client_id, host };
    Ok(match front.init(asked.shard, init, client).await {
        Ok(Reply::Producer(producer)) => InitProducerIdResponse {
            producer_id: producer.id.0,
            producer_epoch: producer.epoch.0,
            ..Default::default()
        },
        Ok(reply) => refused(unexpected(&reply)),
        Err(failure) => refused(refusal(failure, asked.version, FENCED_FROM)?),
    })
}
