//! Members that still speak the classic protocol, in a group of this one.
//!
//! Nobody waits for anybody: JoinGroup is answered at once with the member's epoch as the generation, SyncGroup with what is
//! free for it. A heartbeat tells it to join again whenever there is more to have or to give up.

use std::sync::Arc;

use semel_model::Millis;
use semel_rsm::{Ctx, Outcome};

use super::{
    ClassicMember, ConsumerGroup, Current, Member, MemberState, State, Timer, migrate, set_timer, turn::Turn,
};
use crate::{
    classic::{
        heartbeat::Heartbeat,
        join::{JoinGroup, Joined},
        leave::{LeaveGroup, Leaving, Left},
        member_id,
        sync::{SyncGroup, Synced},
    },
    error::Error,
    ids::{InstanceId, MemberId},
    machine::{Group, Record, Reply},
};

impl Group {
    pub(crate) fn consumer_join(&self, ctx: &Ctx, request: JoinGroup) -> Result<Outcome<Self>, Error> {
        let Some(group) = self.consumer_group(&request.group_id) else { return Err(Error::UnknownMemberId) };
        if group.is_empty() {
            // Whoever comes first decides on the protocol.
            let removed = group.removed(&request.group_id).into_iter().map(Record::Consumer).collect();
            return self.and_then(Outcome::write(removed, Reply::Done), |after| after.join(ctx, request));
        }
        let holder = request.instance_id.as_ref().and_then(|instance_id| group.statics.get(instance_id));
        // Those that joined under another policy stay.
        let is_member = request.member_id.as_ref().is_some_and(|id| group.members.contains_key(id));
        if self.config.consumer.migration == super::Migration::Disabled && !is_member {
            return Err(Error::InconsistentGroupProtocol);
        }
        let fits = &*request.protocol_type == "consumer" && group.has_common_protocol(&request);
        let subscription = migrate::subscription(&request.protocols).filter(|_| fits);
        let subscription = subscription.ok_or(Error::InconsistentGroupProtocol)?;
        let id = match &request.member_id {
            Some(id) => id.clone(),
            None => {
                let stem = request.instance_id.as_ref().map_or(&*request.client_id, |id| id.as_str());
                let id = member_id::random(stem, ctx.entropy);
                // No need to remember it: a member that never comes back has cost nothing.
                if request.requires_known_member_id && request.instance_id.is_none() {
                    return Err(Error::MemberIdRequired(id));
                }
                id
            }
        };
        let mut turn = self.consumer_turn(ctx, &request.group_id, (**group).clone());
        turn.admit_classic(&request, &id)?;
        let owned = migrate::known(&subscription.owned_partitions, &self.image);
        let earlier_instance_id = turn.group().members.get(&id).and_then(|member| member.instance_id.clone());
        let member = Member {
            instance_id: request.instance_id.clone().or(earlier_instance_id),
            rack_id: subscription.rack_id.as_deref().map(Arc::from),
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            topics: migrate::topics(&subscription),
            regex: None,
            rebalance_timeout: request.rebalance_timeout,
            assignor: None,
            classic: Some(ClassicMember {
                session_timeout: request.session_timeout,
                protocols: request.protocols.clone(),
            }),
        };
        let (protocol, timeout) =
            (request.protocols.first().map(|(name, _)| name.clone()), member.rebalance_timeout);
        let reason = turn.update_member(&id, member)?;
        let has_changed = reason.is_some();
        turn.look_at_topics(reason)?;
        // If it replaces the last KIP-848 member, the classic group's leader makes the next assignment.
        let downgrades = holder.is_some() && self.may_downgrade(turn.group());
        if !downgrades || turn.group().state() != State::Assigning {
            turn.assign();
            turn.reconcile(&id, Some(&owned));
        }
        if has_changed {
            turn.revoke_unsubscribed(&id);
        }
        turn.begin_session(&id);
        turn.cancel(Timer::Join(request.group_id.clone(), id.clone()));
        turn.set(Timer::Sync(request.group_id.clone(), id.clone()), timeout);
        let current = turn.group().currents.get(&id).cloned().unwrap_or_default();
        let joined = Joined {
            member_id: id,
            generation: current.epoch,
            protocol_type: Some(request.protocol_type),
            protocol,
            // The coordinator.
            leader: MemberId::from(""),
            skip_assignment: false,
            members: Vec::new(),
        };
        if downgrades {
            let is_settled = turn.group().state() == State::Stable;
            let reason = (!is_settled).then(|| format!("{} now uses the classic protocol", joined.member_id));
            return Ok(self.downgraded(turn, reason.as_deref(), Reply::Joined(joined)));
        }
        Ok(turn.finish(Reply::Joined(joined)))
    }

