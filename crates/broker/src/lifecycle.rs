//! A broker's life in the cluster: it registers, follows the metadata, sends heartbeats, and leaves in order.
//!
//! What a message means is decided by [`semel_metadata::Session`] and by the controller; this only carries.

use std::{
    ops::ControlFlow,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use semel_metadata::{
    ClusterImage,
    config::broker::{BROKER_HEARTBEAT_INTERVAL_MS, BROKER_SESSION_TIMEOUT_MS},
};
use semel_model::{BrokerEpoch, BrokerId, ControllerEpoch, MetadataIndex};
use semel_proto::{
    internal::v1::{DescribeQuorumRequest, HeartbeatRequest, HeartbeatResponse, RegisterBrokerRequest},
    v1::{Error, ErrorCode},
    version::own_build,
};
use semel_service::controllers::{
    Client, ControllerClient, Life, MetadataWatcher, Prover, RECONNECT_PAUSE, live,
};
use tokio::{sync::watch, task::JoinError, time::Instant};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Response, Status, Streaming};
use tracing::{debug, error, info, warn};

use crate::node::Node;

/// How long one attempt to register may take before it is logged and tried again.
const REGISTER_ATTEMPT: Duration = Duration::from_secs(5);
/// A controller that is behind for a shorter time may only be catching up with its leader.
const BEHIND_GRACE: Duration = Duration::from_secs(3);
/// How long a stopping broker waits for the controller to move its leaderships away.
const HANDOVER_WAIT: Duration = Duration::from_secs(5);

/// Which life of this broker the controller knows. Shared by everyone who must name it.
#[derive(Clone, Debug)]
pub(crate) struct Registration(Arc<Registered>);

#[derive(Debug)]
struct Registered {
    epoch: watch::Sender<BrokerEpoch>,
    /// The newest metadata index that this broker has seen, also before this start.
    metadata_seen: AtomicU64,
    /// Why it does not register, while the controllers are behind that.
    refusal: watch::Sender<Option<String>>,
}

impl Registration {
    pub(crate) fn none() -> Self {
        Self(Arc::new(Registered {
            epoch: watch::Sender::new(BrokerEpoch::NONE),
            metadata_seen: AtomicU64::new(0),
            refusal: watch::Sender::new(None),
        }))
    }

    pub(crate) fn epoch(&self) -> BrokerEpoch {
        *self.0.epoch.borrow()
    }

    /// Ends as soon as the controller knows this broker in another life than `epoch`.
    pub(crate) async fn replaced(&self, epoch: BrokerEpoch) {
        // The sender lives in self.
        let _ = self.0.epoch.subscribe().wait_for(|current| *current != epoch).await;
    }

    pub(crate) fn saw_metadata(&self, index: MetadataIndex) {
        self.0.metadata_seen.fetch_max(index.get(), Ordering::Relaxed);
    }

    pub(crate) fn metadata_seen(&self) -> MetadataIndex {
        MetadataIndex(self.0.metadata_seen.load(Ordering::Relaxed))
    }

    pub(crate) fn refusal(&self) -> watch::Receiver<Option<String>> {
        self.0.refusal.subscribe()
    }

    fn set(&self, epoch: BrokerEpoch) {
        self.0.epoch.send_replace(epoch);
    }
}

/// When the controller last answered a heartbeat, and said that this broker is not fenced.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pulse(Arc<Mutex<Option<Instant>>>);

impl Pulse {
    fn beat(&self, fenced: bool) {
        *self.0.lock() = (!fenced).then(Instant::now);
    }

    /// Whether the last such answer is at most `timeout` old.
    pub(crate) fn is_felt(&self, timeout: Duration) -> bool {
        self.was_felt(Instant::now(), timeout)
    }

    fn was_felt(&self, now: Instant, timeout: Duration) -> bool {
        self.0.lock().is_some_and(|last| now.saturating_duration_since(last) <= timeout)
    }
}

/// How the broker presents itself.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub(crate) incarnation_id: [u8; 16],
    pub(crate) kafka_host: String,
    pub(crate) kafka_port: u16,
    pub(crate) grpc_address: String,
    pub(crate) rack: Option<String>,
    /// From `meta.properties`; empty at a first start.
    pub(crate) cluster_id: String,
    /// Of the log directories this process has locked: who names one of an earlier life has outlived it.
    pub(crate) directory_ids: Vec<Bytes>,
    /// The earlier life that ended every one of them in order; [`BrokerEpoch::NONE`] if they were not.
    pub(crate) ended_by: BrokerEpoch,
    /// `semel.durability` in this broker's file; empty: it doesn't say.
    pub(crate) default_durability: String,
    pub(crate) heartbeat_interval: Duration,
}

