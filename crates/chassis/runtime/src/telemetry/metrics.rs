//! The periodic metric reader: a node's Prometheus metrics as OTLP metrics, under the same names.

use std::sync::{Arc, OnceLock};

use opentelemetry_proto::{
    tonic::{
        collector::metrics::v1::ExportMetricsServiceRequest,
        common::v1::{InstrumentationScope, KeyValue},
        metrics::v1 as otlp,
        resource::v1::Resource,
    },
    transform::common::tonic::{Attributes, ResourceAttributesWithSchema},
};
use prometheus::proto::{Metric as Series, MetricFamily, MetricType};
use prost::Message as _;
use semel_env::{Clock as _, RealClock};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use super::{exporter::Exporter, settings::MetricSettings};
use crate::metrics::Registry;

/// Keeps a request well below the 4 MiB that a collector takes by default, also with the longest topic names.
const POINTS_PER_REQUEST_MAX: usize = 2000;

/// The exporter of a registry's metrics.
pub(super) struct MetricReader {
    settings: MetricSettings,
    exporter: Exporter,
    resource: Resource,
    /// A node makes its registry after telemetry has begun.
    registry: Arc<OnceLock<Registry>>,
    start_nanos: u64,
}

/// The time over which the counters and histograms of a reading have accumulated, in nanoseconds since 1970.
#[derive(Clone, Copy)]
struct Period {
    start: u64,
    end: u64,
}

impl MetricReader {
    pub(super) fn new(
        settings: MetricSettings,
        resource: &opentelemetry_sdk::Resource,
        exporter: Exporter,
        registry: Arc<OnceLock<Registry>>,
    ) -> Self {
        let attributes = ResourceAttributesWithSchema::from(resource).attributes.0;
        let resource = Resource { attributes, ..Resource::default() };
        Self { settings, exporter, resource, registry, start_nanos: now_nanos() }
    }

    /// Exports at each interval, and once more when `stop` is cancelled.
    pub(super) async fn run(mut self, stop: &CancellationToken) {
        let interval = self.settings.interval;
        let mut ticks = tokio::time::interval_at(Instant::now() + interval, interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            self.export().await;
        }
        self.export().await;
    }

    async fn export(&mut self) {
        let Some(registry) = self.registry.get().cloned() else { return };
        // Gathering takes the locks of logs and asks disks for their free space.
        let Ok(families) = tokio::task::spawn_blocking(move || registry.gather()).await else { return };
        let period = Period { start: self.start_nanos, end: now_nanos().max(self.start_nanos) };
        let deadline = Instant::now() + self.settings.export_timeout;
        for parts in split(&families) {
            let metrics = parts.into_iter().filter_map(|(family, series)| metric(family, series, period));
            let message = self.request(metrics.collect()).encode_to_vec();
            if !self.exporter.export(message, deadline.saturating_duration_since(Instant::now())).await {
                // The values are cumulative, so the next reading makes up for this one.
                return;
            }
        }
    }

    fn request(&self, metrics: Vec<otlp::Metric>) -> ExportMetricsServiceRequest {
        let scope = InstrumentationScope {
            name: "semel".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ..InstrumentationScope::default()
        };
        ExportMetricsServiceRequest {
            resource_metrics: vec![otlp::ResourceMetrics {
                resource: Some(self.resource.clone()),
                scope_metrics: vec![otlp::ScopeMetrics {
                    scope: Some(scope),
                    metrics,
                    schema_url: String::new(),
                }],
                schema_url: String::new(),
            }],
        }
    }
}

/// The series of each request, by family.
fn split(families: &[MetricFamily]) -> Vec<Vec<(&MetricFamily, &[Series])>> {
    let (mut requests, mut capacity) = (Vec::<Vec<_>>::new(), 0);
    for family in families {
        for series in family.get_metric().chunks(POINTS_PER_REQUEST_MAX) {
            match requests.last_mut() {
                Some(last) if series.len() <= capacity => last.push((family, series)),
                _ => {
                    requests.push(vec![(family, series)]);
                    capacity = POINTS_PER_REQUEST_MAX;
                }
            }
            capacity -= series.len();
        }
    }
    requests
}

/// `None` for the types that a [`Registry`] does not make.
fn metric(family: &MetricFamily, series: &[Series], period: Period) -> Option<otlp::Metric> {
    let aggregation_temporality = otlp::AggregationTemporality::Cumulative.into();
    let numbers =
        |value: fn(&Series) -> f64| series.iter().map(|one| number_point(one, value(one), period)).collect();
    let data = match family.get_field_type() {
        MetricType::COUNTER => otlp::metric::Data::Sum(otlp::Sum {
            data_points: numbers(|one| one.get_counter().get_value()),
            aggregation_temporality,
            is_monotonic: true,
        }),
        MetricType::GAUGE => {
            otlp::metric::Data::Gauge(otlp::Gauge { data_points: numbers(|one| one.get_gauge().get_value()) })
        }
        MetricType::HISTOGRAM => otlp::metric::Data::Histogram(otlp::Histogram {
            data_points: series.iter().map(|one| histogram_point(one, period)).collect(),
            aggregation_temporality,
        }),
        MetricType::SUMMARY | MetricType::UNTYPED => return None,
    };
    Some(otlp::Metric {
        name: family.name().to_owned(),
        description: family.help().to_owned(),
        data: Some(data),
        ..otlp::Metric::default()
    })
}

fn number_point(series: &Series, value: f64, period: Period) -> otlp::NumberDataPoint {
    otlp::NumberDataPoint {
        attributes: attributes(series),
        start_time_unix_nano: period.start,
        time_unix_nano: period.end,
        value: Some(otlp::number_data_point::Value::AsDouble(value)),
        ..otlp::NumberDataPoint::default()
    }
}

/// A bucket of Prometheus counts all values up to its bound. One of OTLP counts those above the previous bound, and a last one the rest.
fn histogram_point(series: &Series, period: Period) -> otlp::HistogramDataPoint {
    let histogram = series.get_histogram();
    let (buckets, count) = (histogram.get_bucket(), histogram.get_sample_count());
    let totals = buckets.iter().map(|bucket| bucket.cumulative_count()).chain([count]);
    otlp::HistogramDataPoint {
        attributes: attributes(series),
        start_time_unix_nano: period.start,
        time_unix_nano: period.end,
        count,
        sum: Some(histogram.get_sample_sum()),
        bucket_counts: totals
            .scan(0, |below, total| Some(total.saturating_sub(std::mem::replace(below, total))))
            .collect(),
        explicit_bounds: buckets.iter().map(|bucket| bucket.upper_bound()).collect(),
        ..otlp::HistogramDataPoint::default()
    }
}

fn attributes(series: &Series) -> Vec<KeyValue> {
    let labels = series.get_label().iter();
    Attributes::from(
        labels.map(|label| opentelemetry::KeyValue::new(label.name().to_owned(), label.value().to_owned())),
    )
    .0
}

fn now_nanos() -> u64 {
    u64::try_from(RealClock::new().now().0).unwrap_or(0).saturating_mul(1_000_000)
}
