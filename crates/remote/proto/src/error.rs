//! Kafka's error names through gRPC.
//!
//! A failed call's status has a [`v1::Error`] among its details, so a client sees the same name that a Kafka client would; the
//! gRPC code beside it is for generic tools. Details are packed as every language's gRPC library expects them: a
//! `google.rpc.Status` with a list of `Any`.

use prost::Message as _;
use prost_types::Any;
use tonic::{Code, Status};

use crate::v1::{self, ErrorCode};

/// The values of [`v1::Error::reason`].
pub mod reason {
    /// The idempotency key is stored with another record key or value.
    pub const IDEMPOTENCY_KEY_REUSED: &str = "IDEMPOTENCY_KEY_REUSED";
    /// Partitions were added, and another attempt has taken the key to its new one.
    pub const IDEMPOTENCY_KEY_MOVED: &str = "IDEMPOTENCY_KEY_MOVED";
    /// The idempotency key is null, empty, too long, or twice in one record.
    pub const IDEMPOTENCY_KEY_INVALID: &str = "IDEMPOTENCY_KEY_INVALID";
    /// The idempotency key is in another producer's open transaction. Retriable.
    pub const IDEMPOTENCY_KEY_PENDING: &str = "IDEMPOTENCY_KEY_PENDING";
    /// The broker holds as many idempotency keys as it may. Retriable.
    pub const IDEMPOTENCY_KEYS_FULL: &str = "IDEMPOTENCY_KEYS_FULL";
    /// The request requires idempotency keys, and its topic does not check them.
    pub const IDEMPOTENCY_KEYS_OFF: &str = "IDEMPOTENCY_KEYS_OFF";
    /// A conditional append would not land at the offset that it names.
    pub const UNEXPECTED_OFFSET: &str = "UNEXPECTED_OFFSET";
    /// A restore has lost records before a reader's position.
    pub const TOPIC_RESTORED: &str = "TOPIC_RESTORED";
}

/// `google.rpc.Status`.
#[derive(Clone, PartialEq, prost::Message)]
struct Details {
    /// The gRPC code once more: libraries compare the two.
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, repeated, tag = "3")]
    details: Vec<Any>,
}

const TYPE_URL: &str = "type.googleapis.com/semel.v1.Error";

impl v1::Error {
    /// An error with its Kafka name filled in.
    #[must_use]
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code: code.into(),
            name: kafka_name(code).to_owned(),
            message: message.into(),
            retriable: is_retriable(code),
            ..Self::default()
        }
    }

    /// The status that carries this error.
    #[must_use]
    pub fn into_status(self) -> Status {
        let code = match self.reason.as_str() {
            reason::IDEMPOTENCY_KEY_REUSED => Code::AlreadyExists,
            reason::IDEMPOTENCY_KEY_MOVED => Code::Aborted,
            reason::IDEMPOTENCY_KEYS_FULL => Code::ResourceExhausted,
            reason::IDEMPOTENCY_KEYS_OFF | reason::UNEXPECTED_OFFSET => Code::FailedPrecondition,
            _ => grpc_code(self.error_code()),
        };
        self.into_status_with(code)
    }

    /// The same with a code of the caller's choice, for a call that knows better whether it may be repeated.
    #[must_use]
    pub fn into_status_with(self, code: Code) -> Status {
        let message = format!("{}: {}", self.name, self.message);
        let ours = Any { type_url: TYPE_URL.to_owned(), value: self.encode_to_vec() };
        let details = Details { code: code.into(), message: message.clone(), details: vec![ours] };
        Status::with_details(code, message, details.encode_to_vec().into())
    }

    /// The error a status carries; for a status made elsewhere (a lost connection, a deadline) the nearest of Kafka's.
    #[must_use]
    pub fn from_status(status: &Status) -> Self {
        let details = Details::decode(status.details()).unwrap_or_default().details;
        let ours = details.iter().find(|detail| detail.type_url == TYPE_URL);
        if let Some(Ok(error)) = ours.map(|detail| Self::decode(&*detail.value))
            && error.code != 0
        {
            return error;
        }
        let code = match status.code() {
            // A status that a server sent has no source. tonic made this one of a broken connection, with any code.
            _ if std::error::Error::source(status).is_some() => ErrorCode::NetworkException,
            Code::DeadlineExceeded => ErrorCode::RequestTimedOut,
            Code::Unavailable | Code::Cancelled => ErrorCode::NetworkException,
            Code::InvalidArgument | Code::OutOfRange => ErrorCode::InvalidRequest,
            Code::Unimplemented => ErrorCode::UnsupportedVersion,
            Code::ResourceExhausted => ErrorCode::ThrottlingQuotaExceeded,
            _ => ErrorCode::UnknownServerError,
        };
        Self::new(code, status.message())
    }

    /// The code as the enum; a number this build doesn't know is `UnknownServerError`.
    #[must_use]
    pub fn error_code(&self) -> ErrorCode {
        ErrorCode::try_from(self.code).unwrap_or(ErrorCode::UnknownServerError)
    }
}

