//! How a rebalance begins, how its join phase ends, and the copy of the group on which both are worked out.

use std::{collections::BTreeSet, sync::Arc};

use imbl::OrdSet;
use semel_kafka_wire::ConsumerProtocolSubscription;
use semel_model::Millis;
use semel_rsm::{Answer, Ctx, Outcome, TimerOp};

use crate::{
    classic::{
        ClassicGroup, ClassicState, InitialDelay, Member, Waiting,
        join::{Joined, JoinedMember},
    },
    config::Config,
    error::Error,
    ids::{GroupId, MemberId},
    machine::{Group, Record, Reply, Timer, Wait},
};

/// Longest text kept about a rebalance, in bytes.
const REASON_LENGTH_MAX: usize = 256;

/// A classic group that a handler is changing, with what goes along: who is answered, which timers change.
pub(crate) struct Turn<'a> {
    pub(crate) ctx: &'a Ctx,
    pub(crate) config: &'a Config,
    pub(crate) id: GroupId,
    group: Arc<ClassicGroup>,
    is_changed: bool,
    is_stored: bool,
    wake: Vec<(Wait, Reply)>,
    timers: Vec<TimerOp<Timer>>,
}

impl<'a> Turn<'a> {
    pub(crate) fn new(ctx: &'a Ctx, config: &'a Config, id: GroupId, group: Arc<ClassicGroup>) -> Self {
        let (wake, timers) = (Vec::new(), Vec::new());
        Self { ctx, config, id, group, is_changed: false, is_stored: false, wake, timers }
    }

    pub(crate) fn group(&self) -> &ClassicGroup {
        &self.group
    }

    /// The group, to change it: it is copied once.
    pub(crate) fn edit(&mut self) -> &mut ClassicGroup {
        self.is_changed = true;
        Arc::make_mut(&mut self.group)
    }

    /// Has the log keep the group as it is at the end of this turn.
    pub(crate) fn store(&mut self) {
        self.is_changed = true;
        self.is_stored = true;
    }

    pub(crate) fn wake(&mut self, wait: Wait, reply: Reply) {
        self.wake.push((wait, reply));
    }

    /// A member may be silent for its session timeout from now on.
    pub(crate) fn begin_session(&mut self, member: &Member) {
        self.set_session(&member.id, member.session_timeout);
    }

    pub(crate) fn set_session(&mut self, member: &MemberId, after: Millis) {
        self.timers.push(TimerOp::Set(Timer::Session(self.id.clone(), member.clone()), after));
    }

    pub(crate) fn end_session(&mut self, member: &MemberId) {
        self.timers.push(TimerOp::Cancel(Timer::Session(self.id.clone(), member.clone())));
    }

    pub(crate) fn set(&mut self, timer: Timer, after: Millis) {
        self.timers.push(TimerOp::Set(timer, after));
    }

    pub(crate) fn cancel(&mut self, timer: Timer) {
        self.timers.push(TimerOp::Cancel(timer));
    }

    pub(crate) fn finish(self, answer: Answer<Reply, Wait>) -> Outcome<Group> {
        let records = if self.is_changed {
            vec![Record::Classic { group_id: self.id, group: self.group, stored: self.is_stored }]
        } else {
            Vec::new()
        };
        Outcome { records, answer, wake: self.wake, timers: self.timers }
    }

    /// Takes a member out. Whoever waits for it is told that it is none: a client that still lives joins anew.
    pub(crate) fn remove(&mut self, id: &MemberId) {
        let Some(member) = self.edit().remove(id) else { return };
        self.end_session(id);
        let wait = match member.waiting {
            Waiting::No => return,
            Waiting::Join => Wait::Join(self.id.clone(), id.clone()),
            Waiting::Sync => Wait::Sync(self.id.clone(), id.clone()),
        };
        self.wake(wait, Reply::Refused(Error::UnknownMemberId));
    }

