//! ShareFetch and ShareAcknowledge (KIP-932).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use semel_broker_ops::{
    Cluster, Failure, SHARE_PARTITIONS_MAX, ShareBounds, ShareFetch, ShareRequest, ShareResult, Shares,
    Taken, TopicRef,
};
use semel_kafka_gateway::{Answer, Reply};
use semel_kafka_wire::{
    ErrorCode, KString,
    messages::{
        share_acknowledge as acknowledge,
        share_fetch::{
            AcknowledgementBatch, AcquiredRecords, FetchPartition, FetchTopic, LeaderIdAndEpoch,
            NodeEndpoint, PartitionData, ShareFetchRequest, ShareFetchResponse, ShareFetchableTopicResponse,
        },
    },
};
use semel_model::{Offset, PartitionIndex, TopicId, TopicPartition};
use semel_partition::share::{Acknowledgement, Acquired, Limits, Member, Verdict, Wanted};

use crate::{
    call::Call,
    errors::{error_fields, invalid},
    leader_hints::LeaderHints,
    range::Range,
};

/// `share_acquire_mode`: no more than `max_records`.
const RECORD_LIMIT: i8 = 1;

pub(crate) fn fetch(
    shares: &Arc<Shares>,
    cluster: &Arc<Cluster>,
    call: Call,
    request: ShareFetchRequest,
) -> Reply<Range> {
    let deadline = call.received + Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    let bounds = ShareBounds {
        wanted: Wanted {
            records: request.max_records.into(),
            is_exact: request.share_acquire_mode == RECORD_LIMIT,
            run: request.batch_size.into(),
            has_others: false,
        },
        // A negative size, for which Kafka throws an exception, gets one batch.
        max_bytes: u32::try_from(request.max_bytes).unwrap_or(1),
        min_bytes: request.min_bytes.max(0).unsigned_abs(),
        deadline,
    };
    // Who renews locks is busy (KIP-1222).
    let wants_records = !request.is_renew_ack;
    let (shares, cluster, request) = (shares.clone(), cluster.clone(), share_request(&request, true));
    let mut begun = shares.begin(&call.context, &request);
    Reply::later(async move {
        if begun.as_ref().is_err_and(|failure| failure.code == ErrorCode::ShareSessionLimitReached) {
            begun = shares.begin_when_free(&call.context, &request, deadline).await;
        }
        if wants_records && let Ok(fetch) = &mut begun {
            fetch.acquire(&call.context, bounds).await;
        }
        let (response, ranges) = respond(&cluster, &call, begun).await;
        Reply::Now(Answer { response: response.into(), ranges })
    })
}

pub(crate) fn acknowledge(
    shares: &Arc<Shares>,
    cluster: &Arc<Cluster>,
    call: Call,
    request: acknowledge::ShareAcknowledgeRequest,
) -> Reply<Range> {
    // But for the names of its parts it is a fetch that asks for nothing.
    let partition = |one: acknowledge::AcknowledgePartition| FetchPartition {
        partition_index: one.partition_index,
        acknowledgement_batches: Vec::from_iter(one.acknowledgement_batches.into_iter().map(|batch| {
            AcknowledgementBatch {
                first_offset: batch.first_offset,
                last_offset: batch.last_offset,
                acknowledge_types: batch.acknowledge_types,
            }
        })),
    };
    let topics = request.topics.into_iter().map(|topic| FetchTopic {
        topic_id: topic.topic_id,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    });
    let acknowledge::ShareAcknowledgeRequest {
        group_id, member_id, share_session_epoch, is_renew_ack, ..
    } = request;
    let request = ShareFetchRequest {
        group_id,
        member_id,
        share_session_epoch,
        is_renew_ack,
        topics: topics.collect(),
        ..Default::default()
    };
    let (begun, cluster) = (shares.begin(&call.context, &share_request(&request, false)), cluster.clone());
    Reply::later(async move { Reply::now(acknowledged(respond(&cluster, &call, begun).await.0)) })
}

fn acknowledged(response: ShareFetchResponse) -> acknowledge::ShareAcknowledgeResponse {
    let partition = |one: PartitionData| acknowledge::PartitionData {
        partition_index: one.partition_index,
        error_code: one.acknowledge_error_code,
        error_message: one.acknowledge_error_message,
        current_leader: acknowledge::LeaderIdAndEpoch {
            leader_id: one.current_leader.leader_id,
            leader_epoch: one.current_leader.leader_epoch,
        },
    };
    let topics = response.responses.into_iter().map(|topic| acknowledge::ShareAcknowledgeTopicResponse {
        topic_id: topic.topic_id,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    });
    let endpoint =
        |NodeEndpoint { node_id, host, port, rack }| acknowledge::NodeEndpoint { node_id, host, port, rack };
    acknowledge::ShareAcknowledgeResponse {
        error_code: response.error_code,
        error_message: response.error_message,
        acquisition_lock_timeout_ms: response.acquisition_lock_timeout_ms,
        responses: topics.collect(),
        node_endpoints: response.node_endpoints.into_iter().map(endpoint).collect(),
        ..Default::default()
    }
}

