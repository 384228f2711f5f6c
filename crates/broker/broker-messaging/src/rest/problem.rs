//! Errors as problem details (RFC 9457), and the status of each.

use axum::response::Response;
use hyper::{
    StatusCode,
    header::{self, HeaderName, HeaderValue},
};
use semel_node::transport::http::{BodyError, OriginError};
use semel_proto::{
    error::reason,
    v1::{Error, ErrorCode},
};
use serde_json::{Value, json};

use crate::{PublishError, rest::response::response};

/// A detail may quote the request.
const DETAIL_BYTES_MAX: usize = 1024;

#[derive(Debug)]
pub(crate) struct Problem {
    pub(crate) status: StatusCode,
    code: String,
    detail: String,
    members: Vec<(&'static str, Value)>,
    headers: Vec<(HeaderName, HeaderValue)>,
}

impl Problem {
    pub(crate) fn new(status: StatusCode, code: &str, detail: impl AsRef<str>) -> Self {
        let detail = detail.as_ref();
        let detail = detail[..detail.floor_char_boundary(DETAIL_BYTES_MAX)].to_owned();
        Self { status, code: code.to_owned(), detail, members: Vec::new(), headers: Vec::new() }
    }

    pub(crate) fn invalid(detail: impl AsRef<str>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "INVALID_REQUEST", detail)
    }

    pub(crate) fn unavailable(detail: impl AsRef<str>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "BROKER_NOT_AVAILABLE", detail)
    }

    pub(crate) fn out_of_memory() -> Self {
        Self::throttled("the user's requests in progress have used up its share of the broker's memory")
    }

    pub(crate) fn throttled(detail: &str) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, "THROTTLING_QUOTA_EXCEEDED", detail)
    }

    pub(crate) fn unauthenticated(detail: impl AsRef<str>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "SASL_AUTHENTICATION_FAILED", detail)
            .with_header(header::WWW_AUTHENTICATE, r#"Bearer realm="Semel""#)
    }

    pub(crate) fn method_not_allowed(allowed: &str) -> Self {
        Self::new(StatusCode::METHOD_NOT_ALLOWED, "METHOD_NOT_ALLOWED", format!("this path takes {allowed}"))
            .with_header(header::ALLOW, allowed)
    }

    pub(crate) fn with_header(mut self, name: HeaderName, value: &str) -> Self {
        self.headers.extend(HeaderValue::from_str(value).ok().map(|value| (name, value)));
        self
    }

    pub(crate) fn with(mut self, name: &'static str, value: Option<impl Into<Value>>) -> Self {
        self.members.extend(value.map(|value| (name, value.into())));
        self
    }

    /// Whether the same request is safe, and may succeed later.
    pub(crate) fn is_retriable(&self) -> bool {
        match self.status {
            StatusCode::CONFLICT => {
                matches!(self.code.as_str(), reason::IDEMPOTENCY_KEY_PENDING | reason::IDEMPOTENCY_KEY_MOVED)
            }
            other => matches!(other.as_u16(), 408 | 429 | 503),
        }
    }

    pub(crate) fn to_json(&self) -> Value {
        let mut problem = json!({
            "type": "about:blank",
            "title": self.status.canonical_reason(),
            "status": self.status.as_u16(),
            "detail": self.detail,
            "code": self.code,
            "retriable": self.is_retriable(),
        });
        for (name, value) in &self.members {
            problem[*name] = value.clone();
        }
        problem
    }

    pub(crate) fn into_response(self) -> Response {
        let mut response = response("application/problem+json", format!("{}\n", self.to_json()).into());
        *response.status_mut() = self.status;
        if self.is_retriable() {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response.headers_mut().extend(self.headers);
        response
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let code = if error.reason.is_empty() { &error.name } else { &error.reason };
        Self::new(status_of(&error), code, &error.message)
            .with("end_offset", error.end_offset)
            .with("record_indexes", Some(error.record_indexes).filter(|indexes| !indexes.is_empty()))
    }
}

impl From<PublishError> for Problem {
    fn from(PublishError { error, is_repeatable }: PublishError) -> Self {
        let error = *error;
        if is_repeatable {
            return error.into();
        }
        let detail = format!(
            "the records may have been stored, and a retry without an idempotency key may duplicate them: {error}"
        );
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "OUTCOME_UNKNOWN", detail)
    }
}

