//! A broker's configuration: what it needs to run, and the file it comes from.

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf, time::Duration};

use semel_broker_ops::schemas::SchemaSource;
use semel_kafka_gateway::ListenerConfig;
use semel_metadata::{
    config::{Effective, InvalidConfig, Reviewed, Role, StaticConfigs, broker, review, suggestion},
    listeners::entries,
};
use semel_model::BrokerId;
use semel_runtime::telemetry::TelemetryConfig;
use serde::{Deserialize, Deserializer};

use crate::advertised::addressed;

/// Everything a broker needs to run. [`Config::validate`] names what is missing or wrong.
#[derive(Clone, Debug)]
pub struct Config {
    /// `node.id`, 0 or greater; unique among the brokers.
    pub id: BrokerId,
    /// `log.dirs`, at least one, each on a disk of its own if there are several.
    pub log_dirs: Vec<PathBuf>,
    /// Where Kafka clients connect, and what they are told. With named listeners it is the first, and the others are in
    /// [`settings`](Self::settings): see [`kafka_listeners`](Self::kafka_listeners).
    pub kafka: ListenerConfig,
    /// What other nodes and gRPC clients are told, `host:port`; `None` is the bound address, or `localhost` if that is
    /// all addresses.
    pub grpc_advertised: Option<String>,
    /// The controllers' gRPC addresses, `host:port`; at least one, any of them finds the leader.
    pub controllers: Vec<String>,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// How long a stop waits for replicas that are catching up, where this broker's end would leave a partition with
    /// fewer in sync than `min.insync.replicas`. 10 s.
    pub stop_patience: Duration,
    /// Kafka's broker settings, by Kafka's names: the defaults of topics, limits of connections.
    pub settings: StaticConfigs,
}

/// A configuration that can't work.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// Broker ids start at 0.
    #[error("node-id must be 0 or greater, not {0}")]
    NegativeId(BrokerId),
    /// There is nowhere to write.
    #[error("log-dirs is empty: specify at least one directory")]
    NoLogDirs,
    /// Two log directories are one.
    #[error("log-dirs lists {} twice", .0.display())]
    SameLogDir(PathBuf),
    /// There is nobody to register with.
    #[error("controllers is empty: specify at least one controller's gRPC address (host:port)")]
    NoControllers,
    /// Others would be told an address that is no place.
    #[error(
        "{setting} {address:?} is a wildcard address, which clients cannot connect to: specify a host name or IP address"
    )]
    Unspecified {
        /// Its name in the file.
        setting: &'static str,
        /// As configured.
        address: String,
    },
    /// Something in braces that stands for nothing.
    #[error("{setting} {address:?}: the only supported placeholders are {{id}} and {{NUMBER+id}}")]
    Placeholder {
        /// Its name in the file.
        setting: &'static str,
        /// As far as it could be filled in.
        address: String,
    },
    /// A setting Kafka doesn't have, or Semel doesn't.
    #[error("settings: there is no broker setting {0:?}{near}", near = suggestion("broker", .0))]
    UnknownSetting(String),
    /// A setting's value is out of its range.
    #[error("settings: {0}")]
    InvalidSetting(String),
}

impl Config {
    /// Checks what can be checked without touching the system.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.id.get() < 0 {
            return Err(ConfigError::NegativeId(self.id));
        }
        if self.log_dirs.is_empty() {
            return Err(ConfigError::NoLogDirs);
        }
        for (at, directory) in self.log_dirs.iter().enumerate() {
            if self.log_dirs[..at].contains(directory) {
                return Err(ConfigError::SameLogDir(directory.clone()));
            }
        }
        if self.controllers.is_empty() {
            return Err(ConfigError::NoControllers);
        }
        let listeners = self.kafka_listeners();
        let further = listeners.iter().skip(1).map(|one| ("advertised.listeners", &one.advertised));
        let advertised =
            [("kafka.advertised", &self.kafka.advertised), ("grpc.advertised", &self.grpc_advertised)];
        for (setting, address) in advertised.into_iter().chain(further) {
            let Some(address) = address else { continue };
            if address.contains(['{', '}']) {
                return Err(ConfigError::Placeholder { setting, address: address.clone() });
            }
            let host = address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host);
            let ip = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
            if ip.is_ok_and(|ip| ip.is_unspecified()) {
                return Err(ConfigError::Unspecified { setting, address: address.clone() });
            }
        }
        self.review().map(drop)
    }

    pub(crate) fn object_store(
        &self,
    ) -> Result<Option<semel_broker_object_storage::bucket::Bucket>, ConfigError> {
        let settings = self.review()?.settings;
        let bucket = semel_broker_object_storage::bucket::open(&settings, &self.log_dirs)
            .map_err(ConfigError::InvalidSetting)?;
        let interval = semel_metadata::config::broker::SEMEL_BACKUP_INTERVAL_MS.name();
        if bucket.is_none() && settings.get(interval).is_some_and(|ms| ms != "0") {
            return Err(ConfigError::InvalidSetting(format!("{interval} needs semel.object.store.url")));
        }
        Ok(bucket)
    }

    /// The directory of a `file://` object store, if this broker has never run. Later, a missing one may be an unmounted volume.
    #[must_use]
    pub fn new_object_store_dir(&self) -> Option<PathBuf> {
        let is_new = self.log_dirs.iter().all(|dir| crate::stored_broker_id(dir).is_none());
        semel_broker_object_storage::bucket::directory(&self.settings).filter(|_| is_new)
    }

    /// Those of [`settings`](Self::settings) that act, and a warning for the others.
    pub fn review(&self) -> Result<Reviewed, ConfigError> {
        review(Role::Broker, &self.settings).map_err(|error| match error {
            InvalidConfig::UnknownName { name, .. } => ConfigError::UnknownSetting(name),
            other => ConfigError::InvalidSetting(other.to_string()),
        })
    }
}