/// `reads`: the partitions that it names become part of its session.
fn share_request(request: &ShareFetchRequest, reads: bool) -> ShareRequest {
    let name = |text: &Option<KString>| Arc::from(text.as_deref().unwrap_or_default());
    let named = || {
        request.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|one| (place(topic.topic_id, one.partition_index), one))
        })
    };
    // One more is enough to be refused.
    let named = || named().take(SHARE_PARTITIONS_MAX + 1);
    let forgotten = request
        .forgotten_topics_data
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|index| place(topic.topic_id, *index)));
    let acknowledged = named()
        .filter(|(_, one)| !reads || !one.acknowledgement_batches.is_empty())
        .map(|(of, one)| (of, acknowledgements(&one.acknowledgement_batches, request.is_renew_ack)));
    ShareRequest {
        member: Member { group: name(&request.group_id), id: name(&request.member_id) },
        session_epoch: request.share_session_epoch,
        reads: reads.then(|| (named().map(|(of, _)| of).collect(), forgotten.collect())),
        acknowledged: acknowledged.collect(),
    }
}

async fn respond(
    cluster: &Cluster,
    call: &Call,
    begun: Result<ShareFetch, Failure>,
) -> (ShareFetchResponse, Vec<Range>) {
    let (mut response, mut ranges) = (ShareFetchResponse::default(), Vec::new());
    let fetch = match begun {
        Ok(fetch) => fetch,
        Err(failure) => {
            (response.error_code, response.error_message) = error_fields(Some(failure));
            return (response, ranges);
        }
    };
    response.acquisition_lock_timeout_ms = i32::try_from(fetch.lock_duration().0).unwrap_or(i32::MAX);
    let (results, mut leaders) = (fetch.finish().await, LeaderHints::new(cluster, call));
    let mut topics = BTreeMap::<TopicId, Vec<_>>::new();
    for (of, ShareResult { taken, error, acknowledge_error }) in results {
        let mut data = PartitionData { partition_index: of.partition.0, ..Default::default() };
        let hint = [&error, &acknowledge_error]
            .into_iter()
            .flatten()
            .find_map(|failure| leaders.after(failure, TopicRef::Id(of.topic), of.partition.0));
        let (leader_id, leader_epoch) = hint.unwrap_or((-1, -1));
        data.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
        (data.error_code, data.error_message) = error_fields(error);
        (data.acknowledge_error_code, data.acknowledge_error_message) = error_fields(acknowledge_error);
        if let Some(Taken { acquired, batches }) = taken {
            let told = |Acquired { first, last, deliveries }| AcquiredRecords {
                first_offset: first.0,
                last_offset: last.0,
                delivery_count: deliveries,
            };
            data.acquired_records = acquired.into_iter().map(told).collect();
            data.records = Range::push(&mut ranges, batches);
        }
        topics.entry(of.topic).or_default().push(data);
    }
    let topics =
        topics.into_iter().map(|(topic_id, partitions)| ShareFetchableTopicResponse { topic_id, partitions });
    response.responses = topics.collect();
    response.node_endpoints =
        leaders.endpoints(|node_id, host, port, rack| NodeEndpoint { node_id, host, port, rack });
    (response, ranges)
}

/// Errors: INVALID_REQUEST.
fn acknowledgements(
    batches: &[AcknowledgementBatch],
    may_renew: bool,
) -> Result<Vec<Acknowledgement>, Failure> {
    let verdict = |kind: &i8| match kind {
        0 | 1 => Ok(Verdict::Done),
        2 => Ok(Verdict::Release),
        3 => Ok(Verdict::Reject),
        4 if may_renew => Ok(Verdict::Renew),
        _ => Err(invalid("an acknowledgement has a type that this request does not support")),
    };
    // Nobody has more.
    if batches.iter().map(|batch| batch.acknowledge_types.len()).sum::<usize>() > Limits::WINDOW_MAX {
        return Err(invalid("there are more acknowledgements than there can be in-flight records"));
    }
    let mut said = Vec::<Acknowledgement>::new();
    for batch in batches {
        let (first, last) = (Offset(batch.first_offset), Offset(batch.last_offset));
        match &batch.acknowledge_types[..] {
            [kind] => said.push(Acknowledgement { first, last, verdict: verdict(kind)? }),
            kinds if !kinds.is_empty() && usize::try_from(last.next().since(first)) == Ok(kinds.len()) => {
                let mut first = first;
                for alike in kinds.chunk_by(|a, b| a == b) {
                    let last = first.plus(alike.len() as i64 - 1);
                    said.push(Acknowledgement { first, last, verdict: verdict(&alike[0])? });
                    first = last.next();
                }
            }
            _ => return Err(invalid("acknowledgements need one type for all offsets, or one for each")),
        }
    }
    Ok(said)
}

const fn place(topic: TopicId, index: i32) -> TopicPartition {
    TopicPartition { topic, partition: PartitionIndex(index) }
}
