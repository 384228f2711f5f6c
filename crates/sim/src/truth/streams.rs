//! Invariant 11 for the streams group (KIP-1071): the group as its shard's committed log has it, held against what its members run.
//!
//! The protocol lets a member run a task that is no longer its own in two cases: it was removed from the group and has not heard,
//! or a heartbeat that it had given up arrived late, with an outdated list of its tasks. Its commits must not count even then.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use semel_group::{
    MemberId,
    consumer::MemberState,
    streams::{Change, Current, Task, Tasks, heartbeat::Heartbeat, tasks_of},
};
use semel_model::Offset;

use super::Truth;
use crate::{
    client::{SUBTOPOLOGIES, show_tasks},
    world::NodeId,
};

const ONE_OWNER: &str = "11: an active task has at most one owner";
const ONCE_IN_A_PROCESS: &str = "11: no process has a task twice";
const RUNS_ITS_OWN: &str = "11: a member keeps a task until it has revoked it or is fenced";
const EPOCHS: &str = "11: a member epoch never goes back, nor beyond the group epoch";
const FENCED_COMMIT: &str = "11: only a task's latest owner commits for it";
const COMMIT_KEPT: &str = "11: a position that was committed is kept";

/// A task, and whether it is active.
type Replica = (Task, bool);

#[derive(Debug, Default)]
pub(super) struct StreamsGroup {
    // From the log.
    epoch: i32,
    process_ids: BTreeMap<MemberId, Arc<str>>,
    assignments: BTreeMap<MemberId, Arc<Current>>,
    owners: BTreeMap<Task, Owner>,
    /// In the order of the log.
    commits: BTreeMap<Task, Vec<Offset>>,

    // From the clients.
    live: BTreeMap<MemberId, LiveMember>,
}

/// The last member at which a task was active.
#[derive(Debug)]
struct Owner {
    id: MemberId,
    /// The member epoch at which it took the task over.
    since: i32,
    has_committed: bool,
}

#[derive(Debug)]
struct LiveMember {
    node: NodeId,
    running: BTreeSet<Replica>,
    /// Those of them that it may have lost without knowing.
    in_doubt: BTreeSet<Replica>,
    /// Its latest heartbeat, until that reaches a coordinator.
    in_flight: Option<Heartbeat>,
    /// Whether the response to its latest heartbeat may be outdated when it arrives.
    is_overtaken: bool,
}

/// What is committed to the log.
impl Truth {
    pub(super) fn streams_changed(&mut self, change: Change) {
        let group = &mut self.streams;
        match change {
            Change::Epoch(Some(epoch)) => group.epoch = epoch.epoch,
            // The group is deleted, and its epochs begin again.
            Change::Epoch(None) => (group.epoch, group.owners) = (0, BTreeMap::new()),
            Change::Member(id, Some(member)) => drop(group.process_ids.insert(id, member.process_id.clone())),
            Change::Member(id, None) => drop(group.process_ids.remove(&id)),
            Change::Current(id, Some(current)) => self.streams_assigned(&id, &current),
            Change::Current(id, None) => {
                group.assignments.remove(&id);
                group.live.entry(id).and_modify(LiveMember::doubt);
            }
            Change::Topology(_) | Change::TargetEpoch(_) | Change::Target(..) | Change::Soft(_) => {}
        }
    }

    fn streams_assigned(&mut self, id: &MemberId, current: &Arc<Current>) {
        let group = &mut self.streams;
        for task in &current.assigned.active {
            if group.owners.get(task).is_none_or(|owner| owner.id != *id) {
                group.owners.insert(
                    task.clone(),
                    Owner { id: id.clone(), since: current.epoch, has_committed: false },
                );
            }
        }
        let before = group.assignments.insert(id.clone(), current.clone()).map_or(0, |before| before.epoch);
        // Epochs up to 0 mark a static member that is away. The first members wait in epoch 1.
        if current.epoch > 0 && !(before..=group.epoch.max(1)).contains(&current.epoch) {
            let seen = format!(
                "{id} goes from epoch {before} to {}, the group is in {}",
                current.epoch, group.epoch
            );
            self.fail(EPOCHS, None, seen);
        }
    }

