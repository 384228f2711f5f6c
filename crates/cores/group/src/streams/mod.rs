//! The protocol of KIP-1071: Kafka Streams tells its topology, and the coordinator assigns tasks.
//!
//! It goes as [`consumer`](crate::consumer) does, from a group epoch over a target assignment to each member's own steps, with tasks
//! in place of partitions. A task is a subtopology for one partition number; it is *active* at one member, and others may keep a
//! *standby* copy of its state.
//!
//! Invariants: a task is active at one member at the most; no process has a task twice, since its members share one state directory.
//!
//! Start with [`heartbeat`]; [`layout`] says which topics and tasks a topology needs, `assignor` who is to get which. Topics are
//! created by the broker that carries the heartbeat. There are no warm-up tasks and no expressions for topics, as in Kafka 4.4.

mod assignor;
pub mod describe;
pub mod heartbeat;
pub mod layout;
mod reconcile;
mod stored;
#[cfg(test)]
mod tests;
mod turn;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use imbl::{OrdMap, OrdSet};
/// Which topics an application reads and writes, as it says and as it is stored.
pub use semel_kafka_wire::messages::streams_group_heartbeat::Topology;
use semel_metadata::Configs;
use semel_model::{Millis, Regression, Timestamp};
use semel_rsm::{Ctx, Outcome, TimerOp};

use self::layout::Layout;
pub(crate) use self::stored::{decode, encode};
use crate::{
    config::Config,
    consumer::{GroupEpoch, MemberState, set},
    error::Error,
    ids::{GroupId, InstanceId, MemberId},
    machine::{self, Group, GroupState},
    offsets::commit::{Committer, NewOffset},
};

/// What is asked in this protocol.
#[derive(Clone, Debug)]
pub enum Request {
    /// StreamsGroupHeartbeat: join, stay, acknowledge, leave.
    Heartbeat(Box<heartbeat::Heartbeat>),
    /// StreamsGroupDescribe, one group.
    Describe(GroupId),
}

/// What is answered.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// To `Heartbeat`.
    Heartbeat(Box<heartbeat::Beaten>),
    /// To `Describe`.
    Described(Box<describe::Described>),
}

/// What a member is late with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Late {
    /// Its heartbeat.
    Session,
    /// Giving tasks up.
    Rebalance,
}

/// What changes in a group. `None` forgets. After compaction they may come in any order.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// Members or topics are not what the target assignment was made for; `None`: the group is gone.
    Epoch(Option<GroupEpoch>),
    /// What the members run.
    Topology(Option<Arc<Topology>>),
    /// A member as it described itself.
    Member(MemberId, Option<Arc<Member>>),
    /// Every member's target is now of this group epoch.
    TargetEpoch(Option<i32>),
    /// What a member is to have.
    Target(MemberId, Option<Arc<Tasks>>),
    /// What a member has.
    Current(MemberId, Option<Arc<Current>>),
    /// Soft: what is only in memory.
    Soft(Soft),
}

/// A group of KIP-1071's protocol. Clones share everything.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamsGroup {
    // Persisted.
    pub(crate) epoch: GroupEpoch,
    topology: Option<Arc<Topology>>,
    pub(crate) members: OrdMap<MemberId, Arc<Member>>,
    target_epoch: i32,
    targets: OrdMap<MemberId, Arc<Tasks>>,
    pub(crate) currents: OrdMap<MemberId, Arc<Current>>,

    soft: Soft,
}

/// What a group has only in memory.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Soft {
    /// As of the last heartbeat; `None`: there was none since the shard was loaded.
    layout: Option<Arc<Layout>>,
    /// From and until when the first members wait for others. A wall clock that is set back ends that, and does not lengthen it.
    initial_delay: Option<(Timestamp, Timestamp)>,
    /// When the last target was computed, while the group has an assignment interval.
    assigned_at: Option<Timestamp>,
    /// Who has asked that the whole application stop.
    shutdown_by: Option<MemberId>,
    /// Members that got tasks without a new epoch, and have not reported them yet.
    unacknowledged: OrdSet<MemberId>,
}

/// A subtopology for one partition number.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Task {
    /// Its id in the topology.
    pub subtopology: Arc<str>,
    /// Of each topic that it reads.
    pub partition: i32,
}

/// One member's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tasks {
    /// It processes their records.
    pub active: BTreeSet<Task>,
    /// It keeps their state.
    pub standby: BTreeSet<Task>,
}

/// A member as it described itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// Of a static member.
    pub instance_id: Option<InstanceId>,
    /// Where it runs.
    pub rack_id: Option<Arc<str>>,
    /// As the client names itself.
    pub client_id: Arc<str>,
    /// The client's address.
    pub client_host: Arc<str>,
    /// How long it may take to give tasks up.
    pub rebalance_timeout: Millis,
    /// Of the topology that it runs.
    pub topology_epoch: i32,
    /// The same for all members of one running application.
    pub process_id: Arc<str>,
    /// Host and port at which it answers interactive queries.
    pub endpoint: Option<(Arc<str>, u16)>,
    /// What it says of where it runs.
    pub tags: BTreeMap<Arc<str>, Arc<str>>,
}

