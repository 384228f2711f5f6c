//! One partition for one share group.
//!
//! ```text
//!   done ─────────▶│ taken │ done │ available │ taken │◀───────── never handed out
//!                start                               end
//!
//!   available ── acquire ──▶ taken ── accept ──────────────────────────────────────▶ done
//!       ▲                      │                                                      ▲
//!       └─ release, time-out ──┴── reject, the last delivery ──▶ archiving ── letter ─┘
//! ```
//!
//! Without a dead-letter topic a record skips archiving.

mod archiving;
#[cfg(test)]
mod tests;

use std::{collections::VecDeque, sync::Arc, time::Duration};

use semel_model::Offset;

pub use self::archiving::{Cause, Due};
use crate::share::progress::{Progress, Run};

/// A group's settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// `share.record.lock.duration.ms`: how long a record is its member's.
    pub lock: Duration,
    /// `share.delivery.count.limit`: how often a record is handed out before it is given up. 1 or more.
    pub deliveries: i16,
    /// `share.partition.max.record.locks`: offsets from the first open record on that may be handed out. 1 or more.
    pub window: i64,
    /// Whether records that are given up wait for their dead letters.
    pub has_dead_letters: bool,
}

/// A record batch in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Batch {
    /// Inclusive.
    pub first: Offset,
    /// Inclusive.
    pub last: Offset,
    /// False for one that compaction has emptied, and for an aborted transaction's records where the group reads committed records.
    pub is_for_members: bool,
}

/// How much a member asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// Offsets. 1 or more.
    pub records: i64,
    /// No more than that, also if a batch is parted for it (KIP-1206).
    pub is_exact: bool,
    /// Offsets after which one [`Acquired`] is to end with its batch; not if `is_exact`.
    pub run: i64,
    /// Whether it gets records of other partitions with these.
    pub has_others: bool,
}

/// Records that have become a member's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acquired {
    /// Inclusive.
    pub first: Offset,
    /// Inclusive.
    pub last: Offset,
    /// How often they were handed out, with this time.
    pub deliveries: i16,
}

/// What a member says of records that it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    /// Inclusive.
    pub first: Offset,
    /// Inclusive.
    pub last: Offset,
    /// Of each.
    pub verdict: Verdict,
}

/// What became of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It was accepted, or there is none at that offset.
    Done,
    /// Nobody is to try again.
    Reject,
    /// Somebody is to try again.
    Release,
    /// The member needs more time (KIP-1222).
    Renew,
}

/// Why acknowledgements were not taken. None of them is, then.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// `INVALID_REQUEST`.
    #[error(
        "acknowledgements must be in offset order, must not overlap, and must not go past the fetched records"
    )]
    InvalidRequest,
    /// `INVALID_RECORD_STATE`.
    #[error("the record at offset {0} is not acquired by this member: its lock may have expired")]
    InvalidRecordState(Offset),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Fate {
    Available { deliveries: i16 },
    Taken { member: Arc<str>, until: Duration, deliveries: i16 },
    // Its letter is due when the queue's version `since` is stored.
    Archiving { cause: Cause, since: u64, deliveries: i16 },
    Done,
}

/// Offsets from the end of the span before it up to `end` (exclusive).
#[derive(Clone, Debug)]
struct Span {
    end: Offset,
    fate: Fate,
}

/// What one member is being given.
struct Taking<'a> {
    member: &'a Arc<str>,
    until: Duration,
    /// What is left of it.
    wanted: Wanted,
    acquired: Vec<Acquired>,
}

/// Who has which record of a partition, and until when. Times are of a clock that never goes back.
#[derive(Clone, Debug)]
pub struct Queue {
    // Persisted.
    start: Offset,
    /// From `start` on, without a hole. Between calls the first is not done, and neighbours differ.
    spans: VecDeque<Span>,

    // In memory.
    limits: Limits,
    /// Counts the changes that are to be stored.
    version: u64,
    stored: u64,
    /// Nothing is handed out before this version is stored.
    trusted_from: u64,
}

