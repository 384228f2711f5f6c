//! Nodes, clients and strangers at the gRPC ports of every role; and a running cluster on its way to TLS and to closed ports.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::join_all;
use prost::Message as _;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use semel_kafka_wire::messages as m;
use semel_model::Timestamp;
use semel_sasl::node::Secrets;
use semel_tests::cluster::{Cluster, Node};
use semel_tests::load::set;
use semel_tests::node::{Dev, Process, binary};
use semel_tests::programs::Programs;
use semel_tests::programs::semel;
use semel_tests::tools;
use semel_tests::typed::Client;
use semel_tests::{balancer, clock, http, wait};
use tempfile::TempDir;
use tonic::Code;

const LIMIT: Duration = Duration::from_secs(60);
const SECRET: &str = "the secret of this cluster";
const PROBE: &str = "/semel.internal.v1.ProcessProbeService/ProbeProcess";
const FEW_SHARDS: [(&str, &str); 2] =
    [("offsets.topic.num.partitions", "1"), ("transaction.state.log.num.partitions", "1")];

/// A CA, and a folder for what it issues.
pub(crate) struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    folder: TempDir,
}

impl Authority {
    pub(crate) fn new() -> Result<Self> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
        let authority = Self { issuer, folder: TempDir::new()? };
        authority.write("ca.crt", &authority.issuer.pem())?;
        Ok(authority)
    }

    /// A folder with `ca.crt` alone.
    pub(crate) fn bare(&self) -> &Path {
        self.folder.path()
    }

    /// A folder with `ca.crt` and a certificate for `CN=name` at 127.0.0.1.
    pub(crate) fn issue(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> Result<PathBuf> {
        let (key, mut params) = (KeyPair::generate()?, CertificateParams::new(["127.0.0.1".to_owned()])?);
        params.distinguished_name.push(DnType::CommonName, name);
        change(&mut params);
        let own = params.signed_by(&key, &self.issuer)?.pem();
        fs::create_dir_all(self.bare().join(name))?;
        for (file, pem) in [("ca.crt", self.issuer.pem()), ("tls.crt", own), ("tls.key", key.serialize_pem())]
        {
            self.write(&format!("{name}/{file}"), &pem)?;
        }
        Ok(self.bare().join(name))
    }

    /// Returns the file's path.
    pub(crate) fn write(&self, name: &str, text: &str) -> Result<String> {
        let path = self.bare().join(name);
        fs::write(&path, text)?;
        Ok(path.display().to_string())
    }
}

fn log_of(cluster: &Cluster, node: Node) -> Result<String> {
    Ok(fs::read_to_string(cluster.path(&format!("{}.log", cluster.name(node))))?)
}

/// An address in a node's last ready line.
pub(crate) fn ready_address(cluster: &Cluster, node: Node, field: &str) -> Result<SocketAddr> {
    let log = log_of(cluster, node)?;
    let line = log
        .lines()
        .rfind(|line| line.starts_with("semel") && line.contains(" ready "))
        .context("a ready line")?;
    let address = line.split(' ').find_map(|part| part.strip_prefix(field)?.strip_prefix('='));
    Ok(address.with_context(|| format!("no {field} in {line:?}"))?.parse()?)
}

/// How a connection and its calls show who they come from.
#[derive(Clone, Copy, Default)]
pub(crate) struct Caller<'a> {
    pub(crate) tls_dir: Option<&'a Path>,
    pub(crate) secret: Option<&'a str>,
    pub(crate) authorization: Option<&'a str>,
}

