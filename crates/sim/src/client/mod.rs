//! Clients. Those of Semel's own kind are its client's cores ([`semel_client_core`]), carried as the client's shell carries them:
//! [`Producer`] and [`Consumer`]. A [`Worker`] behaves as Kafka's clients do, in transactions by both of their protocols, and a
//! [`StreamsInstance`] as Kafka Streams does.
//!
//! All know of the cluster what some broker tells them, and try again until it works.

mod asking;
mod calls;
mod consumer;
mod fetches;
mod finding;
mod group;
mod lanes;
mod member;
pub(crate) mod messaging;
mod producer;
mod racer;
mod reading;
mod resender;
mod service;
mod sharer;
mod single;
mod streams;
mod updater;
mod view;
mod worker;

use std::{sync::Arc, time::Duration};

use semel_model::{BrokerId, LeaderEpoch, TopicId, TopicPartition};

use self::{
    consumer::Consumer, messaging::MessagingHost, producer::Producer, racer::Racer, resender::Resender,
    service::Service, sharer::Sharer, streams::StreamsInstance, updater::Updater, worker::Worker,
};
pub(crate) use self::{
    consumer::Habit,
    producer::MESSAGE_BYTES,
    racer::RetryBy,
    service::Delivery,
    sharer::share_question,
    streams::{STREAMS_GROUP, SUBTOPOLOGIES, StreamsConfig, show_tasks},
    worker::Duty,
};
use crate::{
    message::Message,
    world::{NodeId, StreamId, Timer, World},
};

/// `retry.backoff.ms`.
const BACKOFF: Duration = Duration::from_millis(100);
/// How often a worker looks what there is to do.
const TURN: Duration = Duration::from_millis(40);

/// Steps without time passing, after which a core would keep its process from sleeping.
const STEPS_MAX: usize = 1000;

/// What a client does, in each of its lives.
#[derive(Clone, Debug)]
pub(crate) enum Task {
    /// Writes to the source.
    Produce,
    Consume(Habit),
    /// Under this transactional id.
    Work(Duty, Arc<str>),
    /// Keeps the table.
    Update,
    /// Reads the source in the share group.
    Share,
    /// Runs tasks of the streams group.
    Streams(StreamsConfig),
    /// Sends orders with idempotency keys.
    Order(Delivery),
    /// Appends to the ledger conditionally.
    Race(RetryBy),
    /// Sends batches again under new epochs.
    Resend,
    /// Calls Publish, Subscribe and Process at this broker.
    Messaging(BrokerId),
}

/// A client's process, or the place of one.
pub(crate) struct Client {
    pub(crate) me: NodeId,
    task: Task,
    /// Of the source.
    partitions: Vec<TopicPartition>,
    names: Vec<(Arc<str>, TopicId)>,
    /// Nothing new is begun any more.
    is_closing: bool,
    /// It does not start again.
    pub(crate) is_retired: bool,
    running: Option<Running>,
}

enum Running {
    Producer(Box<Producer>),
    Consumer(Box<Consumer>),
    Worker(Box<Worker>),
    Updater(Box<Updater>),
    Sharer(Box<Sharer>),
    Streams(StreamsInstance),
    Service(Box<Service>),
    Racer(Box<Racer>),
    Resender(Box<Resender>),
    Messaging(Box<MessagingHost>),
}

impl Client {
    pub(crate) fn new(
        me: NodeId,
        task: Task,
        partitions: &[TopicPartition],
        names: &[(Arc<str>, TopicId)],
    ) -> Self {
        let (partitions, names) = (partitions.to_vec(), names.to_vec());
        Self { me, task, partitions, names, is_closing: false, is_retired: false, running: None }
    }

    pub(crate) fn start(&mut self, world: &mut World) {
        if self.is_retired {
            return;
        }
        world.machines[self.me.at()].is_up = true;
        self.running = Some(match &self.task {
            Task::Produce => {
                let mut producer = Producer::new(self.me, &self.partitions, world);
                producer.is_closing = self.is_closing;
                Running::Producer(Box::new(producer))
            }
            Task::Consume(habit) => {
                Running::Consumer(Box::new(Consumer::new(self.me, habit.clone(), &self.names, world)))
            }
            Task::Work(duty, name) => Running::Worker(Box::new(Worker::new(self.me, *duty, name))),
            Task::Messaging(broker) => {
                Running::Messaging(Box::new(MessagingHost::new(self.me, *broker, world)))
            }
            Task::Update => Running::Updater(Box::new(Updater::new(self.me, self.is_closing))),
            Task::Share => Running::Sharer(Box::new(Sharer::new(self.me, &self.partitions, world))),
            Task::Streams(config) => Running::Streams(StreamsInstance::new(self.me, *config, world)),
            Task::Order(delivery) => {
                Running::Service(Box::new(Service::new(self.me, *delivery, self.is_closing, world)))
            }
            Task::Resend => Running::Resender(Box::new(Resender::new(self.me, world))),
            Task::Race(retry_by) => {
                Running::Racer(Box::new(Racer::new(self.me, *retry_by, self.is_closing, world)))
            }
        });
        world.timer(self.me, Duration::from_millis(1), Timer::Client);
    }

    /// The process ends without a word.
    pub(crate) fn stop(&mut self) {
        self.running = None;
    }

    /// From now on it only finishes what it has begun.
    pub(crate) fn close(&mut self) {
        self.is_closing = true;
        match &mut self.running {
            Some(Running::Producer(producer)) => producer.is_closing = true,
            Some(Running::Updater(updater)) => updater.is_closing = true,
            Some(Running::Service(service)) => service.is_closing = true,
            Some(Running::Racer(racer)) => racer.is_closing = true,
            Some(
                Running::Consumer(_)
                | Running::Worker(_)
                | Running::Sharer(_)
                | Running::Streams(_)
                | Running::Resender(_)
                | Running::Messaging(_),
            )
            | None => {}
        }
    }

