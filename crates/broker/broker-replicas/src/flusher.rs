//! The threads that make one log directory's appends durable, as its [`Scheduler`] decides.

use std::{
    cmp::Ordering,
    io,
    sync::{Arc, Weak},
    thread::JoinHandle,
    time::Duration,
};

use parking_lot::{Condvar, Mutex, MutexGuard};
use semel_env::RealDisk;
use semel_log::{Journal, JournalTicket, StorageError};
use semel_runtime::critical;
use semel_store::{
    Commit,
    scheduler::{CommitBatch, Lane, Limits, Scheduler},
};
use tokio::time::Instant;

use crate::{
    disk_monitor::DiskMonitor,
    metrics::PartitionMetrics,
    wakeups::{DeferredWakeups, wake_thread},
};

const LIMITS: Limits = Limits {
    workers: 16,
    logs_per_worker: 16,
    backlog_bytes: 4 << 20,
    direct_bytes: 32 << 10,
    direct_bytes_per_ms: 64 << 10,
    write_back_bytes: 512 << 10,
    step_bytes: 256 << 10,
};
/// Fewer than for syncs, so that commits get their part of the disk.
const CHECKPOINT_WORKERS: usize = 4;
/// The logs that are due for a checkpoint are looked for so often while a file of the journal fills, at the least.
const LOOKS_PER_FILE: u64 = 16;
/// A thread only syncs: it needs little stack.
const STACK_BYTES: usize = 128 << 10;
/// Before a sync is tried again that found no descriptor.
const PAUSE: Duration = Duration::from_millis(20);

/// A log that a flusher makes durable.
pub(crate) trait Flush: Send + Sync + 'static {
    /// Syncs its segments; false if there was nothing to sync.
    fn sync(&self) -> Result<bool, StorageError>;

    /// As [`sync`](Self::sync), and frees the journal of it also if the log has failed.
    fn release_journal(&self) -> Result<bool, StorageError>;

    /// Writes the active segment ahead of its sync, as long as `goes_on`. A failure fails the log, as that of a sync does.
    fn write_back(&self, step_bytes: Option<u64>, goes_on: &dyn Fn() -> bool);

    /// What a commit of `journal` has to do for it.
    fn commit(&self, journal: &Arc<Journal<RealDisk>>) -> Commit<RealDisk>;

    /// Takes note of a ticket that was committed; false if it was stale.
    fn journaled(&self, ticket: &JournalTicket<RealDisk>) -> bool;

    /// Its directory's disk has refused.
    fn trouble(&self, error: &StorageError);

    /// Its directory's journal fills, so that checkpoints may be due.
    fn journal_has_grown(&self);
}

/// A queued partition. It is compared by address, because a reopened partition has the id of the one that it replaces.
#[derive(Clone)]
struct Log(Weak<dyn Flush>);

impl Log {
    fn of<P: Flush>(partition: &Arc<P>) -> Self {
        Self(Arc::<P>::downgrade(partition))
    }
}

impl Ord for Log {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.as_ptr().addr().cmp(&other.0.as_ptr().addr())
    }
}

