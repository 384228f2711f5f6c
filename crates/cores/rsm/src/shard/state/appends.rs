//! When a shard appends, and what it makes of the log's answers.

use std::time::Duration;

use semel_kafka_wire::ErrorCode;
use semel_model::Backoff;

use super::{Action, Append, Appended, Hold, Moment, Shard, Stage};
use crate::{
    BatchNumber,
    shard::{
        error::AppendError,
        outbox::{Call, Refusal as Refused},
        role::Role,
    },
};

/// Before an append that failed is sent again.
const BACKOFF: Backoff = Backoff { first: Duration::from_millis(5), max: Duration::from_millis(500) };

impl<R: Role, T> Shard<R, T> {
    pub(super) fn append(&mut self, at: Moment) {
        let (Stage::Active(hold) | Stage::Draining(hold)) = &mut self.stage else { return };
        if let Err(broken) = hold.check_before_append() {
            return self.go_offline(at, broken);
        }
        hold.is_awaited &= !hold.outbox.is_empty();
        let linger = match self.limits.linger {
            Duration::ZERO if !hold.is_awaited => self.role.results_linger(),
            linger => linger,
        };
        if !linger.is_zero() && hold.outbox.is_ready() {
            let until = *hold.lingers_until.get_or_insert(at.monotonic + linger);
            if at.monotonic < until && self.driver.in_flight() < self.limits.in_flight {
                return;
            }
        }
        hold.lingers_until = None;
        match hold.outbox.next() {
            Ok(None) => {}
            Ok(Some(call)) => {
                let append = hold.append(call, Duration::ZERO);
                self.actions.push(Action::Append(append));
            }
            // Sizes are checked when they are taken in.
            Err(error) => tracing::error!(%error, shard = %self.id.index, "a batch can't be built"),
        }
    }

    /// The append that was asked for last has ended.
    pub fn appended(&mut self, at: Moment, answer: Result<Appended, AppendError>) {
        if let Err(error) = &answer {
            tracing::debug!(%error, shard = %self.id.index, "append failed");
        }
        match &mut self.stage {
            Stage::Loading { lease, begun, tries, soon: _ } => match answer {
                Ok(appended) => {
                    *begun = Some(appended);
                    self.activate_if_loaded(at);
                }
                Err(error) if error.code == ErrorCode::InvalidProducerEpoch => {
                    let lease = lease.clone();
                    self.lose();
                    self.stop_reading();
                    self.stage = Stage::Over { lease };
                }
                Err(_) => {
                    *tries += 1;
                    let pause = pause(*tries);
                    self.begin(at, pause);
                }
            },
            Stage::Active(hold) | Stage::Draining(hold) => match answer {
                Ok(Appended { end, .. }) => {
                    hold.tries = 0;
                    match hold.outbox.committed(end) {
                        Ok(decisions) => {
                            hold.certain = end;
                            self.committed_all(at, decisions);
                        }
                        Err(error) => self.reload(at, &error.to_string()),
                    }
                }
                Err(error) => self.not_appended(at, &error),
            },
            Stage::Idle | Stage::Following { .. } | Stage::Over { .. } | Stage::Offline { .. } => {}
        }
    }

    fn committed_all(&mut self, at: Moment, decisions: Vec<BatchNumber>) {
        for number in decisions {
            match self.driver.committed(number) {
                Ok(step) => self.carry_out(at, step),
                Err(error) => return self.reload(at, &error.to_string()),
            }
        }
        self.go_on(at);
        self.end_if_drained(at);
    }

    /// What an error of the log means.
    fn not_appended(&mut self, at: Moment, error: &AppendError) {
        let (Stage::Active(hold) | Stage::Draining(hold)) = &mut self.stage else { return };
        match error.code {
            // A newer lease has begun, or the marker of ours was lost with the leader. To begin again tells which.
            ErrorCode::InvalidProducerEpoch => {
                // Of an append that was sent once, nothing is in the log.
                let refused = if hold.tries == 0 { hold.outbox.first() } else { hold.outbox.first_waiting() };
                self.take_back(refused);
                self.reload(at, &error.to_string());
            }
            ErrorCode::OffsetOutOfRange => self.reload(at, &error.to_string()),
            ErrorCode::MessageTooLarge
            | ErrorCode::RecordListTooLarge
            | ErrorCode::InvalidRecord
            | ErrorCode::CorruptMessage
            | ErrorCode::InvalidTimestamp
            | ErrorCode::PolicyViolation
            | ErrorCode::InvalidRequest => match hold.outbox.refused() {
                Refused::Narrowed(call) => {
                    let append = hold.append(call, Duration::ZERO);
                    self.actions.push(Action::Append(append));
                }
                Refused::Decision(number) => {
                    tracing::error!(%error, shard = %self.id.index, "the log refuses a change");
                    match self.driver.rejected(number) {
                        Ok(step) => {
                            self.carry_out(at, step);
                            self.go_on(at);
                            self.end_if_drained(at);
                        }
                        Err(error) => self.reload(at, &error.to_string()),
                    }
                }
            },
            // It may be in the log or not: the same again, until the log says.
            _ => {
                hold.tries += 1;
                let pause = pause(hold.tries);
                for number in hold.outbox.under_way() {
                    let _ = self.driver.unknown(number);
                }
                let append = hold.append(hold.outbox.call(), pause);
                self.actions.push(Action::Append(append));
            }
        }
    }

    /// The lease is still ours, but what we know of the log is wrong: read it again, under a marker that is there.
    pub(super) fn reload(&mut self, at: Moment, why: &str) {
        let lease = match &self.stage {
            Stage::Active(hold) => hold.lease.clone(),
            // The next owner reads it anyway.
            Stage::Draining(_) => return self.drained(at),
            _ => return,
        };
        tracing::info!(why, shard = %self.id.index, "reading the shard's log again");
        self.lose();
        self.read_again();
        self.stage = Stage::loading(lease, at);
        self.begin(at, BACKOFF.first);
    }
}

impl Hold {
    fn append(&self, call: Call, pause: Duration) -> Append {
        Append { pause, lease: self.lease.clone(), place: Some(call.place), batches: call.batches }
    }
}

fn pause(tries: u32) -> Duration {
    BACKOFF.delay(tries.saturating_add(1))
}
