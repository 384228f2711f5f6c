//! A store before its first role, and at its end.

use semel_env::Disk;
use semel_log::{Known, StorageError};
use semel_metadata::Partition;
use semel_model::Offset;
use semel_partition::{Durability, RoleKind};

use crate::{ClosedLog, History, Standing, Store};

/// What a replica needs after trouble with its disk or its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// Nothing.
    Sound,
    /// Its log is to be opened again, from [`Store::after_failure`].
    Failed,
    /// It serves nothing until the broker restarts: its directory has failed, or an invariant is broken.
    Offline,
}

impl<D: Disk> Store<D> {
    /// Whether it was opened with damage or has lost records, and has had no role since.
    #[must_use]
    pub fn was_opened_damaged(&self) -> bool {
        self.replica.role() == RoleKind::Unassigned
            && (self.replica.completeness.is_incomplete() || !self.log.corrupt_ranges().is_empty())
    }

    /// Whether [`drop_damage`](Self::drop_damage) comes before the role that `state` gives: another replica leads, and this one
    /// can't be elected as it is.
    #[must_use]
    pub fn must_drop_damage(&self, state: &Partition) -> bool {
        self.was_opened_damaged()
            && state.leader.is_some()
            && !Standing::of(self.replica.broker(), state).is_eligible
    }

    /// What recovery may rely on if the log is opened again without having been closed.
    #[must_use]
    pub fn known_after_failure(&self) -> Known {
        Known {
            recovery_point: Some(self.log.flushed_end()),
            log_start_offset: self.log.log_start_offset(),
            clean: false,
        }
    }

    /// The log as it is to be opened again without having been closed.
    #[must_use]
    pub fn after_failure(&self) -> ClosedLog {
        let end = match self.replica.config().durability {
            Durability::Fsync => self.log.durable_end(),
            Durability::Interval | Durability::Os => self.log.log_end_offset(),
        };
        let (completeness, tip) = (self.replica.completeness, Some(self.tip_at(end)));
        ClosedLog {
            topic_id: None,
            known: self.known_after_failure(),
            // That of a follower which is not in sync may be ahead of its own syncs.
            high_watermark: self.replica.high_watermark().min(end),
            cleaned_to: self.log.cleaned_to(),
            history: History {
                completeness,
                tip,
                is_tip_final: true,
                is_missing: false,
                is_unlisted: false,
                is_doubted: false,
                mirror: self.replica.mirror_role(),
            },
        }
    }

    /// Checks the invariants, as reads and writes do, and takes the replica offline if one is broken or its directory has failed.
    pub fn check_health(&mut self, has_directory_failed: bool) -> Health {
        let is_broken = self.replica.broken_invariant().is_some() || self.enforce_invariants().is_err();
        if is_broken || has_directory_failed {
            self.log.mark_failed();
            self.replica.go_offline();
            Health::Offline
        } else if self.log.has_failed() {
            Health::Failed
        } else {
            Health::Sound
        }
    }

    /// Refuses everything from now on, and sends clients to another broker.
    pub fn retire(&mut self) {
        self.log.mark_failed();
        self.log.close_keys();
        self.replica.retire();
    }

    /// Ends the log in order and [retires](Self::retire): nothing may be appended behind what was synced and checkpointed.
    /// `Some` if the high watermark moved with the last sync.
    #[inline(never)]
    pub fn close(&mut self) -> Result<Option<Offset>, StorageError> {
        let closed = self.log.close(&self.replica.snapshot_rows());
        let moved = closed.map(|()| self.replica.flushed(self.log.durable_end()));
        self.retire();
        moved
    }
}

#[cfg(test)]
mod tests {
    use semel_kafka_wire::ErrorCode;

    use super::*;
    use crate::testing::{leader, spec};

    #[test]
    fn closing_acknowledges_what_its_sync_commits_and_then_refuses() {
        let mut store = leader();
        assert_eq!(store.known_after_failure().recovery_point, Some(Offset(3)));
        assert_eq!(store.close().unwrap(), Some(Offset(4)));
        assert_eq!(
            store.find(&spec(0), false).map(|(read, _)| read).err().map(|error| error.code()),
            Some(ErrorCode::NotLeaderOrFollower)
        );
        assert!(store.flush_ticket().is_none());
    }
}
