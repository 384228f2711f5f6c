//! Failures as the fields of responses.

use semel_broker_ops::Failure;
use semel_kafka_wire::{ErrorCode, KString};
use semel_model::TopicName;

/// An answer's error code and message.
pub(crate) fn error_fields(failure: Option<Failure>) -> (ErrorCode, Option<KString>) {
    match failure {
        None => (ErrorCode::None, None),
        Some(failure) => (failure.code, Some(KString::from(failure.message))),
    }
}

/// INVALID_REQUEST.
pub(crate) fn invalid(why: impl ToString) -> Failure {
    Failure::new(ErrorCode::InvalidRequest, why.to_string())
}

/// For the requests in which Kafka tells a name that no topic can have from one that none has.
pub(crate) fn code_for_name(code: ErrorCode, topic: &str) -> ErrorCode {
    if code == ErrorCode::UnknownTopicOrPartition && TopicName::new(topic).is_err() {
        ErrorCode::InvalidTopicException
    } else {
        code
    }
}