impl Caller<'_> {
    /// Calls each method with an empty message, all on one connection. Returns the codes.
    fn call(self, server: SocketAddr, methods: &[impl AsRef<str>]) -> Result<Vec<Code>> {
        let settings = self.tls_dir.map(|dir| semel_tls::Settings { dir: dir.to_owned(), server_name: None });
        let tls = settings.as_ref().map(semel_tls::Tls::load_client).transpose()?;
        let secrets = self.secret.map(|secret| Secrets::parse(secret.as_bytes())).transpose()?;
        let proof = secrets
            .map(|secrets| secrets.prove(semel_sasl::node::Purpose::Node, Timestamp(clock::unix_ms())));
        let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{server}"))?.timeout(LIMIT);
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let channel = semel_tls::channel(&endpoint, tls.as_ref());
            let calls = methods.iter().map(|method| async {
                let (mut grpc, mut request) =
                    (tonic::client::Grpc::new(channel.clone()), tonic::Request::new(()));
                for (name, value) in [("semel-node", proof.as_deref()), ("authorization", self.authorization)]
                {
                    if let Some(value) = value {
                        request.metadata_mut().insert(name, value.parse()?);
                    }
                }
                grpc.ready().await?;
                let codec = tonic_prost::ProstCodec::<(), ()>::default();
                let response = grpc.unary(request, method.as_ref().parse()?, codec).await;
                Ok(response.map_or_else(|status| status.code(), |_| Code::Ok))
            });
            join_all(calls).await.into_iter().collect()
        })
    }

    pub(crate) fn expect(
        self,
        server: SocketAddr,
        methods: &[impl AsRef<str>],
        expected: Code,
    ) -> Result<()> {
        for (code, method) in self.call(server, methods)?.into_iter().zip(methods) {
            ensure!(code == expected, "{} at {server}: {code:?}, not {expected:?}", method.as_ref());
        }
        Ok(())
    }
}

/// The path of every method of a package.
pub(crate) fn methods_of(package: &str) -> Result<Vec<String>> {
    let files = prost_types::FileDescriptorSet::decode(semel_proto::DESCRIPTORS)?.file;
    let services = files.iter().filter(|file| file.package() == package).flat_map(|file| &file.service);
    let paths = services.flat_map(|service| {
        service.method.iter().map(move |one| format!("/{package}.{}/{}", service.name(), one.name()))
    });
    let paths: Vec<_> = paths.filter(|path| !path.ends_with("/Challenge")).collect();
    ensure!(paths.len() > 20, "{package} has only {paths:?}");
    Ok(paths)
}

/// One node of each role, with these settings in every file.
fn start(programs: Programs, of_brokers: &[(&str, &str)], of_all: &[(&str, &str)]) -> Result<Cluster> {
    let mut cluster = Cluster::planned(programs, [1, 1, 1], &[&FEW_SHARDS, of_brokers].concat())?;
    cluster.nodes().into_iter().for_each(|node| cluster.set_file(node, of_all));
    cluster.start_nodes(&cluster.nodes())?;
    Ok(cluster)
}

