//! The configuration of `semel dev`: a file, variables and flags.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use clap::Args;
use semel_broker::{
    Listener,
    rest::{self, RestConfig},
    stored_broker_id,
};
use semel_metadata::{
    config::{
        Role,
        broker::{AUTO_CREATE_TOPICS_ENABLE, SEMEL_NODE_SECRET_FILE, SEMEL_OPEN_LISTENERS},
    },
    listeners::{GRPC, OpenListeners},
};
use semel_node::{
    config::{Key, Kind, Origin, Report, Setting, Sources, Topology, host_of},
    identity::{node, tls},
};
use semel_runtime::telemetry::{Program, TelemetryConfig};
use serde::Deserialize;

const DEFAULT_DATA: &str = "semel-data";

/// Options of `semel dev`.
#[derive(Args, Clone, Debug)]
pub(crate) struct Arguments {
    /// A broker's TOML file, or Kafka's server.properties; SEMEL_ variables override it, and flags override both
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Do not start: check the configuration and certificates, and print each value with its origin
    #[arg(long)]
    pub(crate) check_config: bool,
    /// The data directory [default: semel-data]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// The listen address for Kafka clients; port 0 picks a free port [default: 127.0.0.1:9092]
    #[arg(long, value_name = "HOST:PORT")]
    kafka: Option<String>,
    /// The listen address for gRPC clients [default: 127.0.0.1:9190]
    #[arg(long, value_name = "HOST:PORT")]
    grpc: Option<String>,
    /// The listen address for metrics and health checks [default: 127.0.0.1:9290]
    #[arg(long, value_name = "HOST:PORT")]
    http: Option<String>,
    /// The listen address of the web console [default: 127.0.0.1:9390, or a free port if that is in use]
    #[arg(long, value_name = "HOST:PORT", value_parser = |text: &str| semel_model::input::address(text, semel_console::DEFAULT_PORT))]
    pub(crate) console: Option<String>,
    /// Do not start the web console
    #[arg(long, conflicts_with = "console")]
    pub(crate) no_console: bool,
    /// The listen address of the schema registry [default: 127.0.0.1:8081, or a free port if that is in use]
    #[arg(long, value_name = "HOST:PORT", value_parser = |text: &str| semel_model::input::address(text, semel_registry::DEFAULT_PORT))]
    pub(crate) registry: Option<String>,
    /// Do not start the schema registry
    #[arg(long, conflicts_with = "registry")]
    pub(crate) no_registry: bool,
    /// The listen address of the HTTP API for publishing and reading records [default: 127.0.0.1:9490, or a free port if that is in use]
    #[arg(long, value_name = "HOST:PORT")]
    rest: Option<String>,
    /// Public DNS names under which the HTTP API is reached, separated by commas
    #[arg(long, value_name = "NAMES")]
    rest_allowed_hosts: Option<String>,
    /// Origins of web pages that may call the HTTP API, each as SCHEME://HOST:PORT, separated by commas
    #[arg(long, value_name = "ORIGINS")]
    rest_allowed_origins: Option<String>,
    /// Do not start the HTTP API
    #[arg(long, conflicts_with_all = ["rest", "rest_allowed_hosts", "rest_allowed_origins"])]
    pub(crate) no_rest: bool,
    /// The address advertised to Kafka clients, such as a container's mapped port; listeners then default to all interfaces
    #[arg(long, value_name = "HOST:PORT")]
    advertised: Option<String>,
    /// The address advertised to gRPC clients [default: the host of --advertised, the port of --grpc]
    #[arg(long, value_name = "HOST:PORT")]
    grpc_advertised: Option<String>,
    /// The broker's id; it cannot change once the data directory exists [default: 0]
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    broker_id: Option<i32>,
    /// Sets one of Kafka's broker settings, such as num.partitions=4; may be repeated
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = setting)]
    settings: Vec<(String, String)>,
    /// The log filter, in the syntax of RUST_LOG [default: info]
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
    /// The address of an OpenTelemetry collector, to export traces and metrics to
    #[arg(long, value_name = "URL")]
    otlp: Option<String>,
}

