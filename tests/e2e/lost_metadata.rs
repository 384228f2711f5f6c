//! Controllers that have lost metadata: brokers notice, keep their logs, and an operator can go on.

use std::fs;
use std::path::Path;
use std::process::Command;

mod markers;
mod rehearsals;
mod retention;

use anyhow::{Context as _, Result, ensure};
use semel_tests::batch::{Batch, batches};
use semel_tests::cluster::{Cluster, Kind, Node};
use semel_tests::load::append;
use semel_tests::node::{Process, binary};
use semel_tests::typed::{Client, READ_COMMITTED};
use semel_tests::wire::{Conn, LIMIT, code};
use semel_tests::{clock, http, tools, wait};

use crate::health::remedies::{creates_topic, rehearse};

const BROKER: Node = Node::Broker(0);

fn write(cluster: &Cluster, topic: &str) -> Result<()> {
    let mut conn = Conn::open(cluster.kafka())?;
    conn.await_topic(topic, 1)?;
    ensure!(
        conn.produce(topic, 0, &Batch::of(clock::unix_ms(), &[(None, Some(b"x"))]).encode())?.code
            == code::NONE
    );
    Ok(())
}

fn count(cluster: &Cluster, topic: &str) -> Result<usize> {
    let mut conn = Conn::open(cluster.kafka())?;
    conn.await_topic(topic, 1)?;
    Ok(batches(&conn.read_all(topic, 0)?).count())
}

/// The endings of the directories that the first broker has of a topic.
fn folders(cluster: &Cluster, topic: &str) -> Result<Vec<String>> {
    let names = fs::read_dir(cluster.path("b1"))?
        .flatten()
        .map(|entry| entry.file_name().to_string_lossy().into_owned());
    let own = names.filter(|name| name.starts_with(&format!("{topic}-")));
    let mut endings: Vec<_> = own.filter_map(|name| Some(name.rsplit_once('-')?.1.to_owned())).collect();
    endings.sort();
    Ok(endings)
}

fn await_http(cluster: &Cluster, path: &str, text: &str) -> Result<()> {
    wait::until(format!("{text:?} in {path}"), LIMIT, || {
        Ok(http::get(cluster.http_of(BROKER), path).ok().filter(|(_, body)| body.contains(text)).map(drop))
    })
}

/// The only controller goes on from this copy of its log.
pub(crate) fn restore(cluster: &mut Cluster, log: &Path) -> Result<()> {
    cluster.kill_controller(0)?;
    fs::remove_dir_all(cluster.path("c1"))?;
    fs::create_dir(cluster.path("c1"))?;
    fs::copy(log, cluster.path("c1/raft.log"))?;
    Ok(())
}

/// Kills every node, and starts all again with metadata that is made from these log directories.
fn rebuild(cluster: &mut Cluster, dirs: &[&str]) -> Result<()> {
    import(cluster, dirs)?;
    cluster.start_nodes(&cluster.nodes())
}

/// As [`rebuild`], and starts nothing.
pub(crate) fn import(cluster: &mut Cluster, dirs: &[&str]) -> Result<()> {
    // One that is down already stays so.
    cluster.nodes().iter().for_each(|node| _ = cluster.kill_node(*node));
    fs::remove_dir_all(cluster.path("c1"))?;
    let mut import = Command::new(binary("semel")?);
    import.arg("import").args(dirs.iter().map(|name| cluster.path(name)));
    import.args(["--in-place", "--yes", "--to"]).arg(cluster.path("rebuilt"));
    tools::run(import, None, LIMIT)?.ok()?;
    Ok(fs::rename(cluster.path("rebuilt/controller"), cluster.path("c1"))?)
}

pub(crate) fn recover(cluster: &Cluster, id: usize, more: &[&str]) -> Result<tools::Output> {
    let mut command = Command::new(binary("semel-controller")?);
    command.args(["--recover", "--node-id", &id.to_string(), "--data"]).arg(cluster.path(&format!("c{id}")));
    command.args(["--grpc", &cluster.controller_address(id - 1).to_string()]).args(more);
    tools::run(command, None, LIMIT)
}

