//! The records of a Process stream, which are answered one by one and in any order.
//!
//! ```text
//!  waiting for its key ──▶ ready ──▶ delivered ──▶ done: outputs or a dead letter ──▶ committed
//!                            ▲           │ failed
//!                            └─ delayed ◀┘
//! ```
//!
//! Outputs wait until all earlier records of their partition are done. So the group's offset alone says what was processed, and any
//! consumer can continue from it. The offset's metadata holds only counts of failures, and losing it costs only further attempts.
//!
//! Times are durations since the Unix epoch, and never go back within a stream.

mod answers;
mod cause;
mod commit;
mod failures;
#[cfg(test)]
mod tests;
mod window;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use semel_model::{Offset, TopicPartition};

pub use self::{
    answers::{Retry, Stale, Unresponsive},
    cause::cause_of,
    commit::{Blame, Position},
};
use self::{
    commit::Commits,
    failures::{Cause, Failures},
    window::{Entry, State, Window},
};

/// The longest extension.
pub const WAIT_MAX: Duration = Duration::from_secs(3600);
/// The longest delay that a request can express.
pub const DELAY_MAX: Duration = Duration::from_millis(i32::MAX as u64);
/// A partition admits no records while it holds this many bytes of records and outputs.
const WINDOW_BYTES_MAX: usize = 16 << 20;

/// A record's partition and offset.
type At = (TopicPartition, Offset);

/// The limits of one stream.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// Unanswered deliveries.
    pub max_in_flight: usize,
    /// Uncommitted records of each partition.
    pub max_uncommitted: usize,
    /// How long a delivery may stay unanswered.
    pub ack_timeout: Duration,
    /// Failures until a record is dead-lettered; `None` without a dead-letter topic.
    pub max_attempts: Option<u32>,
}

impl Config {
    /// How long extended deliveries may delay the reassignment of their partition.
    pub fn revocation_timeout(&self) -> Duration {
        self.ack_timeout.max(Duration::from_secs(300))
    }
}

/// A record or its outputs. The queue needs only their size.
pub trait Payload {
    /// The memory that it takes.
    fn bytes(&self) -> usize;
}

/// What is committed for a record.
#[derive(Debug, PartialEq, Eq)]
pub enum Outcome<O> {
    /// Those of its acknowledgement.
    Outputs(O),
    /// A copy of it.
    DeadLetter {
        /// Its failed deliveries.
        attempts: u32,
        /// Why the last one failed.
        error: String,
    },
}

/// One attempt to process a record.
#[derive(Debug)]
pub struct Delivery<'a, R> {
    /// Names it in answers.
    pub id: u64,
    /// The record's partition.
    pub partition: TopicPartition,
    /// The record.
    pub record: &'a R,
    /// 1, plus the record's failed deliveries.
    pub count: u32,
}

/// The uncommitted records of one stream, with records of type `R` and outputs of type `O`.
pub struct Queue<R, O> {
    config: Config,
    windows: BTreeMap<TopicPartition, Window<R, O>>,
    /// By arrival.
    ready: BTreeMap<u64, At>,
    /// Ready too, but each is delivered alone.
    suspects: BTreeMap<u64, At>,
    delayed: BTreeSet<(Duration, At)>,
    /// The deadlines of unanswered deliveries.
    in_flight: BTreeSet<(Duration, At)>,
    /// Those of them that were extended.
    extended: BTreeSet<u64>,
    /// The deadlines of deliveries that have expired or were superseded. They keep their slots, because the caller may still have them.
    overdue: BTreeMap<u64, Duration>,
    /// Whether one of those was answered since deadlines were last checked.
    has_late_answer: bool,
    /// The latest delivery that was answered or extended.
    highest_started: u64,
    /// Until then a handler may be busy with a delivery that no longer counts.
    busy_until: Duration,
    deferred: BTreeSet<At>,
    /// Whether the only delivery in flight is a suspect.
    is_isolating: bool,
    /// The deliveries that can be acknowledged, including expired ones.
    deliveries: BTreeMap<u64, At>,
    next_id: u64,
    arrivals: u64,
    /// `next_id` when the first delivery expired since the caller was last heard.
    silent_from: Option<u64>,
    commits: Commits,
}

