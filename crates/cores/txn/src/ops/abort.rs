//! The coordinator ends a transaction by itself: for an operator, after an unclean election, or because it was open for too long.

use semel_model::Timestamp;
use std::sync::Arc;

use semel_metadata::CoordinatorKind;
use semel_rsm::{Ctx, Outcome};

use crate::{
    error::Error,
    machine::{Reply, Transactions},
    ops::end::no_timeout,
    record::Record,
    transaction::{NO_TIMEOUT, State, Transaction, TransactionVersion, TransactionalId},
};

/// Aborts what a transactional id has open; its producer is fenced.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AbortTransaction {
    /// Whose.
    pub id: TransactionalId,
}

impl Transactions {
    /// Answers [`Reply::Aborted`]. What is decided already is left to end as it was decided.
    ///
    /// Errors: [`Error::TransactionalIdNotFound`].
    pub(crate) fn abort(&self, ctx: &Ctx, request: &AbortTransaction) -> Result<Outcome<Self>, Error> {
        let id = &request.id;
        let known = self.by_id.get(id).ok_or_else(|| Error::TransactionalIdNotFound(id.clone()))?;
        if known.state != State::Ongoing {
            return Ok(Outcome::read(Reply::Aborted(false)));
        }
        let record = Record::Put { id: id.clone(), transaction: Arc::new(known.aborted(ctx.now)) };
        Ok(Outcome::write(vec![record], Reply::Aborted(true)).timing(no_timeout(id, known.start)))
    }

    /// Whether an open transaction must not commit: it may have lost records, or this log may have lost its abort. The outcome of a two-phase
    /// commit is not the coordinator's to decide.
    pub(crate) fn spans_unclean_election(&self, transaction: &Transaction) -> bool {
        let mut since = self.config.unclean_elections.iter().filter(|(_, time)| transaction.start <= **time);
        transaction.state == State::Ongoing
            && transaction.timeout != NO_TIMEOUT
            && (self.may_be_outdated(transaction)
                || since.any(|(partition, _)| transaction.partitions.contains(partition)))
    }

    /// Whether an unclean election of this log may have cut off what a producer did next. Its id then counts as expired: with a new producer id
    /// it neither commits a part of a transaction, nor uses an epoch twice.
    pub(crate) fn may_be_outdated(&self, transaction: &Transaction) -> bool {
        let since =
            if transaction.start == Timestamp::NONE { transaction.last_update } else { transaction.start };
        transaction.timeout != NO_TIMEOUT
            && self.config.unclean_elections.iter().any(|(partition, time)| {
                since <= *time
                    && Some(partition.index) == self.shard
                    && partition.topic.as_str() == CoordinatorKind::Transaction.topic()
            })
    }

    /// Whether a commit's markers may have been written long ago, and would now commit a later transaction of the same epoch.
    pub(crate) fn may_commit_another(&self, transaction: &Transaction) -> bool {
        (transaction.state, transaction.version) == (State::PrepareCommit, TransactionVersion::V0)
            && self.may_be_outdated(transaction)
    }

    /// Aborts a transaction whose time is over. The timer may be of an earlier one, with another `start`.
    pub(crate) fn time_out(&self, ctx: &Ctx, id: &TransactionalId, start: Timestamp) -> Outcome<Self> {
        let Some(known) =
            self.by_id.get(id).filter(|known| known.state == State::Ongoing && known.start == start)
        else {
            return Outcome::read(Reply::Aborted(false));
        };

        let record = Record::Put { id: id.clone(), transaction: Arc::new(known.aborted(ctx.now)) };
        Outcome::write(vec![record, Record::TimedOut(id.clone())], Reply::Aborted(true))
    }
}
