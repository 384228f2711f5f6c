//! What producers append. Most of it goes into the log at once; the first batch of a transaction waits until its coordinator
//! has answered, and what its producer sends meanwhile waits behind it, in order (KIP-890).

mod kafka;

use std::{collections::VecDeque, sync::Arc};

use semel_env::Disk;
use semel_model::{LeaderEpoch, Offset, Timestamp};
use semel_partition::{
    Acks, AppendContext, Error, Held, Question, RoleKind, Settled, TransactionVerification, Verdict,
    Verifications,
    idempotency::{Duplicate, Rejection},
};
use semel_record::{Batch, BatchHeader, idempotency::Placement};

pub use crate::once::{Conditions, Elsewhere};
use crate::{
    Store,
    coordinated::{Put, Refusal, ToWrite},
    once::{Deduplicated, are_all},
};

/// How a producer takes partitions into its transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    /// It adds them itself; the broker only asks whether it has (Produce before version 11).
    Verify,
    /// The same, and it knows TRANSACTION_ABORTABLE (version 11).
    VerifyAbortable,
    /// The broker adds them, and each transaction has its own epoch (from version 12 on; `transaction.version` 2).
    Add,
}

impl Protocol {
    const fn verified(self) -> TransactionVerification {
        match self {
            Self::Verify | Self::VerifyAbortable => TransactionVerification::Verified,
            Self::Add => TransactionVerification::VerifiedWithEpochBump,
        }
    }

    const fn not_verified(self) -> TransactionVerification {
        match self {
            Self::Verify | Self::VerifyAbortable => TransactionVerification::Missing,
            Self::Add => TransactionVerification::NotAdded,
        }
    }
}

/// Whose transaction a request says that it belongs to: whom to ask.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claim {
    /// `transactional.id`.
    pub transactional_id: String,
    /// How its producer speaks.
    pub protocol: Protocol,
}

/// A batch that waits. `W` is whom to tell.
#[derive(Clone, Debug)]
pub struct Work<W> {
    produced: Produced,
    waiter: W,
}

/// A batch as a request brought it.
#[derive(Clone, Debug)]
pub struct Produced {
    /// It has passed [`semel_record::validate_produced`].
    pub batch: Batch,
    /// What its producer waits for.
    pub acks: Acks,
    /// The transaction that the request names. Without it nobody can be asked, and a batch that would open a transaction is
    /// refused.
    pub claim: Option<Arc<Claim>>,
    /// When it came.
    pub now: Timestamp,
    /// Its idempotency keys, and where it may land.
    pub conditions: Conditions,
}

/// What applies to a batch besides its own [`Conditions`].
pub struct ProduceOptions<'a, E> {
    /// Set if it came by Kafka's protocol.
    pub kafka: Option<KafkaClient<'a>>,
    /// It is not called for a batch that stores nothing anyway, such as a retry.
    pub veto: Option<Veto<'a, E>>,
}

/// May refuse a batch, given those of its records that are stored already.
pub type Veto<'a, E> = &'a mut dyn FnMut(&[Duplicate]) -> Result<(), E>;

/// The Kafka client that has sent a batch.
#[derive(Clone, Copy)]
pub struct KafkaClient<'a> {
    /// It must differ from that of an earlier batch whose response the client may lack.
    pub connection: u64,
    /// Whether the producer may send such a batch again under a new epoch, as librdkafka does.
    pub may_resend: &'a dyn Fn() -> bool,
}

/// Where a batch stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Appended {
    /// Of its first record; if it took no offsets, of that record's original.
    pub base_offset: Offset,
    /// Exclusive. With acks=all its producer waits until the high watermark is there.
    pub end_offset: Offset,
    /// Of its append, for topics that stamp records.
    pub append_time: Timestamp,
    /// It was there already: its producer's sequence shows that this is a retry.
    pub is_duplicate: bool,
    /// Its records that were dropped for their idempotency keys, in order.
    pub duplicates: Vec<Duplicate>,
}

impl Appended {
    /// The high watermark at which its producer is answered. A duplicate waits for its original whatever `acks` is: only that
    /// record is there to be lost.
    #[must_use]
    pub fn acknowledged_at(&self, acks: Acks) -> Offset {
        match acks {
            Acks::All => self.end_offset,
            Acks::Leader => end_of_originals(&self.duplicates),
            Acks::None => Offset::ZERO,
        }
    }

