//! The controller's configuration file and command line.

use std::{collections::BTreeMap, net::SocketAddr, num::NonZeroUsize, path::PathBuf, time::Duration};

use anyhow::{Context as _, bail};
use clap::Parser;
use semel_model::ControllerId;
use semel_node::{
    config::{Key, Kind, Origin, Report, Sources, Topology, host_of},
    transport::net,
};
use semel_runtime::telemetry::{Program, TelemetryConfig};
use serde::Deserialize;

use crate::Config;

/// The gRPC port of an address that names none.
const PORT: u16 = 9191;

/// The keys that Kafka has as settings, with Kafka's names.
const KAFKA_NAMES: [(&str, &str); 5] = [
    ("num-partitions", "num.partitions"),
    ("default-replication-factor", "default.replication.factor"),
    ("broker-session-timeout-ms", "broker.session.timeout.ms"),
    ("auto-leader-rebalance-enable", "auto.leader.rebalance.enable"),
    ("leader-imbalance-check-interval-seconds", "leader.imbalance.check.interval.seconds"),
];

/// A controller of a Semel cluster: replicates the metadata log with Raft.
#[derive(Debug, Parser)]
#[command(name = "semel-controller", version)]
pub(crate) struct Flags {
    /// The configuration file, TOML or Kafka's properties. `SEMEL_…` environment variables override it, and flags override both.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Check the configuration and certificates, print each value with its source, and exit.
    #[arg(long, conflicts_with = "recover")]
    pub(crate) check_config: bool,
    /// This controller's id among the voters.
    #[arg(long)]
    node_id: Option<u64>,
    /// The directory of its metadata log.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// The gRPC listener, for controllers, brokers and coordinators.
    #[arg(long, value_name = "HOST:PORT")]
    grpc: Option<String>,
    /// The HTTP listener, for metrics and health.
    #[arg(long, value_name = "HOST:PORT")]
    http: Option<String>,
    /// The initial voters of a new cluster: 1=host:9191,2=host:9191,…
    #[arg(long, value_name = "ID=HOST:PORT,…", value_delimiter = ',')]
    voters: Vec<String>,
    /// Join the cluster of these controllers: host:9191,…
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', conflicts_with = "voters")]
    join: Vec<String>,
    /// Show the metadata that can be recovered from this controller's log, or from a backup, and exit.
    /// Use this when a majority of the controllers is permanently lost.
    #[arg(long)]
    pub(crate) recover: bool,
    /// With --recover: make this controller the only voter. Metadata changes that are not in its log are lost.
    #[arg(long, requires = "recover")]
    pub(crate) accept_loss: bool,
}

