//! Produce and WriteTxnMarkers.

use std::collections::BTreeMap;

use bytes::Bytes;
use semel_kafka_wire::{
    ApiKey, ErrorCode,
    messages::{
        ProduceRequest, WriteTxnMarkersRequest,
        produce::{PartitionProduceData, TopicProduceData},
        write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic},
    },
};
use semel_model::{CoordinatorEpoch, Offset, ProducerEpoch, ProducerId};

use crate::kafka_client::{
    Connection, Error, Position, Target,
    connection::ResponseLimits,
    reads::{MISSING, TOPIC_ID_VERSION},
};

const REPLICATION_TIMEOUT_MS: i32 = 30_000;

type AbortMarker = (ProducerId, ProducerEpoch, CoordinatorEpoch);

impl Connection {
    /// Writes one batch to each partition with `acks=all`. Returns the base offsets, in the same order.
    pub async fn produce(
        &mut self,
        batches: &[(Target, Bytes)],
    ) -> Result<Vec<Result<Offset, ErrorCode>>, Error> {
        if batches.is_empty() {
            return Ok(Vec::new());
        }
        let version = self.version_for(ApiKey::Produce, batches)?;
        let mut topics = BTreeMap::<_, Vec<_>>::new();
        for (target, batch) in batches {
            let data = PartitionProduceData { index: target.partition, records: Some(batch.clone()) };
            topics.entry((target.topic.as_str(), target.topic_id)).or_default().push(data);
        }
        let request = ProduceRequest {
            transactional_id: None,
            acks: -1,
            timeout_ms: REPLICATION_TIMEOUT_MS,
            topic_data: topics
                .into_iter()
                .map(|((name, topic_id), partition_data)| TopicProduceData {
                    name: name.into(),
                    topic_id,
                    partition_data,
                })
                .collect(),
        };
        let response = self.send(request, version, ResponseLimits::WRITE).await?;
        self.throttle(response.throttle_time_ms);
        let mut found = BTreeMap::new();
        for topic in &response.responses {
            for partition in &topic.partition_responses {
                let result = checked(partition.error_code).map(|()| Offset(partition.base_offset));
                found.insert((topic.name.as_str(), topic.topic_id, partition.index), result);
            }
        }
        let by_id = version >= TOPIC_ID_VERSION;
        Ok(batches
            .iter()
            .map(|(target, _)| *found.get(&target.key(by_id)).unwrap_or(&Err(MISSING)))
            .collect())
    }

    /// Writes the abort markers of each partition, in order, in one request.
    ///
    /// Kafka reports only one result for each producer id and partition, so `Ok` does not prove that every marker was written.
    /// It has the log end offset for that, if the broker gave it. The request for it follows without waiting for the first response.
    pub async fn write_abort_markers(
        &mut self,
        partitions: &[(Target, Vec<AbortMarker>)],
    ) -> Result<Vec<Result<Option<Offset>, ErrorCode>>, Error> {
        let version = self.version(ApiKey::WriteTxnMarkers, 1..=1)?;
        let mut markers = Vec::new();
        for (target, producers) in partitions {
            markers.extend(producers.iter().map(|(id, epoch, coordinator_epoch)| WritableTxnMarker {
                producer_id: id.get(),
                producer_epoch: epoch.get(),
                transaction_result: false,
                topics: vec![WritableTxnMarkerTopic {
                    name: target.topic.clone(),
                    partition_indexes: vec![target.partition],
                }],
                coordinator_epoch: coordinator_epoch.get(),
                ..Default::default()
            }));
        }
        let targets: Vec<_> = partitions.iter().map(|(target, _)| target.clone()).collect();
        let listing = self.list_offsets_request(&targets, Position::LogEnd)?;
        let (response, ends) = self
            .send_two((WriteTxnMarkersRequest { markers }, version), listing, ResponseLimits::WRITE)
            .await?;
        let ends = self.listed_offsets(&targets, &ends);
        let mut found = BTreeMap::new();
        for marker in &response.markers {
            for topic in &marker.topics {
                for partition in &topic.partitions {
                    let key =
                        (topic.name.as_str(), partition.partition_index, ProducerId(marker.producer_id));
                    let result = found.entry(key).or_insert(Ok(()));
                    *result = result.and(checked(partition.error_code));
                }
            }
        }
        let results = partitions.iter().zip(ends).map(|((target, producers), end)| {
            let result =
                |id| *found.get(&(target.topic.as_str(), target.partition, id)).unwrap_or(&Err(MISSING));
            producers.iter().try_for_each(|(id, ..)| result(*id)).map(|()| end.ok())
        });
        Ok(results.collect())
    }
}

const fn checked(code: ErrorCode) -> Result<(), ErrorCode> {
    if code.is_none() { Ok(()) } else { Err(code) }
}
