//! Joining the cluster: the log directories are locked, and the broker registers as their owner.

use semel_broker_replicas::membership::{Identity, Membership, NotRegistered};
use semel_env::{Entropy as _, RealEntropy};
use semel_metadata::{
    config::broker::{BROKER_HEARTBEAT_INTERVAL_MS, SEMEL_DURABILITY},
    history::Seen,
};
use semel_runtime::health::Reporter;
use tokio_util::sync::CancellationToken;

use crate::{config::Config, error::StartError, log_dirs::LogDirs, readiness::report_refusal};

/// The addresses that the cluster is told.
pub(crate) struct Advertised {
    pub(crate) kafka: (String, u16),
    pub(crate) grpc: String,
}

/// Waits for a controller until `stop`. After an error the directories are as they were found.
pub(crate) async fn join(
    config: &Config,
    membership: &Membership,
    advertised: Advertised,
    ready: &Reporter,
    stop: &CancellationToken,
) -> Result<(Identity, LogDirs), StartError> {
    let mut dirs = LogDirs::open(config, &RealEntropy)?;
    let settings = &membership.settings;
    let mut identity = Identity {
        incarnation_id: RealEntropy.uuid().into_bytes(),
        kafka_host: advertised.kafka.0,
        kafka_port: advertised.kafka.1,
        grpc_address: advertised.grpc,
        rack: config.rack.clone(),
        cluster_id: String::new(),
        directory_ids: dirs.ids(),
        ended_by: dirs.ended_by(),
        default_durability: settings.statics().get(SEMEL_DURABILITY.name()).cloned().unwrap_or_default(),
        heartbeat_interval: settings.duration(BROKER_HEARTBEAT_INTERVAL_MS),
    };
    ready.not_ready("waiting for a controller");
    let registered = tokio::select! {
        registered = register(membership, &mut identity, &mut dirs, stop) => registered,
        never = report_refusal(&membership.registration, ready) => match never {},
    };
    registered.inspect_err(|_| dirs.give_back(&membership.registration))?;
    Ok((identity, dirs))
}

async fn register(
    membership: &Membership,
    identity: &mut Identity,
    dirs: &mut LogDirs,
    stop: &CancellationToken,
) -> Result<(), StartError> {
    identity.cluster_id = dirs.cluster_id()?;
    let checked = stop.run_until_cancelled(membership.controller.check_not_outdated()).await;
    checked.ok_or(StartError::Stopped)??;
    let stored = dirs.opened.iter().filter_map(|(dir, _)| Seen::from_numbers(&dir.metadata_seen()?));
    if let Some(seen) = stored.max_by_key(|seen| seen.index) {
        membership.registration.saw_metadata(seen.index);
        membership.controller.remember(&identity.cluster_id, seen);
    }
    if dirs.may_be_copies() {
        let last = stop.run_until_cancelled(membership.last_registration(&identity.cluster_id)).await;
        last.ok_or(StartError::Stopped)?.inspect(|last| dirs.mark_older_copies(membership.id, last));
    }
    identity.cluster_id = membership.register(identity, stop).await.map_err(|error| match error {
        NotRegistered::Stopped => StartError::Stopped,
        NotRegistered::Refused(cause) => StartError::Refused(cause),
    })?;
    dirs.bind_cluster(&identity.cluster_id)
}
