//! `semel import`: Apache Kafka's directories, and those of Semel's brokers whose controllers are all gone.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::{ErrorCode, messages as m};
use semel_tests::batch::{Batch, Producer};
use semel_tests::cluster::{Cluster, Node};
use semel_tests::load::append;
use semel_tests::node::{Process, binary, free_port};
use semel_tests::programs::Programs;
use semel_tests::routed::{Place, Routed};
use semel_tests::site::{Shape, Site, leader};
use semel_tests::typed::{Client, READ_COMMITTED};
use semel_tests::wire::{Conn, code};
use semel_tests::{clock, requests, tools};

use crate::java_eos::{STREAMS_TOPICS, await_verdict, start_streams};

mod releases;

const LIMIT: Duration = Duration::from_secs(240);

fn import(sources: &[PathBuf], to: &Path, more: &[&str]) -> Result<tools::Output> {
    let mut command = Command::new(binary("semel")?);
    command.arg("import").args(sources).arg("--to").arg(to).args(more);
    tools::run(command, None, LIMIT)
}

fn start_kafka(data: &Path, how: &str, arguments: &[&str]) -> Result<Process> {
    let mut command = Command::new(tools::root().join("scripts/kafka"));
    command.arg(how).arg(data).args(arguments).env("KAFKA_HEAP", "512m");
    command.args(["offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3"]);
    Process::spawn("kafka", command, &data.with_extension("log"))
}

fn await_kafka(kafka: &mut Process) -> Result<()> {
    kafka.line("the ready line", LIMIT, |line| line.contains("Kafka Server started").then_some(()))
}

/// Every file below a directory, with its length and the time of its last change.
fn listing(dir: &Path) -> Result<BTreeMap<PathBuf, (u64, SystemTime)>> {
    let (mut files, mut dirs) = (BTreeMap::new(), vec![dir.to_owned()]);
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir)?.flatten() {
            let found = entry.metadata()?;
            dirs.extend(found.is_dir().then(|| entry.path()));
            files.insert(entry.path(), (found.len(), found.modified()?));
        }
    }
    Ok(files)
}

fn ask<T>(
    at: &mut Routed,
    place: &Place,
    request: impl FnMut(&mut Client) -> Result<(ErrorCode, T)>,
) -> Result<T> {
    let began = clock::now();
    at.ask(place, || began.elapsed() < LIMIT, request)
        .map_err(|refusal| anyhow::anyhow!("{place:?}: {refusal:?}"))
}

/// Writes one record to `t-0` in a transaction; ends it, if told how.
fn transact(at: &mut Routed, id: &str, commits: Option<bool>) -> Result<Producer> {
    let coordinator = Place::Transactions(id.into());
    let request = requests::init_producer_id(id, 900_000);
    let producer = ask(at, &coordinator, |client| {
        let answer = client.ask(4, request.clone())?;
        Ok((answer.error_code, Producer { id: answer.producer_id, epoch: answer.producer_epoch }))
    })?;
    ask(at, &leader("t", 0), |client| client.produce_in(12, id, producer, "t", 0, 0))?;
    if let Some(commits) = commits {
        ask(at, &coordinator, |client| client.end(5, id, producer, commits))?;
        ask(at, &leader("t", 0), |client| Ok((ErrorCode::None, client.await_stable("t", 0)?)))?;
    }
    Ok(producer)
}

