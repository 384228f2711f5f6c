//! A registry's configuration, and the file that it comes from.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use semel_metadata::config::StaticConfigs;
use semel_model::TopicName;
use semel_node::{
    config::{ConfigError, Key, Kind, Origin, Report, Sources, Topology},
    identity::{node, tls},
};
use semel_runtime::telemetry::TelemetryConfig;
use semel_tls::{Speaks, Tls};
use serde::Deserialize;

/// The default port of the REST API.
pub const DEFAULT_PORT: u16 = 8081;
const DEFAULT_TOPIC: &str = "_schemas";

/// Everything a registry needs to run.
#[derive(Clone, Debug)]
pub struct Config {
    /// The controllers' gRPC addresses, `host:port`.
    pub controllers: Vec<String>,
    /// The topic that stores the schemas.
    pub topic: String,
    /// For creating the topic. `None`: the same as for `__consumer_offsets`.
    pub replication_factor: Option<i32>,
    /// TLS on the REST listener.
    pub encryption: Encryption,
    /// Host names that are accepted in the headers `Host` and `Origin`.
    pub allowed_hosts: Vec<String>,
    /// The node's own settings.
    pub settings: StaticConfigs,
}

/// TLS on the REST listener.
#[derive(Clone, Debug)]
pub enum Encryption {
    /// With the node's certificates, if it has any.
    Node,
    /// With certificates of its own. A client certificate is then never taken for a node's.
    Own(Tls),
    /// None, even if the node has certificates.
    Plaintext,
}

impl Config {
    /// With the defaults.
    #[must_use]
    pub fn new(controllers: Vec<String>, settings: StaticConfigs) -> Self {
        Self {
            controllers,
            topic: DEFAULT_TOPIC.to_owned(),
            replication_factor: None,
            encryption: Encryption::Node,
            allowed_hosts: Vec::new(),
            settings,
        }
    }
}

impl Encryption {
    pub(crate) fn certificates(&self) -> Option<&Tls> {
        match self {
            Self::Node => tls::own(),
            Self::Own(own) => Some(own),
            Self::Plaintext => None,
        }
    }
}

/// The file of `semel-registry`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct File {
    controllers: Vec<String>,
    topic: String,
    replication_factor: Option<i32>,
    pub(crate) rest: RestListener,
    pub(crate) http: HttpListener,
    #[serde(default)]
    pub(crate) settings: StaticConfigs,
    pub(crate) tls: Option<tls::Settings>,
    #[serde(default)]
    pub(crate) telemetry: TelemetryConfig,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct RestListener {
    pub(crate) listen: String,
    tls_dir: Option<PathBuf>,
    plaintext: bool,
    #[serde(default)]
    allowed_hosts: Vec<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HttpListener {
    pub(crate) listen: String,
}

impl File {
    /// Reads the file and the `SEMEL_` variables.
    pub(crate) fn load(path: &Path) -> Result<(Self, Report), ConfigError> {
        let keys = vec![
            Key::new("controllers", Kind::Addresses(9191)).required("controller.quorum.bootstrap.servers"),
            Key::new("topic", Kind::Text).or(DEFAULT_TOPIC),
            Key::new("replication-factor", Kind::Integer),
            Key::new("rest.listen", Kind::Listen).or(format!("0.0.0.0:{DEFAULT_PORT}")),
            Key::new("rest.tls-dir", Kind::Path),
            Key::new("rest.plaintext", Kind::Boolean).or(false),
            Key::new("rest.allowed-hosts", Kind::Addresses(DEFAULT_PORT)),
            Key::new("http.listen", Kind::Listen).or("0.0.0.0:9294"),
        ];
        let mut sources = Sources::read(keys, Some(path), semel_node::config::variables())?;
        sources.set_default("telemetry.service-name", crate::process::NAME, Origin::Default);
        if sources.setting("listeners").is_some() {
            sources.warn("listeners is ignored: the registry listens on rest.listen".to_owned());
        }
        let topology = Topology::take(&mut sources);
        topology.offer_controllers(&mut sources);
        topology.listeners.secure_grpc(&mut sources, true);
        sources.finish()
    }

    /// Checks the values, and loads the listener's certificates.
    pub(crate) fn config(&self) -> anyhow::Result<Config> {
        ensure!(!self.controllers.is_empty(), "controllers must list at least one address");
        TopicName::new(&self.topic).context("invalid topic")?;
        TopicName::new(&crate::store::ceiling_topic(&self.topic)).context("topic is too long")?;
        ensure!(
            semel_metadata::CoordinatorKind::of_topic(&self.topic).is_none(),
            "topic {} is reserved for the coordinators",
            self.topic
        );
        ensure!(
            self.replication_factor.is_none_or(|factor| factor >= 1),
            "replication-factor must be at least 1"
        );
        let (encryption, verifies_clients) = match (self.rest.tls_dir.clone(), self.rest.plaintext) {
            (Some(_), true) => bail!("rest.tls-dir and rest.plaintext cannot both be set"),
            (Some(dir), false) => {
                let own = Tls::load_listener(&tls::Settings { dir, server_name: None })?;
                (Encryption::Own(own.clone()), own.can_serve(Speaks::ToRequested))
            }
            (None, true) => (Encryption::Plaintext, false),
            (None, false) => (Encryption::Node, true),
        };
        ensure!(
            verifies_clients || self.tls.is_none() || node::closes(&self.settings),
            "with TLS and without a node identity, clients must present a certificate: remove rest.plaintext, add ca.crt to \
             rest.tls-dir, or set semel.node.secret.file on every node"
        );
        let hosts =
            self.rest.allowed_hosts.iter().map(|address| semel_node::config::host_of(address).to_owned());
        Ok(Config {
            topic: self.topic.clone(),
            replication_factor: self.replication_factor,
            encryption,
            allowed_hosts: hosts.collect(),
            ..Config::new(self.controllers.clone(), self.settings.clone())
        })
    }
}