fn setting(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err(format!("expected NAME=VALUE, found {text:?}")),
    }
}

/// The configuration in force.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Node {
    node_id: i32,
    data: Option<PathBuf>,
    log_dirs: Vec<PathBuf>,
    pub(crate) controller_dir: PathBuf,
    rack: Option<String>,
    pub(crate) kafka: Listener,
    pub(crate) grpc: Listener,
    pub(crate) http: Listener,
    #[serde(default)]
    pub(crate) rest: RestConfig,
    pub(crate) settings: BTreeMap<String, String>,
    pub(crate) tls: Option<tls::Settings>,
    pub(crate) telemetry: TelemetryConfig,
}

impl Node {
    pub(crate) fn program(&self) -> Program {
        Program::node("semel", "dev").with_node_id(self.node_id)
    }

    /// Where the settings need a node identity and give none: names a secret file in the data folder, says so, and returns its path.
    /// `closes_for_logins`: any login needs one, unless gRPC is declared open.
    pub(crate) fn take_own_secret(
        &mut self,
        closes_for_logins: bool,
        report: &mut Report,
    ) -> Option<PathBuf> {
        let open =
            OpenListeners::parse(self.settings.get(SEMEL_OPEN_LISTENERS.name()).map_or("", String::as_str));
        let login = (closes_for_logins && !open.names(GRPC)).then_some("a login");
        let needs = node::needed_by(Role::Broker, &self.settings)
            .or(login)
            .filter(|_| !node::closes(&self.settings))?;
        let data = self.data.as_deref().unwrap_or(Path::new(DEFAULT_DATA));
        let has_data_folder = self.data.is_some() || self.controller_dir.starts_with(data);
        let path = if has_data_folder { data } else { &self.controller_dir }.join("node.secret");
        let shown = path.display().to_string();
        report.warn([format!(
            "{needs} needs a node identity, so this node keeps a secret in {shown}: create the first users and ACLs with `semel --node-secret-file {shown}`"
        )]);
        self.settings.insert(SEMEL_NODE_SECRET_FILE.name().to_owned(), shown);
        Some(path)
    }

    /// The broker's part; `controller` is the address of this process's gRPC.
    pub(crate) fn broker(&self, controller: SocketAddr) -> semel_broker::Config {
        self.file(controller).broker()
    }

    /// That, as a broker's file.
    pub(crate) fn file(&self, controller: SocketAddr) -> semel_broker::File {
        let mut settings = self.settings.clone();
        settings.entry(AUTO_CREATE_TOPICS_ENABLE.name().to_owned()).or_insert_with(|| "true".to_owned());
        semel_broker::File {
            node_id: self.node_id,
            log_dirs: self.log_dirs.clone(),
            controllers: vec![controller.to_string()],
            rack: self.rack.clone().filter(|rack| !rack.is_empty()),
            // There is no other broker.
            stop_patience_seconds: 0,
            rest: self.rest.clone(),
            kafka: self.kafka.clone(),
            grpc: self.grpc.clone(),
            http: self.http.clone(),
            settings,
            tls: self.tls.clone(),
            telemetry: self.telemetry.clone(),
        }
    }
}

