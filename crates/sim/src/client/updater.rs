//! A client that keeps a table in a compacted topic: it sets and deletes keys, and now and then has old records deleted.

use semel_model::{LeaderEpoch, Offset};
use semel_record::BatchBuilder;

use super::{calls::Calls, leader};
use crate::{
    message::{Library, Message, Produce},
    world::{NodeId, StreamId, Timer, World},
};

pub(super) struct Updater {
    me: NodeId,
    calls: Calls<()>,
    pub(super) is_closing: bool,
}

impl Updater {
    pub(super) fn new(me: NodeId, is_closing: bool) -> Self {
        Self { me, calls: Calls::new(me), is_closing }
    }

    pub(super) fn turn(&mut self, world: &mut World) {
        self.calls.late(world);
        if self.is_closing {
            return;
        }
        world.timer(self.me, world.settings.pace, Timer::Client);
        let (partition, timeout) = (world.truth.topics.table(), world.settings.request_timeout);
        let Some((to, _)) = leader(partition, LeaderEpoch::NONE, world) else { return };
        if world.random.chance(world.settings.deletions) {
            // Any offset, so mostly one inside a batch.
            let before =
                Offset(world.truth.end(partition).get() - i64::from(world.random.pick(&[1, 5, 50, 500])));
            world.truth.may_delete_before(before);
            return self.calls.make(
                to,
                (),
                timeout,
                |_| Message::DeleteRecords(partition, before.max(Offset::ZERO)),
                world,
            );
        }
        let mut batch = BatchBuilder::new();
        for _ in 0..=world.random.below(4) {
            // Some keys are rare, so that a replica that is wrong about one stays so.
            let keys = world.random.pick(&[4, 16, 256]);
            let key = world.random.below(keys).to_be_bytes();
            let value = world.random.chance(600).then(|| world.number().to_be_bytes());
            batch.push(world.wall(self.me), Some(&key), value.as_ref().map(|value| &value[..]), &[]);
        }
        let Ok(batch) = batch.build().map(|batch| batch.bytes) else { return };
        let produce = |call| {
            Message::KafkaProduce(Produce { call, partition, claim: None, batch, timeout }, Library::Java)
        };
        self.calls.make(to, (), timeout, produce, world);
    }

    pub(super) fn receive(&mut self, message: &Message) {
        if let Message::Produced(call, _) = message {
            self.calls.answered(*call);
        }
    }

    pub(super) fn broken(&mut self, stream: StreamId) {
        self.calls.broken(stream);
    }
}