    /// Of a batch that takes no offsets, as all its records are `duplicates`.
    fn of_originals(stored_at: Option<Offset>, duplicates: Vec<Duplicate>) -> Self {
        Self {
            base_offset: stored_at.or(duplicates.first().map(|one| one.first_offset)).unwrap_or(Offset::ZERO),
            end_offset: end_of_originals(&duplicates),
            append_time: Timestamp::NONE,
            is_duplicate: false,
            duplicates,
        }
    }
}

fn end_of_originals(duplicates: &[Duplicate]) -> Offset {
    duplicates.iter().map(|one| one.first_offset.next()).max().unwrap_or(Offset::ZERO)
}

/// A question to a transaction's coordinator. Its answer must come to [`Store::verified`], whatever happens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Asked {
    /// What the partition makes of the answer.
    pub question: Question,
    /// Whom to ask, and how.
    pub claim: Arc<Claim>,
}

/// What became of a batch at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Taken {
    /// It is in the log.
    Done(Appended),
    /// It waits for its transaction's coordinator; `Some` if that must be asked for it.
    Waits(Option<Asked>),
}

/// What an answer of the coordinator brought.
#[derive(Debug)]
pub struct Verified<W, E> {
    /// Those that waited, in order, with what became of each.
    pub ended: Vec<(W, Acks, Result<Appended, E>)>,
    /// The next question, if there is one.
    pub next: Option<Asked>,
}

impl<D: Disk> Store<D> {
    /// Checks a producer's batch and appends it, or keeps it in `verifications` for the one whom `waiter` makes. The order of
    /// calls is the order in the log, per producer also while a transaction's coordinator is asked.
    ///
    /// Errors: [`Refusal::Partition`], [`Refusal::Rejected`], [`Refusal::TooManyWait`], and those of the options' `veto`.
    pub fn produce<W, E: From<Refusal>>(
        &mut self,
        verifications: &mut Verifications<Work<W>>,
        produced: Produced,
        ProduceOptions { kafka, veto }: ProduceOptions<'_, E>,
        waiter: impl FnOnce() -> W,
        put: Put<'_, D, E>,
    ) -> Result<Taken, E> {
        if let Some(client) = kafka
            && let Some(original) = self.first_attempt(&produced, client)?
        {
            return self.append_repeat(&produced, &original, put).map(Taken::Done);
        }
        if let Some(veto) = veto {
            self.screen(verifications, &produced, veto)?;
        }
        let (header, now, end) = (produced.batch.header, produced.now, self.replica.log_end_offset());
        let batch = (kafka.is_some() && self.may_take_no_offsets(&produced)).then(|| produced.batch.clone());
        let mut taken = self.put_or_hold(verifications, produced, waiter, put)?;
        if let Some(client) = kafka.filter(|_| self.replica.log_end_offset() > end) {
            self.replica.note_connection(&header, client.connection);
        } else if let (Taken::Done(appended), Some(batch)) = (&mut taken, batch) {
            self.make_consecutive(appended, &batch, now, put)?;
        }
        Ok(taken)
    }

    /// Whether a batch is refused for now, because its producer is new to this leader and an earlier batch may be missing.
    /// `was_refused` tells whether this broker has recently given the producer a retriable error.
    pub fn may_have_overtaken<W>(
        &self,
        verifications: &mut Verifications<Work<W>>,
        header: &BatchHeader,
        was_refused: impl FnOnce() -> bool,
    ) -> bool {
        header.is_idempotent()
            && !self.replica.knows_producer(header.producer_id)
            && self.replica.role() == RoleKind::Leader
            // Its earlier batches may also have gone to another leader.
            && (self.replica.leader_epoch() > LeaderEpoch::FIRST || was_refused())
            && verifications.may_have_overtaken(header)
    }

