//! LeaveGroup.

use semel_rsm::{Answer, Ctx, Outcome};

use crate::{
    classic::rebalance::Turn,
    error::Error,
    ids::{GroupId, InstanceId, MemberId},
    machine::{Group, GroupState, Reply},
};

/// Members go, each on its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaveGroup {
    /// Which group.
    pub group_id: GroupId,
    /// One for v0 to v2.
    pub members: Vec<Leaving>,
}

/// A member that goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leaving {
    /// `None` (empty on the wire): whoever has the instance id.
    pub member_id: Option<MemberId>,
    /// Of a static member.
    pub instance_id: Option<InstanceId>,
    /// Why (v5).
    pub reason: Option<String>,
}

/// What became of each, in the order asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Left {
    /// `UNKNOWN_MEMBER_ID` or `FENCED_INSTANCE_ID` for those who did not go.
    pub members: Vec<Result<(), Error>>,
}

impl Group {
    pub(crate) fn leave(&self, ctx: &Ctx, request: LeaveGroup) -> Result<Outcome<Self>, Error> {
        let group = match self.groups.get(&request.group_id) {
            Some(GroupState::Consumer(_)) => return self.consumer_leave(ctx, request),
            Some(GroupState::Classic(group)) => group.clone(),
            None if request.group_id.is_empty() => return Err(Error::InvalidGroupId),
            Some(GroupState::Streams(_) | GroupState::Share(_)) | None => return Err(Error::UnknownMemberId),
        };
        let mut turn = Turn::new(ctx, &self.config, request.group_id, group);
        let members: Vec<_> = request.members.iter().map(|leaving| turn.take_out(leaving)).collect();
        if let Some(reason) = reason(&request.members, &members) {
            turn.members_went(&reason);
        }
        Ok(turn.finish(Answer::Now(Reply::Left(Left { members }))))
    }
}

impl Turn<'_> {
    fn take_out(&mut self, leaving: &Leaving) -> Result<(), Error> {
        let id = match (&leaving.member_id, &leaving.instance_id) {
            (Some(id), _) if self.group().pending.contains(id) => {
                self.edit().pending.remove(id);
                self.end_session(id);
                return Ok(());
            }
            (Some(id), instance_id) => self.group().check_member(id, instance_id.as_deref())?.id.clone(),
            // An administrator removes whoever has the instance id.
            (None, Some(instance_id)) => {
                self.group().static_member(instance_id).ok_or(Error::UnknownMemberId)?.id.clone()
            }
            (None, None) => return Err(Error::UnknownMemberId),
        };
        self.remove(&id);
        Ok(())
    }

    /// The rest share what those who went had; a rebalance that waited for them may be complete.
    pub(crate) fn members_went(&mut self, reason: &str) {
        if self.group().state != super::ClassicState::Empty {
            self.rebalance(reason);
        }
    }
}

fn reason(asked: &[Leaving], results: &[Result<(), Error>]) -> Option<String> {
    let left = asked.iter().zip(results).filter(|(_, result)| result.is_ok()).map(|(leaving, _)| {
        let name = leaving.member_id.as_deref().or(leaving.instance_id.as_deref()).unwrap_or_default();
        let reason = leaving.reason.as_ref().map(|reason| format!(" ({reason:.255})")).unwrap_or_default();
        format!("{name}{reason}")
    });
    let left: Vec<String> = left.collect();
    (!left.is_empty()).then(|| format!("left: {}", left.join(", ")))
}
