//! The broker: joins the partition core to the log, and serves both front doors.
//!
//! It holds sockets, threads and files, and decides nothing about offsets, epochs or the cluster: that is
//! [`semel_partition`], [`semel_metadata`] and the controller. Everything that answers a request works on one
//! `Node`; the Kafka door (`kafka/`) and the gRPC door (`grpc/`) are two ways into the same operations (`ops/`,
//! `partition.rs`).
//!
//! Invariants:
//! - an acknowledgement leaves only when the replica's high watermark has passed the batch (acks=all), and under
//!   `semel.durability=fsync` that is only after it is on stable storage;
//! - no lock is held across an await or a sync, and nothing is copied or allocated per record;
//! - once a door is closed nothing that came through it changes a log, and logs are closed only after both doors;
//! - a directory that fails takes its partitions offline, not the broker; a full disk refuses appends and nothing else.
//!
//! Start with [`Broker::start`], then `node.rs` and `partition.rs`. Deliberately absent: every
//! decision about transactions and groups, which are their coordinators'.

mod assignment;
mod cleaner;
mod config;
mod config_file;
mod coordinators;
mod directory;
mod failure;
mod flusher;
mod grpc;
mod health;
mod housekeeping;
mod kafka;
mod lifecycle;
mod metadata_cache;
mod metrics;
mod node;
mod ops;
mod partition;
mod partitions;
pub mod process;
mod producer_budget;
mod producer_ids;
mod relocations;
mod replication;
mod rollout;
mod scrubber;
mod settings;
mod shares;
mod startup;
mod topic_settings;
mod waiters;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use semel_env::{Clock, Entropy, RealClock, RealEntropy};
use semel_kafka_gateway::{ConnectionLimits, Gateway, Listening, bind, fetch_session::SessionCache};
use semel_metadata::{ClusterImage, config::broker::*};
use semel_model::BrokerEpoch;
use semel_service::{
    controllers::ControllerClient,
    health::{Component, Health, Reporter},
    metrics::{IntGauge, Registry},
    runtime,
    shutdown::ShutdownTracker,
};
use tokio::{sync::watch, task::JoinHandle};
use tokio_util::sync::CancellationToken;

pub use config::{Config, ConfigError, File, Listener, security_protocol};
pub use config_file::stored_broker_id;
pub use grpc::{FrontDoor, Limits};
pub use semel_kafka_gateway::ListenerConfig;
pub use startup::StartError;

use crate::{
    cleaner::Cleaner,
    coordinators::Coordinators,
    directory::Attention,
    housekeeping::Housekeeping,
    kafka::backend::KafkaBackend,
    lifecycle::{Identity, NotRegistered, Pulse, Registration, Wish},
    metadata_cache::MetadataCache,
    metrics::PartitionMetrics,
    node::Node,
    partitions::{Partitions, Parts},
    producer_ids::ProducerIds,
    replication::{
        follow::{Common, Fetchers},
        isr::IsrKeeper,
        throttle::{Side, Throttle},
    },
    scrubber::Scrubber,
    settings::LiveSettings,
    startup::LogDirs,
};

/// How long tasks may take to end.
const STOP_GRACE: Duration = Duration::from_secs(10);

/// A broker that serves. Dropping it without [`Broker::stop`] is a crash as far as its logs are concerned.
pub struct Broker {
    tasks: Tasks,
    door: FrontDoor,
    kafka: SocketAddr,
    housekeeping: Housekeeping,
    cleaner: Cleaner,
    scrubber: Scrubber,
    wish: watch::Sender<Wish>,
    released: watch::Receiver<bool>,
    /// `None`: `controlled.shutdown.enable` is off.
    stop_patience: Option<Duration>,
    stop_kafka: CancellationToken,
    kafka_task: JoinHandle<()>,
}

