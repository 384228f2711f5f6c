//! The layers of a broker that has registered, wired, with the tasks that keep them going.

use std::{sync::Arc, time::Duration};

use semel_broker_object_storage::bucket::{Bucket, ObjectStorage};
use semel_broker_ops::schemas::{SchemaSource, Validator, ValidatorMetrics};
use semel_broker_replicas::{
    Cleaner, Housekeeping, PartitionMetrics, Partitions, Parts, Relocations, Scrubber,
    membership::{Identity, Membership},
    producers_max, register_gauges,
    replication::{Fetchers, Leader, report_offline_replicas},
};
use semel_env::{Clock, RealClock, RealEntropy};
use semel_metadata::{ClusterImage, probes::Peer};
use semel_model::BrokerEpoch;
use semel_node::controller_client::probe_peers;
use semel_runtime::{metrics::Registry, shutdown::ShutdownTracker};
use tokio::{sync::watch, task::JoinHandle};
use tokio_util::sync::CancellationToken;

use crate::{
    checkpoint_reports,
    error::StartError,
    kafka_listener::KafkaListeners,
    log_dirs::{LogDirs, mark_again},
    metadata_follower::MetadataFollower,
};

/// How long tasks may take to end.
const STOP_GRACE: Duration = Duration::from_secs(10);

/// Everything below the APIs: from the registration to the closing of the logs.
pub(crate) struct Layers {
    pub(crate) membership: Arc<Membership>,
    pub(crate) storage: Arc<ObjectStorage>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) relocations: Arc<Relocations>,
    pub(crate) leader: Arc<Leader>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) unreachable_peers: watch::Receiver<Vec<Peer>>,
    pub(crate) tasks: ShutdownTracker,
    /// Ends the tasks.
    pub(crate) stop: CancellationToken,
    fetchers: Arc<Fetchers>,
    metadata_task: JoinHandle<()>,
    /// Those of the directories when they were opened.
    clean_marks: Vec<Option<BrokerEpoch>>,
}

impl Layers {
    /// Begins to follow the metadata, which opens and recovers the logs, and to send heartbeats.
    pub(crate) fn start(
        membership: Arc<Membership>,
        identity: Identity,
        dirs: LogDirs,
        listener: &KafkaListeners,
        schemas: Option<SchemaSource>,
        bucket: Option<Bucket>,
        registry: &Registry,
    ) -> Result<Self, StartError> {
        let clock: Arc<dyn Clock> = Arc::new(RealClock::new());
        let (tasks, stop, clean_marks) =
            (ShutdownTracker::new(), CancellationToken::new(), dirs.clean_marks());
        let storage = ObjectStorage::new(membership.clone(), bucket, registry);
        let fetchers = Arc::new(Fetchers::new(&membership, clock.clone(), stop.clone()));
        let producers_max = producers_max(&membership.settings.now().all);
        let validator_metrics = ValidatorMetrics::new(registry);
        let validator = schemas.map(|source| Validator::new(source, validator_metrics));
        let metrics = PartitionMetrics::new(registry, producers_max)
            .with_schemas(validator.clone().map(|one| one as _));
        let metrics = Arc::new(metrics);
        let (member, traffic) = (membership.clone(), metrics.clone());
        let prober = move || {
            (
                (*member.metadata.image()).clone(),
                Peer::Broker(member.id, member.registration.epoch()),
                traffic.bytes_moved(),
            )
        };
        let (silent, unreachable_peers) = watch::channel(Vec::new());
        let probes = probe_peers(membership.controller.clone(), Box::new(prober), silent);
        let parts = Parts {
            clock: clock.clone(),
            entropy: Arc::new(RealEntropy),
            metrics,
            fetchers: fetchers.clone(),
            directories: dirs.opened,
            unusable: dirs.unusable,
        };
        let partitions = Arc::new(Partitions::new(&membership, parts).map_err(StartError::Thread)?);
        register_gauges(registry, &membership, &partitions);
        let relocations = Arc::new(Relocations::default());
        let leader = Arc::new(Leader::new(membership.clone(), partitions.clone(), clock.clone()));

        let follower = MetadataFollower {
            membership: membership.clone(),
            partitions: partitions.clone(),
            relocations: relocations.clone(),
            connection_limits: listener.limits.clone(),
            open_files: listener.open_files,
        };
        let metadata_task = tasks.spawn_critical("metadata", &stop, Arc::new(follower).run(stop.clone()));
        let (member, until) = (membership.clone(), stop.clone());
        tasks.spawn_critical(
            "heartbeat",
            &stop,
            async move { member.send_heartbeats(&identity, &until).await },
        );
        let (leads, until) = (leader.clone(), stop.clone());
        tasks.spawn_critical("in-sync replicas", &stop, async move { leads.alter_partitions(until).await });
        let (member, replicas, until) = (membership.clone(), partitions.clone(), stop.clone());
        tasks.spawn_critical("offline replicas", &stop, async move {
            report_offline_replicas(&member, &replicas, until).await
        });
        let inventory = crate::inventory::report(membership.clone(), partitions.clone(), storage.clone());
        tasks.spawn_critical("inventory", &stop, stop.clone().run_until_cancelled_owned(inventory));
        let reports = checkpoint_reports::report(membership.clone(), partitions.clone());
        tasks.spawn_critical("checkpoint reports", &stop, stop.clone().run_until_cancelled_owned(reports));
        tasks.spawn_critical("probes", &stop, stop.clone().run_until_cancelled_owned(probes));
        let claim = storage.clone().run();
        tasks.spawn_critical("object store", &stop, stop.clone().run_until_cancelled_owned(claim));
        if let Some(validator) = validator {
            tasks.spawn_critical(
                "schema cache",
                &stop,
                stop.clone().run_until_cancelled_owned(validator.refresh()),
            );
        }
        Ok(Self {
            membership,
            storage,
            partitions,
            relocations,
            leader,
            clock,
            unreachable_peers,
            tasks,
            stop,
            fetchers,
            metadata_task,
            clean_marks,
        })
    }

