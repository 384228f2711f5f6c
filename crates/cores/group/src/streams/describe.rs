//! StreamsGroupDescribe.

use std::sync::Arc;

use semel_rsm::Outcome;

use super::{Member, Reply, Tasks, Topology, layout::Layout};
use crate::{
    error::Error,
    ids::{GroupId, MemberId},
    machine::{Group, Reply as GroupReply},
};

/// What Kafka calls its assignor of tasks.
pub const ASSIGNOR: &str = "sticky";

/// A group of KIP-1071's protocol.
#[derive(Clone, Debug, PartialEq)]
pub struct Described {
    /// Kafka's name.
    pub state: &'static str,
    /// Rises with each change of members and topics.
    pub epoch: i32,
    /// The group epoch that the target assignment is of.
    pub assignment_epoch: i32,
    /// Why the group's epoch rose last; empty if it did not since the shard was loaded.
    pub rebalance_reason: Arc<str>,
    /// What the members run.
    pub topology: Arc<Topology>,
    /// What that needs of the cluster as it is now.
    pub layout: Layout,
    /// By id.
    pub members: Vec<DescribedMember>,
}

/// A member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedMember {
    /// Its id.
    pub id: MemberId,
    /// Where it is on its way to the group's epoch.
    pub epoch: i32,
    /// As it described itself.
    pub member: Arc<Member>,
    /// What it works on.
    pub assigned: Tasks,
    /// What its active tasks read, by topic.
    pub partitions: Vec<(Arc<str>, Vec<i32>)>,
    /// What it is to have.
    pub target: Arc<Tasks>,
}

impl Group {
    pub(super) fn streams_describe(&self, group_id: &GroupId) -> Result<Outcome<Self>, Error> {
        let group = self.streams_group(group_id)?;
        let topology = group.topology.clone().unwrap_or_default();
        let layout = Layout::of(&topology, &self.image);
        let members = group.members.iter().map(|(id, member)| {
            let current = group.currents.get(id).cloned().unwrap_or_default();
            DescribedMember {
                id: id.clone(),
                epoch: current.epoch,
                member: member.clone(),
                assigned: current.assigned.clone(),
                partitions: layout.read_by(&topology, &current.assigned.active),
                target: group.targets.get(id).cloned().unwrap_or_default(),
            }
        });
        let described = Described {
            state: group.state(),
            epoch: group.epoch.epoch,
            assignment_epoch: group.target_epoch,
            rebalance_reason: group.epoch.reason.clone(),
            members: members.collect(),
            topology,
            layout,
        };
        Ok(Outcome::read(GroupReply::Streams(Reply::Described(Box::new(described)))))
    }
}
