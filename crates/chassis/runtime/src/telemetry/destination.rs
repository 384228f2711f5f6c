//! Where and how one signal is sent: the variables `OTEL_EXPORTER_OTLP_*`, of which a signal's own win over the shared ones.

use std::time::Duration;

use hyper::header::{HeaderMap, HeaderName, HeaderValue};

use super::{
    endpoint::Endpoint,
    tls::{PemFile, TlsFiles},
    variables::Variables,
};

const TIMEOUT: Duration = Duration::from_secs(10);
const GRPC_PORT: u16 = 4317;
const HTTP_PORT: u16 = 4318;
const ENDPOINT_KEY: &str = "telemetry.otlp-endpoint";

/// Headers that describe the message or the connection, so that only the exporter can know them.
const RESERVED_HEADERS: [&str; 9] = [
    "connection",
    "content-encoding",
    "content-length",
    "content-type",
    "grpc-encoding",
    "host",
    "te",
    "transfer-encoding",
    "upgrade",
];

/// A kind of telemetry that is exported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Signal {
    Traces,
    Metrics,
}

impl Signal {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Traces => "traces",
            Self::Metrics => "metrics",
        }
    }

    /// The variable that chooses its exporter.
    pub(super) fn exporter_variable(self) -> String {
        format!("OTEL_{}_EXPORTER", self.name().to_uppercase())
    }

    pub(super) const fn grpc_method(self) -> &'static str {
        match self {
            Self::Traces => "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
            Self::Metrics => "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export",
        }
    }
}

/// A transport of OTLP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Grpc,
    HttpProtobuf,
}

impl Protocol {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Grpc => "grpc",
            Self::HttpProtobuf => "http/protobuf",
        }
    }
}

/// The collector of one signal, and the form of the requests to it.
#[derive(Clone)]
pub(super) struct Destination {
    pub(super) signal: Signal,
    pub(super) protocol: Protocol,
    pub(super) endpoint: Endpoint,
    /// The path and query of each request.
    pub(super) path: String,
    pub(super) headers: HeaderMap,
    /// For one batch, with its retries.
    pub(super) timeout: Duration,
    pub(super) is_gzip: bool,
    pub(super) tls: TlsFiles,
}

/// An endpoint as it was written.
struct Address {
    /// The variable or key that has it.
    source: String,
    text: String,
    /// Whether it serves all signals, so that OTLP/HTTP adds the signal's path.
    is_base: bool,
}

impl Destination {
    /// `configured` is `telemetry.otlp-endpoint`. `None`: the signal is not exported.
    pub(super) fn read(signal: Signal, configured: Option<&str>, variables: &mut Variables) -> Option<Self> {
        // All are read first, so that each is checked, and none is taken for unknown.
        let exporters = variables.choices(&signal.exporter_variable(), &[("otlp", true), ("none", false)]);
        let chosen_protocol = option(variables, signal, "PROTOCOL", protocol);
        let is_insecure = option(variables, signal, "INSECURE", Variables::boolean).unwrap_or(false);
        let headers = option(variables, signal, "HEADERS", headers).unwrap_or_default();
        let timeout = option(variables, signal, "TIMEOUT", Variables::timeout).unwrap_or(TIMEOUT);
        let is_gzip = option(variables, signal, "COMPRESSION", is_gzip).unwrap_or(false);
        let tls = tls_files(variables, signal);
        let address = address(variables, signal, configured);

        if exporters.as_ref().is_some_and(|exporters| exporters.contains(&false)) {
            return None;
        }
        // gRPC, and no export unless one is asked for: Semel was released with both, and the specification allows the first.
        let protocol = chosen_protocol.unwrap_or(Protocol::Grpc);
        let address = address.or_else(|| exporters.map(|_| default_address(signal, protocol)))?;
        let endpoint = Endpoint::parse(&address.text, is_insecure)
            .map_err(|error| {
                variables
                    .warn(format!("{} is not valid, so nothing is exported to it: {error}", address.source))
            })
            .ok()?;
        let path = match protocol {
            Protocol::Grpc => signal.grpc_method().to_owned(),
            Protocol::HttpProtobuf => http_path(&endpoint, address.is_base.then_some(signal)),
        };
        let destination = Self { signal, protocol, endpoint, path, headers, timeout, is_gzip, tls };
        destination.warn_of_doubts(&address.source, chosen_protocol.is_some(), variables);
        Some(destination)
    }