/// What surrounds a broker in its process.
pub struct Surroundings {
    /// Where its metrics go.
    pub registry: Registry,
    /// Where it says whether it is ready.
    pub health: Health,
    /// Where its gRPC services are reached: what it tells the cluster unless the configuration names an address.
    pub grpc: SocketAddr,
    /// Ends a start that waits for a controller.
    pub stop: CancellationToken,
}

impl Broker {
    /// Opens the log directories, registers, applies the cluster's metadata (which opens and recovers the logs), and
    /// serves Kafka clients. When this returns the controller has unfenced the broker. Raises the process's limit of
    /// open files.
    ///
    /// `door` answers gRPC from here on; its server may run already. Must be called within a runtime.
    /// Errors: [`StartError`]; a controller that can't be reached is waited for until `surroundings.stop`, which ends
    /// the start with [`StartError::Stopped`].
    pub fn start(
        config: Config,
        surroundings: Surroundings,
        door: &FrontDoor,
    ) -> impl Future<Output = Result<Self, StartError>> + Send {
        runtime::boxed(Self::run_start(config, surroundings, door))
    }

    async fn run_start(
        mut config: Config,
        surroundings: Surroundings,
        door: &FrontDoor,
    ) -> Result<Self, StartError> {
        config.validate()?;
        let reviewed = config.review()?;
        reviewed.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        config.settings = reviewed.settings;
        let Surroundings { registry, health, grpc, stop } = surroundings;
        let ready = health.component("broker");
        ready.not_ready("opening log directories");
        let listening = bind(&config.kafka)
            .await
            .map_err(|cause| StartError::Listen { address: config.kafka.bind.clone(), cause })?;
        let kafka = listening
            .local_addr()
            .map_err(|cause| StartError::Listen { address: config.kafka.bind.clone(), cause })?;
        let (kafka_host, kafka_port) =
            config.kafka.advertised(kafka).ok_or_else(|| StartError::Advertised {
                setting: "kafka.advertised",
                address: config.kafka.advertised.clone().unwrap_or_default(),
            })?;
        let grpc_address = startup::grpc_address(&config, grpc)?;

        let clock: Arc<dyn Clock> = Arc::new(RealClock::new());
        let entropy: Arc<dyn Entropy> = Arc::new(RealEntropy);
        let statics = Arc::new(startup::static_configs(&config, &kafka_host, kafka_port));
        let settings = Arc::new(LiveSettings::new(config.id, statics.clone()));
        // What is read from this is of the node's own scope: no metadata changes it.
        let effective = settings.now().all.clone();
        let metrics = Arc::new(PartitionMetrics::new(
            &registry,
            settings.value(SEMEL_PRODUCER_STATE_MAX_ENTRIES).into(),
        ));
        let open_files = runtime::raise_open_files();
        let gateway_config = startup::gateway_config(&effective, open_files);
        gateway_config.validate()?;
        let metadata = Arc::new(MetadataCache::new());
        let listening =
            listening.secured(kafka::users::security(&effective, metadata.clone(), entropy.clone())?);

        // Requests of a megabyte come and go all the time: a third of their cost was to have memory for them.
        semel_env::keep_freed_memory(8 << 20);
        let mut dirs = LogDirs::open(&config, &*entropy)?;
        let registration = Registration::none();
        let controller = ControllerClient::new(config.controllers.clone());
        let mut identity = Identity {
            incarnation_id: entropy.uuid().into_bytes(),
            kafka_host,
            kafka_port,
            grpc_address,
            rack: config.rack.clone(),
            cluster_id: String::new(),
            directory_ids: dirs.ids(),
            ended_by: dirs.ended_by(),
            default_durability: statics.get(SEMEL_DURABILITY.name()).cloned().unwrap_or_default(),
            heartbeat_interval: settings.duration(BROKER_HEARTBEAT_INTERVAL_MS),
        };
        ready.not_ready("waiting for a controller");
        dirs.opened
            .iter()
            .filter_map(|(dir, _)| dir.metadata_index())
            .for_each(|seen| registration.saw_metadata(seen));
        let joined = tokio::select! {
            joined = join(&config, &controller, &registration, &mut identity, &mut dirs, &stop) => joined,
            never = report_refusal(&registration, &ready) => match never {},
        };
        if let Err(error) = joined {
            dirs.give_back();
            return Err(error);
        }

        let clean_marks = dirs.clean_marks();
        let unusable = std::mem::take(&mut dirs.unusable);
        let attention = Arc::new(Attention::default());
        let stop_following = CancellationToken::new();
        let fetchers = Arc::new(Fetchers::new(
            Common {
                me: config.id,
                registration: registration.clone(),
                metadata: metadata.clone(),
                clock: clock.clone(),
                backoff: settings.duration(REPLICA_FETCH_BACKOFF_MS),
                stop: stop_following.clone(),
                taking: Throttle::new(config.id, Side::Follower),
            },
            effective.size(NUM_REPLICA_FETCHERS),
        ));
        let node = Arc::new(Node {
            id: config.id,
            sending: Throttle::new(config.id, Side::Leader),
            connection_limits: ConnectionLimits::new(
                gateway_config.connections_max,
                gateway_config.connections_per_ip_max,
            ),
            open_files,
            partitions: Partitions::new(Parts {
                me: config.id,
                clock: clock.clone(),
                entropy: entropy.clone(),
                statics: statics.clone(),
                metadata: metadata.clone(),
                metrics: metrics.clone(),
                settings: settings.clone(),
                registration: registration.clone(),
                fetchers: fetchers.clone(),
                incomplete: !unusable.is_empty(),
                directories: dirs.in_use(&metrics, &attention)?,
            }),
            unusable,
            producer_ids: ProducerIds::new(config.id, controller.clone(), registration.clone()),
            coordinators: Coordinators::new(
                config.id,
                statics.clone(),
                metadata.clone(),
                controller.clone(),
                registration.clone(),
            ),
            isr: Arc::new(IsrKeeper::new(effective.millis(REPLICA_LAG_TIME_MAX_MS))),
            fetch_sessions: SessionCache::new(startup::session_config(&effective), entropy.next_u64()),
            shares: shares::Shares::new(&effective),
            held_heartbeats: kafka::held_heartbeats::HeldHeartbeats::default(),
            usage: kafka::quotas::Usage::default(),
            relocations: relocations::Relocations::default(),
            clock,
            statics,
            settings,
            metadata,
            controller,
            registration,
            pulse: Pulse::default(),
            proofs: semel_service::controllers::Proofs::default(),
        });
        metrics::on_scrape(&registry, &node);

        let (wish, wishes) = watch::channel(Wish::Serve);
        let (release, released) = watch::channel(false);
        let tasks = Tasks::start(&node, identity, wishes, release, fetchers, stop_following);
        ready.not_ready("recovering logs");
        let stopped = tokio::select! {
            () = lifecycle::until_unfenced(&node) => false,
            () = stop.cancelled() => true,
        };
        if stopped {
            tasks.abandon(clean_marks).await;
            return Err(StartError::Stopped);
        }
        let gateway = Gateway::with_limits(
            gateway_config,
            node.connection_limits.clone(),
            KafkaBackend { node: node.clone() },
            &registry,
        )?;
        let housekeeping =
            Housekeeping::start(node.clone(), metrics.clone(), attention).map_err(StartError::Thread)?;
        let scrubber =
            Scrubber::start(node.clone(), metrics.clone(), entropy.next_u64()).map_err(StartError::Thread)?;
        let cleaner = Cleaner::start(node.clone(), metrics, entropy).map_err(StartError::Thread)?;

        tasks.tracker.spawn("health", health::monitor::run(node.clone(), &registry, &health, &tasks.stop));
        door.open(node.clone());
        let stop_kafka = CancellationToken::new();
        let kafka_task = tokio::spawn(serve_kafka(gateway, listening, stop_kafka.clone()));
        let is_heard = registry.gauge(
            "broker_controllers_answer",
            "1 while a controller answers this broker's heartbeats, else 0",
        );
        let readiness = report_readiness(node, ready, is_heard, tasks.stop.clone());
        tasks.tracker.spawn("readiness", readiness);
        Ok(Self {
            tasks,
            door: door.clone(),
            kafka,
            housekeeping,
            cleaner,
            scrubber,
            wish,
            released,
            stop_patience: effective.value(CONTROLLED_SHUTDOWN_ENABLE).then_some(config.stop_patience),
            stop_kafka,
            kafka_task,
        })
    }

