//! Peers and partitions to and from `semel.internal.availability.v1`.

use semel_metadata::probes::Peer;
use semel_model::{BrokerEpoch, BrokerId, TopicPartition};

use crate::{
    availability_v1 as pb,
    metadata::{MalformedMetadata, coordinator_id, coordinator_id_bytes, partition_id, topic_id_bytes},
};

impl From<Peer> for pb::Peer {
    fn from(peer: Peer) -> Self {
        match peer {
            Peer::Broker(id, epoch) => Self { broker_id: id.0, broker_epoch: epoch.0, ..Self::default() },
            Peer::Coordinator(id) => Self { coordinator_id: coordinator_id_bytes(id), ..Self::default() },
        }
    }
}

impl TryFrom<pb::Peer> for Peer {
    type Error = MalformedMetadata;

    fn try_from(peer: pb::Peer) -> Result<Self, MalformedMetadata> {
        if peer.coordinator_id.is_empty() {
            return Ok(Self::Broker(BrokerId(peer.broker_id), BrokerEpoch(peer.broker_epoch)));
        }
        coordinator_id(&peer.coordinator_id).map(Self::Coordinator)
    }
}

impl From<TopicPartition> for pb::Partition {
    fn from(id: TopicPartition) -> Self {
        Self { topic_id: topic_id_bytes(id.topic), index: id.partition.0 }
    }
}

impl TryFrom<pb::Partition> for TopicPartition {
    type Error = MalformedMetadata;

    fn try_from(id: pb::Partition) -> Result<Self, MalformedMetadata> {
        partition_id(&id.topic_id, id.index)
    }
}
