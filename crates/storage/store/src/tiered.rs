//! A tiered partition's local log: what of it is uploaded, and how it follows the pointer.

use bytes::Bytes;
use semel_env::Disk;
use semel_log::{ReadError, RetentionError, RetentionLimits, TruncateOptions};
use semel_metadata::{ClusterImage, Partition, tier::TierPointer};
use semel_model::{LeaderEpoch, Millis, Offset, OffsetRange, Timestamp, TopicPartition};
use semel_partition::{Error, RoleKind, TruncationRules};
use semel_record::{BatchBuilder, BatchHeader};

use crate::{FollowError, Store, read::FetchError};

impl<D: Disk> Store<D> {
    /// Takes the pointer from `image`.
    pub fn follow_tier(&mut self, id: TopicPartition, image: &ClusterImage) {
        self.replica.tier.pointer = image.tier(id).cloned();
        self.replica.tier.is_stale = image.is_tier_stale(id);
    }

    /// Whether `image` elects this replica although its log lacks uploaded records, or has others in their place. It then
    /// has to follow nobody until it has [replayed](Self::replay_tiered) them or [started over](Self::yield_to).
    #[must_use]
    pub fn must_yield_to_tier(&self, id: TopicPartition, image: &ClusterImage) -> bool {
        let me = self.replica.broker();
        let (Some(pointer), Some(state)) = (image.tier(id), image.partition(id)) else { return false };
        let own = self.tip_at(pointer.end).leader_epoch;
        let (last, forced) =
            (own.max(pointer.last_epoch), image.recovery(id).and_then(|one| one.forced_epoch));
        // Without an election that explains a difference, it is damage, and the log's tail may be the only copy.
        let differs = own != pointer.last_epoch
            && own.min(pointer.last_epoch) != LeaderEpoch::NONE
            && (TruncationRules::of(id, me, image).is_overruled(last) || forced > Some(last));
        self.may_have_missed_uploads(state) && (self.log.log_end_offset() < pointer.end || differs)
    }

    /// Whether `image` elects this replica at a possible loss, while the object store may have more than the pointer says. It then
    /// has to follow nobody until the store has been listed.
    #[must_use]
    pub fn must_list_tier(&self, id: TopicPartition, image: &ClusterImage) -> bool {
        let loss = image
            .recovery(id)
            .and_then(|one| one.unclean_epoch.max(one.unverified_epoch).max(one.forced_epoch));
        // Whoever has written since that election has done it.
        self.replica.tier.is_unknown()
            && (loss > Some(self.tip().leader_epoch) || self.must_yield_to_tier(id, image))
            && image.partition(id).is_some_and(|state| self.may_have_missed_uploads(state))
    }

    /// Whether the log ends before `pointer`, or has older records in place of its last ones.
    #[must_use]
    pub fn is_behind(&self, pointer: &TierPointer) -> bool {
        let own = self.tip_at(pointer.end).leader_epoch;
        self.log.log_end_offset() < pointer.end || own != LeaderEpoch::NONE && own < pointer.last_epoch
    }

    /// Whether `state` elects this replica, and another may have led before.
    fn may_have_missed_uploads(&self, state: &Partition) -> bool {
        state.leader == Some(self.replica.broker())
            && match self.replica.role() {
                RoleKind::Unassigned | RoleKind::Follower => {
                    state.leader_epoch >= self.replica.leader_epoch()
                }
                RoleKind::Leader => state.leader_epoch > self.replica.leader_epoch().next(),
                RoleKind::Offline => false,
            }
    }

    /// Takes an object's `batches` into the producers' state and the idempotency keys, and drops them again. What the log has in their
    /// place is set aside. `continues`: the log is known to be the same as the objects before them. `earliest`: the partition's start, which
    /// the metadata may lack.
    pub fn replay_tiered(
        &mut self,
        batches: &Bytes,
        continues: bool,
        earliest: Offset,
        now: Timestamp,
    ) -> Result<(), FollowError> {
        let (mut rest, mut next) = (batches.clone(), BatchHeader::parse(batches)?);
        let (start, end) = (self.log.log_start_offset(), self.log.log_end_offset());
        while next.next_offset() <= start
            || next.next_offset() <= end && self.log.epoch_at(next.last_offset()) == next.leader_epoch
        {
            rest = rest.slice(next.size_in_bytes().min(rest.len())..);
            if rest.is_empty() {
                return Ok(());
            }
            next = BatchHeader::parse(&rest)?;
        }
        let from = next.base_offset;
        let is_same_before = continues
            || rest.len() < batches.len()
            || from == start
            || self.tip_at(from.min(end)).leader_epoch == next.leader_epoch;
        // Producers and keys outlast deleted records, and this log may be all that is left of them.
        let follows_deletion = from <= earliest;
        let valid_end = if is_same_before { from } else { from.min(self.replica.high_watermark()) };
        if from < start || !follows_deletion && (!is_same_before || from > end && !continues) {
            self.log.keep_all(now)?;
            self.restart_at(from, now)?;
        } else if valid_end < end {
            self.log.truncate(valid_end, TruncateOptions { keeps_records: true }, now)?;
            self.cut_to(valid_end, now)?;
        }
        self.replicate(&rest, now)?;
        self.log.flush().map_err(FollowError::StartOver)?;
        let end = self.log.log_end_offset();
        self.leader_moved(end, end)?;
        let Self { replica, log } = self;
        log.free_space(now, log.log_start_offset(), &|| replica.snapshot_rows())?;
        replica.log_start_moved(log.log_start_offset());
        Ok(())
    }