    /// Has everybody join again, unless that is already under way.
    pub(crate) fn rebalance(&mut self, reason: &str) {
        match self.group.state {
            ClassicState::PreparingRebalance => self.complete_join_if_all_are_here(),
            ClassicState::Empty | ClassicState::CompletingRebalance | ClassicState::Stable => {
                self.prepare_rebalance(reason);
            }
        }
    }

    /// Begins a rebalance. Must not be called while one is in its join phase.
    pub(crate) fn prepare_rebalance(&mut self, reason: &str) {
        let reason = shortened(reason);
        tracing::info!(group = %self.id, generation = self.group.generation, reason, "rebalance");
        // Who waits for an assignment of this generation gets none.
        let waiting: Vec<MemberId> = self.waiting(Waiting::Sync);
        for id in waiting {
            self.edit_member(&id, |member| member.waiting = Waiting::No);
            self.wake(Wait::Sync(self.id.clone(), id.clone()), Reply::Refused(Error::RebalanceInProgress));
            if let Some(member) = self.group.member(&id).cloned() {
                self.begin_session(&member);
            }
        }
        self.wake(Wait::Rebalance(self.id.clone()), Reply::Done);
        self.cancel(Timer::Sync(self.id.clone()));
        let is_initial = self.group.state == ClassicState::Empty;
        let now = self.ctx.now;
        let group = self.edit();
        group.state = ClassicState::PreparingRebalance;
        group.state_since = now;
        group.rebalance_reason = reason.into();
        if is_initial {
            // More members will come in a moment: one rebalance for all of them.
            let delay = self.config.initial_rebalance_delay;
            let remaining = Millis((self.group.rebalance_timeout().0 - delay.0).max(0));
            self.edit().initial_delay = Some(InitialDelay { remaining, joined: false });
            self.set(Timer::Join(self.id.clone()), delay);
        } else if self.group.all_are_here() {
            self.complete_join();
        } else {
            let timeout = self.group.rebalance_timeout();
            self.set(Timer::Join(self.id.clone()), timeout);
        }
    }

    /// Ends the join phase if nobody is missing. An empty group's first members wait out their delay.
    pub(crate) fn complete_join_if_all_are_here(&mut self) {
        let group = &self.group;
        let is_preparing = group.state == ClassicState::PreparingRebalance;
        if is_preparing && group.initial_delay.is_none() && group.all_are_here() {
            self.complete_join();
        }
    }

    /// The time to join is over: who is here makes up the next generation.
    pub(crate) fn complete_join(&mut self) {
        self.cancel(Timer::Join(self.id.clone()));
        // A static member keeps its place until its session ends: it may be starting again.
        let late = |member: &&Arc<Member>| member.waiting != Waiting::Join && member.instance_id.is_none();
        let late: Vec<MemberId> =
            self.group.members.iter().filter(late).map(|member| member.id.clone()).collect();
        for id in late {
            tracing::info!(group = %self.id, member = %id, "did not rejoin within the rebalance timeout");
            self.remove(&id);
        }
        if self.group.members.is_empty() {
            self.become_empty();
            return;
        }
        if !self.elect_leader() {
            // Only static members are left, and none is here: their sessions decide.
            let timeout = self.group.rebalance_timeout();
            self.set(Timer::Join(self.id.clone()), timeout);
            return;
        }
        let now = self.ctx.now;
        let group = self.edit();
        group.generation = next_generation(group.generation);
        group.protocol = group.choose_protocol();
        group.state = ClassicState::CompletingRebalance;
        group.state_since = now;
        group.initial_delay = None;
        for member in &mut group.members {
            let member = Arc::make_mut(member);
            member.has_synced = false;
            member.is_new = false;
            member.knows_id = true;
        }
        for id in self.waiting(Waiting::Join) {
            self.edit_member(&id, |member| member.waiting = Waiting::No);
            let joined = self.group.joined(&id, false);
            self.wake(Wait::Join(self.id.clone(), id), Reply::Joined(joined));
        }
        for member in self.group.members.clone() {
            self.begin_session(&member);
        }
        let timeout = self.group.rebalance_timeout();
        self.set(Timer::Sync(self.id.clone()), timeout);
    }

