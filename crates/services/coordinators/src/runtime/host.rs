//! The shards that a coordinator holds, and its place among the coordinators of its kind.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::RwLock;
use semel_env::{Clock, Entropy};
use semel_metadata::{ClusterImage, CoordinatorId, CoordinatorKind, Shard as ShardId, probes::Peer};
use semel_model::{CoordinatorEpoch, PartitionIndex, Timestamp};
use semel_node::{
    controller_client::{ControllerClient, MetadataWatcher, Proofs, probe_peers},
    transport::grpc::{LoginVerifier, Server},
};
use semel_proto::internal::v1::{
    group_probe_service_server::GroupProbeServiceServer,
    transaction_probe_service_server::TransactionProbeServiceServer,
};
use semel_rsm::shard::{
    CallError, Limits, Phase, Refusal, Reply, Request, Role, Shard, Unavailable, location::hosted_by,
};
use semel_runtime::{
    budget::{Budget, Permit},
    critical,
    shutdown::ShutdownTracker,
};
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::runtime::{
    checkpoints::Checkpoints,
    config::{Config, Surroundings},
    error::StartError,
    inbox::{InboxSender, TOTAL_PER_LIMIT, inbox},
    log::ShardLog,
    logins::BrokerLogins,
    membership::{Membership, Standings, Wish, keep_up},
    metrics::{self, Gauge, Metrics},
    nodes::Nodes,
    perform::Perform,
    principal,
    probe::{ShardProbe, ShardStatus},
    worker::{Asked, Worker},
};

/// Requests at work that look at all groups, transactions or topics.
const SCANS_MAX: usize = 4;
/// A scan that takes longer is waiting for a shard, and must not keep the other shards' scans waiting.
const SCAN_PERMIT_HELD_MAX: Duration = Duration::from_millis(250);
/// How long tasks may take to end.
const STOP_GRACE: Duration = Duration::from_secs(5);

/// A running coordinator. Cheap to clone; all clones are one.
pub struct Host<R: Role> {
    inner: Arc<Inner<R>>,
}

struct Inner<R: Role> {
    role: Arc<R>,
    performer: Arc<dyn Perform<R>>,
    id: CoordinatorId,
    nodes: Nodes,
    clock: Arc<dyn Clock>,
    controllers: ControllerClient,
    image: watch::Sender<ClusterImage>,
    /// Set once the image has had this coordinator.
    joined: std::sync::OnceLock<()>,
    shards: Arc<Shards<R>>,
    scans: Budget,
    wish: watch::Sender<Wish>,
    may_leave: watch::Receiver<bool>,
    handover: Duration,
    /// Ends the loops of the shards, then everything else.
    stop: CancellationToken,
    workers: ShutdownTracker,
    tasks: ShutdownTracker,
}

/// The loops by shard. Only the task that follows the metadata adds and removes.
type Shards<R> = RwLock<BTreeMap<PartitionIndex, Handle<R>>>;

struct Handle<R: Role> {
    inbox: InboxSender<Asked<R>>,
    /// Requests without a response. Any of them may be parked.
    unanswered: Budget,
    gauge: Arc<Gauge>,
    status: Arc<ShardStatus>,
    ended: CancellationToken,
}

impl<R: Role> Clone for Host<R> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone() }
    }
}

