//! The failure of a request, as the API tells it.

use axum::{
    Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use semel_client::v1::{self, ErrorCode};
use semel_model::causes;
use serde::Serialize;
use serde_json::Value;

pub(crate) type Result<T, E = Failure> = std::result::Result<T, E>;
/// What most handlers return.
pub(crate) type Reply = Result<Json<Value>>;

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Failure {
    #[serde(skip)]
    pub(crate) status: StatusCode,
    /// The cluster's error code, if the cluster refused the request.
    #[serde(skip)]
    pub(crate) cause: Option<ErrorCode>,
    code: String,
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(status: StatusCode, code: &str, message: impl Into<String>) -> Self {
        Self { status, cause: None, code: code.to_owned(), message: message.into() }
    }

    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "BAD_REQUEST", message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "NOT_FOUND", message)
    }

    pub(crate) fn forbidden(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, "FORBIDDEN", message)
    }

    pub(crate) fn busy(message: impl Into<String>) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, "BUSY", message)
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "UNAVAILABLE", message)
    }

    pub(crate) fn corrupt(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_GATEWAY, "CORRUPT_MESSAGE", message)
    }

    pub(crate) fn login_failed(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "LOGIN_REQUIRED", message)
    }

    pub(crate) fn login_required() -> Self {
        Self::login_failed("log in to continue")
    }

    pub(crate) fn read_only() -> Self {
        Self::new(StatusCode::FORBIDDEN, "READ_ONLY", "this console is read-only")
    }

    pub(crate) fn needs_login(&self) -> bool {
        self.status == StatusCode::UNAUTHORIZED
    }

    pub(crate) fn is_transient(&self) -> bool {
        self.status == StatusCode::SERVICE_UNAVAILABLE
    }

    fn of_cluster(error: &v1::Error, message: String) -> Self {
        use ErrorCode as E;
        let status = match error.error_code() {
            E::SaslAuthenticationFailed => return Self::login_failed(message),
            E::TopicAuthorizationFailed
            | E::GroupAuthorizationFailed
            | E::ClusterAuthorizationFailed
            | E::TransactionalIdAuthorizationFailed => StatusCode::FORBIDDEN,
            E::UnknownTopicOrPartition
            | E::UnknownTopicId
            | E::GroupIdNotFound
            | E::TransactionalIdNotFound
            | E::ResourceNotFound => StatusCode::NOT_FOUND,
            E::TopicAlreadyExists | E::NonEmptyGroup | E::SecurityDisabled => StatusCode::CONFLICT,
            E::UnknownServerError | E::UnsupportedVersion => StatusCode::BAD_GATEWAY,
            _ if error.retriable => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_REQUEST,
        };
        Self { cause: Some(error.error_code()), ..Self::new(status, &error.name, message) }
    }
}

impl From<&v1::Error> for Failure {
    fn from(error: &v1::Error) -> Self {
        Self::of_cluster(error, error.to_string())
    }
}

impl From<semel_client::Error> for Failure {
    fn from(error: semel_client::Error) -> Self {
        use semel_client::Error as E;
        let mut message = causes::one_line_without_repeats(&error);
        if error.is_uncertain() {
            message.push_str("; the operation may still have succeeded");
        }
        match (error.kafka(), &error) {
            (Some(cause), _) => Self::of_cluster(cause, message),
            (None, E::RecordTooLarge { .. } | E::NoSuchPartition { .. }) => Self::bad_request(message),
            (None, _) => Self::unavailable(message),
        }
    }
}

impl From<tokio::task::JoinError> for Failure {
    fn from(error: tokio::task::JoinError) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "INTERNAL", error.to_string())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        (self.status, Json(self)).into_response()
    }
}
