//! The reasons for which a connection ends.

use std::io;

use semel_kafka_wire::{ApiKey, DecodeError, EncodeError};

use crate::{backend::ConnectionInfo, inbound::BadLength, outbound::BadAnswer};

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Closed {
    #[error("closed by client")]
    ByClient,
    #[error("idle for too long")]
    Idle,
    #[error("the client stalled in the middle of a request while others waited for memory")]
    Stalled,
    #[error(transparent)]
    Length(#[from] BadLength),
    #[error("malformed {what}: {cause}")]
    Malformed { what: &'static str, cause: DecodeError },
    #[error("{key} version {version} is not served")]
    NotServed { key: ApiKey, version: i16 },
    #[error("{0}")]
    Refused(String),
    #[error("not authenticated: {0}")]
    Unauthenticated(String),
    #[error("I/O error")]
    Io(#[source] io::Error),
    #[error("cannot encode response to {key} version {version}")]
    Encode { key: ApiKey, version: i16, cause: EncodeError },
    #[error("response to {key} is inconsistent")]
    BadAnswer { key: ApiKey, cause: BadAnswer },
    #[error("server is stopping")]
    Stopped,
    #[error(
        "server has stopped, is cut off from its cluster, or closed the connection to admit another client"
    )]
    Cut,
}

impl Closed {
    /// For the metric.
    pub(crate) fn label(&self) -> &'static str {
        match self {
            Self::ByClient => "client",
            Self::Idle | Self::Stalled => "idle",
            Self::Length(_) | Self::Malformed { .. } => "malformed",
            Self::NotServed { .. } => "not_served",
            Self::Refused(_) => "refused",
            Self::Unauthenticated(_) => "unauthenticated",
            Self::Io(_) => "io",
            Self::Encode { .. } | Self::BadAnswer { .. } => "internal",
            Self::Stopped | Self::Cut => "stopped",
        }
    }

    /// The one line.
    pub(crate) fn log(&self, info: &ConnectionInfo) {
        let (connection, peer, listener) = (info.id, info.peer, &*info.listener);
        match self {
            Self::ByClient | Self::Idle | Self::Stopped | Self::Cut => {
                tracing::debug!(connection, %peer, listener, "connection ended: {self}");
            }
            Self::Stalled
            | Self::Length(_)
            | Self::Malformed { .. }
            | Self::NotServed { .. }
            | Self::Refused(_)
            | Self::Unauthenticated(_) => {
                tracing::info!(connection, %peer, listener, "connection closed: {self}");
            }
            Self::Io(cause) if cause.kind() == io::ErrorKind::UnexpectedEof => {
                // Not the peer's end, which is no error of writing: a file was shorter than its range.
                tracing::error!(connection, %peer, listener, %cause, "connection closed, response cannot be completed");
            }
            Self::Io(cause) => tracing::info!(connection, %peer, listener, %cause, "connection lost"),
            Self::Encode { cause, .. } => {
                tracing::error!(connection, %peer, listener, %cause, "connection closed: {self}");
            }
            Self::BadAnswer { cause, .. } => {
                tracing::error!(connection, %peer, listener, %cause, "connection closed: {self}");
            }
        }
    }
}