impl Arguments {
    /// Reads the file and the variables, and changes nothing.
    pub(crate) fn load(
        &self,
        certificates: Option<&tls::Settings>,
        variables: impl Iterator<Item = (String, String)>,
    ) -> anyhow::Result<(Node, Report)> {
        // Variables that are exported for a cluster's nodes, such as SEMEL_DATA, must not move a development node.
        let counts = |name: &str| {
            self.config.is_some() || !name.starts_with("SEMEL_") || name.starts_with("SEMEL_SETTINGS__")
        };
        let variables = variables.filter(|(name, _)| counts(name));
        let keys = keys().into_iter().chain(rest::keys()).collect();
        let mut sources = Sources::read(keys, self.config.as_deref(), variables)?;
        self.add_flags(&mut sources, certificates);
        for key in ["controllers", "stop-patience-seconds", "http.advertised"] {
            sources.ignore(key, "`semel dev` is a standalone cluster");
        }
        let topology = Topology::take(&mut sources);
        if let Some(quorum) = topology.voters.as_ref().or(topology.bootstrap_servers.as_ref())
            && (quorum.value.contains(',') || !topology.has_role("controller"))
        {
            sources.warn(format!("{} is ignored: `semel dev` is a standalone cluster", quorum.as_origin()));
        }
        topology.rack.iter().for_each(|rack| sources.offer("rack", &rack.value, rack));
        place_data(&mut sources, &topology);
        let stored = sources.list("log-dirs").iter().find_map(|dir| stored_broker_id(dir.as_ref()));
        match &topology.node_id {
            Some(id) if id.was_once_ignored() && stored == Some(0) && id.value.trim() != "0" => {
                sources.warn(format!("{} is ignored: the data belongs to broker 0", id.as_origin()));
            }
            Some(id) => sources.offer("node-id", &id.value, id),
            None => {}
        }
        topology.listeners.offer_kafka(&mut sources, stored.is_some());
        topology.listeners.secure_grpc(&mut sources, stored.is_some());
        self.derive_grpc_address(&mut sources);

        let (mut node, report): (Node, _) = sources.finish()?;
        if let Some(data) = self.data.as_ref().filter(|data| data.to_str().is_none()) {
            (node.log_dirs, node.controller_dir) = (vec![data.join("log")], data.join("controller"));
        }
        for dir in &node.log_dirs {
            if let Some(found) = stored_broker_id(dir).filter(|found| *found != node.node_id) {
                let expected = node.node_id;
                return Err(anyhow::anyhow!(
                    "start with --broker-id {found}, or with another --data directory"
                ))
                .context(format!("log directory {} belongs to node {found}, not {expected}", dir.display()));
            }
        }
        Ok((node, report))
    }

    fn add_flags(&self, sources: &mut Sources, certificates: Option<&tls::Settings>) {
        if let Some(data) = &self.data {
            sources.ignore("log-dirs", "--data is given");
            sources.ignore("controller-dir", "--data is given");
            sources.set("data", &data.to_string_lossy(), Origin::Flag("--data"));
        }
        sources.set_flag("node-id", "--broker-id", self.broker_id);
        sources.set_flag("kafka.listen", "--kafka", self.kafka.as_ref());
        sources.set_flag("kafka.advertised", "--advertised", self.advertised.as_ref());
        sources.set_flag("grpc.listen", "--grpc", self.grpc.as_ref());
        sources.set_flag("grpc.advertised", "--grpc-advertised", self.grpc_advertised.as_ref());
        sources.set_flag("http.listen", "--http", self.http.as_ref());
        sources.set_flag("rest.allowed-hosts", "--rest-allowed-hosts", self.rest_allowed_hosts.as_ref());
        sources.set_flag(
            "rest.allowed-origins",
            "--rest-allowed-origins",
            self.rest_allowed_origins.as_ref(),
        );
        rest::settle_address(sources, self.rest.as_deref(), "127.0.0.1");
        if self.no_rest {
            sources.ignore("rest.listen", "--no-rest is given");
        }
        sources.set_flag("telemetry.otlp-endpoint", "--otlp", self.otlp.as_ref());
        if sources.origin("telemetry.log-filter") != Some(&Origin::Variable("RUST_LOG".to_owned())) {
            sources.set_flag("telemetry.log-filter", "--log", self.log.as_ref());
        }
        sources.set_flag("tls.dir", "--tls-dir", certificates.map(|tls| tls.dir.display()));
        sources.set_flag(
            "tls.server-name",
            "--tls-server-name",
            certificates.and_then(|tls| tls.server_name.as_ref()),
        );
        for (name, value) in &self.settings {
            sources.set_setting(name, value, Origin::Flag("--set"));
        }
        if self.advertised.is_some() {
            // A mapped port does not reach a container's loopback.
            for key in ["kafka.listen", "grpc.listen", "http.listen"] {
                sources.set_default(key, "0.0.0.0", Origin::Flag("--advertised"));
            }
        }
    }

