//! What a transaction coordinator does besides holding shards: producer ids, and markers (the shell's `front`, `producer_ids`
//! and `markers`).

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use semel_control::{
    Reply as ControlReply, Request as ControlRequest,
    ops::producer_ids::{AllocateProducerIds, ProducerIds},
};
use semel_kafka_wire::ErrorCode;
use semel_metadata::{ClusterImage, CoordinatorKind, Shard as ShardId, shard_of};
use semel_model::{PartitionIndex, ProducerId, Timestamp};
use semel_record::{EndTransactionMarker, Outcome};
use semel_rsm::shard::{Answer, CallError, Unavailable};
use semel_store::Ending;
use semel_txn::{
    Config, Marker, MarkerResults, Reply, Request, TransactionRole, TransactionVersion,
    asking::{Next, PATIENCE},
    deferred::{Route, route},
    placing::{Place, WRITE_TIMEOUT, Writer, is_settled},
};

use super::{Errand, From, Heard, Hosting, Serve};
use crate::{
    Flaw,
    following::ANSWER_WITHIN,
    message::{self, Ask, Failure, Message, Question, Told},
    world::{StreamId, World},
};

pub(super) fn config(world: &World) -> Config {
    Config { guard: !world.has(Flaw::LateRequestsTaken), ..Config::default() }
}

/// A request, until it is answered.
pub(crate) struct Front {
    from: From,
    shard: PartitionIndex,
    request: Request,
    deadline: Option<Duration>,
}

#[derive(Default)]
pub(crate) struct Own {
    ids: Range<i64>,
    ids_asked: Option<(u64, Duration)>,
    /// Requests that need one.
    without_id: Vec<u64>,
    /// Markers on their way, with the errand that they are of.
    marks: BTreeMap<u64, (u64, Marker, StreamId)>,
    errands: BTreeMap<u64, Marking>,
}

struct Marking {
    errand: Errand,
    left: usize,
    results: MarkerResults,
    until: Duration,
    /// Who was asked, by which metadata.
    writers: BTreeSet<Writer>,
    image: ClusterImage,
}

impl Serve for TransactionRole {
    type Front = Front;
    type Own = Own;

    fn asked(hosting: &mut Hosting<Self>, from: From, question: Question, world: &mut World) {
        let image = hosting.controllers.session.image();
        let partitions = |kind: CoordinatorKind| {
            image.topic_by_name(kind.topic()).map_or(0, semel_metadata::Topic::partition_count)
        };
        let shard = shard_of(&question.key, partitions(CoordinatorKind::Transaction));
        let (Some(shard), Ask::Transaction(mut request)) = (shard, question.ask) else {
            return answer(hosting, from, Err(Failure::Unavailable(Unavailable::Loading)), world);
        };
        if let Request::AddOffsets(add) = &mut request {
            add.offsets_partitions = partitions(CoordinatorKind::Group);
        }
        let deadline = request.waits_for().map(|_| world.now + PATIENCE);
        let front = world.number();
        hosting.fronts.insert(front, Front { from, shard, request, deadline });
        ask(hosting, front, world);
    }

    fn answered(hosting: &mut Hosting<Self>, front: u64, answer: Answer<Self>, world: &mut World) {
        let Some(Front { request, .. }) = hosting.fronts.get(&front) else { return };
        let told = match Next::after(answer) {
            Next::Repeat => return ask(hosting, front, world),
            Next::RepeatWithProducerId => {
                hosting.own.without_id.push(front);
                return give_ids(hosting, world);
            }
            Next::Done(Ok(Reply::Unproven)) => Err(Failure::Code(request.unproven_error())),
            Next::Done(Ok(reply)) => Ok(Told::Transaction(reply)),
            Next::Done(Err(CallError::Refused(error))) => Err(Failure::Transaction(error)),
            Next::Done(Err(CallError::Unavailable(why))) => Err(Failure::Unavailable(why)),
        };
        finish(hosting, front, told, world);
    }

