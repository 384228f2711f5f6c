//! Errors a person can act on.

use std::io;

use semel_client::{ConsumerError, Error, v1::ErrorCode};
use semel_model::causes;

/// Why a command could not be done.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The client says why.
    #[error(transparent)]
    Client(#[from] Error),
    /// Whoever read standard output is gone.
    #[error("standard output is closed")]
    BrokenPipe,
    /// The consumer says why, and what to do.
    #[error(transparent)]
    Consumer(#[from] ConsumerError),
    /// A call to a schema registry failed.
    #[error(transparent)]
    Registry(#[from] semel_registry_client::Error),
    /// A failure with several reasons, each on a line of its own.
    #[error("{what}")]
    List { what: String, items: Vec<String> },
    /// Standard output can't be written.
    #[error("cannot write to standard output")]
    Write(#[source] io::Error),
    /// Input can't be read.
    #[error("cannot read {name}")]
    Read {
        name: String,
        #[source]
        cause: io::Error,
    },
    /// Part of what was asked for was done.
    #[error("{done}")]
    Partly {
        done: String,
        #[source]
        cause: Box<Failure>,
    },
    /// Anything else, with what to do about it.
    #[error("{what}")]
    Other { what: String, next: Option<String> },
}

/// `None` if a call failed with `code`.
pub(crate) fn none_on<T>(code: ErrorCode, result: Result<T, Error>) -> Result<Option<T>, Failure> {
    match result {
        Err(error) if error.code() == Some(code) => Ok(None),
        result => Ok(Some(result?)),
    }
}

impl From<io::Error> for Failure {
    fn from(cause: io::Error) -> Self {
        if cause.kind() == io::ErrorKind::BrokenPipe { Self::BrokenPipe } else { Self::Write(cause) }
    }
}

impl Failure {
    pub(crate) fn other(what: impl Into<String>) -> Self {
        Self::Other { what: what.into(), next: None }
    }

    /// A failure, with what the user can do next.
    pub(crate) fn advised(what: impl Into<String>, next: impl Into<String>) -> Self {
        Self::Other { what: what.into(), next: Some(next.into()) }
    }

    /// An error with all its causes, where what to do is in its words.
    pub(crate) fn chain(error: &(dyn std::error::Error + 'static)) -> Self {
        Self::other(causes::one_line_without_repeats(error))
    }

    /// Whether a login was refused or lacks a right, which waiting does not change.
    pub(crate) fn is_denial(&self) -> bool {
        self.client().is_some_and(|error| error.is_unauthenticated() || error.is_permission_denied())
    }

    pub(crate) fn client(&self) -> Option<&Error> {
        match self {
            Self::Client(error) => Some(error),
            Self::Partly { cause, .. } => cause.client(),
            _ => None,
        }
    }
}