    fn put_or_hold<W, E: From<Refusal>>(
        &mut self,
        verifications: &mut Verifications<Work<W>>,
        produced: Produced,
        waiter: impl FnOnce() -> W,
        put: Put<'_, D, E>,
    ) -> Result<Taken, E> {
        let held = |produced: Produced, waiter| Held {
            header: produced.batch.header,
            work: Work { produced, waiter },
        };
        if verifications.must_wait(&produced.batch.header) {
            return match verifications.hold(held(produced, waiter())) {
                Ok(()) => Ok(Taken::Waits(None)),
                Err(_) => Err(Refusal::TooManyWait.into()),
            };
        }
        let verification = not_verified(produced.claim.as_deref());
        match self.put(verifications, &produced, verification, put) {
            Ok(appended) => Ok(Taken::Done(appended)),
            Err(NotPut::Unverified(error)) => {
                let Some(claim) = produced.claim.clone() else {
                    return Err(Refusal::Partition(error).into());
                };
                let first = held(produced, waiter());
                Ok(Taken::Waits(Some(ask(verifications, first, VecDeque::new(), claim))))
            }
            Err(NotPut::Failed(error)) => Err(error),
        }
    }

    fn screen<W, E: From<Refusal>>(
        &self,
        verifications: &mut Verifications<Work<W>>,
        produced: &Produced,
        veto: Veto<'_, E>,
    ) -> Result<(), E> {
        let header = &produced.batch.header;
        let context = AppendContext {
            verification: not_verified(produced.claim.as_deref()),
            first_sequence: verifications.first_sequence(header),
            ..AppendContext::client(produced.acks)
        };
        let may_append = matches!(
            self.replica.check_append(header, &context),
            Ok(Verdict::Append { .. }) | Err(Error::TransactionNotVerified { .. })
        );
        if !may_append && !verifications.must_wait(header) {
            return Ok(());
        }
        let outcome = self.deduplicate(produced).map_err(E::from).and_then(|found| veto(&found.duplicates));
        // What its producer has sent behind it must not overtake its retry.
        if outcome.is_err() && header.is_idempotent() {
            verifications.refused(header);
        }
        outcome
    }

    /// Goes on with what waits for an answer, which is there or will not come: `Ok` if the coordinator has the partition in
    /// the ongoing transaction.
    pub fn verified<W, E: From<Refusal> + Clone>(
        &mut self,
        verifications: &mut Verifications<Work<W>>,
        asked: &Asked,
        answer: Result<(), E>,
        put: Put<'_, D, E>,
    ) -> Verified<W, E> {
        let mut verified = Verified { ended: Vec::new(), next: None };
        let mut waiting = match verifications.answered(&asked.question, answer.is_ok()) {
            Settled::AskAgain(question) => {
                verified.next = Some(Asked { question, claim: asked.claim.clone() });
                return verified;
            }
            Settled::Go(waiting) => waiting,
        };
        while let Some(Held { header, work }) = waiting.pop_front() {
            let concerned = asked.question.is_about(&header);
            let outcome = match &answer {
                Err(error) if concerned => Err(error.clone()),
                _ => {
                    let verification = if concerned {
                        asked.claim.protocol.verified()
                    } else {
                        not_verified(work.produced.claim.as_deref())
                    };
                    match self.put(verifications, &work.produced, verification, put) {
                        Ok(appended) => Ok(appended),
                        Err(NotPut::Failed(error)) => Err(error),
                        Err(NotPut::Unverified(error)) => {
                            if let Some(claim) = work.produced.claim.clone() {
                                // Of another epoch: the coordinator must be asked again, and the rest waits on.
                                let first = Held { header, work };
                                verified.next = Some(ask(verifications, first, waiting, claim));
                                break;
                            }
                            Err(Refusal::Partition(error).into())
                        }
                    }
                }
            };
            if outcome.is_err() {
                verifications.refused(&header);
            }
            verified.ended.push((work.waiter, work.produced.acks, outcome));
        }
        verified
    }

