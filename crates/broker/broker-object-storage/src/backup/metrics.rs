//! The metrics of backups.

use semel_runtime::metrics::{Histogram, IntCounter, IntGauge, LATENCY_BUCKETS, Registry};

pub(crate) struct Metrics {
    pub(crate) last_cut_timestamp: IntGauge,
    pub(crate) last_cut_age: IntGauge,
    pub(crate) interval: IntGauge,
    pub(crate) cuts: IntCounter,
    pub(crate) failed_cuts: IntCounter,
    pub(crate) uploaded_bytes: IntCounter,
    pub(crate) damaged_copies: IntCounter,
    pub(crate) commit_pause: Histogram,
}

impl Metrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        Self {
            last_cut_timestamp: registry.gauge(
                "broker_backup_last_cut_timestamp_seconds",
                "The time of the newest cut, or 0 if there is none or another broker takes the cuts",
            ),
            last_cut_age: registry.gauge(
                "broker_backup_last_cut_age_seconds",
                "The age of the newest cut, or the time spent waiting for the first. 0 if this broker does not take the cuts",
            ),
            interval: registry.gauge(
                "broker_backup_interval_seconds",
                "The backup interval, rounded up, or 0 if backups are disabled",
            ),
            cuts: registry.counter("broker_backup_cuts_total", "Cuts that this broker has completed"),
            failed_cuts: registry.counter("broker_backup_failed_cuts_total", "Attempts at a cut that failed"),
            uploaded_bytes: registry.counter("broker_backup_uploaded_bytes_total", "Bytes uploaded for backups"),
            damaged_copies: registry.counter(
                "broker_backup_damaged_copies_total",
                "Times that a partition or the metadata was backed up again because an object was missing or damaged",
            ),
            commit_pause: registry.histogram(
                "broker_backup_commit_pause_seconds",
                "How long an attempt at a cut paused transaction commits",
                LATENCY_BUCKETS,
            ),
        }
    }
}
