//! The export settings in force, from a node's configuration and the `OTEL_` variables.

use std::time::Duration;

use opentelemetry_sdk::{
    Resource,
    trace::{Sampler, SpanLimits},
};

use super::{
    Program, TelemetryConfig,
    destination::{Destination, Signal},
    resource,
    variables::Variables,
};
use crate::telemetry::trace_context::Propagators;

const SAMPLER: &str = "OTEL_TRACES_SAMPLER";
const SAMPLER_ARG: &str = "OTEL_TRACES_SAMPLER_ARG";
const PROPAGATORS: &str = "OTEL_PROPAGATORS";
const SDK_DISABLED: &str = "OTEL_SDK_DISABLED";
const BATCH_SIZE: &str = "OTEL_BSP_MAX_EXPORT_BATCH_SIZE";
const EXPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// Variables of which one value describes what Semel does anyway.
const FIXED: [(&str, &str); 4] = [
    ("OTEL_LOGS_EXPORTER", "none"),
    ("OTEL_METRICS_EXEMPLAR_FILTER", "always_off"),
    ("OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE", "cumulative"),
    ("OTEL_EXPORTER_OTLP_METRICS_DEFAULT_HISTOGRAM_AGGREGATION", "explicit_bucket_histogram"),
];

/// The settings of all that is exported. A signal that is `None` is not.
pub(super) struct Settings {
    pub(super) resource: Resource,
    pub(super) propagators: Propagators,
    pub(super) traces: Option<(Destination, TraceSettings)>,
    pub(super) metrics: Option<(Destination, MetricSettings)>,
}

/// The settings of sampling and of the batch span processor.
pub(super) struct TraceSettings {
    pub(super) sampler: Sampler,
    pub(super) limits: SpanLimits,
    /// The most characters of an attribute's value. The SDK has no such limit.
    pub(super) value_chars_max: Option<usize>,
    /// The longest wait for a batch to fill.
    pub(super) schedule_delay: Duration,
    pub(super) export_timeout: Duration,
    /// In spans; at least 1.
    pub(super) queue_size: usize,
    /// In spans; from 1 to `queue_size`.
    pub(super) batch_size: usize,
}

/// The settings of the periodic metric reader.
pub(super) struct MetricSettings {
    /// From the start of one export to the next; not zero.
    pub(super) interval: Duration,
    pub(super) export_timeout: Duration,
}

impl Settings {
    /// The settings, and the warnings for the log.
    pub(super) fn read(
        config: &TelemetryConfig,
        program: &Program,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> (Self, Vec<String>) {
        let mut variables = Variables::new(variables);
        let propagators = propagators(&mut variables);
        if variables.boolean(SDK_DISABLED) == Some(true) {
            let resource = Resource::builder_empty().build();
            return (Self { resource, propagators, traces: None, metrics: None }, variables.into_warnings());
        }
        let [traces, metrics] = [Signal::Traces, Signal::Metrics]
            .map(|signal| Destination::read(signal, config.otlp_endpoint.as_deref(), &mut variables));
        let settings = Self {
            resource: resource::read(&config.service_name, program, &mut variables),
            propagators,
            traces: traces.zip(Some(TraceSettings::read(config.trace_sample_ratio, &mut variables))),
            metrics: metrics.zip(Some(MetricSettings::read(&mut variables))),
        };
        for (name, value) in FIXED {
            variables.choice(name, &[(value, ())]);
        }
        if settings.destinations().next().is_none() && config.otlp_endpoint.is_none() {
            warn_of_missing_endpoint(&mut variables);
        }
        variables.warn_of_unread();
        (settings, variables.into_warnings())
    }

    pub(super) fn destinations(&self) -> impl Iterator<Item = &Destination> {
        self.traces.iter().map(|traces| &traces.0).chain(self.metrics.iter().map(|metrics| &metrics.0))
    }
}

impl TraceSettings {
    fn read(configured_ratio: f64, variables: &mut Variables) -> Self {
        let queue_size = variables.integer("OTEL_BSP_MAX_QUEUE_SIZE", 1).unwrap_or(2048);
        let batch_size = variables.integer(BATCH_SIZE, 1);
        if batch_size.is_some_and(|size| size > queue_size) {
            variables.warn(format!("{BATCH_SIZE} is lowered to the size of the queue, {queue_size}"));
        }
        // A timer of no length would spin while there are no spans.
        let delay =
            variables.duration("OTEL_BSP_SCHEDULE_DELAY", 0).map(|delay| delay.max(Duration::from_millis(1)));
        let [of_spans, of_all] =
            ["OTEL_SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT", "OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT"]
                .map(|name| variables.integer(name, 0));
        Self {
            sampler: sampler(configured_ratio, variables),
            limits: span_limits(variables),
            value_chars_max: of_spans.or(of_all).map(|chars| chars as usize),
            schedule_delay: delay.unwrap_or(Duration::from_secs(5)),
            export_timeout: variables.timeout("OTEL_BSP_EXPORT_TIMEOUT").unwrap_or(EXPORT_TIMEOUT),
            queue_size: queue_size as usize,
            batch_size: batch_size.unwrap_or(512).min(queue_size) as usize,
        }
    }
}

impl MetricSettings {
    fn read(variables: &mut Variables) -> Self {
        Self {
            interval: variables.duration("OTEL_METRIC_EXPORT_INTERVAL", 1).unwrap_or(Duration::from_secs(60)),
            export_timeout: variables.timeout("OTEL_METRIC_EXPORT_TIMEOUT").unwrap_or(EXPORT_TIMEOUT),
        }
    }
}

/// The sampler of traces that have no parent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RootSampler {
    On,
    Off,
    Ratio,
}

