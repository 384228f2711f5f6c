//! The gauges of partitions and log directories.

use std::sync::Arc;

use semel_env::DescriptorUse;
use semel_metadata::config::broker::SEMEL_IDEMPOTENCY_DISK_BYTES;
use semel_runtime::metrics::Registry;

use crate::{membership::Membership, partition::Upkeep, partitions::Partitions};

/// Values that are cheaper to read when somebody asks than to keep current.
pub fn register_gauges(registry: &Registry, membership: &Membership, replicas: &Arc<Partitions>) {
    let labels = &["topic", "partition"];
    let log_start = registry.gauge_vec("partition_log_start_offset", "First offset of a partition", labels);
    let stable =
        registry.gauge_vec("partition_last_stable_offset", "Last stable offset of a partition", labels);
    let high = registry.gauge_vec("partition_high_watermark", "High watermark of a partition", labels);
    let end = registry.gauge_vec("partition_log_end_offset", "Log end offset of a partition", labels);
    let size =
        registry.gauge_vec("partition_size_bytes", "Size of a partition's record batches, in bytes", labels);
    let count = registry
        .gauge("partitions", "Partitions hosted by this broker; limited by semel.broker.max.replicas");
    let led = registry.gauge("partitions_led", "Partitions led by this broker");
    let under_replicated = registry
        .gauge("partitions_under_replicated", "Partitions led by this broker that have replicas out of sync");
    let under_min_isr = registry.gauge(
        "partitions_under_min_isr",
        "Partitions led by this broker that refuse acks=all because fewer than min.insync.replicas replicas are in sync",
    );
    let failed = registry.gauge("log_directories_failed", "Log directories that have failed");
    let strays = registry
        .gauge("logs_set_aside", "Logs that are not in the metadata, kept as *-stray in the log directories");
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
    let files_open = registry.gauge("log_files_open", "Log files that have an open file descriptor");
    let files_max = registry.gauge(
        "log_files_open_max",
        "Maximum number of file descriptors for log files: 3/8 of the open file limit",
    );
    let reopened = registry.counter(
        "log_files_reopened_total",
        "Log files that were reopened after their descriptor was evicted from the cache",
    );
    let index_memory = registry.gauge(
        "log_index_memory_bytes",
        "Memory used by the indexes of active segments; limited by semel.index.memory.bytes",
    );
    let keys = registry.gauge(
        "idempotency_keys",
        "Idempotency keys stored on this broker, including expired keys that have not been removed yet",
    );
    let key_memory = registry.gauge(
        "idempotency_memory_bytes",
        "Memory used by idempotency keys; limited by semel.idempotency.memory.bytes",
    );
    let key_disk = registry.gauge(
        "idempotency_disk_bytes",
        "Disk space used by idempotency keys; limited by semel.idempotency.disk.bytes",
    );
    let key_disk_max = registry.gauge("idempotency_disk_max_bytes", "semel.idempotency.disk.bytes");
    let index = registry.gauge("metadata_index", "Index of the metadata applied by this broker");
    let (me, metadata, replicas) = (membership.id, membership.metadata.clone(), Arc::downgrade(replicas));
    registry.on_scrape(move || {
        let Some(replicas) = replicas.upgrade() else { return };
        // Partitions that are gone must not stay in the output.
        for gauge in [&log_start, &stable, &high, &end, &size] {
            gauge.reset();
        }
        let partitions = replicas.all();
        let image = metadata.image();
        let (mut leads, mut lacks, mut refuses) = (0, 0, 0);
        for partition in &partitions {
            if let Some(state) = image.partition(partition.id).filter(|state| state.leader == Some(me)) {
                leads += 1;
                lacks += i64::from(state.isr.len() < state.replicas.len());
                refuses += i64::from(Upkeep(partition).refuses_all());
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
        let indexes: usize = partitions.iter().map(|partition| Upkeep(partition).index_memory_bytes()).sum();
        index_memory.set(i64::try_from(indexes).unwrap_or(i64::MAX));
        let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        keys.set(signed(replicas.keyed().iter().map(|(_, index)| index.stats().keys).sum()));
        key_memory.set(signed(replicas.keys.budget.memory_bytes()));
        key_disk.set(signed(replicas.keys.budget.disk_bytes()));
        key_disk_max.set(replicas.settings.value(SEMEL_IDEMPOTENCY_DISK_BYTES));
        let descriptors = DescriptorUse::now();
        files_open.set(i64::try_from(descriptors.open).unwrap_or(i64::MAX));
        files_max.set(i64::try_from(descriptors.budget).unwrap_or(i64::MAX));
        reopened.inc_by(descriptors.reopened.saturating_sub(reopened.get()));
        led.set(leads);
        under_replicated.set(lacks);
        under_min_isr.set(refuses);
        count.set(i64::try_from(partitions.len()).unwrap_or(i64::MAX));
        for directory in replicas.directories() {
            // One that doesn't say has failed, and is counted below.
            let Some(space) = *directory.space.lock() else { continue };
            let path = directory.dir.path().display().to_string();
            total.with_label_values(&[&path]).set(signed(space.total));
            usable.with_label_values(&[&path]).set(signed(space.free));
        }
        let broken = replicas.directories().iter().filter(|directory| directory.dir.has_failed()).count();
        failed.set(i64::try_from(broken + replicas.unusable_directories().len()).unwrap_or(i64::MAX));
        let set_aside: usize =
            replicas.directories().iter().map(|directory| directory.dir.stray_count()).sum();
        strays.set(i64::try_from(set_aside).unwrap_or(i64::MAX));
        damaged.set(i64::try_from(replicas.damaged_count()).unwrap_or(i64::MAX));
        index.set(i64::try_from(metadata.image().index().get()).unwrap_or(i64::MAX));
    });
}
