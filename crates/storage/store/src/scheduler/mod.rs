//! Decides how and when the logs of one directory reach the disk. The broker's threads and the simulator's timers carry it out.
//!
//! - Appends normally share one sync of the journal, and are written to their segments later.
//! - Under a backlog, bandwidth matters more than the number of syncs, so large appends bypass the journal and are written once.
//! - Checkpoints free the journal. They run one at a time and in small steps, so that commits do not wait behind them.
//! - A busy log is written back early. Otherwise the kernel would write its many dirty pages in one burst, ahead of the commits.

mod queue;
#[cfg(test)]
mod tests;

use std::time::Duration;

use semel_env::Disk;
use semel_log::{JournalTicket, Routing};
use semel_model::TopicPartition;

use self::queue::Queue;
use crate::Commit;

/// How many syncs make one period in the estimate of the disk's latency.
const LATENCY_SAMPLES: u32 = 512;

/// A kind of disk work, with a queue and workers of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// A commit of the journal. It has one worker.
    Commit,
    /// A sync of one log, which appends wait for.
    Sync,
    /// A sync of one log, which nothing waits for.
    Checkpoint,
    /// The start of a log's writes, without a sync. It has one worker.
    WriteBack,
}

/// The thresholds of a [`Scheduler`].
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The workers for syncs, and for checkpoints.
    pub workers: usize,
    /// The most logs whose writes one worker starts before it syncs the first.
    pub logs_per_worker: usize,
    /// This many waiting bytes are a backlog.
    pub backlog_bytes: u64,
    /// Under a backlog, a log with this many waiting bytes bypasses the journal.
    pub direct_bytes: u64,
    /// It also needs this many for each millisecond that a sync takes, so that a slow disk keeps sharing its syncs.
    pub direct_bytes_per_ms: u64,
    /// A log is written back each time it has grown by this many bytes.
    pub write_back_bytes: u64,
    /// The size of a checkpoint's steps.
    pub step_bytes: u64,
}

/// The logs of one commit.
#[derive(Debug)]
pub struct CommitBatch<K, D: Disk> {
    /// In the order of `tickets`.
    pub logs: Vec<K>,
    /// What the journal writes.
    pub tickets: Vec<JournalTicket<D>>,
    /// Of all tickets.
    pub bytes: u64,
}

impl<K, D: Disk> Default for CommitBatch<K, D> {
    fn default() -> Self {
        Self { logs: Vec::new(), tickets: Vec::new(), bytes: 0 }
    }
}

impl<K, D: Disk> CommitBatch<K, D> {
    /// Empties it, and keeps its memory.
    pub fn drain(&mut self) -> impl Iterator<Item = (K, JournalTicket<D>)> {
        self.bytes = 0;
        self.logs.drain(..).zip(self.tickets.drain(..))
    }
}

/// The queues of one directory. `K` identifies a log.
#[derive(Debug)]
pub struct Scheduler<K> {
    limits: Limits,
    routing: Routing,
    queues: [Queue<K>; 4],
    /// Whether paced checkpoints fail to keep up.
    is_behind: bool,
    /// The fastest sync of this period and of the previous one. Averages would measure the load, not the disk.
    fastest: [Duration; 2],
    samples: u32,
}

