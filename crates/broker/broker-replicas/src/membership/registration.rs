//! The broker's registration with the controllers, and the broker epoch that it gets for it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use semel_metadata::registration::previous_epoch;
use semel_model::{BrokerEpoch, BrokerId, ControllerEpoch, MetadataIndex};
use semel_node::controller_client::{Client, ControllerClient, RECONNECT_PAUSE};
use semel_proto::{
    internal::v1::{DescribeQuorumRequest, RegisterBrokerRequest, check_history_response::Lineage},
    v1::{Error, ErrorCode},
    version::own_build,
};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

/// How long one attempt to register may take before it is logged and tried again.
const REGISTER_ATTEMPT: Duration = Duration::from_secs(5);
/// A controller that is behind for a shorter time may only be catching up with its leader.
const BEHIND_GRACE: Duration = Duration::from_secs(3);

/// This broker's epoch, and the newest metadata that it has seen. Cheap to clone; all clones are one.
#[derive(Clone, Debug)]
pub struct Registration(Arc<Registered>);

#[derive(Debug)]
struct Registered {
    epoch: watch::Sender<BrokerEpoch>,
    /// A registration was sent and not answered, so the controllers may have a later epoch.
    is_in_doubt: AtomicBool,
    /// The newest metadata index that this broker has seen, also before this start.
    metadata_seen: AtomicU64,
    /// Why it does not register, while the controllers are behind that.
    refusal: watch::Sender<Option<String>>,
}

impl Registration {
    /// Before the first registration.
    #[must_use]
    pub fn none() -> Self {
        Self(Arc::new(Registered {
            epoch: watch::Sender::new(BrokerEpoch::NONE),
            is_in_doubt: AtomicBool::new(false),
            metadata_seen: AtomicU64::new(0),
            refusal: watch::Sender::new(None),
        }))
    }

    /// The current broker epoch.
    #[must_use]
    pub fn epoch(&self) -> BrokerEpoch {
        *self.0.epoch.borrow()
    }

    /// The epoch for a clean shutdown file that had `found`. It is [`BrokerEpoch::NONE`] if the controllers may know a later one: the
    /// next start would take the directory for an older copy.
    #[must_use]
    pub fn shutdown_epoch(&self, found: BrokerEpoch) -> BrokerEpoch {
        if self.0.is_in_doubt.load(Ordering::SeqCst) {
            BrokerEpoch::NONE
        } else {
            previous_epoch(self.epoch(), found)
        }
    }

    /// Ends as soon as the broker epoch is another than `epoch`.
    pub async fn replaced(&self, epoch: BrokerEpoch) {
        // The sender lives in self.
        let _ = self.0.epoch.subscribe().wait_for(|current| *current != epoch).await;
    }

    /// Notes a metadata index that the controllers must not fall behind.
    pub fn saw_metadata(&self, index: MetadataIndex) {
        self.0.metadata_seen.fetch_max(index.get(), Ordering::Relaxed);
    }

    /// The newest metadata index that this broker has seen, also before this start.
    #[must_use]
    pub fn metadata_seen(&self) -> MetadataIndex {
        MetadataIndex(self.0.metadata_seen.load(Ordering::Relaxed))
    }

    /// Why the broker does not register, while the controllers are behind that index.
    #[must_use]
    pub fn refusal(&self) -> watch::Receiver<Option<String>> {
        self.0.refusal.subscribe()
    }

    fn refuse(&self, finding: &str) {
        let why = format!(
            "{finding}: the controllers have lost metadata, so this broker does not follow them; start the controllers that \
             have the newer metadata, or run `semel-controller --recover` on the best copy; to accept the older metadata, which \
             can lose records, stop this broker and delete {} in each log directory",
            semel_log::METADATA_CHECKPOINT
        );
        if self.0.refusal.send_replace(Some(why.clone())).is_none() {
            error!("{why}");
        }
    }

    fn set(&self, epoch: BrokerEpoch) {
        self.0.epoch.send_replace(epoch);
        self.0.is_in_doubt.store(false, Ordering::SeqCst);
    }
}

