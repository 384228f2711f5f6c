//! The error of every operation.

use std::{fmt::Display, time::Duration};

/// An invalid configuration or a failed request. Its message is one complete line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    message: String,
    is_not_found: bool,
}

impl Error {
    /// Whether the store has responded that the object does not exist.
    #[must_use]
    pub const fn is_not_found(&self) -> bool {
        self.is_not_found
    }

    pub(crate) fn new(message: impl Display) -> Self {
        Self { message: semel_input::escaped(&message.to_string()).into_owned(), is_not_found: false }
    }

    pub(crate) fn setting(name: &str, problem: impl Display) -> Self {
        Self::new(format!("{}{name}: {problem}", crate::SETTING_PREFIX))
    }

    pub(crate) fn not_found() -> Self {
        Self { is_not_found: true, ..Self::new("the object does not exist") }
    }

    pub(crate) fn too_large(max_bytes: u64) -> Self {
        Self::new(format!("it is larger than the expected {max_bytes} bytes"))
    }

    pub(crate) fn timed_out(timeout: Duration) -> Self {
        Self::new(format!("timed out after {} ms", timeout.as_millis()))
    }

    pub(crate) fn context(self, action: &str) -> Self {
        Self { message: format!("{}: {}", semel_input::escaped(action), self.message), ..self }
    }
}