#[test]
fn every_role_keeps_clients_and_strangers_out_of_its_internal_services() -> Result<()> {
    let files = Authority::new()?;
    let (secret, password) = (files.write("secret", SECRET)?, files.write("password", "pencil")?);
    let scram = [("sasl.enabled.mechanisms", "SCRAM-SHA-512")];
    let mut cluster = start(Programs::default(), &scram, &[("semel.node.secret.file", &secret)])?;
    let (internal, public) = (methods_of("semel.internal.v1")?, methods_of("semel.v1")?);
    let (stranger, node) = (Caller::default(), Caller { secret: Some(SECRET), ..Caller::default() });
    let foreign = Caller { secret: Some("the secret of another cluster"), ..stranger };
    let client = Caller { authorization: Some("SCRAM-SHA-512 hunter2 hunter2"), ..stranger };
    for role in cluster.nodes() {
        let server = ready_address(&cluster, role, "grpc")?;
        let all = [&internal[..], &public, &["/semel.v1.Made/Up".to_owned()]].concat();
        stranger.expect(server, &all, Code::Unauthenticated)?;
        foreign.expect(server, &all, Code::Unauthenticated)?;
        client.expect(server, &internal, Code::PermissionDenied)?;
        stranger.expect(server, &["/grpc.health.v1.Health/Check"], Code::Ok)?;
        node.expect(server, &[PROBE], Code::Ok)?;
        let (log, metrics) = (log_of(&cluster, role)?, http::get(cluster.http_of(role), "/metrics")?.1);
        ensure!(log.contains("login_failed") && !log.contains("hunter2") && !log.contains(SECRET), "{log}");
        ensure!(!metrics.contains("Made/Up"), "{metrics}");
    }

    // The first user is made by a node, and is known at the broker and at both coordinators.
    let broker = cluster.grpc_of(0);
    semel(broker, &format!("--node-secret-file {secret} user set alice --password-file {password}"))?.ok()?;
    let alice =
        |words: &str| semel(broker, &format!("--user alice --password-file {password} {words}"))?.ok();
    ensure!(alice("whoami")?.trim() == "User:alice");
    for (coordinator, words) in [(0, "txn list"), (1, "group list")] {
        alice(words)?;
        ensure!(log_of(&cluster, Node::Coordinator(coordinator))?.contains("alice"));
    }

    // A secret is replaced while the nodes run.
    let (groups, list) =
        (ready_address(&cluster, Node::Coordinator(1), "grpc")?, ["/semel.v1.GroupService/ListGroups"]);
    files.write("secret", &format!("{SECRET}\n{}", foreign.secret.unwrap_or_default()))?;
    wait::until("the second secret", LIMIT, || {
        Ok((foreign.call(groups, &[PROBE])? == [Code::Ok]).then_some(()))
    })?;

    client.expect(groups, &list, Code::Unauthenticated)?;
    cluster.kill_broker(0)?;
    client.expect(groups, &list, Code::Unavailable)?;
    stranger.expect(groups, &list, Code::Unavailable)?;

    // A node with a wrong secret says why it does not join.
    let mut command = Programs::default().command("semel-transaction-coordinator")?;
    command.arg("--config").arg(cluster.path("transaction-0.toml"));
    command.env("SEMEL_SETTINGS__SEMEL_NODE_SECRET_FILE", files.write("mistyped", &SECRET.to_uppercase())?);
    cluster.kill(0)?;
    let refused = Process::spawn("coordinator", command, &cluster.path("refused.log"))?;
    wait::for_text("the node secret does not match", LIMIT, || Ok(refused.tail()))
}

/// A slow look-up of a peer's name takes from the same time as a slow handshake.
#[test]
fn controllers_elect_a_leader_over_connections_that_are_slow_to_open() -> Result<()> {
    let ca = Authority::new()?;
    let mut cluster =
        Cluster::planned(Programs::default().with_tls(&ca.issue("node", |_| ())?), [2, 0, 0], &[])?;
    let slow =
        |index| balancer::start_slow(vec![cluster.controller_address(index)], Duration::from_millis(600));
    let voters = format!("1={},2={}", slow(0)?, slow(1)?);
    (0..2).try_for_each(|index| cluster.start_controller_with(index, ["--voters", &voters]))?;
    (0..2).try_for_each(|index| cluster.await_controller(index))
}