/// What the file may say.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub(crate) struct Settings {
    node_id: u64,
    data: PathBuf,
    /// Where controllers and brokers connect; default 0.0.0.0:9191.
    grpc: GrpcListener,
    /// The address of metrics and health; default 0.0.0.0:9291.
    http: HttpListener,
    /// The gRPC address of every controller that a new cluster begins with, by id. Empty: this controller alone.
    voters: BTreeMap<String, String>,
    /// Where a cluster exists: gRPC addresses of some of its controllers. With an empty data directory this one asks them for
    /// the log and waits, and never begins a cluster. Beside `voters` it is for those that are not among them, so that one
    /// file serves all controllers.
    join: Vec<String>,
    cluster_id: Option<String>,
    num_partitions: i32,
    default_replication_factor: Option<i32>,
    broker_session_timeout_ms: u64,
    disconnect_grace_ms: u64,
    auto_leader_rebalance_enable: bool,
    leader_imbalance_check_interval_seconds: u64,
    leader_imbalance_per_broker_percentage: u32,
    election_timeout_ms: u64,
    heartbeat_interval_ms: u64,
    snapshot_entries: u64,
    keep_entries: u64,
    threads: Option<NonZeroUsize>,
    /// Kafka's settings, by Kafka's names; after loading, with those of [`KAFKA_NAMES`] that were given.
    settings: BTreeMap<String, String>,
    /// Certificates: with them gRPC is mutual TLS.
    pub(crate) tls: Option<semel_node::identity::tls::Settings>,
    /// Logs and traces.
    telemetry: TelemetryConfig,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct GrpcListener {
    /// `host:port`; port 0 takes a free one.
    #[serde(default = "GrpcListener::default_listen")]
    listen: String,
    /// What others are told. Default this controller's address in `voters`; without voters what was bound, or
    /// `localhost` if that is all addresses.
    advertised: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct HttpListener {
    /// `host:port`; port 0 takes a free one.
    listen: String,
}

impl GrpcListener {
    fn default_listen() -> String {
        "0.0.0.0:9191".to_owned()
    }
}

impl Default for Settings {
    fn default() -> Self {
        let defaults = Config::new(ControllerId(1), PathBuf::new(), BTreeMap::new());
        let millis = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        Self {
            node_id: 1,
            data: PathBuf::from("semel-controller-data"),
            grpc: GrpcListener { listen: GrpcListener::default_listen(), advertised: None },
            http: HttpListener { listen: "0.0.0.0:9291".to_owned() },
            voters: BTreeMap::new(),
            join: Vec::new(),
            cluster_id: None,
            num_partitions: defaults.control.num_partitions,
            default_replication_factor: defaults.control.default_replication_factor,
            broker_session_timeout_ms: millis(defaults.control.session_timeout),
            disconnect_grace_ms: millis(defaults.control.disconnect_grace),
            auto_leader_rebalance_enable: defaults.control.auto_leader_rebalance,
            leader_imbalance_check_interval_seconds: defaults
                .control
                .leader_imbalance_check_interval
                .as_secs(),
            leader_imbalance_per_broker_percentage: defaults.control.leader_imbalance_percentage,
            election_timeout_ms: millis(defaults.election_timeout),
            heartbeat_interval_ms: millis(defaults.heartbeat_interval),
            snapshot_entries: defaults.snapshot_entries,
            keep_entries: defaults.keep_entries,
            threads: NonZeroUsize::new(2),
            settings: BTreeMap::new(),
            tls: None,
            telemetry: TelemetryConfig::default(),
        }
    }
}

fn keys() -> Vec<Key> {
    let defaults = Settings::default();
    vec![
        Key::new("node-id", Kind::Integer).or(defaults.node_id),
        Key::new("data", Kind::Path).or(defaults.data.display()),
        Key::new("grpc.listen", Kind::Listen).or(defaults.grpc.listen),
        Key::new("grpc.advertised", Kind::Advertised),
        Key::new("http.listen", Kind::Listen).or(defaults.http.listen),
        Key::new("voters", Kind::AddressesById(PORT)),
        Key::new("join", Kind::Addresses(PORT)),
        Key::new("cluster-id", Kind::Text),
        Key::new("num-partitions", Kind::Integer),
        Key::new("default-replication-factor", Kind::Integer),
        Key::new("broker-session-timeout-ms", Kind::Millis),
        Key::new("auto-leader-rebalance-enable", Kind::Boolean),
        Key::new("leader-imbalance-check-interval-seconds", Kind::Seconds),
        Key::new("leader-imbalance-per-broker-percentage", Kind::Integer)
            .or(defaults.leader_imbalance_per_broker_percentage),
        Key::new("disconnect-grace-ms", Kind::Millis).or(defaults.disconnect_grace_ms),
        Key::new("election-timeout-ms", Kind::Millis).or(defaults.election_timeout_ms),
        Key::new("heartbeat-interval-ms", Kind::Millis).or(defaults.heartbeat_interval_ms),
        Key::new("snapshot-entries", Kind::Integer).or(defaults.snapshot_entries),
        Key::new("keep-entries", Kind::Integer).or(defaults.keep_entries),
        Key::new("threads", Kind::Integer).or(defaults.threads.map_or(1, NonZeroUsize::get)),
    ]
}

impl Flags {
    /// The file, the environment, and over them the flags.
    pub(crate) fn load(self) -> anyhow::Result<(Settings, Report)> {
        let mut sources = Sources::read(keys(), self.config.as_deref(), semel_node::config::variables())?;
        sources.set_default("telemetry.service-name", "semel-controller", Origin::Default);
        sources.set_flag("node-id", "--node-id", self.node_id);
        sources.set_flag("data", "--data", self.data.as_ref().map(|data| data.display()));
        sources.set_flag("grpc.listen", "--grpc", self.grpc);
        sources.set_flag("http.listen", "--http", self.http);
        let has_quorum = !self.voters.is_empty() || !self.join.is_empty();
        for (key, flag, given, other) in
            [("voters", "--voters", self.voters, "join"), ("join", "--join", self.join, "voters")]
        {
            if !given.is_empty() {
                sources.set(key, &given.join(","), Origin::Flag(flag));
                sources.unset(other);
            }
        }
        let topology = Topology::take(&mut sources);
        offer_node(&mut sources, &topology);
        if !has_quorum {
            offer_quorum(&mut sources, &topology);
        }
        let mut own = Vec::new();
        for (key, name) in KAFKA_NAMES {
            let Some(value) = sources.value(key) else { continue };
            if let Some(setting) = sources.take_setting(name) {
                sources.offer(key, &setting.value, &setting);
            }
            own.push((key, name, value));
        }
        let (mut settings, mut report): (Settings, _) = sources.finish()?;
        for (key, name, value) in own {
            settings.settings.insert(name.to_owned(), value);
            report.attribute(name, key);
        }
        if let Some(data) = self.data.filter(|data| data.to_str().is_none()) {
            settings.data = data;
        }
        Ok((settings, report))
    }
}

/// Kafka's settings for the id, the directory, the listener, and those that only a controller has keys for.
fn offer_node(sources: &mut Sources, topology: &Topology) {
    topology.expect_role(sources, "controller", "broker");
    let election = sources.take_setting("controller.quorum.election.timeout.ms");
    let imbalance = sources.take_setting("leader.imbalance.per.broker.percentage");
    let own = [
        ("node-id", &topology.node_id),
        ("election-timeout-ms", &election),
        ("leader-imbalance-per-broker-percentage", &imbalance),
    ];
    for (key, setting) in own {
        setting.iter().for_each(|setting| sources.offer(key, &setting.value, setting));
    }
    if let Some((dir, from)) = topology.controller_dir(sources, topology.has_role("broker")) {
        if sources.origin("data").is_none() {
            Topology::refuse_kafkas_metadata(sources, from);
        }
        sources.offer("data", &dir.to_string_lossy(), from);
    }
    topology.listeners.offer_controller(sources);
    topology.listeners.secure_grpc(sources, false);
}

fn offer_quorum(sources: &mut Sources, topology: &Topology) {
    topology.voters.iter().for_each(|voters| sources.offer("voters", &voters.value, voters));
    let Some(servers) = &topology.bootstrap_servers else { return };
    let own = |key| sources.value(key).unwrap_or_default();
    let (listen, advertised) = (own("grpc.listen"), own("grpc.advertised"));
    let (only, port) = (servers.value.trim(), &listen[host_of(&listen).len()..]);
    // Kafka's example names itself alone, and is formatted with --standalone.
    let is_itself = only == advertised
        || only == listen
        || matches!(only.strip_suffix(port), Some("localhost" | "127.0.0.1"));
    if is_itself {
        return;
    }
    if sources.origin("voters").is_none() {
        sources.warn(format!(
            "{} makes this controller join an existing cluster; to create a new cluster, set controller.quorum.voters",
            servers.as_origin()
        ));
    }
    sources.offer("join", &servers.value, servers);
}

impl Settings {
    /// `[settings]` and, under Kafka's names, the own keys that were given, which win over it.
    pub(crate) fn given(&self) -> BTreeMap<String, String> {
        self.settings.clone()
    }

    /// The address that others are told, if it is configured.
    pub(crate) fn advertised(&self) -> Option<&str> {
        self.grpc.advertised.as_ref().or(self.voters.get(&self.node_id.to_string())).map(String::as_str)
    }

    /// Whether it names no other controller.
    pub(crate) fn is_alone(&self) -> bool {
        self.voters.len() <= 1 && self.join.is_empty()
    }

    pub(crate) fn threads(&self) -> Option<NonZeroUsize> {
        self.threads
    }

    pub(crate) fn telemetry(&self) -> TelemetryConfig {
        self.telemetry.clone()
    }

    pub(crate) fn program(&self) -> Program {
        Program::node("semel-controller", "controller").with_node_id(self.node_id)
    }

    pub(crate) fn grpc_listen(&self) -> &str {
        &self.grpc.listen
    }

    pub(crate) fn http_listen(&self) -> &str {
        &self.http.listen
    }

    /// The controller's own configuration; `bound` is where its gRPC port came to be.
    pub(crate) fn controller(&self, bound: SocketAddr) -> anyhow::Result<Config> {
        let node_id = ControllerId(self.node_id);
        let mut voters = BTreeMap::new();
        for (id, address) in &self.voters {
            let id =
                id.parse().map(ControllerId).with_context(|| format!("voter id '{id}' is not a number"))?;
            voters.insert(id, address.clone());
        }
        let begins = voters.contains_key(&node_id);
        if !begins && !self.join.is_empty() {
            voters.clear();
        }
        let advertised = self.grpc.advertised.as_ref().map(|told| net::with_port_of(bound, told));
        match (voters.get(&node_id), &advertised) {
            (Some(voter), Some(told)) if voter != told => {
                bail!("grpc.advertised is {told}, but voters has {voter} for controller {node_id}")
            }
            (None, _) if voters.is_empty() => {
                let address = advertised.clone().unwrap_or_else(|| reachable(bound));
                voters.insert(node_id, address);
            }
            // A node that is not among its voters is refused below.
            _ => {}
        }
        if let Some(address) = voters.get(&node_id).filter(|address| is_unspecified(address)) {
            bail!(
                "controller {node_id} advertises {address}, which other nodes cannot connect to: specify its host name"
            );
        }
        let mut config = Config::new(node_id, self.data.clone(), voters);
        if !begins {
            config.join.clone_from(&self.join);
        }
        config.cluster_id.clone_from(&self.cluster_id);
        config.control.num_partitions = self.num_partitions;
        config.control.default_replication_factor = self.default_replication_factor;
        config.control.session_timeout = Duration::from_millis(self.broker_session_timeout_ms);
        config.control.disconnect_grace = Duration::from_millis(self.disconnect_grace_ms);
        config.control.auto_leader_rebalance = self.auto_leader_rebalance_enable;
        config.control.leader_imbalance_check_interval =
            Duration::from_secs(self.leader_imbalance_check_interval_seconds);
        config.control.leader_imbalance_percentage = self.leader_imbalance_per_broker_percentage;
        config.election_timeout = Duration::from_millis(self.election_timeout_ms);
        config.heartbeat_interval = Duration::from_millis(self.heartbeat_interval_ms);
        config.snapshot_entries = self.snapshot_entries;
        config.keep_entries = self.keep_entries;
        config.validate()?;
        Ok(config)
    }
}

/// Where others on this host find a server that has no better address.
fn reachable(bound: SocketAddr) -> String {
    if bound.ip().is_unspecified() { format!("localhost:{}", bound.port()) } else { bound.to_string() }
}

fn is_unspecified(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_unspecified())
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use semel_runtime::telemetry::LogFormat;

    use super::*;

    const BOUND: &str = "0.0.0.0:4711";

    fn load(text: &str, flags: &[&str]) -> anyhow::Result<Settings> {
        let suffix = if text.contains("process.roles=") { ".properties" } else { ".toml" };
        let mut file = tempfile::NamedTempFile::with_suffix(suffix)?;
        file.write_all(text.as_bytes())?;
        let path = file.path().to_str().context("a UTF-8 path")?;
        let arguments = ["semel-controller", "--config", path];
        Ok(Flags::try_parse_from(arguments.iter().chain(flags))?.load()?.0)
    }

    fn voters(text: &str, flags: &[&str]) -> Result<Vec<(u64, String)>, String> {
        let config = load(text, flags).and_then(|settings| settings.controller(BOUND.parse()?));
        let config = config.map_err(|error| format!("{error:#}"))?;
        Ok(config.voters.into_iter().map(|(id, address)| (id.0, address)).collect())
    }

    #[test]
    fn the_example_in_deploy_is_valid() {
        let text = include_str!("../../../../deploy/controller.toml");
        assert_eq!(voters(text, &[]).unwrap().len(), 3);
    }

    #[test]
    fn an_empty_file_is_a_controller_of_its_own() {
        let settings = load("", &[]).unwrap();
        assert_eq!((settings.grpc_listen(), settings.http_listen()), ("0.0.0.0:9191", "0.0.0.0:9291"));
        let telemetry = TelemetryConfig { service_name: "semel-controller".into(), ..Default::default() };
        assert_eq!(settings.telemetry(), telemetry);
        assert_eq!(voters("", &[]).unwrap(), [(1, "localhost:4711".to_owned())]);
    }

    #[test]
    fn the_file_has_the_form_of_the_brokers_and_flags_win() {
        let text = r#"
            node-id = 2
            [grpc]
            listen = "10.0.0.2:1"
            advertised = "c2:1"
            [http]
            listen = "10.0.0.2:2"
            [voters]
            1 = "c1:1"
            2 = "c2:1"
            [telemetry]
            log-format = "json"
            log-filter = "warn"
            otlp-endpoint = "http://collector:4317"
        "#;
        let settings = load(text, &["--http", "10.0.0.2:3"]).unwrap();
        assert_eq!((settings.grpc_listen(), settings.http_listen()), ("10.0.0.2:1", "10.0.0.2:3"));
        let telemetry = settings.telemetry();
        assert_eq!((telemetry.log_format, telemetry.log_filter.as_str()), (LogFormat::Json, "warn"));
        assert_eq!(telemetry.otlp_endpoint.as_deref(), Some("http://collector:4317"));
        assert_eq!(telemetry.service_name, "semel-controller");
        let both = vec![(1, "c1:1".to_owned()), (2, "c2:1".to_owned())];
        assert_eq!(voters(text, &[]).unwrap(), both);
        assert_eq!(
            voters(text, &["--voters", "2=elsewhere:1"]).unwrap_err(),
            "grpc.advertised is c2:1, but voters has elsewhere:1 for controller 2"
        );
    }

    #[test]
    fn a_controller_that_joins_names_the_cluster_and_itself() {
        let text = "node-id = 4\njoin = [\"c1:9191\", \"c2:9191\"]\n[grpc]\nadvertised = \"c4:9191\"";
        let config = load(text, &[]).unwrap().controller(BOUND.parse().unwrap()).unwrap();
        assert_eq!(config.join, ["c1:9191", "c2:9191"]);
        assert_eq!(voters(text, &[]).unwrap(), [(4, "c4:9191".to_owned())]);
        // A flag takes the place of either.
        let begins = load(text, &["--voters", "4=c4:9191"]).unwrap();
        assert!(begins.join.is_empty());
        let joins = load("[voters]\n1 = \"c1:9191\"", &["--join", "c1:9191,c2:9191"]).unwrap();
        assert_eq!((joins.join.len(), joins.voters.len()), (2, 0));
        // One file for all: the voters begin the cluster, and whoever comes later joins it.
        let both = format!("{text}\n[voters]\n1 = \"c1:9191\"\n2 = \"c2:9191\"");
        assert_eq!(voters(&both, &[]).unwrap(), [(4, "c4:9191".to_owned())]);
        let first = load(&both.replace("c4", "c1"), &["--node-id", "1"]).unwrap();
        let first = first.controller(BOUND.parse().unwrap()).unwrap();
        assert_eq!((first.voters.len(), first.join.len()), (2, 0));
        assert_eq!(load("join = [\"c1\"]", &[]).unwrap().join, ["c1:9191"]);
        assert!(voters("join = [\"c 1\"]", &[]).unwrap_err().contains("expected HOST or HOST:PORT"));
    }

    #[test]
    fn others_are_told_where_it_can_be_reached() {
        let alone = "[grpc]\nadvertised = \"c1.example:9191\"";
        assert_eq!(voters(alone, &[]).unwrap(), [(1, "c1.example:9191".to_owned())]);
        assert_eq!(load(alone, &[]).unwrap().grpc_listen(), "0.0.0.0:9191");
        assert!(voters("", &["--voters", "1=0.0.0.0:9191"]).unwrap_err().contains("cannot connect"));
        assert!(voters("", &["--voters", "2=c2:1"]).unwrap_err().contains("node.id 1 is not among"));
        let replicated = voters("default-replication-factor = 0", &[]).unwrap_err();
        assert!(replicated.contains("from 1 to 32767"), "{replicated}");
        for unknown in ["otlp-endpoint = \"x\"", "[log]\njson = true", "[http]\nport = 1"] {
            assert!(load(unknown, &[]).is_err(), "{unknown}");
        }
    }

    #[test]
    fn only_what_was_given_has_a_kafka_name_and_the_own_key_wins() {
        assert_eq!(load("", &[]).unwrap().given(), BTreeMap::new());
        let text = "num-partitions = 3\nbroker-session-timeout-ms = \"1m\"\n[settings]\nnum.partitions = 6\nnode.id = 7\nlog.retention.hours = 1";
        let settings = load(text, &[]).unwrap();
        let given: Vec<_> = settings.given().iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(given, ["broker.session.timeout.ms=60000", "log.retention.hours=1", "num.partitions=3"]);
        assert_eq!((settings.node_id, settings.num_partitions), (7, 3));
    }

    #[test]
    fn kafkas_properties_describe_a_controller() {
        let alone = "process.roles=controller\nnode.id=2\ncontroller.quorum.bootstrap.servers=localhost:9093\n\
                     listeners=CONTROLLER://:9093\nadvertised.listeners=CONTROLLER://localhost:9093\nlog.dirs=/a,/b\n";
        let settings = load(alone, &[]).unwrap();
        assert_eq!((settings.grpc_listen(), settings.data.to_str()), ("0.0.0.0:9093", Some("/a")));
        assert!(settings.is_alone() && settings.given().is_empty());
        assert_eq!(voters(alone, &[]).unwrap(), [(2, "localhost:9093".to_owned())]);

        let with = |more: &str| load(&format!("{alone}{more}"), &[]);
        let data = |more: &str| with(more).unwrap().data;
        assert_eq!(data("process.roles=broker,controller"), PathBuf::from("/a/semel-controller"));
        assert_eq!(data("process.roles=broker,controller\nmetadata.log.dir=/m"), PathBuf::from("/m"));
        assert_eq!(
            with("controller.quorum.bootstrap.servers=c1:9093,c2:9093").unwrap().join,
            ["c1:9093", "c2:9093"]
        );
        assert_eq!(with("controller.quorum.voters=1@c1:9093, 2@localhost:9093").unwrap().voters.len(), 2);
        for (more, expected) in [
            ("process.roles=broker", "run semel-broker"),
            ("listener.security.protocol.map=CONTROLLER:SSL", "semel.tls.dir"),
            ("listeners=PLAINTEXT://:9092", "none of controller.listener.names"),
        ] {
            let error = with(more).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
