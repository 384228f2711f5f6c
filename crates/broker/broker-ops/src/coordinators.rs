//! The way to the coordinators: finds who holds the shard of a group or a transactional id, and carries a request of
//! Kafka's protocol there.
//!
//! A shard that moves, loads or lost its owner is waited for within [`PATIENCE`], so that clients see nothing of a
//! planned move. What to do after each thing that happens is decided by [`Route`], which knows neither sockets nor
//! clocks; waiting and calling are here.

mod internal_topic;
mod links;
mod order;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use semel_broker_replicas::{Failure, membership::Membership};
use semel_kafka_wire::{ApiKey, ApiRequest, ErrorCode, decode_body, encode_body, messages::HeartbeatRequest};
use semel_metadata::{
    CoordinatorKind, Shard,
    feature::{GROUP_VERSION, SHARE_VERSION, STREAMS_VERSION},
    shard_of,
};
use semel_model::{PartitionIndex, TopicPartition};
use semel_node::transport::grpc::forwarded;
use semel_proto::{
    internal::v1::{
        ClientConnection, CoordinatorCallRequest, PartitionLeadership, WriteMarkersRequest,
        group_coordinator_service_client::GroupCoordinatorServiceClient,
    },
    v1,
};
use semel_rsm::shard::{
    route::{Ended, Next, Owner, PATIENCE, Route, Rules, client_error},
    sent::Connections,
};
use tokio::time::Instant;

use self::{
    links::{Links, Trouble, WATCH_LANE, Way},
    order::{Order, Place},
};
use crate::context::RequestContext;

/// How long a coordinator may take over a request that doesn't wait for others. Kafka's clients give up after 30 s.
const ANSWER_WITHIN: Duration = Duration::from_secs(15);
/// The largest message between a broker and a coordinator: what a client may send, and a little more.
const MESSAGE_BYTES_MAX: usize = 101 << 20;

/// The kinds of groups that may be turned off.
#[derive(Clone, Copy, Debug)]
pub enum GroupProtocol {
    /// KIP-848.
    Consumer,
    /// KIP-1071.
    Streams,
    /// KIP-932.
    Share,
}

/// Finds and calls coordinators.
pub struct Coordinators {
    membership: Arc<Membership>,
    links: Links,
    order: Order,
    connections: parking_lot::Mutex<Connections>,
    /// One request creates an internal topic, the others wait for it.
    creating: tokio::sync::Mutex<()>,
}

/// A request on its way, as it is sent again and again.
#[derive(Clone)]
struct Carried {
    kind: CoordinatorKind,
    request: CoordinatorCallRequest,
    way: Way,
}

impl Coordinators {
    pub(crate) fn new(membership: Arc<Membership>) -> Self {
        Self {
            membership,
            links: Links::default(),
            order: Order::default(),
            connections: parking_lot::Mutex::default(),
            creating: tokio::sync::Mutex::default(),
        }
    }

    /// The most that is gathered for one request that lists or describes.
    #[must_use]
    pub fn description_bytes_max() -> usize {
        semel_runtime::budget::buffer_bytes() / 2
    }

    /// Whether Kafka clients may have such groups: the cluster must allow it, and for the two that rebalance this broker's file too.
    pub fn speaks(&self, protocol: GroupProtocol) -> bool {
        let (feature, name) = match protocol {
            GroupProtocol::Consumer => (GROUP_VERSION, Some("consumer")),
            GroupProtocol::Streams => (STREAMS_VERSION, Some("streams")),
            GroupProtocol::Share => (SHARE_VERSION, None),
        };
        let is_listed =
            |name| self.membership.settings.now().rebalance_protocols.iter().any(|listed| listed == name);
        self.membership.metadata.image().feature(feature) > 0 && name.is_none_or(is_listed)
    }

    /// Whether a client library goes on while the responses to its heartbeats are held (`semel.group.held.heartbeat.clients`).
    pub fn may_hold_heartbeats_of(&self, software: &str) -> bool {
        self.membership.settings.now().held_heartbeat_clients.iter().any(|name| name == software)
    }

    /// Asks the coordinator that holds the shard of `key` (a group id or transactional id, as the API has it) and
    /// brings its answer.
    ///
    /// Takes as long as the request waits there for others (JoinGroup: up to the rebalance timeout). Dropping the
    /// future withdraws the request.
    ///
    /// Errors: COORDINATOR_NOT_AVAILABLE, COORDINATOR_LOAD_IN_PROGRESS or NOT_COORDINATOR when nobody served the shard
    /// within [`PATIENCE`], or when the request's fate is unknown; clients retry on each. Errors of the protocol are in
    /// the answer.
    pub async fn call<R: ApiRequest>(
        &self,
        key: &str,
        version: i16,
        request: &R,
        context: &RequestContext,
    ) -> Result<R::Response, Failure> {
        self.call_as_leader(&[], key, version, request, context).await
    }

