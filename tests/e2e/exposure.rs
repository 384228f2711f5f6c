//! No way around a login: what each port of each role gives to a caller without one.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use anyhow::{Result, ensure};
use semel_tests::cluster::{Cluster, Node};
use semel_tests::node::{Dev, Process, free_port};
use semel_tests::programs::{Programs, semel};
use semel_tests::tools::{self, kcat};
use tonic::Code;

use crate::nodes::{Authority, Caller, methods_of, ready_address};

const LIMIT: Duration = Duration::from_secs(60);
const SCRAM: (&str, &str) = ("sasl.enabled.mechanisms", "SCRAM-SHA-512");
const FEW_SHARDS: [(&str, &str); 2] =
    [("offsets.topic.num.partitions", "1"), ("transaction.state.log.num.partitions", "1")];

/// The status of an HTTP request without credentials.
fn status(scheme: &str, address: SocketAddr, path: &str) -> Result<String> {
    let mut curl = std::process::Command::new("curl");
    curl.args([
        "-sk",
        "--noproxy",
        "*",
        "-o/dev/null",
        "-w%{http_code}",
        &format!("{scheme}://{address}{path}"),
    ]);
    Ok(tools::run(curl, None, LIMIT)?.stdout)
}

/// Starts a role with this configuration file.
fn spawn(files: &Authority, role: &str, file: &str) -> Result<Process> {
    let mut command = Programs::default().command(&format!("semel-{role}"))?;
    command.arg("--config").arg(files.write(&format!("{role}.toml"), file)?).current_dir(files.bare());
    Process::spawn(role, command, &files.bare().join(format!("{role}.log")))
}

/// With `login` on the broker, and what every node needs for it.
fn every_port_refuses_strangers(login: &[(&str, &str)], has_tls: bool) -> Result<()> {
    let files = Authority::new()?;
    let secret = files.write("secret", "the secret of this cluster")?;
    let (certificate, mut programs) = (files.issue("node", |_| ())?, Programs::default());
    if has_tls {
        programs = programs.with_tls(&certificate);
    }
    let rest = SocketAddr::from(([127, 0, 0, 1], free_port()?));
    let mut cluster = Cluster::planned(programs.clone(), [1, 1, 1], &[&FEW_SHARDS, login].concat())?;
    cluster
        .nodes()
        .into_iter()
        .for_each(|node| cluster.set_file(node, &[("semel.node.secret.file", &secret)]));
    cluster.start_nodes(&cluster.nodes())?;
    cluster.stop_node(Node::Broker(0))?;
    cluster.use_programs(programs.clone().with_variable("SEMEL_REST__LISTEN", rest.to_string()));
    cluster.start_node(Node::Broker(0))?;

    let (registry, mut command) =
        (SocketAddr::from(([127, 0, 0, 1], free_port()?)), programs.command("semel-registry")?);
    let file = format!(
        "controllers = ['{}']\nrest.listen = '{registry}'\nhttp.listen = '127.0.0.1:0'\nsettings.'semel.node.secret.file' = '{secret}'",
        cluster.controller_address(0)
    );
    command.arg("--config").arg(files.write("registry.toml", &file)?);
    let mut process = Process::spawn("registry", command, &cluster.path("registry.log"))?;
    process.line("the ready line", LIMIT, |line| line.contains(" ready ").then_some(()))?;

    let methods = [methods_of("semel.internal.v1")?, methods_of("semel.v1")?].concat();
    let stranger = Caller { tls_dir: has_tls.then(|| files.bare()), ..Caller::default() };
    for role in cluster.nodes() {
        stranger.expect(ready_address(&cluster, role, "grpc")?, &methods, Code::Unauthenticated)?;
    }
    for (address, path) in [(rest, "/v1/topics/t"), (rest, "/v1/queues"), (registry, "/subjects")] {
        let found = status(if has_tls { "https" } else { "http" }, address, path)?;
        ensure!(found == "401", "{path}: {found}");
    }
    let mut list = kcat(&["-L", "-m2", "-b", &cluster.kafka().to_string()]);
    if has_tls {
        list.args([
            "-Xsecurity.protocol=SSL",
            &format!("-Xssl.ca.location={}/ca.crt", files.bare().display()),
        ]);
    }
    ensure!(tools::run(list, None, LIMIT)?.code == Some(1), "Kafka's port has served a stranger");
    Ok(())
}

