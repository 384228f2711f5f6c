//! JoinGroup.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use semel_kafka_wire::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, messages::consumer_protocol::TopicPartitions,
};
use semel_model::{Millis, Regression};
use semel_rsm::{Answer, Ctx, Outcome};

use crate::{
    classic::{ClassicGroup, ClassicState, Member, Waiting, member_id, rebalance::Turn},
    error::Error,
    ids::{GroupId, InstanceId, MemberId},
    machine::{Group, GroupState, Reply, Timer, Wait},
};

/// How long a member that does not know its id yet is kept while it waits. Its client may have gone and come back
/// under another id, and nothing tells (Kafka's `group.new.member.join.timeout.ms`, 5 min).
const NEW_MEMBER_JOIN_TIMEOUT: Millis = Millis::from_secs(5 * 60);
/// Ids given to a group's clients and not used yet, at the most. Each goes when its session times out.
const PENDING_MAX: usize = 200_000;

/// To become a member of a classic group, or to take part in its rebalance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinGroup {
    /// Which group.
    pub group_id: GroupId,
    /// `None` (empty on the wire): a new member.
    pub member_id: Option<MemberId>,
    /// Of a static member (v5).
    pub instance_id: Option<InstanceId>,
    /// As the client names itself.
    pub client_id: Arc<str>,
    /// The client's address.
    pub client_host: Arc<str>,
    /// How long the member may be silent.
    pub session_timeout: Millis,
    /// How long it may take to join again. v0 has none: the session timeout.
    pub rebalance_timeout: Millis,
    /// `consumer`, `connect`, …
    pub protocol_type: Arc<str>,
    /// Names and metadata, the preferred first.
    pub protocols: Vec<(Arc<str>, Bytes)>,
    /// Why it joins (v8).
    pub reason: Option<String>,
    /// v4 and later: a new dynamic member gets an id first and joins with that.
    pub requires_known_member_id: bool,
    /// v9 and later: a static leader that returns can be told not to assign.
    pub supports_skip_assignment: bool,
}

/// A member's place in a generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    /// Its own id.
    pub member_id: MemberId,
    /// Which generation.
    pub generation: i32,
    /// Of the group.
    pub protocol_type: Option<Arc<str>>,
    /// Chosen from the members' protocols.
    pub protocol: Option<Arc<str>>,
    /// Who assigns.
    pub leader: MemberId,
    /// The leader need not assign: everything stays as it is.
    pub skip_assignment: bool,
    /// For the leader: all members with their metadata. Empty for the others.
    pub members: Vec<JoinedMember>,
}

/// A member as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinedMember {
    /// Its id.
    pub id: MemberId,
    /// Of a static member.
    pub instance_id: Option<InstanceId>,
    /// For the chosen protocol.
    pub metadata: Bytes,
}

impl Group {
    pub(crate) fn join(&self, ctx: &Ctx, request: JoinGroup) -> Result<Outcome<Self>, Error> {
        let (min, max) = (self.config.min_session_timeout, self.config.max_session_timeout);
        if request.group_id.is_empty() {
            return Err(Error::InvalidGroupId);
        }
        if !(min..=max).contains(&request.session_timeout) {
            return Err(Error::InvalidSessionTimeout { min: min.0, max: max.0 });
        }
        let group = match self.groups.get(&request.group_id) {
            Some(GroupState::Consumer(_)) => return self.consumer_join(ctx, request),
            Some(GroupState::Classic(group)) => group.clone(),
            Some(group @ GroupState::Streams(_)) if !group.has_members() => {
                return self.replacing(&request.group_id.clone(), group, |shard| shard.join(ctx, request));
            }
            Some(GroupState::Streams(_) | GroupState::Share(_)) => {
                return Err(Error::InconsistentGroupProtocol);
            }
            // A member of a group that is gone joins anew.
            None if request.member_id.is_some() => return Err(Error::UnknownMemberId),
            None => Arc::new(ClassicGroup::new()),
        };
        let mut turn = Turn::new(ctx, &self.config, request.group_id.clone(), group);
        if !turn.has_room_for(request.member_id.as_ref()) {
            // Out of a group that became smaller, so that its rebalance need not wait for this one.
            let Some(id) = &request.member_id else { return Err(Error::GroupMaxSizeReached) };
            turn.remove(id);
            turn.edit().pending.remove(id);
            turn.complete_join_if_all_are_here();
            return Ok(turn.finish(Answer::Now(Reply::Refused(Error::GroupMaxSizeReached))));
        }
        if !turn.group().fits(&request) {
            return Err(Error::InconsistentGroupProtocol);
        }
        match request.member_id.clone() {
            None => Ok(turn.join_new(&request)),
            Some(id) if turn.group().pending.contains(&id) => Ok(turn.add(id, &request)),
            Some(id) => turn.join_again(&id, &request),
        }
    }
}