    pub(super) fn streams_committed(&mut self, task: Task, id: &MemberId, epoch: i32, offset: Offset) {
        let group = &mut self.streams;
        let current = group.assignments.get(id).map(|current| current.epoch);
        match group.owners.get_mut(&task) {
            Some(owner)
                if owner.id == *id && current.is_some_and(|now| (owner.since..=now).contains(&epoch)) =>
            {
                owner.has_committed = true;
                group.commits.entry(task).or_default().push(offset);
            }
            owner => {
                let seen = format!(
                    "{id}, in epoch {current:?}, has committed {task:?} with epoch {epoch}; {owner:?}"
                );
                self.fail(FENCED_COMMIT, None, seen);
            }
        }
    }

    /// After each batch of the group's shard, and whenever a member starts tasks.
    pub(super) fn check_streams_tasks(&mut self) {
        if let Err((invariant, seen)) = self.streams.check_tasks() {
            self.fail(invariant, None, seen);
        }
    }

    /// A task's committed offsets, oldest first.
    pub(crate) fn streams_commits(&self, task: &Task) -> &[Offset] {
        self.streams.commits.get(task).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn streams_owner_has_committed(&self, task: &Task) -> bool {
        self.streams.owners.get(task).is_some_and(|owner| owner.has_committed)
    }

    /// Of all tasks together.
    pub(crate) fn streams_commit_count(&self) -> u64 {
        self.streams.commits.values().map(|commits| commits.len() as u64).sum()
    }
}

/// What members do and are told.
impl Truth {
    pub(crate) fn streams_member_started(&mut self, id: &MemberId, node: NodeId) {
        let (running, in_doubt) = Default::default();
        self.streams
            .live
            .insert(id.clone(), LiveMember { node, running, in_doubt, in_flight: None, is_overtaken: false });
    }

    pub(crate) fn streams_member_ended(&mut self, id: &MemberId) {
        self.streams.live.remove(id);
    }

    pub(crate) fn streams_process_ended(&mut self, node: NodeId) {
        self.streams.live.retain(|_, member| member.node != node);
    }

    pub(crate) fn streams_heartbeat_sent(&mut self, heartbeat: &Heartbeat) {
        if let Some(member) = self.streams.live.get_mut(&heartbeat.member_id) {
            (member.in_flight, member.is_overtaken) = (Some(heartbeat.clone()), false);
        }
    }

    /// A heartbeat has reached a coordinator. Any but the first copy of the member's latest one is late.
    pub(crate) fn streams_heartbeat_arrived(&mut self, heartbeat: &Heartbeat) {
        if let Some(member) = self.streams.live.get_mut(&heartbeat.member_id)
            && member.in_flight.take_if(|latest| latest == heartbeat).is_none()
            && heartbeat.owned.is_some()
        {
            member.doubt();
        }
    }

    /// A member has got this assignment, and runs it.
    pub(crate) fn streams_tasks_started(&mut self, id: &MemberId, tasks: &Tasks) {
        let Some(member) = self.streams.live.get_mut(id) else { return };
        for replica in replicas(tasks) {
            member.running.insert(replica.clone());
            if member.is_overtaken {
                member.in_doubt.insert(replica);
            } else {
                member.in_doubt.remove(&replica);
            }
        }
        self.check_streams_tasks();
    }

    /// A member has closed all its tasks but these.
    pub(crate) fn streams_tasks_kept(&mut self, id: &MemberId, tasks: &Tasks) {
        if let Some(member) = self.streams.live.get_mut(id) {
            member.running = replicas(tasks).collect();
        }
    }

    /// `commits_before`: how many the task had when the request was sent.
    pub(crate) fn streams_commit_acknowledged(&mut self, task: &Task, offset: Offset, commits_before: usize) {
        if !self.streams_commits(task)[commits_before..].contains(&offset) {
            self.fail(COMMIT_KEPT, None, format!("{offset} of {task:?} is acknowledged and not in the log"));
        }
    }

