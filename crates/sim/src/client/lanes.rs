//! How producers send: to each partition in order, five batches in flight, and again until it works.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use semel_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp, TopicPartition};
use semel_record::BatchBuilder;
use semel_store::Claim;

use super::{BACKOFF, leader};
use crate::{
    message::{Library, Message, Produce, Refused},
    world::{NodeId, StreamId, World},
};

/// `max.in.flight.requests.per.connection`.
const IN_FLIGHT_MAX: usize = 5;

/// One producer's batches by partition.
pub(super) struct Lanes {
    me: NodeId,
    pub(super) producer: (ProducerId, ProducerEpoch),
    claim: Option<Arc<Claim>>,
    streams: BTreeMap<NodeId, StreamId>,
    lanes: BTreeMap<TopicPartition, Lane>,
}

struct Lane {
    next: Sequence,
    in_flight: VecDeque<Pending>,
    leader: Option<NodeId>,
    leader_epoch: LeaderEpoch,
    wait_until: Duration,
}

impl Lane {
    const fn new() -> Self {
        Self {
            next: Sequence(0),
            in_flight: VecDeque::new(),
            leader: None,
            leader_epoch: LeaderEpoch::NONE,
            wait_until: Duration::ZERO,
        }
    }
}

/// A batch without an answer that settles it.
struct Pending {
    sequence: Sequence,
    bytes: Bytes,
    sent: Option<Sent>,
    has_failed: bool,
}

#[derive(Clone, Copy)]
struct Sent {
    call: u64,
    stream: StreamId,
    deadline: Duration,
    /// Whether all before it had been acknowledged then.
    was_next: bool,
}

/// What an answer means.
pub(super) enum Settled {
    Acknowledged,
    /// It is sent again. `was_next`: nothing before it could be the reason.
    Refused {
        partition: TopicPartition,
        sequence: Sequence,
        why: Refused,
        was_next: bool,
    },
}

impl Lanes {
    pub(super) fn new(me: NodeId, claim: Option<Arc<Claim>>) -> Self {
        Self {
            me,
            producer: (ProducerId::NONE, ProducerEpoch::NONE),
            claim,
            streams: BTreeMap::new(),
            lanes: BTreeMap::new(),
        }
    }

    /// Goes on as another producer, or in another epoch: sequences begin anew. What is in flight is given up.
    pub(super) fn become_producer(&mut self, id: ProducerId, epoch: ProducerEpoch) {
        if self.producer != (id, epoch) {
            self.producer = (id, epoch);
            for lane in self.lanes.values_mut() {
                lane.next = Sequence(0);
            }
        }
        self.give_up();
    }

    pub(super) fn give_up(&mut self) {
        for lane in self.lanes.values_mut() {
            lane.in_flight.clear();
        }
    }

    /// Whether everything was acknowledged.
    pub(super) fn is_empty(&self) -> bool {
        self.lanes.values().all(|lane| lane.in_flight.is_empty())
    }

    /// Adds a batch with these values.
    pub(super) fn push(&mut self, id: TopicPartition, now: Timestamp, values: &[Vec<u8>]) {
        let lane = self.lanes.entry(id).or_insert_with(Lane::new);
        let mut batch = BatchBuilder::new().producer(self.producer.0, self.producer.1, lane.next);
        if self.claim.is_some() {
            batch = batch.transactional();
        }
        for value in values {
            batch.push(now, None, Some(value), &[]);
        }
        let Ok(batch) = batch.build() else { return };
        let sequence = lane.next;
        lane.next = lane.next.plus(batch.header.record_count);
        lane.in_flight.push_back(Pending { sequence, bytes: batch.bytes, sent: None, has_failed: false });
    }

    /// Sends what can be sent.
    pub(super) fn tend(&mut self, world: &mut World) {
        let late = self.lanes.values().flat_map(|lane| &lane.in_flight).filter_map(|pending| pending.sent);
        let late: Vec<StreamId> =
            late.filter(|sent| sent.deadline <= world.now).map(|sent| sent.stream).collect();
        for stream in late {
            world.close(self.me, stream);
            self.broken(stream, world);
        }
        let Self { me, claim, streams, lanes, .. } = self;
        for (id, lane) in lanes {
            if world.now < lane.wait_until || lane.in_flight.iter().all(|pending| pending.sent.is_some()) {
                continue;
            }
            if lane.leader.is_none() {
                let Some((leader, leader_epoch)) = leader(*id, lane.leader_epoch, world) else { continue };
                (lane.leader, lane.leader_epoch) = (Some(leader), leader_epoch);
            }
            let Some(to) = lane.leader else { continue };
            // What failed goes alone, so that nothing overtakes it.
            let has_failed = lane.in_flight.iter().any(|pending| pending.has_failed);
            let at_once = if has_failed { 1 } else { IN_FLIGHT_MAX };
            let stream = *streams.entry(to).or_insert_with(|| world.open(*me, to));
            for (at, pending) in lane.in_flight.iter_mut().take(at_once).enumerate() {
                if pending.sent.is_some() {
                    continue;
                }
                let call = world.number();
                let deadline = world.now + world.settings.request_timeout;
                pending.sent = Some(Sent { call, stream, deadline, was_next: at == 0 });
                let (claim, batch) = (claim.clone(), pending.bytes.clone());
                let timeout = world.settings.request_timeout;
                world.send(
                    *me,
                    stream,
                    Message::KafkaProduce(
                        Produce { call, partition: *id, claim, batch, timeout },
                        Library::Java,
                    ),
                );
            }
        }
    }

    /// Takes an answer; `None` if nobody waits for it any more.
    pub(super) fn answered(
        &mut self,
        call: u64,
        answer: Result<Offset, Refused>,
        world: &World,
    ) -> Option<Settled> {
        let is_it = |pending: &Pending| pending.sent.is_some_and(|sent| sent.call == call);
        let (partition, lane, at) = self.lanes.iter_mut().find_map(|(id, lane)| {
            let at = lane.in_flight.iter().position(is_it)?;
            Some((*id, lane, at))
        })?;
        match answer {
            Ok(_) => {
                lane.in_flight.remove(at);
                Some(Settled::Acknowledged)
            }
            Err(why) => {
                let pending = &mut lane.in_flight[at];
                let was_next = pending.sent.take().is_some_and(|sent| sent.was_next);
                pending.has_failed = true;
                lane.leader = None;
                lane.wait_until = world.now + BACKOFF;
                Some(Settled::Refused { partition, sequence: pending.sequence, why, was_next })
            }
        }
    }

    pub(super) fn broken(&mut self, stream: StreamId, world: &World) {
        self.streams.retain(|_, one| *one != stream);
        for lane in self.lanes.values_mut() {
            for pending in &mut lane.in_flight {
                if pending.sent.is_some_and(|sent| sent.stream == stream) {
                    pending.sent = None;
                    pending.has_failed = true;
                    lane.leader = None;
                    lane.wait_until = world.now + BACKOFF;
                }
            }
        }
    }
}
