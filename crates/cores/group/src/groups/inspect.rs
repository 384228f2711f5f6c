//! A group of any kind as evidence: its offsets, the transactions that would change them, and the members that it waits for.

use std::sync::Arc;

use semel_model::{Offset, PartitionIndex, ProducerId, Timestamp};

use super::history::Rebalance;
use crate::{
    classic::{ClassicGroup, ClassicState, Waiting},
    consumer::{self, AWAY, MemberState},
    ids::{GroupId, InstanceId, MemberId},
    machine::{Group, GroupState},
    share, streams,
};

/// A member and its client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberIdentity {
    /// Its id.
    pub id: MemberId,
    /// A static member's `group.instance.id`.
    pub instance_id: Option<InstanceId>,
    /// Its `client.id`.
    pub client_id: Arc<str>,
    /// Its address.
    pub client_host: Arc<str>,
}

/// The step of a rebalance that a member has yet to take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AwaitedStep {
    /// A classic member is to join again.
    Join,
    /// A classic group's leader is to send the assignment.
    Assign,
    /// It is to give up partitions or tasks.
    Revoke,
    /// It is to learn of the new epoch.
    Heartbeat,
    /// A static member is to come back.
    Return,
}

/// A committed offset, or a share group's start offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition's index.
    pub partition: PartitionIndex,
    /// The next offset to read.
    pub offset: Offset,
    /// When it last took another value, if that is known.
    pub changed: Option<Timestamp>,
}

/// An offset of an open transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingOffset {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition's index.
    pub partition: PartitionIndex,
    /// The next offset to read.
    pub offset: Offset,
    /// The transaction's producer.
    pub producer_id: ProducerId,
}

/// A group's kind, state and size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// `classic`, `consumer`, `streams` or `share`.
    pub group_type: &'static str,
    /// `consumer`, …; empty for a group that only has offsets.
    pub protocol_type: Arc<str>,
    /// Kafka's name.
    pub state: &'static str,
    /// The number of members.
    pub members: usize,
}

impl Group {
    /// Every group of the shard, also those that only have offsets, committed or pending.
    pub fn group_ids(&self) -> impl Iterator<Item = &GroupId> {
        let bare = self.offsets.groups().filter(|id| !self.groups.contains_key(*id));
        let only_pending = self
            .offsets
            .undecided_groups()
            .filter(|id| !self.groups.contains_key(*id) && !self.offsets.has_any(id));
        self.groups.keys().chain(bare).chain(only_pending)
    }

    /// A group's kind and state; `None` if it does not exist.
    #[must_use]
    pub fn summary(&self, group_id: &GroupId) -> Option<Summary> {
        let Some(group) = self.groups.get(group_id) else {
            let exists =
                self.offsets.has_any(group_id) || self.offsets.undecided_of(group_id).next().is_some();
            return exists.then(|| Summary {
                group_type: "classic",
                protocol_type: "".into(),
                state: "Empty",
                members: 0,
            });
        };
        let (group_type, state) = group.names();
        let (protocol_type, members) = match group {
            GroupState::Classic(group) => {
                (group.protocol_type.clone().unwrap_or_default(), group.members.len())
            }
            GroupState::Consumer(group) => (group_type.into(), group.members.len()),
            GroupState::Streams(group) => (group_type.into(), group.members.len()),
            GroupState::Share(group) => (group_type.into(), group.members.len()),
        };
        Some(Summary { group_type, protocol_type, state, members })
    }

