//! Why a partition makes no progress.

use std::time::Duration;

use semel_model::Offset;
use semel_record::BatchError;

/// For how long a finding must repeat. A replaced leader or a compaction between two reads can produce it once.
const CONFIRMED_AFTER: Duration = Duration::from_secs(5);

/// Part of the reason for each stop that a writer at the source causes after the cutover. Reasons are stored, so it must not change.
pub(crate) const SOURCE_WRITTEN: &str = "the source was written to after the cutover";

/// A step that failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// It may work the next time.
    #[error("{0}")]
    Retry(String),
    /// The logs differ, and the topic has to stop.
    #[error("{0}")]
    Diverged(String),
}

impl From<BatchError> for Fault {
    fn from(error: BatchError) -> Self {
        Self::Retry(format!("a batch cannot be read: {error}"))
    }
}

/// A finding about an offset, and since when it has repeated.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Suspicion(Option<(Offset, Duration)>);

impl Suspicion {
    pub(crate) fn is_confirmed(&mut self, about: Offset, now: Duration) -> bool {
        self.0.take_if(|(offset, _)| *offset != about);
        now >= self.0.get_or_insert((about, now)).1 + CONFIRMED_AFTER
    }

    pub(crate) fn raise(&mut self, about: Offset, now: Duration, reason: String) -> Fault {
        if self.is_confirmed(about, now) { Fault::Diverged(reason) } else { Fault::Retry(reason) }
    }

    pub(crate) const fn clear(&mut self) {
        self.0 = None;
    }

    pub(crate) fn clear_below(&mut self, end: Offset) {
        self.0.take_if(|(offset, _)| *offset < end);
    }
}
