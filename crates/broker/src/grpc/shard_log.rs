//! `ShardLogService`: what coordinators write. The owner of an internal partition appends to it under its lease, and
//! transaction coordinators end transactions in all others.

use std::time::Duration;

use futures::{StreamExt as _, future::join_all, stream::BoxStream};
use semel_kafka_wire::ErrorCode;
use semel_metadata::CoordinatorKind;
use semel_model::{
    CoordinatorEpoch, LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, ProducerId, Timestamp,
    TopicPartition,
};
use semel_partition::{Lease, TransactionVersion};
use semel_proto::{
    internal::v1::{self as pb, shard_log_service_server::ShardLogService},
    metadata::{coordinator_kind, topic_id},
};
use semel_record::{Batches, EndTransactionMarker, Outcome};
use semel_service::grpc::answer_calls;
use tonic::{Request, Response, Status, Streaming};

use super::{FrontDoor, Working};
use crate::{
    failure::Failure,
    node::Node,
    partition::{AckResult, Coordinated, Ending, Partition, Written},
};

/// How long an append or a marker may wait to be replicated. The caller sends it again then, and nothing is doubled.
const REPLICATED_WITHIN: Duration = Duration::from_secs(10);

/// Answers for one broker.
#[derive(Clone)]
pub(super) struct ShardLog {
    pub(super) door: FrontDoor,
}

/// Waits until what was written is replicated, and on stable storage where the topic says so.
pub(super) async fn replicated(written: Written, _working: Working) -> Result<Offset, Failure> {
    if let Some(mut ack) = written.ack {
        match tokio::time::timeout(REPLICATED_WITHIN, ack.done()).await {
            Ok(outcome) => AckResult::from(outcome).into_result()?,
            Err(_) => {
                return Err(Failure::new(
                    ErrorCode::RequestTimedOut,
                    format!("in the log before offset {}, not replicated in time", written.end_offset),
                ));
            }
        }
    }
    Ok(written.end_offset)
}

/// Errors: INVALID_TOPIC_EXCEPTION for a partition that has an owner. It would no longer know where the log ends.
pub(super) fn not_a_shard(partition: &Partition) -> Result<(), Failure> {
    match CoordinatorKind::of_topic(partition.topic.as_str()) {
        None => Ok(()),
        Some(_) => Err(Failure::new(
            ErrorCode::InvalidTopicException,
            format!("only the owner of {} writes markers to it", partition.name()),
        )),
    }
}

fn epoch(given: i32) -> Result<ProducerEpoch, Failure> {
    i16::try_from(given).map(ProducerEpoch).map_err(|_| {
        Failure::new(ErrorCode::InvalidRequest, format!("producer epoch {given} is not 16 bits"))
    })
}

impl ShardLog {
    /// What was written, and where a lease has begun by it.
    fn append(&self, request: pb::ShardAppendRequest) -> Result<(Written, Option<Offset>, Working), Failure> {
        let node = self.door.node()?;
        let kind = coordinator_kind(request.kind)
            .map_err(|error| Failure::new(ErrorCode::InvalidRequest, error.to_string()))?;
        let partition = node.partitions.by_name(kind.topic(), request.shard)?;
        let lease = Lease {
            producer_id: ProducerId(request.producer_id),
            producer_epoch: epoch(request.producer_epoch)?,
        };
        let mut bytes = Batches::new(request.batches);
        let batches =
            bytes.by_ref().map(|batch| Ok(Coordinated::new(batch?)?)).collect::<Result<Vec<_>, Failure>>()?;
        if batches.is_empty() || !bytes.remainder().is_empty() {
            return Err(Failure::new(
                ErrorCode::CorruptMessage,
                "an append needs whole batches, one at least",
            ));
        }
        let now = node.clock.now();
        self.door.change(|working| {
            let (written, begun_at) = match request.expected_offset {
                None => {
                    let (written, begun_at) = partition.begin_lease(&batches, now)?;
                    (written, Some(begun_at))
                }
                Some(place) => (partition.append_leased(&lease, Offset(place), &batches, now)?, None),
            };
            Ok((written, begun_at, working))
        })
    }

