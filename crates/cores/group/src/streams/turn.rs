//! The copy of a group on which a handler works out what it changes.

use std::sync::Arc;

use semel_metadata::config::STREAMS_STANDBY_REPLICAS;
use semel_model::Millis;
use semel_rsm::{Answer, Ctx, Outcome, TimerOp};

use super::{
    Change, Late, Soft, StreamsGroup, Tasks,
    assignor::{Candidate, assign},
    layout::Layout,
    records,
};
use crate::{
    bounds::ASSIGNMENT_PAIRS_MAX,
    config::own_number,
    consumer::GroupEpoch,
    error::Error,
    ids::{GroupId, MemberId, fingerprint},
    machine::{Group, Reply, Timer},
};

pub(super) struct Turn<'a> {
    pub(super) ctx: &'a Ctx,
    pub(super) shard: &'a Group,
    pub(super) id: &'a GroupId,
    /// With everything changed so far; changed by [`push`](Self::push) only.
    pub(super) group: StreamsGroup,
    changes: Vec<Change>,
    timers: Vec<TimerOp<Timer>>,
}

impl Group {
    /// A member is late.
    pub(crate) fn streams_fired(
        &self,
        ctx: &Ctx,
        group_id: &GroupId,
        id: &MemberId,
        late: Late,
    ) -> Outcome<Self> {
        let group = self.streams_group(group_id).ok();
        let why = match (group.and_then(|group| group.currents.get(id)), late) {
            (Some(_), Late::Session) => "sent no heartbeat within its session timeout",
            (Some(current), Late::Rebalance) if current.is_revoking() => "did not revoke its tasks in time",
            // It may have gone, or acknowledged, while this was on its way.
            (Some(_) | None, _) => return Outcome::read(Reply::Done),
        };
        let mut turn = Turn::new(ctx, self, group_id, group.cloned().unwrap_or_default());
        turn.remove(id);
        turn.bump(format!("{id} {why}"));
        turn.finish(Reply::Done)
    }
}

impl<'a> Turn<'a> {
    pub(super) const fn new(ctx: &'a Ctx, shard: &'a Group, id: &'a GroupId, group: StreamsGroup) -> Self {
        Self { ctx, shard, id, group, changes: Vec::new(), timers: Vec::new() }
    }

    pub(super) fn push(&mut self, change: Change) {
        self.group.apply(&change);
        self.changes.push(change);
    }

    /// Changes what is only in memory.
    pub(super) fn note(&mut self, change: impl FnOnce(&mut Soft)) {
        let mut soft = self.group.soft.clone();
        change(&mut soft);
        self.push(Change::Soft(soft));
    }

    /// `None`: it can't be late with that any more.
    pub(super) fn watch(&mut self, id: &MemberId, late: Late, after: Option<Millis>) {
        let timer = Timer::Streams(self.id.clone(), id.clone(), late);
        self.timers.push(match after {
            Some(after) => TimerOp::Set(timer, after),
            None => TimerOp::Cancel(timer),
        });
    }

    pub(super) fn finish(self, reply: Reply) -> Outcome<Group> {
        let records = records(self.id, self.changes);
        Outcome { records, answer: Answer::Now(reply), wake: Vec::new(), timers: self.timers }
    }

    pub(super) fn remove(&mut self, id: &MemberId) {
        self.push(Change::Current(id.clone(), None));
        self.push(Change::Target(id.clone(), None));
        self.push(Change::Member(id.clone(), None));
        self.set_unacknowledged(id, false);
        self.watch(id, Late::Session, None);
        self.watch(id, Late::Rebalance, None);
    }

    pub(super) fn set_unacknowledged(&mut self, id: &MemberId, is_so: bool) {
        match (self.group.soft.unacknowledged.contains(id), is_so) {
            (false, true) => self.note(|soft| drop(soft.unacknowledged.insert(id.clone()))),
            (true, false) => self.note(|soft| drop(soft.unacknowledged.remove(id))),
            (true, true) | (false, false) => {}
        }
    }

    /// The target assignment no longer fits.
    pub(super) fn bump(&mut self, reason: String) {
        let epoch = self.group.epoch.epoch.max(1).saturating_add(1);
        tracing::info!(group = %self.id, epoch, reason, "rebalance");
        let metadata_hash = if self.group.is_empty() {
            GroupEpoch::hash_of_empty(self.ctx.now)
        } else {
            self.hash().unwrap_or(self.group.epoch.metadata_hash)
        };
        self.push(Change::Epoch(Some(GroupEpoch { epoch, metadata_hash, reason: reason.into() })));
    }

