//! A writer of conditional appends, which races others for the end of the ledger. It repeats a request until it is decided.

use bytes::Bytes;
use semel_record::idempotency::{EXPECTED_OFFSET, IDEMPOTENCY_KEY};

use super::single::{Sent, SingleProducer, header};
use crate::{
    message::Message,
    truth::Entry,
    world::{NodeId, StreamId, Timer, World},
};

/// By what a leader recognises a retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryBy {
    Sequence,
    IdempotencyKeys,
}

pub(super) struct Racer {
    me: NodeId,
    retry_by: RetryBy,
    producer: SingleProducer,
    attempt: Option<Attempt>,
    pub(super) is_closing: bool,
}

struct Attempt {
    entry: Entry,
    batch: Bytes,
    records: i32,
    has_failed: bool,
}

impl Racer {
    pub(super) fn new(me: NodeId, retry_by: RetryBy, is_closing: bool, world: &World) -> Self {
        let producer = SingleProducer::new(me, world.truth.topics.ledger(), None);
        Self { me, retry_by, producer, attempt: None, is_closing }
    }

    pub(super) fn is_done(&self) -> Result<(), String> {
        self.attempt
            .as_ref()
            .map_or(Ok(()), |attempt| Err(format!("{} waits with {:?}", self.me, attempt.entry)))
    }

    pub(super) fn turn(&mut self, world: &mut World) {
        world.timer(self.me, world.settings.pace, Timer::Client);
        let sent = self.producer.time_out(world);
        self.ended(sent, world);
        if !self.producer.is_idle() || (self.is_closing && self.attempt.is_none()) {
            return;
        }
        if self.retry_by == RetryBy::Sequence && self.producer.identity().is_none() {
            return self.producer.identify(world);
        }
        if self.attempt.is_none() {
            self.attempt = self.next_attempt(world);
        }
        if let Some(attempt) = &self.attempt {
            self.producer.send(attempt.batch.clone(), attempt.records, world);
        }
    }

    pub(super) fn receive(&mut self, message: &Message, world: &mut World) {
        let sent = self.producer.receive(message);
        self.ended(sent, world);
    }

    pub(super) fn broken(&mut self, stream: StreamId, world: &mut World) {
        let sent = self.producer.broken(stream);
        self.ended(sent, world);
    }

    /// Mostly for the end of what is committed, and now and then beside it.
    fn next_attempt(&self, world: &mut World) -> Option<Attempt> {
        let end = world.truth.end(world.truth.topics.ledger());
        let expected = end.plus(world.random.pick(&[0, 0, 0, 0, 0, 1, -end.get().min(1)]));
        let entry = Entry { number: world.number(), expected };
        let (mut batch, records) = (self.producer.batch(), world.random.pick(&[1, 1, 3]));
        for index in 0..records {
            let mut headers = vec![header(EXPECTED_OFFSET, expected.plus(index.into()).to_string())];
            if self.retry_by == RetryBy::IdempotencyKeys {
                headers.push(header(IDEMPOTENCY_KEY, format!("{}-{index}", entry.number)));
            }
            batch.push(world.wall(self.me), None, Some(&entry.value()), &headers);
        }
        Some(Attempt { entry, batch: batch.build().ok()?.bytes, records, has_failed: false })
    }

    fn ended(&mut self, sent: Option<Sent>, world: &mut World) {
        let (Some(sent), Some(attempt)) = (sent, &mut self.attempt) else { return };
        match sent {
            Sent::Failed => return attempt.has_failed = true,
            Sent::Acknowledged(offset) => world.truth.entry_acknowledged(attempt.entry, offset),
            // An earlier request may still be on its way to another leader, so its sequence can't be used again.
            Sent::Refused if attempt.has_failed => self.producer.set_identity(None),
            Sent::Refused => world.truth.entry_refused(attempt.entry),
        }
        self.attempt = None;
    }
}
