//! A group of KIP-1071 in the log, in Kafka's schemas.
//!
//! ```text
//!   kind  key            value
//!   17    group          group epoch, hash of the topics
//!   19    group, member  the member as it described itself
//!   20    group          epoch of the target assignment
//!   21    group, member  target
//!   22    group, member  current assignment, member epoch
//!   23    group          topology, as a heartbeat has it
//! ```

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use semel_kafka_wire::messages::streams_group_log::{
    StoredEndpoint, StoredTag, StoredTasks, StreamsGroupCurrentMemberAssignmentValue as CurrentValue,
    StreamsGroupMemberMetadataValue as MemberValue, StreamsGroupMetadataValue as EpochValue,
    StreamsGroupTargetAssignmentMemberValue as TargetValue,
    StreamsGroupTargetAssignmentMetadataValue as TargetEpochValue,
};
use semel_model::Millis;
use semel_rsm::{Entry, Malformed};

use super::{Change, Current, Member, Task, Tasks, Topology, by_subtopology, tasks_of};
use crate::{
    consumer::{GroupEpoch, MemberState},
    ids::{GroupId, InstanceId},
    machine::Record,
    records::{group_from, group_key, optional, part_from, part_key, text, versioned},
};

const EPOCH: i16 = 17;
const MEMBER: i16 = 19;
const TARGET_EPOCH: i16 = 20;
const TARGET: i16 = 21;
const CURRENT: i16 = 22;
const TOPOLOGY: i16 = 23;

pub(crate) fn encode(group_id: &GroupId, change: &Change) -> Entry {
    let epoch_value = |epoch: &GroupEpoch| {
        versioned(0, &EpochValue { epoch: epoch.epoch, metadata_hash: epoch.metadata_hash })
    };
    let (key, value) = match change {
        Change::Epoch(epoch) => (group_key(EPOCH, group_id), epoch.as_ref().map(epoch_value)),
        Change::Topology(one) => (group_key(TOPOLOGY, group_id), one.as_deref().map(|one| versioned(0, one))),
        Change::TargetEpoch(epoch) => (
            group_key(TARGET_EPOCH, group_id),
            epoch.map(|assignment_epoch| versioned(0, &TargetEpochValue { assignment_epoch })),
        ),
        Change::Member(id, member) => (part_key(MEMBER, group_id, id), member.as_deref().map(member_value)),
        Change::Target(id, target) => (part_key(TARGET, group_id, id), target.as_deref().map(target_value)),
        Change::Current(id, now) => (part_key(CURRENT, group_id, id), now.as_deref().map(current_value)),
        Change::Soft(_) => return Entry::Soft,
    };
    Entry::Plain { key, value }
}

/// `None` for kinds that are not of this protocol.
pub(crate) fn decode(kind: i16, key: Bytes, value: Option<Bytes>) -> Result<Option<Record>, Malformed> {
    let (group_id, change) = match kind {
        EPOCH => (group_from(key)?, Change::Epoch(optional(value, epoch_from)?)),
        TOPOLOGY => (group_from(key)?, Change::Topology(optional(value, |one: Topology| Ok(Arc::new(one)))?)),
        TARGET_EPOCH => {
            let epoch = optional(value, |value: TargetEpochValue| Ok(value.assignment_epoch))?;
            (group_from(key)?, Change::TargetEpoch(epoch))
        }
        MEMBER | TARGET | CURRENT => {
            let (group_id, id) = part_from(key)?;
            let change = match kind {
                MEMBER => Change::Member(id, optional(value, member_from)?),
                TARGET => Change::Target(id, optional(value, target_from)?),
                _ => Change::Current(id, optional(value, current_from)?),
            };
            (group_id, change)
        }
        _ => return Ok(None),
    };
    Ok(Some(Record::Streams(group_id, change)))
}

fn epoch_from(value: EpochValue) -> Result<GroupEpoch, Malformed> {
    Ok(GroupEpoch { epoch: value.epoch, metadata_hash: value.metadata_hash, reason: Arc::from("") })
}

