//! Replication: what a leader gives its followers and learns from them, and what a follower takes.

use std::{collections::BTreeSet, io, sync::Arc};

use bytes::Bytes;
use semel_kafka_wire::ErrorCode;
use semel_log::StorageError;
use semel_model::{BrokerEpoch, BrokerId, EpochEnd, LeaderEpoch, Millis, Offset, Timestamp};
use semel_partition::{
    FlowStart, FollowerPosition, IsrChange,
    feed::{FollowerProgress, LeaderOffsets},
    fetcher::FollowerOffsets,
};
use semel_record::BatchHeader;
use semel_store::FollowError;

use super::{Fed, Partition, ReplicaFaults, page_in, storage_failure};
use crate::{
    failure::{Failure, partition_failure},
    news::Subscription,
};

impl Partition {
    /// Bytes of this leader's log can't be read. A drive that fails must not go on leading: its followers would leave the
    /// in-sync replicas one after the other, though they are the ones that are well.
    pub fn feeding_failed(&self, cause: io::Error) -> Failure {
        let failure = storage_failure(&cause);
        // Not if it was only the thread that ended.
        if cause.raw_os_error().is_some() {
            let path = self.directory().dir.path().join(self.name());
            self.directory().trouble(&StorageError { doing: "read", path, cause });
        }
        failure
    }

    /// From now on the subscription is told when this partition moves.
    pub fn subscribe(&self, subscription: &Arc<Subscription>) {
        self.subscribers.add(subscription);
    }

    /// Ends that.
    pub fn unsubscribe(&self, subscription: &Arc<Subscription>) {
        self.subscribers.remove(subscription);
    }

    /// See [`semel_store::Store::start_flow`]. Errors: as [`leads`](Self::leads).
    pub fn start_flow(
        &self,
        follower: Option<BrokerId>,
        leader_epoch: LeaderEpoch,
        tip: EpochEnd,
    ) -> Result<FlowStart, Failure> {
        self.lock().store.start_flow(follower, leader_epoch, tip).map_err(|error| partition_failure(&error))
    }

    /// A follower says where it is. True if the in-sync replicas should change. Errors: as [`leads`](Self::leads).
    pub fn follower_is_at(
        &self,
        broker: BrokerId,
        position: FollowerPosition,
        durable_log_start: Option<Offset>,
        now: Timestamp,
        lag_max: Millis,
        may_join: &dyn Fn(BrokerId, BrokerEpoch) -> bool,
    ) -> Result<bool, Failure> {
        let mut state = self.lock();
        let replicated_end = state.store.leader_offsets().replicated_end;
        let progress = state.store.replica.follower_is_at(broker, position, now, lag_max, may_join);
        let FollowerProgress { high_watermark: moved, wants_isr_change } =
            progress.map_err(|error| partition_failure(&error))?;
        let has_new_start = state.starts.follower_is_at(broker, durable_log_start);
        let has_new_end = state.store.leader_offsets().replicated_end != replicated_end;
        drop(state);
        self.high_watermark_moved(moved);
        if has_new_start {
            self.waiters.changed();
        }
        if has_new_end && moved.is_none() {
            self.subscribers.tell();
        }
        Ok(wants_isr_change)
    }

    /// Whether producers wait for that follower.
    pub fn waits_for(&self, follower: BrokerId) -> bool {
        self.lock_untimed().store.replica.waits_for(follower)
    }

    /// What follows `next` in the leader's log, as far as it goes.
    ///
    /// Errors: as [`leads`](Self::leads), and OFFSET_OUT_OF_RANGE if it was deleted.
    pub fn feed(&self, leader_epoch: LeaderEpoch, next: Offset, max_bytes: u32) -> Result<Fed, Failure> {
        let mut state = self.lock_untimed();
        let fed = state
            .store
            .find_for_follower(leader_epoch, next, max_bytes, true)
            .map_err(|error| ReplicaFaults(self).fetch_failed(&state.store, &error))?;
        drop(state);
        fed.slice.iter().for_each(page_in);
        Ok(fed)
    }

    /// Checks that it leads in that epoch. Errors: FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH, NOT_LEADER_OR_FOLLOWER, KAFKA_STORAGE_ERROR.
    pub fn leads(&self, leader_epoch: LeaderEpoch) -> Result<(), Failure> {
        self.as_leader(Some(leader_epoch), |_, _| Ok(()))
    }

