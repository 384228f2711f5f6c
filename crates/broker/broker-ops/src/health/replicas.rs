//! Whether this broker's replicas do what the metadata asks of them: leaders serve and commit, followers copy.

use std::time::Duration;

use semel_broker_replicas::{Partition, ReplicaFaults};
use semel_metadata::{Partition as Assignment, min_isr::MinIsr};
use semel_model::{BrokerId, LeaderEpoch, Offset};
use semel_proto::internal::v1::probe_broker_response::Faults;
use tokio::time::Instant;

use crate::health::sample::sample;

/// Appends that have waited this long for the high watermark, or a follower that has failed this long, are no passing delay.
const STALLED: Duration = Duration::from_secs(3);
/// The same for a new replica whose log does not grow. It may wait for a throttle, or copy idempotency keys.
const COPY_STALLED: Duration = Duration::from_secs(30);

/// The ways in which a replica fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultKind {
    Unserved,
    Stalled,
    FailingFollower,
    StalledCopy,
}

#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub(crate) kind: FaultKind,
    /// As `topic-0`.
    pub(crate) partition: String,
    pub(crate) reason: String,
}

/// An offset that ought to move, and when it was first seen there.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Standstill {
    leader_epoch: LeaderEpoch,
    offset: Offset,
    since: Instant,
}

/// A replica at one moment.
#[derive(Clone, Debug)]
pub(crate) struct ReplicaState {
    me: BrokerId,
    leader: Option<BrokerId>,
    leader_epoch: LeaderEpoch,
    high_watermark: Offset,
    log_end_offset: Offset,
    /// Of a leader: the in-sync replicas that do not have the record at the high watermark.
    lagging: Vec<BrokerId>,
    min_insync_replicas: MinIsr,
    /// The reason of its recent failures, and how long they have gone on.
    failure: Option<(String, Duration)>,
}

impl ReplicaState {
    /// Takes the partition's lock. `None` if it is no longer this broker's.
    pub(crate) fn of(partition: &Partition) -> Option<Self> {
        partition.tend(|replica, _| {
            let (high_watermark, log_end_offset) = (replica.high_watermark(), replica.log_end_offset());
            let lagging = replica
                .in_sync_followers()
                .filter(|(_, end)| *end < log_end_offset && *end <= high_watermark);
            Self {
                me: replica.broker(),
                leader: replica.leader(),
                leader_epoch: replica.leader_epoch(),
                high_watermark,
                log_end_offset,
                lagging: lagging.map(|(id, _)| id).collect(),
                min_insync_replicas: partition.min_insync_replicas(),
                failure: ReplicaFaults(partition).recent_failure(log_end_offset),
            }
        })
    }

    /// What is wrong with it. `standstill` is kept from one inspection to the next.
    pub(crate) fn fault(
        &self,
        assignment: &Assignment,
        standstill: &mut Option<Standstill>,
        now: Instant,
    ) -> Option<(FaultKind, String)> {
        let (before, leader_epoch) = (standstill.take(), self.leader_epoch);
        // Roles are taken before their metadata is published.
        if leader_epoch > assignment.leader_epoch {
            return None;
        }
        let mut stood_at = |offset| {
            let same = before.filter(|before| (before.leader_epoch, before.offset) == (leader_epoch, offset));
            now - standstill.insert(same.unwrap_or(Standstill { leader_epoch, offset, since: now })).since
        };
        if assignment.leader? != self.me {
            let is_new = assignment.adding_replicas.contains(&self.me) && !assignment.isr.contains(&self.me);
            let stood = if is_new { stood_at(self.log_end_offset) } else { Duration::ZERO };
            return match &self.failure {
                Some((reason, lasted)) if *lasted >= STALLED => {
                    Some((FaultKind::FailingFollower, reason.clone()))
                }
                _ => (stood >= COPY_STALLED).then(|| {
                    let (end, seconds) = (self.log_end_offset, stood.as_secs());
                    (FaultKind::StalledCopy, format!("its log has ended at offset {end} for {seconds} s"))
                }),
            };
        }
        if self.leader != Some(self.me) {
            return Some((
                FaultKind::Unserved,
                "its replica is offline, or has not become the leader yet".to_owned(),
            ));
        }
        if let Some((reason, _)) = &self.failure {
            return Some((FaultKind::Unserved, reason.clone()));
        }
        // Too small an ISR holds the high watermark too, and is a cause of its own.
        let factor = assignment.replication_factor();
        let can_commit = assignment.isr.len() >= self.min_insync_replicas.needed(factor);
        let stood = (can_commit && self.high_watermark < self.log_end_offset)
            .then(|| stood_at(self.high_watermark))?;
        (stood >= STALLED).then(|| (FaultKind::Stalled, self.stall(stood)))
    }

