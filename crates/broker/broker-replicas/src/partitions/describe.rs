//! The log directories as clients and operators see them.

use std::{path::PathBuf, sync::Arc};

use semel_kafka_wire::ErrorCode;
use semel_model::{PartitionIndex, TopicName, causes::one_line};

use super::Partitions;
use crate::{
    failure::Failure,
    partition::{Partition, Watermarks},
};

/// A log directory as a client may ask about it.
pub struct DirectoryInfo {
    /// As configured.
    pub path: PathBuf,
    /// The size of its file system.
    pub total_bytes: u64,
    /// The free space there.
    pub usable_bytes: u64,
    /// Why it is offline, if it is.
    pub failure: Option<Failure>,
    /// The replicas in it.
    pub replicas: Vec<ReplicaInfo>,
}

/// A replica in a directory.
pub struct ReplicaInfo {
    /// Its topic.
    pub topic: TopicName,
    /// Its partition.
    pub partition: PartitionIndex,
    /// The size of its batches.
    pub size_bytes: u64,
    /// Its offsets.
    pub watermarks: Watermarks,
    /// The records that it dropped as leader for their idempotency keys, since it was opened.
    pub duplicates_dropped: u64,
    /// The idempotency keys that it remembers.
    pub idempotency_keys: u64,
}

impl ReplicaInfo {
    /// As of now.
    #[must_use]
    pub fn of(partition: &Partition) -> Self {
        Self {
            topic: partition.topic.clone(),
            partition: partition.id.partition,
            size_bytes: partition.size_in_bytes(),
            watermarks: partition.watermarks(),
            duplicates_dropped: partition.duplicates_dropped(),
            idempotency_keys: partition.idempotency_keys(),
        }
    }
}

impl Partitions {
    /// Every directory of the configuration, with its replicas.
    pub fn describe_directories(&self) -> Vec<DirectoryInfo> {
        let partitions = self.all();
        let unusable = self.unusable.iter().map(|unusable| DirectoryInfo {
            path: unusable.path.clone(),
            total_bytes: 0,
            usable_bytes: 0,
            failure: Some(Failure::new(ErrorCode::KafkaStorageError, one_line(&unusable.error))),
            replicas: Vec::new(),
        });
        self.directories
            .iter()
            .map(|directory| {
                let replicas = partitions
                    .iter()
                    .filter(|partition| Arc::ptr_eq(&partition.directory(), directory))
                    .map(|partition| ReplicaInfo::of(partition))
                    .collect();
                let space = directory.dir.space();
                let failure = if directory.dir.has_failed() {
                    Some(Failure::new(ErrorCode::KafkaStorageError, "the log directory failed"))
                } else {
                    space
                        .as_ref()
                        .err()
                        .map(|error| Failure::new(ErrorCode::KafkaStorageError, one_line(error)))
                };
                let (total_bytes, usable_bytes) = space.map_or((0, 0), |space| (space.total, space.free));
                DirectoryInfo {
                    path: directory.dir.path().to_owned(),
                    total_bytes,
                    usable_bytes,
                    failure,
                    replicas,
                }
            })
            .chain(unusable)
            .collect()
    }
}
