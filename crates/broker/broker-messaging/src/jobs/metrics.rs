//! The metrics of the queues that a broker owns.

use semel_messaging::queue::{Attempts, QueueStatus};
use semel_runtime::metrics::{IntCounterVec, IntGaugeVec, Registry};

/// In the order of [`JobState`](semel_messaging::queue::JobState).
const STATES: [&str; 5] = ["ready", "running", "delayed", "waiting", "dead"];
const OUTCOMES: [&str; 4] = ["finished", "failed", "expired", "released"];

#[derive(Clone)]
pub(crate) struct QueueMetrics {
    jobs: IntGaugeVec,
    attempts: IntCounterVec,
    /// The oldest job, the oldest ready job, and the lost records.
    gauges: [IntGaugeVec; 3],
}

impl QueueMetrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        let gauge = |name, help| registry.gauge_vec(name, help, &["queue"]);
        Self {
            jobs: registry.gauge_vec(
                "queue_jobs",
                "A queue's unfinished jobs: ready, running, delayed, waiting for their key, or dead",
                &["queue", "state"],
            ),
            attempts: registry.counter_vec(
                "queue_attempts_total",
                "Attempts that have ended: finished, failed, expired or released",
                &["queue", "outcome"],
            ),
            gauges: [
                gauge(
                    "queue_oldest_job_seconds",
                    "The age of a queue's oldest job that is neither finished nor dead",
                ),
                gauge(
                    "queue_oldest_ready_seconds",
                    "The longest time that one of a queue's jobs has been ready",
                ),
                gauge(
                    "queue_lost_records",
                    "Records that were deleted from a queue's topics before it read them",
                ),
            ],
        }
    }

    pub(super) fn update(&self, queue: &str, status: &QueueStatus, attempts: Attempts) {
        for (state, count) in STATES.into_iter().zip(status.jobs) {
            self.jobs.with_label_values(&[queue, state]).set(count);
        }
        let Attempts { finished, failed, expired, released } = attempts;
        for (outcome, count) in OUTCOMES.into_iter().zip([finished, failed, expired, released]) {
            self.attempts.with_label_values(&[queue, outcome]).inc_by(count);
        }
        for (gauge, value) in
            self.gauges.iter().zip([status.oldest_age_ms / 1000, status.oldest_ready_ms / 1000, status.lost])
        {
            gauge.with_label_values(&[queue]).set(value);
        }
    }

    /// A queue that was never loaded has no series.
    pub(super) fn remove(&self, queue: &str) {
        STATES.iter().for_each(|state| drop(self.jobs.remove_label_values(&[queue, state])));
        OUTCOMES.iter().for_each(|outcome| drop(self.attempts.remove_label_values(&[queue, outcome])));
        self.gauges.iter().for_each(|gauge| drop(gauge.remove_label_values(&[queue])));
    }
}
