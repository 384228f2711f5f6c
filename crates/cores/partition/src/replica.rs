//! The state of a replica, its positions and its reads.

use semel_metadata::mirror::MirrorRole;
use semel_model::{
    BrokenInvariant, BrokerId, Completeness, LeaderEpoch, Millis, Offset, PartitionEpoch, Timestamp,
};
use semel_record::{BatchHeader, ProducerSnapshotEntry};

use crate::{
    Config, Error, TruncationRules, leader::Leadership, producers::ProducerTable, tiered::TierState,
    transactions::Transactions,
};

/// What recovery found on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveredLog {
    /// Inclusive.
    pub log_start_offset: Offset,
    /// Exclusive.
    pub log_end_offset: Offset,
    /// From the checkpoint, exclusive. What lies outside the log is corrected.
    pub high_watermark: Offset,
    /// Up to where the log is on stable storage, exclusive. What lies beyond the log is corrected.
    pub flushed_end: Offset,
}

/// What a reader may see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// Everything in the log: for other replicas.
    LogEnd,
    /// What is replicated: up to the high watermark.
    ReadUncommitted,
    /// What is replicated and decided: up to the last stable offset.
    ReadCommitted,
}

/// Who may answer a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServedBy {
    /// Only the leader.
    Leader,
    /// A follower too (KIP-392).
    AnyReplica,
}

/// The role of a replica, without what belongs to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleKind {
    /// The controller has not said anything since the start.
    Unassigned,
    /// Another broker leads.
    Follower,
    /// This broker leads.
    Leader,
    /// The log's directory has failed, or the log is no longer kept open here.
    Offline,
}

#[derive(Clone, Debug)]
pub(crate) enum Role {
    Unassigned,
    Follower {
        leader: BrokerId,
        /// As its leader told it last: see [`Replica::replicated_end`].
        replicated_end: Offset,
    },
    Leader(Leadership),
    Offline,
    Retired,
}

/// One partition's replica on this broker.
#[derive(Clone, Debug)]
pub struct Replica {
    pub(crate) config: Config,
    pub(crate) broker: BrokerId,
    // Given by the controller.
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) partition_epoch: PartitionEpoch,
    pub(crate) role: Role,
    pub(crate) mirror: MirrorRole,
    /// What is in the object store.
    pub tier: TierState,
    /// Which committed records it may give up as a follower.
    pub truncation_rules: TruncationRules,
    /// Whether its log has all that it has acknowledged.
    pub completeness: Completeness,
    // Positions in the log.
    pub(crate) log_start_offset: Offset,
    pub(crate) log_end_offset: Offset,
    pub(crate) flushed_end: Offset,
    pub(crate) high_watermark: Offset,
    /// See [`Replica::holes_end`].
    pub(crate) holes_end: Offset,
    // What the log's batches determine.
    pub(crate) producers: ProducerTable,
    pub(crate) transactions: Transactions,
    /// See [`Replica::doubt_transactions_before`].
    pub(crate) doubted_before: Offset,
    /// See [`Replica::mark_broken`].
    pub(crate) broken: Option<BrokenInvariant>,
    /// See [`Replica::set_monotonic`].
    monotonic: Option<Timestamp>,
}

impl Replica {
    /// A replica on `broker` with what recovery found, not yet told its role.
    ///
    /// `snapshot` is the producer table of some offset; the caller then [`replay`](Self::replay)s the batches from
    /// there to the log's end, in order.
    #[must_use]
    pub fn recovered(
        broker: BrokerId,
        config: Config,
        log: RecoveredLog,
        snapshot: &[ProducerSnapshotEntry],
        now: Timestamp,
    ) -> Self {
        let log_end_offset = log.log_end_offset.max(log.log_start_offset);
        let mut replica = Self {
            config,
            broker,
            leader_epoch: LeaderEpoch::NONE,
            partition_epoch: PartitionEpoch(-1),
            role: Role::Unassigned,
            mirror: MirrorRole::NONE,
            tier: TierState::default(),
            truncation_rules: TruncationRules::default(),
            completeness: Completeness::Complete,
            log_start_offset: log.log_start_offset,
            log_end_offset,
            flushed_end: log.flushed_end.min(log_end_offset),
            high_watermark: log.high_watermark.clamp(log.log_start_offset, log_end_offset),
            producers: ProducerTable::default(),
            transactions: Transactions::default(),
            doubted_before: Offset::ZERO,
            holes_end: log_end_offset,
            broken: None,
            monotonic: None,
        };
        replica.reload(snapshot, now);
        replica
    }

