//! Compaction: one thread that cleans the logs that are due, the dirtiest first, then looks again. It also does the
//! [moves between directories](crate::relocations).
//!
//! What to keep is [`semel_log`]'s decision; a partition's lock is held only to look and to put the result in place.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::Duration,
};

use semel_env::RealDisk;
use semel_log::{CleanError, CleanPlan};
use semel_metadata::config::broker::{LOG_CLEANER_BACKOFF_MS, LOG_CLEANER_DEDUPE_BUFFER_SIZE};
use semel_model::{Millis, Timestamp, TopicPartition, causes::one_line};

use crate::{
    directory::Call,
    flusher::Flush as _,
    partition::Partition,
    partitions::Partitions,
    relocations::{Relocations, relocate_one},
};

/// The least rest, or a `log.cleaner.backoff.ms` of 0 would keep a core busy.
const BACKOFF_MIN: Duration = Duration::from_millis(10);

/// How long a log that could not be cleaned is left alone.
const REST_AFTER_ERROR: Millis = Millis(3_600_000);

/// The thread.
pub struct Cleaner {
    relocations: Arc<Relocations>,
    stopping: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Cleaner {
    /// Errors: the system refused a thread.
    pub fn start(partitions: Arc<Partitions>, relocations: Arc<Relocations>) -> io::Result<Self> {
        semel_env::blocking(|| relocations.resume(&partitions));
        let stopping = Arc::new(AtomicBool::new(false));
        let (kept, stop) = (relocations.clone(), stopping.clone());
        let run = semel_runtime::critical::thread(move || {
            let mut round = Round::default();
            loop {
                let mut clean = || clean_one(&partitions, &relocations, &stop, &mut round);
                let has_worked =
                    relocate_one(&partitions, &relocations, &stop, &mut || _ = clean()) || clean();
                let backoff = partitions.settings.duration(LOG_CLEANER_BACKOFF_MS).max(BACKOFF_MIN);
                if !has_worked && relocations.attention.wait(backoff).stop {
                    return;
                }
                if stop.load(Ordering::Relaxed) {
                    return;
                }
            }
        });
        let thread = std::thread::Builder::new().name("cleaner".to_owned()).spawn(run)?;
        Ok(Self { relocations: kept, stopping, thread })
    }

    /// Ends the thread; a run that is under way is given up, and nothing has changed.
    pub fn stop(self) {
        self.stopping.store(true, Ordering::Relaxed);
        self.relocations.attention.call(Call::Stop);
        drop(self.thread.join());
    }
}

/// What the cleaner knows from one compaction to the next.
#[derive(Default)]
struct Round {
    /// The logs that were due at the last look, the dirtiest last. A look for each compaction would cost the square of their number.
    due: Vec<TopicPartition>,
    /// Those that could not be cleaned, and until when they are left alone.
    resting: BTreeMap<TopicPartition, Timestamp>,
}

impl Round {
    fn next(
        &mut self,
        partitions: &Partitions,
        relocations: &Relocations,
    ) -> Option<(Arc<Partition>, CleanPlan<RealDisk>)> {
        let plan = |partition: &Partition| plan(partitions, relocations, partition);
        if self.due.is_empty() {
            self.resting.retain(|_, until| *until > partitions.clock.monotonic_stamp());
            let awake =
                partitions.all().into_iter().filter(|partition| !self.resting.contains_key(&partition.id));
            let mut due: Vec<_> =
                awake.filter_map(|partition| Some((plan(&partition)?.dirty_ratio(), partition.id))).collect();
            due.sort_unstable_by(|one, other| one.0.total_cmp(&other.0));
            self.due = due.into_iter().map(|(_, id)| id).collect();
        }
        let mut due = std::iter::from_fn(|| self.due.pop()).flat_map(|id| partitions.by_id(id));
        due.find_map(|partition| plan(&partition).map(|plan| (partition, plan)))
    }
}

/// The compaction that a log is due for, if any.
fn plan(
    partitions: &Partitions,
    relocations: &Relocations,
    partition: &Partition,
) -> Option<CleanPlan<RealDisk>> {
    if !partition.settings().log.cleanup_policy.compact
        || partition.is_offline()
        || relocations.target_of(partition.id).is_some()
    {
        return None;
    }
    let now = partitions.metadata.expiry_time(partitions.clock.now())?;
    let rolled = partition.tend(|replica, log| {
        log.must_roll_to_compact(now).then(|| log.roll(now, &|| replica.snapshot_rows()))
    })?;
    rolled.transpose().inspect_err(|error| partition.directory().trouble(error)).ok()?;
    // Most logs have nothing new in a closed segment: that is told without a look at their producers.
    let has_new =
        partition.tend(|_, log| log.segments().last().is_some_and(|active| active > log.cleaned_to()))?;
    // Only what is on stable storage is cleaned, whatever the topic's durability.
    if !has_new || partition.sync().is_err() {
        return None;
    }
    let hash_seed = [partitions.entropy.next_u64(), partitions.entropy.next_u64()];
    let map_bytes_max = partitions.settings.now().all.size(LOG_CLEANER_DEDUPE_BUFFER_SIZE);
    let plan = partition.with_store(|store| store.plan_compaction(now, map_bytes_max, hash_seed, false))?;
    plan.unwrap_or_else(|error| {
        tracing::warn!(
            partition = partition.name(),
            error = one_line(&error),
            "cannot check which logs need compaction"
        );
        None
    })
}

/// Whether anything was cleaned.
fn clean_one(
    partitions: &Partitions,
    relocations: &Relocations,
    stop: &AtomicBool,
    round: &mut Round,
) -> bool {
    let Some((partition, mut plan)) = round.next(partitions, relocations) else { return false };
    if let Some(uncompared) = partitions.metadata.image().uncompared_from(partition.id) {
        plan.keep_unreplicated(uncompared);
    }
    let Some(expires_below) = partition.with_store(|store| store.begin_compaction(&mut plan)) else {
        return true;
    };
    let cleaned = match plan.run(&mut || !stop.load(Ordering::Relaxed) && !partition.is_retired()) {
        Ok(cleaned) => cleaned,
        Err(CleanError::Stopped) => return false,
        Err(_) if partition.is_retired() => return true,
        Err(error) => {
            if let CleanError::Storage(cause) = &error {
                partition.directory().trouble(cause);
            }
            tracing::warn!(
                partition = partition.name(),
                error = one_line(&error),
                "compaction failed, will retry"
            );
            if matches!(error, CleanError::Batch { .. } | CleanError::Read(_)) {
                crate::scrubber::scrub_log(&partition, &mut |_| !stop.load(Ordering::Relaxed));
                // A damaged log is not planned for until it is repaired.
                if !partition.damaged().is_empty() {
                    return true;
                }
            }
            // It would be the dirtiest again, and no other log would ever be cleaned.
            round.resting.insert(partition.id, partitions.clock.monotonic_stamp().plus(REST_AFTER_ERROR));
            return true;
        }
    };
    let installed = partition.with_store_at_rest(|store| store.install_compacted(cleaned, expires_below));
    match installed {
        None => true,
        Some(Ok(stats)) => {
            partitions.metrics.compacted_bytes.inc_by(stats.bytes_read.saturating_sub(stats.bytes_written));
            tracing::info!(
                partition = partition.name(),
                bytes_before = stats.bytes_read,
                bytes_after = stats.bytes_written,
                keys = stats.keys,
                "compacted"
            );
            partition.directory().checkpoint_soon();
            true
        }
        Some(Err(error)) => {
            partition.directory().trouble(&error);
            false
        }
    }
}
