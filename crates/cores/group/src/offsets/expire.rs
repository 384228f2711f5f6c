//! Offsets that nobody needs any more, and groups that have nothing left (KIP-211).
//!
//! What a group has read is kept while it has members that read the topic. After its last member has gone it is kept for
//! `offsets.retention.minutes`; offsets of a consumer that assigns its partitions itself, and of topics that a living group
//! no longer reads, for as long after their last commit. A retention that the client gave counts instead.
//!
//! A group without its offsets repeats or skips records. So unless somebody has set a retention, offsets outlive it as idle ones,
//! and go only when the shard has too many of those.

use semel_model::{Millis, Timestamp};
use semel_rsm::{Ctx, Outcome, TimerOp};

use crate::{
    classic::{ClassicGroup, ClassicState},
    consumer::GroupEpoch,
    ids::GroupId,
    machine::{Group, GroupState, Record, Reply, Timer},
    offsets::{CommittedOffset, Offsets, delete::Subscription},
};

/// How many records one decision may have: they become one batch of the log, whose size is limited. That leaves a kilobyte
/// for the names in each.
pub(super) const RECORDS_MAX: usize = 1000;
/// Before a decision that did not get through everything is followed by the next.
pub(super) const NEXT_TURN: Millis = Millis(1);

/// Added to the time of an idle group's next look. It then never comes due, and idle groups stay in the order of their age.
const IDLE: Millis = Millis(1 << 62);

/// From when on an offset's time counts.
enum Since {
    Commit,
    Emptied(Timestamp),
    /// It does not.
    Never,
}

impl Group {
    /// Looks at the groups that may have something to expire, the longest waiting first.
    pub(crate) fn expire(&self, ctx: &Ctx) -> Outcome<Self> {
        let mut records = Vec::new();
        for (at, group_id) in &self.offsets.due {
            if *at > ctx.now || records.len() >= RECORDS_MAX {
                break;
            }
            self.expire_group(ctx.now, group_id, self.config.idle_offsets_max.is_some(), &mut records);
        }
        for group_id in self.surplus_idle_groups() {
            if records.len() >= RECORDS_MAX {
                break;
            }
            tracing::warn!(
                group_id = group_id.as_str(),
                "too many idle offsets, deleting those of the group that has been idle longest"
            );
            self.expire_group(ctx.now, group_id, false, &mut records);
        }
        let interval = self.config.offsets_retention_check_interval;
        let next = if records.len() < RECORDS_MAX { interval } else { NEXT_TURN };
        Outcome::write(records, Reply::Done).timing(TimerOp::Set(Timer::Expiry, next))
    }

    /// The idle groups that do not fit, the oldest first. The newest always does.
    fn surplus_idle_groups(&self) -> impl Iterator<Item = &GroupId> {
        let idle = || self.offsets.due.range((Timestamp(IDLE.0), GroupId::from(""))..);
        let (limit, mut count) = (self.config.idle_offsets_max.unwrap_or(usize::MAX), 0);
        let first_surplus = idle().rev().enumerate().find(|(at, (_, group_id))| {
            count += self.offsets.of_group(group_id).count();
            *at > 0 && count > limit
        });
        let is_surplus =
            move |one: &&(Timestamp, GroupId)| first_surplus.is_some_and(|(_, newest)| *one <= newest);
        idle().take_while(is_surplus).map(|(_, group_id)| group_id)
    }

