//! DeleteRecords. The log start offset is kept in a checkpoint alone, so it is answered when the checkpoints of all in-sync
//! replicas have it: then neither a crash nor a failover brings the records back.

use semel_model::causes::one_line;
use std::{collections::BTreeMap, sync::Arc};

use semel_kafka_wire::ErrorCode;
use semel_log::RetentionError;
use semel_model::{BrokerId, LeaderEpoch, Offset};
use semel_partition::ServedBy;
use semel_store::DeleteRecordsError;
use tokio::{sync::Notify, time::Instant};

use super::{Partition, ReplicaFaults};
use crate::failure::{Failure, partition_failure};

/// Log start offsets as a restart would find them.
pub(super) struct DurableStarts {
    pub(super) own: Offset,
    /// `None`: of a release that does not tell it, and is not waited for.
    followers: BTreeMap<BrokerId, Option<Offset>>,
}

impl DurableStarts {
    pub(super) fn new(own: Offset) -> Self {
        Self { own, followers: BTreeMap::new() }
    }

    /// Whether that is news.
    pub(super) fn follower_is_at(&mut self, follower: BrokerId, start: Option<Offset>) -> bool {
        self.followers.insert(follower, start) != Some(start)
    }
}

/// Moves a partition's log start offset.
pub struct LogStart<'a>(pub &'a Partition);

impl LogStart<'_> {
    /// [`delete_records`](Self::delete_records) for a partition that is not tiered.
    pub(crate) fn delete_local(&self, before: Offset) -> Result<Offset, Failure> {
        if !self.0.settings.load().log.cleanup_policy.delete {
            return Err(Failure::new(
                ErrorCode::PolicyViolation,
                format!(
                    "records of {:?} can't be deleted: its cleanup.policy is not delete",
                    self.0.topic.as_str()
                ),
            ));
        }
        self.0.check_writable()?;
        self.delete_before(before)
    }

    /// Deletes records below `before`; [`Offset`] -1 is the high watermark. Returns the new log start, which is not to be reported before
    /// it is [durable](Self::until_durable). A tiered partition's start is in the metadata, so there the request is only
    /// checked, and the caller has to ask the controller under the leader epoch that is returned.
    pub fn delete_records(&self, before: Offset) -> Result<(Offset, Option<LeaderEpoch>), Failure> {
        let mut state = self.0.lock_untimed();
        let (awaits_tier, store) = (state.catch_up.is_pending, &mut state.store);
        // That is how an operator gives up an object without which this replica cannot begin to lead.
        let tier = &store.replica.tier;
        if awaits_tier && before >= Offset::ZERO && (tier.is_stale || before <= tier.end()) {
            return Ok((before.max(tier.start()), Some(store.replica.leader_epoch().next())));
        }
        if !store.replica.tier.is_in_use() {
            drop(state);
            return Ok((self.delete_local(before)?, None));
        }
        let before = store
            .check_delete_records(before)
            .map_err(|error| Failure::new(error.code(), one_line(&error)))?;
        Ok((before.max(store.replica.earliest_offset()), Some(store.replica.leader_epoch())))
    }

    pub(super) fn delete_before(&self, before: Offset) -> Result<Offset, Failure> {
        let mut state = self.0.lock_untimed();
        let start_before = state.store.log.log_start_offset();
        let deleted = self.0.directory().reserve().cover(|| state.store.delete_records(before));
        let deleted = deleted.map_err(|error| {
            ReplicaFaults(self.0).note_if_broken(&state.store);
            if let DeleteRecordsError::Log(RetentionError::Storage(cause)) = &error {
                self.0.directory().trouble(cause);
            }
            Failure::new(error.code(), one_line(&error))
        });
        let has_moved = state.store.log.log_start_offset() > start_before;
        drop(state);
        if deleted.is_ok() || has_moved {
            self.0.directory().checkpoint_soon();
            self.moved();
        }
        deleted
    }

    /// Tells readers and followers, which delete only what their leader has.
    pub(crate) fn moved(&self) {
        self.0.waiters.changed();
        self.0.subscribers.tell();
    }

    /// Errors: NOT_LEADER_OR_FOLLOWER; REQUEST_TIMED_OUT, and the deletion goes on.
    pub async fn until_durable(&self, start: Offset, deadline: Instant) -> Result<(), Failure> {
        let changed = Arc::new(Notify::new());
        loop {
            self.0.waiters.on_change(&changed);
            if self.is_durable(start)? {
                return Ok(());
            }
            if tokio::time::timeout_at(deadline, changed.notified()).await.is_err() {
                let why =
                    format!("not every in-sync replica has log start offset {start} on stable storage yet");
                return Err(Failure::new(ErrorCode::RequestTimedOut, why));
            }
        }
    }

    fn is_durable(&self, start: Offset) -> Result<bool, Failure> {
        let state = self.0.lock_untimed();
        let (replica, starts) = (&state.store.replica, &state.starts);
        replica.validate_fetch_epoch(None, ServedBy::Leader).map_err(|error| partition_failure(&error))?;
        let has_it = |(id, _)| starts.followers.get(&id).is_some_and(|at| at.is_none_or(|at| at >= start));
        Ok(starts.own >= start && replica.in_sync_followers().all(has_it))
    }

    /// A checkpoint that names this log, with this start, is on stable storage.
    pub(crate) fn checkpointed(&self, log_start_offset: Offset) {
        let mut state = self.0.lock_untimed();
        state.store.log.set_awaits_checkpoint(false);
        let before = std::mem::replace(&mut state.starts.own, log_start_offset);
        drop(state);
        if before != log_start_offset {
            self.moved();
        }
    }
}
