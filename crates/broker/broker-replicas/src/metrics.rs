//! What the broker counts. Labels come from what the node serves, never from what a client sends.

use std::sync::Arc;

use semel_log::BufferPool;
use semel_runtime::{
    budget::{Budget, memory},
    metrics::{Histogram, IntCounter, LATENCY_BUCKETS, Registry},
};

use crate::{
    producer_budget::ProducerBudget,
    read_checks::ReadChecks,
    reserve::Reserve,
    schemas::{RegistryOutage, SchemaValidator},
    slow_checks::SlowChecks,
};

/// Of a user's batches that wait for their coordinators; as much as its requests may take by default.
const UNVERIFIED_BYTES_MAX: usize = 512 << 20;
/// The memory for the last bytes of all active segments, and of one.
const TAILS_BYTES_MAX: usize = 128 << 20;
const TAIL_BYTES_MAX: usize = 256 << 10;

/// Shared by all partitions of the node.
pub struct PartitionMetrics {
    pub(crate) duplicates: IntCounter,
    pub(crate) duplicates_dropped: IntCounter,
    /// Bytes of batches appended as a leader.
    pub bytes_in: IntCounter,
    /// Records appended as a leader.
    pub records_in: IntCounter,
    /// Bytes of batches read for consumers.
    pub bytes_out: IntCounter,
    /// The time from a produce request to the outcome of its last batch.
    pub produce_seconds: Histogram,
    batches_in: IntCounter,
    pub(crate) fsync_seconds: Histogram,
    pub(crate) journal_commits: IntCounter,
    pub(crate) journal_bytes: IntCounter,
    pub(crate) journal_bypasses: IntCounter,
    pub(crate) compacted_bytes: IntCounter,
    pub(crate) deleted_bytes: IntCounter,
    /// Bytes of batches that came from leaders.
    pub(crate) replicated_bytes: IntCounter,
    pub(crate) isr_shrinks: IntCounter,
    pub(crate) isr_expands: IntCounter,
    pub(crate) producers: ProducerBudget,
    /// Its limit follows the setting with the upkeep of keys.
    pub(crate) key_reserve: Reserve,
    pub(crate) unverified_bytes: Budget,
    pub(crate) tails: Arc<BufferPool>,
    pub(crate) slow_checks: SlowChecks,
    /// `None` if the broker has no schema registry.
    pub(crate) schemas: Option<Arc<dyn SchemaValidator>>,
    /// Set once the broker can read from the object store.
    pub tiered: std::sync::OnceLock<Arc<dyn crate::TieredReads>>,
    pub(crate) schema_invalid: IntCounter,
    pub(crate) schema_unchecked: IntCounter,
    pub(crate) registry_outage: RegistryOutage,
    /// The producers whose writes were refused lately.
    pub refused: crate::RefusedProducers,
    /// The topics without a key index into which a mirror has copied given keys lately.
    pub(crate) copied_keys: parking_lot::Mutex<std::collections::BTreeSet<semel_model::TopicId>>,
    pub(crate) read_checks: ReadChecks,
    pub(crate) stepped_out: IntCounter,
    pub(crate) scrubbed_bytes: IntCounter,
}

impl PartitionMetrics {
    /// The bytes that were produced, fetched and replicated.
    #[must_use]
    pub fn bytes_moved(&self) -> u64 {
        self.bytes_in.get().wrapping_add(self.bytes_out.get()).wrapping_add(self.replicated_bytes.get())
    }

    /// `producers_max` is `semel.producer.state.max.entries`.
    #[must_use]
    pub fn new(registry: &Registry, producers_max: i64) -> Self {
        let tails = BufferPool::new(memory::SEGMENT_BUFFERS.bytes(TAILS_BYTES_MAX), TAIL_BYTES_MAX);
        let (pool, used) = (
            tails.clone(),
            registry.gauge("log_tail_bytes", "Memory that holds the last bytes of busy logs"),
        );
        registry.on_scrape(move || used.set(pool.used().try_into().unwrap_or(i64::MAX)));
        Self {
            tails,
            tiered: std::sync::OnceLock::new(),
            producers: ProducerBudget::new(registry, producers_max),
            key_reserve: Reserve::new("idempotency_reserve_bytes", 0),
            unverified_bytes: Budget::of_memory(memory::UNVERIFIED_BATCHES, UNVERIFIED_BYTES_MAX),
            slow_checks: SlowChecks::new(),
            schemas: None,
            schema_invalid: registry
                .counter("schema_invalid_batches_total", "Batches that failed schema validation"),
            schema_unchecked: registry.counter(
                "schema_unavailable_batches_total",
                "Batches that got a retriable error because their schemas could not be looked up",
            ),
            registry_outage: RegistryOutage::default(),
            refused: crate::RefusedProducers::new(),
            copied_keys: parking_lot::Mutex::default(),
            read_checks: ReadChecks::default(),
            stepped_out: registry.counter(
                "damaged_replicas_given_up_total",
                "Replicas on this broker that left the in-sync replicas because their logs were damaged",
            ),
            scrubbed_bytes: registry
                .counter("log_scrubbed_bytes_total", "Bytes that were checked for damage"),
            duplicates: registry.counter(
                "duplicate_batches_total",
                "Retries of acknowledged batches, for which the original offset was returned",
            ),
            duplicates_dropped: registry.counter(
                "duplicates_dropped_total",
                "Records that were discarded because a record with the same idempotency key is already stored",
            ),
            bytes_in: registry.counter("log_append_bytes_total", "Bytes of batches appended"),
            records_in: registry.counter("log_append_records_total", "Records appended"),
            bytes_out: registry.counter("log_read_bytes_total", "Bytes of batches read for consumers"),
            produce_seconds: registry.histogram(
                "produce_seconds",
                "Time from a Kafka or gRPC produce request to the result of its last batch",
                LATENCY_BUCKETS,
            ),
            batches_in: registry.counter("log_append_batches_total", "Batches appended"),
            fsync_seconds: registry.histogram(
                "log_fsync_seconds",
                "Time to sync a partition or a journal to disk",
                LATENCY_BUCKETS,
            ),
            journal_commits: registry
                .counter("log_journal_commits_total", "Syncs of the log directories' journals"),
            journal_bytes: registry
                .counter("log_journal_bytes_total", "Bytes of batches written to journals"),
            journal_bypasses: registry.counter(
                "log_journal_full_total",
                "Partitions that were synced individually because a journal was full",
            ),
            compacted_bytes: registry.counter("log_compacted_bytes_total", "Bytes that compaction removed"),
            deleted_bytes: registry.counter("log_deleted_bytes_total", "Bytes that retention removed"),
            replicated_bytes: registry.counter(
                "replication_bytes_in_total",
                "Bytes of batches that followers on this broker received from leaders",
            ),
            isr_shrinks: registry
                .counter("isr_shrinks_total", "ISR shrinks requested by leaders on this broker"),
            isr_expands: registry
                .counter("isr_expands_total", "ISR expansions requested by leaders on this broker"),
        }
    }

    /// The same, with the validator for topics that have schema validation.
    #[must_use]
    pub fn with_schemas(self, schemas: Option<Arc<dyn SchemaValidator>>) -> Self {
        Self { schemas, ..self }
    }

    pub(crate) fn appended(&self, bytes: usize, records: i32) {
        self.bytes_in.inc_by(bytes as u64);
        self.records_in.inc_by(u64::from(records.unsigned_abs()));
        self.batches_in.inc();
    }
}
