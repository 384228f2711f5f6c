//! Who is to have which tasks: as even as can be, and with as little state to be restored as that allows.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Task, Tasks};

/// What the assignor knows of a member.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate<'a> {
    pub(super) process_id: &'a str,
    pub(super) tags: &'a BTreeMap<Arc<str>, Arc<str>>,
    /// What it was to have until now.
    pub(super) had: &'a Tasks,
}

/// Each member's tasks, in the members' order. `tasks` says of each whether it has state.
///
/// Every task is active at one member, and members differ by one active task at the most. A task with state is a standby in
/// `standbys` other processes, or in all others if there are fewer; each is put where the most of `rack_tags` have a value that
/// the task's other copies lack. With one such tag at most, assigning again on top of the answer changes nothing.
pub(super) fn assign(
    members: &[Candidate<'_>],
    tasks: &BTreeMap<Task, bool>,
    standbys: usize,
    rack_tags: &[&str],
) -> Vec<Tasks> {
    let mut parts = vec![Tasks::default(); members.len()];
    if !members.is_empty() {
        assign_active(members, tasks, &mut parts);
        assign_standby(members, tasks, standbys, rack_tags, &mut parts);
    }
    parts
}

fn assign_active(members: &[Candidate<'_>], tasks: &BTreeMap<Task, bool>, parts: &mut [Tasks]) {
    // Each gets `least`, and `spare` of them one more.
    let (least, mut spare) = (tasks.len() / members.len(), tasks.len() % members.len());
    let mut free: BTreeSet<&Task> = tasks.keys().collect();
    let mut give = |part: &mut Tasks, task: &Task, free: &mut BTreeSet<&Task>| {
        let has_room = part.active.len() < least || part.active.len() == least && spare > 0;
        if has_room && free.remove(task) {
            spare -= usize::from(part.active.len() == least);
            part.active.insert(task.clone());
        }
    };
    // First to whoever runs it, then to whoever has its state.
    for as_active in [true, false] {
        for (member, part) in members.iter().zip(&mut *parts) {
            let mut had: Vec<_> =
                if as_active { &member.had.active } else { &member.had.standby }.iter().collect();
            // What a member gives up is then of all subtopologies, and not the whole of one.
            had.sort_by_key(|task| task.partition);
            had.into_iter().for_each(|task| give(part, task, &mut free));
        }
    }
    // In the order of subtopologies, so that each is dealt out among all.
    let mut by_load: BTreeSet<_> =
        parts.iter().enumerate().map(|(at, part)| (part.active.len(), at)).collect();
    for task in free {
        let Some((load, at)) = by_load.pop_first() else { return };
        parts[at].active.insert(task.clone());
        by_load.insert((load + 1, at));
    }
}

fn assign_standby(
    members: &[Candidate<'_>],
    tasks: &BTreeMap<Task, bool>,
    standbys: usize,
    rack_tags: &[&str],
    parts: &mut [Tasks],
) {
    for task in tasks.iter().filter(|(_, has_state)| **has_state && standbys > 0).map(|(task, _)| task) {
        let running = members.iter().zip(&*parts).filter(|(_, part)| part.active.contains(task));
        let mut holders: Vec<_> = running.map(|(member, _)| member).collect();
        for _ in 0..standbys {
            let others = members
                .iter()
                .enumerate()
                .filter(|(_, member)| holders.iter().all(|holder| holder.process_id != member.process_id));
            let best = others.min_by_key(|(at, member)| {
                let load = parts[*at].active.len() + parts[*at].standby.len();
                (
                    member.shared_tags(&holders, rack_tags),
                    !member.had.standby.contains(task),
                    !member.had.active.contains(task),
                    load,
                )
            });
            let Some((at, member)) = best else { break };
            parts[at].standby.insert(task.clone());
            holders.push(member);
        }
    }
}

impl Candidate<'_> {
    /// In how many of the tags it may be where one of `others` is. A member without a tag may be anywhere.
    fn shared_tags(&self, others: &[&Self], tags: &[&str]) -> usize {
        let is_shared = |tag: &str| {
            self.tags
                .get(tag)
                .is_none_or(|value| others.iter().any(|other| other.tags.get(tag) == Some(value)))
        };
        tags.iter().filter(|tag| is_shared(tag)).count()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::streams::tasks_of;

    fn again(
        processes: &[String],
        had: &[Tasks],
        tasks: &BTreeMap<Task, bool>,
        standbys: usize,
    ) -> Vec<Tasks> {
        let tags = &BTreeMap::new();
        let members = processes.iter().zip(had).map(|(process_id, had)| Candidate { process_id, tags, had });
        assign(&members.collect::<Vec<_>>(), tasks, standbys, &[])
    }

    proptest! {
        #[test]
        fn the_copies_of_a_task_are_in_as_many_zones_as_can_be(
            zones in prop::collection::vec("[a-c]", 2..8),
            count in 1..9_i32,
            standbys in 1..4_usize,
        ) {
            let tasks: BTreeMap<Task, bool> = tasks_of("0", 0..count).map(|task| (task, true)).collect();
            let processes: Vec<_> = (0..zones.len()).map(|at| at.to_string()).collect();
            let tags: Vec<_> = zones.iter().map(|zone| BTreeMap::from([("zone".into(), zone.as_str().into())])).collect();
            let by_zone = |had: &[Tasks]| {
                let members = processes.iter().zip(&tags).zip(had);
                let members = members.map(|((process_id, tags), had)| Candidate { process_id, tags, had });
                assign(&members.collect::<Vec<_>>(), &tasks, standbys, &["zone"])
            };
            // Standbys that were placed without the tag move.
            let after = by_zone(&again(&processes, &vec![Tasks::default(); 8], &tasks, standbys));
            prop_assert_eq!(&by_zone(&after), &after);
            for task in tasks.keys() {
                let holders = zones.iter().zip(&after).filter(|(_, part)| part.has(task, true) || part.has(task, false));
                let used: BTreeSet<_> = holders.map(|(zone, _)| zone).collect();
                prop_assert_eq!(used.len(), zones.iter().collect::<BTreeSet<_>>().len().min(1 + standbys));
            }
        }

        #[test]
        fn tasks_are_spread_evenly_and_stay_where_they_can(
            subtopologies in prop::collection::vec((1..9_i32, any::<bool>()), 1..4),
            processes in prop::collection::vec("[a-d]", 2..8),
            standbys in 0..3_usize,
        ) {
            let tasks: BTreeMap<Task, bool> = subtopologies.iter().enumerate().flat_map(|(id, (count, has_state))| {
                tasks_of(&id.to_string(), 0..*count).map(|task| (task, *has_state)).collect::<Vec<_>>()
            }).collect();
            // All but the last, then the last comes too.
            let mut before = again(&processes[..processes.len() - 1], &vec![Tasks::default(); 8], &tasks, standbys);
            before.push(Tasks::default());
            let after = again(&processes, &before, &tasks, standbys);
            prop_assert_eq!(&again(&processes, &after, &tasks, standbys), &after);

            let loads = || after.iter().map(|part| part.active.len());
            prop_assert!(loads().max().unwrap() - loads().min().unwrap() <= 1);
            let moved: usize = before.iter().zip(&after).map(|(old, new)| old.active.difference(&new.active).count()).sum();
            prop_assert!(moved <= tasks.len().div_ceil(processes.len()));
            let others = processes.iter().collect::<BTreeSet<_>>().len() - 1;
            for (task, has_state) in &tasks {
                let at = |as_active| processes.iter().zip(&after).filter(move |(_, part)| part.has(task, as_active));
                let copies = if *has_state { standbys.min(others) } else { 0 };
                prop_assert_eq!((at(true).count(), at(false).count()), (1, copies));
                prop_assert_eq!(at(true).chain(at(false)).map(|(process, _)| process).collect::<BTreeSet<_>>().len(), 1 + copies);
            }
        }
    }
}