    /// gRPC clients are told the host that Kafka clients are told, if gRPC is meant to be reached there.
    fn derive_grpc_address(&self, sources: &mut Sources) {
        let listen = sources.value("grpc.listen").and_then(|address| address.parse::<SocketAddr>().ok());
        if (self.advertised.is_some() || listen.is_some_and(|address| address.ip().is_unspecified()))
            && let Some(origin) = sources.origin("kafka.advertised").cloned()
            && let Some(kafka) = sources.value("kafka.advertised")
        {
            sources.set_default("grpc.advertised", host_of(&kafka), origin);
        }
    }
}

fn keys() -> Vec<Key> {
    vec![
        Key::new("node-id", Kind::Integer).or(0),
        Key::new("data", Kind::Path),
        Key::new("log-dirs", Kind::Paths),
        Key::new("controller-dir", Kind::Path),
        Key::new("rack", Kind::Text),
        Key::new("kafka.listen", Kind::Listen).or("127.0.0.1:9092"),
        Key::new("kafka.advertised", Kind::Advertised),
        Key::new("grpc.listen", Kind::Listen).or("127.0.0.1:9190"),
        Key::new("grpc.advertised", Kind::Advertised),
        Key::new("http.listen", Kind::Listen).or("127.0.0.1:9290"),
        // So that a broker's file can be given.
        Key::new("controllers", Kind::Text),
        Key::new("stop-patience-seconds", Kind::Text),
        Key::new("http.advertised", Kind::Text),
    ]
}

/// Gives `log-dirs` and `controller-dir` their values: in the data folder, unless only log directories are named.
fn place_data(sources: &mut Sources, topology: &Topology) {
    let data = sources.value("data");
    let named: Vec<&Setting> = topology.log_dirs.iter().chain(&topology.metadata_dir).collect();
    let abandons = |sources: &Sources, setting: &Setting| {
        let has_moved =
            || Topology::controller_dir_among(&sources.paths(setting)).is_some_and(|dir| dir.exists());
        setting.origin == Origin::Flag("--set")
            && Path::new(DEFAULT_DATA).join("log").exists()
            && sources.origin("log-dirs").is_none()
            && !has_moved()
    };
    let kept = data.clone().or_else(|| {
        topology.log_dirs.as_ref().filter(|dirs| abandons(sources, dirs)).map(|_| DEFAULT_DATA.to_owned())
    });
    if let Some(kept) = kept {
        for setting in named {
            sources.warn(format!("{} is ignored: the data directory is {kept}", setting.as_origin()));
        }
    } else {
        topology.log_dirs.iter().for_each(|dirs| sources.offer("log-dirs", &dirs.value, dirs));
        if topology.metadata_dir.is_some()
            && let Some((dir, from)) = topology.controller_dir(sources, true)
        {
            Topology::refuse_kafkas_metadata(sources, from);
            sources.offer("controller-dir", &dir.to_string_lossy(), from);
        }
    }
    let origin = sources.origin("data").cloned().unwrap_or(Origin::Default);
    let folder = PathBuf::from(data.as_deref().unwrap_or(DEFAULT_DATA));
    let beside_logs = Topology::controller_dir_among(&sources.list("log-dirs")).filter(|_| data.is_none());
    match beside_logs.zip(sources.origin("log-dirs").cloned()) {
        Some((dir, origin)) => sources.set_default("controller-dir", &dir.to_string_lossy(), origin),
        None => sources.set_default(
            "controller-dir",
            &folder.join("controller").to_string_lossy(),
            origin.clone(),
        ),
    }
    sources.set_default_list("log-dirs", vec![folder.join("log").to_string_lossy().into_owned()], origin);
}
