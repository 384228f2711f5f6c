//! Carries out the scheduler's syncs and commits in virtual time, as the broker's `flusher` does with threads.

use std::time::Duration;

use semel_env::sim::SimDisk;
use semel_model::TopicPartition;
use semel_partition::Durability;
use semel_store::{
    Commit,
    scheduler::{CommitBatch, Lane, Limits, Scheduler},
};

use super::Running;
use crate::{
    Flaw,
    world::{NodeId, Timer, World},
};

/// `semel.disk.stall.timeout.ms`.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an append may be only in memory and in the journal.
const WRITE_OUT: Duration = Duration::from_secs(1);
/// Scaled to the simulator's small batches, so that runs take every path.
const LIMITS: Limits = Limits {
    workers: 4,
    logs_per_worker: 2,
    backlog_bytes: 512,
    direct_bytes: 192,
    direct_bytes_per_ms: 64,
    write_back_bytes: 64 << 10,
    step_bytes: 4096,
};

/// The disk work that waits or is in progress.
pub(super) struct Commits {
    scheduler: Scheduler<TopicPartition>,
    /// The commit in progress, and when it began.
    batch: CommitBatch<TopicPartition, SimDisk>,
    since: Option<Duration>,
    /// The busy workers.
    workers: Vec<Worker>,
    workers_max: usize,
    write_out_at: Duration,
}

struct Worker {
    lane: Lane,
    logs: Vec<TopicPartition>,
    writes_back: bool,
    /// Whether the sync of its first log has begun. It waits while another worker syncs that log.
    is_syncing: bool,
}

impl Worker {
    fn syncs(&self, id: TopicPartition) -> bool {
        self.is_syncing && self.logs[0] == id
    }
}

impl Commits {
    pub(super) fn new(world: &World) -> Self {
        // Without a journal, every partition has a sync in progress, and few workers would only slow the run down.
        let workers_max = if world.settings.journal_bytes == 0 { usize::MAX } else { LIMITS.workers };
        let scheduler = Scheduler::new(Limits { workers: workers_max, ..LIMITS });
        Self {
            scheduler,
            batch: CommitBatch::default(),
            since: None,
            workers: Vec::new(),
            workers_max,
            write_out_at: world.now,
        }
    }

    fn start_timer(&mut self, me: NodeId, timer: Timer, world: &mut World) {
        let lag = world.machines[me.at()].disk_lag;
        let takes = world.random.between(world.settings.sync / 4, world.settings.sync + lag);
        self.scheduler.measured(takes);
        world.timer(me, takes, timer);
    }

    fn finish_sync(&mut self, at: usize) {
        let worker = &mut self.workers[at];
        worker.is_syncing = false;
        self.scheduler.done(worker.lane, &worker.logs.remove(0));
        self.workers.retain(|worker| !worker.logs.is_empty());
    }
}

impl Running {
    /// Sees to it that what a log has becomes durable.
    pub(super) fn make_durable(&mut self, id: TopicPartition, world: &mut World) {
        let Some(hosted) = self.partitions.get(&id) else { return };
        if !self.dir.journal().is_enabled() || hosted.store.replica.config().durability != Durability::Fsync {
            return self.sync(id, world);
        }
        let log = &hosted.store.log;
        if log.has_failed() || log.durable_end() >= log.log_end_offset() {
            return;
        }
        self.commits.scheduler.request(Lane::Commit, &id);
        self.begin_disk_work(world);
    }

    /// Has a log's segments synced.
    pub(super) fn sync(&mut self, id: TopicPartition, world: &mut World) {
        self.release_worker(id);
        self.commits.scheduler.request(Lane::Sync, &id);
        self.begin_disk_work(world);
    }

    /// Writes deferred appends out, and syncs the logs that keep the journal from being written over.
    pub(super) fn tend_journal(&mut self, world: &mut World) {
        if world.now >= self.commits.write_out_at {
            self.commits.write_out_at = world.now + WRITE_OUT;
            if let Err(error) = self.dir.journal().write_out() {
                self.trouble(&error);
            }
        }
        self.commits.scheduler.checkpoint(&self.dir.journal().due());
        self.begin_disk_work(world);
    }

    fn begin_disk_work(&mut self, world: &mut World) {
        while self.begin_commit(world)
            || self.begin_sync(world)
            || [Lane::Sync, Lane::Checkpoint, Lane::WriteBack].into_iter().any(|lane| self.wake_worker(lane))
        {
        }
    }