impl<R: Payload, O: Payload> Queue<R, O> {
    /// `random` chooses the first delivery id, so that an answer for another stream matches nothing here.
    pub fn new(config: Config, random: u64) -> Self {
        Self {
            config,
            windows: BTreeMap::new(),
            ready: BTreeMap::new(),
            suspects: BTreeMap::new(),
            delayed: BTreeSet::new(),
            in_flight: BTreeSet::new(),
            extended: BTreeSet::new(),
            overdue: BTreeMap::new(),
            has_late_answer: false,
            highest_started: 0,
            busy_until: Duration::ZERO,
            deferred: BTreeSet::new(),
            is_isolating: false,
            deliveries: BTreeMap::new(),
            next_id: (random >> 12) + 1,
            arrivals: 0,
            silent_from: None,
            commits: Commits::default(),
        }
    }

    /// Begins a partition at `position`, with the metadata of the group's offset. Does nothing if it is open.
    pub fn open(&mut self, of: TopicPartition, position: Offset, metadata: &str) {
        self.windows.entry(of).or_insert_with(|| Window {
            entries: VecDeque::new(),
            done: 0,
            bytes: 0,
            in_flight: 0,
            position,
            keys: BTreeSet::new(),
            failures: failures::decode(metadata),
            is_due: false,
            has_refusal: false,
            held_until: None,
            revoked_until: None,
        });
    }

    /// Whether another record could be delivered at once.
    pub fn wants_records(&self) -> bool {
        self.suspects.is_empty() && self.ready.len() < self.free_slots()
    }

    /// Whether a partition is below its limits.
    pub fn has_room(&self, of: TopicPartition) -> bool {
        self.windows.get(&of).is_some_and(|window| {
            window.entries.len() < self.config.max_uncommitted && window.bytes < WINDOW_BYTES_MAX
        })
    }

    /// The bytes of a partition's records and outputs.
    pub fn held_bytes(&self, of: TopicPartition) -> usize {
        self.windows.get(&of).map_or(0, |window| window.bytes)
    }

    /// Takes a partition's next record. It waits for earlier ones with the same `key` hash.
    pub fn admit(&mut self, now: Duration, at @ (of, offset): At, key: Option<u32>, record: R) {
        self.arrivals += 1;
        let arrival = self.arrivals;
        let window = self.window(of);
        assert!(offset >= window.position && window.revoked_until.is_none(), "a record out of turn");
        window.position = offset.next();
        window.bytes += record.bytes();
        window.keys.extend(key.map(|key| (key, offset)));
        window.entries.push_back(Entry {
            offset,
            arrival,
            key,
            record,
            state: State::Waiting,
            expired: Vec::new(),
        });
        let is_first = key.is_none_or(|key| window.first_with(key) == Some(offset));
        if let Some(failures) = window.failures.get_mut(&offset) {
            // Another broker's clock may have been far ahead.
            failures.retry_at = failures.retry_at.map(|due| due.min(now + DELAY_MAX));
            let failures = *failures;
            if let Some(outcome) = failures.dead_letter(&self.config) {
                return self.finish(at, 0, outcome);
            }
        }
        if is_first {
            self.schedule(at);
        }
    }

    /// Notes that no record lies between the last admitted one and `position`, so that those offsets do not count as lag.
    pub fn pass(&mut self, of: TopicPartition, position: Offset) {
        let window = self.window(of);
        window.position = position;
        if window.done == window.entries.len() {
            self.mark_due(of);
        }
    }

    /// The record that [`deliver`](Self::deliver) would return.
    pub fn peek(&self) -> Option<&R> {
        self.next_ready().map(|at| &self.entry(at).record)
    }

