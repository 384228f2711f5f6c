//! Errors between gRPC and the core, which decides what they mean, and the status that the caller gets.

use semel_messaging::error::{Effects, RequestError, RetryCause};
use semel_node::transport::grpc::was_not_sent;
use semel_proto::v1::{Error, ErrorCode};
use tonic::{Code, Status};

/// A request that the caller must change.
pub(crate) fn invalid(why: impl Into<String>) -> Error {
    Error::new(ErrorCode::InvalidRequest, why)
}

/// A topic or partition that does not exist, as opposed to one that some node has not heard of yet.
pub(crate) fn not_found(why: impl Into<String>) -> Error {
    Error { retriable: false, ..Error::new(ErrorCode::UnknownTopicOrPartition, why) }
}

/// The error of a failed call to another node.
pub(crate) fn of_status(status: &Status) -> Error {
    // Neither is the caller's fault, and the request had no effect.
    if was_not_sent(status) || status.code() == Code::Unauthenticated {
        return Error::new(
            ErrorCode::BrokerNotAvailable,
            format!("cannot reach a node: {}", status.message()),
        );
    }
    // HTTP/2's own errors get these codes, also after the request has arrived.
    let is_of_transport = matches!(status.code(), Code::Unknown | Code::Internal | Code::ResourceExhausted);
    if status.details().is_empty() && is_of_transport {
        return Error::new(ErrorCode::NetworkException, status.message());
    }
    Error::from_status(status)
}

/// The error of a request by a member that has joined. If its group is gone, it was removed before.
pub(crate) fn of_member(error: Error) -> Error {
    match error.error_code() {
        ErrorCode::GroupIdNotFound => Error::new(ErrorCode::UnknownMemberId, error.message),
        _ => error,
    }
}

/// An error as the core takes it.
pub(crate) fn classify(error: &Error) -> RequestError {
    RequestError::new(error.error_code() as i16, error.retriable, &error.reason)
}

/// Whether the broker repeats the same request.
pub(crate) fn is_transient(error: &Error) -> bool {
    classify(error).is_transient()
}

/// Runs a request. It counts as an effect unless it is certainly refused, so also if this future is dropped.
pub(crate) async fn counted<T>(
    effects: &Effects,
    request: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    effects.sending();
    request.await.inspect_err(|error| effects.failed(classify(error)))
}

/// A call that has failed.
pub(crate) struct Failed {
    pub(crate) error: Error,
    /// Whether making it again would store nothing twice.
    pub(crate) is_repeatable: bool,
    /// Whether the caller's deadline has come.
    pub(crate) is_late: bool,
}

impl From<Failed> for Status {
    fn from(Failed { mut error, is_repeatable, is_late }: Failed) -> Self {
        let code = match classify(&error).retry_cause() {
            Some(RetryCause::Limit) => Code::ResourceExhausted,
            Some(RetryCause::Conflict) => Code::Aborted,
            Some(RetryCause::Outage) => Code::Unavailable,
            None => return error.into_status(),
        };
        error.retriable = is_repeatable;
        if !is_repeatable {
            error.message.push_str(
                "; records without an idempotency key may have been stored, and a retry may duplicate them",
            );
        }
        error.into_status_with(match (is_late, is_repeatable) {
            (true, _) => Code::DeadlineExceeded,
            (false, true) => code,
            (false, false) => Code::Unknown,
        })
    }
}

#[cfg(test)]
mod tests {
    use semel_proto::error::reason;

    use super::*;

    fn refusal(code: ErrorCode, reason: &str) -> Error {
        Error { reason: reason.to_owned(), ..Error::new(code, "why") }
    }

    fn told(error: &Error, is_repeatable: bool, is_late: bool) -> (Code, bool) {
        let status = Status::from(Failed { error: error.clone(), is_repeatable, is_late });
        (status.code(), Error::from_status(&status).retriable)
    }

    #[test]
    fn a_retry_is_invited_only_if_it_is_safe() {
        for (error, code) in [
            (refusal(ErrorCode::NotLeaderOrFollower, ""), Code::Unavailable),
            (refusal(ErrorCode::RequestTimedOut, ""), Code::Unavailable),
            (refusal(ErrorCode::ProducerFenced, ""), Code::Aborted),
            (refusal(ErrorCode::UnknownMemberId, ""), Code::Aborted),
            (of_member(refusal(ErrorCode::GroupIdNotFound, "")), Code::Aborted),
            (refusal(ErrorCode::NotEnoughReplicas, reason::IDEMPOTENCY_KEY_PENDING), Code::Aborted),
            (refusal(ErrorCode::NotEnoughReplicas, reason::IDEMPOTENCY_KEYS_FULL), Code::ResourceExhausted),
        ] {
            assert_eq!(told(&error, true, false), (code, true), "{error}");
            assert_eq!(told(&error, false, false), (Code::Unknown, false), "{error}");
            assert_eq!(told(&error, true, true), (Code::DeadlineExceeded, true), "{error}");
            assert_eq!(told(&error, false, true), (Code::DeadlineExceeded, false), "{error}");
        }
    }

    #[test]
    fn a_refusal_keeps_its_code() {
        for (error, code) in [
            (refusal(ErrorCode::InvalidRecord, reason::IDEMPOTENCY_KEY_REUSED), Code::AlreadyExists),
            (refusal(ErrorCode::TopicAuthorizationFailed, ""), Code::PermissionDenied),
            (not_found("no topic"), Code::NotFound),
        ] {
            assert_eq!(told(&error, true, false), (code, false), "{error}");
            assert!(classify(&error).had_no_effect());
        }
    }

    #[test]
    fn a_broken_connection_leaves_the_outcome_unknown() {
        for status in [
            Status::unknown("transport error"),
            Status::internal("h2"),
            Status::cancelled("reset"),
            Status::resource_exhausted("h2"),
        ] {
            let error = of_status(&status);
            assert!(is_transient(&error), "{error}");
            assert!(!classify(&error).had_no_effect(), "{error}");
        }
    }
}