#[test]
fn a_broker_refuses_older_metadata_and_keeps_what_that_lacks() -> Result<()> {
    let mut cluster = Cluster::start(1)?;
    let (old, new) = (cluster.path("old.log"), cluster.path("new.log"));
    fs::copy(cluster.path("c1/raft.log"), &old)?;
    cluster.create_topic("later", 1, 1)?;
    write(&cluster, "later")?;
    // A restored controller writes a few entries by itself, and must stay behind with them.
    for change in 0..20 {
        Client::open(cluster.kafka())?.set_configs(
            2,
            "later",
            &[("retention.bytes", &(1_000_000 + change).to_string())],
        )?;
    }
    cluster.stop_broker(0)?;
    fs::copy(cluster.path("c1/raft.log"), &new)?;

    restore(&mut cluster, &old)?;
    cluster.start_node(Node::Controller(0))?;
    let mut command = Command::new(binary("semel-broker")?);
    command.arg("--config").arg(cluster.path("b1.toml"));
    let mut refusing = Process::spawn("broker", command, &cluster.path("refusing.log"))?;
    await_http(&cluster, "/readyz", "does not follow them")?;
    ensure!(refusing.stop()?.success() && refusing.tail().contains("ERROR"), "{}", refusing.tail());
    ensure!(folders(&cluster, "later")? == ["0"]);

    // The operator insists, and even uses the name again.
    let checkpoint = cluster.path("b1/metadata-index-checkpoint");
    fs::remove_file(&checkpoint)?;
    cluster.start_broker(0)?;
    await_http(&cluster, "/metrics", "semel_logs_set_aside 1")?;
    cluster.create_topic("later", 1, 1)?;
    ensure!(count(&cluster, "later")? == 0 && folders(&cluster, "later")? == ["0", "stray"]);
    cluster.stop_broker(0)?;

    // The newer metadata is found after all: each log is where the other was.
    restore(&mut cluster, &new)?;
    cluster.start_node(Node::Controller(0))?;
    fs::remove_file(&checkpoint)?;
    cluster.start_broker(0)?;
    ensure!(count(&cluster, "later")? == 1 && folders(&cluster, "later")? == ["0", "stray"]);
    cluster.stop()
}

/// With the backup of a controller that has started once more since, its epoch is behind too.
#[test]
fn a_running_broker_refuses_older_metadata() -> Result<()> {
    for restarts in [0, 2] {
        let mut cluster = Cluster::start(1)?;
        let (old, new) = (cluster.path("old.log"), cluster.path("new.log"));
        fs::copy(cluster.path("c1/raft.log"), &old)?;
        for _ in 0..restarts {
            cluster.kill_controller(0)?;
            cluster.start_node(Node::Controller(0))?;
        }
        (0..10).try_for_each(|number| cluster.create_topic(&format!("t{number}"), 1, 1))?;
        fs::copy(cluster.path("c1/raft.log"), &new)?;
        restore(&mut cluster, &old)?;
        cluster.start_node(Node::Controller(0))?;
        await_http(&cluster, "/readyz", "does not follow them")?;

        let (server, advice) = (cluster.grpc_of(0), "recover them from the newest copy");
        let remedy = |_: &serde_json::Value| {
            restore(&mut cluster, &new)?;
            recover(&cluster, 1, &["--accept-loss"])?.ok()?;
            cluster.start_node(Node::Controller(0))
        };
        rehearse("metadata_refused", &server, advice, || creates_topic(server), remedy)?;
        cluster.create_topic("after", 1, 1)?;
        write(&cluster, "after")?;
        ensure!(folders(&cluster, "t9")? == ["0"]);
    }
    Ok(())
}

#[test]
fn a_topic_that_was_deleted_while_its_broker_was_away_is_deleted() -> Result<()> {
    let mut cluster = Cluster::of(1, 2, &[])?;
    for topic in ["gone", "again"] {
        cluster.semel(30, &["topic", "create", topic, "--assign", "0=1"])?.ok()?;
        write(&cluster, topic)?;
    }
    cluster.stop_broker(0)?;
    cluster.semel(30, &["topic", "delete", "--yes", "gone", "again"])?.ok()?;
    cluster.semel(30, &["topic", "create", "again", "--assign", "0=2,1"])?.ok()?;
    cluster.start_broker(0)?;
    ensure!(folders(&cluster, "gone")? == ["trashed"] && folders(&cluster, "again")? == ["0", "trashed"]);
    cluster.stop_broker(0)?;
    cluster.semel(30, &["topic", "purge", "--yes", "gone"])?.ok()?;
    cluster.start_broker(0)?;
    ensure!(folders(&cluster, "gone")? == ["delete"] && folders(&cluster, "again")? == ["0", "trashed"]);
    let log = fs::read_to_string(cluster.path("b2.log"))?;
    let line = log
        .lines()
        .find(|line| line.contains("topic deleted") && line.contains("gone"))
        .context(log.clone())?;
    ensure!(line.contains("semel-cli") && line.contains("at 127.0.0.1:"), "{line}");
    cluster.stop()
}

