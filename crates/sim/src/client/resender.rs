//! An idempotent producer that behaves as librdkafka does after a refusal in any partition: it raises its epoch, and sends its
//! unacknowledged batches again with new sequences. Only their checksums tell them from new ones.

use std::ops::Range;

use semel_model::{
    LeaderEpoch, PartitionIndex, ProducerEpoch, ProducerId, Sequence, Timestamp, TopicPartition,
};
use semel_record::BatchBuilder;

use super::{calls::Calls, leader};
use crate::{
    message::{Library, Message, Produce},
    truth::value_of,
    world::{NodeId, StreamId, Timer, World},
};

/// `max.in.flight.requests.per.connection`.
const IN_FLIGHT_MAX: u64 = 5;

pub(super) struct Resender {
    me: NodeId,
    partition: TopicPartition,
    calls: Calls<()>,
    /// Its producer id, which also names its records.
    id: u64,
    epoch: i16,
    /// The numbers of its unacknowledged records, each in a batch of its own.
    unacknowledged: Range<u64>,
    /// The sequence of the first of them.
    sequence: Sequence,
    /// All its records have this timestamp.
    timestamp: Timestamp,
}

impl Resender {
    pub(super) fn new(me: NodeId, world: &mut World) -> Self {
        Self {
            me,
            partition: TopicPartition { topic: world.truth.topics.resent, partition: PartitionIndex(0) },
            calls: Calls::new(me),
            id: world.number(),
            epoch: 0,
            unacknowledged: 1..1,
            sequence: Sequence(0),
            timestamp: world.wall(me),
        }
    }

    pub(super) fn is_done(&self) -> Result<(), String> {
        match self.unacknowledged.is_empty() {
            true => Ok(()),
            false => Err(format!("{} waits with records {:?}", self.me, self.unacknowledged)),
        }
    }

    pub(super) fn turn(&mut self, is_closing: bool, world: &mut World) {
        world.timer(self.me, world.settings.pace, Timer::Client);
        if !self.calls.late(world).is_empty() {
            self.calls.hang_up(world);
        }
        if self.calls.due().is_some() {
            return;
        }
        let Some((to, _)) = leader(self.partition, LeaderEpoch::NONE, world) else { return };
        let is_retry = !self.unacknowledged.is_empty();
        if !is_retry && !is_closing {
            if world.goes_wrong(20) {
                self.calls.hang_up(world);
                *self = Self::new(self.me, world);
            }
            self.unacknowledged.end += 1 + world.random.below(IN_FLIGHT_MAX);
        }
        let raises_epoch = self.epoch < i16::MAX && world.goes_wrong(if is_retry { 500 } else { 50 });
        if raises_epoch {
            (self.epoch, self.sequence) = (self.epoch + 1, Sequence(0));
        }
        // A retry with its old sequence goes alone, so that nothing overtakes it.
        let count = if is_retry && !raises_epoch { 1 } else { i32::MAX };
        // The first batch may have gone to an earlier leader.
        let astray = usize::from(!is_retry && world.goes_wrong(50));
        let (id, epoch) = (ProducerId(self.id.cast_signed()), ProducerEpoch(self.epoch));
        let (partition, timeout) = (self.partition, world.settings.request_timeout);
        for (number, at) in self.unacknowledged.clone().zip(0..count).skip(astray) {
            let mut builder = BatchBuilder::new().producer(id, epoch, self.sequence.plus(at));
            builder.push(self.timestamp, None, Some(&value_of((self.id, number), 0)), &[]);
            let batch = builder.build().expect("a small record makes a batch").bytes;
            let produce = |call| Produce { call, partition, claim: None, batch, timeout };
            let message = |call| Message::KafkaProduce(produce(call), Library::Librdkafka);
            self.calls.make(to, (), timeout, message, world);
        }
    }

    /// It reconnects after an error, because a broker counts such a connection as a new one.
    pub(super) fn receive(&mut self, message: &Message, world: &mut World) {
        match *message {
            Message::Produced(call, _) if self.calls.answered(call).is_none() => {}
            // Some responses are lost.
            Message::Produced(_, Ok(offset)) if !world.goes_wrong(50) => {
                world.truth.acknowledged(self.partition, (self.id, self.unacknowledged.start), Some(offset));
                self.unacknowledged.start += 1;
                self.sequence = self.sequence.plus(1);
            }
            _ => self.calls.hang_up(world),
        }
    }

    pub(super) fn broken(&mut self, stream: StreamId) {
        self.calls.broken(stream);
    }
}
