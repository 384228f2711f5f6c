//! The protocol of KIP-848: the coordinator assigns, and each heartbeat brings a member closer to its part.
//!
//! ```text
//!   subscriptions, topics ──▶ group epoch ──▶ target assignment ──▶ each member's own steps towards it
//!   (a change bumps it)         (members know it as their member epoch once they are there)
//!
//!   member:   Stable ──▶ UnrevokedPartitions ──▶ UnreleasedPartitions ──▶ Stable
//!                        (it gives up what is      (it waits for what others
//!                         no longer its own)        have not given up yet)
//! ```
//!
//! A partition is named to a member only when nobody else has it, so that it never has two owners, whatever is lost on the
//! way. Start with [`heartbeat`]; `reconcile` is one member's step, [`assignor`] who is to get what.

pub mod assignor;
mod classic_members;
mod config;
pub mod describe;
pub mod heartbeat;
mod leave;
mod migrate;
mod offsets;
mod pattern;
mod reconcile;
mod stored;
mod subscription;
#[cfg(test)]
mod tests;
mod turn;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use imbl::OrdMap;
use semel_metadata::Configs;
use semel_model::{MetadataIndex, Millis, Timestamp, TopicId, TopicPartition};
use semel_rsm::{Ctx, Outcome, TimerOp};

use crate::{
    error::Error,
    ids::{GroupId, InstanceId, MemberId},
    machine::{Group, GroupState, Timer as GroupTimer},
};

use assignor::Partitions;
pub use config::{Config, Migration};
pub use stored::{decode, encode};

/// What is asked in this protocol.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all are heartbeats")]
pub enum Request {
    /// ConsumerGroupHeartbeat: join, stay, acknowledge, leave.
    Heartbeat(heartbeat::Heartbeat),
    /// ConsumerGroupDescribe, one group.
    Describe(GroupId),
}

/// What is answered.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// To `Heartbeat`.
    Heartbeat(heartbeat::Beaten),
    /// To `Describe`.
    Described(describe::Described),
}

/// What a timer is for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// A member has not been heard of.
    Session(GroupId, MemberId),
    /// A member has not given up what it was to.
    Rebalance(GroupId, MemberId),
    /// A classic member has been told to join again, and has not.
    Join(GroupId, MemberId),
    /// A classic member has joined, and has not asked for its part.
    Sync(GroupId, MemberId),
}

/// A change of one group.
#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    /// Of which group.
    pub group_id: GroupId,
    /// What changed.
    pub change: Change,
}

/// What changes in a group. `None` forgets. After compaction they may come in any order.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// Subscriptions, members or topics are not what the target assignment was made for.
    Epoch(GroupEpoch),
    /// The group is gone.
    Removed,
    /// A member and what it subscribes to.
    Member(MemberId, Option<Arc<Member>>),
    /// Which topics an expression stands for.
    Regex(Arc<str>, Option<Arc<Resolved>>),
    /// Every member's target is now of this epoch.
    TargetEpoch(Option<TargetEpoch>),
    /// What a member is to have.
    Target(MemberId, Option<Arc<Partitions>>),
    /// What a member has.
    Current(MemberId, Option<Arc<Current>>),
    /// Soft: the cluster's topics were looked at.
    Seen(Arc<Seen>),
}

/// A group of KIP-848's protocol. Clones share everything.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConsumerGroup {
    // Persisted.
    pub(crate) epoch: GroupEpoch,
    target_epoch: TargetEpoch,
    pub(crate) members: OrdMap<MemberId, Arc<Member>>,
    regexes: OrdMap<Arc<str>, Arc<Resolved>>,
    targets: OrdMap<MemberId, Arc<Partitions>>,
    pub(crate) currents: OrdMap<MemberId, Arc<Current>>,

    // Follows from what is persisted.
    statics: OrdMap<InstanceId, MemberId>,
    /// Who has a partition, or has not given it up yet.
    owners: OrdMap<TopicPartition, MemberId>,

    // In memory.
    seen: Arc<Seen>,
}

/// The group's epoch, and what it was raised for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupEpoch {
    /// Rises by one with each change. 0: nobody has joined yet.
    pub epoch: i32,
    /// Of the subscribed topics' ids and partitions: tells whether they changed. A group without members subscribes to nothing,
    /// and has the time of its last member's leaving here, for which Kafka's record has no field.
    pub metadata_hash: i64,
    /// Why it rose, in words. Not stored.
    pub reason: Arc<str>,
}

/// The bits of a `metadata_hash` above a time's 48.
const EMPTIED: i64 = 0x5345 << 48;

impl GroupEpoch {
    pub(crate) const fn hash_of_empty(now: Timestamp) -> i64 {
        EMPTIED | now.0
    }

    /// For a group without members; `None` if Kafka or an earlier release saw the last one leave.
    pub(crate) fn emptied_at(&self) -> Option<Timestamp> {
        Some(Timestamp(self.metadata_hash ^ EMPTIED)).filter(|time| time.0 >> 48 == 0)
    }
}

/// Of which group epoch the target assignment is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TargetEpoch {
    /// The group epoch.
    pub epoch: i32,
    /// When it was worked out.
    pub at: Timestamp,
}