    /// Raises the group's epoch for a reason at hand, or because its topics or settings are not what they were.
    pub(super) fn look_at_topics(&mut self, reason: Option<String>) {
        let image = &self.shard.image;
        if let Some(topology) = &self.group.topology
            && self.group.soft.layout.as_ref().is_none_or(|layout| layout.index != image.index())
        {
            let layout = Arc::new(Layout::of(topology, image));
            self.note(|soft| soft.layout = Some(layout));
        }
        let has_changed =
            !self.group.is_empty() && self.hash().is_some_and(|hash| hash != self.group.epoch.metadata_hash);
        if let Some(reason) = reason.or_else(|| has_changed.then(|| "topics or settings changed".to_owned()))
        {
            self.bump(reason);
        }
    }

    /// Of all that an assignment depends on besides the members.
    fn hash(&self) -> Option<i64> {
        let hash = self.group.soft.layout.as_ref()?.hash().wrapping_add(self.standbys() as i64);
        let tags = self.rack_tags().into_iter().map(|tag| fingerprint(tag.bytes()));
        Some(tags.fold(hash, i64::wrapping_add))
    }

    pub(super) fn rack_tags(&self) -> Vec<&'a str> {
        self.shard.config.streams.rack_tags_of(self.shard.image.group_configs(self.id))
    }

    fn standbys(&self) -> usize {
        let own = own_number(self.shard.image.group_configs(self.id), STREAMS_STANDBY_REPLICAS);
        own.unwrap_or(self.shard.config.streams.standby_replicas)
    }

    /// Errors: `GROUP_MAX_SIZE_REACHED` if placing the standbys, each of which looks at all members, would hold up the shard.
    pub(super) fn check_size(&self) -> Result<(), Error> {
        if let (Some(topology), Some(layout), standbys @ 1..) =
            (&self.group.topology, &self.group.soft.layout, self.standbys())
        {
            let stateful = layout.tasks(topology).into_values().filter(|has_state| *has_state).count();
            if (stateful * self.group.members.len()).saturating_mul(standbys) > ASSIGNMENT_PAIRS_MAX {
                return Err(Error::GroupMaxSizeReached);
            }
        }
        Ok(())
    }

    /// Works out who is to have what, if anything has changed since the last time and the first members have waited.
    pub(super) fn assign(&mut self) {
        let group = self.group.clone();
        let (Some(topology), Some(layout)) = (&group.topology, &group.soft.layout) else { return };
        let config = self.shard.config.streams.members.of(self.shard.image.group_configs(self.id));
        if group.epoch.epoch <= group.target_epoch
            || config.defers_assignment(group.soft.assigned_at, self.ctx.now)
            || group.soft.initial_delay.is_some_and(|(from, until)| (from..until).contains(&self.ctx.now))
        {
            return;
        }
        let nothing = Arc::<Tasks>::default();
        let members = group.members.iter().map(|(id, member)| Candidate {
            process_id: &member.process_id,
            tags: &member.tags,
            had: group.targets.get(id).unwrap_or(&nothing),
        });
        let members: Vec<_> = members.collect();
        let targets = assign(&members, &layout.tasks(topology), self.standbys(), &self.rack_tags());
        for ((id, member), target) in group.members.keys().zip(members).zip(targets) {
            if *member.had != target {
                self.push(Change::Target(id.clone(), Some(Arc::new(target))));
            }
        }
        self.push(Change::TargetEpoch(Some(group.epoch.epoch)));
        if config.assignment_interval > Millis(0) {
            let now = self.ctx.now;
            self.note(|soft| soft.assigned_at = Some(now));
        }
    }

    /// Brings a member one step closer to its target, and watches it if it is to give something up.
    pub(super) fn reconcile(&mut self, id: &MemberId, owned: Option<&Tasks>) {
        let before = self.group.currents.get(id).cloned().unwrap_or_default();
        let after = self.group.step(id, &before, owned);
        if after == *before {
            return;
        }
        if before.is_revoking() || after.is_revoking() {
            let timeout = self.group.members.get(id).map(|member| member.rebalance_timeout);
            self.watch(id, Late::Rebalance, timeout.filter(|_| after.is_revoking()));
        }
        self.push(Change::Current(id.clone(), Some(Arc::new(after))));
    }
}
