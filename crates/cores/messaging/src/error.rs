//! What a failed request means: whether it is retried, and whether it may have had an effect.

use std::sync::atomic::{AtomicUsize, Ordering};

use semel_client_core::Refusal;
use semel_kafka_wire::ErrorCode as E;

/// How often a transaction meets a key of another open transaction before it yields: the other may be waiting for one of its keys.
const KEY_PENDING_ATTEMPTS: u32 = 4;

/// The error of one request to a leader or a coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestError {
    /// Kafka's code, or the nearest one to a network error.
    pub code: E,
    is_retriable: bool,
    refusal: Option<Refusal>,
}

/// Why a call has failed that may succeed if its caller makes it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryCause {
    /// A quota or another limit.
    Limit,
    /// Its member or producer was fenced, or another transaction holds its key.
    Conflict,
    /// A leader or a coordinator is unavailable.
    Outage,
}

/// What is wrong with a refused output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputFault {
    /// Its content.
    Record,
    /// Probably the application's setup. The stream ends, so that not every record is quietly dead-lettered.
    Setup,
}

/// Counts the requests of one call that have had an effect, or may have had one.
#[derive(Debug, Default)]
pub struct Effects(AtomicUsize);

impl RequestError {
    /// `reason` is the name of a [`Refusal`], or empty.
    pub fn new(code: i16, is_retriable: bool, reason: &str) -> Self {
        let code = E::from_code(code).unwrap_or(E::UnknownServerError);
        Self { code, is_retriable, refusal: Refusal::named(reason) }
    }

    /// Whether the broker repeats the same request. A limit is left to the caller, so that waiting calls do not pile up.
    pub fn is_transient(self) -> bool {
        self.is_retriable && !self.is_limit()
    }

    /// The same for a batch that has now failed so many times.
    pub fn repeats_append(self, is_transactional: bool, failures: u32) -> bool {
        let yields = is_transactional && self.is_key_pending() && failures >= KEY_PENDING_ATTEMPTS;
        self.is_transient() && !yields
    }

    /// Whether the request certainly had no effect.
    pub const fn had_no_effect(self) -> bool {
        match self.code {
            E::BrokerNotAvailable
            | E::LeaderNotAvailable
            | E::UnknownTopicOrPartition
            | E::NotEnoughReplicas
            | E::NotCoordinator
            | E::CoordinatorLoadInProgress
            | E::ConcurrentTransactions
            | E::ThrottlingQuotaExceeded => true,
            E::UnknownServerError => false,
            _ => !self.is_retriable,
        }
    }

    /// `None` if the same call would fail again.
    pub fn retry_cause(self) -> Option<RetryCause> {
        if self.is_limit() {
            Some(RetryCause::Limit)
        } else if self.is_member_fenced() || self.is_producer_lost() || self.is_key_pending() {
            Some(RetryCause::Conflict)
        } else {
            self.is_retriable.then_some(RetryCause::Outage)
        }
    }

    /// `None` if no output can have caused this error of a commit.
    pub fn output_fault(self) -> Option<OutputFault> {
        match self.code {
            _ if self.is_retriable => None,
            _ if self.refusal == Some(Refusal::KeysOff) => Some(OutputFault::Setup),
            E::MessageTooLarge | E::RecordListTooLarge | E::InvalidTimestamp | E::InvalidRecord => {
                Some(OutputFault::Record)
            }
            E::InvalidRequest
            | E::UnknownTopicOrPartition
            | E::InvalidTopicException
            | E::TopicAuthorizationFailed => Some(OutputFault::Setup),
            _ => None,
        }
    }

    /// Whether one of the broker's producers cannot go on, and another would succeed.
    pub(crate) const fn is_producer_lost(self) -> bool {
        matches!(
            self.code,
            E::ProducerFenced
                | E::InvalidProducerEpoch
                | E::InvalidProducerIdMapping
                | E::InvalidTxnState
                | E::TransactionAbortable
                | E::OutOfOrderSequenceNumber
                | E::UnknownProducerId
        )
    }

    pub(crate) fn is_key_pending(self) -> bool {
        self.refusal == Some(Refusal::KeyPending)
    }

    const fn is_member_fenced(self) -> bool {
        matches!(
            self.code,
            E::UnknownMemberId | E::FencedMemberEpoch | E::StaleMemberEpoch | E::IllegalGeneration
        )
    }

    fn is_limit(self) -> bool {
        self.refusal == Some(Refusal::KeysFull)
            || matches!(self.code, E::ThrottlingQuotaExceeded | E::GroupMaxSizeReached)
    }
}

impl From<E> for RequestError {
    fn from(code: E) -> Self {
        Self { code, is_retriable: code.retriable() || code == E::BrokerNotAvailable, refusal: None }
    }
}

impl Effects {
    /// Counts a request before it is sent, so that it still counts if its call is cancelled.
    pub fn sending(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// Takes the error of a request that was counted.
    pub fn failed(&self, error: RequestError) {
        if error.had_no_effect() {
            self.0.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Whether making the call again could store something twice.
    pub fn are_possible(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }
}
