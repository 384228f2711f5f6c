//! What producers append.
//!
//! A batch goes into the log during the call that brought it, so that the order of calls is the order in the log. Only the
//! first of a transaction can't: its coordinator is asked, by whoever gets [`Asked`], and it and what its producer sends
//! meanwhile wait here in their order.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::MutexGuard;
use semel_kafka_wire::ErrorCode;
use semel_log::ReadError;
use semel_model::{LeaderEpoch, Offset, ProducerId, Timestamp, causes::one_line};
pub use semel_partition::idempotency::Duplicate;
use semel_partition::{Acks, idempotency::Rejection};
use semel_record::{BatchHeader, idempotency::Inspected};
use semel_runtime::budget::{Permit, Principal};
pub use semel_store::{Claim, Protocol};
use semel_store::{
    Refusal, ToWrite,
    produced::{self, Conditions, KafkaClient, ProduceOptions, Produced, Taken, Verified},
};
use tokio::sync::oneshot;

use super::{
    DiskStore, Partition, ReplicaFaults, SiblingKeys, Siblings, State, admission::Admission,
    partitioners::Followed, validation::BatchCheck,
};
use crate::{
    failure::Failure,
    topic_settings::{Durability, TopicSettings},
    waiters::AckWait,
};

/// What a request demands of its batch's append, beside what the records' headers do.
#[derive(Clone, Copy, Debug, Default)]
pub struct Demands {
    /// The offset that its first record must get.
    pub expected_offset: Option<Offset>,
    /// Its headers `idempotency-key` are given as keys: refuse it if they are not checked.
    pub requires_keys: bool,
}

/// Who sends a batch, and what its request says of the append.
#[derive(Clone, Copy)]
pub struct AppendOptions<'a> {
    /// Whose shares it takes.
    pub principal: &'a Principal,
    /// A Kafka client's connection, and whether the client is librdkafka. The store recognizes resent batches by them.
    pub connection: Option<(u64, bool)>,
    /// Whom to ask about keys that may be in another partition.
    pub siblings: Option<&'a dyn Siblings>,
    /// Whether the request has kept a worker for long already.
    pub is_slow: bool,
    /// What the response waits for.
    pub acks: Acks,
    /// The transaction that the request names. Without it no coordinator can be asked, and a batch that would open one is refused.
    pub claim: Option<&'a Arc<Claim>>,
    /// The request's conditions.
    pub demands: Demands,
    /// Store every record whatever its idempotency key, and remember the keys. For a copy of a log, where a key may have been used again.
    pub keeps_duplicates: bool,
    /// Refuse the batch unless this replica leads in that epoch. A batch that then waits for its coordinator is not checked again.
    pub leader_epoch: Option<LeaderEpoch>,
    /// When the request came.
    pub now: Timestamp,
}

/// Where a batch stands in the log.
#[derive(Clone, Debug)]
pub struct Stored {
    /// Of its first record; if it took no offsets, of that record's original.
    pub base_offset: Offset,
    /// [`Timestamp::NONE`] unless the topic stamps records.
    pub append_time: Timestamp,
    /// Of its partition.
    pub log_start_offset: Offset,
    /// Its records that were dropped for their idempotency keys, in order.
    pub duplicates: Vec<Duplicate>,
}

/// The answer to a batch's producer, and what is left to wait for.
pub struct Appended {
    /// A refusal is here if it rests on records that are not committed yet.
    pub answer: Result<Stored, Failure>,
    /// Until the high watermark has passed what the answer rests on; `None` if it has, or nobody waits.
    pub ack: Option<AckWait>,
    /// Set for a refusal that a replaced leader must not give: it holds if the partition has this leadership at the read index.
    pub unconfirmed: Option<(Arc<Partition>, LeaderEpoch)>,
}

/// What became of a batch.
pub enum Append {
    /// It is decided.
    Done(Appended),
    /// It waits for its transaction's coordinator.
    Waiting {
        /// How that ends. Always answered.
        outcome: oneshot::Receiver<Result<Appended, Failure>>,
        /// Set if it is the caller who has to ask.
        asked: Option<Asked>,
    },
}

/// Why a batch is not in the log, with what the partition does about that.
#[derive(Clone)]
struct NotAppended {
    failure: Failure,
    /// The high watermark from which on the refusal is final.
    final_at: Offset,
    /// The offset that a conditional append named.
    expected_offset: Option<Offset>,
    /// Set if the key index or the log could not be read.
    unread: Option<Arc<ReadError>>,
}

impl From<Failure> for NotAppended {
    fn from(failure: Failure) -> Self {
        Self { failure, final_at: Offset::ZERO, expected_offset: None, unread: None }
    }
}

