//! What a request may cost its shard, which other tenants' groups share.

use std::{collections::BTreeSet, sync::Arc};

use semel_kafka_wire::encode_body;
use semel_model::PartitionIndex;

use crate::{Error, Group, GroupId, GroupState, Request, consumer, offsets::PartitionKey, share, streams};

/// The longest string that the log's records can hold. gRPC has no such limit.
pub(crate) const STRING_BYTES_MAX: usize = i16::MAX as usize;
/// The group in which `semel dlq replay` records the progress of all topics.
pub(crate) const REPLAY_GROUP: &str = "semel-dlq";
/// Of a classic member. Choosing the group's protocol compares each with each.
const PROTOCOLS_MAX: usize = 100;
/// Pairs of a member and a topic that it subscribes to, or a standby task, in one group. An assignor looks at each.
pub(crate) const ASSIGNMENT_PAIRS_MAX: usize = if cfg!(test) { 50_000 } else { 5_000_000 };
/// A request has the group id once, but it is part of each offset's key.
const KEY_BYTES_MAX: usize = 64 << 20;
/// Estimates of memory: for a member with its timers, and for each string besides its bytes.
const MEMBER_BYTES: usize = 1024;
const STRING_BYTES: usize = 32;

/// The memory that a shard keeps for a member if it accepts a request.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MemberFootprint {
    /// Its group.
    pub group_id: GroupId,
    /// One of [`Group::member_names`]; `None` if the reply will tell.
    pub name: Option<Arc<str>>,
    /// An estimate.
    pub bytes: usize,
}

impl MemberFootprint {
    /// Its group, which outlasts it, as an offset without a topic.
    #[must_use]
    pub fn stored_group(&self) -> (PartitionKey, usize) {
        (
            PartitionKey {
                group_id: self.group_id.clone(),
                topic: Arc::default(),
                partition: PartitionIndex(0),
            },
            self.group_id.len(),
        )
    }
}

impl Request {
    /// Errors: `INVALID_REQUEST`.
    pub(crate) fn check_bounds(&self) -> Result<(), Error> {
        let mut longest = 0;
        self.each_stored_string(|text| longest = longest.max(text.len()));
        let key_bytes = match self {
            Self::Commit(commit) => commit.group_id.len() * commit.offsets.len(),
            Self::TxnCommit(commit) => commit.group_id.len() * commit.offsets.len(),
            Self::DeleteOffsets(delete) => delete.group_id.len() * delete.partitions.len(),
            Self::Fetch(fetch) => {
                fetch.group_id.len() * fetch.topics.iter().flatten().map(|(_, all)| all.len()).sum::<usize>()
            }
            _ => 0,
        };
        let why = match self {
            _ if longest > STRING_BYTES_MAX => {
                format!("an id or a name has {longest} bytes; the limit is {STRING_BYTES_MAX}")
            }
            _ if key_bytes > KEY_BYTES_MAX => {
                "too many partitions for a group id of this length: send several requests".to_owned()
            }
            Self::Join(join) if join.protocols.len() > PROTOCOLS_MAX => {
                format!("a member may have at most {PROTOCOLS_MAX} protocols")
            }
            // Members would keep every tenant's replay from committing.
            _ if self.joined_group().is_some_and(|group| &*group.0 == REPLAY_GROUP) => {
                format!("the group {REPLAY_GROUP} is reserved for the progress of dead-letter replays")
            }
            _ => return Ok(()),
        };
        Err(Error::InvalidRequest(why))
    }

    /// The group to which it may give a member or a protocol.
    fn joined_group(&self) -> Option<&GroupId> {
        match self {
            Self::Join(join) => Some(&join.group_id),
            Self::Consumer(consumer::Request::Heartbeat(heartbeat)) => Some(&heartbeat.group_id),
            Self::Share(share::Request::Heartbeat(heartbeat)) => Some(&heartbeat.group_id),
            Self::Share(share::Request::Progress(group_id, share::progress::Request::Reset(_))) => {
                Some(group_id)
            }
            Self::Streams(streams::Request::Heartbeat(heartbeat)) => Some(&heartbeat.group_id),
            _ => None,
        }
    }

    /// `None` for a request that neither adds a member nor changes one.
    #[must_use]
    pub fn member_footprint(&self) -> Option<MemberFootprint> {
        let (group_id, name, mut bytes) = match self {
            Self::Join(join) => {
                let name =
                    join.member_id.as_ref().map(|id| &id.0).or(join.instance_id.as_ref().map(|id| &id.0));
                (&join.group_id, name, join.protocols.iter().map(|(_, metadata)| metadata.len()).sum())
            }
            Self::Consumer(consumer::Request::Heartbeat(heartbeat)) if heartbeat.epoch >= 0 => {
                (&heartbeat.group_id, heartbeat.member_id.as_ref().map(|id| &id.0), 0)
            }
            Self::Share(share::Request::Heartbeat(heartbeat)) if heartbeat.epoch >= 0 => {
                (&heartbeat.group_id, Some(&heartbeat.member_id.0), 0)
            }
            Self::Streams(streams::Request::Heartbeat(heartbeat)) if heartbeat.epoch >= 0 => {
                let topology =
                    heartbeat.topology.as_deref().and_then(|topology| encode_body(topology, 0).ok());
                (&heartbeat.group_id, Some(&heartbeat.member_id.0), topology.map_or(0, |stored| stored.len()))
            }
            _ => return None,
        };
        self.each_stored_string(|text| bytes += STRING_BYTES + text.len());
        Some(MemberFootprint { group_id: group_id.clone(), name: name.cloned(), bytes: MEMBER_BYTES + bytes })
    }

