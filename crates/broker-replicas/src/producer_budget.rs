//! The broker's budget for producer state.
//!
//! A producer that is forgotten before `producer.id.expiration.ms` could have a retry stored twice. So nobody is forgotten
//! early: at the limit new producers are refused, and those that are known go on. Followers take what their leaders admitted.

use std::sync::atomic::{AtomicBool, Ordering};

use semel_kafka_wire::ErrorCode;
use semel_service::metrics::{IntCounter, IntGauge, Registry};

use crate::failure::Failure;

/// Counts entries: one for each producer in each partition.
pub(crate) struct ProducerBudget {
    entries: IntGauge,
    entries_max: i64,
    refused: IntCounter,
    /// So that only the beginning and the end of refusing are logged.
    is_refusing: AtomicBool,
}

impl ProducerBudget {
    pub(crate) fn new(registry: &Registry, entries_max: i64) -> Self {
        registry.gauge("producer_state_max_entries", "semel.producer.state.max.entries").set(entries_max);
        Self {
            entries: registry
                .gauge("producer_state_entries", "Producers remembered, once for each partition"),
            entries_max,
            refused: registry.counter(
                "producers_refused_total",
                "Batches of new producers refused at the limit of producer state",
            ),
            is_refusing: AtomicBool::new(false),
        }
    }

    /// For a producer that its partition does not know. Errors: THROTTLING_QUOTA_EXCEEDED, a retriable one.
    pub(crate) fn admit(&self) -> Result<(), Failure> {
        if self.entries.get() < self.entries_max {
            self.entries.inc();
            return Ok(());
        }
        self.refused.inc();
        let why = self.why();
        if !self.is_refusing.swap(true, Ordering::Relaxed) {
            tracing::error!("{why}");
        }
        Err(Failure::new(ErrorCode::ThrottlingQuotaExceeded, why))
    }

    /// Why new producers are refused, if they are.
    pub(crate) fn refusal(&self) -> Option<String> {
        self.is_refusing.load(Ordering::Relaxed).then(|| self.why())
    }

    fn why(&self) -> String {
        format!(
            "this broker remembers {} producers, its semel.producer.state.max.entries: new ones are refused until others \
             reach producer.id.expiration.ms",
            self.entries_max
        )
    }

    /// The true count, which replication, expiry and deleted topics change too.
    pub(crate) fn recount(&self, entries: usize) {
        let entries = i64::try_from(entries).unwrap_or(i64::MAX);
        self.entries.set(entries);
        if entries < self.entries_max && self.is_refusing.swap(false, Ordering::Relaxed) {
            tracing::info!(entries, "new producers are admitted again");
        }
    }
}