    /// Where Kafka clients are served.
    #[must_use]
    pub fn kafka_address(&self) -> SocketAddr {
        self.kafka
    }

    /// Stops in order: replicas elsewhere that are catching up are waited for where they are needed
    /// ([`Config::stop_patience`]), leaderships are handed over while clients are still served, then both doors are closed and
    /// requests in flight are answered, then every log is synced and closed, so that the next start has nothing to
    /// recover.
    pub async fn stop(self) {
        if let Some(patience) = self.stop_patience {
            rollout::until_spared(&self.tasks.node, patience).await;
            lifecycle::hand_over(&self.wish, self.released).await;
        }
        self.stop_kafka.cancel();
        let (kafka, ()) = tokio::join!(self.kafka_task, self.door.close());
        if kafka.is_err() {
            tracing::error!("the kafka listener had panicked");
        }
        let node = self.tasks.end().await;
        let (housekeeping, cleaner, scrubber) = (self.housekeeping, self.cleaner, self.scrubber);
        close(move || {
            scrubber.stop();
            cleaner.stop();
            housekeeping.stop();
            for directory in node.partitions.directories() {
                directory.flusher.stop();
            }
            node.partitions.close(node.registration.epoch());
        })
        .await;
        tracing::info!("broker stopped");
    }
}

