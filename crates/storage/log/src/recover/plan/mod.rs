//! What recovery decides. Nothing here has a disk: facts go in, and steps come out.

mod directory;
mod tail;
#[cfg(test)]
mod tests;

use std::{
    ops::Range,
    path::{Path, PathBuf},
};

use semel_model::{Offset, OffsetRange};

use crate::{
    corrupt::add_range,
    epoch_file::{EpochFile, StoredEpochs},
    recover::{Known, Recovery},
    seal::Seals,
    snapshot_seal::{IntactSnapshot, ProducerSnapshots},
    truncation_note::Truncated,
};

pub(super) use directory::heads;
pub(super) use tail::{Ending, TxnRepair};

/// One change to a log's directory. Paths are relative to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Remove(PathBuf),
    /// Creates an empty file.
    Create(PathBuf),
    SyncDir,
    /// Renames a segment that this replica did not write.
    SetAside(Offset),
    /// Renames a segment that follows a torn one.
    Delete(Offset),
    /// Cuts a segment to a size.
    Truncate(Offset, u32),
    /// Writes these bytes of a segment again as they are, so that the next sync covers them.
    WriteAgain(Offset, Range<u32>),
    RestoreSnapshot(IntactSnapshot),
    /// Stores the list of damage up to this range.
    NoteCorrupt(OffsetRange),
}

/// A segment of the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Found {
    pub base_offset: Offset,
    pub size: u32,
}

/// The steps that are still to be applied, and the log as it is after them.
#[derive(Debug)]
pub(crate) struct Plan {
    /// In an order that is safe if a crash ends it anywhere.
    pub steps: Vec<Step>,
    /// The steps that follow once all that is kept is synced.
    pub after_sync: Vec<Step>,
    /// The checkpoints, corrected by `truncated`.
    pub known: Known,
    pub truncated: Option<Truncated>,
    pub segments: Vec<Found>,
    /// The segments behind a torn one, last first.
    pub dropped: Vec<Offset>,
    pub seals: Seals,
    pub snapshots: ProducerSnapshots,
    pub epochs: EpochFile,
    pub stored_epochs: StoredEpochs,
    pub corrupt: Vec<OffsetRange>,
    /// The damage that earlier processes noted; `None` if their list is damaged itself.
    pub noted: Option<Vec<OffsetRange>>,
    pub has_keys: bool,
    pub txn_repair: TxnRepair,
    /// The next offset to be given: behind the last valid batch, and behind any damage there.
    pub end_offset: Offset,
    pub recovery: Recovery,
}

impl Plan {
    pub(crate) fn is_clean(&self) -> bool {
        self.known.clean && self.known.recovery_point.is_some()
    }

    /// Whether the log was closed at its recovery point, so that bytes behind it stand for no offsets.
    pub(crate) fn is_end_known(&self) -> bool {
        self.is_clean() && self.seals.is_enabled
    }

    /// Everything below was on stable storage. Without a recovery point only the last segment's tail may be taken for torn.
    pub(crate) fn promised(&self) -> Offset {
        let last_base = self.segments.last().map_or(self.end_offset, |last| last.base_offset);
        self.known.recovery_point.unwrap_or(last_base)
    }

    /// Whether the history is known to be right below the recovery point: a batch that disagrees is damaged then.
    pub(crate) fn are_epochs_sealed(&self) -> bool {
        self.stored_epochs == StoredEpochs::Sealed
    }

    pub(crate) fn has_damage_from(&self, offset: Offset) -> bool {
        self.corrupt.iter().any(|range| range.end > offset)
    }

    fn note_corrupt(&mut self, range: OffsetRange) {
        if add_range(&mut self.corrupt, range) {
            self.steps.push(Step::NoteCorrupt(range));
        }
    }
}

/// The directory that a step's path is relative to.
fn here() -> &'static Path {
    Path::new("")
}
