//! How nodes read their files, variables, flags and certificates, with real processes.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
};
use semel_kafka_wire::ErrorCode;
use semel_kafka_wire::messages as m;
use semel_tests::node::{Addresses, Dev, Process, binary, free_port, parse_ready};
use semel_tests::tools::{self, Output};
use semel_tests::typed::Client;
use semel_tests::wire::Conn;
use semel_tests::{http, requests, wait};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(60);
const ROLES: [&str; 4] = ["controller", "broker", "transaction-coordinator", "group-coordinator"];
const ANY_PORTS: &str = "--kafka 127.0.0.1:0 --grpc 127.0.0.1:0 --http 127.0.0.1:0";

/// The working and home directories of a test's processes.
struct Folder(TempDir);

impl Folder {
    fn new() -> Result<Self> {
        Ok(Self(TempDir::new()?))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) -> Result<()> {
        Ok(fs::write(self.path(name), bytes)?)
    }

    /// As a shell reads it: variables, the program, its arguments.
    fn command(&self, line: &str) -> Result<Command> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let at = words.iter().position(|word| !word.contains('=')).context("a program")?;
        let mut command = Command::new(binary(words[at])?);
        command.current_dir(self.0.path()).env("HOME", self.path("home")).env_remove("RUST_LOG");
        command.envs(words[..at].iter().filter_map(|word| word.split_once('='))).args(&words[at + 1..]);
        Ok(command)
    }

    fn run(&self, line: &str) -> Result<Output> {
        tools::run(self.command(line)?, None, LIMIT)
    }

    /// Standard error of a command that must exit with 1.
    fn refusal(&self, line: &str) -> Result<String> {
        let output = self.run(line)?;
        ensure!(output.code == Some(1), "{line}: {output:?}");
        Ok(output.stderr)
    }

    fn start(&self, log: &str, line: &str) -> Result<(Process, String)> {
        let mut process = Process::spawn(log, self.command(line)?, &self.path(log))?;
        let ready = process
            .line("the ready line", LIMIT, |line| line.contains(" ready ").then(|| line.to_owned()))?;
        Ok((process, ready))
    }

    fn dev(&self, flags: &str) -> Result<(Process, Addresses)> {
        let (process, ready) = self.start("dev.log", &format!("semel dev {flags}"))?;
        Ok((process, parse_ready(&ready).context(ready)?))
    }

    fn log(&self, name: &str) -> Result<String> {
        Ok(fs::read_to_string(self.path(name))?)
    }
}

