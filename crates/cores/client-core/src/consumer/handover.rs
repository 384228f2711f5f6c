//! Partitions come and go, in step with the user and the group.
//!
//! ```text
//!   the group wants some back ──▶ no more records of them ──▶ the user polls again ──▶ it hears ──▶ it polls again
//!                                                                                                        │
//!   the group hears that they are free ◀── what the group wants added is taken over ◀── commits are in ◀─┘
//! ```

use semel_model::{Millis, Timestamp};

use super::{
    Consumer, Loss, Membership, Partition, Partitions, Place, Purpose, Rebalance, Refused, Subscription,
    User,
    config::Reset,
    error::Error,
    exchange::{At, Reason, TopicPartition},
};

/// For the farewell: whoever closes a consumer waits for it.
const FAREWELL_TIMEOUT: Millis = Millis::from_secs(3);

/// Partitions that are being given up.
#[derive(Debug)]
pub(super) struct Handover {
    partitions: Partitions,
    /// The user has heard, and is done with them.
    is_told: bool,
}

impl Consumer {
    /// Brings partitions closer to what the group, or the user, wants, and says what is to be said.
    pub(super) fn follow_group(&mut self, now: Timestamp) {
        self.send_commits(now);
        self.finish_handover();
        if self.membership.is_none() {
            self.be_on_its_own(now);
        }
        if self.handover.is_none() && self.membership.is_some() {
            self.reconcile(now);
        }
        self.say(now);
        self.send_commits(now);
    }

    /// Without a group: partitions assigned by hand, or the beginning of a membership.
    fn be_on_its_own(&mut self, now: Timestamp) {
        let wanted = match &self.subscription {
            Subscription::Partitions(partitions) => partitions.clone(),
            _ => Partitions::new(),
        };
        let gone: Partitions = self.owned.difference(&wanted).cloned().collect();
        if !gone.is_empty() {
            self.commit_handled(now, Some(&gone));
            self.remove(&gone);
        }
        let added: Partitions = wanted.difference(&self.owned).cloned().collect();
        if !added.is_empty() {
            self.take_over(&added, true);
        }
        if self.is_closing {
            self.is_closed = self.commits.is_idle();
            return;
        }
        if self.is_out || self.failed.is_some() {
            return;
        }
        // The expression was checked when the user subscribed.
        if let Ok(Some(interest)) = self.subscription.interest() {
            let entropy = u128::from(self.random.draw()) << 64 | u128::from(self.random.draw());
            self.membership = Some(Membership::new(&self.config, interest, entropy));
        }
    }

    /// Gives up what the group wants back, or takes over what it gives.
    fn reconcile(&mut self, now: Timestamp) {
        let nothing = Partitions::new();
        let target = self.membership.as_ref().and_then(Membership::target);
        let target = if self.is_parting { Some(&nothing) } else { target };
        let Some(target) = target else { return };
        let gone: Partitions = self.owned.difference(target).cloned().collect();
        if !gone.is_empty() {
            self.give_up(gone);
            return;
        }
        let added: Partitions = target.difference(&self.owned).cloned().collect();
        if !added.is_empty() {
            self.take_over(&added, false);
        }
        if !self.is_parting {
            self.with_membership(now, |one, turn| one.settled(turn));
        }
    }

    /// Sends what the membership has to say: one request at a time.
    fn say(&mut self, now: Timestamp) {
        if self.requests.values().any(|one| matches!(one, Purpose::Membership | Purpose::Farewell)) {
            // One that leaves does not wait for an answer that may take a whole rebalance.
            if !(self.is_parting && self.owned.is_empty() && self.commits.is_idle())
                || self.requests.values().any(|one| *one == Purpose::Farewell)
            {
                return;
            }
        }
        if self.is_parting && self.owned.is_empty() {
            if !self.commits.is_idle() {
                return;
            }
            let farewell = self.membership.as_ref().and_then(|one| one.leave(&self.config));
            self.forget_membership_requests();
            match farewell {
                Some(farewell) => {
                    let timeout = FAREWELL_TIMEOUT.min(self.config.request_timeout);
                    self.send(Purpose::Farewell, farewell, timeout);
                }
                None => {
                    self.membership = None;
                    self.is_parting = false;
                    self.be_on_its_own(now);
                }
            }
            return;
        }
        if let Some(Some((request, timeout))) = self.with_membership(now, |one, turn| one.next(turn)) {
            self.send(Purpose::Membership, request, timeout);
        }
    }