/// Where a member is on its way.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Current {
    /// The epoch that it is to send; 0: not told any yet; [`AWAY`](crate::consumer::AWAY) for a static member that will be back.
    pub epoch: i32,
    /// The one before, in case the last answer was lost.
    pub previous_epoch: i32,
    /// Where it is.
    pub state: MemberState,
    /// It works on these.
    pub assigned: Tasks,
    /// It is to give these up.
    pub revoking: Tasks,
    /// For each active one of both: the epoch at which it got it.
    pub since: BTreeMap<Task, i32>,
}

impl Group {
    pub(crate) fn streams(&self, ctx: &Ctx, request: Request) -> Result<Outcome<Self>, Error> {
        match request {
            Request::Heartbeat(request) => self.streams_heartbeat(ctx, &request),
            Request::Describe(group_id) => self.streams_describe(&group_id),
        }
    }

    /// Errors: `GROUP_ID_NOT_FOUND`, also for a group of another kind.
    fn streams_group(&self, id: &GroupId) -> Result<&StreamsGroup, Error> {
        match self.groups.get(id) {
            Some(GroupState::Streams(group)) => Ok(group),
            Some(_) | None => Err(Error::GroupIdNotFound(id.to_string())),
        }
    }

    pub(crate) fn apply_streams(&mut self, group_id: &GroupId, change: &Change) {
        let mut group = match self.streams_group(group_id) {
            Ok(_) if *change == Change::Epoch(None) => return drop(self.groups.remove(group_id)),
            Ok(group) => group.clone(),
            // A tombstone may be all that compaction has left of a group.
            Err(_) if change.forgets() => return,
            Err(_) => StreamsGroup::default(),
        };
        group.apply(change);
        if matches!(change, Change::Member(_, None)) && group.is_empty() {
            // The next record tells when that was, so its offsets are looked at soon.
            self.offsets.group_emptied(&self.config, group_id, Timestamp(0));
        }
        self.groups.insert(group_id.clone(), GroupState::Streams(Arc::new(group)));
    }
}

impl Change {
    const fn forgets(&self) -> bool {
        matches!(
            self,
            Self::Epoch(None)
                | Self::Topology(None)
                | Self::Member(_, None)
                | Self::TargetEpoch(None)
                | Self::Target(_, None)
                | Self::Current(_, None)
        )
    }
}

impl StreamsGroup {
    fn apply(&mut self, change: &Change) {
        match change {
            Change::Epoch(epoch) => self.epoch = epoch.clone().unwrap_or_default(),
            Change::Topology(topology) => {
                self.topology.clone_from(topology);
                self.soft.layout = None;
            }
            Change::Member(id, member) => set(&mut self.members, id, member.as_ref()),
            Change::TargetEpoch(epoch) => self.target_epoch = epoch.unwrap_or_default(),
            Change::Target(id, target) => set(&mut self.targets, id, target.as_ref()),
            Change::Current(id, current) => set(&mut self.currents, id, current.as_ref()),
            Change::Soft(soft) => self.soft = soft.clone(),
        }
    }

    /// Whether it has no members.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Where the group is, in Kafka's word.
    #[must_use]
    pub fn state(&self) -> &'static str {
        let is_there = |current: &Arc<Current>| {
            current.state == MemberState::Stable && current.epoch == self.epoch.epoch
        };
        if self.is_empty() {
            "Empty"
        } else if self.soft.layout.as_ref().is_some_and(|layout| layout.trouble.is_some()) {
            "NotReady"
        } else if self.epoch.epoch > self.target_epoch {
            "Assigning"
        } else if self.currents.values().all(is_there) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// Whether it has members that read a topic.
    #[must_use]
    pub fn is_subscribed(&self, topic: &str) -> bool {
        !self.is_empty() && self.reader_of(topic).is_some()
    }

    /// The id of the subtopology that reads a topic.
    fn reader_of(&self, topic: &str) -> Option<&str> {
        let mut parts = self.topology.as_ref()?.subtopologies.iter();
        parts.find(|part| layout::inputs(part).any(|name| name == topic)).map(|part| &*part.subtopology_id)
    }

