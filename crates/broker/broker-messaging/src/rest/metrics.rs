//! The API's metrics.

use semel_runtime::metrics::{HistogramVec, IntCounterVec, LATENCY_BUCKETS, Registry};

/// Every broker has them in its catalog, even without the listener.
#[derive(Clone)]
pub struct RestMetrics {
    pub(crate) requests: IntCounterVec,
    pub(crate) request_seconds: HistogramVec,
}

impl RestMetrics {
    /// Registers them.
    #[must_use]
    pub fn new(registry: &Registry) -> Self {
        Self {
            requests: registry.counter_vec(
                "rest_requests_total",
                "HTTP API requests, by operation and status",
                &["operation", "status"],
            ),
            request_seconds: registry.histogram_vec(
                "rest_request_seconds",
                "Time until the HTTP API begins its response, including the wait of a long poll",
                &["operation"],
                LATENCY_BUCKETS,
            ),
        }
    }
}
