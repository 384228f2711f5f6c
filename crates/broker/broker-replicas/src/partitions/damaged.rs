//! Replicas in whose logs damage was found while they ran. One is given up as a failed log is: the controllers take it out of the
//! in-sync replicas, and it drops the damage before it follows again.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use semel_metadata::ClusterImage;
use semel_partition::{RoleKind, flow::steps_out};

use super::Partitions;
use crate::partition::Partition;

/// Before a replica is given up again: where each is damaged, the leadership would never rest.
const PAUSE: Duration = Duration::from_secs(60);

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
            let (role, minimum) = (replica.role(), replica.config().min_insync_replicas);
            // A follower in sync would hold the high watermark back while it copies its leader's keys.
            let is_in_the_way = match role {
                RoleKind::Leader => others > 0,
                RoleKind::Follower => state.isr.contains(&self.me) && others >= minimum.max(1),
                RoleKind::Unassigned | RoleKind::Offline => false,
            };
            has_damaged_keys && is_in_the_way
                || matches!(role, RoleKind::Leader | RoleKind::Follower)
                    && steps_out(&damaged, log.log_end_offset(), role == RoleKind::Leader, others, minimum)
        });
        let (now, mut recent) = (self.clock.monotonic(), self.stepped_out.lock());
        recent.retain(|_, (at, _)| now < *at + PAUSE);
        // A leader that has handed over keeps its log while only one other is in sync, and steps out once more as a follower.
        let (leads, stepped_out_as) =
            (state.leader == Some(self.me), recent.get(&partition.id).map(|(_, led)| *led));
        if decided != Some(true) || stepped_out_as.is_some_and(|led| leads || !led) {
            return false;
        }
        recent.insert(partition.id, (now, leads));
        self.metrics.stepped_out.inc();
        tracing::warn!(
            partition = partition.name(),
            "log is damaged, this replica leaves the in-sync replicas"
        );
        true
    }
}
