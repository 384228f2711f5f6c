//! What a group coordinator does besides holding shards: offsets of transactions, with the consent of their coordinators, and
//! their markers (the shell's `front`, `transactions` and `markers`).

use std::{collections::BTreeSet, convert::Infallible, time::Duration};

use semel_group::{
    Config, GroupRole, Request, StreamsConfig, consumer,
    offsets::{
        commit::Committer,
        joining::{Joining, NOT_FOUND, Next, PATIENCE, verification_error},
        transaction::EndTransaction,
    },
    streams,
};
use semel_kafka_wire::ErrorCode;
use semel_metadata::{CoordinatorKind, Shard as ShardId, shard_of};
use semel_model::{PartitionIndex, Timestamp, TopicName, TopicPartition};
use semel_partition::TransactionVersion as MarkerVersion;
use semel_record::Outcome;
use semel_rsm::shard::{Answer, CallError, Unavailable};
use semel_store::Ending;
use semel_txn::{Partition, Producer, verification};

use super::{Errand, From, Heard, Hosting, Serve, transactions::answer};
use crate::{
    Flaw,
    message::{self, Ask, Failure, Message, Question, Told},
    world::{StreamId, World},
};

pub(super) fn config(world: &World) -> Config {
    let mut consumer = consumer::Config::default();
    consumer.members.session_timeout = world.settings.member_timeout;
    consumer.members.heartbeat_interval = semel_model::Millis(1000);
    let initial_rebalance_delay = semel_model::Millis(500);
    let streams = StreamsConfig {
        members: semel_group::Membership { kind: "streams", ..consumer.members },
        standby_replicas: world.settings.standby_replicas,
        initial_delay: initial_rebalance_delay,
        ..Config::default().streams
    };
    Config {
        consumer,
        streams,
        min_session_timeout: semel_model::Millis(1000),
        initial_rebalance_delay,
        ..Config::default()
    }
}

/// A request, until it is answered.
pub(crate) struct Front {
    from: From,
    shard: PartitionIndex,
    way: Way,
}

enum Way {
    Plain,
    Marker,
    /// Offsets of a transaction.
    Joining(Box<Membership>),
}

struct Membership {
    joining: Joining,
    key: std::sync::Arc<str>,
    producer: Producer,
    may_join: bool,
    /// The question to the transaction's coordinator, until when it is asked, and whether it is out.
    until: Duration,
    out: Option<(u64, StreamId)>,
    is_wanted: bool,
}

impl Serve for GroupRole {
    type Front = Front;
    type Own = ();

    fn asked(hosting: &mut Hosting<Self>, from: From, question: Question, world: &mut World) {
        let image = hosting.controllers.session.image();
        let topic = image.topic_by_name(CoordinatorKind::Group.topic());
        let shard = shard_of(&question.key, topic.map_or(0, semel_metadata::Topic::partition_count));
        let Some(shard) = shard else {
            return answer(hosting, from, Err(Failure::Unavailable(Unavailable::Loading)), world);
        };
        let front = world.number();
        match question.ask {
            Ask::Group(mut request) => {
                if let Request::Fetch(fetch) = &mut request {
                    fetch.require_stable &= !world.has(Flaw::UnstableOffsetsTold);
                }
                if let Request::Streams(streams::Request::Heartbeat(heartbeat)) = &request {
                    world.truth.streams_heartbeat_arrived(heartbeat);
                }
                hosting.fronts.insert(front, Front { from, shard, way: Way::Plain });
                ask(hosting, front, request, world);
            }
            Ask::CommitInTransaction(id, may_join, mut commit) => {
                if world.has(Flaw::GenerationUnchecked) {
                    commit.committer = Committer { member_id: "".into(), instance_id: None, epoch: -1 };
                }
                let producer = Producer { id: commit.producer_id, epoch: commit.producer_epoch };
                let mut joining = Joining::new(commit, may_join);
                let next = joining.begin();
                let membership = Membership {
                    joining,
                    key: id,
                    producer,
                    may_join,
                    until: Duration::ZERO,
                    out: None,
                    is_wanted: false,
                };
                hosting.fronts.insert(front, Front { from, shard, way: Way::Joining(Box::new(membership)) });
                step(hosting, front, next, world);
            }
            Ask::Transaction(_) => {
                answer(hosting, from, Err(Failure::Code(ErrorCode::InvalidRequest)), world);
            }
        }
    }

    fn answered(hosting: &mut Hosting<Self>, front: u64, answer: Answer<Self>, world: &mut World) {
        let Some(Front { way, .. }) = hosting.fronts.get_mut(&front) else { return };
        let answer = match Self::outcome(answer) {
            Ok(reply) => Ok(reply),
            Err(CallError::Refused(error)) => Err(error),
            Err(CallError::Unavailable(why)) => {
                return finish(hosting, front, Err(Failure::Unavailable(why)), world);
            }
        };
        if let Way::Joining(membership) = way {
            let next = membership.joining.answered(answer);
            return step(hosting, front, next, world);
        }
        finish(hosting, front, answer.map(Told::Group).map_err(Failure::Group), world);
    }

    fn perform(hosting: &mut Hosting<Self>, errand: Errand, _: Vec<Infallible>, world: &mut World) {
        hosting.performed(errand, Vec::new(), world);
    }

