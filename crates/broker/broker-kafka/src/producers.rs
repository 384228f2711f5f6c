//! Producer ids without a transactional id; DescribeProducers.

use semel_broker_ops::Records;
use semel_kafka_wire::{
    KString,
    messages::{
        describe_producers::{
            DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, ProducerState,
            TopicResponse,
        },
        init_producer_id::InitProducerIdResponse,
    },
};
use semel_model::ProducerEpoch;

use crate::{call::Call, errors::code_for_name};

/// Gives an idempotent producer its id. With its old id it keeps it under the next epoch, until those are used up:
/// the partitions themselves fence older epochs (KIP-360).
pub(crate) async fn new_producer_id(records: &Records, call: &Call) -> InitProducerIdResponse {
    match records.init_producer_id(&call.context).await {
        Ok(id) => InitProducerIdResponse {
            producer_id: id.get(),
            producer_epoch: ProducerEpoch::FIRST.get(),
            ..Default::default()
        },
        Err(failure) => InitProducerIdResponse {
            error_code: failure.code,
            producer_id: -1,
            producer_epoch: -1,
            ..Default::default()
        },
    }
}

pub(crate) fn describe_producers(
    records: &Records,
    call: &Call,
    request: &DescribeProducersRequest,
) -> DescribeProducersResponse {
    let topics = request
        .topics
        .iter()
        .map(|topic| TopicResponse {
            name: topic.name.clone(),
            partitions: topic
                .partition_indexes
                .iter()
                .map(|index| {
                    let mut answer = PartitionResponse { partition_index: *index, ..Default::default() };
                    match records.describe_replica_producers(&call.context, &topic.name, *index) {
                        Ok(producers) => answer.active_producers = producers.into_iter().map(state).collect(),
                        Err(failure) => {
                            answer.error_code = code_for_name(failure.code, &topic.name);
                            answer.error_message = Some(KString::from(failure.message));
                        }
                    }
                    answer
                })
                .collect(),
        })
        .collect();
    DescribeProducersResponse { topics, ..Default::default() }
}

fn state(entry: semel_record::ProducerSnapshotEntry) -> ProducerState {
    ProducerState {
        producer_id: entry.producer_id.get(),
        producer_epoch: i32::from(entry.producer_epoch.get()),
        last_sequence: entry.last_sequence.get(),
        last_timestamp: entry.timestamp.get(),
        coordinator_epoch: entry.coordinator_epoch.get(),
        current_txn_start_offset: entry.current_txn_first_offset.map_or(-1, semel_model::Offset::get),
    }
}