    /// The change of the in-sync replicas that this leader wants, which the caller asks the controller for.
    pub fn take_isr_change(
        &self,
        now: Timestamp,
        lag_max: Millis,
        may_join: &dyn Fn(BrokerId, BrokerEpoch) -> bool,
    ) -> Option<IsrChange> {
        let mut state = self.lock();
        let before = state.store.replica.isr().map_or(0, BTreeSet::len);
        let change = state.store.replica.isr_change(now, lag_max, may_join)?;
        if change.isr.len() < before {
            self.metrics.isr_shrinks.inc();
        } else {
            self.metrics.isr_expands.inc();
        }
        state.store.replica.isr_asked(&change);
        Some(change)
    }

    /// The controller has refused the change, for good.
    pub fn isr_change_was_refused(&self, change: &IsrChange) {
        let moved = self.lock().store.replica.isr_refused(change);
        self.high_watermark_moved(moved);
    }

    /// Where this replica is, if it follows somebody.
    pub fn follower_offsets(&self) -> Option<FollowerOffsets> {
        let state = self.lock_untimed();
        state.store.follower_offsets(state.starts.own)
    }

    /// Takes what the leader of `leader_epoch` sent.
    ///
    /// Errors: NOT_LEADER_OR_FOLLOWER if this replica obeys another leadership by now; what the log says.
    pub fn take_replicated(
        self: &Arc<Self>,
        leader_epoch: LeaderEpoch,
        batches: &Bytes,
        leader: LeaderOffsets,
        now: Timestamp,
    ) -> Result<(), Failure> {
        self.prefetch();
        let settings = self.settings.load();
        let mut state = self.lock();
        state.store.log.prefetch();
        self.check_follows(&state.store.replica, leader_epoch)?;
        let (start, before) = (state.store.log.log_start_offset(), state.store.log.log_end_offset());
        let directory = self.directory();
        let is_coordinated = || BatchHeader::parse(batches).is_ok_and(|first| self.is_coordinated(&first));
        let admitted = directory.admit_append();
        let taken = match admitted {
            // The leader's offsets still count: they say what may be deleted.
            Err(_) if !is_coordinated() => {
                directory.reserve().cover(|| state.store.take_replicated(&Bytes::new(), leader, now))
            }
            _ => directory.appending(admitted.is_err() || self.topic.is_internal(), || {
                state.store.take_replicated(batches, leader, now)
            }),
        };
        if let Some(cause) = taken.as_ref().err().and_then(FollowError::storage) {
            directory.append_failed(cause, batches.len());
        }
        ReplicaFaults(self).note_if_broken(&state.store);
        if state.store.log.log_start_offset() > start {
            self.directory().checkpoint_soon();
        }
        // Also of what came before an error: it has to be synced and told like the rest.
        if state.store.log.log_end_offset() > before {
            self.unlock(state, &settings);
        } else {
            drop(state);
        }
        let moved = taken.map_err(|error| ReplicaFaults(self).follow_failed(&error))?;
        // Its leader knows.
        moved.into_iter().for_each(|high_watermark| self.waiters.moved(high_watermark));
        if admitted.is_err() && !batches.is_empty() && !is_coordinated() {
            return admitted;
        }
        self.metrics.replicated_bytes.inc_by(batches.len() as u64);
        Ok(())
    }

    /// Cuts the log where the leader of `leader_epoch` says that it parts from its own. Blocks: the cut is synced.
    pub fn cut(&self, leader_epoch: LeaderEpoch, leader: EpochEnd, now: Timestamp) -> Result<(), Failure> {
        // What is cut off may be copied aside first.
        let directory = self.directory.load_full();
        self.change_log(leader_epoch, |store| {
            directory.reserve().cover_with_half(|| store.diverged(leader, now))
        })?;
        // Until then only the log's own directory tells that it was cut, and an older copy of that would pass for it.
        directory.checkpoint_soon();
        Ok(())
    }

    /// Drops the log and begins anew at `offset`, as the leader of `leader_epoch` says. Blocks: it is synced.
    pub fn start_over(
        &self,
        leader_epoch: LeaderEpoch,
        offset: Offset,
        now: Timestamp,
    ) -> Result<(), Failure> {
        self.change_log(leader_epoch, |store| store.start_over(offset, now))
    }