impl From<Refusal> for NotAppended {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Rejected(rejection) => Self {
                final_at: rejection.final_at(),
                expected_offset: rejection.expected_offset(),
                ..Failure::from(rejection).into()
            },
            Refusal::Read(error) => {
                let failure = Failure::new(ErrorCode::KafkaStorageError, one_line(&error));
                Self { unread: Some(Arc::new(error)), ..failure.into() }
            }
            refusal => Failure::from(refusal).into(),
        }
    }
}

/// The end of [`Append::Waiting`].
pub async fn appended(outcome: oneshot::Receiver<Result<Appended, Failure>>) -> Result<Appended, Failure> {
    outcome.await.unwrap_or_else(|_| {
        Err(Failure::new(
            ErrorCode::NotLeaderOrFollower,
            "the partition was removed from this broker before the append",
        ))
    })
}

/// Whom to tell what became of a batch that waited, and its memory.
pub(super) type Waiter = (oneshot::Sender<Result<Appended, Failure>>, Option<Permit>);

/// A question to a coordinator. Dropped without an answer, it counts as one that could not be asked.
pub struct Asked {
    /// Where the batch waits.
    pub partition: Arc<Partition>,
    /// The transaction and its producer.
    pub asked: produced::Asked,
    principal: Principal,
    answered: bool,
}

impl Asked {
    /// Goes on with what waits: `Ok` if the coordinator has the partition in the ongoing transaction. Gives the next
    /// question, if there is one.
    pub fn answer(mut self, answer: Result<(), Failure>) -> Option<Self> {
        self.answered = true;
        Appender(&self.partition).settle(&self, answer)
    }
}

impl Drop for Asked {
    fn drop(&mut self) {
        if self.answered {
            return;
        }
        let gone = || {
            Failure::new(
                ErrorCode::NotEnoughReplicas,
                "the transaction was not verified with its coordinator",
            )
        };
        let mut next = Appender(&self.partition).settle(self, Err(gone()));
        while let Some(asked) = next {
            next = asked.answer(Err(gone()));
        }
    }
}

/// Appends producers' batches to a partition.
pub struct Appender<'a>(pub &'a Arc<Partition>);

