//! What a running broker is made of. Everything that answers a request works on this.

use std::{path::PathBuf, sync::Arc, time::Duration};

use semel_env::Clock;
use semel_kafka_gateway::ConnectionLimits;
use semel_kafka_wire::ErrorCode;
use semel_metadata::config::StaticConfigs;
use semel_model::{BrokerId, Offset, PartitionIndex, TopicName};
use semel_service::controllers::{ControllerClient, Proofs};

use crate::{
    coordinators::Coordinators,
    failure::Failure,
    kafka::{held_heartbeats::HeldHeartbeats, quotas::Usage},
    lifecycle::{Pulse, Registration},
    metadata_cache::MetadataCache,
    partitions::Partitions,
    producer_ids::ProducerIds,
    relocations::Relocations,
    replication::{isr::IsrKeeper, throttle::Throttle},
    settings::LiveSettings,
    shares::Shares,
    startup::UnusableDir,
};

/// A running broker.
pub(crate) struct Node {
    pub(crate) id: BrokerId,
    pub(crate) clock: Arc<dyn Clock>,
    /// What the broker's file says, by Kafka's names.
    pub(crate) statics: Arc<StaticConfigs>,
    pub(crate) settings: Arc<LiveSettings>,
    /// Of the Kafka listener.
    pub(crate) connection_limits: ConnectionLimits,
    /// How many files the process may have open.
    pub(crate) open_files: u64,
    pub(crate) metadata: Arc<MetadataCache>,
    pub(crate) partitions: Partitions,
    /// Log directories that this start could not open.
    pub(crate) unusable: Vec<UnusableDir>,
    pub(crate) controller: ControllerClient,
    pub(crate) registration: Registration,
    pub(crate) pulse: Pulse,
    pub(crate) proofs: Proofs,
    pub(crate) producer_ids: ProducerIds,
    pub(crate) coordinators: Coordinators,
    pub(crate) isr: Arc<IsrKeeper>,
    /// What leaders here send to replicas that are being filled.
    pub(crate) sending: Throttle,
    pub(crate) fetch_sessions: crate::kafka::fetch::Sessions,
    pub(crate) shares: Shares,
    pub(crate) held_heartbeats: HeldHeartbeats,
    /// Of clients' quotas.
    pub(crate) usage: Usage,
    pub(crate) relocations: Relocations,
}

/// A log directory as a client may ask about it.
pub(crate) struct DirectoryInfo {
    pub(crate) path: PathBuf,
    pub(crate) total_bytes: u64,
    pub(crate) usable_bytes: u64,
    pub(crate) failure: Option<Failure>,
    pub(crate) replicas: Vec<ReplicaInfo>,
}

/// A replica in a directory.
pub(crate) struct ReplicaInfo {
    pub(crate) topic: TopicName,
    pub(crate) partition: PartitionIndex,
    pub(crate) size_bytes: u64,
    pub(crate) log_start_offset: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) log_end_offset: Offset,
}

impl Node {
    /// Whether this broker has taken every role that was decided before the call. False if that can't be found out in time.
    pub(crate) async fn prove_roles(&self) -> bool {
        const WITHIN: Duration = Duration::from_secs(1);
        let proof = async {
            let committed = self.proofs.committed().await;
            self.metadata.follow().wait_for(|applied| *applied >= committed).await.is_ok()
        };
        tokio::time::timeout(WITHIN, proof).await.unwrap_or(false)
    }

    pub(crate) fn describe_log_dirs(&self) -> Vec<DirectoryInfo> {
        let mut directories = self.partitions.describe_directories();
        directories.extend(self.unusable.iter().map(|unusable| DirectoryInfo {
            path: unusable.path.clone(),
            total_bytes: 0,
            usable_bytes: 0,
            failure: Some(Failure::new(ErrorCode::KafkaStorageError, crate::failure::chain(&unusable.error))),
            replicas: Vec::new(),
        }));
        directories
    }
}