#[test]
fn certificates_tell_nodes_from_clients() -> Result<()> {
    let (ca, other) = (Authority::new()?, Authority::new()?);
    let (own, alice, forged) =
        (ca.issue("node", |_| ())?, ca.issue("alice", |_| ())?, other.issue("node", |_| ())?);
    fs::copy(own.join("ca.crt"), forged.join("ca.crt"))?;
    let rules = [
        ("listener.name.grpc.ssl.principal.mapping.rules", "RULE:^CN=(.*)$/$1/"),
        ("ssl.client.auth", "required"),
    ];
    let cluster =
        start(Programs::default().with_tls(&own), &rules, &[("semel.node.principals", "User:CN=node")])?;
    let by = |tls_dir| Caller { tls_dir: Some(tls_dir), ..Caller::default() };
    for role in cluster.nodes() {
        let server = ready_address(&cluster, role, "grpc")?;
        by(own.as_path()).expect(server, &[PROBE], Code::Ok)?;
        by(alice.as_path()).expect(server, &[PROBE], Code::PermissionDenied)?;
        by(ca.bare()).expect(server, &[PROBE, "/semel.v1.GroupService/ListGroups"], Code::Unauthenticated)?;
        for refused in [by(forged.as_path()), Caller::default()] {
            ensure!(refused.call(server, &[PROBE])? != [Code::Ok]);
        }
    }
    let run = |dir: &Path, words: &str| {
        semel(cluster.grpc_of(0), &format!("--tls-dir {} {words}", dir.display()))?.ok()
    };
    ensure!(run(&own, "whoami")?.trim() == "node" && run(&alice, "whoami")?.trim() == "User:alice");
    run(&alice, "group list")?;

    // What the start would warn of is said at a renewal too.
    ca.issue("node", |params| params.subject_alt_names.clear())?;
    by(alice.as_path()).call(cluster.grpc_of(0), &[PROBE])?;
    let log = log_of(&cluster, Node::Broker(0))?;
    ensure!(
        log.contains("peers will refuse the renewed certificate") && log.contains("not valid for 127.0.0.1"),
        "{log}"
    );
    Ok(())
}

#[test]
fn a_node_that_logs_serves_strangers_and_names_them() -> Result<()> {
    let files = Authority::new()?;
    let secret = format!("semel.node.secret.file={}", files.write("secret", SECRET)?);
    let mut node = Dev::set(&[&secret, "semel.node.authentication=log"])?;
    Caller::default().expect(node.addresses().grpc, &[PROBE, PROBE], Code::Ok)?;
    let log = fs::read_to_string(node.scratch().join("node.log"))?;
    ensure!(
        log.matches("would_deny").count() == 1 && log.contains("gRPC authentication is NOT enforced"),
        "{log}"
    );
    node.stop()
}

#[test]
fn a_node_on_its_way_to_tls_takes_both() -> Result<()> {
    let ca = Authority::new()?;
    let own = ca.issue("node", |_| ())?;
    let mut node =
        Dev::start_with(&[&format!("--tls-dir={}", own.display()), "--set=semel.tls.mode=prefer"])?;
    for tls_dir in [None, Some(own.as_path())] {
        Caller { tls_dir, ..Caller::default() }.expect(node.addresses().grpc, &[PROBE], Code::Ok)?;
    }
    node.stop()
}

#[test]
fn an_open_node_says_so() -> Result<()> {
    let mut node = Dev::set(&["sasl.enabled.mechanisms=SCRAM-SHA-256", "semel.open.listeners=GRPC"])?;
    Caller { secret: Some(SECRET), ..Caller::default() }.expect(node.addresses().grpc, &[PROBE], Code::Ok)?;
    semel(node.addresses().grpc, "topic list")?.ok()?;
    let log = fs::read_to_string(node.scratch().join("node.log"))?;
    ensure!(log.contains("a caller has a node identity but this node has none"), "{log}");
    node.stop()
}