impl Appender<'_> {
    /// Checks what a producer sent and appends it. The order of calls is the order in the log, per producer also while a
    /// transaction's coordinator is asked.
    pub fn append(&self, records: &Bytes, options: AppendOptions<'_>) -> Result<Append, Failure> {
        let AppendOptions { principal, connection, acks, claim, demands, now, .. } = options;
        let (settings, admission) = (self.0.settings.load(), Admission { partition: self.0, principal });
        let mut followed = Followed::new(self.0.id.partition, settings.partitions, records, &options);
        let (Inspected { batch, keys, placement, .. }, faults) = BatchCheck {
            partition: self.0,
            settings: &settings,
            records,
            options,
            has_partitioner: followed.is_open,
        }
        .run(&mut followed)?;
        let placement = demands.expected_offset.map_or(placement, |offset| placement.and(offset, 0));
        let elsewhere = match (options.siblings, keys.as_deref()) {
            (Some(siblings), Some(keys @ [_, ..])) => {
                Some(SiblingKeys(self.0).find(siblings, &followed, now, &batch.header, keys)?)
            }
            _ => None,
        };
        let conditions = Conditions { keys, placement, requires_keys: demands.requires_keys, elsewhere };
        let mut produced = Produced { batch, acks, claim: claim.cloned(), now, conditions };
        let mut state = self.0.lock();
        state.store.log.prefetch();
        if options.leader_epoch.is_some_and(|epoch| epoch != state.store.replica.leader_epoch()) {
            return Err(Failure::new(ErrorCode::FencedLeaderEpoch, "the partition has had another leader"));
        }
        let memory = admission.admit_waiting(&state, &mut produced)?;
        // The store then looks up no keys. A batch that waits for its coordinator is written elsewhere, and is checked like any other.
        let unchecked_keys = (options.keeps_duplicates && memory.is_none())
            .then(|| produced.conditions.keys.replace(Vec::new()));
        let batch = &produced.batch;
        let State { store, verifications, moved_keys, reserved, retrying, .. } = &mut *state;
        let (producer_id, refused) = (batch.header.producer_id, &self.0.metrics.refused);
        let is_new = batch.header.is_idempotent() && !store.replica.knows_producer(producer_id);
        // One that does not lead says that instead, so that the client looks for the leader.
        if is_new && store.replica.role() == semel_partition::RoleKind::Leader {
            if store.may_have_overtaken(verifications, &batch.header, || {
                refused.was_early(principal, producer_id)
            }) {
                let why = format!(
                    "producer {producer_id} is unknown to this partition: it must send its first unacknowledged batch again"
                );
                return Err(Failure::new(ErrorCode::NotEnoughReplicas, why));
            }
            self.0.metrics.producers.admit(
                principal,
                self.0.id.topic,
                store.replica.active_producers().len(),
            )?;
        }
        admission.admit_keys(store);
        let mut waits = None;
        let waiter = || {
            let (waiter, outcome) = oneshot::channel();
            waits = Some(outcome);
            (waiter, memory)
        };
        let put = &mut |store: &mut DiskStore, to: ToWrite<'_>| {
            let Some(keys) = &unchecked_keys else {
                return Ok(admission.write(store, moved_keys, reserved, to)?);
            };
            if let Some(Err(full)) = store.log.keys().map(|index| index.admit()) {
                return Err(Refusal::from(Rejection::KeysFull(full.to_string())).into());
            }
            Ok(admission.write(store, moved_keys, reserved, ToWrite { keys: keys.as_deref(), ..to })?)
        };
        let may_resend = || {
            connection.is_some_and(|(_, is_librdkafka)| is_librdkafka)
                || refused.was_rejected(principal, producer_id, self.0.clock.monotonic())
        };
        let kafka = connection.map(|(connection, _)| KafkaClient { connection, may_resend: &may_resend });
        let header = batch.header;
        let mut veto = faults.map(|faults| {
            move |duplicates: &[Duplicate]| {
                let Some(refusal) = faults.refusal(duplicates) else { return Ok(()) };
                let metrics = &self.0.metrics;
                let counter = if refusal.code.retriable() {
                    &metrics.schema_unchecked
                } else {
                    &metrics.schema_invalid
                };
                counter.inc();
                metrics.registry_outage.note(&faults, &refusal, self.0.clock.monotonic());
                retrying.note(&header, &refusal, self.0.clock.monotonic());
                Err(NotAppended::from(refusal))
            }
        });
        let options = ProduceOptions { kafka, veto: veto.as_mut().map(|veto| veto as _) };
        let taken = store.produce(verifications, produced, options, waiter, put);
        let outcome = match taken {
            Ok(Taken::Done(appended)) => Ok(appended),
            Ok(Taken::Waits(asked)) => {
                // There is one: it was made for this batch.
                let outcome = waits.unwrap_or_else(|| oneshot::channel().1);
                return Ok(Append::Waiting {
                    outcome,
                    asked: asked.map(|asked| self.asked(principal, asked)),
                });
            }
            Err(refused) => Err(refused),
        };
        let appended = self.answer(&mut state, producer_id, outcome, acks, &settings)?;
        self.0.unlock(state, &settings);
        Ok(Append::Done(appended))
    }

    fn asked(&self, principal: &Principal, asked: produced::Asked) -> Asked {
        Asked { partition: self.0.clone(), asked, principal: principal.clone(), answered: false }
    }

    /// Goes on with what waits for an answer, which is there or will not come.
    fn settle(&self, asked: &Asked, answer: Result<(), Failure>) -> Option<Asked> {
        let settings = self.0.settings.load();
        let mut state = self.0.lock();
        let State { store, verifications, moved_keys, reserved, .. } = &mut *state;
        let admission = Admission { partition: self.0, principal: &asked.principal };
        admission.admit_keys(store);
        let put = &mut |store: &mut DiskStore, to: ToWrite<'_>| {
            Ok(admission.write(store, moved_keys, reserved, to)?)
        };
        let Verified { ended, next } =
            store.verified(verifications, &asked.asked, answer.map_err(NotAppended::from), put);
        for ((waiter, _memory), acks, outcome) in ended {
            let outcome = self.answer(&mut state, asked.asked.question.producer_id, outcome, acks, &settings);
            // Whoever waited may have gone; the batch is in the log all the same.
            let _ = waiter.send(outcome);
        }
        self.0.unlock(state, &settings);
        next.map(|next| self.asked(&asked.principal, next))
    }

    /// What the producer is told, and what it waits for; under the lock.
    fn answer(
        &self,
        state: &mut State,
        producer_id: ProducerId,
        outcome: Result<produced::Appended, NotAppended>,
        acks: Acks,
        settings: &TopicSettings,
    ) -> Result<Appended, Failure> {
        let appended = match outcome {
            Ok(appended) => appended,
            Err(mut refused) => {
                state.retrying.excuse(producer_id, &mut refused.failure, self.0.clock.monotonic());
                return self.refuse(state, refused, acks);
            }
        };
        let ack = self.0.ack_at(state, appended.acknowledged_at(acks));
        let produced::Appended { base_offset, append_time, is_duplicate, duplicates, .. } = appended;
        if is_duplicate {
            self.0.metrics.duplicates.inc();
        } else if !duplicates.is_empty() {
            self.0.metrics.duplicates_dropped.inc_by(duplicates.len() as u64);
            state.duplicates_dropped += duplicates.len() as u64;
        }
        let stored = Stored {
            base_offset,
            append_time: if settings.append_time { append_time } else { Timestamp::NONE },
            log_start_offset: state.store.replica.earliest_offset(),
            duplicates,
        };
        Ok(Appended { answer: Ok(stored), ack, unconfirmed: None })
    }

    /// With acks=all a refusal is held back until no other leader can answer otherwise; under the lock.
    fn refuse(&self, state: &State, refused: NotAppended, acks: Acks) -> Result<Appended, Failure> {
        let NotAppended { failure, final_at, expected_offset, unread } = refused;
        if let Some(error) = unread {
            ReplicaFaults(self.0).read_failed(&error);
        }
        if acks != Acks::All {
            return Err(failure);
        }
        let replica = &state.store.replica;
        // The batches that this leader misses may have gone to a successor too, and clients take a sequence error for a loss.
        let is_out_of_order = failure.code == ErrorCode::OutOfOrderSequenceNumber;
        let missing = if is_out_of_order { Some(replica.log_end_offset().next()) } else { expected_offset };
        let is_doubtful = missing.is_some_and(|offset| replica.may_lie_with_a_successor(offset));
        let unconfirmed = is_doubtful.then(|| (self.0.clone(), replica.leader_epoch()));
        match (self.0.ack_at(state, final_at), unconfirmed) {
            (None, None) => Err(failure),
            (ack, unconfirmed) => Ok(Appended { answer: Err(failure), ack, unconfirmed }),
        }
    }
}

