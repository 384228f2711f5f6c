//! One of a broker's transactional ids, which serves one transaction after another.
//!
//! ```text
//!  Init ──▶ Write ──▶ Commit ──▶ Done ──▶ the next transaction's Write
//!   ▲─────────┴─────────┘ after an error or a cancellation
//! ```

use std::{sync::Arc, time::Duration};

use semel_kafka_wire::ErrorCode;
use semel_model::Sequence;

use crate::{
    error::{Effects, RequestError},
    incarnation::Incarnation,
    producer::ProducerIdAndEpoch,
};

/// After this the coordinator aborts a transaction. It is longer than a quota holds a request up; the transactions of a broker that
/// has died are aborted much sooner by the others.
pub const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(30);
const TIMEOUT_MS: i32 = TRANSACTION_TIMEOUT.as_millis() as i32;

/// What a transaction needs next. Its requests are repeated after transient errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionStep {
    /// InitProducerId. The new epoch aborts what the id has open, and fences requests that are still in flight.
    Init,
    /// The offsets, and each partition's records from this sequence on.
    Write(ProducerIdAndEpoch, Sequence),
    /// EndTxn. Only these requests count as [`Effects`].
    Commit(ProducerIdAndEpoch),
    /// It is committed.
    Done,
}

/// A transactional id and the progress of its transaction.
#[derive(Clone, Debug)]
pub struct TransactionalProducer {
    id: Arc<str>,
    /// `None` until the id is initialised.
    producer: Option<ProducerIdAndEpoch>,
    phase: Phase,
    timeout_ms: i32,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    Idle,
    Writing,
    Committing,
}

/// Whether a failed transaction is run again: only if it is certainly aborted, and another may succeed.
pub fn runs_again(error: RequestError, effects: &Effects) -> bool {
    (error.is_producer_lost() || error.is_key_pending()) && !effects.are_possible()
}

impl TransactionalProducer {
    /// Begins a transaction. An `idle` id of an earlier incarnation is not reused, because other brokers abort its transactions.
    pub fn begin(idle: Option<Self>, incarnation: Incarnation, new_number: impl FnOnce() -> u64) -> Self {
        let (id, producer) = match idle.filter(|idle| Incarnation::named_in(&idle.id) == Some(incarnation)) {
            Some(idle) => (idle.id, idle.producer),
            None => (incarnation.name(new_number()).into(), None),
        };
        Self { id, producer, phase: Phase::Writing, timeout_ms: TIMEOUT_MS }
    }

    /// The transactional id.
    pub const fn id(&self) -> &Arc<str> {
        &self.id
    }

    /// The transaction timeout for InitProducerId.
    pub const fn timeout_ms(&self) -> i32 {
        self.timeout_ms
    }

    /// What to send next.
    pub const fn step(&self) -> TransactionStep {
        match (self.phase, self.producer) {
            (Phase::Idle, _) => TransactionStep::Done,
            (_, None) => TransactionStep::Init,
            // Each transaction has a producer epoch of its own (KIP-890).
            (Phase::Writing, Some(producer)) => TransactionStep::Write(producer, Sequence::FIRST),
            (Phase::Committing, Some(producer)) => TransactionStep::Commit(producer),
        }
    }

    /// Takes the response to InitProducerId.
    pub const fn initialized(&mut self, producer: ProducerIdAndEpoch) {
        self.producer = Some(producer);
    }

    /// Takes its error. Returns whether to send it again, with a shorter timeout: `transaction.max.timeout.ms` may be low.
    pub fn init_failed(&mut self, error: RequestError) -> bool {
        let is_repeated = error.code == ErrorCode::InvalidTransactionTimeout && self.timeout_ms > 1;
        if is_repeated {
            self.timeout_ms /= 2;
        }
        is_repeated
    }

    /// Notes that all records and offsets were acknowledged.
    pub const fn written(&mut self) {
        self.phase = Phase::Committing;
    }

    /// Takes the response to EndTxn.
    pub const fn committed(&mut self, next: Option<ProducerIdAndEpoch>) {
        (self.phase, self.producer) = (Phase::Idle, next);
    }

    /// Ends the id's use at any step. Returns whether a transaction may be open, which InitProducerId should abort at once.
    pub fn release(&mut self) -> bool {
        let is_open = matches!(self.step(), TransactionStep::Write(..) | TransactionStep::Commit(_));
        self.producer.take_if(|_| is_open);
        (self.phase, self.timeout_ms) = (Phase::Idle, TIMEOUT_MS);
        is_open
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_is_not_run_again_after_a_commit_without_a_response() {
        for (first, expected) in [(ErrorCode::NotCoordinator, true), (ErrorCode::RequestTimedOut, false)] {
            let effects = Effects::default();
            for code in [first, ErrorCode::ProducerFenced] {
                effects.sending();
                effects.failed(code.into());
            }
            assert_eq!(runs_again(ErrorCode::ProducerFenced.into(), &effects), expected, "{first:?}");
        }
    }
}
