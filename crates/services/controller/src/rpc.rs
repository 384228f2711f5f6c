//! The gRPC services: they carry requests to the loop and its answers back.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering},
};

use semel_control::{
    Error, Reply, Request,
    node::{Member, VoterChange},
    ops::unregister_broker::UnregisterBroker,
};
use semel_env::Clock;
use semel_metadata::listeners::ListenerPolicy;
use semel_metadata::{key_placement::Partitioners, keys::KeyNote};
use semel_model::{BrokerId, ControllerEpoch, ControllerId, MetadataIndex};
use semel_proto::{
    internal::v1::{
        self as pb, controller_service_server::ControllerService, raft_service_server::RaftService,
    },
    metadata::MalformedMetadata,
    v1::{self, ErrorCode},
    version,
};
use semel_runtime::budget::Permit;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request as Rpc, Response, Status, Streaming};

use crate::{
    LEADER_TRAILER,
    clients::ClientShares,
    config,
    controller::Stopped,
    convert::{self, Beat, malformed},
    event_loop::{Answered, Caller, Described, Event, Refused},
    inbox::{Inbox, NotTaken},
    watchers,
};

/// `semel.internal.v1.ControllerService` of one controller.
#[derive(Clone)]
pub struct ControllerRpc {
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) clients: ClientShares,
    pub(crate) inbox: Inbox<Event>,
    pub(crate) own_id: ControllerId,
    pub(crate) cluster_id: Arc<OnceLock<String>>,
    /// Tells that the loop has ended.
    pub(crate) stopped: watch::Receiver<Option<Stopped>>,
}

/// `semel.internal.v1.RaftService` of one controller.
#[derive(Clone)]
pub struct RaftRpc {
    pub(crate) inbox: Inbox<Event>,
    pub(crate) own_id: ControllerId,
    pub(crate) cluster_id: Arc<OnceLock<String>>,
    /// Tells that the loop has ended.
    pub(crate) stopped: watch::Receiver<Option<Stopped>>,
    /// Whether it was logged that another cluster sends here.
    pub(crate) has_told: Arc<AtomicBool>,
}

impl ControllerRpc {
    /// Asks the loop and waits until the answer may be given.
    pub(crate) async fn ask(&self, request: Request) -> Result<Answered, Status> {
        self.ask_with(None, |caller| Event::Call(request, caller)).await
    }

    pub(crate) async fn ask_with(
        &self,
        permit: Option<Permit>,
        event: impl FnOnce(Caller) -> Event,
    ) -> Result<Answered, Status> {
        let (caller, answer) = oneshot::channel();
        self.put(event(Caller { answer: caller, _permit: permit }))?;
        // A dropped caller: the loop ended with the request under way.
        let answer = answer.await.map_err(|_| refusal(Error::RequestTimedOut, None))?;
        answer.map_err(|Refused { error, leader }| refusal(error, leader.as_deref()))
    }

    /// Serves a node's own request: `read` converts it for the core, and `write` converts the reply.
    async fn for_node<Q, A>(
        &self,
        request: Rpc<Q>,
        read: fn(Q) -> Result<Request, MalformedMetadata>,
        write: fn(Reply) -> Result<A, Status>,
    ) -> Result<Response<A>, Status> {
        let request = read(request.into_inner()).map_err(malformed)?;
        write(self.ask(request).await?.reply).map(Response::new)
    }

    /// The same for a request that a broker may forward for a client, within that client's share.
    async fn for_client<Q, A>(
        &self,
        request: Rpc<Q>,
        read: fn(Q) -> Result<Request, MalformedMetadata>,
        write: fn(Reply) -> Result<A, Status>,
    ) -> Result<Response<A>, Status> {
        let permit = self.clients.admit(request.metadata()).await;
        let request = read(request.into_inner()).map_err(malformed)?;
        write(self.ask_with(permit, |caller| Event::Call(request, caller)).await?.reply).map(Response::new)
    }