/// It is told of the leader alone, and no metadata changes meanwhile.
#[test]
fn a_wiped_controller_joins_and_votes_again() -> Result<()> {
    let mut cluster = Cluster::start(3)?;
    cluster.create_topic("before", 1, 1)?;
    let leader = cluster.leader()?;
    let wiped = (leader + 1) % 3;
    cluster.kill_controller(wiped)?;
    fs::remove_dir_all(cluster.path(&format!("c{}", wiped + 1)))?;
    let log = cluster.path(&format!("c{}.log", wiped + 1));
    fs::remove_file(&log)?;
    cluster.start_controller_with(wiped, ["--join", &cluster.controller_address(leader).to_string()])?;
    wait::for_text("admitted to the quorum", LIMIT, || Ok(fs::read_to_string(&log)?))?;
    // Now nobody is elected without it.
    cluster.kill_controller(leader)?;
    cluster.create_topic("after", 1, 1)?;
    ensure!(cluster.json(&["topic", "list"])?.as_array().map(Vec::len) == Some(2));
    Ok(())
}

/// The survivor had missed a topic, and elections and leases that brokers and coordinators acted on.
#[test]
fn a_cluster_goes_on_from_one_controller() -> Result<()> {
    let mut cluster = Cluster::start(3)?;
    Kind::ALL.into_iter().try_for_each(|kind| cluster.add(kind).map(drop))?;
    let plan = append::Plan { databases: 1, clients: 1, partitions: 1, isolation: READ_COMMITTED, seed: 1 };
    cluster.create_topic("lists-0", 1, 1)?;
    let load = append::Load::start(&cluster.addresses(), "lists", plan);
    load.await_more(10, LIMIT)?;
    let survivor = cluster.leader()?;
    ensure!(recover(&cluster, survivor + 1, &["--accept-loss"])?.stderr.contains("in use"));
    cluster.stop_node(Node::Controller(survivor))?;
    cluster.create_topic("missed", 1, 1)?;
    write(&cluster, "missed")?;
    for node in [BROKER, Node::Coordinator(0), Node::Coordinator(1)] {
        cluster.stop_node(node)?;
        cluster.start_node(node)?;
    }
    load.await_more(10, LIMIT)?;
    let given = Conn::open(cluster.kafka())?.init_producer_id()?;
    (0..3).filter(|index| *index != survivor).try_for_each(|index| cluster.kill_controller(index))?;

    let said = recover(&cluster, survivor + 1, &[])?.ok()?;
    ensure!(said.contains("3 topics") && said.contains("--accept-loss"), "{said}");
    recover(&cluster, survivor + 1, &["--accept-loss"])?.ok()?;
    cluster.start_node(Node::Controller(survivor))?;
    await_http(&cluster, "/metrics", "semel_logs_set_aside 1")?;
    load.await_more(10, LIMIT * 2)?;
    ensure!(folders(&cluster, "missed")? == ["stray"]);
    // That log could be the state of a queue.
    let refused = cluster.semel(30, &["queue", "create", "q", "--topic", "lists-0"])?;
    ensure!(refused.stderr.contains("stray logs"), "{refused:?}");
    cluster.stop_broker(0)?;
    cluster.start_broker(0)?;
    ensure!(Conn::open(cluster.kafka())?.init_producer_id()?.id > given.id + 1000);
    load.await_more(10, LIMIT)?;
    load.finish()?.check(&cluster.addresses())?;
    cluster.stop()
}

#[test]
fn a_purge_in_a_backup_removes_no_log_that_was_in_use() -> Result<()> {
    let mut cluster = Cluster::of(1, 2, &[])?;
    cluster.semel(30, &["topic", "create", "back", "--assign", "0=1"])?.ok()?;
    write(&cluster, "back")?;
    cluster.stop_broker(1)?;
    cluster.semel(30, &["topic", "delete", "--yes", "back"])?.ok()?;
    let backup = cluster.path("backup.log");
    fs::copy(cluster.path("c1/raft.log"), &backup)?;
    cluster.semel(30, &["topic", "restore", "back"])?.ok()?;
    write(&cluster, "back")?;
    cluster.stop_broker(0)?;
    // Without the flag. The second broker has nothing to recognise the backup by.
    restore(&mut cluster, &backup)?;
    cluster.start_controller(0)?;
    cluster.start_broker(1)?;
    cluster.semel(30, &["topic", "purge", "--yes", "back"])?.ok()?;
    cluster.kill_controller(0)?;
    recover(&cluster, 1, &["--accept-loss"])?.ok()?;
    cluster.start_controller(0)?;
    cluster.start_broker(0)?;
    assert_eq!(folders(&cluster, "back")?, ["stray"]);
    Ok(())
}
