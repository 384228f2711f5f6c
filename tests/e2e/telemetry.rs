//! OpenTelemetry: real nodes, the standard variables, and a mock collector. `semel-runtime` tests each variable and transport.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context as _, Result, ensure};
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::metrics::v1::ResourceMetrics;
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message as _;
use semel_tests::cluster::Cluster;
use semel_tests::node::Dev;
use semel_tests::programs::Programs;
use semel_tests::wire::Conn;
use semel_tests::{tools, wait};

const LIMIT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct Seen {
    connections: usize,
    /// The metrics of Kafka clients, which a broker has passed on.
    pub(crate) of_clients: Vec<ResourceMetrics>,
    /// For each span and metric: the service, the role, the node id and its own name, with spaces between.
    items: BTreeSet<String>,
}

/// A collector of OTLP/HTTP. One that is not `is_up` closes each connection.
pub(crate) fn collector(is_up: bool) -> Result<(SocketAddr, Arc<Mutex<Seen>>)> {
    let (listener, seen) = (TcpListener::bind("127.0.0.1:0")?, Arc::<Mutex<Seen>>::default());
    let (address, shared) = (listener.local_addr()?, seen.clone());
    thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let seen = shared.clone();
            seen.lock().unwrap().connections += 1;
            if is_up {
                thread::spawn(move || serve(stream, &seen));
            }
        }
    });
    Ok((address, seen))
}

fn serve(stream: TcpStream, seen: &Mutex<Seen>) -> Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let lines = stream.by_ref().lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let length =
            head.iter().find_map(|line| line.strip_prefix("content-length: ")).context("a request")?;
        let mut body = vec![0; length.parse()?];
        stream.read_exact(&mut body)?;
        record(&head[0], &body, &mut seen.lock().unwrap())?;
        stream.get_mut().write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")?;
    }
}

fn record(request_line: &str, body: &[u8], Seen { items, of_clients, .. }: &mut Seen) -> Result<()> {
    if request_line.starts_with("POST /v1/traces ") {
        for one in ExportTraceServiceRequest::decode(body)?.resource_spans {
            let node = node_of(&one.resource.unwrap_or_default());
            let spans = one.scope_spans.iter().flat_map(|scope| &scope.spans);
            items.extend(spans.map(|span| format!("{node} {}", span.name)));
        }
    } else {
        for one in ExportMetricsServiceRequest::decode(body)?.resource_metrics {
            let node = node_of(&one.resource.clone().unwrap_or_default());
            let metrics = one.scope_metrics.iter().flat_map(|scope| &scope.metrics);
            items.extend(metrics.map(|metric| format!("{node} {}", metric.name)));
            of_clients.extend(node.starts_with("kafka-client ").then_some(one));
        }
    }
    Ok(())
}

/// `-` if there is none.
pub(crate) fn attribute(resource: &Resource, key: &str) -> String {
    let found = resource.attributes.iter().find(|one| one.key == key);
    match found.and_then(|one| one.value.clone()?.value) {
        Some(Value::StringValue(text)) => text,
        Some(Value::IntValue(number)) => number.to_string(),
        _ => "-".to_owned(),
    }
}

fn node_of(resource: &Resource) -> String {
    ["service.name", "semel.node.role", "semel.node.id"].map(|key| attribute(resource, key)).join(" ")
}

