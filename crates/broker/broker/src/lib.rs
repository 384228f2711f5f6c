//! The broker: its configuration, the wiring of its layers, its start and its stop. It knows nothing of requests.
//!
//! The layers are crates of their own; `crates/ARCHITECTURE.md` has them. Invariant: once an API is closed nothing that came through
//! it changes a log, and logs are closed only after both.
//!
//! Start with [`Broker::start`].

mod advertised;
mod checkpoint_reports;
mod config;
mod config_file;
mod cut_off;
mod error;
mod exposure;
mod front_door;
mod inventory;
mod join;
mod kafka_listener;
mod layers;
mod listeners;
mod log_dirs;
mod metadata_checkpoint;
mod metadata_follower;
pub mod process;
mod readiness;
pub mod rest;
mod rollout;
mod startup;

use std::{net::SocketAddr, sync::Arc, time::Duration};

pub use config::{Config, ConfigError, File, Listener, security_protocol};
pub use config_file::stored_broker_id;
pub use error::StartError;
pub use front_door::{FrontDoor, Limits};
use semel_broker_mirror::Mirrors;
use semel_broker_object_storage::{api::StorageSources, backup::Backups};
use semel_broker_ops::{
    Operations,
    health::{HealthCheck, monitor},
};
use semel_broker_replicas::membership::Membership;
pub use semel_kafka_gateway::ListenerConfig;
use semel_metadata::config::broker::{CONNECTION_FAILED_AUTHENTICATION_DELAY_MS, CONTROLLED_SHUTDOWN_ENABLE};
use semel_node::{controller_client::ControllerClient, identity::tls};
use semel_runtime::{critical, health::Health, metrics::Registry};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::{
    join::Advertised,
    kafka_listener::{BoundSocket, KafkaListeners, grpc_authenticator},
    layers::{Layers, Maintenance},
    listeners::ListenerPlans,
};

