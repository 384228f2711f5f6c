//! A replica with its log: what [`partition`](semel_partition) decides is done to what [`log`](semel_log) keeps, in one
//! step each.
//!
//! Both alone know nothing of the other; whoever holds both must keep them in step, and that is written here once: for the
//! broker, which puts a [`Store`] behind a lock, and for the simulator, which runs the same code on a disk that fails.
//!
//! It must never wait, or sync on the hot path (a ticket is synced by the caller, without its lock).
//!
//! Invariants:
//! - `replica` and `log` agree on where the log starts and ends, after each call;
//! - what readers of committed records must be told of an aborted transaction is noted before anybody can read it;
//! - a follower's log is its leader's up to its end, or is cut until it is, before a batch is taken.
//!
//! Start with [`ClosedLog::open`], then [`Store::write`] (a leader's) and [`follow`] (a follower's). What leads to a write is in
//! [`produced`] (clients' batches) and [`coordinated`] (those of coordinators); [`read`] is a consumer's fetch. Reads and writes check
//! the [`invariants`] of offsets, in production too.

mod checkpoints;
mod closed;
mod compaction;
pub mod coordinated;
mod delete_records;
mod error_code;
mod feed;
pub mod first_copy;
pub mod follow;
mod instances;
pub mod invariants;
mod key_snapshot;
mod keys;
mod lifecycle;
mod mirrored;
mod once;
pub mod produced;
pub mod read;
mod recovery;
pub mod scheduler;
#[cfg(test)]
mod testing;
mod tiered;

use std::sync::Arc;

pub use checkpoints::Checkpoints;
pub use closed::{ClosedLog, History, OpenError, Opening};
pub use coordinated::{Coordinated, Ending, Refusal, ToWrite};
pub use delete_records::DeleteRecordsError;
pub use error_code::{append_error_code, batch_error_code, read_error_code};
pub use feed::Fed;
pub use first_copy::Standing;
pub use follow::FollowError;
pub use lifecycle::Health;
pub use produced::{Claim, Protocol};
use semel_env::Disk;
use semel_log::{
    AbortedTransaction, AppendError, FlushTicket, Journal, JournalTicket, LogDir, PartitionLog, ProducersAt,
    ReadError, StorageError,
};
use semel_metadata::mirror::MirrorRole;
use semel_model::{BrokerId, Offset, Timestamp};
use semel_partition::{Applied, Config, Durability, RecoveredLog, Replica, acks::WaitError};
use semel_record::ControlRecord;

/// How far back before a producer snapshot batches are read, for what it lacks: see [`Replica::recall`].
const RECALL_BYTES: u32 = 4 << 20;

/// One replica as it lies on one disk.
#[derive(Debug)]
pub struct Store<D: Disk> {
    /// What decides.
    pub replica: Replica,
    /// What is kept.
    pub log: PartitionLog<D>,
}

/// What was appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// The log's end after it (exclusive).
    pub log_end_offset: Offset,
    /// Set if the high watermark moved.
    pub high_watermark: Option<Offset>,
}

/// How a log's appends become durable.
#[derive(Debug)]
pub enum Commit<D: Disk> {
    /// They are, or the log has failed.
    Nothing,
    /// By the directory's journal.
    Journal(JournalTicket<D>),
    /// By a [sync](Store::flush_ticket) of its own.
    Sync,
}

/// A ticket from before its log was cut, compacted or moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StaleTicket;

