//! Compaction: one thread that cleans the log with the largest dirty part, then looks again. It also does the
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
use semel_metadata::config::broker::LOG_CLEANER_BACKOFF_MS;
use semel_model::{Millis, Timestamp, TopicPartition, causes::one_line};

use crate::{
    directory::Call,
    partition::Partition,
    partitions::Partitions,
    relocations::{Relocations, relocate_one},
};

/// The least rest, or a `log.cleaner.backoff.ms` of 0 would keep a core busy.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
/// Memory for keys: at 24 bytes each, a million and more in one run. Kafka's default is 128 MiB, held for ever; this
/// is allocated for the length of a run.
const MAP_BYTES_MAX: usize = 32 << 20;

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
        let stopping = Arc::new(AtomicBool::new(false));
        let (kept, stop) = (relocations.clone(), stopping.clone());
        let thread = std::thread::Builder::new().name("cleaner".to_owned()).spawn(move || {
            let mut resting = BTreeMap::new();
            loop {
                let mut clean = || clean_one(&partitions, &relocations, &stop, &mut resting);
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
        })?;
        Ok(Self { relocations: kept, stopping, thread })
    }

    /// Ends the thread; a run that is under way is given up, and nothing has changed.
    pub fn stop(self) {
        self.stopping.store(true, Ordering::Relaxed);
        self.relocations.attention.call(Call::Stop);
        if self.thread.join().is_err() {
            tracing::error!("the cleaner thread had panicked");
        }
    }
}

/// Whether anything was cleaned.
fn clean_one(
    partitions: &Partitions,
    relocations: &Relocations,
    stop: &AtomicBool,
    resting: &mut BTreeMap<TopicPartition, Timestamp>,
) -> bool {
    let Partitions { metrics, entropy, .. } = partitions;
    let now = partitions.clock.now();
    resting.retain(|_, until| *until > now);
    let mut best: Option<(Arc<Partition>, CleanPlan<RealDisk>)> = None;
    for partition in partitions.all() {
        let settings = partition.settings();
        if !settings.log.cleanup_policy.compact
            || partition.is_offline()
            || resting.contains_key(&partition.id)
            || relocations.target_of(partition.id).is_some()
        {
            continue;
        }
        let rolled = partition.tend(|replica, log| {
            log.must_roll_to_compact(now).then(|| log.roll(now, &|| replica.snapshot_producers()))
        });
        if let Some(Some(Err(error))) = rolled {
            partition.directory().trouble(&error);
            continue;
        }
        // Most logs have nothing new in a closed segment: that is told without a look at their producers.
        let closed =
            partition.tend(|_, log| log.segments().last().is_some_and(|active| active > log.cleaned_to()));
        // Only what is on stable storage is cleaned, whatever the topic's durability.
        if closed != Some(true) || partition.flush().is_err() {
            continue;
        }
        let plan = partition.with_store(|store| {
            store.plan_compaction(
                partitions.clock.now(),
                MAP_BYTES_MAX,
                [entropy.next_u64(), entropy.next_u64()],
                false,
            )
        });
        let Some(plan) = plan else { continue };
        match plan {
            Ok(Some(plan))
                if best.as_ref().is_none_or(|(_, other)| plan.dirty_ratio() > other.dirty_ratio()) =>
            {
                best = Some((partition, plan));
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(
                partition = partition.name(),
                error = one_line(&error),
                "cannot look for what to compact"
            ),
        }
    }
    let Some((partition, mut plan)) = best else { return false };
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
            // It would be the dirtiest again, and no other log would ever be cleaned.
            resting.insert(partition.id, now.plus(REST_AFTER_ERROR));
            return true;
        }
    };
    let installed = partition.with_store_at_rest(|store| store.install_compacted(cleaned, expires_below));
    match installed {
        None => true,
        Some(Ok(stats)) => {
            metrics.compacted_bytes.inc_by(stats.bytes_read.saturating_sub(stats.bytes_written));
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