impl std::fmt::Display for v1::Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.message.is_empty() {
            f.write_str(&self.name)
        } else {
            write!(f, "{}: {}", self.name, self.message)
        }
    }
}

impl std::error::Error for v1::Error {}

/// Kafka's name of a code: `UNKNOWN_TOPIC_OR_PARTITION`.
#[must_use]
pub fn kafka_name(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::Unspecified => "NONE",
        _ => code.as_str_name().trim_start_matches("ERROR_CODE_"),
    }
}

/// Whether a client may try again on this code: where Kafka's clients do, and on `BrokerNotAvailable`. On Kafka's wire that one
/// makes clients look for another broker by itself; here a broker that starts or stops refuses with it what it has not begun.
#[must_use]
pub fn is_retriable(code: ErrorCode) -> bool {
    use ErrorCode as E;
    matches!(
        code,
        E::CorruptMessage
            | E::UnknownTopicOrPartition
            | E::LeaderNotAvailable
            | E::NotLeaderOrFollower
            | E::RequestTimedOut
            | E::ReplicaNotAvailable
            | E::NetworkException
            | E::CoordinatorLoadInProgress
            | E::CoordinatorNotAvailable
            | E::NotCoordinator
            | E::NotEnoughReplicas
            | E::NotEnoughReplicasAfterAppend
            | E::NotController
            | E::ConcurrentTransactions
            | E::KafkaStorageError
            | E::FetchSessionIdNotFound
            | E::InvalidFetchSessionEpoch
            | E::ListenerNotFound
            | E::FencedLeaderEpoch
            | E::UnknownLeaderEpoch
            | E::OffsetNotAvailable
            | E::PreferredLeaderNotAvailable
            | E::EligibleLeadersNotAvailable
            | E::ElectionNotNeeded
            | E::UnstableOffsetCommit
            | E::ThrottlingQuotaExceeded
            | E::UnknownTopicId
            | E::InconsistentTopicId
            | E::BrokerNotAvailable
    )
}

fn grpc_code(code: ErrorCode) -> Code {
    use ErrorCode as E;
    if is_retriable(code) {
        return match code {
            E::UnknownTopicOrPartition | E::UnknownTopicId => Code::NotFound,
            E::RequestTimedOut => Code::DeadlineExceeded,
            E::ThrottlingQuotaExceeded => Code::ResourceExhausted,
            E::CorruptMessage => Code::DataLoss,
            _ => Code::Unavailable,
        };
    }
    match code {
        E::Unspecified => Code::Ok,
        E::UnknownServerError => Code::Internal,
        E::OffsetOutOfRange | E::PositionOutOfRange => Code::OutOfRange,
        E::TopicAlreadyExists | E::DuplicateResource | E::DuplicateBrokerRegistration => Code::AlreadyExists,
        E::ResourceNotFound | E::GroupIdNotFound | E::TransactionalIdNotFound | E::BrokerIdNotRegistered => {
            Code::NotFound
        }
        E::TopicAuthorizationFailed
        | E::GroupAuthorizationFailed
        | E::ClusterAuthorizationFailed
        | E::TransactionalIdAuthorizationFailed => Code::PermissionDenied,
        E::SaslAuthenticationFailed => Code::Unauthenticated,
        E::UnsupportedVersion => Code::Unimplemented,
        E::ProducerFenced
        | E::InvalidProducerEpoch
        | E::OutOfOrderSequenceNumber
        | E::InvalidTxnState
        | E::StaleBrokerEpoch
        | E::StaleControllerEpoch
        | E::TransactionCoordinatorFenced => Code::FailedPrecondition,
        _ => Code::InvalidArgument,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_survives_a_status() {
        let error = v1::Error::new(ErrorCode::OutOfOrderSequenceNumber, "expected 5, got 7");
        let status = error.clone().into_status();
        assert_eq!(status.code(), Code::FailedPrecondition);
        assert_eq!(v1::Error::from_status(&status), error);
        assert_eq!(error.to_string(), "OUT_OF_ORDER_SEQUENCE_NUMBER: expected 5, got 7");
    }

    #[test]
    fn a_broker_that_stops_is_no_reason_to_give_up() {
        let status = v1::Error::new(ErrorCode::BrokerNotAvailable, "the broker is stopping").into_status();
        assert_eq!(status.code(), Code::Unavailable);
        assert!(v1::Error::from_status(&status).retriable);
    }

    #[test]
    fn a_foreign_status_gets_the_nearest_name() {
        let error = v1::Error::from_status(&Status::unavailable("connection refused"));
        assert_eq!((error.error_code(), error.retriable), (ErrorCode::NetworkException, true));
    }

    #[test]
    fn a_reset_connection_is_not_the_servers_error() {
        let reset = Status::from_error(Box::new(std::io::Error::from(std::io::ErrorKind::ConnectionReset)));
        let sent = Status::new(reset.code(), reset.message());
        assert_eq!(v1::Error::from_status(&reset).error_code(), ErrorCode::NetworkException);
        assert_eq!(v1::Error::from_status(&sent).error_code(), ErrorCode::UnknownServerError);
    }
}
