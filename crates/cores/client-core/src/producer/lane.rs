//! One partition's records: what is open, queued and in flight, and the rules of sequences.
//!
//! - A batch gets its number (producer id, epoch, sequence) when it is first sent, and keeps it until it is decided:
//!   acknowledged, or refused in a way that proves it is not in the log.
//! - After a refusal for good the batches behind it can't be accepted either (their sequences don't follow), so the lane
//!   *drains*: it lets the batches in flight be decided and then goes on under a fresh producer id.
//! - A batch that may be in the log and can't be decided in time fails together with every batch sent after it. Only
//!   batches that never left take the fresh id.
//! - Until a producer id's first batch is acknowledged, only one is in flight: a broker takes any first sequence of a
//!   producer it doesn't know, so a second batch could get in before a refused first. In a transaction that does no
//!   harm, because the refusal ends the transaction; but a batch with idempotency keys may be told to wait, and goes alone.
//! - A batch that is refused for the idempotency key of some record loses only that record: the broker names it, or the batch is
//!   halved until it fails alone.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use semel_model::{PartitionIndex, ProducerEpoch, ProducerId, Sequence};
use semel_record::BatchBuilder;

use super::{
    Acknowledged, Config, Fate, Identity, LinkId, Mode, Output, Reason, Record, Trouble,
    batch::{Open, Pack, Packed, Pending},
    keyed::Keyed,
    shared::{Place, Shared},
    trouble::Meaning,
};
use crate::Refusal;

/// The first room of a lane's buffer; from then on what its last batch took.
const FIRST_CAPACITY: usize = 1024;

/// What is known of a lane's leader.
#[derive(Clone, Debug)]
pub(super) enum Route {
    /// The leader is to be looked up; a view of this version was wrong.
    Unknown { stale: u64 },
    /// It is being looked up.
    Asking { stale: u64 },
    /// It is at `address`, by a view of this version.
    Known { address: Arc<str>, version: u64 },
}

#[derive(Debug)]
pub(super) struct Lane<T> {
    pub(super) place: Place,
    number: u32,
    pub(super) open: Option<Open<T>>,
    /// To be sent, in order. Sent ones (being retried) stand before those never sent.
    pub(super) queue: VecDeque<Pending<T>>,
    /// Sent and unanswered, in order, each with its request's number.
    pub(super) in_flight: VecDeque<(u64, Pending<T>)>,
    /// Refused and so not in the log, waiting for the drain to end.
    refused: Vec<Pending<T>>,
    identity: Identity,
    next_sequence: Sequence,
    /// Whether a batch of `identity` was acknowledged here.
    proven: bool,
    draining: bool,
    /// Whether a batch that failed may yet arrive by an old request, and make those behind it acceptable.
    haunted: bool,
    pub(super) asking_identity: bool,
    /// In a row, without an acknowledgement.
    failures: u32,
    not_before: Option<Duration>,
    last_trouble: Option<Trouble>,
    pub(super) route: Route,
    /// What its buffers need, by the last one.
    capacity: usize,
    /// When the producer looks at it next, if nothing happens before.
    pub(super) timer: Option<Duration>,
    /// Whether it is already in the list of those to look at.
    pub(super) touched: bool,
    /// The connection on which it waits for room.
    pub(super) blocked_on: Option<LinkId>,
}

/// What a lane needs from outside to go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Want {
    Nothing,
    /// Its leader's address; a view of this version is wrong.
    Leader(u64),
    /// A fresh producer id.
    Identity,
    /// To send what it has.
    ToSend,
}

impl<T: Clone> Lane<T> {
    pub(super) fn new(topic: Arc<str>, partition: PartitionIndex, number: u32, identity: Identity) -> Self {
        Self {
            place: Place { topic, partition },
            number,
            open: None,
            queue: VecDeque::new(),
            in_flight: VecDeque::new(),
            refused: Vec::new(),
            identity,
            next_sequence: Sequence::FIRST,
            proven: false,
            draining: false,
            haunted: false,
            asking_identity: false,
            failures: 0,
            not_before: None,
            last_trouble: None,
            route: Route::Unknown { stale: 0 },
            capacity: FIRST_CAPACITY,
            timer: None,
            touched: false,
            blocked_on: None,
        }
    }

