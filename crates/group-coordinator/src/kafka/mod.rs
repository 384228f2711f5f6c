//! Kafka's protocol: each request as a broker carried it here, in the client's version, to the core and back.
//!
//! What the protocol refuses is in the response; only a shard that is not here, or not now, is a gRPC status, and the
//! broker looks for its owner again. Brokers name topics by name, and have checked that they exist.

mod classic;
mod consumer;
mod groups;
mod offsets;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use futures::{StreamExt as _, stream::BoxStream};
use semel_coordinator_runtime::{
    Unavailable,
    carried::{Asked, answer, api_of, not_served},
};
use semel_group::{GroupId, InstanceId, MemberId};
use semel_kafka_wire::{ApiKey, ErrorCode, KString};
use semel_proto::internal::v1::{
    CallsRequest, CallsResponse, CoordinatorCallRequest, CoordinatorCallResponse, WriteMarkersRequest,
    WriteMarkersResponse, group_coordinator_service_server::GroupCoordinatorService,
};
use semel_service::grpc::answer_calls;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use crate::{
    front::{Failure, Front, Shards},
    markers,
};

/// `GroupCoordinatorService`: what brokers and transaction coordinators call.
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
impl<S: Shards> GroupCoordinatorService for Calls<S> {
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

    async fn write_markers(
        &self,
        request: Request<WriteMarkersRequest>,
    ) -> Result<Response<WriteMarkersResponse>, Status> {
        Ok(Response::new(markers::write(&self.front, request.into_inner()).await))
    }
}

/// A request about groups takes its place in its shard's queue when this is polled first.
async fn serve<S: Shards>(
    front: Arc<Front<S>>,
    call: CoordinatorCallRequest,
) -> Result<CoordinatorCallResponse, Status> {
    let front = &*front;
    match api_of(&call) {
        Some(ApiKey::JoinGroup) => answer(front, call, classic::join).await,
        Some(ApiKey::SyncGroup) => answer(front, call, classic::sync).await,
        Some(ApiKey::Heartbeat) => answer(front, call, classic::heartbeat).await,
        Some(ApiKey::LeaveGroup) => answer(front, call, classic::leave).await,
        Some(ApiKey::OffsetCommit) => answer(front, call, offsets::commit).await,
        Some(ApiKey::OffsetFetch) => answer(front, call, offsets::fetch).await,
        Some(ApiKey::OffsetDelete) => answer(front, call, offsets::delete).await,
        Some(ApiKey::TxnOffsetCommit) => answer(front, call, offsets::commit_in_transaction).await,
        Some(ApiKey::DescribeGroups) => answer(front, call, groups::describe).await,
        Some(ApiKey::ListGroups) => answer(front, call, groups::list).await,
        Some(ApiKey::DeleteGroups) => answer(front, call, groups::delete).await,
        Some(ApiKey::ConsumerGroupHeartbeat) => answer(front, call, consumer::heartbeat).await,
        Some(ApiKey::ConsumerGroupDescribe) => answer(front, call, consumer::describe).await,
        _ => Err(not_served(&call)),
    }
}

/// The code of a refusal, or that there is no answer here.
fn refusal(failure: Failure) -> Result<ErrorCode, Unavailable> {
    match failure {
        // As Kafka: repeated it would be as large. Brokers make the others into errors that clients repeat a request after.
        Failure::Unavailable(Unavailable::TooLarge) => Ok(ErrorCode::UnknownServerError),
        Failure::Unavailable(why) => Err(why),
        Failure::Transaction(code) => Ok(code),
        Failure::Refused(error) => {
            tracing::debug!(%error, "refused");
            Ok(error.code())
        }
    }
}

fn group(id: &KString) -> GroupId {
    GroupId::from(&**id)
}

/// Empty on the wire: none.
fn member(id: &KString) -> Option<MemberId> {
    Some(&**id).filter(|id| !id.is_empty()).map(MemberId::from)
}

fn instance(id: Option<&KString>) -> Option<InstanceId> {
    id.map(|id| InstanceId::from(&**id))
}

/// KIP-430's "authorized operations" where nothing is forbidden: read, delete, describe, describe and alter configurations.
const fn operations(are_asked_for: bool) -> i32 {
    if are_asked_for { 1 << 3 | 1 << 6 | 1 << 8 | 1 << 10 | 1 << 11 } else { i32::MIN }
}
