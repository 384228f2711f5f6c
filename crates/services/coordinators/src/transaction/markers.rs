//! Writes the markers that decided transactions owe: by the leader of each partition, and by the group coordinator that
//! holds the shard where the partition is one of committed offsets.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use futures::future::{BoxFuture, join_all, join3};
use semel_kafka_wire::ErrorCode;
use semel_metadata::ClusterImage;
use semel_model::{BrokerId, LeaderEpoch, Offset, PartitionIndex, Timestamp, TopicId, TopicPartition};
use semel_proto::{
    internal::v1::{
        WriteMarkersRequest, WriteMarkersResponse,
        write_markers_request::{LastAbort as WireAbort, Marker as WireMarker, TopicPartitions},
    },
    v1::{Error, ErrorCode as WireCode},
};
use semel_txn::{
    LastAbort, Marker, MarkerResults, Request, TransactionRole,
    deferred::{Route, confirms, last_leaders, route},
    placing::{Address, Place, WRITE_TIMEOUT, Writer, is_settled},
};
use tokio::time::Instant;

use crate::{
    runtime::{Perform, Tenure},
    transaction::metrics::Metrics,
};

/// How long the controllers may take to say whether a topic is there.
const KNOWN_WITHIN: Duration = Duration::from_secs(5);
/// Lets `semel topic restore` be the first to abort a transaction, so that it can name it to the operator.
const ABORT_DELAY: Duration = Duration::from_secs(5);

/// Writes the markers that are owed.
pub(crate) struct MarkerWriter {
    metrics: Metrics,
    /// When each partition of a recently restored topic was first seen.
    restored: Mutex<BTreeMap<Address, Instant>>,
}

impl MarkerWriter {
    pub(crate) fn new(metrics: Metrics) -> Self {
        Self { metrics, restored: Mutex::default() }
    }

    /// Whether a marker is left for a later attempt. A call that slept instead would hold up the others of its lane.
    fn is_delayed(&self, image: &ClusterImage, marker: &Marker) -> bool {
        let Some(Route::To(Place::Writer(_, to))) = marker.can_wait().then(|| route(image, marker)) else {
            return false;
        };
        let mut restored = self.restored.lock().unwrap_or_else(PoisonError::into_inner);
        if !restored.contains_key(&to) {
            restored.retain(|_, seen| seen.elapsed() < ABORT_DELAY * 100);
        }
        restored.entry(to).or_insert_with(Instant::now).elapsed() < ABORT_DELAY
    }
}

impl Perform<TransactionRole> for MarkerWriter {
    fn perform(&self, tenure: Tenure, mut owed: Vec<Marker>) -> BoxFuture<'static, Vec<Request>> {
        owed.retain(|marker| !self.is_delayed(&tenure.image, marker));
        Box::pin(write(tenure, owed, self.metrics.clone()))
    }
}

/// Writes them, and tells what became of them. What failed is owed as before.
async fn write(tenure: Tenure, owed: Vec<Marker>, metrics: Metrics) -> Vec<Request> {
    let mut results = MarkerResults::default();
    let mut by_writer: BTreeMap<Writer, Sending> = BTreeMap::new();
    let mut deferring = Vec::new();
    for marker in owed {
        match route(&tenure.image, &marker) {
            Route::Defer(at) => match last_leaders(&tenure.image, &marker, at) {
                Some(brokers) => deferring.push(confirmed(&tenure, brokers, marker, at)),
                None => results.unconfirmed.push((marker, at)),
            },
            Route::To(Place::Writer(writer, Address { partition, leader_epoch })) => {
                let sending = by_writer.entry(writer).or_default();
                sending.insert((marker.producer.id.0, partition), (marker, leader_epoch));
            }
            Route::To(Place::Nobody) => {}
            Route::To(Place::UnknownTopic) => results.unknown_topic.push(marker),
        }
    }
    let written = by_writer.into_iter().map(|(writer, markers)| {
        let (tenure, metrics) = (&tenure, &metrics);
        async move {
            let started = Instant::now();
            let request = request_of(&markers, tenure.lease_epoch.0);
            match send(tenure, writer, request).await {
                Ok(response) => {
                    metrics.marker_seconds.observe(started.elapsed().as_secs_f64());
                    standing(markers, &response)
                }
                Err(cause) => {
                    tracing::debug!(?writer, %cause, "markers were not written; they will be tried again");
                    MarkerResults::default()
                }
            }
        }
    });
    let (written, deferred, unknown_topic) =
        join3(join_all(written), join_all(deferring), gone(&tenure, results.unknown_topic)).await;
    results.deferred = deferred.into_iter().flatten().collect();
    results.unknown_topic = unknown_topic;
    for of_writer in written {
        results.written.extend(of_writer.written);
        results.aborts.extend(of_writer.aborts);
    }
    if results == MarkerResults::default() { Vec::new() } else { vec![Request::MarkerResults(results)] }
}

