//! Loading a broker's file: TOML or Kafka's `server.properties`, with variables over it.

use std::path::Path;

use semel_metadata::{ClusterImage, config::resolve_broker};
use semel_node::{
    config::{Key, Kind, Origin, Report, Sources, Topology, host_of},
    identity::tls,
};

use crate::{
    config::{Config, File},
    error::StartError,
    kafka_listener,
    listeners::ListenerPlans,
    rest, startup,
};

impl File {
    /// Reads the file and the `SEMEL_` variables. Kafka's settings for the node's id, directories, listeners, rack and quorum fill
    /// in the keys that are absent, and are not among [`File::settings`], but for named listeners.
    pub fn load(
        path: &Path,
        variables: impl IntoIterator<Item = (String, String)>,
        rest_flag: Option<&str>,
    ) -> Result<(Self, Report), semel_node::config::ConfigError> {
        let mut keys = vec![
            Key::new("node-id", Kind::Integer).required("node.id"),
            Key::new("log-dirs", Kind::Paths).required("log.dirs"),
            Key::new("controllers", Kind::Addresses(9191)).required("controller.quorum.bootstrap.servers"),
            Key::new("rack", Kind::Text),
            Key::new("stop-patience-seconds", Kind::Seconds).or(10),
            Key::new("kafka.listen", Kind::Listen).or("0.0.0.0:9092"),
            Key::new("kafka.advertised", Kind::Advertised),
            Key::new("grpc.listen", Kind::Listen).or("0.0.0.0:9190"),
            Key::new("grpc.advertised", Kind::Advertised),
            Key::new("http.listen", Kind::Listen).or("0.0.0.0:9290"),
            // It has always been taken, and nobody is told it.
            Key::new("http.advertised", Kind::Text),
        ];
        keys.extend(rest::keys());
        let mut sources = Sources::read(keys, Some(path), variables)?;
        sources.set_default("telemetry.service-name", "semel-broker", Origin::Default);
        sources.ignore("http.advertised", "the HTTP address is never advertised");
        let topology = Topology::take(&mut sources);
        topology.expect_role(&mut sources, "broker", "controller");
        for (key, setting) in
            [("node-id", &topology.node_id), ("log-dirs", &topology.log_dirs), ("rack", &topology.rack)]
        {
            setting.iter().for_each(|setting| sources.offer(key, &setting.value, setting));
        }
        topology.offer_controllers(&mut sources);
        let has_run = sources.list("log-dirs").iter().any(|dir| stored_broker_id(dir.as_ref()).is_some());
        topology.listeners.offer_kafka(&mut sources, has_run);
        topology.listeners.secure_grpc(&mut sources, has_run);
        topology.listeners.derive_grpc_hosts(&mut sources);
        rest::settle_address(&mut sources, rest_flag, "0.0.0.0");
        rest::ignore_keys_without_listener(&mut sources);
        sources.finish()
    }
}

impl Config {
    /// Everything that a start checks before it binds an address or opens a directory. `has_tls`: the process has certificates.
    pub fn check(&self, has_tls: bool) -> Result<(), StartError> {
        self.validate()?;
        crate::log_dirs::check_imported(self)?;
        let effective = resolve_broker(&ClusterImage::new(), self.id, &self.review()?.settings);
        startup::gateway_config(&effective, u64::MAX).validate()?;
        crate::config::schema_source(&effective, has_tls)?;
        self.object_store()?;
        kafka_listener::check(&ListenerPlans::of(self, has_tls)?)
    }

    /// Warnings of what is left open, and of listeners' own certificates that clients will refuse. What keeps the broker from
    /// starting is left to [`check`](Self::check).
    ///
    /// Errors: with `is_strict`, such a certificate.
    pub fn inspect(&self, has_tls: bool, is_strict: bool) -> Result<Vec<String>, tls::Error> {
        let Ok(ListenerPlans { kafka, mut warnings, .. }) = ListenerPlans::of(self, has_tls) else {
            return Ok(Vec::new());
        };
        for plan in kafka {
            let (Ok(Some(own)), Some(dir)) = (plan.own_certificates(), plan.tls_dir) else { continue };
            for flaw in own.flaws(plan.config.advertised.as_deref().map(host_of))? {
                if is_strict {
                    return Err(tls::Error::Unusable { dir, cause: flaw.message.into() });
                }
                warnings.push(format!(
                    "clients will refuse the certificate in {}: {}",
                    dir.display(),
                    flaw.message
                ));
            }
        }
        Ok(warnings)
    }
}

/// The broker that a log directory belongs to; `None` if it is new or cannot be read.
#[must_use]
pub fn stored_broker_id(log_dir: &Path) -> Option<i32> {
    let entries =
        semel_model::input::properties(&std::fs::read(log_dir.join("meta.properties")).ok()?).ok()?;
    entries.iter().find(|entry| ["node.id", "broker.id"].contains(&entry.name.as_str()))?.value.parse().ok()
}
