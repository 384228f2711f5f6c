//! A producer begins under its transactional id, or goes on after an error (InitProducerId).

use std::sync::Arc;

use semel_model::{Millis, ProducerEpoch, ProducerId};
use semel_rsm::{Ctx, Outcome};

use crate::{
    error::Error,
    machine::{Reply, Transactions},
    record::Record,
    transaction::{NO_TIMEOUT, Producer, State, Transaction, TransactionalId},
};

/// Asks for the producer id and epoch of a transactional id: every earlier holder is fenced.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct InitProducer {
    /// Whose.
    pub id: TransactionalId,
    /// How long a transaction may be open; not looked at if `two_phase_commit`.
    pub timeout: Millis,
    /// Who the caller was, if it goes on after an error: fenced if somebody newer came since (KIP-360).
    pub current: Option<Producer>,
    /// The caller's transactions are to have no timeout (KIP-939).
    pub two_phase_commit: bool,
    /// The caller's open transaction is to stay open (KIP-939).
    pub keep_prepared: bool,
    /// A producer id that nobody has had, for [`Error::ProducerIdNeeded`]. Spent with the request, used or not.
    pub new_producer_id: Option<ProducerId>,
}

impl Transactions {
    /// Answers [`Reply::Producer`], or waits while an earlier transaction is being ended.
    ///
    /// Errors: [`Error::InvalidRequest`], [`Error::InvalidTransactionTimeout`], [`Error::TwoPhaseCommitDisabled`],
    /// [`Error::KeepPreparedUnsupported`], [`Error::ProducerFenced`], [`Error::ProducerIdNeeded`],
    /// [`Error::ConcurrentTransactions`].
    pub(crate) fn init_producer(&self, ctx: &Ctx, request: InitProducer) -> Result<Outcome<Self>, Error> {
        let timeout = self.allowed_timeout(&request)?;
        let id = &request.id;
        let Some(known) =
            self.by_id.get(id).filter(|known| known.state.is_open() || !self.may_be_outdated(known))
        else {
            let producer = Producer::new(request.new_producer_id.ok_or(Error::ProducerIdNeeded)?);
            let mut transaction = Transaction::new(producer, timeout, ctx.now);
            // The id had expired; should the answer be lost, the client asks again as who it was.
            if let Some(earlier) = request.current {
                transaction.previous_producer_id = earlier.id;
                transaction.last_epoch = earlier.epoch;
            }
            return Ok(began(id, transaction));
        };
        let repeated = request.current.is_some_and(|producer| known.was_last(producer));
        if let Some(given) = request.current
            && given != known.client()
            // Who does not know the epoch of an open transaction did not begin it.
            && (!repeated || known.state == State::Ongoing)
        {
            return Err(Error::ProducerFenced {
                transactional_id: id.clone(),
                given,
                current: known.client(),
            });
        }
        match known.state {
            State::PrepareCommit | State::PrepareAbort => self.wait(ctx, id, Vec::new()),
            State::Ongoing => self.take_over(ctx, id, known, request.current),
            State::Empty | State::CompleteCommit | State::CompleteAbort | State::Dead => {
                let mut transaction = Transaction::clone(known);
                let spent = known.producer.epoch >= Producer::LAST_EPOCH;
                if repeated && known.producer.epoch <= Producer::LAST_EPOCH {
                    // The epoch was raised already, and the answer was lost.
                } else {
                    transaction.last_aborts.clear();
                    transaction.last_epoch = request.current.map_or(ProducerEpoch::NONE, |given| given.epoch);
                    transaction.producer = if spent {
                        transaction.previous_producer_id = known.producer.id;
                        Producer::new(request.new_producer_id.ok_or(Error::ProducerIdNeeded)?)
                    } else {
                        known.producer.next()
                    };
                }
                transaction.timeout = timeout;
                transaction.state = State::Empty;
                transaction.last_update = ctx.now;
                transaction.last_request = None;
                Ok(began(id, transaction))
            }
        }
    }

    fn allowed_timeout(&self, request: &InitProducer) -> Result<Millis, Error> {
        if request.id.as_str().is_empty() {
            return Err(Error::InvalidRequest("the transactional id is empty"));
        }
        // The log's records can't hold it, and gRPC has no such limit.
        if i16::try_from(request.id.as_str().len()).is_err() {
            return Err(Error::InvalidRequest("the transactional id is longer than 32767 bytes"));
        }
        if request.keep_prepared {
            return Err(Error::KeepPreparedUnsupported);
        }
        if request.two_phase_commit {
            return if self.config.two_phase_commit {
                Ok(NO_TIMEOUT)
            } else {
                Err(Error::TwoPhaseCommitDisabled(request.id.clone()))
            };
        }
        let max = self.config.timeout_max;
        if request.timeout < Millis(1) || request.timeout > max {
            return Err(Error::InvalidTransactionTimeout { given: request.timeout, max });
        }
        Ok(request.timeout)
    }

    /// Aborts what an earlier producer left open, and lets the new one wait for that.
    fn take_over(
        &self,
        ctx: &Ctx,
        id: &TransactionalId,
        known: &Transaction,
        current: Option<Producer>,
    ) -> Result<Outcome<Self>, Error> {
        let mut aborted = known.aborted(ctx.now);
        if current.is_none() {
            // Somebody else has come: the earlier producer may not go on.
            aborted.last_epoch = ProducerEpoch::NONE;
        }
        let aborted = Record::Put { id: id.clone(), transaction: Arc::new(aborted) };
        Ok(self.wait(ctx, id, vec![aborted])?.timing(super::end::no_timeout(id, known.start)))
    }
}

fn began(id: &TransactionalId, transaction: Transaction) -> Outcome<Transactions> {
    let producer = transaction.producer;
    let record = Record::Put { id: id.clone(), transaction: Arc::new(transaction) };
    Outcome::write(vec![record], Reply::Producer(producer))
}
