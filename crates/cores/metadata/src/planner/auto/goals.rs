//! The goals of automatic reassignment, the most urgent first.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use semel_model::{BrokerId, TopicPartition};

use super::{
    Disk, FILL_MARGIN, Plan, Policy, Watch,
    draft::{Draft, Host, hold},
    is_opted_in,
};
use crate::{
    ClusterImage,
    marks::{AutoMove, Goal},
};

pub(super) fn plan(
    watch: &Watch,
    policy: &Policy,
    image: &ClusterImage,
    disks: &BTreeMap<BrokerId, Disk>,
    now: Duration,
) -> Plan {
    let mut draft = Draft::new(image, policy, disks);
    let has_passed = |since: Duration, span: Duration| now >= since + span;
    let is_out_for = |broker, id, span| {
        [None, Some(id)]
            .iter()
            .filter_map(|id| watch.unavailable.get(&(broker, *id)))
            .any(|since| has_passed(*since, span))
    };
    for (id, AutoMove { goal, from, to }) in image.auto_moves() {
        let has_returned =
            goal == Goal::Repair && image.partition(id).is_some_and(|state| state.isr.contains(&from));
        let is_stuck = image.is_drained(to) || is_out_for(to, id, policy.interval());
        if has_returned || is_stuck || !image.topic(id.topic).is_some_and(is_opted_in) {
            draft.plan.cancel.push(id);
        }
    }
    if !policy.is_enabled {
        grow(&mut draft, watch);
        return draft.plan;
    }

    let mut holders: Vec<BrokerId> = watch.unavailable.keys().map(|(broker, _)| *broker).collect();
    holders.dedup();
    for broker in holders {
        evacuate(&mut draft, Goal::Repair, broker, &|id| is_out_for(broker, id, policy.delay));
    }
    grow(&mut draft, watch);
    for (broker, since) in watch.absent().filter(|(_, since)| !has_passed(*since, policy.delay)) {
        let left = (since + policy.delay - now).as_secs();
        draft
            .plan
            .countdowns
            .push(format!("broker {broker} is unavailable: its replicas are replaced in {left} s"));
    }
    if watch.manual_moves > 0 {
        draft
            .plan
            .countdowns
            .push(format!("partitions that an operator is reassigning: {}", watch.manual_moves));
    }
    // `semel cluster drain` and `rebalance` carry out plans of their own.
    let quiet_at = |span| watch.operator_at.map_or(Duration::ZERO, |at| at + span);
    let planned = draft.plan.begin.len();
    image.drained_brokers().for_each(|broker| evacuate(&mut draft, Goal::Drain, broker, &|_| true));
    postpone(&mut draft.plan, planned, "draining", quiet_at(policy.interval()).saturating_sub(now));
    if policy.balances {
        let planned = draft.plan.begin.len();
        relieve_disks(&mut draft, disks);
        if watch.absent().all(|(_, since)| has_passed(since, policy.delay)) {
            spread_over_racks(&mut draft);
            while even_out(&mut draft) {}
            explain_imbalance(&mut draft);
        }
        // Brokers that start together, or restart in turn, must not be filled from each other.
        let stable_at = quiet_at(policy.delay / 3).max(watch.brokers_changed_at + policy.delay / 3);
        postpone(&mut draft.plan, planned, "balancing", stable_at.saturating_sub(now));
    }
    // A broker may be both unavailable and drained.
    let mut told = std::collections::BTreeSet::new();
    draft.plan.obstacles.retain(|obstacle| told.insert(obstacle.clone()));
    draft.plan
}