/// Why a broker did not register.
#[derive(Debug)]
pub(crate) enum NotRegistered {
    /// It was told to stop before a controller answered.
    Stopped,
    /// No retry can mend it.
    Refused(Error),
}

/// Registers, trying until it works or `stop`. Returns the cluster's id.
///
/// Errors: [`NotRegistered`]: another live process with this id is waited for, a wrong cluster id isn't.
pub(crate) async fn register(
    id: BrokerId,
    controller: &ControllerClient,
    registration: &Registration,
    identity: &Identity,
    stop: &CancellationToken,
) -> Result<String, NotRegistered> {
    loop {
        if stop
            .run_until_cancelled(until_not_behind(controller, registration, &identity.cluster_id))
            .await
            .is_none()
        {
            return Err(NotRegistered::Stopped);
        }
        // A process that lives has lost nothing, whatever the controller forgot.
        let previous = match registration.epoch() {
            BrokerEpoch::NONE => identity.ended_by,
            current => current,
        };
        let request = RegisterBrokerRequest {
            broker_id: id.get(),
            incarnation_id: identity.incarnation_id.to_vec().into(),
            cluster_id: identity.cluster_id.clone(),
            kafka_host: identity.kafka_host.clone(),
            kafka_port: i32::from(identity.kafka_port),
            grpc_address: identity.grpc_address.clone(),
            rack: identity.rack.clone(),
            directory_ids: identity.directory_ids.clone(),
            previous_broker_epoch: previous.get().max(0),
            default_durability: identity.default_durability.clone(),
            build: own_build(),
        };
        let call = controller.call_in_epoch(
            REGISTER_ATTEMPT,
            |mut client| {
                let request = request.clone();
                async move { client.register_broker(request).await }
            },
            |answer| ControllerEpoch(answer.controller_epoch),
        );
        let answer = tokio::select! {
            answer = call => answer,
            () = stop.cancelled() => return Err(NotRegistered::Stopped),
        };
        match answer {
            Ok(response) => {
                registration.set(BrokerEpoch(response.broker_epoch));
                info!(broker_epoch = response.broker_epoch, cluster_id = response.cluster_id, "registered");
                return Ok(response.cluster_id);
            }
            Err(error) => match error.error_code() {
                ErrorCode::InconsistentClusterId
                | ErrorCode::InvalidRegistration
                | ErrorCode::InvalidRequest => {
                    return Err(NotRegistered::Refused(error));
                }
                _ => warn!(%error, "cannot register yet"),
            },
        }
        tokio::select! {
            () = tokio::time::sleep(RECONNECT_PAUSE) => {}
            () = stop.cancelled() => {}
        }
    }
}

/// Waits while the controllers lack metadata that this broker has seen. They have lost it then, and would give out leader
/// epochs and producer ids a second time.
async fn until_not_behind(controller: &ControllerClient, registration: &Registration, cluster_id: &str) {
    let (seen, mut behind_since) = (registration.metadata_seen().get(), None);
    if seen == 0 {
        return;
    }
    loop {
        let ask = |mut client: Client| async move { client.describe_quorum(DescribeQuorumRequest {}).await };
        match controller.ask(REGISTER_ATTEMPT, ask).await {
            // The registration names that mistake.
            Ok(quorum) if !quorum.cluster_id.is_empty() && quorum.cluster_id != cluster_id => break,
            Ok(quorum) if quorum.committed_index >= seen => break,
            Ok(quorum) if quorum.leader_id == quorum.controller_id => {
                if behind_since.get_or_insert_with(Instant::now).elapsed() >= BEHIND_GRACE {
                    let why = format!(
                        "the controllers have metadata up to index {}, and this broker has seen {seen}: they have lost some, so it \
                         does not follow them; start the controllers that have it, or run `semel-controller --recover` on the \
                         best copy; to follow them as they are, stop this broker and delete {} in each log directory",
                        quorum.committed_index,
                        semel_log::METADATA_CHECKPOINT
                    );
                    if registration.0.refusal.send_replace(Some(why.clone())).is_none() {
                        error!("{why}");
                    }
                }
            }
            Ok(quorum) => {
                if let Some(leader) = quorum.voters.into_iter().find(|voter| voter.id == quorum.leader_id) {
                    controller.learned_leader(leader.grpc_address);
                }
            }
            Err(error) => warn!(%error, "no controller answers yet"),
        }
        tokio::time::sleep(RECONNECT_PAUSE).await;
    }
    registration.0.refusal.send_replace(None);
}