    fn become_empty(&mut self) {
        let now = self.ctx.now;
        let group = self.edit();
        group.generation = next_generation(group.generation);
        group.protocol = None;
        group.leader = None;
        group.state = ClassicState::Empty;
        group.state_since = now;
        group.initial_delay = None;
        tracing::info!(group = %self.id, "the group is empty");
        self.store();
    }

    /// Keeps the leader if it is here, else takes another member that is. False if nobody is.
    fn elect_leader(&mut self) -> bool {
        let is_here = |member: &Member| member.waiting == Waiting::Join;
        if self
            .group
            .leader
            .as_ref()
            .and_then(|id| self.group.member(id))
            .is_some_and(|leader| is_here(leader))
        {
            return true;
        }
        let Some(next) =
            self.group.members.iter().find(|member| is_here(member)).map(|member| member.id.clone())
        else {
            return false;
        };
        self.edit().leader = Some(next);
        true
    }

    pub(crate) fn edit_member(&mut self, id: &MemberId, change: impl FnOnce(&mut Member)) {
        if let Some(member) = self.edit().member_mut(id) {
            change(member);
        }
    }

    fn waiting(&self, what: Waiting) -> Vec<MemberId> {
        let members = self.group.members.iter().filter(|member| member.waiting == what);
        members.map(|member| member.id.clone()).collect()
    }
}

/// Generations that have run out begin again: a member of generation 1 is then long gone.
fn next_generation(generation: i32) -> i32 {
    generation.checked_add(1).unwrap_or(1)
}

fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(REASON_LENGTH_MAX)]
}

impl ClassicGroup {
    /// A group that nobody has joined yet.
    #[must_use]
    pub fn new() -> Self {
        Self {
            protocol_type: None,
            generation: 0,
            protocol: None,
            leader: None,
            state_since: semel_model::Timestamp::NONE,
            members: Vec::new(),
            state: ClassicState::Empty,
            pending: OrdSet::new(),
            initial_delay: None,
            rebalance_reason: Arc::from(""),
        }
    }

    /// The member with this id.
    #[must_use]
    pub fn member(&self, id: &str) -> Option<&Arc<Member>> {
        self.position(id).ok().map(|at| &self.members[at])
    }

    /// The member that holds this instance id.
    #[must_use]
    pub fn static_member(&self, instance_id: &str) -> Option<&Arc<Member>> {
        self.members.iter().find(|member| member.instance_id.as_deref() == Some(instance_id))
    }

    /// Whether the group's protocol is that of Kafka's consumers, so that its members' metadata names topics.
    #[must_use]
    pub fn is_of_consumers(&self) -> bool {
        self.protocol_type.as_deref() == Some("consumer")
    }

    /// The topics that the members' metadata names; `None` if that is not known.
    #[must_use]
    pub fn subscribed_topics(&self) -> Option<BTreeSet<String>> {
        if !self.is_of_consumers() {
            return None;
        }
        let mut topics = BTreeSet::new();
        for member in &self.members {
            let metadata = member.metadata(Some(self.protocol.as_deref()?));
            let (_, subscription) = ConsumerProtocolSubscription::from_bytes(metadata).ok()?;
            topics.extend(subscription.topics.iter().map(ToString::to_string));
        }
        Some(topics)
    }

    /// The longest that a member may take to join again.
    #[must_use]
    pub fn rebalance_timeout(&self) -> Millis {
        self.members.iter().map(|member| member.rebalance_timeout).max().unwrap_or(Millis(0))
    }

