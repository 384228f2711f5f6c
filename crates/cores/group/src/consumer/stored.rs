//! A group in the log, in Kafka's schemas: its epoch, its members, their targets and what they have, each under its key.
//!
//! ```text
//!   kind  key                value
//!   3     group              group epoch, hash of the subscribed topics
//!   4     group              topics' partitions: written until Kafka 4.0, passed over here
//!   5     group, member      the member as it described itself
//!   6     group              epoch of the target assignment
//!   7     group, member      target
//!   8     group, member      current assignment, member epoch
//!   16    group, expression  the topics it stands for
//! ```

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use semel_kafka_wire::messages::consumer_group_log::{
    ClassicMemberMetadata, ClassicProtocol, ConsumerGroupCurrentMemberAssignmentValue,
    ConsumerGroupMemberMetadataValue, ConsumerGroupMetadataValue, ConsumerGroupRegularExpressionValue,
    ConsumerGroupTargetAssignmentMemberValue, ConsumerGroupTargetAssignmentMetadataValue, CurrentPartitions,
    TargetPartitions,
};
use semel_model::{MetadataIndex, Millis, PartitionIndex, Timestamp, TopicId, TopicPartition};
use semel_rsm::{Entry, Malformed};

use super::{
    Change, ClassicMember, ConsumerGroup, Current, GroupEpoch, Member, MemberState, Record, Resolved,
    TargetEpoch, assignor::Partitions,
};
use crate::{
    ids::{GroupId, InstanceId},
    records::{group_from, group_key, names, optional, part_from, part_key, text, versioned},
};

const EPOCH: i16 = 3;
const MEMBER: i16 = 5;
const TARGET_EPOCH: i16 = 6;
const TARGET: i16 = 7;
const CURRENT: i16 = 8;
const REGEX: i16 = 16;

/// The record's stored form.
#[must_use]
pub fn encode(record: &Record) -> Entry {
    let of_group = |kind| group_key(kind, &record.group_id);
    let of_part = |kind, part: &str| part_key(kind, &record.group_id, part);
    let (key, value) = match &record.change {
        Change::Epoch(epoch) => (of_group(EPOCH), Some(epoch_value(epoch))),
        Change::Removed => (of_group(EPOCH), None),
        Change::Member(id, member) => (of_part(MEMBER, id), member.as_deref().map(member_value)),
        Change::Regex(regex, resolved) => (of_part(REGEX, regex), resolved.as_deref().map(regex_value)),
        Change::TargetEpoch(epoch) => (of_group(TARGET_EPOCH), epoch.as_ref().map(target_epoch_value)),
        Change::Target(id, target) => (of_part(TARGET, id), target.as_deref().map(target_value)),
        Change::Current(id, current) => (of_part(CURRENT, id), current.as_deref().map(current_value)),
        Change::Seen(_) => return Entry::Soft,
    };
    Entry::Plain { key, value }
}

/// The record of a key (behind its kind) and value; `None` for kinds that are not of this protocol.
///
/// Errors: [`Malformed`].
pub fn decode(kind: i16, key: Bytes, value: Option<Bytes>) -> Result<Option<Record>, Malformed> {
    let (group_id, change) = match kind {
        EPOCH => (group_from(key)?, optional(value, epoch_from)?.map_or(Change::Removed, Change::Epoch)),
        TARGET_EPOCH => (group_from(key)?, Change::TargetEpoch(optional(value, target_epoch_from)?)),
        MEMBER | TARGET | CURRENT | REGEX => {
            let (group_id, id) = part_from(key)?;
            let change = match kind {
                MEMBER => Change::Member(id, optional(value, member_from)?.map(Arc::new)),
                TARGET => Change::Target(id, optional(value, target_from)?.map(Arc::new)),
                CURRENT => Change::Current(id, optional(value, current_from)?.map(Arc::new)),
                _ => Change::Regex(id.0, optional(value, regex_from)?.map(Arc::new)),
            };
            (group_id, change)
        }
        _ => return Ok(None),
    };
    Ok(Some(Record { group_id, change }))
}

impl ConsumerGroup {
    /// Records that rebuild the stored part of the group.
    pub(crate) fn snapshot(&self, group_id: &GroupId) -> Vec<Record> {
        let epoch = GroupEpoch { reason: Arc::from(""), ..self.epoch.clone() };
        let target_epoch = (self.target_epoch != TargetEpoch::default()).then_some(self.target_epoch);
        let changes = [Change::Epoch(epoch), Change::TargetEpoch(target_epoch)].into_iter();
        let members =
            self.members.iter().map(|(id, member)| Change::Member(id.clone(), Some(member.clone())));
        let regexes =
            self.regexes.iter().map(|(regex, found)| Change::Regex(regex.clone(), Some(found.clone())));
        let targets =
            self.targets.iter().map(|(id, target)| Change::Target(id.clone(), Some(target.clone())));
        let currents =
            self.currents.iter().map(|(id, current)| Change::Current(id.clone(), Some(current.clone())));
        let changes = changes.chain(members).chain(regexes).chain(targets).chain(currents);
        changes.map(|change| Record { group_id: group_id.clone(), change }).collect()
    }
}