impl<R: Role> Host<R> {
    /// Begins to look for a controller, and returns at once. Must be called within a runtime.
    ///
    /// Whether it has joined is told by the health component of its kind. Errors: [`StartError`].
    pub fn start(
        role: R,
        performer: impl Perform<R>,
        config: Config,
        surroundings: &Surroundings,
    ) -> Result<Self, StartError> {
        config.validate()?;
        let limits = config.limits;
        let kind = R::KIND;
        let name = metrics::name(kind);
        let checkpoints = config.checkpoints.map(|folder| Checkpoints::new(folder.join(name)));
        let ready = surroundings.health.component(&format!("{name}-coordinator"));
        let controllers = ControllerClient::new(config.controllers);
        let (wish, wishes) = watch::channel(Wish::Serve);
        let (leave, may_leave) = watch::channel(false);
        let standings = watch::Sender::new(Arc::new(Standings::new()));
        let image = watch::Sender::new(ClusterImage::new());
        let proofs = Proofs::default();
        let membership = Membership {
            kind,
            id: CoordinatorId(surroundings.entropy.uuid().into_bytes()),
            grpc_address: config.grpc_address,
            settings: semel_metadata::config::files::cluster_wide(&config.settings).collect(),
            standings: standings.subscribe(),
            wish: wishes,
            image: image.subscribe(),
            leaves: false,
            may_leave: leave,
            ready,
            heard: None,
            prover: proofs.prover(),
            controllers: controllers.clone(),
        };
        let inner = Arc::new(Inner {
            role: Arc::new(role),
            performer: Arc::new(performer),
            id: membership.id,
            nodes: Nodes::new(),
            clock: surroundings.clock.clone(),
            controllers: controllers.clone(),
            image,
            joined: std::sync::OnceLock::new(),
            shards: Arc::default(),
            scans: Budget::new("coordinator_scans", SCANS_MAX),
            wish,
            may_leave,
            handover: limits.handover,
            stop: CancellationToken::new(),
            workers: ShutdownTracker::new(),
            tasks: ShutdownTracker::new(),
        });
        let shards = inner.shards.clone();
        metrics::on_scrape(&surroundings.registry, kind, move || {
            let shards = shards.read();
            shards.values().map(|shard| (shard.gauge.clone(), shard.inbox.queued())).collect()
        });
        let supervisor = Supervisor {
            inner: inner.clone(),
            limits,
            settings: Arc::new(config.settings),
            checkpoints,
            clock: surroundings.clock.clone(),
            entropy: surroundings.entropy.clone(),
            standings,
            proofs,
            metrics: Metrics::new(&surroundings.registry, kind),
        };
        let stop = inner.stop.clone();
        // Not its requests: the brokers' health checks make those all the time.
        let (image, me, appends) =
            (inner.image.subscribe(), Peer::Coordinator(inner.id), supervisor.metrics.append_bytes.clone());
        let prober = move || (image.borrow().clone(), me, appends.get_sample_count());
        let probes = probe_peers(controllers, Box::new(prober), tokio::sync::watch::Sender::default());
        inner.tasks.spawn("probes", stop.clone().run_until_cancelled_owned(critical::task("probes", probes)));
        inner.tasks.spawn(
            "coordinator metadata",
            stop.clone().run_until_cancelled_owned(critical::task("coordinator metadata", supervisor.run())),
        );
        inner.tasks.spawn(
            "coordinator session",
            stop.run_until_cancelled_owned(critical::task("coordinator session", keep_up(membership))),
        );
        Ok(Self { inner })
    }

    /// Has brokers verify the logins of this coordinator's clients.
    #[must_use]
    pub fn login_verifier(&self) -> Arc<dyn LoginVerifier> {
        Arc::new(BrokerLogins::new(self.follow(), self.nodes().clone()))
    }

    /// Adds the service by which a health check asks which shards are served.
    #[must_use]
    pub fn add_probe_to(&self, server: Server) -> Server {
        let probe = ShardProbe(self.clone());
        match R::KIND {
            CoordinatorKind::Group => server.add_service(GroupProbeServiceServer::new(probe)),
            CoordinatorKind::Transaction => server.add_service(TransactionProbeServiceServer::new(probe)),
        }
    }

    /// Why a shard is not served here under that lease; `None` if it is, or if a later lease has replaced that one.
    pub(crate) fn obstacle(&self, index: PartitionIndex, lease_epoch: CoordinatorEpoch) -> Option<String> {
        let known = self.image().lease(ShardId { kind: R::KIND, index }).map(|lease| lease.lease_epoch);
        match self.inner.shards.read().get(&index) {
            _ if known > Some(lease_epoch) => None,
            _ if known < Some(lease_epoch) => Some("the coordinator has not received its lease".to_owned()),
            None => Some("the coordinator at this address does not own it".to_owned()),
            Some(shard) if shard.inbox.is_closed() => Some("its task has ended".to_owned()),
            Some(shard) => shard.status.obstacle(shard.gauge.phase(), self.inner.clock.monotonic()),
        }
    }

    /// Asks a shard, and waits for the answer as long as it takes: a parked request until another one wakes it.
    ///
    /// Dropping the future takes back the wait, not the request. Errors: [`CallError`].
    pub async fn call(
        &self,
        shard: PartitionIndex,
        request: Request<R>,
    ) -> Result<Reply<R>, CallError<Refusal<R>>> {
        let (caller, answer) = oneshot::channel();
        let _permit = self.send(shard, Asked::Request(request, caller))?;
        // A loop that ended before it took the request has dropped it.
        answer.await.unwrap_or_else(|_| Err(Unavailable::NotCoordinator.into()))
    }