fn has(text: &str, expected: &[&str]) -> Result<()> {
    let squeezed = text.split(' ').filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
    for part in expected {
        ensure!(squeezed.contains(part), "no {part:?} in:\n{text}");
    }
    Ok(())
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// What DescribeConfigs says of a broker, as `name=value` lines.
fn described(kafka: SocketAddr, id: i32) -> Result<String> {
    let resources = vec![m::describe_configs::DescribeConfigsResource {
        resource_type: 4,
        resource_name: id.to_string().as_str().into(),
        configuration_keys: None,
    }];
    let mut answer =
        Client::open(kafka)?.ask(4, m::DescribeConfigsRequest { resources, ..Default::default() })?;
    let entries = answer.results.remove(0).configs.into_iter();
    Ok(entries
        .map(|entry| format!("\n{}={}\n", entry.name, entry.value.as_deref().unwrap_or_default()))
        .collect())
}

/// A transaction that is committed and read back: every role has reached the others.
fn commit(kafka: SocketAddr, topic: &str) -> Result<()> {
    Conn::open(kafka)?.create_topic(topic, 1, &[])?;
    let mut client = Client::open(kafka)?;
    let producer = client.init_transactions(topic)?;
    ensure!(client.add_partition(topic, producer, topic, 0)? == ErrorCode::None);
    ensure!(client.produce_in(9, topic, producer, topic, 0, 0)?.0 == ErrorCode::None);
    client.end(3, topic, producer, true)?;
    ensure!(client.await_stable(topic, 0)? == 2);
    Ok(())
}

/// The keys of Kafka's `config/server.properties`, as Notepad saves them.
fn server_properties(kafka: u16, controller: u16) -> String {
    let listeners = format!("PLAINTEXT://127.0.0.1:{kafka},CONTROLLER://127.0.0.1:{controller}");
    format!(
        "\u{feff}# Server Basics\nprocess.roles=broker,controller\nnode.id=1\n\
         controller.quorum.bootstrap.servers=127.0.0.1:{controller}\nlisteners={listeners}\n\
         inter.broker.listener.name=PLAINTEXT\nadvertised.listeners={listeners}\ncontroller.listener.names=CONTROLLER\n\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,\\\n    SSL:SSL,SASL_SSL:SASL_SSL\n\
         log.dirs=~/logs\nbroker.rack=zone-a\nlog.retention.hours=100\noffsets.topic.replication.factor=1\n\
         transaction.state.log.replication.factor=1\ntransaction.state.log.num.partitions=1\nsemel.http.listen=127.0.0.1:0\n\
         num.network.threads=3\nnum.io.threads=8\nsocket.send.buffer.bytes=102400\nsocket.receive.buffer.bytes=102400\n\
         socket.request.max.bytes=104857600\nnum.partitions=1\nnum.recovery.threads.per.data.dir=2\n\
         share.coordinator.state.topic.replication.factor=1\nshare.coordinator.state.topic.min.isr=1\n\
         transaction.state.log.min.isr=1\nlog.segment.bytes=1073741824\nlog.retention.check.interval.ms=300000\n"
    )
    .replace('\n', "\r\n")
}

#[test]
fn one_server_properties_starts_every_role_and_then_a_development_node() -> Result<()> {
    let (folder, kafka) = (Folder::new()?, free_port()?);
    folder.write("server.properties", server_properties(kafka, free_port()?))?;
    let mut processes = Vec::new();
    for role in ROLES {
        let grpc = if role == "controller" { "" } else { "SEMEL_GRPC__LISTEN=127.0.0.1:0" };
        let line = format!(
            "{grpc} SEMEL_TAG=1 SEMEL_SETTINGS__LOG_RETENTION_HOURS=24 semel-{role} --config server.properties"
        );
        processes.push(folder.start(role, &line)?.0);
        has(&folder.log(role)?, &["WARN", "SEMEL_TAG is not a configuration key of this program"])?;
    }
    has(
        &folder.log("broker")?,
        &["this process is only the broker", "ignored: num.io.threads, num.network.threads"],
    )?;
    commit(loopback(kafka), "t")?;
    let logs = format!("\nlog.dirs={}\n", folder.path("home/logs").display());
    has(&described(loopback(kafka), 1)?, &[&logs, "\nbroker.rack=zone-a\n", "\nlog.retention.hours=24\n"])?;
    for mut process in processes.into_iter().rev() {
        ensure!(process.stop()?.success(), "{}", process.tail());
    }

    let (_node, at) = folder.dev("--config server.properties --grpc 127.0.0.1:0")?;
    ensure!(at.kafka.port() == kafka && !folder.path("~").exists() && !folder.path("semel-data").exists());
    ensure!(Client::open(at.kafka)?.await_stable("t", 0)? == 2);
    Ok(())
}

#[test]
fn kafkas_names_act_unless_the_own_key_is_given() -> Result<()> {
    let folder = Folder::new()?;
    let text = "node-id = 3\n[telemetry]\nlog-filter = \"WARNING\"\n[settings]\nnode.id = 4\nbroker.rack = 7\n\
                advertised.listeners = \"PLAINTEXT://localhost:1\"\nlog.dirs = [\"a\", \"b\"]\n\"log.retention.hours\" = 100";
    let saved = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    folder.write("node.toml", saved.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>())?;
    let (_node, at) = folder.dev(&format!("--config node.toml {ANY_PORTS}"))?;
    let expected = ["\nnode.id=3\n", "\nlog.dirs=a,b\n", "\nbroker.rack=7\n", "\nlog.retention.hours=100\n"];
    has(&described(at.kafka, 3)?, &expected)?;
    let broker = Client::open(at.kafka)?.ask(9, m::MetadataRequest::default())?.brokers.remove(0);
    ensure!(
        (&*broker.host, broker.port, broker.rack.as_deref()) == ("localhost", 1, Some("7")),
        "{broker:?}"
    );
    let log = folder.log("dev.log")?;
    ensure!(!log.contains("INFO") && folder.path("b/meta.properties").exists(), "{log}");
    has(&log, &["WARN", "node.id in node.toml is ignored: it is 4, but node-id in node.toml is 3"])
}

#[test]
fn a_development_node_stays_on_its_data() -> Result<()> {
    let folder = Folder::new()?;
    let (mut node, at) = folder.dev(ANY_PORTS)?;
    Conn::open(at.kafka)?.create_topic("kept", 1, &[])?;
    node.stop()?;

    let line = format!(
        "SEMEL_DATA=other SEMEL_NODE_ID=9 semel dev {ANY_PORTS} --set log.dirs=elsewhere --set node.id=5 --set listeners=SSL://127.0.0.1:0"
    );
    let (mut node, ready) = folder.start("dev.log", &line)?;
    let kafka = parse_ready(&ready).context(ready)?.kafka;
    Conn::open(kafka)?.await_topic("kept", 1)?;
    has(&described(kafka, 0)?, &["\nnode.id=0\n", "\nlog.dirs=semel-data/log\n"])?;
    has(
        &folder.log("dev.log")?,
        &["the data directory is semel-data", "belongs to broker 0", "NOT secured"],
    )?;
    node.stop()?;
    ensure!(!folder.path("elsewhere").exists() && !folder.path("other").exists());
    has(&folder.refusal(&format!("semel dev {ANY_PORTS} --broker-id 2"))?, &["start with --broker-id 0"])
}

/// Nothing answers at the advertised ports, as inside a container.
#[test]
fn a_development_node_works_behind_mapped_ports() -> Result<()> {
    let (folder, kafka, grpc) = (Folder::new()?, free_port()?, free_port()?);
    let told = format!("--advertised 127.0.0.1:{kafka} --grpc-advertised 127.0.0.1:{grpc}");
    let (_node, at) =
        folder.dev(&format!("{ANY_PORTS} {told} --set transaction.state.log.num.partitions=1"))?;
    commit(at.kafka, "t")?;
    let _mapped = map_port(grpc, at.grpc)?;
    let semel = |words: &str| folder.run(&format!("semel --server 127.0.0.1:{grpc} {words}"))?.ok();
    has(&semel("cluster brokers")?, &[&format!("127.0.0.1:{kafka}"), &format!("127.0.0.1:{grpc}")])?;
    has(&semel("consume t --from beginning -e")?, &["in a transaction"])?;
    has(&semel("txn describe t")?, &["Complete"])?;

    let defaults = folder.run("semel dev --advertised localhost:19092 --check-config")?.ok()?;
    has(
        &defaults,
        &["kafka.listen = 0.0.0.0:9092", "grpc.listen = 0.0.0.0:9190", "grpc.advertised = localhost:9190"],
    )
}

/// Forwards a port of loopback until the runtime is dropped.
fn map_port(port: u16, to: SocketAddr) -> Result<tokio::runtime::Runtime> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let listener = runtime.block_on(tokio::net::TcpListener::bind(loopback(port)))?;
    runtime.spawn(async move {
        while let Ok((mut outer, _)) = listener.accept().await {
            tokio::spawn(async move {
                tokio::io::copy_bidirectional(&mut outer, &mut tokio::net::TcpStream::connect(to).await?)
                    .await
            });
        }
    });
    Ok(runtime)
}

