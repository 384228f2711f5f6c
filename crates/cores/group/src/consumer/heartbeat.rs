//! ConsumerGroupHeartbeat: how members join, hear of their partitions, acknowledge what they gave up, and leave.

use std::sync::Arc;

use semel_metadata::access::Viewer;
use semel_model::{Millis, TopicId};
use semel_rsm::{Ctx, Outcome};

use super::{
    AWAY, Change, Current, Member, MemberState, Reply,
    assignor::{Assignor, Partitions},
    turn::Turn,
};
use crate::{
    config::Membership,
    error::Error,
    ids::{GroupId, InstanceId, MemberId},
    machine::{Group, GroupState, Reply as GroupReply},
};

/// How long each heartbeat of a shard's members is given: what one coordinator does in this time, many times over.
const TIME_FOR_EACH: i64 = 10;
/// A member that waits for others to give its partitions up asks this often.
pub(crate) const WAITING_INTERVAL: Millis = Millis(100);

/// A member's sign of life. `None` fields: as in its last heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// Which group.
    pub group_id: GroupId,
    /// Drawn by the member; `None` (empty on the wire, v0 only): the coordinator draws it.
    pub member_id: Option<MemberId>,
    /// 0 joins, -1 leaves, -2 leaves for a while (static members); else what was last answered.
    pub epoch: i32,
    /// Of a static member.
    pub instance_id: Option<InstanceId>,
    /// Where it runs.
    pub rack_id: Option<Arc<str>>,
    /// How long it may take to give partitions up. Needed to join.
    pub rebalance_timeout: Option<Millis>,
    /// Needed to join, unless there is an expression.
    pub topics: Option<Vec<Arc<str>>>,
    /// An expression for topics in RE2's syntax; empty: none any more.
    pub regex: Option<Arc<str>>,
    /// `uniform` or `range`.
    pub assignor: Option<Arc<str>>,
    /// What it works on. Needed, and empty, to join. Who says this begins with nothing else until it is answered: the
    /// coordinator may give the rest to others at once.
    pub owned: Option<Vec<(TopicId, Vec<i32>)>>,
    /// As the client names itself.
    pub client_id: Arc<str>,
    /// The client's address.
    pub client_host: Arc<str>,
    /// Whose rights decide which topics the group's expressions match, if they are looked at now.
    pub viewer: Viewer,
}

/// What a member is to know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Beaten {
    /// Its id.
    pub member_id: MemberId,
    /// To be sent with the next heartbeat.
    pub epoch: i32,
    /// After which it should come.
    pub interval: Millis,
    /// What it is to work on; `None`: no news.
    pub assignment: Option<Partitions>,
}

impl Group {
    pub(super) fn consumer_group_heartbeat(
        &self,
        ctx: &Ctx,
        request: Heartbeat,
    ) -> Result<Outcome<Self>, Error> {
        request.check(&self.config.consumer.assignors)?;
        let id = request.member_id.clone().unwrap_or_else(|| drawn(ctx.entropy));
        if request.epoch < 0 {
            return self.consumer_group_leave(ctx, &request, &id);
        }
        let group_id = request.group_id.clone();
        let mut turn = match self.groups.get(&group_id) {
            Some(GroupState::Consumer(group)) => self.consumer_turn(ctx, &group_id, (**group).clone()),
            Some(GroupState::Classic(_)) | None if request.epoch == 0 => self.upgraded(ctx, &group_id)?,
            Some(group @ GroupState::Streams(_)) if request.epoch == 0 && !group.has_members() => {
                return self
                    .replacing(&group_id, group, |shard| shard.consumer_group_heartbeat(ctx, request));
            }
            Some(_) | None => return Err(Error::GroupIdNotFound(group_id.to_string())),
        };
        turn.viewer = Some(request.viewer.clone());
        let owned = request.owned.as_ref().map(|owned| set_of(owned));
        let before = turn.admit(&request, &id, owned.as_ref())?;
        let reason = turn.describe_itself(&request, &id)?;
        let has_changed = reason.is_some();
        turn.look_at_topics(reason)?;
        turn.assign();
        turn.reconcile(&id, owned.as_ref());
        if has_changed {
            turn.revoke_unsubscribed(&id);
        }
        turn.begin_session(&id);

        let after = turn.group().currents.get(&id).cloned().unwrap_or_default();
        // A full heartbeat comes after a failure: what was last answered may not have arrived.
        let is_news = request.epoch != before.epoch
            || request.is_full()
            || !before.assigned.keys().eq(after.assigned.keys());
        let beaten = Beaten {
            member_id: id,
            epoch: after.epoch,
            interval: self.heartbeat_interval(&turn, &after),
            assignment: is_news.then(|| after.assigned.keys().copied().collect()),
        };
        Ok(turn.finish(GroupReply::Consumer(Reply::Heartbeat(beaten))))
    }

