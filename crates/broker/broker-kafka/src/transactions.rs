//! Requests for transactions: carried to the coordinator that holds the transactional id; markers that an administrator
//! writes.

use semel_broker_ops::{Cluster, Coordinators, Ending, Records};
use semel_kafka_wire::{
    ErrorCode, KString,
    messages::{
        add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse},
        add_partitions_to_txn::{
            AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
            AddPartitionsToTxnResult, AddPartitionsToTxnTopic, AddPartitionsToTxnTopicResult,
            AddPartitionsToTxnTransaction,
        },
        describe_transactions::{
            DescribeTransactionsRequest, DescribeTransactionsResponse, TransactionState,
        },
        end_txn::{EndTxnRequest, EndTxnResponse},
        init_producer_id::{InitProducerIdRequest, InitProducerIdResponse},
        list_transactions::{ListTransactionsRequest, ListTransactionsResponse},
        write_txn_markers::{
            WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
            WriteTxnMarkersRequest, WriteTxnMarkersResponse,
        },
    },
};
use semel_metadata::{
    ClusterImage, CoordinatorKind,
    acl::{Operation, Resource},
};
use semel_model::{CoordinatorEpoch, ProducerEpoch, ProducerId};
use semel_partition::TransactionVersion;
use semel_record::{EndTransactionMarker, Outcome};

use crate::{
    call::Call,
    coordinated::{distinct, each_key, each_shard, is_ours, one, presence},
    producers::new_producer_id,
};

/// AddPartitionsToTxn: from here on several transactions in one request, as brokers send it.
pub(crate) const SEVERAL_TRANSACTIONS_FROM: i16 = 4;

/// Of a producer without a transactional id it needs no coordinator: this broker has ids.
pub(crate) async fn init_producer_id(
    coordinators: &Coordinators,
    records: &Records,
    call: &Call,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let refused =
        |error_code| InitProducerIdResponse { error_code, producer_epoch: -1, ..Default::default() };
    match request.transactional_id.clone() {
        None => new_producer_id(records, call).await,
        // Kafka: a producer that wants a transactional id and has none is told so, not given an id.
        Some(id) if id.is_empty() => refused(ErrorCode::InvalidRequest),
        Some(id) => one(coordinators, call, &id, &request, refused).await,
    }
}

pub(crate) async fn add_partitions_to_txn(
    coordinators: &Coordinators,
    cluster: &Cluster,
    call: &Call,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let image = cluster.image(&call.context);
    if call.version < SEVERAL_TRANSACTIONS_FROM {
        let topics = &request.v3_and_below_topics;
        let results = match refused_partitions(&image, topics, |topic| check_writable(call, topic)) {
            Some(results) => results,
            None => {
                let id = &request.v3_and_below_transactional_id;
                let refused = |code| none_added(&request, code);
                return one(coordinators, call, id, &request, refused).await;
            }
        };
        return AddPartitionsToTxnResponse { results_by_topic_v3_and_below: results, ..Default::default() };
    }
    let result = |transactional_id: &KString, topic_results| AddPartitionsToTxnResult {
        transactional_id: transactional_id.clone(),
        topic_results,
    };
    let mut results = Vec::new();
    let mut asked: Vec<AddPartitionsToTxnTransaction> = Vec::new();
    for transaction in request.transactions {
        match refused_partitions(&image, &transaction.topics, |_| Ok(())) {
            Some(unknown) => results.push(result(&transaction.transactional_id, unknown)),
            None => asked.push(transaction),
        }
    }
    let parts = each_shard(
        coordinators,
        call,
        (CoordinatorKind::Transaction, None),
        call.version,
        asked,
        |transaction| transaction.transactional_id.as_str(),
        |transactions| AddPartitionsToTxnRequest { transactions, ..Default::default() },
    );
    for part in parts.await {
        let code = match part.answer {
            Ok(answer) if answer.error_code.is_none() => {
                results.extend(answer.results_by_transaction);
                continue;
            }
            Ok(answer) => answer.error_code,
            Err(failure) => failure.code,
        };
        results.extend(part.items.iter().map(|transaction| {
            result(&transaction.transactional_id, each_partition(&transaction.topics, |_, _| code))
        }));
    }
    AddPartitionsToTxnResponse { results_by_transaction: results, ..Default::default() }
}