    fn change_log(
        &self,
        leader_epoch: LeaderEpoch,
        change: impl FnOnce(&mut super::DiskStore) -> Result<(), FollowError>,
    ) -> Result<(), Failure> {
        // A sync that is under way would be of what is cut off.
        let _flushing = self.flushing.lock();
        let mut state = self.lock();
        self.check_follows(&state.store.replica, leader_epoch)?;
        let (from, high_watermark) = (state.store.tip().end_offset, state.store.replica.high_watermark());
        let changed = self.directory().reserve().cover(|| change(&mut state.store));
        let to = state.store.tip().end_offset;
        drop(state);
        if let Err(FollowError::Objected(objection)) = changed
            && self.reports.reporter.lock().object(self.id, leader_epoch, objection)
        {
            self.reports.changed.notify_one();
            let partition = self.name();
            if objection.committed_offsets() > 0 {
                tracing::error!(
                    partition, from = %objection.truncate_to, %high_watermark, %leader_epoch,
                    "the leader lacks committed records that this replica has, so it refuses to truncate; see `semel cluster health`"
                );
            } else {
                tracing::warn!(
                    partition, from = %objection.truncate_to, to = %from, %leader_epoch,
                    "the leader was elected without comparing its log with this replica's, which has more records; requesting a \
                     new election"
                );
            }
        }
        changed.map_err(|error| ReplicaFaults(self).follow_failed(&error))?;
        if to < high_watermark {
            self.directory().checkpoint_soon();
        }
        tracing::info!(
            partition = self.name(), %from, %to, %high_watermark, %leader_epoch,
            "truncated the log to match the leader's"
        );
        Ok(())
    }

    pub(super) fn check_follows(
        &self,
        replica: &semel_partition::Replica,
        leader_epoch: LeaderEpoch,
    ) -> Result<(), Failure> {
        if replica.follows(leader_epoch) {
            return Ok(());
        }
        Err(Failure::new(
            ErrorCode::NotLeaderOrFollower,
            format!("{} does not follow the leader of epoch {leader_epoch} any more", self.name()),
        ))
    }
}

/// Drops what is damaged or outdated of a follower's log, so that it is replicated again.
pub struct Resync<'a>(pub &'a Partition);

impl Resync<'_> {
    /// See [`semel_store::Store::is_outdated_by`].
    pub fn is_outdated_by(&self, batches: &[u8]) -> bool {
        !batches.is_empty() && self.0.lock_untimed().store.is_outdated_by(batches)
    }

    /// See [`semel_store::Store::copy_again`]. Blocks.
    pub fn copy_again(&self, leader_epoch: LeaderEpoch, now: Timestamp) -> Result<(), Failure> {
        self.0.change_log(leader_epoch, |store| store.copy_again(now))?;
        tracing::warn!(
            partition = self.0.name(),
            "the metadata was restored and the leader has compacted records that this replica does not have, so this replica's \
             log is set aside and copied again"
        );
        Ok(())
    }

    /// Whether it was opened with damage, and has had no role since.
    pub(crate) fn was_opened_damaged(&self) -> bool {
        self.0.lock().store.was_opened_damaged()
    }

    /// Before its first role, if another leads and this one is not eligible: see [`semel_store::Store::drop_damage`]. Blocks.
    pub(crate) fn drop_damage(
        &self,
        state: &semel_metadata::Partition,
        now: Timestamp,
    ) -> Result<(), Failure> {
        if !self.0.lock().store.must_drop_damage(state) {
            return Ok(());
        }
        let _flushing = self.0.flushing.lock();
        let dropped = self.0.lock().store.drop_damage(state.isr.len(), now);
        if dropped.map_err(|error| ReplicaFaults(self.0).follow_failed(&error))? {
            tracing::warn!(
                partition = self.0.name(),
                "dropping the damaged part of the log and copying it from the leader again"
            );
        }
        Ok(())
    }

    /// After each change of its role: see [`semel_store::Store::go_on_copying`]. Blocks.
    pub(crate) fn go_on_copying(
        &self,
        state: &semel_metadata::Partition,
        now: Timestamp,
    ) -> Result<(), Failure> {
        let Some(standing) = self.0.lock().store.first_copy_due(state) else { return Ok(()) };
        let _flushing = self.0.flushing.lock();
        let dropped = self.0.lock().store.go_on_copying(standing, now);
        if dropped.map_err(|error| ReplicaFaults(self.0).follow_failed(&error))? {
            tracing::info!(
                partition = self.0.name(),
                "compacted log is replicated again from its new leader"
            );
        }
        Ok(())
    }
}
