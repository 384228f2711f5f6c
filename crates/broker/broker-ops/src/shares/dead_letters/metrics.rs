//! The metrics of dead letters, by group.

use std::{collections::BTreeSet, sync::Arc};

use parking_lot::Mutex;
use semel_runtime::metrics::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Registry};

pub(super) struct Metrics {
    written: IntCounterVec,
    without_copy: IntCounterVec,
    failures: IntCounterVec,
    waiting: IntGaugeVec,
    /// Those that have series.
    groups: Mutex<BTreeSet<Arc<str>>>,
}

/// One queue's handle on its group's series.
pub(super) struct GroupMetrics {
    pub(super) written: IntCounter,
    pub(super) without_copy: IntCounter,
    pub(super) failures: IntCounter,
    waiting: IntGauge,
    /// This queue's part of `waiting`.
    own_waiting: i64,
}

impl Metrics {
    pub(super) fn new(registry: &Registry) -> Self {
        let counter = |name, help| registry.counter_vec(name, help, &["group"]);
        Self {
            written: counter(
                "share_dead_letters_total",
                "Dead-letter records that this broker has written for a share group",
            ),
            without_copy: counter(
                "share_dead_letters_without_copy_total",
                "Dead-letter records written without the requested copy, because the original record was deleted, damaged or too large",
            ),
            failures: counter(
                "share_dead_letter_failures_total",
                "Failed attempts to write dead-letter records; each is retried",
            ),
            waiting: registry.gauge_vec(
                "share_dead_letters_waiting",
                "Records that a share group no longer delivers, and whose dead-letter records are not written yet",
                &["group"],
            ),
            groups: Mutex::default(),
        }
    }

    pub(super) fn of(&self, group: &Arc<str>) -> GroupMetrics {
        let (labels, mut groups) = (&[&**group], self.groups.lock());
        groups.insert(group.clone());
        GroupMetrics {
            written: self.written.with_label_values(labels),
            without_copy: self.without_copy.with_label_values(labels),
            failures: self.failures.with_label_values(labels),
            waiting: self.waiting.with_label_values(labels),
            own_waiting: 0,
        }
    }

    /// Removes the series of all other groups.
    pub(super) fn retain(&self, keeps: impl Fn(&str) -> bool) {
        for group in self.groups.lock().extract_if(.., |group| !keeps(group)) {
            // The only error is that there is no such series.
            let _ = self.waiting.remove_label_values(&[&*group]);
            for counter in [&self.written, &self.without_copy, &self.failures] {
                let _ = counter.remove_label_values(&[&*group]);
            }
        }
    }
}

impl GroupMetrics {
    pub(super) fn set_waiting(&mut self, records: i64) {
        self.waiting.add(records - std::mem::replace(&mut self.own_waiting, records));
    }
}

impl Drop for GroupMetrics {
    fn drop(&mut self) {
        self.set_waiting(0);
    }
}