/// A broker that serves. Dropping it without [`Broker::stop`] is a crash as far as its logs are concerned.
pub struct Broker {
    layers: Layers,
    maintenance: Maintenance,
    door: FrontDoor,
    /// The name and address of each listener; at least one.
    kafka: Vec<(String, SocketAddr)>,
    /// `None`: `controlled.shutdown.enable` is off.
    stop_patience: Option<Duration>,
    stop_listeners: CancellationToken,
    kafka_task: JoinHandle<()>,
    rest: semel_broker_messaging::rest::Backend,
    rest_task: Option<JoinHandle<()>>,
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
        semel_runtime::boxed(async move {
            let started = Self::run_start(config, surroundings, door).await;
            if matches!(started, Err(StartError::Stopped)) {
                // Coordinators may have opened streams already, which would hold up the gRPC server.
                door.close().await;
            }
            started
        })
    }

    async fn run_start(
        mut config: Config,
        surroundings: Surroundings,
        door: &FrontDoor,
    ) -> Result<Self, StartError> {
        semel_runtime::budget::decoding::install();
        config.validate()?;
        let reviewed = config.review()?;
        reviewed.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        config.settings = reviewed.settings;
        // Before the settings are published: this rejects a URL that contains a secret.
        let bucket = config.object_store()?;
        if let Some(dir) = semel_broker_object_storage::bucket::directory(&config.settings) {
            // A network file system may hang.
            drop(std::thread::Builder::new().spawn(move || semel_node::close_to_other_users(&dir)));
        }
        let Surroundings { registry, health, grpc, stop } = surroundings;
        let ready = health.component("broker");
        ready.not_ready("opening log directories");
        let plans = ListenerPlans::of(&config, tls::own().is_some())?;
        let sockets = BoundSocket::bind_all(plans.kafka).await?;
        let kafka = sockets.iter().map(|one| (one.plan.config.name.clone(), one.address)).collect();
        let advertised =
            Advertised { kafka: sockets[0].advertised.clone(), grpc: startup::grpc_address(&config, grpc)? };
        let told: Vec<_> = sockets.iter().map(|one| (&one.plan.config, &one.advertised)).collect();
        let listeners = sockets.iter().map(BoundSocket::for_health_check).collect();
        let statics = Arc::new(startup::static_configs(&config, &told));
        let membership =
            Arc::new(Membership::new(config.id, statics, ControllerClient::new(config.controllers.clone())));
        // What is read from this is of the node's own scope: no metadata changes it.
        let own = membership.settings.now().all.clone();
        let schemas = config::schema_source(&own, tls::own().is_some())?;
        let listener = KafkaListeners::configure(sockets, &membership, &registry)?;
        let logins = grpc_authenticator(&plans.grpc, &membership, &registry)?;
        // Requests of a megabyte come and go all the time: a third of their cost was to have memory for them.
        semel_env::keep_freed_memory(8 << 20);

        let (identity, dirs) = join::join(&config, &membership, advertised, &ready, &stop).await?;
        let layers = Layers::start(membership, identity, dirs, &listener, schemas, bucket, &registry)?;
        ready.not_ready("recovering logs");
        if stop.run_until_cancelled(layers.membership.until_unfenced()).await.is_none() {
            layers.close(None).await;
            return Err(StartError::Stopped);
        }

        let Layers { membership, partitions, clock, tasks, .. } = &layers;
        let limits = listener.limits.clone();
        let check =
            HealthCheck::new(membership.clone(), partitions.clone(), clock.clone()).with_listeners(listeners);
        let storage = layers.storage.clone();
        let check = check.with_object_storage(move || storage.troubles());
        let check = Arc::new(check.with_connection_limit(move || limits.reached()));
        let operations = Operations::new(
            membership,
            partitions,
            layers.relocations.clone(),
            check.clone(),
            clock,
            &registry,
        );
        let tiering = semel_broker_object_storage::tiering::start(
            membership.clone(),
            partitions.clone(),
            layers.storage.clone(),
            clock.clone(),
            &registry,
            layers.stop.clone(),
        );
        tasks.spawn_critical("tiering", &layers.stop, tiering);
        let stop_listeners = CancellationToken::new();
        let (serving, is_kafka_closed) =
            listener.serve(operations.clone(), &own, clock.clone(), &registry, stop_listeners.clone())?;
        let sending_away = cut_off::send_clients_away(
            membership.clone(),
            layers.unreachable_peers.clone(),
            is_kafka_closed,
            door.disconnects.clone(),
        );
        tasks.spawn_critical(
            "cut off",
            &layers.stop,
            layers.stop.clone().run_until_cancelled_owned(sending_away),
        );
        let maintenance = Maintenance::start(&layers).map_err(StartError::Thread)?;
        tasks.spawn_critical("health", &layers.stop, monitor(check, &registry, &health, &layers.stop));
        let resuming = operations.shares.clone().resume_dead_letters();
        tasks.spawn_critical(
            "dead letters",
            &layers.stop,
            layers.stop.clone().run_until_cancelled_owned(resuming),
        );
        let reassigning = operations.admin.auto_reassign.clone().run();
        tasks.spawn_critical(
            "automatic reassignment",
            &layers.stop,
            layers.stop.clone().run_until_cancelled_owned(reassigning),
        );
        let holds = semel_broker_ops::Holds::new(
            membership.clone(),
            partitions.clone(),
            operations.admin.auto_reassign.clone(),
            clock.clone(),
        );
        tasks.spawn_critical(
            "retention holds",
            &layers.stop,
            layers.stop.clone().run_until_cancelled_owned(holds.run()),
        );
        let purging = operations.admin.clone().purge_trash_for_space(partitions.clone());
        tasks.spawn_critical("trash", &layers.stop, layers.stop.clone().run_until_cancelled_owned(purging));
        let records = operations.records.clone();
        let noting = async move { records.note_found_keys().await };
        tasks.spawn_critical(
            "found idempotency keys",
            &layers.stop,
            layers.stop.clone().run_until_cancelled_owned(noting),
        );
        let mirrors = Mirrors::new(
            membership.clone(),
            partitions.clone(),
            operations.clone(),
            clock.clone(),
            &registry,
        );
        door.mirrors.gate.open(mirrors.clone());
        tasks.spawn_critical("mirrors", &layers.stop, mirrors.run(layers.stop.clone()));
        door.storage.gate.open(Arc::new(StorageSources {
            membership: membership.clone(),
            partitions: partitions.clone(),
            storage: layers.storage.clone(),
            operations: operations.clone(),
            clock: clock.clone(),
        }));
        let storage = layers.storage.clone();
        let backups = Backups::new(membership.clone(), partitions.clone(), storage, clock.clone(), &registry);
        door.backups.open(&backups);
        tasks.spawn_critical("backups", &layers.stop, backups.run(layers.stop.clone()));
        let failure_delay = membership.settings.duration(CONNECTION_FAILED_AUTHENTICATION_DELAY_MS);
        door.open_logins(logins.clone(), failure_delay);
        door.open(operations, layers.leader.clone(), &registry);
        let kafka_task = tokio::spawn(critical::until("kafka listeners", &stop_listeners, serving));
        let is_heard = registry.gauge(
            "broker_controllers_answer",
            "1 while a controller answers this broker's heartbeats, else 0",
        );
        tasks.spawn_critical(
            "readiness",
            &layers.stop,
            readiness::report(membership.clone(), partitions.clone(), ready, is_heard, layers.stop.clone()),
        );
        let stop_patience = own.value(CONTROLLED_SHUTDOWN_ENABLE).then_some(config.stop_patience);
        let rest = semel_broker_messaging::rest::Backend {
            messaging: door.messaging.clone(),
            authenticator: logins,
            failure_delay,
            metrics: semel_broker_messaging::rest::RestMetrics::new(&registry),
        };
        Ok(Self {
            layers,
            maintenance,
            door: door.clone(),
            kafka,
            stop_patience,
            stop_listeners,
            kafka_task,
            rest,
            rest_task: None,
        })
    }

    /// Serves the HTTP API until the broker stops, and returns its URL. For one listener only.
    pub fn serve_rest(&mut self, listener: rest::RestListener) -> String {
        let (url, serving) = (listener.url(), listener.serve(self.rest.clone(), self.stop_listeners.clone()));
        self.rest_task = Some(tokio::spawn(critical::until("HTTP API", &self.stop_listeners, serving)));
        url
    }

    /// Where Kafka clients are served: the first listener.
    #[must_use]
    pub fn kafka_address(&self) -> SocketAddr {
        self.kafka[0].1
    }

    /// The addresses of a ready line: `kafka=`, `grpc=` and `http=`, and then `kafka-NAME=` for each further listener.
    #[must_use]
    pub fn ready_fields(&self, grpc: SocketAddr, http: SocketAddr) -> String {
        let further =
            self.kafka.iter().skip(1).map(|(name, at)| format!(" kafka-{}={at}", name.to_lowercase()));
        format!("kafka={} grpc={grpc} http={http}{}", self.kafka_address(), further.collect::<String>())
    }

    /// Stops in order: replicas elsewhere that are catching up are waited for where they are needed
    /// ([`Config::stop_patience`]), leaderships are handed over while clients are still served, then both APIs are closed and
    /// requests in flight are answered, then every log is synced and closed, so that the next start has nothing to
    /// recover.
    pub async fn stop(self) {
        if let Some(patience) = self.stop_patience {
            rollout::until_spared(&self.layers.membership, &self.layers.partitions, patience).await;
            self.layers.membership.controlled_shutdown().await;
        }
        self.stop_listeners.cancel();
        // Its requests end by way of the gRPC services.
        if let Some(rest) = self.rest_task {
            drop(rest.await);
        }
        drop(tokio::join!(self.kafka_task, self.door.close()));
        self.layers.close(Some(self.maintenance)).await;
        tracing::info!("broker stopped");
    }
}