    fn put(&self, event: Event) -> Result<(), Status> {
        self.inbox.offer(event).map_err(|not_taken| match not_taken {
            NotTaken::Full => refusal(
                Error::ThrottlingQuotaExceeded("the controller has too many requests waiting".to_owned()),
                None,
            ),
            NotTaken::Closed => stopped(),
        })
    }

    pub(crate) async fn describe(&self, permit: Option<Permit>) -> Result<Described, Status> {
        let (asker, answer) = oneshot::channel();
        self.put(Event::Describe(asker, permit))?;
        answer.await.map_err(|_| stopped())
    }
}

/// A refusal as a status; whoever does not lead names the leader.
fn refusal(error: Error, leader: Option<&str>) -> Status {
    let is_redirect = matches!(error, Error::NotController(_));
    let mut status = convert::error(&error).into_status();
    if let Some(leader) = leader.filter(|_| is_redirect).and_then(|leader| leader.parse().ok()) {
        status.metadata_mut().insert(LEADER_TRAILER, leader);
    }
    status
}

fn stopped() -> Status {
    v1::Error::new(ErrorCode::NotController, "this controller is stopping").into_status()
}

#[tonic::async_trait]
impl ControllerService for ControllerRpc {
    async fn note_keys(
        &self,
        request: tonic::Request<pb::NoteKeysRequest>,
    ) -> Result<Response<pb::NoteKeysResponse>, Status> {
        let pb::NoteKeysRequest { topic_id, placed } = request.into_inner();
        let topic = semel_proto::metadata::topic_id(&topic_id).map_err(crate::convert::malformed)?;
        let note = placed.map_or(KeyNote::Given, |placed| {
            KeyNote::Placed(Partitioners(placed.partitioners), semel_model::Timestamp(placed.at_ms))
        });
        self.ask_with(None, |caller| Event::NoteKeys(topic, note, caller)).await?;
        Ok(Response::new(pb::NoteKeysResponse {}))
    }

    type HeartbeatStream = ReceiverStream<Result<pb::HeartbeatResponse, Status>>;
    type CoordinatorSessionStream = ReceiverStream<Result<pb::CoordinatorSessionResponse, Status>>;
    type WatchMetadataStream = ReceiverStream<Result<pb::WatchMetadataResponse, Status>>;

    async fn register_broker(
        &self,
        request: Rpc<pb::RegisterBrokerRequest>,
    ) -> Result<Response<pb::RegisterBrokerResponse>, Status> {
        let version = version::told(request.get_ref().build.as_ref());
        let request = convert::register_broker(request.into_inner()).map_err(malformed)?;
        let answered = self
            .ask_with(None, |caller| {
                Event::CallFrom(version, semel_metadata::Configs::new(), request, caller)
            })
            .await?;
        convert::registered(answered.reply, answered.controller_epoch).map(Response::new)
    }

