//! The copy of a group on which a handler works out what it changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use semel_metadata::{ClusterImage, access::Viewer};
use semel_model::{Millis, TopicId};
use semel_rsm::{Answer, Ctx, Outcome, TimerOp};

use super::{
    Change, Config, ConsumerGroup, Current, GroupEpoch, Member, MemberState, Record, Seen, TargetEpoch,
    Timer,
    assignor::{Assignor, Partitions, Subscriber},
    reconcile::Step,
    set_timer,
};
use crate::{
    ids::{GroupId, MemberId},
    machine::{self, Group, GroupState, Reply, Timer as GroupTimer, Wait},
};

pub(super) struct Turn<'a> {
    pub(super) ctx: &'a Ctx,
    pub(super) config: &'a Config,
    pub(super) image: &'a ClusterImage,
    pub(super) id: GroupId,
    /// The member that asks; `None` for a classic one.
    pub(super) viewer: Option<Viewer>,
    group: ConsumerGroup,
    records: Vec<machine::Record>,
    wake: Vec<(Wait, Reply)>,
    timers: Vec<TimerOp<GroupTimer>>,
}

impl Group {
    pub(super) fn consumer_turn<'a>(&'a self, ctx: &'a Ctx, id: &GroupId, group: ConsumerGroup) -> Turn<'a> {
        let config = &self.config.consumer;
        let (records, wake, timers) = Default::default();
        Turn { ctx, config, image: &self.image, id: id.clone(), viewer: None, group, records, wake, timers }
    }

    /// The group, if it is of this protocol.
    pub(super) fn consumer_group(&self, id: &GroupId) -> Option<&Arc<ConsumerGroup>> {
        match self.groups.get(id)? {
            GroupState::Consumer(group) => Some(group),
            GroupState::Classic(_) | GroupState::Streams(_) | GroupState::Share(_) => None,
        }
    }
}