    /// As [`call`](Self::call). The response is decoded only if `admit` accepts its size.
    pub async fn call_within<R: ApiRequest>(
        &self,
        key: &str,
        version: i16,
        request: &R,
        context: &RequestContext,
        admit: impl FnOnce(usize) -> Result<(), Failure>,
    ) -> Result<R::Response, Failure> {
        let body = self.send(&[], key, version, request, context).await?;
        admit(body.len())?;
        answer::<R>(body, version)
    }

    /// As [`call`](Self::call), on behalf of the partitions `led`.
    pub(crate) async fn call_as_leader<R: ApiRequest>(
        &self,
        led: &[TopicPartition],
        key: &str,
        version: i16,
        request: &R,
        context: &RequestContext,
    ) -> Result<R::Response, Failure> {
        answer::<R>(self.send(led, key, version, request, context).await?, version)
    }

    async fn send<R: ApiRequest>(
        &self,
        led: &[TopicPartition],
        key: &str,
        version: i16,
        request: &R,
        context: &RequestContext,
    ) -> Result<Bytes, Failure> {
        let rules = rules_of(R::KEY, version)?;
        let partitions = self.partitions_for(rules.kind, context).await?;
        let Some(index) = shard_of(key, partitions) else {
            return Err(unavailable(rules.kind, "its topic has no partitions"));
        };
        let mut carried = self.carry(rules, index.get(), version, request, context)?;
        carried.request.leaderships.extend(led.iter().map(|id| PartitionLeadership {
            topic_id: id.topic.to_bytes().to_vec().into(),
            partition: id.partition.get(),
            leader_epoch:
                self.membership.metadata.image().partition(*id).map_or(-1, |state| state.leader_epoch.get()),
        }));
        let place = context.connection().filter(|_| rules.pipelined);
        let place = place.map(|(connection, number)| self.order.enter(connection, number, key));
        self.deliver(Shard { kind: rules.kind, index }, rules, &carried, place.as_ref()).await
    }

    /// Ends when the generation that a heartbeat names does; earlier if its answers must not be held for `hold`, or if its
    /// coordinator can't be asked or changes.
    pub fn watch(
        &self,
        request: &HeartbeatRequest,
        version: i16,
        hold: Duration,
    ) -> impl Future<Output = ()> + use<> {
        let (image, kind) = (self.membership.metadata.image(), CoordinatorKind::Group);
        let prepared = || {
            let index = shard_of(&request.group_id, image.topic_by_name(kind.topic())?.partition_count())?;
            let channel = self
                .links
                .channel(&image, &Owner::of(&image, Shard { kind, index })?.address, WATCH_LANE)
                .ok()?;
            let carried = self.carry(
                rules_of(ApiKey::Heartbeat, version).ok()?,
                index.get(),
                version,
                request,
                RequestContext::broker(),
            );
            Some((
                channel,
                CoordinatorCallRequest {
                    hold_ms: hold.as_millis().try_into().ok()?,
                    ..carried.ok()?.request
                },
            ))
        };
        let prepared = prepared();
        async move {
            if let Some((channel, call)) = prepared {
                // However it ends, the members ask for themselves.
                let _ = GroupCoordinatorServiceClient::new(channel).call(call).await;
            }
        }
    }

    /// Asks every live coordinator of the API's kind once about all that it holds: for the requests that list.
    ///
    /// Before anybody used a group or transaction there is nothing to ask: an empty answer.
    /// Errors: of the first coordinator that failed, since a list with holes looks like a whole one.
    pub async fn call_all<R: ApiRequest>(
        &self,
        version: i16,
        request: &R,
        context: &RequestContext,
    ) -> Result<Vec<R::Response>, Failure> {
        let rules = rules_of(R::KEY, version)?;
        let mut applied = self.membership.metadata.follow();
        let started = Instant::now();
        loop {
            applied.borrow_and_update();
            let asked = self.every_owner(rules.kind);
            let answers = match asked {
                Ok(addresses) => {
                    let carried = self.carry(rules, -1, version, request, context)?;
                    let calls = addresses.iter().map(|address| self.ask(address, &carried));
                    futures::future::try_join_all(calls).await.map_err(|trouble| refusal(*trouble.error))
                }
                Err(failure) => Err(failure),
            };
            match answers {
                Ok(bodies)
                    if bodies.iter().map(Bytes::len).sum::<usize>() > Self::description_bytes_max() =>
                {
                    let why = format!("the list exceeds {} bytes", Self::description_bytes_max());
                    return Err(Failure::new(ErrorCode::MessageTooLarge, why));
                }
                Ok(bodies) => return bodies.into_iter().map(|body| answer::<R>(body, version)).collect(),
                Err(failure) if started.elapsed() >= PATIENCE => return Err(failure),
                Err(_) => {
                    // An owner has gone or its successor loads: the whole round again.
                    let _ = tokio::time::timeout(Duration::from_millis(50), applied.changed()).await;
                }
            }
        }
    }