    /// Adds a record to the open batch, which `token` opens if there is none. Its number in the batch.
    pub(super) fn push(
        &mut self,
        now: Duration,
        record: &Record<'_>,
        size: usize,
        shared: &mut Shared<T>,
        token: impl FnOnce() -> T,
    ) -> (T, u32) {
        let capacity = self.capacity.max(size + 64);
        let open = self.open.get_or_insert_with(|| {
            let builder = BatchBuilder::with_capacity(capacity).compression(shared.config.compression);
            let transactional = shared.config.mode == Mode::Transactional;
            let builder = if transactional { builder.transactional() } else { builder };
            let keyed = Keyed::default();
            Open {
                ticket: shared.ticket(),
                token: token(),
                builder,
                size: 0,
                opened_at: now,
                keyed,
                has_copied_key: false,
            }
        });
        let index = open.builder.record_count().unsigned_abs();
        open.builder.push(record.timestamp, record.key, record.value, record.headers);
        open.size += size;
        (open.token.clone(), index)
    }

    /// Closes the open batch.
    pub(super) fn seal(&mut self) -> Option<Pack> {
        let open = self.open.take()?;
        self.capacity = open.builder.size_in_bytes().max(FIRST_CAPACITY);
        self.queue.push_back(Pending {
            ticket: open.ticket,
            token: open.token,
            first: 0,
            count: open.builder.record_count().unsigned_abs(),
            batch: None,
            size: open.size,
            opened_at: open.opened_at,
            sequence: None,
            attempts: 0,
            doubt: false,
            keyed: open.keyed,
        });
        Some(Pack { lane: self.number, ticket: open.ticket, builder: open.builder })
    }

    /// The batch has come back from packing.
    pub(super) fn packed(&mut self, packed: Packed, shared: &mut Shared<T>) {
        let found =
            self.queue.iter().position(|batch| batch.ticket == packed.ticket && batch.batch.is_none());
        let Some(at) = found else {
            // It failed while it was away.
            shared.late(packed);
            return;
        };
        match packed.result {
            Ok(batch) => self.queue[at].batch = Some(batch),
            Err(cause) => {
                let Some(batch) = self.queue.remove(at) else { return };
                // It never left and took no sequence: the batches behind it are not harmed.
                let trouble = Trouble {
                    code: 2,
                    retriable: false,
                    message: cause.to_string().into(),
                    address: "this process".into(),
                    fate: Fate::Answered,
                };
                shared.fail(&self.place, batch, Reason::Refused, Some(trouble));
            }
        }
    }

    /// Whether nothing waits here.
    pub(super) fn is_idle(&self) -> bool {
        self.open.is_none() && self.queue.is_empty() && self.in_flight.is_empty() && self.refused.is_empty()
    }

    fn ready(&self, now: Duration) -> bool {
        self.not_before.is_none_or(|then| then <= now)
    }

    fn linger_over(&self, now: Duration, config: &Config) -> bool {
        let over = |open: &Open<T>| open.opened_at + config.linger <= now || open.size >= config.batch_bytes;
        self.open.as_ref().is_some_and(over)
    }

    /// Does what time alone decides, and says what the lane needs.
    pub(super) fn advance(&mut self, now: Duration, shared: &mut Shared<T>) -> Want {
        if self.ready(now) {
            self.not_before = None;
        }
        if self.linger_over(now, &shared.config) {
            shared.outputs.extend(self.seal().map(Output::Pack));
        }
        self.expire(now, shared);
        if !self.ready(now) || self.asking_identity {
            return Want::Nothing;
        }
        let drained =
            self.in_flight.is_empty() && self.queue.front().is_none_or(|first| first.sequence.is_none());
        if self.draining && drained {
            return if self.is_idle() { Want::Nothing } else { Want::Identity };
        }
        match self.route {
            _ if self.queue.is_empty() => Want::Nothing,
            Route::Unknown { stale } => Want::Leader(stale),
            Route::Asking { .. } => Want::Nothing,
            Route::Known { .. } => Want::ToSend,
        }
    }

    /// When this lane next has something to do by itself.
    pub(super) fn deadline(&self, config: &Config) -> Option<Duration> {
        let linger = self.open.as_ref().map(|open| open.opened_at + config.linger);
        let waiting = !self.queue.is_empty() || !self.refused.is_empty();
        let backoff = self.not_before.filter(|_| waiting);
        let oldest = self.in_flight.front().map(|(_, batch)| batch).or(self.queue.front());
        let oldest = [oldest, self.refused.first()].into_iter().flatten().map(|batch| batch.opened_at).min();
        [linger, backoff, oldest.map(|then| then + config.delivery_timeout)].into_iter().flatten().min()
    }

