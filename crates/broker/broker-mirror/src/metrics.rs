//! The metrics of mirrors.

use semel_metadata::ClusterImage;
use semel_runtime::metrics::{IntCounter, IntGaugeVec, Registry};

/// Of the partitions that one broker leads.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    pub(crate) lag: i64,
    pub(crate) unknown_lag: i64,
    pub(crate) uncompared: i64,
    pub(crate) failing: i64,
}

pub(crate) struct Metrics {
    pub(crate) copied_bytes: IntCounter,
    pub(crate) skipped_offsets: IntCounter,
    phase: IntGaugeVec,
    /// In the order of [`update`](Self::update).
    gauges: [IntGaugeVec; 7],
}

impl Metrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        let gauges = [
            (
                "broker_mirror_lag_offsets",
                "Offsets that have yet to be copied, in the partitions that this broker leads",
            ),
            (
                "broker_mirror_unknown_lag_partitions",
                "Partitions that this broker leads and whose end in the source is unknown, so that the lag leaves them out",
            ),
            (
                "broker_mirror_uncompared_offsets",
                "Copied offsets that have yet to be compared, in the partitions that this broker leads",
            ),
            (
                "broker_mirror_failing_partitions",
                "Partitions that this broker leads and whose last copy or comparison failed",
            ),
            ("broker_mirror_stopped_topics", "Topics that are no longer copied because the clusters differ"),
            ("broker_mirror_alarm", "1 if the source was written to after the cutover, else 0"),
            ("broker_mirror_trouble", "1 if the mirror has a problem that retries have not solved, else 0"),
        ];
        Self {
            copied_bytes: registry.counter(
                "broker_mirror_copied_bytes_total",
                "Bytes that mirrors have copied, in either direction",
            ),
            skipped_offsets: registry.counter(
                "broker_mirror_skipped_offsets_total",
                "Offsets that were deleted before a mirror could copy them",
            ),
            phase: registry.gauge_vec(
                "broker_mirror_phase",
                "1 for the phase that the mirror is in",
                &["mirror", "phase"],
            ),
            gauges: gauges.map(|(name, help)| registry.gauge_vec(name, help, &["mirror"])),
        }
    }

    pub(crate) fn update(&self, image: &ClusterImage, totals: impl Fn(&str) -> Totals) {
        self.gauges.iter().chain([&self.phase]).for_each(IntGaugeVec::reset);
        for (name, mirror) in image.mirrors() {
            let Totals { lag, unknown_lag, uncompared, failing } = totals(name);
            let stopped =
                image.topics_of_mirror(name).filter(|(_, topic)| topic.stopped.is_some()).count() as i64;
            let values = [
                lag,
                unknown_lag,
                uncompared,
                failing,
                stopped,
                mirror.alarm.is_some().into(),
                mirror.trouble.is_some().into(),
            ];
            self.gauges
                .iter()
                .zip(values)
                .for_each(|(gauge, value)| gauge.with_label_values(&[&**name]).set(value));
            self.phase.with_label_values(&[&**name, mirror.phase.name()]).set(1);
        }
    }
}
