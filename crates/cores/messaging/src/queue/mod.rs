//! A named queue, as its owner holds it. The owner is the leader of the queue's state topic.
//!
//! That topic has a cursor for each source partition, and a row for each unfinished record below it. No row means finished. An
//! acknowledgement frees the row in the transaction of its outputs, so each job has one result if four rules hold:
//!
//! 1. The state is appended by the leader that loaded it, in that leader epoch, with acks=all, and before EndTxn.
//! 2. An owner serves only after it has [read](Loader) the committed records up to the log's end. After a transaction whose outcome is
//!    unknown, it ends its other writes and loads the queue again.
//! 3. A slot is in at most one undecided write, and replies wait for the commit.
//! 4. A backup's cut notes the ends of state topics before those of their sources.
//!
//! [`driver`] is the loop around a [`Queue`], which the broker and the simulator both run.

pub mod driver;
mod format;
mod inspect;
mod load;
mod reads;
mod receive;
mod rows;
mod settle;
mod sources;
mod table;
#[cfg(test)]
mod tests;
mod transactions;
mod writes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use semel_metadata::queue::QueuePolicy;
use semel_model::{Offset, SplitMix64, Timestamp, TopicPartition};

pub use self::{
    format::{Key, Position, SourceIndex, attached_to},
    inspect::{JobEntry, JobState, QueueStatus},
    load::{Loader, UnknownRecord},
    reads::Read,
    receive::{Full, Lease, Receipt},
    settle::{Attempts, Item, JobId, Outcome, Settlement},
    sources::{Fetched, SourcePartition, SourceRecord},
    transactions::{Abort, Transaction},
    writes::Write,
};
use self::{
    format::{Row, Slot},
    reads::ReadPositions,
    receive::Receiver,
    settle::Redrive,
    sources::Sources,
    table::Table,
    transactions::Transactions,
    writes::{Changes, Stall, Writing},
};

/// Records are read ahead for so long after a worker's last call.
const DEMAND_MS: i64 = 2000;

/// The shell's number of a call. Callers with lower numbers get jobs first.
pub type CallId = u64;

/// A loaded queue. `O` is the outputs of an acknowledgement. Times are by the wall clock, as they are stored.
pub struct Queue<O> {
    table: Table,
    sources: Sources,
    receivers: BTreeMap<CallId, Receiver>,
    redrives: VecDeque<Redrive>,
    reads: ReadPositions,
    staged: Changes,
    writing: Option<Writing>,
    transactions: Transactions<O>,
    /// Those that can be sent.
    replies: Vec<Reply>,
    attempts: Attempts,
    removed_topics: BTreeSet<String>,
    next_id: u64,
    random: SplitMix64,
    /// When a worker last called.
    called_at: i64,
    advanced_at: i64,
    stall: Stall,
    is_turn_of_sources: bool,
    is_out_of_memory: bool,
}

/// A reply whose cause is durable.
#[derive(Debug)]
pub enum Reply {
    /// At least one job.
    Leased(CallId, Vec<Lease>),
    /// The outcome of one settlement.
    Settled(Item, Outcome),
    /// The number of jobs that were redriven or discarded.
    Redriven(CallId, u64),
}

/// A fetch of committed records, which waits for the first.
#[derive(Clone, Copy, Debug)]
pub struct Fetch {
    /// For its result.
    pub source: SourceIndex,
    /// What to fetch.
    pub partition: TopicPartition,
    /// From where.
    pub position: Position,
    /// One batch is returned even if it is larger.
    pub max_bytes: usize,
}

impl<O> Queue<O> {
    fn new(table: Table, sources: Sources, now: i64, next_id: u64, random: SplitMix64) -> Self {
        Self {
            table,
            sources,
            receivers: BTreeMap::new(),
            redrives: VecDeque::new(),
            reads: ReadPositions::new(),
            staged: Changes::default(),
            writing: None,
            transactions: Transactions::default(),
            replies: Vec::new(),
            attempts: Attempts::default(),
            removed_topics: BTreeSet::new(),
            next_id,
            random,
            called_at: now,
            advanced_at: now,
            stall: Stall::default(),
            is_turn_of_sources: false,
            is_out_of_memory: false,
        }
    }

    /// The policy with which it was loaded.
    pub const fn policy(&self) -> &QueuePolicy {
        &self.table.policy
    }

    /// The topics that are no longer in the policy, and of which it still had jobs at the last tick.
    pub const fn removed_topics(&self) -> &BTreeSet<String> {
        &self.removed_topics
    }

