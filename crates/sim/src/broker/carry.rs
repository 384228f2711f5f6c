//! The way of requests to coordinators (the shell's `coordinators`): what to do next is `semel_rsm::shard::route`'s to say.

use std::{collections::BTreeMap, time::Duration};

use semel_kafka_wire::ErrorCode;
use semel_metadata::{Shard, shard_of};
use semel_model::{Regression, TopicPartition};
use semel_rsm::shard::{
    route::{Ended, Next, Owner, PATIENCE, Route, Rules, client_error},
    sent::Connections,
};
use semel_store::produced::Asked;
use semel_txn::{Connection, Request, Sent, TransactionVersion};

use super::Running;
use crate::{
    message::{Answer, Ask, Failure, Message, Question},
    world::{NodeId, StreamId, Timer, World},
};

/// How long a coordinator may take over a request that doesn't wait for others.
const ANSWER_WITHIN: Duration = Duration::from_secs(15);

/// Who gets the answer.
pub(super) enum Asker {
    Client(StreamId, u64),
    /// Batches that wait in that life of a replica.
    Partition(TopicPartition, u64, Asked),
    /// The share group's queue of that number.
    Queue(TopicPartition, u64),
}

/// All requests that are on their way.
#[derive(Default)]
pub(super) struct Carrying {
    calls: BTreeMap<u64, Carried>,
    /// One to each coordinator.
    streams: BTreeMap<NodeId, StreamId>,
    /// How many requests each client's connection has brought.
    counts: BTreeMap<StreamId, u64>,
    connections: Connections,
}

struct Carried {
    asker: Asker,
    question: Question,
    shard: Shard,
    route: Route,
    begun: Duration,
    /// The attempt that is out: whom it asks since when, and through which stream.
    out: Option<(Owner, Duration, StreamId)>,
}

impl Running {
    /// A client asks something that a coordinator answers.
    pub(super) fn asked(&mut self, stream: StreamId, call: u64, mut question: Question, world: &mut World) {
        // Every other connection has begun with ApiVersions.
        let count = self.carrying.counts.entry(stream).or_insert(stream.0 % 2);
        *count += 1;
        let connection = Connection {
            broker: self.id,
            broker_epoch: self.registration.epoch,
            number: self.carrying.connections.number(stream.0),
        };
        count_in(&mut question, Sent { connection, request: *count });
        self.carry(Asker::Client(stream, call), question, world);
    }

    pub(super) fn carry(&mut self, asker: Asker, question: Question, world: &mut World) {
        let (api, version) = question.api();
        let is_repeated = api == semel_kafka_wire::ApiKey::ConsumerGroupHeartbeat
            && Regression::HeartbeatRepeated.is_planted();
        let rules = Rules::of(api, version)
            .map(|rules| Rules { repeatable: rules.repeatable || is_repeated, ..rules });
        let image = self.controllers.session.image();
        let shard = rules.and_then(|rules| {
            let partitions = image.topic_by_name(rules.kind.topic())?.partition_count();
            Some((rules, Shard { kind: rules.kind, index: shard_of(&question.key, partitions)? }))
        });
        let Some((rules, shard)) = shard else {
            return self.answer(asker, Err(Failure::Code(ErrorCode::CoordinatorNotAvailable)), world);
        };
        let call = world.number();
        let route = Route::new(rules);
        let carried = Carried { asker, question, shard, route, begun: world.now, out: None };
        self.carrying.calls.insert(call, carried);
        self.go_on(call, world);
    }

    /// Takes a request's next step, if it is not out.
    pub(super) fn go_on(&mut self, call: u64, world: &mut World) {
        let image = self.controllers.session.image();
        let Some(carried) = self.carrying.calls.get_mut(&call).filter(|carried| carried.out.is_none()) else {
            return;
        };
        match carried.route.next(world.now - carried.begun, Owner::of(image, carried.shard)) {
            Next::Ask(owner) => {
                let to = NodeId::of(&owner.address);
                let (stream, delay) = if world.goes_wrong(world.settings.questions_late) {
                    // On a stream of its own, so that its client's next attempt overtakes it.
                    let patience = world.settings.request_timeout;
                    (world.open(self.me, to), world.random.between(patience, patience * 2))
                } else {
                    (
                        *self.carrying.streams.entry(to).or_insert_with(|| world.open(self.me, to)),
                        Duration::ZERO,
                    )
                };
                carried.out = Some((owner, world.now, stream));
                world.send_late(
                    self.me,
                    stream,
                    Message::Ask(call, Box::new(carried.question.clone())),
                    delay,
                );
            }
            Next::Wait(pause) => world.timer(self.me, pause, Timer::Carry(call)),
            Next::Fail(code) => {
                if let Some(carried) = self.carrying.calls.remove(&call) {
                    self.answer(carried.asker, Err(Failure::Code(code)), world);
                }
            }
        }
    }

