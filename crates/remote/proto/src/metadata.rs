//! Metadata records and images, to and from their stored and sent form.
//!
//! The same encoding lies in the controllers' Raft log and snapshots and goes to every watching node.
//! [`encode_batch`] and [`decode_batch`] are one Raft entry, [`encode_image`] and [`decode_image`] one snapshot;
//! [`delta_message`], [`image_message`] and [`watch_message`] are the watch stream's.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use semel_metadata::{
    ClusterImage, ConfigResource, CoordinatorId, CoordinatorKind, Delta, DirectoryId, IncarnationId, Message,
    PartitionState, Record, RegisterBroker, Shard, ShardLease,
    config::quota::{Address, Entity},
};
use semel_model::{
    BrokerEpoch, BrokerId, ControllerEpoch, ControllerId, CoordinatorEpoch, LeaderEpoch, MetadataIndex,
    PartitionEpoch, PartitionIndex, ProducerEpoch, ProducerId, Timestamp, TopicId, TopicName, TopicNameError,
    TopicPartition,
};

use crate::{files, internal::v1 as pb, mirror, notes, tier, version};

/// Why bytes or a message are no metadata.
#[derive(Debug, thiserror::Error)]
pub enum MalformedMetadata {
    /// Not Protobuf at all.
    #[error("metadata cannot be decoded")]
    Undecodable(#[source] prost::DecodeError),
    /// A record of a kind this build does not know: it was written by a newer one.
    #[error("metadata record of an unknown kind: written by a newer version")]
    UnknownRecord,
    /// A message that must be there is not.
    #[error("{message} without {field}")]
    Missing {
        /// In what.
        message: &'static str,
        /// What.
        field: &'static str,
    },
    /// Bytes that must be sixteen.
    #[error("{field} has {length} bytes instead of 16")]
    IdLength {
        /// Where.
        field: &'static str,
        /// How many.
        length: usize,
    },
    /// No topic name.
    #[error("bad topic name")]
    TopicName(#[source] TopicNameError),
    /// A number outside its range.
    #[error("{field} is {value}")]
    OutOfRange {
        /// Where.
        field: &'static str,
        /// As it came.
        value: i64,
    },
    /// A broker's id that is no number.
    #[error("{0:?} is not a broker id")]
    BrokerName(String),
}

/// The stored form of one atomic change.
#[must_use]
pub fn encode_batch(records: &[Record]) -> Bytes {
    pb::MetadataBatch { records: records.iter().map(Into::into).collect() }.encode_to_vec().into()
}

/// What [`encode_batch`] wrote.
pub fn decode_batch(bytes: Bytes) -> Result<Vec<Record>, MalformedMetadata> {
    let batch = pb::MetadataBatch::decode(bytes).map_err(MalformedMetadata::Undecodable)?;
    batch.records.into_iter().map(Record::try_from).collect()
}

/// The stored form of an image.
#[must_use]
pub fn encode_image(image: &ClusterImage) -> Bytes {
    pb::MetadataImage::from(image).encode_to_vec().into()
}

/// What [`encode_image`] wrote.
pub fn decode_image(bytes: Bytes) -> Result<ClusterImage, MalformedMetadata> {
    pb::MetadataImage::decode(bytes).map_err(MalformedMetadata::Undecodable)?.try_into()
}

/// One change as a watching node gets it.
#[must_use]
pub fn delta_message(delta: &Delta) -> pb::WatchMetadataResponse {
    pb::WatchMetadataResponse {
        controller_epoch: delta.controller_epoch.0,
        index: delta.index.0,
        change: Some(pb::watch_metadata_response::Change::Delta(pb::watch_metadata_response::Delta {
            index: delta.index.0,
            records: delta.records.iter().map(Into::into).collect(),
        })),
    }
}

/// An image as a watching node gets it.
#[must_use]
pub fn image_message(image: &ClusterImage) -> pb::WatchMetadataResponse {
    pb::WatchMetadataResponse {
        controller_epoch: image.controller_epoch().0,
        index: image.index().0,
        change: Some(pb::watch_metadata_response::Change::Image(image.into())),
    }
}

/// A message of the watch stream, for [`semel_metadata::Session::receive`].
pub fn watch_message(response: pb::WatchMetadataResponse) -> Result<Message, MalformedMetadata> {
    use pb::watch_metadata_response::Change;
    let missing = MalformedMetadata::Missing { message: "WatchMetadataResponse", field: "change" };
    match response.change.ok_or(missing)? {
        Change::Image(image) => Ok(Message::Image(image.try_into()?)),
        Change::Delta(delta) => Ok(Message::Delta(Delta {
            index: MetadataIndex(delta.index),
            controller_epoch: ControllerEpoch(response.controller_epoch),
            records: delta.records.into_iter().map(Record::try_from).collect::<Result<_, _>>()?,
        })),
    }
}

impl From<&ClusterImage> for pb::MetadataImage {
    fn from(image: &ClusterImage) -> Self {
        let records = image
            .records()
            .iter()
            .map(|(index, record)| pb::MetadataImageRecord { index: index.0, record: Some(record.into()) })
            .collect();
        Self { records, index: image.index().0, controller_epoch: image.controller_epoch().0 }
    }
}

impl TryFrom<pb::MetadataImage> for ClusterImage {
    type Error = MalformedMetadata;

    fn try_from(image: pb::MetadataImage) -> Result<Self, MalformedMetadata> {
        let records = image.records.into_iter().map(|entry| {
            let missing = MalformedMetadata::Missing { message: "MetadataImageRecord", field: "record" };
            Ok((MetadataIndex(entry.index), entry.record.ok_or(missing)?.try_into()?))
        });
        let records = records.collect::<Result<Vec<_>, MalformedMetadata>>()?;
        let index = MetadataIndex(image.index);
        Ok(Self::from_records(index, ControllerEpoch(image.controller_epoch), records))
    }
}

impl From<&Record> for pb::MetadataRecord {
    fn from(record: &Record) -> Self {
        use pb::metadata_record::Record as P;
        let record = match record {
            Record::ClusterCreated { cluster_id } => {
                P::ClusterCreated(pb::ClusterCreated { cluster_id: cluster_id.to_string() })
            }
            Record::RegisterBroker(broker) => P::RegisterBroker(pb::RegisterBroker {
                broker_id: broker.broker.0,
                incarnation_id: Bytes::copy_from_slice(&broker.incarnation.0),
                kafka_host: broker.kafka_host.to_string(),
                kafka_port: i32::from(broker.kafka_port),
                grpc_address: broker.grpc_address.to_string(),
                rack: broker.rack.as_ref().map(ToString::to_string),
                directory_ids: broker.directories.iter().map(|id| Bytes::copy_from_slice(&id.0)).collect(),
            }),
            Record::BrokerFence { broker, epoch, fenced, shutting_down } => P::BrokerFence(pb::BrokerFence {
                broker_id: broker.0,
                broker_epoch: epoch.0,
                fenced: *fenced,
                shutting_down: *shutting_down,
            }),
            Record::UnregisterBroker { broker, epoch } => {
                P::UnregisterBroker(pb::UnregisterBroker { broker_id: broker.0, broker_epoch: epoch.0 })
            }
            Record::TopicCreated { name, id } => {
                P::TopicCreated(pb::TopicCreated { name: name.to_string(), topic_id: topic_id_bytes(*id) })
            }
            Record::TopicRemoved { id } => {
                P::TopicRemoved(pb::TopicRemoved { topic_id: topic_id_bytes(*id) })
            }
            Record::TopicTrashed { id, deleted_at, until } => P::TopicTrashed(pb::TopicTrashed {
                topic_id: topic_id_bytes(*id),
                deleted_at_ms: deleted_at.0,
                until_ms: until.0,
            }),
            Record::AclChange { acl, deleted } => {
                P::AclChange(pb::AclChange { acl: Some(acl.into()), deleted: *deleted })
            }
            Record::NodeVersion { node, version } => return version::to_record(*node, version),
            Record::FileSettings { owner, settings } => return files::to_record(*owner, settings),
            Record::Checkpoints(stored) => {
                return Self { checkpoints: Some(stored.into()), ..version::passed_over() };
            }
            Record::PartitionState(state) => P::PartitionState(pb::PartitionState {
                topic_id: topic_id_bytes(state.partition.topic),
                partition: state.partition.partition.0,
                replicas: state.replicas.iter().map(|id| id.0).collect(),
                isr: state.isr.iter().map(|id| id.0).collect(),
                leader: state.leader.unwrap_or(BrokerId::NONE).0,
                leader_epoch: state.leader_epoch.0,
                partition_epoch: state.partition_epoch.0,
                adding_replicas: state.adding_replicas.iter().map(|id| id.0).collect(),
                removing_replicas: state.removing_replicas.iter().map(|id| id.0).collect(),
                elr: state.elr.iter().map(|id| id.0).collect(),
            }),
            Record::ConfigChange { resource, key, value } => {
                use pb::config_change::Resource;
                let mut key = key.to_string();
                let (resource, name) = match resource {
                    ConfigResource::Topic(name) => (Resource::Topic, name.to_string()),
                    ConfigResource::Broker(id) => (Resource::Broker, id.to_string()),
                    ConfigResource::Cluster => (Resource::Cluster, String::new()),
                    ConfigResource::Group(id) => (Resource::Group, id.to_string()),
                    ConfigResource::User(name) => (Resource::User, name.to_string()),
                    ConfigResource::Quota(entity) => (Resource::Quota, entity.to_string()),
                    ConfigResource::AddressQuota(address) => (Resource::Quota, address.to_string()),
                    ConfigResource::ClientMetrics(name) => {
                        key = format!("{CLIENT_METRICS_PREFIX}{key}/{name}");
                        (Resource::Cluster, String::new())
                    }
                };
                P::ConfigChange(pb::ConfigChange {
                    resource: resource.into(),
                    name,
                    key,
                    value: value.as_ref().map(ToString::to_string),
                })
            }
            Record::ProducerIdBlock { broker, epoch, next_producer_id } => {
                P::ProducerIdBlock(pb::ProducerIdBlock {
                    broker_id: broker.0,
                    broker_epoch: epoch.0,
                    next_producer_id: next_producer_id.0,
                })
            }
            Record::CoordinatorJoined { id, kind, grpc_address, stopping } => {
                P::CoordinatorJoined(pb::CoordinatorJoined {
                    coordinator_id: coordinator_id_bytes(*id),
                    kind: pb::CoordinatorKind::from(*kind).into(),
                    grpc_address: grpc_address.to_string(),
                    stopping: *stopping,
                })
            }
            Record::CoordinatorLeft { id } => {
                P::CoordinatorLeft(pb::CoordinatorLeft { coordinator_id: coordinator_id_bytes(*id) })
            }
            Record::ShardLease(lease) => P::ShardLease(lease.into()),
            Record::ControllerJoined { id, grpc_address, is_voter } => {
                P::ControllerJoined(pb::ControllerJoined {
                    controller_id: id.0,
                    grpc_address: grpc_address.to_string(),
                    is_voter: *is_voter,
                })
            }
            Record::ControllerLeft { id } => P::ControllerLeft(pb::ControllerLeft { controller_id: id.0 }),
            Record::FeatureLevel { name, level } => {
                P::FeatureLevel(pb::FeatureLevel { name: name.to_string(), level: i32::from(*level) })
            }
            Record::Leadership(leadership) => P::Leadership(leadership.into()),
            Record::Restore(restore) => P::Restore(restore.into()),
            Record::Mirror(name, state) => P::Mirror(mirror::mirror_record(name, state.as_deref())),
            Record::TrashedTopicConfig(id, key, value) => P::TrashedTopicConfig(pb::TrashedTopicConfig {
                topic_id: topic_id_bytes(*id),
                key: key.to_string(),
                value: value.to_string(),
            }),
            Record::Mark(mark) => P::Mark(notes::encode_mark(mark)),
            Record::GroupNote(id, note) => P::GroupNote(notes::encode_group_note(id, note)),
            Record::Tier(id, pointer) => P::Tier(tier::encode(*id, pointer.as_ref())),
            Record::MirroredTopic(id, topic) => P::MirroredTopic(mirror::topic_record(*id, topic)),
            Record::PartitionRecovery { partition, recovery } => {
                P::PartitionRecovery(crate::recovery::to_record(*partition, recovery))
            }
            Record::ReplicaOffline { partition, broker, offline } => P::ReplicaOffline(pb::ReplicaOffline {
                topic_id: topic_id_bytes(partition.topic),
                partition: partition.partition.0,
                broker_id: broker.0,
                offline: *offline,
            }),
        };
        Self { record: Some(record), ..Self::default() }
    }
}

impl TryFrom<pb::MetadataRecord> for Record {
    type Error = MalformedMetadata;

    fn try_from(record: pb::MetadataRecord) -> Result<Self, MalformedMetadata> {
        use pb::metadata_record::Record as P;
        if let Some(told) = record.node_version {
            return version::from_record(told).map(|(node, version)| Self::NodeVersion { node, version });
        }
        if let Some(file) = record.file_settings {
            return files::from_record(file);
        }
        if let Some(stored) = record.checkpoints {
            return stored.try_into().map(Self::Checkpoints);
        }
        // Prost drops fields it does not know, so a newer kind of record arrives as none.
        Ok(match record.record.ok_or(MalformedMetadata::UnknownRecord)? {
            P::ClusterCreated(created) => Self::ClusterCreated { cluster_id: created.cluster_id.into() },
            P::RegisterBroker(broker) => Self::RegisterBroker(RegisterBroker {
                broker: BrokerId(broker.broker_id),
                incarnation: IncarnationId(sixteen("incarnation_id", &broker.incarnation_id)?),
                kafka_host: broker.kafka_host.into(),
                kafka_port: port(broker.kafka_port)?,
                grpc_address: broker.grpc_address.into(),
                rack: broker.rack.map(Arc::from),
                directories: directory_ids(&broker.directory_ids)?,
            }),
            P::BrokerFence(fence) => Self::BrokerFence {
                broker: BrokerId(fence.broker_id),
                epoch: BrokerEpoch(fence.broker_epoch),
                fenced: fence.fenced,
                shutting_down: fence.shutting_down,
            },
            P::UnregisterBroker(gone) => Self::UnregisterBroker {
                broker: BrokerId(gone.broker_id),
                epoch: BrokerEpoch(gone.broker_epoch),
            },
            P::TopicCreated(topic) => Self::TopicCreated {
                name: TopicName::new(&topic.name).map_err(MalformedMetadata::TopicName)?,
                id: topic_id(&topic.topic_id)?,
            },
            P::TopicRemoved(topic) => Self::TopicRemoved { id: topic_id(&topic.topic_id)? },
            P::AclChange(pb::AclChange { acl, deleted }) => {
                let acl =
                    acl.as_ref().ok_or(MalformedMetadata::Missing { message: "AclChange", field: "acl" })?;
                Self::AclChange { acl: acl.try_into()?, deleted }
            }
            P::TopicTrashed(topic) => Self::TopicTrashed {
                id: topic_id(&topic.topic_id)?,
                deleted_at: Timestamp(topic.deleted_at_ms),
                until: Timestamp(topic.until_ms),
            },
            P::PartitionState(state) => Self::PartitionState(PartitionState {
                partition: TopicPartition {
                    topic: topic_id(&state.topic_id)?,
                    partition: PartitionIndex(not_negative("partition", state.partition)?),
                },
                replicas: state.replicas.into_iter().map(BrokerId).collect(),
                isr: state.isr.into_iter().map(BrokerId).collect(),
                leader: (state.leader >= 0).then_some(BrokerId(state.leader)),
                leader_epoch: LeaderEpoch(state.leader_epoch),
                partition_epoch: PartitionEpoch(state.partition_epoch),
                adding_replicas: state.adding_replicas.into_iter().map(BrokerId).collect(),
                removing_replicas: state.removing_replicas.into_iter().map(BrokerId).collect(),
                elr: state.elr.into_iter().map(BrokerId).collect(),
            }),
            P::ConfigChange(change) => config_change(change)?,
            P::ProducerIdBlock(block) => Self::ProducerIdBlock {
                broker: BrokerId(block.broker_id),
                epoch: BrokerEpoch(block.broker_epoch),
                next_producer_id: ProducerId(block.next_producer_id),
            },
            P::CoordinatorJoined(joined) => Self::CoordinatorJoined {
                id: coordinator_id(&joined.coordinator_id)?,
                kind: coordinator_kind(joined.kind)?,
                grpc_address: joined.grpc_address.into(),
                stopping: joined.stopping,
            },
            P::CoordinatorLeft(left) => Self::CoordinatorLeft { id: coordinator_id(&left.coordinator_id)? },
            P::ShardLease(lease) => Self::ShardLease(lease.try_into()?),
            P::ControllerJoined(joined) => Self::ControllerJoined {
                id: ControllerId(joined.controller_id),
                grpc_address: joined.grpc_address.into(),
                is_voter: joined.is_voter,
            },
            P::ControllerLeft(left) => Self::ControllerLeft { id: ControllerId(left.controller_id) },
            P::FeatureLevel(feature) => {
                let wrong =
                    MalformedMetadata::OutOfRange { field: "feature level", value: i64::from(feature.level) };
                Self::FeatureLevel {
                    name: feature.name.into(),
                    level: i16::try_from(feature.level).map_err(|_| wrong)?,
                }
            }
            P::Leadership(leadership) => Self::Leadership(leadership.into()),
            P::Restore(restore) => Self::Restore(restore.into()),
            P::TrashedTopicConfig(config) => {
                Self::TrashedTopicConfig(topic_id(&config.topic_id)?, config.key.into(), config.value.into())
            }
            P::Mark(record) => notes::decode_mark(record)?,
            P::GroupNote(record) => notes::decode_group_note(record)?,
            P::Tier(record) => tier::decode(record)?,
            P::Mirror(record) => mirror::mirror(record)?,
            P::MirroredTopic(record) => mirror::topic(record)?,
            P::PartitionRecovery(record) => crate::recovery::from_record(record)?,
            P::ReplicaOffline(replica) => Self::ReplicaOffline {
                partition: TopicPartition {
                    topic: topic_id(&replica.topic_id)?,
                    partition: PartitionIndex(not_negative("partition", replica.partition)?),
                },
                broker: BrokerId(replica.broker_id),
                offline: replica.offline,
            },
        })
    }
}

impl From<&ShardLease> for pb::ShardLease {
    fn from(lease: &ShardLease) -> Self {
        Self {
            kind: pb::CoordinatorKind::from(lease.shard.kind).into(),
            shard: lease.shard.index.0,
            owner: lease.owner.map(coordinator_id_bytes).unwrap_or_default(),
            lease_epoch: lease.lease_epoch.0,
            producer_id: lease.producer_id.0,
            producer_epoch: i32::from(lease.producer_epoch.0),
            retired_producer_id: lease.retired_producer_id.map(|id| id.0),
            successor: lease.successor.map(coordinator_id_bytes).unwrap_or_default(),
            handing_over: false,
        }
    }
}

impl TryFrom<pb::ShardLease> for ShardLease {
    type Error = MalformedMetadata;

    fn try_from(lease: pb::ShardLease) -> Result<Self, MalformedMetadata> {
        let epoch = lease.producer_epoch;
        let wrong = MalformedMetadata::OutOfRange { field: "producer_epoch", value: i64::from(epoch) };
        let some = |id: Bytes| if id.is_empty() { Ok(None) } else { coordinator_id(&id).map(Some) };
        Ok(Self {
            shard: Shard {
                kind: coordinator_kind(lease.kind)?,
                index: PartitionIndex(not_negative("shard", lease.shard)?),
            },
            owner: some(lease.owner)?,
            lease_epoch: CoordinatorEpoch(lease.lease_epoch),
            producer_id: ProducerId(lease.producer_id),
            producer_epoch: ProducerEpoch(i16::try_from(epoch).map_err(|_| wrong)?),
            retired_producer_id: lease.retired_producer_id.map(ProducerId),
            successor: some(lease.successor)?,
        })
    }
}

impl From<CoordinatorKind> for pb::CoordinatorKind {
    fn from(kind: CoordinatorKind) -> Self {
        match kind {
            CoordinatorKind::Transaction => Self::Transaction,
            CoordinatorKind::Group => Self::Group,
        }
    }
}

/// Which state a coordinator holds, from a message.
pub fn coordinator_kind(kind: i32) -> Result<CoordinatorKind, MalformedMetadata> {
    match pb::CoordinatorKind::try_from(kind) {
        Ok(pb::CoordinatorKind::Transaction) => Ok(CoordinatorKind::Transaction),
        Ok(pb::CoordinatorKind::Group) => Ok(CoordinatorKind::Group),
        Ok(pb::CoordinatorKind::Unspecified) | Err(_) => {
            Err(MalformedMetadata::OutOfRange { field: "coordinator kind", value: i64::from(kind) })
        }
    }
}

/// A coordinator's id as it goes into a message.
#[must_use]
pub fn coordinator_id_bytes(id: CoordinatorId) -> Bytes {
    Bytes::copy_from_slice(&id.0)
}

/// A coordinator's id from a message.
pub fn coordinator_id(bytes: &[u8]) -> Result<CoordinatorId, MalformedMetadata> {
    sixteen("coordinator_id", bytes).map(CoordinatorId)
}

/// A topic id as it goes into a message.
#[must_use]
pub fn topic_id_bytes(id: TopicId) -> Bytes {
    Bytes::copy_from_slice(&id.to_bytes())
}

/// A topic id from a message.
pub fn topic_id(bytes: &[u8]) -> Result<TopicId, MalformedMetadata> {
    sixteen("topic_id", bytes).map(TopicId::from_bytes)
}

/// A partition by its topic's id and its index. Errors: as [`topic_id`].
pub fn partition_id(topic: &[u8], index: i32) -> Result<TopicPartition, MalformedMetadata> {
    Ok(TopicPartition { topic: topic_id(topic)?, partition: PartitionIndex(index) })
}

/// An incarnation id from a message.
pub fn incarnation_id(bytes: &[u8]) -> Result<IncarnationId, MalformedMetadata> {
    sixteen("incarnation_id", bytes).map(IncarnationId)
}

/// Directory ids from a message.
pub fn directory_ids(ids: &[Bytes]) -> Result<Arc<[DirectoryId]>, MalformedMetadata> {
    ids.iter().map(|id| sixteen("directory_ids", id).map(DirectoryId)).collect()
}

/// A TCP port from a message.
pub fn port(value: i32) -> Result<u16, MalformedMetadata> {
    let wrong = MalformedMetadata::OutOfRange { field: "kafka_port", value: i64::from(value) };
    u16::try_from(value).map_err(|_| wrong)
}

/// A subscription's entry is stored as one of the cluster's, `client-metrics/KEY/NAME`. Builds without client metrics keep such an
/// entry and pass over it, so it needs no level of `metadata.version`.
const CLIENT_METRICS_PREFIX: &str = "client-metrics/";

fn config_change(change: pb::ConfigChange) -> Result<Record, MalformedMetadata> {
    let subscribed = change.key.strip_prefix(CLIENT_METRICS_PREFIX).and_then(|rest| rest.split_once('/'));
    let (resource, key) = match (config_resource(change.resource, &change.name)?, subscribed) {
        (ConfigResource::Cluster, Some((key, name))) => (ConfigResource::ClientMetrics(name.into()), key),
        (resource, _) => (resource, &*change.key),
    };
    Ok(Record::ConfigChange { resource, key: key.into(), value: change.value.map(Arc::from) })
}

fn config_resource(kind: i32, name: &str) -> Result<ConfigResource, MalformedMetadata> {
    use pb::config_change::Resource;
    let wrong = || MalformedMetadata::OutOfRange { field: "resource", value: i64::from(kind) };
    match Resource::try_from(kind).map_err(|_| wrong())? {
        Resource::Unspecified => Err(wrong()),
        Resource::Topic => {
            TopicName::new(name).map(ConfigResource::Topic).map_err(MalformedMetadata::TopicName)
        }
        Resource::Broker => {
            let id = name.parse().map_err(|_| MalformedMetadata::BrokerName(name.to_owned()))?;
            Ok(ConfigResource::Broker(BrokerId(id)))
        }
        Resource::Cluster => Ok(ConfigResource::Cluster),
        Resource::Group => Ok(ConfigResource::Group(name.into())),
        Resource::User => Ok(ConfigResource::User(name.into())),
        Resource::Quota => {
            let address = || Address::parse(name).map(ConfigResource::AddressQuota);
            Entity::parse(name).map(ConfigResource::Quota).or_else(address).ok_or_else(wrong)
        }
    }
}

pub(crate) fn sixteen(field: &'static str, bytes: &[u8]) -> Result<[u8; 16], MalformedMetadata> {
    bytes.try_into().map_err(|_| MalformedMetadata::IdLength { field, length: bytes.len() })
}

fn not_negative(field: &'static str, value: i32) -> Result<i32, MalformedMetadata> {
    if value < 0 { Err(MalformedMetadata::OutOfRange { field, value: i64::from(value) }) } else { Ok(value) }
}

#[cfg(test)]
mod tests {
    use semel_metadata::config::FileOwner;

    use super::*;

    fn samples() -> Vec<Record> {
        let topic = TopicId::from_bytes([0xab; 16]);
        let name = TopicName::new("orders").unwrap();
        let set = |resource, value: Option<&str>| Record::ConfigChange {
            resource,
            key: "retention.ms".into(),
            value: value.map(Arc::from),
        };
        vec![
            Record::ClusterCreated { cluster_id: "AAAAAAAAAAAAAAAAAAAAAQ".into() },
            Record::RegisterBroker(RegisterBroker {
                broker: BrokerId(1),
                incarnation: IncarnationId([7; 16]),
                kafka_host: "b1.example".into(),
                kafka_port: 9092,
                grpc_address: "b1.example:9190".into(),
                rack: Some("a".into()),
                directories: [].into(),
            }),
            Record::BrokerFence {
                broker: BrokerId(1),
                epoch: BrokerEpoch(2),
                fenced: false,
                shutting_down: true,
            },
            Record::UnregisterBroker { broker: BrokerId(1), epoch: BrokerEpoch(2) },
            Record::TopicCreated { name: name.clone(), id: topic },
            Record::PartitionState(PartitionState {
                partition: TopicPartition { topic, partition: PartitionIndex(0) },
                replicas: [BrokerId(1), BrokerId(0)].into(),
                isr: [BrokerId(1)].into(),
                leader: Some(BrokerId(1)),
                leader_epoch: LeaderEpoch(3),
                partition_epoch: PartitionEpoch(4),
                adding_replicas: [].into(),
                removing_replicas: [].into(),
                elr: [].into(),
            }),
            Record::PartitionState(PartitionState {
                partition: TopicPartition { topic, partition: PartitionIndex(0) },
                replicas: [BrokerId(0)].into(),
                isr: [BrokerId(0)].into(),
                leader: None,
                leader_epoch: LeaderEpoch(4),
                partition_epoch: PartitionEpoch(5),
                adding_replicas: [BrokerId(2)].into(),
                removing_replicas: [BrokerId(0)].into(),
                elr: [BrokerId(0)].into(),
            }),
            set(ConfigResource::Topic(name), Some("-1")),
            set(ConfigResource::Broker(BrokerId(3)), Some("")),
            set(ConfigResource::Cluster, None),
            set(ConfigResource::Group("g".into()), Some("1")),
            set(ConfigResource::User("u".into()), Some("2")),
            Record::ProducerIdBlock {
                broker: BrokerId(1),
                epoch: BrokerEpoch(2),
                next_producer_id: ProducerId(1000),
            },
            Record::TopicRemoved { id: topic },
            Record::RegisterBroker(RegisterBroker {
                broker: BrokerId(2),
                incarnation: IncarnationId([8; 16]),
                kafka_host: "b2.example".into(),
                kafka_port: 9092,
                grpc_address: "b2.example:9190".into(),
                rack: None,
                directories: [DirectoryId([0xd1; 16]), DirectoryId([0xd2; 16])].into(),
            }),
            Record::CoordinatorJoined {
                id: CoordinatorId([3; 16]),
                kind: CoordinatorKind::Group,
                grpc_address: "g1.example:9193".into(),
                stopping: true,
            },
            Record::CoordinatorLeft { id: CoordinatorId([5; 16]) },
            Record::TopicCreated {
                name: TopicName::new("__transaction_state").unwrap(),
                id: TopicId::from_bytes([0xcd; 16]),
            },
            Record::PartitionState(PartitionState {
                partition: TopicPartition {
                    topic: TopicId::from_bytes([0xcd; 16]),
                    partition: PartitionIndex(0),
                },
                replicas: [BrokerId(2)].into(),
                isr: [BrokerId(2)].into(),
                leader: Some(BrokerId(2)),
                leader_epoch: LeaderEpoch(0),
                partition_epoch: PartitionEpoch(0),
                adding_replicas: [].into(),
                removing_replicas: [].into(),
                elr: [].into(),
            }),
            Record::ShardLease(ShardLease {
                shard: Shard { kind: CoordinatorKind::Transaction, index: PartitionIndex(0) },
                owner: Some(CoordinatorId([3; 16])),
                lease_epoch: CoordinatorEpoch(40_000),
                producer_id: ProducerId(1000),
                producer_epoch: ProducerEpoch(7),
                retired_producer_id: Some(ProducerId(0)),
                successor: Some(CoordinatorId([4; 16])),
            }),
            Record::ShardLease(ShardLease {
                shard: Shard { kind: CoordinatorKind::Transaction, index: PartitionIndex(0) },
                owner: None,
                lease_epoch: CoordinatorEpoch(40_000),
                producer_id: ProducerId(1000),
                producer_epoch: ProducerEpoch(7),
                retired_producer_id: None,
                successor: None,
            }),
            Record::ControllerJoined {
                id: ControllerId(4),
                grpc_address: "c4.example:9191".into(),
                is_voter: true,
            },
            Record::ControllerLeft { id: ControllerId(5) },
            Record::FeatureLevel { name: "transaction.version".into(), level: 2 },
            Record::ReplicaOffline {
                partition: TopicPartition {
                    topic: TopicId::from_bytes([0xcd; 16]),
                    partition: PartitionIndex(0),
                },
                broker: BrokerId(2),
                offline: true,
            },
            Record::NodeVersion {
                node: semel_metadata::NodeId::Broker(BrokerId(2)),
                version: semel_metadata::NodeVersion { release: "0.1.0".into(), levels: 25..=26 },
            },
            Record::TopicTrashed { id: topic, deleted_at: Timestamp(1000), until: Timestamp(61_000) },
            Record::TrashedTopicConfig(topic, "retention.ms".into(), "-1".into()),
            file(FileOwner::Broker(BrokerId(2))),
            file(FileOwner::Controller),
            file(FileOwner::Coordinator(CoordinatorKind::Group)),
            acl(false),
            acl(true),
            acl(false),
            Record::ConfigChange {
                resource: ConfigResource::AddressQuota(Address::parse("ips/::1").unwrap()),
                key: "connection_creation_rate".into(),
                value: Some("2.5".into()),
            },
            Record::ConfigChange {
                resource: ConfigResource::ClientMetrics("team/web".into()),
                key: "metrics".into(),
                value: Some("*".into()),
            },
            Record::Checkpoints(semel_metadata::history::Checkpoints {
                broker: BrokerId(2),
                epoch: BrokerEpoch(3),
                sequences: [(semel_metadata::DirectoryId([1; 16]), 4)].into(),
            }),
        ]
    }

    fn acl(deleted: bool) -> Record {
        use semel_metadata::acl::{Acl, Entry, Operation, Pattern, PatternType, Permission, ResourceType};
        let pattern =
            Pattern { kind: ResourceType::Topic, pattern_type: PatternType::Prefixed, name: "t".into() };
        let entry = Entry {
            principal: "User:a".into(),
            host: "*".into(),
            operation: Operation::Read,
            permission: Permission::Deny,
        };
        Record::AclChange { acl: Acl { pattern, entry }, deleted }
    }

    fn file(owner: FileOwner) -> Record {
        Record::FileSettings {
            owner,
            settings: semel_metadata::Configs::unit("num.partitions".into(), "6".into()),
        }
    }

    #[test]
    fn a_build_that_knows_neither_versions_nor_files_passes_over_them() {
        let mut image = ClusterImage::new();
        samples().iter().for_each(|record| image.apply(MetadataIndex(1), record));
        let before = image.clone();
        let is_newer = |record: &Record| {
            matches!(
                record,
                Record::NodeVersion { .. } | Record::FileSettings { .. } | Record::Checkpoints(_)
            )
        };
        for newer in samples().into_iter().filter(is_newer) {
            let as_it_reads = pb::MetadataRecord {
                node_version: None,
                file_settings: None,
                checkpoints: None,
                ..(&newer).into()
            };
            image.apply(MetadataIndex(1), &as_it_reads.try_into().unwrap());
        }
        assert_eq!(image, before);
    }

    #[test]
    fn every_record_survives_its_stored_form() {
        assert_eq!(decode_batch(encode_batch(&samples())).unwrap(), samples());
    }

    #[test]
    fn the_stored_form_does_not_change() {
        let hex: Vec<String> = samples()
            .iter()
            .map(|record| {
                let bytes = encode_batch(std::slice::from_ref(record));
                bytes.iter().map(|byte| format!("{byte:02x}")).collect()
            })
            .collect();
        let golden: Vec<&str> = include_str!("../testdata/metadata_records.hex").lines().collect();
        assert_eq!(hex, golden);
    }

    #[test]
    fn an_image_survives_snapshot_and_stream() {
        let mut image = ClusterImage::new();
        // All but the topic's end.
        let kept = samples().into_iter().filter(|record| !matches!(record, Record::TopicRemoved { .. }));
        for (index, record) in (1..).zip(kept) {
            image.apply_delta(&Delta {
                index: MetadataIndex(index),
                controller_epoch: ControllerEpoch(2),
                records: vec![record],
            });
        }
        assert_eq!(decode_image(encode_image(&image)).unwrap(), image);
        assert_eq!(watch_message(image_message(&image)).unwrap(), Message::Image(image));
        let delta =
            Delta { index: MetadataIndex(9), controller_epoch: ControllerEpoch(3), records: samples() };
        assert_eq!(watch_message(delta_message(&delta)).unwrap(), Message::Delta(delta));
    }

    #[test]
    fn malformed_metadata_is_named() {
        let say = |record: Option<pb::metadata_record::Record>| {
            Record::try_from(pb::MetadataRecord { record, ..Default::default() }).unwrap_err().to_string()
        };
        use pb::metadata_record::Record as P;
        assert_eq!(say(None), "metadata record of an unknown kind: written by a newer version");
        let topic_id = Bytes::from_static(b"short");
        assert_eq!(
            say(Some(P::TopicRemoved(pb::TopicRemoved { topic_id }))),
            "topic_id has 5 bytes instead of 16"
        );
        let mut created = pb::TopicCreated { name: "a/b".into(), topic_id: Bytes::from_static(&[0; 16]) };
        assert_eq!(say(Some(P::TopicCreated(created.clone()))), "bad topic name");
        created.name = "..".into();
        assert_eq!(say(Some(P::TopicCreated(created))), "bad topic name");
        let broker = pb::RegisterBroker {
            incarnation_id: Bytes::from_static(&[0; 16]),
            kafka_port: 70_000,
            ..Default::default()
        };
        assert_eq!(say(Some(P::RegisterBroker(broker))), "kafka_port is 70000");
        let broker = pb::RegisterBroker {
            incarnation_id: Bytes::from_static(&[0; 16]),
            directory_ids: vec![Bytes::from_static(&[1; 16]), Bytes::from_static(&[2; 15])],
            ..Default::default()
        };
        assert_eq!(say(Some(P::RegisterBroker(broker))), "directory_ids has 15 bytes instead of 16");
        let change = pb::ConfigChange { resource: 2, name: "one".into(), ..Default::default() };
        assert_eq!(say(Some(P::ConfigChange(change))), "\"one\" is not a broker id");
        let change = pb::ConfigChange { resource: 9, ..Default::default() };
        assert_eq!(say(Some(P::ConfigChange(change))), "resource is 9");
        let mut lease = pb::ShardLease { owner: Bytes::from_static(&[1; 15]), ..Default::default() };
        assert_eq!(say(Some(P::ShardLease(lease.clone()))), "coordinator kind is 0");
        lease.kind = 2;
        assert_eq!(say(Some(P::ShardLease(lease.clone()))), "coordinator_id has 15 bytes instead of 16");
        lease.producer_epoch = 40_000;
        lease.owner = Bytes::new();
        assert_eq!(say(Some(P::ShardLease(lease))), "producer_epoch is 40000");
        assert!(decode_batch(Bytes::from_static(b"\xff\xff\xff")).is_err());
        assert!(watch_message(pb::WatchMetadataResponse::default()).is_err());
    }
}
