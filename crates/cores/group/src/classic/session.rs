//! Members that are not heard of, and callers that went away while they waited.

use std::sync::Arc;

use semel_rsm::{Answer, Ctx, Outcome, TimerOp};

use crate::{
    classic::{ClassicGroup, Waiting, heartbeat::session, rebalance::Turn},
    ids::{GroupId, MemberId},
    machine::{Group, GroupState, Reply, Timer, Wait},
};

impl Group {
    pub(crate) fn apply_classic(&mut self, group_id: &GroupId, group: &Arc<ClassicGroup>, is_stored: bool) {
        // One copy of the name for all that is kept of the group.
        let id = self.groups.get_key_value(group_id).map_or(group_id, |(id, _)| id).clone();
        if is_stored {
            self.stored.insert(id.clone(), group.clone());
            if group.members.is_empty() {
                self.offsets.group_emptied(&self.config, &id, group.state_since);
            }
        }
        // Somebody asked for a member id and never came back.
        if group.is_bare() && !self.stored.contains_key(&id) {
            self.groups.remove(&id);
            return;
        }
        self.groups.insert(id, GroupState::Classic(group.clone()));
    }

    pub(crate) fn apply_classic_removed(&mut self, group_id: &GroupId) {
        self.stored.remove(group_id);
        if let Some(GroupState::Classic(_)) = self.groups.get(group_id) {
            self.groups.remove(group_id);
        }
    }

    /// A member's time, or that of a phase of a rebalance, has run out.
    pub(crate) fn classic_fired(&self, ctx: &Ctx, timer: &Timer) -> Outcome<Self> {
        let (Timer::Session(group_id, _) | Timer::Join(group_id) | Timer::Sync(group_id)) = timer else {
            return Outcome::read(Reply::Done);
        };
        let Some(mut turn) = self.turn(ctx, group_id) else { return Outcome::read(Reply::Done) };
        match timer {
            Timer::Session(_, member_id) => turn.session_is_over(member_id),
            Timer::Join(_) => turn.join_time_is_over(),
            Timer::Sync(_) => turn.sync_time_is_over(),
            Timer::Expiry | Timer::Topics | Timer::Consumer(_) | Timer::Streams(..) | Timer::Share(..) => {}
        }
        turn.finish(Answer::Now(Reply::Done))
    }

    pub(crate) fn abandoned(&self, ctx: &Ctx, wait: &Wait) -> Outcome<Self> {
        let (Wait::Join(group_id, member_id) | Wait::Sync(group_id, member_id)) = wait else {
            return Outcome::read(Reply::Done);
        };
        let Some(mut turn) = self.turn(ctx, group_id) else { return Outcome::read(Reply::Done) };
        // A member that knows its id may ask again; its session decides. One that never learned it can't.
        let never_knew = |member: &Arc<super::Member>| {
            member.is_new && member.waiting == Waiting::Join && !member.knows_id
        };
        if turn.group().member(member_id).is_some_and(never_knew) {
            turn.remove(member_id);
            turn.members_went(&format!("{member_id} left before it finished joining"));
        }
        turn.finish(Answer::Now(Reply::Done))
    }

    /// What the members of a loaded group are given: a whole session, for they could not be heard until now.
    pub(crate) fn classic_timers(
        group_id: &GroupId,
        group: &ClassicGroup,
    ) -> impl Iterator<Item = TimerOp<Timer>> {
        group.members.iter().map(|member| session(group_id.clone(), member))
    }

    fn turn<'a>(&'a self, ctx: &'a Ctx, group_id: &GroupId) -> Option<Turn<'a>> {
        match self.groups.get(group_id)? {
            GroupState::Classic(group) => Some(Turn::new(ctx, &self.config, group_id.clone(), group.clone())),
            GroupState::Consumer(_) | GroupState::Streams(_) | GroupState::Share(_) => None,
        }
    }
}

impl Turn<'_> {
    fn session_is_over(&mut self, id: &MemberId) {
        if self.group().pending.contains(id) {
            // It may have been all that a rebalance waited for.
            self.edit().pending.remove(id);
            self.complete_join_if_all_are_here();
            return;
        }
        // Who waits for an answer can't send heartbeats. A new member is not waited for without end.
        let is_lost = |member: &Arc<super::Member>| member.waiting == Waiting::No || member.is_new;
        if self.group().member(id).is_some_and(is_lost) {
            self.remove(id);
            self.members_went(&format!("{id} sent no heartbeat within its session timeout"));
        }
    }
}
