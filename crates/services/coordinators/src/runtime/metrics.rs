//! What a kind of coordinator tells of itself.

use std::sync::{
    Arc,
    atomic::{AtomicU8, AtomicUsize, Ordering},
};

use semel_metadata::CoordinatorKind;
use semel_rsm::shard::Phase;
use semel_runtime::metrics::{Histogram, IntCounter, LATENCY_BUCKETS, Registry, SIZE_BUCKETS};

/// Handles resolved once.
#[derive(Clone)]
pub(crate) struct Metrics {
    pub(crate) load_seconds: Histogram,
    pub(crate) append_seconds: Histogram,
    pub(crate) append_bytes: Histogram,
    pub(crate) appends_failed: IntCounter,
    pub(crate) requests: IntCounter,
    pub(crate) refused: IntCounter,
}

impl Metrics {
    pub(crate) fn new(registry: &Registry, kind: CoordinatorKind) -> Self {
        let labels = &[name(kind)];
        let histogram = |metric: &str, help: &str, buckets: &[f64]| {
            registry.histogram_vec(metric, help, &["coordinator"], buckets).with_label_values(labels)
        };
        let counter = |metric: &str, help: &str| {
            registry.counter_vec(metric, help, &["coordinator"]).with_label_values(labels)
        };
        Self {
            load_seconds: histogram(
                "coordinator_load_seconds",
                "Time from acquiring a shard's lease to serving its first request",
                LATENCY_BUCKETS,
            ),
            append_seconds: histogram(
                "coordinator_append_seconds",
                "Time until an append to a shard's log is replicated",
                LATENCY_BUCKETS,
            ),
            append_bytes: histogram(
                "coordinator_append_bytes",
                "Sizes of appends to shards' logs",
                SIZE_BUCKETS,
            ),
            appends_failed: counter(
                "coordinator_appends_failed_total",
                "Appends that were refused or whose outcome was not known at once",
            ),
            requests: counter(
                "coordinator_requests_total",
                "Requests to the shards that this coordinator owns",
            ),
            refused: counter(
                "coordinator_requests_refused_total",
                "Requests that were rejected because the shard was loading, busy, or not owned by this coordinator",
            ),
        }
    }
}

/// As metrics and health name it.
pub(crate) const fn name(kind: CoordinatorKind) -> &'static str {
    match kind {
        CoordinatorKind::Transaction => "transaction",
        CoordinatorKind::Group => "group",
    }
}

/// What one shard's loop shows of itself.
#[derive(Debug, Default)]
pub(crate) struct Gauge {
    phase: AtomicU8,
    in_flight: AtomicUsize,
    parked: AtomicUsize,
}

const PHASES: [(Phase, &str); 6] = [
    (Phase::Idle, "idle"),
    (Phase::Following, "following"),
    (Phase::Loading, "loading"),
    (Phase::Active, "active"),
    (Phase::Draining, "draining"),
    (Phase::Over, "over"),
];

impl Gauge {
    pub(crate) fn set(&self, phase: Phase, (in_flight, parked): (usize, usize)) {
        let at = PHASES.iter().position(|(known, _)| *known == phase).unwrap_or(0);
        self.phase.store(at as u8, Ordering::Relaxed);
        self.in_flight.store(in_flight, Ordering::Relaxed);
        self.parked.store(parked, Ordering::Relaxed);
    }

    pub(crate) fn phase(&self) -> Phase {
        PHASES[usize::from(self.phase.load(Ordering::Relaxed)).min(PHASES.len() - 1)].0
    }
}

/// Shows what `shards` tells at each scrape: each shard's gauge and how many requests wait for it.
pub(crate) fn on_scrape(
    registry: &Registry,
    kind: CoordinatorKind,
    shards: impl Fn() -> Vec<(Arc<Gauge>, usize)> + Send + Sync + 'static,
) {
    let by_phase = registry.gauge_vec(
        "coordinator_shards",
        "Shards that this coordinator owns",
        &["coordinator", "phase"],
    );
    let by_phase = PHASES.map(|(phase, text)| (phase, by_phase.with_label_values(&[name(kind), text])));
    let waiting = registry.gauge_vec(
        "coordinator_requests_waiting",
        "Requests waiting for their shard's event loop, for the log, or for another request",
        &["coordinator", "for"],
    );
    let [queued, in_flight, parked] =
        ["turn", "log", "wake"].map(|what| waiting.with_label_values(&[name(kind), what]));
    registry.on_scrape(move || {
        let shards = shards();
        for (phase, gauge) in &by_phase {
            gauge.set(shards.iter().filter(|(shard, _)| shard.phase() == *phase).count() as i64);
        }
        let sum = |of: fn(&Gauge) -> &AtomicUsize| {
            shards.iter().map(|(shard, _)| of(shard).load(Ordering::Relaxed)).sum::<usize>() as i64
        };
        queued.set(shards.iter().map(|(_, queued)| queued).sum::<usize>() as i64);
        in_flight.set(sum(|shard| &shard.in_flight));
        parked.set(sum(|shard| &shard.parked));
    });
}
