//! What a group has been through lately, for whoever asks why it is stuck. Soft: a new owner of the shard begins without it.

use std::{cmp::Reverse, collections::VecDeque, sync::Arc};

use imbl::OrdMap;
use semel_model::{Timestamp, TopicPartition};

use super::inspect::MemberIdentity;
use crate::{
    consumer,
    ids::{GroupId, MemberId},
    machine::{Group, GroupState, Record},
    share, streams,
};

/// The rebalances that are kept of one group.
const REBALANCES_MAX: usize = 10;

/// The beginning of a rebalance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rebalance {
    /// Its time.
    pub at: Timestamp,
    /// Why it began, in words.
    pub reason: Arc<str>,
    /// The member that the reason names; it may have left.
    pub member: Option<MemberIdentity>,
}

/// An entry for a group's history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A rebalance has begun.
    Rebalance(Arc<Rebalance>),
    /// A share group's start offset has moved.
    Advanced(TopicPartition, Timestamp),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    /// The newest first.
    pub(crate) rebalances: VecDeque<Arc<Rebalance>>,
    pub(crate) advanced: OrdMap<TopicPartition, Timestamp>,
}

impl Group {
    /// The history that a decision's `records` make. They have no time of their own, so `apply` could not write it.
    pub(crate) fn history_of(&self, now: Timestamp, records: &[Record]) -> Vec<Record> {
        let events = records.iter().filter_map(|record| {
            if let Record::Share(group_id, share::Change::Progress(of, Some(kept))) = record {
                let before = self.progress.get(&(group_id.clone(), *of)).and_then(|kept| kept.progress.start);
                let event = || Record::History(group_id.clone(), Event::Advanced(*of, now));
                return (before != kept.progress.start).then(event);
            }
            let (group_id, reason) = self.rebalance_by(record)?;
            let member = self.member_named(&reason, group_id, records);
            Some(Record::History(
                group_id.clone(),
                Event::Rebalance(Arc::new(Rebalance { at: now, reason, member })),
            ))
        });
        events.collect()
    }

    pub(crate) fn apply_history(&mut self, record: &Record) {
        match record {
            Record::History(group_id, event) => self.add_to_history(group_id, event),
            Record::Share(group_id, share::Change::Progress(of, None)) => {
                if let Some(history) = self.history.get_mut(group_id) {
                    history.advanced.remove(of);
                }
            }
            Record::ClassicRemoved(group_id)
            | Record::Consumer(consumer::Record { group_id, change: consumer::Change::Removed })
            | Record::Streams(group_id, streams::Change::Epoch(None))
            | Record::Share(group_id, share::Change::Epoch(None)) => drop(self.history.remove(group_id)),
            _ => {}
        }
    }

    fn add_to_history(&mut self, group_id: &GroupId, event: &Event) {
        // A group that was never stored may go without a record of its own.
        if self.history.len() > 2 * self.groups.len() {
            let living = self.history.iter().filter(|(id, _)| self.groups.contains_key(*id));
            self.history = living.map(|(id, history)| (id.clone(), history.clone())).collect();
        }
        let history = self.history.entry(group_id.clone()).or_default();
        match event {
            Event::Rebalance(rebalance) => {
                history.rebalances.truncate(REBALANCES_MAX - 1);
                history.rebalances.push_front(rebalance.clone());
            }
            Event::Advanced(of, at) => drop(history.advanced.insert(*of, *at)),
        }
    }

    /// The group whose rebalance a record begins, and the reason.
    fn rebalance_by<'a>(&self, record: &'a Record) -> Option<(&'a GroupId, Arc<str>)> {
        let (group_id, reason) = match record {
            Record::Classic { group_id, group, .. } => match self.groups.get(group_id) {
                // Two rebalances may have equal reasons, but never one allocation.
                Some(GroupState::Classic(before))
                    if Arc::ptr_eq(&before.rebalance_reason, &group.rebalance_reason) =>
                {
                    return None;
                }
                _ => (group_id, group.rebalance_reason.clone()),
            },
            Record::Consumer(consumer::Record { group_id, change: consumer::Change::Epoch(epoch) })
            | Record::Streams(group_id, streams::Change::Epoch(Some(epoch))) => {
                (group_id, epoch.reason.clone())
            }
            Record::Share(group_id, share::Change::Member(id, member)) => {
                let was_member = matches!(self.groups.get(group_id), Some(GroupState::Share(group)) if group.members.contains_key(id));
                let what = match (was_member, member) {
                    (false, Some(_)) => "joined",
                    (true, Some(_)) => "changed its subscription",
                    (_, None) => "left, or sent no heartbeat within its session timeout",
                };
                (group_id, format!("{id} {what}").into())
            }
            _ => return None,
        };
        (!reason.is_empty()).then_some((group_id, reason))
    }

    /// The member, from before or after the decision, that a reason names first.
    fn member_named(&self, reason: &str, group_id: &GroupId, records: &[Record]) -> Option<MemberIdentity> {
        let mut members = self.groups.get(group_id).map(GroupState::members).unwrap_or_default();
        for record in records {
            match record {
                Record::Classic { group_id: of, group, .. } if of == group_id => {
                    members.extend(MemberIdentity::classic(group))
                }
                Record::Consumer(consumer::Record {
                    group_id: of,
                    change: consumer::Change::Member(id, Some(member)),
                }) if of == group_id => {
                    members.push(MemberIdentity::consumer(id, member));
                }
                Record::Streams(of, streams::Change::Member(id, Some(member))) if of == group_id => {
                    members.push(MemberIdentity::streams(id, member));
                }
                Record::Share(of, share::Change::Member(id, Some(member))) if of == group_id => {
                    members.push(MemberIdentity::share(id, member));
                }
                _ => {}
            }
        }
        let named = members.into_iter().filter_map(|member| Some((position(reason, &member.id)?, member)));
        named.min_by_key(|(at, member)| (*at, Reverse(member.id.len()))).map(|(_, member)| member)
    }
}

/// Where an id stands in a reason as a word of its own.
fn position(reason: &str, id: &MemberId) -> Option<usize> {
    let is_word = |at: &usize| {
        let (before, after) = (reason[..*at].chars().next_back(), reason[*at + id.len()..].chars().next());
        before.is_none_or(|c| c == ' ') && after.is_none_or(|c| matches!(c, ' ' | ',' | ':' | ';'))
    };
    reason.match_indices(id.as_str()).map(|(at, _)| at).find(is_word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_names_a_member_only_by_its_whole_id() {
        for (reason, id, expected) in [
            ("m joined", "m", Some(0)),
            ("left: a, m", "m", Some(9)),
            ("m-2 joined", "m", None),
            ("static member x", "m", None),
        ] {
            assert_eq!(position(reason, &id.into()), expected, "{reason}");
        }
    }
}
