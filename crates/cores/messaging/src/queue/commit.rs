//! What each commit covers. One runs at a time. If its outputs are refused, it is halved until one record is left to blame.

use std::{collections::VecDeque, time::Duration};

use semel_model::{Offset, TopicPartition};

use super::{Entry, Outcome, Payload, Queue, Retry, State, failures};

/// A commit takes no more records once it has reached a limit in this range.
const COMMIT_BYTES_MIN: usize = 16 << 10;
const COMMIT_BYTES_MAX: usize = 4 << 20;
/// A commit that takes longer halves that limit.
const SLOW_COMMIT: Duration = Duration::from_secs(2);
/// The time until a refused dead-letter record is tried again.
const DEAD_LETTER_RETRY: Duration = Duration::from_secs(10);
/// Leaves room for other words within the default of `offset.metadata.max.bytes`.
const METADATA_BYTES: usize = 4000;
/// The metadata of all partitions in one commit.
const ALL_METADATA_BYTES: usize = 256 << 10;

/// How many records a commit takes from the front of each partition.
type Plan = Vec<(TopicPartition, usize)>;

#[derive(Default)]
pub(super) struct Commits {
    due: VecDeque<TopicPartition>,
    running: Plan,
    bytes_limit: usize,
    /// Parts of a refused commit, the next one last.
    halves: Vec<Plan>,
    /// Of the records that could be committed now.
    pub(super) backlog_bytes: usize,
    /// How often the coordinator has found the metadata too large.
    metadata_refusals: u32,
}

impl Commits {
    pub(super) fn includes(&self, of: TopicPartition) -> bool {
        self.halves.iter().flatten().chain(&self.running).any(|(other, _)| *other == of)
    }
}

/// One partition's offset in a commit.
#[derive(Debug, PartialEq, Eq)]
pub struct Position {
    /// The partition.
    pub partition: TopicPartition,
    /// Where the group continues.
    pub next_offset: Offset,
    /// For [`Queue::open`].
    pub metadata: String,
}

/// Why a commit's records were refused.
#[derive(Debug, PartialEq, Eq)]
pub enum Blame {
    /// Smaller commits will tell.
    Unknown,
    /// The outputs of this delivery, which has now failed.
    Delivery(u64),
    /// The dead-letter copy of this record, with its last delivery, or 0 if that went unanswered. The partition commits no record
    /// before [`Queue::retry_dead_letters`].
    DeadLetter(TopicPartition, Offset, u64),
}

impl<R: Payload, O: Payload> Queue<R, O> {
    /// Whether so much waits for commits that no more answers should be read.
    pub const fn is_backlogged(&self) -> bool {
        self.commits.backlog_bytes >= 2 * COMMIT_BYTES_MAX
    }

    /// Begins a commit, if one is due and none runs. Its offsets must be committed atomically with its [outcomes](Self::outcomes).
    ///
    /// If it fails in a way that no method here takes, nothing more may be committed.
    pub fn begin_commit(&mut self) -> Option<Vec<Position>> {
        if !self.commits.running.is_empty() {
            return None;
        }
        self.commits.running = self.commits.halves.pop().unwrap_or_else(|| self.plan());
        let share = ALL_METADATA_BYTES.checked_div(self.commits.running.len())?;
        let bytes_max = (METADATA_BYTES >> self.commits.metadata_refusals).min(share);
        let position = |&(partition, records): &(TopicPartition, usize)| {
            let window = &self.windows[&partition];
            let next_offset = window.entries.get(records).map_or(window.position, |next| next.offset);
            Position {
                partition,
                next_offset,
                metadata: failures::encode(&window.failures, next_offset, bytes_max),
            }
        };
        Some(self.commits.running.iter().map(position).collect())
    }

    /// The records of the running commit, in the order of each partition.
    pub fn outcomes(&self) -> impl Iterator<Item = (TopicPartition, &R, &Outcome<O>)> {
        self.commits.running.iter().flat_map(|&(of, records)| {
            self.windows[&of].entries.range(..records).map(move |entry| (of, &entry.record, entry.done().1))
        })
    }

    /// Adapts the size of commits to the time that the running one took. Under a quota, a large transaction would never end in time.
    pub fn pace(&mut self, elapsed: Duration) {
        let entries =
            self.commits.running.iter().flat_map(|(of, records)| self.windows[of].entries.range(..*records));
        let bytes: usize = entries.map(Entry::commit_bytes).sum();
        self.commits.bytes_limit =
            if elapsed < SLOW_COMMIT { self.commits.bytes_limit.max(bytes + bytes / 2) } else { bytes / 2 };
    }

    /// Ends a commit that has succeeded. Returns the last record of each partition in it.
    pub fn committed(&mut self) -> Vec<(TopicPartition, Offset)> {
        let mut last = Vec::new();
        for (of, records) in std::mem::take(&mut self.commits.running) {
            let window = self.windows.get_mut(&of).expect("an open partition");
            let Some(offset) = records.checked_sub(1).map(|index| window.entries[index].offset) else {
                continue;
            };
            for entry in window.entries.drain(..records) {
                window.bytes -= entry.record.bytes() + entry.done().1.bytes();
                self.commits.backlog_bytes -= entry.commit_bytes();
            }
            window.done -= records;
            window.has_refusal = false;
            window.failures = window.failures.split_off(&offset.next());
            last.push((of, offset));
        }
        last
    }

