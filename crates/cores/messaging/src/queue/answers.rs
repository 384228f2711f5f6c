//! How a delivery ends: by an answer, by its deadline, or with its stream.

use std::time::Duration;

use semel_model::Backoff;

use super::{
    At, Outcome, Payload, Queue, State,
    failures::{Cause, Failures},
};

const BACKOFF: Backoff = Backoff { first: Duration::from_millis(200), max: Duration::from_secs(10) };
/// Expired deliveries of one record that can still be acknowledged.
const EXPIRED_MAX: usize = 16;

/// When a record is delivered again after a negative acknowledgement.
#[derive(Clone, Copy, Debug)]
pub enum Retry {
    /// After a delay that grows with its failures.
    Backoff,
    /// After this delay.
    After(Duration),
    /// It is dead-lettered.
    Never,
}

/// An answer or extension that has no effect.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the delivery is expired, answered or unknown")]
pub struct Stale;

/// The stream must end, or a frozen caller would keep its partitions and use up the attempts of all their records.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the worker sent nothing during two timeouts and has left its group; restart it if its handlers hang"
)]
pub struct Unresponsive;

impl<R: Payload, O: Payload> Queue<R, O> {
    /// Whether a delivery's outputs could be committed at once, so that their memory would soon be free again.
    pub fn is_next(&self, id: u64) -> bool {
        self.deliveries.get(&id).is_some_and(|(of, offset)| {
            let window = &self.windows[of];
            window.index_of(*offset) == window.done
        })
    }

    /// Takes the first acknowledgement of a record, even a late one.
    pub fn acknowledge(&mut self, id: u64, outputs: O) -> Result<(), Stale> {
        self.note_answer(id);
        let at = self.record_of(id)?;
        if let State::Delivered { id: newer, deadline } = self.entry(at).state
            && newer != id
        {
            self.overdue.insert(newer, deadline);
        }
        self.finish(at, id, Outcome::Outputs(outputs));
        Ok(())
    }

    /// Drops an acknowledgement whose outputs cannot be held. The record is delivered again when it [is next](Self::is_next).
    pub fn defer(&mut self, id: u64) -> Result<(), Stale> {
        self.note_answer(id);
        let at = self.current(id)?;
        self.set_state(at, State::Deferred);
        self.advance(at.0);
        Ok(())
    }

    /// Delivers all deferred records again, because memory has become free.
    pub fn resume_deferred(&mut self) {
        while let Some(&at) = self.deferred.first() {
            self.schedule(at);
        }
    }

    /// Takes a negative acknowledgement.
    pub fn reject(&mut self, now: Duration, id: u64, retry: Retry, error: &str) -> Result<(), Stale> {
        self.note_answer(id);
        let at = self.current(id)?;
        self.fail(now, at, id, retry, error);
        Ok(())
    }

    /// Keeps a delivery valid until at least `until`, or as long as a revocation allows. An expired one becomes valid again.
    pub fn extend(&mut self, id: u64, until: Duration) -> Result<(), Stale> {
        let at = self.record_of(id).inspect_err(|_| self.busy_until = self.busy_until.max(until))?;
        self.highest_started = self.highest_started.max(id);
        let until = until.min(self.windows[&at.0].revoked_until.unwrap_or(Duration::MAX));
        match self.entry(at).state {
            // If two handlers extend one record, they share its deadline.
            State::Delivered { id: current, deadline }
                if current == id || self.extended.contains(&current) =>
            {
                self.set_deadline(at, until.max(deadline));
                self.extended.insert(current);
            }
            _ => self.revive(at, id, until),
        }
        Ok(())
    }

    /// Makes an expired delivery the current one: it has waited in the caller's pool, and runs now.
    fn revive(&mut self, at: At, id: u64, until: Duration) {
        self.overdue.remove(&id);
        self.window(at.0).entry(at.1).expired.retain(|other| *other != id);
        if let State::Delivered { id: newer, deadline } = self.entry(at).state {
            self.set_state(at, State::Waiting);
            self.keep_expired(at, newer, deadline);
        }
        self.is_isolating = false;
        self.set_state(at, State::Delivered { id, deadline: until });
        self.extended.insert(id);
    }

