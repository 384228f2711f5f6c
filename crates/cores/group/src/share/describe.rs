//! ShareGroupDescribe.

use std::sync::Arc;

use semel_rsm::Outcome;

use super::{Member, Reply, heartbeat::all_of};
use crate::{
    consumer::describe::Share,
    error::Error,
    ids::{GroupId, MemberId},
    machine::{Group, Reply as GroupReply},
};

/// What Kafka calls its assignor for share groups.
pub const ASSIGNOR: &str = "simple";

/// A share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Described {
    /// Kafka's name.
    pub state: &'static str,
    /// Rises when a member comes or goes, or is assigned something else.
    pub epoch: i32,
    /// By id.
    pub members: Vec<DescribedMember>,
}

/// A member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedMember {
    /// Its id.
    pub id: MemberId,
    /// The group's when its assignment last changed.
    pub epoch: i32,
    /// As it described itself.
    pub member: Arc<Member>,
    /// What it reads.
    pub assigned: Vec<Share>,
}

impl Group {
    pub(super) fn share_describe(&self, group_id: &GroupId) -> Result<Outcome<Self>, Error> {
        let group = self.share_group(group_id)?;
        let members = group.members.iter().map(|(id, member)| {
            let current = group.currents.get(id).cloned().unwrap_or_default();
            let assigned = self.shares(all_of(&current.topics).iter());
            DescribedMember { id: id.clone(), epoch: current.epoch, member: member.clone(), assigned }
        });
        let described =
            Described { state: group.state().name(), epoch: group.epoch, members: members.collect() };
        Ok(Outcome::read(GroupReply::Share(Reply::Described(described))))
    }
}