    fn end(
        &self,
        node: &Node,
        ending: &Ending,
        id: &TopicPartition,
        now: Timestamp,
    ) -> Result<(Written, Working), Failure> {
        let partition = node.partitions.by_id(*id)?;
        not_a_shard(&partition)?;
        self.door.change(|working| Ok((partition.end_transaction(ending, now)?, working)))
    }
}

/// Answers an append when it is replicated.
async fn appended(
    append: Result<(Written, Option<Offset>, Working), Failure>,
) -> Result<pb::ShardAppendResponse, Status> {
    let (written, begun_at, working) = append?;
    let end_offset = replicated(written, working).await?.get();
    Ok(pb::ShardAppendResponse { end_offset, begun_at: begun_at.map(Offset::get) })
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
    })
}

#[tonic::async_trait]
impl ShardLogService for ShardLog {
    type AppendsStream = BoxStream<'static, Result<pb::CallsResponse, Status>>;
    type MarkersStream = Self::AppendsStream;

    async fn append(
        &self,
        request: Request<pb::ShardAppendRequest>,
    ) -> Result<Response<pb::ShardAppendResponse>, Status> {
        appended(self.append(request.into_inner())).await.map(Response::new)
    }

    async fn appends(
        &self,
        appends: Request<Streaming<pb::CallsRequest>>,
    ) -> Result<Response<Self::AppendsStream>, Status> {
        let log = self.clone();
        // All that come in one message are in the log before the first is waited for: one sync serves them.
        let answers = answer_calls(appends.into_inner(), self.door.closed(), move |request| {
            appended(log.append(request))
        });
        Ok(Response::new(answers.boxed()))
    }

    async fn markers(
        &self,
        calls: Request<Streaming<pb::CallsRequest>>,
    ) -> Result<Response<Self::MarkersStream>, Status> {
        let log = self.clone();
        let answers =
            answer_calls(calls.into_inner(), self.door.closed(), move |request| log.clone().mark(request));
        Ok(Response::new(answers.boxed()))
    }

    async fn write_markers(
        &self,
        request: Request<pb::WriteMarkersRequest>,
    ) -> Result<Response<pb::WriteMarkersResponse>, Status> {
        self.clone().mark(request.into_inner()).await.map(Response::new)
    }
}

impl ShardLog {
    /// Writes markers, and answers when they are replicated.
    async fn mark(self, request: pb::WriteMarkersRequest) -> Result<pb::WriteMarkersResponse, Status> {
        let node = self.door.node()?;
        let now = node.clock.now();
        let mut waiting = Vec::new();
        for marker in request.markers {
            let ending = ending(&marker)?;
            for topic in marker.topics {
                let id = topic_id(&topic.topic_id)
                    .map_err(|error| Failure::new(ErrorCode::InvalidRequest, error.to_string()))?;
                let mut leader_epochs = topic.leader_epochs.into_iter().map(LeaderEpoch);
                for index in topic.partitions {
                    let id = TopicPartition { topic: id, partition: PartitionIndex(index) };
                    let ending = Ending { leader_epoch: leader_epochs.next(), ..ending };
                    // All are appended before the first is waited for: one sync serves them.
                    let written = self.end(&node, &ending, &id, now);
                    let topic_id = topic.topic_id.clone();
                    waiting.push(async move {
                        let outcome = match written {
                            Ok((written, working)) => replicated(written, working).await,
                            Err(failure) => Err(failure),
                        };
                        let error_code = match outcome {
                            Ok(_) => 0,
                            Err(failure) => {
                                tracing::debug!(?id, ?ending, %failure, "marker not written");
                                i32::from(failure.code.code())
                            }
                        };
                        pb::write_markers_response::Result {
                            producer_id: ending.producer_id.get(),
                            topic_id,
                            partition: index,
                            error_code,
                        }
                    });
                }
            }
        }
        Ok(pb::WriteMarkersResponse { results: join_all(waiting).await })
    }
}
