//! A share group passes over no record that nobody has accepted, and hands none out whose acceptance is stored.

use std::collections::{BTreeMap, BTreeSet};

use semel_model::{LeaderEpoch, Offset, TopicPartition};
use semel_partition::share::{Acknowledgement, Acquired, Progress, Verdict};

use super::Truth;

/// Of one partition.
#[derive(Debug, Default)]
pub(super) struct Shared {
    /// What members have accepted, whether or not a broker heard it.
    accepted: BTreeSet<Offset>,
    /// Whose acceptance is stored, with the earliest leadership that stored it.
    stored: BTreeMap<Offset, LeaderEpoch>,
    /// The furthest offset that any leader has come to.
    start: i64,
}

fn offsets(first: Offset, last: Offset) -> impl Iterator<Item = Offset> {
    (first.get()..=last.get()).map(Offset)
}

impl Truth {
    pub(crate) fn member_said(&mut self, id: TopicPartition, said: &[Acknowledgement]) {
        let accepted = said.iter().filter(|one| one.verdict == Verdict::Done);
        self.shares
            .entry(id)
            .or_default()
            .accepted
            .extend(accepted.flat_map(|one| offsets(one.first, one.last)));
    }

    /// The member would be answered now.
    pub(crate) fn acceptance_stored(&mut self, id: TopicPartition, under: LeaderEpoch, one: Acknowledgement) {
        let stored = &mut self.shares.entry(id).or_default().stored;
        for offset in offsets(one.first, one.last) {
            stored.entry(offset).and_modify(|first| *first = under.min(*first)).or_insert(under);
        }
    }

    /// A leader that was deposed, and has not heard it, may hand out what was accepted at its successor.
    pub(crate) fn handed_out(&mut self, id: TopicPartition, under: LeaderEpoch, acquired: &[Acquired]) {
        let stored = &self.shares.entry(id).or_default().stored;
        let mut again = acquired.iter().flat_map(|run| stored.range(run.first..=run.last));
        if let Some((offset, before)) = again.find(|(_, before)| **before <= under) {
            let seen =
                format!("offset {offset} was accepted in epoch {before}, and is handed out in epoch {under}");
            self.fail("a share group never hands out what was accepted", Some(id), seen);
        }
    }

    /// A leader is about to store this.
    pub(crate) fn share_group_is_at(&mut self, id: TopicPartition, progress: &Progress) {
        let shared = self.shares.entry(id).or_default();
        let start = progress.start.unwrap_or(Offset::ZERO);
        let runs =
            progress.runs.iter().filter(|run| run.is_done).flat_map(|run| offsets(run.first, run.last));
        let missed = offsets(Offset(shared.start), start.plus(-1))
            .chain(runs)
            .find(|offset| !shared.accepted.contains(offset));
        shared.start = shared.start.max(start.get());
        if let Some(offset) = missed {
            self.fail(
                "a share group passes over no record",
                Some(id),
                format!("nobody accepted offset {offset}: {progress:?}"),
            );
        }
    }

    pub(crate) fn share_group_start(&self, id: TopicPartition) -> Offset {
        self.shares.get(&id).map_or(Offset::ZERO, |shared| Offset(shared.start))
    }

    /// Records of the share group whose acceptance was stored.
    pub(crate) fn accepted(&self) -> u64 {
        self.shares.values().map(|shared| shared.stored.len() as u64).sum()
    }
}
