//! The registry's metrics.

use semel_runtime::metrics::{HistogramVec, IntCounter, IntCounterVec, IntGauge, LATENCY_BUCKETS, Registry};

#[derive(Clone)]
pub(crate) struct Metrics {
    pub(crate) requests: IntCounterVec,
    pub(crate) request_seconds: HistogramVec,
    pub(crate) schemas: IntGauge,
    pub(crate) subjects: IntGauge,
    pub(crate) in_sync: IntGauge,
    pub(crate) conflicts: IntCounter,
    pub(crate) skipped: IntCounter,
}

impl Metrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        Self {
            requests: registry.counter_vec(
                "registry_requests_total",
                "Schema registry requests, by operation and HTTP status",
                &["operation", "status"],
            ),
            request_seconds: registry.histogram_vec(
                "registry_request_seconds",
                "Time to serve a schema registry request",
                &["operation"],
                LATENCY_BUCKETS,
            ),
            schemas: registry.gauge("registry_schemas", "Schemas in the registry"),
            subjects: registry.gauge("registry_subjects", "Subjects in the registry"),
            in_sync: registry.gauge(
                "registry_in_sync",
                "1 if the registry's last attempt to read its topic succeeded, else 0",
            ),
            conflicts: registry.counter(
                "registry_write_conflicts_total",
                "Changes that were retried because another registry instance wrote first",
            ),
            skipped: registry.counter(
                "registry_skipped_records_total",
                "Records of the schema topic that the registry could not interpret",
            ),
        }
    }
}
