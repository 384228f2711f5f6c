//! Logs to stderr, and traces to an OpenTelemetry collector when one is configured.

use std::{io::IsTerminal as _, time::Duration};

use opentelemetry::trace::TracerProvider as _;
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _};
use opentelemetry_sdk::{
    Resource,
    trace::{Sampler, SdkTracerProvider},
};
use serde::Deserialize;
use tracing_subscriber::{
    EnvFilter, Layer as _, filter::LevelFilter, layer::SubscriberExt as _, util::SubscriberInitExt as _,
};

use crate::{
    log_format::{EscapedFields, EscapedJson},
    log_limit::LogLimit,
};

/// The variable that OpenTelemetry defines for the collector's address.
const OTLP_ENDPOINT_VARIABLE: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";

/// How long [`Guard::shutdown`] waits for the collector to take the last spans.
const FLUSH_MAX: Duration = Duration::from_secs(3);

/// How a process tells what it does.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct TelemetryConfig {
    /// The service's name in traces. Default `semel`.
    pub service_name: String,
    /// The form of log lines. Default text.
    pub log_format: LogFormat,
    /// Which log lines are written, in the syntax of `RUST_LOG`, which wins over this. Default `info`.
    pub log_filter: String,
    /// The gRPC address of an OTLP collector (`http://collector:4317`); `None` leaves it to
    /// `OTEL_EXPORTER_OTLP_ENDPOINT`, and without either no trace is recorded.
    pub otlp_endpoint: Option<String>,
    /// Which spans are exported, in the syntax of `RUST_LOG`. Default `info,semel=debug`: every request.
    pub trace_filter: String,
    /// The share of traces that begin here and are recorded, 0 to 1. A caller's decision wins. Default 1.
    pub trace_sample_ratio: f64,
}

impl Default for TelemetryConfig {
    fn default() -> Self {
        Self {
            service_name: "semel".to_owned(),
            log_format: LogFormat::Text,
            log_filter: "info".to_owned(),
            otlp_endpoint: None,
            trace_filter: "info,semel=debug".to_owned(),
            trace_sample_ratio: 1.0,
        }
    }
}

/// The form of log lines.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum LogFormat {
    /// For people.
    #[default]
    Text,
    /// One JSON object a line.
    Json,
}

impl std::str::FromStr for LogFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.to_lowercase().as_str() {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            other => Err(format!("expected text or json, found {other}")),
        }
    }
}

/// Why telemetry can't begin.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// A filter isn't in the syntax of `RUST_LOG`.
    #[error("filter '{filter}' is not valid")]
    Filter {
        /// The filter.
        filter: String,
        /// What is wrong with it.
        #[source]
        cause: tracing_subscriber::filter::ParseError,
    },
    /// The exporter can't be made.
    #[error("cannot export traces to {endpoint}")]
    Exporter {
        /// The collector's address.
        endpoint: String,
        /// What is wrong.
        #[source]
        cause: opentelemetry_otlp::ExporterBuildError,
    },
    /// An exporter needs the async runtime to be there.
    #[error("traces can only be exported from within a runtime")]
    NoRuntime,
    /// The process already has a subscriber.
    #[error("telemetry is already running in this process")]
    Twice(#[source] tracing_subscriber::util::TryInitError),
}

/// Begins logging, and tracing if a collector is configured. Once per process.
///
/// With a collector it must be called within a runtime (`runtime.enter()` is enough). Errors: [`TelemetryError`].
pub fn init(config: &TelemetryConfig) -> Result<Guard, TelemetryError> {
    let (log_filter, warning) = log_filter(config)?;

    let format = tracing_subscriber::fmt::layer();
    let log = match config.log_format {
        LogFormat::Text => format
            .with_writer(LogLimit::before(std::io::stderr))
            .with_ansi(std::io::stderr().is_terminal())
            .fmt_fields(EscapedFields)
            .with_filter(log_filter)
            .boxed(),
        LogFormat::Json => format
            .with_writer(LogLimit::before(|| EscapedJson(std::io::stderr())))
            .json()
            .flatten_event(true)
            .with_filter(log_filter)
            .boxed(),
    };

    let endpoint = config
        .otlp_endpoint
        .clone()
        .or_else(|| std::env::var(OTLP_ENDPOINT_VARIABLE).ok())
        .filter(|endpoint| !endpoint.is_empty());
    let provider = endpoint.map(|endpoint| provider(config, endpoint)).transpose()?;
    let traces = match &provider {
        Some(provider) => Some(
            tracing_opentelemetry::layer()
                .with_tracer(provider.tracer("semel"))
                .with_filter(filter(&config.trace_filter)?),
        ),
        None => None,
    };
    tracing_subscriber::registry().with(log).with(traces).try_init().map_err(TelemetryError::Twice)?;
    if let Some(warning) = warning {
        tracing::warn!("{warning}");
    }
    Ok(Guard { provider })
}

