//! The goals of automatic reassignment, the most urgent first.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use semel_metadata::{
    ClusterImage, Partition,
    marks::{AutoMove, Goal},
};
use semel_model::{BrokerId, TopicPartition};

use super::{
    Disk, Plan, Policy, Watch,
    draft::{Draft, Host},
    is_opted_in,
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

    let mut holders: Vec<BrokerId> = watch.unavailable.keys().map(|(broker, _)| *broker).collect();
    holders.dedup();
    for broker in holders {
        evacuate(&mut draft, Goal::Repair, broker, &|id| is_out_for(broker, id, policy.delay));
    }
    for (broker, since) in watch.absent().filter(|(_, since)| !has_passed(*since, policy.delay)) {
        let left = (since + policy.delay - now).as_secs();
        draft
            .plan
            .countdowns
            .push(format!("broker {broker} is unavailable: its replicas are replaced in {left} s"));
    }
    // `semel cluster drain` and `rebalance` carry out plans of their own.
    let is_quiet_for = |span| watch.operator_at.is_none_or(|at| has_passed(at, span));
    if is_quiet_for(policy.interval()) {
        image.drained_brokers().for_each(|broker| evacuate(&mut draft, Goal::Drain, broker, &|_| true));
    }
    // Brokers that start together, or restart in turn, must not be filled from each other.
    let is_stable = has_passed(watch.brokers_changed_at, policy.delay / 3) && is_quiet_for(policy.delay / 3);
    if policy.balances && is_stable {
        relieve_disks(&mut draft, disks);
        if watch.absent().all(|(_, since)| has_passed(since, policy.delay)) {
            spread_over_racks(&mut draft);
            while even_out(&mut draft) {}
        }
    }
    draft.plan
}

/// Moves the replicas of `from` that are due, those of the partitions with the fewest in sync first.
fn evacuate(draft: &mut Draft<'_>, goal: Goal, from: BrokerId, is_due: &dyn Fn(TopicPartition) -> bool) {
    let mut due: Vec<_> = draft.movable(from).filter(|(id, _)| is_due(*id)).collect();
    let stays = |id: TopicPartition, state: &Partition| {
        is_due(id) && !state.removing_replicas.contains(&from) && draft.image.auto_move(id).is_none()
    };
    let planned = |id: TopicPartition| draft.plan.begin.iter().any(|(begun, ..)| *begun == id);
    let held = draft.image.replicas_of(from).filter(|(id, state)| stays(*id, state) && !planned(*id)).count()
        - due.len();
    if held > 0 {
        draft.plan.obstacles.push(format!(
            "{held} of the replicas of broker {from} cannot move: their partitions have no leader, are being reassigned, or have opted out"
        ));
    }
    due.sort_by_key(|(_, state)| state.isr.len());
    let mut homeless = 0;
    for (id, state) in due {
        match draft.target(id, state, goal, from) {
            Some(to) => _ = draft.begin(id, state, AutoMove { goal, from, to }),
            None => homeless += 1,
        }
    }
    if homeless > 0 {
        let obstacle = format!(
            "no other broker can take {homeless} of the replicas of broker {from}: add a broker, or disk space"
        );
        draft.plan.obstacles.push(obstacle);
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
            let Some((id, to)) = draft.policy.relief(*usage, *replicas, sized, target) else { break };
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
    let margin = (brokers.iter().map(load).sum::<usize>() / brokers.len().max(1) / 10).max(1);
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

/// The hosts, the one with the fewest replicas first.
fn by_load(draft: &Draft<'_>) -> Vec<BrokerId> {
    let mut brokers: Vec<BrokerId> = draft.hosts.keys().copied().collect();
    brokers.sort_by_key(|id| draft.hosts[id].replicas);
    brokers
}
