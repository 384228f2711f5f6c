//! Produce.

use std::{sync::Arc, time::Duration};

use semel_broker_ops::{
    Acks, Claim, Cluster, Failure, PendingAppend, Protocol, Receipt, Records, Refused, TopicRef,
};
use semel_kafka_gateway::Reply;
use semel_kafka_wire::{
    ErrorCode, KString,
    messages::produce::{
        BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceData,
        PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
    },
};
use semel_model::TopicId;
use tokio::time::Instant;

use crate::{
    call::Call,
    leader_hints::LeaderHints,
    new_batch::{declared_size, new_batch},
    range::Range,
};

/// From this version on a refusal says who leads (KIP-951).
const CURRENT_LEADER_FROM: i16 = 10;
/// From this version on topics are named by their ids.
const TOPIC_IDS_FROM: i16 = 13;
/// From this version on a producer knows TRANSACTION_ABORTABLE (KIP-890).
const ABORTABLE_FROM: i16 = 11;
/// From this version on the broker takes partitions into the transaction (KIP-890).
const IMPLICIT_ADD_FROM: i16 = 12;

/// A batch that is not acknowledged yet, with the places of its topic and partition in the response.
type Waiting = (usize, usize, PendingAppend);

pub(crate) fn produce(
    records: &Arc<Records>,
    cluster: &Cluster,
    call: Call,
    request: ProduceRequest,
) -> Reply<Range> {
    let acks = match request.acks {
        0 => Acks::None,
        1 => Acks::Leader,
        -1 => Acks::All,
        other => {
            let failure =
                Failure::new(ErrorCode::InvalidRequiredAcks, format!("acks must be 0, 1 or -1, not {other}"));
            for topic in &request.topic_data {
                let (kind, named) = (
                    Refused::Write(request.transactional_id.as_deref()),
                    topic_ref(&call, &topic.name, topic.topic_id),
                );
                records.note_refused(&call.context, kind, (named, -1), failure.to_grpc());
            }
            return Reply::now(refuse_all(&request, &failure));
        }
    };
    let transaction = request.transactional_id.as_ref().map(|id| {
        let protocol = match call.version {
            IMPLICIT_ADD_FROM.. => Protocol::Add,
            ABORTABLE_FROM.. => Protocol::VerifyAbortable,
            _ => Protocol::Verify,
        };
        Claim { transactional_id: id.to_string(), protocol }
    });
    let (mut produce, mut leaders) =
        (records.produce(&call.context, acks, transaction), LeaderHints::new(cluster, &call));
    if call.is_librdkafka() {
        produce.note_librdkafka();
    }
    let (mut response, mut waiting, mut first_failure) = (ProduceResponse::default(), Vec::new(), None);
    for topic in request.topic_data {
        let named = topic_ref(&call, &topic.name, topic.topic_id);
        let mut answers = Vec::with_capacity(topic.partition_data.len());
        for PartitionProduceData { index, records } in topic.partition_data {
            // Kafka reports a corrupt batch before it looks for the partition.
            let corruption = records.as_deref().and_then(|bytes| declared_size(bytes).err());
            let answer = match produce.append(named, index, |_| new_batch(records)) {
                Ok(pending) => match pending.acknowledged() {
                    Some(receipt) => acknowledged(index, &receipt),
                    None => {
                        waiting.push((response.responses.len(), answers.len(), pending));
                        PartitionProduceResponse { index, ..Default::default() }
                    }
                },
                Err(failure) => {
                    let failure = corruption.unwrap_or(failure);
                    let mut answer = failed(index, &failure);
                    if call.version >= CURRENT_LEADER_FROM
                        && let Some((leader_id, leader_epoch)) = leaders.after(&failure, named, index)
                    {
                        answer.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
                    }
                    first_failure.get_or_insert(failure);
                    answer
                }
            };
            answers.push(answer);
        }
        response.responses.push(TopicProduceResponse {
            // The name would keep the whole request in memory until it is acknowledged.
            name: topic.name.detached(),
            topic_id: topic.topic_id,
            partition_responses: answers,
        });
    }
    response.node_endpoints =
        leaders.endpoints(|node_id, host, port, rack| NodeEndpoint { node_id, host, port, rack });
    match (acks, first_failure) {
        (Acks::None, Some(failure)) => close(&failure),
        (Acks::None, None) if waiting.is_empty() || request.transactional_id.is_none() => Reply::Silent,
        (Acks::None, None) => Reply::later(close_if_rejected(waiting)),
        _ if waiting.is_empty() => Reply::now(response),
        _ => {
            let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
            drop(produce);
            Reply::later(acknowledge(
                records.clone(),
                call,
                request.transactional_id.map(|id| id.detached()),
                response,
                waiting,
                timeout,
            ))
        }
    }
}

