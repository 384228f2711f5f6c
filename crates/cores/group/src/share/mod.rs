//! Share groups (KIP-932): members read the same partitions side by side, and each record goes to one of them.
//!
//! Who has which record is for each partition's leader to decide (`semel_partition::share`). Here are the members ([`heartbeat`]) and, for the
//! next leader, how far the group is in each partition ([`progress`]): Kafka has a third kind of coordinator for that.
//!
//! Every member is assigned every partition of its topics. So nobody's coming or going disturbs the others, and a slow member holds
//! no partition up.

pub mod describe;
pub mod heartbeat;
pub mod progress;
mod stored;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use imbl::OrdMap;
use semel_metadata::Configs;
use semel_model::{Timestamp, TopicId, TopicPartition};
use semel_rsm::{Ctx, Outcome, TimerOp};

pub(crate) use self::stored::{decode, encode};
use crate::{
    config::Config,
    consumer::{self, heartbeat::Beaten, set},
    error::Error,
    ids::{GroupId, MemberId},
    machine::{self, Group, GroupState, Timer},
};

/// What is asked of share groups.
#[derive(Clone, Debug)]
pub enum Request {
    /// ShareGroupHeartbeat: join, stay, leave.
    Heartbeat(heartbeat::Heartbeat),
    /// ShareGroupDescribe, one group.
    Describe(GroupId),
    /// Of a group's progress.
    Progress(GroupId, progress::Request),
}

/// What is answered, if more than that it is done.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// To `Heartbeat`.
    Heartbeat(Beaten),
    /// To `Describe`.
    Described(describe::Described),
    /// To [`progress::Request::Take`] and [`progress::Request::List`].
    Progress(Vec<(TopicPartition, Arc<progress::Kept>)>),
}

/// What changes in a group. `None` forgets. After compaction they may come in any order.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// The group's epoch; `None`: the group is gone.
    Epoch(Option<i32>),
    /// A member and what it subscribes to.
    Member(MemberId, Option<Arc<Member>>),
    /// What a member was told.
    Current(MemberId, Option<Arc<Current>>),
    /// How far the group is in a partition.
    Progress(TopicPartition, Option<Arc<progress::Kept>>),
    /// Soft: when a member was last assigned, while the group has an assignment interval.
    Assigned(MemberId, Timestamp),
}

/// A share group's members. Clones share everything.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShareGroup {
    /// Rises when a member comes or goes, or is assigned something else.
    epoch: i32,
    pub(crate) members: OrdMap<MemberId, Arc<Member>>,
    currents: OrdMap<MemberId, Arc<Current>>,
    /// In memory only.
    assigned_at: OrdMap<MemberId, Timestamp>,
}

/// A member as it described itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Where it runs.
    pub rack_id: Option<Arc<str>>,
    /// As the client names itself.
    pub client_id: Arc<str>,
    /// The client's address.
    pub client_host: Arc<str>,
    /// Subscribed to, in order and each once.
    pub topics: Arc<[Arc<str>]>,
}

/// What a member was told.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Current {
    /// The epoch that it is to send.
    pub epoch: i32,
    /// The one before, in case the last answer was lost.
    pub previous_epoch: i32,
    /// Its topics that exist, each with its number of partitions, in the order of their names.
    pub topics: Vec<(TopicId, i32)>,
}

impl Group {
    pub(crate) fn share(&self, ctx: &Ctx, request: Request) -> Result<Outcome<Self>, Error> {
        match request {
            Request::Heartbeat(request) => self.share_heartbeat(ctx, request),
            Request::Describe(group_id) => self.share_describe(&group_id),
            Request::Progress(group_id, request) => self.progress(ctx, &group_id, request),
        }
    }

    /// Errors: `GROUP_ID_NOT_FOUND`, also for a group of another kind.
    fn share_group(&self, id: &GroupId) -> Result<&ShareGroup, Error> {
        match self.groups.get(id) {
            Some(GroupState::Share(group)) => Ok(group),
            Some(_) | None => Err(Error::GroupIdNotFound(id.to_string())),
        }
    }

    /// `None` if the id is nobody's yet. Errors: `GROUP_ID_NOT_FOUND` if it is a group of another kind, or has committed offsets.
    fn share_group_if_any(&self, id: &GroupId) -> Result<Option<&ShareGroup>, Error> {
        let is_free = !self.groups.contains_key(id) && !self.offsets.has_any(id);
        if is_free { Ok(None) } else { self.share_group(id).map(Some) }
    }

    pub(crate) fn apply_share(&mut self, group_id: &GroupId, change: &Change) {
        let known = self.share_group(group_id).ok();
        let mut group = known.cloned().unwrap_or_default();
        match change {
            Change::Progress(of, kept) => {
                return set(&mut self.progress, &(group_id.clone(), *of), kept.as_ref());
            }
            // A tombstone may be all that compaction has left of a group.
            Change::Epoch(None) | Change::Member(_, None) | Change::Current(_, None) if known.is_none() => {
                return;
            }
            Change::Epoch(None) => return drop(self.groups.remove(group_id)),
            Change::Epoch(Some(epoch)) => group.epoch = *epoch,
            Change::Member(id, member) => set(&mut group.members, id, member.as_ref()),
            Change::Current(id, current) => {
                set(&mut group.currents, id, current.as_ref());
                group.assigned_at.remove(id);
            }
            Change::Assigned(id, at) => drop(group.assigned_at.insert(id.clone(), *at)),
        }
        self.groups.insert(group_id.clone(), GroupState::Share(Arc::new(group)));
    }
}

impl ShareGroup {
    /// Whether it has no members.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Where the group is: nobody ever waits for anybody.
    #[must_use]
    pub fn state(&self) -> consumer::State {
        if self.is_empty() { consumer::State::Empty } else { consumer::State::Stable }
    }

    /// After loading: every member gets a whole session.
    pub(crate) fn timers(&self, config: &Config, own: &Configs, group_id: &GroupId) -> Vec<TimerOp<Timer>> {
        let session = config.share.of(own).session_timeout;
        self.members
            .keys()
            .map(|id| TimerOp::Set(Timer::Share(group_id.clone(), id.clone()), session))
            .collect()
    }

    /// Records that rebuild it.
    pub(crate) fn snapshot(&self, group_id: &GroupId) -> Vec<machine::Record> {
        let members = self.members.iter().map(|(id, one)| Change::Member(id.clone(), Some(one.clone())));
        let currents = self.currents.iter().map(|(id, one)| Change::Current(id.clone(), Some(one.clone())));
        records(group_id, members.chain(currents).chain([Change::Epoch(Some(self.epoch))]))
    }
}

/// As records of a group.
pub(crate) fn records(group_id: &GroupId, changes: impl IntoIterator<Item = Change>) -> Vec<machine::Record> {
    changes.into_iter().map(|change| machine::Record::Share(group_id.clone(), change)).collect()
}