    /// Ends the tasks, then `maintenance`, and syncs and closes every log.
    pub(crate) async fn close(self, maintenance: Option<Maintenance>) {
        self.stop.cancel();
        self.partitions.stop_opening();
        self.fetchers.ended(STOP_GRACE).await;
        if let Err(error) = self.tasks.wait(STOP_GRACE).await {
            tracing::warn!(%error, "waiting for logs that are being recovered");
        }
        // Without a bound: a log that is being recovered must not be closed, nor its directory be marked as cleanly shut down.
        drop(self.metadata_task.await);
        let (membership, partitions, clean_marks) =
            (self.membership.clone(), self.partitions.clone(), self.clean_marks);
        let closed = tokio::task::spawn_blocking(move || {
            if let Some(maintenance) = maintenance {
                maintenance.stop();
            }
            partitions.stop_flushers();
            let broker_epoch = membership.registration.shutdown_epoch(BrokerEpoch::NONE);
            if membership.metadata.image().index() > ClusterImage::new().index() {
                return partitions.close(broker_epoch);
            }
            // No log was opened: all is as it was found.
            for (directory, mark) in partitions.directories().iter().zip(clean_marks) {
                mark_again(&directory.dir, mark.map(|_| broker_epoch));
            }
        });
        if closed.await.is_err() {
            tracing::error!("panic while closing the logs");
        }
        checkpoint_reports::report_last(&self.membership, &self.partitions).await;
    }
}

/// The threads that look after the logs while the broker serves.
pub(crate) struct Maintenance {
    housekeeping: Housekeeping,
    scrubber: Scrubber,
    cleaner: Cleaner,
}

impl Maintenance {
    pub(crate) fn start(layers: &Layers) -> std::io::Result<Self> {
        let partitions = || layers.partitions.clone();
        Ok(Self {
            housekeeping: Housekeeping::start(partitions())?,
            scrubber: Scrubber::start(partitions())?,
            cleaner: Cleaner::start(partitions(), layers.relocations.clone())?,
        })
    }

    fn stop(self) {
        self.scrubber.stop();
        self.cleaner.stop();
        self.housekeeping.stop();
    }
}
