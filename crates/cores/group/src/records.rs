//! The state in the log: records of `__consumer_offsets` in Kafka's own schemas, so that Kafka's tools print them.
//!
//! ```text
//!   key:   int16 kind │ fields, never flexible          value: int16 version │ fields (flexible from version 4)
//!          0, 1 offset of a group in a partition                0 to 4; 4 is written, 1 if the client gave a retention
//!          2    classic group                                   0 to 4; 3 is written, as Kafka 4.4 does
//!          3…8, 16 groups of KIP-848 (`consumer`)
//!          10…14, 10000 share groups (`share`)
//!          17…23 groups of KIP-1071 (`streams`)
//! ```
//!
//! Other kinds are passed over.

use std::sync::Arc;

use bytes::Bytes;
use semel_kafka_wire::{
    KString, Message, decode_body, encode_body,
    messages::{
        consumer_group_log_keys::GroupPartKey,
        group_log::{GroupLogMember, GroupMetadataKey, GroupMetadataValue, GroupOffsetKey, GroupOffsetValue},
    },
};
use semel_model::{LeaderEpoch, Millis, Offset, PartitionIndex, Timestamp};
use semel_rsm::{Entry, Malformed, Stored};

use crate::{
    classic::{ClassicGroup, ClassicState, Member, Waiting},
    consumer,
    ids::{GroupId, InstanceId, MemberId},
    machine::{Group, GroupState, Record},
    offsets::{CommittedOffset, PartitionKey, transaction::Ended},
    share, streams,
};

const OFFSET_KINDS: std::ops::RangeInclusive<i16> = 0..=1;
const CLASSIC_KIND: i16 = 2;
/// The newest, with topic ids.
const OFFSET_VERSION: i16 = 4;
/// The only one that can say when an offset goes.
const OFFSET_VERSION_WITH_EXPIRY: i16 = 1;
const CLASSIC_VERSION: i16 = 3;
/// The newest that Kafka 4.4 reads.
const VERSION_MAX: i16 = 4;

impl Stored for Group {
    fn encode(record: &Record) -> Entry {
        match record {
            Record::Classic { group_id, group, stored: true } => Entry::Plain {
                key: group_key(CLASSIC_KIND, group_id),
                value: Some(versioned(CLASSIC_VERSION, &classic_value(group))),
            },
            Record::ClassicRemoved(group_id) => {
                Entry::Plain { key: group_key(CLASSIC_KIND, group_id), value: None }
            }
            Record::Offset { key, offset } => {
                Entry::Plain { key: offset_key(key), value: offset.as_deref().map(offset_value) }
            }
            Record::TxnOffset { producer_id, producer_epoch, key, offset } => Entry::InTransaction {
                producer_id: *producer_id,
                producer_epoch: *producer_epoch,
                key: offset_key(key),
                value: Some(offset_value(offset)),
            },
            Record::TxnEnded(ended) => Entry::Marker {
                producer_id: ended.producer_id,
                producer_epoch: ended.producer_epoch,
                coordinator_epoch: ended.coordinator_epoch,
                committed: ended.committed,
            },
            Record::Consumer(record) => consumer::encode(record),
            Record::Streams(group_id, change) => streams::encode(group_id, change),
            Record::Share(group_id, change) => share::encode(group_id, change),
            Record::Classic { stored: false, .. }
            | Record::Verifying(..)
            | Record::Ordered(..)
            | Record::ExpiryChecked(..)
            | Record::History(..)
            | Record::Configured(_)
            | Record::Image(_) => Entry::Soft,
        }
    }