    async fn heartbeat(
        &self,
        request: Rpc<Streaming<pb::HeartbeatRequest>>,
    ) -> Result<Response<Self::HeartbeatStream>, Status> {
        let (sender, receiver) = mpsc::channel(4);
        let clock = self.clock.clone();
        let answer =
            move |reply, epoch, committed| convert::heartbeat_answer(reply, epoch, committed, clock.now());
        tokio::spawn(signs_of_life(self.clone(), request.into_inner(), sender, convert::heartbeat, answer));
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn coordinator_session(
        &self,
        request: Rpc<Streaming<pb::CoordinatorSessionRequest>>,
    ) -> Result<Response<Self::CoordinatorSessionStream>, Status> {
        let (sender, receiver) = mpsc::channel(4);
        let (beat, answer) = (convert::coordinator_beat, convert::coordinator_answer);
        tokio::spawn(signs_of_life(self.clone(), request.into_inner(), sender, beat, answer));
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn watch_metadata(
        &self,
        request: Rpc<pb::WatchMetadataRequest>,
    ) -> Result<Response<Self::WatchMetadataStream>, Status> {
        let (sender, receiver) = mpsc::channel(watchers::QUEUE);
        self.put(Event::Watch(MetadataIndex(request.into_inner().after_index), sender))?;
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn create_topics(
        &self,
        request: Rpc<pb::CreateTopicsRequest>,
    ) -> Result<Response<pb::CreateTopicsResponse>, Status> {
        self.for_client(request, |asked| Ok(convert::create_topics(asked)), convert::created_topics).await
    }

    async fn delete_topics(
        &self,
        request: Rpc<pb::DeleteTopicsRequest>,
    ) -> Result<Response<pb::DeleteTopicsResponse>, Status> {
        self.for_client(request, convert::delete_topics, convert::deleted_topics).await
    }

    async fn restore_topic(
        &self,
        request: Rpc<pb::RestoreTopicRequest>,
    ) -> Result<Response<pb::RestoreTopicResponse>, Status> {
        let answer = |reply| Ok(pb::RestoreTopicResponse { metadata_index: convert::left_trash(&reply)? });
        self.for_client(request, convert::restore_topic, answer).await
    }

    async fn purge_topic(
        &self,
        request: Rpc<pb::PurgeTopicRequest>,
    ) -> Result<Response<pb::PurgeTopicResponse>, Status> {
        let answer = |reply| Ok(pb::PurgeTopicResponse { metadata_index: convert::left_trash(&reply)? });
        self.for_client(request, convert::purge_topic, answer).await
    }

    async fn create_partitions(
        &self,
        request: Rpc<pb::CreatePartitionsRequest>,
    ) -> Result<Response<pb::CreatePartitionsResponse>, Status> {
        self.for_client(request, |asked| Ok(convert::create_partitions(asked)), convert::created_partitions)
            .await
    }

    async fn alter_configs(
        &self,
        request: Rpc<pb::AlterConfigsRequest>,
    ) -> Result<Response<pb::AlterConfigsResponse>, Status> {
        self.for_client(request, convert::alter_configs, convert::altered_configs).await
    }

    async fn alter_acls(
        &self,
        request: Rpc<pb::AlterAclsRequest>,
    ) -> Result<Response<pb::AlterAclsResponse>, Status> {
        self.for_client(request, convert::alter_acls, convert::altered_acls).await
    }

    async fn change_tiers(
        &self,
        request: Rpc<pb::ChangeTiersRequest>,
    ) -> Result<Response<pb::ChangeTiersResponse>, Status> {
        let read = |asked: pb::ChangeTiersRequest| asked.try_into().map(Request::ChangeTiers);
        self.for_client(request, read, convert::changed_tiers).await
    }

    async fn change_mirror(
        &self,
        request: Rpc<pb::ChangeMirrorRequest>,
    ) -> Result<Response<pb::ChangeMirrorResponse>, Status> {
        let read = |asked: pb::ChangeMirrorRequest| asked.try_into().map(Box::new).map(Request::ChangeMirror);
        self.for_client(request, read, convert::changed_mirror).await
    }

    async fn allocate_producer_ids(
        &self,
        request: Rpc<pb::AllocateProducerIdsRequest>,
    ) -> Result<Response<pb::AllocateProducerIdsResponse>, Status> {
        self.for_node(request, convert::allocate_producer_ids, convert::producer_ids).await
    }

    async fn alter_partition(
        &self,
        request: Rpc<pb::AlterPartitionRequest>,
    ) -> Result<Response<pb::AlterPartitionResponse>, Status> {
        self.for_node(request, convert::alter_partition, convert::altered_partitions).await
    }

    async fn elect_leaders(
        &self,
        request: Rpc<pb::ElectLeadersRequest>,
    ) -> Result<Response<pb::ElectLeadersResponse>, Status> {
        self.for_client(request, convert::elect_leaders, convert::elected_leaders).await
    }

    async fn alter_partition_reassignments(
        &self,
        request: Rpc<pb::AlterPartitionReassignmentsRequest>,
    ) -> Result<Response<pb::AlterPartitionReassignmentsResponse>, Status> {
        self.for_client(request, convert::alter_reassignments, convert::altered_reassignments).await
    }

    async fn give_up_replicas(
        &self,
        request: Rpc<pb::GiveUpReplicasRequest>,
    ) -> Result<Response<pb::GiveUpReplicasResponse>, Status> {
        self.for_node(request, convert::give_up_replicas, convert::given_up_replicas).await
    }

    async fn report_logs(
        &self,
        request: Rpc<pb::ReportLogsRequest>,
    ) -> Result<Response<pb::ReportLogsResponse>, Status> {
        self.for_node(request, convert::report_logs, convert::reported_logs).await
    }

    async fn unregister_broker(
        &self,
        request: Rpc<pb::UnregisterBrokerRequest>,
    ) -> Result<Response<pb::UnregisterBrokerResponse>, Status> {
        let read = |id| Ok(Request::UnregisterBroker(UnregisterBroker { broker: BrokerId(id) }));
        self.for_client(request.map(|asked| asked.broker_id), read, convert::unregistered_broker).await
    }

    async fn update_features(
        &self,
        request: Rpc<pb::UpdateFeaturesRequest>,
    ) -> Result<Response<pb::UpdateFeaturesResponse>, Status> {
        self.for_client(request, |asked| Ok(convert::update_features(asked)), convert::updated_features).await
    }

    async fn change_voters(
        &self,
        request: Rpc<pb::ChangeVotersRequest>,
    ) -> Result<Response<pb::ChangeVotersResponse>, Status> {
        let permit = self.clients.admit(request.metadata()).await;
        let change: VoterChange = convert::change_voters(request.into_inner())?;
        self.ask_with(permit, |caller| Event::ChangeVoters(change, caller)).await?;
        Ok(Response::new(pb::ChangeVotersResponse {}))
    }

    async fn describe_quorum(
        &self,
        request: Rpc<pb::DescribeQuorumRequest>,
    ) -> Result<Response<pb::DescribeQuorumResponse>, Status> {
        let permit = self.clients.admit(request.metadata()).await;
        let (status, replicas, image, store) = self.describe(permit).await?;
        let (voters, observers) = replicas.iter().partition::<Vec<_>, _>(|replica| replica.is_voter);
        Ok(Response::new(pb::DescribeQuorumResponse {
            leader_id: status.leadership.leader.map_or(0, |id| id.0),
            controller_epoch: status.leadership.controller_epoch.0,
            committed_index: status.committed.0,
            applied_index: status.applied.0,
            first_index: status.first.0,
            voters: voters.into_iter().map(convert::replica).collect(),
            controller_id: self.own_id.0,
            cluster_id: self.cluster_id.get().cloned().unwrap_or_default(),
            observers: observers.into_iter().map(convert::replica).collect(),
            versions: version::describe(&image),
            refilling: !store.is_admitted,
            disk_full: store.is_disk_full,
            listener_policy: Some(semel_proto::listeners::policy_message(ListenerPolicy::of(
                &image,
                semel_node::identity::node::own().is_closed(),
            ))),
        }))
    }
}

/// Serves a stream by which a node shows that it lives, until either side ends it.
async fn signs_of_life<Q, A>(
    rpc: ControllerRpc,
    mut requests: Streaming<Q>,
    sender: mpsc::Sender<Result<A, Status>>,
    read: fn(Q) -> Result<Beat, Status>,
    write: impl Fn(Reply, ControllerEpoch, MetadataIndex) -> Result<A, Status>,
) {
    let (mut open, mut has_stopped): (Option<OpenStream>, _) = (None, rpc.stopped.clone());
    loop {
        let request = tokio::select! {
            request = requests.message() => request,
            // The server's shutdown waits for open streams.
            _ = has_stopped.wait_for(Option::is_some) => return,
            () = sender.closed() => return,
        };
        // A broken connection is the news this stream is for; dropping `open` tells it.
        let Ok(Some(request)) = request else { return };
        let Beat { member, version, file, request } = match read(request) {
            Ok(request) => request,
            Err(status) => {
                // Nobody to tell: the stream ends either way.
                let _ = sender.send(Err(status)).await;
                return;
            }
        };
        let is_new = open.as_ref().is_none_or(|open| open.member != member);
        // A coordinator joins by its first message: should it die before the answer, its stream must have been seen.
        if is_new && matches!(member, Member::Coordinator(_)) {
            open = Some(OpenStream::new(&rpc.inbox, member));
        }
        let answer = tokio::select! {
            answer = rpc.ask_with(None, |caller| Event::CallFrom(version, file, request, caller)) => answer,
            () = sender.closed() => return,
        };
        let answer = answer.and_then(|Answered { reply, controller_epoch, committed }| {
            write(reply, controller_epoch, committed)
        });
        let is_refused = answer.is_err();
        // A broker is registered already; one that is refused has no session to keep.
        if is_new && !is_refused && matches!(member, Member::Broker(..)) {
            open = Some(OpenStream::new(&rpc.inbox, member));
        }
        if sender.send(answer).await.is_err() || is_refused {
            return;
        }
    }
}

/// Tells the loop that a node's stream is open, and when it no longer is.
struct OpenStream {
    inbox: Inbox<Event>,
    member: Member,
}

impl OpenStream {
    fn new(inbox: &Inbox<Event>, member: Member) -> Self {
        inbox.note(Event::StreamOpened(member));
        Self { inbox: inbox.clone(), member }
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.inbox.note(Event::StreamClosed(self.member));
    }
}

#[tonic::async_trait]
impl RaftService for RaftRpc {
    async fn exchange(
        &self,
        request: Rpc<Streaming<pb::ExchangeRequest>>,
    ) -> Result<Response<pb::ExchangeResponse>, Status> {
        let mut messages = request.into_inner();
        let (mut is_first, mut introduction) = (true, None);
        let mut has_stopped = self.stopped.clone();
        loop {
            let message = tokio::select! {
                message = messages.message() => message?,
                // A silent stream must not hold up the process's end: followers say nothing to each other.
                _ = has_stopped.wait_for(Option::is_some) => return Err(stopped()),
            };
            let Some(message) = message else { break };
            if message.to != self.own_id.0 {
                let text = format!("this is controller {}, not {}", self.own_id, message.to);
                return Err(v1::Error::new(ErrorCode::UnknownControllerId, text).into_status());
            }
            let ours = self.cluster_id.get().map_or("", String::as_str);
            if !message.cluster_id.is_empty() && !ours.is_empty() && message.cluster_id != ours {
                if !self.has_told.swap(true, Ordering::Relaxed) {
                    tracing::warn!(
                        ours,
                        theirs = message.cluster_id,
                        from = message.from,
                        "refused a controller with a different cluster id"
                    );
                }
                // Asked again with the next stream.
                let _ = self.inbox.offer(Event::Claimed(message.cluster_id.clone()));
                let text = format!("this is cluster {ours}, not {}", message.cluster_id);
                return Err(v1::Error::new(ErrorCode::InconsistentClusterId, text).into_status());
            }
            if std::mem::take(&mut is_first) && message.from != 0 && config::is_address(&message.from_address)
            {
                let told =
                    (version::told(message.build.as_ref()), semel_proto::files::recorded(&message.settings));
                introduction = Some((ControllerId(message.from), message.from_address, told));
            }
            // Tried with each message, until the inbox has room.
            introduction.take_if(|(id, address, told)| {
                self.inbox.offer(Event::Heard(*id, address.clone(), Some(told.clone()))).is_ok()
            });
            // Raft stands a lost message; a dead controller must end the stream, or its peers talk to a ghost.
            if self.inbox.offer(Event::Raft(message.message)) == Err(NotTaken::Closed) {
                return Err(stopped());
            }
        }
        Ok(Response::new(pb::ExchangeResponse {}))
    }
}