    /// Returns whether there were logs to route.
    fn begin_commit(&mut self, world: &mut World) -> bool {
        let (Commits { scheduler, batch, since, .. }, journal) = (&mut self.commits, self.dir.journal());
        if since.is_some() || !scheduler.has_work(Lane::Commit) {
            return false;
        }
        scheduler.begin_commit(batch);
        let commit =
            |id| self.partitions.get(id).map_or(Commit::Nothing, |hosted| hosted.store.commit(journal));
        batch.commits.extend(batch.logs.iter().map(commit));
        scheduler.route(batch, journal);
        if !batch.logs.is_empty() {
            *since = Some(world.now);
            self.commits.start_timer(self.me, Timer::Committed, world);
        }
        true
    }

    /// Returns whether an idle worker found work.
    fn wake_worker(&mut self, lane: Lane) -> bool {
        let Commits { scheduler, workers, workers_max, .. } = &mut self.commits;
        if !scheduler.has_work(lane)
            || workers.iter().filter(|worker| worker.lane == lane).count() == *workers_max
        {
            return false;
        }
        let mut logs = Vec::new();
        let writes_back = scheduler.next_syncs(lane, &mut logs);
        workers.push(Worker { lane, logs, writes_back, is_syncing: false });
        true
    }

    /// Returns whether a worker went on to its next log.
    fn begin_sync(&mut self, world: &mut World) -> bool {
        let workers = &mut self.commits.workers;
        let Some(at) = workers.iter().position(|worker| !workers.iter().any(|any| any.syncs(worker.logs[0])))
        else {
            return false;
        };
        let (id, step_bytes) = (workers[at].logs[0], self.commits.scheduler.step_bytes(workers[at].lane));
        if let Some(hosted) = self.partitions.get_mut(&id)
            && let Some(ticket) = hosted.store.flush_ticket()
        {
            let written = ticket
                .write_back_steps(step_bytes)
                .filter(|_| workers[at].writes_back)
                .try_for_each(|step| step());
            if written.is_err() {
                // Housekeeping finds the failed directory.
                let _ = hosted.store.synced(&self.dir, &ticket, written);
            } else if workers[at].lane != Lane::WriteBack {
                (hosted.flushing, workers[at].is_syncing) = (Some((ticket, world.now)), true);
                self.commits.start_timer(self.me, Timer::Flushed(id), world);
                return true;
            }
        }
        self.commits.finish_sync(at);
        true
    }

    /// Frees the worker of a sync that has ended, possibly early for a truncation.
    fn release_worker(&mut self, id: TopicPartition) {
        if self.partitions.get(&id).is_none_or(|hosted| hosted.flushing.is_none())
            && let Some(at) = self.commits.workers.iter().position(|worker| worker.syncs(id))
        {
            self.commits.finish_sync(at);
        }
    }

    pub(super) fn flushed(&mut self, id: TopicPartition, world: &mut World) {
        if let Some(hosted) = self.partitions.get_mut(&id) {
            hosted.finish_flush(&self.dir, world);
        }
        self.release_worker(id);
        self.moved(id, world);
        self.begin_disk_work(world);
    }

    /// The commit reaches the disk only now, so that whatever happened to its logs meanwhile comes before it.
    pub(super) fn committed(&mut self, world: &mut World) {
        let batch = std::mem::take(&mut self.commits.batch);
        let committed =
            if world.has(Flaw::SyncSkipped) { Ok(true) } else { self.dir.journal().commit(&batch.tickets) };
        let is_committed = committed.inspect_err(|error| self.trouble(error)).unwrap_or(false);
        for (id, ticket) in batch.logs.into_iter().zip(batch.tickets) {
            let hosted = self.partitions.get_mut(&id).filter(|_| is_committed);
            let is_durable = hosted.is_some_and(|hosted| hosted.store.journaled(&ticket).is_ok());
            self.commits.scheduler.committed(&id, is_durable);
            if is_durable {
                self.moved(id, world);
            }
        }
        self.commits.since = None;
        self.begin_disk_work(world);
    }

    pub(super) fn is_disk_stalled(&self, now: Duration) -> bool {
        let syncs = self.partitions.values().filter_map(|hosted| Some(hosted.flushing.as_ref()?.1));
        syncs.chain(self.commits.since).any(|since| now >= since + STALL_TIMEOUT)
    }
}