    fn perform(hosting: &mut Hosting<Self>, errand: Errand, owed: Vec<Marker>, world: &mut World) {
        let image = hosting.controllers.session.image().clone();
        let number = world.number();
        let until = world.now + WRITE_TIMEOUT;
        let mut marking = Marking {
            errand,
            left: 0,
            results: MarkerResults::default(),
            until,
            writers: BTreeSet::new(),
            image: image.clone(),
        };
        // In place of the shell's question to the controllers.
        let is_current = world.images.values().all(|other| other.index() <= image.index());
        for marker in owed {
            let (writer, address) = match route(&image, &marker) {
                Route::To(Place::Writer(writer, address)) => (writer, address),
                Route::Defer(at) => {
                    marking.results.deferred.push((marker, at));
                    continue;
                }
                // No topic is purged here, so one that is unknown and not deleted has yet to be heard of.
                Route::To(Place::UnknownTopic)
                    if is_current && image.trash().any(|one| one.topic.name == marker.partition.topic) =>
                {
                    marking.results.unknown_topic.push(marker);
                    continue;
                }
                Route::To(Place::Nobody | Place::UnknownTopic) => continue,
            };
            let to = match writer {
                Writer::Broker(broker) => Some(world.broker(broker)),
                Writer::Group(index) => hosting.owner(ShardId { kind: CoordinatorKind::Group, index }),
            };
            let Some(to) = to else { continue };
            let ending = Ending {
                producer_id: marker.producer.id,
                producer_epoch: marker.producer.epoch,
                marker: EndTransactionMarker {
                    outcome: if marker.commit { Outcome::Commit } else { Outcome::Abort },
                    coordinator_epoch: errand.lease_epoch,
                },
                version: match marker.version {
                    TransactionVersion::V0 => semel_partition::TransactionVersion::V1,
                    TransactionVersion::V2 => semel_partition::TransactionVersion::V2,
                },
                started: (marker.start > Timestamp(0)).then_some(marker.start),
                leader_epoch: Some(address.leader_epoch),
                last_abort: None,
                deleted_in: marker.deferral.at.map(|at| at.leader_epoch),
            };
            let (stream, call) = (hosting.stream(to, world), world.number());
            hosting.own.marks.insert(call, (number, marker, stream));
            marking.left += 1;
            marking.writers.insert(writer);
            world.send(hosting.me, stream, Message::Mark(call, address.partition, Box::new(ending)));
        }
        hosting.own.errands.insert(number, marking);
        marked_all(hosting, number, world);
    }

    fn told(hosting: &mut Hosting<Self>, call: u64, answer: Heard, world: &mut World) {
        match answer {
            Heard::Marked(answer) => {
                let Some((errand, marker, _)) = hosting.own.marks.remove(&call) else { return };
                let Some(marking) = hosting.own.errands.get_mut(&errand) else { return };
                marking.left -= 1;
                if is_settled(answer.err().unwrap_or(ErrorCode::None)) {
                    marking.results.written.push(marker);
                }
                marked_all(hosting, errand, world);
            }
            Heard::Controllers(answer, leader) => {
                if hosting.own.ids_asked.is_none_or(|(asked, _)| asked != call) {
                    return;
                }
                hosting.own.ids_asked = None;
                match *answer {
                    Ok(ControlReply::ProducerIds(ProducerIds { first, count })) => {
                        hosting.own.ids = first.get()..first.get() + i64::from(count);
                    }
                    _ => hosting.controllers.learn(leader),
                }
                give_ids(hosting, world);
            }
            Heard::Answer(_) => {}
        }
    }

    fn forget(hosting: &mut Hosting<Self>, from: From) {
        hosting.fronts.retain(|_, front| front.from != from);
    }