    fn heartbeat_interval(&self, turn: &Turn<'_>, current: &Current) -> Millis {
        let config = self.config.consumer.members.of(self.image.group_configs(&turn.id));
        let group = turn.group();
        let is_behind = group.epoch.epoch > group.target_epoch.epoch;
        if is_behind || current.state == MemberState::UnreleasedPartitions {
            return WAITING_INTERVAL.max(group.assignment_spacing()).min(config.heartbeat_interval);
        }
        self.interval_among(group.members.len(), &config)
    }

    /// The fewer members there are, the more often they come: so that a rebalance is known soon, and a large shard is not
    /// kept busy by members that have nothing to say.
    pub(crate) fn interval_among(&self, members: usize, config: &Membership) -> Millis {
        let members = self.groups.len().saturating_add(members);
        let shared = i64::try_from(members).unwrap_or(i64::MAX).saturating_mul(TIME_FOR_EACH);
        Millis(shared).clamp(config.heartbeat_interval_min, config.heartbeat_interval)
    }
}

impl Heartbeat {
    fn check(&self, assignors: &[Assignor]) -> Result<(), Error> {
        let why = match self.epoch {
            _ if self.group_id.is_empty() => "GroupId can't be empty.",
            _ if self.member_id.as_deref().map_or(self.epoch != 0, str::is_empty) => {
                "MemberId can't be empty."
            }
            _ if self.instance_id.as_deref() == Some("") => "InstanceId can't be empty.",
            _ if self.rack_id.as_deref() == Some("") => "RackId can't be empty.",
            0 if self.rebalance_timeout.is_none() => "RebalanceTimeoutMs must be provided in first request.",
            0 if self.owned.as_ref().is_none_or(|owned| !owned.is_empty()) => {
                "TopicPartitions must be empty when (re-)joining."
            }
            0 if self.topics.is_none() && self.regex.is_none() => {
                "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining."
            }
            AWAY if self.instance_id.is_none() => "InstanceId can't be null.",
            ..AWAY => "MemberEpoch is invalid.",
            _ => return self.check_assignor(assignors),
        };
        Err(Error::InvalidRequest(why.to_owned()))
    }