    /// The next batch to send as request `number`; `None`: nothing may be sent now.
    pub(super) fn next_to_send(&mut self, number: u64, config: &Config) -> Option<bytes::Bytes> {
        let may_wait = self.in_flight.front().is_some_and(|(_, batch)| !batch.keyed.is_empty());
        let limit = match (config.mode, self.proven) {
            (Mode::Transactional, false) if may_wait => 1,
            (Mode::Idempotent, true) | (Mode::Transactional, _) => config.in_flight_max.clamp(1, 5),
            (Mode::Idempotent, false) | (Mode::Plain, _) => 1,
        };
        if self.in_flight.len() >= limit || self.asking_identity {
            return None;
        }
        let first = self.queue.front_mut()?;
        if self.draining && first.sequence.is_none() {
            return None;
        }
        let batch = first.batch.take()?;
        let batch = match (first.sequence, config.mode) {
            (Some(_), _) | (None, Mode::Plain) => batch,
            (None, Mode::Idempotent | Mode::Transactional) => {
                let Identity { id, epoch } = self.identity;
                let sequence = self.next_sequence;
                first.sequence = Some(sequence);
                self.next_sequence = sequence.plus(i32::try_from(first.count).unwrap_or(i32::MAX));
                batch.with_producer(id, epoch, sequence)
            }
        };
        let bytes = batch.bytes.clone();
        first.batch = Some(batch);
        first.attempts = first.attempts.saturating_add(1);
        if let Some(first) = self.queue.pop_front() {
            self.in_flight.push_back((number, first));
        }
        Some(bytes)
    }

    /// Takes the answer to its oldest request in flight. `culprits` are the records that a refusal names.
    pub(super) fn answered(
        &mut self,
        now: Duration,
        outcome: Result<Acknowledged, Trouble>,
        culprits: &[u32],
        shared: &mut Shared<T>,
    ) {
        let trouble = match outcome {
            Ok(acknowledged) => return self.acknowledge(acknowledged, shared),
            Err(trouble) => trouble,
        };
        let idempotent = shared.config.mode != Mode::Plain;
        match trouble.meaning() {
            Meaning::Duplicate => self.acknowledge(Acknowledged { offset: None, append_time: None }, shared),
            meaning @ (Meaning::Again | Meaning::Elsewhere) => {
                // The answers to the batches behind this one will be ignored: their retries find out. An old request may
                // even arrive after this one's retry went another way.
                for (at, (_, batch)) in self.in_flight.iter_mut().enumerate() {
                    batch.doubt |= at > 0 || trouble.uncertain();
                }
                self.retry(now, trouble, meaning == Meaning::Elsewhere, shared);
            }
            // Either the batch before it was refused, so that this one could not follow; or the broker has forgotten
            // this producer. If an attempt is in doubt, the broker may have forgotten the batch itself.
            Meaning::NewIdentity
                if shared.config.mode == Mode::Idempotent
                    && (!self.doubted() || self.draining && !self.haunted) =>
            {
                self.draining = true;
                self.last_trouble = Some(trouble);
                if let Some((_, batch)) = self.in_flight.pop_front() {
                    self.refused.push(batch);
                }
            }
            Meaning::Final if self.may_single_out(&trouble, culprits, shared.config.mode) => {
                self.single_out(trouble, culprits, shared);
            }
            Meaning::TooLarge | Meaning::Final if self.halving_helps(&trouble, shared.config.mode) => {
                let Some((_, batch)) = self.in_flight.pop_front() else { return };
                // What is behind it is refused too, as its numbers don't follow yet. All keep theirs.
                self.in_flight.iter_mut().for_each(|(_, batch)| batch.doubt = true);
                self.requeue();
                let (ticket, middle) = (batch.ticket, batch.count / 2);
                match batch.split(&[middle], shared.config.compression) {
                    Ok(halves) => {
                        shared.split(ticket, 1);
                        halves.into_iter().rev().for_each(|half| self.queue.push_front(half));
                    }
                    Err(batch) => {
                        self.draining |= idempotent;
                        shared.fail(&self.place, *batch, Reason::Refused, Some(trouble));
                    }
                }
            }
            meaning @ (Meaning::NewIdentity | Meaning::TooLarge | Meaning::Final) => {
                let Some((_, mut batch)) = self.in_flight.pop_front() else { return };
                // Every attempt was as large.
                batch.doubt = (batch.doubt || trouble.uncertain()) && meaning != Meaning::TooLarge;
                self.draining |= idempotent;
                self.haunted |= batch.doubt;
                shared.fail(&self.place, batch, Reason::Refused, Some(trouble));
            }
        }
    }

