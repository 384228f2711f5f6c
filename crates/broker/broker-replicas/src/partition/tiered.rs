//! A tiered partition: what is read below its local log, and what is uploaded from it.

use std::{path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use semel_kafka_wire::ErrorCode;
use semel_log::{RetentionError, RetentionLimits, TimestampOffset};
use semel_metadata::{ClusterImage, tier::TierPointer};
use semel_model::{
    LeaderEpoch, MetadataIndex, Offset, OffsetRange, Timestamp, TopicName, TopicPartition, causes::one_line,
};
use semel_partition::{
    Replica, RoleKind,
    tiered::{TierMode, TierState},
};
use semel_record::DecodeLimits;
use tokio::{sync::Notify, time::Instant};

use super::{Aborted, Isolation, LogStart, Partition, Read, ReadSpec, ReplicaFaults, Slice};
use crate::{Failure, Waiters};

/// Reads from the object store without waiting. What is not cached is downloaded, and gives [`Failure::loading`] until then.
pub trait TieredReads: Send + Sync {
    /// The batches at `spec`'s offset that end at `bound` or before, and the aborted transactions among them.
    fn read(
        &self,
        of: &TieredPartition,
        spec: &ReadSpec,
        bound: Offset,
    ) -> Result<Option<(Slice, Vec<Aborted>)>, Failure>;

    /// The first record of `time` or later. Blocks for the cache's disk.
    fn at_time(
        &self,
        of: &TieredPartition,
        time: Timestamp,
        limits: &DecodeLimits,
    ) -> Result<Option<TimestampOffset>, Failure>;
}

/// What a download needs of a partition. It does not keep the log open.
#[derive(Clone)]
pub struct TieredPartition {
    /// The topic id and partition index.
    pub id: TopicPartition,
    /// Its topic's name.
    pub topic: TopicName,
    /// As of the read.
    pub pointer: TierPointer,
    /// Its log directory.
    pub directory: PathBuf,
    /// To be woken when a download ends.
    pub waiters: Arc<Waiters>,
}

/// A leader's state at one moment, for the decision on its next upload.
#[derive(Clone, Debug)]
pub struct TierStatus {
    /// In which it leads.
    pub leader_epoch: LeaderEpoch,
    /// Its mode and pointer.
    pub tier: TierState,
    /// Of its local log.
    pub local_start: Offset,
    /// See [`semel_store::Store::due_for_upload`].
    pub due: OffsetRange,
    /// Their size.
    pub due_bytes: u64,
    /// See [`semel_store::Store::upload_bound`].
    pub bound: Offset,
    /// Where an open transaction holds back offsets that are due.
    pub blocked_at: Option<Offset>,
    /// Whether an open transaction has uploaded records, so that its marker must have been lost.
    pub has_lost_marker: bool,
    /// Of all that is not uploaded.
    pub local_bytes: u64,
    /// See [`semel_store::Store::expired_in_both_tiers`].
    pub expired_end: Offset,
}

impl TierStatus {
    /// Blocks. Errors: NOT_LEADER_OR_FOLLOWER, KAFKA_STORAGE_ERROR.
    pub fn of(partition: &Arc<Partition>, now: Timestamp) -> Result<Self, Failure> {
        TieredLog(partition).follow_start();
        let (settings, mut state) = (partition.settings.load().tier, partition.lock());
        let limits = RetentionLimits { age: settings.retention_ms, bytes: settings.retention_bytes };
        let store = &mut state.store;
        if store.replica.role() != RoleKind::Leader || store.log.has_failed() {
            return Err(Failure::new(
                ErrorCode::NotLeaderOrFollower,
                "this broker does not lead the partition",
            ));
        }
        let (tier, local_start) = (store.replica.tier.clone(), store.log.log_start_offset());
        let mut due = OffsetRange { start: tier.end().max(local_start), end: tier.end().max(local_start) };
        if tier.mode == TierMode::Copying {
            due = partition
                .directory()
                .reserve()
                .cover(|| store.due_for_upload(now, settings.copy_lag))
                .map_err(|error| {
                    if let RetentionError::Storage(cause) = &error {
                        partition.directory().trouble(cause);
                    }
                    Failure::new(ErrorCode::KafkaStorageError, one_line(&error))
                })?;
        }
        let (local_bytes, is_unsynced) = (store.log.bytes_from(due.start), store.log.durable_end() < due.end);
        let first_open = store.replica.first_open_transaction_offset();
        let status = Self {
            leader_epoch: store.replica.leader_epoch(),
            due_bytes: local_bytes.saturating_sub(store.log.bytes_from(due.end)),
            bound: store.upload_bound(),
            expired_end: store.expired_in_both_tiers(now, limits).unwrap_or(Offset::ZERO),
            has_lost_marker: first_open.is_some_and(|first| is_uploaded(&store.replica, first)),
            blocked_at: first_open.filter(|first| *first < due.end && due.start < due.end),
            tier,
            local_start,
            due,
            local_bytes,
        };
        drop(state);
        if is_unsynced {
            partition.directory().flusher.enqueue_in_background(partition);
        }
        Ok(status)
    }
}

/// How far a replica's [`TierCatchUp`] has come.
#[derive(Default)]
pub(super) struct CatchUpState {
    /// Whether it is elected, and has to replay tiered records before it leads.
    pub(super) is_pending: bool,
    /// The leader epoch for which it has compared its log with the object store.
    done_for: Option<LeaderEpoch>,
}

/// A partition's log together with its records in the object store.
pub struct TieredLog<'a>(pub &'a Partition);