/// Checks the filters as [`init`] does, and returns the warning that it would log.
pub fn check(config: &TelemetryConfig) -> Result<Option<String>, TelemetryError> {
    if config.otlp_endpoint.as_ref().is_some_and(|endpoint| !endpoint.is_empty()) {
        filter(&config.trace_filter)?;
    }
    Ok(log_filter(config)?.1)
}

fn log_filter(config: &TelemetryConfig) -> Result<(EnvFilter, Option<String>), TelemetryError> {
    // An empty RUST_LOG is how scripts unset it.
    let chosen = std::env::var("RUST_LOG").ok().filter(|text| !text.is_empty());
    let text = chosen.as_deref().unwrap_or(&config.log_filter);
    let (meant, warning) = with_a_level(text);
    Ok((filter(&meant)?, warning))
}

/// To `RUST_LOG`'s syntax a word that is no level is a module, so a misspelt level would turn the log off.
fn with_a_level(text: &str) -> (String, Option<String>) {
    let directives = directives(text);
    let is_level = |word: &String| word.parse::<LevelFilter>().is_ok();
    let is_stray = |word: &&String| !word.contains(['=', ':', '[']) && !word.starts_with("semel");
    match directives.iter().find(is_stray).filter(|_| !directives.iter().any(is_level)) {
        Some(word) => (
            format!("info,{text}"),
            Some(format!(
                "log filter: {word:?} is none of error, warn, info, debug, trace and off, so the level is info"
            )),
        ),
        None if directives.is_empty() => ("info".to_owned(), None),
        None => (text.to_owned(), None),
    }
}

/// Trimmed, and with the levels of Log4j, Python and syslog under their names here.
fn directives(text: &str) -> Vec<String> {
    let directive = |text: &str| {
        let (target, level) = text.split_at(text.rfind('=').map_or(0, |at| at + 1));
        let level = match level.trim().to_lowercase().as_str() {
            "warning" => "warn",
            "fatal" | "critical" | "severe" | "err" => "error",
            "information" | "notice" => "info",
            "all" => "trace",
            "none" => "off",
            _ => level.trim(),
        };
        format!("{}{level}", target.replace(" =", "="))
    };
    text.split(',').map(str::trim).filter(|text| !text.is_empty()).map(directive).collect()
}

fn filter(text: &str) -> Result<EnvFilter, TelemetryError> {
    EnvFilter::builder()
        .parse(directives(text).join(","))
        .map_err(|cause| TelemetryError::Filter { filter: text.to_owned(), cause })
}

fn provider(config: &TelemetryConfig, endpoint: String) -> Result<SdkTracerProvider, TelemetryError> {
    tokio::runtime::Handle::try_current().map_err(|_| TelemetryError::NoRuntime)?;
    let exporter = SpanExporter::builder()
        .with_tonic()
        .with_endpoint(endpoint.clone())
        .with_timeout(FLUSH_MAX)
        .build()
        .map_err(|cause| TelemetryError::Exporter { endpoint, cause })?;
    let sampler = Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(config.trace_sample_ratio)));
    Ok(SdkTracerProvider::builder()
        .with_batch_exporter(exporter)
        .with_sampler(sampler)
        .with_resource(Resource::builder().with_service_name(config.service_name.clone()).build())
        .build())
}

/// Keeps telemetry going; the last spans leave when it is dropped.
///
/// Drop it outside of async code and while the runtime still lives: it waits for the collector, up to 3 s.
#[derive(Debug)]
#[must_use = "spans that are not yet exported are lost without it"]
pub struct Guard {
    provider: Option<SdkTracerProvider>,
}

impl Guard {
    /// Whether traces are exported.
    #[must_use]
    pub fn exports(&self) -> bool {
        self.provider.is_some()
    }

    /// Sends what is recorded and ends tracing; logs go on.
    pub fn shutdown(self) {}
}

impl Drop for Guard {
    fn drop(&mut self) {
        if let Some(provider) = &self.provider
            && let Err(error) = provider.shutdown_with_timeout(FLUSH_MAX)
        {
            tracing::info!(%error, "last traces not exported");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_spelling_of_a_level_turns_the_log_off() {
        for (text, expected, warns) in [
            ("warning", "warn", false),
            ("WARNING", "warn", false),
            ("INFO, semel_broker = Warning", "semel_broker=warn,info", false),
            ("fatal", "error", false),
            ("", "info", false),
            ("off", "off", false),
            ("semel_broker", "semel_broker=trace", false),
            ("h2=debug", "h2=debug", false),
            ("verbose", "verbose=trace,info", true),
        ] {
            let (meant, warning) = with_a_level(text);
            assert_eq!(
                (filter(&meant).unwrap().to_string().as_str(), warning.is_some()),
                (expected, warns),
                "{text}"
            );
        }
    }
}