    /// Whether the oldest batch in flight can go on without its `culprits` under a fresh identity: it is certainly not in the log,
    /// and no batch behind it can get in first.
    fn may_single_out(&self, trouble: &Trouble, culprits: &[u32], mode: Mode) -> bool {
        let Some((_, batch)) = self.in_flight.front() else { return false };
        let is_named = !culprits.is_empty() && culprits.iter().all(|culprit| *culprit < batch.count);
        let is_last_sent =
            self.in_flight.len() == 1 && self.queue.front().is_none_or(|next| next.sequence.is_none());
        let keeps_order = !self.draining && (self.proven || is_last_sent);
        is_named && self.halving_helps(trouble, mode) && (mode == Mode::Plain || !batch.doubt && keeps_order)
    }

    /// Fails the `culprits` of the oldest batch in flight; the runs of records between them go on.
    fn single_out(&mut self, mut trouble: Trouble, culprits: &[u32], shared: &mut Shared<T>) {
        let Some((_, batch)) = self.in_flight.pop_front() else { return };
        let culprits: BTreeSet<u32> = culprits.iter().copied().collect();
        if culprits.len() > 1 {
            trouble.message =
                format!("{}; and {} more with the same error", trouble.message, culprits.len() - 1).into();
        }
        let is_edge = |at: &u32| culprits.contains(at) != culprits.contains(&(at - 1));
        let cuts: Vec<u32> = (1..batch.count).filter(is_edge).collect();
        let (ticket, first, attempts) = (batch.ticket, batch.first, batch.attempts);
        self.draining |= shared.config.mode != Mode::Plain;
        let parts = match batch.split(&cuts, shared.config.compression) {
            Ok(parts) => parts,
            Err(batch) => return shared.fail(&self.place, *batch, Reason::Refused, Some(trouble)),
        };
        shared.split(ticket, cuts.len());
        let (guilty, innocent): (Vec<_>, Vec<_>) =
            parts.into_iter().partition(|part| culprits.contains(&(part.first - first)));
        for part in guilty {
            shared.fail(&self.place, Pending { attempts, ..part }, Reason::Refused, Some(trouble.clone()));
        }
        if self.draining {
            self.refused.extend(innocent);
        } else {
            innocent.into_iter().rev().for_each(|part| self.queue.push_front(part));
        }
    }

    /// Whether a part of the oldest batch in flight may be accepted, though the whole was refused.
    fn halving_helps(&self, trouble: &Trouble, mode: Mode) -> bool {
        let Some((_, batch)) = self.in_flight.front().filter(|(_, batch)| batch.count > 1) else {
            return false;
        };
        match trouble.refusal() {
            None => trouble.meaning() == Meaning::TooLarge,
            // One failed record ends the transaction.
            Some(_) if mode == Mode::Transactional => false,
            Some(Refusal::KeyReused | Refusal::KeyInvalid | Refusal::KeyMoved) => true,
            Some(Refusal::KeysOff) => batch.keyed.count() < batch.count,
            Some(Refusal::KeyPending | Refusal::KeysFull | Refusal::UnexpectedOffset) => false,
        }
    }

    /// Whether the oldest in flight may be in the log by an earlier attempt.
    fn doubted(&self) -> bool {
        self.in_flight.front().is_some_and(|(_, batch)| batch.doubt)
    }

    /// The connection that carried this lane's batches is gone: each of them may be in the log or not.
    pub(super) fn lost(&mut self, now: Duration, trouble: Trouble, shared: &mut Shared<T>) {
        if trouble.fate != Fate::NotSent {
            self.in_flight.iter_mut().for_each(|(_, batch)| batch.doubt = true);
        }
        if trouble.is_denial() {
            self.requeue();
            self.fail_all(Reason::Refused, Some(&trouble), shared);
        } else {
            self.retry(now, trouble, true, shared);
        }
    }

    /// A look-up (of the leader, of a producer id) failed.
    pub(super) fn stalled(&mut self, now: Duration, trouble: Trouble, shared: &mut Shared<T>) {
        if matches!(trouble.meaning(), Meaning::Again | Meaning::Elsewhere) {
            self.wait(now, trouble, shared);
        } else {
            self.fail_all(Reason::Refused, Some(&trouble), shared);
        }
    }

