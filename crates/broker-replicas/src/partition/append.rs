//! What producers append.
//!
//! A batch goes into the log during the call that brought it, so that the order of calls is the order in the log. Only the
//! first of a transaction can't: its coordinator is asked, by whoever gets [`Asked`], and it and what its producer sends
//! meanwhile wait here in their order.

use semel_model::causes::one_line;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::MutexGuard;
use semel_kafka_wire::ErrorCode;
use semel_model::{Offset, Timestamp};
use semel_partition::Acks;
use semel_record::{Batch, refused_records, validate_produced_with};
use semel_store::{
    ToWrite,
    produced::{self, Produced, Taken, Verified},
};
use tokio::sync::oneshot;

use super::{DiskStore, Partition, State};
use crate::{
    failure::Failure,
    topic_settings::{Durability, TopicSettings},
    waiters::AckWait,
};

pub use semel_store::{Claim, Protocol};

/// Where an append went, and what is left to wait for.
pub struct Appended {
    /// Of its first record.
    pub base_offset: Offset,
    /// [`Timestamp::NONE`] unless the topic stamps records.
    pub append_time: Timestamp,
    /// Of its partition.
    pub log_start_offset: Offset,
    /// With acks=all, until the high watermark has passed the batch; `None` if it has, or nobody waits.
    pub ack: Option<AckWait>,
}

/// What became of a batch.
pub enum Append {
    /// It is in the log.
    Done(Appended),
    /// It waits for its transaction's coordinator.
    Waiting {
        /// How that ends. Always answered.
        outcome: oneshot::Receiver<Result<Appended, Failure>>,
        /// Set if it is the caller who has to ask.
        asked: Option<Asked>,
    },
}

/// The end of [`Append::Waiting`].
pub async fn appended(outcome: oneshot::Receiver<Result<Appended, Failure>>) -> Result<Appended, Failure> {
    outcome.await.unwrap_or_else(|_| {
        Err(Failure::new(ErrorCode::NotLeaderOrFollower, "the partition left this broker before the append"))
    })
}

/// Whom to tell what became of a batch that waited.
pub(super) type Waiter = oneshot::Sender<Result<Appended, Failure>>;

/// A question to a coordinator. Dropped without an answer, it counts as one that could not be asked.
pub struct Asked {
    /// Where the batch waits.
    pub partition: Arc<Partition>,
    /// The transaction and its producer.
    pub asked: produced::Asked,
    answered: bool,
}

impl Asked {
    /// Goes on with what waits: `Ok` if the coordinator has the partition in the ongoing transaction. Gives the next
    /// question, if there is one.
    pub fn answer(mut self, answer: Result<(), Failure>) -> Option<Self> {
        self.answered = true;
        self.partition.settle(&self, answer)
    }
}

impl Drop for Asked {
    fn drop(&mut self) {
        if self.answered {
            return;
        }
        let gone =
            || Failure::new(ErrorCode::NotEnoughReplicas, "the transaction's coordinator was not asked");
        let mut next = self.partition.settle(self, Err(gone()));
        while let Some(asked) = next {
            next = asked.answer(Err(gone()));
        }
    }
}

impl Partition {
    /// Checks what a producer sent and appends it. The order of calls is the order in the log, per producer also while a
    /// transaction's coordinator is asked.
    ///
    /// `claim` is the transaction that the request names; without it nobody can be asked, and a batch that would open a
    /// transaction is refused.
    pub fn append(
        self: &Arc<Self>,
        records: Bytes,
        acks: Acks,
        claim: Option<&Arc<Claim>>,
        now: Timestamp,
    ) -> Result<Append, Failure> {
        let settings = self.settings.load();
        let limits = settings.limits(now);
        let batch =
            validate_produced_with(records.clone(), &limits, settings.compressed).map_err(|refusal| {
                let culprits = refused_records(records, &limits, &refusal).into_iter();
                Failure {
                    records: culprits.map(|(index, why)| (index, why.to_string())).collect(),
                    ..refusal.into()
                }
            })?;
        let batch = prepared(batch, &settings, now)?;
        let mut state = self.lock();
        let State { store, verifications, .. } = &mut *state;
        let is_new = batch.header.is_idempotent() && !store.replica.knows_producer(batch.header.producer_id);
        // One that does not lead says that instead, so that the client looks for the leader.
        if is_new && store.replica.role() == semel_partition::RoleKind::Leader {
            self.metrics.producers.admit()?;
        }
        let mut waits = None;
        let taken = store.produce(
            verifications,
            Produced { batch, acks, claim: claim.cloned(), now },
            || {
                let (waiter, outcome) = oneshot::channel();
                waits = Some(outcome);
                waiter
            },
            &mut |store, to| self.write(store, to),
        )?;
        match taken {
            Taken::Done(appended) => {
                let appended = self.appended(&state, appended, acks, &settings);
                self.unlock(state, &settings);
                Ok(Append::Done(appended))
            }
            Taken::Waits(asked) => {
                // There is one: it was made for this batch.
                let outcome = waits.unwrap_or_else(|| oneshot::channel().1);
                Ok(Append::Waiting { outcome, asked: asked.map(|asked| self.asked(asked)) })
            }
        }
    }