    /// Tells the monotonic clock's time. From now on followers' lags and producers' idle times are measured by what was last told here,
    /// not by the `now` of other calls, which may be the wall clock's. [`recovered`](Self::recovered) must have had this clock's time.
    pub const fn set_monotonic(&mut self, monotonic: Timestamp) {
        self.monotonic = Some(monotonic);
    }

    /// The time that spans are measured by.
    pub(crate) fn time(&self, now: Timestamp) -> Timestamp {
        self.monotonic.unwrap_or(now)
    }

    /// Replaces the producer table by a snapshot, after recovery or a truncation; the batches from the snapshot's
    /// offset to the log's end are to be [`replay`](Self::replay)ed next, in order.
    pub fn reload(&mut self, snapshot: &[ProducerSnapshotEntry], now: Timestamp) {
        self.producers.load(snapshot, self.time(now));
        self.transactions.reload(self.log_end_offset);
        for entry in snapshot {
            if let Some(first_offset) = entry.current_txn_first_offset {
                self.transactions.begin(first_offset, entry.producer_id);
            }
        }
    }

    /// Completes a snapshot with a batch that lies *before* its offset. A snapshot has no checksums, and one of Kafka or of
    /// Semel up to 0.1.2 has only the last batch of each producer.
    ///
    /// To be called after [`reload`](Self::reload), with the newest batch first, as far back as the caller cares
    /// to read, and before [`replay`](Self::replay).
    pub fn recall(&mut self, header: &BatchHeader) {
        if header.is_idempotent() && !header.attributes.is_control() && !self.is_foreign(header) {
            self.producers.recall(header);
        }
    }

    /// What a leader tells a follower that begins at `log_end_offset` of the producers whose batches were deleted, or lie before the
    /// end of its damage. One that is in sync and intact knows them.
    #[must_use]
    pub fn producers_for(
        &self,
        follower: BrokerId,
        damaged_end: Offset,
        log_end_offset: Offset,
    ) -> Vec<ProducerSnapshotEntry> {
        if self.isr().is_none_or(|isr| isr.contains(&follower) && damaged_end == Offset::ZERO) {
            return Vec::new();
        }
        self.producers.with_deleted_batches(self.log_start_offset.max(damaged_end), log_end_offset)
    }

    /// A follower takes in [those](Self::producers_for) before any batch of that flow; whether a new snapshot is due.
    pub fn learn_producers(
        &mut self,
        leader_epoch: LeaderEpoch,
        rows: &[ProducerSnapshotEntry],
        now: Timestamp,
    ) -> bool {
        self.follows(leader_epoch) && self.producers.learn(rows, self.time(now))
    }

    /// Open transactions from before `offset` may have ended without a marker, as while their topic was deleted. They take no more
    /// batches: a producer's next transaction would commit the records of an aborted one.
    pub fn doubt_transactions_before(&mut self, offset: Offset) {
        self.doubted_before = self.doubted_before.max(offset);
    }

    /// Other settings from now on; `Some` if the high watermark moved with them.
    pub fn reconfigure(&mut self, config: Config) -> Option<Offset> {
        self.config = config;
        self.advance_high_watermark()
    }

    /// The log is on stable storage up to `end` (exclusive); `Some` if the high watermark moved with it.
    pub fn flushed(&mut self, end: Offset) -> Option<Offset> {
        // A sync that began before a truncation may report an end that is no more.
        self.flushed_end = self.flushed_end.max(end.min(self.log_end_offset));
        self.advance_high_watermark()
    }

    /// The log was cut: `to` (exclusive) is its end now, if that is less than before. The producer table must be
    /// [`reload`](Self::reload)ed next.
    pub fn truncated(&mut self, to: Offset) {
        let end = to.min(self.log_end_offset);
        if end < self.high_watermark {
            tracing::warn!(
                high_watermark = self.high_watermark.0,
                log_end_offset = end.0,
                "log was truncated below its high watermark"
            );
        }
        self.log_end_offset = end;
        self.doubted_before = self.doubted_before.min(end);
        // A log that was started over elsewhere begins where it ends.
        self.log_start_offset = self.log_start_offset.min(end);
        self.flushed_end = self.flushed_end.min(end);
        self.high_watermark = self.high_watermark.min(end);
    }

