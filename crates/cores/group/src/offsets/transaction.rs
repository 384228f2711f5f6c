//! TxnOffsetCommit, and the markers that decide.

use std::sync::Arc;

use imbl::OrdMap;
use semel_model::{CoordinatorEpoch, ProducerEpoch, ProducerId, Timestamp};
use semel_rsm::{Ctx, Outcome, shard::sent::Sent};

use crate::{
    config::Config,
    error::Error,
    ids::GroupId,
    machine::{Group, GroupState, Record, Reply},
    offsets::{
        CommittedOffset, Offsets, OpenTransaction, PartitionKey, Placed,
        commit::{Committer, NewOffset},
        order::Order,
        producers::FORGOTTEN,
    },
};

/// Asks whether the next [`TxnOffsetCommit`] of a producer must be verified. Answered
/// [`Reply::Verify`]: `Some` means: ask the transaction's coordinator (AddPartitionsToTxn), then hand
/// it in with the offsets. A marker that came in between makes it worthless, so a late commit can't enter the next
/// transaction (KIP-890).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerifyTransaction {
    /// Whose transaction.
    pub producer_id: ProducerId,
    /// Of the transaction.
    pub producer_epoch: ProducerEpoch,
}

/// A permit for the first offsets of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Verification(pub u64);

/// To commit offsets with a transaction. Answered [`Reply::Partitions`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnOffsetCommit {
    /// Which group.
    pub group_id: GroupId,
    /// Whose transaction.
    pub producer_id: ProducerId,
    /// Of the transaction.
    pub producer_epoch: ProducerEpoch,
    /// From `VerifyTransaction`; `None` if it answered `None`.
    pub verification: Option<Verification>,
    /// Where an older client's request stands in its connection ([`order`](super::order)); `None` is never late.
    pub sent: Option<Sent>,
    /// On whose behalf (KIP-447); nobody's before v3.
    pub committer: Committer,
    /// Of topics that exist: the broker has checked.
    pub offsets: Vec<NewOffset>,
}

/// A transaction has ended. Answered [`Reply::Done`], also when there was nothing to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndTransaction {
    /// Whose transaction.
    pub producer_id: ProducerId,
    /// The marker's: in `transaction.version` 2 the one after the transaction's.
    pub producer_epoch: ProducerEpoch,
    /// Of the transaction coordinator.
    pub coordinator_epoch: CoordinatorEpoch,
    /// Whether the offsets count.
    pub committed: bool,
    /// Kafka's `transaction.version` that the transaction was run under. From 2 on the marker's epoch is greater than
    /// the transaction's, so a late repetition can't end the next transaction (KIP-890).
    pub transaction_version: i32,
    /// When the transaction began, by its coordinator's clock: greater with each one of a producer. Tells a late repetition
    /// where all transactions have one epoch. `Timestamp(0)`: not known.
    pub transaction_start: Timestamp,
    /// When this epoch last aborted a transaction here, if an unclean election has followed and may have cut that marker off.
    pub last_abort: Option<Timestamp>,
}

/// How a transaction ended, as the log's marker says it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ended {
    /// Whose transaction.
    pub producer_id: ProducerId,
    /// The marker's.
    pub producer_epoch: ProducerEpoch,
    /// Of the transaction coordinator.
    pub coordinator_epoch: CoordinatorEpoch,
    /// Whether the offsets count.
    pub committed: bool,
    /// When the transaction began. Not stored; [`Timestamp::NONE`] if not known.
    pub transaction_start: Timestamp,
}

impl Group {
    pub(crate) fn verify_transaction(
        &self,
        ctx: &Ctx,
        request: &VerifyTransaction,
    ) -> Result<Outcome<Self>, Error> {
        let (id, epoch) = (request.producer_id, request.producer_epoch);
        if self.offsets.is_open(id, epoch)? {
            return Ok(Outcome::read(Reply::Verify(None)));
        }
        // Several offset commits of one transaction may ask at once: one permit is good for all of them.
        if let Some(verification) = self.offsets.verification(id, epoch) {
            return Ok(Outcome::read(Reply::Verify(Some(verification))));
        }
        let verification = Verification(ctx.entropy as u64);
        let record = Record::Verifying(id, epoch, verification);
        Ok(Outcome::write(vec![record], Reply::Verify(Some(verification))))
    }