    fn asked(self: &Arc<Self>, asked: produced::Asked) -> Asked {
        Asked { partition: self.clone(), asked, answered: false }
    }

    /// Goes on with what waits for an answer, which is there or will not come.
    fn settle(self: &Arc<Self>, asked: &Asked, answer: Result<(), Failure>) -> Option<Asked> {
        let settings = self.settings.load();
        let mut state = self.lock();
        let State { store, verifications, .. } = &mut *state;
        let put = &mut |store: &mut DiskStore, to: ToWrite<'_>| self.write(store, to);
        let Verified { ended, next } = store.verified(verifications, &asked.asked, answer, put);
        for (waiter, acks, outcome) in ended {
            let outcome = outcome.map(|appended| self.appended(&state, appended, acks, &settings));
            // Whoever waited may have gone; the batch is in the log all the same.
            let _ = waiter.send(outcome);
        }
        self.unlock(state, &settings);
        next.map(|asked| self.asked(asked))
    }

    /// What the producer is told, and what it waits for; under the lock.
    fn appended(
        &self,
        state: &State,
        appended: produced::Appended,
        acks: Acks,
        settings: &TopicSettings,
    ) -> Appended {
        let produced::Appended { base_offset, end_offset, append_time, is_duplicate } = appended;
        if is_duplicate {
            self.metrics.duplicates.inc();
        }
        let high_watermark = state.store.replica.high_watermark();
        Appended {
            base_offset,
            append_time: if settings.append_time { append_time } else { Timestamp::NONE },
            log_start_offset: state.store.replica.log_start_offset(),
            ack: (acks == Acks::All && high_watermark < end_offset)
                .then(|| self.waiters.until_high_watermark(end_offset)),
        }
    }

    /// One write to the log and the replica's note of it; under the lock.
    pub(super) fn write(&self, store: &mut DiskStore, to: ToWrite<'_>) -> Result<(), Failure> {
        let ToWrite { batch, marker, base_offset, leader_epoch, now } = to;
        let written = self.directory().writing(|| store.write(batch, marker, base_offset, leader_epoch, now));
        let written = written.map_err(|error| {
            if let Some(error) = error.pending_acks() {
                self.waiters.fail(error);
            }
            match error.storage() {
                Some(cause) => self.directory().trouble(cause),
                None => self.note_if_broken(store),
            }
            Failure::new(error.code(), one_line(&error))
        })?;
        self.directory().fine();
        self.metrics.appended(batch.bytes.len(), batch.header.record_count);
        if let Some(high_watermark) = written.high_watermark {
            self.waiters.moved(high_watermark);
        }
        Ok(())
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
            Durability::Fsync => self.directory().flusher.make_durable(self.id, self),
            Durability::Interval if unflushed >= settings.flush_messages => {
                self.directory().flusher.enqueue(self)
            }
            Durability::Interval | Durability::Os => {}
        }
    }
}

/// What the topic does to a batch before it is stored: another codec, the broker's time.
fn prepared(batch: Batch, settings: &TopicSettings, now: Timestamp) -> Result<Batch, Failure> {
    let batch = match settings.compression {
        Some(to) if batch.header.attributes.codec()? != to.codec => {
            let limits = settings.limits(now);
            let batch = batch.recompress(to, &limits.decode)?;
            if batch.bytes.len() > limits.message_bytes_max {
                return Err(Failure::new(
                    ErrorCode::MessageTooLarge,
                    format!(
                        "batch of {} bytes after recompression exceeds max.message.bytes {}",
                        batch.bytes.len(),
                        limits.message_bytes_max
                    ),
                ));
            }
            batch
        }
        _ => batch,
    };
    Ok(if settings.append_time { batch.with_append_time(now) } else { batch })
}
