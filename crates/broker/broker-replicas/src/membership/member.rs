//! The broker as a member of its cluster.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use semel_metadata::{
    ClusterImage, CoordinatorKind,
    config::{StaticConfigs, broker::BROKER_SESSION_TIMEOUT_MS},
    read_index::READ_INDEX_TIMEOUT,
};
use semel_model::BrokerId;
use semel_node::controller_client::{ControllerClient, MetadataWatcher, Proofs};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

use crate::membership::{
    last_heartbeat::LastHeartbeat,
    metadata_cache::MetadataCache,
    registration::{Identity, NotRegistered, Registration, register, until_not_behind},
    settings::LiveSettings,
};

/// How long a stopping broker waits for the controller to move its leaderships away.
const CONTROLLED_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a start waits for the metadata before it registers. Controllers of another cluster send none.
const LAST_REGISTRATION_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the refusal of a coordinators' topic counts. Clients that need it ask again sooner.
const REFUSAL_AGE_MAX: Duration = Duration::from_secs(15);

/// This broker's identity in the cluster, and its view of it.
pub struct Membership {
    /// The broker's id.
    pub id: BrokerId,
    /// The metadata that is in force here.
    pub metadata: Arc<MetadataCache>,
    /// The settings that are in force here.
    pub settings: Arc<LiveSettings>,
    /// The way to the active controller.
    pub controller: ControllerClient,
    /// The broker epoch.
    pub registration: Registration,
    pub(crate) last_heartbeat: LastHeartbeat,
    /// Why the controller last refused to create each coordinators' topic, and when.
    refused_topics: Mutex<BTreeMap<CoordinatorKind, (String, Instant)>>,
    pub(crate) read_index: Proofs,
    pub(crate) wants_shutdown: watch::Sender<bool>,
    pub(crate) may_shut_down: watch::Sender<bool>,
}

impl Membership {
    /// Not registered yet, and without metadata. `statics` are the settings of the broker's file.
    #[must_use]
    pub fn new(id: BrokerId, statics: Arc<StaticConfigs>, controller: ControllerClient) -> Self {
        Self {
            id,
            metadata: Arc::new(MetadataCache::new()),
            settings: Arc::new(LiveSettings::new(id, statics)),
            controller,
            registration: Registration::none(),
            last_heartbeat: LastHeartbeat::default(),
            refused_topics: Mutex::default(),
            read_index: Proofs::default(),
            wants_shutdown: watch::Sender::new(false),
            may_shut_down: watch::Sender::new(false),
        }
    }

    /// Registers, trying until it works or `stop`. Returns the cluster's id.
    ///
    /// Errors: [`NotRegistered`]: another live process with this id is waited for, a wrong cluster id isn't.
    pub async fn register(
        &self,
        identity: &Identity,
        stop: &CancellationToken,
    ) -> Result<String, NotRegistered> {
        register(self.id, &self.controller, &self.registration, identity, stop).await
    }

    /// The metadata that has this broker's last registration, before it registers again. Waits for controllers that it may follow.
    pub async fn last_registration(&self, cluster_id: &str) -> Option<ClusterImage> {
        until_not_behind(&self.controller, &self.registration, cluster_id).await;
        let mut watcher = MetadataWatcher::new(self.controller.clone());
        tokio::time::timeout(LAST_REGISTRATION_TIMEOUT, watcher.next()).await.ok()
    }

    /// Waits until the controller has unfenced this broker epoch and the image here shows it.
    pub async fn until_unfenced(&self) {
        let mut applied = self.metadata.follow();
        loop {
            let image = self.metadata.image();
            let unfenced = image
                .broker(self.id)
                .is_some_and(|broker| broker.epoch == self.registration.epoch() && broker.is_alive());
            if unfenced || applied.changed().await.is_err() {
                return;
            }
        }
    }

    /// Whether a controller has answered a heartbeat within `broker.session.timeout.ms`, and has not fenced the broker.
    #[must_use]
    pub fn has_session(&self) -> bool {
        self.last_heartbeat.is_within(Instant::now(), self.settings.duration(BROKER_SESSION_TIMEOUT_MS))
    }

    /// Notes that a client needs the topic of these coordinators, and the controller does not create it.
    pub fn note_refused_topic(&self, kind: CoordinatorKind, reason: String) {
        self.refused_topics.lock().insert(kind, (reason, Instant::now()));
    }

    /// The recent [refusals](Self::note_refused_topic) of topics that are still missing.
    #[must_use]
    pub fn refused_topics(&self) -> Vec<String> {
        let (image, mut refused) = (self.metadata.image(), self.refused_topics.lock());
        refused.retain(|kind, (_, at)| {
            at.elapsed() < REFUSAL_AGE_MAX && image.topic_by_name(kind.topic()).is_none()
        });
        refused
            .iter()
            .map(|(kind, (reason, _))| {
                format!(
                    "clients cannot find a coordinator because {} cannot be created: {reason}",
                    kind.topic()
                )
            })
            .collect()
    }

    /// Why the broker does not follow the controllers' metadata, if it doesn't.
    #[must_use]
    pub fn metadata_error(&self) -> Option<String> {
        self.registration.refusal().borrow().clone().or_else(|| self.controller.unreadable())
    }

    /// Waits until this broker has taken every role that was decided before the call. False if that can't be found out in time.
    pub async fn reach_read_index(&self) -> bool {
        let reached = async {
            let committed = self.read_index.committed().await;
            self.metadata.follow().wait_for(|applied| *applied >= committed).await.is_ok()
        };
        tokio::time::timeout(READ_INDEX_TIMEOUT, reached).await.unwrap_or(false)
    }

    /// Asks the controller to move this broker's leaderships away, and waits until it has, within bounds.
    pub async fn controlled_shutdown(&self) {
        self.wants_shutdown.send_replace(true);
        let mut allowed = self.may_shut_down.subscribe();
        if tokio::time::timeout(CONTROLLED_SHUTDOWN_TIMEOUT, allowed.wait_for(|allowed| *allowed))
            .await
            .is_err()
        {
            tracing::warn!("controlled shutdown timed out, stopping anyway");
        }
    }
}
