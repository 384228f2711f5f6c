//! What a broker does by the clock. Each log directory has a thread for what waits for its disk: checkpoints, retention, free space,
//! syncs by time and for the journal. One more expires producers and takes failed replicas offline. Each is woken early when something calls for it.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
    thread::JoinHandle,
    time::Duration,
};

use semel_log::RetentionError;
use semel_metadata::config::broker::*;
use semel_model::{Millis, Timestamp, TopicPartition, causes::one_line};
use semel_partition::RoleKind;
use semel_runtime::{budget::memory, critical};

use crate::{
    ReaderHolds, TierMode,
    directory::{Call, Directory},
    flusher::Flush as _,
    key_upkeep::KeyUpkeep,
    metrics::PartitionMetrics,
    partition::{LogStart, Partition, Upkeep},
    partitions::Partitions,
    topic_settings::Durability,
};

/// How long the thread sleeps at the most: the resolution of `flush.ms`, and how long the note of a sync may be lost in a power cut.
const TICK: Duration = Duration::from_millis(200);
/// How much longer than the longest transaction one may be open before it counts as forgotten, in milliseconds; as Kafka's.
const LATE_TRANSACTION: i64 = 300_000;
/// How often logs that could not be opened are tried again.
const HEAL: Duration = Duration::from_secs(5);
/// Between two attempts to open a log, at least.
const REOPEN_PAUSE: Duration = Duration::from_millis(200);
/// How often closed segments that were never synced are looked for.
const ROLLED: Duration = Duration::from_secs(5);
/// How often the files of deleted segments and topics are looked for.
const REMOVAL: Duration = Duration::from_secs(1);

/// How long an acknowledged append may be missing from its segment.
const WRITE_OUT: Duration = Duration::from_secs(1);
/// How often a directory's reserve is refilled, and a full disk is tested.
const SPACE: Duration = Duration::from_secs(1);
/// How often retention runs where a follower's disk may be full: it deletes only what its leader has.
const RETENTION_FOR_FOLLOWERS: Duration = Duration::from_secs(5);

/// How often producers are expired while their table is full, so that new ones wait no longer than they must.
const EXPIRY_WHEN_FULL: Duration = Duration::from_secs(5);

/// Few enough that the journal's commits hardly notice them.
const SYNCS_PER_CHECKPOINT: usize = 16;

/// A look at every partition takes its turn less often where there are many, so that idle ones cost no more than a fixed share of a
/// core: at most once in so long for each.
const PER_PARTITION: Duration = Duration::from_micros(500);

/// The period of such a look.
fn spaced(every: Duration, partitions: &Partitions) -> Duration {
    every.max(PER_PARTITION.saturating_mul(u32::try_from(partitions.count()).unwrap_or(u32::MAX)))
}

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

/// The threads that do it.
pub struct Housekeeping {
    partitions: Arc<Partitions>,
    threads: Vec<JoinHandle<()>>,
    keys: KeyUpkeep,
}

impl Housekeeping {
    /// Errors: the system refused a thread.
    pub fn start(partitions: Arc<Partitions>) -> io::Result<Self> {
        let mut started = Self { partitions, threads: Vec::new(), keys: KeyUpkeep::default() };
        match started.spawn() {
            Ok(()) => Ok(started),
            Err(error) => {
                started.stop();
                Err(error)
            }
        }
    }

    fn spawn(&mut self) -> io::Result<()> {
        let (named, all) = (|name| std::thread::Builder::new().name(name), self.partitions.clone());
        self.threads.push(named("housekeeping".to_owned()).spawn(critical::thread(move || run(&all)))?);
        for (number, directory) in self.partitions.directories().iter().cloned().enumerate() {
            let all = self.partitions.clone();
            self.threads.push(
                named(format!("upkeep-{number}"))
                    .spawn(critical::thread(move || run_directory(&all, &directory)))?,
            );
        }
        self.keys.spawn(&self.partitions)
    }

    /// Ends the threads after the jobs they are at.
    pub fn stop(self) {
        self.partitions.attention.call(Call::Stop);
        self.partitions.directories().iter().for_each(|directory| directory.upkeep.call(Call::Stop));
        self.keys.stop();
        self.threads.into_iter().for_each(|thread| drop(thread.join()));
    }
}