#[test]
fn java_kafkas_directory_is_adopted_whole() -> Result<()> {
    let authorizer = [
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
    ];
    let mut site = Site::planned(Shape::Node, Programs::default(), &authorizer)?;
    let (data, port) = (site.dir().join("kafka"), free_port()?);
    let address = ([127, 0, 0, 1], port).into();
    let [class, users] = authorizer.map(|(name, value)| format!("{name}={value}"));
    let mut kafka =
        start_kafka(&data, "run", &[&port.to_string(), "log.retention.hours=999", &class, &users])?;
    await_kafka(&mut kafka)?;
    deny_one_of_two(&mut Client::open(address)?)?;
    let (mut conn, mut at) = (Conn::open(address)?, Routed::new(vec![address], LIMIT));
    conn.create_topic("t", 2, &[("max.message.bytes", "4321")])?;
    conn.create_topic("gone", 1, &[])?;
    conn.delete_topic("gone")?;
    let plain = conn.init_producer_id()?;
    let batch = |sequence| Batch::of(clock::unix_ms(), &[(None, Some(b"x"))]).by(plain, sequence).encode();
    ensure!(conn.produce("t", 1, &batch(0))?.code == code::NONE);
    transact(&mut at, "committed", Some(true))?;
    transact(&mut at, "aborted", Some(false))?;
    let open = transact(&mut at, "open", None)?;
    let commit = requests::offset_commit("readers", "t", 1, "");
    ask(&mut at, &Place::Group("readers".into()), |client| {
        Ok((client.ask(8, commit.clone())?.topics[0].partitions[0].error_code, ()))
    })?;

    let (sources, to) = ([data.join("log")], site.data_dirs().remove(0));
    let running = import(&sources, &to, &[])?;
    ensure!(running.code == Some(1) && running.stderr.contains("in use"), "{}", running.stderr);
    kafka.stop()?;
    let before = listing(&data)?;
    let mut command = Command::new(binary("semel")?);
    command
        .args(["dev", "--kafka=127.0.0.1:0", "--grpc=127.0.0.1:0", "--http=127.0.0.1:0", "--data"])
        .arg(site.dir().join("direct"));
    fs::create_dir(site.dir().join("direct"))?;
    std::os::unix::fs::symlink(&sources[0], site.dir().join("direct/log"))?;
    ensure!(tools::run(command, None, LIMIT)?.stderr.contains("semel import"));
    let said = import(&sources, &to, &["--dry-run"])?.ok()?;
    ensure!(said.contains("max.message.bytes=4321") && !said.contains("gone") && !to.exists(), "{said}");
    let config = format!("--kafka-config={}", data.join("server.properties").display());
    let said = import(&sources, &to, &[&config])?.ok()?;
    ensure!(said.contains("semel dev --data") && listing(&data)? == before, "{said}");
    ensure!(import(&sources, &to, &[])?.stderr.contains("never overwrites"));

    site.start()?;
    let mut conn = Conn::open(site.kafka()[0])?;
    conn.await_topic("t", 2)?;
    assert_eq!(
        (conn.produce("t", 1, &batch(0))?.base_offset, conn.produce("t", 1, &batch(1))?.base_offset),
        (0, 1)
    );
    let mut at = Routed::new(site.kafka(), LIMIT);
    ask(&mut at, &Place::Transactions("open".into()), |client| client.end(5, "open", open, true))?;
    Client::open(site.kafka()[0])?.await_stable("t", 0)?;
    let later = transact(&mut at, "later", Some(true))?;
    ensure!(later.id.min(conn.init_producer_id()?.id) > open.id.max(plain.id) + 1000);
    assert_eq!(site.semel("consume t -p 0 --from beginning -e --isolation committed -f %o,")?, "0,4,6,");
    let group = site.semel("group describe readers --output json")?.replace([' ', '\n'], "");
    ensure!(group.contains("\"committed\":1"), "{group}");
    let configs = site.semel("topic configs t")?;
    ensure!(configs.contains("4321") && configs.contains(&(999 * 3_600_000_i64).to_string()), "{configs}");
    let acls: serde_json::Value = serde_json::from_str(&site.semel("acl list --output json")?)?;
    let kept = serde_json::json!([{"principal": "User:kept", "permission": "deny", "operation": "write", "resource_type": "topic",
        "name": "t", "pattern_type": "prefixed", "host": "10.0.0.1"}]);
    assert_eq!(acls, kept);
    site.stop()
}

/// Creates two ACLs and deletes one.
fn deny_one_of_two(client: &mut Client) -> Result<()> {
    let creation = |principal: &'static str| m::create_acls::AclCreation {
        resource_type: 2,
        resource_name: "t".into(),
        resource_pattern_type: 4,
        principal: principal.into(),
        host: "10.0.0.1".into(),
        operation: 4,
        permission_type: 2,
    };
    client
        .ask(3, m::CreateAclsRequest { creations: vec![creation("User:kept"), creation("User:former")] })?;
    let filter = m::delete_acls::DeleteAclsFilter {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: Some("User:former".into()),
        host_filter: None,
        operation: 1,
        permission_type: 1,
    };
    let deleted = client.ask(3, m::DeleteAclsRequest { filters: vec![filter] })?;
    ensure!(deleted.filter_results[0].matching_acls.len() == 1, "{deleted:?}");
    Ok(())
}

/// Puts what an import made where the cluster's processes look.
fn lay_out(cluster: &Cluster, imported: &Path) -> Result<()> {
    fs::rename(imported.join("controller"), cluster.path("c1"))?;
    (1..=3).try_for_each(|id| {
        Ok(fs::rename(imported.join(format!("broker-{id}")), cluster.path(&format!("b{id}")))?)
    })
}

