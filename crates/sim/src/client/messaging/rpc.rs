//! Requests to leaders and coordinators, repeated until a deadline. Some arrive late, and some responses are lost.

use std::{
    cell::Cell,
    collections::BTreeMap,
    rc::Rc,
    sync::Arc,
    task::{Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use semel_kafka_wire::ErrorCode;
use semel_messaging::error::{Effects, RequestError};
use semel_metadata::{ClusterImage, CoordinatorKind, Shard, shard_of};
use semel_model::{BrokerId, Offset, ProducerId, TopicPartition};
use semel_partition::Isolation;
use semel_rsm::shard::route::Owner;
use semel_store::Claim;

use crate::{
    Flaw,
    client::{BACKOFF, calls::Calls},
    message::{Answer, Ask, Failure, Fetch, Fetched, Find, Message, Produce, Question, Told},
    world::{NodeId, StreamId, World},
};

/// How long a request is repeated, unless its call has a deadline.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);

pub(crate) type Polled<T> = Poll<Result<T, RequestError>>;
/// Where the result of one attempt is put.
type Slot = Rc<Cell<Option<Result<Response, ErrorCode>>>>;

#[derive(Clone)]
pub(crate) enum Request {
    ProducerId,
    Produce(TopicPartition, Option<Arc<Claim>>, Bytes),
    Fetch(TopicPartition, Offset),
    ListOffset { partition: TopicPartition, is_end: bool },
    Coordinator(Box<Question>),
}

pub(crate) enum Response {
    ProducerId(ProducerId),
    Offset(Offset),
    Fetched(Fetched),
    Transaction(semel_txn::Reply),
    Group(semel_group::Reply),
}

pub(crate) struct Network {
    pub(super) me: NodeId,
    pub(crate) broker: BrokerId,
    calls: Calls<Slot>,
}

/// One request with all its attempts.
pub(crate) struct Rpc {
    request: Request,
    deadline: Duration,
    effects: Rc<Effects>,
    attempt: Option<Slot>,
    retry_at: Duration,
    /// Of each failed attempt.
    pub(super) errors: Vec<RequestError>,
}

impl Request {
    pub(super) fn coordinator(key: &str, ask: Ask) -> Self {
        Self::Coordinator(Box::new(Question { key: key.into(), ask }))
    }

    fn into_message(self, call: u64) -> Message {
        let isolation = Isolation::ReadCommitted;
        match self {
            Self::ProducerId => Message::Identify(call),
            Self::Produce(partition, claim, batch) => {
                Message::Produce(Produce { call, partition, claim, batch, timeout: ATTEMPT_TIMEOUT })
            }
            Self::Fetch(partition, offset) => {
                let (max_bytes, wait) = (2000, ATTEMPT_TIMEOUT / 2);
                Message::Fetch(Fetch {
                    call,
                    partition,
                    offset,
                    leader_epoch: None,
                    isolation,
                    max_bytes,
                    wait,
                })
            }
            Self::ListOffset { partition, is_end } => {
                Message::Find(Find { call, partition, is_end, isolation })
            }
            Self::Coordinator(question) => Message::Ask(call, question),
        }
    }
}

impl Rpc {
    pub(crate) fn new(request: Request, world: &World) -> Self {
        Self::until(request, world.now + REQUEST_TIMEOUT, Rc::default())
    }

    pub(crate) fn until(request: Request, deadline: Duration, effects: Rc<Effects>) -> Self {
        Self { request, deadline, effects, attempt: None, retry_at: Duration::ZERO, errors: Vec::new() }
    }

    pub(crate) fn poll(&mut self, network: &mut Network, world: &mut World) -> Polled<Response> {
        if world.now >= self.deadline {
            return Poll::Ready(Err(self
                .errors
                .last()
                .copied()
                .unwrap_or(ErrorCode::RequestTimedOut.into())));
        }
        let error = match ready!(self.poll_attempt(network, world)) {
            Ok(response) => return Poll::Ready(Ok(response)),
            Err(error) => error,
        };
        let is_misjudged =
            world.has(Flaw::LostResponseCalledSafe) && error.code == ErrorCode::NetworkException;
        self.effects.failed(if is_misjudged { ErrorCode::BrokerNotAvailable.into() } else { error });
        self.errors.push(error);
        (self.attempt, self.retry_at) = (None, world.now + BACKOFF);
        let is_repeated = match &self.request {
            Request::Produce(_, claim, _) => error.repeats_append(claim.is_some(), self.errors.len() as u32),
            _ => error.is_transient(),
        };
        if is_repeated { Poll::Pending } else { Poll::Ready(Err(error)) }
    }

    fn poll_attempt(&mut self, network: &mut Network, world: &mut World) -> Polled<Response> {
        if self.attempt.is_none() && world.now >= self.retry_at {
            self.effects.sending();
            self.attempt = Some(network.send(self.request.clone(), world)?);
        }
        let result = self.attempt.as_ref().and_then(|slot| slot.take());
        result.map_or(Poll::Pending, |result| Poll::Ready(result.map_err(RequestError::from)))
    }
}

impl Network {
    pub(crate) fn new(me: NodeId, broker: BrokerId) -> Self {
        Self { me, broker, calls: Calls::new(me) }
    }

    pub(crate) fn image<'a>(&self, world: &'a World) -> &'a ClusterImage {
        &world.images[&world.broker(self.broker)]
    }

    pub(super) fn receive(&mut self, message: Message, world: &mut World) {
        let (call, result) = match message {
            Message::Identified(call, id) => (call, Ok(Response::ProducerId(id))),
            Message::Produced(call, result) => (call, result.map(Response::Offset).map_err(|why| why.code())),
            Message::Found(call, result) => (call, result.map(Response::Offset).map_err(|why| why.code())),
            Message::Fetched(call, result) => (call, result.map(Response::Fetched).map_err(|why| why.code())),
            Message::Answer(call, answer) => (call, coordinator_response(*answer)),
            _ => return,
        };
        if let Some((slot, _)) = self.calls.answered(call) {
            let is_lost = world.goes_wrong(world.settings.answers_lost);
            slot.set(Some(if is_lost { Err(ErrorCode::NetworkException) } else { result }));
        }
    }

    /// For a network at the gateway: takes what has arrived on its streams, and lets time pass.
    pub(crate) fn receive_at_gateway(
        &mut self,
        inbox: &mut BTreeMap<StreamId, Vec<Message>>,
        world: &mut World,
    ) {
        let arrived: Vec<_> = self.calls.streams().filter_map(|stream| inbox.remove_entry(&stream)).collect();
        for (stream, messages) in arrived {
            for message in messages {
                match message {
                    Message::End => self.broken(stream),
                    message => self.receive(message, world),
                }
            }
        }
        self.expire(world);
    }

    pub(super) fn expire(&mut self, world: &mut World) {
        self.calls.late(world).iter().for_each(|(slot, _)| slot.set(Some(Err(ErrorCode::RequestTimedOut))));
    }

    pub(super) fn broken(&mut self, stream: StreamId) {
        self.calls
            .broken(stream)
            .iter()
            .for_each(|(slot, _)| slot.set(Some(Err(ErrorCode::NetworkException))));
    }

    pub(super) fn hang_up(&mut self, world: &mut World) {
        self.calls.hang_up(world);
    }

    fn send(&mut self, request: Request, world: &mut World) -> Result<Slot, ErrorCode> {
        let to = self.route(&request, world)?;
        if !world.machines[to.at()].is_up {
            return Err(ErrorCode::BrokerNotAvailable);
        }
        if world.goes_wrong(world.settings.questions_late) {
            // Its connection breaks, and it arrives after later requests.
            let delay = world.random.spread(BACKOFF, ATTEMPT_TIMEOUT);
            let (stream, call) = (world.open(self.me, to), world.number());
            world.send_late(self.me, stream, request.into_message(call), delay);
            return Err(ErrorCode::NetworkException);
        }
        let slot = Slot::default();
        self.calls.make(to, slot.clone(), ATTEMPT_TIMEOUT, |call| request.into_message(call), world);
        Ok(slot)
    }

    fn route(&self, request: &Request, world: &World) -> Result<NodeId, ErrorCode> {
        let image = self.image(world);
        match request {
            Request::ProducerId => Ok(world.broker(self.broker)),
            Request::Produce(partition, ..)
            | Request::Fetch(partition, _)
            | Request::ListOffset { partition, .. } => {
                let leader = image.partition(*partition).and_then(|state| state.leader);
                leader.map(|leader| world.broker(leader)).ok_or(ErrorCode::LeaderNotAvailable)
            }
            Request::Coordinator(question) => {
                let kind = match question.ask {
                    Ask::Transaction(_) => CoordinatorKind::Transaction,
                    Ask::Group(_) | Ask::CommitInTransaction(..) => CoordinatorKind::Group,
                };
                let index = shard_of(&question.key, world.settings.shards);
                let owner = index.and_then(|index| Owner::of(image, Shard { kind, index }));
                owner.map(|owner| NodeId::of(&owner.address)).ok_or(ErrorCode::NotCoordinator)
            }
        }
    }
}

/// The error of any partition fails the whole request.
fn coordinator_response(answer: Answer) -> Result<Response, ErrorCode> {
    match answer {
        Ok(Told::Transaction(reply)) => Ok(Response::Transaction(reply)),
        Ok(Told::Group(reply)) => {
            let refused = match &reply {
                semel_group::Reply::Partitions(results) => results.iter().find_map(|one| one.as_ref().err()),
                semel_group::Reply::Fetched(fetched) => {
                    fetched.topics.iter().flat_map(|(_, all)| all).find_map(|one| one.offset.as_ref().err())
                }
                _ => None,
            };
            refused.map(|error| error.code()).map_or(Ok(Response::Group(reply)), Err)
        }
        Err(Failure::Transaction(error)) => Err(error.code()),
        Err(Failure::Group(error)) => Err(error.code()),
        Err(Failure::Unavailable(why)) => Err(why.code()),
        Err(Failure::Code(code)) => Err(code),
    }
}
