//! AddOffsetsToTxn.

use semel_kafka_wire::{
    ErrorCode,
    messages::add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse},
};
use semel_metadata::CoordinatorKind;
use semel_txn::{AddOffsets, Reply, Request, TransactionVersion, asking::UNPROVEN_ADD};

use super::{Asked, producer, refusal, unexpected};
use crate::{
    runtime::Unavailable,
    transaction::front::{Front, Shards, partitions_of},
};

/// The first version whose clients know PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;

pub(super) async fn answer<S: Shards>(
    front: &Front<S>,
    asked: Asked,
    request: AddOffsetsToTxnRequest,
) -> Result<AddOffsetsToTxnResponse, Unavailable> {
    let add = AddOffsets {
        id: (&*request.transactional_id).into(),
        producer: producer(request.producer_id, request.producer_epoch),
        group_id: request.group_id.to_string(),
        offsets_partitions: partitions_of(&front.shards().image(), CoordinatorKind::Group)?,
        version: TransactionVersion::V0,
        sent: asked.sent,
    };
    let error_code = match front.ask(asked.shard, Request::AddOffsets(add)).await {
        Ok(Reply::Done) => ErrorCode::None,
        Ok(Reply::Unproven) => UNPROVEN_ADD,
        Ok(reply) => unexpected(&reply),
        Err(failure) => refusal(failure, asked.version, FENCED_FROM)?,
    };
    Ok(AddOffsetsToTxnResponse { error_code, ..Default::default() })
}
