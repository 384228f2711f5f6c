//! SyncGroup.

use std::sync::Arc;

use bytes::Bytes;
use semel_rsm::{Answer, Ctx, Outcome};

use crate::{
    classic::{ClassicGroup, ClassicState, Member, Waiting, rebalance::Turn},
    error::Error,
    ids::{GroupId, InstanceId, MemberId},
    machine::{Group, GroupState, Reply, Timer, Wait},
};

/// To get one's part of the assignment; from the leader, the whole of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncGroup {
    /// Which group.
    pub group_id: GroupId,
    /// As JoinGroup answered.
    pub generation: i32,
    /// Who asks.
    pub member_id: MemberId,
    /// Of a static member (v3).
    pub instance_id: Option<InstanceId>,
    /// Checked if given (v5).
    pub protocol_type: Option<Arc<str>>,
    /// Checked if given (v5).
    pub protocol: Option<Arc<str>>,
    /// From the leader.
    pub assignments: Vec<(MemberId, Bytes)>,
}

/// A member's part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synced {
    /// Of the group.
    pub protocol_type: Option<Arc<str>>,
    /// Of the group.
    pub protocol: Option<Arc<str>>,
    /// As the leader wrote it.
    pub assignment: Bytes,
}

impl Group {
    pub(crate) fn sync(&self, ctx: &Ctx, request: SyncGroup) -> Result<Outcome<Self>, Error> {
        let group = match self.groups.get(&request.group_id) {
            Some(GroupState::Consumer(_)) => return self.consumer_sync(ctx, request),
            Some(GroupState::Classic(group)) => group.clone(),
            None if request.group_id.is_empty() => return Err(Error::InvalidGroupId),
            Some(GroupState::Streams(_) | GroupState::Share(_)) | None => return Err(Error::UnknownMemberId),
        };
        group.check_sync(&request)?;
        let leads = group.leader.as_ref() == Some(&request.member_id);
        let mut turn = Turn::new(ctx, &self.config, request.group_id.clone(), group);
        match turn.group().state {
            ClassicState::Empty => Err(Error::UnknownMemberId),
            ClassicState::PreparingRebalance => Err(Error::RebalanceInProgress),
            ClassicState::CompletingRebalance if leads => {
                turn.assign(request.assignments);
                Ok(turn.synced(&request.member_id))
            }
            ClassicState::CompletingRebalance => {
                turn.edit_member(&request.member_id, |member| {
                    member.waiting = Waiting::Sync;
                    member.has_synced = true;
                });
                turn.end_sync_time_if_all_have();
                Ok(turn.finish(Answer::Park(Wait::Sync(request.group_id, request.member_id))))
            }
            ClassicState::Stable => Ok(turn.synced(&request.member_id)),
        }
    }
}

impl Turn<'_> {
    /// Gives each member its part of the leader's assignment; nothing to those it left out.
    fn assign(&mut self, assignments: Vec<(MemberId, Bytes)>) {
        let now = self.ctx.now;
        let group = self.edit();
        for member in &mut group.members {
            Arc::make_mut(member).assignment = Bytes::new();
        }
        for (id, assignment) in assignments {
            if let Some(member) = group.member_mut(&id) {
                member.assignment = assignment;
            }
        }
        group.state = ClassicState::Stable;
        group.state_since = now;
        let waiting = |member: &&Arc<Member>| member.waiting == Waiting::Sync;
        let waiting: Vec<_> = group.members.iter().filter(waiting).map(|member| member.id.clone()).collect();
        for id in waiting {
            self.edit_member(&id, |member| member.waiting = Waiting::No);
            let Some(member) = self.group().member(&id).cloned() else { continue };
            let reply = Reply::Synced(self.group().synced(&member));
            self.wake(Wait::Sync(self.id.clone(), id), reply);
            self.begin_session(&member);
        }
        // In the log before anybody hears of it: whoever takes this shard over knows who owns what.
        self.store();
    }

    fn synced(mut self, id: &MemberId) -> Outcome<Group> {
        let Some(member) = self.group().member(id).cloned() else {
            return self.finish(Answer::Now(Reply::Refused(Error::UnknownMemberId)));
        };
        if !member.has_synced {
            self.edit_member(id, |member| member.has_synced = true);
            self.end_sync_time_if_all_have();
        }
        self.begin_session(&member);
        let reply = Reply::Synced(self.group().synced(&member));
        self.finish(Answer::Now(reply))
    }

    fn end_sync_time_if_all_have(&mut self) {
        if self.group().members.iter().all(|member| member.has_synced) {
            self.cancel(Timer::Sync(self.id.clone()));
        }
    }

    /// Members that joined and then fell silent hold the others up (or keep partitions that nobody reads): they go, and
    /// the others join again.
    pub(crate) fn sync_time_is_over(&mut self) {
        match self.group().state {
            ClassicState::Empty | ClassicState::PreparingRebalance => return,
            ClassicState::CompletingRebalance | ClassicState::Stable => {}
        }
        let silent = |member: &&Arc<Member>| !member.has_synced;
        let silent: Vec<_> =
            self.group().members.iter().filter(silent).map(|member| member.id.clone()).collect();
        if silent.is_empty() {
            return;
        }
        for id in &silent {
            self.remove(id);
        }
        let names: Vec<&str> = silent.iter().map(MemberId::as_str).collect();
        self.prepare_rebalance(&format!("no SyncGroup in time from {}", names.join(", ")));
    }
}

impl ClassicGroup {
    fn check_sync(&self, request: &SyncGroup) -> Result<(), Error> {
        self.check_member(&request.member_id, request.instance_id.as_deref())?;
        if request.generation != self.generation {
            return Err(Error::IllegalGeneration);
        }
        let differs = |theirs: &Option<Arc<str>>, ours: &Option<Arc<str>>| {
            theirs.is_some() && ours.is_some() && theirs != ours
        };
        if differs(&request.protocol_type, &self.protocol_type) || differs(&request.protocol, &self.protocol)
        {
            return Err(Error::InconsistentGroupProtocol);
        }
        Ok(())
    }

    fn synced(&self, member: &Member) -> Synced {
        Synced {
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            assignment: member.assignment.clone(),
        }
    }
}
