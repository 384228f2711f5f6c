//! Syncs and commits of the journal, which take their time (the shell's `flusher`).

use std::{collections::BTreeSet, time::Duration};

use semel_env::sim::SimDisk;
use semel_log::{JournalTicket, Routing};
use semel_model::TopicPartition;
use semel_partition::Durability;
use semel_store::Commit;

use super::Running;
use crate::{
    Flaw,
    world::{NodeId, Timer, World},
};

/// `semel.disk.stall.timeout.ms`.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Who waits for the journal.
#[derive(Default)]
pub(super) struct Commits {
    routing: Routing,
    queued: BTreeSet<TopicPartition>,
    /// The commit that is under way, and since when.
    ids: Vec<TopicPartition>,
    tickets: Vec<JournalTicket<SimDisk>>,
    since: Option<Duration>,
}

fn sync_time(me: NodeId, world: &mut World) -> Duration {
    let lag = world.machines[me.at()].disk_lag;
    world.random.between(world.settings.sync / 4, world.settings.sync + lag)
}

impl Running {
    /// Sees to it that what a log has becomes durable.
    pub(super) fn make_durable(&mut self, id: TopicPartition, world: &mut World) {
        let Some(hosted) = self.partitions.get(&id) else { return };
        if !self.dir.journal().is_enabled() || hosted.store.replica.config().durability != Durability::Fsync {
            return self.sync(id, world);
        }
        let commits = &mut self.commits;
        let is_waiting = commits.queued.contains(&id) || commits.ids.contains(&id);
        if is_waiting || matches!(hosted.store.commit(self.dir.journal()), Commit::Nothing) {
            return;
        }
        if commits.routing.is_alone(id) {
            return self.sync(id, world);
        }
        commits.queued.insert(id);
        self.begin_commit(world);
    }

    /// Begins a sync of a log's segments, unless one is under way.
    pub(super) fn sync(&mut self, id: TopicPartition, world: &mut World) {
        if let Some(hosted) = self.partitions.get_mut(&id)
            && hosted.flushing.is_none()
            && let Some(ticket) = hosted.store.flush_ticket()
        {
            hosted.flushing = Some((ticket, world.now));
            let takes = sync_time(self.me, world);
            world.timer(self.me, takes, Timer::Flushed(id));
        }
    }

    fn begin_commit(&mut self, world: &mut World) {
        if self.commits.since.is_some() {
            return;
        }
        for id in std::mem::take(&mut self.commits.queued) {
            match self.partitions.get(&id).map(|hosted| hosted.store.commit(self.dir.journal())) {
                Some(Commit::Journal(ticket)) => {
                    self.commits.ids.push(id);
                    self.commits.tickets.push(ticket);
                }
                Some(Commit::Sync) => self.sync(id, world),
                Some(Commit::Nothing) | None => {}
            }
        }
        if !self.commits.ids.is_empty() {
            self.commits.since = Some(world.now);
            let takes = sync_time(self.me, world);
            world.timer(self.me, takes, Timer::Committed);
        }
    }

    /// The commit reaches the disk only now, so that whatever happened to its logs meanwhile comes before it.
    pub(super) fn committed(&mut self, world: &mut World) {
        let (ids, tickets) =
            (std::mem::take(&mut self.commits.ids), std::mem::take(&mut self.commits.tickets));
        let committed =
            if world.has(Flaw::SyncSkipped) { Ok(true) } else { self.dir.journal().commit(&tickets) };
        let is_committed = committed.inspect_err(|error| self.trouble(error)).unwrap_or(false);
        for (id, ticket) in ids.into_iter().zip(tickets) {
            let Some(hosted) = self.partitions.get_mut(&id) else { continue };
            if !is_committed || hosted.store.journaled(&ticket).is_err() {
                self.sync(id, world);
            }
            self.moved(id, world);
        }
        self.commits.since = None;
        self.begin_commit(world);
    }

    /// Syncs the logs that keep the journal from being written over.
    pub(super) fn tend_journal(&mut self, world: &mut World) {
        for id in self.dir.journal().due() {
            self.sync(id, world);
        }
    }

    pub(super) fn is_disk_stalled(&self, now: Duration) -> bool {
        let syncs = self.partitions.values().filter_map(|hosted| Some(hosted.flushing.as_ref()?.1));
        syncs.chain(self.commits.since).any(|since| now >= since + STALL_TIMEOUT)
    }
}