impl Turn<'_> {
    /// Counts those who take part already: the last to join again are the ones that a smaller group loses.
    fn has_room_for(&self, id: Option<&MemberId>) -> bool {
        let group = self.group();
        let member = id.and_then(|id| group.member(id));
        match group.state {
            ClassicState::Empty => true,
            ClassicState::PreparingRebalance => {
                let is_here = |member: &Member| member.waiting == Waiting::Join;
                let here = group.members.iter().filter(|member| is_here(member)).count();
                member.is_some_and(|member| is_here(member)) || here < self.config.max_size
            }
            ClassicState::CompletingRebalance | ClassicState::Stable => {
                member.is_some() || group.members.len() < self.config.max_size
            }
        }
    }

    fn join_new(mut self, request: &JoinGroup) -> Outcome<Group> {
        if let Some(instance_id) = &request.instance_id {
            let earlier = self.group().static_member(instance_id).cloned();
            let is_stored_at_once = earlier.is_some() && self.group().state == ClassicState::Stable;
            let id = member_id::of_static(
                instance_id.as_str(),
                self.group().generation,
                is_stored_at_once,
                self.ctx.entropy,
            );
            return match earlier {
                Some(earlier) => self.replace_static(&earlier, id, request),
                None => self.add(id, request),
            };
        }
        let id = member_id::random(&request.client_id, self.ctx.entropy);
        if !request.requires_known_member_id {
            return self.add(id, request);
        }
        // The client learns its id before it costs the group a rebalance: one that gives up leaves nothing behind
        // (KIP-394).
        if self.group().pending.len() >= PENDING_MAX {
            return self.finish(Answer::Now(Reply::Refused(Error::GroupMaxSizeReached)));
        }
        self.edit().pending.insert(id.clone());
        self.set_session(&id, request.session_timeout);
        self.finish(Answer::Now(Reply::Refused(Error::MemberIdRequired(id))))
    }

    fn add(mut self, id: MemberId, request: &JoinGroup) -> Outcome<Group> {
        let group = self.edit();
        if group.members.is_empty() {
            group.protocol_type = Some(request.protocol_type.clone());
        }
        if let Some(delay) = &mut group.initial_delay {
            delay.joined = true;
        }
        if group.leader.is_none() {
            group.leader = Some(id.clone());
        }
        group.insert(Member {
            id: id.clone(),
            instance_id: request.instance_id.clone(),
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            rebalance_timeout: request.rebalance_timeout,
            session_timeout: request.session_timeout,
            protocols: request.protocols.clone(),
            assignment: Bytes::new(),
            waiting: Waiting::Join,
            is_new: true,
            knows_id: request.member_id.is_some(),
            has_synced: false,
        });
        self.set_session(&id, NEW_MEMBER_JOIN_TIMEOUT);
        self.rebalance(&format!("{id} joined{}", client_reason(request)));
        self.park(id)
    }

    fn join_again(mut self, id: &MemberId, request: &JoinGroup) -> Result<Outcome<Group>, Error> {
        let member = self.group().check_member(id, request.instance_id.as_deref())?;
        let has_changed = member.protocols != request.protocols;
        let leads = self.group().leader.as_ref() == Some(id);
        let reason = match self.group().state {
            ClassicState::Empty => return Err(Error::UnknownMemberId),
            ClassicState::PreparingRebalance => format!("{id} joined again"),
            // Its last answer was lost, or this coordinator has just taken over: the generation goes on.
            ClassicState::CompletingRebalance if !has_changed => return Ok(self.answer_again(id)),
            ClassicState::Stable if !has_changed && !leads => return Ok(self.answer_again(id)),
            // It has seen something that the others' metadata does not show, such as new partitions.
            ClassicState::Stable if !has_changed => format!("its leader {id} asked for it"),
            ClassicState::CompletingRebalance | ClassicState::Stable => {
                format!("{id} changed its subscription")
            }
        };
        self.update(id, request);
        self.rebalance(&format!("{reason}{}", client_reason(request)));
        Ok(self.park(id.clone()))
    }

    /// A static member has started again: it takes over its earlier life's place, and its partitions (KIP-345).
    fn replace_static(mut self, earlier: &Member, id: MemberId, request: &JoinGroup) -> Outcome<Group> {
        let wait = match earlier.waiting {
            Waiting::No => None,
            Waiting::Join => Some(Wait::Join(self.id.clone(), earlier.id.clone())),
            Waiting::Sync => Some(Wait::Sync(self.id.clone(), earlier.id.clone())),
        };
        if let Some(wait) = wait {
            self.wake(wait, Reply::Refused(Error::FencedInstanceId));
        }
        self.end_session(&earlier.id);
        let led = self.group().leader.as_ref() == Some(&earlier.id);
        let group = self.edit();
        group.remove(&earlier.id);
        group.insert(Member {
            id: id.clone(),
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            knows_id: false,
            ..earlier.clone()
        });
        if led {
            group.leader = Some(id.clone());
        }
        self.update(&id, request);
        let reason = || format!("static member {id} replaced {}{}", earlier.id, client_reason(request));
        match self.group().state {
            ClassicState::Stable
                if self.group().choose_protocol() == self.group().protocol
                    && (!self.group().waits_for_revocation_by(earlier)
                        || Regression::SecondRoundSkipped.is_planted()) =>
            {
                self.edit_member(&id, |member| member.waiting = Waiting::No);
                // The new id must outlive this owner, or the old one could come back with it.
                self.store();
                if let Some(member) = self.group().member(&id).cloned() {
                    self.begin_session(&member);
                }
                let mut joined = self.group().joined(&id, led && request.supports_skip_assignment);
                if led && !request.supports_skip_assignment {
                    // An older client would assign anew if it were told that it leads: it is shown the life before.
                    joined.leader = earlier.id.clone();
                    joined.members.clear();
                }
                self.finish(Answer::Now(Reply::Joined(joined)))
            }
            // The leader may be assigning to the old id just now.
            ClassicState::Stable | ClassicState::CompletingRebalance => {
                self.prepare_rebalance(&reason());
                self.park(id)
            }
            ClassicState::PreparingRebalance | ClassicState::Empty => {
                self.complete_join_if_all_are_here();
                self.park(id)
            }
        }
    }

    fn update(&mut self, id: &MemberId, request: &JoinGroup) {
        self.edit_member(id, |member| {
            member.protocols.clone_from(&request.protocols);
            member.rebalance_timeout = request.rebalance_timeout;
            member.session_timeout = request.session_timeout;
            member.waiting = Waiting::Join;
        });
    }

    fn answer_again(mut self, id: &MemberId) -> Outcome<Group> {
        if let Some(member) = self.group().member(id).cloned() {
            self.begin_session(&member);
        }
        let joined = self.group().joined(id, false);
        self.finish(Answer::Now(Reply::Joined(joined)))
    }

    /// The caller waits, unless this very turn has woken it.
    fn park(self, id: MemberId) -> Outcome<Group> {
        let wait = Wait::Join(self.id.clone(), id);
        self.finish(Answer::Park(wait))
    }

    /// An empty group has waited for its first members.
    pub(crate) fn join_time_is_over(&mut self) {
        if self.group().state != ClassicState::PreparingRebalance {
            return;
        }
        match self.group().initial_delay {
            Some(delay) if delay.joined && delay.remaining.0 > 0 => {
                let next = delay.remaining.min(self.config.initial_rebalance_delay);
                let remaining = Millis(delay.remaining.0 - next.0);
                self.edit().initial_delay = Some(super::InitialDelay { remaining, joined: false });
                self.set(Timer::Join(self.id.clone()), next);
            }
            Some(_) | None => self.complete_join(),
        }
    }
}

