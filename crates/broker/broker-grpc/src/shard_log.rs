//! `ShardLogService`: what coordinators write. The owner of an internal partition appends to it under its lease, and
//! transaction coordinators end transactions in all others.

use futures::{StreamExt as _, future::join_all, stream::BoxStream};
use semel_broker_ops::{DeferredWakeups, Ending, Failure, RequestContext, TopicRef};
use semel_kafka_wire::ErrorCode;
use semel_model::{
    CoordinatorEpoch, EpochEnd, LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, ProducerId, Timestamp,
    TopicPartition,
};
use semel_node::transport::grpc::answer_calls;
use semel_partition::{Lease, TransactionVersion};
use semel_proto::{
    internal::v1::{self as pb, shard_log_service_server::ShardLogService},
    metadata::{coordinator_kind, topic_id},
};
use semel_record::{EndTransactionMarker, Outcome};
use tonic::{Request, Response, Status, Streaming};

use crate::{context::split, gate::OperationsGate, service::service};

/// Answers for one broker.
#[derive(Clone)]
pub(crate) struct ShardLogApi {
    pub(crate) gate: OperationsGate,
}

service!(
impl ShardLogService for ShardLogApi {
    type AppendsStream = BoxStream<'static, Result<pb::CallsResponse, Status>>;
    type MarkersStream = Self::AppendsStream;

    async fn append(
        &self,
        request: Request<pb::ShardAppendRequest>,
    ) -> Result<Response<pb::ShardAppendResponse>, Status> {
        let (context, request) = split(request);
        self.append_one(&context, request).await.map(Response::new)
    }

    async fn appends(
        &self,
        calls: Request<Streaming<pb::CallsRequest>>,
    ) -> Result<Response<<Self as ShardLogService>::AppendsStream>, Status> {
        let (api, (context, calls)) = (self.clone(), split(calls));
        // All that come in one message are in the log before the first is waited for: one sync serves them.
        let answers =
            answer_calls(calls, self.gate.closed(), move |request| api.append_one(&context, request));
        Ok(Response::new(answers.boxed()))
    }

    async fn markers(
        &self,
        calls: Request<Streaming<pb::CallsRequest>>,
    ) -> Result<Response<<Self as ShardLogService>::MarkersStream>, Status> {
        let (api, (context, calls)) = (self.clone(), split(calls));
        let answers = answer_calls(calls, self.gate.closed(), move |request| {
            api.clone().mark(context.clone(), request)
        });
        Ok(Response::new(answers.boxed()))
    }

    async fn write_markers(
        &self,
        request: Request<pb::WriteMarkersRequest>,
    ) -> Result<Response<pb::WriteMarkersResponse>, Status> {
        let (context, request) = split(request);
        self.clone().mark(context, request).await.map(Response::new)
    }
}
);

impl ShardLogApi {
    /// Appends at once, and answers when that is replicated.
    fn append_one(
        &self,
        context: &RequestContext,
        request: pb::ShardAppendRequest,
    ) -> impl Future<Output = Result<pb::ShardAppendResponse, Status>> + use<> {
        let written = self.gate.write(|ops| {
            let kind = coordinator_kind(request.kind)
                .map_err(|error| Failure::new(ErrorCode::InvalidRequest, error.to_string()))?;
            let lease = Lease {
                producer_id: ProducerId(request.producer_id),
                producer_epoch: epoch(request.producer_epoch)?,
            };
            let expected_offset = request.expected_offset.map(Offset);
            ops.records.append_to_shard(
                context,
                (kind, request.shard),
                &lease,
                expected_offset,
                request.batches,
            )
        });
        async move {
            let ((written, begun_at), _in_flight) = written?;
            let end_offset = written.replicated().await?.get();
            Ok(pb::ShardAppendResponse { end_offset, begun_at: begun_at.map(Offset::get) })
        }
    }

    /// Writes markers, and answers when they are replicated.
    async fn mark(
        self,
        context: RequestContext,
        request: pb::WriteMarkersRequest,
    ) -> Result<pb::WriteMarkersResponse, Status> {
        self.gate.get()?;
        let mut waiting = Vec::new();
        for marker in request.markers {
            let _wakeups = DeferredWakeups::begin();
            let ending = ending(&marker)?;
            for topic in marker.topics {
                let id = topic_id(&topic.topic_id)
                    .map_err(|error| Failure::new(ErrorCode::InvalidRequest, error.to_string()))?;
                let mut leader_epochs = topic.leader_epochs.into_iter().map(LeaderEpoch);
                for index in topic.partitions {
                    let id = TopicPartition { topic: id, partition: PartitionIndex(index) };
                    let last_abort = topic.last_aborts.get(&index).map(|abort| EpochEnd {
                        leader_epoch: LeaderEpoch(abort.leader_epoch),
                        end_offset: Offset(abort.end_offset),
                    });
                    let deleted_in = topic.deleted_in.get(&index).copied().map(LeaderEpoch);
                    let ending =
                        Ending { leader_epoch: leader_epochs.next(), last_abort, deleted_in, ..ending };
                    // All are appended before the first is waited for: one sync serves them.
                    let written = self.gate.write(|ops| {
                        ops.records.write_marker(&context, TopicRef::Id(id.topic), index, &ending)
                    });
                    let topic_id = topic.topic_id.clone();
                    waiting.push(async move {
                        let outcome = match written {
                            Ok((written, _in_flight)) => written.replicated().await,
                            Err(failure) => Err(failure),
                        };
                        let (error_code, end_offset) = match outcome {
                            Ok(end_offset) => (0, end_offset.get()),
                            Err(failure) => {
                                tracing::debug!(?id, ?ending, %failure, "marker not written");
                                (i32::from(failure.code.code()), 0)
                            }
                        };
                        pb::write_markers_response::Result {
                            producer_id: ending.producer_id.get(),
                            topic_id,
                            partition: index,
                            error_code,
                            end_offset,
                        }
                    });
                }
            }
        }
        Ok(pb::WriteMarkersResponse { results: join_all(waiting).await })
    }
}

fn epoch(given: i32) -> Result<ProducerEpoch, Failure> {
    i16::try_from(given).map(ProducerEpoch).map_err(|_| {
        Failure::new(ErrorCode::InvalidRequest, format!("producer epoch {given} does not fit in 16 bits"))
    })
}

/// What a marker says; the partitions are apart.
fn ending(marker: &pb::write_markers_request::Marker) -> Result<Ending, Failure> {
    Ok(Ending {
        producer_id: ProducerId(marker.producer_id),
        producer_epoch: epoch(marker.producer_epoch)?,
        marker: EndTransactionMarker {
            outcome: if marker.committed { Outcome::Commit } else { Outcome::Abort },
            coordinator_epoch: CoordinatorEpoch(marker.coordinator_epoch),
        },
        version: if marker.transaction_version >= 2 {
            TransactionVersion::V2
        } else {
            TransactionVersion::V1
        },
        started: (marker.transaction_start > 0).then_some(Timestamp(marker.transaction_start)),
        leader_epoch: None,
        last_abort: None,
        deleted_in: None,
    })
}
