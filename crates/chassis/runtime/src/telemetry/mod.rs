//! Internal to Semel.
//! Logs to stderr, and traces and metrics to an OpenTelemetry collector when one is configured.
//!
//! `settings` reads the standard `OTEL_` variables. `pipeline` runs on a thread of its own: it takes batches from `spans` and `metrics`
//! and gives them to an `exporter` each, which retries. `transport` sends them with reqwest and tonic. The exporters of
//! `opentelemetry-otlp` 0.33 do not fit: they accept only metrics recorded by the SDK, which excludes both the Prometheus registry and
//! clients' metrics, and they do not return a collector's error message, partial success or requested delay.
//! Clients' metrics go through `relabel` and `relay`; `loggers` changes the log's filter while the process runs.
//!
//! Invariants:
//! - no `OTEL_` variable and no collector keeps a process from starting, and no request waits for a collector;
//! - headers, keys, and whatever follows the port in an endpoint are never logged.

mod destination;
mod directives;
mod endpoint;
mod exporter;
mod failure;
mod filters;
mod log_format;
mod log_limit;
mod loggers;
mod metrics;
mod outages;
mod pipeline;
mod relabel;
mod relay;
mod resource;
mod settings;
mod spans;
#[cfg(test)]
mod tests;
mod tls;
pub mod trace_context;
mod transport;
mod variables;

use std::io::IsTerminal as _;

pub use loggers::{LoggerError, Loggers, loggers};
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_sdk::trace::SdkTracerProvider;
pub use relabel::{PushError, relabel};
pub use relay::{MetricRelay, PUSH_BYTES_MAX, metric_relay};
pub use resource::Program;
use serde::Deserialize;
use tracing_subscriber::{Layer as _, layer::SubscriberExt as _, util::SubscriberInitExt as _};

use self::{
    filters::{filter, log_filter},
    pipeline::{ExportThread, Pipeline},
    settings::Settings,
};
use crate::{
    metrics::Registry,
    telemetry::{
        log_format::{EscapedFields, EscapedJson},
        log_limit::LogLimit,
    },
    variables,
};

/// How a process tells what it does.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct TelemetryConfig {
    /// The resource's `service.name`. Default `semel`. While it is the program's name, `OTEL_SERVICE_NAME` wins.
    pub service_name: String,
    /// The form of log lines. Default text.
    pub log_format: LogFormat,
    /// Which log lines are written, in the syntax of `RUST_LOG`, which wins over this. Default `info`.
    pub log_filter: String,
    /// The address of an OTLP collector (`http://collector:4317`). `None` leaves it to the `OTEL_` variables, and without those
    /// nothing is exported.
    pub otlp_endpoint: Option<String>,
    /// Which spans are exported, in the syntax of `RUST_LOG`. Default `info,semel=debug`: every request.
    pub trace_filter: String,
    /// The share of traces that begin here and are recorded, 0 to 1. A caller's decision wins. Default 1, which leaves it to
    /// `OTEL_TRACES_SAMPLER`.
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
    /// The system refused the exporter's thread.
    #[error("cannot export traces to {endpoint}")]
    Exporter {
        /// The collector's address.
        endpoint: String,
        /// What is wrong.
        #[source]
        cause: std::io::Error,
    },
    /// An exporter needs the async runtime to be there.
    #[error("traces can only be exported from within a runtime")]
    NoRuntime,
    /// The process already has a subscriber.
    #[error("telemetry is already running in this process")]
    Twice(#[source] tracing_subscriber::util::TryInitError),
}

/// Begins logging, and exporting if a collector is configured. Once per process.
///
/// With a collector it must be called within a runtime (`runtime.enter()` is enough). Errors: [`TelemetryError`].
pub fn init(config: &TelemetryConfig, program: &Program) -> Result<Guard, TelemetryError> {
    let (log_filter, warning) = log_filter(config)?;
    let (loggers, log_filter) = Loggers::new(log_filter);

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

    let (settings, warnings) = Settings::read(config, program, variables());
    let endpoint = settings.destinations().next().map(|destination| destination.endpoint.to_string());
    if endpoint.is_some() {
        tokio::runtime::Handle::try_current().map_err(|_| TelemetryError::NoRuntime)?;
    }
    let propagators = settings.propagators;
    let (pipeline, provider) = Pipeline::new(settings);
    let traces = match &provider {
        Some(provider) => Some(
            tracing_opentelemetry::layer()
                .with_tracer(provider.tracer("semel"))
                .with_filter(filter(&config.trace_filter)?),
        ),
        None => None,
    };
    tracing_subscriber::registry().with(log).with(traces).try_init().map_err(TelemetryError::Twice)?;
    propagators.install();
    loggers.install();
    if let Some(relay) = pipeline.relay.clone() {
        relay.install();
    }
    for warning in warning.iter().chain(&warnings) {
        tracing::warn!("{warning}");
    }
    let thread = endpoint
        .map(|endpoint| pipeline.spawn().map_err(|cause| TelemetryError::Exporter { endpoint, cause }));
    Ok(Guard { provider, thread: thread.transpose()? })
}

/// Checks the filters, the `OTEL_` variables and the files that they name. Returns the warnings, and connects to nothing.
pub fn check(config: &TelemetryConfig, program: &Program) -> Result<Vec<String>, TelemetryError> {
    let (settings, mut warnings) = Settings::read(config, program, variables());
    if settings.traces.is_some() {
        filter(&config.trace_filter)?;
    }
    let encrypted = settings.destinations().filter(|destination| destination.endpoint.is_encrypted());
    warnings.extend(encrypted.filter_map(|destination| destination.tls.load().err()));
    warnings.dedup();
    warnings.extend(log_filter(config)?.1);
    Ok(warnings)
}

/// Keeps telemetry going; the last spans and metrics leave when it is dropped.
///
/// Drop it outside of async code: it waits for the collector, up to 3 s.
#[derive(Debug)]
#[must_use = "spans that are not yet exported are lost without it"]
pub struct Guard {
    provider: Option<SdkTracerProvider>,
    thread: Option<ExportThread>,
}

impl Guard {
    /// Whether traces are exported.
    #[must_use]
    pub fn exports(&self) -> bool {
        self.provider.is_some()
    }

    /// Exports the metrics of `registry` from now on, if a collector is configured for metrics. Only the first call counts.
    pub fn export_metrics(&self, registry: &Registry) {
        if let Some(thread) = &self.thread {
            thread.registry.get_or_init(|| registry.clone());
        }
    }

    /// Sends what is recorded and ends exporting; logs go on.
    pub fn shutdown(self) {}
}

impl Drop for Guard {
    fn drop(&mut self) {
        if let Some(provider) = &self.provider {
            // It only ends the recording, and fails only when it is repeated.
            let _ = provider.shutdown();
        }
        if let Some(thread) = &self.thread {
            thread.flush_and_stop();
        }
    }
}