impl<K: Ord + Clone> Scheduler<K> {
    /// With empty queues.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        let queues = std::array::from_fn(|_| Queue::new());
        Self {
            limits,
            routing: Routing::default(),
            queues,
            is_behind: false,
            fastest: [Duration::MAX; 2],
            samples: 0,
        }
    }

    /// The lane that makes a partition's latest append durable.
    pub fn route(&mut self, id: TopicPartition, has_journal: bool) -> Lane {
        if has_journal && !self.routing.is_alone(id) { Lane::Commit } else { Lane::Sync }
    }

    /// Queues a log. Returns whether another worker could start on it.
    pub fn request(&mut self, lane: Lane, log: &K) -> bool {
        self.queues[lane as usize].push(log)
    }

    /// Queues the checkpoints that the journal needs, periodically. If one of them is still waiting, pacing is suspended.
    pub fn checkpoint(&mut self, due: &[K]) {
        self.is_behind = due.iter().any(|log| self.queues[Lane::Checkpoint as usize].is_waiting(log));
        for log in due {
            self.request(Lane::Checkpoint, log);
        }
    }

    /// Suspends pacing, for a shutdown.
    pub const fn hurry(&mut self) {
        self.is_behind = true;
    }

    /// Whether an idle worker of the lane has something to do.
    #[must_use]
    pub fn has_work(&self, lane: Lane) -> bool {
        let is_paced = lane == Lane::Checkpoint && !self.is_behind;
        self.waiting(lane) > 0 && !(is_paced && self.queues[lane as usize].running() > 0)
    }

    /// Gives an idle worker its next logs. It syncs each, except in [`Lane::WriteBack`], and calls [`done`](Self::done).
    ///
    /// Returns whether it has to write them back first.
    pub fn next_syncs(&mut self, lane: Lane, logs: &mut Vec<K>) -> bool {
        let share = (self.waiting(lane) / self.limits.workers).clamp(1, self.limits.logs_per_worker);
        let count = if self.step_bytes(lane).is_some() { usize::from(self.has_work(lane)) } else { share };
        logs.extend((0..count).map_while(|_| self.queues[lane as usize].pop()));
        lane == Lane::WriteBack || logs.len() > 1 || self.step_bytes(lane).is_some()
    }

    /// The size of the steps in which a log is written before its sync; `None` for all at once.
    #[must_use]
    pub fn step_bytes(&self, lane: Lane) -> Option<u64> {
        (lane == Lane::Checkpoint && !self.is_behind).then_some(self.limits.step_bytes)
    }

    /// A sync has ended, or was not needed.
    pub fn done(&mut self, lane: Lane, log: &K) {
        self.queues[lane as usize].done(log);
    }

    /// The next log to [`add`](Self::add) to a commit; `None` when the commit is to be written.
    pub fn next_for<D: Disk>(&mut self, batch: &CommitBatch<K, D>, bytes_max: u64) -> Option<K> {
        (batch.logs.is_empty() || batch.bytes < bytes_max)
            .then(|| self.queues[Lane::Commit as usize].pop())?
    }

    /// Adds a log to a commit, or queues its sync.
    pub fn add<D: Disk>(&mut self, batch: &mut CommitBatch<K, D>, log: K, commit: Commit<D>) {
        match commit {
            Commit::Journal(ticket) if !(ticket.needs_one_sync() && self.writes_once(ticket.bytes())) => {
                // Under a backlog, the commits need the disk's bandwidth.
                if ticket.passes_mark(self.limits.write_back_bytes) && !self.has_backlog(ticket.bytes()) {
                    self.request(Lane::WriteBack, &log);
                }
                batch.bytes += ticket.bytes();
                batch.tickets.push(ticket);
                batch.logs.push(log);
            }
            other => self.committed(&log, matches!(other, Commit::Nothing)),
        }
    }

    /// A commit has ended. A log that it did not make durable is synced.
    pub fn committed(&mut self, log: &K, is_durable: bool) {
        if !is_durable {
            self.request(Lane::Sync, log);
        }
        self.done(Lane::Commit, log);
    }

    /// Records the duration of a commit or a sync that reached the disk.
    pub fn measured(&mut self, duration: Duration) {
        self.samples = (self.samples + 1) % LATENCY_SAMPLES;
        let [current, previous] = self.fastest;
        self.fastest =
            if self.samples == 0 { [duration, current] } else { [current.min(duration), previous] };
    }

    /// The other waiting logs are assumed to have as many bytes, because counting them would take their locks.
    fn has_backlog(&self, bytes: u64) -> bool {
        let logs = 1
            + self.waiting(Lane::Commit)
            + self.waiting(Lane::Sync)
            + self.queues[Lane::Sync as usize].running();
        bytes * logs as u64 >= self.limits.backlog_bytes
    }

    fn writes_once(&self, bytes: u64) -> bool {
        let latency = self.fastest[0].min(self.fastest[1]);
        bytes >= self.limits.direct_bytes
            && self.has_backlog(bytes)
            && u128::from(bytes) * 1000 >= latency.as_micros() * u128::from(self.limits.direct_bytes_per_ms)
    }

    fn waiting(&self, lane: Lane) -> usize {
        self.queues[lane as usize].waiting()
    }
}
