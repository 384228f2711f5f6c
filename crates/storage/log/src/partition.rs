//! The log of one partition: its state and what every operation shares.

use std::{
    io,
    path::Path,
    sync::{Arc, OnceLock, atomic::Ordering},
};

use semel_env::Disk;
use semel_model::{LeaderEpoch, Offset, OffsetRange, ReaderHold, Timestamp};
use semel_record::ProducerSnapshotEntry;

use crate::{
    active::Active,
    config::Config,
    digests,
    epoch_file::EpochFile,
    error::StorageError,
    files::LogFiles,
    flush::{Durability, Unsynced},
    hold::Holder,
    keys::Keys,
    segments::{Closed, LogSegments},
    truncation_note::TruncationNote,
};

/// What the producers' table is at the moment a segment is closed; asked for only then.
pub type ProducersNow<'a> = &'a dyn Fn() -> Vec<ProducerSnapshotEntry>;

/// The log of one partition on one disk. Synchronous: its owner decides on which thread it runs, and holds it in one
/// hand for everything that takes `&mut self`.
///
/// `log_start_offset ≤ log_end_offset` and `flushed_end ≤ log_end_offset`; batches lie in segments in the order of
/// their offsets.
#[derive(Debug)]
pub struct PartitionLog<D: Disk> {
    pub(crate) files: Arc<LogFiles<D>>,
    pub(crate) config: Config,
    // Persisted.
    pub(crate) segments: LogSegments<D>,
    pub(crate) epochs: EpochFile,
    pub(crate) keys: Keys<D>,
    pub(crate) truncation: TruncationNote,
    // In memory; the owner writes their offsets to the directory's checkpoints.
    pub(crate) log_start_offset: Offset,
    pub(crate) cleaned_to: Offset,
    pub(crate) durability: Durability<D>,
    // In memory.
    pub(crate) holder: Holder<D>,
    pub(crate) awaits_checkpoint: bool,
    pub(crate) reader_hold: ReaderHold,
}