    pub(crate) fn txn_commit(&self, ctx: &Ctx, request: TxnOffsetCommit) -> Result<Outcome<Self>, Error> {
        let (producer_id, producer_epoch) = (request.producer_id, request.producer_epoch);
        if !self.offsets.is_open(producer_id, producer_epoch)? {
            let verification = self.offsets.verification(producer_id, producer_epoch);
            let producers = &self.offsets.producers;
            if request.verification.is_some()
                && verification != request.verification
                && producers.may_have_forgotten(producer_id)
            {
                // It may have been evicted. The client repeats the request, which is verified again.
                return Err(Error::Unproven);
            }
            // One of an earlier epoch has lost its marker, and would share the outcome of this one.
            let has_earlier = self.offsets.open.contains_key(&producer_id);
            if has_earlier || verification.is_none() || verification != request.verification {
                return Err(Error::InvalidTxnState);
            }
        }
        // So may one that was open at an unclean election.
        if let Some(time) = self.config.unclean_election.filter(|time| *time <= ctx.now)
            && self.offsets.open.get(&producer_id).is_some_and(|open| open.began_by(time))
        {
            return Err(Error::InvalidTxnState);
        }
        self.check_txn_committer(&request)?;
        let mut records = Vec::new();
        if let Some(sent) = request.sent {
            let (is_taken, order) = self.offsets.order(producer_id, producer_epoch).judge(sent);
            records.push(Record::Ordered(producer_id, producer_epoch, order));
            if !is_taken {
                return Ok(Outcome::write(records, Reply::Refused(Error::Unproven)));
            }
        }
        let (results, offsets) = self.check_offsets(ctx.now, None, &request.group_id, request.offsets);
        records.extend(offsets.map(|(key, offset)| Record::TxnOffset {
            producer_id,
            producer_epoch,
            key,
            offset,
        }));
        Ok(Outcome::write(records, Reply::Partitions(results)))
    }

    /// A member that has been replaced must not move the new owner's progress back through its producer (KIP-447).
    fn check_txn_committer(&self, request: &TxnOffsetCommit) -> Result<(), Error> {
        let committer = &request.committer;
        // Clients before KIP-447 say nothing about themselves: their transactional id is all that fences them.
        let says_nothing =
            committer.epoch < 0 && committer.member_id.is_empty() && committer.instance_id.is_none();
        let checked = match self.groups.get(&request.group_id) {
            Some(GroupState::Share(_)) => Err(Error::GroupIdNotFound(request.group_id.to_string())),
            _ if says_nothing => Ok(()),
            Some(GroupState::Classic(group)) => group.check_committer(committer),
            Some(GroupState::Consumer(group)) => {
                let (member, instance) = (&committer.member_id, committer.instance_id.as_ref());
                group.check_commit(member, instance, committer.epoch, &request.offsets)
            }
            Some(GroupState::Streams(group)) => group.check_commit(committer, &request.offsets),
            None if committer.epoch < 0 => Ok(()),
            None if self.offsets.has_any(&request.group_id) => Err(Error::UnknownMemberId),
            None => Err(Error::IllegalGeneration),
        };
        // Producers have no word for a stale member epoch.
        checked
            .map_err(|error| if error == Error::StaleMemberEpoch { Error::IllegalGeneration } else { error })
    }

    pub(crate) fn end_transaction(&self, request: EndTransaction) -> Result<Outcome<Self>, Error> {
        let EndTransaction { producer_id, producer_epoch, coordinator_epoch, committed, .. } = request;
        let EndTransaction { transaction_version, transaction_start, .. } = request;
        if self.offsets.coordinator_epoch(producer_id).is_some_and(|newest| coordinator_epoch < newest) {
            return Err(Error::TransactionCoordinatorFenced);
        }
        if transaction_start > Timestamp(0) && transaction_start <= self.offsets.last_ended(producer_id) {
            // Held up on its way, while a second one ended the transaction: what is open now is the next.
            return Ok(Outcome::read(Reply::Done));
        }
        if let Some(open) = self.offsets.open.get(&producer_id)
            && (producer_epoch < open.producer_epoch
                || transaction_version >= 2 && producer_epoch == open.producer_epoch)
        {
            return Err(Error::InvalidProducerEpoch);
        }
        let has_lost_marker = |open: &OpenTransaction| {
            request.last_abort.is_some_and(|time| open.began_by(time))
                || producer_epoch.0
                    > open.producer_epoch.0.saturating_add(i16::from(transaction_version >= 2))
        };
        // An operator's marker tells no start. It is written as it is, unless the transaction that it was meant for has ended.
        if let (Timestamp(0), Some(found_at)) = (transaction_start, request.last_abort)
            && self.offsets.open.get(&producer_id).is_some_and(|open| !open.began_by(found_at))
        {
            return Err(Error::InvalidTxnState);
        }
        let open = self.offsets.open.get(&producer_id).filter(|_| transaction_start > Timestamp(0));
        let committed = committed && !open.is_some_and(has_lost_marker);
        // Written also if nothing is open here: an owner that has lost this shard without knowing it has not seen the
        // transaction. Only the log can tell it so, and "done" would leave the offsets undecided for ever.
        let ended = Ended { producer_id, producer_epoch, coordinator_epoch, committed, transaction_start };
        Ok(Outcome::write(vec![Record::TxnEnded(ended)], Reply::Done))
    }
}