impl Default for TargetEpoch {
    fn default() -> Self {
        Self { epoch: 0, at: Timestamp(0) }
    }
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
    /// Subscribed to, in order and each once.
    pub topics: Arc<[Arc<str>]>,
    /// Subscribed to, in RE2's syntax.
    pub regex: Option<Arc<str>>,
    /// How long it may take to give partitions up.
    pub rebalance_timeout: Millis,
    /// What it would have the coordinator assign by.
    pub assignor: Option<Arc<str>>,
    /// It speaks the classic protocol.
    pub classic: Option<ClassicMember>,
}

/// A member that joined by JoinGroup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicMember {
    /// How long it may be silent.
    pub session_timeout: Millis,
    /// Names and metadata, the preferred first.
    pub protocols: Vec<(Arc<str>, Bytes)>,
}

/// What an expression stood for when it was last looked at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resolved {
    /// Names that match, in order.
    pub topics: Arc<[Arc<str>]>,
    /// Of the cluster's metadata.
    pub version: MetadataIndex,
    /// When.
    pub at: Timestamp,
}

/// Where a member is on its way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemberState {
    /// It has what the target says.
    #[default]
    Stable,
    /// It is to give partitions up.
    UnrevokedPartitions,
    /// It lacks partitions that others have not given up.
    UnreleasedPartitions,
}

/// A member's partitions, each with the epoch at which it got it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Current {
    /// The epoch that it is to send; 0: not told any yet; [`AWAY`] for a static member that will be back.
    pub epoch: i32,
    /// The one before, in case the last answer was lost.
    pub previous_epoch: i32,
    /// Where it is.
    pub state: MemberState,
    /// It works on these.
    pub assigned: BTreeMap<TopicPartition, i32>,
    /// It is to give these up.
    pub revoking: BTreeMap<TopicPartition, i32>,
}

/// The epoch of a static member that has left for a while: its partitions wait for it.
pub const AWAY: i32 = -2;

/// The subscribed topics as they were when they were last looked at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seen {
    /// The metadata's; `None`: not since the shard was loaded.
    pub index: Option<MetadataIndex>,
    /// When.
    pub at: Timestamp,
    /// Those that exist, by name.
    pub topics: BTreeMap<Arc<str>, SeenTopic>,
}

/// A topic as assignors know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeenTopic {
    /// Its identity.
    pub id: TopicId,
    /// How many partitions it has.
    pub partitions: i32,
}

impl Default for Seen {
    fn default() -> Self {
        Self { index: None, at: Timestamp::NONE, topics: BTreeMap::new() }
    }
}

/// Where a group is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// No members.
    Empty,
    /// The target assignment is older than the group's epoch: the next heartbeat mends it.
    Assigning,
    /// Members are on their way to their targets.
    Reconciling,
    /// Everyone has what it is to have.
    Stable,
}

impl State {
    /// Kafka's word for it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

impl Group {
    pub(crate) fn consumer(&self, ctx: &Ctx, request: Request) -> Result<Outcome<Self>, Error> {
        match request {
            Request::Heartbeat(request) => self.consumer_group_heartbeat(ctx, request),
            Request::Describe(group_id) => self.consumer_group_describe(&group_id),
        }
    }

    pub(crate) fn apply_consumer(&mut self, record: &Record) {
        let Record { group_id, change } = record;
        if *change == Change::Removed {
            if let Some(GroupState::Consumer(_)) = self.groups.get(group_id) {
                self.groups.remove(group_id);
            }
            return;
        }
        match self.groups.get_mut(group_id) {
            Some(GroupState::Consumer(group)) => {
                Arc::make_mut(group).apply(change);
                if matches!(change, Change::Member(_, None)) && group.is_empty() {
                    // The next record tells when that was, so its offsets are looked at soon.
                    self.offsets.group_emptied(&self.config, group_id, Timestamp(0));
                }
            }
            // A tombstone may be all that compaction has left of a group.
            Some(_) | None if change.forgets() => {}
            // The group has changed its protocol.
            Some(_) | None => {
                let mut group = ConsumerGroup::default();
                group.apply(change);
                self.groups.insert(group_id.clone(), GroupState::Consumer(Arc::new(group)));
            }
        }
    }
}

impl Change {
    fn forgets(&self) -> bool {
        match self {
            Self::Member(_, None)
            | Self::Regex(_, None)
            | Self::TargetEpoch(None)
            | Self::Target(_, None)
            | Self::Current(_, None)
            | Self::Removed => true,
            Self::Epoch(_)
            | Self::Member(..)
            | Self::Regex(..)
            | Self::TargetEpoch(_)
            | Self::Target(..)
            | Self::Current(..)
            | Self::Seen(_) => false,
        }
    }
}

impl ConsumerGroup {
    fn apply(&mut self, change: &Change) {
        match change {
            Change::Epoch(epoch) => self.epoch = epoch.clone(),
            Change::Removed => *self = Self::default(),
            Change::Member(id, member) => {
                let earlier = match member {
                    Some(member) => self.members.insert(id.clone(), member.clone()),
                    None => self.members.remove(id),
                };
                if let Some(instance_id) = earlier.as_ref().and_then(|earlier| earlier.instance_id.as_ref())
                    && self.statics.get(instance_id) == Some(id)
                {
                    self.statics.remove(instance_id);
                }
                if let Some(instance_id) = member.as_ref().and_then(|member| member.instance_id.as_ref()) {
                    self.statics.insert(instance_id.clone(), id.clone());
                }
            }
            Change::Regex(regex, resolved) => set(&mut self.regexes, regex, resolved.as_ref()),
            Change::TargetEpoch(epoch) => self.target_epoch = epoch.unwrap_or_default(),
            Change::Target(id, target) => set(&mut self.targets, id, target.as_ref()),
            Change::Current(id, current) => self.apply_current(id, current.as_ref()),
            Change::Seen(seen) => self.seen = seen.clone(),
        }
    }

