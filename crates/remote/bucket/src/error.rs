//! The error of every operation.

use std::{fmt::Display, time::Duration};

/// An invalid configuration or a failed request. Its message is one complete line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    message: String,
    pub(crate) kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The store has said that the object does not exist.
    Missing,
    /// The store has asked for a retry, perhaps after some time.
    Busy(Option<Duration>),
    /// There was no response, or one that is not the store's.
    Unreachable,
    /// The request has made no progress.
    TimedOut,
    /// The store has refused it for a reason that somebody must fix, such as credentials, a region or a disabled key.
    Refused,
    /// The store does not take this form of the request.
    Unsupported,
    Other,
}

impl Error {
    /// Whether the store has responded that the object does not exist.
    #[must_use]
    pub const fn is_not_found(&self) -> bool {
        matches!(self.kind, Kind::Missing)
    }

    /// Whether the same request may succeed later.
    #[must_use]
    pub const fn is_unavailable(&self) -> bool {
        matches!(self.kind, Kind::Busy(_) | Kind::Unreachable | Kind::TimedOut)
    }

    /// Whether the store has refused the request, which says nothing about the object's contents.
    #[must_use]
    pub const fn is_refused(&self) -> bool {
        matches!(self.kind, Kind::Refused | Kind::Unsupported)
    }

    pub(crate) fn new(message: impl Display) -> Self {
        Self::of(Kind::Other, message)
    }

    pub(crate) fn of(kind: Kind, message: impl Display) -> Self {
        Self { message: semel_model::input::escaped(&message.to_string()).into_owned(), kind }
    }

    pub(crate) fn setting(name: &str, problem: impl Display) -> Self {
        Self::new(format!("{}{name}: {problem}", crate::SETTING_PREFIX))
    }

    pub(crate) fn not_found() -> Self {
        Self::of(Kind::Missing, "the object does not exist")
    }

    pub(crate) fn too_large(max_bytes: u64) -> Self {
        Self::new(format!("it is larger than the expected {max_bytes} bytes"))
    }

    pub(crate) fn timed_out(timeout: Duration) -> Self {
        Self::of(Kind::TimedOut, format!("timed out after {} ms without progress", timeout.as_millis()))
    }

    pub(crate) fn context(self, action: &str) -> Self {
        Self { message: format!("{}: {}", semel_model::input::escaped(action), self.message), ..self }
    }
}