/// Why nothing was appended.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// The log is as it was, or refuses everything.
    #[error(transparent)]
    Append(#[from] AppendError),
    /// An abort marker is in the log, but readers would take its transaction for a committed one: the replica is offline
    /// until the log is opened again, which builds the index from the marker.
    #[error("cannot record an aborted transaction")]
    Aborted(#[source] StorageError),
}

impl WriteError {
    /// The disk's error, if it refused.
    #[must_use]
    pub const fn storage(&self) -> Option<&StorageError> {
        match self {
            Self::Append(AppendError::Storage(cause)) | Self::Aborted(cause) => Some(cause),
            Self::Append(_) => None,
        }
    }

    /// The error for appends that wait for the high watermark, if they can't be acknowledged any more.
    #[must_use]
    pub const fn pending_acks(&self) -> Option<WaitError> {
        match self {
            Self::Aborted(_) => Some(WaitError::Storage),
            Self::Append(_) => None,
        }
    }
}

impl<D: Disk> Store<D> {
    /// The replica of a log that was just opened and recovered, without a role yet. `high_watermark` is that of the last checkpoint.
    pub fn open(
        mirror: MirrorRole,
        broker: BrokerId,
        config: Config,
        log: PartitionLog<D>,
        high_watermark: Offset,
        now: Timestamp,
    ) -> Result<Self, ReadError> {
        let recovered = RecoveredLog {
            log_start_offset: log.log_start_offset(),
            log_end_offset: log.log_end_offset(),
            high_watermark,
            flushed_end: log.durable_end(),
        };
        let mut replica = Replica::recovered(broker, config, recovered, &[], now);
        replica.set_mirror_role(mirror);
        let mut store = Self { replica, log };
        let snapshot = store.remember_producers(now)?;
        // That of a roll was lost in a crash, and the segments that stood in for it will not stay.
        if store.log.segments().last().is_some_and(|active| snapshot < active) {
            match store.log.snapshot_producers(&store.replica.snapshot_rows()) {
                Err(error) if error.is_disk_full() => {}
                written => written?,
            }
        }
        Ok(store)
    }

    /// Builds the producers' table from the log: after an opening or a truncation. Returns the offset of the snapshot that it began with.
    fn remember_producers(&mut self, now: Timestamp) -> Result<Offset, ReadError> {
        let Self { replica, log } = self;
        let ProducersAt { entries, offset } = log.producers();
        replica.reload(&entries, now);
        for header in log.headers_before(offset, RECALL_BYTES)?.iter().rev() {
            replica.recall(header);
        }
        log.replay(offset, &mut |header, control| {
            let marker = match &control {
                Some(ControlRecord::EndTransaction(marker)) => Some(marker),
                _ => None,
            };
            replica.replay(header, marker, now);
        })?;
        Ok(offset)
    }

    /// Appends a batch that the replica has just checked, where and under the leadership that it said.
    ///
    /// A broken invariant is reported as [`AppendError::LogFailed`].
    pub fn write(&mut self, to: ToWrite<'_>) -> Result<Written, WriteError> {
        let ToWrite { batch, marker, keys, base_offset, leader_epoch, now, awaits_commit } = to;
        let marker = marker.filter(|_| keys.is_none());
        self.enforce(self.check_before_write(base_offset)).map_err(|_| AppendError::LogFailed)?;
        self.align_keys().map_err(AppendError::from)?;
        let Self { replica, log } = self;
        log.defer_appends(awaits_commit && replica.config().durability == Durability::Fsync);
        let producers = || replica.snapshot_rows();
        let appended = log.append(batch, keys, base_offset, leader_epoch, now, &producers)?;
        let applied = replica.apply(&batch.header.stamped(base_offset, leader_epoch), marker, now);
        self.note_aborted(&applied)?;
        self.enforce_invariants().map_err(|_| AppendError::LogFailed)?;
        Ok(Written { log_end_offset: appended.log_end_offset, high_watermark: applied.high_watermark })
    }

    fn note_aborted(&mut self, applied: &Applied) -> Result<(), WriteError> {
        let Some(aborted) = applied.completed.filter(|transaction| transaction.aborted) else {
            return Ok(());
        };
        let noted = self.log.append_aborted(&AbortedTransaction {
            producer_id: aborted.producer_id,
            first_offset: aborted.first_offset,
            last_offset: aborted.last_offset,
            last_stable_offset: aborted.last_stable_offset,
        });
        noted.map_err(|error| {
            self.replica.go_offline();
            WriteError::Aborted(error)
        })
    }

    /// What to sync, if there is anything. After a sync that failed there is not: a later one may claim success for pages that
    /// are gone.
    #[must_use]
    pub fn flush_ticket(&self) -> Option<FlushTicket<D>> {
        (!self.log.has_failed() && self.log.needs_flush()).then(|| self.log.flush_ticket())
    }

    /// Takes note of how the sync of a ticket ended; `Some` if the high watermark moved with it.
    ///
    /// Errors: that of the sync. Unless only descriptors were lacking, the log has failed then, and so has `dir`: the system
    /// reports a lost page once.
    pub fn synced(
        &mut self,
        dir: &LogDir<D>,
        ticket: &FlushTicket<D>,
        outcome: Result<(), StorageError>,
    ) -> Result<Option<Offset>, StorageError> {
        if let Err(error) = outcome {
            if !error.lacks_descriptors() {
                self.log.mark_failed();
                dir.fail(&error);
            }
            return Err(error);
        }
        Ok(self.flushed(ticket))
    }

    /// Takes note of a ticket that was synced, unless the log has failed meanwhile; `Some` if the high watermark moved with it.
    pub fn flushed(&mut self, ticket: &FlushTicket<D>) -> Option<Offset> {
        if self.log.has_failed() {
            return None;
        }
        self.log.flushed(ticket);
        self.durable_end_moved()
    }

    /// What a commit of the journal has to do for this log.
    #[must_use]
    pub fn commit(&self, journal: &Arc<Journal<D>>) -> Commit<D> {
        if self.log.has_failed() || self.log.durable_end() >= self.log.log_end_offset() {
            return Commit::Nothing;
        }
        self.log.journal_ticket(journal).map_or(Commit::Sync, Commit::Journal)
    }

    /// Takes note of a ticket that the journal has committed; `Some` if the high watermark moved with it.
    ///
    /// Errors: the ticket is stale, and the log has to be synced.
    pub fn journaled(&mut self, ticket: &JournalTicket<D>) -> Result<Option<Offset>, StaleTicket> {
        if self.log.has_failed() || !self.log.journaled(ticket) {
            return Err(StaleTicket);
        }
        Ok(self.durable_end_moved())
    }

    fn durable_end_moved(&mut self) -> Option<Offset> {
        let moved = self.replica.flushed(self.log.durable_end());
        self.enforce_invariants().ok().and(moved)
    }
}
