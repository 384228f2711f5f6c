//! The transaction coordinator as a state machine over one shard.

use semel_model::Timestamp;
use std::{collections::BTreeSet, sync::Arc};

use imbl::{OrdMap, OrdSet};
use semel_model::{PartitionIndex, ProducerId, TopicId};
use semel_rsm::{Ctx, Outcome, StateMachine, TimerOp};

use crate::{
    config::Config,
    error::Error,
    guard::Unproven,
    ops::{
        abort::AbortTransaction,
        add_offsets::AddOffsets,
        add_partitions::{AddPartitions, VerifyPartitions},
        describe::{Describe, Description},
        end::EndTransaction,
        hold::{CommitHold, DrainCommits},
        init_producer::InitProducer,
        list::{List, Listed},
        markers::{Marker, MarkerResults},
    },
    record::Record,
    transaction::{LastAbort, NO_TIMEOUT, Partition, Producer, State, Transaction, TransactionalId},
};

/// Requests about one transactional id that wait for its last transaction to end, at the most.
const WAITING_MAX: usize = 32;
/// Transactions that an activation aborts in its one batch, at the most. The others time out at once.
const ABORTS_MAX: usize = 100;

/// All transactional ids of one shard. A clone costs a few reference counts.
#[derive(Clone, Debug)]
pub struct Transactions {
    pub(crate) config: Arc<Config>,
    /// Its partition of `__transaction_state`, if its host has said so.
    pub(crate) shard: Option<PartitionIndex>,
    // What the log has.
    pub(crate) by_id: OrdMap<TransactionalId, Arc<Transaction>>,
    // Follows from it: partitions of decided transactions without a marker that is known to stand.
    pub(crate) owed: OrdMap<TransactionalId, Arc<BTreeSet<Partition>>>,
    // The same as markers to write.
    pub(crate) markers: OrdSet<Marker>,
    // Lost with the lease.
    pub(crate) placed_aborts: OrdMap<TransactionalId, Arc<Vec<(Partition, LastAbort)>>>,
    pub(crate) waiting: OrdMap<TransactionalId, Arc<Vec<Wait>>>,
    pub(crate) unproven: OrdMap<TransactionalId, Arc<Unproven>>,
    pub(crate) timed_out: OrdMap<TransactionalId, Timestamp>,
    pub(crate) totals: Totals,
    pub(crate) hold: CommitHold,
}

/// What there is in a shard, and what it has seen since its log was read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Totals {
    /// Transactional ids.
    pub ids: u64,
    /// Those with a transaction that is open, or not ended everywhere.
    pub open: u64,
    /// Transactions committed since.
    pub committed: u64,
    /// Transactions aborted since, whoever wanted it.
    pub aborted: u64,
    /// Those of them that were open for too long.
    pub timed_out: u64,
}

/// What is asked of the coordinator. Each operation has its file under `ops`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// A producer begins, or goes on after an error.
    InitProducer(InitProducer),
    /// A transaction touches partitions.
    AddPartitions(AddPartitions),
    /// Does it touch them?
    VerifyPartitions(VerifyPartitions),
    /// A transaction touches a group's offsets.
    AddOffsets(AddOffsets),
    /// Commit or abort.
    End(EndTransaction),
    /// Abort for an operator.
    Abort(AbortTransaction),
    /// Which ids are there?
    List(List),
    /// All about one.
    Describe(Describe),
    /// How many are there?
    Count,
    /// What became of markers.
    MarkerResults(MarkerResults),
    /// Nobody waits there any more.
    Abandoned(Wait),
    /// A timer fired.
    Fired(Timer),
    /// The shard's log has just been read: brings back the timers.
    Activated,
    /// As [`Activated`](Self::Activated), also at a later time, with the settings from then on.
    Configured(Arc<Config>),
    /// A cut waits for the markers of decided commits, and may hold new ones.
    DrainCommits(DrainCommits),
    /// The hold of this attempt at a cut ends.
    ReleaseCommits(u64),
}

