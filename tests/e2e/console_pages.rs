//! The console's pages in Chromium. The clusters are made here, and the tests of `tests/console/` drive the browser.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use semel_kafka_wire::ErrorCode;
use semel_tests::batch::Batch;
use semel_tests::cluster::{Cluster, Kind};
use semel_tests::node::{Dev, Process, binary};
use semel_tests::typed::Client;
use semel_tests::wire::{Conn, code};
use semel_tests::{requests, tools, wait};
use tempfile::TempDir;

use crate::explain::queues::{failure, work};

const LIMIT: Duration = Duration::from_secs(240);

/// A `semel console`, which ends when it is dropped.
struct Console {
    _process: Process,
    url: String,
}

impl Console {
    fn start(server: SocketAddr, flags: &[&str], log: &Path) -> Result<Self> {
        let mut command = Command::new(binary("semel")?);
        command.args(["console", &format!("--server={server}"), "--listen=127.0.0.1:0"]).args(flags);
        let mut process = Process::spawn("console", command, log)?;
        let url = process.line("the ready line", LIMIT, |line| {
            Some(line.strip_prefix("semel console ")?.trim_end_matches('/').to_owned())
        })?;
        Ok(Self { _process: process, url })
    }
}

/// The browser tests of one file.
fn browser_tests(file: &str, console: &Console) -> Command {
    let mut command = Command::new("node");
    command.arg("--test-reporter=spec").arg(tools::root().join("tests/console").join(file));
    command.env("CONSOLE_URL", &console.url);
    command
}

/// A share group and a streams group, which the Python client can't make. Each has one member, whose session outlasts the test.
fn join_share_and_streams_groups(broker: SocketAddr) -> Result<()> {
    let share = requests::join_share_group("workers", "worker-1", "invoices");
    let streams = requests::join_streams_group("totals", "totals-1", "clicks", None);
    let mut client = Client::open(broker)?;
    wait::until("a share and a streams group", LIMIT, || {
        let codes = [client.ask(1, share.clone())?.error_code, client.ask(0, streams.clone())?.error_code];
        Ok((codes == [ErrorCode::None; 2]).then_some(()))
    })
}

#[test]
fn the_main_paths_work_in_chromium() -> Result<()> {
    let settings = [
        ("offsets.topic.num.partitions", "4"),
        ("transaction.state.log.num.partitions", "4"),
        ("group.initial.rebalance.delay.ms", "0"),
        ("group.share.session.timeout.ms", "300000"),
        ("group.streams.session.timeout.ms", "300000"),
    ];
    let mut cluster = Cluster::of(1, 2, &settings)?;
    for kind in Kind::ALL {
        cluster.add(kind)?;
    }
    let console = Console::start(cluster.grpc_of(0), &[], &cluster.path("console.log"))?;
    let mut python = Command::new(tools::root().join(".tools/clients/bin/python"));
    python.arg(tools::root().join("tests/console/scene.py")).arg(cluster.bootstrap());
    let mut scene = Process::spawn("scene", python, &cluster.path("scene.log"))?;
    scene.line("the scene", LIMIT, |line| (line == "ready").then_some(()))?;
    join_share_and_streams_groups(cluster.kafka())?;

    let log = cluster.path("browser.log");
    let mut browser = Process::spawn("browser", browser_tests("pages.test.js", &console), &log)?;
    // If the line never comes, the log below says why.
    let asked = browser.line("the overview", LIMIT, |line| line.contains("add a group").then_some(()));
    if asked.is_ok() {
        cluster.add(Kind::Group)?;
    }
    let status = browser.wait("end", LIMIT)?;
    ensure!(status.success(), "{}", fs::read_to_string(log)?);
    asked
}

#[test]
fn each_user_acts_under_their_own_rights_in_chromium() -> Result<()> {
    let dir = TempDir::new()?;
    let [secret, password, record] = ["secret", "password", "record"].map(|name| dir.path().join(name));
    fs::write(&secret, "a secret of more than sixteen bytes\n")?;
    fs::write(&password, "pencil\n")?;
    fs::write(&record, "top secret\n")?;
    let node = Dev::set(&[
        &format!("semel.node.secret.file={}", secret.display()),
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "sasl.enabled.mechanisms=SCRAM-SHA-512",
        "super.users=User:admin",
        "offsets.topic.num.partitions=2",
        "transaction.state.log.num.partitions=2",
    ])?;
    let server = node.addresses().grpc;
    let users = ["admin", "nobody"].map(|user| format!("user set {user} --password-file password"));
    let data = ["topic create salaries -p 1", "produce salaries", "queue create payroll --topic salaries"];
    for words in users.iter().map(String::as_str).chain(data) {
        let mut command = Command::new(binary("semel")?);
        command.current_dir(dir.path()).env("XDG_CONFIG_HOME", dir.path());
        command.arg(format!("--server={server}")).arg("--node-secret-file=secret").args(words.split(' '));
        tools::run(command, Some(&record), LIMIT)?.ok()?;
    }

    let console = Console::start(server, &[], &dir.path().join("console.log"))?;
    let read_only = Console::start(server, &["--read-only"], &dir.path().join("read-only.log"))?;
    let mut command = browser_tests("rights.test.js", &console);
    command.env("READ_ONLY_URL", &read_only.url);
    let output = tools::run(command, None, LIMIT)?;
    ensure!(output.code == Some(0), "{}{}", output.stdout, output.stderr);
    Ok(())
}