#[test]
fn topics_are_rebuilt_when_every_controller_is_gone() -> Result<()> {
    let mut cluster = Cluster::planned(Programs::default(), [1, 3, 1], &[])?;
    let nodes = cluster.nodes();
    cluster.start_nodes(&nodes)?;
    let plan = append::Plan { databases: 1, clients: 2, partitions: 2, isolation: READ_COMMITTED, seed: 1 };
    cluster.create_topic("lists-0", 2, 3)?;
    let load = append::Load::start(&cluster.addresses(), "lists", plan);
    load.await_more(10, LIMIT)?;
    // It falls behind, and must not lead afterwards.
    cluster.stop_broker(1)?;
    load.await_more(10, LIMIT)?;
    let given = Conn::open(cluster.kafka())?.init_producer_id()?;
    nodes.iter().filter(|node| **node != Node::Broker(1)).try_for_each(|node| cluster.kill_node(*node))?;
    fs::remove_dir_all(cluster.path("c1"))?;

    let (sources, to) = (["b1", "b2", "b3"].map(|name| cluster.path(name)), cluster.path("imported"));
    let before = listing(&sources[2])?;
    let said = import(&sources, &to, &["--in-place", "--dry-run"])?.ok()?;
    ensure!(listing(&sources[2])? == before, "{said}");
    // A broker creates its journal only once several partitions wait for the same sync.
    let has_journal = sources
        .iter()
        .any(|dir| dir.join("semel-journal-0").exists() || dir.join("semel-journal-1").exists());
    ensure!(said.contains("does not replay its journal") == has_journal, "{said}");
    let said = import(&sources, &to, &["--in-place", "--yes"])?.ok()?;
    ensure!(said.contains("lists-0") && said.contains("set them again"), "{said}");
    fs::rename(to.join("controller"), cluster.path("c1"))?;
    cluster.start_nodes(&nodes)?;
    load.await_more(10, LIMIT)?;
    ensure!(Conn::open(cluster.kafka())?.init_producer_id()?.id > given.id + 1000);
    load.finish()?.check(&cluster.addresses())?;
    cluster.await_in_sync("lists-0", 3)?;
    cluster.stop()
}

/// Its logs stay where they are, and the node must find them from its new directory.
#[test]
fn a_node_is_rebuilt_in_place() -> Result<()> {
    let mut site = Site::planned(Shape::Node, Programs::default(), &[])?;
    site.start()?;
    site.create_topic("t", 1, "")?;
    site.run("produce t", "a\nb\n")?.ok()?;
    let (data, elsewhere) = (site.data_dirs().remove(0), site.dir().join("elsewhere"));
    for source in [data.join("log"), elsewhere.clone()] {
        site.stop()?;
        fs::remove_dir_all(data.join("controller"))?;
        fs::rename(data.join("log"), &source)?;
        ensure!(import(&[source], &data, &["--in-place", "--yes"])?.ok()?.contains("semel dev --data"));
        site.start()?;
        assert_eq!(site.semel("consume t --from beginning -e -f %s,")?, "a,b,");
    }
    ensure!(fs::read_link(data.join("log"))? == elsewhere.canonicalize()?);
    Ok(())
}

#[test]
fn long_java_streams_go_on_after_their_kafka_is_imported() -> Result<()> {
    streams_go_on("consumer.session.timeout.ms=6000\nconsumer.heartbeat.interval.ms=1000")
}

#[test]
fn long_java_streams_of_the_streams_protocol_go_on_too() -> Result<()> {
    streams_go_on("group.protocol=streams")
}

/// Kafka's `StreamsSmokeTest` has half of its records from three brokers of Kafka, and half from Semel at their addresses.
fn streams_go_on(group_settings: &str) -> Result<()> {
    let mut cluster = Cluster::planned(Programs::default(), [1, 3, 1], &[])?;
    let voter = format!("1@127.0.0.1:{}", free_port()?);
    let start = |id: usize| {
        let port = cluster.kafka_of(id - 1).port().to_string();
        start_kafka(&cluster.path(&format!("kafka-{id}")), "member", &[&port, &id.to_string(), &voter])
    };
    let mut kafkas = [start(1)?, start(2)?, start(3)?];
    kafkas.iter_mut().try_for_each(await_kafka)?;
    let topic = |name: &str| requests::new_topic(name, 5, 3);
    let request = m::CreateTopicsRequest {
        topics: STREAMS_TOPICS.map(topic).into(),
        timeout_ms: 60_000,
        ..Default::default()
    };
    ensure!(
        Client::open(cluster.kafka())?.ask(5, request)?.topics.iter().all(|topic| topic.error_code.is_none())
    );
    let settings = format!("{group_settings}\nreplication.factor=3");
    let start = |name: &str, command: &str| {
        start_streams(&cluster.path(name), &cluster.bootstrap(), &settings, command)
    };
    let (mut first, mut driver) = (start("first", "process")?, start("driver", "run")?);
    first.line("its first records", LIMIT, |line| line.starts_with("processed").then_some(()))?;
    driver
        .line("half of the records", LIMIT, |line| line.contains(" 10000 records produced").then_some(()))?;
    // The application dies with its transactions open.
    driver.pause()?;
    first.kill()?;
    kafkas.iter_mut().rev().try_for_each(|kafka| kafka.stop().map(drop))?;

    let (sources, to) =
        ([1, 2, 3].map(|id| cluster.path(&format!("kafka-{id}/log"))), cluster.path("imported"));
    let config = format!("--kafka-config={}", cluster.path("kafka-1/server.properties").display());
    println!("{}", import(&sources, &to, &[&config])?.ok()?);
    lay_out(&cluster, &to)?;
    cluster.start_nodes(&cluster.nodes())?;
    driver.resume()?;
    // With no state of its own: it is read from the changelogs that Kafka wrote.
    let mut second = start_streams(&cluster.path("second"), &cluster.bootstrap(), &settings, "process")?;
    await_verdict(&mut driver).with_context(|| second.tail())?;
    second.stop()?;
    cluster.stop()
}