#[test]
fn check_config_names_origins_and_touches_nothing() -> Result<()> {
    let (folder, taken) = (Folder::new()?, TcpListener::bind("127.0.0.1:0")?);
    let port = taken.local_addr()?.port();
    folder.write("server.properties", server_properties(port, port))?;
    for program in ROLES.map(|role| format!("semel-{role}")).iter().map(String::as_str).chain(["semel dev"]) {
        let check = format!("{program} --config server.properties --check-config");
        let printed = folder.run(&format!("SEMEL_SETTINGS__NUM_PARTITIONS=6 {check}"))?.ok()?;
        let expected = [
            "log.retention.hours = 100 # server.properties:13",
            "num.partitions = 6 # environment variable SEMEL_SETTINGS__NUM_PARTITIONS",
            "telemetry.log-format = text # default",
        ];
        has(&printed, &expected)?;
        has(&folder.refusal(&format!("SEMEL_TLS__DIR=none {check}"))?, &["none/tls.crt"])?;
        has(&folder.refusal(&format!("SEMEL_TELEMETRY__LOG_FILTER=a=loud {check}"))?, &["a=loud"])?;
        let output = folder.run(&format!("SEMEL_SETTINGS__SSL_KEY_PASSWORD=hunter2 {check}"))?;
        ensure!(!format!("{output:?}").contains("hunter2"), "{output:?}");
    }
    for (variable, program, name) in [
        ("SETTINGS__MIN_INSYNC_REPLICAS=0", "semel-broker", "min.insync.replicas"),
        ("SETTINGS__SSL_CLIENT_AUTH=required", "semel dev", "ssl.client.auth"),
        ("SETTINGS__GROUP_MAX_SIZE=many", "semel-group-coordinator", "group.max.size"),
        (
            "SETTINGS__TRANSACTION_MAX_TIMEOUT_MS=0",
            "semel-transaction-coordinator",
            "transaction.max.timeout.ms",
        ),
        ("ELECTION_TIMEOUT_MS=1ms", "semel-controller", "election.timeout.ms"),
    ] {
        has(
            &folder
                .refusal(&format!("SEMEL_{variable} {program} --config server.properties --check-config"))?,
            &[name],
        )?;
    }
    for role in ROLES {
        fs::copy(tools::root().join(format!("deploy/{role}.toml")), folder.path("example.toml"))?;
        let check = format!("semel-{role} --config example.toml --check-config");
        has(&folder.run(&check)?.stderr, &["this node does not start", "semel.open.listeners=*"])?;
        let output = folder.run(&format!("SEMEL_SETTINGS__SEMEL_OPEN_LISTENERS=* {check}"))?;
        ensure!(output.code == Some(0) && output.stderr.is_empty(), "{output:?}");
    }
    ensure!(fs::read_dir(folder.0.path())?.count() == 2, "something was written");
    Ok(())
}