fn sampler(configured_ratio: f64, variables: &mut Variables) -> Sampler {
    let known = [
        ("always_on", (false, RootSampler::On)),
        ("always_off", (false, RootSampler::Off)),
        ("traceidratio", (false, RootSampler::Ratio)),
        ("parentbased_always_on", (true, RootSampler::On)),
        ("parentbased_always_off", (true, RootSampler::Off)),
        ("parentbased_traceidratio", (true, RootSampler::Ratio)),
    ];
    let chosen = variables.choice(SAMPLER, &known);
    let (is_parent_based, root) = chosen.unwrap_or((true, RootSampler::On));
    if root != RootSampler::Ratio && variables.text(SAMPLER_ARG).is_some() {
        variables.warn(format!("{SAMPLER_ARG} is ignored: the sampler takes no argument"));
    }
    let root = match root {
        RootSampler::On => Sampler::AlwaysOn,
        RootSampler::Off => Sampler::AlwaysOff,
        RootSampler::Ratio => {
            let ratio = |text: &str| text.parse::<f64>().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
            Sampler::TraceIdRatioBased(
                variables.parsed(SAMPLER_ARG, "a number from 0 to 1", ratio).unwrap_or(1.0),
            )
        }
    };
    if configured_ratio < 1.0 {
        if chosen.is_some() {
            variables.warn(format!("{SAMPLER} is ignored: telemetry.trace-sample-ratio takes precedence"));
        }
        return Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(configured_ratio)));
    }
    if is_parent_based { Sampler::ParentBased(Box::new(root)) } else { root }
}

fn span_limits(variables: &mut Variables) -> SpanLimits {
    const LIMIT: u32 = 128;
    let attributes = variables.integer("OTEL_ATTRIBUTE_COUNT_LIMIT", 0).unwrap_or(LIMIT);
    let mut limit = |of: &str| variables.integer(&format!("OTEL_{of}_COUNT_LIMIT"), 0);
    SpanLimits {
        max_events_per_span: limit("SPAN_EVENT").unwrap_or(LIMIT),
        max_links_per_span: limit("SPAN_LINK").unwrap_or(LIMIT),
        max_attributes_per_span: limit("SPAN_ATTRIBUTE").unwrap_or(attributes),
        max_attributes_per_event: limit("EVENT_ATTRIBUTE").unwrap_or(attributes),
        max_attributes_per_link: limit("LINK_ATTRIBUTE").unwrap_or(attributes),
    }
}

fn propagators(variables: &mut Variables) -> Propagators {
    let known = ["tracecontext", "baggage", "none"].map(|name| (name, name));
    variables.choices(PROPAGATORS, &known).map_or(Propagators::ALL, |chosen| Propagators {
        trace_context: chosen.contains(&"tracecontext"),
        baggage: chosen.contains(&"baggage"),
    })
}

/// Other programs would export to localhost, so whoever sets only other variables may expect that.
fn warn_of_missing_endpoint(variables: &mut Variables) {
    let exporters =
        [Signal::Traces, Signal::Metrics].map(|signal| variables.text(&signal.exporter_variable()));
    let is_off = exporters.iter().flatten().filter(|text| text.eq_ignore_ascii_case("none")).count()
        == exporters.len();
    let mut names = variables.names();
    let has_endpoint =
        names.iter().any(|name| name.starts_with("OTEL_EXPORTER_OTLP") && name.ends_with("_ENDPOINT"));
    names.retain(|name| {
        variables.was_read(name)
            && ![PROPAGATORS, SDK_DISABLED].contains(name)
            && !name.ends_with("_EXPORTER")
    });
    if !is_off && !has_endpoint && !names.is_empty() {
        let names = names.join(", ");
        variables.warn(format!(
            "nothing is exported without OTEL_EXPORTER_OTLP_ENDPOINT, so these have no effect: {names}"
        ));
    }
}