    /// Starts the next delivery, if the limits allow one.
    pub fn deliver(&mut self, now: Duration) -> Option<Delivery<'_, R>> {
        let (at, id) = (self.next_ready()?, self.next_id);
        self.next_id += 1;
        self.is_isolating = !self.suspects.is_empty() && self.would_be_alone(at);
        self.set_state(at, State::Delivered { id, deadline: now + self.config.ack_timeout });
        let count = self.next_count(at);
        Some(Delivery { id, partition: at.0, record: &self.entry(at).record, count })
    }

    /// Whether any delivery is unanswered.
    pub fn awaits_answers(&self) -> bool {
        !self.in_flight.is_empty() || !self.overdue.is_empty()
    }

    /// When the next delay ends.
    pub fn next_retry(&self) -> Option<Duration> {
        self.delayed.first().map(|(due, _)| *due)
    }

    /// Makes the records ready whose delays have ended.
    pub fn end_delays(&mut self, now: Duration) {
        while let Some(&(_, at)) = self.delayed.first().filter(|(due, _)| *due <= now) {
            self.window(at.0).failures.entry(at.1).and_modify(|failures| failures.retry_at = None);
            self.set_state(at, State::Ready);
        }
    }

    /// Stops delivering a partition. Its unanswered deliveries can still be answered.
    pub fn revoke(&mut self, now: Duration, of: TopicPartition) {
        let until = now + self.config.revocation_timeout();
        let Some(window) = self.windows.get_mut(&of) else { return };
        window.revoked_until = Some(until);
        for index in 0..window.entries.len() {
            let Entry { offset, ref state, .. } = self.windows[&of].entries[index];
            match *state {
                State::Delivered { deadline, .. } => self.set_deadline((of, offset), deadline.min(until)),
                State::Done { .. } => {}
                _ => self.set_state((of, offset), State::Waiting),
            }
        }
    }

    /// Forgets a revoked partition if nothing more can be committed for it; whether it has.
    pub fn release(&mut self, of: TopicPartition) -> bool {
        let is_busy =
            |window: &Window<R, O>| window.in_flight > 0 || window.is_due || self.commits.includes(of);
        if self.windows.get(&of).is_some_and(is_busy) {
            return false;
        }
        self.deferred.retain(|at| at.0 != of);
        let entries = self.windows.remove(&of).into_iter().flat_map(|window| window.entries);
        entries.flat_map(|entry| entry.expired).for_each(|id| _ = self.deliveries.remove(&id));
        true
    }

    fn free_slots(&self) -> usize {
        self.config.max_in_flight.saturating_sub(self.in_flight.len() + self.overdue.len())
    }

    fn next_ready(&self) -> Option<At> {
        if self.is_isolating || self.free_slots() == 0 {
            return None;
        }
        let Some(&suspect) = self.suspects.values().next() else {
            return self.ready.values().next().copied();
        };
        // An extended delivery can take hours, and the whole stream would wait with the suspect.
        let cannot_wait = !self.extended.is_empty()
            && self.failures(suspect).is_some_and(|last| {
                last.cause == Cause::TimedOut || Some(last.count) < self.config.max_attempts
            });
        (cannot_wait || self.would_be_alone(suspect)).then_some(suspect)
    }

    fn would_be_alone(&self, at: At) -> bool {
        self.in_flight.is_empty() && self.overdue.keys().all(|id| self.deliveries.get(id) == Some(&at))
    }

    /// Lets a record be delivered, after its delay if it has one.
    fn schedule(&mut self, at: At) {
        let state = match self.failures(at).and_then(|failures| failures.retry_at) {
            _ if self.windows[&at.0].revoked_until.is_some() => State::Waiting,
            Some(due) => State::Delayed(due),
            None => State::Ready,
        };
        self.set_state(at, state);
    }

    /// Makes a record done, and schedules those that waited for it.
    fn finish(&mut self, at @ (of, offset): At, id: u64, outcome: Outcome<O>) {
        self.set_state(at, State::Done { id, outcome });
        self.forget_expired(at);
        if let Some(key) = self.entry(at).key {
            let window = self.window(of);
            window.keys.remove(&(key, offset));
            let next = window.first_with(key).map(|next| (of, next));
            if let Some(next) = next.filter(|next| matches!(self.entry(*next).state, State::Waiting)) {
                self.schedule(next);
            }
        }
        self.advance(of);
    }

    /// Extends the run of done records at a partition's front.
    fn advance(&mut self, of: TopicPartition) {
        let window = self.windows.get_mut(&of).expect("an open partition");
        if window.held_until.is_some() {
            return;
        }
        let before = window.done;
        while let Some(entry @ Entry { state: State::Done { .. }, .. }) = window.entries.get(window.done) {
            self.commits.backlog_bytes += entry.commit_bytes();
            window.done += 1;
        }
        let has_advanced = window.done > before;
        if let Some(&Entry { state: State::Deferred, offset, .. }) = window.entries.get(window.done) {
            self.schedule((of, offset));
        }
        if has_advanced {
            self.mark_due(of);
        }
    }

    fn forget_expired(&mut self, (of, offset): At) {
        let expired = std::mem::take(&mut self.window(of).entry(offset).expired);
        expired.iter().for_each(|id| _ = self.deliveries.remove(id));
    }

    fn set_deadline(&mut self, at: At, new: Duration) {
        if let State::Delivered { deadline, .. } = &mut self.window(at.0).entry(at.1).state {
            let old = std::mem::replace(deadline, new);
            self.in_flight.remove(&(old, at));
            self.in_flight.insert((new, at));
        }
    }

    /// The only place where a state changes, so that the indexes follow it.
    fn set_state(&mut self, at @ (of, offset): At, state: State<O>) {
        let window = self.windows.get_mut(&of).expect("an open partition");
        let index = window.index_of(offset);
        let entry = &mut window.entries[index];
        match std::mem::replace(&mut entry.state, state) {
            State::Waiting => {}
            State::Deferred => _ = self.deferred.remove(&at),
            State::Delayed(due) => _ = self.delayed.remove(&(due, at)),
            State::Ready => {
                _ = self.ready.remove(&entry.arrival).or_else(|| self.suspects.remove(&entry.arrival))
            }
            State::Delivered { id, deadline } => {
                self.in_flight.remove(&(deadline, at));
                self.deliveries.remove(&id);
                self.extended.remove(&id);
                window.in_flight -= 1;
                self.is_isolating = false;
            }
            State::Done { outcome, .. } => window.bytes -= outcome.bytes(),
        }
        match &entry.state {
            State::Waiting => {}
            State::Deferred => _ = self.deferred.insert(at),
            State::Delayed(due) => _ = self.delayed.insert((*due, at)),
            State::Ready => {
                let is_suspect =
                    window.failures.get(&offset).is_some_and(|failures| failures.is_suspect(&self.config));
                let ready = if is_suspect { &mut self.suspects } else { &mut self.ready };
                ready.insert(entry.arrival, at);
            }
            State::Delivered { id, deadline } => {
                self.in_flight.insert((*deadline, at));
                self.deliveries.insert(*id, at);
                window.in_flight += 1;
            }
            State::Done { outcome, .. } => window.bytes += outcome.bytes(),
        }
    }

    fn window(&mut self, of: TopicPartition) -> &mut Window<R, O> {
        self.windows.get_mut(&of).expect("an open partition")
    }

    fn entry(&self, (of, offset): At) -> &Entry<R, O> {
        let window = &self.windows[&of];
        &window.entries[window.index_of(offset)]
    }

    fn failures(&self, (of, offset): At) -> Option<Failures> {
        self.windows[&of].failures.get(&offset).copied()
    }
}

impl<O: Payload> Payload for Outcome<O> {
    fn bytes(&self) -> usize {
        match self {
            Self::Outputs(outputs) => outputs.bytes(),
            Self::DeadLetter { error, .. } => error.len(),
        }
    }
}