impl PartialOrd for Log {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Log {
    fn eq(&self, other: &Self) -> bool {
        self.0.ptr_eq(&other.0)
    }
}

impl Eq for Log {}

/// The scheduler of one directory, and its workers.
pub(crate) struct Flusher {
    shared: Arc<Shared>,
    /// By lane, in the order in which they stop: a commit may queue syncs.
    threads: Mutex<Vec<(Lane, JoinHandle<()>)>>,
}

struct Shared {
    journal: Arc<Journal<RealDisk>>,
    health: Arc<DiskMonitor>,
    /// Of what appends wait for. A checkpoint may be long on a healthy disk: it may have a whole segment to write.
    foreground: DiskMonitor,
    metrics: Arc<PartitionMetrics>,
    /// Never held together with a partition's lock, or while the disk works.
    state: Mutex<State>,
    /// By lane.
    workers: [Arc<Condvar>; 4],
}

struct State {
    scheduler: Scheduler<Log>,
    /// By lane: its workers exit when they have nothing to do.
    is_stopped: [bool; 4],
}

impl Flusher {
    /// Starts the threads of the `number`th directory.
    pub(crate) fn start(
        number: usize,
        journal: Arc<Journal<RealDisk>>,
        health: Arc<DiskMonitor>,
        metrics: Arc<PartitionMetrics>,
    ) -> io::Result<Self> {
        let state = Mutex::new(State { scheduler: Scheduler::new(LIMITS), is_stopped: [false; 4] });
        let (foreground, workers) = Default::default();
        let shared = Arc::new(Shared { journal, health, foreground, metrics, state, workers });
        let spawn = |name: String, lane: Lane| {
            let shared = shared.clone();
            let run =
                move || if lane == Lane::Commit { shared.run_commits() } else { shared.run_syncs(lane) };
            let thread = std::thread::Builder::new().name(name).stack_size(STACK_BYTES);
            thread.spawn(critical::thread(run)).map(|thread| (lane, thread))
        };
        let mut threads = vec![
            spawn(format!("journal-{number}"), Lane::Commit)?,
            spawn(format!("write-back-{number}"), Lane::WriteBack)?,
        ];
        for thread in 0..LIMITS.workers {
            threads.push(spawn(format!("flush-{number}-{thread}"), Lane::Sync)?);
        }
        for thread in 0..CHECKPOINT_WORKERS {
            threads.push(spawn(format!("release-{number}-{thread}"), Lane::Checkpoint)?);
        }
        Ok(Self { shared, threads: Mutex::new(threads) })
    }

    /// Has what was appended to a partition made durable, in whichever way is the cheapest.
    pub(crate) fn make_durable(&self, partition: &Arc<impl Flush>) {
        let lane = if self.shared.journal.is_enabled() { Lane::Commit } else { Lane::Sync };
        self.shared.request(self.shared.state.lock(), lane, partition);
    }

    /// Has a partition's segments synced, after what is queued before it.
    pub(crate) fn enqueue(&self, partition: &Arc<impl Flush>) {
        self.shared.request(self.shared.state.lock(), Lane::Sync, partition);
    }

    /// As [`enqueue`](Self::enqueue), where nobody waits for it.
    pub(crate) fn enqueue_in_background(&self, partition: &Arc<impl Flush>) {
        self.shared.request(self.shared.state.lock(), Lane::Checkpoint, partition);
    }

    /// See [`Scheduler::checkpoint`].
    pub(crate) fn checkpoint(&self, due: impl Iterator<Item = Arc<impl Flush>>) {
        let due: Vec<_> = due.map(|partition| Log::of(&partition)).collect();
        let mut state = self.shared.state.lock();
        state.scheduler.checkpoint(&due);
        self.shared.wake(&state, Lane::Checkpoint);
    }

    /// The longest that a sync has lately kept appends waiting, or does so now.
    pub(crate) fn longest_wait(&self) -> Duration {
        let status = self.shared.foreground.status();
        status.pending.max(status.slowest)
    }

    /// Finishes what is queued, then ends the threads.
    pub(crate) fn stop(&self) {
        self.shared.state.lock().scheduler.hurry();
        for (lane, thread) in std::mem::take(&mut *self.threads.lock()) {
            self.shared.state.lock().is_stopped[lane as usize] = true;
            self.shared.workers[lane as usize].notify_all();
            drop(thread.join());
        }
    }
}

impl Shared {
    fn request(&self, mut state: MutexGuard<'_, State>, lane: Lane, partition: &Arc<impl Flush>) {
        let is_new = state.scheduler.request(lane, &Log::of(partition));
        drop(state);
        if lane == Lane::Commit {
            // Also if it was queued already: the thread that queued it may still defer its wake-up.
            wake_thread(&self.workers[lane as usize]);
        } else if is_new {
            self.workers[lane as usize].notify_one();
        }
    }

    /// Wakes one worker, which wakes the next if work is left.
    fn wake(&self, state: &State, lane: Lane) {
        if state.scheduler.has_work(lane) {
            self.workers[lane as usize].notify_one();
        }
    }

    /// Waits until the lane has work; `None` once it is stopped and has none.
    fn wait(&self, lane: Lane) -> Option<MutexGuard<'_, State>> {
        let mut state = self.state.lock();
        self.workers[lane as usize].wait_while(&mut state, |state| {
            !state.scheduler.has_work(lane) && !state.is_stopped[lane as usize]
        });
        state.scheduler.has_work(lane).then_some(state)
    }

