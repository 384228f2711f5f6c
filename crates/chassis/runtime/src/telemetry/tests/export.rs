//! What reaches a collector that works.

use std::{fs, path::Path, sync::Arc};

use opentelemetry::{
    KeyValue,
    trace::{Span as _, Tracer as _},
};
use opentelemetry_proto::tonic::{
    common::v1::{self as common, any_value::Value},
    metrics::v1::{AggregationTemporality, metric::Data, number_data_point::Value::AsDouble},
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::{RootCertStore, ServerConfig, pki_types::PrivateKeyDer, server::WebPkiClientVerifier};
use tokio_rustls::TlsAcceptor;

use super::{Node, PROTOCOLS, assert_lines, collector::Collector, until};

type Ca = CertifiedIssuer<'static, KeyPair>;

fn text<'a>(attributes: &'a [common::KeyValue], key: &str) -> Option<&'a str> {
    match attributes.iter().find(|one| one.key == key)?.value.as_ref()?.value.as_ref()? {
        Value::StringValue(text) => Some(text),
        _ => None,
    }
}

fn ca(name: &str) -> Ca {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, name);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

fn certificate(name: &str, ca: &Ca) -> (rcgen::Certificate, KeyPair) {
    let key = KeyPair::generate().unwrap();
    (CertificateParams::new([name.to_owned()]).unwrap().signed_by(&key, ca).unwrap(), key)
}

/// Of a server with this name, which asks clients for a certificate of the same CA if `is_mutual`.
fn acceptor(name: &str, ca: &Ca, is_mutual: bool) -> Option<TlsAcceptor> {
    let provider = semel_http_client::provider();
    let mut roots = RootCertStore::empty();
    roots.add(ca.der().clone()).unwrap();
    let verifier = if is_mutual {
        WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).build().unwrap()
    } else {
        WebPkiClientVerifier::no_client_auth()
    };
    let (certificate, key) = certificate(name, ca);
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier)
        .with_single_cert(vec![certificate.der().clone()], PrivateKeyDer::Pkcs8(key.serialize_der().into()))
        .unwrap();
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Some(Arc::new(config).into())
}

/// Writes the file, and returns the word that sets the variable to it.
fn file(dir: &Path, variable: &str, pem: &str) -> String {
    fs::write(dir.join(variable), pem).unwrap();
    format!("EXPORTER_OTLP_{variable}={}", dir.join(variable).display())
}

#[tokio::test]
async fn both_signals_arrive_by_both_protocols_with_headers_and_resource() {
    let grpc = ["metrics.v1.MetricsService", "trace.v1.TraceService"]
        .map(|service| format!("/opentelemetry.proto.collector.{service}/Export"));
    let http = ["/v1/metrics", "/v1/traces"].map(str::to_owned);
    for (protocol, expected) in PROTOCOLS.into_iter().zip([grpc, http]) {
        for compression in ["none", "gzip"] {
            let (collector, address) = Collector::start(None);
            let node = Node::start(&format!(
                "EXPORTER_OTLP_ENDPOINT=http://{address} EXPORTER_OTLP_PROTOCOL={protocol} \
                 EXPORTER_OTLP_COMPRESSION={compression} EXPORTER_OTLP_HEADERS=Authorization=Basic%20YQ==,x-b=2"
            ));
            node.span("last");
            assert_lines(&node.stop().await, &[]);

            let mut received = collector.received();
            received.sort_by(|a, b| a.target.cmp(&b.target));
            assert_eq!(received.iter().map(|one| one.target.clone()).collect::<Vec<_>>(), expected);
            for one in received {
                assert_eq!([&one.headers["authorization"], &one.headers["x-b"]], ["Basic YQ==", "2"]);
                assert_eq!(one.headers.values().any(|value| value == "gzip"), compression == "gzip");
            }
            assert_eq!(collector.span_names(), ["last"]);
            let of_traces = collector.trace_requests().remove(0).resource_spans.remove(0).resource;
            let of_metrics = collector.metric_requests().remove(0).resource_metrics.remove(0).resource;
            for resource in [of_traces, of_metrics] {
                assert_eq!(text(&resource.unwrap().attributes, "semel.node.role"), Some("broker"));
            }
        }
    }
}