impl Queue {
    /// Goes on from `runs` of a stored progress, with everything before `start` done.
    #[must_use]
    pub fn new(limits: Limits, start: Offset, runs: &[Run]) -> Self {
        let mut queue =
            Self { start, spans: VecDeque::new(), limits, version: 0, stored: 0, trusted_from: 0 };
        for run in runs {
            queue.extend(run.first, Fate::Available { deliveries: 0 });
            queue.extend(run.last.next(), limits.loaded(run));
        }
        queue.tidy();
        queue
    }

    /// A new leader's queue, from the stored progress. A group without a start begins at `first_offset`, which is stored before
    /// anything is handed out.
    ///
    /// Errors: those of `first_offset`.
    pub fn load<E>(
        limits: Limits,
        mut progress: Progress,
        log_end_offset: Offset,
        first_offset: impl FnOnce() -> Result<Offset, E>,
    ) -> Result<Self, E> {
        progress.cut_at(log_end_offset);
        let mut queue = Self::new(limits, progress.start.map_or_else(first_offset, Ok)?, &progress.runs);
        if progress.start.is_none() {
            queue.doubt();
        }
        Ok(queue)
    }

    /// The settings in force.
    #[must_use]
    pub const fn limits(&self) -> Limits {
        self.limits
    }

    /// Puts other settings in force, for what is handed out or comes back from now on.
    pub const fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Nothing more is handed out until the progress was stored once more: so a start that was just chosen is kept before
    /// anybody relies on it, and a queue whose group was reset meanwhile finds that out.
    pub const fn doubt(&mut self) {
        self.version += 1;
        self.trusted_from = self.version;
    }

    /// The version in which everything up to now is: acknowledgements count when it is stored.
    #[must_use]
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// What is to be stored, with its version; `None` if all is.
    #[must_use]
    pub fn unstored(&self) -> Option<(u64, Progress)> {
        (self.stored < self.version).then(|| (self.version, self.progress()))
    }

    /// That version is with the coordinator.
    pub fn stored(&mut self, version: u64) {
        self.stored = self.stored.max(version);
    }

    /// When the next lock runs out; `None`: nobody has a record.
    #[must_use]
    pub fn next_expiry(&self) -> Option<Duration> {
        let until = |span: &Span| match span.fate {
            Fate::Taken { until, .. } => Some(until),
            Fate::Available { .. } | Fate::Archiving { .. } | Fate::Done => None,
        };
        self.spans.iter().filter_map(until).min()
    }

    /// Takes records back whose locks have run out; whether there were any.
    pub fn expire(&mut self, now: Duration) -> bool {
        self.take_back(|_, until| until <= now)
    }

    /// Takes back all records of a member that has gone; whether it had any.
    pub fn release_all(&mut self, of: &str) -> bool {
        self.take_back(|member, _| member == of)
    }

    /// Where to read the log for somebody who asks now; `None`: there is no room for more.
    ///
    /// Records before `log_start` are gone: they are passed over, unless somebody has them.
    pub fn next_offset(&mut self, log_start: Offset) -> Option<Offset> {
        if self.stored < self.trusted_from {
            return None;
        }
        if self.start < log_start {
            self.pass_over(self.start, log_start);
            self.tidy();
        }
        let available = self.ranges().find(|(_, span)| matches!(span.fate, Fate::Available { .. }));
        available.map(|(first, _)| first).or_else(|| Some(self.end()).filter(|end| *end < self.horizon()))
    }

    /// Gives a member what is available in `batches`, which are those of the log from `from` on, in order; no more of them are
    /// looked at than are needed. Nothing, if all that they held was passed over: ask for the next offset again then.
    ///
    /// A record that makes its members fail must not take its neighbours along. So [suspects](Limits::is_suspect) are handed out
    /// apart from all others, in ever smaller parts of their batch, and for the last time one by one.
    pub fn acquire(
        &mut self,
        member: &Arc<str>,
        now: Duration,
        wanted: Wanted,
        from: Offset,
        batches: impl IntoIterator<Item = Batch>,
    ) -> Vec<Acquired> {
        let (mut taking, mut at) =
            (Taking { member, until: now + self.limits.lock, wanted, acquired: Vec::new() }, from);
        for batch in batches {
            // Compaction leaves offsets without records.
            self.pass_over(at, if batch.is_for_members { batch.first } else { batch.last.next() });
            self.advance();
            if batch.is_for_members {
                self.take(&mut taking, at, batch);
            }
            at = batch.last.next();
            if taking.wanted.records <= 0 || at >= self.horizon().max(self.end()) {
                break;
            }
        }
        self.tidy();
        taking.acquired
    }