/// Follows the metadata until `stop`: applies each change on this broker, then publishes the image. A change that is
/// being applied at the stop is applied to its end: the logs must not be closed while some are opened.
pub(crate) async fn follow_metadata(node: Arc<Node>, stop: CancellationToken) {
    let mut watcher = MetadataWatcher::new(node.controller.clone());
    loop {
        let image = tokio::select! {
            image = watcher.next() => image,
            () = stop.cancelled() => return,
        };
        if let Err(error) = apply(&node, image).await {
            error!(%error, "applying the metadata had panicked");
        }
    }
}

/// Opens, changes and removes what the new image asks of this broker, then publishes it. Logs are opened on a
/// blocking thread: recovery may read a lot.
async fn apply(node: &Arc<Node>, after: ClusterImage) -> Result<(), JoinError> {
    let applying = node.clone();
    let image = after.clone();
    tokio::task::spawn_blocking(move || {
        // From what was applied last, which after a panic is not what was received last.
        let before = applying.metadata.image();
        let settings = applying.settings.now().clone();
        let has_changed = applying.settings.follow(&before, &image);
        applying.partitions.follow(&before, &image);
        if has_changed {
            applying.act_on_settings(&settings.all);
        }
    })
    .await?;
    node.metadata.publish(after);
    Ok(())
}

/// What a stopping broker asks of its heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wish {
    Serve,
    Shutdown,
}

/// Sends heartbeats until `stop`; registers again when the controller has forgotten this life.
pub(crate) async fn heartbeats(
    node: Arc<Node>,
    identity: Identity,
    wish: watch::Receiver<Wish>,
    released: watch::Sender<bool>,
    stop: CancellationToken,
) {
    while !stop.is_cancelled() {
        let mut beats = Heartbeats {
            node: &node,
            applied: node.metadata.follow(),
            wish: wish.clone(),
            released: &released,
            fenced: true,
            prover: node.proofs.prover(),
            seen: node.registration.metadata_seen(),
            is_behind: false,
        };
        let ended = tokio::select! {
            ended = live(&node.controller, identity.heartbeat_interval, &mut beats) => ended,
            () = stop.cancelled() => return,
        };
        // A deposed leader, or controllers that were put back to a backup.
        let is_stale =
            ended.as_ref().is_err_and(|error| error.error_code() == ErrorCode::StaleControllerEpoch);
        if beats.is_behind || is_stale {
            stop.run_until_cancelled(until_not_behind(
                &node.controller,
                &node.registration,
                &identity.cluster_id,
            ))
            .await;
        }
        let Err(error) = ended else { continue };
        match error.error_code() {
            ErrorCode::StaleBrokerEpoch | ErrorCode::BrokerIdNotRegistered => {
                warn!(%error, "stale broker epoch, registering again");
                node.pulse.beat(true);
                match register(node.id, &node.controller, &node.registration, &identity, &stop).await {
                    Ok(_) => {}
                    Err(NotRegistered::Stopped) => return,
                    Err(NotRegistered::Refused(error)) => warn!(%error, "cannot register again"),
                }
            }
            _ => debug!(%error, "heartbeat stream ended"),
        }
        tokio::select! {
            () = tokio::time::sleep(RECONNECT_PAUSE) => {}
            () = stop.cancelled() => return,
        }
    }
}

/// A broker as its heartbeats tell of it.
struct Heartbeats<'a> {
    node: &'a Node,
    applied: watch::Receiver<MetadataIndex>,
    wish: watch::Receiver<Wish>,
    released: &'a watch::Sender<bool>,
    fenced: bool,
    prover: Prover,
    /// The metadata that this broker had seen when the stream began; a leader that answers has committed all of it.
    seen: MetadataIndex,
    is_behind: bool,
}