/// How the broker presents itself.
#[derive(Clone, Debug)]
pub struct Identity {
    /// New at each start.
    pub incarnation_id: [u8; 16],
    /// The advertised host of the Kafka listener.
    pub kafka_host: String,
    /// Its port.
    pub kafka_port: u16,
    /// The advertised gRPC address.
    pub grpc_address: String,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// From `meta.properties`; empty at a first start.
    pub cluster_id: String,
    /// Of the log directories this process has locked: the incarnation that had one of them has ended.
    pub directory_ids: Vec<Bytes>,
    /// The broker epoch that shut all of them down cleanly; [`BrokerEpoch::NONE`] if they were not.
    pub ended_by: BrokerEpoch,
    /// `semel.durability` in this broker's file; empty: it doesn't say.
    pub default_durability: String,
    /// `broker.heartbeat.interval.ms`.
    pub heartbeat_interval: Duration,
}

/// Why a broker did not register.
#[derive(Debug)]
pub enum NotRegistered {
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
        let previous = previous_epoch(registration.epoch(), identity.ended_by);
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
                async move {
                    // While no controller can be reached, a stop leaves no doubt, and the clean shutdown file keeps its epoch.
                    if let Err(status) = client.describe_quorum(DescribeQuorumRequest {}).await
                        && Error::from_status(&status).error_code() == ErrorCode::NetworkException
                    {
                        return Err(status);
                    }
                    registration.0.is_in_doubt.store(true, Ordering::SeqCst);
                    client.register_broker(request).await
                }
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
                    // Each earlier attempt was the same request.
                    registration.0.is_in_doubt.store(false, Ordering::SeqCst);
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
pub(crate) async fn until_not_behind(
    controller: &ControllerClient,
    registration: &Registration,
    cluster_id: &str,
) {
    let (seen, mut behind_since) = (registration.metadata_seen().get(), None);
    if seen == 0 {
        return;
    }
    loop {
        let ask = |mut client: Client| async move { client.describe_quorum(DescribeQuorumRequest {}).await };
        match controller.ask(REGISTER_ATTEMPT, ask).await {
            // The registration names that mistake.
            Ok(quorum) if !quorum.cluster_id.is_empty() && quorum.cluster_id != cluster_id => break,
            Ok(quorum) if quorum.committed_index >= seen => match controller.lineage().await {
                Ok(Lineage::Continued | Lineage::Unrelated) => break,
                Ok(Lineage::Forked) => registration.refuse(&format!(
                    "the controllers were started on an older copy of the metadata than this broker has seen at index {seen}"
                )),
                Ok(Lineage::Behind | Lineage::Unspecified) | Err(_) => {}
            },
            Ok(quorum) if quorum.leader_id == quorum.controller_id => {
                if behind_since.get_or_insert_with(Instant::now).elapsed() >= BEHIND_GRACE {
                    registration.refuse(&format!(
                        "the controllers have metadata up to index {}, and this broker has seen {seen}",
                        quorum.committed_index
                    ));
                }
            }
            Ok(quorum) => {
                if let Some(leader) = quorum.voters.into_iter().find(|voter| voter.id == quorum.leader_id) {
                    controller.learned_leader(leader.grpc_address);
                }
            }
            Err(error) => warn!(%error, "no controller has responded yet"),
        }
        tokio::time::sleep(RECONNECT_PAUSE).await;
    }
    registration.0.refusal.send_replace(None);
}

#[cfg(test)]
mod tests {
    use super::*;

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
        assert_eq!(registration.shutdown_epoch(BrokerEpoch(7)), BrokerEpoch(7));
        let registering = register(BrokerId(1), &controller, &registration, &identity, &stop);
        let stopping = async {
            tokio::task::yield_now().await;
            stop.cancel();
        };
        let (ended, ()) = tokio::join!(registering, stopping);
        assert!(matches!(ended, Err(NotRegistered::Stopped)), "{ended:?}");
        assert_eq!(registration.shutdown_epoch(BrokerEpoch(7)), BrokerEpoch(7), "nothing was sent");
        registration.0.is_in_doubt.store(true, Ordering::SeqCst);
        assert_eq!(registration.shutdown_epoch(BrokerEpoch(7)), BrokerEpoch::NONE);
        registration.set(BrokerEpoch(9));
        assert_eq!(registration.shutdown_epoch(BrokerEpoch(7)), BrokerEpoch(9));
    }
}
