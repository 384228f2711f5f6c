//! A coordinator's configuration: what it needs to run, and the file it comes from.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use semel_env::{Clock, Entropy, RealClock, RealEntropy};
use semel_metadata::config::StaticConfigs;
use semel_rsm::shard::Limits;
use semel_runtime::{health::Health, metrics::Registry, telemetry::TelemetryConfig};
use serde::Deserialize;

use crate::runtime::error::StartError;

/// Everything a coordinator needs to run.
#[derive(Clone, Debug)]
pub struct Config {
    /// The controllers' gRPC addresses, `host:port`; at least one, any of them finds the leader.
    pub controllers: Vec<String>,
    /// Where brokers and gRPC clients reach this coordinator, `host:port`.
    pub grpc_address: String,
    /// Where checkpoints are kept, which spare the reading of whole logs. `None`: nowhere. What is in it may be deleted
    /// at any time.
    pub checkpoints: Option<PathBuf>,
    /// Kafka's broker settings, by Kafka's names. Those that another role decides by are passed on to it.
    pub settings: StaticConfigs,
    /// What is held in memory.
    pub limits: Limits,
}

impl Config {
    /// With the defaults, without checkpoints.
    #[must_use]
    pub fn new(controllers: Vec<String>, grpc_address: String) -> Self {
        Self {
            controllers,
            grpc_address,
            checkpoints: None,
            settings: StaticConfigs::new(),
            limits: Limits::default(),
        }
    }

    /// Checks what can be checked without touching the system.
    pub fn validate(&self) -> Result<(), StartError> {
        if self.controllers.is_empty() {
            return Err(StartError::NoControllers);
        }
        let port = self.grpc_address.rsplit_once(':').filter(|(host, _)| !host.is_empty());
        if port.is_none_or(|(_, port)| port.parse::<u16>().is_err()) {
            return Err(StartError::Advertised(self.grpc_address.clone()));
        }
        Ok(())
    }
}

/// What surrounds a coordinator in its process.
#[derive(Clone)]
pub struct Surroundings {
    /// Where its metrics go.
    pub registry: Registry,
    /// Where it says whether it is ready.
    pub health: Health,
    /// The time.
    pub clock: Arc<dyn Clock>,
    /// Randomness.
    pub entropy: Arc<dyn Entropy>,
}

impl Surroundings {
    /// With the operating system's clock and randomness.
    #[must_use]
    pub fn real(registry: Registry, health: Health) -> Self {
        Self { registry, health, clock: Arc::new(RealClock::new()), entropy: Arc::new(RealEntropy) }
    }
}

/// The TOML file of a coordinator that is a process of its own.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct File {
    /// See [`Config::controllers`].
    pub controllers: Vec<String>,
    /// See [`Config::checkpoints`].
    pub checkpoints: Option<PathBuf>,
    /// gRPC's address; default all addresses of the host, at the role's port.
    #[serde(default)]
    pub grpc: Listener,
    /// The address of metrics and health; default all addresses of the host, at the role's port.
    #[serde(default)]
    pub http: Listener,
    /// See [`Config::settings`].
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    /// Certificates: with them gRPC is mutual TLS.
    pub tls: Option<semel_node::identity::tls::Settings>,
    /// Logs and traces.
    #[serde(default)]
    pub telemetry: TelemetryConfig,
}

/// One address.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Listener {
    /// `host:port`; port 0 takes a free one.
    pub listen: Option<String>,
    /// What others are told; default what was bound, or `localhost` if that is all addresses.
    pub advertised: Option<String>,
}
