//! Collectors that are down, slow, overloaded or unwilling.

use std::time::Duration;

use tokio::time::Instant;
use tonic::Code;

use super::{
    Node, PROTOCOLS, assert_lines,
    collector::{Collector, Reply, reserve},
    until,
};

/// A collector with these replies, and a node that sends it each span at once, and no metrics.
fn start(protocol: &str, replies: &[Reply], variables: &str) -> (Collector, Node) {
    let (collector, address) = Collector::start(None);
    collector.reply(replies);
    let node = Node::start(&format!(
        "EXPORTER_OTLP_ENDPOINT=http://{address} EXPORTER_OTLP_PROTOCOL={protocol} METRICS_EXPORTER=none \
         BSP_MAX_EXPORT_BATCH_SIZE=1 {variables}"
    ));
    (collector, node)
}

#[tokio::test]
async fn an_outage_is_logged_once_for_both_signals_and_so_is_its_end() {
    for protocol in PROTOCOLS {
        let (socket, address) = reserve();
        let node = Node::start(&format!(
            "EXPORTER_OTLP_ENDPOINT=http://{address} EXPORTER_OTLP_PROTOCOL={protocol} BSP_SCHEDULE_DELAY=1 \
             METRIC_EXPORT_INTERVAL=10"
        ));
        node.span("during");
        until("the warning", || !node.lines().is_empty()).await;
        let collector = Collector::on(socket, None);
        until("both signals", || !collector.spans().is_empty() && !collector.metric_requests().is_empty())
            .await;
        assert_lines(&node.stop().await, &["Connection refused", "is reachable again"]);
        assert_eq!(collector.span_names(), ["during"]);
    }
}

#[tokio::test]
async fn a_second_outage_is_logged_again() {
    let down = Reply::Http(503, None);
    let (collector, node) = start("http/protobuf", &[], "");
    for outage in 1..=2 {
        collector.reply(&[down, down, down, Reply::Accept]);
        node.span("one");
        until("its end", || node.lines().len() == 2 * outage).await;
    }
    assert_lines(&node.stop().await, &["503", "is reachable again", "503", "is reachable again"]);
}

#[tokio::test]
async fn a_transient_failure_is_retried_without_a_word() {
    for (protocol, reply) in [
        ("grpc", Reply::Grpc(Code::Unavailable, None)),
        ("grpc", Reply::Close),
        ("http/protobuf", Reply::Http(502, None)),
        ("http/protobuf", Reply::Close),
    ] {
        let (collector, node) = start(protocol, &[reply, Reply::Accept], "");
        node.span("twice");
        until("the retry", || collector.received().len() == 2).await;
        assert_lines(&node.stop().await, &[]);
        assert_eq!(collector.span_names(), ["twice", "twice"], "{reply:?}");
    }
}

#[tokio::test]
async fn a_collector_chooses_the_pause_before_a_retry() {
    let (short, long) = (Duration::from_millis(300), Duration::from_secs(1));
    for (protocol, reply, pause) in [
        ("grpc", Reply::Grpc(Code::ResourceExhausted, Some(short)), short),
        ("http/protobuf", Reply::Http(429, Some(long.as_secs())), long),
    ] {
        let (collector, node) = start(protocol, &[reply, Reply::Accept], "");
        node.span("throttled");
        until("the retry", || collector.received().len() == 2).await;
        let received = collector.received();
        assert!(received[1].at - received[0].at >= pause, "{reply:?}");
    }
}

#[tokio::test]
async fn a_refusal_is_not_retried_and_is_logged_once_without_secrets() {
    for (protocol, reply, error) in [
        ("grpc", Reply::Grpc(Code::Unauthenticated, None), "gRPC status Unauthenticated: not for"),
        ("grpc", Reply::Grpc(Code::ResourceExhausted, None), "ResourceExhausted"),
        ("grpc", Reply::Partial, "3 rejected: too old"),
        ("grpc", Reply::Flood, "the response is not OTLP"),
        ("http/protobuf", Reply::Http(400, None), "HTTP status 400"),
        ("http/protobuf", Reply::Partial, "3 rejected: too old"),
        ("http/protobuf", Reply::WebPage, "the response is not OTLP"),
    ] {
        let (collector, node) =
            start(protocol, &[reply], "EXPORTER_OTLP_HEADERS=authorization=Bearer%20hunter2");
        node.span("first");
        node.span("second");
        until("two requests", || collector.received().len() == 2).await;
        let lines = node.stop().await;
        assert_lines(&lines, &[error]);
        assert!(!lines[0].contains("hunter2"), "{lines:?}");
        assert_eq!(collector.span_names(), ["first", "second"], "{reply:?}");
    }
}

#[tokio::test]
async fn a_collector_that_hangs_gets_a_new_connection_after_the_timeout() {
    for (protocol, variable) in PROTOCOLS.into_iter().zip(["EXPORTER_OTLP_TIMEOUT", "BSP_EXPORT_TIMEOUT"]) {
        let (collector, node) = start(protocol, &[Reply::Hang], &format!("{variable}=50"));
        node.span("first");
        node.span("second");
        until("a second connection", || collector.connections() == 2).await;
        assert_lines(&node.stop().await, &["no response within 50 ms"]);
    }
}

#[tokio::test]
async fn a_collector_that_fails_and_then_hangs_does_not_hold_up_a_stop() {
    let replies = [Reply::Grpc(Code::Internal, None), Reply::Hang];
    let (collector, node) = start("grpc", &replies, "EXPORTER_OTLP_TIMEOUT=0 BSP_EXPORT_TIMEOUT=0");
    node.span("refused");
    node.span("lost");
    until("two requests", || collector.received().len() == 2).await;
    let start = Instant::now();
    assert_lines(&node.stop().await, &["Internal"]);
    assert!(start.elapsed() < Duration::from_secs(2));
}
