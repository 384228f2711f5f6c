//! The one thread that owns the node: events in, answers, messages and changes out.

use std::{
    ops::ControlFlow,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use semel_control::{
    Codec, Error, Node, NodeError, Output, Reply, Request,
    node::{Leadership, Member, Moment, Replica, Status, VoterChange},
    ops::auto_moves::ChangeAutoMoves,
};
use semel_env::{Clock, Entropy};
use semel_metadata::{
    ClusterImage, Configs, Message, NodeVersion, Record,
    probes::Peer,
    version::{OLDEST, OutdatedCluster},
};
use semel_model::{ControllerEpoch, ControllerId, MetadataIndex};
use semel_proto::metadata::{MalformedMetadata, decode_batch, decode_image, encode_batch, encode_image};
use semel_runtime::budget::Permit;
use tokio::sync::{oneshot, watch};

use crate::{
    inbox::Inbox,
    metrics::Metrics,
    peers::Peers,
    store::Store,
    watchers::{CHANGES_MAX, WatchSender, Watchers},
};

/// How long a controller with outdated metadata waits to hear from other nodes. Running ones call several times in it.
const LISTEN: Duration = Duration::from_secs(4);
/// How many events may wait. Beyond it callers are told to come back.
pub(crate) const INBOX: usize = 8192;
/// How many events one turn takes, and so how many changes share one flush at the most.
const TURN: usize = 1024;
/// Between two looks over all partitions for those that nobody leads.
const CENSUS: Duration = Duration::from_secs(1);
/// How long a leader waits at a clean stop for another to take over.
const RESIGN_WAIT: Duration = Duration::from_millis(1000);

/// A reply, and where the metadata stood when it was given.
#[derive(Debug)]
pub(crate) struct Answered {
    pub(crate) reply: Reply,
    pub(crate) controller_epoch: ControllerEpoch,
    /// The last index known to be committed.
    pub(crate) committed: MetadataIndex,
}

/// A refusal, and who leads if that is somebody else.
#[derive(Debug)]
pub(crate) struct Refused {
    pub(crate) error: Error,
    pub(crate) leader: Option<String>,
}

/// Where a request's answer goes.
pub(crate) struct Caller {
    pub(crate) answer: oneshot::Sender<Result<Answered, Refused>>,
    /// Of a client's request. It is kept here, as the request stays when its call is abandoned.
    pub(crate) _permit: Option<Permit>,
}

/// Where a controller stands, the others as it knows them, what it has applied, and whether it may vote.
pub(crate) type Described = (Status, Vec<Replica>, ClusterImage, StoreState);

/// How a controller's own log is.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoreState {
    pub(crate) is_admitted: bool,
    pub(crate) is_disk_full: bool,
}

/// Everything that can happen to a controller.
pub(crate) enum Event {
    /// A request of a node.
    Call(Request, Caller),
    /// The registration or heartbeat of a node, with its build and the cluster-wide settings in its file.
    CallFrom(NodeVersion, Configs, Request, Caller),
    /// A node cannot reach these others.
    ReportLinks(Peer, Vec<Peer>, Caller),
    /// A change of automatic reassignments.
    ChangeAutoMoves(Box<ChangeAutoMoves>, Caller),
    /// A leader is about to store an idempotency key.
    NoteKeys(semel_model::TopicId, semel_metadata::keys::KeyNote, Caller),
    /// The stream of a node that shows its life begins.
    StreamOpened(Member),
    /// It is over.
    StreamClosed(Member),
    /// A message of another controller.
    Raft(Bytes),
    /// A node wants every change after an index.
    Watch(MetadataIndex, WatchSender),
    /// Somebody wants to know where this controller stands, and the others as it knows them.
    Describe(oneshot::Sender<Described>, Option<Permit>),
    /// A controller is to join, to vote or to go.
    ChangeVoters(VoterChange, Caller),
    /// A controller says where it is reached, which build it runs, and the cluster-wide settings in its file.
    Heard(ControllerId, String, Option<(NodeVersion, Configs)>),
    /// A controller of another cluster, which has this id, takes this one for one of its own.
    Claimed(String),
    /// A peer cannot be reached.
    Unreachable(ControllerId),
    /// What became of a snapshot for a peer.
    SnapshotSent(ControllerId, bool),
    /// End.
    Stop,
}

