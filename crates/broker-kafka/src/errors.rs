//! Failures as the fields of responses.

use semel_broker_ops::Failure;
use semel_kafka_wire::{ErrorCode, KString};

/// An answer's error code and message.
pub(crate) fn error_fields(failure: Option<Failure>) -> (ErrorCode, Option<KString>) {
    match failure {
        None => (ErrorCode::None, None),
        Some(failure) => (failure.code, Some(KString::from(failure.message))),
    }
}