    fn apply_current(&mut self, id: &MemberId, current: Option<&Arc<Current>>) {
        if let Some(earlier) = self.currents.get(id).cloned() {
            let kept = |of: &TopicPartition| current.is_some_and(|current| current.has(of));
            for of in earlier.all().filter(|of| !kept(of)) {
                if self.owners.get(of) == Some(id) {
                    self.owners.remove(of);
                }
            }
        }
        for of in current.iter().flat_map(|current| current.all()) {
            if self.owners.get(of) != Some(id) {
                self.owners.insert(*of, id.clone());
            }
        }
        set(&mut self.currents, id, current);
    }

    /// Whether it has no members.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Where the group is.
    #[must_use]
    pub fn state(&self) -> State {
        let there = |id: &MemberId| {
            let current = self.currents.get(id);
            current.is_some_and(|current| {
                current.state == MemberState::Stable && current.epoch == self.epoch.epoch
            })
        };
        if self.members.is_empty() {
            State::Empty
        } else if self.epoch.epoch > self.target_epoch.epoch {
            State::Assigning
        } else if self.members.keys().all(there) {
            State::Stable
        } else {
            State::Reconciling
        }
    }

    /// Whether a member subscribes to a topic, by name or by expression.
    #[must_use]
    pub fn is_subscribed(&self, topic: &str) -> bool {
        let has = |topics: &[Arc<str>]| topics.binary_search_by(|name| (**name).cmp(topic)).is_ok();
        self.members.values().any(|member| has(&member.topics))
            || self.regexes.values().any(|resolved| has(&resolved.topics))
    }

    /// After loading: every member gets a whole session, and a whole rebalance timeout if it is to give something up.
    pub(crate) fn timers(
        &self,
        config: &Config,
        own: &Configs,
        group_id: &GroupId,
    ) -> Vec<TimerOp<GroupTimer>> {
        let mut timers = Vec::new();
        for (id, member) in &self.members {
            timers.push(set_timer(
                Timer::Session(group_id.clone(), id.clone()),
                member.session_timeout(config, own),
            ));
            if self.currents.get(id).is_some_and(|current| current.state == MemberState::UnrevokedPartitions)
            {
                timers.push(set_timer(
                    Timer::Rebalance(group_id.clone(), id.clone()),
                    member.rebalance_timeout,
                ));
            }
        }
        for (id, timeout) in self.members_to_join_again() {
            timers.push(set_timer(Timer::Join(group_id.clone(), id), timeout));
        }
        timers
    }

    /// What takes the group out of the log.
    pub(crate) fn removed(&self, group_id: &GroupId) -> Vec<Record> {
        let members = self.members.keys().flat_map(Self::member_removed);
        let regexes = self.regexes.keys().map(|regex| Change::Regex(regex.clone(), None));
        let changes = members.chain(regexes).chain([Change::TargetEpoch(None), Change::Removed]);
        changes.map(|change| Record { group_id: group_id.clone(), change }).collect()
    }

    fn member_removed(id: &MemberId) -> [Change; 3] {
        [
            Change::Current(id.clone(), None),
            Change::Target(id.clone(), None),
            Change::Member(id.clone(), None),
        ]
    }
}

impl Member {
    /// How long it may be silent.
    fn session_timeout(&self, config: &Config, own: &Configs) -> Millis {
        self.classic
            .as_ref()
            .map_or_else(|| config.members.of(own).session_timeout, |classic| classic.session_timeout)
    }
}

impl Current {
    /// Everything that nobody else may have.
    fn all(&self) -> impl Iterator<Item = &TopicPartition> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    fn has(&self, of: &TopicPartition) -> bool {
        self.assigned.contains_key(of) || self.revoking.contains_key(of)
    }
}

fn set_timer(timer: Timer, after: Millis) -> TimerOp<GroupTimer> {
    TimerOp::Set(GroupTimer::Consumer(timer), after)
}

/// `None` removes.
pub(crate) fn set<K: Ord + Clone, V: Clone>(map: &mut OrdMap<K, V>, key: &K, value: Option<&V>) {
    match value {
        Some(value) => map.insert(key.clone(), value.clone()),
        None => map.remove(key),
    };
}