    /// Takes what a member says, all or nothing. Records that are done and behind the start are not looked at, as in Kafka.
    ///
    /// Errors: [`Refused`].
    pub fn acknowledge(
        &mut self,
        member: &str,
        now: Duration,
        said: &[Acknowledgement],
    ) -> Result<(), Refused> {
        if said.iter().any(|one| one.first > one.last) || !said.is_sorted_by(|a, b| a.last < b.first) {
            return Err(Refused::InvalidRequest);
        }
        self.expire(now);
        // As in Kafka, the error is INVALID_RECORD_STATE instead if no record is in flight.
        if !self.spans.is_empty() && said.last().is_some_and(|one| one.last >= self.end()) {
            return Err(Refused::InvalidRequest);
        }
        for one in said.iter().filter(|one| one.last >= self.start) {
            let mut at = one.first.max(self.start);
            let mut spans = self.spans.range(self.spans.partition_point(|span| span.end <= at)..);
            while at <= one.last {
                match spans.next() {
                    Some(Span { end, fate: Fate::Taken { member: has, .. } }) if **has == *member => {
                        at = *end
                    }
                    Some(_) | None => return Err(Refused::InvalidRecordState(at)),
                }
            }
        }
        let (limits, version) = (self.limits, self.version + 1);
        for one in said {
            for span in self.cut(one.first, one.last.next()) {
                let Fate::Taken { until, deliveries, .. } = &mut span.fate else { continue };
                match one.verdict {
                    Verdict::Done => span.fate = Fate::Done,
                    Verdict::Reject => span.fate = limits.given_up(Cause::Rejected, *deliveries, version),
                    Verdict::Release => span.fate = limits.after(*deliveries, version),
                    Verdict::Renew => *until = now + limits.lock,
                }
            }
        }
        self.version += u64::from(said.iter().any(|one| one.verdict != Verdict::Renew));
        self.tidy();
        Ok(())
    }

    /// Makes available records of a batch a member's, from `from` on.
    fn take(&mut self, taking: &mut Taking<'_>, from: Offset, batch: Batch) {
        let Taking { member, until, wanted, acquired } = taking;
        let end = batch.last.next().min(self.horizon().max(self.end()));
        self.extend(end, Fate::Available { deliveries: 0 });
        let mut at = from.max(batch.first).max(self.start);
        while at < end && (wanted.records > 0 || !wanted.is_exact) {
            let span = &self.spans[self.spans.partition_point(|span| span.end <= at)];
            let mut upto = span.end.min(end);
            if let Fate::Available { deliveries } = span.fate {
                let deliveries = deliveries.saturating_add(1);
                if self.limits.is_suspect(deliveries) {
                    let is_alone = acquired.is_empty() && !wanted.has_others;
                    let most = if is_alone { self.limits.part_of(batch, deliveries) } else { 0 };
                    (wanted.records, wanted.is_exact) = (most.min(wanted.records).min(upto.since(at)), true);
                    if !is_alone {
                        return;
                    }
                }
                if wanted.is_exact {
                    upto = upto.min(at.plus(wanted.records));
                }
                for span in self.cut(at, upto) {
                    span.fate = Fate::Taken { member: Arc::clone(member), until: *until, deliveries };
                }
                wanted.records -= upto.since(at);
                let is_full = |last: &Acquired| {
                    at == batch.first && !wanted.is_exact && at.since(last.first) >= wanted.run
                };
                match acquired.last_mut() {
                    Some(last)
                        if last.last.next() == at && last.deliveries == deliveries && !is_full(last) =>
                    {
                        last.last = upto.plus(-1);
                    }
                    Some(_) | None => acquired.push(Acquired { first: at, last: upto.plus(-1), deliveries }),
                }
            }
            at = upto;
        }
    }

    fn take_back(&mut self, is_over: impl Fn(&str, Duration) -> bool) -> bool {
        let mut any = false;
        for span in &mut self.spans {
            if let Fate::Taken { member, until, deliveries } = &span.fate
                && is_over(member, *until)
            {
                span.fate = self.limits.after(*deliveries, self.version + 1);
                any = true;
            }
        }
        if any {
            self.version += 1;
            self.tidy();
        }
        any
    }