impl Turn<'_> {
    /// With everything changed so far.
    pub(super) fn group(&self) -> &ConsumerGroup {
        &self.group
    }

    pub(super) fn push(&mut self, change: Change) {
        self.group.apply(&change);
        self.records.push(machine::Record::Consumer(Record { group_id: self.id.clone(), change }));
    }

    /// A record that does not change this group.
    pub(super) fn push_other(&mut self, record: machine::Record) {
        self.records.push(record);
    }

    pub(super) fn wake(&mut self, wait: Wait, reply: Reply) {
        self.wake.push((wait, reply));
    }

    pub(super) fn set(&mut self, timer: Timer, after: Millis) {
        self.timers.push(set_timer(timer, after));
    }

    pub(super) fn cancel(&mut self, timer: Timer) {
        self.cancel_other(GroupTimer::Consumer(timer));
    }

    /// A timer of the classic protocol.
    pub(super) fn cancel_other(&mut self, timer: GroupTimer) {
        self.timers.push(TimerOp::Cancel(timer));
    }

    pub(super) fn finish(self, reply: Reply) -> Outcome<Group> {
        Outcome { records: self.records, answer: Answer::Now(reply), wake: self.wake, timers: self.timers }
    }

    /// A member may be silent for a whole session from now on.
    pub(super) fn begin_session(&mut self, id: &MemberId) {
        if let Some(timeout) = self
            .group
            .members
            .get(id)
            .map(|member| member.session_timeout(self.config, self.image.group_configs(&self.id)))
        {
            self.set(Timer::Session(self.id.clone(), id.clone()), timeout);
        }
    }

    pub(super) fn remove(&mut self, id: &MemberId) {
        ConsumerGroup::member_removed(id).into_iter().for_each(|change| self.push(change));
        self.cancel_all(id);
    }

    /// A static member goes on under another id: with its target, and with what it has.
    pub(super) fn succeed(&mut self, earlier: &MemberId, id: &MemberId) {
        let group = &self.group;
        let (member, target) = (group.members.get(earlier).cloned(), group.targets.get(earlier).cloned());
        let current = group.currents.get(earlier).cloned().unwrap_or_default();
        self.remove(earlier);
        self.push(Change::Member(id.clone(), member));
        self.push(Change::Target(id.clone(), target));
        let current = Current { epoch: 0, previous_epoch: 0, ..(*current).clone() };
        self.push(Change::Current(id.clone(), Some(Arc::new(current))));
    }

    /// The target assignment no longer fits.
    pub(super) fn bump(&mut self, reason: String) {
        // As in Kafka since 4.3, a new group counts as being in epoch 1, and stays there if its first member names no topic.
        let leaves_first_epoch = !self.group.seen.topics.is_empty()
            || self.group.members.values().any(|member| !member.topics.is_empty())
            || self.config.assignors.first() != Some(&self.group.assignor(self.config));
        let epoch = self.group.epoch.epoch.max(leaves_first_epoch.into()).saturating_add(1);
        for (id, timeout) in self.group.members_to_join_again() {
            self.set(Timer::Join(self.id.clone(), id), timeout);
        }
        tracing::info!(group = %self.id, epoch, reason, "rebalance");
        let metadata_hash = if self.group.is_empty() {
            GroupEpoch::hash_of_empty(self.ctx.now)
        } else {
            self.metadata_hash()
        };
        self.push(Change::Epoch(GroupEpoch { epoch, metadata_hash, reason: reason.into() }));
        if self.group.is_empty() {
            // There is nothing to assign, and the next member must not wait for the assignment interval.
            self.push(Change::TargetEpoch(Some(TargetEpoch { epoch, ..TargetEpoch::default() })));
        }
    }

    /// Works out who is to have what, if anything has changed since the last time.
    ///
    /// Large groups put it off a little, so that a thousand members who join at once cost a few assignments and not a
    /// thousand; until then a newcomer has nothing. `consumer.assignment.interval.ms` does that for a group of any size.
    pub(super) fn assign(&mut self) {
        let group = &self.group;
        if group.epoch.epoch <= group.target_epoch.epoch {
            return;
        }
        let since = self.ctx.now.since(group.target_epoch.at);
        let config = self.config.members.of(self.image.group_configs(&self.id));
        if (Millis(0)..group.assignment_spacing().max(config.assignment_interval)).contains(&since) {
            return;
        }
        let seen = group.seen.clone();
        let topics = seen.topics.values().map(|topic| (topic.id, topic.partitions)).collect();
        let members = group.members.iter().zip(group.subscriptions(&seen)).map(|((id, member), topics)| {
            let assigned = group.targets.get(id).map(|target| &**target);
            (id.clone(), Subscriber { instance_id: member.instance_id.as_ref(), topics, assigned })
        });
        let targets = group.assignor(self.config).assign(&members.collect(), &topics);
        let changed = targets
            .into_iter()
            .filter(|(id, target)| group.targets.get(id).is_none_or(|old| **old != *target));
        for (id, target) in changed.collect::<Vec<_>>() {
            self.push(Change::Target(id, Some(Arc::new(target))));
        }
        let epoch = self.group.epoch.epoch;
        self.push(Change::TargetEpoch(Some(TargetEpoch { epoch, at: self.ctx.now })));
    }

    /// Brings a member one step closer to its target, and watches it if it is to give something up.
    pub(super) fn reconcile(&mut self, id: &MemberId, owned: Option<&Partitions>) {
        let group = &self.group;
        let before = group.currents.get(id).cloned().unwrap_or_default();
        if before.state == MemberState::Stable && before.epoch == group.target_epoch.epoch {
            return;
        }
        let nothing = Arc::default();
        let step = Step {
            target: group.targets.get(id).unwrap_or(&nothing),
            target_epoch: group.target_epoch.epoch,
            owned,
            is_free: |of: &_| group.owners.get(of).is_none_or(|owner| owner == id),
        };
        let after = step.take(&before);
        if after == *before && group.currents.contains_key(id) {
            return;
        }
        let revokes = |current: &Current| current.state == MemberState::UnrevokedPartitions;
        let timer = Timer::Rebalance(self.id.clone(), id.clone());
        let timeout = group.members.get(id).map_or(Millis(0), |member| member.rebalance_timeout);
        if revokes(&after) && (!revokes(&before) || after.epoch != before.epoch) {
            self.set(timer, timeout);
        } else if revokes(&before) && !revokes(&after) {
            self.cancel(timer);
        }
        self.push(Change::Current(id.clone(), Some(Arc::new(after))));
    }

    /// Extends a revocation in progress to the topics that the member no longer subscribes to.
    pub(super) fn revoke_unsubscribed(&mut self, id: &MemberId) {
        let group = &self.group;
        let current =
            group.currents.get(id).filter(|current| current.state == MemberState::UnrevokedPartitions);
        let Some((member, current)) = group.members.get(id).zip(current) else { return };
        let resolved = member.regex.as_ref().and_then(|regex| group.regexes.get(regex));
        let names = member.topics.iter().chain(resolved.iter().flat_map(|resolved| resolved.topics.iter()));
        let subscribed: BTreeSet<_> =
            names.filter_map(|name| Some(group.seen.topics.get(name)?.id)).collect();
        // While the next assignment is deferred, the outdated target would give a revoked partition back.
        let target = group.targets.get(id).cloned().unwrap_or_default();
        let (assigned, mut revoking): (BTreeMap<_, _>, BTreeMap<_, _>) = current
            .assigned
            .iter()
            .partition(|(of, _)| subscribed.contains(&of.topic) || target.contains(*of));
        if !revoking.is_empty() {
            revoking.extend(&current.revoking);
            let (after, timeout) = (Current { assigned, revoking, ..**current }, member.rebalance_timeout);
            self.push(Change::Current(id.clone(), Some(Arc::new(after))));
            self.set(Timer::Rebalance(self.id.clone(), id.clone()), timeout);
        }
    }
}

