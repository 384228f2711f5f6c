//! The meaning of the variables. Nothing here connects.

use std::time::Duration;

use super::{assert_lines, read};
use crate::telemetry::{
    TelemetryConfig,
    destination::{Destination, Protocol},
    settings::Settings,
};

const ENDPOINT: &str = "EXPORTER_OTLP_ENDPOINT=http://c:1";

fn of(variables: &str) -> (Settings, Vec<String>) {
    read(TelemetryConfig::default(), variables)
}

/// Of traces and of metrics: the URL for HTTP, the origin for gRPC, and `-` for no export.
fn targets(settings: &Settings) -> String {
    let target = |destination: Option<&Destination>| match destination {
        Some(one) if one.protocol == Protocol::Grpc => one.endpoint.to_string(),
        Some(one) => format!("{}{}", one.endpoint, one.path),
        None => "-".to_owned(),
    };
    let (traces, metrics) = (settings.traces.as_ref(), settings.metrics.as_ref());
    format!("{} {}", target(traces.map(|one| &one.0)), target(metrics.map(|one| &one.0)))
}

#[test]
fn endpoints_mean_what_the_specification_says() {
    // `_` stands for `EXPORTER_OTLP_`.
    for (variables, expected, warnings) in [
        ("", "- -", &[][..]),
        ("_ENDPOINT=", "- -", &[]),
        ("_ENDPOINT=https://c:1", "https://c:1 https://c:1", &[]),
        ("_ENDPOINT=c:1", "https://c:1 https://c:1", &[]),
        ("_ENDPOINT=dns:///c:1 _INSECURE=TRUE", "http://c:1 http://c:1", &[]),
        ("_ENDPOINT=[::1]:1 _METRICS_INSECURE=true", "https://[::1]:1 http://[::1]:1", &[]),
        ("_ENDPOINT=https://c:1 _INSECURE=true", "https://c:1 https://c:1", &[]),
        ("_ENDPOINT=http://c/a/ _PROTOCOL=http/protobuf", "http://c/a/v1/traces http://c/a/v1/metrics", &[]),
        ("_TRACES_ENDPOINT=http://t _PROTOCOL=HTTP/protobuf", "http://t/ -", &[]),
        (
            "_ENDPOINT=http://c _METRICS_ENDPOINT=http://m/x _METRICS_PROTOCOL=http/protobuf",
            "http://c http://m/x",
            &[],
        ),
        ("_ENDPOINT=http://c TRACES_EXPORTER=none", "- http://c", &[]),
        ("_ENDPOINT=http://c SDK_DISABLED=True", "- -", &[]),
        ("TRACES_EXPORTER=otlp", "http://localhost:4317 -", &[]),
        ("METRICS_EXPORTER=otlp _PROTOCOL=http/protobuf", "- http://localhost:4318/v1/metrics", &[]),
        ("_ENDPOINT=http://c SDK_DISABLED=1", "http://c http://c", &["OTEL_SDK_DISABLED: \"1\" is ignored"]),
        ("_ENDPOINT=http://c _PROTOCOL=udp", "http://c http://c", &["expected grpc or http/protobuf"]),
        ("_TRACES_ENDPOINT=http://t/x _PROTOCOL=http/json", "http://t/x -", &["http/protobuf is used"]),
        ("_ENDPOINT=http://c:4318", "http://c:4318 http://c:4318", &["the port of OTLP/HTTP"]),
        ("_TRACES_ENDPOINT=http://t/v1/traces", "http://t -", &["gRPC ignores the path"]),
        ("_ENDPOINT=ftp://c", "- -", &["is not valid"]),
        ("_ENDPOINT=http://c:99999", "- -", &["is not valid"]),
        ("_ENDPOINT=http://c _CERTIFICATE=/ca", "http://c http://c", &["which is not encrypted"]),
        ("_ENDPOINT=https://c _CLIENT_KEY=/key", "https://c https://c", &["are needed together"]),
        ("SERVICE_NAME=a", "- -", &["nothing is exported without"]),
        ("_ENDPOINT=http://c TRACE_SAMPLER=x", "http://c http://c", &["OTEL_TRACE_SAMPLER is not supported"]),
        ("COLLECTOR_SERVICE_HOST=h COLLECTOR_PORT_4317_TCP=tcp://h:4317", "- -", &[]),
    ] {
        let (settings, found) = of(&format!(" {variables}").replace(" _", " EXPORTER_OTLP_"));
        assert_eq!(targets(&settings), expected, "{variables}");
        assert_lines(&found, warnings);
    }
}