fn epoch_value(epoch: &GroupEpoch) -> Vec<u8> {
    versioned(0, &ConsumerGroupMetadataValue { epoch: epoch.epoch, metadata_hash: epoch.metadata_hash })
}

fn epoch_from(value: ConsumerGroupMetadataValue) -> Result<GroupEpoch, Malformed> {
    Ok(GroupEpoch { epoch: value.epoch, metadata_hash: value.metadata_hash, reason: Arc::from("") })
}

fn target_epoch_value(epoch: &TargetEpoch) -> Vec<u8> {
    let value = ConsumerGroupTargetAssignmentMetadataValue {
        assignment_epoch: epoch.epoch,
        assignment_timestamp: epoch.at.0,
    };
    versioned(0, &value)
}

fn target_epoch_from(value: ConsumerGroupTargetAssignmentMetadataValue) -> Result<TargetEpoch, Malformed> {
    Ok(TargetEpoch { epoch: value.assignment_epoch, at: Timestamp(value.assignment_timestamp) })
}

fn member_value(member: &Member) -> Vec<u8> {
    let millis = |span: Millis| i32::try_from(span.0).unwrap_or(i32::MAX);
    let classic = member.classic.as_ref().map(|classic| ClassicMemberMetadata {
        session_timeout_ms: millis(classic.session_timeout),
        supported_protocols: classic
            .protocols
            .iter()
            .map(|(name, metadata)| ClassicProtocol { name: text(name), metadata: metadata.clone() })
            .collect(),
    });
    let value = ConsumerGroupMemberMetadataValue {
        instance_id: member.instance_id.as_deref().map(text),
        rack_id: member.rack_id.as_deref().map(text),
        client_id: text(&member.client_id),
        client_host: text(&member.client_host),
        subscribed_topic_names: member.topics.iter().map(|name| text(name)).collect(),
        // Kafka writes none as an empty one.
        subscribed_topic_regex: Some(text(member.regex.as_deref().unwrap_or_default())),
        rebalance_timeout_ms: millis(member.rebalance_timeout),
        server_assignor: member.assignor.as_deref().map(text),
        classic_member_metadata: classic,
    };
    versioned(0, &value)
}

fn member_from(value: ConsumerGroupMemberMetadataValue) -> Result<Member, Malformed> {
    let classic = value.classic_member_metadata.map(|classic| ClassicMember {
        session_timeout: Millis(classic.session_timeout_ms.into()),
        protocols: classic
            .supported_protocols
            .into_iter()
            .map(|protocol| (Arc::from(&*protocol.name), protocol.metadata))
            .collect(),
    });
    Ok(Member {
        instance_id: value.instance_id.as_deref().map(InstanceId::from),
        rack_id: value.rack_id.as_deref().map(Arc::from),
        client_id: Arc::from(&*value.client_id),
        client_host: Arc::from(&*value.client_host),
        topics: names(&value.subscribed_topic_names),
        regex: value.subscribed_topic_regex.as_deref().filter(|regex| !regex.is_empty()).map(Arc::from),
        rebalance_timeout: Millis(value.rebalance_timeout_ms.into()),
        assignor: value.server_assignor.as_deref().map(Arc::from),
        classic,
    })
}

fn regex_value(resolved: &Resolved) -> Vec<u8> {
    let value = ConsumerGroupRegularExpressionValue {
        topics: resolved.topics.iter().map(|name| text(name)).collect(),
        version: i64::try_from(resolved.version.0).unwrap_or(i64::MAX),
        timestamp: resolved.at.0,
    };
    versioned(0, &value)
}

fn regex_from(value: ConsumerGroupRegularExpressionValue) -> Result<Resolved, Malformed> {
    Ok(Resolved {
        topics: names(&value.topics),
        version: MetadataIndex(value.version.try_into().unwrap_or(0)),
        at: Timestamp(value.timestamp),
    })
}

fn target_value(target: &Partitions) -> Vec<u8> {
    let topic_partitions = by_topic(target.iter().map(|of| (of, ()))).into_iter();
    let topic_partitions = topic_partitions.map(|(topic_id, partitions)| TargetPartitions {
        topic_id,
        partitions: partitions.into_iter().map(|(partition, ())| partition).collect(),
    });
    versioned(0, &ConsumerGroupTargetAssignmentMemberValue { topic_partitions: topic_partitions.collect() })
}

fn target_from(value: ConsumerGroupTargetAssignmentMemberValue) -> Result<Partitions, Malformed> {
    let partitions =
        value.topic_partitions.into_iter().flat_map(|TargetPartitions { topic_id, partitions }| {
            partitions.into_iter().map(move |partition| of(topic_id, partition))
        });
    Ok(partitions.collect())
}

