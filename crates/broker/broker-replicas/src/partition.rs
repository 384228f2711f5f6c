//! One partition on this broker: a [`Replica`] that decides and a [`PartitionLog`] that stores, behind one lock.
//!
//! The lock is held for a header's check and a copy to memory or to the page cache, never across an await. Where it is held while the disk works (a
//! roll, a cut, a cold index), holder and waiters make `blocking` calls. Checks that need no state (structure, CRC, compression) happen before it is taken.
//!
//! [`Partition`] has what every partition does: roles and reads here, and [`offsets`], [`replicated`], [`coordinated`] and [`durable`].
//! Each feature is a type that borrows the partition, as in `Appender(&partition).append(…)` for what producers send. State that must
//! change together with the log is a field of [`State`], so that a feature needs no second lock.

mod admission;
mod append;
mod coordinated;
mod deleted;
mod deleted_batches;
mod durable;
mod failures;
mod holds;
mod holes;
mod key_snapshot;
mod keys;
mod mirrored;
mod moved_keys;
mod offsets;
mod partitioners;
mod readable;
mod relocated;
mod replicated;
mod retrying;
mod sibling_keys;
mod tiered;
mod tiered_scans;
mod unchecked_keys;
mod upkeep;
mod validation;
mod verified;

use std::sync::{Arc, atomic::Ordering};

use arc_swap::{ArcSwap, Guard};
pub use holds::{HoldCost, ReaderHolds};
use parking_lot::{Mutex, MutexGuard};
use semel_env::{Clock, DiskFile as _, RealDisk};
use semel_kafka_wire::ErrorCode;
pub use semel_log::AbortedTransaction as Aborted;
use semel_log::{PartitionLog, PartitionName, StorageError, TimestampOffset};
use semel_metadata::min_isr::MinIsr;
use semel_model::{
    BrokerId, EpochEnd, LeaderEpoch, Offset, OffsetRange, Timestamp, TopicName, TopicPartition,
    causes::one_line,
};
pub use semel_partition::{Acks, Isolation, ServedBy};
use semel_partition::{Replica, Verifications, acks::WaitError, role::RoleChange};
use semel_record::ProducerSnapshotEntry;
pub use semel_store::read::ReadSpec;
use semel_store::{Store, produced::Work, read::FetchError};

use self::{append::Waiter, verified::run_check};
pub use self::{
    append::{
        Append, AppendOptions, Appended, Appender, Asked, Claim, Demands, Duplicate, Protocol, Stored,
        appended,
    },
    coordinated::{Coordinated, Ending, Markers, Written},
    deleted::LogStart,
    deleted_batches::ProducerTransfer,
    failures::ReplicaFaults,
    holes::{AtHoles, Holes, Splice},
    key_snapshot::{KeyExport, KeyImport},
    mirrored::MirroredLog,
    moved_keys::KeyFence,
    offsets::{Found, Position},
    readable::{ReadableRecords, RecordCounter},
    replicated::Resync,
    sibling_keys::{KeysHere, Sender, SiblingKeys, Siblings},
    tiered::{TierCatchUp, TierStatus, TieredLog, TieredPartition, TieredReads},
    tiered_scans::TieredScanner,
    verified::Integrity,
};
pub(crate) use self::{
    keys::{KeyIndex, Keys},
    relocated::switch_directory,
    upkeep::Upkeep,
};
use crate::{
    directory::Directory,
    failure::{Failure, partition_failure},
    metrics::PartitionMetrics,
    news::Subscribers,
    patience::lock_patiently,
    topic_settings::TopicSettings,
    waiters::Waiters,
};

/// Whole batches in a file, for `sendfile`.
pub type Slice = semel_log::Slice<RealDisk>;

/// A replica with its log on a real disk.
pub(crate) type DiskStore = Store<RealDisk>;

/// The result of a consumer's fetch.
pub type Read = semel_store::read::Read<RealDisk>;

/// The result of a read for a follower.
pub type Fed = semel_store::Fed<RealDisk>;

/// A partition's replica here, with its log.
pub struct Partition {
    /// Its topic's id and its index.
    pub id: TopicPartition,
    /// Its topic's name.
    pub topic: TopicName,
    /// Changed only under the lock of `state`.
    directory: ArcSwap<Directory>,
    settings: ArcSwap<TopicSettings>,
    waiters: Arc<Waiters>,
    /// Followers' streams, or this broker's own following.
    subscribers: Subscribers,
    /// Held from a flush ticket to the note of its end. The system reports a lost page to one sync only: a second
    /// sync beside it would come back with success.
    flushing: Mutex<()>,
    faults: failures::FaultState,
    holds: holds::HoldState,
    unchecked_keys: unchecked_keys::UncheckedKeys,
    /// Where its refusals to truncate go.
    pub(crate) reports: Arc<crate::LogReports>,
    metrics: Arc<PartitionMetrics>,
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
}

