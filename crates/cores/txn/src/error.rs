//! Why the transaction coordinator refuses, under Kafka's names.

use semel_kafka_wire::ErrorCode;
use semel_model::Millis;

use crate::transaction::{Producer, State, TransactionalId};

/// A refusal. Each variant is Kafka's error of that name unless it says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Error {
    /// The request contradicts itself.
    #[error("{0}")]
    InvalidRequest(&'static str),
    /// Not a timeout that this cluster allows.
    #[error("a transaction timeout of {} ms is not between 1 and {}", .given.0, .max.0)]
    InvalidTransactionTimeout {
        /// As asked.
        given: Millis,
        /// `transaction.max.timeout.ms`.
        max: Millis,
    },
    /// Nobody has this transactional id, or not with this producer id: it expired, or was never given.
    #[error("'{transactional_id}' does not belong to producer id {producer_id}")]
    InvalidProducerIdMapping {
        /// As asked.
        transactional_id: TransactionalId,
        /// As asked.
        producer_id: i64,
    },
    /// A newer producer has the transactional id, or the coordinator has ended the transaction by itself.
    #[error("producer {given} of '{transactional_id}' is fenced: {current} is current")]
    ProducerFenced {
        /// As asked.
        transactional_id: TransactionalId,
        /// Who asked.
        given: Producer,
        /// Who may.
        current: Producer,
    },
    /// The last transaction's markers are being written: ask again shortly.
    #[error("the last transaction of '{0}' is still completing")]
    ConcurrentTransactions(TransactionalId),
    /// There is no transaction to be ended this way.
    #[error("'{transactional_id}' has no transaction to {}: it is in {state}", if *.commit { "commit" } else { "abort" })]
    InvalidTxnState {
        /// As asked.
        transactional_id: TransactionalId,
        /// As asked.
        commit: bool,
        /// Where it is.
        state: State,
    },
    /// No such transactional id.
    #[error("there is no transactional id '{0}'")]
    TransactionalIdNotFound(TransactionalId),
    /// Transactions without a timeout are not allowed here: TRANSACTIONAL_ID_AUTHORIZATION_FAILED (KIP-939).
    #[error("transaction.two.phase.commit.enable is off: '{0}' may not take part in a two-phase commit")]
    TwoPhaseCommitDisabled(TransactionalId),
    /// Not served: UNSUPPORTED_VERSION.
    #[error("a prepared transaction can't be kept across InitProducerId")]
    KeepPreparedUnsupported,
    /// The request needs a new producer id and brought none: bring one. Never leaves the coordinator.
    #[error("a new producer id is needed")]
    ProducerIdNeeded,
}

impl Error {
    /// The error code of the response.
    #[must_use]
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::InvalidRequest(_) => ErrorCode::InvalidRequest,
            Self::InvalidTransactionTimeout { .. } => ErrorCode::InvalidTransactionTimeout,
            Self::InvalidProducerIdMapping { .. } => ErrorCode::InvalidProducerIdMapping,
            Self::ProducerFenced { .. } => ErrorCode::ProducerFenced,
            Self::ConcurrentTransactions(_) => ErrorCode::ConcurrentTransactions,
            Self::InvalidTxnState { .. } => ErrorCode::InvalidTxnState,
            Self::TransactionalIdNotFound(_) => ErrorCode::TransactionalIdNotFound,
            Self::TwoPhaseCommitDisabled(_) => ErrorCode::TransactionalIdAuthorizationFailed,
            Self::KeepPreparedUnsupported => ErrorCode::UnsupportedVersion,
            Self::ProducerIdNeeded => ErrorCode::CoordinatorLoadInProgress,
        }
    }
}
