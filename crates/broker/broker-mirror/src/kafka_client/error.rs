//! The error of every call.

use semel_kafka_wire::ErrorCode;

/// Why a call failed, as one line for an operator. It never contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: ErrorKind,
    message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorKind {
    /// The broker closed the connection.
    Closed,
    /// The broker cannot be reached, or does not respond.
    Unavailable,
    /// The broker returned this code.
    Refused(ErrorCode),
    /// An operator has to change something.
    Permanent,
}

impl Error {
    /// Whether the cause may pass without an operator. A write that failed may still have taken effect.
    #[must_use]
    pub const fn is_retriable(&self) -> bool {
        match self.kind {
            ErrorKind::Closed | ErrorKind::Unavailable => true,
            ErrorKind::Refused(code) => code.retriable(),
            ErrorKind::Permanent => false,
        }
    }

    /// The broker's error code, if there is one. UNSUPPORTED_VERSION if the broker lacks the request.
    #[must_use]
    pub const fn code(&self) -> Option<ErrorCode> {
        if let ErrorKind::Refused(code) = self.kind { Some(code) } else { None }
    }

    pub(crate) const fn new(kind: ErrorKind, message: String) -> Self {
        Self { kind, message }
    }

    pub(crate) const fn unavailable(message: String) -> Self {
        Self::new(ErrorKind::Unavailable, message)
    }

    pub(crate) const fn permanent(message: String) -> Self {
        Self::new(ErrorKind::Permanent, message)
    }

    pub(crate) fn refused(context: &str, code: ErrorCode) -> Self {
        Self::new(ErrorKind::Refused(code), format!("{context}: {code} ({})", code.message()))
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.kind == ErrorKind::Closed
    }

    /// A broker that expects another security protocol closes the connection without saying why.
    pub(crate) fn hint_if_closed(self, hint: &str) -> Self {
        if self.is_closed() { Self::new(self.kind, format!("{self}; {hint}")) } else { self }
    }
}

/// Text from the other cluster, made short and safe to print.
pub(crate) fn printable(text: &str) -> String {
    text.chars().take(300).map(|c| if c.is_control() { '?' } else { c }).collect()
}
