//! Opening a log, whatever the last process left of it.
//!
//! What counts is what was promised: below the recovery point everything was on stable storage, so damage there is
//! reported and never served, nothing is cut, and the log goes on behind it: no offset is given twice. From the recovery
//! point on batches may be torn, and the log ends at the last whole valid one that follows without a gap; but for damage
//! that a read had noted, behind which appends went on, and for damage that [no crash explains](crate::torn).
//!
//! [`gather`] only reads, [`plan`] decides without a disk, and [`apply`] writes. They run twice: for the directory, which settles what the
//! segments are, and then for the batches at the log's end. Before them, what was already decided is redone: the journal is replayed, and
//! an interrupted compaction is finished. After them, [`verify`] scrubs what is in doubt.

mod apply;
mod gather;
mod plan;
mod verify;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::take,
    path::PathBuf,
};

use semel_env::Disk;
use semel_model::{Offset, OffsetRange, Timestamp};

use crate::{
    cleaner,
    config::Config,
    epoch_file::StoredEpochs,
    error::{ReadError, StorageError},
    files::LogFiles,
    partition::PartitionLog,
    recover::plan::Plan,
    snapshot_seal,
};

/// What the directory's checkpoints say about a log that is opened.
#[derive(Clone, Copy, Debug)]
pub struct Known {
    /// Everything below was on stable storage. `None` if that is not known: then everything is read, and nothing but
    /// the last segment's tail is cut.
    pub recovery_point: Option<Offset>,
    /// The log's start, as DeleteRecords may have moved it; zero if nothing is known.
    pub log_start_offset: Offset,
    /// Whether the last process ended the log properly ([`PartitionLog::close`]).
    pub clean: bool,
}

/// What was found and done when a log was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    /// Bytes after the last whole valid batch that were cut off: a torn tail.
    pub truncated_bytes: u64,
    /// Whole valid batches that were cut with them, as they stood after a torn one; they were never promised.
    pub truncated_batches: u64,
    /// Segments after a torn one that were dropped with it.
    pub dropped_segments: usize,
    /// Segments whose indexes were missing or not what the log says, and were built again.
    pub rebuilt_indexes: usize,
    /// Offsets that are damaged, found now or earlier. Nothing of them was deleted; they are never served.
    pub corrupt: Vec<OffsetRange>,
    /// Offsets that were on stable storage and are gone from the log's end. Among `corrupt` too, and the log goes on
    /// behind them; unless there was no segment at all, then it begins anew.
    pub lost: Option<OffsetRange>,
    /// Whether an interrupted compaction was carried to its end.
    pub finished_compaction: bool,
    /// Bytes of batches that were read to check them.
    pub checked_bytes: u64,
}

impl Default for Known {
    fn default() -> Self {
        Self { recovery_point: None, log_start_offset: Offset::ZERO, clean: false }
    }
}

/// The options of [`PartitionLog::open`].
#[derive(Clone, Copy, Debug)]
pub struct OpenOptions {
    /// What the checkpoints say.
    pub known: Known,
    /// Whether the log is known to have started at `known.log_start_offset`, which Kafka's checkpoint does not tell. Then its first
    /// segments are missed even if every seal is gone.
    pub is_start_exact: bool,
}

impl<D: Disk> PartitionLog<D> {
    /// Opens the log in `dir`, which must exist; an empty one becomes an empty log.
    ///
    /// After an unclean stop, what follows the recovery point is read and checked, the rest of a torn batch is cut,
    /// and all that is kept is synced before this returns, so that what a reader sees after a crash it also sees after
    /// the next. A cleanly closed log costs a small read of each segment, and a few of the last.
    /// Errors: [`ReadError::Storage`] only.
    pub fn open(
        disk: D,
        dir: PathBuf,
        config: Config,
        options: OpenOptions,
        now: Timestamp,
    ) -> Result<(Self, Recovery), ReadError> {
        let finished_compaction = cleaner::finish_swap(&disk, &dir)?;
        let files = LogFiles::new(disk, dir);

        let listing = gather::directory(&files, options.known)?;
        if let Some(below) = listing.snapshots.lost_below {
            snapshot_seal::report_lost(&files.dir, below);
        }
        let mut plan = Plan::new(listing, options);
        apply::steps(&files, take(&mut plan.steps), &plan.corrupt, &BTreeMap::new())?;
        if plan.stored_epochs == StoredEpochs::Damaged {
            tracing::warn!(log = %files.dir.display(), "rebuilding a damaged leader-epoch-checkpoint");
        }

        let mut tail = gather::tail(&files, &config, &plan)?;
        plan.tail(&tail.segments.values().map(|segment| &segment.scan).collect::<Vec<_>>());
        // What else has to be read depends on where the log ends.
        plan.epochs.history =
            if tail.are_epochs_stale { gather::epochs(&files, &plan)? } else { tail.epochs };
        plan.epochs.is_dirty |= tail.has_new_epochs;
        let mut txn = None;
        if let Some(last) = tail.segments.values_mut().next_back() {
            txn = files.open_txn_index(last.scan.base_offset);
            plan.aborted(gather::aborted(&files, &plan, last, txn.as_ref())?);
            last.indexed.tally.digest = plan.active(&last.scan, last.indexed.tally.digest);
        }
        plan.end();
        let mut log = apply::log(files, config, &mut plan, &mut tail.segments, txn, now)?;

        plan.recovery.rebuilt_indexes = tail.rebuilt_indexes;
        verify::run(&mut log, &mut plan, tail.segments, now)?;
        Ok((log, Recovery { finished_compaction, checked_bytes: tail.checked_bytes, ..plan.recovery }))
    }
}

/// The part of recovery that has to precede a journal replay: sets aside the segments that contradict their head seals.
pub(crate) fn set_foreign_aside(
    files: &LogFiles<impl Disk>,
    names: &BTreeSet<String>,
) -> Result<(), StorageError> {
    let mut steps = Vec::new();
    plan::heads(&gather::heads(files, names), &mut steps);
    apply::steps(files, steps, &[], &BTreeMap::new())
}
