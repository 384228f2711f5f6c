//! A replica takes the role that the metadata gives it.

use semel_metadata::Partition;
use semel_model::{BrokerId, LeaderEpoch, Offset, Timestamp};

use crate::{Error, FollowerState, LeaderState, Replica, RoleKind, Verifications, acks::WaitError};

/// The result of [`Replica::take_role`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoleChange {
    /// The new high watermark if it moved, or why the replica keeps its role.
    pub outcome: Result<Option<Offset>, Error>,
    /// The error for appends that still wait once those below the high watermark are acknowledged.
    pub pending_acks: Option<WaitError>,
}

impl Replica {
    /// Leads or follows as `state` says. A new leader epoch outdates the pending `verifications`.
    pub fn take_role<W>(
        &mut self,
        state: &Partition,
        verifications: &mut Verifications<W>,
        now: Timestamp,
    ) -> RoleChange {
        let was_leader = self.role() == RoleKind::Leader;
        let &Partition { leader_epoch, partition_epoch, leader, .. } = state;
        if self.leader_epoch != leader_epoch {
            verifications.leadership_changed();
        }
        let outcome = if leader == Some(self.broker) {
            let (isr, replicas) =
                (state.isr.iter().copied().collect(), state.replicas.iter().copied().collect());
            self.lead(
                LeaderState { leader_epoch, partition_epoch, isr, replicas },
                state.adding_replicas.len(),
                now,
            )
        } else {
            let leader = leader.unwrap_or(BrokerId::NONE);
            self.become_follower(FollowerState { leader_epoch, partition_epoch, leader }).map(|()| None)
        };
        let pending_acks = if self.role() == RoleKind::Leader {
            // The high watermark stands still: whoever waits would only learn it by a timeout.
            self.check_in_sync().is_err().then_some(WaitError::TooFewInSync)
        } else {
            was_leader.then_some(WaitError::NoLongerLeader)
        };
        RoleChange { outcome, pending_acks }
    }

    /// Whether this replica follows the leader of `leader_epoch`.
    #[must_use]
    pub fn follows(&self, leader_epoch: LeaderEpoch) -> bool {
        self.role() == RoleKind::Follower && self.leader_epoch == leader_epoch
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use semel_model::{ProducerEpoch, ProducerId, Sequence};
    use semel_record::BatchBuilder;

    use super::*;
    use crate::{
        Held, Settled,
        testing::{ID, image, replica},
    };

    fn take(
        replica: &mut Replica,
        pending: &mut Verifications<()>,
        (leader, isr, epoch): (Option<i32>, &[i32], i32),
    ) -> RoleChange {
        replica.take_role(image(leader, isr, epoch).partition(ID).unwrap(), pending, Timestamp(0))
    }

    #[test]
    fn waiting_appends_fail_when_the_high_watermark_cannot_reach_them() {
        use RoleKind::{Follower, Leader};
        for (minimum, next, role, outcome, pending_acks) in [
            (2, (Some(1), &[1, 2][..], 4), Leader, Ok(None), None),
            (1, (Some(1), &[1], 4), Leader, Ok(Some(Offset(10))), None),
            (2, (Some(1), &[1], 4), Leader, Ok(None), Some(WaitError::TooFewInSync)),
            (2, (Some(2), &[1, 2], 4), Follower, Ok(None), Some(WaitError::NoLongerLeader)),
            (2, (None, &[1], 4), Follower, Ok(None), Some(WaitError::NoLongerLeader)),
            (
                2,
                (Some(2), &[1, 2], 2),
                Leader,
                Err(Error::FencedLeaderEpoch { given: LeaderEpoch(2), current: LeaderEpoch(3) }),
                None,
            ),
        ] {
            let (mut replica, mut pending) = (replica(minimum), Verifications::default());
            take(&mut replica, &mut pending, (Some(1), &[1, 2], 3));
            assert_eq!(
                take(&mut replica, &mut pending, next),
                RoleChange { outcome, pending_acks },
                "{next:?}"
            );
            assert_eq!(replica.role(), role, "{next:?}");
        }
    }

    #[test]
    fn every_new_leader_epoch_outdates_pending_verifications() {
        for (leader, epoch, is_outdated) in [(1, 3, false), (1, 4, true), (2, 4, true)] {
            let (mut replica, mut pending) = (replica(1), Verifications::default());
            take(&mut replica, &mut pending, (Some(1), &[1, 2], 3));
            let mut batch =
                BatchBuilder::new().producer(ProducerId(7), ProducerEpoch(0), Sequence(0)).transactional();
            batch.push(Timestamp(1), None, None, &[]);
            let question =
                pending.ask(Held { header: batch.build().unwrap().header, work: () }, VecDeque::new(), false);
            take(&mut replica, &mut pending, (Some(leader), &[1, 2], epoch));
            assert_eq!(matches!(pending.answered(&question, true), Settled::AskAgain(_)), is_outdated);
        }
    }
}