/// A marker that may be deferred, as each of its [`last_leaders`] has confirmed.
async fn confirmed(
    tenure: &Tenure,
    brokers: Vec<BrokerId>,
    marker: Marker,
    at: Address,
) -> Option<(Marker, Address)> {
    let sending =
        Sending::from([((marker.producer.id.0, at.partition), (marker.deferred_at(at), at.leader_epoch))]);
    for broker in brokers {
        let request = request_of(&sending, tenure.lease_epoch.0);
        let response = send(tenure, Writer::Broker(broker), request).await.ok()?;
        if !confirms(ErrorCode::from_code(response.results.first()?.error_code.try_into().ok()?)?) {
            return None;
        }
    }
    Some((marker, at))
}

/// Those whose topics are not there any more. It may be this coordinator that has not heard of a new topic: what was committed
/// to it would stay hidden for ever if its marker were given up.
async fn gone(tenure: &Tenure, unknown: Vec<Marker>) -> Vec<Marker> {
    if unknown.is_empty() {
        return unknown;
    }
    let Ok(image) = tokio::time::timeout(KNOWN_WITHIN, tenure.committed_image()).await else {
        return Vec::new();
    };
    let is_gone = |marker: &Marker| route(&image, marker) == Route::To(Place::UnknownTopic);
    unknown.into_iter().filter(is_gone).collect()
}

/// Markers for one node, by producer id and partition, with the leadership that each is for.
type Sending = BTreeMap<(i64, TopicPartition), (Marker, LeaderEpoch)>;

/// One marker of the request for each transaction, with all its partitions.
fn request_of(markers: &Sending, coordinator_epoch: i32) -> WriteMarkersRequest {
    let mut wire: Vec<WireMarker> = Vec::new();
    for ((producer_id, identity), (marker, leader_epoch)) in markers {
        if wire
            .last()
            .is_none_or(|last| (last.producer_id, last.transaction_start) != (*producer_id, marker.start.0))
        {
            wire.push(WireMarker {
                producer_id: *producer_id,
                producer_epoch: marker.producer.epoch.0.into(),
                committed: marker.commit,
                coordinator_epoch,
                transaction_version: marker.version.number().into(),
                topics: Vec::new(),
                transaction_start: marker.start.0,
            });
        }
        let Some(transaction) = wire.last_mut() else { continue };
        let topic_id = identity.topic.to_bytes();
        if transaction.topics.last().is_none_or(|last| last.topic_id != topic_id[..]) {
            let topic_id = topic_id.to_vec().into();
            transaction.topics.push(TopicPartitions { topic_id, ..Default::default() });
        }
        if let Some(topic) = transaction.topics.last_mut() {
            topic.partitions.push(identity.partition.0);
            topic.leader_epochs.push(leader_epoch.0);
            topic.deleted_in.extend(marker.deferral.at.map(|at| (identity.partition.0, at.leader_epoch.0)));
            if let Some(abort) =
                marker.last_abort.filter(|abort| marker.commit && abort.topic_id == identity.topic)
            {
                let abort = WireAbort {
                    leader_epoch: abort.leader_epoch.0,
                    end_offset: abort.end_offset.0,
                    time_ms: abort.time.0,
                };
                topic.last_aborts.insert(identity.partition.0, abort);
            }
        }
    }
    WriteMarkersRequest { markers: wire }
}

