//! Replicas in whose logs damage was found while they ran. One is given up as a failed log is: the controllers take it out of the
//! in-sync replicas, and it drops the damage before it follows again.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use semel_metadata::ClusterImage;
use semel_model::TopicPartition;
use semel_partition::{RoleKind, flow::steps_out};

use super::Partitions;
use crate::partition::Partition;

/// Before a replica is given up again. The first attempt may have come too early to refill it, such as before an election.
const PAUSE_FIRST: Duration = Duration::from_secs(2);
/// The pause doubles up to this: where each replica is damaged, the leadership would never rest.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The replicas that were recently given up for damage.
#[derive(Debug, Default)]
pub(super) struct SteppedOut(BTreeMap<TopicPartition, Attempt>);

#[derive(Clone, Copy, Debug)]
struct Attempt {
    /// On the monotonic clock.
    at: Duration,
    pause: Duration,
    led: bool,
}

impl SteppedOut {
    /// Notes another attempt, unless it is too early for one.
    fn admit(&mut self, id: TopicPartition, leads: bool, now: Duration) -> bool {
        self.0.retain(|_, last| now < last.at + 2 * PAUSE_MAX);
        let last = self.0.get(&id);
        // A leader that has handed over keeps its log while only one other is in sync, and steps out once more as a follower.
        if last.is_some_and(|last| now < last.at + last.pause && (leads || !last.led)) {
            return false;
        }
        let pause = last.map_or(PAUSE_FIRST, |last| PAUSE_MAX.min(2 * last.pause));
        self.0.insert(id, Attempt { at: now, pause, led: leads });
        true
    }
}

impl Partitions {
    /// How many logs here have damage that is known.
    pub fn damaged_count(&self) -> usize {
        self.damaged.load(Ordering::Relaxed)
    }

    pub(super) fn count_damaged(&self) {
        let (with_batches, others): (Vec<_>, Vec<_>) =
            self.all().into_iter().partition(|one| !one.damaged().is_empty());
        let with_keys = others.iter().filter(|one| one.has_damaged_keys()).count();
        self.damaged.store(with_batches.len() + with_keys, Ordering::Relaxed);
        let reports = &self.given_up.reports;
        if reports.reporter.lock().set_damaged(with_batches.iter().map(|one| one.id).collect()) {
            reports.changed.notify_one();
        }
    }

    /// Whether a replica is to be given up now, for damage.
    pub(super) fn is_to_step_out(&self, partition: &Arc<Partition>, image: &ClusterImage) -> bool {
        let (damaged, has_damaged_keys) = (partition.damaged(), partition.has_damaged_keys());
        let state = image.partition(partition.id).filter(|_| has_damaged_keys || !damaged.is_empty());
        let Some(state) = state else { return false };
        let others = state.isr.iter().filter(|id| **id != self.me && image.is_alive(**id)).count();
        if has_damaged_keys {
            self.mend_keys(partition, others);
        }
        let decided = partition.tend(|replica, log| {
            let (role, minimum) =
                (replica.role(), replica.config().min_insync_replicas.at(state.replication_factor()));
            // A follower in sync would hold the high watermark back while it copies its leader's keys.
            let is_in_the_way = match role {
                RoleKind::Leader => others > 0,
                RoleKind::Follower => state.isr.contains(&self.me) && others >= minimum,
                RoleKind::Unassigned | RoleKind::Offline => false,
            };
            has_damaged_keys && is_in_the_way
                || matches!(role, RoleKind::Leader | RoleKind::Follower)
                    && steps_out(&damaged, log.log_end_offset(), role == RoleKind::Leader, others, minimum)
        });
        let (leads, now) = (state.leader == Some(self.me), self.clock.monotonic());
        if decided != Some(true) || !self.stepped_out.lock().admit(partition.id, leads, now) {
            return false;
        }
        self.metrics.stepped_out.inc();
        tracing::warn!(
            partition = partition.name(),
            "log is damaged, this replica leaves the in-sync replicas"
        );
        true
    }
}

#[cfg(test)]
mod tests {
    use semel_model::{PartitionIndex, TopicId};

    use super::*;

    const ID: TopicPartition = TopicPartition { topic: TopicId::ZERO, partition: PartitionIndex(0) };

    #[test]
    fn a_replica_that_stays_damaged_tries_again_soon_and_then_once_a_minute() {
        for leads in [false, true] {
            let mut recent = SteppedOut::default();
            let seconds = (0..200).chain(400..403);
            let admitted = seconds.filter(|second| recent.admit(ID, leads, Duration::from_secs(*second)));
            assert_eq!(Vec::from_iter(admitted), [0, 2, 6, 14, 30, 62, 122, 182, 400, 402]);
        }
    }

    #[test]
    fn a_leader_that_has_handed_over_steps_out_once_more_at_once() {
        let mut recent = SteppedOut::default();
        let admitted = [true, false, false, true].map(|leads| recent.admit(ID, leads, Duration::ZERO));
        assert_eq!(admitted, [true, true, false, false]);
    }
}
