//! What a broker does by the clock: checkpoints, retention, expiry of producers, syncs by time, and taking the
//! partitions of a failed directory offline. One thread, woken early when something calls for it.

use std::{io, sync::Arc, thread::JoinHandle, time::Duration};

use semel_log::RetentionError;
use semel_metadata::config::broker::*;
use semel_model::{Millis, Timestamp, causes::one_line};
use semel_partition::RoleKind;

use crate::{
    directory::{Attention, Call},
    metrics::PartitionMetrics,
    partition::Partition,
    partitions::Partitions,
    topic_settings::Durability,
};

/// How long the thread sleeps at the most: the resolution of `flush.ms`.
const TICK: Duration = Duration::from_millis(200);
/// How much longer than the longest transaction one may be open before it counts as forgotten, in milliseconds; as Kafka's.
const LATE_TRANSACTION: i64 = 300_000;
/// How often logs that could not be opened are tried again.
const HEAL: Duration = Duration::from_secs(5);
/// How often closed segments that were never synced are looked for.
const ROLLED: Duration = Duration::from_secs(5);
/// How often the files of deleted segments and topics are looked for.
const REMOVAL: Duration = Duration::from_secs(1);

/// A job that comes round again.
struct Periodic {
    last: Duration,
}

impl Periodic {
    /// Whether it is due; if so its next period begins now.
    fn due(&mut self, every: Duration, now: Duration) -> bool {
        let is_due = now.saturating_sub(self.last) >= every;
        if is_due {
            self.last = now;
        }
        is_due
    }
}

/// The thread that does it.
pub struct Housekeeping {
    attention: Arc<Attention>,
    thread: JoinHandle<()>,
}

impl Housekeeping {
    /// Errors: the system refused a thread.
    pub fn start(partitions: Arc<Partitions>) -> io::Result<Self> {
        let attention = partitions.attention.clone();
        let thread =
            std::thread::Builder::new().name("housekeeping".to_owned()).spawn(move || run(&partitions))?;
        Ok(Self { attention, thread })
    }

    /// Ends the thread after the job it is at.
    pub fn stop(self) {
        self.attention.call(Call::Stop);
        if self.thread.join().is_err() {
            tracing::error!("the housekeeping thread had panicked");
        }
    }
}

fn run(partitions: &Partitions) {
    let Partitions { settings, metrics, attention, .. } = partitions;
    let [mut checkpoints, mut heal, mut rolled, mut retention, mut expiry, mut removal] =
        std::array::from_fn(|_| Periodic { last: partitions.clock.monotonic() });
    loop {
        let calls = attention.wait(TICK);
        if calls.stop {
            return;
        }
        let now = partitions.clock.monotonic();
        if calls.heal || heal.due(HEAL, now) {
            partitions.heal();
        }
        if rolled.due(ROLLED, now) {
            // Whatever the durability: a closed segment is synced some time, so that a crash never costs the reading
            // of more than the last one.
            for partition in partitions.all() {
                let behind = partition
                    .tend(|_, log| log.segments().last().is_some_and(|active| log.flushed_end() < active));
                if behind == Some(true) {
                    partition.directory().flusher.enqueue(&partition);
                }
            }
        }
        if checkpoints.due(settings.duration(REPLICA_HIGH_WATERMARK_CHECKPOINT_INTERVAL_MS), now)
            || calls.checkpoint
        {
            for directory in partitions.directories() {
                partitions.checkpoint(directory);
            }
        }
        let wall = partitions.clock.now();
        let hosted = partitions.all();
        for partition in &hosted {
            flush_by_time(partition, wall);
        }
        if retention.due(settings.duration(LOG_RETENTION_CHECK_INTERVAL_MS), now) {
            let late = Millis(settings.value(TRANSACTION_MAX_TIMEOUT_MS).saturating_add(LATE_TRANSACTION));
            // Retention may roll, and write a snapshot of producers from a state that is broken.
            for partition in hosted.iter().filter(|partition| !partition.is_offline()) {
                enforce_retention(partition, wall, late, metrics);
            }
        }
        if expiry.due(settings.duration(PRODUCER_ID_EXPIRATION_CHECK_INTERVAL_MS), now) {
            for partition in &hosted {
                partition.tend(|replica, _| replica.expire_producers(wall));
            }
        }
        if removal.due(REMOVAL, now) {
            let producers =
                hosted.iter().filter_map(|one| one.tend(|replica, _| replica.active_producers().len()));
            metrics.producers.recount(producers.sum());
            for partition in &hosted {
                if let Some(Err(error)) = partition.tend(|_, log| log.remove_due(wall)) {
                    partition.directory().trouble(&error);
                }
            }
            partitions.remove_doomed();
        }
    }
}

/// `flush.ms` under `semel.durability=interval`.
fn flush_by_time(partition: &Arc<Partition>, now: Timestamp) {
    let settings = partition.settings();
    if settings.durability == Durability::Interval && partition.unflushed_since(now, settings.flush_ms) {
        partition.directory().flusher.enqueue(partition);
    }
}

fn enforce_retention(partition: &Partition, now: Timestamp, late: Millis, metrics: &PartitionMetrics) {
    let outcome = partition.tend(|replica, log| {
        let bound = match replica.role() {
            // What its leader has deleted, and no more: a consumer that the leader sends here must find its place.
            RoleKind::Follower => replica.log_start_offset(),
            RoleKind::Unassigned | RoleKind::Leader | RoleKind::Offline => replica.retention_bound(now, late),
        };
        let outcome = log.enforce_retention(now, bound, &|| replica.snapshot_producers());
        let log_start_offset = log.log_start_offset();
        replica.log_start_moved(log_start_offset);
        (outcome, log_start_offset)
    });
    let Some(outcome) = outcome else { return };
    match outcome {
        (Ok(deleted), log_start_offset) => {
            if deleted.segments > 0 {
                metrics.deleted_bytes.inc_by(deleted.bytes);
                tracing::info!(
                    partition = partition.name(), segments = deleted.segments, bytes = deleted.bytes, %log_start_offset,
                    "deleted old segments"
                );
                partition.waiters().changed();
            }
        }
        (Err(RetentionError::Storage(error)), _) => partition.directory().trouble(&error),
        (Err(error), _) => {
            tracing::warn!(
                partition = partition.name(),
                error = one_line(&error),
                "cannot enforce retention"
            );
        }
    }
}