    pub(crate) fn consumer_sync(&self, ctx: &Ctx, request: SyncGroup) -> Result<Outcome<Self>, Error> {
        let Some(group) = self.consumer_group(&request.group_id) else { return Err(Error::UnknownMemberId) };
        let id = &request.member_id;
        let (member, current) = group.classic_member(id, request.instance_id.as_ref(), request.generation)?;
        let protocol =
            member.classic.as_ref().and_then(|classic| classic.protocols.first()).map(|(name, _)| name);
        let differs =
            |theirs: &Option<Arc<str>>, ours: Option<&str>| theirs.is_some() && theirs.as_deref() != ours;
        if differs(&request.protocol_type, Some("consumer"))
            || differs(&request.protocol, protocol.map(|name| &**name))
        {
            return Err(Error::InconsistentGroupProtocol);
        }
        // One that gives partitions up joins again when it has.
        if group.epoch.epoch > current.epoch && current.state != MemberState::UnrevokedPartitions {
            return Err(Error::RebalanceInProgress);
        }
        let synced = Synced {
            protocol_type: Some(Arc::from("consumer")),
            protocol: protocol.cloned(),
            assignment: group.classic_assignment(id, &self.image),
        };
        let mut turn = self.consumer_turn(ctx, &request.group_id, (**group).clone());
        turn.cancel(Timer::Sync(request.group_id.clone(), id.clone()));
        turn.begin_session(id);
        Ok(turn.finish(Reply::Synced(synced)))
    }

    pub(crate) fn consumer_heartbeat(&self, request: Heartbeat) -> Result<Outcome<Self>, Error> {
        let Some(group) = self.consumer_group(&request.group_id) else { return Err(Error::UnknownMemberId) };
        let id = &request.member_id;
        let (member, current) = group.classic_member(id, request.instance_id.as_ref(), request.generation)?;
        let must_join = current.epoch < group.epoch.epoch
            || match current.state {
                MemberState::Stable => false,
                MemberState::UnrevokedPartitions => true,
                MemberState::UnreleasedPartitions => group.has_news_for(id, &current),
            };
        let reply = if must_join { Reply::Refused(Error::RebalanceInProgress) } else { Reply::Done };
        let session = Timer::Session(request.group_id.clone(), id.clone());
        let timeout =
            member.session_timeout(&self.config.consumer, self.image.group_configs(&request.group_id));
        Ok(Outcome::read(reply).timing(set_timer(session, timeout)))
    }

    pub(crate) fn consumer_leave(&self, ctx: &Ctx, request: LeaveGroup) -> Result<Outcome<Self>, Error> {
        let Some(group) = self.consumer_group(&request.group_id) else { return Err(Error::UnknownMemberId) };
        let mut turn = self.consumer_turn(ctx, &request.group_id, (**group).clone());
        let mut gone = Vec::new();
        let members = request.members.iter().map(|leaving| {
            let id = turn.group().leaving(leaving)?;
            turn.remove(&id);
            gone.push(id.to_string());
            Ok(())
        });
        let reply = Reply::Left(Left { members: members.collect() });
        if gone.is_empty() {
            return Ok(turn.finish(reply));
        }
        Ok(self.members_went(turn, format!("left: {}", gone.join(", ")), reply))
    }
}

