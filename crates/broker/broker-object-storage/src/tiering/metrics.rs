//! The metrics of tiered storage.

use semel_runtime::metrics::{IntCounter, IntGauge, Registry};

pub(crate) struct Metrics {
    pub(crate) bytes: IntGauge,
    pub(crate) upload_lag_bytes: IntGauge,
    pub(crate) failing_partitions: IntGauge,
    pub(crate) cache_bytes: IntGauge,
    pub(crate) uploaded_bytes: IntCounter,
    pub(crate) downloaded_bytes: IntCounter,
    pub(crate) deleted_objects: IntCounter,
    pub(crate) cache_hits: IntCounter,
    pub(crate) cache_misses: IntCounter,
}

impl Metrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        Self {
            bytes: registry.gauge(
                "broker_tiered_bytes",
                "Bytes in the object store, of the partitions that this broker leads",
            ),
            upload_lag_bytes: registry.gauge(
                "broker_tiered_upload_lag_bytes",
                "Bytes that are due for upload and not uploaded yet",
            ),
            failing_partitions: registry
                .gauge("broker_tiered_failing_partitions", "Partitions whose last upload failed"),
            cache_bytes: registry.gauge("broker_tiered_cache_bytes", "Bytes in the cache of tiered records"),
            uploaded_bytes: registry
                .counter("broker_tiered_uploaded_bytes_total", "Bytes of tiered records that were uploaded"),
            downloaded_bytes: registry.counter(
                "broker_tiered_downloaded_bytes_total",
                "Bytes of tiered records that were downloaded",
            ),
            deleted_objects: registry
                .counter("broker_tiered_deleted_objects_total", "Tiered objects that were deleted"),
            cache_hits: registry.counter(
                "broker_tiered_cache_hits_total",
                "Reads of tiered records that were served from the cache",
            ),
            cache_misses: registry.counter(
                "broker_tiered_cache_misses_total",
                "Reads of tiered records that started a download",
            ),
        }
    }
}