    /// Records before `to` are deleted; never back. Producers are not forgotten with their records (KAFKA-7190).
    ///
    /// A follower's log may start over beyond its end, with its leader's.
    pub fn log_start_moved(&mut self, to: Offset) {
        self.log_start_offset = self.log_start_offset.max(to);
        self.log_end_offset = self.log_end_offset.max(self.log_start_offset);
        self.high_watermark = self.high_watermark.max(self.log_start_offset);
        // What is deleted needs no sync.
        self.flushed_end = self.flushed_end.max(self.log_start_offset);
        self.transactions.release(self.log_start_offset);
    }

    /// Up to where a reader sees, exclusive.
    #[must_use]
    pub fn fetch_bound(&self, isolation: Isolation) -> Offset {
        match isolation {
            Isolation::LogEnd => self.log_end_offset,
            Isolation::ReadUncommitted => self.high_watermark,
            Isolation::ReadCommitted => self.last_stable_offset(),
        }
    }

    /// The answer to "what is the latest offset", for a reader of that isolation.
    ///
    /// Errors: those of [`validate_fetch_epoch`](Self::validate_fetch_epoch) for the leader, and
    /// [`Error::OffsetNotAvailable`] while a new leader's high watermark lies before its own epoch: an earlier
    /// answer may have been greater (KIP-207).
    pub fn latest_offset(
        &self,
        isolation: Isolation,
        current_leader_epoch: Option<LeaderEpoch>,
    ) -> Result<Offset, Error> {
        let leadership = self.check_leader(current_leader_epoch)?;
        if isolation != Isolation::LogEnd && self.high_watermark < leadership.epoch_start_offset() {
            return Err(Error::OffsetNotAvailable);
        }
        Ok(self.fetch_bound(isolation))
    }

    /// Whether a client with that view of the leadership may read here (KIP-320). `None` if it told none.
    ///
    /// Errors: [`Error::FencedLeaderEpoch`], [`Error::UnknownLeaderEpoch`], [`Error::NotLeaderOrFollower`],
    /// [`Error::KafkaStorageError`].
    pub fn validate_fetch_epoch(
        &self,
        current_leader_epoch: Option<LeaderEpoch>,
        served_by: ServedBy,
    ) -> Result<(), Error> {
        match served_by {
            ServedBy::Leader => self.check_leader(current_leader_epoch).map(drop),
            ServedBy::AnyReplica => {
                self.check_epoch(current_leader_epoch)?;
                match self.role {
                    Role::Unassigned | Role::Retired => Err(Error::NotLeaderOrFollower),
                    Role::Follower { .. } | Role::Leader(_) => Ok(()),
                    Role::Offline => Err(Error::KafkaStorageError),
                }
            }
        }
    }

    fn check_epoch(&self, given: Option<LeaderEpoch>) -> Result<(), Error> {
        let current = self.leader_epoch;
        match given {
            Some(given) if given < current => Err(Error::FencedLeaderEpoch { given, current }),
            Some(given) if given > current => Err(Error::UnknownLeaderEpoch { given, current }),
            Some(_) | None => Ok(()),
        }
    }

    pub(crate) fn check_leader(&self, given: Option<LeaderEpoch>) -> Result<&Leadership, Error> {
        if matches!(self.role, Role::Offline) {
            return Err(Error::KafkaStorageError);
        }
        self.check_epoch(given)?;
        match &self.role {
            Role::Leader(leadership) => Ok(leadership),
            Role::Unassigned | Role::Follower { .. } | Role::Offline | Role::Retired => {
                Err(Error::NotLeaderOrFollower)
            }
        }
    }

    /// Forgets producers that are idle for too long and have no open transaction; how many they were.
    pub fn expire_producers(&mut self, now: Timestamp) -> usize {
        self.producers.expire(self.time(now), self.config.producer_id_expiration)
    }

    /// Whether this producer has an entry here, so that a batch of it needs no further memory.
    #[must_use]
    pub fn knows_producer(&self, producer_id: semel_model::ProducerId) -> bool {
        self.producers.contains(producer_id)
    }

    /// The first offset of a producer's transaction that has no marker here yet.
    #[must_use]
    pub fn open_transaction_of(&self, producer_id: semel_model::ProducerId) -> Option<Offset> {
        self.producers.open_transaction_of(producer_id)
    }