    fn check_assignor(&self, assignors: &[Assignor]) -> Result<(), Error> {
        match &self.assignor {
            Some(name) if !assignors.iter().any(|assignor| assignor.name() == &**name) => {
                let names: Vec<_> = assignors.iter().map(|assignor| assignor.name()).collect();
                let names = names.join(", ");
                Err(Error::UnsupportedAssignor(format!(
                    "ServerAssignor {name} is not supported. Supported assignors: {names}."
                )))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn is_full(&self) -> bool {
        self.rebalance_timeout.is_some()
            && (self.topics.is_some() || self.regex.is_some())
            && self.owned.is_some()
    }
}

impl Turn<'_> {
    /// Finds the member, or takes it in; gives what it had. Errors: who may not go on under this name and epoch.
    fn admit(
        &mut self,
        request: &Heartbeat,
        id: &MemberId,
        owned: Option<&Partitions>,
    ) -> Result<Arc<Current>, Error> {
        let group = self.group();
        let holder =
            request.instance_id.as_ref().map(|instance_id| (instance_id, group.statics.get(instance_id)));
        if request.epoch == 0 {
            return match holder {
                Some((instance_id, Some(earlier))) if earlier != id => {
                    // Members of the classic protocol don't say good-bye when they stop to start again.
                    let is_away = group.currents.get(earlier).is_none_or(|current| current.epoch == AWAY)
                        || group.members.get(earlier).is_some_and(|member| member.classic.is_some());
                    if !is_away {
                        return Err(Error::UnreleasedInstanceId(instance_id.to_string()));
                    }
                    let earlier = earlier.clone();
                    self.succeed(&earlier, id);
                    Ok(self.group().currents.get(id).cloned().unwrap_or_default())
                }
                Some(_) | None => {
                    if !group.members.contains_key(id) && group.members.len() >= self.config.members.max_size
                    {
                        return Err(Error::GroupMaxSizeReached);
                    }
                    // One that joins again has started over; what it had is still its own.
                    Ok(group.currents.get(id).cloned().unwrap_or_default())
                }
            };
        }
        group.check_instance(id, request.instance_id.as_ref())?;
        let member = group.members.get(id).ok_or(Error::UnknownMemberId)?;
        if member.classic.is_some() {
            return Err(Error::UnknownMemberId);
        }
        let current = group.currents.get(id).cloned().unwrap_or_default();
        current.check_epoch(request.epoch, owned)?;
        Ok(current)
    }

    /// Takes over what the request says of the member; why the group must be assigned anew, if it must.
    fn describe_itself(&mut self, request: &Heartbeat, id: &MemberId) -> Result<Option<String>, Error> {
        let earlier = self.group().members.get(id).cloned();
        let mut member = earlier.as_deref().cloned().unwrap_or_default();
        member.classic = None;
        member.client_id.clone_from(&request.client_id);
        member.client_host.clone_from(&request.client_host);
        if let Some(topics) = &request.topics {
            let mut topics = topics.clone();
            topics.sort_unstable();
            topics.dedup();
            if *topics != *member.topics {
                // Most members subscribe to the same: one copy for all, which also makes comparing them cheap.
                let other = self.group().members.values().next().filter(|other| *other.topics == *topics);
                member.topics = other.map_or_else(|| topics.into(), |other| other.topics.clone());
            }
        }
        if let Some(regex) = &request.regex {
            member.regex = Some(regex.clone()).filter(|regex| !regex.is_empty());
        }
        member.rebalance_timeout = request.rebalance_timeout.unwrap_or(member.rebalance_timeout);
        member.rack_id = request.rack_id.clone().or(member.rack_id);
        member.assignor = request.assignor.clone().or(member.assignor);
        member.instance_id = request.instance_id.clone().or(member.instance_id);
        self.update_member(id, member)
    }

    /// Stores a new or changed member. Returns the reason for a rebalance, if the change affects the assignment.
    pub(super) fn update_member(&mut self, id: &MemberId, member: Member) -> Result<Option<String>, Error> {
        let earlier = self.group().members.get(id).cloned();
        let earlier = earlier.as_deref();
        if earlier == Some(&member) {
            return Ok(None);
        }
        let has_other_topics = earlier.map_or(&[][..], |earlier| &earlier.topics) != &*member.topics;
        let has_other_regex = earlier.and_then(|earlier| earlier.regex.as_ref()) != member.regex.as_ref();
        let has_other_vote =
            earlier.and_then(|earlier| earlier.assignor.as_ref()) != member.assignor.as_ref();
        let assignor = has_other_vote.then(|| self.group().assignor(self.config));
        self.push(Change::Member(id.clone(), Some(Arc::new(member))));
        if has_other_regex {
            self.resolve_regexes()?;
        }
        let change = if has_other_topics || has_other_regex {
            "changed its subscription"
        } else if assignor.is_some_and(|before| before != self.group().assignor(self.config)) {
            "asked for another assignor"
        } else if self.group().epoch.epoch == 0 {
            // A member cannot stay in epoch 0, which means "join" in a heartbeat.
            "joined"
        } else {
            return Ok(None);
        };
        Ok(Some(format!("{id} {}", if earlier.is_some() { change } else { "joined" })))
    }

    /// Raises the group's epoch for a reason at hand, or because subscribed topics are not what they were.
    pub(super) fn look_at_topics(&mut self, reason: Option<String>) -> Result<(), Error> {
        let can_resolve =
            self.viewer.is_some() || self.group().regexes.is_empty() || self.image.access_control().is_none();
        let is_outdated = can_resolve && self.group().is_outdated(self.image, self.ctx.now);
        if reason.is_none() && !is_outdated {
            return Ok(());
        }
        if is_outdated {
            self.resolve_regexes()?;
        }
        if reason.is_some() {
            self.group().check_size()?;
        }
        let topics_changed = self.see_topics();
        let reason = reason.or_else(|| topics_changed.then(|| "subscribed topics changed".to_owned()));
        if let Some(reason) = reason {
            self.bump(reason);
        }
        Ok(())
    }
}

impl Current {
    /// Errors: `FENCED_MEMBER_EPOCH`, after which the member drops its partitions and joins again.
    fn check_epoch(&self, epoch: i32, owned: Option<&Partitions>) -> Result<(), Error> {
        if epoch == self.epoch {
            return Ok(());
        }
        // The answer that raised the epoch was lost. What the member has must still be its own.
        let missed_one = epoch == self.previous_epoch && epoch < self.epoch;
        if missed_one && owned.is_some_and(|owned| owned.iter().all(|of| self.has(of))) {
            return Ok(());
        }
        Err(Error::FencedMemberEpoch { kind: "consumer", sent: epoch, known: self.epoch })
    }
}

fn set_of(partitions: &[(TopicId, Vec<i32>)]) -> Partitions {
    let of_topic = |(topic, partitions): &(TopicId, Vec<i32>)| {
        let topic = *topic;
        partitions.clone().into_iter().map(move |index| semel_model::TopicPartition {
            topic,
            partition: semel_model::PartitionIndex(index),
        })
    };
    partitions.iter().flat_map(of_topic).collect()
}

/// Kafka's form: 16 random bytes in URL-safe Base64.
fn drawn(entropy: u128) -> MemberId {
    MemberId::from(TopicId::from_bytes(entropy.to_be_bytes()).to_string())
}
