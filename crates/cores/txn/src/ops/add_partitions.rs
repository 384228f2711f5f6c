//! A transaction touches partitions (AddPartitionsToTxn): before the first batch of the transaction enters one.

use std::{collections::BTreeSet, sync::Arc};

use semel_rsm::{Ctx, Outcome};

use crate::{
    error::Error,
    guard::{Sent, Wanted},
    machine::{Reply, Transactions, timeout_of},
    record::Record,
    transaction::{Partition, Producer, State, Transaction, TransactionVersion, TransactionalId},
};

/// Takes partitions into the open transaction, or begins one with them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AddPartitions {
    /// Whose.
    pub id: TransactionalId,
    /// Who asks.
    pub producer: Producer,
    /// At least one.
    pub partitions: BTreeSet<Partition>,
    /// By which protocol.
    pub version: TransactionVersion,
    /// Where the request stands in its connection, if it is an older client's own and that is known.
    pub sent: Option<Sent>,
}

/// Asks whether the open transaction has partitions, for a broker that is about to append to them (KIP-890).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct VerifyPartitions {
    /// Whose.
    pub id: TransactionalId,
    /// Who writes.
    pub producer: Producer,
    /// Which.
    pub partitions: BTreeSet<Partition>,
}

impl Transactions {
    /// Answers [`Reply::Done`], waits while the last transaction is being ended, or answers [`Reply::Unproven`].
    ///
    /// Errors: [`Error::InvalidRequest`], [`Error::InvalidProducerIdMapping`], [`Error::ProducerFenced`],
    /// [`Error::ConcurrentTransactions`].
    pub(crate) fn add_partitions(&self, ctx: &Ctx, request: AddPartitions) -> Result<Outcome<Self>, Error> {
        let id = &request.id;
        let known = self.fenced(id, request.producer)?;
        if request.partitions.is_empty() {
            return Err(Error::InvalidRequest("the request has no partitions"));
        }
        if known.state.is_prepared() {
            return self.wait(ctx, id, Vec::new());
        }
        if request.partitions.iter().any(|partition| known.needs_new_epoch_for(partition)) {
            // Clients answer this one with InitProducerId (KIP-360).
            return Err(Error::InvalidProducerIdMapping {
                transactional_id: id.clone(),
                producer_id: known.producer.id.0,
            });
        }
        let begins = known.state != State::Ongoing;
        if !begins && request.partitions.is_subset(&known.partitions) {
            // Written again where an epoch has several transactions: that the log takes it proves that this one is open, and
            // not only in the memory of an owner that has been replaced.
            let known = Record::Put { id: id.clone(), transaction: known.clone() };
            let records = if request.version == TransactionVersion::V0 { vec![known] } else { Vec::new() };
            return Ok(Outcome::write(records, Reply::Done));
        }
        if let Some(refused) =
            self.out_of_order(id, known, request.sent, || Wanted::Partitions(request.partitions.clone()))
        {
            return Ok(refused);
        }
        let mut transaction = Transaction::clone(known);
        transaction.partitions.extend(request.partitions);
        transaction.state = State::Ongoing;
        transaction.last_update = ctx.now;
        transaction.version = request.version;
        // Nothing can be late before a transaction of this epoch has ended.
        transaction.last_request = known.last_request.and(request.sent);
        if begins {
            transaction.start = known.next_start(ctx.now);
        }
        let timer = if begins { timeout_of(ctx, id, &transaction) } else { None };
        let record = Record::Put { id: id.clone(), transaction: Arc::new(transaction) };
        let mut outcome = Outcome::write(vec![record], Reply::Done);
        outcome.timers.extend(timer);
        Ok(outcome)
    }

    /// Answers [`Reply::Verified`] with those partitions that the open transaction has; none if it is decided.
    ///
    /// Errors: [`Error::InvalidProducerIdMapping`], [`Error::ProducerFenced`].
    pub(crate) fn verify_partitions(&self, request: VerifyPartitions) -> Result<Outcome<Self>, Error> {
        let known = self.fenced(&request.id, request.producer)?;
        let mut verified = request.partitions;
        verified.retain(|partition| known.state == State::Ongoing && known.partitions.contains(partition));
        Ok(Outcome::read(Reply::Verified(verified)))
    }
}