    /// Errors: `UNKNOWN_MEMBER_ID`; `STALE_MEMBER_EPOCH`, after which the member sends a heartbeat and tries again.
    pub(crate) fn check_commit(&self, committer: &Committer, offsets: &[NewOffset]) -> Result<(), Error> {
        // An administrator.
        if committer.epoch < 0 && self.is_empty() {
            return Ok(());
        }
        let current = self.currents.get(&committer.member_id).ok_or(Error::UnknownMemberId)?;
        // The member's epoch may rise while a commit is on its way: a task that was its own all the time has had no other (KIP-1251).
        let is_own = |offset: &NewOffset| {
            self.reader_of(&offset.topic).is_some_and(|subtopology| {
                let task = Task { subtopology: subtopology.into(), partition: offset.partition.0 };
                current.since.get(&task).is_some_and(|since| *since <= committer.epoch)
            })
        };
        let is_behind = (0..current.epoch).contains(&committer.epoch);
        let are_own = || offsets.iter().all(is_own) || Regression::StaleTaskCommitAccepted.is_planted();
        if committer.epoch == current.epoch || is_behind && are_own() {
            Ok(())
        } else {
            Err(Error::StaleMemberEpoch)
        }
    }

    /// Errors: `UNKNOWN_MEMBER_ID`, `STALE_MEMBER_EPOCH`.
    pub(crate) fn check_fetch(&self, member_id: &MemberId, epoch: i32) -> Result<(), Error> {
        match self.currents.get(member_id) {
            _ if member_id.is_empty() && epoch < 0 => Ok(()),
            Some(current) if current.epoch == epoch => Ok(()),
            Some(_) => Err(Error::StaleMemberEpoch),
            None => Err(Error::UnknownMemberId),
        }
    }

    /// After loading: every member gets a whole session, and a whole rebalance timeout if it is to give something up.
    pub(crate) fn timers(
        &self,
        config: &Config,
        own: &Configs,
        group_id: &GroupId,
    ) -> Vec<TimerOp<machine::Timer>> {
        let mut timers = Vec::new();
        for (id, member) in &self.members {
            let timer = |late| machine::Timer::Streams(group_id.clone(), id.clone(), late);
            timers.push(TimerOp::Set(timer(Late::Session), config.streams.members.of(own).session_timeout));
            if self.currents.get(id).is_some_and(|current| current.is_revoking()) {
                timers.push(TimerOp::Set(timer(Late::Rebalance), member.rebalance_timeout));
            }
        }
        timers
    }

    /// Records that rebuild its stored part.
    pub(crate) fn snapshot(&self, group_id: &GroupId) -> Vec<machine::Record> {
        let whole = [
            Change::Epoch(Some(GroupEpoch { reason: Arc::from(""), ..self.epoch.clone() })),
            Change::Topology(self.topology.clone()),
            Change::TargetEpoch(Some(self.target_epoch)),
        ];
        let members = self.members.iter().map(|(id, one)| Change::Member(id.clone(), Some(one.clone())));
        let targets = self.targets.iter().map(|(id, one)| Change::Target(id.clone(), Some(one.clone())));
        let currents = self.currents.iter().map(|(id, one)| Change::Current(id.clone(), Some(one.clone())));
        records(group_id, whole.into_iter().chain(members).chain(targets).chain(currents))
    }
}

/// What takes a group without members out of the log.
pub(crate) fn removed(group_id: &GroupId) -> Vec<machine::Record> {
    records(group_id, [Change::Topology(None), Change::TargetEpoch(None), Change::Epoch(None)])
}

fn records(group_id: &GroupId, changes: impl IntoIterator<Item = Change>) -> Vec<machine::Record> {
    changes.into_iter().map(|change| machine::Record::Streams(group_id.clone(), change)).collect()
}

impl Tasks {
    fn is_empty(&self) -> bool {
        self.active.is_empty() && self.standby.is_empty()
    }

    /// Those that `keeps` says, which is told whether a task is active.
    fn only(&self, keeps: impl Fn(&Task, bool) -> bool) -> Self {
        Self {
            active: self.active.iter().filter(|task| keeps(task, true)).cloned().collect(),
            standby: self.standby.iter().filter(|task| keeps(task, false)).cloned().collect(),
        }
    }

    fn has(&self, task: &Task, as_active: bool) -> bool {
        if as_active { &self.active } else { &self.standby }.contains(task)
    }
}

impl Current {
    fn is_revoking(&self) -> bool {
        self.state == MemberState::UnrevokedPartitions
    }

    /// Also if it is to give it up.
    fn has(&self, task: &Task, as_active: bool) -> bool {
        self.assigned.has(task, as_active) || self.revoking.has(task, as_active)
    }
}

/// Tasks as the protocol lists them: each subtopology with its partitions.
#[must_use]
pub fn by_subtopology(tasks: &BTreeSet<Task>) -> Vec<(Arc<str>, Vec<i32>)> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    tasks.iter().for_each(|task| all.entry(task.subtopology.clone()).or_default().push(task.partition));
    all.into_iter().collect()
}

/// The tasks of one subtopology.
pub fn tasks_of(subtopology: &str, partitions: impl IntoIterator<Item = i32>) -> impl Iterator<Item = Task> {
    let subtopology = Arc::<str>::from(subtopology);
    partitions.into_iter().map(move |partition| Task { subtopology: subtopology.clone(), partition })
}
