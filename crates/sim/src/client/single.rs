//! A producer with one request under way at a time, which leaves it to its user what to do after each.

use std::sync::Arc;

use bytes::Bytes;
use semel_kafka_wire::ErrorCode;
use semel_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TopicPartition};
use semel_record::{BatchBuilder, RecordHeader};
use semel_store::Claim;

use super::{calls::Calls, leader};
use crate::{
    message::{Library, Message, Produce},
    world::{NodeId, StreamId, World},
};

/// How a batch's request has ended.
#[derive(Clone, Copy, Debug)]
pub(super) enum Sent {
    /// With this base offset.
    Acknowledged(Offset),
    /// For its keys or its expected offset.
    Refused,
    /// Without an answer, or with another error.
    Failed,
}

pub(super) struct SingleProducer {
    partition: TopicPartition,
    claim: Option<Arc<Claim>>,
    /// Half of them use Kafka's protocol.
    is_kafka: bool,
    /// For each the number of records that it sends.
    calls: Calls<i32>,
    identity: Option<(ProducerId, ProducerEpoch)>,
    sequence: Sequence,
}

impl SingleProducer {
    pub(super) fn new(me: NodeId, partition: TopicPartition, claim: Option<Arc<Claim>>) -> Self {
        let is_kafka = me.at() % 2 == 1;
        Self { partition, claim, is_kafka, calls: Calls::new(me), identity: None, sequence: Sequence(0) }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.calls.due().is_none()
    }

    pub(super) fn identity(&self) -> Option<(ProducerId, ProducerEpoch)> {
        self.identity
    }

    /// Goes on as another producer, or without an id.
    pub(super) fn set_identity(&mut self, identity: Option<(ProducerId, ProducerEpoch)>) {
        (self.identity, self.sequence) = (identity, Sequence(0));
    }

    /// Asks the partition's leader for a producer id.
    pub(super) fn identify(&mut self, world: &mut World) {
        if let Some((to, _)) = leader(self.partition, LeaderEpoch::NONE, world) {
            self.calls.make(to, 0, world.settings.request_timeout, Message::Identify, world);
        }
    }

    /// An empty batch with the next sequence.
    pub(super) fn batch(&self) -> BatchBuilder {
        let Some((id, epoch)) = self.identity else { return BatchBuilder::new() };
        let batch = BatchBuilder::new().producer(id, epoch, self.sequence);
        if self.claim.is_some() { batch.transactional() } else { batch }
    }

    /// Sends a batch of `records`, unless no leader is known.
    pub(super) fn send(&mut self, batch: Bytes, records: i32, world: &mut World) {
        let (partition, claim, timeout) =
            (self.partition, self.claim.clone(), world.settings.request_timeout);
        if let Some((to, _)) = leader(partition, LeaderEpoch::NONE, world) {
            let produce = |call| {
                let produce = Produce { call, partition, claim, batch, timeout };
                if self.is_kafka {
                    Message::KafkaProduce(produce, Library::Java)
                } else {
                    Message::Produce(produce)
                }
            };
            self.calls.make(to, records, timeout, produce, world);
        }
    }

    /// Gives up the request under way if its time is over.
    pub(super) fn time_out(&mut self, world: &mut World) -> Option<Sent> {
        failed(&self.calls.late(world))
    }

    pub(super) fn broken(&mut self, stream: StreamId) -> Option<Sent> {
        failed(&self.calls.broken(stream))
    }

    pub(super) fn receive(&mut self, message: &Message) -> Option<Sent> {
        match *message {
            Message::Identified(call, id) => {
                self.calls.answered(call)?;
                self.set_identity(Some((id, ProducerEpoch(0))));
                None
            }
            Message::Produced(call, answer) => {
                let (records, _) = self.calls.answered(call)?;
                Some(match answer {
                    Ok(base_offset) => {
                        self.sequence = self.sequence.plus(records);
                        Sent::Acknowledged(base_offset)
                    }
                    Err(refused) if refused.code() == ErrorCode::InvalidRecord => Sent::Refused,
                    Err(_) => Sent::Failed,
                })
            }
            _ => None,
        }
    }
}

pub(super) fn header(name: &'static str, value: impl Into<Bytes>) -> RecordHeader {
    RecordHeader { key: name.into(), value: Some(value.into()) }
}

fn failed(calls: &[(i32, NodeId)]) -> Option<Sent> {
    calls.iter().any(|(records, _)| *records > 0).then_some(Sent::Failed)
}