impl Request {
    /// The same request with a producer id that nobody has had, after [`Error::ProducerIdNeeded`]; `None` if it never needs
    /// one.
    #[must_use]
    pub fn with_producer_id(mut self, fresh: ProducerId) -> Option<Self> {
        match &mut self {
            Self::InitProducer(request) => request.new_producer_id = Some(fresh),
            Self::End(request) => request.new_producer_id = Some(fresh),
            _ => return None,
        }
        Some(self)
    }

    /// The id whose last transaction a request may have to wait for, if its client may be told to ask again meanwhile. An
    /// EndTxn is not cut short: its client has to learn what was decided.
    #[must_use]
    pub const fn waits_for(&self) -> Option<&TransactionalId> {
        match self {
            Self::InitProducer(request) => Some(&request.id),
            Self::AddPartitions(request) => Some(&request.id),
            Self::AddOffsets(request) => Some(&request.id),
            _ => None,
        }
    }
}

/// What the coordinator answers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Reply {
    /// Nothing but that it is so.
    Done,
    /// To [`Request::InitProducer`] and [`Request::End`]: as whom the client goes on.
    Producer(Producer),
    /// To [`Request::VerifyPartitions`]: those that the transaction touches.
    Verified(BTreeSet<Partition>),
    /// To [`Request::Abort`]: whether there was a transaction to abort.
    Aborted(bool),
    /// To [`Request::List`].
    Listed(Vec<Listed>),
    /// To [`Request::Describe`].
    Described(Description),
    /// To [`Request::Count`].
    Totals(Totals),
    /// What the request waited for is over: ask the same again. Never leaves the coordinator.
    AskAgain,
    /// To a request of an older client that may be a late one: whoever lives repeats it ([`crate::guard`]).
    /// COORDINATOR_LOAD_IN_PROGRESS, or CONCURRENT_TRANSACTIONS when partitions are added.
    Unproven,
    /// To [`Request::DrainCommits`]: the topics that still lack a commit marker, because they were deleted when it was due.
    Drained(BTreeSet<TopicId>),
    /// To [`Request::ReleaseCommits`]: whether the hold lasted until now.
    Released(bool),
}

/// What a parked request waits for: a transaction's last marker, or the end of a hold or a drain.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Wait {
    /// Whose transaction.
    pub id: TransactionalId,
    /// Tells requests apart.
    pub ticket: u128,
}

/// What a timer is for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// The transaction with this start has been open for as long as it may.
    Timeout(TransactionalId, Timestamp),
    /// Ids may have expired.
    Expiry,
    /// The hold of this attempt at a cut lapses.
    Hold(u64),
}

impl StateMachine for Transactions {
    type Request = Request;
    type Reply = Reply;
    type Error = Error;
    type Record = Record;
    type Wait = Wait;
    type Timer = Timer;
    type Effect = Marker;

    fn asks_to_repeat(reply: &Reply) -> bool {
        *reply == Reply::AskAgain
    }

