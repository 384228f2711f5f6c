//! A share group in the log. Its members stand in Kafka's schemas; its progress, which Kafka keeps in another topic, has a kind of
//! Semel's own, which Kafka's tools pass over.
//!
//! ```text
//!   kind   key                         value
//!   10     group, member               the member as it described itself
//!   11     group                       group epoch
//!   14     group, member               assignment, member epoch
//!   10000  group, topic id, partition  progress
//! ```

use std::sync::Arc;

use bytes::Bytes;
use semel_kafka_wire::messages::{
    consumer_group_log_keys::ShareProgressKey,
    share_group_log::{
        AssignedPartitions, ShareGroupCurrentMemberAssignmentValue, ShareGroupMemberMetadataValue,
        ShareGroupMetadataValue, ShareProgressValue, StoredBatch,
    },
};
use semel_model::{LeaderEpoch, PartitionIndex, TopicPartition};
use semel_partition::share::{Progress, Run};
use semel_rsm::{Entry, Malformed};

use super::{Change, Current, Member, progress::Kept};
use crate::{
    ids::GroupId,
    machine::Record,
    records::{group_from, group_key, keyed, names, optional, part_from, part_key, read, text, versioned},
};

const MEMBER: i16 = 10;
const EPOCH: i16 = 11;
const CURRENT: i16 = 14;
const PROGRESS: i16 = 10_000;

pub(crate) fn encode(group_id: &GroupId, change: &Change) -> Entry {
    let (key, value) = match change {
        Change::Epoch(epoch) => (
            group_key(EPOCH, group_id),
            epoch.map(|epoch| versioned(0, &ShareGroupMetadataValue { epoch, metadata_hash: 0 })),
        ),
        Change::Member(id, member) => (part_key(MEMBER, group_id, id), member.as_deref().map(member_value)),
        Change::Current(id, now) => (part_key(CURRENT, group_id, id), now.as_deref().map(current_value)),
        Change::Assigned(..) => return Entry::Soft,
        Change::Progress(of, kept) => {
            let key =
                ShareProgressKey { group: text(group_id), topic_id: of.topic, partition: of.partition.0 };
            (keyed(PROGRESS, &key), kept.as_deref().map(progress_value))
        }
    };
    Entry::Plain { key, value }
}

/// `None` for kinds that are not of share groups.
pub(crate) fn decode(kind: i16, key: Bytes, value: Option<Bytes>) -> Result<Option<Record>, Malformed> {
    let (group_id, change) = match kind {
        EPOCH => {
            let epoch = optional(value, |value: ShareGroupMetadataValue| Ok(value.epoch))?;
            (group_from(key)?, Change::Epoch(epoch))
        }
        MEMBER => {
            let (group_id, id) = part_from(key)?;
            (group_id, Change::Member(id, optional(value, member_from)?))
        }
        CURRENT => {
            let (group_id, id) = part_from(key)?;
            (group_id, Change::Current(id, optional(value, current_from)?))
        }
        PROGRESS => {
            let key: ShareProgressKey = read(key, 0)?;
            let of = TopicPartition { topic: key.topic_id, partition: PartitionIndex(key.partition) };
            (GroupId::from(&*key.group), Change::Progress(of, optional(value, progress_from)?))
        }
        _ => return Ok(None),
    };
    Ok(Some(Record::Share(group_id, change)))
}

fn member_value(member: &Member) -> Vec<u8> {
    let value = ShareGroupMemberMetadataValue {
        rack_id: member.rack_id.as_deref().map(text),
        client_id: text(&member.client_id),
        client_host: text(&member.client_host),
        subscribed_topic_names: member.topics.iter().map(|name| text(name)).collect(),
    };
    versioned(0, &value)
}

fn member_from(value: ShareGroupMemberMetadataValue) -> Result<Arc<Member>, Malformed> {
    Ok(Arc::new(Member {
        rack_id: value.rack_id.as_deref().map(Arc::from),
        client_id: Arc::from(&*value.client_id),
        client_host: Arc::from(&*value.client_host),
        topics: names(&value.subscribed_topic_names),
    }))
}

fn current_value(current: &Current) -> Vec<u8> {
    let assigned = current.topics.iter().map(|(topic_id, count)| AssignedPartitions {
        topic_id: *topic_id,
        partitions: (0..*count).collect(),
    });
    let value = ShareGroupCurrentMemberAssignmentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: 0,
        assigned_partitions: assigned.collect(),
    };
    versioned(0, &value)
}

fn current_from(value: ShareGroupCurrentMemberAssignmentValue) -> Result<Arc<Current>, Malformed> {
    let counted = |topic: &AssignedPartitions| {
        (topic.topic_id, i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX))
    };
    Ok(Arc::new(Current {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        topics: value.assigned_partitions.iter().map(counted).collect(),
    }))
}

fn progress_value(kept: &Kept) -> Vec<u8> {
    let batches = kept.progress.runs.iter().map(|run| StoredBatch {
        first_offset: run.first.0,
        last_offset: run.last.0,
        delivery_state: run.delivery_state(),
        delivery_count: run.deliveries,
    });
    let value = ShareProgressValue {
        state_epoch: kept.state_epoch,
        leader_epoch: kept.leader_epoch.0,
        start_offset: kept.progress.start_offset(),
        state_batches: batches.collect(),
    };
    versioned(0, &value)
}

fn progress_from(value: ShareProgressValue) -> Result<Arc<Kept>, Malformed> {
    let run = |one: &StoredBatch| {
        Run::of(one.first_offset, one.last_offset, one.delivery_state, one.delivery_count)
    };
    Ok(Arc::new(Kept {
        state_epoch: value.state_epoch,
        leader_epoch: LeaderEpoch(value.leader_epoch),
        progress: Progress::of(value.start_offset, value.state_batches.iter().map(run)),
    }))
}