impl Life for Heartbeats<'_> {
    type Beat = HeartbeatRequest;
    type Answer = HeartbeatResponse;

    async fn open(
        mut client: Client,
        beats: ReceiverStream<HeartbeatRequest>,
    ) -> Result<Response<Streaming<HeartbeatResponse>>, Status> {
        client.heartbeat(beats).await
    }

    fn beat(&mut self) -> HeartbeatRequest {
        self.prover.sent();
        HeartbeatRequest {
            broker_id: self.node.id.get(),
            broker_epoch: self.node.registration.epoch().get(),
            metadata_index: self.applied.borrow_and_update().get(),
            want_fence: false,
            want_shutdown: *self.wish.borrow_and_update() == Wish::Shutdown,
            build: own_build(),
            settings: semel_metadata::config::files::cluster_wide(&*self.node.statics).collect(),
        }
    }

    async fn news(&mut self) -> ControlFlow<()> {
        if self.is_behind {
            return ControlFlow::Break(());
        }
        // Another node's file may have shortened the session.
        let settings = &self.node.settings;
        let has_own_interval = settings.now().all.is_given(BROKER_HEARTBEAT_INTERVAL_MS);
        let latest = settings.duration(BROKER_SESSION_TIMEOUT_MS) / 3;
        let changed = tokio::select! {
            () = tokio::time::sleep(latest.max(RECONNECT_PAUSE)), if !has_own_interval => Ok(()),
            // A broker that has caught up is unfenced at once, not at its next beat.
            changed = self.applied.changed(), if self.fenced => changed,
            changed = self.wish.changed() => changed,
            changed = self.prover.wanted() => changed,
        };
        changed.map_or(ControlFlow::Break(()), ControlFlow::Continue)
    }

    fn stamp(answer: &HeartbeatResponse) -> (ControllerEpoch, MetadataIndex) {
        (ControllerEpoch(answer.controller_epoch), MetadataIndex(answer.committed_index))
    }

    fn heard(&mut self, answer: HeartbeatResponse) {
        if answer.committed_index < self.seen.get() {
            self.is_behind = true;
            return;
        }
        self.node.pulse.beat(answer.fenced);
        self.prover.answered(MetadataIndex(answer.committed_index));
        if answer.fenced != self.fenced {
            info!(fenced = answer.fenced, "the controller changed this broker's state");
        }
        self.fenced = answer.fenced;
        self.released.send_replace(answer.may_shutdown);
    }
}

/// Asks the controller to move this broker's leaderships away, and waits until it has, within bounds.
pub(crate) async fn hand_over(wish: &watch::Sender<Wish>, mut released: watch::Receiver<bool>) {
    wish.send_replace(Wish::Shutdown);
    if tokio::time::timeout(HANDOVER_WAIT, released.wait_for(|released| *released)).await.is_err() {
        warn!("controlled shutdown timed out, stopping anyway");
    }
}

/// Waits until the controller has unfenced this life of the broker and the image here shows it.
pub(crate) async fn until_unfenced(node: &Node) {
    let mut applied = node.metadata.follow();
    loop {
        let unfenced = node
            .metadata
            .image()
            .broker(node.id)
            .is_some_and(|broker| broker.epoch == node.registration.epoch() && broker.is_alive());
        if unfenced || applied.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pulse_is_felt_while_unfenced_answers_come() {
        let pulse = Pulse::default();
        let timeout = Duration::from_secs(9);
        assert!(!pulse.is_felt(timeout));
        pulse.beat(false);
        assert!(pulse.is_felt(timeout));
        assert!(!pulse.was_felt(Instant::now() + timeout + Duration::from_millis(1), timeout));
        pulse.beat(true);
        assert!(!pulse.is_felt(timeout));
    }

    #[tokio::test]
    async fn a_stop_ends_the_wait_for_a_controller() {
        // Nothing listens on port 1.
        let controller = ControllerClient::new(vec!["127.0.0.1:1".to_owned()]);
        let identity = Identity {
            incarnation_id: [1; 16],
            kafka_host: "localhost".to_owned(),
            kafka_port: 1,
            grpc_address: "localhost:1".to_owned(),
            rack: None,
            cluster_id: String::new(),
            directory_ids: Vec::new(),
            ended_by: BrokerEpoch::NONE,
            default_durability: String::new(),
            heartbeat_interval: Duration::from_secs(2),
        };
        let stop = CancellationToken::new();
        let registration = Registration::none();
        let registering = register(BrokerId(1), &controller, &registration, &identity, &stop);
        let stopping = async {
            tokio::task::yield_now().await;
            stop.cancel();
        };
        let (ended, ()) = tokio::join!(registering, stopping);
        assert!(matches!(ended, Err(NotRegistered::Stopped)), "{ended:?}");
    }
}
