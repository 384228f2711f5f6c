//! Markers of transactions in the shards of the offsets topic: their owner is their only writer.

use futures::future::join_all;
use semel_group::{Reply, Request, offsets::transaction::EndTransaction};
use semel_kafka_wire::ErrorCode;
use semel_metadata::CoordinatorKind;
use semel_model::{CoordinatorEpoch, PartitionIndex, ProducerEpoch, ProducerId, Timestamp, TopicPartition};
use semel_proto::internal::v1::{
    WriteMarkersRequest, WriteMarkersResponse,
    write_markers_request::{LastAbort, Marker},
    write_markers_response::Result as One,
};

use crate::{
    group::front::{Front, Shards, unexpected},
    runtime::CallError,
};

/// How many markers of one request are written side by side: they share the log's appends, and leave room in the shards'
/// queues for clients.
const SIDE_BY_SIDE: usize = 64;

/// Each marker in each shard; whatever fails is owed as before, and comes again.
pub(crate) async fn write<S: Shards>(front: &Front<S>, request: WriteMarkersRequest) -> WriteMarkersResponse {
    let offsets =
        front.shards().image().topic_by_name(CoordinatorKind::Group.topic()).map(|topic| topic.id.to_bytes());
    let mut each = Vec::new();
    for marker in &request.markers {
        for topic in &marker.topics {
            each.extend(topic.partitions.iter().map(|partition| (marker, topic, *partition)));
        }
    }
    let mut results = Vec::with_capacity(each.len());
    for some in each.chunks(SIDE_BY_SIDE) {
        let some = some.iter().map(|&(marker, topic, partition)| async move {
            let (topic_id, last_abort) = (&topic.topic_id, topic.last_aborts.get(&partition));
            let is_here = offsets.is_some_and(|id| id[..] == topic_id[..]);
            let code = if is_here {
                end(front, marker, partition, last_abort).await
            } else {
                ErrorCode::UnknownTopicId
            };
            One {
                producer_id: marker.producer_id,
                topic_id: topic_id.clone(),
                partition,
                error_code: code.code().into(),
                end_offset: 0,
            }
        });
        results.extend(join_all(some).await);
    }
    WriteMarkersResponse { results }
}

async fn end<S: Shards>(
    front: &Front<S>,
    marker: &Marker,
    partition: i32,
    last_abort: Option<&LastAbort>,
) -> ErrorCode {
    let Ok(producer_epoch) = i16::try_from(marker.producer_epoch) else {
        return ErrorCode::InvalidProducerEpoch;
    };
    // Two clocks are compared, so only where the marker can be lost.
    let last_abort = last_abort.and_then(|abort| {
        if marker.transaction_start == 0 {
            return Some(Timestamp(abort.time_ms));
        }
        let image = front.shards().image();
        let topic = image.topic_by_name(CoordinatorKind::Group.topic())?.id;
        let recovery = image.recovery(TopicPartition { topic, partition: PartitionIndex(partition) })?;
        let elected = recovery.forced_epoch.max(recovery.unverified_epoch)?;
        (abort.leader_epoch < elected.get()).then_some(Timestamp(abort.time_ms))
    });
    let request = EndTransaction {
        last_abort,
        producer_id: ProducerId(marker.producer_id),
        producer_epoch: ProducerEpoch(producer_epoch),
        coordinator_epoch: CoordinatorEpoch(marker.coordinator_epoch),
        committed: marker.committed,
        transaction_version: marker.transaction_version,
        transaction_start: Timestamp(marker.transaction_start),
    };
    match front.shards().call(PartitionIndex(partition), Request::EndTransaction(request)).await {
        Ok(Reply::Done) => ErrorCode::None,
        Ok(Reply::Refused(error)) | Err(CallError::Refused(error)) => error.code(),
        Ok(reply) => unexpected(&reply).code(),
        Err(CallError::Unavailable(why)) => why.code(),
    }
}