impl ClassicGroup {
    /// Whether partitions that `member` had when it joined are nobody's now. In a cooperative rebalance (KIP-429) it gives them
    /// up and asks for a second round, which a later life of it knows nothing of.
    fn waits_for_revocation_by(&self, member: &Member) -> bool {
        let each = |topic: TopicPartitions| {
            topic.partitions.into_iter().map(move |index| (topic.topic.to_string(), index))
        };
        let subscription =
            ConsumerProtocolSubscription::from_bytes(member.metadata(self.protocol.as_deref()));
        let Some((_, subscription)) = subscription.ok().filter(|_| self.is_of_consumers()) else {
            return false;
        };
        let assignments = self
            .members
            .iter()
            .filter_map(|one| ConsumerProtocolAssignment::from_bytes(one.assignment.clone()).ok());
        let assigned: BTreeSet<_> =
            assignments.flat_map(|(_, assignment)| assignment.assigned_partitions).flat_map(each).collect();
        subscription.owned_partitions.into_iter().flat_map(each).any(|owned| !assigned.contains(&owned))
    }

    /// Whether a joining member's protocols go together with those of the group.
    fn fits(&self, request: &JoinGroup) -> bool {
        if request.protocol_type.is_empty() || request.protocols.is_empty() {
            return false;
        }
        self.members.is_empty()
            || self.protocol_type.as_ref() == Some(&request.protocol_type)
                && request
                    .protocols
                    .iter()
                    .any(|(name, _)| self.members.iter().all(|member| member.speaks(name)))
    }
}

/// Truncated as Kafka's clients do: the group's history keeps it.
fn client_reason(request: &JoinGroup) -> String {
    request.reason.as_ref().map(|reason| format!(": {reason:.255}")).unwrap_or_default()
}