    fn handle(&self, ctx: &Ctx, request: Request) -> Result<Outcome<Self>, Error> {
        let outcome = match request {
            Request::InitProducer(request) => self.init_producer(ctx, request),
            Request::AddPartitions(request) => self.add_partitions(ctx, request),
            Request::VerifyPartitions(request) => self.verify_partitions(request),
            Request::AddOffsets(request) => self.add_offsets(ctx, request),
            Request::End(request) => self.end(ctx, request),
            Request::Abort(request) => self.abort(ctx, &request),
            Request::List(request) => Ok(self.list(ctx, &request)),
            Request::Describe(request) => self.describe(&request),
            Request::Count => Ok(Outcome::read(Reply::Totals(self.totals))),
            Request::MarkerResults(request) => Ok(self.marker_results(ctx, request)),
            Request::Abandoned(wait) => Ok(Outcome::write(vec![Record::Gone(wait)], Reply::Done)),
            Request::Fired(Timer::Timeout(id, start)) => Ok(self.time_out(ctx, &id, start)),
            Request::Fired(Timer::Expiry) => Ok(self.expire(ctx)),
            Request::Activated => Ok(self.activated(ctx)),
            Request::Configured(mut config) => {
                // A controller whose clock is ahead must not keep new producers out.
                Arc::make_mut(&mut config)
                    .unclean_elections
                    .values_mut()
                    .for_each(|time| *time = ctx.now.min(*time));
                let mut outcome = Self { config: config.clone(), ..self.clone() }.activated(ctx);
                outcome.records.insert(0, Record::Configured(config));
                Ok(outcome)
            }
            Request::DrainCommits(request) => self.drain_commits(ctx, request),
            Request::ReleaseCommits(attempt) | Request::Fired(Timer::Hold(attempt)) => {
                Ok(self.release_commits(attempt))
            }
        };
        outcome.map(|outcome| self.waking_drains(outcome))
    }

    fn apply(&mut self, record: &Record) {
        self.hold.apply(record);
        match record {
            Record::Hold(_) => {}
            // Written again, to see whether the log still takes it.
            Record::Put { id, transaction } if self.by_id.get(id) == Some(transaction) => {}
            Record::Put { id, transaction } => {
                self.owe_nothing(id);
                self.markers.extend(transaction.deferred_markers(id));
                if transaction.state.is_prepared() {
                    let partitions = transaction.partitions.iter();
                    self.markers.extend(partitions.map(|partition| Marker::of(id, transaction, partition)));
                    self.owed.insert(id.clone(), Arc::new(transaction.partitions.clone()));
                } else {
                    // Whoever waited was woken by the decision that this record is of.
                    self.waiting.remove(id);
                }
                // What was refused before a change proves nothing after it.
                self.unproven.remove(id);
                let before = self.by_id.insert(id.clone(), transaction.clone());
                self.count(before.as_deref(), Some(transaction));
            }
            Record::Removed { id } => {
                self.owe_nothing(id);
                let before = self.by_id.remove(id);
                self.count(before.as_deref(), None);
                self.waiting.remove(id);
                self.unproven.remove(id);
                self.timed_out.remove(id);
            }
            Record::Marked { id, partitions } => {
                if let (Some(owed), Some(transaction)) = (self.owed.get_mut(id), self.by_id.get(id)) {
                    let owed = Arc::make_mut(owed);
                    for partition in partitions.iter().filter(|partition| owed.remove(partition)) {
                        self.markers.remove(&Marker::of(id, transaction, partition));
                    }
                }
            }
            Record::AbortsPlaced(id, aborts) => {
                Arc::make_mut(self.placed_aborts.entry(id.clone()).or_default()).extend_from_slice(aborts);
            }
            Record::Waits(wait) => {
                Arc::make_mut(self.waiting.entry(wait.id.clone()).or_default()).push(wait.clone());
            }
            Record::Configured(config) => self.config = config.clone(),
            Record::Gone(wait) => {
                if let Some(waiting) = self.waiting.get_mut(&wait.id) {
                    Arc::make_mut(waiting).retain(|other| other != wait);
                }
            }
            Record::Unproven { id, unproven } => {
                self.unproven.insert(id.clone(), unproven.clone());
            }
            Record::TimedOut(id) => {
                self.totals.timed_out += 1;
                self.timed_out.extend(self.by_id.get(id).map(|aborted| (id.clone(), aborted.last_update)));
            }
        }
    }

    fn effects(&self) -> OrdSet<Marker> {
        self.markers.clone()
    }
}