pub(crate) fn schema_source(
    settings: &Effective,
    has_tls: bool,
) -> Result<Option<SchemaSource>, ConfigError> {
    SchemaSource::of(settings, has_tls).map_err(|error| ConfigError::InvalidSetting(error.to_string()))
}

/// The broker's TOML file.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct File {
    /// See [`Config::id`].
    pub node_id: i32,
    /// See [`Config::log_dirs`].
    pub log_dirs: Vec<PathBuf>,
    /// See [`Config::controllers`].
    pub controllers: Vec<String>,
    /// See [`Config::rack`]. Empty is none: so says a variable that is taken from a label that the host lacks.
    #[serde(default, deserialize_with = "name")]
    pub rack: Option<String>,
    /// See [`Config::stop_patience`].
    #[serde(default = "File::default_stop_patience_seconds")]
    pub stop_patience_seconds: u64,
    /// The HTTP API, which is off by default.
    #[serde(default)]
    pub rest: crate::rest::RestConfig,
    /// Kafka clients' address; default 0.0.0.0:9092.
    #[serde(default = "Listener::kafka")]
    pub kafka: Listener,
    /// gRPC's address; default 0.0.0.0:9190.
    #[serde(default = "Listener::grpc")]
    pub grpc: Listener,
    /// The address of metrics and health; default 0.0.0.0:9290.
    #[serde(default = "Listener::http")]
    pub http: Listener,
    /// See [`Config::settings`].
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    /// Certificates: with them gRPC is TLS, and so is the Kafka listener unless listeners are named.
    pub tls: Option<semel_node::identity::tls::Settings>,
    /// Logs and traces.
    #[serde(default)]
    pub telemetry: TelemetryConfig,
}

/// One address.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Listener {
    /// `host:port`; port 0 takes a free one.
    pub listen: String,
    /// What others are told; default what was bound, or `localhost` if that is all addresses. `{id}` stands for the
    /// broker's id and `{31000+id}` for a sum with it, so that one file serves all brokers.
    pub advertised: Option<String>,
}

/// A name that may look like a number, as zones' do: the environment knows no quotes.
fn name<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Name {
        Text(String),
        Number(u64),
    }
    let name = Option::<Name>::deserialize(deserializer)?.map(|name| match name {
        Name::Text(text) => text,
        Name::Number(number) => number.to_string(),
    });
    Ok(name.filter(|name| !name.is_empty()))
}

/// Kafka's name for what a listener with or without TLS asks of clients under these settings.
#[must_use]
pub fn security_protocol(has_tls: bool, settings: &StaticConfigs) -> &'static str {
    match (
        settings
            .get(broker::SASL_ENABLED_MECHANISMS.name())
            .is_some_and(|list| semel_model::input::list(list).next().is_some()),
        has_tls,
    ) {
        (false, false) => "PLAINTEXT",
        (false, true) => "SSL",
        (true, false) => "SASL_PLAINTEXT",
        (true, true) => "SASL_SSL",
    }
}

impl Listener {
    fn at(listen: &str) -> Self {
        Self { listen: listen.to_owned(), advertised: None }
    }

    fn kafka() -> Self {
        Self::at("0.0.0.0:9092")
    }

    fn grpc() -> Self {
        Self::at("0.0.0.0:9190")
    }

    fn http() -> Self {
        Self::at("0.0.0.0:9290")
    }
}

impl File {
    fn default_stop_patience_seconds() -> u64 {
        10
    }

