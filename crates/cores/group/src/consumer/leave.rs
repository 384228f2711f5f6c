//! How members go: by themselves, for a while, or because they are not heard of.

use std::sync::Arc;

use semel_model::Millis;
use semel_rsm::{Ctx, Outcome};

use super::{
    AWAY, Change, Current, MemberState, Reply, Timer,
    heartbeat::{Beaten, Heartbeat},
    turn::Turn,
};
use crate::{
    error::Error,
    ids::MemberId,
    machine::{Group, Reply as GroupReply},
};

impl Group {
    /// A heartbeat with epoch -1 or -2.
    pub(super) fn consumer_group_leave(
        &self,
        ctx: &Ctx,
        request: &Heartbeat,
        id: &MemberId,
    ) -> Result<Outcome<Self>, Error> {
        let group_id = &request.group_id;
        let group =
            self.consumer_group(group_id).ok_or_else(|| Error::GroupIdNotFound(group_id.to_string()))?;
        group.check_instance(id, request.instance_id.as_ref())?;
        if !group.members.contains_key(id) {
            return Err(Error::UnknownMemberId);
        }
        let mut turn = self.consumer_turn(ctx, group_id, (**group).clone());
        let beaten =
            Beaten { member_id: id.clone(), epoch: request.epoch, interval: Millis(0), assignment: None };
        let reply = GroupReply::Consumer(Reply::Heartbeat(beaten));
        if request.epoch == AWAY {
            turn.stay_away(id);
            return Ok(turn.finish(reply));
        }
        turn.remove(id);
        Ok(self.members_went(turn, format!("{id} left"), reply))
    }

    pub(crate) fn consumer_fired(&self, ctx: &Ctx, timer: Timer) -> Result<Outcome<Self>, Error> {
        let (Timer::Session(group_id, id)
        | Timer::Rebalance(group_id, id)
        | Timer::Join(group_id, id)
        | Timer::Sync(group_id, id)) = &timer;
        let nothing = || Ok(Outcome::read(GroupReply::Done));
        let Some(group) = self.consumer_group(group_id) else { return nothing() };
        let Some(current) = group.currents.get(id) else { return nothing() };
        let why = match timer {
            Timer::Session(..) => "sent no heartbeat within its session timeout",
            // It may have acknowledged while this was on its way.
            Timer::Rebalance(..) if current.state != MemberState::UnrevokedPartitions => return nothing(),
            Timer::Rebalance(..) => "did not revoke its partitions within the rebalance timeout",
            Timer::Join(..) if current.epoch >= group.epoch.epoch => return nothing(),
            Timer::Join(..) => "did not rejoin within the rebalance timeout",
            Timer::Sync(..) => "did not send SyncGroup in time",
        };
        let mut turn = self.consumer_turn(ctx, group_id, (**group).clone());
        turn.remove(id);
        Ok(self.members_went(turn, format!("{id} {why}"), GroupReply::Done))
    }

    /// The rest share what those who went had, from the next heartbeat on.
    pub(super) fn members_went(
        &self,
        mut turn: Turn<'_>,
        reason: String,
        reply: GroupReply,
    ) -> Outcome<Self> {
        turn.drop_unused_regexes();
        if self.may_downgrade(turn.group()) {
            return self.downgraded(turn, Some(&reason), reply);
        }
        turn.refresh_topics();
        turn.bump(reason);
        turn.finish(reply)
    }
}

impl Turn<'_> {
    /// What a static member has waits for it; its session goes on.
    fn stay_away(&mut self, id: &MemberId) {
        let Some(current) = self.group().currents.get(id) else { return };
        let away = Current {
            epoch: AWAY,
            state: MemberState::Stable,
            // It has closed: nothing is left to give up.
            revoking: std::collections::BTreeMap::new(),
            ..(**current).clone()
        };
        self.push(Change::Current(id.clone(), Some(Arc::new(away))));
        self.cancel(Timer::Rebalance(self.id.clone(), id.clone()));
    }
}
