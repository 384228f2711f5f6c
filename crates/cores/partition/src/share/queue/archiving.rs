//! Records that were given up, until their dead letters are written (KIP-1191).
//!
//! They stay in the window meanwhile. So a dead-letter topic that is down loses nothing, and stops the group after one window.

use semel_model::Offset;

use super::{Fate, Limits, Queue};
use crate::share::progress::Run;

/// Why a record was given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Its member has rejected it.
    Rejected,
    /// It was handed out as often as it may be.
    DeliveryLimit,
}

/// Neighbouring records whose dead letters are to be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Due {
    /// Inclusive.
    pub first: Offset,
    /// Inclusive.
    pub last: Offset,
    /// How often each was handed out.
    pub deliveries: i16,
    /// Why they were given up.
    pub cause: Cause,
}

impl Queue {
    /// How many records wait for their dead letters.
    #[must_use]
    pub fn archiving(&self) -> i64 {
        let waiting = self.ranges().filter(|(_, span)| matches!(span.fate, Fate::Archiving { .. }));
        waiting.map(|(first, span)| span.end.since(first)).sum()
    }

    /// The letters to write, in order. One is due only when the coordinator knows that its record was given up: otherwise the next
    /// leader could hand out a record that has a letter.
    #[must_use]
    pub fn due(&self) -> Vec<Due> {
        let due = self.ranges().filter_map(|(first, span)| match span.fate {
            Fate::Archiving { cause, since, deliveries } => {
                (since <= self.stored).then_some(Due { first, last: span.end.plus(-1), deliveries, cause })
            }
            Fate::Available { .. } | Fate::Taken { .. } | Fate::Done => None,
        });
        due.collect()
    }

    /// Of what [`due`](Self::due) gave, the letters before `end` (exclusive) are written: their records are done.
    pub fn archive(&mut self, due: &[Due], end: Offset) {
        for one in due.iter().filter(|one| one.first < end) {
            let spans = self.cut(one.first, one.last.next().min(end));
            spans
                .filter(|span| matches!(span.fate, Fate::Archiving { .. }))
                .for_each(|span| span.fate = Fate::Done);
        }
        self.version += 1;
        self.tidy();
    }
}

impl Limits {
    /// Of a record that is given up in the version `since` of its queue.
    pub(super) const fn given_up(self, cause: Cause, deliveries: i16, since: u64) -> Fate {
        if self.has_dead_letters { Fate::Archiving { cause, since, deliveries } } else { Fate::Done }
    }

    /// Of stored records. The cause is not stored: as in Kafka, it is taken from the count.
    pub(super) const fn loaded(self, run: &Run) -> Fate {
        let deliveries = run.deliveries;
        let cause = if deliveries >= self.deliveries { Cause::DeliveryLimit } else { Cause::Rejected };
        match (run.is_done, run.is_archiving) {
            (true, _) => Fate::Done,
            (false, true) => Fate::Archiving { cause, since: 0, deliveries },
            (false, false) => Fate::Available { deliveries },
        }
    }
}