/// Of a client's request.
pub(crate) fn none_added(request: &AddPartitionsToTxnRequest, code: ErrorCode) -> AddPartitionsToTxnResponse {
    AddPartitionsToTxnResponse {
        results_by_topic_v3_and_below: each_partition(&request.v3_and_below_topics, |_, _| code),
        ..Default::default()
    }
}

/// No right lets a client add an internal topic.
fn check_writable(call: &Call, topic: &str) -> Result<(), ErrorCode> {
    if call.rights.is_limited() && CoordinatorKind::of_topic(topic).is_some() {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    call.require_on_topic(Operation::Write, topic)
}

/// If a topic fails `check` or a partition doesn't exist nothing is added: the others are told that it was not tried, as Kafka does.
fn refused_partitions(
    image: &ClusterImage,
    topics: &[AddPartitionsToTxnTopic],
    check: impl Fn(&str) -> Result<(), ErrorCode>,
) -> Option<Vec<AddPartitionsToTxnTopicResult>> {
    let results = topics.chunks(1).flat_map(|topic| {
        let name = &topic[0].name;
        let known =
            check(name).and_then(|()| image.topic_by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition));
        each_partition(topic, |_, partition| match presence(known, partition) {
            ErrorCode::None => ErrorCode::OperationNotAttempted,
            refused => refused,
        })
    });
    let results: Vec<_> = results.collect();
    let mut codes = results.iter().flat_map(|topic| &topic.results_by_partition);
    codes.any(|one| one.partition_error_code != ErrorCode::OperationNotAttempted).then_some(results)
}

fn each_partition(
    topics: &[AddPartitionsToTxnTopic],
    code: impl Fn(&KString, i32) -> ErrorCode,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let topics = topics.iter().map(|topic| AddPartitionsToTxnTopicResult {
        name: topic.name.clone(),
        results_by_partition: topic
            .partitions
            .iter()
            .map(|partition| AddPartitionsToTxnPartitionResult {
                partition_index: *partition,
                partition_error_code: code(&topic.name, *partition),
            })
            .collect(),
    });
    topics.collect()
}

pub(crate) async fn add_offsets_to_txn(
    coordinators: &Coordinators,
    call: &Call,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let refused = |error_code| AddOffsetsToTxnResponse { error_code, ..Default::default() };
    // The coordinator adds the group's partition to the transaction: it must be there.
    if let Err(failure) = coordinators.partitions_of(CoordinatorKind::Group).await {
        return refused(failure.code);
    }
    one(coordinators, call, &request.transactional_id, &request, refused).await
}

pub(crate) async fn end_txn(
    coordinators: &Coordinators,
    call: &Call,
    request: EndTxnRequest,
) -> EndTxnResponse {
    one(coordinators, call, &request.transactional_id, &request, |error_code| EndTxnResponse {
        error_code,
        producer_epoch: -1,
        ..Default::default()
    })
    .await
}

pub(crate) async fn list_transactions(
    coordinators: &Coordinators,
    cluster: &Cluster,
    call: &Call,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let answers = match coordinators.call_all(call.version, &request, &call.context).await {
        Ok(answers) => answers,
        Err(failure) => return ListTransactionsResponse { error_code: failure.code, ..Default::default() },
    };
    let image = cluster.image(&call.context);
    let mut response = ListTransactionsResponse::default();
    for answer in answers {
        if !answer.error_code.is_none() {
            return ListTransactionsResponse { error_code: answer.error_code, ..Default::default() };
        }
        response.unknown_state_filters.extend(answer.unknown_state_filters);
        let ours = answer.transaction_states.into_iter().filter(|one| {
            call.rights.permits(Operation::Describe, Resource::transactional_id(&one.transactional_id))
        });
        response
            .transaction_states
            .extend(ours.filter(|one| is_ours(cluster, &image, call, &one.transactional_id)));
    }
    response.unknown_state_filters = distinct(response.unknown_state_filters);
    response
}

