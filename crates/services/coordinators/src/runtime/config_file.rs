//! Loading a coordinator's file: TOML or a broker's `server.properties`, with variables over it.

use std::path::Path;

use semel_node::config::{ConfigError, Key, Kind, Origin, Report, Sources, Topology};

use crate::runtime::{config::File, process::Coordinator};

impl File {
    /// Reads the file and the `SEMEL_` variables. Kafka's settings for the quorum stand for `controllers` where that is absent;
    /// those for a broker's id, directories and listeners are left out of [`File::settings`].
    pub fn load<C: Coordinator>(
        path: &Path,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(Self, Report), ConfigError> {
        let keys = vec![
            Key::new("controllers", Kind::Addresses(9191)).required("controller.quorum.bootstrap.servers"),
            Key::new("checkpoints", Kind::Path),
            Key::new("grpc.listen", Kind::Listen).or(format!("0.0.0.0:{}", C::GRPC_PORT)),
            Key::new("grpc.advertised", Kind::Advertised),
            Key::new("http.listen", Kind::Listen).or(format!("0.0.0.0:{}", C::HTTP_PORT)),
            Key::new("http.advertised", Kind::Text),
        ];
        let mut sources = Sources::read(keys, Some(path), variables)?;
        sources.set_default("telemetry.service-name", C::NAME, Origin::Default);
        sources.ignore("http.advertised", "the HTTP address is never advertised");
        let brokers = [
            "node.id",
            "broker.id",
            "broker.rack",
            "log.dirs",
            "log.dir",
            "listeners",
            "advertised.listeners",
        ];
        let given: Vec<_> = brokers.into_iter().filter(|name| sources.setting(name).is_some()).collect();
        if !given.is_empty() {
            let given = given.join(", ");
            sources.warn(format!(
                "these settings describe a broker or controller, and a coordinator ignores them: {given}"
            ));
        }
        let topology = Topology::take(&mut sources);
        topology.offer_controllers(&mut sources);
        // It has no data by which to tell a first start.
        topology.listeners.secure_grpc(&mut sources, true);
        sources.finish()
    }
}