/// Adds a replica to each partition that has too few, those with the fewest first.
fn grow(draft: &mut Draft<'_>, watch: &Watch) {
    let (image, from, mut due) = (draft.image, BrokerId::NONE, Vec::new());
    for (topic, wanted) in watch.growing.iter().filter_map(|(id, wanted)| Some((image.topic(*id)?, *wanted)))
    {
        due.extend(
            topic.iter().filter(|(id, state)| state.replicas.len() < wanted && draft.may_grow(*id, state)),
        );
    }
    due.sort_by_key(|(_, state)| state.replicas.len());
    let mut homeless = 0;
    for (id, state) in due {
        match draft.target(id, state, Goal::Grow, from) {
            Some(to) => _ = draft.begin(id, state, AutoMove { goal: Goal::Grow, from, to }),
            None => homeless += 1,
        }
    }
    if homeless > 0 {
        let obstacle = format!(
            "no broker can take another replica of {homeless} partitions: start or add a broker, or add disk space"
        );
        draft.plan.obstacles.push(obstacle);
    }
}

/// Takes back the moves after the first `kept`, unless no time is `left` until they may begin.
fn postpone(plan: &mut Plan, kept: usize, goal: &str, left: Duration) {
    if !left.is_zero() && plan.begin.len() > kept {
        plan.begin.truncate(kept);
        plan.countdowns.push(format!("{goal} begins in {} s", left.as_secs()));
    }
}

/// Moves the replicas of `from` that are due, those of the partitions with the fewest in sync first.
fn evacuate(draft: &mut Draft<'_>, goal: Goal, from: BrokerId, is_due: &dyn Fn(TopicPartition) -> bool) {
    let mut due: Vec<_> = draft.movable(from).filter(|(id, _)| is_due(*id)).collect();
    explain_held(draft, from, is_due);
    due.sort_by_key(|(_, state)| state.isr.len());
    let mut homeless = 0;
    for (id, state) in due {
        match draft.target(id, state, goal, from) {
            Some(to) => _ = draft.begin(id, state, AutoMove { goal, from, to }),
            None => homeless += 1,
        }
    }
    if homeless > 0 {
        let has_spare = draft.image.drained_brokers().any(|id| id != from);
        let remedy = if has_spare {
            "undrain or add a broker, or add disk space"
        } else {
            "add a broker, or disk space"
        };
        let obstacle =
            format!("no other broker can take {homeless} of the replicas of broker {from}: {remedy}");
        draft.plan.obstacles.push(obstacle);
    }
}

/// Names the due replicas of `from` that cannot begin a move, by reason.
fn explain_held(draft: &mut Draft<'_>, from: BrokerId, is_due: &dyn Fn(TopicPartition) -> bool) {
    let (image, mut held) = (draft.image, BTreeMap::<_, (TopicPartition, usize)>::new());
    for (id, state) in image.replicas_of(from).filter(|(id, _)| is_due(*id)) {
        let Some(why) = image.topic(id.topic).and_then(|topic| hold(image, topic, id, state)) else {
            continue;
        };
        held.entry(why).or_insert((id, 0)).1 += 1;
    }
    for (why, (first, count)) in held {
        let Some(topic) = image.topic(first.topic) else { continue };
        let others = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
        let obstacle =
            format!("{}-{}{others} cannot leave broker {from}: {why}", topic.name, first.partition);
        draft.plan.obstacles.push(obstacle);
    }
}

/// Names the brokers that lack replicas because their disks are too full.
fn explain_imbalance(draft: &mut Draft<'_>) {
    let most = draft.hosts.values().map(|host| host.replicas).max().unwrap_or(0);
    let (margin, policy) = (margin(draft), draft.policy);
    for (id, host) in draft.hosts.iter().filter(|(_, host)| host.replicas + margin < most) {
        if host.usage.is_some_and(|usage| !policy.may_fill(usage, 0)) {
            let limit = policy.disk_percent - FILL_MARGIN;
            draft
                .plan
                .obstacles
                .push(format!("broker {id} is not filled, because its disks are over {limit} % full"));
        }
    }
}