impl Transactions {
    /// A shard whose log is empty.
    #[must_use]
    pub fn new(config: Arc<Config>) -> Self {
        Self {
            config,
            shard: None,
            by_id: OrdMap::new(),
            owed: OrdMap::new(),
            markers: OrdSet::new(),
            placed_aborts: OrdMap::new(),
            waiting: OrdMap::new(),
            unproven: OrdMap::new(),
            timed_out: OrdMap::new(),
            totals: Totals::default(),
            hold: CommitHold::default(),
        }
    }

    /// The length of each transactional id.
    pub fn id_lengths(&self) -> impl Iterator<Item = usize> {
        self.by_id.keys().map(|id| id.as_str().len())
    }

    /// What is known of a transactional id.
    #[must_use]
    pub fn get(&self, id: &str) -> Option<&Transaction> {
        self.by_id.get(id).map(|transaction| &**transaction)
    }

    /// Nothing is owed of an id's transaction any more. To be called before the transaction is changed.
    fn owe_nothing(&mut self, id: &TransactionalId) {
        self.placed_aborts.remove(id);
        for marker in self.by_id.get(id).into_iter().flat_map(|known| known.deferred_markers(id)) {
            self.markers.remove(&marker);
        }
        if let (Some(owed), Some(transaction)) = (self.owed.remove(id), self.by_id.get(id)) {
            for partition in &*owed {
                self.markers.remove(&Marker::of(id, transaction, partition));
            }
        }
    }

    fn count(&mut self, before: Option<&Transaction>, after: Option<&Transaction>) {
        let is_open =
            |transaction: Option<&Transaction>| transaction.is_some_and(|known| known.state.is_open());
        let totals = &mut self.totals;
        totals.ids = self.by_id.len() as u64;
        totals.open = totals.open + u64::from(is_open(after)) - u64::from(is_open(before));
        let is_news = |after: &&Transaction| {
            before.is_none_or(|known| (known.state, known.start) != (after.state, after.start))
        };
        match after.filter(is_news).map(|transaction| transaction.state) {
            Some(State::CompleteCommit) => totals.committed += 1,
            Some(State::CompleteAbort) => totals.aborted += 1,
            _ => {}
        }
    }

    /// The transaction of a client that is not fenced.
    ///
    /// Errors: [`Error::InvalidProducerIdMapping`], [`Error::ProducerFenced`].
    pub(crate) fn fenced(
        &self,
        id: &TransactionalId,
        producer: Producer,
    ) -> Result<&Arc<Transaction>, Error> {
        if id.as_str().is_empty() {
            return Err(Error::InvalidRequest("the transactional id is empty"));
        }
        let unknown =
            || Error::InvalidProducerIdMapping { transactional_id: id.clone(), producer_id: producer.id.0 };
        let transaction =
            self.by_id.get(id).filter(|known| !self.may_be_outdated(known)).ok_or_else(unknown)?;
        let current = transaction.client();
        if current.id != producer.id {
            return Err(unknown());
        }
        if current.epoch != producer.epoch {
            return Err(Error::ProducerFenced { transactional_id: id.clone(), given: producer, current });
        }
        Ok(transaction)
    }

    /// Parks a request until the markers of the id's transaction stand, behind `records` that may begin that.
    ///
    /// Errors: [`Error::ConcurrentTransactions`] if too many wait already.
    pub(crate) fn wait(
        &self,
        ctx: &Ctx,
        id: &TransactionalId,
        mut records: Vec<Record>,
    ) -> Result<Outcome<Self>, Error> {
        if self.waiting.get(id).is_some_and(|waiting| waiting.len() >= WAITING_MAX) {
            return Err(Error::ConcurrentTransactions(id.clone()));
        }
        let wait = Wait { id: id.clone(), ticket: ctx.entropy };
        records.push(Record::Waits(wait.clone()));
        Ok(Outcome::park(records, wait))
    }