    /// Where the coordinator of `key` is reached, for a client that calls it itself; without a key, all that live.
    ///
    /// The caller has checked that the client may describe the key. Errors: COORDINATOR_NOT_AVAILABLE if nobody holds its shard just now.
    pub async fn addresses(
        &self,
        _context: &RequestContext,
        kind: CoordinatorKind,
        key: &str,
    ) -> Result<Vec<String>, Failure> {
        let partitions = self.partitions_of(kind).await?;
        let mut applied = self.membership.metadata.follow();
        let deadline = Instant::now() + PATIENCE;
        loop {
            applied.borrow_and_update();
            let image = self.membership.metadata.image();
            let addresses: Vec<String> = if key.is_empty() {
                image.serving_coordinators(kind).map(|one| one.grpc_address.to_string()).collect()
            } else {
                let shard = shard_of(key, partitions).map(|index| Shard { kind, index });
                let owner = shard.and_then(|shard| Owner::of(&image, shard));
                owner.into_iter().map(|owner| owner.address.to_string()).collect()
            };
            if !addresses.is_empty() {
                return Ok(addresses);
            }
            if tokio::time::timeout_at(deadline, applied.changed()).await.is_err() {
                return Err(unavailable(kind, &format!("no coordinator owns the shard of {key:?}")));
            }
        }
    }

    /// Has the owner of a shard of the offsets topic end transactions in it; of one partition.
    ///
    /// Errors: the partition's; COORDINATOR_NOT_AVAILABLE if nobody holds it.
    pub(crate) async fn write_group_markers(
        &self,
        context: &RequestContext,
        index: PartitionIndex,
        request: WriteMarkersRequest,
    ) -> Result<(), Failure> {
        let kind = CoordinatorKind::Group;
        let owner = Owner::of(&self.membership.metadata.image(), Shard { kind, index })
            .ok_or_else(|| unavailable(kind, &format!("no coordinator owns shard {index}")))?;
        let channel = self.links.channel(&self.membership.metadata.image(), &owner.address, 0);
        let channel = channel.map_err(|status| refusal(v1::Error::from_status(&status)))?;
        let mut client = GroupCoordinatorServiceClient::new(channel);
        let call = tokio::time::timeout(
            ANSWER_WITHIN,
            client.write_markers(forwarded::request(request, &context.forwarded())),
        );
        let answer = call
            .await
            .map_err(|_| unavailable(kind, "its coordinator did not respond in time"))?
            .map_err(|status| refusal(v1::Error::from_status(&status)))?
            .into_inner();
        match answer.results.into_iter().find(|result| result.error_code != 0) {
            None => Ok(()),
            Some(result) => Err(v1::Error {
                code: result.error_code,
                message: format!("cannot end the transaction of producer {}", result.producer_id),
                ..Default::default()
            }
            .into()),
        }
    }

    /// The addresses of all who hold a shard of this kind; empty if there are no shards.
    ///
    /// Errors: COORDINATOR_NOT_AVAILABLE if a shard has no owner.
    fn every_owner(&self, kind: CoordinatorKind) -> Result<Vec<Arc<str>>, Failure> {
        let image = self.membership.metadata.image();
        let mut addresses = std::collections::BTreeSet::new();
        for shard in image.shards(kind) {
            let Some(owner) = Owner::of(&image, shard) else {
                return Err(unavailable(kind, &format!("no coordinator owns shard {}", shard.index)));
            };
            addresses.insert(owner.address);
        }
        Ok(addresses.into_iter().collect())
    }

    fn carry<R: ApiRequest>(
        &self,
        rules: Rules,
        shard: i32,
        version: i16,
        request: &R,
        context: &RequestContext,
    ) -> Result<Carried, Failure> {
        let body = encode_body(request, version)
            .map_err(|error| Failure::new(ErrorCode::InvalidRequest, error.to_string()))?;
        let connection = context.connection().map_or(0, |(number, _)| number);
        let way = if rules.parks { Way::alone(connection) } else { Way::Shared };
        Ok(Carried {
            kind: rules.kind,
            request: CoordinatorCallRequest {
                shard,
                api_key: i32::from(R::KEY.code()),
                api_version: i32::from(version),
                body,
                client_id: context.client_id.to_string(),
                client_host: context.client_host(),
                principal: context.principal.to_string(),
                listener: context.listener.to_string(),
                connection: context.connection().map(|(number, request)| ClientConnection {
                    broker_id: self.membership.id.get(),
                    broker_epoch: self.membership.registration.epoch().get(),
                    number: self.connections.lock().number(number),
                    request,
                }),
                hold_ms: 0,
                leaderships: Vec::new(),
            },
            way,
        })
    }