    fn run_syncs(&self, lane: Lane) {
        let mut logs = Vec::new();
        while let Some(mut state) = self.wait(lane) {
            let writes_back = state.scheduler.next_syncs(lane, &mut logs);
            let step_bytes = state.scheduler.step_bytes(lane);
            self.wake(&state, lane);
            drop(state);
            if writes_back {
                let goes_on = || self.state.lock().scheduler.step_bytes(lane) == step_bytes;
                for partition in logs.iter().filter_map(|log| log.0.upgrade()) {
                    self.monitored(lane, || partition.write_back(step_bytes, &goes_on));
                }
            }
            for log in logs.drain(..) {
                if lane != Lane::WriteBack {
                    self.sync(lane, &log);
                }
                let mut state = self.state.lock();
                state.scheduler.done(lane, &log);
                self.wake(&state, Lane::Commit);
            }
        }
    }

    fn monitored<T>(&self, lane: Lane, operation: impl FnOnce() -> T) -> T {
        if lane == Lane::Sync { self.foreground.timed(operation) } else { operation() }
    }

    fn sync(&self, lane: Lane, log: &Log) {
        let (began, sync) =
            (Instant::now(), if lane == Lane::Sync { Flush::sync } else { Flush::release_journal });
        match log.0.upgrade().map_or(Ok(false), |partition| self.monitored(lane, || sync(&*partition))) {
            Ok(true) => self.measured(began.elapsed()),
            Ok(false) => {}
            Err(error) => {
                tracing::debug!(%error, "sync failed");
                if error.lacks_descriptors() && !self.state.lock().is_stopped[lane as usize] {
                    std::thread::sleep(PAUSE);
                    self.state.lock().scheduler.request(lane, log);
                }
            }
        }
    }

    fn run_commits(&self) {
        let (mut batch, mut durable, mut unseen_bytes) = (CommitBatch::default(), Vec::new(), 0);
        while let Some(mut state) = self.wait(Lane::Commit) {
            state.scheduler.begin_commit(&mut batch);
            MutexGuard::unlocked(&mut state, || {
                let commit =
                    |log: &Log| log.0.upgrade().map_or(Commit::Nothing, |one| one.commit(&self.journal));
                batch.commits.extend(batch.logs.iter().map(commit));
            });
            state.scheduler.route(&mut batch, &self.journal);
            self.wake(&state, Lane::Sync);
            drop(state);
            if batch.logs.is_empty() {
                continue;
            }
            let any = || batch.logs.iter().find_map(|log| log.0.upgrade());
            let committed =
                self.commit(&batch).inspect_err(|error| any().iter().for_each(|one| one.trouble(error)));
            let (is_committed, wakeups) = (committed.unwrap_or(false), DeferredWakeups::begin());
            durable.extend(batch.logs.iter().zip(batch.tickets.drain(..)).map(|(log, ticket)| {
                is_committed && log.0.upgrade().is_some_and(|partition| partition.journaled(&ticket))
            }));
            drop(wakeups);
            unseen_bytes += batch.bytes;
            if unseen_bytes >= self.journal.file_bytes() / LOOKS_PER_FILE {
                unseen_bytes = 0;
                any().iter().for_each(|one| one.journal_has_grown());
            }
            let mut state = self.state.lock();
            for (log, is_durable) in batch.logs.iter().zip(durable.drain(..)) {
                state.scheduler.committed(log, is_durable);
            }
            self.wake(&state, Lane::Sync);
            // Only now, so that the commit did not wait for these writes.
            self.wake(&state, Lane::WriteBack);
        }
    }

    fn commit(&self, batch: &CommitBatch<Log, RealDisk>) -> Result<bool, StorageError> {
        let began = Instant::now();
        let committed = self.foreground.timed(|| self.health.timed(|| self.journal.commit(&batch.tickets)));
        if matches!(committed, Ok(true)) {
            self.measured(began.elapsed());
            self.metrics.journal_commits.inc();
            self.metrics.journal_bytes.inc_by(batch.bytes);
        } else {
            self.metrics.journal_bypasses.inc_by(batch.tickets.len() as u64);
        }
        committed
    }

    fn measured(&self, duration: Duration) {
        self.metrics.fsync_seconds.observe(duration.as_secs_f64());
        self.state.lock().scheduler.measured(duration);
    }
}