    /// The log has nothing for members in `first..end`.
    fn pass_over(&mut self, first: Offset, end: Offset) {
        if first >= end {
            return;
        }
        let mut is_news = end > self.end();
        self.extend(first, Fate::Available { deliveries: 0 });
        self.extend(end, Fate::Done);
        for span in self.cut(first, end).filter(|span| matches!(span.fate, Fate::Available { .. })) {
            span.fate = Fate::Done;
            is_news = true;
        }
        self.version += u64::from(is_news);
    }

    /// Exclusive.
    fn end(&self) -> Offset {
        self.spans.back().map_or(self.start, |span| span.end)
    }

    /// What lies here or behind is not handed out for the first time.
    fn horizon(&self) -> Offset {
        self.start.plus(self.limits.window)
    }

    fn extend(&mut self, end: Offset, fate: Fate) {
        if end > self.end() {
            self.spans.push_back(Span { end, fate });
        }
    }

    /// The spans of `first..end`, as far as there are any; those that reach over an edge are parted there.
    fn cut(&mut self, first: Offset, end: Offset) -> impl Iterator<Item = &mut Span> {
        let [from, to] = [first, end].map(|at| {
            let index = self.spans.partition_point(|span| span.end <= at);
            let begins = index.checked_sub(1).map_or(self.start, |before| self.spans[before].end);
            match self.spans.get(index) {
                Some(span) if begins < at => {
                    self.spans.insert(index, Span { end: at, fate: span.fate.clone() });
                    index + 1
                }
                Some(_) | None => index,
            }
        });
        self.spans.range_mut(from..to)
    }

    /// Each span with its first offset.
    fn ranges(&self) -> impl Iterator<Item = (Offset, &Span)> {
        std::iter::once(self.start).chain(self.spans.iter().map(|span| span.end)).zip(&self.spans)
    }

    fn advance(&mut self) {
        while let Some(span) = self.spans.pop_front_if(|span| span.fate == Fate::Done) {
            self.start = span.end;
        }
    }

    fn tidy(&mut self) {
        self.advance();
        let mut spans = Vec::from(std::mem::take(&mut self.spans));
        spans.dedup_by(|next, before| {
            let is_same = next.fate == before.fate;
            if is_same {
                before.end = next.end;
            }
            is_same
        });
        self.spans = spans.into();
    }

    fn progress(&self) -> Progress {
        let mut runs = Vec::<Run>::new();
        for (first, span) in self.ranges() {
            let (is_done, is_archiving, deliveries) = match span.fate {
                Fate::Available { deliveries } | Fate::Taken { deliveries, .. } => (false, false, deliveries),
                Fate::Archiving { deliveries, .. } => (false, true, deliveries),
                Fate::Done => (true, false, 0),
            };
            let next = Run { first, last: span.end.plus(-1), is_done, is_archiving, deliveries };
            match runs.last_mut() {
                Some(run) if (Run { first, last: next.last, ..*run }) == next => run.last = next.last,
                Some(_) | None => runs.push(next),
            }
        }
        Progress { start: Some(self.start), runs }
    }
}

impl Limits {
    /// The most that `window` may be.
    pub const WINDOW_MAX: usize = 10_000;

    /// Whether records that are handed out for the `deliveries`th time have used up half of their chances.
    #[must_use]
    pub fn is_suspect(self, deliveries: i16) -> bool {
        deliveries > self.trusted_deliveries()
    }

    fn trusted_deliveries(self) -> i16 {
        ((self.deliveries + 1) / 2).max(2)
    }

    /// How many suspects of a batch go together.
    fn part_of(self, batch: Batch, deliveries: i16) -> i64 {
        if deliveries >= self.deliveries {
            return 1;
        }
        let halvings = (deliveries - self.trusted_deliveries()).unsigned_abs();
        batch.last.next().since(batch.first).min(self.window).unbounded_shr(halvings.into()).max(1)
    }

    /// Of a record that has come back from its `deliveries`th member, in this version of its queue.
    const fn after(self, deliveries: i16, version: u64) -> Fate {
        if deliveries >= self.deliveries {
            self.given_up(Cause::DeliveryLimit, deliveries, version)
        } else {
            Fate::Available { deliveries }
        }
    }
}