struct State {
    store: DiskStore,
    /// Batches whose transaction has yet to be confirmed by its coordinator.
    verifications: Verifications<Work<Waiter>>,
    /// Records that were dropped for their idempotency keys since the replica was opened.
    duplicates_dropped: u64,
    retrying: retrying::RetryingProducers,
    starts: deleted::DurableStarts,
    source_start: mirrored::SourceStart,
    lowest_fetch: verified::LowestFetch,
    recent: verified::RecentAppends,
    holes: holes::KnownHoles,
    tiered_scans: tiered_scans::TieredScans,
    reserved: admission::Reserved,
    moved_keys: moved_keys::MovedKeys,
    announced: sibling_keys::Announced,
    /// Whether a leader has told of producers that are in no snapshot yet.
    has_unstored_producers: bool,
    catch_up: tiered::CatchUpState,
    /// When something was first seen that is not synced yet; for `flush.ms`.
    unflushed_from: Option<Timestamp>,
    /// The partition is no longer this broker's: its directory has another name or another owner by now, and nothing
    /// may be done to it by path.
    retired: bool,
}

/// The watermarks of a moment.
#[derive(Clone, Copy, Debug)]
pub struct Watermarks {
    /// Inclusive.
    pub log_start_offset: Offset,
    /// Exclusive.
    pub last_stable_offset: Offset,
    /// Exclusive.
    pub high_watermark: Offset,
    /// Exclusive.
    pub log_end_offset: Offset,
}

impl Partition {
    pub(crate) fn new(
        id: TopicPartition,
        topic: TopicName,
        directory: Arc<Directory>,
        settings: Arc<TopicSettings>,
        metrics: Arc<PartitionMetrics>,
        clock: Arc<dyn Clock>,
        mut store: DiskStore,
    ) -> Self {
        store.replica.tier.mode = settings.tier.mode;
        Self {
            id,
            topic,
            directory: ArcSwap::new(directory),
            settings: ArcSwap::new(settings),
            waiters: Arc::default(),
            subscribers: Subscribers::default(),
            flushing: Mutex::new(()),
            faults: failures::FaultState::default(),
            holds: holds::HoldState::default(),
            unchecked_keys: unchecked_keys::UncheckedKeys::default(),
            reports: Arc::default(),
            metrics,
            state: Mutex::new(State {
                holes: holes::KnownHoles::default(),
                tiered_scans: tiered_scans::TieredScans::default(),
                reserved: admission::Reserved::default(),
                moved_keys: moved_keys::MovedKeys::new(),
                announced: sibling_keys::Announced::default(),
                recent: verified::RecentAppends::new(store.log.log_end_offset(), clock.monotonic()),
                starts: deleted::DurableStarts::new(store.log.log_start_offset()),
                store,
                verifications: Verifications::default(),
                duplicates_dropped: 0,
                source_start: mirrored::SourceStart::default(),
                retrying: retrying::RetryingProducers::default(),
                lowest_fetch: verified::LowestFetch::default(),
                unflushed_from: None,
                retired: false,
                has_unstored_producers: false,
                catch_up: tiered::CatchUpState::default(),
            }),
            clock,
        }
    }