fn spread_over_racks(draft: &mut Draft<'_>) {
    let racks = draft.hosts.keys().filter_map(|id| Some(draft.image.broker(*id)?.rack.as_deref()));
    let racks = racks.collect::<std::collections::BTreeSet<_>>().len();
    for from in by_load(draft).into_iter().rev().filter(|_| racks > 1) {
        let crowded = draft
            .movable(from)
            .filter(|(_, state)| draft.racks(state, from, from) < racks.min(state.replicas.len()));
        for (id, state) in crowded.collect::<Vec<_>>() {
            if let Some(to) = draft.target(id, state, Goal::Rack, from) {
                draft.begin(id, state, AutoMove { goal: Goal::Rack, from, to });
            }
        }
    }
}

fn relieve_disks(draft: &mut Draft<'_>, disks: &BTreeMap<BrokerId, Disk>) {
    for from in disks.iter().filter(|(_, disk)| disk.has_settled).map(|(broker, _)| *broker) {
        while let Some(Host { usage: Some(usage), replicas, .. }) = draft.hosts.get(&from)
            && draft.policy.is_filling(*usage)
        {
            let sized = draft.movable(from).map(|(id, _)| (id, draft.size(id)));
            let target = |id, _| draft.target(id, draft.image.partition(id)?, Goal::Disk, from);
            let Some((id, to)) = draft.policy.relief(*usage, *replicas, sized, target) else {
                let limit = draft.policy.disk_percent;
                draft.plan.obstacles.push(format!(
                    "the disks of broker {from} are over {limit} % full, and it has no large replica that fits elsewhere: add disk \
                     space or a broker"
                ));
                break;
            };
            let moved = AutoMove { goal: Goal::Disk, from, to };
            if !draft.image.partition(id).is_some_and(|state| draft.begin(id, state, moved)) {
                break;
            }
        }
    }
}

/// Plans one move from a full broker to one that has over a tenth fewer replicas; whether there was one. Each lowers the sum of the
/// squares of the counts, so they end.
fn even_out(draft: &mut Draft<'_>) -> bool {
    let brokers = by_load(draft);
    let load = |id: &BrokerId| draft.hosts[id].replicas;
    let margin = margin(draft);
    let pairs = brokers.iter().filter(|to| !draft.is_busy(**to, Goal::Balance)).flat_map(|to| {
        brokers
            .iter()
            .rev()
            .take_while(move |from| load(from) > load(to) + margin)
            .map(move |from| (*from, *to))
    });
    let found = { pairs }.find_map(|(from, to)| {
        let (moved, source, target) =
            (AutoMove { goal: Goal::Balance, from, to }, &draft.hosts[&from], &draft.hosts[&to]);
        let wants_leaders = source.preferred_leaders > target.preferred_leaders + 1;
        // Topics differ in their load, so each is evened out, and not just the number of replicas.
        let best = draft.movable(from).filter(|(id, state)| draft.fits(*id, state, moved)).min_by_key(
            |(id, state)| {
                let [here, there] =
                    [source, target].map(|host| host.by_topic.get(&id.topic).copied().unwrap_or(0));
                (
                    Reverse(here.saturating_sub(there) > 1),
                    there * 1000 / here.max(1),
                    (state.replicas[0] == from) != wants_leaders,
                    draft.size(*id),
                )
            },
        );
        best.map(|(id, state)| (id, state, moved))
    });
    found.is_some_and(|(id, state, moved)| draft.begin(id, state, moved))
}

/// By how many replicas brokers may differ.
fn margin(draft: &Draft<'_>) -> usize {
    (draft.hosts.values().map(|host| host.replicas).sum::<usize>() / draft.hosts.len().max(1) / 10).max(1)
}

/// The hosts, the one with the fewest replicas first.
fn by_load(draft: &Draft<'_>) -> Vec<BrokerId> {
    let mut brokers: Vec<BrokerId> = draft.hosts.keys().copied().collect();
    brokers.sort_by_key(|id| draft.hosts[id].replicas);
    brokers
}
