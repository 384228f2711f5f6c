//! The metadata's history, to and from its stored and sent form.

use std::collections::BTreeSet;

use semel_metadata::{
    DirectoryId,
    history::{Checkpoints, Leadership, Restore, Seen},
};
use semel_model::{BrokerEpoch, BrokerId, ControllerEpoch, MetadataIndex, ProducerId};

use crate::{
    internal::v1 as pb,
    metadata::{MalformedMetadata, sixteen},
};

impl From<&Checkpoints> for pb::Checkpoints {
    fn from(stored: &Checkpoints) -> Self {
        let directories = (stored.sequences.iter()).map(|(id, sequence)| pb::checkpoints::Directory {
            id: id.0.to_vec().into(),
            sequence: *sequence,
        });
        Self { broker_id: stored.broker.0, broker_epoch: stored.epoch.0, directories: directories.collect() }
    }
}

impl TryFrom<pb::Checkpoints> for Checkpoints {
    type Error = MalformedMetadata;

    fn try_from(stored: pb::Checkpoints) -> Result<Self, Self::Error> {
        let sequences = (stored.directories.iter())
            .map(|one| Ok((DirectoryId(sixteen("directory id", &one.id)?), one.sequence)))
            .collect::<Result<_, MalformedMetadata>>()?;
        Ok(Self { broker: BrokerId(stored.broker_id), epoch: BrokerEpoch(stored.broker_epoch), sequences })
    }
}

impl From<&Leadership> for pb::Leadership {
    fn from(leadership: &Leadership) -> Self {
        Self { controller_epoch: leadership.epoch.0, id: leadership.id, since_index: leadership.since.0 }
    }
}

impl From<pb::Leadership> for Leadership {
    fn from(leadership: pb::Leadership) -> Self {
        let pb::Leadership { controller_epoch, id, since_index } = leadership;
        Self { epoch: ControllerEpoch(controller_epoch), id, since: MetadataIndex(since_index) }
    }
}

impl From<&Restore> for pb::Restore {
    fn from(restore: &Restore) -> Self {
        Self {
            index: restore.index.0,
            first_epoch: restore.first_epoch,
            first_producer_id: restore.first_producer_id.0,
            broker_ids: numbers(&restore.brokers),
            brokers_index: restore.brokers_as_of.0,
            inventoried_broker_ids: numbers(&restore.inventoried),
            absent_directories: (restore.absent.iter())
                .map(|(id, broker)| pb::restore::AbsentDirectory {
                    id: id.0.to_vec().into(),
                    broker_id: broker.0,
                })
                .collect(),
            unregistered_broker_ids: numbers(&restore.unregistered),
        }
    }
}

impl From<pb::Restore> for Restore {
    fn from(restore: pb::Restore) -> Self {
        Self {
            index: MetadataIndex(restore.index),
            first_epoch: restore.first_epoch,
            first_producer_id: ProducerId(restore.first_producer_id),
            brokers: brokers(restore.broker_ids),
            brokers_as_of: MetadataIndex(restore.brokers_index),
            inventoried: brokers(restore.inventoried_broker_ids),
            absent: (restore.absent_directories.iter())
                .filter_map(|one| Some((DirectoryId(one.id[..].try_into().ok()?), BrokerId(one.broker_id))))
                .collect(),
            unregistered: brokers(restore.unregistered_broker_ids),
        }
    }
}

/// Without the cluster's id.
impl From<&Seen> for pb::CheckHistoryRequest {
    fn from(seen: &Seen) -> Self {
        Self {
            cluster_id: String::new(),
            metadata_index: seen.index.0,
            leadership_id: seen.leadership,
            epoch_max: seen.epoch_max,
            next_producer_id: seen.next_producer_id,
            broker_ids: numbers(&seen.brokers),
        }
    }
}

impl From<pb::CheckHistoryRequest> for Seen {
    fn from(request: pb::CheckHistoryRequest) -> Self {
        Self {
            index: MetadataIndex(request.metadata_index),
            leadership: request.leadership_id,
            epoch_max: request.epoch_max,
            next_producer_id: request.next_producer_id,
            brokers: brokers(request.broker_ids),
        }
    }
}

fn numbers(brokers: &BTreeSet<BrokerId>) -> Vec<i32> {
    brokers.iter().map(|broker| broker.0).collect()
}

fn brokers(numbers: Vec<i32>) -> BTreeSet<BrokerId> {
    numbers.into_iter().map(BrokerId).collect()
}