#[test]
fn the_nodes_own_keys_win() {
    let config = |endpoint: &str| TelemetryConfig {
        otlp_endpoint: Some(endpoint.to_owned()),
        service_name: "mine".to_owned(),
        trace_sample_ratio: 0.5,
        ..TelemetryConfig::default()
    };
    let (settings, warnings) =
        read(config("http://k"), &format!("{ENDPOINT} SERVICE_NAME=a TRACES_SAMPLER=always_off"));
    assert_eq!(targets(&settings), "http://k http://k");
    assert_lines(
        &warnings,
        &[
            "otlp-endpoint takes precedence",
            "service-name takes precedence",
            "trace-sample-ratio takes precedence",
        ],
    );
    assert_eq!(settings.resource.get(&"service.name".into()), Some("mine".into()));
    assert_eq!(format!("{:?}", settings.traces.unwrap().1.sampler), "ParentBased(TraceIdRatioBased(0.5))");
    for (endpoint, variables, expected) in [
        ("", ENDPOINT, "- -"),
        ("http://k", "SDK_DISABLED=true", "- -"),
        ("http://k", "EXPORTER_OTLP_METRICS_ENDPOINT=http://m", "http://k http://m"),
    ] {
        assert_eq!(targets(&read(config(endpoint), variables).0), expected, "{variables}");
    }
}

#[test]
fn every_sampler_is_known() {
    for (name, argument, expected, warnings) in [
        ("", "", "ParentBased(AlwaysOn)", 0),
        ("always_on", "", "AlwaysOn", 0),
        ("ALWAYS_OFF", "", "AlwaysOff", 0),
        ("traceidratio", "0.25", "TraceIdRatioBased(0.25)", 0),
        ("parentbased_always_off", "", "ParentBased(AlwaysOff)", 0),
        ("parentbased_traceidratio", "0", "ParentBased(TraceIdRatioBased(0.0))", 0),
        ("traceidratio", "NaN", "TraceIdRatioBased(1.0)", 1),
        ("traceidratio", "25", "TraceIdRatioBased(1.0)", 1),
        ("parentbased_always_on", "0.5", "ParentBased(AlwaysOn)", 1),
        ("xray", "", "ParentBased(AlwaysOn)", 1),
    ] {
        let (settings, found) =
            of(&format!("{ENDPOINT} TRACES_SAMPLER={name} TRACES_SAMPLER_ARG={argument}"));
        let sampler = format!("{:?}", settings.traces.unwrap().1.sampler);
        assert_eq!((sampler.as_str(), found.len()), (expected, warnings), "{name} {argument}: {found:?}");
    }
}

#[test]
fn the_resource_names_the_node_and_variables_add_to_it() {
    let attribute = |variables: &str, key: &'static str| {
        of(&format!("{ENDPOINT} {variables}")).0.resource.get(&key.into()).unwrap().to_string()
    };
    let given = "RESOURCE_ATTRIBUTES=service.name=a,zone=x%2Cy,service.instance.id=i";
    for (variables, key, expected) in [
        ("", "service.name", "semel"),
        ("", "service.version", env!("CARGO_PKG_VERSION")),
        ("", "semel.node.role", "broker"),
        ("", "semel.node.id", "7"),
        ("", "telemetry.sdk.language", "rust"),
        (given, "service.name", "a"),
        (given, "zone", "x,y"),
        (given, "service.instance.id", "i"),
        (&format!("{given} SERVICE_NAME=b"), "service.name", "b"),
    ] {
        assert_eq!(attribute(variables, key), expected);
    }
    assert!(attribute("", "service.instance.id").starts_with("broker-7@"));
}

#[test]
fn a_bad_number_counts_as_unset() {
    for bad in ["-1", "1.5", "10s", "2147483648", "１"] {
        let (settings, warnings) = of(&format!(
            "{ENDPOINT} EXPORTER_OTLP_TIMEOUT=7 EXPORTER_OTLP_TRACES_TIMEOUT={bad} BSP_MAX_QUEUE_SIZE={bad} \
             METRIC_EXPORT_INTERVAL=0"
        ));
        assert_lines(&warnings, &["TRACES_TIMEOUT", "QUEUE_SIZE", "INTERVAL"]);
        let (destination, traces) = settings.traces.unwrap();
        assert_eq!((destination.timeout, traces.queue_size), (Duration::from_millis(7), 2048));
        assert_eq!(settings.metrics.unwrap().1.interval, Duration::from_secs(60));
    }
}

#[test]
fn warnings_quote_no_secret() {
    for variables in [
        "EXPORTER_OTLP_ENDPOINT=https://u:hunter2@c",
        "EXPORTER_OTLP_ENDPOINT=u:hunter2@c/hunter2?k=hunter2 EXPORTER_OTLP_PROTOCOL=http/protobuf",
        "EXPORTER_OTLP_ENDPOINT=ftp://c/hunter2",
        "EXPORTER_OTLP_HEADERS=hunter2,a=hunter2%0A,host=hunter2",
        "EXPORTER_OTLP_HEADER=a=hunter2",
        "EXPORTER_OTLP_PROTOCOL=key=hunter2",
        "EXPORTER_OTLP_CLIENT_KEY=hunter2",
    ] {
        let (_, warnings) = of(&format!("{ENDPOINT} {variables}"));
        assert!(!warnings.is_empty() && !warnings.concat().contains("hunter2"), "{variables}: {warnings:?}");
    }
}
