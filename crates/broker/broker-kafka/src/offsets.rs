//! ListOffsets, OffsetForLeaderEpoch, DeleteRecords.

use std::sync::Arc;

use futures::future::join_all;
use semel_broker_ops::{Failure, Found, Isolation, Position, Records, Searches, within};
use semel_kafka_gateway::Reply;
use semel_kafka_wire::{
    ErrorCode,
    messages::{
        delete_records::{
            DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse,
            DeleteRecordsTopicResult,
        },
        list_offsets::{
            ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
            ListOffsetsTopicResponse,
        },
        offset_for_leader_epoch::{
            EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
            OffsetForLeaderTopicResult,
        },
    },
};
use semel_model::{LeaderEpoch, Offset, Timestamp};

use crate::{call::Call, range::Range};

/// Kafka's -1 is "the client told none".
pub(crate) fn told(leader_epoch: i32) -> Option<LeaderEpoch> {
    (leader_epoch != -1).then_some(LeaderEpoch(leader_epoch))
}

/// With this replica id, the latest offset is the log end offset.
const DEBUGGING_REPLICA: i32 = -2;

pub(crate) fn isolation(level: i8) -> Isolation {
    if level == 1 { Isolation::ReadCommitted } else { Isolation::ReadUncommitted }
}

/// The negative timestamps with a meaning.
fn position(timestamp: i64) -> Result<Position, Failure> {
    const LATEST: i64 = -1;
    const EARLIEST: i64 = -2;
    const MAX_TIMESTAMP: i64 = -3;
    const EARLIEST_LOCAL: i64 = -4;
    const LATEST_TIERED: i64 = -5;
    const EARLIEST_PENDING_UPLOAD: i64 = -6;
    Ok(match timestamp {
        0.. => Position::At(Timestamp(timestamp)),
        LATEST => Position::Latest,
        EARLIEST => Position::Earliest,
        EARLIEST_LOCAL => Position::EarliestLocal,
        MAX_TIMESTAMP => Position::MaxTimestamp,
        LATEST_TIERED => Position::LatestTiered,
        EARLIEST_PENDING_UPLOAD => Position::EarliestPendingUpload,
        other => {
            return Err(Failure::new(
                ErrorCode::UnsupportedVersion,
                format!("no offset is defined for timestamp {other}"),
            ));
        }
    })
}

/// Whether batches must be looked into: a search by time decodes some, which may take a while.
fn needs_records(request: &ListOffsetsRequest) -> bool {
    let mut positions = request.topics.iter().flat_map(|topic| &topic.partitions);
    positions.any(|asked| position(asked.timestamp).is_ok_and(Position::needs_records))
}

pub(crate) fn list_offsets(records: &Arc<Records>, call: Call, request: ListOffsetsRequest) -> Reply<Range> {
    if !needs_records(&request) {
        return Reply::now(list_all(records, &call, &request, &mut Searches::default()));
    }
    let records = records.clone();
    Reply::later(async move {
        let (principal, searched) = ((&call.context).into(), records.clone());
        let timeout = (request.timeout_ms > 0).then(|| within(request.timeout_ms));
        match records
            .search_tiers(principal, timeout, move |searches| list_all(&searched, &call, &request, searches))
            .await
        {
            Ok(response) => Reply::now(response),
            Err(error) => Reply::Close { reason: format!("the response was abandoned: {error}") },
        }
    })
}

fn list_all(
    records: &Records,
    call: &Call,
    request: &ListOffsetsRequest,
    searches: &mut Searches,
) -> ListOffsetsResponse {
    let isolation = if request.replica_id == DEBUGGING_REPLICA {
        Isolation::LogEnd
    } else {
        isolation(request.isolation_level)
    };
    let topics = request
        .topics
        .iter()
        .map(|topic| ListOffsetsTopicResponse {
            name: topic.name.clone(),
            partitions: topic
                .partitions
                .iter()
                .map(|asked| list_offset(records, call, &topic.name, asked, isolation, searches))
                .collect(),
        })
        .collect();
    ListOffsetsResponse { topics, ..Default::default() }
}

fn list_offset(
    records: &Records,
    call: &Call,
    topic: &str,
    asked: &ListOffsetsPartition,
    isolation: Isolation,
    searches: &mut Searches,
) -> ListOffsetsPartitionResponse {
    let mut answer =
        ListOffsetsPartitionResponse { partition_index: asked.partition_index, ..Default::default() };
    let found = position(asked.timestamp).and_then(|position| {
        let (partition, leader_epoch) = ((topic, asked.partition_index), told(asked.current_leader_epoch));
        searches.find(partition, position, || {
            records.list_offset(&call.context, partition, position, isolation, leader_epoch)
        })
    });
    match found {
        Ok(Some(Found { offset, timestamp, leader_epoch })) => {
            answer.offset = offset.get();
            answer.timestamp = timestamp.get();
            // Older clients know no leader epochs, and their format has no room for them.
            if call.version >= 4 {
                answer.leader_epoch = leader_epoch.get();
            }
        }
        Ok(None) => {}
        Err(failure) => answer.error_code = failure.code,
    }
    answer
}

pub(crate) fn offset_for_leader_epoch(
    records: &Records,
    call: &Call,
    request: &OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let topics = request
        .topics
        .iter()
        .map(|topic| OffsetForLeaderTopicResult {
            topic: topic.topic.clone(),
            partitions: topic
                .partitions
                .iter()
                .map(|asked| {
                    let mut answer = EpochEndOffset { partition: asked.partition, ..Default::default() };
                    let end = records.end_of_epoch(
                        &call.context,
                        (&topic.topic, asked.partition),
                        LeaderEpoch(asked.leader_epoch),
                        told(asked.current_leader_epoch),
                    );
                    match end {
                        Ok(Some(end)) => {
                            answer.leader_epoch = end.leader_epoch.get();
                            answer.end_offset = end.end_offset.get();
                        }
                        // Not known here: -1 and -1, the defaults.
                        Ok(None) => {}
                        Err(failure) => answer.error_code = failure.code,
                    }
                    answer
                })
                .collect(),
        })
        .collect();
    OffsetForLeaderEpochResponse { topics, ..Default::default() }
}

pub(crate) async fn delete_records(
    records: &Records,
    call: &Call,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let deadline = tokio::time::Instant::now() + within(request.timeout_ms);
    // All at once, so that one checkpoint serves them.
    let topics = request.topics.iter().map(|topic| async move {
        let partitions = topic.partitions.iter().map(|asked| async move {
            let deleted = async {
                let partition = (&*topic.name, asked.partition_index);
                records
                    .delete_records(&call.context, partition, Offset(asked.offset))?
                    .durable(deadline)
                    .await
            };
            let (low_watermark, error_code) = match deleted.await {
                Ok(log_start_offset) => (log_start_offset.get(), ErrorCode::None),
                Err(failure) => (-1, failure.code),
            };
            DeleteRecordsPartitionResult { partition_index: asked.partition_index, low_watermark, error_code }
        });
        DeleteRecordsTopicResult { name: topic.name.clone(), partitions: join_all(partitions).await }
    });
    DeleteRecordsResponse { topics: join_all(topics).await, ..Default::default() }
}