fn current_value(current: &Current) -> Vec<u8> {
    let partitions = |partitions: &BTreeMap<TopicPartition, i32>| {
        let topics = by_topic(partitions.iter().map(|(of, since)| (of, *since))).into_iter();
        let topics = topics.map(|(topic_id, partitions)| {
            let (partitions, assignment_epochs) = partitions.into_iter().unzip();
            CurrentPartitions { topic_id, partitions, assignment_epochs }
        });
        topics.collect()
    };
    let value = ConsumerGroupCurrentMemberAssignmentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: match current.state {
            MemberState::Stable => 0,
            MemberState::UnrevokedPartitions => 1,
            MemberState::UnreleasedPartitions => 2,
        },
        assigned_partitions: partitions(&current.assigned),
        partitions_pending_revocation: partitions(&current.revoking),
    };
    versioned(0, &value)
}

fn current_from(value: ConsumerGroupCurrentMemberAssignmentValue) -> Result<Current, Malformed> {
    let epoch = value.member_epoch;
    let partitions = |topics: Vec<CurrentPartitions>| -> BTreeMap<TopicPartition, i32> {
        let topics = topics.into_iter().flat_map(|topic| {
            // Without epochs, from an older version: only commits of the present epoch are good.
            let mut epochs = topic.assignment_epochs.into_iter();
            let topic_id = topic.topic_id;
            let since = topic
                .partitions
                .into_iter()
                .map(move |partition| (partition, epochs.next().unwrap_or(epoch)));
            since.map(move |(partition, since)| (of(topic_id, partition), since))
        });
        topics.collect()
    };
    let state = match value.state {
        0 => MemberState::Stable,
        1 => MemberState::UnrevokedPartitions,
        2 => MemberState::UnreleasedPartitions,
        other => return Err(Malformed(format!("state {other} of a group's member"))),
    };
    Ok(Current {
        epoch,
        previous_epoch: value.previous_member_epoch,
        state,
        assigned: partitions(value.assigned_partitions),
        revoking: partitions(value.partitions_pending_revocation),
    })
}

fn by_topic<'a, T>(
    partitions: impl Iterator<Item = (&'a TopicPartition, T)>,
) -> Vec<(TopicId, Vec<(i32, T)>)> {
    let mut topics: Vec<(TopicId, Vec<(i32, T)>)> = Vec::new();
    for (of, value) in partitions {
        match topics.last_mut() {
            Some((topic, partitions)) if *topic == of.topic => partitions.push((of.partition.0, value)),
            Some(_) | None => topics.push((of.topic, vec![(of.partition.0, value)])),
        }
    }
    topics
}

fn of(topic: TopicId, partition: i32) -> TopicPartition {
    TopicPartition { topic, partition: PartitionIndex(partition) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(hex: &str) -> Vec<u8> {
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
    }

    /// Written by Apache Kafka 4.4.0, one of each kind.
    #[test]
    fn kafkas_records_are_read_and_written_as_kafka_does() {
        let topic = "dac0665e5ac64bfe92eba3df961b423a";
        let partitions = "0500000000000000010000000200000003";
        let current =
            format!("000000000002000000000002{topic}{partitions}01001105{}0100", "00000002".repeat(4));
        for (key, value) in [
            ("00030004732d6b31", "000000000002010008d80f8ace7f2f6f68"),
            ("00060004732d6b31", "000000000002010008000001a282a9da5f"),
            ("00070004732d6b3100016d", &format!("000002{topic}{partitions}0000")),
            ("00080004732d6b3100016d", &current),
            ("00100001720003742e2a", "0000020274000000000000025e000001a282abfc1800"),
        ] {
            let mut rest = Bytes::from(bytes(key));
            let kind = crate::records::version_of(&mut rest, "key").unwrap();
            let record = decode(kind, rest, Some(bytes(value).into())).unwrap().unwrap();
            assert_eq!(
                encode(&record),
                Entry::Plain { key: bytes(key), value: Some(bytes(value)) },
                "{record:?}"
            );
        }
    }

    /// Kafka writes the missing classic part of a member; here it is left out, which means the same.
    #[test]
    fn a_member_is_read_with_or_without_its_empty_part() {
        let member = "000002690002630b2f3132372e302e302e3102027401000027100001000100";
        let key = Bytes::from(bytes("0004732d6b3100016d"));
        let record = decode(MEMBER, key.clone(), Some(bytes(member).into())).unwrap().unwrap();
        let Entry::Plain { value: Some(value), .. } = encode(&record) else { panic!("{record:?}") };
        assert_eq!(
            value,
            bytes(member.strip_suffix("01000100").unwrap()).into_iter().chain([0]).collect::<Vec<_>>()
        );
        assert_eq!(decode(MEMBER, key, Some(value.into())).unwrap().unwrap(), record);
    }
}
