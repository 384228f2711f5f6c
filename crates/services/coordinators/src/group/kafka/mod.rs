//! Kafka's protocol: each request as a broker carried it here, in the client's version, to the core and back.
//!
//! What the protocol refuses is in the response; only a shard that is not here, or not now, is a gRPC status, and the
//! broker looks for its owner again. Brokers name topics by name, and have checked that they exist.

mod classic;
mod consumer;
mod groups;
mod offsets;
mod share;
mod streams;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc};

use futures::{StreamExt as _, stream::BoxStream};
use semel_group::{GroupId, InstanceId, MemberId, Reply, consumer::assignor::Partitions};
use semel_kafka_wire::{ApiKey, ErrorCode, KString};
use semel_model::{Millis, TopicId};
use semel_node::transport::grpc::answer_calls;
use semel_proto::internal::v1::{
    CallsRequest, CallsResponse, CoordinatorCallRequest, CoordinatorCallResponse, WriteMarkersRequest,
    WriteMarkersResponse, group_coordinator_service_server::GroupCoordinatorService,
};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use crate::{
    group::{
        front::{Failure, Front, Shards, unexpected},
        markers,
    },
    runtime::{
        Unavailable,
        carried::{Asked, answer, api_of, not_served},
    },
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
    type MarkersStream = Self::CallsStream;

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

    async fn markers(
        &self,
        calls: Request<Streaming<CallsRequest>>,
    ) -> Result<Response<Self::MarkersStream>, Status> {
        let front = self.front.clone();
        let answers = answer_calls(calls.into_inner(), self.stop.clone(), move |request| {
            let front = front.clone();
            async move { Ok(markers::write(&front, request).await) }
        });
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
        Some(ApiKey::StreamsGroupHeartbeat) => answer(front, call, streams::heartbeat).await,
        Some(ApiKey::StreamsGroupDescribe) => answer(front, call, streams::describe).await,
        Some(ApiKey::ShareGroupHeartbeat) => answer(front, call, share::heartbeat).await,
        Some(ApiKey::ShareGroupDescribe) => answer(front, call, share::describe).await,
        Some(ApiKey::ReadShareGroupState) => answer(front, call, share::take).await,
        Some(ApiKey::WriteShareGroupState) => answer(front, call, share::write).await,
        Some(ApiKey::DescribeShareGroupOffsets) => answer(front, call, share::describe_offsets).await,
        Some(ApiKey::AlterShareGroupOffsets) => answer(front, call, share::alter_offsets).await,
        Some(ApiKey::DeleteShareGroupOffsets) => answer(front, call, share::delete_offsets).await,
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

/// Why a question got no answer of its kind, as a response says it; or that there is no answer here.
fn why_not(answer: Result<Reply, Failure>) -> Result<(ErrorCode, Option<KString>), Unavailable> {
    let failure = answer.map_or_else(|failure| failure, |reply| unexpected(&reply).into());
    let message = KString::from(failure.to_string());
    Ok((refusal(failure)?, Some(message)))
}

/// The same, for a response without a message.
fn code_of(answer: Result<Reply, Failure>) -> Result<ErrorCode, Unavailable> {
    answer.map_or_else(refusal, |reply| Ok(unexpected(&reply).code()))
}

/// As [`why_not`], of a question that is answered [`Reply::Done`]; no error if it was.
fn done(answer: Result<Reply, Failure>) -> Result<(ErrorCode, Option<KString>), Unavailable> {
    if matches!(answer, Ok(Reply::Done)) { Ok((ErrorCode::None, None)) } else { why_not(answer) }
}

/// Where Kafka's hash tables list a group or a member. The protocol promises no order, but Kafka's own tests count on this one.
fn rank(id: &str) -> u64 {
    const GOLDEN_RATIO: u64 = 0x9E37_79B9_7F4A_7C15;
    i64::from(semel_metadata::java_hash(id)).cast_unsigned().wrapping_mul(GOLDEN_RATIO)
}

fn text(text: KString) -> Arc<str> {
    Arc::from(&*text)
}

fn millis(span: Millis) -> i32 {
    i32::try_from(span.0).unwrap_or(i32::MAX)
}

/// Partitions as the protocol lists them.
pub(crate) fn by_topic(partitions: &Partitions) -> Vec<(TopicId, Vec<i32>)> {
    let mut topics = BTreeMap::<TopicId, Vec<i32>>::new();
    partitions.iter().for_each(|of| topics.entry(of.topic).or_default().push(of.partition.0));
    topics.into_iter().collect()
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
