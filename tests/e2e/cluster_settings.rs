//! A cluster-wide setting acts whichever node's file gives it, and is reported as it acts.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::{ErrorCode, messages as m};
use semel_tests::cluster::{Cluster, Node};
use semel_tests::node::Dev;
use semel_tests::programs::Programs;
use semel_tests::typed::{Client, once_loaded};
use semel_tests::wire::{Conn, LIMIT};
use semel_tests::{requests, wait};
use serde_json::{Value, json};

const TRANSACTIONS: Node = Node::Coordinator(0);
const GROUPS: Node = Node::Coordinator(1);

fn json_of(cluster: &Cluster, words: &str) -> Result<Value> {
    cluster.json(&words.split(' ').collect::<Vec<_>>())
}

/// Until all brokers report this value from this node's file.
fn await_reported(cluster: &Cluster, name: &str, value: &str, file_of: Option<&str>) -> Result<()> {
    wait::until(format!("{name}={value} from {file_of:?}"), LIMIT, || {
        let rows = json_of(cluster, &format!("config get {name}"))?;
        let is_all = rows.as_array().is_some_and(|rows| rows.len() == 1);
        Ok((is_all && rows[0]["value"] == value && rows[0]["file_of"] == json!(file_of)).then_some(()))
    })
}

/// The partitions and replicas of a topic that does not say.
fn shape_of_new(cluster: &Cluster, topic: &str) -> Result<(usize, usize)> {
    json_of(cluster, &format!("topic create {topic}"))?;
    let partitions = wait::until("the topic", LIMIT, || Ok(cluster.partitions(topic).ok()))?;
    Ok((partitions.len(), partitions[0]["replicas"].as_array().context("replicas")?.len()))
}

fn await_timeout_answer(cluster: &Cluster, timeout_ms: i32, expected: ErrorCode) -> Result<()> {
    let mut client = Client::open(cluster.kafka())?;
    client.ask(3, m::FindCoordinatorRequest { key: "x".into(), key_type: 1, ..Default::default() })?;
    let request = requests::init_producer_id("x", timeout_ms);
    wait::until(format!("{expected:?} for a timeout of {timeout_ms} ms"), LIMIT, || {
        Ok((client.ask(4, request.clone())?.error_code == expected).then_some(()))
    })
}

fn join_code(cluster: &Cluster, session_timeout_ms: i32) -> Result<ErrorCode> {
    let mut client = Client::open(cluster.kafka())?;
    client.find_group("g")?;
    let request = requests::join_group("g", session_timeout_ms, bytes::Bytes::new());
    once_loaded(|| Ok(client.ask(5, request.clone())?.error_code))
}

fn restart(cluster: &mut Cluster, node: Node, file: &[(&str, &str)]) -> Result<()> {
    cluster.stop_node(node)?;
    cluster.set_file(node, file);
    cluster.start_node(node)
}

#[test]
fn a_setting_in_any_file_reaches_the_role_that_decides() -> Result<()> {
    let small = [("offsets.topic.num.partitions", "2"), ("transaction.state.log.num.partitions", "2")];
    let mut cluster = Cluster::planned(Programs::default(), [1, 3, 1], &small)?;
    let of_broker = [
        ("default.replication.factor", "3"),
        ("num.partitions", "6"),
        ("transaction.max.timeout.ms", "10s"),
        ("group.min.session.timeout.ms", "100"),
    ];
    cluster.set_file(Node::Broker(2), &of_broker);
    cluster.set_file(GROUPS, &[("log.retention.hours", "30d"), ("ofsets.retention.minutes", "5")]);
    cluster.start_nodes(&cluster.nodes())?;

    ensure!(shape_of_new(&cluster, "a")? == (6, 3));
    await_reported(&cluster, "num.partitions", "6", Some("broker 3"))?;
    await_timeout_answer(&cluster, 10_001, ErrorCode::InvalidTransactionTimeout)?;
    await_timeout_answer(&cluster, 10_000, ErrorCode::None)?;
    ensure!(join_code(&cluster, 100)? == ErrorCode::MemberIdRequired);
    ensure!(join_code(&cluster, 99)? == ErrorCode::InvalidSessionTimeout);
    await_reported(&cluster, "log.retention.hours", "720", Some("group coordinator"))?;
    let log = fs::read_to_string(cluster.path("group-1.log"))?;
    ensure!(log.contains("did you mean offsets.retention.minutes?"), "{log}");

    // The file of the role that decides comes first, and a coordinator's outlasts it.
    restart(&mut cluster, TRANSACTIONS, &[("transaction.max.timeout.ms", "20s")])?;
    await_reported(&cluster, "transaction.max.timeout.ms", "20000", Some("transaction coordinator"))?;
    await_timeout_answer(&cluster, 20_000, ErrorCode::None)?;
    restart(&mut cluster, Node::Controller(0), &[("num.partitions", "2")])?;
    await_reported(&cluster, "num.partitions", "2", Some("controller"))?;
    ensure!(shape_of_new(&cluster, "b")? == (2, 3));
    let log = fs::read_to_string(cluster.path("b3.log"))?;
    ensure!(log.contains("num.partitions=6 in this broker's file is overridden by 2"), "{log}");
    cluster.stop_node(GROUPS)?;
    ensure!(json_of(&cluster, "config get retention.ms --topic b")?[0]["value"] == "2592000000");
    cluster.start_node(GROUPS)?;

    // Coordinators that run follow a broker's file, also when a setting leaves it.
    ensure!(join_code(&cluster, 100)? == ErrorCode::MemberIdRequired);
    restart(&mut cluster, Node::Broker(2), &[])?;
    await_reported(&cluster, "group.min.session.timeout.ms", "6000", None)?;
    wait::until("the default to act", LIMIT, || {
        Ok((join_code(&cluster, 100)? == ErrorCode::InvalidSessionTimeout).then_some(()))
    })?;
    cluster.stop()
}