    fn expire_group(&self, now: Timestamp, group_id: &GroupId, keeps_idle: bool, records: &mut Vec<Record>) {
        let group = self.groups.get(group_id);
        let since = since(group);
        let mut subscription = Subscription::new(group);
        let retention = self.config.offsets_retention;
        let mut next: Option<Timestamp> = None;
        for (key, offset) in self.offsets.of_group(group_id) {
            let expiry = match since {
                Since::Never => None,
                _ if is_replay_progress(group_id, &key.topic) => None,
                Since::Commit | Since::Emptied(_) if subscription.has(&key.topic) => None,
                Since::Commit => Some(expiry(offset, offset.commit_timestamp, retention)),
                Since::Emptied(at) => Some(expiry(offset, at.max(offset.commit_timestamp), retention)),
            };
            let is_expired = expiry.is_some_and(|expiry| expiry <= now) && !self.offsets.is_undecided(key);
            let is_idle = is_expired && keeps_idle && offset.expire_timestamp.is_none();
            if is_expired && !is_idle && records.len() < RECORDS_MAX {
                records.push(Record::Offset { key: key.clone(), offset: None });
                continue;
            }
            // One that does not expire for now may do so when the group changes: it is looked at now and then.
            let now_and_then = now.plus(self.config.offsets_retention_check_interval);
            let at = expiry.map_or(now_and_then, |expiry| {
                if is_idle { expiry.plus(IDLE) } else { expiry.max(now.plus(NEXT_TURN)) }
            });
            next = Some(next.map_or(at, |next| next.min(at)));
        }
        let is_left = next.is_some() || self.offsets.undecided_of(group_id).next().is_some();
        if is_left || group.is_some_and(GroupState::has_members) {
            let next =
                next.or_else(|| is_left.then(|| now.plus(self.config.offsets_retention_check_interval)));
            records.push(Record::ExpiryChecked(group_id.clone(), next));
            return;
        }
        // A share group's progress stays until somebody deletes it, as in Kafka.
        if let Some(group) = group.filter(|group| !matches!(group, GroupState::Share(_))) {
            records.extend(group.removed(group_id));
        }
        records.push(Record::ExpiryChecked(group_id.clone(), None));
    }

    /// After a group's last offset went: one that had nothing else is gone, another is looked at soon.
    pub(crate) fn forget_if_bare(&mut self, group_id: &GroupId) {
        if self.offsets.has_any(group_id) {
            return;
        }
        let next = self.groups.contains_key(group_id).then_some(Timestamp(0));
        self.offsets.apply_checked(group_id, next);
    }
}

/// What `semel dlq` has replayed stays as long as its topic: without it the next replay would repeat everything.
fn is_replay_progress(group_id: &str, topic: &str) -> bool {
    group_id == crate::bounds::REPLAY_GROUP || group_id.strip_suffix(":semel-dlq") == Some(topic)
}

fn since(group: Option<&GroupState>) -> Since {
    let emptied = |epoch: &GroupEpoch| epoch.emptied_at().map_or(Since::Commit, Since::Emptied);
    match group {
        Some(GroupState::Consumer(group)) if group.is_empty() => emptied(&group.epoch),
        Some(GroupState::Streams(group)) if group.is_empty() => emptied(&group.epoch),
        None | Some(GroupState::Consumer(_) | GroupState::Streams(_) | GroupState::Share(_)) => Since::Commit,
        Some(GroupState::Classic(group)) => since_classic(group),
    }
}

fn since_classic(group: &ClassicGroup) -> Since {
    match group.state {
        ClassicState::Empty if group.protocol_type.is_none() || group.state_since == Timestamp::NONE => {
            Since::Commit
        }
        ClassicState::Empty => Since::Emptied(group.state_since),
        ClassicState::Stable if group.is_of_consumers() => Since::Commit,
        ClassicState::Stable | ClassicState::PreparingRebalance | ClassicState::CompletingRebalance => {
            Since::Never
        }
    }
}

fn expiry(offset: &CommittedOffset, since: Timestamp, retention: Millis) -> Timestamp {
    offset.expire_timestamp.unwrap_or(since.plus(retention))
}

impl Offsets {
    pub(crate) fn apply_checked(&mut self, group_id: &GroupId, next: Option<Timestamp>) {
        let held = self.groups.get_key_value(group_id).map(|(id, at)| (id.clone(), *at));
        let Some((id, earlier)) = held else { return };
        self.due.remove(&(earlier, id.clone()));
        match next {
            Some(next) => {
                self.due.insert((next, id.clone()));
                self.groups.insert(id, next);
            }
            None => {
                self.groups.remove(&id);
            }
        }
    }
}