    fn decode(entry: Entry) -> Result<Option<Record>, Malformed> {
        match entry {
            Entry::Soft => Ok(None),
            Entry::Plain { key, value } => decode_plain(key, value),
            Entry::InTransaction { producer_id, producer_epoch, key, value } => {
                Ok(match decode_plain(key, value)? {
                    Some(Record::Offset { key, offset: Some(offset) }) => {
                        Some(Record::TxnOffset { producer_id, producer_epoch, key, offset })
                    }
                    // Nothing else is written in transactions.
                    _ => None,
                })
            }
            Entry::Marker { producer_id, producer_epoch, coordinator_epoch, committed } => {
                let transaction_start = Timestamp::NONE;
                let ended =
                    Ended { producer_id, producer_epoch, coordinator_epoch, committed, transaction_start };
                Ok(Some(Record::TxnEnded(ended)))
            }
        }
    }

    fn snapshot(&self) -> Vec<Record> {
        let classic = self.stored.iter().map(|(group_id, group)| {
            // As a new owner would read it: what was only in memory then is left out.
            Record::Classic { group_id: group_id.clone(), group: Arc::new(group.loaded()), stored: true }
        });
        let others = self.groups.iter().flat_map(|(group_id, group)| match group {
            GroupState::Classic(_) => Vec::new(),
            GroupState::Consumer(group) => {
                group.snapshot(group_id).into_iter().map(Record::Consumer).collect()
            }
            GroupState::Streams(group) => group.snapshot(group_id),
            GroupState::Share(group) => group.snapshot(group_id),
        });
        let progress = self.progress.iter().map(|((group_id, of), kept)| {
            Record::Share(group_id.clone(), share::Change::Progress(*of, Some(kept.clone())))
        });
        classic.chain(others).chain(progress).chain(self.offsets.snapshot()).collect()
    }
}

fn decode_plain(key: Vec<u8>, value: Option<Vec<u8>>) -> Result<Option<Record>, Malformed> {
    let mut key = Bytes::from(key);
    let kind = version_of(&mut key, "key")?;
    if OFFSET_KINDS.contains(&kind) {
        let key: GroupOffsetKey = read(key, 0)?;
        let key = PartitionKey {
            group_id: GroupId::from(&*key.group),
            topic: (&*key.topic).into(),
            partition: PartitionIndex(key.partition),
        };
        let offset = value.map(|value| offset_from(Bytes::from(value))).transpose()?;
        return Ok(Some(Record::Offset { key, offset: offset.map(Arc::new) }));
    }
    if kind == CLASSIC_KIND {
        let group_id = group_from(key)?;
        return Ok(Some(match value {
            Some(value) => {
                let group = Arc::new(classic_from(Bytes::from(value))?);
                Record::Classic { group_id, group, stored: true }
            }
            None => Record::ClassicRemoved(group_id),
        }));
    }
    let value = value.map(Bytes::from);
    let consumer = consumer::decode(kind, key.clone(), value.clone())?.map(Record::Consumer);
    Ok(consumer.or(streams::decode(kind, key.clone(), value.clone())?).or(share::decode(kind, key, value)?))
}

fn offset_key(key: &PartitionKey) -> Vec<u8> {
    let message =
        GroupOffsetKey { group: text(&key.group_id), topic: text(&key.topic), partition: key.partition.0 };
    keyed(*OFFSET_KINDS.end(), &message)
}

fn offset_value(offset: &CommittedOffset) -> Vec<u8> {
    let version = if offset.expire_timestamp.is_some() { OFFSET_VERSION_WITH_EXPIRY } else { OFFSET_VERSION };
    let message = GroupOffsetValue {
        offset: offset.offset.0,
        leader_epoch: offset.leader_epoch.0,
        metadata: text(&offset.metadata),
        commit_timestamp: offset.commit_timestamp.0,
        expire_timestamp: offset.expire_timestamp.map_or(-1, |at| at.0),
        topic_id: offset.topic_id,
    };
    versioned(version, &message)
}

