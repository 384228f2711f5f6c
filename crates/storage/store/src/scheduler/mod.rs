//! Decides how and when the logs of one directory reach the disk. The broker's threads and the simulator's timers carry it out.
//!
//! - Appends normally share one sync of the journal, and are written to their segments later.
//! - Under a backlog, bandwidth matters more than the number of syncs, so the logs with much waiting bypass the journal, and
//!   are written once. They are synced as a group, and looked at again together when the last is done. What has come by then tells whether
//!   the backlog lasts.
//! - Checkpoints free the journal. They run one at a time and in small steps, so that commits do not wait behind them.
//! - A busy log is written back early. Otherwise the kernel would write its many dirty pages in one burst, ahead of the commits.

mod queue;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, time::Duration};

use semel_env::Disk;
use semel_log::{Journal, JournalTicket};

use self::queue::Queue;
use crate::Commit;

/// How many syncs make one period in the estimate of the disk's latency.
const LATENCY_SAMPLES: u32 = 512;

/// The most logs that are looked at for one commit.
const COMMIT_LOGS_MAX: usize = 8192;

/// A kind of disk work, with a queue and workers of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// A commit of the journal, or the choice of a sync in its place. It has one worker.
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
    /// The workers for syncs. A disk merges the flushes that they ask for at once.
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
    /// In the order of `commits`, and then of `tickets`.
    pub logs: Vec<K>,
    /// What each log needs, for [`Scheduler::route`].
    pub commits: Vec<Commit<D>>,
    /// What the journal writes.
    pub tickets: Vec<JournalTicket<D>>,
    /// Of all tickets.
    pub bytes: u64,
}

impl<K, D: Disk> Default for CommitBatch<K, D> {
    fn default() -> Self {
        Self { logs: Vec::new(), commits: Vec::new(), tickets: Vec::new(), bytes: 0 }
    }
}

/// Logs that are synced in place of a commit. They stay in the commits' queue as running, so that none is journaled meanwhile.
#[derive(Debug)]
struct Group<K> {
    logs: Vec<K>,
    unsynced: BTreeSet<K>,
    bytes: u64,
}

/// The queues of one directory. `K` identifies a log.
#[derive(Debug)]
pub struct Scheduler<K> {
    limits: Limits,
    groups: Vec<Group<K>>,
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
        Self { limits, groups: Vec::new(), queues, is_behind: false, fastest: [Duration::MAX; 2], samples: 0 }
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

    /// A sync has ended, or was not needed. A commit may have work then.
    pub fn done(&mut self, lane: Lane, log: &K) {
        self.queues[lane as usize].done(log);
        let ends = |group: &mut Group<K>| group.unsynced.remove(log) && group.unsynced.is_empty();
        if lane == Lane::Sync {
            for log in self.groups.extract_if(.., ends).flat_map(|group| group.logs) {
                self.queues[Lane::Commit as usize].done(&log);
            }
        }
    }

    /// Empties `batch`, and gives it the waiting logs. The caller adds their commits, and then has them [routed](Self::route).
    pub fn begin_commit<D: Disk>(&mut self, batch: &mut CommitBatch<K, D>) {
        batch.logs.clear();
        batch.tickets.clear();
        batch.bytes = 0;
        batch.logs.extend((0..COMMIT_LOGS_MAX).map_while(|_| self.queues[Lane::Commit as usize].pop()));
    }

    /// Leaves the logs in `batch` that the journal is to take now. The others are synced, or stay for the next commit.
    pub fn route<D: Disk>(&mut self, batch: &mut CommitBatch<K, D>, journal: &Journal<D>) {
        let bytes_of =
            |commit: &Commit<D>| if let Commit::Journal(ticket) = commit { ticket.bytes() } else { 0 };
        let waiting = batch.commits.iter().map(bytes_of).chain(self.groups.iter().map(|group| group.bytes));
        let direct_bytes = self.direct_bytes(waiting.sum());
        let (mut group, mut later) =
            (Group { logs: Vec::new(), unsynced: BTreeSet::new(), bytes: 0 }, Vec::new());
        let (ticket_bytes_max, commit_bytes) = (journal.ticket_bytes_max(), journal.commit_bytes());
        let CommitBatch { logs, commits, tickets, bytes: journaled } = batch;
        let mut commits = commits.drain(..);
        logs.retain(|log| {
            let commit = commits.next().unwrap_or(Commit::Sync);
            let bytes = bytes_of(&commit);
            match commit {
                Commit::Nothing | Commit::Sync => self.committed(log, matches!(commit, Commit::Nothing)),
                Commit::Journal(ticket)
                    if bytes > ticket_bytes_max || bytes >= direct_bytes && ticket.needs_one_sync() =>
                {
                    self.request(Lane::Sync, log);
                    group.logs.push(log.clone());
                    group.bytes += bytes;
                }
                Commit::Journal(_) if *journaled >= commit_bytes && !tickets.is_empty() => {
                    later.push(log.clone())
                }
                Commit::Journal(ticket) => {
                    if ticket.passes_mark(self.limits.write_back_bytes) {
                        self.request(Lane::WriteBack, log);
                    }
                    *journaled += bytes;
                    tickets.push(ticket);
                    return true;
                }
            }
            false
        });
        later.into_iter().rev().for_each(|log| self.queues[Lane::Commit as usize].put_back(log));
        if !group.logs.is_empty() {
            self.groups.push(Group { unsynced: group.logs.iter().cloned().collect(), ..group });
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

    /// The bytes from which a log is written once, while `waiting` bytes are not durable.
    fn direct_bytes(&self, waiting: u64) -> u64 {
        if waiting < self.limits.backlog_bytes {
            return u64::MAX;
        }
        let latency = self.fastest[0].min(self.fastest[1]);
        let by_latency = latency.as_micros() * u128::from(self.limits.direct_bytes_per_ms) / 1000;
        self.limits.direct_bytes.max(by_latency.try_into().unwrap_or(u64::MAX))
    }

    fn waiting(&self, lane: Lane) -> usize {
        self.queues[lane as usize].waiting()
    }
}
