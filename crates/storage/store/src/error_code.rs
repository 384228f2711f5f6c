//! The error codes that clients and followers get for the errors of a log and its replica.

use semel_kafka_wire::ErrorCode;
use semel_log::{AppendError, ReadError};
use semel_record::{BatchError, BatchErrorKind};

use crate::{FollowError, Protocol, Refusal, WriteError};

impl Protocol {
    /// The error that a producer gets when the verification of its transaction fails with `code`: as in Kafka, one that its version
    /// knows and acts on rightly (KIP-890).
    #[must_use]
    pub fn verification_error(self, code: ErrorCode) -> ErrorCode {
        use ErrorCode as E;
        match code {
            E::ProducerFenced => E::InvalidProducerEpoch,
            E::TransactionAbortable if self == Self::Verify => E::InvalidTxnState,
            E::ConcurrentTransactions if self == Self::Add => code,
            // Older producers would take these as fatal, or refresh their metadata; this one they retry.
            E::ConcurrentTransactions
            | E::CoordinatorNotAvailable
            | E::CoordinatorLoadInProgress
            | E::NotCoordinator
            | E::RequestTimedOut
            | E::NetworkException => E::NotEnoughReplicas,
            code => code,
        }
    }
}

impl Refusal {
    /// The error code of the response.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Partition(error) => error.code(),
            Self::Rejected(rejection) => rejection.code(),
            Self::Read(error) => read_error_code(error),
            Self::Batch(error) => batch_error_code(error),
            Self::Unreadable(_) => ErrorCode::KafkaStorageError,
            Self::NotCoordinated(_) => ErrorCode::InvalidRecord,
            Self::NotABeginning => ErrorCode::InvalidRequest,
            Self::PlaceTaken(_) => ErrorCode::OffsetOutOfRange,
            Self::TooManyWait => ErrorCode::NotEnoughReplicas,
        }
    }
}

impl WriteError {
    /// The error code of the response.
    #[must_use]
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Append(error) => append_error_code(error),
            Self::Aborted(_) => ErrorCode::KafkaStorageError,
        }
    }
}

impl FollowError {
    /// The error code by which the follower backs off.
    #[must_use]
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Refused(error) => error.code(),
            Self::Objected(_) => ErrorCode::InvalidRequest,
            Self::Batch(_) | Self::KeysIncomplete => ErrorCode::CorruptMessage,
            Self::Write(_)
            | Self::Keys(_)
            | Self::Cut(_)
            | Self::Read(_)
            | Self::StartOver(_)
            | Self::Delete(_) => ErrorCode::KafkaStorageError,
        }
    }
}

/// The error code for a batch that is refused.
#[must_use]
pub fn batch_error_code(error: &BatchError) -> ErrorCode {
    match error.kind() {
        BatchErrorKind::CorruptMessage => ErrorCode::CorruptMessage,
        BatchErrorKind::InvalidRecord => ErrorCode::InvalidRecord,
        BatchErrorKind::InvalidTimestamp => ErrorCode::InvalidTimestamp,
        BatchErrorKind::UnsupportedCompressionType => ErrorCode::UnsupportedCompressionType,
        BatchErrorKind::MessageTooLarge => ErrorCode::MessageTooLarge,
        BatchErrorKind::UnknownServerError => ErrorCode::UnknownServerError,
    }
}

/// The error code for an append that the log refuses.
#[must_use]
pub const fn append_error_code(error: &AppendError) -> ErrorCode {
    match error {
        AppendError::RecordListTooLarge { .. } => ErrorCode::RecordListTooLarge,
        AppendError::FencedLeaderEpoch { .. } => ErrorCode::FencedLeaderEpoch,
        AppendError::Corrupt(_) => ErrorCode::CorruptMessage,
        AppendError::OffsetSpanTooLarge => ErrorCode::InvalidRecord,
        // The replica gave the offset: that it doesn't fit is ours.
        AppendError::Discontiguous { .. } => ErrorCode::UnknownServerError,
        AppendError::LogFailed | AppendError::Storage(_) => ErrorCode::KafkaStorageError,
    }
}

/// The error code for a read that the log refuses.
#[must_use]
pub const fn read_error_code(error: &ReadError) -> ErrorCode {
    match error {
        ReadError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        ReadError::Corrupt { .. } | ReadError::Batch { .. } => ErrorCode::CorruptMessage,
        ReadError::Storage(_) => ErrorCode::KafkaStorageError,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn producers_are_told_what_their_version_knows() {
        use ErrorCode as E;
        use Protocol::{Add, Verify, VerifyAbortable};
        for (code, protocol, told) in [
            (E::TransactionAbortable, Verify, E::InvalidTxnState),
            (E::TransactionAbortable, VerifyAbortable, E::TransactionAbortable),
            (E::TransactionAbortable, Add, E::TransactionAbortable),
            (E::ConcurrentTransactions, VerifyAbortable, E::NotEnoughReplicas),
            (E::ConcurrentTransactions, Add, E::ConcurrentTransactions),
            (E::ProducerFenced, Add, E::InvalidProducerEpoch),
            (E::InvalidProducerEpoch, Verify, E::InvalidProducerEpoch),
            (E::NotCoordinator, Add, E::NotEnoughReplicas),
            (E::CoordinatorLoadInProgress, Verify, E::NotEnoughReplicas),
            (E::InvalidProducerIdMapping, Add, E::InvalidProducerIdMapping),
            (E::InvalidTxnState, Verify, E::InvalidTxnState),
        ] {
            assert_eq!(protocol.verification_error(code), told, "{code:?} {protocol:?}");
        }
    }
}
