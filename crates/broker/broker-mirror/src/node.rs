//! The broker, as a mirror uses it.

use std::sync::Arc;

use semel_broker_ops::{Failure, Operations, RequestContext};
use semel_broker_replicas::{Partitions, membership::Membership};
use semel_env::Clock;
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    ClusterImage,
    config::broker::SEMEL_MIRROR_CREDENTIALS_DIR,
    mirror::{ChangeMirror, Mirror, MirrorChange, MirrorSpec},
};
use semel_mirror::Now;
use semel_model::{BrokerId, LeaderEpoch, MetadataIndex, TopicPartition};
use semel_node::transport::grpc::{Channel, ChannelPool};
use semel_proto::internal::v1::{ChangeMirrorResponse, mirror_peer_service_client::MirrorPeerServiceClient};

use crate::{kafka_client::Endpoint, metrics::Metrics};

const REPORT_BYTES_MAX: usize = 64 << 20;

pub(crate) struct Node {
    pub(crate) membership: Arc<Membership>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) ops: Operations,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Metrics,
    /// To the brokers, by address.
    pub(crate) channels: ChannelPool,
}

impl Node {
    pub(crate) fn image(&self) -> Arc<ClusterImage> {
        self.membership.metadata.image()
    }

    pub(crate) fn now(&self) -> Now {
        Now { monotonic: self.clock.monotonic(), wall: self.clock.now() }
    }

    /// Errors: RESOURCE_NOT_FOUND.
    pub(crate) fn mirror(&self, name: &str) -> Result<Arc<Mirror>, Failure> {
        let unknown = || format!("there is no mirror {:?}", &name[..name.floor_char_boundary(100)]);
        self.image().mirror(name).cloned().ok_or_else(|| Failure::new(ErrorCode::ResourceNotFound, unknown()))
    }

    pub(crate) fn endpoint(&self, spec: &MirrorSpec, cluster_id: Option<&str>) -> Endpoint {
        Endpoint {
            bootstrap_servers: spec.bootstrap_servers.clone(),
            credentials_dir: self.membership.settings.value(SEMEL_MIRROR_CREDENTIALS_DIR),
            credentials: spec.credentials.clone(),
            cluster_id: cluster_id.map(Into::into),
        }
    }

    /// Changes a mirror in the broker's own name, if it still has that revision.
    pub(crate) async fn change(
        &self,
        name: &str,
        revision: MetadataIndex,
        change: MirrorChange,
    ) -> Result<ChangeMirrorResponse, String> {
        let change = ChangeMirror { name: name.to_owned(), revision: Some(revision), change };
        self.ops
            .admin
            .change_mirror(RequestContext::broker(), change)
            .await
            .map_err(|failure| failure.message)
    }

    /// Whoever calls it does so again until the metadata shows the stop.
    pub(crate) async fn stop_topic(
        &self,
        name: &str,
        mirror: &Mirror,
        (id, epoch): (TopicPartition, LeaderEpoch),
        reason: String,
    ) {
        if self.change(name, mirror.revision, MirrorChange::Stop(id, epoch, reason.clone())).await.is_ok() {
            let topic = self.image().topic(id.topic).map(|topic| topic.name.to_string());
            tracing::error!(mirror = name, topic, reason, "stopped mirroring a topic");
        }
    }

    /// Ends when the mirror has another revision.
    pub(crate) async fn revised(&self, name: &str, revision: MetadataIndex) {
        let is_revised =
            |_: &MetadataIndex| self.image().mirror(name).is_none_or(|mirror| mirror.revision != revision);
        drop(self.membership.metadata.follow().wait_for(is_revised).await);
    }

    pub(crate) fn peer(&self, broker: BrokerId) -> Option<MirrorPeerServiceClient<Channel>> {
        let channel = self.channels.get(&self.image().broker(broker)?.grpc_address).ok()?;
        Some(MirrorPeerServiceClient::new(channel).max_decoding_message_size(REPORT_BYTES_MAX))
    }
}

/// A refusal that no retry changes.
pub(crate) fn invalid(why: impl Into<String>) -> Failure {
    Failure::new(ErrorCode::InvalidRequest, why)
}
