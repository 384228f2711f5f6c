//! One error for the Kafka and gRPC APIs: Kafka's code and a text a person can act on.
//!
//! The cores choose the code, so that the Kafka listener, gRPC and the simulator never disagree about it.

use semel_kafka_wire::ErrorCode;
use semel_model::causes::one_line;
use semel_proto::v1;
use semel_record::BatchError;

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
}

impl Failure {
    /// `message` says what was being done, to what.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), records: Box::default() }
    }

    /// UNKNOWN_TOPIC_OR_PARTITION, of a topic.
    pub fn unknown_topic(name: &str) -> Self {
        Self::new(ErrorCode::UnknownTopicOrPartition, format!("no topic {name:?}"))
    }

    /// UNKNOWN_TOPIC_OR_PARTITION, of a partition.
    pub fn unknown_partition(name: &str, partition: i32) -> Self {
        Self::new(ErrorCode::UnknownTopicOrPartition, format!("no partition {partition} of topic {name:?}"))
    }

    /// As it leaves by gRPC.
    pub fn to_grpc(&self) -> v1::Error {
        let code =
            v1::ErrorCode::try_from(i32::from(self.code.code())).unwrap_or(v1::ErrorCode::UnknownServerError);
        v1::Error::new(code, self.message.clone())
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

impl From<semel_service::access::Denied> for Failure {
    fn from(denied: semel_service::access::Denied) -> Self {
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

impl From<semel_store::Refusal> for Failure {
    fn from(refusal: semel_store::Refusal) -> Self {
        match refusal {
            semel_store::Refusal::Batch(error) => error.into(),
            refusal => Self::new(refusal.code(), one_line(&refusal)),
        }
    }
}

pub(crate) fn partition_failure(error: &semel_partition::Error) -> Failure {
    Failure::new(error.code(), error.to_string())
}
