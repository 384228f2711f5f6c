//! What becomes of a leased job: its worker's settlement, the expiry of its lease, and a redrive.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use semel_model::{Backoff, Offset, Timestamp};

use super::{
    CallId, Queue, Receipt, Reply,
    format::{Cause, Key, Phase, Row, Slot, SourceIndex},
    writes::COPY_AFTER_MS,
};

const ERROR_BYTES_MAX: usize = 4096;
/// Delays that end, or slots that a redrive looks at, before others get their turn.
const STEPS_MAX: usize = 16_384;

/// One settlement of a call: the call, and its place in the request.
pub type Item = (CallId, usize);

/// What a worker says about a job.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub enum Settlement<O> {
    Ack,
    /// Only outputs of the same `writer` share a transaction.
    AckWith {
        outputs: O,
        bytes: usize,
        writer: Arc<str>,
    },
    Nack {
        error: String,
        delay_ms: Option<i64>,
        is_fatal: bool,
    },
    Extend {
        lease_ms: Option<i64>,
    },
    Release {
        delay_ms: i64,
    },
}

/// What became of a settlement. `jobs.proto` describes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Outcome {
    Applied,
    AlreadyFinished,
    LeaseLost,
    OutputRefused,
    Retry,
}

/// The attempts that have ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Attempts {
    pub finished: u64,
    pub failed: u64,
    pub expired: u64,
    pub released: u64,
}

/// A record's topic, partition and offset.
pub type JobId = (String, i32, Offset);

/// A redrive that is on its way through the slots.
pub(super) struct Redrive {
    call: CallId,
    /// `None` for all that were dead when it began.
    only: Option<BTreeSet<(SourceIndex, i64)>>,
    began_at: i64,
    discards: bool,
    next_slot: Slot,
    count: u64,
}

impl<O> Queue<O> {
    /// Takes a settlement. Its reply comes when it is durable.
    pub fn settle(&mut self, now: Timestamp, item: Item, receipt: Receipt, settlement: Settlement<O>) {
        let (now, slot) = (now.get(), receipt.slot);
        self.called_at = now;
        let lease_ms = self.table.policy.lease_ms;
        let Some(&row) = self.table.get(slot).filter(|row| row.id == receipt.id) else {
            return self.staged.replies.push(Reply::Settled(item, Outcome::AlreadyFinished));
        };
        let outcome = match settlement {
            // If the transaction fails, the lease is renewed.
            Settlement::Extend { lease_ms: asked }
                if row.is_frozen && row.is_leased_by(receipt) && asked <= Some(lease_ms) =>
            {
                Outcome::Applied
            }
            _ if row.is_frozen => Outcome::Retry,
            Settlement::AckWith { outputs, bytes, writer } => {
                return self.freeze(item, receipt, outputs, bytes, writer);
            }
            Settlement::Ack => {
                self.finish(slot);
                self.attempts.finished += 1;
                Outcome::Applied
            }
            _ if !row.is_leased_by(receipt) => Outcome::LeaseLost,
            Settlement::Nack { error, delay_ms, is_fatal } => {
                self.fail(now, slot, (Cause::Other, &error), delay_ms, is_fatal);
                Outcome::Applied
            }
            Settlement::Extend { lease_ms: asked } => {
                // Its worker lives, so the next suspect may start. That is not done for the extra attempt.
                let is_cleared = row.cause == Cause::LeaseExpired
                    && i64::from(row.failures) < self.table.policy.max_attempts;
                self.change(slot, |row| {
                    (row.at, row.is_excused) = (now + asked.unwrap_or(lease_ms), false);
                    row.cause = if is_cleared { Cause::Other } else { row.cause };
                });
                Outcome::Applied
            }
            Settlement::Release { delay_ms } => {
                self.give_back(now, slot, delay_ms);
                Outcome::Applied
            }
        };
        self.staged.replies.push(Reply::Settled(item, outcome));
    }

    /// Takes back a lease whose caller had gone before its reply.
    pub fn undelivered(&mut self, now: Timestamp, receipt: Receipt) {
        if self.table.get(receipt.slot).is_some_and(|row| row.is_leased_by(receipt) && !row.is_frozen) {
            self.give_back(now.get(), receipt.slot, 0);
        }
    }

    /// Redrives or discards these dead jobs, or all.
    pub fn redrive(&mut self, now: Timestamp, call: CallId, only: Option<&[JobId]>, discards: bool) {
        let only = only.map(|ids| self.resolve(ids));
        self.redrives.push_back(Redrive {
            call,
            only,
            began_at: now.get(),
            discards,
            next_slot: 0,
            count: 0,
        });
    }