/// Finds the cluster and becomes a member of it.
async fn join(
    config: &Config,
    controller: &ControllerClient,
    registration: &Registration,
    identity: &mut Identity,
    dirs: &mut LogDirs,
    stop: &CancellationToken,
) -> Result<(), StartError> {
    identity.cluster_id = dirs.cluster_id()?;
    let registered = lifecycle::register(config.id, controller, registration, identity, stop).await;
    identity.cluster_id = registered.map_err(|error| match error {
        NotRegistered::Stopped => StartError::Stopped,
        NotRegistered::Refused(cause) => StartError::Refused(cause),
    })?;
    dirs.bind_cluster(&identity.cluster_id)
}

/// Says in `ready` why a broker that starts does not register.
async fn report_refusal(registration: &Registration, ready: &Reporter) -> std::convert::Infallible {
    let mut refusal = registration.refusal();
    loop {
        // The sender lives in the registration.
        let _ = refusal.changed().await;
        if let Some(why) = refusal.borrow_and_update().clone() {
            ready.not_ready(why);
        }
    }
}

/// What runs from the registration on.
struct Tasks {
    node: Arc<Node>,
    tracker: ShutdownTracker,
    stop: CancellationToken,
    metadata: JoinHandle<()>,
    fetchers: Arc<Fetchers>,
    stop_following: CancellationToken,
}

impl Tasks {
    fn start(
        node: &Arc<Node>,
        identity: Identity,
        wishes: watch::Receiver<Wish>,
        release: watch::Sender<bool>,
        fetchers: Arc<Fetchers>,
        stop_following: CancellationToken,
    ) -> Self {
        let (tracker, stop) = (ShutdownTracker::new(), CancellationToken::new());
        let metadata = tracker.spawn("metadata", lifecycle::follow_metadata(node.clone(), stop.clone()));
        tracker
            .spawn("heartbeat", lifecycle::heartbeats(node.clone(), identity, wishes, release, stop.clone()));
        let (keeper, keeps, until) = (node.isr.clone(), node.clone(), stop.clone());
        tracker.spawn("in-sync replicas", async move { keeper.keep(&keeps, until).await });
        let (tells, until) = (node.clone(), stop.clone());
        tracker.spawn("given-up replicas", async move {
            tells.partitions.given_up.keep_told(&tells, until).await;
        });
        Self { node: node.clone(), tracker, stop, metadata, fetchers, stop_following }
    }