    /// Shards may have other owners: whoever waits looks again.
    pub(super) fn carry_on(&mut self, world: &mut World) {
        let calls: Vec<u64> = self.carrying.calls.keys().copied().collect();
        for call in calls {
            self.go_on(call, world);
        }
    }

    /// A coordinator has answered.
    pub(super) fn told(&mut self, call: u64, answer: Answer, world: &mut World) {
        let ended = match answer {
            _ if world.goes_wrong(world.settings.answers_lost) => Ended::Unknown,
            Err(Failure::Unavailable(why)) => match Ended::of(why.code()) {
                Some(ended) => ended,
                None => {
                    self.lose_track(call);
                    return self.give(call, Err(Failure::Code(client_error(why.code()))), world);
                }
            },
            answer => return self.give(call, answer, world),
        };
        self.ended(call, ended, world);
    }

    fn give(&mut self, call: u64, answer: Answer, world: &mut World) {
        if let Some(carried) = self.carrying.calls.remove(&call) {
            self.answer(carried.asker, answer, world);
        }
    }

    /// Nobody knows the outcome of that request.
    fn lose_track(&mut self, call: u64) {
        if let Some(Carried { asker: Asker::Client(stream, _), out: Some(_), .. }) =
            self.carrying.calls.get(&call)
        {
            self.carrying.connections.lost_track(stream.0);
        }
    }

    /// An attempt came to nothing.
    fn ended(&mut self, call: u64, ended: Ended, world: &mut World) {
        if ended == Ended::Unknown {
            self.lose_track(call);
        }
        let Some(carried) = self.carrying.calls.get_mut(&call) else { return };
        let Some((owner, asked, _)) = carried.out.take() else { return };
        let since = |at: Duration| at - carried.begun;
        match carried.route.failed(&owner, since(asked), since(world.now), ended) {
            Ok(()) => self.go_on(call, world),
            Err(code) => self.give(call, Err(Failure::Code(code)), world),
        }
    }

    fn answer(&mut self, asker: Asker, answer: Answer, world: &mut World) {
        match asker {
            Asker::Client(stream, call) => {
                world.send(self.me, stream, Message::Answer(call, Box::new(answer)));
            }
            Asker::Partition(id, life, asked) => {
                if self.partitions.get(&id).is_some_and(|hosted| hosted.life == life) {
                    self.confirmed(id, asked, answer, world);
                }
            }
            Asker::Queue(id, number) => self.progress_answered(id, number, answer, world),
        }
    }

    /// Requests that are out for too long, or at a coordinator that was replaced, are given up.
    pub(super) fn tend_carrying(&mut self, world: &mut World) {
        let image = self.controllers.session.image();
        let limit = if image.is_isolated(self.id) { PATIENCE } else { ANSWER_WITHIN };
        let is_late = |carried: &Carried| {
            carried.out.as_ref().is_some_and(|(owner, asked, _)| {
                world.now - *asked > limit || owner.is_replaced(image, carried.shard)
            })
        };
        let late = self.carrying.calls.iter().filter(|(_, carried)| is_late(carried));
        let late: Vec<u64> = late.map(|(call, _)| *call).collect();
        for call in late {
            self.ended(call, Ended::Unknown, world);
        }
    }

    /// A stream has ended: a coordinator's, whose answers will not come, or a client's, who wants none any more.
    pub(super) fn carrier_broken(&mut self, stream: StreamId, world: &mut World) {
        self.carrying.counts.remove(&stream);
        self.carrying.streams.retain(|_, known| *known != stream);
        self.carrying
            .calls
            .retain(|_, carried| !matches!(carried.asker, Asker::Client(client, _) if client == stream));
        let was_out =
            |carried: &Carried| carried.out.as_ref().is_some_and(|(.., through)| *through == stream);
        let lost = self.carrying.calls.iter().filter(|(_, carried)| was_out(carried));
        let lost: Vec<u64> = lost.map(|(call, _)| *call).collect();
        for call in lost {
            self.ended(call, Ended::Unknown, world);
        }
    }
}

/// Notes where an older client's request stands among those of its connection.
fn count_in(question: &mut Question, sent: Sent) {
    if let Ask::CommitInTransaction(_, false, commit) = &mut question.ask {
        commit.sent = (!Regression::LateOffsetsTaken.is_planted()).then_some(sent);
    }
    let Ask::Transaction(request) = &mut question.ask else { return };
    match request {
        Request::AddPartitions(request) if request.version == TransactionVersion::V0 => {
            request.sent = Some(sent);
        }
        Request::AddOffsets(request) if request.version == TransactionVersion::V0 => {
            request.sent = Some(sent)
        }
        Request::End(request) if request.version == TransactionVersion::V0 => request.sent = Some(sent),
        _ => {}
    }
}