    /// Fails the deliveries whose deadlines have passed.
    pub fn expire(&mut self, now: Duration) -> Result<(), Unresponsive> {
        // Late answers show a caller that is working through a backlog. Without them, the deliveries were probably dropped.
        if std::mem::take(&mut self.has_late_answer) {
            self.overdue.values_mut().for_each(|since| *since = now.max(*since));
        }
        self.overdue.retain(|_, since| now < *since + self.config.ack_timeout);
        while let Some(&(deadline, at)) = self.in_flight.first().filter(|(deadline, _)| *deadline <= now) {
            let State::Delivered { id, .. } = self.entry(at).state else { unreachable!("it is in flight") };
            if self.windows[&at.0].revoked_until == Some(deadline) {
                // The rebalance has cut it short, which is not the record's fault.
                self.set_state(at, State::Waiting);
                continue;
            }
            // Extended deliveries prevent isolation. Only a later delivery that has started shows that this one is not queued behind them.
            let is_busy = !self.extended.is_empty() || now < self.busy_until;
            let is_repeated = is_busy && !self.entry(at).expired.is_empty();
            if is_repeated && id > self.highest_started {
                let limit = self.windows[&at.0].revoked_until.unwrap_or(Duration::MAX);
                self.set_deadline(at, limit.min(now + self.config.ack_timeout));
                self.is_isolating = false;
                continue;
            }
            self.fail_unanswered(at, Cause::TimedOut, self.is_isolating || is_repeated);
            self.keep_expired(at, id, now);
            if id >= *self.silent_from.get_or_insert(self.next_id) {
                return Err(Unresponsive);
            }
        }
        Ok(())
    }

    /// Fails all unanswered deliveries, because the caller has crashed, cancelled the call or broken its rules.
    pub fn abandon(&mut self) {
        while let Some(&(_, at)) = self.in_flight.first() {
            self.fail_unanswered(at, Cause::Disconnected, self.is_isolating);
        }
    }

    /// A failure that is certainly this record's own.
    pub(super) fn fail(&mut self, now: Duration, at: At, id: u64, retry: Retry, error: &str) {
        let count = self.next_count(at);
        let has_attempts = self.config.max_attempts.is_none_or(|max| count < max);
        let delay = match retry {
            Retry::Backoff if has_attempts => BACKOFF.delay(count),
            Retry::After(delay) if has_attempts => delay,
            // This failure is not recorded: if the stream ends before the commit, another delivery supplies the error again.
            _ => {
                return self.finish(at, id, Outcome::DeadLetter { attempts: count, error: error.to_owned() });
            }
        };
        let retry_at = (!delay.is_zero()).then_some(now + delay);
        self.record(at, Failures { count, cause: Cause::Rejected, is_culprit: false, retry_at });
    }

    fn keep_expired(&mut self, at: At, id: u64, since: Duration) {
        self.overdue.insert(id, since);
        let entry = self.window(at.0).entry(at.1);
        if !matches!(entry.state, State::Done { .. }) && entry.expired.len() < EXPIRED_MAX {
            entry.expired.push(id);
            self.deliveries.insert(id, at);
        }
    }

    fn fail_unanswered(&mut self, at: At, cause: Cause, is_culprit: bool) {
        self.record(at, Failures { count: self.next_count(at), cause, is_culprit, retry_at: None });
    }

    fn record(&mut self, at @ (of, offset): At, failures: Failures) {
        self.window(of).failures.insert(offset, failures);
        self.mark_due(of);
        match failures.dead_letter(&self.config) {
            Some(outcome) => self.finish(at, 0, outcome),
            None => self.schedule(at),
        }
    }

    pub(super) fn next_count(&self, at: At) -> u32 {
        self.failures(at).map_or(0, |failures| failures.count).saturating_add(1)
    }

    fn note_answer(&mut self, id: u64) {
        let is_late = self.overdue.remove(&id).is_some();
        self.has_late_answer |= is_late;
        if is_late || self.deliveries.contains_key(&id) {
            self.highest_started = self.highest_started.max(id);
        }
    }

    fn record_of(&mut self, id: u64) -> Result<At, Stale> {
        self.silent_from = None;
        self.deliveries.get(&id).copied().ok_or(Stale)
    }

    /// The record of a delivery that has not expired.
    fn current(&mut self, id: u64) -> Result<At, Stale> {
        let at = self.record_of(id)?;
        match self.entry(at).state {
            State::Delivered { id: current, .. } if current == id => Ok(at),
            _ => Err(Stale),
        }
    }
}