    pub(super) fn continue_redrive(&mut self, now: i64) {
        let Some(mut redrive) = self.redrives.pop_front() else { return };
        let end = self.table.end().min(redrive.next_slot + STEPS_MAX as Slot);
        while redrive.next_slot < end && !self.is_backlogged() {
            let slot = redrive.next_slot;
            redrive.next_slot += 1;
            let is_chosen = |row: &Row| match &redrive.only {
                Some(only) => only.contains(&(row.source, row.offset)),
                // A time beyond now is from a clock that was ahead.
                None => row.at <= redrive.began_at || row.at > now,
            };
            if !self
                .table
                .get(slot)
                .is_some_and(|row| row.phase == Phase::Dead && !row.is_frozen && is_chosen(row))
            {
                continue;
            }
            redrive.count += 1;
            if redrive.discards {
                self.finish(slot);
            } else {
                self.change(slot, |row| {
                    (row.phase, row.at, row.failures, row.cause) = (Phase::Ready, now, 0, Cause::Other)
                });
            }
        }
        if redrive.next_slot < self.table.end() {
            self.redrives.push_back(redrive);
        } else {
            self.staged.replies.push(Reply::Redriven(redrive.call, redrive.count));
        }
    }

    /// Ends the leases and delays that are due.
    pub(super) fn expire(&mut self, now: i64) {
        for _ in 0..STEPS_MAX {
            let due = self.table.timers.first().filter(|(at, _)| *at <= now && !self.is_backlogged());
            let Some((slot, &row)) = due.and_then(|(_, slot)| Some((*slot, self.table.get(*slot)?))) else {
                return;
            };
            match row.phase {
                Phase::Leased if now < self.stall.grace_until => {
                    let until = self.stall.grace_until;
                    self.table.update(slot, |row| (row.at, row.is_excused) = (until, true));
                }
                Phase::Leased if row.is_excused => self.give_back(now, slot, 0),
                Phase::Leased => {
                    let error = "the lease expired: the worker crashed, hung, or did not extend it";
                    self.fail(now, slot, (Cause::LeaseExpired, error), None, false);
                }
                _ => self.table.update(slot, |row| row.phase = Phase::Ready),
            }
        }
    }

    pub(super) fn fail(
        &mut self,
        now: i64,
        slot: Slot,
        (cause, error): (Cause, &str),
        delay_ms: Option<i64>,
        is_fatal: bool,
    ) {
        let (policy, random) = (&self.table.policy, self.random.next_u64());
        let duration = |millis: i64| Duration::from_millis(millis.unsigned_abs());
        let backoff =
            Backoff { first: duration(policy.min_backoff_ms), max: duration(policy.max_backoff_ms) };
        // Another job may have crashed the worker, so one that did not run as a suspect gets an extra attempt as one.
        let was_suspect = self.table.get(slot).is_some_and(|row| self.table.is_suspect(row));
        let has_extra = cause == Cause::LeaseExpired && !was_suspect && policy.max_attempts > 1;
        let max_attempts = policy.max_attempts + i64::from(has_extra);
        let row = self.change(slot, |row| {
            (row.failures, row.cause) = (row.failures.saturating_add(1), cause);
            let delay_ms =
                delay_ms.unwrap_or_else(|| backoff.jittered(row.failures.into(), random).as_millis() as i64);
            let is_dead = is_fatal || i64::from(row.failures) >= max_attempts;
            (row.phase, row.at) = if is_dead { (Phase::Dead, now) } else { (Phase::Delayed, now + delay_ms) };
        });
        self.note_error(slot, row.id, error);
        if row.phase == Phase::Dead || row.at > now + COPY_AFTER_MS {
            self.stage_copy(slot);
        }
        *(if cause == Cause::LeaseExpired {
            &mut self.attempts.expired
        } else {
            &mut self.attempts.failed
        }) += 1;
    }

    pub(super) fn note_error(&mut self, slot: Slot, id: u64, error: &str) {
        self.attach(Key::Error(slot), id, &error.as_bytes()[..error.floor_char_boundary(ERROR_BYTES_MAX)]);
    }

    fn give_back(&mut self, now: i64, slot: Slot, delay_ms: i64) {
        self.change(slot, |row| (row.phase, row.at) = (Phase::Delayed, now + delay_ms));
        if delay_ms > COPY_AFTER_MS {
            self.stage_copy(slot);
        }
        self.attempts.released += 1;
    }

    /// The sources and offsets of jobs. A topic that was created again has several sources for one id.
    pub(super) fn resolve(&self, ids: &[JobId]) -> BTreeSet<(SourceIndex, i64)> {
        let ids: BTreeSet<_> =
            ids.iter().map(|(topic, partition, offset)| (&**topic, *partition, offset.get())).collect();
        let mut found = BTreeSet::new();
        for (index, source) in &self.sources.all {
            let at = |offset| (&*source.cursor.topic, source.cursor.partition.partition.get(), offset);
            found.extend(ids.range(at(0)..=at(i64::MAX)).map(|id| (*index, id.2)));
        }
        found
    }
}

impl Row {
    pub(super) fn is_leased_by(&self, receipt: Receipt) -> bool {
        self.phase == Phase::Leased && (self.id, self.lease) == (receipt.id, receipt.lease)
    }
}
