//! What goes on the wire, and how results are matched to partitions.

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use semel_kafka_wire::{
    ApiKey, ErrorCode, Records, Request, Response,
    messages::{fetch::*, list_offsets::*, metadata::*, produce::*, write_txn_markers::*},
};
use semel_model::{CoordinatorEpoch, Offset, ProducerEpoch, ProducerId};
use tokio::time::Instant;

use super::mock::{Action, MockBroker, assert_fails, respond, target, versions};
use crate::kafka_client::{Cluster, FetchOptions, Metadata, Position, Target, reads::MISSING};

const OPTIONS: FetchOptions = FetchOptions {
    read_committed: true,
    max_wait: Duration::ZERO,
    max_bytes: u32::MAX,
    partition_max_bytes: 1,
};

#[tokio::test]
async fn a_fetch_keeps_its_order_by_name_and_by_id() {
    let batches = Bytes::from(b"0123456".repeat(400_000));
    for version in [11, 13] {
        let broker = MockBroker::start(None).await;
        broker.script(move |request| {
            if request.key() == ApiKey::ApiVersions { respond(versions(version)) } else { Action::Default }
        });
        let mut connection = broker.connect().await.unwrap();
        let partitions = vec![
            PartitionData { error_code: ErrorCode::FencedLeaderEpoch, ..Default::default() },
            PartitionData {
                partition_index: 1,
                records: Records::Bytes(batches.clone()),
                ..Default::default()
            },
        ];
        let responses =
            vec![FetchableTopicResponse { topic: "b".into(), topic_id: target("b", 0).topic_id, partitions }];
        broker
            .once(ApiKey::Fetch, respond(Response::Fetch(FetchResponse { responses, ..Default::default() })));
        let asked = [(target("b", 1), Offset(1)), (target("a", 1), Offset(2)), (target("b", 0), Offset(3))];
        let results = connection.fetch(OPTIONS, &asked).boxed().await.unwrap();
        assert!(results[0].as_ref().unwrap().batches == batches);
        assert_eq!(results[1..], [Err(MISSING), Err(ErrorCode::FencedLeaderEpoch)]);
        let [Request::Fetch(sent)] = &broker.received(ApiKey::Fetch)[..] else { panic!() };
        let partitions = sent.topics.iter().flat_map(|topic| &topic.partitions);
        assert!(partitions.map(|one| (one.fetch_offset, one.current_leader_epoch)).eq([
            (1, 7),
            (2, 7),
            (3, 7)
        ]));
        assert_eq!((sent.isolation_level, sent.session_epoch, sent.max_bytes), (1, -1, i32::MAX));
        assert_eq!(sent.topics[0].topic_id.is_zero(), version < 13);
        assert_fails(
            connection.fetch(OPTIONS, &[asked[0].clone(), asked[0].clone()]).await,
            "b-1 occurs twice",
        );
    }
}

#[tokio::test]
async fn a_throttled_fetch_delays_the_next() {
    let broker = MockBroker::start(None).await;
    let mut connection = broker.connect().await.unwrap();
    broker.script(|_| respond(Response::Fetch(FetchResponse { throttle_time_ms: 50, ..Default::default() })));
    let started = Instant::now();
    for _ in 0..2 {
        let results = connection.fetch(OPTIONS, &[(target("a", 0), Offset(0))]).await.unwrap();
        assert!(results[0].as_ref().unwrap().is_throttled);
    }
    assert!(started.elapsed() >= Duration::from_millis(50));
}

#[tokio::test]
async fn offsets_are_listed_at_each_leader() {
    let broker = MockBroker::start(None).await;
    let cluster = Cluster::new(broker.endpoint());
    let targets =
        [Target { leader: 2, ..target("a", 2) }, target("a", 0), Target { leader: -1, ..target("a", 1) }];
    for (position, expected) in [
        (Position::Earliest, (-1, 0, -2)),
        (Position::HighWatermark, (-1, 0, -1)),
        (Position::LastStable, (-1, 1, -1)),
        (Position::LogEnd, (-2, 0, -1)),
    ] {
        let partitions = vec![ListOffsetsPartitionResponse { offset: 42, ..Default::default() }];
        let topics = vec![ListOffsetsTopicResponse { name: "a".into(), partitions }];
        broker.once(
            ApiKey::ListOffsets,
            respond(Response::ListOffsets(ListOffsetsResponse { topics, throttle_time_ms: 0 })),
        );
        let results = cluster.list_offsets(&targets, position).boxed().await;
        assert_fails(results[0].clone(), "broker 2");
        assert_eq!(results[1], Ok(Offset(42)));
        assert_fails(results[2].clone(), "a-1 at the source: LEADER_NOT_AVAILABLE");
        let Some(Request::ListOffsets(sent)) = broker.received(ApiKey::ListOffsets).pop() else { panic!() };
        assert_eq!((sent.replica_id, sent.isolation_level, sent.topics[0].partitions[0].timestamp), expected);
    }
}

