//! Finding brokers, pooling, and brokers that misbehave.

use std::time::Duration;

use futures::FutureExt as _;
use semel_kafka_wire::{
    ApiKey, ErrorCode, Request, Response,
    messages::{ApiVersionsResponse, OffsetCommitRequest},
};
use tokio::time::timeout;

use super::mock::{Action, MockBroker, assert_fails, respond, target, versions};
use crate::kafka_client::{
    Cluster, Endpoint, Position, To, connection::ResponseLimits, handshake::CONNECT_TIMEOUT, metadata,
};

#[tokio::test]
async fn another_cluster_or_broker_is_refused() {
    let broker = MockBroker::start(None).await;
    let cluster = Cluster::new(Endpoint { cluster_id: Some("other".into()), ..broker.endpoint() });
    assert!(
        !assert_fails(cluster.versions(ApiKey::Fetch).await, "has the cluster id \"source\"").is_retriable()
    );

    let cluster = Cluster::new(broker.endpoint());
    assert_fails(cluster.connect(2).await, "broker 2 of the source is offline");
    broker.script(|request| match request {
        Request::ApiVersions(request) if request.node_id == 1 => {
            respond(Response::ApiVersions(ApiVersionsResponse {
                error_code: ErrorCode::RebootstrapRequired,
                ..Default::default()
            }))
        }
        _ => Action::Default,
    });
    assert_fails(cluster.connect(1).await, "is not broker 1");

    // Without KIP-1242, the metadata shows that another broker has taken the address.
    cluster.metadata(None).await.unwrap();
    let mut moved = broker.metadata();
    moved.brokers[0].node_id = 2;
    broker.script(move |request| {
        respond(if request.key() == ApiKey::Metadata {
            Response::Metadata(moved.clone())
        } else {
            versions(4)
        })
    });
    assert_fails(cluster.connect(1).await, "is not broker 1");
}

#[tokio::test]
async fn a_hung_bootstrap_server_gives_way_to_a_known_broker() {
    let (first, second) = (MockBroker::start(None).await, MockBroker::start(None).await);
    let cluster = Cluster::new(first.endpoint());
    cluster.versions(ApiKey::Fetch).await.unwrap();
    first.once(ApiKey::Metadata, respond(Response::Metadata(second.metadata())));
    cluster.metadata(None).await.unwrap();
    first.script(|_| Action::Hang);
    assert_eq!(timeout(CONNECT_TIMEOUT, cluster.metadata(None)).await.unwrap().unwrap().brokers, [1]);
}

#[tokio::test]
async fn only_a_read_is_sent_again() {
    let broker = MockBroker::start(None).await;
    let cluster = Cluster::new(broker.endpoint());
    cluster.metadata(None).await.unwrap();
    cluster.metadata(None).await.unwrap();
    assert_eq!(broker.received(ApiKey::ApiVersions).len(), 1, "the connection is reused");
    broker.once(ApiKey::Metadata, Action::Raw(b""));
    cluster.metadata(None).await.unwrap();
    // `boxed` also proves that the future is `Send`.
    assert_fails(
        cluster.call(To::Any, 2..=8, |_| OffsetCommitRequest::default()).boxed().await,
        "was closed",
    );
    assert_eq!(broker.received(ApiKey::OffsetCommit).len(), 1);
}

#[tokio::test]
async fn the_highest_common_version_is_used() {
    let broker = MockBroker::start(None).await;
    broker.script(
        |request| if request.key() == ApiKey::ApiVersions { respond(versions(7)) } else { Action::Default },
    );
    let cluster = Cluster::new(broker.endpoint());
    for (wanted, expected) in
        [(4..=99, Ok(7)), (4..=5, Ok(5)), (8..=9, Err(Some(ErrorCode::UnsupportedVersion)))]
    {
        let result = cluster.call(To::Controller, wanted, |_| metadata::request(None)).await;
        assert_eq!(result.map(|(_, version)| version).map_err(|error| error.code()), expected);
    }
}

#[tokio::test]
async fn invalid_responses_are_explained() {
    let broker = MockBroker::start(None).await;
    for (bytes, expected) in [
        (&b"\x15\x03\x03\0\x02\x02\x50"[..], "the listener uses TLS"),
        (b"HTTP/1.1 400", "an HTTP server"),
        (b"\xff\xff\xff\xff", "above the limit"),
        (b"\0\0\0\0", "invalid ApiVersions response"),
        (b"\0\0\0\x04\0\0\0\x09", "correlation id"),
        (b"\0\0\0\x0a\0\0\0\x01\0\0\x7f\xff\xff\xff", "invalid ApiVersions response"),
        (b"\0\0\0\x09\0", "was closed"),
    ] {
        broker.once(ApiKey::ApiVersions, Action::Raw(bytes));
        assert_fails(broker.connect().await, expected);
    }
    broker.once(ApiKey::Metadata, Action::Raw(b""));
    assert_fails(broker.connect().await, "requires a login");
}

#[tokio::test]
async fn a_request_that_times_out_or_is_dropped_ends_the_connection() {
    let broker = MockBroker::start(None).await;
    let (mut timed_out, mut dropped) = (broker.connect().await.unwrap(), broker.connect().await.unwrap());
    assert!(dropped.is_open());
    broker.script(|_| Action::Hang);
    let limits = ResponseLimits { idle_timeout: Duration::from_millis(10), ..ResponseLimits::READ };
    assert!(
        assert_fails(timed_out.send(metadata::request(None), 4, limits).await, "timed out").is_retriable()
    );
    assert!(dropped.list_offsets(&[target("a", 0)], Position::Earliest).now_or_never().is_none());
    for mut connection in [timed_out, dropped] {
        assert!(!connection.is_open());
        assert_fails(connection.list_offsets(&[], Position::Earliest).await, "was interrupted");
    }
}