impl OpenTransaction {
    fn began_by(&self, time: Timestamp) -> bool {
        self.offsets.values().any(|placed| placed.offset.commit_timestamp <= time)
    }
}

impl Offsets {
    /// Whether this producer's transaction has written here.
    ///
    /// Errors: [`Error::InvalidProducerEpoch`] if a newer epoch of the producer is known.
    fn is_open(&self, id: ProducerId, epoch: ProducerEpoch) -> Result<bool, Error> {
        let open = self.open.get(&id).map(|open| open.producer_epoch);
        let newest = self.producers.get(id).map(|producer| producer.epoch).max(open);
        if newest.is_some_and(|newest| epoch < newest) {
            return Err(Error::InvalidProducerEpoch);
        }
        Ok(open == Some(epoch))
    }

    fn verification(&self, id: ProducerId, epoch: ProducerEpoch) -> Option<Verification> {
        let (of, verification) = self.producers.get(id)?.verification?;
        (of == epoch).then_some(verification)
    }

    fn coordinator_epoch(&self, id: ProducerId) -> Option<CoordinatorEpoch> {
        self.producers.get(id).map(|producer| producer.coordinator_epoch)
    }

    /// When the last of its transactions began that has ended here, as far as this owner saw it.
    fn last_ended(&self, id: ProducerId) -> Timestamp {
        self.producers.get(id).map_or(Timestamp::NONE, |producer| producer.last_ended)
    }

    fn order(&self, id: ProducerId, epoch: ProducerEpoch) -> Order {
        let producer = self.producers.get(id).filter(|producer| producer.epoch == epoch);
        let mut order = producer.map(|producer| producer.order).unwrap_or_default();
        if self.producers.may_have_forgotten(id) {
            order.written();
        }
        order
    }

    pub(crate) fn apply_ordered(&mut self, id: ProducerId, epoch: ProducerEpoch, order: Order) {
        self.producers.update(id, &self.open, |producer| {
            if let Some(known) = producer.enter(epoch) {
                *known = order;
            }
        });
    }

    pub(crate) fn apply_verifying(
        &mut self,
        id: ProducerId,
        epoch: ProducerEpoch,
        verification: Verification,
    ) {
        self.producers.update(id, &self.open, |producer| producer.verification = Some((epoch, verification)));
    }

    pub(crate) fn apply_pending(
        &mut self,
        id: ProducerId,
        epoch: ProducerEpoch,
        key: &PartitionKey,
        offset: &Arc<CommittedOffset>,
    ) {
        self.written += 1;
        let placed = Placed {
            written: self.written,
            offset: offset.clone(),
            is_void: false,
            changed: offset.commit_timestamp,
        };
        let key = self.interned(key);
        self.undecided.insert((key.clone(), id));
        let new = OpenTransaction { producer_epoch: epoch, offsets: OrdMap::new() };
        let open = self.open.entry(id).or_insert(new);
        open.producer_epoch = epoch;
        open.offsets.insert(key, placed);
        self.producers.update(id, &self.open, |producer| {
            if let Some(order) = producer.enter(epoch) {
                order.written();
            }
        });
    }

    pub(crate) fn apply_end(&mut self, config: &Config, end: &Ended) {
        let open = self.open.remove(&end.producer_id);
        if end.coordinator_epoch == FORGOTTEN && open.is_none() {
            return self.producers.note_forgotten(end.producer_id);
        }
        // With an epoch for each transaction the next one is often being verified when the last one's marker comes.
        let ended = open.as_ref().map_or(end.producer_epoch, |open| open.producer_epoch);
        self.producers.update(end.producer_id, &self.open, |producer| {
            if let Some(order) = producer.enter(end.producer_epoch) {
                order.ended(end.committed);
            }
            producer.coordinator_epoch = producer.coordinator_epoch.max(end.coordinator_epoch);
            producer.last_ended = producer.last_ended.max(end.transaction_start);
            producer.verification = producer.verification.filter(|(epoch, _)| *epoch > ended);
        });
        let Some(open) = open else { return };
        for (key, placed) in open.offsets {
            self.undecided.remove(&(key.clone(), end.producer_id));
            // What was written later, by anybody, stays.
            let is_newer = |earlier: &Placed| placed.written > earlier.written;
            if end.committed && !placed.is_void && self.committed.get(&key).is_none_or(is_newer) {
                self.place(config, &key, placed);
            }
        }
    }
}