impl TieredLog<'_> {
    /// Repeats `attempt` for as long as it waits for a download, or until `timeout`.
    pub async fn until_loaded<T>(
        &self,
        timeout: Duration,
        attempt: impl Fn() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let (changed, deadline) = (Arc::new(Notify::new()), Instant::now() + timeout);
        loop {
            self.0.waiters.on_change(&changed);
            match attempt() {
                Err(failure) if failure.is_loading() && Instant::now() < deadline => {}
                result => return result,
            }
            let _ = tokio::time::timeout_at(deadline, changed.notified()).await;
        }
    }

    /// Whether the log has a batch of that epoch just before `end`.
    pub fn has_batch(&self, leader_epoch: LeaderEpoch, end: Offset) -> bool {
        let log = &self.0.lock_untimed().store.log;
        end <= log.log_end_offset() && log.epoch_at(end.plus(-1)) == leader_epoch
    }

    /// For downloads under `pointer`.
    pub fn with_pointer(&self, pointer: TierPointer) -> TieredPartition {
        let directory = self.0.directory().dir.path().to_owned();
        TieredPartition {
            id: self.0.id,
            topic: self.0.topic.clone(),
            pointer,
            directory,
            waiters: self.0.waiters.clone(),
        }
    }

    /// Takes the pointer from `image`. Blocks.
    pub(crate) fn follow(&self, image: &ClusterImage) {
        self.0.with_store(|store| store.follow_tier(self.0.id, image));
        self.follow_start();
    }

    /// The leader epoch of its last batch.
    pub fn last_batch_epoch(&self) -> LeaderEpoch {
        self.0.lock_untimed().store.tip().leader_epoch
    }

    /// A leader deletes from its log what the pointer says is deleted.
    fn follow_start(&self) {
        let due = self.0.tend(|replica, log| {
            Some(replica.earliest_offset())
                .filter(|start| *start > log.log_start_offset() && replica.role() == RoleKind::Leader)
        });
        if let Some(start) = due.flatten() {
            // Readers are refused already, and the next round tries again.
            let _ = LogStart(self.0).delete_before(start);
        }
    }

    /// For an offset below the local log, to be run once the lock is released.
    pub(super) fn read(
        &self,
        replica: &Replica,
        spec: ReadSpec,
    ) -> impl FnOnce() -> Result<Read, Failure> + use<> {
        let (source, bound) = (self.source(replica), replica.fetch_bound(spec.isolation));
        let mut read = Read {
            slice: None,
            more_follows: false,
            high_watermark: replica.high_watermark(),
            last_stable_offset: replica.last_stable_offset(),
            log_start_offset: replica.earliest_offset(),
            aborted: Vec::new(),
        };
        move || {
            let (reads, of) = source?;
            if let Some((slice, aborted)) = reads.read(&of, &spec, bound)? {
                super::page_in(&slice);
                (read.more_follows, read.slice) = (slice.next_offset < bound, Some(slice));
                if spec.isolation == Isolation::ReadCommitted {
                    read.aborted = aborted;
                }
            }
            Ok(read)
        }
    }

    /// The first record of `time` or later, or the first with the greatest time, in both tiers.
    pub(super) fn search(
        &self,
        time: Option<Timestamp>,
        isolation: Isolation,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Result<Option<TimestampOffset>, Failure> {
        // First: what leaves the log during its search is then found in the object store.
        let mut found = self
            .0
            .search_log(time.map_or(semel_log::Sought::Largest, semel_log::Sought::From), leader_epoch)?;
        let (bound, source) = self.0.as_leader(leader_epoch, |replica, log| {
            let source = (replica.earliest_offset() < log.log_start_offset()).then(|| self.source(replica));
            Ok((replica.fetch_bound(isolation), source.transpose()?))
        })?;
        if let Some((reads, of)) = source {
            let (limits, greatest) =
                (self.0.settings.load().limits(self.0.clock.now()).decode, of.pointer.max_timestamp.0);
            // The record with the greatest time may be deleted. Then the next one is found by bisection.
            let mut times = match time {
                Some(time) => time.0.max(-1)..=time.0.max(-1).min(greatest),
                None => found.map_or(0, |found| found.timestamp.0)..=greatest,
            };
            let mut tried = *times.end();
            while !times.is_empty() {
                times = match reads.at_time(&of, Timestamp(tried), &limits)? {
                    Some(tiered) => {
                        found = Some(tiered);
                        let Some(later) = tiered.timestamp.0.checked_add(1) else { break };
                        later..=*times.end()
                    }
                    None => *times.start()..=tried.saturating_sub(1),
                };
                tried = times.start().midpoint(*times.end());
            }
        }
        Ok(found.filter(|found| found.offset < bound))
    }

    fn source(&self, replica: &Replica) -> Result<(Arc<dyn TieredReads>, TieredPartition), Failure> {
        match (self.0.metrics.tiered.get(), &replica.tier.pointer) {
            (Some(reads), Some(pointer))
                if !replica.tier.is_stale || pointer.end >= replica.log_start_offset() =>
            {
                Ok((reads.clone(), self.with_pointer(pointer.clone())))
            }
            _ => Err(Failure::new(
                ErrorCode::KafkaStorageError,
                format!(
                    "the tiered records of {} have not been found in the object store yet",
                    self.0.name()
                ),
            )),
        }
    }
}