impl<D: Disk> PartitionLog<D> {
    /// Where its files are.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.files.dir
    }

    /// The settings in force.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Puts other settings in force, for what is written from now on. They must have passed [`Config::validate`].
    pub fn set_config(&mut self, config: Config) {
        self.segments.active.tally.interval_bytes = config.index_interval_bytes;
        self.config = config;
    }

    /// The first offset there is (inclusive).
    #[must_use]
    pub fn log_start_offset(&self) -> Offset {
        self.log_start_offset
    }

    /// The offset that the next record will get (exclusive end).
    #[must_use]
    pub fn log_end_offset(&self) -> Offset {
        self.segments.end_offset()
    }

    /// Everything below is on stable storage (exclusive end): the recovery point.
    #[must_use]
    pub fn flushed_end(&self) -> Offset {
        self.durability.flushed_end
    }

    /// Everything below was compacted (exclusive end): `cleaner-offset-checkpoint`.
    #[must_use]
    pub fn cleaned_to(&self) -> Offset {
        self.cleaned_to
    }

    /// Tells the log what the directory's `cleaner-offset-checkpoint` says about it.
    pub fn set_cleaned_to(&mut self, offset: Offset) {
        self.cleaned_to = offset;
    }

    /// The latest leader epoch in the log; [`LeaderEpoch::NONE`] if there is none.
    #[must_use]
    pub fn latest_epoch(&self) -> LeaderEpoch {
        self.epochs.history.latest().map_or(LeaderEpoch::NONE, |entry| entry.leader_epoch)
    }

    /// How many segments there are, the active one included.
    #[must_use]
    pub fn segment_count(&self) -> usize {
        self.segments.closed.len() + 1
    }

    /// Of all batches, in bytes; indexes are not counted, as in Kafka.
    #[must_use]
    pub fn size_in_bytes(&self) -> u64 {
        self.segments.closed.values().map(|segment| u64::from(segment.size)).sum::<u64>()
            + u64::from(self.segments.active.size)
    }

    /// The base offsets of all segments, oldest first.
    pub fn segments(&self) -> impl Iterator<Item = Offset> + '_ {
        self.segments.bases()
    }

    /// Offsets whose stored bytes are damaged; reads of them answer [`ReadError::Corrupt`](crate::ReadError::Corrupt).
    #[must_use]
    pub fn corrupt_ranges(&self) -> Vec<OffsetRange> {
        self.segments.corrupt.ranges()
    }

    /// Whether an earlier failure left files in a state that only opening the log again can mend.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.files.has_failed()
    }

    /// Refuses appends from now on: for an owner whose sync failed, after which no later sync can be trusted.
    pub fn mark_failed(&mut self) {
        self.files.fail();
    }

    /// Says whether the directory's checkpoint may lack this log, as it does a new one. Meanwhile a segment is synced before the
    /// next begins: a start without a recovery point can't tell a hole between segments from one that compaction left.
    pub const fn set_awaits_checkpoint(&mut self, awaits: bool) {
        self.awaits_checkpoint = awaits;
    }

    /// Closes the active segment and goes on in a new one; nothing happens if it is empty.
    ///
    /// The producers' table as of now is written beside the new segment, so that a start need not read older ones.
    /// On an error the log goes on in the old segment.
    pub fn roll(&mut self, now: Timestamp, producers: ProducersNow<'_>) -> Result<(), StorageError> {
        if self.segments.active.size == 0 {
            return Ok(());
        }
        if self.awaits_checkpoint {
            self.flush_ticket().sync().inspect_err(|error| self.files.sync_failed(error))?;
        }
        let next_base = self.log_end_offset();
        self.segments.active.finish_indexes(&self.files.disk)?;
        self.segments.active.release(&self.files)?;
        let needs_copy = self.segments.may_lack_batches(&self.config);
        self.segments.snapshots.roll(&self.files, next_base, producers, needs_copy)?;
        // First: a closed segment must never have the seal of an earlier state.
        self.segments.seal_active()?;
        let next = Active::create(&self.files, next_base, &self.config, now)?;
        self.files.changed();
        self.segments.active.write_back_if_unlinked(&self.files);
        self.replace_active(next);
        self.segments.remove_stray_snapshots();
        Ok(())
    }

    /// Makes `next` the active segment and what was active a closed one.
    pub(crate) fn replace_active(&mut self, next: Active<D>) {
        self.holder.extend(&self.segments.active);
        self.segments.damaged_active.store(false, Ordering::Release);
        let old = std::mem::replace(&mut self.segments.active, next);
        if self.durability.flushed_end < old.tally.next_offset || old.txn_unsynced {
            self.durability.unsynced.push(Unsynced {
                end_offset: old.tally.next_offset,
                file: old.file,
                txn: old.txn_unsynced.then(|| old.txn.shared_file()).flatten(),
            });
        }
        let closed = Closed {
            digests: digests::store(&self.files, &self.segments.seals, old.base_offset, &old.digests.entries),
            size: old.size,
            max: OnceLock::from(old.tally.max),
            has_aborted: OnceLock::from(old.txn.count() > 0),
        };
        self.segments.closed.insert(old.base_offset, closed);
    }

    /// Writes the producers' table as of now, so that a start after a crash replays only what follows. For an owner that
    /// writes its checkpoints; rolling and closing do it by themselves.
    pub fn snapshot_producers(&mut self, producers: &[ProducerSnapshotEntry]) -> Result<(), StorageError> {
        let (end, needs_copy) = (self.log_end_offset(), self.segments.may_lack_batches(&self.config));
        self.segments.snapshots.write(&self.files, end, producers, needs_copy)?;
        self.segments.remove_stray_snapshots();
        Ok(())
    }

    /// Notes that `leader_epoch` writes from the log's end on, on stable storage when this returns: what a new leader
    /// does before it answers followers. Nothing happens if the epoch is not newer than the latest.
    pub fn assign_epoch(&mut self, leader_epoch: LeaderEpoch) -> Result<(), StorageError> {
        if self.epochs.history.assign(leader_epoch, self.log_end_offset()) {
            self.epochs.write(&self.files)
        } else {
            Ok(())
        }
    }

    /// Ends the log for a clean stop: indexes complete, everything on stable storage, and the producers' table
    /// written, so that the next start reads no batches. Nothing may be appended afterwards.
    ///
    /// A log that has failed is not closed but left for recovery: a sync that now succeeds says nothing of the pages
    /// that an earlier one lost.
    pub fn close(&mut self, producers: &[ProducerSnapshotEntry]) -> Result<(), StorageError> {
        if self.files.has_failed() {
            return Err(StorageError::new("close", &self.files.dir, io::Error::other("the log has failed")));
        }
        self.segments.active.write_back_if_unlinked(&self.files);
        self.segments.active.finish_indexes(&self.files.disk)?;
        self.segments.active.release(&self.files)?;
        self.segments.seal_active()?;
        self.snapshot_producers(producers)?;
        // A flush does without it on a full disk; a start after a clean stop does not look for epochs in the batches.
        if self.epochs.is_behind() {
            self.epochs.write(&self.files)?;
        }
        self.flush()?;
        if let Some(end) = self.segments.active.digest_at_end() {
            self.note_synced_digest(end, false);
        }
        self.keys.seal_to_close(self.log_end_offset())
    }

    /// Has the log seal its files from now on, also after later starts. A log from before there were seals gets its first ones.
    pub fn enable_seals(&mut self) {
        if !std::mem::replace(&mut self.segments.seals.is_enabled, true) {
            self.segments.snapshots.is_sealed = true;
            self.segments.repair_snapshot_copy(&self.config);
        }
        let first_base =
            self.segments.bases().next().max(self.segments.seals.first_base).unwrap_or(Offset::ZERO);
        // The next checkpoint names the start too.
        let _ = self.segments.seals.seal_first(&self.files, first_base);
        let last_base = self.segments.active.base_offset.plus(-i64::from(self.segments.active.size == 0));
        if self.segments.seals.last_base.is_none_or(|sealed| sealed < last_base) {
            // The next segment's first append tries again.
            let _ = self.segments.seals.seal_last(&self.files, last_base);
        }
        self.epochs.enable_seal(&self.files);
    }

    /// Removes files of deleted segments whose delay has passed; how many.
    pub fn remove_due(&mut self, now: Timestamp) -> Result<usize, StorageError> {
        self.segments.remove_due(now)
    }
}
