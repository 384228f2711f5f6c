//! How far a share group is in a partition, as it is stored.

use semel_model::Offset;

/// Kafka's `DeliveryState`. What was given up (4, archived) is read as done too.
const AVAILABLE: i8 = 0;
const ACKNOWLEDGED: i8 = 2;
const ARCHIVING: i8 = 3;

/// What a new leader must know. Who has a record is not part of it: those are handed out again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Everything before it is done with. `None`: `share.auto.offset.reset` has yet to say where to begin.
    pub start: Option<Offset>,
    /// Records from `start` on that were handed out, in order.
    pub runs: Vec<Run>,
}

/// Neighbouring records with one fate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// Inclusive.
    pub first: Offset,
    /// Inclusive.
    pub last: Offset,
    /// Whether nothing is left to do with them.
    pub is_done: bool,
    /// Whether they were given up, and wait for their dead letters. They are not done then, and are never handed out again.
    pub is_archiving: bool,
    /// How often they were handed out; 0 for those that are done.
    pub deliveries: i16,
}

impl Progress {
    /// Nothing was handed out from there on.
    #[must_use]
    pub const fn at(start: Option<Offset>) -> Self {
        Self { start, runs: Vec::new() }
    }

    /// From Kafka's fields: a start offset of -1 is none.
    #[must_use]
    pub fn of(start_offset: i64, runs: impl IntoIterator<Item = Run>) -> Self {
        Self { start: (start_offset >= 0).then_some(Offset(start_offset)), runs: runs.into_iter().collect() }
    }

    /// Kafka's field: -1 for none.
    #[must_use]
    pub fn start_offset(&self) -> i64 {
        self.start.map_or(-1, Offset::get)
    }

    /// Forgets what lies beyond a log's `end` (exclusive): after an unclean election other records get those offsets.
    pub fn cut_at(&mut self, end: Offset) {
        self.start = self.start.map(|start| start.min(end));
        self.runs.retain(|run| run.first < end);
        self.runs.iter_mut().for_each(|run| run.last = run.last.min(end.plus(-1)));
    }

    /// How many offsets before `end` (exclusive) are not done with; `None` without a start. Negative if the start is past `end`.
    #[must_use]
    pub fn lag(&self, end: Offset) -> Option<i64> {
        let done = self.runs.iter().filter(|run| run.is_done).map(|run| run.last.next().since(run.first));
        Some(end.since(self.start?).saturating_sub(done.fold(0, i64::saturating_add)))
    }
}

impl Run {
    /// From the fields of Kafka's `StateBatch`.
    #[must_use]
    pub const fn of(first_offset: i64, last_offset: i64, delivery_state: i8, delivery_count: i16) -> Self {
        Self {
            first: Offset(first_offset),
            last: Offset(last_offset),
            is_done: delivery_state >= ACKNOWLEDGED && delivery_state != ARCHIVING,
            is_archiving: delivery_state == ARCHIVING,
            deliveries: delivery_count,
        }
    }

    /// Kafka's `DeliveryState`.
    #[must_use]
    pub const fn delivery_state(&self) -> i8 {
        match (self.is_done, self.is_archiving) {
            (true, _) => ACKNOWLEDGED,
            (false, true) => ARCHIVING,
            (false, false) => AVAILABLE,
        }
    }
}
