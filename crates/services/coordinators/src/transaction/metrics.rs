//! What the coordinator counts. Nothing is labelled by what clients send.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use semel_model::PartitionIndex;
use semel_runtime::metrics::{Histogram, IntCounter, IntGauge, LATENCY_BUCKETS, Registry};
use semel_txn::Totals;

/// Of all shards of this process. Cheap to clone; all clones are one.
#[derive(Clone)]
pub(crate) struct Metrics {
    ids: IntGauge,
    open: IntGauge,
    committed: IntCounter,
    aborted: IntCounter,
    timed_out: IntCounter,
    pub(crate) marker_seconds: Histogram,
    seen: Arc<Mutex<BTreeMap<PartitionIndex, Totals>>>,
}

impl Metrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        Self {
            ids: registry
                .gauge("transactional_ids", "Transactional ids in the shards that this coordinator owns"),
            open: registry.gauge(
                "transactions_open",
                "Transactions that are open or whose markers have not all been written",
            ),
            committed: registry.counter("transactions_committed_total", "Transactions committed"),
            aborted: registry.counter("transactions_aborted_total", "Transactions aborted for any reason"),
            timed_out: registry.counter(
                "transactions_timed_out_total",
                "Transactions aborted because they were open for too long",
            ),
            marker_seconds: registry.histogram(
                "transaction_marker_seconds",
                "Time from sending transaction markers to a node until they are replicated",
                LATENCY_BUCKETS,
            ),
            seen: Arc::default(),
        }
    }

    /// Takes note of what each shard has; those that are not named have left.
    pub(crate) fn counted(&self, totals: impl IntoIterator<Item = (PartitionIndex, Totals)>) {
        let now: BTreeMap<_, _> = totals.into_iter().collect();
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        self.ids.set(now.values().map(|totals| totals.ids.cast_signed()).sum());
        self.open.set(now.values().map(|totals| totals.open.cast_signed()).sum());
        for (shard, totals) in &now {
            // A shard that came back counts from zero.
            let before = seen.get(shard).filter(|before| before.committed <= totals.committed);
            let before = before.copied().unwrap_or_default();
            self.committed.inc_by(totals.committed - before.committed);
            self.aborted.inc_by(totals.aborted.saturating_sub(before.aborted));
            self.timed_out.inc_by(totals.timed_out.saturating_sub(before.timed_out));
        }
        *seen = now;
    }
}
