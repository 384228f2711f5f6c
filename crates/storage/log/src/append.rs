//! Appending.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use semel_env::{Disk, prefetch};
use semel_model::{LeaderEpoch, Offset, Timestamp};
use semel_record::{Batch, BatchError, BatchHeader, Batches, idempotency::KeyedRecord};

use crate::{
    error::{AppendError, StorageError},
    partition::{PartitionLog, ProducersNow},
    txn_index::AbortedTransaction,
};

/// Where a batch went.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The offset of its first record.
    pub base_offset: Offset,
    /// The log's end after it (exclusive).
    pub log_end_offset: Offset,
    /// The base offset of the segment it lies in.
    pub segment: Offset,
    /// Its position in that segment's file, in bytes.
    pub position: u32,
}

impl<D: Disk> PartitionLog<D> {
    /// Appends `batch` as the leader of `leader_epoch`: its records get the offsets from `base_offset` on, which must
    /// be where the log ends.
    ///
    /// It goes to the page cache, or stays [in memory](Self::defer_appends) for now. Rolls first if the batch
    /// does not fit the active segment or that is old or full.
    /// Errors: see [`AppendError`]; whatever the error, the log is as it was, or refuses everything from then on.
    ///
    /// `keys` are the batch's keyed records, if the caller has their digests already.
    pub fn append(
        &mut self,
        batch: &Batch,
        keys: Option<&[KeyedRecord]>,
        base_offset: Offset,
        leader_epoch: LeaderEpoch,
        now: Timestamp,
        producers: ProducersNow<'_>,
    ) -> Result<Appended, AppendError> {
        let log_end_offset = self.log_end_offset();
        if base_offset != log_end_offset {
            return Err(AppendError::Discontiguous { log_end_offset, found: base_offset });
        }
        let size = batch.header.size_in_bytes();
        if size > self.config.segment_bytes as usize {
            return Err(AppendError::RecordListTooLarge { size, segment_bytes: self.config.segment_bytes });
        }
        let header = batch.header.stamped(base_offset, leader_epoch);
        self.prepare(&header, now, producers)?;
        let head = batch.stamped_head(base_offset, leader_epoch);
        let parts = [&head[..], &batch.bytes[head.len()..]];
        self.segments.active.write(&self.files, &self.config, &self.durability, parts)?;
        self.keys.after_append(&self.config, batch, &header, keys, now);
        Ok(self.written(&header, now))
    }

    /// Appends batches that a leader has stamped, as they are; they must be whole, and go on where the log ends or,
    /// if the leader's log is compacted, later. Appends all of them or, on an error, those before the one it tells of.
    ///
    /// Checks the checksums: what is damaged on the way must not be stored. A batch larger than `segment.bytes`, which may have
    /// been lowered since the leader took it, gets a segment of its own.
    /// Errors: also [`AppendError::Corrupt`].
    pub fn append_as_follower(
        &mut self,
        batches: &Bytes,
        now: Timestamp,
        producers: ProducersNow<'_>,
        applied: &mut dyn FnMut(&Batch, Appended),
    ) -> Result<(), AppendError> {
        let mut walk = Batches::new(batches.clone());
        for batch in walk.by_ref() {
            let batch = batch.map_err(AppendError::Corrupt)?;
            batch.verify_crc().map_err(AppendError::Corrupt)?;
            let log_end_offset = self.log_end_offset();
            if batch.header.base_offset < log_end_offset {
                return Err(AppendError::Discontiguous { log_end_offset, found: batch.header.base_offset });
            }
            self.prepare(&batch.header, now, producers)?;
            self.segments.active.write(&self.files, &self.config, &self.durability, [&batch.bytes, &[]])?;
            self.keys.after_append(&self.config, &batch, &batch.header, None, now);
            let appended = self.written(&batch.header, now);
            applied(&batch, appended);
        }
        match walk.remainder().len() {
            0 => Ok(()),
            available => {
                Err(AppendError::Corrupt(BatchError::Truncated { needed: available + 1, available }))
            }
        }
    }

    /// Notes a transaction whose abort marker was just appended.
    ///
    /// On an error the log refuses everything from then on: the marker is there, but readers would not know.
    pub fn append_aborted(&mut self, transaction: &AbortedTransaction) -> Result<(), StorageError> {
        let appended = self.segments.active.txn.append(&self.files.disk, transaction);
        match appended {
            Ok(()) => self.segments.active.txn_unsynced = true,
            Err(_) => self.files.fail(),
        }
        appended
    }

    /// Has the processor fetch what the next append touches outside of the log itself. Among many logs little of it is in its cache, and
    /// the append would wait for one piece after the other.
    pub fn prefetch(&self) {
        let active = &self.segments.active;
        prefetch(&*active.file);
        prefetch(&*self.files);
        active.tail.prefetch();
        active.digests.entries.last().inspect(|last| prefetch(*last));
        active.index.entries().last().inspect(|last| prefetch(*last));
        active.times.entries().last().inspect(|last| prefetch(*last));
        self.epochs.history.entries().last().inspect(|last| prefetch(*last));
    }

    /// Whatever must be so before the batch can be written.
    fn prepare(
        &mut self,
        header: &BatchHeader,
        now: Timestamp,
        producers: ProducersNow<'_>,
    ) -> Result<(), AppendError> {
        if self.files.has_failed() {
            return Err(AppendError::LogFailed);
        }
        let mut latest = self.latest_epoch();
        if header.leader_epoch < latest && self.epochs.history.truncate_from_end(self.log_end_offset()) {
            // An epoch was assigned that wrote nothing here, and a later leader may still send what an earlier one wrote from here on.
            self.epochs.is_dirty = true;
            latest = self.latest_epoch();
        }
        if header.leader_epoch < latest {
            return Err(AppendError::FencedLeaderEpoch { latest, found: header.leader_epoch });
        }
        self.keys.before_append(now)?;
        let active = &self.segments.active;
        if active.must_roll(header, &self.config, now)
            || active.size > 0 && self.segments.damaged_active.load(Ordering::Acquire)
        {
            self.roll(now, producers)?;
        }
        // A new segment begins where the log ends, which on a follower may be before the batch.
        if header.last_offset().since(self.segments.active.base_offset) > i64::from(i32::MAX) {
            if self.segments.active.size > 0 {
                return Err(AppendError::OffsetSpanTooLarge);
            }
            self.restart_active_at(header.base_offset, now)?;
        }
        if self.epochs.is_dirty {
            self.epochs.write(&self.files)?;
        }
        if self.segments.active.size == 0 {
            self.segments.seals.seal_head(&self.files, self.segments.active.base_offset, header.crc)?;
            self.segments.seals.seal_last(&self.files, self.segments.active.base_offset)?;
        }
        Ok(())
    }

    /// The memory that the active segment's indexes take, which a [roll](Self::roll) frees.
    #[must_use]
    pub fn index_memory_bytes(&self) -> usize {
        self.segments.active.index.memory_bytes() + self.segments.active.times.memory_bytes()
    }

    /// Takes note of a batch that now stands at the end of the active segment.
    fn written(&mut self, header: &BatchHeader, now: Timestamp) -> Appended {
        if self.epochs.history.assign(header.leader_epoch, header.base_offset) {
            self.epochs.changed();
        }
        self.segments.active.written(&self.files, header, now)
    }
}
