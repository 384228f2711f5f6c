//! Why a broker does not start.

use std::path::PathBuf;

use semel_log::LogDirError;

use crate::config::ConfigError;

/// Why a broker can't start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration contradicts itself.
    #[error("broker configuration is not valid")]
    Config(#[from] ConfigError),
    /// A log directory is still Apache Kafka's.
    #[error("{} is a log directory of Apache Kafka: adopt it with `semel import`, or `semel import --logs-only`", .0.display())]
    NotImported(PathBuf),
    /// The Kafka listener can't be bound.
    #[error("cannot listen for Kafka clients on {address}")]
    Listen {
        /// As configured.
        address: String,
        /// What the system said.
        #[source]
        cause: std::io::Error,
    },
    /// The settings or certificates of a listener can't be used.
    #[error("listener {name} cannot be secured")]
    Security {
        /// The listener's, or `GRPC`.
        name: String,
        /// What is wrong.
        #[source]
        cause: Box<dyn std::error::Error + Send + Sync>,
    },
    /// An advertised address is not `host:port`.
    #[error("{setting} {address:?} is not host:port")]
    Advertised {
        /// Its name in the file.
        setting: &'static str,
        /// As configured.
        address: String,
    },
    /// The limits of connections contradict each other.
    #[error("kafka listener settings are not valid")]
    Gateway(#[from] semel_kafka_gateway::ConfigError),
    /// A log directory is not usable.
    #[error("cannot use log directory")]
    LogDir(#[from] LogDirError),
    /// Two directories hold different clusters' data.
    #[error("log directories belong to different clusters: {0:?} and {1:?}")]
    TwoClusters(String, String),
    /// The system refused a thread.
    #[error("cannot start a thread")]
    Thread(#[source] std::io::Error),
    /// The controller refused this broker, for a reason that no retry mends.
    #[error("the controller refused this broker")]
    Refused(#[source] semel_proto::v1::Error),
    /// Nodes of an earlier release still run the cluster.
    #[error(transparent)]
    Outdated(#[from] semel_metadata::version::OutdatedCluster),
    /// The broker was told to stop before it served. Nothing failed, and its logs are as they were.
    #[error("shutdown requested during startup")]
    Stopped,
}