    fn stall(&self, stood: Duration) -> String {
        let lagging: Vec<String> = self.lagging.iter().map(|id| format!("broker {id}")).collect();
        let awaited = if lagging.is_empty() { "a sync".to_owned() } else { lagging.join(" and ") };
        format!(
            "the high watermark has been at {} for {} s while the log ends at {}; it waits for {awaited}",
            self.high_watermark,
            stood.as_secs(),
            self.log_end_offset
        )
    }
}

/// The faults of one kind, for a report.
pub(crate) fn of_kind(faults: &[Fault], kind: FaultKind) -> Option<Faults> {
    let these = || faults.iter().filter(|fault| fault.kind == kind);
    let reason = these().next().map(|first| format!("{}: {}", first.partition, first.reason))?;
    Some(Faults { partitions: Some(sample(these(), |fault| fault.partition.clone())), reason })
}

#[cfg(test)]
mod tests {
    use semel_metadata::testing::in_sync;

    use super::*;

    const ME: BrokerId = BrokerId(1);
    const OTHER: BrokerId = BrokerId(2);

    /// The fault of an idle leader with one follower, after `change` has been made at each of two inspections `seconds` apart.
    fn fault(seconds: u64, change: impl Fn(&mut ReplicaState, &mut Assignment)) -> Option<FaultKind> {
        let mut assignment = in_sync(&[ME, OTHER], 3);
        let mut state = ReplicaState {
            me: ME,
            leader: Some(ME),
            leader_epoch: LeaderEpoch(3),
            high_watermark: Offset(10),
            log_end_offset: Offset(10),
            lagging: Vec::new(),
            min_insync_replicas: MinIsr::Fixed(2),
            failure: None,
        };
        let (start, mut standstill) = (Instant::now(), None);
        [0, seconds].map(|after| {
            change(&mut state, &mut assignment);
            state
                .fault(&assignment, &mut standstill, start + Duration::from_secs(after))
                .map(|(kind, _)| kind)
        })[1]
    }

    #[test]
    fn a_leader_must_have_its_role_and_move_its_high_watermark() {
        assert_eq!(fault(60, |_, _| ()), None);
        assert_eq!(fault(0, |state, _| state.leader = None), Some(FaultKind::Unserved));
        assert_eq!(
            fault(0, |state, _| (state.leader, state.leader_epoch) = (Some(OTHER), LeaderEpoch(4))),
            None
        );
        let failure = || Some(("too many open files".to_owned(), Duration::ZERO));
        assert_eq!(fault(0, |state, _| state.failure = failure()), Some(FaultKind::Unserved));
        let append = |state: &mut ReplicaState| state.log_end_offset = state.log_end_offset.plus(5);
        assert_eq!(fault(2, |state, _| append(state)), None);
        assert_eq!(fault(3, |state, _| append(state)), Some(FaultKind::Stalled));
        let busy = fault(60, |state, _| {
            state.high_watermark = state.log_end_offset;
            append(state);
        });
        let under_min_isr = fault(60, |state, assignment| {
            assignment.isr = [ME].into();
            append(state);
        });
        assert_eq!((busy, under_min_isr), (None, None));
    }

    #[test]
    fn a_follower_must_not_keep_failing_and_a_new_one_must_grow() {
        for (lasted, expected) in [(2, None), (3, Some(FaultKind::FailingFollower))] {
            let found = fault(0, |state, assignment| {
                assignment.leader = Some(OTHER);
                state.failure = Some(("too large".to_owned(), Duration::from_secs(lasted)));
            });
            assert_eq!(found, expected);
        }
        for (seconds, copied, expected) in
            [(29, 0, None), (30, 0, Some(FaultKind::StalledCopy)), (30, 1, None)]
        {
            let found = fault(seconds, |state, assignment| {
                (assignment.leader, assignment.isr) = (Some(OTHER), [OTHER].into());
                assignment.adding_replicas = [ME].into();
                state.log_end_offset = state.log_end_offset.plus(copied);
            });
            assert_eq!(found, expected);
        }
    }
}