#[tokio::test]
async fn each_signal_goes_to_its_own_collector() {
    let dir = tempfile::tempdir().unwrap();
    let (socket, (of_traces, address)) = (dir.path().join("socket"), Collector::start(None));
    let of_metrics = Collector::on_unix_socket(&socket);
    let node = Node::start(&format!(
        "EXPORTER_OTLP_ENDPOINT=unix://{} EXPORTER_OTLP_TRACES_ENDPOINT=http://{address}/my/traces?k=v \
         EXPORTER_OTLP_TRACES_PROTOCOL=http/protobuf",
        socket.display()
    ));
    node.span("one");
    assert_lines(&node.stop().await, &[]);
    let targets = |of: &Collector| of.received().into_iter().map(|one| one.target).collect::<Vec<_>>();
    assert_eq!(targets(&of_traces), ["/my/traces?k=v"]);
    assert_lines(&targets(&of_metrics), &["MetricsService"]);
}

#[tokio::test]
async fn tls_works_with_and_without_a_scheme_and_a_client_certificate() {
    let (dir, ca) = (tempfile::tempdir().unwrap(), ca("ours"));
    let (own, key) = certificate("node", &ca);
    let trust = file(dir.path(), "CERTIFICATE", &ca.pem());
    let client = [("CLIENT_CERTIFICATE", own.pem()), ("CLIENT_KEY", key.serialize_pem())]
        .map(|(variable, pem)| file(dir.path(), variable, &pem))
        .join(" ");
    for protocol in PROTOCOLS {
        // What the node has, whether the collector asks for it, and whether spans arrive.
        for (scheme, client, is_mutual, arrives) in
            [("https://", "", false, true), ("", client.as_str(), true, true), ("https://", "", true, false)]
        {
            let (collector, address) = Collector::start(acceptor("127.0.0.1", &ca, is_mutual));
            let node = Node::start(&format!(
                "EXPORTER_OTLP_ENDPOINT={scheme}{address} EXPORTER_OTLP_PROTOCOL={protocol} {trust} {client}"
            ));
            node.span("secret");
            assert_lines(&node.stop().await, if arrives { &[] } else { &["cannot export"] });
            assert_eq!(collector.spans().len(), usize::from(arrives));
            assert_eq!(collector.metric_requests().len(), usize::from(arrives));
        }
    }
}

#[tokio::test]
async fn nothing_is_sent_to_a_collector_that_is_not_verified() {
    let (dir, ours, other) = (tempfile::tempdir().unwrap(), ca("ours"), ca("other"));
    let trust = file(dir.path(), "CERTIFICATE", &ours.pem());
    for (tls, error) in [
        (acceptor("127.0.0.1", &other, false), "UnknownIssuer"),
        (acceptor("elsewhere.test", &ours, false), "not valid for name"),
        (None, "an endpoint without a scheme means TLS"),
    ] {
        let (collector, address) = Collector::start(tls);
        let node = Node::start(&format!("EXPORTER_OTLP_ENDPOINT={address} {trust}"));
        node.span("secret");
        assert_lines(&node.stop().await, &[error]);
        assert!(collector.received().is_empty());
    }
}

#[tokio::test]
async fn a_certificate_that_comes_later_needs_no_restart() {
    let (dir, ca) = (tempfile::tempdir().unwrap(), ca("ours"));
    let (collector, address) = Collector::start(acceptor("127.0.0.1", &ca, false));
    let trust = file(dir.path(), "CERTIFICATE", "");
    let node =
        Node::start(&format!("EXPORTER_OTLP_ENDPOINT=https://{address} METRIC_EXPORT_INTERVAL=10 {trust}"));
    until("the warning", || !node.lines().is_empty()).await;
    let renewed = dir.path().join("renewed");
    fs::write(&renewed, ca.pem()).unwrap();
    fs::rename(renewed, dir.path().join("CERTIFICATE")).unwrap();
    until("metrics", || !collector.received().is_empty()).await;
    assert_lines(&node.stop().await, &["OTEL_EXPORTER_OTLP_CERTIFICATE is empty", "is reachable again"]);
}

#[tokio::test]
async fn a_replaced_ca_is_no_longer_trusted() {
    let (dir, ours, other) = (tempfile::tempdir().unwrap(), ca("ours"), ca("other"));
    let (collector, address) = Collector::start(acceptor("127.0.0.1", &ours, false));
    let trust = file(dir.path(), "CERTIFICATE", &ours.pem());
    let node =
        Node::start(&format!("EXPORTER_OTLP_TRACES_ENDPOINT={address} BSP_MAX_EXPORT_BATCH_SIZE=1 {trust}"));
    for (count, next) in [(1, "partly written"), (2, &other.pem())] {
        node.span("trusted");
        until("the span", || collector.spans().len() == count).await;
        file(dir.path(), "CERTIFICATE", next);
    }
    node.span("untrusted");
    assert_lines(&node.stop().await, &["UnknownIssuer"]);
}