    pub(crate) fn turn(&mut self, world: &mut World) {
        match &mut self.running {
            Some(Running::Producer(producer)) => producer.go_on(world),
            Some(Running::Consumer(consumer)) => consumer.go_on(world),
            Some(Running::Worker(worker)) => worker.turn(world),
            Some(Running::Updater(updater)) => updater.turn(world),
            Some(Running::Sharer(sharer)) => sharer.turn(world),
            Some(Running::Streams(instance)) => instance.turn(self.is_closing, world),
            Some(Running::Service(service)) => service.turn(world),
            Some(Running::Racer(racer)) => racer.turn(world),
            Some(Running::Resender(resender)) => resender.turn(self.is_closing, world),
            Some(Running::Messaging(host)) => host.turn(self.is_closing, world),
            None => {}
        }
    }

    pub(crate) fn receive(&mut self, stream: StreamId, message: Message, world: &mut World) {
        if matches!(message, Message::End) {
            return self.broken(stream, world);
        }
        match &mut self.running {
            Some(Running::Producer(producer)) => producer.receive(message, world),
            Some(Running::Consumer(consumer)) => consumer.receive(message, world),
            Some(Running::Worker(worker)) => worker.receive(message, world),
            Some(Running::Updater(updater)) => updater.receive(&message),
            Some(Running::Sharer(sharer)) => sharer.receive(message, world),
            Some(Running::Streams(instance)) => instance.receive(message, world),
            Some(Running::Service(service)) => service.receive(message, world),
            Some(Running::Racer(racer)) => racer.receive(&message, world),
            Some(Running::Resender(resender)) => resender.receive(&message, world),
            Some(Running::Messaging(host)) => host.receive(message, world),
            None => {}
        }
    }

    pub(crate) fn broken(&mut self, stream: StreamId, world: &mut World) {
        match &mut self.running {
            Some(Running::Producer(producer)) => producer.broken(stream, world),
            Some(Running::Consumer(consumer)) => consumer.broken(stream, world),
            Some(Running::Worker(worker)) => worker.broken(stream, world),
            Some(Running::Updater(updater)) => updater.broken(stream),
            Some(Running::Sharer(sharer)) => sharer.broken(stream, world),
            Some(Running::Streams(instance)) => instance.broken(stream, world),
            Some(Running::Service(service)) => service.broken(stream, world),
            Some(Running::Racer(racer)) => racer.broken(stream, world),
            Some(Running::Resender(resender)) => resender.broken(stream),
            Some(Running::Messaging(host)) => host.broken(stream),
            None => {}
        }
    }

    /// Errors: what is missing.
    pub(crate) fn is_done(&self, world: &World) -> Result<(), String> {
        match &self.running {
            Some(Running::Producer(producer)) if producer.is_done() => Ok(()),
            Some(Running::Producer(_)) => Err("producers wait for receipts".to_owned()),
            Some(Running::Consumer(consumer)) => consumer.is_done(world),
            Some(Running::Sharer(sharer)) => sharer.is_done(world),
            Some(Running::Streams(instance)) => instance.is_done(world),
            Some(Running::Service(service)) => service.is_done(),
            Some(Running::Racer(racer)) => racer.is_done(),
            Some(Running::Resender(resender)) => resender.is_done(),
            Some(Running::Messaging(host)) => host.is_done(world),
            Some(Running::Worker(_) | Running::Updater(_)) => Ok(()),
            None => Err(format!("client {} is down", self.me)),
        }
    }

    /// What it waits for, for whoever asks what is wrong.
    pub(crate) fn describe(&self) -> Option<String> {
        match &self.running {
            Some(Running::Producer(producer)) => Some(producer.describe()),
            Some(Running::Consumer(consumer)) => Some(consumer.describe()),
            Some(Running::Worker(worker)) => Some(worker.describe()),
            Some(Running::Streams(instance)) => Some(instance.describe()),
            Some(
                Running::Updater(_)
                | Running::Sharer(_)
                | Running::Service(_)
                | Running::Racer(_)
                | Running::Resender(_)
                | Running::Messaging(_),
            )
            | None => None,
        }
    }
}

/// Has a client woken when something is due.
fn rest(me: NodeId, wakes_at: &mut Option<Duration>, due: Option<Duration>, world: &mut World) {
    let Some(due) = due else { return };
    if due <= world.now {
        let seen = format!("{me} has always something to do: due since {due:?}");
        return world.truth.fail("12: a client rests", None, seen);
    }
    if wakes_at.is_none_or(|planned| planned > due || planned <= world.now) {
        *wakes_at = Some(due);
        world.timer(me, due - world.now, Timer::Client);
    }
}

/// Who leads the partition, as one of the brokers tells. Some lag behind: what is older than `known` is not believed, as
/// else a consumer would go back to a leader that was deposed (KIP-320).
pub(crate) fn leader(
    id: TopicPartition,
    known: LeaderEpoch,
    world: &mut World,
) -> Option<(NodeId, LeaderEpoch)> {
    let at = world.random.index(world.images.len().max(1));
    let (told_by, image) = world.images.iter().nth(at)?;
    if !world.machines[told_by.at()].is_up {
        return None;
    }
    let state = image.partition(id).filter(|state| state.leader_epoch >= known)?;
    Some((world.broker(state.leader?), state.leader_epoch))
}