    fn warn_of_doubts(&self, source: &str, has_protocol: bool, variables: &mut Variables) {
        let Self { endpoint, protocol, .. } = self;
        let advice = "for OTLP/HTTP set OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf";
        if endpoint.had_credentials {
            variables.warn(format!(
                "{source}: the user name and password are ignored: use OTEL_EXPORTER_OTLP_HEADERS"
            ));
        }
        match protocol {
            Protocol::Grpc if endpoint.uri.path() != "/" => {
                variables.warn(format!("{source}: gRPC ignores the path; {advice}"));
            }
            Protocol::Grpc if endpoint.port() == HTTP_PORT && !has_protocol => {
                variables
                    .warn(format!("{source} has the port of OTLP/HTTP, but the protocol is gRPC; {advice}"));
            }
            Protocol::HttpProtobuf if endpoint.lacked_scheme => {
                variables.warn(format!(
                    "{source} lacks the scheme that OTLP/HTTP needs, so it is treated as {endpoint}"
                ));
            }
            Protocol::Grpc | Protocol::HttpProtobuf => {}
        }
        for file in self.tls.files().filter(|_| !endpoint.is_encrypted()) {
            variables.warn(format!("{} is ignored for {endpoint}, which is not encrypted", file.variable));
        }
    }
}

/// The names of an option's variables: the signal's own, and the shared one.
fn names(signal: Signal, option: &str) -> [String; 2] {
    [
        format!("OTEL_EXPORTER_OTLP_{}_{option}", signal.name().to_uppercase()),
        format!("OTEL_EXPORTER_OTLP_{option}"),
    ]
}

fn option<T>(
    variables: &mut Variables,
    signal: Signal,
    option: &str,
    read: impl Fn(&mut Variables, &str) -> Option<T>,
) -> Option<T> {
    let [own, shared] = names(signal, option).map(|name| read(variables, &name));
    own.or(shared)
}

fn address(variables: &mut Variables, signal: Signal, configured: Option<&str>) -> Option<Address> {
    let [own, shared] = names(signal, "ENDPOINT");
    let [own, shared] = [(own, false), (shared, true)]
        .map(|(source, is_base)| Some(Address { text: variables.text(&source)?, source, is_base }));
    // The key has always decided where traces go, and an empty one that they go nowhere.
    let Some(text) = configured.map(str::trim) else { return own.or(shared) };
    let (own, overridden) = if signal == Signal::Traces { (None, own) } else { (own, None) };
    for address in [overridden, shared].iter().flatten().filter(|address| address.text != text) {
        variables.warn(format!("{} is ignored: {ENDPOINT_KEY} takes precedence", address.source));
    }
    own.or_else(|| {
        (!text.is_empty()).then(|| Address {
            source: ENDPOINT_KEY.to_owned(),
            text: text.to_owned(),
            is_base: true,
        })
    })
}

fn default_address(signal: Signal, protocol: Protocol) -> Address {
    let port = if protocol == Protocol::Grpc { GRPC_PORT } else { HTTP_PORT };
    Address { source: signal.exporter_variable(), text: format!("http://localhost:{port}"), is_base: true }
}

/// The endpoint's path and query, with the path of the signal `to_append` between them.
fn http_path(endpoint: &Endpoint, to_append: Option<Signal>) -> String {
    let (path, query) = (endpoint.uri.path(), endpoint.uri.query());
    let query = query.map(|query| format!("?{query}")).unwrap_or_default();
    match to_append {
        Some(signal) => format!("{}/v1/{}{query}", path.strip_suffix('/').unwrap_or(path), signal.name()),
        None => format!("{path}{query}"),
    }
}

fn protocol(variables: &mut Variables, name: &str) -> Option<Protocol> {
    // A collector takes both encodings at one address, so this is nearer to what was meant than the default.
    if variables.text(name)?.eq_ignore_ascii_case("http/json") {
        variables.warn(format!("{name}: \"http/json\" is not supported, so http/protobuf is used"));
        return Some(Protocol::HttpProtobuf);
    }
    variables
        .choice(name, &[Protocol::Grpc, Protocol::HttpProtobuf].map(|protocol| (protocol.name(), protocol)))
}

fn is_gzip(variables: &mut Variables, name: &str) -> Option<bool> {
    variables.choice(name, &[("gzip", true), ("none", false)])
}

fn headers(variables: &mut Variables, name: &str) -> Option<HeaderMap> {
    let headers =
        variables.pairs(name, "NAME=VALUE of a header that the exporter does not set", |name, value| {
            let name =
                HeaderName::try_from(name).ok().filter(|name| !RESERVED_HEADERS.contains(&name.as_str()))?;
            let mut value = HeaderValue::try_from(value).ok()?;
            value.set_sensitive(true);
            Some((name, value))
        })?;
    Some(headers.into_iter().collect())
}

fn tls_files(variables: &mut Variables, signal: Signal) -> TlsFiles {
    let [ca, certificate, key] = ["CERTIFICATE", "CLIENT_CERTIFICATE", "CLIENT_KEY"].map(|file| {
        option(variables, signal, file, |variables, name| {
            Some(PemFile { variable: name.to_owned(), path: variables.text(name)?.into() })
        })
    });
    if let (Some(alone), None) | (None, Some(alone)) = (&certificate, &key) {
        variables.warn(format!(
            "{} is ignored: a client's certificate and key are needed together",
            alone.variable
        ));
    }
    TlsFiles { ca, client: certificate.zip(key) }
}