#[test]
fn settings_and_quotas_are_changed_from_the_command_line() -> Result<()> {
    let cluster = Cluster::of(1, 2, &[])?;
    cluster.create_topic("t", 1, 2)?;
    json_of(&cluster, "config set --yes log.retention.ms=30d compression.type=ZSTD")?;
    await_reported(&cluster, "log.retention.ms", "2592000000", None)?;
    json_of(&cluster, "config set log.retention.ms=1d --dry-run")?;
    json_of(&cluster, "config set message.max.bytes=2MiB --broker 2")?;
    let sizes = wait::until("the brokers to differ", LIMIT, || {
        Ok(Some(json_of(&cluster, "config get message.max.bytes")?).filter(|rows| rows[1] != Value::Null))
    })?;
    ensure!(sizes[1]["value"] == "2097152" && sizes[1]["only_on_brokers"] == json!([2]), "{sizes}");
    let changed = json_of(&cluster, "config list --changed --topic t")?.to_string();
    ensure!(
        changed.contains("\"zstd\"") && changed.contains("2592000000") && !changed.contains("segment.ms"),
        "{changed}"
    );
    json_of(&cluster, "config unset --yes log.retention.ms")?;
    await_reported(&cluster, "log.retention.ms", "", None)?;
    for (words, expected) in [
        ("config get log.retenton.ms", "did you mean log.retention.ms?"),
        ("config unset --yes retention.ms", "add --topic"),
        ("config set --yes log.retention.ms=soon", "expected a duration"),
        ("config set num.partitions=3", "restart"),
        ("config get node.id --broker 9", "no broker 9"),
        ("quota unset --user nobody", "no quota"),
    ] {
        let said = cluster.semel(30, &words.split(' ').collect::<Vec<_>>())?;
        ensure!(said.code == Some(1) && said.stderr.contains(expected), "{words}: {}", said.stderr);
    }

    json_of(&cluster, "quota set --user a/b --default-client --produce 10MB --consume 1KiB")?;
    json_of(&cluster, "quota unset --user a/b --default-client --consume")?;
    let expected = json!([{
        "user": "a/b", "client": "<default>", "ip": null, "producer_byte_rate": 10_000_000, "consumer_byte_rate": null,
        "request_percentage": null, "controller_mutation_rate": null, "producer_ids_rate": null, "connection_creation_rate": null,
    }]);
    wait::until("the quota", LIMIT, || Ok((json_of(&cluster, "quota list")? == expected).then_some(())))?;
    cluster.stop()
}

#[test]
fn what_does_not_act_is_said_once_and_an_unreadable_retention_deletes_nothing() -> Result<()> {
    let mut node =
        Dev::set(&["num.network.threads=3", "ssl.key.password=hunter2", "log.retention.ms=a month"])?;
    Conn::open(node.kafka())?.create_topic("t", 1, &[("local.retention.ms", "1000")])?;
    let resources = vec![m::describe_configs::DescribeConfigsResource {
        resource_type: 2,
        resource_name: "t".into(),
        configuration_keys: Some(vec!["retention.ms".into()]),
    }];
    let described =
        Client::open(node.kafka())?.ask(4, m::DescribeConfigsRequest { resources, ..Default::default() })?;
    ensure!(described.results[0].configs[0].value.as_deref() == Some("-1"), "{described:?}");
    let log = node.process()?.tail();
    for said in ["ignored: num.network.threads", "ignored: ssl.key.password", "this setting deletes no data"]
    {
        ensure!(log.matches(said).count() == 1 && !log.contains("hunter2"), "{said}: {log}");
    }
    node.stop()
}

#[test]
fn a_setting_of_one_controller_outlasts_its_leadership() -> Result<()> {
    let mut cluster = Cluster::planned(Programs::default(), [3, 1, 0], &[])?;
    for (index, name) in ["log.retention.hours", "num.partitions", "log.roll.hours"].into_iter().enumerate() {
        cluster.set_file(Node::Controller(index), &[(name, "999")]);
    }
    cluster.start_nodes(&cluster.nodes())?;
    let await_all = |cluster: &Cluster| {
        ["log.retention.hours", "num.partitions", "log.roll.hours"]
            .iter()
            .try_for_each(|name| await_reported(cluster, name, "999", Some("controller")))
    };
    await_all(&cluster)?;
    let leader = cluster.leader()?;
    cluster.kill_controller(leader)?;
    // Decided by the next leader, after it has looked at the files.
    wait::until("a new leader", LIMIT, || Ok(json_of(&cluster, "config set log.segment.bytes=64MiB").ok()))?;
    await_reported(&cluster, "log.segment.bytes", "67108864", None)?;
    await_all(&cluster)?;
    cluster.start_node(Node::Controller(leader))?;
    restart(&mut cluster, Node::Controller(0), &[])?;
    await_reported(&cluster, "log.retention.hours", "168", None)?;
    cluster.stop()
}