/// Brings an elected replica up to the records in the object store before it leads.
pub struct TierCatchUp<'a>(pub &'a Partition);

impl TierCatchUp<'_> {
    /// If `image` elects it and it has to [catch up](semel_store::Store::must_yield_to_tier) first: the epoch in which it waits, and
    /// the pointer.
    pub fn awaited(&self, image: &ClusterImage) -> Option<(LeaderEpoch, TierPointer)> {
        let pointer = || {
            image.tier(self.0.id).cloned().unwrap_or(TierPointer::empty(Offset::ZERO, MetadataIndex::ZERO))
        };
        let state = self.0.lock_untimed();
        let epoch = state.store.replica.leader_epoch();
        (state.catch_up.is_pending && state.store.replica.follows(epoch)).then(|| (epoch, pointer()))
    }

    /// See [`semel_store::Store::is_behind`].
    pub fn is_behind(&self, pointer: &TierPointer) -> bool {
        self.0.lock_untimed().store.is_behind(pointer)
    }

    /// See [`semel_store::Store::replay_tiered`]. Blocks. Errors: NOT_LEADER_OR_FOLLOWER if it no longer waits in `epoch`.
    pub fn replay(
        &self,
        epoch: LeaderEpoch,
        batches: &Bytes,
        continues: bool,
        earliest: Offset,
    ) -> Result<(), Failure> {
        let replayed = self.0.with_store_at_rest(|store| {
            store
                .replica
                .follows(epoch)
                .then(|| store.replay_tiered(batches, continues, earliest, self.0.clock.now()))
        });
        self.0.directory().checkpoint_soon();
        let changed = || Failure::new(ErrorCode::NotLeaderOrFollower, "its role has changed");
        replayed.flatten().ok_or_else(changed)?.map_err(|error| ReplicaFaults(self.0).follow_failed(&error))
    }

    /// Before it takes the role in `state`. Whether it has to catch up first, and follows nobody instead. Blocks.
    pub(crate) fn begin(&self, state: &semel_metadata::Partition, image: &ClusterImage) -> bool {
        let mut locked = self.0.lock_untimed();
        locked.catch_up.is_pending = false;
        let must_list = locked.catch_up.done_for != Some(state.leader_epoch)
            && locked.store.must_list_tier(self.0.id, image);
        if !must_list && !locked.store.must_yield_to_tier(self.0.id, image) {
            return false;
        }
        let (tier, leader_epoch) = (&locked.store.replica.tier, LeaderEpoch(state.leader_epoch.0 - 1));
        let can_replay = must_list
            || tier.has_records()
                && tier.pointer.as_ref().is_some_and(|pointer| pointer.last_epoch <= leader_epoch);
        locked.catch_up.is_pending = can_replay;
        drop(locked);
        tracing::warn!(
            partition = self.0.name(),
            "elected at a possible loss: the log continues behind the records in the object store"
        );
        self.0.take_role(
            &semel_metadata::Partition { leader: None, leader_epoch, ..state.clone() },
            self.0.clock.now(),
        );
        if !can_replay {
            self.finish(image, None);
        }
        can_replay
    }

    /// Starts over behind the tiered records, unless it has replayed them. `found` replaces a stale pointer. Blocks.
    pub(crate) fn finish(&self, image: &ClusterImage, found: Option<&TierPointer>) {
        self.0.lock_untimed().catch_up.done_for = image.partition(self.0.id).map(|state| state.leader_epoch);
        let yielded = self.0.with_store_at_rest(|store| {
            let listed = image.tier(self.0.id).filter(|_| store.must_yield_to_tier(self.0.id, image));
            let pointer = found.filter(|found| store.is_behind(found)).or(listed)?;
            Some(store.yield_to(pointer, self.0.clock.now()))
        });
        if let Some(Err(error)) = yielded.flatten() {
            tracing::error!(
                partition = self.0.name(),
                error = one_line(&error),
                "cannot set the local log aside"
            );
        }
        self.0.directory().checkpoint_soon();
    }
}

pub(super) fn is_uploaded(replica: &Replica, offset: Offset) -> bool {
    replica.tier.has_records() && offset < replica.tier.end()
}