    /// How far a group has read, whatever open transactions may change.
    pub fn positions<'a>(&'a self, group_id: &'a GroupId) -> impl Iterator<Item = Position> {
        let history = self.history.get(group_id);
        let starts = self.progress_of(group_id).filter_map(move |(of, kept)| {
            Some(Position {
                topic: self.image.topic(of.topic)?.name.as_str().into(),
                partition: of.partition,
                offset: kept.progress.start?,
                changed: history.and_then(|history| history.advanced.get(&of)).copied(),
            })
        });
        self.offsets.positions(group_id).chain(starts)
    }

    /// A group's offsets in open transactions.
    pub fn pending_offsets<'a>(&'a self, group_id: &'a GroupId) -> impl Iterator<Item = PendingOffset> {
        self.offsets.pending(group_id)
    }

    /// A group's last rebalances, the newest first.
    pub fn last_rebalances<'a>(
        &'a self,
        group_id: &GroupId,
    ) -> impl Iterator<Item = &'a Rebalance> + use<'a> {
        self.history
            .get(group_id)
            .into_iter()
            .flat_map(|history| &history.rebalances)
            .map(|rebalance| &**rebalance)
    }

    /// The members that a group's rebalance waits for. Those that only wait for others are not among them.
    #[must_use]
    pub fn awaited_members(&self, group_id: &GroupId) -> Vec<(MemberIdentity, AwaitedStep)> {
        let Some(group) = self.groups.get(group_id) else { return Vec::new() };
        let step = |id: &MemberId| match group {
            GroupState::Classic(group) => match group.state {
                ClassicState::PreparingRebalance => {
                    (group.member(id)?.waiting != Waiting::Join).then_some(AwaitedStep::Join)
                }
                ClassicState::CompletingRebalance => {
                    (group.leader.as_ref() == Some(id)).then_some(AwaitedStep::Assign)
                }
                ClassicState::Empty | ClassicState::Stable => None,
            },
            GroupState::Consumer(group) => {
                group.currents.get(id).and_then(|it| awaited_step(it.state, it.epoch, group.epoch.epoch))
            }
            GroupState::Streams(group) => {
                group.currents.get(id).and_then(|it| awaited_step(it.state, it.epoch, group.epoch.epoch))
            }
            GroupState::Share(_) => None,
        };
        group.members().into_iter().filter_map(|member| step(&member.id).map(|step| (member, step))).collect()
    }
}

const fn awaited_step(state: MemberState, member_epoch: i32, group_epoch: i32) -> Option<AwaitedStep> {
    match state {
        _ if member_epoch == AWAY => Some(AwaitedStep::Return),
        MemberState::UnrevokedPartitions => Some(AwaitedStep::Revoke),
        _ if member_epoch < group_epoch => Some(AwaitedStep::Heartbeat),
        MemberState::Stable | MemberState::UnreleasedPartitions => None,
    }
}

impl GroupState {
    pub(super) fn members(&self) -> Vec<MemberIdentity> {
        match self {
            Self::Classic(group) => MemberIdentity::classic(group).collect(),
            Self::Consumer(group) => {
                group.members.iter().map(|(id, one)| MemberIdentity::consumer(id, one)).collect()
            }
            Self::Streams(group) => {
                group.members.iter().map(|(id, one)| MemberIdentity::streams(id, one)).collect()
            }
            Self::Share(group) => {
                group.members.iter().map(|(id, one)| MemberIdentity::share(id, one)).collect()
            }
        }
    }
}

impl MemberIdentity {
    fn new(
        id: &MemberId,
        instance_id: Option<&InstanceId>,
        client_id: &Arc<str>,
        client_host: &Arc<str>,
    ) -> Self {
        Self {
            id: id.clone(),
            instance_id: instance_id.cloned(),
            client_id: client_id.clone(),
            client_host: client_host.clone(),
        }
    }

    pub(super) fn classic(group: &ClassicGroup) -> impl Iterator<Item = Self> {
        group
            .members
            .iter()
            .map(|one| Self::new(&one.id, one.instance_id.as_ref(), &one.client_id, &one.client_host))
    }

    pub(super) fn consumer(id: &MemberId, member: &consumer::Member) -> Self {
        Self::new(id, member.instance_id.as_ref(), &member.client_id, &member.client_host)
    }

    pub(super) fn streams(id: &MemberId, member: &streams::Member) -> Self {
        Self::new(id, member.instance_id.as_ref(), &member.client_id, &member.client_host)
    }

    pub(super) fn share(id: &MemberId, member: &share::Member) -> Self {
        Self::new(id, None, &member.client_id, &member.client_host)
    }
}