    /// The broker's part of the file.
    #[must_use]
    pub fn broker(&self) -> Config {
        let told =
            |listener: &Listener| listener.advertised.as_ref().map(|text| addressed(text, self.node_id));
        Config {
            id: BrokerId(self.node_id),
            log_dirs: self.log_dirs.clone(),
            kafka: ListenerConfig {
                name: first_name(&self.settings)
                    .unwrap_or(security_protocol(self.tls.is_some(), &self.settings))
                    .to_owned(),
                bind: self.kafka.listen.clone(),
                advertised: told(&self.kafka),
            },
            grpc_advertised: told(&self.grpc),
            controllers: self.controllers.clone(),
            rack: self.rack.clone(),
            stop_patience: Duration::from_secs(self.stop_patience_seconds),
            settings: self.settings.clone(),
        }
    }
}

/// Whether the settings name the listeners; else there is one, whose protocol follows from `tls.dir` and the mechanisms.
pub(crate) fn are_named(settings: &StaticConfigs) -> bool {
    first_name(settings).is_some()
}

pub(crate) fn first_name(settings: &StaticConfigs) -> Option<&str> {
    settings.get(broker::LISTENER_SECURITY_PROTOCOL_MAP.name())?;
    entries(settings.get(broker::LISTENERS.name())?).next().map(|(name, _)| name)
}

impl Config {
    /// Where Kafka clients connect and what they are told, for each listener; [`kafka`](Self::kafka) first.
    #[must_use]
    pub fn kafka_listeners(&self) -> Vec<ListenerConfig> {
        let list = |name: &str| {
            entries(self.settings.get(name).filter(|_| are_named(&self.settings)).map_or("", String::as_str))
        };
        let further = list(broker::LISTENERS.name()).skip(1).map(|(name, bind)| {
            let advertised = list(broker::ADVERTISED_LISTENERS.name()).find(|(other, _)| *other == name);
            let advertised = advertised.map(|(_, template)| addressed(template, self.id.get()));
            ListenerConfig { name: name.to_owned(), bind: bind.to_owned(), advertised }
        });
        std::iter::once(self.kafka.clone()).chain(further).collect()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn config() -> Config {
        Config {
            id: BrokerId(1),
            log_dirs: vec!["a".into()],
            kafka: ListenerConfig { name: "PLAINTEXT".into(), bind: "127.0.0.1:0".into(), advertised: None },
            grpc_advertised: None,
            controllers: vec!["127.0.0.1:9191".into()],
            rack: None,
            stop_patience: Duration::ZERO,
            settings: BTreeMap::new(),
        }
    }

    #[test]
    fn what_is_wrong_is_named() {
        assert_eq!(config().validate(), Ok(()));
        let named = |change: fn(&mut Config)| {
            let mut config = config();
            change(&mut config);
            config.validate().unwrap_err().to_string()
        };
        assert_eq!(named(|c| c.id = BrokerId(-1)), "node-id must be 0 or greater, not -1");
        assert_eq!(named(|c| c.log_dirs.push("a".into())), "log-dirs lists a twice");
        assert!(named(|c| c.controllers.clear()).contains("at least one controller"));
        assert!(named(|c| c.grpc_advertised = Some("0.0.0.0:9190".into())).contains("grpc.advertised"));
        assert!(named(|c| c.kafka.advertised = Some("[::]:9092".into())).contains("kafka.advertised"));
        assert!(named(|c| drop(c.settings.insert("no.such".into(), "1".into()))).contains("no.such"));
        assert!(
            named(|c| drop(c.settings.insert("num.partitions".into(), "0".into())))
                .contains("num.partitions")
        );
    }

    #[test]
    fn one_file_serves_all_brokers() {
        let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../deploy/broker.toml");
        let load = |pairs: &[(&str, &str)]| {
            let variables = pairs.iter().map(|(name, value)| (format!("SEMEL_{name}"), (*value).to_owned()));
            File::load(&path, variables, None).unwrap().0.broker()
        };
        let second = load(&[
            ("NODE_ID", "2"),
            ("KAFKA__ADVERTISED", "kafka-{id}.example:{31000+id}"),
            ("GRPC__ADVERTISED", "broker-{id}:9190"),
            ("RACK", "1"),
        ]);
        assert_eq!(second.kafka.advertised.as_deref(), Some("kafka-2.example:31002"));
        assert_eq!(second.grpc_advertised.as_deref(), Some("broker-2:9190"));
        assert_eq!((second.rack.as_deref(), second.validate()), (Some("1"), Ok(())));
        assert_eq!(load(&[("RACK", "")]).rack, None);
        for wrong in ["{name}:9092", "host:{id+1}", "host:{id", "id}:1"] {
            let error = load(&[("KAFKA__ADVERTISED", wrong)]).validate().unwrap_err();
            assert!(matches!(error, ConfigError::Placeholder { .. }), "{wrong}: {error}");
        }
    }

    #[test]
    fn the_example_in_deploy_is_valid() {
        let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../deploy/broker.toml");
        let (file, _) = File::load(&path, [], None).unwrap();
        assert_eq!(file.broker().validate(), Ok(()));
        assert_eq!(file.node_id, 1);
    }
}