fn member_value(member: &Member) -> Vec<u8> {
    let tags = member.tags.iter().map(|(key, value)| StoredTag { key: text(key), value: text(value) });
    let value = MemberValue {
        instance_id: member.instance_id.as_deref().map(text),
        rack_id: member.rack_id.as_deref().map(text),
        client_id: text(&member.client_id),
        client_host: text(&member.client_host),
        rebalance_timeout_ms: i32::try_from(member.rebalance_timeout.0).unwrap_or(i32::MAX),
        topology_epoch: member.topology_epoch,
        process_id: text(&member.process_id),
        user_endpoint: member
            .endpoint
            .as_ref()
            .map(|(host, port)| StoredEndpoint { host: text(host), port: *port }),
        client_tags: tags.collect(),
    };
    versioned(0, &value)
}

fn member_from(value: MemberValue) -> Result<Arc<Member>, Malformed> {
    Ok(Arc::new(Member {
        instance_id: value.instance_id.as_deref().map(InstanceId::from),
        rack_id: value.rack_id.as_deref().map(Arc::from),
        client_id: Arc::from(&*value.client_id),
        client_host: Arc::from(&*value.client_host),
        rebalance_timeout: Millis(value.rebalance_timeout_ms.into()),
        topology_epoch: value.topology_epoch,
        process_id: Arc::from(&*value.process_id),
        endpoint: value.user_endpoint.map(|one| (Arc::from(&*one.host), one.port)),
        tags: value.client_tags.iter().map(|tag| (Arc::from(&*tag.key), Arc::from(&*tag.value))).collect(),
    }))
}

fn listed(tasks: &BTreeSet<Task>, since: Option<&BTreeMap<Task, i32>>) -> Vec<StoredTasks> {
    let parts = by_subtopology(tasks).into_iter().map(|(id, partitions)| StoredTasks {
        assignment_epochs: since.map(|since| {
            tasks_of(&id, partitions.clone()).map(|task| since.get(&task).copied().unwrap_or(0)).collect()
        }),
        subtopology_id: text(&id),
        partitions,
    });
    parts.collect()
}

fn each(listed: &[StoredTasks]) -> impl Iterator<Item = Task> {
    listed.iter().flat_map(|part| tasks_of(&part.subtopology_id, part.partitions.iter().copied()))
}

fn tasks_from(active: &[StoredTasks], standby: &[StoredTasks]) -> Tasks {
    Tasks { active: each(active).collect(), standby: each(standby).collect() }
}

fn target_value(target: &Tasks) -> Vec<u8> {
    let (active_tasks, standby_tasks) = (listed(&target.active, None), listed(&target.standby, None));
    versioned(0, &TargetValue { active_tasks, standby_tasks, warmup_tasks: Vec::new() })
}

fn target_from(value: TargetValue) -> Result<Arc<Tasks>, Malformed> {
    Ok(Arc::new(tasks_from(&value.active_tasks, &value.standby_tasks)))
}

/// Kafka's numbers for them begin with 1.
const STATES: [MemberState; 3] =
    [MemberState::Stable, MemberState::UnrevokedPartitions, MemberState::UnreleasedPartitions];

fn current_value(current: &Current) -> Vec<u8> {
    let value = CurrentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: (1..).zip(STATES).find(|(_, state)| *state == current.state).map_or(0, |(number, _)| number),
        active_tasks: listed(&current.assigned.active, Some(&current.since)),
        standby_tasks: listed(&current.assigned.standby, None),
        active_tasks_pending_revocation: listed(&current.revoking.active, Some(&current.since)),
        standby_tasks_pending_revocation: listed(&current.revoking.standby, None),
        ..CurrentValue::default()
    };
    versioned(0, &value)
}

fn current_from(value: CurrentValue) -> Result<Arc<Current>, Malformed> {
    let state = (1..).zip(STATES).find(|(number, _)| *number == value.state).map(|(_, state)| state);
    let active = value.active_tasks.iter().chain(&value.active_tasks_pending_revocation);
    let since = active.flat_map(|part| {
        let epochs =
            part.assignment_epochs.iter().flatten().copied().chain(std::iter::repeat(value.member_epoch));
        each(std::slice::from_ref(part)).zip(epochs)
    });
    Ok(Arc::new(Current {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: state.ok_or_else(|| Malformed(format!("a member in state {}", value.state)))?,
        assigned: tasks_from(&value.active_tasks, &value.standby_tasks),
        revoking: tasks_from(&value.active_tasks_pending_revocation, &value.standby_tasks_pending_revocation),
        since: since.collect(),
    }))
}