    /// The fresh identity has come: what was refused or never sent goes on under it.
    pub(super) fn renew(&mut self, identity: Identity) {
        self.identity = identity;
        self.next_sequence = Sequence::FIRST;
        self.proven = false;
        self.draining = false;
        self.haunted = false;
        for mut batch in self.refused.drain(..).rev() {
            batch.sequence = None;
            // That it was refused was the fault of the one before it, and shows that it isn't in the log.
            batch.attempts = 0;
            batch.doubt = false;
            self.queue.push_front(batch);
        }
    }

    /// Fails what has waited longer than the delivery timeout, or was tried more often than allowed.
    fn expire(&mut self, now: Duration, shared: &mut Shared<T>) {
        let (timeout, retries) = (shared.config.delivery_timeout, shared.config.retries);
        let due = |batch: &Pending<T>| batch.opened_at + timeout <= now;
        if self.refused.first().is_some_and(due) {
            for batch in std::mem::take(&mut self.refused) {
                shared.fail(&self.place, batch, self.too_late(), self.last_trouble.clone());
            }
        }
        if self.in_flight.front().is_some_and(|(_, batch)| due(batch)) {
            self.in_flight.iter_mut().for_each(|(_, batch)| batch.doubt = true);
            self.requeue();
            self.abandon(self.too_late(), shared);
        }
        while self.in_flight.is_empty() {
            let reason = match self.queue.front() {
                Some(first) if due(first) => self.too_late(),
                Some(first) if first.attempts > retries => Reason::RetriesExhausted,
                _ => return,
            };
            if self.queue.front().is_some_and(|first| first.sequence.is_some()) {
                self.abandon(reason, shared);
            } else if let Some(batch) = self.queue.pop_front() {
                shared.fail(&self.place, batch, reason, self.last_trouble.clone());
            }
        }
    }

    fn too_late(&self) -> Reason {
        match &self.last_trouble {
            Some(trouble) if trouble.fate == Fate::NotSent => Reason::Unreachable,
            _ => Reason::TimedOut,
        }
    }

    fn acknowledge(&mut self, acknowledged: Acknowledged, shared: &mut Shared<T>) {
        let Some((_, batch)) = self.in_flight.pop_front() else { return };
        self.failures = 0;
        self.last_trouble = None;
        self.proven = true;
        shared.settle(batch, Ok(acknowledged));
    }

    fn retry(&mut self, now: Duration, trouble: Trouble, elsewhere: bool, shared: &mut Shared<T>) {
        self.requeue();
        if let Route::Known { version, .. } = self.route
            && elsewhere
        {
            self.route = Route::Unknown { stale: version };
        }
        self.wait(now, trouble, shared);
    }

    fn wait(&mut self, now: Duration, trouble: Trouble, shared: &mut Shared<T>) {
        self.failures = self.failures.saturating_add(1);
        self.not_before = Some(now + shared.backoff(self.failures));
        self.last_trouble = Some(trouble);
    }

    /// Puts what is in flight back in front of the queue, numbers and all. Answers still to come for the old requests
    /// are ignored: the retry finds out.
    fn requeue(&mut self) {
        while let Some((_, batch)) = self.in_flight.pop_back() {
            self.queue.push_front(batch);
        }
    }

    /// Fails every batch that was sent; those never sent go on under a fresh identity.
    fn abandon(&mut self, reason: Reason, shared: &mut Shared<T>) {
        while self.queue.front().is_some_and(|first| first.sequence.is_some()) {
            let Some(batch) = self.queue.pop_front() else { return };
            shared.fail(&self.place, batch, reason, self.last_trouble.clone());
        }
        self.draining = shared.config.mode != Mode::Plain;
    }

    /// Fails all that is here, the open batch too.
    pub(super) fn fail_all(&mut self, reason: Reason, trouble: Option<&Trouble>, shared: &mut Shared<T>) {
        shared.outputs.extend(self.seal().map(Output::Pack));
        self.in_flight.iter_mut().for_each(|(_, batch)| batch.doubt = true);
        self.requeue();
        let refused = std::mem::take(&mut self.refused);
        let sent = !refused.is_empty() || self.queue.front().is_some_and(|first| first.sequence.is_some());
        for batch in refused.into_iter().chain(std::mem::take(&mut self.queue)) {
            shared.fail(&self.place, batch, reason, trouble.cloned());
        }
        self.draining |= sent && shared.config.mode != Mode::Plain;
    }
}

impl Identity {
    /// Of batches that are not idempotent.
    pub const NONE: Self = Self { id: ProducerId::NONE, epoch: ProducerEpoch::NONE };
}
