//! DescribeGroups: a classic group, or one that only has offsets.

use std::sync::Arc;

use bytes::Bytes;
use semel_rsm::Outcome;

use crate::{
    classic::{ClassicGroup, ClassicState},
    error::Error,
    ids::{GroupId, InstanceId, MemberId},
    machine::{Group, GroupState, Reply},
};

/// One group. Answered [`Reply::Described`]; `GROUP_ID_NOT_FOUND` for a group of KIP-848's protocol
/// too, as in Kafka: ConsumerGroupDescribe has those.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribeGroup {
    /// Which group.
    pub group_id: GroupId,
}

/// A classic group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Described {
    /// Kafka's name.
    pub state: &'static str,
    /// Empty for a group that only has offsets.
    pub protocol_type: Arc<str>,
    /// The chosen protocol; empty unless Stable.
    pub protocol: Arc<str>,
    /// The last completed one.
    pub generation: i32,
    /// Why the last rebalance began; empty if none did since the shard was loaded.
    pub rebalance_reason: Arc<str>,
    /// By id.
    pub members: Vec<DescribedMember>,
}

/// A member of a classic group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedMember {
    /// Its id.
    pub id: MemberId,
    /// Of a static member.
    pub instance_id: Option<InstanceId>,
    /// As the client names itself.
    pub client_id: Arc<str>,
    /// The client's address.
    pub client_host: Arc<str>,
    /// For the chosen protocol; empty unless Stable.
    pub metadata: Bytes,
    /// From the leader. During a rebalance it is the previous generation's, if that generation had one.
    pub assignment: Bytes,
}

impl Group {
    pub(crate) fn describe(&self, request: &DescribeGroup) -> Result<Outcome<Self>, Error> {
        let group_id = &request.group_id;
        let described = match self.groups.get(group_id) {
            Some(GroupState::Classic(group)) => {
                described(group, self.stored.get(group_id).map(|stored| stored.generation))
            }
            None if self.offsets.has_any(group_id) => described(&ClassicGroup::new(), None),
            Some(_) | None => return Err(Error::GroupIdNotFound(group_id.to_string())),
        };
        Ok(Outcome::read(Reply::Described(described)))
    }
}

/// `assigned_in` is the last generation in which the members received their assignments.
fn described(group: &ClassicGroup, assigned_in: Option<i32>) -> Described {
    let has_assignments = match group.state {
        ClassicState::Empty | ClassicState::Stable => true,
        ClassicState::PreparingRebalance => assigned_in == Some(group.generation),
        ClassicState::CompletingRebalance => assigned_in == Some(group.generation - 1),
    };
    let protocol = group.protocol.as_ref().filter(|_| group.state == ClassicState::Stable);
    let members = group.members.iter().map(|member| DescribedMember {
        id: member.id.clone(),
        instance_id: member.instance_id.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        metadata: member.metadata(protocol.map(|protocol| &**protocol)),
        assignment: if has_assignments { member.assignment.clone() } else { Bytes::new() },
    });
    Described {
        state: group.state.name(),
        protocol_type: group.protocol_type.clone().unwrap_or_else(|| Arc::from("")),
        protocol: protocol.cloned().unwrap_or_else(|| Arc::from("")),
        generation: group.generation,
        rebalance_reason: group.rebalance_reason.clone(),
        members: members.collect(),
    }
}