    fn send(&self, shard: PartitionIndex, asked: Asked<R>) -> Result<Permit, Unavailable> {
        let (shards, principal) = (self.inner.shards.read(), principal::current());
        let handle = shards.get(&shard).ok_or(Unavailable::NotCoordinator)?;
        let permit = handle.unanswered.of(principal.clone()).try_acquire(1).ok_or(Unavailable::Busy)?;
        handle.inbox.send(principal, asked)?;
        Ok(permit)
    }

    /// Waits for the current principal's turn to look at all groups, transactions or topics.
    pub async fn scan_permit(&self) -> Permit {
        self.inner.scans.of(principal::current()).acquire(1).await
    }

    /// As [`call`](Self::call), for a request that needs a [`scan_permit`](Self::scan_permit).
    pub async fn scan(
        &self,
        shard: PartitionIndex,
        request: Request<R>,
    ) -> Result<Reply<R>, CallError<Refusal<R>>> {
        let permit = self.scan_permit().await;
        let mut call = std::pin::pin!(self.call(shard, request));
        if let Ok(answer) = tokio::time::timeout(SCAN_PERMIT_HELD_MAX, &mut call).await {
            return answer;
        }
        drop(permit);
        call.await
    }

    /// Asks every shard that is held here, one after the other: what a broker's request with shard -1 means.
    pub async fn call_each(
        &self,
        request: impl Fn(PartitionIndex) -> Request<R>,
    ) -> Vec<(PartitionIndex, Result<Reply<R>, CallError<Refusal<R>>>)> {
        let mut answers = Vec::new();
        for shard in self.shards() {
            answers.push((shard, self.scan(shard, request(shard)).await));
        }
        answers
    }

    /// What a shard has committed, for whoever looks at all of it: the shard does not wait for that. `None`: it is not held
    /// here, or is busy or being loaded.
    pub async fn state(&self, shard: PartitionIndex) -> Option<R::Machine> {
        let (to, state) = oneshot::channel();
        let _permit = self.send(shard, Asked::State(to)).ok()?;
        state.await.ok().flatten()
    }

    /// The committed state of one shard, or of all that are held here. Errors: the one is not held here; one is busy, or being loaded.
    pub async fn states(&self, only: Option<PartitionIndex>) -> Result<Vec<R::Machine>, Unavailable> {
        let mut shards = self.shards();
        shards.retain(|shard| only.is_none_or(|only| only == *shard));
        if only.is_some() && shards.is_empty() {
            return Err(Unavailable::NotCoordinator);
        }
        let served = |shard| async move {
            let (to, state) = oneshot::channel();
            let _permit = self.send(shard, Asked::Served(to))?;
            state.await.ok().flatten().ok_or(Unavailable::Loading)
        };
        futures::future::try_join_all(shards.into_iter().map(served)).await
    }

    /// The time by the clock that the shards read.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.inner.clock.now()
    }

    /// The shards that are held here, loaded or not.
    #[must_use]
    pub fn shards(&self) -> Vec<PartitionIndex> {
        let shards = self.inner.shards.read();
        let held = shards.iter().filter(|(_, shard)| match shard.gauge.phase() {
            Phase::Loading | Phase::Active => true,
            Phase::Idle | Phase::Following | Phase::Draining | Phase::Over => false,
        });
        held.map(|(index, _)| *index).collect()
    }

    /// The role, as given.
    #[must_use]
    pub fn role(&self) -> &R {
        &self.inner.role
    }

    /// Which coordinator this is: another one at each start.
    #[must_use]
    pub fn id(&self) -> CoordinatorId {
        self.inner.id
    }

    /// The cluster as known here.
    #[must_use]
    pub fn image(&self) -> ClusterImage {
        self.inner.image.borrow().clone()
    }

    /// The same, to decide rights by. Errors: until it has caught up with this coordinator's start, as it may lack ACLs before.
    pub fn caught_up_image(&self) -> Result<ClusterImage, Unavailable> {
        let image = self.image();
        if self.inner.joined.get().is_none() {
            image.coordinator(self.inner.id).ok_or(Unavailable::NotCoordinator)?;
            let _ = self.inner.joined.set(());
        }
        Ok(image)
    }

    /// The cluster as it changes.
    #[must_use]
    pub fn follow(&self) -> watch::Receiver<ClusterImage> {
        self.inner.image.subscribe()
    }

    /// Connections to brokers and other coordinators.
    #[must_use]
    pub fn nodes(&self) -> &Nodes {
        &self.inner.nodes
    }

    /// The controllers, for calls of the role's own.
    #[must_use]
    pub fn controllers(&self) -> &ControllerClient {
        &self.inner.controllers
    }

    /// Leaves in order: the shards are handed over while they are still served, as long as that takes and
    /// [`Limits::handover`] allows, then everything ends.
    pub async fn stop(&self) {
        self.inner.wish.send_replace(Wish::Leave);
        let mut may_leave = self.inner.may_leave.clone();
        let left = async {
            // Without a member nobody waits for it to leave.
            self.inner.image.borrow().coordinator(self.inner.id).is_none()
                || may_leave.wait_for(|may| *may).await.is_ok()
        };
        if tokio::time::timeout(self.inner.handover, left).await.is_err() {
            tracing::warn!("the shards were not handed over in time, stopping anyway");
        }
        for shard in self.inner.shards.read().values() {
            shard.ended.cancel();
        }
        for (what, tracker) in [("shards", &self.inner.workers), ("tasks", &self.inner.tasks)] {
            if let Err(error) = tracker.wait(STOP_GRACE).await {
                tracing::warn!(%error, what, "did not stop in time");
            }
            self.inner.stop.cancel();
        }
    }
}