#[test]
fn queues_are_shown_and_their_dead_jobs_redriven_in_chromium() -> Result<()> {
    let node = Dev::start_with(&crate::console::FEW_SHARDS)?;
    let (server, orders) = (node.addresses().grpc, node.scratch().join("orders"));
    let order = |number| format!(r#"{{"order": {number}, "total": 80}}"#) + "\n";
    fs::write(&orders, (0..66).map(order).collect::<String>())?;
    let queues = ["queue create billing --topic orders", "queue create mail --topic orders"];
    for words in ["topic create orders -p 1", "produce orders"].into_iter().chain(queues) {
        let mut command = Command::new(binary("semel")?);
        command.arg(format!("--server={server}")).args(words.split(' '));
        tools::run(command, Some(&orders), LIMIT)?.ok()?;
    }
    let missing = failure(
        "KeyError: 'customer'\nTraceback (most recent call last):\n  File \"worker.py\", line 4, in bill",
        true,
    );
    // The same as in browser.js.
    let markup = failure(r#"<img src=x onerror="alert(1)"></td><script>alert(2)</script>&amp;'"#, true);
    let down = failure("ConnectionError: the database is down", false);
    work(server, "billing", 6, &[missing.clone(), missing.clone(), missing, markup, down])?;

    let console = Console::start(server, &[], &node.scratch().join("console.log"))?;
    let read_only = Console::start(server, &["--read-only"], &node.scratch().join("read-only.log"))?;
    let mut command = browser_tests("queues.test.js", &console);
    command.env("READ_ONLY_URL", &read_only.url);
    let output = tools::run(command, None, LIMIT)?;
    ensure!(output.code == Some(0), "{}{}", output.stdout, output.stderr);
    Ok(())
}

#[test]
fn a_tiered_topic_has_a_size_and_the_restore_commands_work_in_chromium() -> Result<()> {
    let dir = TempDir::new()?;
    let node = Dev::set(&[
        &format!("semel.object.store.url=file://{}", dir.path().join("ada's-store").display()),
        "semel.backup.interval.ms=500",
        "remote.log.manager.task.interval.ms=100",
        "log.retention.check.interval.ms=100",
        "log.retention.ms=-1",
        "offsets.topic.num.partitions=1",
        "transaction.state.log.num.partitions=1",
    ])?;
    node.semel("topic create _tool plain -p 1")?.ok()?;
    node.semel("topic create cold -p 1 --set remote.storage.enable=true --set local.retention.ms=1")?.ok()?;
    let batch = Batch::of(1_750_000_000_000, &[(None, Some(&[b'a'; 5000]))]).encode();
    ensure!(Conn::open(node.kafka())?.produce("cold", 0, &batch)?.code == code::NONE);
    let listed = node.semel("topic list")?.ok()?;
    ensure!(listed.lines().last().is_some_and(|line| line.starts_with("_tool")), "{listed}");

    let server = node.addresses().grpc;
    let console = Console::start(server, &[], &dir.path().join("console.log"))?;
    let mut command = browser_tests("storage.test.js", &console);
    command.current_dir(dir.path()).env("SEMEL", binary("semel")?).env("SEMEL_SERVER", server.to_string());
    let output = tools::run(command, None, LIMIT)?;
    ensure!(output.code == Some(0), "{}{}", output.stdout, output.stderr);
    Ok(())
}

#[test]
fn schemas_are_registered_and_used_in_chromium() -> Result<()> {
    let (node, registry) = crate::schemas::dev(&crate::console::FEW_SHARDS)?;
    wait::until("the registry", LIMIT, || Ok(registry.get("/subjects").ok()))?;
    let log = node.scratch().join("console.log");
    let console = Console::start(node.addresses().grpc, &["--registry", &registry.url()], &log)?;
    let output = tools::run(browser_tests("schemas.test.js", &console), None, LIMIT)?;
    ensure!(output.code == Some(0), "{}{}", output.stdout, output.stderr);
    Ok(())
}
