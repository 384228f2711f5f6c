//! Why no host gave a session, in a form that survives the way through sqlx.

use std::io;

/// The reason that ended the search for a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectFailureKind {
    /// No host responded, or all are starting.
    Unreachable,
    /// TLS could not be set up.
    Tls,
    /// The server asked for a password, and there is none.
    MissingPassword,
    /// A server responded, but the login failed or it does not match `target_session_attrs`.
    Refused,
}

impl ConnectFailureKind {
    /// The reason behind an error from opening a pool. `None` for a server's own error, and for a wrong connection string.
    #[must_use]
    pub fn of(error: &sqlx::Error) -> Option<Self> {
        let sqlx::Error::Io(error) = error else { return None };
        Some(error.get_ref()?.downcast_ref::<ConnectFailure>()?.kind)
    }

    pub(super) fn error(self, io_kind: io::ErrorKind, message: String) -> sqlx::Error {
        io::Error::new(io_kind, ConnectFailure { kind: self, message }).into()
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct ConnectFailure {
    kind: ConnectFailureKind,
    message: String,
}