#[tokio::test]
async fn metrics_keep_their_names_labels_and_values() {
    let (collector, address) = Collector::start(None);
    let node = Node::start(&format!("EXPORTER_OTLP_ENDPOINT=http://{address}"));
    node.registry.counter_vec("made_total", "Made", &["kind"]).with_label_values(&["ä"]).inc_by(5);
    let (level, seconds) =
        (node.registry.gauge("level", "Level"), node.registry.histogram("seconds", "S", &[1.0, 2.0]));
    node.registry.on_scrape(move || level.set(-7));
    [0.5, 1.0, 1.5, 3.0, 4.0, 5.0].into_iter().for_each(|value| seconds.observe(value));
    node.stop().await;

    let data = |name| collector.metrics(name).remove(0).data.unwrap();
    let (Data::Sum(sum), Data::Gauge(gauge), Data::Histogram(histogram)) =
        (data("semel_made_total"), data("semel_level"), data("semel_seconds"))
    else {
        panic!("a metric has the wrong type");
    };
    assert!(sum.is_monotonic);
    assert_eq!(
        [sum.aggregation_temporality(), histogram.aggregation_temporality()],
        [AggregationTemporality::Cumulative; 2]
    );
    let point = &sum.data_points[0];
    assert_eq!((point.value, text(&point.attributes, "kind")), (Some(AsDouble(5.0)), Some("ä")));
    assert!((1_700_000_000_000_000_000..=point.time_unix_nano).contains(&point.start_time_unix_nano));
    assert_eq!(gauge.data_points[0].value, Some(AsDouble(-7.0)));
    let point = &histogram.data_points[0];
    assert_eq!((point.count, point.sum), (6, Some(15.0)));
    assert_eq!((&point.explicit_bounds, &point.bucket_counts), (&vec![1.0, 2.0], &vec![2, 1, 3]));
}

#[tokio::test]
async fn many_series_go_in_several_requests() {
    let (collector, address) = Collector::start(None);
    let node = Node::start(&format!("EXPORTER_OTLP_ENDPOINT=http://{address} METRIC_EXPORT_INTERVAL=100"));
    let sizes = node.registry.gauge_vec("sizes", "Sizes", &["partition"]);
    (0..4001).for_each(|partition| sizes.with_label_values(&[&partition.to_string()]).set(1));
    until("a whole reading", || collector.received().len() >= 4).await;
    let counts = collector.metrics("semel_sizes").into_iter().map(|metric| match metric.data {
        Some(Data::Gauge(gauge)) => gauge.data_points.len(),
        _ => 0,
    });
    assert_eq!(counts.take(3).collect::<Vec<_>>(), [2000, 2000, 1]);
}

#[tokio::test]
async fn a_full_batch_leaves_at_once_and_a_full_queue_is_logged_once() {
    let (collector, address) = Collector::start(None);
    let node = Node::start(&format!(
        "EXPORTER_OTLP_TRACES_ENDPOINT=http://{address} BSP_SCHEDULE_DELAY=600000 BSP_MAX_QUEUE_SIZE=6 \
         BSP_MAX_EXPORT_BATCH_SIZE=3"
    ));
    for round in 1..=2 {
        (0..10).for_each(|_| node.span("many"));
        until("two batches", || collector.received().len() == 2 * round).await;
    }
    assert_lines(&node.stop().await, &["dropped=4"]);
    assert_eq!((collector.spans().len(), collector.connections()), (12, 1));
}

#[tokio::test]
async fn the_sampler_and_the_limits_act() {
    let (collector, address) = Collector::start(None);
    let endpoint = format!("EXPORTER_OTLP_TRACES_ENDPOINT=http://{address}");
    let node = Node::start(&format!("{endpoint} TRACES_SAMPLER=always_off"));
    node.span("unsampled");
    node.stop().await;
    assert_eq!(collector.connections(), 0);

    let node = Node::start(&format!(
        "{endpoint} SPAN_ATTRIBUTE_COUNT_LIMIT=1 SPAN_EVENT_COUNT_LIMIT=1 ATTRIBUTE_VALUE_LENGTH_LIMIT=3"
    ));
    let mut span = node.tracer().start("limited");
    for key in ["a", "b"] {
        span.set_attribute(KeyValue::new(key, "größer"));
        span.add_event(key, vec![KeyValue::new(key, "longer")]);
    }
    span.end();
    node.stop().await;
    let span = collector.spans().remove(0);
    assert_eq!((span.dropped_attributes_count, span.dropped_events_count), (1, 1));
    assert_eq!(
        [text(&span.attributes, "a"), text(&span.events[0].attributes, "a")],
        [Some("grö"), Some("lon")]
    );
}