    /// Refuses who is not a member, or no longer holds its instance id.
    ///
    /// Errors: [`Error::UnknownMemberId`], [`Error::FencedInstanceId`] (KIP-345).
    pub fn check_member(&self, id: &str, instance_id: Option<&str>) -> Result<&Arc<Member>, Error> {
        if let Some(instance_id) = instance_id {
            let holder = self.static_member(instance_id).ok_or(Error::UnknownMemberId)?;
            return if holder.id.as_str() == id {
                Ok(holder)
            } else if super::member_id::is_later(id, holder.id.as_str()) {
                // An earlier owner of the shard gave it out, in a rebalance that it did not finish.
                Err(Error::UnknownMemberId)
            } else {
                Err(Error::FencedInstanceId)
            };
        }
        self.member(id).ok_or(Error::UnknownMemberId)
    }

    pub(crate) fn member_mut(&mut self, id: &str) -> Option<&mut Member> {
        self.position(id).ok().map(|at| Arc::make_mut(&mut self.members[at]))
    }

    /// Adds a member or replaces the one of its id.
    pub(crate) fn insert(&mut self, member: Member) {
        self.pending.remove(&member.id);
        match self.position(&member.id) {
            Ok(at) => self.members[at] = Arc::new(member),
            Err(at) => self.members.insert(at, Arc::new(member)),
        }
    }

    /// Takes a member out, and the leadership from it.
    pub(crate) fn remove(&mut self, id: &str) -> Option<Arc<Member>> {
        let member = self.position(id).ok().map(|at| self.members.remove(at))?;
        if self.leader.as_deref() == Some(id) {
            self.leader = self.members.first().map(|member| member.id.clone());
        }
        Some(member)
    }

    /// What a member is told when it has joined: with everybody's metadata if it leads.
    pub(crate) fn joined(&self, id: &MemberId, skip_assignment: bool) -> Joined {
        let leads = self.leader.as_ref() == Some(id);
        let members = self.members.iter().filter(|_| leads).map(|member| JoinedMember {
            id: member.id.clone(),
            instance_id: member.instance_id.clone(),
            metadata: member.metadata(self.protocol.as_deref()),
        });
        Joined {
            member_id: id.clone(),
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone().unwrap_or_else(|| MemberId::from("")),
            skip_assignment,
            members: members.collect(),
        }
    }

    /// The protocol that most members prefer among those that all of them speak. A draw goes to the one that the first
    /// member likes better.
    pub(crate) fn choose_protocol(&self) -> Option<Arc<str>> {
        let first = self.members.first()?;
        let is_common = |name: &str| self.members.iter().all(|member| member.speaks(name));
        let common: Vec<&Arc<str>> =
            first.protocols.iter().map(|(name, _)| name).filter(|name| is_common(name)).collect();
        let mut votes = vec![0_usize; common.len()];
        for member in &self.members {
            let favourite =
                member.protocols.iter().find_map(|(name, _)| common.iter().position(|one| *one == name));
            if let Some(at) = favourite {
                votes[at] += 1;
            }
        }
        let most = votes.iter().copied().max()?;
        votes.iter().position(|count| *count == most).map(|at| common[at].clone())
    }

    /// Nobody is in it, nor about to join.
    pub(crate) fn is_bare(&self) -> bool {
        self.state == ClassicState::Empty && self.members.is_empty() && self.pending.is_empty()
    }

    fn all_are_here(&self) -> bool {
        self.pending.is_empty() && self.members.iter().all(|member| member.waiting == Waiting::Join)
    }

    fn position(&self, id: &str) -> Result<usize, usize> {
        self.members.binary_search_by(|member| member.id.as_str().cmp(id))
    }
}

impl Default for ClassicGroup {
    fn default() -> Self {
        Self::new()
    }
}

impl Member {
    /// What it wrote about itself for a protocol; empty if it does not speak it.
    #[must_use]
    pub fn metadata(&self, protocol: Option<&str>) -> bytes::Bytes {
        let metadata = self.protocols.iter().find(|(name, _)| Some(&**name) == protocol);
        metadata.map(|(_, metadata)| metadata.clone()).unwrap_or_default()
    }

    pub(crate) fn speaks(&self, protocol: &str) -> bool {
        self.protocols.iter().any(|(name, _)| &**name == protocol)
    }
}