/// Of this size on a group's assignments are spaced.
const LARGE: usize = 50;

impl ConsumerGroup {
    /// The shortest time between two assignments: a millisecond for each member of a large group.
    pub(super) fn assignment_spacing(&self) -> Millis {
        let members = Some(self.members.len()).filter(|members| *members >= LARGE).unwrap_or(0);
        Millis(i64::try_from(members).unwrap_or(i64::MAX))
    }

    /// Each member's topics, in the order of the members. Those who subscribe to the same share one set.
    fn subscriptions(&self, seen: &Seen) -> Vec<Arc<BTreeSet<TopicId>>> {
        let mut known = BTreeMap::<_, Arc<BTreeSet<TopicId>>>::new();
        let mut all: Vec<Arc<BTreeSet<TopicId>>> = Vec::with_capacity(self.members.len());
        let mut last = None;
        for Member { topics, regex, .. } in self.members.values().map(|member| &**member) {
            let subscription = (topics, regex);
            // To be equal is quick to see where it is one and the same, to be in order is not.
            if last == Some(subscription) {
                all.extend(all.last().cloned());
                continue;
            }
            last = Some(subscription);
            let set = known.entry(subscription).or_insert_with(|| {
                let resolved = regex.as_ref().and_then(|regex| self.regexes.get(regex));
                let names = topics.iter().chain(resolved.iter().flat_map(|resolved| resolved.topics.iter()));
                Arc::new(names.filter_map(|name| seen.topics.get(name)).map(|topic| topic.id).collect())
            });
            all.push(set.clone());
        }
        all
    }

    /// What most members ask for; else the coordinator's first.
    pub(super) fn assignor(&self, config: &Config) -> Assignor {
        let mut votes = BTreeMap::<Assignor, usize>::new();
        for name in self.members.values().filter_map(|member| member.assignor.as_deref()) {
            if let Some(assignor) =
                Assignor::named(name).filter(|assignor| config.assignors.contains(assignor))
            {
                *votes.entry(assignor).or_default() += 1;
            }
        }
        let most = votes.into_iter().max_by_key(|(_, votes)| *votes).map(|(assignor, _)| assignor);
        most.or(config.assignors.first().copied()).unwrap_or(Assignor::Uniform)
    }
}
