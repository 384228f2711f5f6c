//! ConsumerGroupDescribe.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use semel_model::{TopicId, TopicPartition};
use semel_rsm::Outcome;

use super::{ConsumerGroup, Reply, assignor::Assignor};
use crate::{
    error::Error,
    ids::{GroupId, InstanceId, MemberId},
    machine::{Group, Reply as GroupReply},
};

/// A group of KIP-848's protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Described {
    /// Kafka's name.
    pub state: &'static str,
    /// Rises with each change of members, subscriptions and topics.
    pub epoch: i32,
    /// The group epoch that the target assignment is of.
    pub assignment_epoch: i32,
    /// In use.
    pub assignor: Assignor,
    /// Why the group's epoch rose last; empty if it did not since the shard was loaded.
    pub rebalance_reason: Arc<str>,
    /// By id.
    pub members: Vec<DescribedMember>,
}

/// A member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedMember {
    /// Its id.
    pub id: MemberId,
    /// Of a static member.
    pub instance_id: Option<InstanceId>,
    /// Where it runs.
    pub rack_id: Option<Arc<str>>,
    /// Where it is on its way to the group's epoch.
    pub epoch: i32,
    /// As the client names itself.
    pub client_id: Arc<str>,
    /// The client's address.
    pub client_host: Arc<str>,
    /// Subscribed to by name.
    pub topics: Arc<[Arc<str>]>,
    /// Subscribed to by expression.
    pub regex: Option<Arc<str>>,
    /// What it works on, with what it is still to give up.
    pub assigned: Vec<Share>,
    /// What it is to have.
    pub target: Vec<Share>,
    /// It speaks the classic protocol.
    pub is_classic: bool,
}

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Share {
    /// Of which topic.
    pub id: TopicId,
    /// Its name.
    pub name: Arc<str>,
    /// In order.
    pub partitions: Vec<i32>,
}

impl Group {
    pub(super) fn consumer_group_describe(&self, group_id: &GroupId) -> Result<Outcome<Self>, Error> {
        if group_id.is_empty() && !self.groups.contains_key(group_id) {
            return Err(Error::InvalidGroupId);
        }
        let not_found = || Error::GroupIdNotFound(group_id.to_string());
        let group = self.consumer_group(group_id).ok_or_else(not_found)?;
        let described = Described {
            state: group.state().name(),
            epoch: group.epoch.epoch,
            assignment_epoch: group.target_epoch.epoch,
            assignor: group.assignor(&self.config.consumer),
            rebalance_reason: group.epoch.reason.clone(),
            members: group.members.keys().filter_map(|id| self.described_member(group, id)).collect(),
        };
        Ok(Outcome::read(GroupReply::Consumer(Reply::Described(described))))
    }

    fn described_member(&self, group: &ConsumerGroup, id: &MemberId) -> Option<DescribedMember> {
        let member = group.members.get(id)?;
        let current = group.currents.get(id).cloned().unwrap_or_default();
        let target = group.targets.get(id).cloned().unwrap_or_default();
        Some(DescribedMember {
            id: id.clone(),
            instance_id: member.instance_id.clone(),
            rack_id: member.rack_id.clone(),
            epoch: current.epoch,
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            topics: member.topics.clone(),
            regex: member.regex.clone(),
            assigned: self.shares(
                current.assigned.keys().chain(current.revoking.keys()).collect::<BTreeSet<_>>().into_iter(),
            ),
            target: self.shares(target.iter()),
            is_classic: member.classic.is_some(),
        })
    }

    /// By topic. Topics that are gone have no name to show, and are left out.
    pub(crate) fn shares<'a>(&self, partitions: impl Iterator<Item = &'a TopicPartition>) -> Vec<Share> {
        let mut by_topic = BTreeMap::<TopicId, Vec<i32>>::new();
        partitions.for_each(|of| by_topic.entry(of.topic).or_default().push(of.partition.0));
        let named = by_topic.into_iter().filter_map(|(id, partitions)| {
            let name = Arc::from(self.image.topic(id)?.name.as_str());
            Some(Share { id, name, partitions })
        });
        named.collect()
    }
}