    /// Takes the partitions that its topics have now.
    pub fn follow(&mut self, partitions: Vec<SourcePartition>) {
        self.sources.follow(self.advanced_at, partitions);
    }

    /// Does all that is due, up to a bound.
    pub fn advance(&mut self, now: Timestamp) {
        self.watch_writes(now.get());
        self.expire(now.get());
        self.continue_redrive(now.get());
        self.dispatch(now.get());
        self.stage_copies(now.get());
    }

    /// When to [advance](Self::advance) if no input comes.
    pub fn next_timer(&self) -> Option<Timestamp> {
        let timer =
            if self.redrives.is_empty() { self.table.timers.first().map(|(at, _)| *at) } else { Some(0) };
        timer.filter(|_| !self.is_backlogged()).into_iter().chain(self.next_copy()).min().map(Timestamp)
    }

    /// For every few seconds: looks for records that near their retention, and drops what was read ahead in vain.
    pub fn tick(&mut self, now: Timestamp) {
        let has_demand = self.has_demand(now.get());
        self.sources.tick(now.get(), has_demand);
        if !self.removed_topics.is_empty() {
            self.find_removed_topics();
        }
        if !has_demand {
            let copied = |(_, slot): &(u64, Slot)| self.table.get(*slot)?.copy.get().map(|_| *slot);
            let slots: Vec<_> = self.table.deliverable.iter().filter_map(copied).collect();
            slots.into_iter().for_each(|slot| self.table.unload(slot));
        }
    }

    /// The next fetch.
    pub fn begin_fetch(&mut self, now: Timestamp) -> Option<Fetch> {
        let has_room = self.full().is_none();
        let (source, max_bytes) =
            self.sources.begin_fetch(now.get(), has_room && self.has_demand(now.get()), has_room)?;
        let cursor = &self.sources.all[&source].cursor;
        Some(Fetch { source, partition: cursor.partition, position: cursor.position, max_bytes })
    }

    /// Takes its result.
    pub fn fetched(&mut self, now: Timestamp, source: SourceIndex, fetched: Fetched) {
        self.sources.fetched(now.get(), source, fetched, self.full().is_none() && self.has_demand(now.get()));
    }

    /// The sources that exist, each with whether it is known to have unread records.
    pub fn sources(&self) -> impl Iterator<Item = (SourceIndex, TopicPartition, bool)> {
        let live = self.sources.all.iter().filter(|(_, source)| source.is_live);
        live.map(|(index, source)| (*index, source.cursor.partition, source.unread() > 0))
    }

    /// Takes a source's last stable offset, for the count of ready jobs.
    pub fn note_end(&mut self, source: SourceIndex, end: Offset) {
        if let Some(source) = self.sources.all.get_mut(&source) {
            source.end = end;
        }
    }

    /// The replies that can be sent.
    pub fn take_replies(&mut self) -> Vec<Reply> {
        std::mem::take(&mut self.replies)
    }

    /// The attempts that have ended since the last call.
    pub fn take_attempts(&mut self) -> Attempts {
        std::mem::take(&mut self.attempts)
    }

    /// About how many bytes it takes, without outputs.
    pub fn memory(&self) -> usize {
        self.table.memory() + self.sources.bytes
    }

    /// Without memory it admits no record, and keeps none that it can copy.
    pub const fn set_out_of_memory(&mut self, is_out: bool) {
        self.is_out_of_memory = is_out;
    }

    fn find_removed_topics(&mut self) {
        let used: BTreeSet<_> = self.table.sources().map(|(source, _)| source).collect();
        let topics = used.iter().filter_map(|index| Some(&self.sources.all.get(index)?.cursor.topic));
        self.removed_topics =
            topics.filter(|topic| !self.table.policy.topics.contains(topic)).cloned().collect();
    }

    fn has_demand(&self, now: i64) -> bool {
        !self.receivers.is_empty() || (0..DEMAND_MS).contains(&(now - self.called_at))
    }

    /// Changes a row, with the next write. Returns it as it is then.
    fn change(&mut self, slot: Slot, change: impl FnOnce(&mut Row)) -> Row {
        self.table.update(slot, change);
        self.staged.keys.insert(Key::Row(slot));
        *self.table.get(slot).expect("only a job's end frees its row")
    }

    fn forget(&mut self, slot: Slot) {
        self.table.remove(slot);
        self.transactions.stalled.remove(&slot);
    }
}