#[test]
fn scram_closes_every_port() -> Result<()> {
    every_port_refuses_strangers(&[SCRAM], false)
}

#[test]
fn plain_closes_every_port() -> Result<()> {
    every_port_refuses_strangers(&[("sasl.enabled.mechanisms", "PLAIN")], true)
}

#[test]
fn certificates_close_every_port() -> Result<()> {
    every_port_refuses_strangers(&[("ssl.client.auth", "required")], true)
}

#[test]
fn tokens_close_every_port() -> Result<()> {
    let secrets = crate::logins::Secrets::new()?;
    let keys = format!("file://{}", secrets.path("keys.json"));
    let login = [
        ("sasl.enabled.mechanisms", "OAUTHBEARER"),
        ("sasl.oauthbearer.jwks.endpoint.url", &keys),
        ("sasl.oauthbearer.expected.issuer", "issuer"),
        ("sasl.oauthbearer.expected.audience", "semel"),
    ];
    every_port_refuses_strangers(&login, false)
}

#[test]
fn one_setting_closes_a_development_node_and_only_super_users_manage_users() -> Result<()> {
    let mut node = Dev::set(&["sasl.enabled.mechanisms=SCRAM-SHA-512", "super.users=User:admin"])?;
    Caller::default().expect(node.addresses().grpc, &methods_of("semel.v1")?, Code::Unauthenticated)?;
    let secret = node.data().join("node.secret").display().to_string();
    let run = |who: &str, words: &str| semel(node.addresses().grpc, &format!("{who} {words}"));
    let user = |name: &str| format!("--user {name} --password-file {secret}");
    for name in ["admin", "alice"] {
        run(&format!("--node-secret-file {secret}"), &format!("user set {name} --password-file {secret}"))?
            .ok()?;
    }
    run(&user("alice"), "topic create t")?.ok()?;
    for words in ["user delete admin --yes", "config set semel.open.listeners=GRPC"] {
        let refused = run(&user("alice"), words)?;
        ensure!(refused.code == Some(1) && refused.stderr.contains("super.users"), "{refused:?}");
    }
    run(&user("admin"), "user delete alice --yes")?.ok()?;
    for path in [node.partition_dir("t", 0)?, node.data().join("node.secret")] {
        ensure!(fs::metadata(&path)?.permissions().mode() & 0o007 == 0, "others can read {}", path.display());
    }
    node.stop()
}

#[test]
fn a_node_that_would_be_a_way_in_names_the_missing_step() -> Result<()> {
    let (files, cluster) = (Authority::new()?, Cluster::start(1)?);
    let secret = files.write("secret", "the secret of this cluster")?;
    let common =
        format!("controllers = ['{}']\nhttp.listen = '127.0.0.1:0'\n", cluster.controller_address(0));
    let broker = "node-id = 9\nlog-dirs = ['data']\nkafka.listen = '127.0.0.1:0'\ngrpc.listen = '127.0.0.1:0'\n\
                  [settings]\n'sasl.enabled.mechanisms' = 'SCRAM-SHA-512'\n";
    for (role, keys, step) in [
        ("broker", broker.to_owned(), "listener GRPC is a way around that: set semel.node.secret.file"),
        (
            "broker",
            format!("{broker}'semel.node.secret.file' = '{secret}'"),
            "the controllers serve any caller",
        ),
        ("group-coordinator", "grpc.listen = '0.0.0.0:0'".to_owned(), "semel.open.listeners=*"),
        (
            "transaction-coordinator",
            "grpc.advertised = 'host.invalid:1'".to_owned(),
            "semel.open.listeners=*",
        ),
        ("registry", "rest.listen = '0.0.0.0:0'".to_owned(), "semel.open.listeners=*"),
    ] {
        let mut process = spawn(&files, role, &format!("{common}{keys}"))?;
        let status = process.wait("its refusal", LIMIT)?;
        ensure!(!status.success() && process.tail().contains(step), "{role} with {keys}: {}", process.tail());
    }
    Ok(())
}