    fn tend(hosting: &mut Hosting<Self>, broken: Option<StreamId>, world: &mut World) {
        if let Some(stream) = broken {
            hosting.fronts.retain(|_, front| front.from.stream != stream);
            let lost = hosting.own.marks.iter().filter(|(_, (.., through))| *through == stream);
            let lost: Vec<u64> = lost.map(|(call, _)| *call).collect();
            for call in lost {
                Self::told(hosting, call, Heard::Marked(Err(ErrorCode::NetworkException)), world);
            }
            return;
        }
        let is_due = |front: &Front| front.deadline.is_some_and(|deadline| deadline <= world.now);
        let due = hosting.fronts.iter().filter(|(_, front)| is_due(front)).map(|(number, _)| *number);
        for front in due.collect::<Vec<_>>() {
            if let Some(late) = hosting.fronts.get(&front).and_then(|front| front.request.timeout_error()) {
                finish(hosting, front, Err(Failure::Transaction(late)), world);
            }
        }
        let errands = &mut hosting.own.errands;
        let image = hosting.controllers.session.image();
        let is_over = |marking: &Marking| {
            marking.until <= world.now
                || marking.writers.iter().any(|writer| writer.is_lost(&marking.image, image))
        };
        let late = errands.iter().filter(|(_, marking)| is_over(marking)).map(|(number, _)| *number);
        for number in late.collect::<Vec<_>>() {
            hosting.own.marks.retain(|_, (errand, ..)| *errand != number);
            if let Some(marking) = hosting.own.errands.get_mut(&number) {
                marking.left = 0;
            }
            marked_all(hosting, number, world);
        }
        if hosting.own.ids_asked.is_some_and(|(_, since)| world.now - since > ANSWER_WITHIN) {
            hosting.own.ids_asked = None;
            hosting.controllers.forget();
            give_ids(hosting, world);
        }
    }
}

fn ask(hosting: &mut Hosting<TransactionRole>, front: u64, world: &mut World) {
    let Some(Front { shard, request, .. }) = hosting.fronts.get(&front) else { return };
    let (shard, request) = (*shard, request.clone());
    if let Err(why) = hosting.ask(shard, request, front) {
        finish(hosting, front, Err(Failure::Unavailable(why)), world);
    }
}

fn finish(hosting: &mut Hosting<TransactionRole>, front: u64, told: message::Answer, world: &mut World) {
    if let Some(Front { from, .. }) = hosting.fronts.remove(&front) {
        answer(hosting, from, told, world);
    }
}

pub(super) fn answer<R: Serve>(hosting: &Hosting<R>, from: From, told: message::Answer, world: &mut World) {
    world.send(hosting.me, from.stream, Message::Answer(from.call, Box::new(told)));
}

/// Gives new producer ids to those who wait for them, and asks for more if there are too few.
fn give_ids(hosting: &mut Hosting<TransactionRole>, world: &mut World) {
    while let Some(front) = hosting.own.without_id.pop() {
        let Some(id) = hosting.own.ids.next() else {
            hosting.own.without_id.push(front);
            break;
        };
        if let Some(known) = hosting.fronts.get_mut(&front)
            && let Some(request) = known.request.clone().with_producer_id(ProducerId(id))
        {
            known.request = request;
            ask(hosting, front, world);
        }
    }
    if !hosting.own.without_id.is_empty() && hosting.own.ids_asked.is_none() {
        let request = ControlRequest::AllocateProducerIds(AllocateProducerIds::Coordinator(hosting.id));
        let number = hosting.controllers.ask(request, world);
        hosting.own.ids_asked = Some((number, world.now));
    }
}

/// Tells the shard what became of an errand, if all of it is known.
fn marked_all(hosting: &mut Hosting<TransactionRole>, number: u64, world: &World) {
    if hosting.own.errands.get(&number).is_none_or(|marking| marking.left > 0) {
        return;
    }
    if let Some(Marking { errand, results, .. }) = hosting.own.errands.remove(&number) {
        let is_empty = results == MarkerResults::default();
        let requests = if is_empty { Vec::new() } else { vec![Request::MarkerResults(results)] };
        hosting.performed(errand, requests, world);
    }
}