async fn send(
    tenure: &Tenure,
    writer: Writer,
    request: WriteMarkersRequest,
) -> Result<WriteMarkersResponse, Error> {
    let markers = match writer {
        Writer::Broker(broker) => tenure.nodes.broker_markers(&tenure.image, broker)?,
        Writer::Group(shard) => tenure.nodes.group_markers(&tenure.image, shard)?,
    };
    let late = |_| Error::new(WireCode::RequestTimedOut, format!("no answer within {WRITE_TIMEOUT:?}"));
    let is_lost = |image: &ClusterImage| writer.is_lost(&tenure.image, image);
    tokio::select! {
        biased;
        response = tokio::time::timeout(WRITE_TIMEOUT, markers.call(&request)) => Ok(response.map_err(late)??),
        () = tenure.until(&is_lost) => Err(Error::new(WireCode::NetworkException, "the node was fenced or isolated")),
    }
}

/// Those that stand in their partitions.
fn standing(mut markers: Sending, response: &WriteMarkersResponse) -> MarkerResults {
    let mut standing = MarkerResults::default();
    for result in &response.results {
        let Ok(topic) = <[u8; 16]>::try_from(&result.topic_id[..]) else { continue };
        let partition = PartitionIndex(result.partition);
        let identity = TopicPartition { topic: TopicId::from_bytes(topic), partition };
        let Some((marker, leader_epoch)) = markers.remove(&(result.producer_id, identity)) else { continue };
        let code = i16::try_from(result.error_code).ok().and_then(ErrorCode::from_code);
        if code == Some(ErrorCode::InvalidProducerEpoch) && marker.deferral.at.is_none() {
            tracing::warn!(partition = %marker.partition, producer = %marker.producer, "transaction marker skipped: the partition has a newer producer epoch");
        }
        if code == Some(ErrorCode::None) && !marker.commit {
            let (topic_id, end_offset) = (identity.topic, Offset(result.end_offset));
            standing.aborts.push((
                marker.clone(),
                LastAbort { topic_id, leader_epoch, end_offset, time: Timestamp::NONE },
            ));
        }
        if code.is_some_and(is_settled) {
            standing.written.push(marker);
        } else {
            let error = code.map_or("unknown", ErrorCode::name);
            tracing::debug!(partition = %marker.partition, error, "marker was not written; it will be tried again");
        }
    }
    standing
}

#[cfg(test)]
mod tests {
    use semel_model::{ProducerEpoch, ProducerId, TopicName};
    use semel_proto::internal::v1::write_markers_response::Result as MarkerResult;
    use semel_txn::{Partition, Producer, TransactionVersion};

    use super::*;

    fn partition(topic: &str, index: i32) -> Partition {
        Partition { topic: TopicName::new(topic).unwrap(), index: PartitionIndex(index) }
    }

    #[test]
    fn one_request_has_all_markers_and_its_answer_tells_each() {
        let marker = |producer_id, index| Marker {
            id: "t".into(),
            partition: partition("a", index),
            producer: Producer { id: ProducerId(producer_id), epoch: ProducerEpoch(3) },
            start: Timestamp(9),
            commit: true,
            version: TransactionVersion::V2,
            last_abort: None,
            deferral: Default::default(),
        };
        let topic = TopicId::from_bytes([1; 16]);
        let markers: Sending = [(7, 0), (7, 1), (8, 0), (8, 1), (9, 1)]
            .map(|(id, index)| {
                let partition = TopicPartition { topic, partition: PartitionIndex(index) };
                ((id, partition), (marker(id, index), LeaderEpoch(4 + index)))
            })
            .into();
        let request = request_of(&markers, 5);
        assert_eq!(request.markers.len(), 3);
        let topic_of_8 = &request.markers[1].topics[0];
        assert_eq!((&*topic_of_8.partitions, &*topic_of_8.leader_epochs), (&[0, 1][..], &[4, 5][..]));
        assert_eq!((request.markers[0].coordinator_epoch, request.markers[0].transaction_version), (5, 2));

        let result = |producer_id, partition, code: ErrorCode| MarkerResult {
            producer_id,
            topic_id: topic.to_bytes().to_vec().into(),
            partition,
            error_code: code.code().into(),
            end_offset: 0,
        };
        let response = WriteMarkersResponse {
            results: vec![
                result(7, 0, ErrorCode::None),
                result(7, 1, ErrorCode::FencedLeaderEpoch),
                result(8, 0, ErrorCode::InvalidProducerEpoch),
                result(8, 1, ErrorCode::InvalidTopicException),
                // 9, 1 is not told, and this one was not asked for.
                result(9, 0, ErrorCode::None),
            ],
        };
        assert_eq!(standing(markers, &response).written, [marker(7, 0), marker(8, 0), marker(8, 1)]);
    }
}
