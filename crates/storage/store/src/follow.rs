//! Replication: both ends of it, as far as a log is concerned.

use std::cell::RefCell;

use bytes::Bytes;
use semel_env::Disk;
use semel_log::{
    AppendError, ReadError, RetentionError, Slice, StartOverOptions, StorageError, TruncateError,
    TruncateOptions,
};
use semel_metadata::recovery::Objection;
use semel_model::{EpochEnd, LeaderEpoch, Offset, Regression, Timestamp};
use semel_partition::{
    Applied, Durability, FlowStart, RoleKind, Truncation,
    feed::LeaderOffsets,
    fetcher::FollowerOffsets,
    flow::{compare, cut, refill_from},
};
use semel_record::{BatchError, BatchHeader, Batches, ControlRecord, DecodeLimits, EndTransactionMarker};

use crate::{Store, WriteError};

/// A control batch has one record of a few bytes.
const CONTROL: DecodeLimits = DecodeLimits { decompressed_bytes_max: 64 << 10 };

/// Why a follower could not do what its leader's message asks for. The log is as it was, holds some of the batches, or
/// refuses everything.
#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    /// The replica does not follow, or the batches are not what comes next.
    #[error(transparent)]
    Refused(#[from] semel_partition::Error),
    /// What came is damaged.
    #[error("a leader's batch is damaged")]
    Batch(#[from] BatchError),
    /// The log could not take it.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The log could not be cut.
    #[error("cannot truncate the log where it diverges from the leader's")]
    Cut(#[from] TruncateError),
    /// The log could not be read after a cut.
    #[error("cannot read the log after truncation")]
    Read(#[from] ReadError),
    /// The log could not begin anew.
    #[error("cannot truncate the log fully")]
    StartOver(#[source] StorageError),
    /// What the leader has deleted could not be deleted here.
    #[error("cannot delete the records that the leader has deleted")]
    Delete(#[from] RetentionError),
    /// A snapshot of idempotency keys could not be written.
    #[error("cannot store the leader's idempotency keys")]
    Keys(#[source] StorageError),
    /// The leader's snapshot of idempotency keys ended early.
    #[error("the leader's idempotency keys are incomplete")]
    KeysIncomplete,
    /// The leader lacks records that may be committed, and no recorded decision gives them up.
    #[error("the leader lacks offsets {} to {}, which may be committed", .0.truncate_to, .0.log_end_offset.plus(-1))]
    Objected(Objection),
}

impl FollowError {
    /// What the disk said, if it is at fault.
    #[must_use]
    pub fn storage(&self) -> Option<&StorageError> {
        match self {
            Self::Refused(_) | Self::Batch(_) | Self::KeysIncomplete | Self::Objected(_) => None,
            Self::Write(WriteError::Append(AppendError::Storage(cause)) | WriteError::Aborted(cause))
            | Self::Cut(TruncateError::Storage(cause) | TruncateError::Read(ReadError::Storage(cause)))
            | Self::Read(ReadError::Storage(cause))
            | Self::StartOver(cause)
            | Self::Keys(cause)
            | Self::Delete(RetentionError::Storage(cause)) => Some(cause),
            Self::Write(WriteError::Append(_)) | Self::Cut(_) | Self::Read(_) | Self::Delete(_) => None,
        }
    }
}

impl<D: Disk> Store<D> {
    /// Where this log ends, and who led when its last batch was written.
    #[must_use]
    pub fn tip(&self) -> EpochEnd {
        self.tip_at(self.log.log_end_offset())
    }

    /// The tip that it would have if it ended at `end_offset`.
    pub(crate) fn tip_at(&self, end_offset: Offset) -> EpochEnd {
        let leader_epoch = if end_offset > self.log.log_start_offset() {
            self.log.epoch_at(end_offset.plus(-1))
        } else {
            LeaderEpoch::NONE
        };
        EpochEnd { leader_epoch, end_offset }
    }

    /// What this replica tells its leader; `None` unless it follows.
    #[must_use]
    pub fn follower_offsets(&self, durable_log_start: Offset) -> Option<FollowerOffsets> {
        (self.replica.role() == RoleKind::Follower).then(|| FollowerOffsets {
            leader_epoch: self.replica.leader_epoch(),
            tip: self.tip(),
            flushed_end: self.replica.flushed_end(),
            durable_log_start,
            counts_synced: self.replica.config().durability == Durability::Fsync,
            keys_end: self.keys_end(),
        })
    }

    /// A follower takes a message of the leader that it [follows](semel_partition::Replica::follows); `Some` if its high watermark
    /// moved. After an error the log may hold some of the batches.
    pub fn take_replicated(
        &mut self,
        batches: &Bytes,
        leader: LeaderOffsets,
        now: Timestamp,
    ) -> Result<Option<Offset>, FollowError> {
        self.replica.leader_replicated_end(leader.replicated_end);
        self.replicate(batches, now)?;
        let moved = self.leader_moved(leader.high_watermark, leader.log_start_offset)?;
        self.enforce_invariants()?;
        Ok(moved)
    }

    /// What a leader answers to a follower whose log has this tip.
    #[must_use]
    pub fn compare(&self, tip: EpochEnd) -> FlowStart {
        let ended = self.log.end_offset_for_epoch(tip.leader_epoch);
        let start = self.log.log_start_offset();
        if tip.end_offset > start || Regression::StartInsideBatch.is_planted() {
            return compare(tip, start, self.tip(), ended);
        }
        // Batches are copied whole, so a log that starts inside one is copied from that batch's base.
        let base = self.read_for_follower(start, 1).map_or(start, |slice| slice.start_offset.min(start));
        // Nothing here tells any more which of the follower's records an election has given up, so it has to set all aside.
        let is_overruled = tip.leader_epoch != LeaderEpoch::NONE
            && self.replica.truncation_rules.is_overruled(tip.leader_epoch);
        if tip.end_offset > base || tip.end_offset == base && is_overruled {
            FlowStart::StartOver(base)
        } else {
            compare(tip, base, self.tip(), ended)
        }
    }

    /// The batches for a follower whose log ends at `next`: one at least, if there is any.
    ///
    /// Errors: as [`semel_log::PartitionLog::read`].
    pub fn read_for_follower(&self, next: Offset, max_bytes: u32) -> Result<Slice<D>, ReadError> {
        let read = |from| self.log.read(from, max_bytes, self.log.log_end_offset(), true);
        let slice = read(next.max(self.log.log_start_offset()))?;
        // Before the log's start only the base of its first batch can be read.
        if next < self.log.log_start_offset() && slice.start_offset != next { read(next) } else { Ok(slice) }
    }

    /// A follower cuts its log by what its leader answered. Durable when it returns.
    ///
    /// Errors: it refuses to drop committed records, unless a recorded decision covers that.
    pub fn diverged(&mut self, leader: EpochEnd, now: Timestamp) -> Result<(), FollowError> {
        let (to, tip) = (cut(leader, self.log.end_offset_for_epoch(leader.leader_epoch)), self.tip());
        let (truncate_to, high_watermark) =
            (to.max(self.log.log_start_offset()), self.replica.high_watermark());
        match self.replica.truncation_rules.decide(tip.leader_epoch, truncate_to < high_watermark) {
            _ if truncate_to >= tip.end_offset => {}
            Truncation::Discard => {}
            Truncation::SetAside => {
                if let Some(path) = self.log.truncate(to, TruncateOptions { keeps_records: true }, now)? {
                    tracing::warn!(
                        from = %truncate_to, to = %tip.end_offset, %high_watermark, path = %path.display(),
                        "the leader was elected without these offsets, so they are set aside; read them with `semel log read`"
                    );
                }
            }
            Truncation::Refuse => {
                return Err(FollowError::Objected(Objection {
                    truncate_to,
                    high_watermark,
                    log_end_offset: tip.end_offset,
                }));
            }
        }
        self.cut_to(to, now)
    }

    /// A replica that may not lead, and has told no leader yet what it has, drops what is damaged: else it would pass for one that
    /// has everything. `in_sync` others have it. Whether anything went; durable when it returns.
    pub fn drop_damage(&mut self, in_sync: usize, now: Timestamp) -> Result<bool, FollowError> {
        let start = self.log.log_start_offset();
        if self.may_have_lost_tombstones() {
            // It is not known yet whether the leader has all of it.
            self.log.keep_all(now)?;
            return self.restart_at(start, now).map(|()| true);
        }
        let Some(from) = refill_from(&self.log.corrupt_ranges(), self.log.log_end_offset(), in_sync) else {
            return Ok(false);
        };
        // A digest covers a whole segment, so it no longer vouches for the batches ahead of the damage.
        let segment = self.log.segments().take_while(|base| *base <= from).last();
        let from = segment.filter(|_| in_sync > 1).unwrap_or(from);
        // The others may have removed a tombstone that would be cut off here, and its value would stay.
        let is_compacted = self.log.config().cleanup_policy.compact && in_sync > 1;
        if self.set_aside_if_overruled(now)? || from <= start || is_compacted {
            self.restart_at(start, now)?;
        } else {
            // With the last whole batch: a damaged one can't be found to cut at.
            self.cut_to(from.plus(-1), now)?;
        }
        Ok(true)
    }

    /// The others removed tombstones once this replica had them. If it has lost them since, copying the rest would keep their values.
    fn may_have_lost_tombstones(&self) -> bool {
        self.log.config().cleanup_policy.compact
            && self.replica.completeness.is_incomplete()
            && self.log.log_end_offset() > self.log.log_start_offset()
            && !self.log.copy_state().is_ok_and(|noted| noted.is_some_and(|noted| !noted.is_whole))
    }

    pub(crate) fn cut_to(&mut self, to: Offset, now: Timestamp) -> Result<(), FollowError> {
        if to < self.log.log_start_offset() {
            return self.restart_at(to, now);
        }
        self.log.truncate(to, TruncateOptions { keeps_records: false }, now)?;
        self.replica.truncated(self.log.log_end_offset());
        self.remember_producers(now)?;
        self.reopen_key_transactions().map_err(|cause| TruncateError::Storage(cause).into())
    }

    /// A follower drops all it has and goes on at `offset`, where its leader's log starts. Durable when it returns.
    #[inline(never)]
    pub fn start_over(&mut self, offset: Offset, now: Timestamp) -> Result<(), FollowError> {
        self.set_aside_if_overruled(now)?;
        self.restart_at(offset, now)
    }

    /// Before records go that were not compared with the leader's, which may never have had them. Whether the log was set aside.
    fn set_aside_if_overruled(&mut self, now: Timestamp) -> Result<bool, FollowError> {
        let is_overruled = self.replica.truncation_rules.is_overruled(self.tip().leader_epoch);
        let kept = if is_overruled { self.log.keep_all(now)? } else { None };
        if let Some(path) = &kept {
            tracing::warn!(
                path = %path.display(),
                "the leader may have been elected without some of this log, so it is set aside; read it with `semel log read`"
            );
        }
        Ok(kept.is_some())
    }

    pub(crate) fn restart_at(&mut self, offset: Offset, now: Timestamp) -> Result<(), FollowError> {
        // Else a large copy of the keys might never be of use: the leader's retention goes on while it is made.
        let options = StartOverOptions { keeps_keys: self.has_imported_keys(offset) };
        self.log.start_over(offset, options, now).map_err(FollowError::StartOver)?;
        self.replica.truncated(offset);
        self.replica.log_start_moved(offset);
        self.remember_producers(now)?;
        Ok(())
    }

    /// A follower appends batches as its leader sent them: whole ones, one behind the other. Its high watermark stays
    /// until [`leader_moved`](Self::leader_moved).
    #[inline(never)]
    pub fn replicate(&mut self, batches: &Bytes, now: Timestamp) -> Result<(), FollowError> {
        self.enforce_invariants()?;
        if !batches.is_empty() {
            self.replica.check_replicated(&BatchHeader::parse(batches)?)?;
        }
        self.align_keys().map_err(|cause| WriteError::Append(cause.into()))?;
        let current = self.replica.leader_epoch();
        // Before anything is appended: what a marker says must be known when it is applied.
        let (mut markers, mut end) = (Vec::new(), 0);
        for batch in Batches::new(batches.clone()) {
            let batch = batch?;
            end += batch.bytes.len();
            let given = batch.header.leader_epoch;
            if given > current {
                return Err(semel_partition::Error::UnknownLeaderEpoch { given, current }.into());
            }
            if batch.header.attributes.is_control() {
                batch.verify_crc()?;
                if let Some(ControlRecord::EndTransaction(marker)) = ControlRecord::of(&batch, &CONTROL)? {
                    markers.push((end, batch.header.base_offset, marker));
                }
            }
        }
        // An aborted transaction belongs in the index of its marker's segment, which the next batch may close.
        let mut start = 0;
        for (end, offset, marker) in markers {
            self.append_copies(&batches.slice(start..end), Some((offset, &marker)), now)?;
            start = end;
        }
        self.append_copies(&batches.slice(start..), None, now)
    }

    /// `marker` is that of the last batch, with its offset. No other batch has one.
    fn append_copies(
        &mut self,
        batches: &Bytes,
        marker: Option<(Offset, &EndTransactionMarker)>,
        now: Timestamp,
    ) -> Result<(), FollowError> {
        let mut last: Option<Applied> = None;
        let Self { replica, log } = self;
        log.defer_appends(replica.config().durability == semel_partition::Durability::Fsync);
        let replica = RefCell::new(replica);
        let producers = || replica.borrow().snapshot_rows();
        let appended = log.append_as_follower(batches, now, &producers, &mut |batch, _| {
            let marker =
                marker.filter(|(offset, _)| *offset == batch.header.base_offset).map(|(_, marker)| marker);
            last = Some(replica.borrow_mut().apply(&batch.header, marker, now));
        });
        if appended.is_err() && self.log.log_end_offset() != self.replica.log_end_offset() {
            // The log jumped over a gap for a batch that it then could not write. That is no defect: it is opened again.
            self.log.mark_failed();
        }
        appended.map_err(WriteError::from)?;
        last.iter().try_for_each(|applied| self.note_aborted(applied))?;
        Ok(())
    }

    /// A follower hears where its leader's watermarks are; `Some` if its own high watermark moved.
    pub fn leader_moved(
        &mut self,
        high_watermark: Offset,
        log_start_offset: Offset,
    ) -> Result<Option<Offset>, FollowError> {
        let moved = self.replica.leader_high_watermark(high_watermark);
        // Not beyond what is known to be committed here: the rest goes when the high watermark has come.
        let start = log_start_offset.min(self.replica.high_watermark());
        if start > self.log.log_start_offset() {
            self.log.delete_before(self.log.deletable_end(start), self.replica.high_watermark())?;
            self.replica.log_start_moved(self.log.log_start_offset());
        }
        Ok(moved)
    }
}