fn offset_from(mut value: Bytes) -> Result<CommittedOffset, Malformed> {
    let version = version_of(&mut value, "value")?;
    let value: GroupOffsetValue = read(value, version)?;
    Ok(CommittedOffset {
        offset: Offset(value.offset),
        leader_epoch: LeaderEpoch(value.leader_epoch),
        metadata: (&*value.metadata).into(),
        commit_timestamp: Timestamp(value.commit_timestamp),
        expire_timestamp: (value.expire_timestamp >= 0).then_some(Timestamp(value.expire_timestamp)),
        topic_id: value.topic_id,
    })
}

fn classic_value(group: &ClassicGroup) -> GroupMetadataValue {
    let millis = |span: Millis| i32::try_from(span.0).unwrap_or(i32::MAX);
    let members = group.members.iter().map(|member| GroupLogMember {
        member_id: text(&member.id),
        group_instance_id: member.instance_id.as_deref().map(text),
        client_id: text(&member.client_id),
        client_host: text(&member.client_host),
        rebalance_timeout: millis(member.rebalance_timeout),
        session_timeout: millis(member.session_timeout),
        subscription: member.metadata(group.protocol.as_deref()),
        assignment: member.assignment.clone(),
    });
    GroupMetadataValue {
        protocol_type: group.protocol_type.as_deref().map(text).unwrap_or_default(),
        generation: group.generation,
        protocol: group.protocol.as_deref().map(text),
        leader: group.leader.as_deref().map(text),
        current_state_timestamp: group.state_since.0,
        members: members.collect(),
    }
}

fn classic_from(mut value: Bytes) -> Result<ClassicGroup, Malformed> {
    let version = version_of(&mut value, "value")?;
    let value: GroupMetadataValue = read(value, version)?;
    let protocol: Option<Arc<str>> = value.protocol.as_deref().map(Into::into);
    let mut group = ClassicGroup {
        protocol_type: Some(&*value.protocol_type).filter(|name| !name.is_empty()).map(Into::into),
        generation: value.generation,
        protocol: protocol.clone(),
        leader: value.leader.as_deref().map(MemberId::from),
        state_since: Timestamp(value.current_state_timestamp),
        state: if value.members.is_empty() { ClassicState::Empty } else { ClassicState::Stable },
        ..ClassicGroup::new()
    };
    for member in value.members {
        let session_timeout = Millis(member.session_timeout.into());
        // Version 0 had no time of its own for rebalances.
        let rebalance_timeout =
            if version == 0 { session_timeout } else { Millis(member.rebalance_timeout.into()) };
        let protocols = protocol.iter().map(|protocol| (protocol.clone(), member.subscription.clone()));
        group.insert(Member {
            id: MemberId::from(&*member.member_id),
            instance_id: member.group_instance_id.as_deref().map(InstanceId::from),
            client_id: (&*member.client_id).into(),
            client_host: (&*member.client_host).into(),
            rebalance_timeout,
            session_timeout,
            protocols: protocols.collect(),
            assignment: member.assignment,
            waiting: Waiting::No,
            is_new: false,
            knows_id: true,
            has_synced: true,
        });
    }
    Ok(group)
}

impl ClassicGroup {
    /// The group as its record says it.
    fn loaded(&self) -> Self {
        let mut group = Self { pending: imbl::OrdSet::new(), initial_delay: None, ..self.clone() };
        group.rebalance_reason = Arc::from("");
        for member in &mut group.members {
            let protocol = group.protocol.as_deref();
            let is_loaded =
                member.protocols.len() == 1 && member.has_synced && !member.is_new && member.knows_id;
            if is_loaded && member.waiting == Waiting::No {
                continue;
            }
            let metadata = member.metadata(protocol);
            let member = Arc::make_mut(member);
            member.protocols =
                group.protocol.iter().map(|protocol| (protocol.clone(), metadata.clone())).collect();
            (member.waiting, member.is_new) = (Waiting::No, false);
            (member.knows_id, member.has_synced) = (true, true);
        }
        group
    }
}

/// The key of something that a group has once.
pub(crate) fn group_key(kind: i16, group_id: &GroupId) -> Vec<u8> {
    keyed(kind, &GroupMetadataKey { group: text(group_id) })
}

