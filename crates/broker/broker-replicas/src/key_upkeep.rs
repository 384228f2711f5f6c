//! The background work on idempotency keys, for which no partition's lock is taken. Each log directory has a thread that seals and one
//! that merges: a merge may take a minute, and unsealed keys take memory.

use std::{
    cmp::Reverse,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::Duration,
};

use semel_log::StorageError;
use semel_metadata::config::broker::SEMEL_IDEMPOTENCY_DISK_BYTES;
use semel_runtime::critical;

use crate::{
    directory::Directory,
    partition::{KeyIndex, Keys, Partition},
    partitions::Partitions,
};

/// The sealer's rest between two looks: at full speed a tail grows by half of what is due meanwhile.
const TICK: Duration = Duration::from_millis(100);
/// The rest is longer by so much for each index, so that idle ones cost a fixed share of a core.
const TICK_PER_INDEX: Duration = Duration::from_micros(50);
/// The rest while there is no index, and after an error.
const PAUSE: Duration = Duration::from_secs(1);
/// Every so many looks, runs are expired and filters moved.
const LOOKS_PER_TIDYING: u64 = 5;

type Keyed = (Arc<Partition>, Arc<KeyIndex>);

/// The threads.
#[derive(Default)]
pub(crate) struct KeyUpkeep {
    stopping: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl KeyUpkeep {
    /// Errors: the system refused a thread; those before it run.
    pub(crate) fn spawn(&mut self, partitions: &Arc<Partitions>) -> io::Result<()> {
        for (number, directory) in partitions.directories().iter().enumerate() {
            for (name, step) in
                [("sealer", Worker::seal as fn(&Worker, u64) -> Duration), ("merger", Worker::merge)]
            {
                let worker = Worker {
                    partitions: partitions.clone(),
                    directory: directory.clone(),
                    stopping: self.stopping.clone(),
                };
                let thread = std::thread::Builder::new().name(format!("key-{name}-{number}"));
                self.threads.push(thread.spawn(critical::thread(move || worker.run(step)))?);
            }
        }
        Ok(())
    }

    /// Ends the threads. A merge that is under way is given up.
    pub(crate) fn stop(self) {
        self.stopping.store(true, Ordering::Relaxed);
        self.threads.iter().for_each(|thread| thread.thread().unpark());
        self.threads.into_iter().for_each(|thread| drop(thread.join()));
    }
}

struct Worker {
    partitions: Arc<Partitions>,
    directory: Arc<Directory>,
    stopping: Arc<AtomicBool>,
}

impl Worker {
    /// `step` is told the number of the look, and says how long to rest.
    fn run(&self, step: fn(&Self, u64) -> Duration) {
        for look in (0..).take_while(|_| self.goes_on()) {
            std::thread::park_timeout(step(self, look));
        }
    }

    fn seal(&self, look: u64) -> Duration {
        let Partitions { keys, settings, clock, metrics, .. } = &*self.partitions;
        keys.follow_settings(settings);
        metrics.key_reserve.set_table_limit(settings.value(SEMEL_IDEMPOTENCY_DISK_BYTES));
        let (mut own, mut has_failed) = (self.own(), false);
        own.sort_by_cached_key(|(_, index)| Reverse(index.stats().tail_bytes));
        for (partition, index) in own.iter().take_while(|_| self.goes_on()) {
            let frees_memory = keys.budget.is_under_pressure() && index.stats().tail_bytes > 0;
            if frees_memory || index.is_seal_due(clock.now()) {
                has_failed |= self.check(partition, index, index.seal(clock.now())).is_none();
            }
        }
        if !own.is_empty() && look.is_multiple_of(LOOKS_PER_TIDYING) {
            for (partition, index) in &own {
                has_failed |= self.check(partition, index, index.expire(clock.now())).is_none();
            }
            self.fit_filters();
        }
        if has_failed { PAUSE } else { rest(own.len()) }
    }

    /// Shares out the memory for filters. Leaders come first, as only they look keys up.
    fn fit_filters(&self) {
        let mut all = self.partitions.keyed();
        all.sort_by_cached_key(|(partition, _)| !self.partitions.is_leader_of(partition.id));
        let mut left = self.partitions.keys.budget.filter_bytes_max();
        for (partition, index) in &all {
            if self.is_own(partition) {
                self.check(partition, index, index.fit_filters(left));
            }
            left = left.saturating_sub(index.stats().filter_bytes);
        }
    }

    fn merge(&self, _look: u64) -> Duration {
        let (own, mut has_merged, mut has_failed) = (self.own(), false, false);
        for (partition, index) in own.iter().take_while(|_| self.goes_on()) {
            let merged = index.merge(self.partitions.clock.now(), &mut || self.goes_on());
            match self.check(partition, index, merged) {
                Some(merged) => has_merged |= merged,
                None => has_failed = true,
            }
        }
        match (has_failed, has_merged) {
            (true, _) => PAUSE,
            (false, true) => Duration::ZERO,
            (false, false) => rest(own.len()),
        }
    }

    fn check<T>(
        &self,
        partition: &Partition,
        index: &KeyIndex,
        outcome: Result<T, StorageError>,
    ) -> Option<T> {
        let error = match outcome {
            Ok(value) => return Some(value),
            Err(error) => error,
        };
        partition.directory().trouble(&error);
        if index.is_damaged() {
            Keys(partition).found_damage();
        }
        None
    }

    fn own(&self) -> Vec<Keyed> {
        let mut keyed = self.partitions.keyed();
        keyed.retain(|(partition, _)| self.is_own(partition));
        keyed
    }

    fn is_own(&self, partition: &Partition) -> bool {
        Arc::ptr_eq(&partition.directory(), &self.directory) && !partition.is_offline()
    }

    fn goes_on(&self) -> bool {
        !self.stopping.load(Ordering::Relaxed)
    }
}

fn rest(indexes: usize) -> Duration {
    match u32::try_from(indexes).unwrap_or(u32::MAX) {
        0 => PAUSE,
        count => TICK.max(TICK_PER_INDEX.saturating_mul(count)),
    }
}