    /// Continues at the pointer's end, so that no uploaded offset is given twice. After an error the replica is offline.
    pub fn yield_to(&mut self, pointer: &TierPointer, now: Timestamp) -> Result<(), FollowError> {
        let epoch = pointer.last_epoch.max(self.log.latest_epoch()).max(LeaderEpoch::FIRST);
        let mut attempt = || {
            if pointer.is_empty()
                && self.log.log_end_offset() < pointer.end
                && epoch <= self.replica.leader_epoch()
            {
                // A batch without records stands for the deleted ones.
                let mut hole = BatchBuilder::new().stamp(pointer.end.plus(-1), epoch);
                hole.push(Timestamp::NONE, None, None, &[]);
                return self.replay_tiered(&hole.build()?.emptied().bytes, false, pointer.start, now);
            }
            self.log.keep_all(now)?;
            self.restart_at(pointer.end, now)
        };
        attempt().inspect_err(|_| {
            self.log.mark_failed();
            self.replica.go_offline();
        })
    }

    /// The offsets that are not uploaded and in closed segments. With a `lag`, only in those that are so old, or have so many bytes
    /// behind them. The active segment is closed if local retention would delete it.
    pub fn due_for_upload(
        &mut self,
        now: Timestamp,
        lag: Option<(Option<Millis>, Option<u64>)>,
    ) -> Result<OffsetRange, RetentionError> {
        let Self { replica, log } = self;
        let (start, log_end) = (replica.tier.end().max(log.log_start_offset()), log.log_end_offset());
        let active = |log: &semel_log::PartitionLog<D>| log.segments().last().unwrap_or(log_end);
        // While uploads fail, more segments would not help.
        if start >= active(log)
            && log.expired_segments(now, log_end, RetentionLimits::of(log.config()))?.active_too
        {
            log.roll(now, &|| replica.snapshot_rows())?;
        }
        let end = match lag {
            Some((age, bytes)) => log
                .segments()
                .nth(log.expired_segments(now, log_end, RetentionLimits { age, bytes })?.segments.len()),
            None => Some(active(log)),
        };
        Ok(OffsetRange { start, end: end.unwrap_or(start).max(start) })
    }

    /// The end of the local segments that a tiered topic's `limits` delete, with all that is in the object store; 0 if there are none.
    pub fn expired_in_both_tiers(
        &self,
        now: Timestamp,
        limits: RetentionLimits,
    ) -> Result<Offset, ReadError> {
        let tiered = self.replica.tier.pointer.as_ref().filter(|pointer| !pointer.is_empty());
        // Records without a time are as old as their upload, which only their objects' names tell.
        let has_passed = |age: &Millis| {
            tiered.is_none_or(|one| one.max_timestamp >= Timestamp(0) && now.since(one.max_timestamp) > *age)
        };
        let limits = RetentionLimits { age: limits.age.filter(has_passed), ..limits };
        let expired = self.log.expired_segments(now, self.upload_bound(), limits)?;
        Ok(match expired.segments.len() {
            _ if expired.active_too => self.log.log_end_offset(),
            0 => Offset::ZERO,
            count => self.log.segments().nth(count).unwrap_or(Offset::ZERO),
        })
    }

    /// Uploads end here: every transaction before it is decided, and no power cut takes the log back behind it.
    #[must_use]
    pub fn upload_bound(&self) -> Offset {
        self.replica.last_stable_offset().min(self.log.durable_end())
    }

    /// Errors: the offset is deleted, or is not in the local log.
    pub(crate) fn check_local(&self, offset: Offset) -> Result<(), FetchError> {
        let Self { replica, log } = self;
        let (earliest, is_local) = (replica.earliest_offset(), offset >= log.log_start_offset());
        if !is_local && replica.tier.is_in_use() && replica.role() != RoleKind::Leader {
            // Its pointer may be older than its log start offset, which it has from the leader.
            Err(Error::NotLeaderOrFollower.into())
        } else if offset < earliest {
            let log_end_offset = log.log_end_offset();
            Err(ReadError::OffsetOutOfRange { offset, log_start_offset: earliest, log_end_offset }.into())
        } else if is_local {
            Ok(())
        } else {
            Err(FetchError::Tiered(offset))
        }
    }
}