pub(crate) fn exporting_to(endpoint: &str) -> Programs {
    Programs::default()
        .with_variable("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint)
        .with_variable("OTEL_BSP_SCHEDULE_DELAY", "20")
        .with_variable("OTEL_METRIC_EXPORT_INTERVAL", "200")
}

/// Runs `semel dev` until it has made a topic and `is_done`, and returns the warnings in its log that are about telemetry.
fn warnings_of_a_run(programs: Programs, is_done: impl Fn() -> bool) -> Result<Vec<String>> {
    let mut node = Dev::planned(programs, &[])?;
    node.launch()?;
    Conn::open(node.kafka())?.create_topic("t", 1, &[])?;
    wait::until("the collector's part", LIMIT, || Ok(is_done().then_some(())))?;
    node.stop()?;
    let log = fs::read_to_string(node.scratch().join("node.log"))?;
    let is_warning =
        |line: &&str| line.contains("telemetry") && (line.contains("WARN") || line.contains("ERROR"));
    Ok(log.lines().filter(is_warning).map(str::to_owned).collect())
}

#[test]
fn every_role_exports_under_its_own_identity() -> Result<()> {
    let (address, seen) = collector(true)?;
    let programs = exporting_to(&format!("http://{address}"))
        .with_variable("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf");
    let mut cluster = Cluster::planned(programs, [1, 1, 1], &[])?;
    cluster.start_nodes(&cluster.nodes())?;
    Conn::open(cluster.kafka())?.create_topic("t", 1, &[])?;
    for expected in [
        "semel-broker broker 1 CreateTopics",
        "semel-broker broker 1 semel_partition_log_end_offset",
        "semel-controller controller 1 semel.internal.",
        "semel-controller controller 1 semel_",
        "semel-group-coordinator group-coordinator - semel_coordinator_shards",
        "semel-transaction-coordinator transaction-coordinator - semel_coordinator_shards",
    ] {
        let has_come = || seen.lock().unwrap().items.iter().any(|item| item.starts_with(expected));
        wait::until(expected, LIMIT, || Ok(has_come().then_some(())))
            .with_context(|| format!("{:#?}", seen.lock().unwrap().items))?;
    }
    cluster.stop()
}

#[test]
fn a_node_serves_and_stops_while_its_collector_is_down_and_says_so_once() -> Result<()> {
    let (address, seen) = collector(false)?;
    let dir = tempfile::tempdir()?;
    let ca = dir.path().join("ca.crt");
    fs::write(&ca, rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?.cert.pem())?;
    // With and without the scheme it is one collector.
    let url = format!("https://{address}");
    let programs = exporting_to(&url)
        .with_variable("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", address.to_string())
        .with_variable("OTEL_EXPORTER_OTLP_CERTIFICATE", ca);
    let warnings = warnings_of_a_run(programs, || seen.lock().unwrap().connections >= 7)?;
    ensure!(matches!(&warnings[..], [one] if one.contains(&url)), "{warnings:#?}");
    Ok(())
}

#[test]
fn long_a_node_stops_although_its_collector_never_responds() -> Result<()> {
    let silent = TcpListener::bind("127.0.0.1:0")?;
    let programs = exporting_to(&format!("http://{}", silent.local_addr()?))
        .with_variable("OTEL_EXPORTER_OTLP_TIMEOUT", "0")
        .with_variable("OTEL_BSP_EXPORT_TIMEOUT", "0");
    let warnings = warnings_of_a_run(programs, || true)?;
    ensure!(warnings.is_empty(), "{warnings:#?}");
    Ok(())
}

#[test]
fn a_disabled_sdk_connects_to_nothing() -> Result<()> {
    let (address, seen) = collector(true)?;
    let programs = exporting_to(&format!("http://{address}")).with_variable("OTEL_SDK_DISABLED", "true");
    let warnings = warnings_of_a_run(programs, || true)?;
    ensure!(warnings.is_empty() && seen.lock().unwrap().connections == 0, "{warnings:#?}");
    Ok(())
}

#[test]
fn a_bad_variable_is_one_warning_at_the_start_and_in_a_check() -> Result<()> {
    let (address, seen) = collector(true)?;
    let programs = exporting_to(&format!("http://{address}"))
        .with_variable("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf")
        .with_variable("OTEL_SERVICE_NAME", "orders")
        .with_variable("OTEL_TRACES_SAMPLER", "sometimes");
    let expected = "OTEL_TRACES_SAMPLER: \"sometimes\" is ignored";

    let dir = tempfile::tempdir()?;
    let mut check = programs.command("semel")?;
    check.args(["dev", "--check-config", "--data"]).arg(dir.path());
    let output = tools::run(check, None, LIMIT)?;
    ensure!(
        output.code == Some(0) && [&output.stdout, &output.stderr].iter().any(|text| text.contains(expected)),
        "{output:?}"
    );
    ensure!(seen.lock().unwrap().connections == 0, "a check connected");

    let warnings =
        warnings_of_a_run(programs, || seen.lock().unwrap().items.contains("orders dev 0 CreateTopics"))?;
    ensure!(matches!(&warnings[..], [one] if one.contains(expected)), "{warnings:#?}");
    Ok(())
}
