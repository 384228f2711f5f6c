//! Whether a replica still has all that it has acknowledged.

use crate::{EpochEnd, Offset};

/// What is known of the end of a replica's log. Damaged batches before the end are a separate matter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completeness {
    /// It has all that it has acknowledged: it kept running, or was closed in order and its files agree.
    Complete,
    /// It was recovered after a crash and shows no loss. A damaged or stale last write cannot be told from an unfinished one, so it is
    /// complete unless its disk has a fault.
    Unverified,
    /// It was recovered after a crash, and its topic acknowledges records before they are on stable storage.
    Unsynced,
    /// There is evidence that it has lost records.
    Incomplete {
        /// The highest offset (exclusive) that it is known to have had as committed.
        high_watermark: Offset,
        /// The tip of the log that it had, if that is known.
        tip: Option<EpochEnd>,
    },
}

impl Completeness {
    /// Whether there is evidence that it has lost records.
    #[must_use]
    pub const fn is_incomplete(self) -> bool {
        matches!(self, Self::Incomplete { .. })
    }
}