    fn put<W, E: From<Refusal>>(
        &mut self,
        verifications: &mut Verifications<Work<W>>,
        produced: &Produced,
        verification: TransactionVerification,
        put: Put<'_, D, E>,
    ) -> Result<Appended, NotPut<E>> {
        let header = &produced.batch.header;
        let first_sequence = verifications.first_sequence(header);
        let context = AppendContext { verification, first_sequence, ..AppendContext::client(produced.acks) };
        match self.replica.check_append(header, &context) {
            Ok(Verdict::Append { base_offset, leader_epoch }) => {
                let deduplicated = self.deduplicate(produced).inspect_err(|_| {
                    // What its producer has sent behind it must not overtake its retry.
                    if header.is_idempotent() {
                        verifications.refused(header);
                    }
                })?;
                let appended = self.put_new(produced, deduplicated, (base_offset, leader_epoch), put)?;
                verifications.appended(header.producer_id);
                Ok(appended)
            }
            // No retry: the producer's epochs have wrapped around to the one that it had here.
            Ok(Verdict::Duplicate { base_offset, .. }) if matches!(produced.conditions.placement, Placement::At(offset) if offset > base_offset) =>
            {
                let (placement, log_end_offset) =
                    (produced.conditions.placement, self.replica.log_end_offset());
                Err(Refusal::Rejected(Rejection::UnexpectedOffset { placement, log_end_offset }).into())
            }
            Ok(Verdict::Duplicate { base_offset, last_offset, append_time }) => {
                self.check_not_aborted(header, base_offset)?;
                let (base_offset, duplicates) = self.first_answer(produced, base_offset)?;
                Ok(Appended {
                    base_offset,
                    end_offset: last_offset.next(),
                    append_time,
                    is_duplicate: true,
                    duplicates,
                })
            }
            // A recognised retry that stored nothing is not among its producer's last batches.
            Err(Error::OutOfOrderSequenceNumber { sequence, expected, .. })
                if sequence < expected
                    && produced.conditions.placement != Placement::Anywhere
                    && let Ok(Deduplicated { stored_at: stored_at @ Some(_), duplicates, .. }) =
                        self.deduplicate(produced) =>
            {
                Ok(Appended::of_originals(stored_at, duplicates))
            }
            Err(error @ Error::TransactionNotVerified { .. }) => Err(NotPut::Unverified(error)),
            Err(error @ Error::Mirrored(_)) if header.is_idempotent() => {
                // The topic may be promoted before the next batch, which must not overtake this one's retry.
                verifications.refused(header);
                Err(Refusal::Partition(error).into())
            }
            Err(error) => Err(Refusal::Partition(error).into()),
        }
    }

    /// Writes what is new in a batch.
    fn put_new<E: From<Refusal>>(
        &mut self,
        produced: &Produced,
        Deduplicated { duplicates, stored_at, new_keys }: Deduplicated<'_>,
        (base_offset, leader_epoch): (Offset, LeaderEpoch),
        put: Put<'_, D, E>,
    ) -> Result<Appended, NotPut<E>> {
        let header = &produced.batch.header;
        // A producer's sequences must be in the log, if need be in a batch without records. One that is not known here may begin
        // with any, so a conditional writer that restarted and sends again leaves the log's end where it expects it.
        let may_begin_later = || {
            stored_at.is_some()
                && !header.attributes.is_transactional()
                && !self.replica.knows_producer(header.producer_id)
        };
        // Whoever wins an offset must take it, or another would win it too.
        let wins = produced.conditions.placement != Placement::Anywhere && stored_at.is_none();
        if are_all(&duplicates, header) && !wins && (!header.is_idempotent() || may_begin_later()) {
            return Ok(Appended::of_originals(stored_at, duplicates));
        }
        let batch = self.without(&produced.batch, &duplicates).map_err(Refusal::Batch)?;
        let keys = new_keys.as_deref();
        put(
            self,
            ToWrite {
                batch: &batch,
                marker: None,
                keys,
                base_offset,
                leader_epoch,
                now: produced.now,
                awaits_commit: produced.acks == Acks::All,
            },
        )
        .map_err(NotPut::Failed)?;
        Ok(Appended {
            base_offset: stored_at.unwrap_or(base_offset),
            end_offset: self.replica.log_end_offset(),
            append_time: batch.header.max_timestamp,
            is_duplicate: false,
            duplicates,
        })
    }
}

enum NotPut<E> {
    /// The transaction's coordinator has to be asked; what the client is told if that can't be.
    Unverified(Error),
    Failed(E),
}

impl<E: From<Refusal>> From<Refusal> for NotPut<E> {
    fn from(refusal: Refusal) -> Self {
        Self::Failed(refusal.into())
    }
}

fn not_verified(claim: Option<&Claim>) -> TransactionVerification {
    claim.map_or(TransactionVerification::Missing, |claim| claim.protocol.not_verified())
}

fn ask<W>(
    verifications: &mut Verifications<Work<W>>,
    first: Held<Work<W>>,
    behind: VecDeque<Held<Work<W>>>,
    claim: Arc<Claim>,
) -> Asked {
    let question = verifications.ask(first, behind, claim.protocol == Protocol::Add);
    Asked { question, claim }
}