#[test]
fn kafkas_own_directory_is_left_as_it_is() -> Result<()> {
    let folder = Folder::new()?;
    fs::create_dir_all(folder.path("home/logs/__cluster_metadata-0"))?;
    folder.write("server.properties", server_properties(0, free_port()?))?;
    for program in ["semel-controller", "semel-broker --check-config", "semel dev --grpc 127.0.0.1:0"] {
        has(&folder.refusal(&format!("{program} --config server.properties"))?, &["semel import"])?;
    }
    ensure!(fs::read_dir(folder.path("home/logs"))?.count() == 1, "something was written");
    Ok(())
}

#[test]
fn a_listener_that_asks_for_security_is_not_opened_without_it() -> Result<()> {
    let folder = Folder::new()?;
    for (protocol, remedy) in [("SSL", "semel.tls.dir"), ("SASL_PLAINTEXT", "sasl.enabled.mechanisms")] {
        let plain = server_properties(0, free_port()?);
        let text = format!("{plain}semel.grpc.listen=127.0.0.1:0\nlisteners={protocol}://127.0.0.1:0\n");
        folder.write("server.properties", text)?;
        for program in ["semel-broker", "semel dev"] {
            has(&folder.refusal(&format!("{program} --config server.properties"))?, &[protocol, remedy])?;
        }
    }
    Ok(())
}

const VERSION_1: &str = "-----BEGIN CERTIFICATE-----
MIIBFjCBvQIURzzm8Cuw1DvXe/otzbcv91jXbrEwCgYIKoZIzj0EAwIwDTELMAkG
A1UEAwwCdjEwIBcNMjYxMjI2MTU1NTU1WhgPMjEyNjEyMDIxNTU1NTVaMA0xCzAJ
BgNVBAMMAnYxMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAE7aTCnJBwSY4JqxtZ
sfB5eZ8eUc7IV0f/pRwVKHEinQQLCImanxWeZaf+stuNrrMazxWXAV++uFMy3bcu
HLIQvDAKBggqhkjOPQQDAgNIADBFAiEAq4zbRf62lzJpHm4iQKXdfdlAkIOj2DC0
4f5KlGc94w8CICYtXLkXySJy6x3/KjPmw/gpN76oWyz43N18ksV3bg9x
-----END CERTIFICATE-----
";

fn authority(name: &str) -> Result<CertifiedIssuer<'static, KeyPair>> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, name);
    Ok(CertifiedIssuer::self_signed(params, KeyPair::generate()?)?)
}