    fn forget_membership_requests(&mut self) {
        let of_it = self.requests.iter().filter(|(_, purpose)| **purpose == Purpose::Membership);
        for id in of_it.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.cancel(id);
        }
    }

    fn give_up(&mut self, gone: Partitions) {
        for of in &gone {
            if let Some(partition) = self.partitions.get_mut(of) {
                partition.is_leaving = true;
            }
            self.stop_asking(of);
        }
        self.news.push_back(Rebalance::Revoked(gone.clone()));
        self.handover = Some(Handover { partitions: gone, is_told: false });
    }

    /// The user has heard this, and polls again.
    pub(super) fn told(&mut self, now: Timestamp, news: Rebalance) {
        match news {
            Rebalance::Revoked(partitions) => {
                if let Some(handover) = self.handover.as_mut().filter(|one| one.partitions == partitions) {
                    handover.is_told = true;
                    self.commit_handled(now, Some(&partitions));
                }
            }
            Rebalance::Assigned(partitions) => {
                for of in partitions {
                    if let Some(partition) = self.partitions.get_mut(&of) {
                        partition.is_announced = true;
                        self.is_ready(&of);
                    }
                }
            }
            Rebalance::Lost(..) => {}
        }
    }

    fn finish_handover(&mut self) {
        let is_done = |one: &Handover| one.is_told && !self.commits.concern(&one.partitions);
        if self.handover.as_ref().is_some_and(is_done)
            && let Some(handover) = self.handover.take()
        {
            self.remove(&handover.partitions);
        }
    }

    /// Everything has gone to others.
    pub(super) fn lose(&mut self, why: Loss) {
        self.handover = None;
        self.missed.extend(std::mem::take(&mut self.handed));
        let mut lost = std::mem::take(&mut self.owned);
        self.remove(&lost);
        self.commits.lose(&lost);
        for news in std::mem::take(&mut self.news) {
            match news {
                // Never heard of, so never missed.
                Rebalance::Assigned(partitions) => lost.retain(|of| !partitions.contains(of)),
                Rebalance::Revoked(_) => {}
                Rebalance::Lost(..) => self.news.push_back(news),
            }
        }
        if let Some(Rebalance::Revoked(partitions)) = &self.telling {
            lost.retain(|of| !partitions.contains(of));
        }
        if !lost.is_empty() {
            tracing::warn!(partitions = ?lost, ?why, "partitions were lost to other members of the group");
            self.news.push_back(Rebalance::Lost(lost, why));
        }
    }

    /// The group does not know this consumer any more: it begins anew.
    pub(super) fn expelled(&mut self, now: Timestamp) {
        self.lose(Loss::Unknown);
        self.forget_membership_requests();
        if let Some(membership) = &mut self.membership {
            membership.begin_anew(now);
        }
    }

    /// The user has not come back for too long: the others get its partitions.
    pub(super) fn put_out(&mut self) {
        self.lose(Loss::TooSlow);
        self.forget_membership_requests();
        if let Some(farewell) = self.membership.take().and_then(|one| one.leave(&self.config)) {
            // Nobody waits for the answer.
            self.last_request += 1;
            let (id, timeout) = (super::RequestId(self.last_request), FAREWELL_TIMEOUT);
            self.outputs.push(super::Output::Send { id, request: farewell, timeout });
        }
        self.is_parting = false;
        self.is_out = true;
    }

    /// The group does not want this consumer.
    pub(super) fn fail(&mut self, cause: Refused) {
        self.lose(Loss::Unknown);
        self.membership = None;
        self.is_parting = false;
        let of_instance =
            self.config.instance_id.clone().filter(|_| cause.reason == Reason::InstanceReplaced);
        self.failed = Some(match of_instance {
            Some(instance_id) => Error::Replaced { instance_id },
            None => Error::Group { group_id: self.config.group_id.clone().unwrap_or_default(), cause },
        });
    }

    /// When the user has been away for too long. Only others could have its partitions instead.
    pub(super) fn patience_ends(&self) -> Option<Timestamp> {
        match self.user {
            User::Away { since } if self.membership.is_some() && !self.is_closing => {
                Some(since.plus(self.config.max_poll_interval))
            }
            User::Away { .. } | User::Waiting => None,
        }
    }

    fn take_over(&mut self, added: &Partitions, is_announced: bool) {
        let place = if self.config.group_id.is_some() { Place::Committed } else { self.reset_place() };
        for of in added {
            let mut partition = Partition::new(place);
            partition.is_announced = is_announced;
            self.partitions.insert(of.clone(), partition);
            self.owned.insert(of.clone());
        }
        if !is_announced {
            match self.news.back_mut() {
                Some(Rebalance::Assigned(earlier)) => earlier.extend(added.iter().cloned()),
                _ => self.news.push_back(Rebalance::Assigned(added.clone())),
            }
        }
        for of in added {
            self.ask(of);
        }
        self.ask_positions();
    }

    pub(super) fn reset_place(&self) -> Place {
        match self.config.reset {
            Reset::EarliestIfNew | Reset::Earliest => Place::At(At::Beginning),
            Reset::Latest => Place::At(At::End),
            Reset::Fail => Place::Unknown,
        }
    }

    fn remove(&mut self, gone: &Partitions) {
        for of in gone {
            self.stop_asking(of);
            self.owned.remove(of);
            self.partitions.remove(of);
        }
        self.retries.retain(|(_, of)| !gone.contains(of));
        self.ready.retain(|of| !gone.contains(of));
        self.handed.retain(|of| !gone.contains(of));
    }

    /// Commits how far records have been handled, of some partitions or of all, if the consumer does that by itself.
    pub(super) fn commit_handled(&mut self, now: Timestamp, only: Option<&Partitions>) {
        if self.config.auto_commit.is_none() || self.config.group_id.is_none() {
            return;
        }
        let is_asked = |of: &TopicPartition| only.is_none_or(|only| only.contains(of));
        let handled = self.partitions.iter().filter(|(of, _)| is_asked(of)).filter_map(|(of, partition)| {
            let mark = partition.mark(partition.handled()?.into());
            partition.is_news(&mark).then(|| (of.clone(), mark))
        });
        let handled = handled.collect();
        self.commits.note(handled, now.plus(self.config.commit_timeout));
    }
}