    /// Ends them. The one that opens logs is waited for without a bound: a log that is being recovered must not be
    /// closed, and the directory not be marked as cleanly ended.
    async fn end(self) -> Arc<Node> {
        self.stop.cancel();
        self.stop_following.cancel();
        self.fetchers.ended(STOP_GRACE).await;
        if let Err(error) = self.tracker.wait(STOP_GRACE).await {
            tracing::warn!(%error, "waiting for logs that are being recovered");
        }
        if self.metadata.await.is_err() {
            tracing::error!("the task that follows the metadata had panicked");
        }
        self.node
    }

    /// Ends a start that was told to stop. `clean_marks` are those of the directories when they were opened.
    async fn abandon(self, clean_marks: Vec<Option<BrokerEpoch>>) {
        let node = self.end().await;
        close(move || {
            let directories = node.partitions.directories();
            for directory in directories {
                directory.flusher.stop();
            }
            if node.metadata.image().index() > ClusterImage::new().index() {
                node.partitions.close(node.registration.epoch());
                return;
            }
            // No log was opened: all is as it was found.
            let life = node.registration.epoch();
            for (directory, mark) in directories.iter().zip(clean_marks) {
                startup::mark_again(&directory.dir, mark.map(|_| life));
            }
        })
        .await;
    }
}

/// Closes logs, off the network's threads.
async fn close(closing: impl FnOnce() + Send + 'static) {
    if tokio::task::spawn_blocking(closing).await.is_err() {
        tracing::error!("closing the logs had panicked");
    }
}

async fn serve_kafka(gateway: Gateway<KafkaBackend>, listening: Listening, stop: CancellationToken) {
    match gateway.serve(vec![listening], stop).await {
        Ok(0) => {}
        Ok(cut) => tracing::warn!(connections = cut, "closed connections with requests in flight"),
        Err(error) => tracing::error!(%error, "kafka listener failed"),
    }
}

/// Tells what [`rollout::readiness`] says, whenever it may have changed. A controller that is not heard of for
/// `broker.session.timeout.ms` has fenced the broker, or there is none.
async fn report_readiness(node: Arc<Node>, ready: Reporter, is_heard: IntGauge, stop: CancellationToken) {
    let mut applied = node.metadata.follow();
    let mut has_caught_up = false;
    loop {
        let image = node.metadata.image();
        let answers = node.pulse.is_felt(node.settings.duration(BROKER_SESSION_TIMEOUT_MS));
        is_heard.set(i64::from(answers));
        let state = if node.partitions.directories().iter().all(|directory| directory.dir.has_failed()) {
            Component::Failed("every log directory has failed".to_owned())
        } else if let Some(why) =
            node.registration.refusal().borrow().clone().or_else(|| node.controller.unreadable())
        {
            Component::NotReady(why)
        } else {
            rollout::readiness(&image, node.id, answers, has_caught_up)
        };
        has_caught_up |= state == Component::Ready;
        ready.set(match (state, node.partitions.damaged_count()) {
            (Component::Ready, damaged @ 1..) => {
                Component::Impaired(format!("{damaged} of its logs are damaged"))
            }
            (state, _) => state,
        });
        tokio::select! {
            changed = applied.changed() => if changed.is_err() { return },
            // Neither a failed directory nor a silent controller shows in the metadata.
            () = tokio::time::sleep(Duration::from_secs(1)) => {}
            () = stop.cancelled() => return,
        }
    }
}