    fn mark(hosting: &mut Hosting<Self>, from: From, id: TopicPartition, ending: &Ending, world: &mut World) {
        let request = EndTransaction {
            last_abort: None,
            producer_id: ending.producer_id,
            producer_epoch: ending.producer_epoch,
            coordinator_epoch: ending.marker.coordinator_epoch,
            committed: ending.marker.outcome == Outcome::Commit,
            transaction_version: if ending.version == MarkerVersion::V2 { 2 } else { 0 },
            transaction_start: ending.started.unwrap_or(Timestamp(0)),
        };
        let front = world.number();
        hosting.fronts.insert(front, Front { from, shard: id.partition, way: Way::Marker });
        ask(hosting, front, Request::EndTransaction(request), world);
    }

    fn told(hosting: &mut Hosting<Self>, call: u64, answer: Heard, world: &mut World) {
        let Heard::Answer(answer) = answer else { return };
        let is_it = |front: &Front| matches!(&front.way, Way::Joining(membership) if membership.out.is_some_and(|(out, _)| out == call));
        let found = hosting.fronts.iter_mut().find(|(_, front)| is_it(front));
        let Some((number, Front { shard, way: Way::Joining(membership), .. })) = found else { return };
        let number = *number;
        membership.out = None;
        // Looked for again.
        if matches!(answer, Err(Failure::Unavailable(_))) {
            return;
        }
        let code = message::partition_error(&answer, CoordinatorKind::Group.topic(), *shard);
        if !code.is_none() {
            return finish(hosting, number, Err(Failure::Code(verification_error(code))), world);
        }
        membership.is_wanted = false;
        let next = membership.joining.agreed();
        step(hosting, number, next, world);
    }

    fn forget(hosting: &mut Hosting<Self>, from: From) {
        hosting.fronts.retain(|_, front| front.from != from);
    }

    fn tend(hosting: &mut Hosting<Self>, broken: Option<StreamId>, world: &mut World) {
        if let Some(stream) = broken {
            hosting.fronts.retain(|_, front| front.from.stream != stream);
            for front in hosting.fronts.values_mut() {
                if let Way::Joining(membership) = &mut front.way
                    && membership.out.is_some_and(|(_, out)| out == stream)
                {
                    membership.out = None;
                }
            }
        }
        let wants = |front: &Front| matches!(&front.way, Way::Joining(membership) if membership.is_wanted && membership.out.is_none());
        let wanted = hosting.fronts.iter().filter(|(_, front)| wants(front)).map(|(number, _)| *number);
        for front in wanted.collect::<Vec<_>>() {
            agree(hosting, front, world);
        }
    }
}

fn ask(hosting: &mut Hosting<GroupRole>, front: u64, request: Request, world: &mut World) {
    let Some(Front { shard, .. }) = hosting.fronts.get(&front) else { return };
    let shard = *shard;
    if let Err(why) = hosting.ask(shard, request, front) {
        finish(hosting, front, Err(Failure::Unavailable(why)), world);
    }
}

fn finish(hosting: &mut Hosting<GroupRole>, front: u64, told: message::Answer, world: &mut World) {
    let Some(Front { from, way, .. }) = hosting.fronts.remove(&front) else { return };
    if matches!(way, Way::Marker) {
        let marked = match told {
            Ok(_) => Ok(()),
            Err(Failure::Group(error)) => Err(error.code()),
            Err(Failure::Unavailable(why)) => Err(why.code()),
            Err(Failure::Code(code)) => Err(code),
            Err(Failure::Transaction(_)) => Err(ErrorCode::UnknownServerError),
        };
        return world.send(hosting.me, from.stream, Message::Marked(from.call, marked));
    }
    answer(hosting, from, told, world);
}

fn step(hosting: &mut Hosting<GroupRole>, front: u64, next: Next, world: &mut World) {
    match next {
        Next::Ask(request) => ask(hosting, front, request, world),
        Next::Agree => {
            if let Some(Front { way: Way::Joining(membership), .. }) = hosting.fronts.get_mut(&front) {
                membership.is_wanted = true;
                membership.until = world.now + PATIENCE;
            }
            agree(hosting, front, world);
        }
        Next::Done(answer) => {
            finish(hosting, front, answer.map(Told::Group).map_err(Failure::Group), world);
        }
    }
}

/// Asks the transaction's coordinator, wherever it is by now.
fn agree(hosting: &mut Hosting<GroupRole>, front: u64, world: &mut World) {
    let image = hosting.controllers.session.image();
    let Some(Front { shard, way: Way::Joining(membership), .. }) = hosting.fronts.get(&front) else { return };
    if world.now >= membership.until {
        return finish(hosting, front, Err(Failure::Code(NOT_FOUND)), world);
    }
    let kind = CoordinatorKind::Transaction;
    let partitions = image.topic_by_name(kind.topic()).map_or(0, semel_metadata::Topic::partition_count);
    let index = shard_of(&membership.key, partitions);
    let Some(to) = index.and_then(|index| hosting.owner(ShardId { kind, index })) else { return };
    let Ok(topic) = TopicName::new(CoordinatorKind::Group.topic()) else { return };
    let partitions = BTreeSet::from([Partition { topic, index: *shard }]);
    let (id, producer) = ((&*membership.key).into(), membership.producer);
    let request = verification::request(id, producer, partitions, !membership.may_join);
    let question = Question { key: membership.key.clone(), ask: Ask::Transaction(request) };
    let (stream, call) = (hosting.stream(to, world), world.number());
    if let Some(Front { way: Way::Joining(membership), .. }) = hosting.fronts.get_mut(&front) {
        membership.out = Some((call, stream));
    }
    world.send(hosting.me, stream, Message::Ask(call, Box::new(question)));
}