/// Metadata as bytes, in the form `semel-proto` defines.
pub(crate) struct ProtoCodec;

impl Codec for ProtoCodec {
    type Error = MalformedMetadata;

    fn encode_batch(&self, records: &[Record]) -> Bytes {
        encode_batch(records)
    }

    fn decode_batch(&self, bytes: Bytes) -> Result<Vec<Record>, MalformedMetadata> {
        decode_batch(bytes)
    }

    fn encode_image(&self, image: &ClusterImage) -> Bytes {
        encode_image(image)
    }

    fn decode_image(&self, bytes: Bytes) -> Result<ClusterImage, MalformedMetadata> {
        decode_image(bytes)
    }
}

/// What the loop shows to the rest of the process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct View {
    pub(crate) leadership: Leadership,
    /// Whether the cluster has its id: nothing works before.
    pub(crate) has_cluster: bool,
}

/// The loop with all it owns.
pub(crate) struct EventLoop {
    pub(crate) node: Node<Store, ProtoCodec, Caller>,
    pub(crate) inbox: Inbox<Event>,
    pub(crate) peers: Peers,
    pub(crate) watchers: Watchers,
    pub(crate) watchers_max: usize,
    pub(crate) own_id: ControllerId,
    pub(crate) cluster_id: Arc<OnceLock<String>>,
    pub(crate) view: watch::Sender<View>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) entropy: Arc<dyn Entropy>,
    pub(crate) metrics: Metrics,
    pub(crate) tick: Duration,
}

impl EventLoop {
    /// Runs until it is told to stop, or the node cannot go on.
    pub(crate) fn run(mut self) -> Result<(), NodeError> {
        let result = self.turns();
        // Callers, watchers and streams learn of the end by their channels.
        self.inbox.close();
        result
    }

    fn turns(&mut self) -> Result<(), NodeError> {
        self.node.controller_runs(self.own_id, NodeVersion::own());
        if let Some(outdated) = self.node.outdated_log()?
            && self.listen_for_earlier_releases(outdated)?.is_break()
        {
            return Ok(());
        }
        self.finish_turn()?;
        let mut next_tick = self.clock.monotonic() + self.tick;
        let mut next_census = Duration::ZERO;
        let mut stop_at: Option<Duration> = None;
        loop {
            let now = self.clock.monotonic();
            let events = self.inbox.take(next_tick.saturating_sub(now), TURN);
            for event in events {
                if matches!(event, Event::Stop) && stop_at.is_none() {
                    self.node.resign();
                    stop_at = Some(self.clock.monotonic() + RESIGN_WAIT);
                } else {
                    self.take(event)?;
                }
            }
            let now = self.clock.monotonic();
            if now >= next_tick {
                let moment = self.moment();
                self.node.tick(&moment)?;
                self.watchers.sweep();
                let status = self.node.status();
                self.metrics.show(&status);
                if now >= next_census {
                    next_census = now + CENSUS;
                    self.metrics.show_absent(status.leadership.is_active.then(|| self.node.image()));
                    self.metrics.disk_full.set(self.node.store_mut().refill_reserve().into());
                    self.scrub()?;
                    self.node.note_addresses(&moment, |id| self.peers.confirmed(id))?;
                }
                // A process that was held up makes up for no more than one tick: Raft counts them as silence.
                next_tick = (next_tick + self.tick).max(now);
            }
            self.finish_turn()?;
            if let Some(deadline) = stop_at {
                let status = self.node.status();
                let leads = status.leadership.leader == Some(self.own_id);
                if !leads || status.voters.len() == 1 || now >= deadline {
                    // The rest of this pass and a whole one: after the stop, nothing can be repaired from memory.
                    for _ in 0..2 {
                        while !self.scrub()? {}
                    }
                    return Ok(());
                }
            }
        }
    }

