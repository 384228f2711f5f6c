//! How a shard that answers nothing is told by gRPC, and why a coordinator does not start.

use std::{fmt::Display, path::PathBuf};

use semel_proto::v1::{Error, ErrorCode};
use semel_rsm::shard::Unavailable;
use tonic::Status;

/// What the contract between brokers and coordinators asks for where a shard answers nothing.
#[must_use]
pub fn status_of(why: Unavailable) -> Status {
    grpc_error(why.code(), &why).into_status()
}

/// One of Kafka's errors, for gRPC.
#[must_use]
pub fn grpc_error(code: semel_kafka_wire::ErrorCode, why: &dyn Display) -> Error {
    let code = ErrorCode::try_from(i32::from(code.code())).unwrap_or(ErrorCode::UnknownServerError);
    Error::new(code, why.to_string())
}

/// Why a coordinator can't start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// There is nobody to join.
    #[error("controllers is empty: specify at least one controller's gRPC address (host:port)")]
    NoControllers,
    /// Others would be told an address that is no place.
    #[error("grpc.advertised {0:?} is not a host:port that others can connect to")]
    Advertised(String),
    /// A setting's value is out of its range, or there is no such setting.
    #[error("settings: {0}")]
    Setting(String),
    /// The folder for checkpoints can't be made. No longer returned: a coordinator then runs without checkpoints.
    #[error("cannot create the checkpoint directory {path}")]
    Checkpoints {
        /// As configured.
        path: PathBuf,
        /// What the system said.
        #[source]
        cause: std::io::Error,
    },
}