#[tokio::test]
async fn writes_report_each_partition() {
    let broker = MockBroker::start(None).await;
    let mut connection = broker.connect().await.unwrap();
    let partition_responses = vec![PartitionProduceResponse { base_offset: 9, ..Default::default() }];
    let responses = vec![TopicProduceResponse {
        name: "a".into(),
        topic_id: target("a", 0).topic_id,
        partition_responses,
    }];
    broker.once(
        ApiKey::Produce,
        respond(Response::Produce(ProduceResponse { responses, ..Default::default() })),
    );
    let batches = ["b", "a"].map(|topic| (target(topic, 0), Bytes::from_static(b"batch")));
    assert_eq!(connection.produce(&batches).boxed().await.unwrap(), [Err(MISSING), Ok(Offset(9))]);
    assert!(matches!(&broker.received(ApiKey::Produce)[..], [Request::Produce(sent)] if sent.acks == -1));

    let fenced = ErrorCode::InvalidProducerEpoch;
    let markers =
        [(0, fenced), (0, ErrorCode::None), (1, ErrorCode::None)].map(|(partition_index, error_code)| {
            let partitions = vec![WritableTxnMarkerPartitionResult { partition_index, error_code }];
            WritableTxnMarkerResult {
                producer_id: 5,
                topics: vec![WritableTxnMarkerTopicResult { name: "a".into(), partitions }],
            }
        });
    broker.script(move |request| {
        let partitions =
            vec![ListOffsetsPartitionResponse { partition_index: 1, offset: 42, ..Default::default() }];
        let topics = vec![ListOffsetsTopicResponse { name: "a".into(), partitions }];
        respond(match request.key() {
            ApiKey::ListOffsets => Response::ListOffsets(ListOffsetsResponse { topics, throttle_time_ms: 0 }),
            _ => Response::WriteTxnMarkers(WriteTxnMarkersResponse { markers: markers.to_vec() }),
        })
    });
    let two = [1, 2].map(|epoch| (ProducerId(5), ProducerEpoch(epoch), CoordinatorEpoch(3)));
    let partitions = [0, 1, 2].map(|index| (target("a", index), two.to_vec()));
    assert_eq!(
        connection.write_abort_markers(&partitions).boxed().await.unwrap(),
        [Err(fenced), Ok(Some(Offset(42))), Err(MISSING)]
    );
    let [Request::WriteTxnMarkers(sent)] = &broker.received(ApiKey::WriteTxnMarkers)[..] else { panic!() };
    let sent =
        sent.markers.iter().map(|one| (one.producer_epoch, one.coordinator_epoch, one.transaction_result));
    assert!(sent.eq([(1, 3, false), (2, 3, false)].repeat(3)));
}

#[test]
fn partitions_are_sorted_and_have_no_gaps() {
    for (listed, expected) in [([1, 0], &[0, 1][..]), ([0, i32::MAX], &[]), ([0, 0], &[]), ([-1, 0], &[])] {
        let partitions =
            listed.map(|partition_index| MetadataResponsePartition { partition_index, ..Default::default() });
        let topics = vec![MetadataResponseTopic {
            name: Some("a".into()),
            partitions: partitions.into(),
            ..Default::default()
        }];
        let topic = &Metadata::from(MetadataResponse { topics, ..Default::default() }).topics["a"];
        assert!(topic.partitions.iter().map(|target| &target.partition).eq(expected));
        assert_eq!(topic.error == ErrorCode::LeaderNotAvailable, expected.is_empty());
    }
}