    /// Sends a request to whoever holds the shard, until there is an answer or patience ends, or until a later one of its
    /// client has overtaken it.
    async fn deliver(
        &self,
        shard: Shard,
        rules: Rules,
        carried: &Carried,
        place: Option<&Place<'_>>,
    ) -> Result<Bytes, Failure> {
        let started = Instant::now();
        let mut route = Route::new(rules);
        let mut applied = self.membership.metadata.follow();
        loop {
            // Seen from here on: a change that comes after this look ends the wait.
            applied.borrow_and_update();
            let owner = Owner::of(&self.membership.metadata.image(), shard);
            match route.next(started.elapsed(), owner) {
                Next::Ask(owner) => {
                    let asked = started.elapsed();
                    if place.is_some_and(|place| !place.send()) {
                        let why = "a later request of this client was sent to the coordinator meanwhile";
                        return Err(Failure::new(route.why(), why));
                    }
                    let answer = tokio::select! {
                        biased;
                        answer = self.ask(&owner.address, carried) => answer,
                        trouble = self.until_futile(&owner, shard) => Err(trouble),
                    };
                    if let Some(place) = place {
                        place.ended(answer.as_ref().map_or_else(Trouble::may_have_effect, |_| true));
                    }
                    let Trouble { ended, error } = match answer {
                        Ok(body) => return Ok(body),
                        Err(trouble) => trouble,
                    };
                    if let (None | Some(Ended::Unknown), Some(connection)) =
                        (ended, carried.request.connection)
                    {
                        self.connections.lock().lost_track(connection.number);
                    }
                    let Some(ended) = ended else { return Err(refusal(*error)) };
                    tracing::debug!(?shard, address = &*owner.address, ?ended, %error, "not answered");
                    route
                        .failed(&owner, asked, started.elapsed(), ended)
                        .map_err(|code| Failure::new(code, error.message.clone()))?;
                }
                Next::Wait(pause) => {
                    // The sender lives in self: only time or a change ends this.
                    let _ = tokio::time::timeout(pause, applied.changed()).await;
                }
                Next::Fail(code) => {
                    let what = format!("shard {} of {} is not served", shard.index, shard.kind.topic());
                    return Err(Failure::new(code, what));
                }
            }
        }
    }

    /// Ends when a response of `owner` is no longer worth waiting for. Whether the request took effect is unknown then.
    async fn until_futile(&self, owner: &Owner, shard: Shard) -> Trouble {
        let (metadata, mut applied) = (&self.membership.metadata, self.membership.metadata.follow());
        let why = loop {
            let image = metadata.image();
            if owner.is_replaced(&image, shard) {
                break "the coordinator was replaced";
            }
            // Its link to that coordinator may be the broken one. The client asks again, and is sent to another broker.
            if image.is_isolated(self.membership.id) {
                tokio::time::sleep(PATIENCE).await;
                break "this broker is isolated";
            }
            drop(image);
            // The sender lives in self.
            let _ = applied.changed().await;
        };
        Trouble {
            ended: Some(Ended::Unknown),
            error: v1::Error::new(v1::ErrorCode::NetworkException, why).into(),
        }
    }

    async fn ask(&self, address: &Arc<str>, carried: &Carried) -> Result<Bytes, Trouble> {
        let Carried { kind, request, way } = carried;
        self.links.ask(&self.membership.metadata.image(), address, *kind, *way, request).await
    }
}

fn rules_of(key: ApiKey, version: i16) -> Result<Rules, Failure> {
    Rules::of(key, version)
        .ok_or_else(|| Failure::new(ErrorCode::InvalidRequest, format!("{key} is not a coordinator request")))
}

fn answer<R: ApiRequest>(body: Bytes, version: i16) -> Result<R::Response, Failure> {
    decode_body(body, version).map_err(|error| {
        Failure::new(ErrorCode::UnknownServerError, format!("a coordinator's response is malformed: {error}"))
    })
}

fn unavailable(kind: CoordinatorKind, why: &str) -> Failure {
    Failure::new(ErrorCode::CoordinatorNotAvailable, format!("{} is not available: {why}", kind.topic()))
}

fn refusal(error: v1::Error) -> Failure {
    let failure = Failure::from(error);
    Failure::new(client_error(failure.code), failure.message)
}

#[cfg(test)]
mod tests;
