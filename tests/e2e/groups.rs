//! Consumer groups and transactions through clients that no one here wrote.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use semel_tests::node::Dev;
use semel_tests::tools::{self, go_client, kafka_tool, python_groups};

const LIMIT: Duration = Duration::from_secs(240);

fn run(command: Command) -> Result<String> {
    tools::run(command, None, LIMIT)?.ok()
}

/// Members come, leave and come back; classic protocol with eager and cooperative assignors, and KIP-848's.
#[test]
fn python_members_share_partitions() -> Result<()> {
    let mut node = Dev::start()?;
    let boot = node.kafka().to_string();
    for (protocol, strategy) in [
        ("classic", "range"),
        ("classic", "roundrobin"),
        ("classic", "cooperative-sticky"),
        ("consumer", "uniform"),
        ("consumer", "range"),
    ] {
        run(python_groups(&["share", &boot, protocol, strategy]))
            .map_err(|error| error.context(format!("{protocol} {strategy}")))?;
    }
    run(python_groups(&["static", &boot]))?;
    node.check_alive()
}

/// Consume, transform, produce, with offsets in the transaction; a third of the transactions is aborted.
#[test]
fn python_transactions_count_once() -> Result<()> {
    let mut node = Dev::start()?;
    let said = run(python_groups(&["transact", &node.kafka().to_string(), "2000"]))?;
    ensure!(said.contains("records=2000"), "{said}");
    node.check_alive()
}

/// franz-go: a group's members that transact, one of which dies.
#[test]
fn go_transactions_count_once() -> Result<()> {
    let mut node = Dev::start()?;
    run(go_client(&["transact", &node.kafka().to_string()]))?;
    node.check_alive()
}

/// Kafka's console consumer as a member, by either protocol, and Kafka's tool for groups.
#[test]
fn long_java_members_commit_and_are_described() -> Result<()> {
    let mut node = Dev::start()?;
    let boot = node.kafka().to_string();
    let java = |class: &str, arguments: &[&str]| {
        let class = format!("org.apache.kafka.tools.{class}");
        kafka_tool(&class, &[&["--bootstrap-server", &boot], arguments].concat())
    };
    run(java("TopicCommand", &["--create", "--topic", "shared", "--partitions", "3"]))?;
    let lines = node.scratch().join("lines");
    std::fs::write(&lines, (0..90).map(|i| format!("{i}\n")).collect::<String>())?;
    tools::run(java("ConsoleProducer", &["--topic", "shared"]), Some(&lines), LIMIT)?.ok()?;
    for protocol in ["classic", "consumer"] {
        let group = format!("console-{protocol}");
        let property = format!("group.protocol={protocol}");
        let read = run(java(
            "consumer.ConsoleConsumer",
            &[
                "--topic",
                "shared",
                "--group",
                &group,
                "--from-beginning",
                "--max-messages",
                "90",
                "--timeout-ms",
                "60000",
                "--command-property",
                &property,
            ],
        ))?;
        ensure!(read.lines().count() == 90, "{protocol}: {} records", read.lines().count());
        let described = run(java("consumer.group.ConsumerGroupCommand", &["--describe", "--group", &group]))?;
        let lags: Vec<_> = described.lines().filter(|line| line.contains("shared")).collect();
        ensure!(lags.len() == 3, "{protocol}: {described}");
        ensure!(
            lags.iter().all(|line| line.split_whitespace().nth(5) == Some("0")),
            "{protocol}: {described}"
        );
        run(java(
            "consumer.group.ConsumerGroupCommand",
            &["--reset-offsets", "--group", &group, "--topic", "shared", "--to-earliest", "--execute"],
        ))?;
        run(java("consumer.group.ConsumerGroupCommand", &["--delete", "--group", &group]))?;
    }
    let listed = run(java("consumer.group.ConsumerGroupCommand", &["--list"]))?;
    ensure!(!listed.contains("console-"), "{listed}");
    node.check_alive()
}