impl Turn<'_> {
    /// Refuses who does not fit in; a static member takes over from its earlier life, which may not have said good-bye.
    fn admit_classic(&mut self, request: &JoinGroup, id: &MemberId) -> Result<(), Error> {
        let group = self.group();
        let holder =
            request.instance_id.as_ref().and_then(|instance_id| group.statics.get(instance_id)).cloned();
        match (holder, &request.member_id) {
            (Some(holder), None) => {
                self.succeed(&holder, id);
                Ok(())
            }
            (Some(holder), Some(_)) if holder != *id => Err(Error::FencedInstanceId),
            (None, Some(_)) if request.instance_id.is_some() => Err(Error::UnknownMemberId),
            (Some(_) | None, _) if group.members.contains_key(id) => Ok(()),
            (Some(_) | None, _) if group.members.len() >= self.config.members.max_size => {
                Err(Error::GroupMaxSizeReached)
            }
            (Some(_) | None, _) => Ok(()),
        }
    }
}

impl ConsumerGroup {
    fn classic_member(
        &self,
        id: &MemberId,
        instance_id: Option<&InstanceId>,
        generation: i32,
    ) -> Result<(&Arc<Member>, Arc<Current>), Error> {
        self.check_instance(id, instance_id)?;
        let member =
            self.members.get(id).filter(|member| member.classic.is_some()).ok_or(Error::UnknownMemberId)?;
        let current = self.currents.get(id).cloned().unwrap_or_default();
        if current.epoch == generation { Ok((member, current)) } else { Err(Error::IllegalGeneration) }
    }

    /// Checks that the instance id, if a request has one, is this member's.
    pub(super) fn check_instance(
        &self,
        id: &MemberId,
        instance_id: Option<&InstanceId>,
    ) -> Result<(), Error> {
        match instance_id.map(|instance_id| self.statics.get(instance_id)) {
            Some(Some(holder)) if holder != id => Err(Error::FencedInstanceId),
            Some(None) => Err(Error::UnknownMemberId),
            Some(Some(_)) | None => Ok(()),
        }
    }

    fn leaving(&self, leaving: &Leaving) -> Result<MemberId, Error> {
        let holder = leaving.instance_id.as_ref().map(|instance_id| self.statics.get(instance_id));
        match (&leaving.member_id, holder) {
            // An administrator removes whoever has the instance id.
            (None, Some(Some(holder))) => Ok(holder.clone()),
            (Some(id), Some(Some(holder))) if id != holder => Err(Error::FencedInstanceId),
            (Some(id), None | Some(Some(_))) if self.members.contains_key(id) => Ok(id.clone()),
            (Some(_) | None, _) => Err(Error::UnknownMemberId),
        }
    }

    /// Whether all of its target would now be free, or some more than before.
    fn has_news_for(&self, id: &MemberId, current: &Current) -> bool {
        let target = self.targets.get(id).cloned().unwrap_or_default();
        target.iter().any(|of| !current.has(of) && self.owners.get(of).is_none_or(|owner| owner == id))
    }

    /// Classic members do not notice a change by themselves: they are told, and given this time.
    pub(super) fn members_to_join_again(&self) -> Vec<(MemberId, Millis)> {
        let classic = self.members.iter().filter(|(_, member)| member.classic.is_some());
        classic.map(|(id, member)| (id.clone(), member.rebalance_timeout)).collect()
    }

    /// They may have to agree on one, should the group go back.
    fn has_common_protocol(&self, request: &JoinGroup) -> bool {
        let classic = || self.members.values().filter_map(|member| member.classic.as_ref());
        let speaks =
            |member: &ClassicMember, name: &str| member.protocols.iter().any(|(one, _)| &**one == name);
        request.protocols.iter().any(|(name, _)| classic().all(|member| speaks(member, name)))
    }
}
