//! The pointers of tiered partitions, to and from their stored and sent form.

use semel_metadata::{
    Record,
    tier::{ChangeTiers, TierChange, TierPointer},
};
use semel_model::{BrokerId, LeaderEpoch, MetadataIndex, Offset, Timestamp, TopicPartition};

use crate::{
    internal::v1::{
        self as pb,
        change_tiers_request::{Partition, partition::Change},
    },
    metadata::{MalformedMetadata, partition_id, topic_id_bytes},
};

impl From<&TierPointer> for pb::TierPointer {
    fn from(pointer: &TierPointer) -> Self {
        Self {
            sequence: pointer.sequence,
            start: pointer.start.0,
            end: pointer.end.0,
            last_epoch: pointer.last_epoch.0,
            first_epoch: pointer.first_epoch.0,
            bytes: pointer.bytes,
            max_timestamp: pointer.max_timestamp.0,
            manifest: pointer.manifest.as_deref().map(str::to_owned),
            incarnation: pointer.incarnation.0,
        }
    }
}

impl From<pb::TierPointer> for TierPointer {
    fn from(pointer: pb::TierPointer) -> Self {
        Self {
            sequence: pointer.sequence,
            start: Offset(pointer.start),
            end: Offset(pointer.end),
            last_epoch: LeaderEpoch(pointer.last_epoch),
            first_epoch: LeaderEpoch(pointer.first_epoch),
            bytes: pointer.bytes,
            max_timestamp: Timestamp(pointer.max_timestamp),
            manifest: pointer.manifest.map(Into::into),
            incarnation: MetadataIndex(pointer.incarnation),
        }
    }
}

pub(crate) fn encode(id: TopicPartition, pointer: Option<&TierPointer>) -> pb::TierRecord {
    pb::TierRecord {
        topic_id: topic_id_bytes(id.topic),
        partition: id.partition.0,
        pointer: pointer.map(Into::into),
    }
}

pub(crate) fn decode(record: pb::TierRecord) -> Result<Record, MalformedMetadata> {
    Ok(Record::Tier(partition_id(&record.topic_id, record.partition)?, record.pointer.map(Into::into)))
}

impl From<ChangeTiers> for pb::ChangeTiersRequest {
    fn from(request: ChangeTiers) -> Self {
        let partitions = request.changes.into_iter().map(|(id, leader_epoch, change)| {
            let (from, change) = match change {
                TierChange::Move { from, to } => (from, Change::MoveTo((&to).into())),
                TierChange::DeleteBefore(offset) => (0, Change::DeleteBefore(offset.0)),
                TierChange::Forget => (0, Change::Forget(true)),
            };
            Partition {
                topic_id: topic_id_bytes(id.topic),
                partition: id.partition.0,
                leader_epoch: leader_epoch.0,
                from,
                change: Some(change),
            }
        });
        Self { broker: request.broker.0, partitions: partitions.collect() }
    }
}

impl TryFrom<pb::ChangeTiersRequest> for ChangeTiers {
    type Error = MalformedMetadata;

    fn try_from(request: pb::ChangeTiersRequest) -> Result<Self, MalformedMetadata> {
        let mut changes = Vec::with_capacity(request.partitions.len());
        for one in request.partitions {
            let change = match one
                .change
                .ok_or(MalformedMetadata::Missing { message: "ChangeTiersRequest", field: "change" })?
            {
                Change::MoveTo(to) => TierChange::Move { from: one.from, to: to.into() },
                Change::DeleteBefore(offset) => TierChange::DeleteBefore(Offset(offset)),
                Change::Forget(_) => TierChange::Forget,
            };
            changes.push((
                partition_id(&one.topic_id, one.partition)?,
                LeaderEpoch(one.leader_epoch),
                change,
            ));
        }
        Ok(Self { broker: BrokerId(request.broker), changes })
    }
}