    /// Stores and sends nothing for [`LISTEN`]. Breaks if it is told to stop.
    ///
    /// Errors: a node of an earlier release has called, so this is no start after a full stop.
    fn listen_for_earlier_releases(
        &mut self,
        outdated: OutdatedCluster,
    ) -> Result<ControlFlow<()>, NodeError> {
        tracing::info!(
            metadata_version = outdated.level,
            "checking that no node of an earlier release is running"
        );
        let deadline = self.clock.monotonic() + LISTEN;
        while let Some(left) = deadline.checked_sub(self.clock.monotonic()) {
            for event in self.inbox.take(left, TURN) {
                match &event {
                    Event::Heard(_, _, Some((build, _))) | Event::CallFrom(build, ..)
                        if build.is_earlier() =>
                    {
                        return Err(outdated.into());
                    }
                    Event::Stop => return Ok(ControlFlow::Break(())),
                    // Raft sends them again.
                    Event::Raft(_) => {}
                    _ => self.take(event)?,
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Checks a part of the stored log; whether that completed a pass.
    fn scrub(&mut self) -> Result<bool, NodeError> {
        let scrubbed = self.node.store_mut().scrub();
        scrubbed.map_err(|cause| NodeError::Store { doing: "repair the log", cause: Box::new(cause) })
    }

    fn take(&mut self, event: Event) -> Result<(), NodeError> {
        match event {
            Event::Call(request, caller) => {
                let moment = self.moment();
                self.node.request(&moment, request, caller)?;
            }
            Event::CallFrom(version, file, request, caller) => {
                let moment = self.moment();
                self.node.request_from(&moment, version, file, request, caller)?;
            }
            Event::ReportLinks(from, unreachable, caller) => {
                let moment = self.moment();
                self.node.report_links(&moment, from, &unreachable, caller)?;
            }
            Event::ChangeAutoMoves(change, caller) => {
                let moment = self.moment();
                self.node.change_auto_moves(&moment, &change, caller)?;
            }
            Event::NoteKeys(topic, note, caller) => {
                let moment = self.moment();
                self.node.note_keys(&moment, topic, note, caller)?;
            }
            Event::StreamOpened(member) => {
                let moment = self.moment();
                self.node.stream_opened(&moment, member);
            }
            Event::StreamClosed(member) => {
                let moment = self.moment();
                self.node.stream_closed(&moment, member)?;
            }
            Event::Raft(bytes) => {
                if let Err(error) = self.node.receive(&bytes) {
                    tracing::warn!(%error, "rejected a message from another controller");
                }
            }
            Event::Watch(after, sender) => self.watch(after, sender)?,
            Event::Describe(answer, _permit) => {
                let (status, replicas) = self.node.quorum();
                let (is_admitted, is_disk_full) = (self.node.is_admitted(), self.metrics.disk_full.get() > 0);
                // The asker may have gone.
                let _ = answer.send((
                    status,
                    replicas,
                    self.node.image().clone(),
                    StoreState { is_admitted, is_disk_full },
                ));
            }
            Event::ChangeVoters(change, caller) => {
                let moment = self.moment();
                self.node.change_voters(&moment, change, caller)?;
            }
            Event::Heard(id, address, told) => {
                self.peers.learn(id, &address);
                if let Some((version, file)) = told {
                    self.peers.announced(id, address);
                    self.node.controller_runs(id, version);
                    self.node.set_file(id, file);
                }
            }
            Event::Claimed(cluster_id) => self.node.claimed_by(&cluster_id)?,
            Event::Unreachable(id) => self.node.unreachable(id),
            Event::SnapshotSent(id, delivered) => self.node.snapshot_sent(id, delivered),
            Event::Stop => {}
        }
        Ok(())
    }

    fn watch(&mut self, after: MetadataIndex, sender: WatchSender) -> Result<(), NodeError> {
        // A node exits if it is sent outdated metadata, which here is only about to be raised or replayed further.
        if self.node.image().metadata_version() < OLDEST {
            let error = semel_proto::v1::Error::new(
                semel_proto::v1::ErrorCode::NotController,
                "this controller has no current metadata yet",
            );
            let _ = sender.try_send(Err(error.into_status()));
            return Ok(());
        }
        if self.watchers.len() >= self.watchers_max {
            let _ = sender
                .try_send(Err(tonic::Status::resource_exhausted("too many nodes are watching the metadata")));
            return Ok(());
        }
        // Whoever has nothing gets an image; a log from its first entry on would be the longer way.
        let changes = if after == MetadataIndex::ZERO && self.node.image().index() > after {
            None
        } else {
            self.node.changes_after(after, CHANGES_MAX)?
        };
        self.watchers.add(sender, after, changes, self.node.image());
        Ok(())
    }

    /// Stores, applies and sends what the turn brought.
    fn finish_turn(&mut self) -> Result<(), NodeError> {
        let moment = self.moment();
        let Output { messages, ended, published, leadership, syncs } = self.node.advance(&moment)?;
        self.metrics.syncs.inc_by(u64::from(syncs));
        for message in messages {
            let (to, is_snapshot) = (message.to, message.is_snapshot);
            if self.peers.send(message) {
                self.metrics.messages_sent.inc();
                continue;
            }
            self.metrics.messages_dropped.inc();
            if is_snapshot {
                self.node.snapshot_sent(to, false);
            } else {
                self.node.unreachable(to);
            }
        }
        for message in &published {
            self.metrics.changes.inc();
            self.follow_controllers(message);
            let cut = self.watchers.publish(message);
            if cut > 0 {
                tracing::info!(cut, "disconnected metadata watchers that fell behind");
                self.metrics.watchers_cut.inc_by(cut as u64);
            }
        }
        self.metrics.watchers.set(i64::try_from(self.watchers.len()).unwrap_or(i64::MAX));
        if !ended.is_empty() {
            self.answer(ended);
        }
        if leadership.is_some() || (!published.is_empty() && !self.view.borrow().has_cluster) {
            self.show(&published);
        }
        Ok(())
    }

    /// Who else there is to send to.
    fn follow_controllers(&mut self, message: &Message) {
        match message {
            Message::Image(image) => {
                image.controllers().for_each(|known| self.peers.learn(known.id, &known.grpc_address));
            }
            Message::Delta(delta) => {
                for record in &delta.records {
                    match record {
                        Record::ControllerJoined { id, grpc_address, .. } => {
                            self.peers.learn(*id, grpc_address)
                        }
                        Record::ControllerLeft { id } => self.peers.forget(*id),
                        _ => {}
                    }
                }
            }
        }
    }

    /// Where the cluster has a controller, or else where it was heard of.
    fn address(&self, id: ControllerId) -> Option<String> {
        let known = self.node.image().controller(id).map(|known| known.grpc_address.to_string());
        known.filter(|address| !address.is_empty()).or_else(|| self.peers.address(id))
    }

    fn answer(&self, ended: Vec<(Caller, Result<Reply, Error>)>) {
        let Status { leadership, committed, .. } = self.node.status();
        let leader = leadership.leader.filter(|id| *id != self.own_id).and_then(|id| self.address(id));
        for (caller, answer) in ended {
            let controller_epoch = leadership.controller_epoch;
            let answer = answer.map(|reply| Answered { reply, controller_epoch, committed });
            let answer = answer.map_err(|error| {
                self.metrics.refused.inc();
                Refused { error, leader: leader.clone() }
            });
            // The caller may have gone; what it asked for is done all the same.
            let _ = caller.answer.send(answer);
        }
    }

    fn show(&mut self, published: &[Message]) {
        let leadership = self.node.status().leadership;
        let cluster_id = self.node.image().cluster_id();
        if let Some(cluster_id) = cluster_id {
            self.cluster_id.get_or_init(|| cluster_id.to_owned());
        }
        let view = View { leadership, has_cluster: cluster_id.is_some() };
        tracing::debug!(?view, published = published.len(), "controller state");
        self.view.send_if_modified(|now| {
            if *now == view {
                return false;
            }
            if now.leadership.leader != view.leadership.leader {
                self.metrics.leader_changes.inc();
                tracing::info!(
                    leader = view.leadership.leader.map_or(0, |id| id.0),
                    controller_epoch = %view.leadership.controller_epoch,
                    "controller leader changed"
                );
            }
            *now = view;
            true
        });
    }

    fn moment(&self) -> Moment {
        let mut entropy = [0; 16];
        self.entropy.fill(&mut entropy);
        Moment {
            wall: self.clock.now(),
            monotonic: self.clock.monotonic(),
            entropy: u128::from_le_bytes(entropy),
        }
    }
}
