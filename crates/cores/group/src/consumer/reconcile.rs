//! One member's next step towards its target.

use std::collections::BTreeMap;

use semel_model::TopicPartition;

use super::{Current, MemberState, assignor::Partitions};

/// What a step depends on besides where the member is.
pub(super) struct Step<'a, F> {
    /// What it is to have.
    pub(super) target: &'a Partitions,
    /// Of which group epoch that is.
    pub(super) target_epoch: i32,
    /// What the member says it works on; `None`: it did not say, and may have all it ever had.
    pub(super) owned: Option<&'a Partitions>,
    /// Whether nobody else has a partition.
    pub(super) is_free: F,
}

impl<F: Fn(&TopicPartition) -> bool> Step<'_, F> {
    /// Where the member is after this heartbeat.
    ///
    /// It is named what is free, and what it is to give up first; it gets to the target's epoch when it has given that up.
    pub(super) fn take(&self, current: &Current) -> Current {
        match current.state {
            MemberState::Stable if current.epoch == self.target_epoch => current.clone(),
            MemberState::Stable | MemberState::UnreleasedPartitions => self.approach(current, current.epoch),
            MemberState::UnrevokedPartitions if self.may_work_on(&current.revoking) => current.clone(),
            // Acknowledged. The target may have moved on meanwhile, and then there may be more to give up.
            MemberState::UnrevokedPartitions => self.approach(current, current.epoch + 1),
        }
    }

    fn approach(&self, current: &Current, epoch: i32) -> Current {
        let (mut assigned, revoking): (BTreeMap<_, _>, BTreeMap<_, _>) = current
            .assigned
            .iter()
            .map(|(of, since)| (*of, *since))
            .partition(|(of, _)| self.target.contains(of));
        if self.may_work_on(&revoking) {
            return current.at(epoch, MemberState::UnrevokedPartitions, assigned, revoking);
        }
        let mut state = MemberState::Stable;
        for of in self.target {
            if assigned.contains_key(of) {
                continue;
            }
            if (self.is_free)(of) {
                assigned.insert(*of, self.target_epoch);
            } else {
                state = MemberState::UnreleasedPartitions;
            }
        }
        current.at(self.target_epoch, state, assigned, BTreeMap::new())
    }

    fn may_work_on(&self, partitions: &BTreeMap<TopicPartition, i32>) -> bool {
        match self.owned {
            None => !partitions.is_empty(),
            Some(owned) => partitions.keys().any(|of| owned.contains(of)),
        }
    }
}

impl Current {
    fn at(
        &self,
        epoch: i32,
        state: MemberState,
        assigned: BTreeMap<TopicPartition, i32>,
        revoking: BTreeMap<TopicPartition, i32>,
    ) -> Self {
        // Kept while the epoch stays: the answer that raised it may be lost more than once.
        let previous_epoch = if epoch == self.epoch { self.previous_epoch } else { self.epoch };
        Self { epoch, previous_epoch, state, assigned, revoking }
    }
}