fn run(partitions: &Partitions) {
    let Partitions { settings, metrics, attention, .. } = partitions;
    let [mut heal, mut expiry, mut removal] =
        std::array::from_fn(|_| Periodic { last: partitions.clock.monotonic() });
    loop {
        let interval = settings.duration(PRODUCER_ID_EXPIRATION_CHECK_INTERVAL_MS);
        let calls = attention.wait(interval.clamp(TICK, REMOVAL));
        if calls.stop {
            return;
        }
        let now = partitions.clock.monotonic();
        if calls.heal || heal.due(spaced(HEAL, partitions), now) {
            partitions.heal();
            // A failed opening calls for the next one.
            if calls.heal && partitions.has_unopened_logs() {
                std::thread::sleep(REOPEN_PAUSE);
            }
        }
        let is_full = metrics.producers.is_full();
        if expiry
            .due(if is_full { interval.min(spaced(EXPIRY_WHEN_FULL, partitions)) } else { interval }, now)
        {
            let wall = partitions.clock.now();
            for partition in partitions.all() {
                partition.tend(|replica, _| replica.expire_producers(wall));
            }
        }
        if removal.due(spaced(REMOVAL, partitions), now) {
            let count = |is_full| partitions.all().into_iter().map(|one| Upkeep(&one).recount(is_full)).sum();
            metrics.producers.recount(count);
            partitions.remove_doomed();
        }
    }
}

fn run_directory(partitions: &Partitions, directory: &Arc<Directory>) {
    let Partitions { settings, metrics, .. } = partitions;
    let [
        mut checkpoints,
        mut rolled,
        mut retention,
        mut for_followers,
        mut removal,
        mut space_check,
        mut write_out,
    ] = std::array::from_fn(|_| Periodic { last: partitions.clock.monotonic() });
    let mut unsynced = Vec::new();
    loop {
        let calls = directory.upkeep.wait(TICK);
        if calls.stop {
            return;
        }
        directory.dir.sync_notes();
        let (now, wall) = (partitions.clock.monotonic(), partitions.clock.now());
        let space = directory.dir.space().ok();
        *directory.space.lock() = space;
        let checks_space = (space_check.due(SPACE, now) || calls.check_space) && !directory.dir.has_failed();
        if checks_space && directory.check_space() {
            partitions.given_up.look();
        }
        directory
            .flusher
            .checkpoint(directory.dir.journal().due().into_iter().flat_map(|id| partitions.by_id(id)));
        if write_out.due(WRITE_OUT, now)
            && let Err(error) = directory.dir.journal().write_out()
            && !error.lacks_descriptors()
        {
            directory.fail(&error);
        }
        if rolled.due(spaced(ROLLED, partitions), now) {
            free_index_memory(partitions, directory, wall);
            // Whatever the durability: a closed segment is synced some time, so that a crash never costs the reading
            // of more than the last one.
            for partition in partitions.all_in(directory) {
                Upkeep(&partition).age_appends(now);
                let behind = partition
                    .tend(|_, log| log.segments().last().is_some_and(|active| log.flushed_end() < active));
                if behind == Some(true) {
                    directory.flusher.enqueue_in_background(&partition);
                }
            }
        }
        if checkpoints.due(settings.duration(REPLICA_HIGH_WATERMARK_CHECKPOINT_INTERVAL_MS), now) {
            sync_some(partitions, directory, &mut unsynced);
            partitions.checkpoint(directory);
        } else if calls.checkpoint {
            partitions.checkpoint(directory);
        }
        if partitions.syncs_by_time.load(Ordering::Relaxed) {
            let now = partitions.clock.monotonic_stamp();
            partitions.all_in(directory).iter().for_each(|partition| flush_by_time(partition, now));
        }
        let interval = settings.duration(LOG_RETENTION_CHECK_INTERVAL_MS);
        let interval = if directory.is_full() { interval.min(spaced(REMOVAL, partitions)) } else { interval };
        let is_due = retention.due(interval, now) || calls.retention;
        if (is_due || for_followers.due(spaced(RETENTION_FOR_FOLLOWERS, partitions), now))
            && let Some(wall) = partitions.metadata.expiry_time(wall)
        {
            let late = Millis(settings.value(TRANSACTION_MAX_TIMEOUT_MS).saturating_add(LATE_TRANSACTION));
            // Retention may roll, and write a snapshot of producers from a state that is broken.
            for partition in partitions.all_in(directory).iter().filter(|partition| !partition.is_offline()) {
                let may_be_awaited = partitions.may_have_full_follower(partition);
                if is_due || may_be_awaited {
                    enforce_retention(partition, wall, late, may_be_awaited, metrics);
                }
            }
        }
        if removal.due(spaced(REMOVAL, partitions), now) {
            for partition in partitions.all_in(directory) {
                if let Some(Err(error)) = partition.tend(|_, log| log.remove_due(wall)) {
                    directory.trouble(&error);
                }
            }
        }
    }
}