impl Partition {
    /// The records that it dropped for their idempotency keys since it was opened.
    pub fn duplicates_dropped(&self) -> u64 {
        self.lock_untimed().duplicates_dropped
    }

    /// The wait for that high watermark; `None` if it is reached.
    pub(super) fn ack_at(&self, state: &State, high_watermark: Offset) -> Option<AckWait> {
        let is_behind = state.store.replica.high_watermark() < high_watermark;
        is_behind.then(|| self.waiters.until_high_watermark(high_watermark))
    }

    /// One write to the log and the replica's note of it; under the lock.
    pub(super) fn write(&self, store: &mut DiskStore, to: ToWrite<'_>) -> Result<(), Failure> {
        let (directory, is_coordinated) = (self.directory(), self.is_coordinated(&to.batch.header));
        if !is_coordinated {
            directory.admit_append()?;
            super::ReaderHolds(self).admit_append()?;
        }
        let written = directory.appending(is_coordinated, || store.write(to));
        let written = written.map_err(|error| {
            if let Some(error) = error.pending_acks() {
                self.waiters.fail(error);
            }
            match error.storage() {
                Some(cause) => {
                    ReplicaFaults(self).note_storage_failure(Some(store.replica.log_end_offset()), cause);
                    directory.append_failed(cause, to.batch.bytes.len());
                    directory.trouble(cause);
                }
                None => ReplicaFaults(self).note_if_broken(store),
            }
            Failure::new(error.code(), one_line(&error))
        })?;
        self.metrics.appended(to.batch.bytes.len(), to.batch.header.record_count);
        if let Some(high_watermark) = written.high_watermark {
            self.waiters.moved(high_watermark);
        }
        Ok(())
    }

    /// Whether a batch is a coordinator's: a record of its topic, or a transaction's marker.
    pub(super) fn is_coordinated(&self, header: &BatchHeader) -> bool {
        header.attributes.is_control() || self.topic.is_internal()
    }

    /// Lets the lock go after something was appended, and sees to it that it is synced.
    pub(super) fn unlock(self: &Arc<Self>, state: MutexGuard<'_, State>, settings: &TopicSettings) {
        // The replica's own view: a change of the topic's durability reaches it first.
        let (durability, unflushed) = (state.store.replica.config().durability, state.store.log.unflushed());
        let leads = state.store.replica.role() == semel_partition::RoleKind::Leader;
        drop(state);
        // A follower has nothing to report before its sync.
        if leads || durability != Durability::Fsync {
            self.subscribers.tell();
        }
        match durability {
            Durability::Fsync => self.directory().flusher.make_durable(self),
            Durability::Interval if unflushed >= settings.flush_messages => {
                self.directory().flusher.enqueue(self)
            }
            Durability::Interval | Durability::Os => {}
        }
    }
}