/// Behind its kind.
pub(crate) fn group_from(key: Bytes) -> Result<GroupId, Malformed> {
    Ok(GroupId::from(&*read::<GroupMetadataKey>(key, 0)?.group))
}

/// The key of something that a group has for each member, or for each expression.
pub(crate) fn part_key(kind: i16, group_id: &GroupId, part: &str) -> Vec<u8> {
    keyed(kind, &GroupPartKey { group: text(group_id), part: text(part) })
}

/// Behind its kind.
pub(crate) fn part_from(key: Bytes) -> Result<(GroupId, MemberId), Malformed> {
    let key: GroupPartKey = read(key, 0)?;
    Ok((GroupId::from(&*key.group), MemberId::from(&*key.part)))
}

/// A value of which there is only version 0, or a tombstone.
pub(crate) fn optional<M: Message, T>(
    value: Option<Bytes>,
    from: impl FnOnce(M) -> Result<T, Malformed>,
) -> Result<Option<T>, Malformed> {
    let Some(mut value) = value else { return Ok(None) };
    let version = version_of(&mut value, "value")?;
    if version != 0 {
        return Err(Malformed(format!(
            "{} version {version}: from a newer version of this software",
            M::NAME
        )));
    }
    from(read(value, version)?).map(Some)
}

/// In order and each once, whoever wrote them.
pub(crate) fn names(names: &[KString]) -> Arc<[Arc<str>]> {
    let mut names: Vec<Arc<str>> = names.iter().map(|name| Arc::from(&**name)).collect();
    names.sort_unstable();
    names.dedup();
    names.into()
}

/// A key of this kind. Keys are never flexible.
pub(crate) fn keyed(kind: i16, message: &impl Message) -> Vec<u8> {
    prefixed(kind, message, 0)
}

/// A value in this version.
pub(crate) fn versioned(version: i16, message: &impl Message) -> Vec<u8> {
    prefixed(version, message, version)
}

fn prefixed(prefix: i16, message: &impl Message, version: i16) -> Vec<u8> {
    // A request with a longer string than the log's was refused (`bounds.rs`).
    let body = encode_body(message, version).expect("the protocol's strings fit the log's");
    [&prefix.to_be_bytes()[..], &body].concat()
}

/// Takes the leading int16 off. Errors: [`Malformed`].
pub(crate) fn version_of(bytes: &mut Bytes, what: &str) -> Result<i16, Malformed> {
    match bytes.split_at_checked(2) {
        Some((&[high, low], _)) => {
            let _ = bytes.split_to(2);
            Ok(i16::from_be_bytes([high, low]))
        }
        Some(_) | None => Err(Malformed(format!("a {what} without a version"))),
    }
}

/// Reads the rest. A version newer than any known here is an error: it may mean anything. Errors: [`Malformed`].
pub(crate) fn read<M: Message>(bytes: Bytes, version: i16) -> Result<M, Malformed> {
    if version > VERSION_MAX {
        return Err(Malformed(format!(
            "{} version {version}: from a newer version of this software",
            M::NAME
        )));
    }
    decode_body(bytes, version).map_err(|error| Malformed(format!("{}: {error}", M::NAME)))
}

