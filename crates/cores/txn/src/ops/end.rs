//! Commit and abort (EndTxn).
//!
//! The answer leaves when the decision is in the log; markers follow from that.

use std::sync::Arc;

use semel_model::{ProducerId, Timestamp};
use semel_rsm::{Ctx, Outcome, TimerOp};

use crate::{
    error::Error,
    guard::{Sent, Wanted},
    machine::{Reply, Timer, Transactions},
    record::Record,
    transaction::{Producer, State, Transaction, TransactionVersion, TransactionalId},
};

/// Ends the open transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct EndTransaction {
    /// Whose.
    pub id: TransactionalId,
    /// Who asks.
    pub producer: Producer,
    /// Commit, or abort.
    pub commit: bool,
    /// By which protocol: [`TransactionVersion::V2`] gives the client another epoch for its next transaction.
    pub version: TransactionVersion,
    /// A producer id that nobody has had, for [`Error::ProducerIdNeeded`]. Spent with the request, used or not.
    pub new_producer_id: Option<ProducerId>,
    /// Where the request stands in its connection, if it is an older client's and that is known.
    pub sent: Option<Sent>,
}

impl Transactions {
    /// Answers [`Reply::Producer`]: as whom the client goes on. The same to a repetition.
    ///
    /// Errors: [`Error::InvalidProducerIdMapping`], [`Error::ProducerFenced`], [`Error::InvalidTxnState`],
    /// [`Error::ProducerIdNeeded`], [`Error::ConcurrentTransactions`].
    pub(crate) fn end(&self, ctx: &Ctx, request: EndTransaction) -> Result<Outcome<Self>, Error> {
        if request.commit
            && self.by_id.get(&request.id).is_some_and(|known| self.spans_unclean_election(known))
        {
            // Its timer is about to abort it.
            return Err(Error::ConcurrentTransactions(request.id));
        }
        if let Some(parked) = self.park_if_held(ctx, &request) {
            return Ok(parked);
        }
        match request.version {
            TransactionVersion::V0 => self.end_older(ctx, &request),
            TransactionVersion::V2 => self.end_newer(ctx, &request),
        }
    }

    fn end_older(&self, ctx: &Ctx, request: &EndTransaction) -> Result<Outcome<Self>, Error> {
        let (id, commit) = (&request.id, request.commit);
        let known = self.fenced(id, request.producer)?;
        match (known.state, commit) {
            (State::Ongoing, _) => {
                Ok(match self.out_of_order(id, known, request.sent, || Wanted::End(commit)) {
                    Some(refused) => refused,
                    None => {
                        let mut ended = known.decided(commit, ctx.now);
                        ended.version = TransactionVersion::V0;
                        ended.last_request = request.sent;
                        written(id, ended)
                    }
                })
            }
            // A repetition. What is written changes nothing; that the log takes it proves that this is still the shard's
            // owner. One that has been replaced would take the end of the next transaction for a repetition.
            (State::PrepareCommit | State::CompleteCommit, true)
            | (State::PrepareAbort | State::CompleteAbort, false) => {
                let known = Record::Put { id: id.clone(), transaction: known.clone() };
                Ok(Outcome::write(vec![known], Reply::Producer(request.producer)))
            }
            (state, _) => Err(invalid_state(id, commit, state)),
        }
    }

    fn end_newer(&self, ctx: &Ctx, request: &EndTransaction) -> Result<Outcome<Self>, Error> {
        let (id, commit) = (&request.id, request.commit);
        if let Some(known) = self.by_id.get(id).filter(|known| known.was_last(request.producer)) {
            return match (known.state, commit) {
                (State::PrepareCommit | State::CompleteCommit, true)
                | (State::PrepareAbort | State::CompleteAbort, false) => {
                    Ok(Outcome::read(Reply::Producer(known.client())))
                }
                (State::PrepareCommit | State::CompleteCommit, false) => {
                    Err(invalid_state(id, commit, known.state))
                }
                // The coordinator aborted it by itself, or a later transaction is open already.
                (
                    State::PrepareAbort | State::CompleteAbort | State::Empty | State::Ongoing | State::Dead,
                    _,
                ) => Err(Error::ProducerFenced {
                    transactional_id: id.clone(),
                    given: request.producer,
                    current: known.client(),
                }),
            };
        }
        let known = self.fenced(id, request.producer)?;
        match (known.state, commit) {
            (State::PrepareCommit | State::PrepareAbort, _) => self.wait(ctx, id, Vec::new()),
            // An abort of nothing raises the epoch: that is how a client fences what it may have sent (KIP-890).
            (State::Ongoing, _) | (State::Empty | State::CompleteCommit | State::CompleteAbort, false) => {
                let mut ended = known.raised();
                if known.producer.epoch >= Producer::LAST_EPOCH {
                    ended.next_producer_id = request.new_producer_id.ok_or(Error::ProducerIdNeeded)?;
                }
                ended.version = TransactionVersion::V2;
                ended.last_request = None;
                Ok(written(id, ended.decided(commit, ctx.now)))
            }
            (state, _) => Err(invalid_state(id, commit, state)),
        }
    }
}

impl Transaction {
    /// Decided: markers are owed to all that it touched; over at once if that is nothing.
    pub(crate) fn decided(&self, commit: bool, now: Timestamp) -> Self {
        let start = if self.state == State::Ongoing { self.start } else { self.next_start(now) };
        let decided = Self { state: State::prepared(commit), start, last_update: now, ..self.clone() };
        if decided.partitions.is_empty() { decided.completed(now) } else { decided }
    }

    /// Aborted by the coordinator: its client is fenced by the next epoch, whatever protocol it speaks.
    ///
    /// It may go on by InitProducerId with the epoch it had.
    pub(crate) fn aborted(&self, now: Timestamp) -> Self {
        let mut aborted = self.raised();
        aborted.version = TransactionVersion::V2;
        aborted.decided(false, now)
    }

    /// All markers stand.
    pub(crate) fn completed(&self, now: Timestamp) -> Self {
        let previous_producer_id =
            if self.client().id == self.producer.id { self.previous_producer_id } else { self.producer.id };
        Self {
            producer: self.client(),
            previous_producer_id,
            next_producer_id: ProducerId::NONE,
            state: State::complete(self.state == State::PrepareCommit),
            partitions: Default::default(),
            last_update: now,
            ..self.clone()
        }
    }

    fn raised(&self) -> Self {
        Self {
            producer: self.producer.next(),
            last_epoch: self.producer.epoch,
            last_aborts: Default::default(),
            ..self.clone()
        }
    }
}

fn written(id: &TransactionalId, ended: Transaction) -> Outcome<Transactions> {
    let (reply, timer) = (Reply::Producer(ended.client()), no_timeout(id, ended.start));
    Outcome::write(vec![Record::Put { id: id.clone(), transaction: Arc::new(ended) }], reply).timing(timer)
}

/// Takes back the timer of an open transaction.
pub(crate) fn no_timeout(id: &TransactionalId, start: Timestamp) -> TimerOp<Timer> {
    TimerOp::Cancel(Timer::Timeout(id.clone(), start))
}

fn invalid_state(id: &TransactionalId, commit: bool, state: State) -> Error {
    Error::InvalidTxnState { transactional_id: id.clone(), commit, state }
}