/// Syncs the next few of the journaled logs, so that recovery points move also where the journal never fills. `left` are those whose
/// turn is still to come.
fn sync_some(partitions: &Partitions, directory: &Directory, left: &mut Vec<TopicPartition>) {
    if left.is_empty() {
        *left = directory.dir.journal().unsynced();
    }
    for partition in
        left.drain(left.len().saturating_sub(SYNCS_PER_CHECKPOINT)..).flat_map(|id| partitions.by_id(id))
    {
        // The directory has failed with it, or it is tried again in the next round.
        let _ = partition.release_journal();
    }
}

/// Closes the segments with the largest indexes, if those of the directory take more than its share of the broker's budget.
fn free_index_memory(partitions: &Partitions, directory: &Arc<Directory>, now: Timestamp) {
    let settings = &partitions.settings.now().all;
    let mut budget = settings.size(SEMEL_INDEX_MEMORY_BYTES);
    if !settings.is_given(SEMEL_INDEX_MEMORY_BYTES) {
        budget = memory::INDEXES.bytes(budget);
    }
    let share = budget / partitions.directories().len();
    let online = partitions.all_in(directory).into_iter().filter(|partition| !partition.is_offline());
    let mut sizes: Vec<_> =
        online.map(|partition| (Upkeep(&partition).index_memory_bytes(), partition)).collect();
    let mut used: usize = sizes.iter().map(|(bytes, _)| bytes).sum();
    if used <= share {
        return;
    }
    tracing::info!(directory = %directory.dir.path().display(), used, share, "indexes exceed semel.index.memory.bytes, closing segments");
    sizes.sort_unstable_by_key(|(bytes, _)| *bytes);
    // Well below, or each round would close one more.
    while used > share / 4 * 3
        && let Some((bytes, partition)) = sizes.pop()
    {
        let rolled = partition
            .tend(|replica, log| (!log.has_failed()).then(|| log.roll(now, &|| replica.snapshot_rows())));
        match rolled.flatten() {
            Some(Ok(())) => used -= bytes,
            Some(Err(error)) => partition.directory().trouble(&error),
            None => {}
        }
    }
}

/// `flush.ms` under `semel.durability=interval`.
fn flush_by_time(partition: &Arc<Partition>, now: Timestamp) {
    let settings = partition.settings();
    if settings.durability == Durability::Interval
        && Upkeep(partition).unflushed_since(now, settings.flush_ms)
    {
        partition.directory().flusher.enqueue(partition);
    }
}

fn enforce_retention(
    partition: &Partition,
    now: Timestamp,
    late: Millis,
    may_be_awaited: bool,
    metrics: &PartitionMetrics,
) {
    let directory = partition.directory();
    let holds = ReaderHolds(partition);
    if directory.is_full() && holds.cost().bytes > 0 {
        holds.give_up_groups();
    }
    // While a topic is uploaded, what leaves its disk is still in the object store.
    let hold = (partition.settings().tier.mode != TierMode::Copying).then(|| holds.hold());
    let outcome = partition.tend(|replica, log| {
        // A follower deletes only what its leader has.
        log.hold_for_readers(hold.filter(|_| replica.role() != RoleKind::Follower).unwrap_or_default());
        let bound = match replica.role() {
            // What its leader has deleted, and no more: a consumer that the leader sends here must find its place.
            RoleKind::Follower => replica.log_start_offset(),
            RoleKind::Unassigned | RoleKind::Leader | RoleKind::Offline => replica.retention_bound(now, late),
        };
        let producers = || replica.snapshot_rows();
        let start = log.log_start_offset();
        let outcome = directory.reserve().cover(|| {
            if may_be_awaited && bound == replica.high_watermark() {
                log.expire_before(now, bound)?;
            }
            match directory.is_full() {
                true => log.free_space(now, bound, &producers),
                false => log.enforce_retention(now, bound, &producers),
            }
        });
        let log_start_offset = log.log_start_offset();
        replica.log_start_moved(log_start_offset);
        (outcome, start, log_start_offset)
    });
    let Some((outcome, start, log_start_offset)) = outcome else { return };
    match outcome {
        Ok(deleted) => {
            if deleted.segments > 0 {
                metrics.deleted_bytes.inc_by(deleted.bytes);
                tracing::info!(
                    partition = partition.name(), segments = deleted.segments, bytes = deleted.bytes, %log_start_offset,
                    "deleted old segments"
                );
            }
            if deleted.segments > 0 || log_start_offset > start {
                LogStart(partition).moved();
            }
        }
        Err(RetentionError::Storage(error)) => directory.trouble(&error),
        Err(error) => {
            tracing::warn!(
                partition = partition.name(),
                error = one_line(&error),
                "cannot enforce retention"
            );
        }
    }
}