#[test]
fn an_authorizer_never_runs_behind_an_open_port() -> Result<()> {
    const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let files = Authority::new()?;
    let text = format!("node.id=1\nlog.dirs=logs\ncontroller.quorum.voters=1@127.0.0.1:1\n{AUTHORIZER}\n");
    let file = files.write("server.properties", &text)?;
    for role in ["broker", "controller", "group-coordinator", "transaction-coordinator"] {
        let mut command = Command::new(binary(&format!("semel-{role}"))?);
        command.args(["--check-config", "--config", &file]).current_dir(files.bare());
        let said = tools::run(command, None, LIMIT)?;
        ensure!(
            said.code == Some(1) && said.stderr.contains("set semel.node.secret.file"),
            "{role}: {said:?}"
        );
    }

    let mut node = Dev::set(&[AUTHORIZER])?;
    let path = node.data().join("node.secret");
    let secret = fs::read_to_string(&path)?;
    ensure!(fs::metadata(&path)?.permissions().mode() & 0o777 == 0o600);
    node.kill()?;
    node.launch()?;
    Caller::default().expect(node.addresses().grpc, &[PROBE], Code::Unauthenticated)?;
    Caller { secret: Some(&secret), ..Caller::default() }.expect(
        node.addresses().grpc,
        &[PROBE],
        Code::Ok,
    )?;
    node.stop()
}

#[test]
fn long_a_cluster_under_writes_moves_to_tls_and_is_closed() -> Result<()> {
    let ca = Authority::new()?;
    let (own, secret) = (ca.issue("node", |_| ())?, ca.write("secret", SECRET)?);
    let mut cluster = Cluster::planned(Programs::default(), [3, 3, 1], &FEW_SHARDS)?;
    cluster.start_nodes(&cluster.nodes())?;
    cluster.create_topic("t", 3, 3)?;
    let load = set::Load::start(&cluster.addresses(), "t", 3);
    cluster.use_programs(Programs::default().with_tls(&own));

    let listeners = [
        ("listeners", "OLD://127.0.0.1:0,NEW://127.0.0.1:0"),
        ("listener.security.protocol.map", "OLD:PLAINTEXT,NEW:SSL"),
    ];
    let closed = ("semel.node.secret.file", &*secret);
    let steps: [&[(&str, &str)]; 5] = [
        &[("semel.tls.mode", "accept")],
        &[("semel.tls.mode", "prefer")],
        &[],
        &[closed, ("semel.node.authentication", "log")],
        &[closed],
    ];
    for (number, step) in steps.into_iter().enumerate() {
        for node in cluster.nodes() {
            let of_role = if matches!(node, Node::Broker(_)) { &listeners[..] } else { &[] };
            cluster.set_file(node, &[step, of_role].concat());
            cluster.stop_node(node)?;
            cluster.start_node(node)?;
            await_in_sync(&cluster).with_context(|| format!("{node:?} with {step:?}"))?;
            load.await_more(10, LIMIT)?;
            // It goes through a broker, a coordinator and the controllers.
            Client::open(cluster.kafka())?.init_transactions(&format!("{number}-{node:?}"))?;
        }
    }
    load.finish()?.check(&cluster.addresses())?;
    let certified = Caller { tls_dir: Some(&own), ..Caller::default() };
    for node in cluster.nodes() {
        let server = ready_address(&cluster, node, "grpc")?;
        Caller { secret: Some(SECRET), ..certified }.expect(server, &[PROBE], Code::Ok)?;
        certified.expect(server, &[PROBE], Code::PermissionDenied)?;
        ensure!(Caller { secret: Some(SECRET), ..Caller::default() }.call(server, &[PROBE])? != [Code::Ok]);
        let log = log_of(&cluster, node)?;
        ensure!(!log.contains("login_failed") && log.matches("event=\"denied\"").count() <= 1, "{log}");
    }
    cluster.stop()
}

/// By every broker's word, over the listener that stays in plain text.
fn await_in_sync(cluster: &Cluster) -> Result<()> {
    cluster.addresses().into_iter().try_for_each(|broker| {
        wait::until("three brokers in sync", LIMIT, || {
            let told =
                Client::open(broker)?.ask(9, m::MetadataRequest { topics: None, ..Default::default() })?;
            let mut partitions = told.topics.iter().flat_map(|topic| &topic.partitions);
            let is_whole = partitions.all(|one| one.isr_nodes.len() == one.replica_nodes.len());
            Ok((is_whole && told.brokers.len() == 3).then_some(()))
        })
    })
}
