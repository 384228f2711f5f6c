//! Kafka's protocol: each request as a broker carried it here, in the client's version, to the core and back.
//!
//! What the protocol refuses is in the response; only a shard that is not here, or not now, is a gRPC status, and the
//! broker looks for its owner again.

mod add_offsets;
mod add_partitions;
mod describe;
mod end;
mod init_producer_id;
mod list;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use futures::{StreamExt as _, stream::BoxStream};
use semel_kafka_wire::{ApiKey, ErrorCode};
use semel_model::{ProducerEpoch, ProducerId};
use semel_node::transport::grpc::answer_calls;
use semel_proto::internal::v1::{
    CallsRequest, CallsResponse, CoordinatorCallRequest, CoordinatorCallResponse,
    transaction_coordinator_service_server::TransactionCoordinatorService,
};
use semel_txn::{Error, Producer};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use crate::{
    runtime::{
        Unavailable,
        carried::{Asked, answer, api_of, not_served},
    },
    transaction::front::{Failure, Front, Shards},
};

/// `TransactionCoordinatorService`: what brokers call.
pub(crate) struct Calls<S> {
    front: Arc<Front<S>>,
    stop: CancellationToken,
}

impl<S> Calls<S> {
    /// Streams of calls end when `stop` is cancelled.
    pub(crate) fn new(front: Arc<Front<S>>, stop: CancellationToken) -> Self {
        Self { front, stop }
    }
}

#[tonic::async_trait]
impl<S: Shards> TransactionCoordinatorService for Calls<S> {
    type CallsStream = BoxStream<'static, Result<CallsResponse, Status>>;

    async fn call(
        &self,
        request: Request<CoordinatorCallRequest>,
    ) -> Result<Response<CoordinatorCallResponse>, Status> {
        serve(self.front.clone(), request.into_inner()).await.map(Response::new)
    }

    async fn calls(
        &self,
        calls: Request<Streaming<CallsRequest>>,
    ) -> Result<Response<Self::CallsStream>, Status> {
        let front = self.front.clone();
        let answers =
            answer_calls(calls.into_inner(), self.stop.clone(), move |call| serve(front.clone(), call));
        Ok(Response::new(answers.boxed()))
    }
}

async fn serve<S: Shards>(
    front: Arc<Front<S>>,
    call: CoordinatorCallRequest,
) -> Result<CoordinatorCallResponse, Status> {
    let front = &*front;
    match api_of(&call) {
        Some(ApiKey::InitProducerId) => answer(front, call, init_producer_id::answer).await,
        Some(ApiKey::AddPartitionsToTxn) if add_partitions::names_deleted(front, &call.leaderships) => {
            answer(front, call, add_partitions::not_leader).await
        }
        Some(ApiKey::AddPartitionsToTxn) => answer(front, call, add_partitions::answer).await,
        Some(ApiKey::AddOffsetsToTxn) => answer(front, call, add_offsets::answer).await,
        Some(ApiKey::EndTxn) => answer(front, call, end::answer).await,
        Some(ApiKey::ListTransactions) => answer(front, call, list::answer).await,
        Some(ApiKey::DescribeTransactions) => answer(front, call, describe::answer).await,
        _ => Err(not_served(&call)),
    }
}

/// The code of a refusal, or that there is no answer here.
///
/// Clients before `fenced_from` know PRODUCER_FENCED by its earlier name.
fn refusal(failure: Failure, version: i16, fenced_from: i16) -> Result<ErrorCode, Unavailable> {
    match failure {
        // No repetition mends it.
        Failure::Unavailable(Unavailable::TooLarge) => Ok(ErrorCode::UnknownServerError),
        Failure::Unavailable(why) => Err(why),
        Failure::Refused(Error::ProducerFenced { .. }) if version < fenced_from => {
            Ok(ErrorCode::InvalidProducerEpoch)
        }
        Failure::Refused(error) => {
            tracing::debug!(%error, "refused");
            Ok(error.code())
        }
    }
}

/// A reply that its request never has: a defect here, told as one.
fn unexpected(reply: &semel_txn::Reply) -> ErrorCode {
    tracing::error!(?reply, "internal error: the response does not match the request");
    ErrorCode::UnknownServerError
}

const fn producer(id: i64, epoch: i16) -> Producer {
    Producer { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
}