    /// The rows of a producer snapshot at the log's end: up to five for each producer.
    #[must_use]
    pub fn snapshot_rows(&self) -> Vec<ProducerSnapshotEntry> {
        self.producers.snapshot()
    }

    /// The producers that are remembered, for `DescribeProducers`; by producer id.
    pub fn active_producers(&self) -> impl ExactSizeIterator<Item = ProducerSnapshotEntry> {
        self.producers.rows()
    }

    /// Up to where records are replicated and decided, exclusive.
    #[must_use]
    pub fn last_stable_offset(&self) -> Offset {
        match self.transactions.first_unstable_offset() {
            // A transaction may have begun before what is left of the log.
            Some(first) => first.max(self.log_start_offset).min(self.high_watermark),
            None => self.high_watermark,
        }
    }

    /// Up to where retention may delete, exclusive: not into a transaction that may yet be decided, or what is not tiered yet.
    ///
    /// One whose producer has been silent for `late` or longer was forgotten by its coordinator. It holds readers back until
    /// an operator ends it, but no disk space.
    #[must_use]
    pub fn retention_bound(&self, now: Timestamp, late: Millis) -> Offset {
        let alive = |producer| self.producers.idle(producer, self.time(now)).is_some_and(|idle| idle < late);
        let open = self.transactions.open().find(|(_, producer)| alive(*producer));
        open.map(|(first, _)| first)
            .into_iter()
            .chain(self.tiered_bound())
            .fold(self.high_watermark, Offset::min)
    }

    /// Where the first transaction without a marker begins: compaction must not pass it.
    #[must_use]
    pub fn first_open_transaction_offset(&self) -> Option<Offset> {
        self.transactions.first_open_offset()
    }

    /// Inclusive.
    #[must_use]
    pub const fn log_start_offset(&self) -> Offset {
        self.log_start_offset
    }

    /// Exclusive: the next offset to be given.
    #[must_use]
    pub const fn log_end_offset(&self) -> Offset {
        self.log_end_offset
    }

    /// Exclusive.
    #[must_use]
    pub const fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Exclusive.
    #[must_use]
    pub const fn flushed_end(&self) -> Offset {
        self.flushed_end
    }

    /// [`LeaderEpoch::NONE`] before the controller has said anything.
    #[must_use]
    pub const fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// -1 before the controller has said anything.
    #[must_use]
    pub const fn partition_epoch(&self) -> PartitionEpoch {
        self.partition_epoch
    }

    /// Whether this replica leads, follows or neither.
    #[must_use]
    pub const fn role(&self) -> RoleKind {
        match self.role {
            Role::Unassigned => RoleKind::Unassigned,
            Role::Follower { .. } => RoleKind::Follower,
            Role::Leader(_) => RoleKind::Leader,
            Role::Offline | Role::Retired => RoleKind::Offline,
        }
    }

    /// Who leads, as far as this replica knows.
    #[must_use]
    pub const fn leader(&self) -> Option<BrokerId> {
        match self.role {
            Role::Follower { leader, .. } => Some(leader),
            Role::Leader(_) => Some(self.broker),
            Role::Unassigned | Role::Offline | Role::Retired => None,
        }
    }

    /// The broker that hosts this replica.
    #[must_use]
    pub const fn broker(&self) -> BrokerId {
        self.broker
    }

    /// The settings in force.
    #[must_use]
    pub const fn config(&self) -> &Config {
        &self.config
    }

    /// Checks what must hold of a replica after every step; the `Err` names what does not.
    pub fn invariants(&self) -> Result<(), &'static str> {
        self.check_offsets().map_err(|broken| broken.rule)?;
        let checks = [
            (self.producers.windows_are_ordered(), "a producer's batches follow each other"),
            (self.open_transactions_agree(), "open transactions are the producers' open transactions"),
        ];
        checks.iter().try_for_each(|&(holds, name)| if holds { Ok(()) } else { Err(name) })
    }

    fn open_transactions_agree(&self) -> bool {
        let mut by_producer: Vec<_> = self
            .producers
            .rows()
            .filter_map(|row| row.current_txn_first_offset.map(|first| (first, row.producer_id)))
            .collect();
        by_producer.sort_unstable();
        by_producer.into_iter().eq(self.transactions.open())
    }
}