#[test]
fn certificates_are_read_as_saved_or_refused_with_the_remedy() -> Result<()> {
    let (folder, key, ca, other) =
        (Folder::new()?, KeyPair::generate()?, authority("ca")?, authority("other")?);
    let issue = |change: fn(&mut CertificateParams)| {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()])?;
        change(&mut params);
        anyhow::Ok(params.signed_by(&key, &ca)?)
    };
    let (good, plain_key) = (issue(|_| ())?, key.serialize_pem());
    let saved = |pem: &str| format!("\u{feff}{}", pem.trim_end().replace('\n', "\r\n"));
    let restore = || {
        folder.write("ca.crt", saved(&other.pem()) + &saved(&ca.pem()))?;
        folder.write("tls.crt", saved(&good.pem()))?;
        folder
            .write("tls.key", saved(&plain_key).encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>())
    };
    restore()?;
    let (mut node, at) = folder.dev(&format!("{ANY_PORTS} --tls-dir ."))?;
    folder.run(&format!("semel --tls-dir . --server {} topic list", at.grpc))?.ok()?;
    node.stop()?;

    let server_only =
        issue(|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth])?.pem();
    let client_only =
        issue(|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth])?.pem();
    let expired = issue(|params| params.not_after = rcgen::date_time_ymd(2000, 1, 1))?.pem();
    let older_encryption =
        plain_key.replacen("-----\n", "-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n", 1);
    let cases: [(&str, Vec<u8>, &str, &str); 13] = [
        ("tls.crt", good.der().to_vec(), "", "openssl x509 -inform der"),
        ("tls.key", key.serialize_der(), "", "openssl pkey -inform der"),
        ("tls.key", plain_key.replace("PRIVATE", "ENCRYPTED PRIVATE").into(), "", "tls.key is encrypted"),
        ("tls.key", older_encryption.into(), "", "tls.key is encrypted"),
        (
            "tls.key",
            KeyPair::generate()?.serialize_pem().into(),
            "",
            "is not the key of the first certificate",
        ),
        ("tls.crt", plain_key.clone().into(), "", "holds a private key"),
        ("ca.crt", ca.pem()[..100].into(), "", "ca.crt is truncated"),
        ("tls.crt", VERSION_1.into(), "", "X.509 version 1"),
        ("tls.crt", server_only.clone().into(), "", "lacks the extended key usage clientAuth"),
        ("tls.crt", client_only.into(), "--check-config", "lacks the extended key usage serverAuth"),
        ("tls.crt", expired.clone().into(), "--check-config", "has expired"),
        ("ca.crt", other.pem().into(), "--check-config", "is not signed by a CA in ca.crt"),
        (
            "ca.crt",
            ca.pem().into(),
            "--check-config --tls-server-name semel.test",
            "is not valid for semel.test",
        ),
    ];
    for (name, bytes, flags, expected) in cases {
        restore()?;
        folder.write(name, bytes)?;
        has(&folder.refusal(&format!("semel dev {ANY_PORTS} --tls-dir . {flags}"))?, &[expected])?;
    }

    // A controller that is alone calls nobody, and a certificate can be renewed while it runs.
    for (certificate, warning) in [(server_only, "clientAuth"), (expired, "has expired")] {
        folder.write("tls.crt", certificate)?;
        let line = "SEMEL_TLS__DIR=. semel-controller --grpc 127.0.0.1:0 --http 127.0.0.1:0";
        folder.start("controller", line)?.0.stop()?;
        has(&folder.log("controller")?, &["peers will refuse the certificate", warning])?;
    }
    Ok(())
}

#[test]
fn ids_of_clients_forge_no_line_in_the_log_or_the_metrics() -> Result<()> {
    const ODD: &str = "g\"\nforged 1\x1b[2J\\";
    let node = Dev::set(&["offsets.topic.num.partitions=1"])?;
    Conn::open(node.kafka())?.create_topic("t", 1, &[])?;
    let mut client = Client::open(node.kafka())?;
    client.find_group(ODD)?;
    let commit = requests::offset_commit(ODD, "t", 0, "");
    wait::until("the commit", LIMIT, || {
        Ok((client.ask(7, commit.clone())?.topics[0].partitions[0].error_code == ErrorCode::None)
            .then_some(()))
    })?;
    let join = requests::join_group(ODD, 10_000, vec![0, 1].into());
    ensure!(client.ask(3, join)?.error_code == ErrorCode::None);
    let metrics = wait::until("the group's offset among the metrics", LIMIT, || {
        Ok(Some(http::get(node.addresses().http, "/metrics")?.1).filter(|text| text.contains("forged")))
    })?;
    has(&metrics, &["group=\"g\\\"\\nforged 1"])?;
    let log = fs::read_to_string(node.scratch().join("node.log"))?;
    has(&log, &["g\"\\nforged 1\\u{1b}[2J"])?;
    ensure!(!log.contains("\nforged") && !log.contains('\x1b') && !metrics.contains("\nforged"), "{log}");
    Ok(())
}
