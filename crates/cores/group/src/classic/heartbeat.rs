//! Heartbeat, and how a broker learns that the next one will be refused.

use semel_model::Millis;
use semel_rsm::{Outcome, TimerOp};

use crate::{
    classic::{ClassicState, Member},
    error::Error,
    ids::{GroupId, InstanceId, MemberId},
    machine::{Group, GroupState, Reply, Timer, Wait},
};

/// A member lives. Answered [`Reply::Done`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// Which group.
    pub group_id: GroupId,
    /// As JoinGroup answered.
    pub generation: i32,
    /// Who lives.
    pub member_id: MemberId,
    /// Of a static member (v3).
    pub instance_id: Option<InstanceId>,
}

/// A member hears of a rebalance only by the answer to a heartbeat, so a broker may hold that answer back until there is news. This
/// waits for the news. Answered [`Reply::Done`] when the generation ends; at once if it has, or if answers must not be held.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watch {
    /// Which group.
    pub group_id: GroupId,
    /// Of its members.
    pub generation: i32,
    /// How long the broker holds an answer. A member may send no heartbeat meanwhile, so each session must last three times that.
    pub hold: Millis,
}

impl Group {
    pub(crate) fn watch(&self, request: Watch) -> Outcome<Self> {
        let bears_it = |member: &Member| member.session_timeout.0 / 3 >= request.hold.0;
        match self.groups.get(&request.group_id) {
            Some(GroupState::Classic(group))
                if group.generation == request.generation
                    && matches!(group.state, ClassicState::Stable | ClassicState::CompletingRebalance)
                    && group.members.iter().all(|member| bears_it(member)) =>
            {
                Outcome::park(Vec::new(), Wait::Rebalance(request.group_id))
            }
            Some(_) | None => Outcome::read(Reply::Done),
        }
    }

    pub(crate) fn heartbeat(&self, request: Heartbeat) -> Result<Outcome<Self>, Error> {
        let group = match self.groups.get(&request.group_id) {
            Some(GroupState::Consumer(_)) => return self.consumer_heartbeat(request),
            Some(GroupState::Classic(group)) => group,
            None if request.group_id.is_empty() => return Err(Error::InvalidGroupId),
            Some(GroupState::Streams(_) | GroupState::Share(_)) | None => return Err(Error::UnknownMemberId),
        };
        let member = group.check_member(&request.member_id, request.instance_id.as_deref())?;
        if request.generation != group.generation {
            return Err(Error::IllegalGeneration);
        }
        let reply = match group.state {
            ClassicState::Empty => return Err(Error::UnknownMemberId),
            // It lives, and is to join again.
            ClassicState::PreparingRebalance => Reply::Refused(Error::RebalanceInProgress),
            ClassicState::CompletingRebalance | ClassicState::Stable => Reply::Done,
        };
        Ok(Outcome::read(reply).timing(session(request.group_id, member)))
    }
}

/// The member may be silent for its session timeout from now on.
pub(crate) fn session(group_id: GroupId, member: &Member) -> TimerOp<Timer> {
    TimerOp::Set(Timer::Session(group_id, member.id.clone()), member.session_timeout)
}
