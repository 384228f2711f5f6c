//! One error for the Kafka and gRPC APIs: Kafka's code and a text a person can act on.
//!
//! The cores choose the code, so that the Kafka listener, gRPC and the simulator never disagree about it.

use semel_kafka_wire::ErrorCode;
use semel_model::{Offset, causes::one_line};
use semel_partition::idempotency::Rejection;
use semel_proto::{error::reason::IDEMPOTENCY_KEY_INVALID, v1};
use semel_record::{BatchError, idempotency::HeaderError};

/// A request, or one item of it, that failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {message}", code.name())]
pub struct Failure {
    /// Kafka's code; never `None`.
    pub code: ErrorCode,
    /// What was being done, to what.
    pub message: String,
    /// Of a refused batch: the records that are to blame, by their place in it, and why.
    pub records: Box<[(i32, String)]>,
    /// Semel's name of a refusal that Kafka has no code for, with which `message` begins.
    pub reason: Option<&'static str>,
    /// Of a refused conditional append: where the log ends.
    pub end_offset: Option<Offset>,
}

/// No topic has a longer one, and a response may repeat a message for each partition.
const NAME_BYTES_MAX: usize = 256;
const LOADING: &str = "the records are still being downloaded from the object store";

impl Failure {
    /// `message` says what was being done, to what.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), records: Box::default(), reason: None, end_offset: None }
    }

    /// KAFKA_STORAGE_ERROR, for a reader that cannot wait any longer for a download.
    #[must_use]
    pub fn loading() -> Self {
        Self::new(ErrorCode::KafkaStorageError, LOADING)
    }

    /// Whether a download is under way, at whose end the partition's waiters are woken.
    #[must_use]
    pub fn is_loading(&self) -> bool {
        self.message == LOADING
    }

    /// UNKNOWN_TOPIC_OR_PARTITION, of a topic.
    pub fn unknown_topic(name: &str) -> Self {
        let name = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
        Self::new(ErrorCode::UnknownTopicOrPartition, format!("no topic {name:?}"))
    }

    /// UNKNOWN_TOPIC_OR_PARTITION, of a partition.
    pub fn unknown_partition(name: &str, partition: i32) -> Self {
        let name = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
        Self::new(ErrorCode::UnknownTopicOrPartition, format!("no partition {partition} of topic {name:?}"))
    }

    /// As it leaves by gRPC.
    pub fn to_grpc(&self) -> v1::Error {
        let code =
            v1::ErrorCode::try_from(i32::from(self.code.code())).unwrap_or(v1::ErrorCode::UnknownServerError);
        v1::Error {
            reason: self.reason.unwrap_or_default().to_owned(),
            end_offset: self.end_offset.map(Offset::get),
            record_indexes: self.records.iter().map(|(index, _)| *index).collect(),
            ..v1::Error::new(code, self.message.clone())
        }
    }

    /// INVALID_RECORD, if any record has a header that is refused. The first gives the reason.
    pub(crate) fn of_headers(invalid: &[(i32, HeaderError)]) -> Option<Self> {
        let reason = |error| (error != HeaderError::BadOffset).then_some(IDEMPOTENCY_KEY_INVALID);
        let why = |(index, error): &(i32, HeaderError)| match reason(*error) {
            Some(name) => format!("{name}: in record {index} {error}"),
            None => format!("in record {index} {error}"),
        };
        let first = invalid.first()?;
        Some(Self {
            records: invalid.iter().map(|one| (one.0, why(one))).collect(),
            reason: reason(first.1),
            ..Self::new(ErrorCode::InvalidRecord, why(first))
        })
    }
}

/// A controller's answer, passed on to the client.
impl From<v1::Error> for Failure {
    fn from(error: v1::Error) -> Self {
        let code = i16::try_from(error.code)
            .ok()
            .and_then(ErrorCode::from_code)
            .filter(|code| *code != ErrorCode::None)
            .unwrap_or(ErrorCode::UnknownServerError);
        Self::new(code, error.message)
    }
}

impl From<semel_node::access::Denied> for Failure {
    fn from(denied: semel_node::access::Denied) -> Self {
        v1::Error::from(denied).into()
    }
}

impl From<Failure> for tonic::Status {
    fn from(failure: Failure) -> Self {
        failure.to_grpc().into_status()
    }
}

impl From<BatchError> for Failure {
    fn from(error: BatchError) -> Self {
        Self::new(semel_store::batch_error_code(&error), error.to_string())
    }
}

impl From<Rejection> for Failure {
    fn from(rejection: Rejection) -> Self {
        let failure =
            Self { reason: Some(rejection.name()), ..Self::new(rejection.code(), rejection.to_string()) };
        match rejection {
            Rejection::KeyReused { records } => {
                let alone = |one: (i32, _)| (one.0, Rejection::KeyReused { records: vec![one] }.to_string());
                Self { records: records.into_iter().map(alone).collect(), ..failure }
            }
            Rejection::UnexpectedOffset { log_end_offset, .. } => {
                Self { end_offset: Some(log_end_offset), ..failure }
            }
            Rejection::KeyPending { .. } | Rejection::KeysFull(_) | Rejection::KeysOff => failure,
        }
    }
}

impl From<semel_store::Refusal> for Failure {
    fn from(refusal: semel_store::Refusal) -> Self {
        match refusal {
            semel_store::Refusal::Batch(error) => error.into(),
            semel_store::Refusal::Rejected(rejection) => rejection.into(),
            refusal => Self::new(refusal.code(), one_line(&refusal)),
        }
    }
}

pub(crate) fn partition_failure(error: &semel_partition::Error) -> Failure {
    Failure::new(error.code(), error.to_string())
}