impl From<OriginError> for Problem {
    fn from(error: OriginError) -> Self {
        let forbidden = |code, detail| Self::new(StatusCode::FORBIDDEN, code, detail);
        match error {
            OriginError::Malformed(name) => {
                Self::invalid(format!("the header {name} is given twice, or is not valid UTF-8"))
            }
            OriginError::Host(_) => forbidden(
                "HOST_NOT_ALLOWED",
                "the Host header is not allowed: use an IP address, or add the name to rest.allowed-hosts",
            ),
            OriginError::CrossOrigin => forbidden(
                "ORIGIN_NOT_ALLOWED",
                "requests from web pages of another origin are not allowed, unless it is in rest.allowed-origins",
            ),
        }
    }
}

impl From<BodyError> for Problem {
    fn from(error: BodyError) -> Self {
        let detail = error.to_string();
        match error {
            BodyError::TooLarge(_) => Self::new(StatusCode::PAYLOAD_TOO_LARGE, "MESSAGE_TOO_LARGE", detail),
            BodyError::TimedOut => Self::new(StatusCode::REQUEST_TIMEOUT, "REQUEST_TIMED_OUT", detail)
                .with_header(header::CONNECTION, "close"),
            BodyError::OutOfMemory => Self::out_of_memory(),
            BodyError::Broken(_) => Self::invalid(detail),
        }
    }
}

impl From<serde_json::Error> for Problem {
    fn from(error: serde_json::Error) -> Self {
        Error::new(ErrorCode::UnknownServerError, format!("cannot write the response: {error}")).into()
    }
}

fn status_of(error: &Error) -> StatusCode {
    use ErrorCode as E;
    match (error.reason.as_str(), error.error_code()) {
        (reason::IDEMPOTENCY_KEY_PENDING | reason::IDEMPOTENCY_KEY_MOVED, _)
        | (_, E::TopicAlreadyExists | E::DuplicateResource) => StatusCode::CONFLICT,
        (reason::UNEXPECTED_OFFSET, _) => StatusCode::PRECONDITION_FAILED,
        (reason::IDEMPOTENCY_KEYS_FULL, _) | (_, E::ThrottlingQuotaExceeded) => StatusCode::TOO_MANY_REQUESTS,
        (reason::IDEMPOTENCY_KEYS_OFF | reason::IDEMPOTENCY_KEY_INVALID, _)
        | (
            _,
            E::InvalidRequest
            | E::InvalidConfig
            | E::InvalidGroupId
            | E::InvalidTopicException
            | E::UnsupportedVersion,
        ) => StatusCode::BAD_REQUEST,
        _ if error.retriable => StatusCode::SERVICE_UNAVAILABLE,
        (_, E::InvalidRecord | E::InvalidTimestamp | E::PolicyViolation) => StatusCode::UNPROCESSABLE_ENTITY,
        (_, E::UnknownTopicOrPartition) => StatusCode::NOT_FOUND,
        (_, E::MessageTooLarge | E::RecordListTooLarge) => StatusCode::PAYLOAD_TOO_LARGE,
        (_, E::OffsetOutOfRange) => StatusCode::RANGE_NOT_SATISFIABLE,
        (
            _,
            E::TopicAuthorizationFailed
            | E::GroupAuthorizationFailed
            | E::ClusterAuthorizationFailed
            | E::TransactionalIdAuthorizationFailed,
        ) => StatusCode::FORBIDDEN,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_is_invited_only_if_it_is_safe() {
        for (code, reason, status) in [
            (ErrorCode::RequestTimedOut, "", 503),
            (ErrorCode::NotEnoughReplicas, reason::IDEMPOTENCY_KEY_PENDING, 409),
            (ErrorCode::NotEnoughReplicas, reason::IDEMPOTENCY_KEYS_FULL, 429),
        ] {
            let told = |is_repeatable| {
                let error = Error { reason: reason.to_owned(), ..Error::new(code, "why") };
                let response =
                    Problem::from(PublishError { error: Box::new(error), is_repeatable }).into_response();
                (response.status().as_u16(), response.headers().contains_key(header::RETRY_AFTER))
            };
            assert_eq!([told(true), told(false)], [(status, true), (500, false)]);
        }
    }
}