const fn topic_ref<'a>(call: &Call, name: &'a str, id: TopicId) -> TopicRef<'a> {
    if call.version >= TOPIC_IDS_FROM { TopicRef::Id(id) } else { TopicRef::Name(name) }
}

/// Closing the connection is the only way to report an error to a producer that uses `acks=0`.
fn close(failure: &Failure) -> Reply<Range> {
    Reply::Close { reason: format!("produce with acks=0 failed: {failure}") }
}

/// For `acks=0`: waits until the transaction coordinator has accepted or rejected each batch.
async fn close_if_rejected(waiting: Vec<Waiting>) -> Reply<Range> {
    for (_, _, pending) in waiting {
        if let Err(failure) = pending.appended().await {
            return close(&failure);
        }
    }
    Reply::Silent
}

/// Waits for every acknowledgement, all against one deadline.
async fn acknowledge(
    records: Arc<Records>,
    call: Call,
    transactional_id: Option<KString>,
    mut response: ProduceResponse,
    waiting: Vec<Waiting>,
    timeout: Duration,
) -> Reply<Range> {
    let mut acks = Vec::with_capacity(waiting.len());
    for (topic, partition, pending) in waiting {
        acks.push((topic, partition, pending.appended().await));
    }
    // From here: the producer's limit is for replication.
    let deadline = Instant::now() + timeout;
    for (topic, partition, appended) in acks {
        let topic = &mut response.responses[topic];
        let answer = &mut topic.partition_responses[partition];
        *answer = match async { appended?.acknowledged(deadline).await }.await {
            Ok(receipt) => acknowledged(answer.index, &receipt),
            Err(failure) => {
                let (kind, named) = (
                    Refused::Write(transactional_id.as_deref()),
                    topic_ref(&call, &topic.name, topic.topic_id),
                );
                records.note_refused(&call.context, kind, (named, answer.index), failure.to_grpc());
                failed(answer.index, &failure)
            }
        };
    }
    Reply::now(response)
}

fn acknowledged(index: i32, receipt: &Receipt) -> PartitionProduceResponse {
    PartitionProduceResponse {
        index,
        base_offset: receipt.base_offset.get(),
        log_append_time_ms: receipt.append_time.get(),
        log_start_offset: receipt.log_start_offset.get(),
        ..Default::default()
    }
}

fn failed(index: i32, failure: &Failure) -> PartitionProduceResponse {
    let culprit = |(batch_index, why): &(i32, String)| BatchIndexAndErrorMessage {
        batch_index: *batch_index,
        batch_index_error_message: Some(KString::from(&**why)),
    };
    PartitionProduceResponse {
        index,
        record_errors: failure.records.iter().map(culprit).collect(),
        error_code: failure.code,
        base_offset: -1,
        error_message: Some(KString::from(&*failure.message)),
        ..Default::default()
    }
}

pub(crate) fn refuse_all(request: &ProduceRequest, failure: &Failure) -> ProduceResponse {
    let responses = request
        .topic_data
        .iter()
        .map(|topic| TopicProduceResponse {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partition_responses: topic
                .partition_data
                .iter()
                .map(|data| failed(data.index, failure))
                .collect(),
        })
        .collect();
    ProduceResponse { responses, ..Default::default() }
}