/// Follows the metadata and keeps a loop for each shard that concerns this coordinator.
struct Supervisor<R: Role> {
    inner: Arc<Inner<R>>,
    limits: Limits,
    settings: Arc<semel_metadata::config::StaticConfigs>,
    checkpoints: Option<Checkpoints>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    standings: watch::Sender<Arc<Standings>>,
    proofs: Proofs,
    metrics: Metrics,
}

impl<R: Role> Supervisor<R> {
    async fn run(self) {
        let mut watcher = MetadataWatcher::new(self.inner.controllers.clone());
        loop {
            let image = watcher.next().await;
            self.inner.nodes.retain(&image);
            let concerned = hosted_by(&image, R::KIND, self.inner.id);
            self.inner.image.send_replace(image);
            let mut shards = self.inner.shards.write();
            shards.retain(|index, shard| {
                let stays = concerned.contains(index);
                if !stays {
                    shard.ended.cancel();
                    self.standings.send_if_modified(|standings| {
                        let said = standings.contains_key(index);
                        if said {
                            Arc::make_mut(standings).remove(index);
                        }
                        said
                    });
                }
                stays
            });
            for index in concerned {
                shards.entry(index).or_insert_with(|| self.begin(index));
            }
        }
    }

    fn begin(&self, index: PartitionIndex) -> Handle<R> {
        let (to, inbox) = inbox(self.limits.queued);
        let unanswered = Budget::new("shard_requests", self.limits.parked);
        // The budget refuses first, and only the principal that has used up its share.
        let limits = Limits { parked: self.limits.parked.saturating_mul(TOTAL_PER_LIMIT), ..self.limits };
        let (gauge, ended) = (Arc::new(Gauge::default()), CancellationToken::new());
        let inner = &self.inner;
        let (entropy, status) = (self.entropy.clone(), Arc::new(ShardStatus::default()));
        // Every request draws: one system call serves many.
        let mut drawn = Vec::new();
        let draw = Box::new(move || {
            if drawn.is_empty() {
                drawn.resize(32, [0; 16]);
                entropy.fill(drawn.as_flattened_mut());
            }
            drawn.pop().map_or(0, u128::from_le_bytes)
        });
        let worker = Worker {
            performer: inner.performer.clone(),
            shard: Shard::new(inner.role.clone(), inner.id, index, limits, draw),
            log: ShardLog {
                shard: ShardId { kind: R::KIND, index },
                nodes: inner.nodes.clone(),
                image: inner.image.subscribe(),
                checkpoints: self.checkpoints.clone(),
                clock: self.clock.clone(),
                status: status.clone(),
            },
            image: inner.image.subscribe(),
            settings: self.settings.clone(),
            linger: self.limits.linger,
            proofs: self.proofs.clone(),
            clock: self.clock.clone(),
            inbox,
            standings: self.standings.clone(),
            gauge: gauge.clone(),
            metrics: self.metrics.clone(),
            running: inner.workers.clone(),
            ended: ended.clone(),
        };
        inner.workers.spawn("shard", critical::task("shard", worker.run()));
        Handle { inbox: to, unanswered, gauge, status, ended }
    }
}
