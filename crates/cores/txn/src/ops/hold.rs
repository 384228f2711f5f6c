//! Pausing commits while a backup takes a cut: hold, drain and release.
//!
//! Only EndTxn decides a commit, so only it is parked. Nothing here is written to the log: a shard that is loaded again has no hold, and
//! says so at the release.

use std::collections::BTreeSet;

use imbl::{OrdMap, OrdSet};
use semel_model::{Millis, TopicId};
use semel_rsm::{Ctx, Outcome, TimerOp};

use crate::{
    error::Error,
    machine::{Reply, Timer, Transactions, Wait},
    ops::end::EndTransaction,
    record::Record,
    transaction::{State, TransactionalId},
};

/// The longest hold that a shard grants.
const HOLD_MAX: Millis = Millis(5000);

/// Waits until the commits that are decided by now have all their markers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DrainCommits {
    /// Identifies the attempt at a cut.
    pub attempt: u64,
    /// New commits wait until [`ReleaseCommits`](crate::Request::ReleaseCommits), or for this long. With 0 they go on.
    pub hold: Millis,
}

/// A change of a shard's hold or drains.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum HoldChange {
    /// This attempt holds the commits.
    Began(u64),
    /// A commit waits for the hold to end.
    Parked(Wait),
    /// The hold was released, or has lapsed.
    Ended,
    /// A request waits for the commit markers of these ids.
    Drains(Wait, OrdSet<TransactionalId>),
}

/// A shard's hold and drains. The driver bounds the requests that wait here.
#[derive(Clone, Debug, Default)]
pub(crate) struct CommitHold {
    attempt: Option<u64>,
    parked: OrdSet<Wait>,
    drains: OrdMap<Wait, OrdSet<TransactionalId>>,
}

impl CommitHold {
    pub(crate) fn apply(&mut self, record: &Record) {
        match record {
            Record::Hold(HoldChange::Began(attempt)) => self.attempt = Some(*attempt),
            Record::Hold(HoldChange::Parked(wait)) => drop(self.parked.insert(wait.clone())),
            Record::Hold(HoldChange::Ended) => (self.attempt, self.parked) = (None, OrdSet::new()),
            Record::Hold(HoldChange::Drains(wait, ids)) => {
                drop(self.drains.insert(wait.clone(), ids.clone()))
            }
            Record::Gone(wait) => {
                self.parked.remove(wait);
                self.drains.remove(wait);
            }
            Record::Put { transaction, .. } if transaction.state == State::PrepareCommit => {}
            Record::Put { id, .. } | Record::Removed { id } if !self.drains.is_empty() => {
                let left = self.drains.iter().map(|(wait, ids)| (wait.clone(), ids.without(id)));
                self.drains = left.filter(|(_, ids)| !ids.is_empty()).collect();
            }
            _ => {}
        }
    }
}

impl Transactions {
    /// Answers [`Reply::Drained`]. It reads the latest state, so it also waits for decisions that the log has yet to take.
    ///
    /// Errors: [`Error::InvalidRequest`] if the hold is too long, or there is one: holds that overlap could pause commits for ever.
    pub(crate) fn drain_commits(&self, ctx: &Ctx, request: DrainCommits) -> Result<Outcome<Self>, Error> {
        let is_committing = |id: &&TransactionalId| {
            self.by_id.get(*id).is_some_and(|known| known.state == State::PrepareCommit)
        };
        let committing: OrdSet<TransactionalId> = self.owed.keys().filter(is_committing).cloned().collect();
        let mut outcome = if committing.is_empty() {
            Outcome::read(Reply::Drained(self.unmarked_topics()))
        } else {
            let wait = Wait { id: "".into(), ticket: ctx.entropy };
            Outcome::park(vec![Record::Hold(HoldChange::Drains(wait.clone(), committing))], wait)
        };
        if request.hold <= Millis(0) {
            return Ok(outcome);
        }
        if request.hold > HOLD_MAX {
            return Err(Error::InvalidRequest("commits cannot be paused for more than 5 seconds"));
        }
        if self.hold.attempt.is_some() {
            return Err(Error::InvalidRequest("commits are already paused for another cut"));
        }
        outcome.records.push(Record::Hold(HoldChange::Began(request.attempt)));
        Ok(outcome.timing(TimerOp::Set(Timer::Hold(request.attempt), request.hold)))
    }

    /// Ends the hold of this attempt, on request or when it lapses. Answers [`Reply::Released`].
    pub(crate) fn release_commits(&self, attempt: u64) -> Outcome<Self> {
        if self.hold.attempt != Some(attempt) {
            return Outcome::read(Reply::Released(false));
        }
        let mut outcome = Outcome::write(vec![Record::Hold(HoldChange::Ended)], Reply::Released(true));
        outcome.wake = self.hold.parked.iter().map(|wait| (wait.clone(), Reply::AskAgain)).collect();
        outcome.timing(TimerOp::Cancel(Timer::Hold(attempt)))
    }

    /// Parks a request that may decide a commit during a hold.
    pub(crate) fn park_if_held(&self, ctx: &Ctx, request: &EndTransaction) -> Option<Outcome<Self>> {
        let is_held = request.commit
            && self.hold.attempt.is_some()
            && self.by_id.get(&request.id).is_some_and(|known| known.state == State::Ongoing);
        is_held.then(|| {
            let wait = Wait { id: request.id.clone(), ticket: ctx.entropy };
            Outcome::park(vec![Record::Hold(HoldChange::Parked(wait.clone()))], wait)
        })
    }

    /// Makes a decision also answer the drains that it completes.
    pub(crate) fn waking_drains(&self, mut outcome: Outcome<Self>) -> Outcome<Self> {
        if self.hold.drains.is_empty() {
            return outcome;
        }
        let mut after = self.hold.clone();
        let changes = outcome.records.iter().filter(|record| !matches!(record, Record::Gone(_)));
        changes.for_each(|record| after.apply(record));
        for wait in self.hold.drains.keys().filter(|wait| !after.drains.contains_key(*wait)) {
            outcome = outcome.waking(wait.clone(), Reply::Drained(self.unmarked_topics()));
        }
        outcome
    }

    /// No drain waits for [deferred](crate::deferred) markers, as a topic may stay deleted for days.
    fn unmarked_topics(&self) -> BTreeSet<TopicId> {
        let commits = self.markers.iter().filter(|marker| marker.commit);
        commits.filter_map(|marker| Some(marker.deferral.at?.partition.topic)).collect()
    }
}
