//! Why a call failed, and how a response is classified.

use std::fmt;

use hyper::StatusCode;
use serde::Deserialize;

/// A failed call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// What the caller can conclude.
    pub kind: ErrorKind,
    /// The registry's `error_code`.
    pub code: Option<u32>,
    /// The cause. It may contain text from the registry.
    pub message: String,
}

/// The class of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The registry has no such subject, version, schema or setting.
    NotFound,
    /// The registry refused the request, for example as incompatible.
    Refused,
    /// The credentials are missing or wrong.
    Unauthenticated,
    /// The user lacks the permission.
    Denied,
    /// No registry answered.
    Unavailable,
    /// The client found a URL, a schema or a payload invalid.
    Invalid,
}

impl Error {
    /// Whether the cause is the request or the record, and not the access to the registry.
    pub const fn is_permanent(&self) -> bool {
        matches!(self.kind, ErrorKind::NotFound | ErrorKind::Refused | ErrorKind::Invalid)
    }

    pub(crate) fn invalid(message: impl fmt::Display) -> Self {
        Self { kind: ErrorKind::Invalid, code: None, message: message.to_string() }
    }

    pub(crate) fn unavailable(url: &impl fmt::Display, cause: impl fmt::Display) -> Self {
        let message = format!("the schema registry at {url} is unavailable: {cause}");
        Self { kind: ErrorKind::Unavailable, code: None, message }
    }

    pub(crate) fn from_response(url: &str, status: StatusCode, body: &[u8]) -> Self {
        #[derive(Default, Deserialize)]
        struct Body {
            error_code: Option<u32>,
            message: Option<String>,
        }
        let Body { error_code: code, message } = serde_json::from_slice(body).unwrap_or_default();
        let message = message.map_or_else(|| format!("HTTP {status}"), |text| format!("{text:.32000}"));
        let (kind, message) = match (status.as_u16(), code) {
            (404, Some(40401..=40499)) => (ErrorKind::NotFound, message),
            (400 | 409 | 422, Some(_)) | (413, _) => (ErrorKind::Refused, message),
            (401, _) => (
                ErrorKind::Unauthenticated,
                format!("cannot log in to the schema registry at {url}: {message}"),
            ),
            (403, _) => {
                (ErrorKind::Denied, format!("the schema registry at {url} denied the request: {message}"))
            }
            (404 | 405, _) => {
                let cause =
                    format!("{message}; the URL is not a registry's, or the registry lacks this call");
                return Self { code: Some(status.as_u16().into()), ..Self::unavailable(&url, cause) };
            }
            _ => return Self { code, ..Self::unavailable(&url, message) },
        };
        Self { kind, code, message }
    }

    /// Whether a server answered that it does not have this call.
    pub const fn is_unknown_call(&self) -> bool {
        matches!(self.code, Some(404 | 405))
    }
}
