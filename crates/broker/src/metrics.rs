//! What the broker counts. Labels come from what the node serves, never from what a client sends.

use std::sync::{Arc, Weak};

use semel_service::metrics::{Histogram, IntCounter, LATENCY_BUCKETS, Registry};

use crate::{node::Node, producer_budget::ProducerBudget};

/// Shared by all partitions of the node.
pub(crate) struct PartitionMetrics {
    pub(crate) duplicates: IntCounter,
    bytes_in: IntCounter,
    records_in: IntCounter,
    batches_in: IntCounter,
    pub(crate) fsync_seconds: Histogram,
    pub(crate) compacted_bytes: IntCounter,
    pub(crate) deleted_bytes: IntCounter,
    /// Bytes of batches that came from leaders.
    pub(crate) replicated_bytes: IntCounter,
    pub(crate) isr_shrinks: IntCounter,
    pub(crate) isr_expands: IntCounter,
    pub(crate) producers: ProducerBudget,
    pub(crate) stepped_out: IntCounter,
    pub(crate) scrubbed_bytes: IntCounter,
}

impl PartitionMetrics {
    pub(crate) fn new(registry: &Registry, producers_max: i64) -> Self {
        Self {
            producers: ProducerBudget::new(registry, producers_max),
            stepped_out: registry.counter(
                "damaged_replicas_given_up_total",
                "Replicas here that left the in-sync replicas because their logs were damaged",
            ),
            scrubbed_bytes: registry
                .counter("log_scrubbed_bytes_total", "Bytes that were checked for damage"),
            duplicates: registry.counter(
                "duplicate_batches_total",
                "Retries of acknowledged batches, answered with their first offset",
            ),
            bytes_in: registry.counter("log_append_bytes_total", "Bytes of batches appended"),
            records_in: registry.counter("log_append_records_total", "Records appended"),
            batches_in: registry.counter("log_append_batches_total", "Batches appended"),
            fsync_seconds: registry.histogram(
                "log_fsync_seconds",
                "One sync of one partition",
                LATENCY_BUCKETS,
            ),
            compacted_bytes: registry.counter("log_compacted_bytes_total", "Bytes that compaction removed"),
            deleted_bytes: registry.counter("log_deleted_bytes_total", "Bytes that retention removed"),
            replicated_bytes: registry.counter(
                "replication_bytes_in_total",
                "Bytes of batches that followers here got from leaders",
            ),
            isr_shrinks: registry
                .counter("isr_shrinks_total", "ISR shrinks requested by leaders on this broker"),
            isr_expands: registry
                .counter("isr_expands_total", "ISR expansions requested by leaders on this broker"),
        }
    }

    pub(crate) fn appended(&self, bytes: usize, records: i32) {
        self.bytes_in.inc_by(bytes as u64);
        self.records_in.inc_by(u64::from(records.unsigned_abs()));
        self.batches_in.inc();
    }
}

/// Values that are cheaper to read when somebody asks than to keep current.
pub(crate) fn on_scrape(registry: &Registry, node: &Arc<Node>) {
    let labels = &["topic", "partition"];
    let log_start = registry.gauge_vec("partition_log_start_offset", "First offset of a partition", labels);
    let stable =
        registry.gauge_vec("partition_last_stable_offset", "Last stable offset of a partition", labels);
    let high = registry.gauge_vec("partition_high_watermark", "High watermark of a partition", labels);
    let end = registry.gauge_vec("partition_log_end_offset", "Log end offset of a partition", labels);
    let size = registry.gauge_vec("partition_size_bytes", "Bytes of batches of a partition", labels);
    let count = registry.gauge("partitions", "Partitions hosted by this broker");
    let led = registry.gauge("partitions_led", "Partitions led by this broker");
    let under_replicated = registry
        .gauge("partitions_under_replicated", "Partitions led by this broker that have replicas out of sync");
    let under_min_isr = registry.gauge(
        "partitions_under_min_isr",
        "Partitions led by this broker that refuse acks=all: fewer in sync than min.insync.replicas",
    );
    let failed = registry.gauge("log_directories_failed", "Log directories that have failed");
    let strays = registry.gauge(
        "logs_set_aside",
        "Logs that the metadata does not know, kept as *-stray in the log directories",
    );
    let damaged = registry.gauge("logs_damaged", "Logs with batches that are known to be damaged");
    let total = registry.gauge_vec(
        "log_directory_total_bytes",
        "Size of the file system that a log directory is on",
        &["directory"],
    );
    let usable = registry.gauge_vec(
        "log_directory_usable_bytes",
        "Free space of the file system that a log directory is on",
        &["directory"],
    );
    let index = registry.gauge("metadata_index", "Index of the metadata applied by this broker");
    let node: Weak<Node> = Arc::downgrade(node);
    registry.on_scrape(move || {
        let Some(node) = node.upgrade() else { return };
        // Partitions that are gone must not stay in the output.
        for gauge in [&log_start, &stable, &high, &end, &size] {
            gauge.reset();
        }
        let partitions = node.partitions.all();
        let image = node.metadata.image();
        let (mut leads, mut lacks, mut refuses) = (0, 0, 0);
        for partition in &partitions {
            if let Some(state) = image.partition(partition.id).filter(|state| state.leader == Some(node.id)) {
                leads += 1;
                lacks += i64::from(state.isr.len() < state.replicas.len());
                refuses += i64::from(partition.refuses_all());
            }
            let watermarks = partition.watermarks();
            let index = partition.id.partition.to_string();
            let labels = &[partition.topic.as_str(), index.as_str()];
            log_start.with_label_values(labels).set(watermarks.log_start_offset.get());
            stable.with_label_values(labels).set(watermarks.last_stable_offset.get());
            high.with_label_values(labels).set(watermarks.high_watermark.get());
            end.with_label_values(labels).set(watermarks.log_end_offset.get());
            size.with_label_values(labels).set(i64::try_from(partition.size_in_bytes()).unwrap_or(i64::MAX));
        }
        led.set(leads);
        under_replicated.set(lacks);
        under_min_isr.set(refuses);
        count.set(i64::try_from(partitions.len()).unwrap_or(i64::MAX));
        for directory in node.partitions.directories() {
            // One that doesn't say has failed, and is counted below.
            let Ok(space) = directory.dir.space() else { continue };
            let path = directory.dir.path().display().to_string();
            let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
            total.with_label_values(&[&path]).set(signed(space.total));
            usable.with_label_values(&[&path]).set(signed(space.free));
        }
        let broken =
            node.partitions.directories().iter().filter(|directory| directory.dir.has_failed()).count();
        failed.set(i64::try_from(broken + node.unusable.len()).unwrap_or(i64::MAX));
        let set_aside: usize =
            node.partitions.directories().iter().map(|directory| directory.dir.stray_count()).sum();
        strays.set(i64::try_from(set_aside).unwrap_or(i64::MAX));
        damaged.set(i64::try_from(node.partitions.damaged_count()).unwrap_or(i64::MAX));
        index.set(i64::try_from(node.metadata.image().index().get()).unwrap_or(i64::MAX));
    });
}