pub(crate) async fn describe_transactions(
    coordinators: &Coordinators,
    call: &Call,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let states = each_key(
        coordinators,
        call,
        (CoordinatorKind::Transaction, Operation::Describe, request.transactional_ids),
        |transactional_ids| DescribeTransactionsRequest { transactional_ids },
        |answer| answer.transaction_states,
        |state| &state.transactional_id,
        |transactional_id, error_code| TransactionState {
            transactional_id,
            error_code,
            ..Default::default()
        },
    );
    let mut states = states.await;
    states.iter_mut().for_each(|state| state.topics.retain(|one| call.rights.sees(&one.topic)));
    DescribeTransactionsResponse { transaction_states: states, ..Default::default() }
}

/// An administrator ends a transaction that its coordinator has forgotten (KIP-664): in partitions that this broker leads,
/// and in groups' offsets, whose coordinators write for themselves.
pub(crate) async fn write_txn_markers(
    records: &Records,
    call: &Call,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    let mut markers = Vec::with_capacity(request.markers.len());
    for marker in request.markers {
        let ending = Ending {
            producer_id: ProducerId(marker.producer_id),
            producer_epoch: ProducerEpoch(marker.producer_epoch),
            marker: EndTransactionMarker {
                outcome: if marker.transaction_result { Outcome::Commit } else { Outcome::Abort },
                coordinator_epoch: CoordinatorEpoch(marker.coordinator_epoch),
            },
            version: if marker.transaction_version >= 2 {
                TransactionVersion::V2
            } else {
                TransactionVersion::V1
            },
            started: None,
            leader_epoch: None,
            last_abort: None,
            deleted_in: None,
        };
        let mut topics = Vec::with_capacity(marker.topics.len());
        for topic in marker.topics {
            let ended =
                topic.partition_indexes.iter().map(|index| end(records, call, &topic.name, *index, &ending));
            let partitions = futures::future::join_all(ended).await;
            topics.push(WritableTxnMarkerTopicResult { name: topic.name, partitions });
        }
        markers.push(WritableTxnMarkerResult { producer_id: marker.producer_id, topics });
    }
    WriteTxnMarkersResponse { markers }
}

async fn end(
    records: &Records,
    call: &Call,
    topic: &KString,
    index: i32,
    ending: &Ending,
) -> WritableTxnMarkerPartitionResult {
    let ended = records.write_operators_marker(&call.context, (topic, index), ending).await;
    WritableTxnMarkerPartitionResult {
        partition_index: index,
        error_code: ended.map_or_else(|failure| failure.code, |()| ErrorCode::None),
    }
}

#[cfg(test)]
mod tests {
    use semel_metadata::{Record, testing};
    use semel_model::{BrokerId, MetadataIndex};

    use super::*;

    #[test]
    fn one_unknown_partition_fails_the_whole_transaction() {
        let mut image = ClusterImage::new();
        let id = semel_model::TopicId::from_bytes([1; 16]);
        image.apply(MetadataIndex(1), &testing::topic_created("known", id));
        let partition = testing::new_partition(id, 0, &[BrokerId(1)]);
        image.apply(MetadataIndex(2), &Record::PartitionState(partition));
        let topics = |partitions: Vec<(&'static str, i32)>| -> Vec<AddPartitionsToTxnTopic> {
            let topics = partitions.into_iter().map(|(name, partition)| AddPartitionsToTxnTopic {
                name: KString::from_static(name),
                partitions: vec![partition],
            });
            topics.collect()
        };
        let codes = |results: Vec<AddPartitionsToTxnTopicResult>| -> Vec<ErrorCode> {
            results.iter().map(|topic| topic.results_by_partition[0].partition_error_code).collect()
        };
        assert_eq!(refused_partitions(&image, &topics(vec![("known", 0)]), |_| Ok(())), None);
        let unknown =
            refused_partitions(&image, &topics(vec![("known", 0), ("known", 7), ("unknown", 0)]), |_| Ok(()));
        let (not_tried, unknown_one) = (ErrorCode::OperationNotAttempted, ErrorCode::UnknownTopicOrPartition);
        assert_eq!(codes(unknown.unwrap()), [not_tried, unknown_one, unknown_one]);
    }
}
