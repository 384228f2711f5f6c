//! Classifies failed exports, and decides which of them OTLP allows to be retried.

use std::{fmt::Display, io, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use bytes::Bytes;
use hyper::{HeaderMap, Response};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use percent_encoding::percent_decode_str;
use prost::Message as _;
use semel_model::causes;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use super::endpoint::Endpoint;

pub(super) const PROTOBUF: &str = "application/x-protobuf";

/// The reason why a collector did not take all of a request.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{text}")]
pub(super) struct Failure {
    pub(super) kind: FailureKind,
    /// It may quote the collector, which may quote a secret.
    pub(super) text: String,
    /// The pause that the collector asks for.
    pub(super) retry_after: Option<Duration>,
}

/// The class of a [`Failure`]. Each is logged once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FailureKind {
    /// The collector is down, slow or overloaded. Only this kind is retried.
    Transient,
    /// The TLS handshake failed, or the certificates or proxy variables are invalid.
    Tls,
    Redirect,
    GrpcStatus(i32),
    HttpStatus(u16),
    /// It took the request, and rejected some of it or had a warning.
    PartialSuccess,
}

impl Failure {
    pub(super) const fn new(kind: FailureKind, text: String) -> Self {
        Self { kind, text, retry_after: None }
    }

    pub(super) fn transient(error: impl Display) -> Self {
        Self::new(FailureKind::Transient, error.to_string())
    }

    pub(super) fn of_request(error: &io::Error, endpoint: &Endpoint) -> Self {
        match error.kind() {
            io::ErrorKind::InvalidData if endpoint.lacked_scheme => Self::new(
                FailureKind::Tls,
                format!("{error}; an endpoint without a scheme means TLS, and http:// plain text"),
            ),
            io::ErrorKind::InvalidData => Self::new(FailureKind::Tls, error.to_string()),
            io::ErrorKind::Unsupported => Self::new(FailureKind::Redirect, error.to_string()),
            _ => Self::transient(error),
        }
    }
}

/// tonic returns its transport's failure as the source of a status.
impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        let cause = causes::of(&status).find_map(|cause| cause.downcast_ref().cloned());
        cause.unwrap_or_else(|| {
            Self::new(FailureKind::GrpcStatus(status.code().into()), status.message().to_owned())
        })
    }
}

pub(super) fn check_http(response: &Response<Bytes>) -> Result<(), Failure> {
    // Some vendors accept with an empty or a JSON response; a web page is from another kind of server.
    let content_type = text(response.headers(), "content-type");
    if !response.status().is_success() || content_type.starts_with("text/html") {
        return Err(http_failure(response));
    }
    if content_type.starts_with(PROTOBUF) { check_partial_success(response.body()) } else { Ok(()) }
}

/// Removes the gRPC status, so that tonic does not parse it again.
pub(super) fn check_grpc(response: &mut Response<Bytes>) -> Result<(), Failure> {
    match response.headers_mut().remove("grpc-status").map(|code| Code::from_bytes(code.as_bytes())) {
        Some(Code::Ok) => Ok(()),
        Some(code) => Err(grpc_failure(code, response.headers())),
        None => Err(http_failure(response)),
    }
}

/// Not by `Status::from_header_map`, which panics if the details are not base64.
fn grpc_failure(code: Code, headers: &HeaderMap) -> Failure {
    let details = STANDARD_NO_PAD.decode(text(headers, "grpc-status-details-bin").trim_end_matches('='));
    let retry_info =
        Status::with_details(code, "", details.unwrap_or_default().into()).get_details_retry_info();
    let is_transient = match code {
        Code::ResourceExhausted => retry_info.is_some(),
        _ => [
            Code::Cancelled,
            Code::DeadlineExceeded,
            Code::Aborted,
            Code::OutOfRange,
            Code::Unavailable,
            Code::DataLoss,
        ]
        .contains(&code),
    };
    let message = percent_decode_str(text(headers, "grpc-message")).decode_utf8_lossy();
    Failure {
        kind: if is_transient { FailureKind::Transient } else { FailureKind::GrpcStatus(code.into()) },
        text: format!("gRPC status {code:?}: {message}").trim_end_matches([':', ' ']).to_owned(),
        retry_after: retry_info.and_then(|info| info.retry_delay),
    }
}

fn http_failure(response: &Response<Bytes>) -> Failure {
    let (status, headers) = (response.status(), response.headers());
    let is_transient = [429, 502, 503, 504].contains(&status.as_u16());
    Failure {
        kind: if is_transient { FailureKind::Transient } else { FailureKind::HttpStatus(status.as_u16()) },
        text: if status.is_success() {
            "the response is not OTLP".to_owned()
        } else {
            format!("HTTP status {status}")
        },
        retry_after: text(headers, "retry-after").parse().ok().map(Duration::from_secs),
    }
}

/// The responses of both signals have the same fields.
pub(super) fn check_partial_success(message: &[u8]) -> Result<(), Failure> {
    let partial =
        ExportTraceServiceResponse::decode(message).ok().and_then(|response| response.partial_success);
    match partial.filter(|partial| partial.rejected_spans != 0 || !partial.error_message.is_empty()) {
        Some(partial) => Err(Failure::new(
            FailureKind::PartialSuccess,
            format!("partial success, {} rejected: {}", partial.rejected_spans, partial.error_message),
        )),
        None => Ok(()),
    }
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}