    /// Brings back what is not in the log: timers. Ends what nothing is owed of: Kafka writes decided transactions without
    /// partitions.
    fn activated(&self, ctx: &Ctx) -> Outcome<Self> {
        let mut records = Vec::new();
        let mut timers = vec![TimerOp::Set(Timer::Expiry, self.next_sweep())];
        for (id, transaction) in &self.by_id {
            let is_doomed = self.spans_unclean_election(transaction);
            if is_doomed && records.len() >= ABORTS_MAX {
                timers.push(TimerOp::Set(
                    Timer::Timeout(id.clone(), transaction.start),
                    semel_model::Millis(0),
                ));
            } else if is_doomed {
                records.push(Record::Put {
                    id: id.clone(),
                    transaction: Arc::new(transaction.aborted(ctx.now)),
                });
            } else if transaction.state == State::Ongoing {
                timers.extend(timeout_of(ctx, id, transaction));
            } else if self.may_commit_another(transaction) {
                records.push(Record::Removed { id: id.clone() });
            } else if transaction.state.is_prepared() && transaction.partitions.is_empty() {
                records.push(Record::Put {
                    id: id.clone(),
                    transaction: Arc::new(transaction.completed(ctx.now)),
                });
            }
        }
        let mut outcome = Outcome::write(records, Reply::Done);
        outcome.timers = timers;
        let is_removed = |id| self.by_id.get(id).is_some_and(|known| self.may_commit_another(known));
        for wait in
            self.waiting.iter().filter(|(id, _)| is_removed(*id)).flat_map(|(_, waiting)| waiting.iter())
        {
            outcome = outcome.waking(wait.clone(), Reply::AskAgain);
        }
        outcome
    }

    /// Whether the state contradicts itself: what every replay must hold. `Err` says how.
    pub fn invariants(&self) -> Result<(), String> {
        for (id, transaction) in &self.by_id {
            let owed = self.owed.get(id);
            let broken = match transaction.state {
                State::Empty if !transaction.partitions.is_empty() => "empty, with partitions",
                State::Ongoing if transaction.partitions.is_empty() => "ongoing, without partitions",
                State::CompleteCommit | State::CompleteAbort if !transaction.partitions.is_empty() => {
                    "complete, with partitions"
                }
                State::PrepareCommit | State::PrepareAbort if owed.is_none() => {
                    "prepared, and nothing is owed"
                }
                State::Dead => "dead, and kept",
                state if !state.is_prepared() && owed.is_some() => "not prepared, and markers are owed",
                state if !state.is_prepared() && self.waiting.contains_key(id) => "requests wait for nothing",
                _ => continue,
            };
            return Err(format!("{id}: {broken}"));
        }
        if self.owed.keys().any(|id| !self.by_id.contains_key(id)) {
            return Err("markers are owed for an id that is gone".to_owned());
        }
        let owed =
            self.owed.iter().filter_map(|(id, partitions)| Some((id, self.by_id.get(id)?, partitions)));
        let markers = owed.flat_map(|(id, transaction, partitions)| {
            partitions.iter().map(|partition| Marker::of(id, transaction, partition))
        });
        let deferred = self.by_id.iter().flat_map(|(id, known)| known.deferred_markers(id));
        if markers.chain(deferred).collect::<OrdSet<Marker>>() != self.markers {
            return Err("the markers to write are not those that are owed".to_owned());
        }
        Ok(())
    }
}

/// The timer that ends a transaction if its client doesn't; none in a two-phase commit.
///
/// It runs on the monotonic clock. The wall clock only tells a new owner how much is left, and never more than the whole timeout: a start
/// may lie in the future, as starts only grow.
pub(crate) fn timeout_of(
    ctx: &Ctx,
    id: &TransactionalId,
    transaction: &Transaction,
) -> Option<TimerOp<Timer>> {
    (transaction.timeout != NO_TIMEOUT).then(|| {
        let left = transaction.start.plus(transaction.timeout).since(ctx.now).min(transaction.timeout);
        TimerOp::Set(Timer::Timeout(id.clone(), transaction.start), left.max(semel_model::Millis(0)))
    })
}
