//! The first copy of a compacted log is made under one leadership.
//!
//! Replicas compact by themselves, and keep tombstones only for those that are assigned. So one may have removed a value with its
//! tombstone before the new replica came. Who took the value from one leader, or kept it from an earlier assignment, and the rest of
//! the log from another, would keep that value for ever; likewise an aborted record.
//!
//! Restored metadata does not know who was assigned all the time. So a replica with a log from before the restore begins again if its
//! leader has compacted what it lacks.

use semel_env::Disk;
use semel_log::CopyState;
use semel_metadata::{ClusterImage, Partition};
use semel_model::{BrokerId, EpochEnd, LeaderEpoch, Regression, Timestamp};
use semel_record::BatchHeader;

use crate::{FollowError, Store};

/// What the metadata says of a replica.
#[derive(Clone, Copy, Debug)]
pub struct Standing {
    /// It is among the in-sync or the eligible leader replicas.
    pub is_eligible: bool,
    /// A reassignment adds it.
    pub is_added: bool,
}

impl Standing {
    /// Of the replica on `broker`.
    #[must_use]
    pub fn of(broker: BrokerId, state: &Partition) -> Self {
        let is_eligible = state.isr.contains(&broker) || state.elr.contains(&broker);
        Self { is_eligible, is_added: state.adding_replicas.contains(&broker) }
    }
}

impl<D: Disk> Store<D> {
    /// The argument of [`go_on_copying`](Self::go_on_copying), if that is due after the replica was given `state`.
    #[must_use]
    pub fn first_copy_due(&self, state: &Partition) -> Option<Standing> {
        let standing = Standing::of(self.replica.broker(), state);
        let has_taken_role = state.leader.is_some() && self.replica.leader_epoch() == state.leader_epoch;
        (has_taken_role && self.is_first_copy(standing)).then_some(standing)
    }

    /// Whether [`go_on_copying`](Self::go_on_copying) has something to do.
    #[must_use]
    pub fn is_first_copy(&self, standing: Standing) -> bool {
        self.log.config().cleanup_policy.compact
            && !Regression::CopiedFromTwo.is_planted()
            && !self.log.copy_state().is_ok_and(|noted| self.next_state(noted, standing).is_none())
    }

    /// After this replica has taken its role, and before it tells its leader anything. Whether it has dropped what it had from
    /// earlier leaderships. After an error the log refuses everything.
    pub fn go_on_copying(&mut self, standing: Standing, now: Timestamp) -> Result<bool, FollowError> {
        let mut go_on = || {
            let noted = self.log.copy_state().map_err(FollowError::StartOver)?;
            let Some(next) = self.next_state(noted, standing) else { return Ok(false) };
            // Within a leadership the leader may have been told what is here, and count on it.
            let is_new = noted.is_none_or(|noted| noted.leader_epoch < next.leader_epoch);
            let starts_over = is_new && !next.is_whole && !self.is_empty();
            if starts_over {
                // What is left from an earlier assignment may be all there is of some records.
                if noted.is_none_or(|noted| noted.is_whole) {
                    self.log.keep_all(now)?;
                }
                self.restart_at(self.log.log_start_offset(), now)?;
            }
            self.log.set_copy_state(next).map_err(FollowError::StartOver)?;
            Ok(starts_over)
        };
        go_on().inspect_err(|_| self.log.mark_failed())
    }

    /// Whether the leader's `batches` show that this log is to be [copied again](Self::copy_again).
    #[must_use]
    pub fn is_outdated_by(&self, mut batches: &[u8]) -> bool {
        let Some(restore) = self.replica.truncation_rules.precedes_restore else { return false };
        let mut tip = self.tip();
        while tip.leader_epoch < restore
            && let Ok(header) = BatchHeader::parse(batches)
        {
            let lacks_records =
                header.leader_epoch < restore && header.record_count <= header.last_offset_delta;
            if lacks_records || header.base_offset > tip.end_offset {
                return true;
            }
            tip = EpochEnd { leader_epoch: header.leader_epoch, end_offset: header.next_offset() };
            batches = batches.get(header.size_in_bytes()..).unwrap_or_default();
        }
        false
    }

    /// Sets the log aside, and begins a first copy. Durable when it returns.
    pub fn copy_again(&mut self, now: Timestamp) -> Result<(), FollowError> {
        self.log.keep_all(now)?;
        self.restart_at(self.log.log_start_offset(), now)?;
        self.replica.truncation_rules.precedes_restore = None;
        let is_whole = !self.log.config().cleanup_policy.compact;
        let state = CopyState { leader_epoch: self.replica.leader_epoch(), is_whole };
        self.log.set_copy_state(state).map_err(FollowError::StartOver)
    }

    /// The first leader epoch of the last restore, if this log is from before it and was not copied since.
    pub(crate) fn precedes_restore(&self, image: &ClusterImage) -> Option<LeaderEpoch> {
        let first = LeaderEpoch(image.history().restore()?.first_epoch);
        let is_copied =
            || self.log.copy_state().ok().flatten().is_some_and(|noted| noted.leader_epoch >= first);
        (!self.is_empty() && self.tip().leader_epoch < first && !is_copied()).then_some(first)
    }

    /// What is to be noted now, if anything.
    fn next_state(&self, noted: Option<CopyState>, standing: Standing) -> Option<CopyState> {
        let leader_epoch = self.replica.leader_epoch();
        // Older metadata than was obeyed before a restart does not tell whether it is in sync by now.
        if noted.is_some_and(|noted| noted.leader_epoch > leader_epoch) {
            return None;
        }
        let was_copying = noted.is_some_and(|noted| !noted.is_whole);
        // Its removal began a leadership, and it may not have heard of either.
        let may_be_back = standing.is_added && noted.is_none_or(|noted| noted.leader_epoch < leader_epoch);
        let is_copying = !standing.is_eligible && (was_copying || may_be_back || self.is_empty());
        let next = CopyState { leader_epoch, is_whole: !is_copying };
        ((is_copying || was_copying || standing.is_added) && noted != Some(next)).then_some(next)
    }

    fn is_empty(&self) -> bool {
        self.log.log_end_offset() == self.log.log_start_offset()
    }
}
