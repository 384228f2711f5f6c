//! The records of a batch that must not be stored unless the broker checks their idempotency keys.

use std::ops::Range;

/// Numbers of records in a batch, as ascending runs. It is empty, and allocates nothing, for a producer without keys.
#[derive(Clone, Debug, Default)]
pub(super) struct Keyed(Vec<Range<u32>>);

impl Keyed {
    /// Adds a record that lies behind all others.
    pub(super) fn push(&mut self, index: u32) {
        match self.0.last_mut() {
            Some(run) if run.end == index => run.end += 1,
            _ => self.0.push(index..index + 1),
        }
    }

    /// Those among `count` records from `first` on.
    pub(super) fn within(&self, first: u32, count: u32) -> Self {
        let clipped = self.0.iter().map(|run| run.start.max(first)..run.end.min(first + count));
        Self(clipped.filter(|run| !run.is_empty()).collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn count(&self) -> u32 {
        self.0.iter().map(|run| run.end - run.start).sum()
    }
}