    /// The offsets that it stores, each with the bytes of its texts.
    pub fn stored_offsets(&self) -> impl Iterator<Item = (PartitionKey, usize)> {
        let commit = match self {
            Self::Commit(commit) => Some((&commit.group_id, &commit.offsets)),
            Self::TxnCommit(commit) => Some((&commit.group_id, &commit.offsets)),
            _ => None,
        };
        commit.into_iter().flat_map(|(group_id, offsets)| {
            offsets.iter().map(|new| {
                let key = PartitionKey {
                    group_id: group_id.clone(),
                    topic: new.topic.clone(),
                    partition: new.partition,
                };
                (key, group_id.len() + new.topic.len() + new.metadata.len())
            })
        })
    }

    fn each_stored_string(&self, mut visit: impl FnMut(&Arc<str>)) {
        match self {
            Self::Commit(commit) => visit(&commit.group_id.0),
            Self::TxnCommit(commit) => visit(&commit.group_id.0),
            Self::Join(join) => [&join.group_id.0, &join.client_id, &join.protocol_type]
                .into_iter()
                .chain(join.member_id.as_ref().map(|id| &id.0))
                .chain(join.instance_id.as_ref().map(|id| &id.0))
                .chain(join.protocols.iter().map(|(name, _)| name))
                .for_each(visit),
            Self::Consumer(consumer::Request::Heartbeat(heartbeat)) => {
                [&heartbeat.group_id.0, &heartbeat.client_id]
                    .into_iter()
                    .chain(heartbeat.member_id.as_ref().map(|id| &id.0))
                    .chain(heartbeat.instance_id.as_ref().map(|id| &id.0))
                    .chain(&heartbeat.rack_id)
                    .chain(&heartbeat.regex)
                    .chain(heartbeat.topics.iter().flatten())
                    .for_each(visit)
            }
            Self::Share(share::Request::Heartbeat(heartbeat)) => {
                [&heartbeat.group_id.0, &heartbeat.member_id.0, &heartbeat.client_id]
                    .into_iter()
                    .chain(&heartbeat.rack_id)
                    .chain(heartbeat.topics.iter().flatten())
                    .for_each(visit)
            }
            Self::Streams(streams::Request::Heartbeat(heartbeat)) => {
                [&heartbeat.group_id.0, &heartbeat.member_id.0, &heartbeat.client_id]
                    .into_iter()
                    .chain(heartbeat.instance_id.as_ref().map(|id| &id.0))
                    .chain(&heartbeat.rack_id)
                    .chain(&heartbeat.process_id)
                    .chain(heartbeat.endpoint.as_ref().map(|(host, _)| host))
                    .chain(heartbeat.tags.iter().flatten().flat_map(|(key, value)| [key, value]))
                    .for_each(visit)
            }
            _ => {}
        }
    }
}

impl Group {
    /// The bytes of the texts of one of [`Request::stored_offsets`] or a [`MemberFootprint::stored_group`], if it has that.
    #[must_use]
    pub fn stored_size(&self, key: &PartitionKey) -> Option<usize> {
        if key.topic.is_empty() {
            return self.groups.contains_key(&key.group_id).then(|| key.group_id.len());
        }
        let metadata = self.offsets.get(key).map(|offset| offset.metadata.len());
        Some(
            key.group_id.len()
                + key.topic.len()
                + metadata.or_else(|| self.offsets.is_undecided(key).then_some(0))?,
        )
    }

    /// The [`stored_size`](Self::stored_size) of each group and offset.
    pub fn stored_sizes(&self) -> impl Iterator<Item = usize> {
        self.groups.keys().map(|id| id.len()).chain(self.offsets.stored_sizes())
    }

    /// A group's member ids, pending ones too, and the instance ids by which classic members join.
    #[must_use]
    pub fn member_names(&self, group_id: &GroupId) -> BTreeSet<&str> {
        match self.groups.get(group_id) {
            None => BTreeSet::new(),
            Some(GroupState::Classic(group)) => {
                let ids = group.members.iter().map(|member| &member.id).chain(&group.pending);
                let instances = group.members.iter().filter_map(|member| member.instance_id.as_deref());
                ids.map(|id| id.as_str()).chain(instances).collect()
            }
            Some(GroupState::Consumer(group)) => {
                let instances = group.members.values().filter_map(|member| member.instance_id.as_deref());
                group.members.keys().map(|id| id.as_str()).chain(instances).collect()
            }
            Some(GroupState::Streams(group)) => group.members.keys().map(|id| id.as_str()).collect(),
            Some(GroupState::Share(group)) => group.members.keys().map(|id| id.as_str()).collect(),
        }
    }
}