    /// Ends a commit that was certainly aborted because of one of its outputs or dead-letter records.
    pub fn outputs_refused(&mut self, now: Duration, error: &str) -> Blame {
        let records: usize = self.commits.running.iter().map(|(_, records)| records).sum();
        if records > 1 {
            let (mut first, mut second, mut left) = (Plan::new(), Plan::new(), records / 2);
            for (of, records) in std::mem::take(&mut self.commits.running) {
                let taken = records.min(left);
                left -= taken;
                first.extend((taken > 0 || records == 0).then_some((of, taken)));
                second.extend((taken < records).then_some((of, records - taken)));
            }
            self.commits.halves.extend([second, first]);
            return Blame::Unknown;
        }
        let culprit = self.commits.running.iter().find(|(_, records)| *records == 1).map(|(of, _)| *of);
        self.plan_again();
        culprit.map_or(Blame::Unknown, |of| self.fail_first(now, of, error))
    }

    /// Makes the dead-letter records due again that were refused long enough ago.
    pub fn retry_dead_letters(&mut self, now: Duration) {
        let windows = self.windows.iter_mut();
        let ended =
            windows.filter_map(|(of, window)| window.held_until.take_if(|until| *until <= now).map(|_| *of));
        ended.collect::<Vec<_>>().into_iter().for_each(|of| self.advance(of));
    }

    /// Ends a commit whose metadata was too large. Returns whether the next one has less.
    pub fn metadata_refused(&mut self) -> bool {
        let can_shrink = METADATA_BYTES >> self.commits.metadata_refusals > 0;
        self.commits.metadata_refusals += u32::from(can_shrink);
        self.plan_again();
        can_shrink
    }

    pub(super) fn mark_due(&mut self, of: TopicPartition) {
        if !std::mem::replace(&mut self.window(of).is_due, true) {
            self.commits.due.push_back(of);
        }
    }

    fn plan(&mut self) -> Plan {
        let limit = self.commits.bytes_limit.clamp(COMMIT_BYTES_MIN, COMMIT_BYTES_MAX);
        let (mut plan, mut bytes) = (Plan::new(), 0);
        while bytes < limit
            && let Some(of) = self.commits.due.pop_front()
        {
            let (window, mut records) = (self.window(of), 0);
            if window.has_refusal && window.done > 0 {
                self.commits.due.push_front(of);
                return if plan.is_empty() { vec![(of, 1)] } else { plan };
            }
            while records < window.done && bytes < limit {
                bytes += window.entries[records].commit_bytes();
                records += 1;
            }
            window.is_due = false;
            if records < window.done {
                self.mark_due(of);
            }
            plan.push((of, records));
        }
        plan
    }

    fn plan_again(&mut self) {
        let (running, halves) =
            (std::mem::take(&mut self.commits.running), std::mem::take(&mut self.commits.halves));
        halves.into_iter().flatten().chain(running).for_each(|(of, _)| self.mark_due(of));
    }

    /// Takes back the acknowledgement of a partition's first record.
    fn fail_first(&mut self, now: Duration, of: TopicPartition, error: &str) -> Blame {
        let window = self.windows.get_mut(&of).expect("an open partition");
        let first @ &Entry { offset, key, .. } = &window.entries[0];
        let (id, is_dead_letter) = (first.done().0, matches!(first.done().1, Outcome::DeadLetter { .. }));
        self.commits.backlog_bytes -=
            window.entries.range(..window.done).map(Entry::commit_bytes).sum::<usize>();
        (window.done, window.has_refusal) = (0, true);
        if is_dead_letter {
            window.held_until = Some(now + DEAD_LETTER_RETRY);
            return Blame::DeadLetter(of, offset, id);
        }
        if let Some(key) = key {
            // Later records with its key were processed as if it had succeeded.
            let same = window.entries.iter().filter(|entry| entry.key == Some(key));
            for offset in same.map(|entry| entry.offset).collect::<Vec<_>>() {
                self.window(of).keys.insert((key, offset));
                self.set_state((of, offset), State::Waiting);
                self.forget_expired((of, offset));
            }
        }
        // A partition's refusals show one after the other, so their delays would add up.
        let retry =
            if self.config.max_attempts.is_some() { Retry::After(Duration::ZERO) } else { Retry::Backoff };
        self.fail(now, (of, offset), id, retry, error);
        Blame::Delivery(id)
    }
}

impl<R: Payload, O: Payload> Entry<R, O> {
    /// The delivery that ended it, and how.
    fn done(&self) -> (u64, &Outcome<O>) {
        let State::Done { id, outcome } = &self.state else {
            unreachable!("only done records are committed")
        };
        (*id, outcome)
    }

    pub(super) fn commit_bytes(&self) -> usize {
        match self.done().1 {
            Outcome::Outputs(outputs) => outputs.bytes(),
            letter => self.record.bytes() + 2 * letter.bytes(),
        }
    }
}