    /// Takes the lock, and tells the replica the time.
    fn lock(&self) -> MutexGuard<'_, State> {
        let mut state = self.lock_untimed();
        state.store.replica.set_monotonic(self.clock.monotonic_stamp());
        state
    }

    /// Takes the lock for something that measures no span of time.
    fn lock_untimed(&self) -> MutexGuard<'_, State> {
        lock_patiently(&self.state)
    }

    /// Has the processor fetch its state all at once, ahead of an append. See [`PartitionLog::prefetch`].
    pub fn prefetch(&self) {
        semel_env::prefetch(self);
        semel_env::prefetch(&*self.waiters);
    }

    /// As messages name it: `topic-partition`.
    pub fn name(&self) -> String {
        format!("{}-{}", self.topic, self.id.partition)
    }

    /// As its directory and the checkpoints name it.
    pub(crate) fn log_name(&self) -> PartitionName {
        PartitionName { topic: self.topic.clone(), partition: self.id.partition }
    }

    /// Where its log is now.
    pub fn directory(&self) -> Guard<Arc<Directory>> {
        self.directory.load()
    }

    /// Producers that wait for the high watermark, and readers that wait for a change.
    pub fn waiters(&self) -> &Waiters {
        &self.waiters
    }

    /// Of its topic, as they are in force.
    pub fn settings(&self) -> Arc<TopicSettings> {
        self.settings.load_full()
    }

    /// If this replica leads: the in-sync followers that have the offset and what comes before it, with the ends of their logs.
    pub fn followers_with(&self, offset: Offset) -> Vec<(BrokerId, Offset)> {
        let state = self.lock_untimed();
        let replica = &state.store.replica;
        // What is no longer in the log is for the leader to say.
        if offset < replica.log_start_offset() {
            return Vec::new();
        }
        replica.in_sync_followers().filter(|(_, end)| *end >= offset).collect()
    }

    /// Finds what a reader may see at an offset, and verifies it. The records stay in the log's memory or in the page cache.
    pub fn read(&self, spec: &ReadSpec) -> Result<Read, Failure> {
        self.read_for(spec, false)
    }

    /// As [`read`](Self::read). Only a Kafka consumer may be left to verify checksums: other readers may get decoded records.
    fn read_for(&self, spec: &ReadSpec, is_kafka_consumer: bool) -> Result<Read, Failure> {
        let (mut tries_tail, mut is_doubted) = (true, false);
        // Each round but the first and the last notes damage, before which the next one ends.
        loop {
            let mut state = self.lock_untimed();
            state.source_start.check_read(&state.store.replica, spec.offset)?;
            let (read, is_in_tail) = match state.store.find(spec, std::mem::take(&mut tries_tail)) {
                Err(FetchError::Tiered(_)) => {
                    let read = TieredLog(self).read(&state.store.replica, *spec);
                    drop(state);
                    return read();
                }
                read => read.map_err(|error| ReplicaFaults(self).fetch_failed(&state.store, &error))?,
            };
            let Some(slice) = read.slice.as_ref().filter(|slice| !slice.is_in_memory()) else {
                return Ok(read);
            };
            let digests = state.store.log.digest_check(slice);
            let check = if is_kafka_consumer && !is_doubted {
                Integrity(self).check_due(&mut state, slice, is_in_tail)
            } else {
                Some(state.store.log.scrub_slice(slice))
            };
            drop(state);
            page_in(slice);
            let is_intact = check.map_or(Ok(true), |check| Integrity(self).is_intact(&check, slice.len))?
                && if is_in_tail {
                    digests.is_some_and(|digests| run_check(slice.len, || digests.passes_in_tail()))
                } else {
                    Integrity(self).matches_digests(digests, slice.len)?
                };
            if is_intact {
                return Ok(read);
            }
            is_doubted = true;
        }
    }

    /// Counts bytes that go to a consumer. A long poll may read them several times before.
    pub fn count_sent(&self, bytes: u32) {
        self.metrics.bytes_out.inc_by(bytes.into());
    }

    /// Whether it serves nothing until the broker restarts: its directory has failed, or an invariant is broken.
    pub(crate) fn is_offline(&self) -> bool {
        self.faults.is_broken.load(Ordering::Relaxed) || self.directory().dir.has_failed()
    }

    /// The offsets of its log that are known to be damaged.
    pub fn damaged(&self) -> Vec<OffsetRange> {
        let log = &self.lock_untimed().store.log;
        let mut ranges = log.corrupt_ranges();
        ranges.retain(|range| range.end > log.log_start_offset());
        ranges
    }

    /// Its offsets at this moment.
    pub fn watermarks(&self) -> Watermarks {
        let state = self.lock_untimed();
        Watermarks {
            log_start_offset: state.store.replica.earliest_offset(),
            last_stable_offset: state.store.replica.last_stable_offset(),
            high_watermark: state.store.replica.high_watermark(),
            log_end_offset: state.store.replica.log_end_offset(),
        }
    }

    /// Where its log on this broker starts.
    pub fn local_start(&self) -> Offset {
        self.lock_untimed().store.replica.log_start_offset()
    }

    /// Of its batches.
    pub fn size_in_bytes(&self) -> u64 {
        self.lock_untimed().store.log.size_in_bytes()
    }

    /// Runs `look` on the leader's state; `leader_epoch` is the leadership the client believes in.
    fn as_leader<T>(
        &self,
        leader_epoch: Option<LeaderEpoch>,
        look: impl FnOnce(&Replica, &PartitionLog<RealDisk>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let state = self.lock_untimed();
        state
            .store
            .replica
            .validate_fetch_epoch(leader_epoch, ServedBy::Leader)
            .map_err(|error| partition_failure(&error))?;
        look(&state.store.replica, &state.store.log)
    }

    /// Errors: POLICY_VIOLATION if it is a read-only mirror.
    pub fn check_writable(&self) -> Result<(), Failure> {
        let checked = self.lock_untimed().store.replica.check_writable();
        checked.map_err(|error| Failure { code: ErrorCode::PolicyViolation, ..partition_failure(&error) })
    }

    /// Under which this replica leads. Errors: NOT_LEADER_OR_FOLLOWER.
    pub fn leadership(&self) -> Result<LeaderEpoch, Failure> {
        self.as_leader(None, |replica, _| Ok(replica.leader_epoch()))
    }

    /// The latest offset a reader of that isolation may reach (exclusive).
    pub fn latest(
        &self,
        isolation: Isolation,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Result<(Offset, LeaderEpoch), Failure> {
        self.as_leader(leader_epoch, |replica, _| {
            let offset =
                replica.latest_offset(isolation, leader_epoch).map_err(|error| partition_failure(&error))?;
            Ok((offset, replica.leader_epoch()))
        })
    }

    /// The log's start and the leadership that wrote it.
    pub fn earliest(&self, leader_epoch: Option<LeaderEpoch>) -> Result<(Offset, LeaderEpoch), Failure> {
        self.as_leader(leader_epoch, |replica, log| {
            let start = replica.earliest_offset();
            // No batch is there yet: the first will be this leader's.
            let is_empty = start == replica.log_end_offset();
            Ok((start, if is_empty { replica.leader_epoch() } else { log.epoch_at(start) }))
        })
    }

    /// The first record of that time or later, of those a reader of that isolation may see.
    pub fn at_time(
        &self,
        time: Timestamp,
        isolation: Isolation,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Result<Option<TimestampOffset>, Failure> {
        TieredLog(self).search(Some(time), isolation, leader_epoch)
    }

    /// Where `wanted` ended in this log (KIP-101).
    pub fn end_of_epoch(
        &self,
        wanted: LeaderEpoch,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Result<Option<EpochEnd>, Failure> {
        self.as_leader(leader_epoch, |replica, log| {
            // A leadership is in the log's history from its first batch on; until then this replica alone knows it.
            if wanted == replica.leader_epoch() {
                let end_offset = replica.log_end_offset();
                return Ok(Some(EpochEnd { leader_epoch: wanted, end_offset }));
            }
            // A consumer that comes from a mirror's source has that cluster's epochs. All copied records count as one epoch.
            let native_from = replica.mirror_role().native_from;
            if (LeaderEpoch::FIRST..native_from).contains(&wanted) {
                let copied = log.end_offset_for_epoch(LeaderEpoch(native_from.0 - 1));
                let end_offset = copied.map_or(replica.log_end_offset(), |copied| copied.end_offset);
                return Ok(Some(EpochEnd { leader_epoch: wanted, end_offset }));
            }
            // The log may have no batch left to tell by, while readers are still among the tiered ones.
            let is_tiered =
                replica.tier.has_records() && (LeaderEpoch::FIRST..replica.leader_epoch()).contains(&wanted);
            let tiered =
                is_tiered.then(|| EpochEnd { leader_epoch: wanted, end_offset: replica.log_end_offset() });
            Ok(log.end_offset_for_epoch(wanted).or(tiered))
        })
    }

    /// The producers that the leader remembers. Errors: NOT_LEADER_OR_FOLLOWER.
    pub fn active_producers(&self) -> Result<Vec<ProducerSnapshotEntry>, Failure> {
        self.as_leader(None, |replica, _| Ok(replica.active_producers().collect()))
    }

    /// The producers that this replica remembers, as leader or follower. Errors: NOT_LEADER_OR_FOLLOWER if it was removed.
    pub fn replica_producers(&self) -> Result<Vec<ProducerSnapshotEntry>, Failure> {
        self.tend(|replica, _| replica.active_producers().collect()).ok_or_else(|| {
            Failure::new(
                ErrorCode::NotLeaderOrFollower,
                "this broker no longer has a replica of the partition",
            )
        })
    }

    /// Whether a batch of that producer is remembered here.
    pub fn knows_producer(&self, id: semel_model::ProducerId) -> bool {
        self.lock().store.replica.knows_producer(id)
    }

    /// The controller decided who leads.
    pub(crate) fn take_role(&self, state: &semel_metadata::Partition, now: Timestamp) {
        let mut locked = self.lock();
        let State { store, verifications, .. } = &mut *locked;
        let RoleChange { outcome, pending_acks } = store.replica.take_role(state, verifications, now);
        let role = store.replica.role();
        drop(locked);
        match outcome {
            Ok(Some(high_watermark)) => self.high_watermark_moved(Some(high_watermark)),
            Ok(None) => self.waiters.changed(),
            Err(error) => tracing::warn!(partition = self.name(), %error, "change of leadership refused"),
        }
        if let Some(error) = pending_acks {
            self.waiters.fail(error);
        }
        tracing::debug!(partition = self.name(), ?role, leader_epoch = %state.leader_epoch, "role taken");
    }

    /// `min.insync.replicas` of its topic.
    pub fn min_insync_replicas(&self) -> MinIsr {
        self.settings.load().min_insync_replicas
    }

    /// Puts a changed configuration in force.
    pub(crate) fn reconfigure(&self, settings: Arc<TopicSettings>, config: semel_partition::Config) {
        let mut state = self.lock_untimed();
        state.store.log.set_config(settings.log_of(self.id));
        state.store.replica.tier.mode = settings.tier.mode;
        // With a weaker durability, appends are acknowledged before the journal has them.
        if let Err(error) = state.store.log.write_out() {
            self.directory().trouble(&error);
        }
        let moved = state.store.replica.reconfigure(config);
        drop(state);
        self.settings.store(settings);
        self.high_watermark_moved(moved);
    }

    /// Tells whoever waits, if the high watermark moved.
    fn high_watermark_moved(&self, to: Option<Offset>) {
        if let Some(high_watermark) = to {
            self.waiters.moved(high_watermark);
            self.subscribers.tell_high_watermark();
        }
    }

    /// The partition is not this broker's any more. To be called before anything happens to its directory.
    pub(crate) fn retire(&self) {
        // A sync that is under way writes files by path.
        let _flushing = self.flushing.lock();
        let mut state = self.lock_untimed();
        state.retired = true;
        state.reserved = admission::Reserved::default();
        state.store.retire();
        drop(state);
        self.waiters.fail(WaitError::NoLongerLeader);
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.lock_untimed().retired
    }

    /// Whether the log refuses everything until it is opened again.
    pub fn has_failed(&self) -> bool {
        self.lock_untimed().store.log.has_failed()
    }

    /// Ends the log in order and refuses everything afterwards: nothing may be appended behind what was synced and
    /// checkpointed.
    pub fn close(&self) -> Result<(), StorageError> {
        let _flushing = self.flushing.lock();
        let mut state = self.lock_untimed();
        if state.retired {
            return Ok(());
        }
        let closed = self.directory().reserve().cover_with_half(|| state.store.close());
        drop(state);
        let closed = closed.map(|moved| self.high_watermark_moved(moved));
        self.waiters.fail(WaitError::NoLongerLeader);
        closed
    }

    /// Runs one piece of housekeeping under the lock; `None` if the partition is no longer this broker's.
    pub fn tend<T>(&self, tend: impl FnOnce(&mut Replica, &mut PartitionLog<RealDisk>) -> T) -> Option<T> {
        self.with_store(|store| tend(&mut store.replica, &mut store.log))
    }

    /// As [`with_store`](Self::with_store), while no sync is under way: for an operation that syncs too.
    pub(crate) fn with_store_at_rest<T>(&self, operation: impl FnOnce(&mut DiskStore) -> T) -> Option<T> {
        let _flushing = self.flushing.lock();
        self.with_store(operation)
    }

    /// As [`tend`](Self::tend), for an operation of the store.
    pub(crate) fn with_store<T>(&self, operation: impl FnOnce(&mut DiskStore) -> T) -> Option<T> {
        let mut state = self.lock();
        (!state.retired).then(|| operation(&mut state.store))
    }
}

/// An I/O error met while bytes that are known to be there are read.
pub fn storage_failure(error: &std::io::Error) -> Failure {
    Failure::new(ErrorCode::KafkaStorageError, one_line(error))
}

/// Not under a partition's lock: appends go on while the disk is read.
fn page_in(slice: &Slice) {
    slice.file.page_in(slice.position, slice.len.into());
}