pub(crate) fn text(text: &str) -> KString {
    KString::from_utf8(Bytes::copy_from_slice(text.as_bytes())).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::fmt::Write;

    use expect_test::expect;

    use super::*;
    use crate::{Config, testing::World};

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().fold(String::new(), |mut hex, byte| {
            write!(hex, "{byte:02x}").unwrap();
            hex
        })
    }

    /// Kafka 4.4's `kafka-dump-log --offsets-decoder` prints each of these with all its fields.
    #[test]
    fn the_log_is_as_kafka_reads_it() {
        let mut world = World::new(Config::default());
        world.run(
            "
            topics t
            a join i=1
            wait 3000
            a sync all
            a commit t-0=5
            txn 7 e=3 a t-1=9
            commit-txn 7 e=3
            a leave
            commit t-2=1 keep=5000
            forget t-0
            ",
        );
        let mut text = String::new();
        for entry in &world.log {
            match entry {
                Entry::Plain { key, value } | Entry::InTransaction { key, value, .. } => {
                    writeln!(text, "{} = {}", hex(key), value.as_deref().map_or("deleted".into(), hex))
                        .unwrap();
                }
                other => writeln!(text, "{other:?}").unwrap(),
            }
        }
        expect![[r#"
            0002000167 = 00030008636f6e73756d657200000001000572616e67650026312d30303030303030312d303030302d383030302d383030302d30303030303030303030303400000000000f4df8000000010026312d30303030303030312d303030302d383030302d383030302d303030303030303030303034000131000161000a2f3132372e302e302e3100000fa00000271000000011000100000001000174ffffffff000000000000000b302c312c322c332c342c35
            000100016700017400000000 = 00040000000000000005000000000100000000000f4df8010010000000000000000000000000000003ea
            000100016700017400000001 = 00040000000000000009000000000100000000000f4df8010010000000000000000000000000000003ea
            Marker { producer_id: ProducerId(7), producer_epoch: ProducerEpoch(3), coordinator_epoch: CoordinatorEpoch(0), committed: true }
            0002000167 = 00030008636f6e73756d657200000002ffffffff00000000000f4df800000000
            000100016700017400000002 = 00010000000000000001000000000000000f4df800000000000f6180
            000100016700017400000000 = deleted
        "#]].assert_eq(&text);
    }

    #[test]
    fn every_version_is_read() {
        for version in 0..=VERSION_MAX {
            let value = GroupOffsetValue {
                offset: 5,
                metadata: text("m"),
                commit_timestamp: 7,
                ..Default::default()
            };
            let entry = Entry::Plain {
                key: keyed(1, &GroupOffsetKey { group: text("g"), topic: text("t"), partition: 3 }),
                value: Some(versioned(version, &value)),
            };
            let Some(Record::Offset { key, offset: Some(offset) }) = Group::decode(entry).unwrap() else {
                panic!("version {version}")
            };
            assert_eq!((&*key.topic, key.partition.0, offset.offset.0, &*offset.metadata), ("t", 3, 5, "m"));
            let member = GroupLogMember { member_id: text("a"), session_timeout: 9, ..Default::default() };
            let value = GroupMetadataValue {
                protocol: Some(text("range")),
                members: vec![member],
                ..Default::default()
            };
            let entry = Entry::Plain {
                key: group_key(CLASSIC_KIND, &"g".into()),
                value: Some(versioned(version, &value)),
            };
            let Some(Record::Classic { group, .. }) = Group::decode(entry).unwrap() else {
                panic!("version {version}")
            };
            let timeout = if version == 0 { 9 } else { 0 };
            assert_eq!((group.state, group.members[0].rebalance_timeout.0), (ClassicState::Stable, timeout));
        }
    }

    #[test]
    fn what_is_not_known_is_passed_over_and_what_is_damaged_is_named() {
        let plain =
            |key: &[u8], value: &[u8]| Entry::Plain { key: key.to_vec(), value: Some(value.to_vec()) };
        for kind in [4_i16, 9, 15, 18, 999, -1] {
            assert_eq!(Group::decode(plain(&kind.to_be_bytes(), b"anything")), Ok(None), "kind {kind}");
        }
        let group = group_key(CLASSIC_KIND, &"g".into());
        for (key, value) in [
            (&b""[..], &b""[..]),
            (&[0], &[]),
            (&[0, 1], &[]),
            (&group, &[0]),
            (&group, &[0, 9, 1]),
            (&group, &[0, 3, 1]),
        ] {
            assert!(Group::decode(plain(key, value)).is_err(), "{key:?} {value:?}");
        }
    }
}