    /// It must be the last commit before the request, or a later one.
    pub(crate) fn streams_offset_fetched(
        &mut self,
        task: &Task,
        offset: Option<Offset>,
        commits_before: usize,
    ) {
        let recent = &self.streams_commits(task)[commits_before.saturating_sub(1)..];
        if !offset.map_or(commits_before == 0, |offset| recent.contains(&offset)) {
            let seen = format!("{task:?} starts at {offset:?}, the log has {recent:?}");
            self.fail(COMMIT_KEPT, None, seen);
        }
    }

    /// The live members, and only they, are stable at the group epoch and run what is assigned; active tasks are spread evenly;
    /// each task has an owner that has committed, and its standby tasks. Errors: what is missing.
    pub(crate) fn streams_settled(&self, partitions: i32, standby_replicas: usize) -> Result<(), String> {
        let StreamsGroup { epoch, process_ids, assignments, owners, live, .. } = &self.streams;
        if !assignments.keys().eq(live.keys()) {
            return Err(format!(
                "the streams group has {:?}, and {:?} live",
                assignments.keys(),
                live.keys()
            ));
        }
        for ((id, current), member) in assignments.iter().zip(live.values()) {
            let is_stable = current.state == MemberState::Stable && current.epoch == *epoch;
            if !is_stable || member.running != replicas(&current.assigned).collect() {
                let (state, tasks) = (current.state, show_tasks(&current.assigned));
                return Err(format!(
                    "{id} is {state:?} in epoch {} of {epoch}, and is to run {tasks}",
                    current.epoch
                ));
            }
        }
        let loads = || assignments.values().map(|current| current.assigned.active.len());
        if loads().max() > loads().min().map(|least| least + 1) {
            return Err(format!("members have {:?} active tasks", loads().collect::<Vec<_>>()));
        }
        let other_processes = process_ids.values().collect::<BTreeSet<_>>().len().saturating_sub(1);
        for (subtopology, has_state) in SUBTOPOLOGIES {
            let standbys = if has_state { standby_replicas.min(other_processes) } else { 0 };
            for task in tasks_of(subtopology, 0..partitions) {
                let found = [true, false].map(|is_active| {
                    live.values().filter(|member| member.running.contains(&(task.clone(), is_active))).count()
                });
                if found != [1, standbys] || !self.streams_owner_has_committed(&task) {
                    return Err(format!(
                        "{task:?} is active and standby {found:?} times; {:?}",
                        owners.get(&task)
                    ));
                }
            }
        }
        Ok(())
    }
}

impl StreamsGroup {
    /// Errors: the broken invariant, and what was seen.
    fn check_tasks(&self) -> Result<(), (&'static str, String)> {
        let (mut active, mut in_process) = (BTreeMap::new(), BTreeMap::new());
        for (id, current) in &self.assignments {
            for (task, is_active) in held(current) {
                if is_active && let Some(other) = active.insert(task.clone(), id) {
                    return Err((ONE_OWNER, format!("{id} and {other} have {task:?}")));
                }
                if let Some(other) = in_process.insert((self.process_ids.get(id), task.clone()), id) {
                    return Err((ONCE_IN_A_PROCESS, format!("{id} and {other} have {task:?}")));
                }
            }
        }
        for (id, member) in &self.live {
            let own: BTreeSet<_> =
                self.assignments.get(id).into_iter().flat_map(|current| held(current)).collect();
            if let Some(replica) = member.running.difference(&member.in_doubt).find(|one| !own.contains(one))
            {
                return Err((
                    RUNS_ITS_OWN,
                    format!("{id} runs {replica:?}, and has {:?}", self.assignments.get(id)),
                ));
            }
        }
        Ok(())
    }
}

impl LiveMember {
    fn doubt(&mut self) {
        self.in_doubt.clone_from(&self.running);
        self.is_overtaken = true;
    }
}

fn replicas(tasks: &Tasks) -> impl Iterator<Item = Replica> {
    let active = tasks.active.iter().map(|task| (task.clone(), true));
    active.chain(tasks.standby.iter().map(|task| (task.clone(), false)))
}

/// The tasks that are assigned to a member, and those that it has yet to revoke.
fn held(current: &Current) -> impl Iterator<Item = Replica> {
    replicas(&current.assigned).chain(replicas(&current.revoking))
}
