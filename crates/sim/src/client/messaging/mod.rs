//! A broker's messaging service and its callers: the cores of [`semel_messaging`], driven as `broker-messaging` drives them.
//!
//! It routes by its broker's metadata, and loses all its state when that broker stops. It is a node of its own, so it can also be
//! paused, cut off or killed alone.

mod caller;
mod member;
mod orphans;
mod publish;
mod reader;
pub(crate) mod rpc;
mod stream;
pub(crate) mod transaction;

use semel_messaging::{
    incarnation::Incarnation, producer::IdempotentProducer, transaction::TransactionalProducer,
};
use semel_model::BrokerId;

use self::{orphans::OrphanSweep, publish::Publisher, rpc::Network, stream::Stream, transaction::Abort};
use super::TURN;
use crate::{
    message::Message,
    world::{NodeId, StreamId, Timer, World},
};

pub(super) struct MessagingHost {
    node: Node,
    /// Of the broker's process.
    life: u32,
    publishers: [Publisher; 2],
    streams: [Option<Stream>; 2],
    orphans: OrphanSweep,
}

/// What all calls of one broker share.
struct Node {
    network: Network,
    producers: Vec<IdempotentProducer>,
    transactionals: Vec<TransactionalProducer>,
    aborts: Vec<Abort>,
}

impl MessagingHost {
    pub(super) fn new(me: NodeId, broker: BrokerId, world: &World) -> Self {
        let network = Network::new(me, broker);
        Self {
            node: Node { network, producers: Vec::new(), transactionals: Vec::new(), aborts: Vec::new() },
            life: world.machines[world.broker(broker).at()].life,
            publishers: Default::default(),
            streams: [None, None],
            orphans: OrphanSweep::default(),
        }
    }

    /// Begins new calls, and lets time pass for the others.
    pub(super) fn turn(&mut self, is_closing: bool, world: &mut World) {
        world.timer(self.node.network.me, TURN, Timer::Client);
        if !self.follow_broker(world) {
            return;
        }
        self.node.network.expire(world);
        if !is_closing {
            self.publishers.iter_mut().for_each(|publisher| publisher.begin(&mut self.node, world));
        }
        for stream in self.streams.iter_mut().filter(|stream| stream.is_none()) {
            *stream = self.node.incarnation(world).map(|incarnation| Stream::new(incarnation, world));
        }
        self.orphans.watch(&self.node.network, world);
        self.poll(world);
    }

    pub(super) fn receive(&mut self, message: Message, world: &mut World) {
        if self.follow_broker(world) {
            self.node.network.receive(message, world);
            self.poll(world);
        }
    }

    pub(super) fn broken(&mut self, stream: StreamId) {
        self.node.network.broken(stream);
    }

    pub(super) fn is_done(&self, world: &World) -> Result<(), String> {
        if !self.publishers.iter().all(Publisher::is_idle) {
            return Err("a Publish call has not ended".to_owned());
        }
        world.truth.messaging.is_settled()
    }

    /// Forgets everything if the broker has stopped. Returns whether it runs.
    fn follow_broker(&mut self, world: &mut World) -> bool {
        let Network { me, broker, .. } = self.node.network;
        let machine = world.machines[world.broker(broker).at()];
        if machine.life != self.life {
            self.node.network.hang_up(world);
            *self = Self::new(me, broker, world);
        }
        machine.is_up && world.images.contains_key(&world.broker(broker))
    }

    fn poll(&mut self, world: &mut World) {
        let node = &mut self.node;
        self.publishers.iter_mut().for_each(|publisher| publisher.poll(node, world));
        for stream in &mut self.streams {
            stream.take_if(|stream| stream.poll(node, world).is_ready());
        }
        self.orphans.poll(&mut node.network, world);
        let ended = node.aborts.extract_if(.., |abort| abort.poll(&mut node.network, world).is_ready());
        node.transactionals.extend(ended.map(|abort| abort.core));
    }
}

impl Node {
    fn incarnation(&self, world: &World) -> Option<Incarnation> {
        Incarnation::current(self.network.broker, self.network.image(world))
    }
}
