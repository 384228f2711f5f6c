//! One member's next step towards its target.

use semel_model::Regression;

use super::{Current, StreamsGroup, Task, Tasks};
use crate::{consumer::MemberState, ids::MemberId};

impl StreamsGroup {
    /// Where a member is after a heartbeat in which it says that it has `owned`; `None`: it may have all that it ever had.
    ///
    /// It first gives up what is no longer its own, in its old epoch. Then it gets to the target's epoch, with what is free.
    pub(super) fn step(&self, id: &MemberId, current: &Current, owned: Option<&Tasks>) -> Current {
        let may_have = |tasks: &Tasks| {
            !tasks.only(|task, as_active| owned.is_none_or(|owned| owned.has(task, as_active))).is_empty()
        };
        let is_there = current.state == MemberState::Stable && current.epoch == self.target_epoch;
        if is_there || current.is_revoking() && may_have(&current.revoking) {
            return current.clone();
        }
        let target = self.targets.get(id).cloned().unwrap_or_default();
        let revoking = current.assigned.only(|task, as_active| !target.has(task, as_active));
        if may_have(&revoking) {
            let kept = current.assigned.only(|task, as_active| target.has(task, as_active));
            let epoch = match current.epoch {
                // One that joins again has no epoch to stay in.
                ..=0 => self.target_epoch,
                // It has revoked tasks, and the target has moved on. Its late commits for those must be stale from now on.
                epoch if current.is_revoking() => epoch + 1,
                epoch => epoch,
            };
            return current.at(epoch, MemberState::UnrevokedPartitions, kept, revoking);
        }
        let assigned = target.only(|task, as_active| {
            // A static member may come back in another process, where a task of its own is still open.
            let is_running =
                current.assigned.has(task, as_active) && owned.is_none_or(|owned| owned.has(task, as_active));
            is_running || self.is_free_for(id, task, as_active)
        });
        let state = if assigned == *target { MemberState::Stable } else { MemberState::UnreleasedPartitions };
        current.at(self.target_epoch, state, assigned, Tasks::default())
    }

    fn is_free_for(&self, id: &MemberId, task: &Task, as_active: bool) -> bool {
        let process = |id| self.members.get(id).map(|member| &member.process_id);
        self.currents.iter().filter(|(other, _)| *other != id).all(|(other, has)| {
            let (runs, keeps) = (has.has(task, true), has.has(task, false));
            let is_overlooked =
                Regression::TaskAssignedBeforeRevoked.is_planted() && has.revoking.has(task, true);
            let runs = runs && !(is_overlooked && process(other) != process(id));
            !(runs && as_active || (runs || keeps) && process(other) == process(id))
        })
    }
}

impl Current {
    pub(super) fn at(&self, epoch: i32, state: MemberState, assigned: Tasks, revoking: Tasks) -> Self {
        // Kept while the epoch stays: the answer that raised it may be lost more than once.
        let previous_epoch = if epoch == self.epoch { self.previous_epoch } else { self.epoch };
        let since = assigned.active.iter().chain(&revoking.active).map(|task| {
            let is_kept = self.assigned.active.contains(task);
            (task.clone(), self.since.get(task).copied().filter(|_| is_kept).unwrap_or(epoch))
        });
        Self { epoch, previous_epoch, state, since: since.collect(), assigned, revoking }
    }
}
