//! Plain and atomic Publish calls, many of them with short deadlines.

use std::{
    collections::{BTreeMap, VecDeque},
    rc::Rc,
    sync::Arc,
    task::{Poll, ready},
    time::Duration,
};

use semel_messaging::{
    error::Effects,
    producer::{IdempotentProducer, ProducerIdAndEpoch},
};
use semel_model::{PartitionIndex, Sequence, TopicPartition};
use semel_record::BatchBuilder;
use semel_store::Claim;

use super::{
    Node,
    rpc::{Network, Polled, REQUEST_TIMEOUT, Request, Response, Rpc},
    transaction::Transaction,
};
use crate::{truth::messaging::Input, world::World};

const BATCH_RECORDS: usize = 3;

/// The values for each partition.
pub(super) type Records = BTreeMap<TopicPartition, Vec<Vec<u8>>>;

/// A caller that makes one call at a time.
#[derive(Default)]
pub(super) struct Publisher {
    call: Option<PublishCall>,
    next_at: Duration,
}

struct PublishCall {
    number: u64,
    effects: Rc<Effects>,
    deadline: Duration,
    stage: Stage,
}

enum Stage {
    ProducerId(Rpc, Records),
    Appending(IdempotentProducer, Writes),
    Atomic(Box<Transaction>),
}

/// Queues of requests. The queues run in parallel, and each has one request in flight.
#[derive(Default)]
pub(super) struct Writes(pub(super) Vec<VecDeque<Rpc>>);

/// One producer's appends for one call.
pub(super) struct Appender {
    pub(super) producer: ProducerIdAndEpoch,
    pub(super) claim: Option<Arc<Claim>>,
    pub(super) deadline: Duration,
    pub(super) effects: Rc<Effects>,
}

impl Publisher {
    pub(super) fn is_idle(&self) -> bool {
        self.call.is_none()
    }

    pub(super) fn begin(&mut self, node: &mut Node, world: &mut World) {
        if !self.is_idle() || world.now < self.next_at {
            return;
        }
        let inputs: Vec<_> = (0..=world.random.below(5)).map(|_| Input(world.random.next())).collect();
        let mut records = Records::new();
        for input in &inputs {
            let partition = PartitionIndex(world.random.index(world.settings.partitions as usize) as i32);
            let to = TopicPartition { topic: world.truth.topics.source, partition };
            records.entry(to).or_default().push(input.value());
        }
        let (number, is_atomic) = (world.number(), world.random.chance(400));
        world.truth.messaging.publish_began(number, inputs, is_atomic);
        let deadline = world.now + world.random.spread(Duration::from_millis(50), REQUEST_TIMEOUT);
        let effects = Rc::<Effects>::default();
        let stage = if is_atomic {
            Stage::Atomic(Box::new(Transaction::new(records, None, deadline, effects.clone())))
        } else if let Some(producer) = node.producers.pop() {
            Stage::appending(producer, &records, deadline, effects.clone(), world)
        } else {
            Stage::ProducerId(Rpc::until(Request::ProducerId, deadline, Rc::default()), records)
        };
        self.call = Some(PublishCall { number, effects, deadline, stage });
    }

    pub(super) fn poll(&mut self, node: &mut Node, world: &mut World) {
        let Some(Poll::Ready(result)) = self.call.as_mut().map(|call| call.poll(node, world)) else { return };
        let Some(PublishCall { number, effects, stage, .. }) = self.call.take() else { return };
        world.history.note(world.now, Some(node.network.me), None, || {
            format!("Publish {number}: {result:?}, {effects:?}")
        });
        if result.is_ok() || !effects.are_possible() {
            world.truth.messaging.publish_ended(number, result.is_ok());
        }
        if let Stage::Appending(producer, _) = stage {
            node.producers.extend(producer.recycle());
        }
        self.next_at = world.now + world.random.between(Duration::ZERO, 2 * world.settings.pace);
    }
}

impl PublishCall {
    fn poll(&mut self, node: &mut Node, world: &mut World) -> Polled<()> {
        match &mut self.stage {
            Stage::ProducerId(rpc, records) => {
                let Response::ProducerId(id) = ready!(rpc.poll(&mut node.network, world))? else {
                    unreachable!("a producer id was requested")
                };
                let producer = IdempotentProducer::new(id);
                self.stage = Stage::appending(producer, records, self.deadline, self.effects.clone(), world);
                self.poll(node, world)
            }
            Stage::Appending(producer, writes) => {
                writes.poll(&mut node.network, world).map_ok(|()| producer.acknowledged(false))
            }
            Stage::Atomic(transaction) => transaction.poll(node, world),
        }
    }
}

impl Stage {
    fn appending(
        mut producer: IdempotentProducer,
        records: &Records,
        deadline: Duration,
        effects: Rc<Effects>,
        world: &World,
    ) -> Self {
        let appender = Appender { producer: producer.identity(), claim: None, deadline, effects };
        let writes = appender.writes(records, |to, count| producer.reserve(to, count), world);
        Self::Appending(producer, writes)
    }
}

impl Appender {
    /// `reserve` gives the first sequence for so many records of a partition.
    pub(super) fn writes(
        &self,
        records: &Records,
        mut reserve: impl FnMut(TopicPartition, i32) -> Sequence,
        world: &World,
    ) -> Writes {
        let queues = records.iter().map(|(to, values)| {
            let first = reserve(*to, values.len() as i32);
            let batches = values.chunks(BATCH_RECORDS).zip((0..).step_by(BATCH_RECORDS));
            batches.map(|(values, before)| self.produce(*to, values, first.plus(before), world)).collect()
        });
        Writes(queues.collect())
    }

    fn produce(&self, to: TopicPartition, values: &[Vec<u8>], sequence: Sequence, world: &World) -> Rpc {
        let mut batch = BatchBuilder::new().producer(self.producer.id, self.producer.epoch, sequence);
        if self.claim.is_some() {
            batch = batch.transactional();
        }
        values.iter().for_each(|value| batch.push(world.true_time(), None, Some(value), &[]));
        let batch = batch.build().expect("a small batch with records").bytes;
        Rpc::until(Request::Produce(to, self.claim.clone(), batch), self.deadline, self.effects.clone())
    }
}

impl Writes {
    /// Ends with the first error.
    pub(super) fn poll(&mut self, network: &mut Network, world: &mut World) -> Polled<()> {
        for queue in &mut self.0 {
            while let Some(rpc) = queue.front_mut()
                && rpc.poll(network, world)?.is_ready()
            {
                queue.pop_front();
            }
        }
        if self.0.iter().all(VecDeque::is_empty) { Poll::Ready(Ok(())) } else { Poll::Pending }
    }
}
