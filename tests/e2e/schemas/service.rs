//! The registry as a service: several instances, kills, outages, and damage to its topic.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use semel_tests::cluster::{Cluster, Node};
use semel_tests::node::{Dev, Process, binary, free_port};
use semel_tests::programs::Programs;
use semel_tests::{programs, tools, wait};
use serde_json::{Value, json};

use super::{Registry, dev};

pub(super) const LIMIT: Duration = Duration::from_secs(120);

pub(super) fn semel(node: &Dev, words: &str) -> Result<String> {
    programs::semel(node.addresses().grpc, words)?.ok()
}

pub(super) fn status(registry: &Registry, request: &str) -> Result<u16> {
    let (method, path) = request.split_once(' ').unwrap_or(("GET", request));
    let body = if method == "POST" { json!({"schema": "\"int\""}) } else { Value::Null };
    Ok(registry.call(method, path, &body)?.0)
}

/// Registers a schema of this name under a subject of this name.
fn register(registry: &Registry, name: &str) -> Result<i32> {
    registry.register(name, "AVRO", &json!({"type": "fixed", "name": name, "size": 1}).to_string())
}

fn name_of(registry: &Registry, id: i32) -> Result<Value> {
    let found = registry.get(&format!("/schemas/ids/{id}"))?;
    Ok(serde_json::from_str::<Value>(found["schema"].as_str().unwrap_or_default())?["name"].take())
}

fn instance(node: &Dev) -> Result<(Process, Registry)> {
    Registry::spawn(node.addresses().grpc, node.scratch(), "")
}

/// Six writers register through three instances. Before each of `kills` kills of an instance, `fault` runs.
fn race(
    kills: usize,
    spawn: impl Fn() -> Result<(Process, Registry)>,
    mut fault: impl FnMut(usize) -> Result<()>,
) -> Result<()> {
    let (mut processes, clients): (Vec<_>, Vec<_>) = (0..3).map(|_| spawn()).collect::<Result<_>>()?;
    let (clients, count, is_over) = (Mutex::new(clients), AtomicUsize::new(0), AtomicBool::new(false));
    let client = |index: usize| clients.lock().unwrap()[index % 3].clone();
    let write = |writer: usize| -> Result<Vec<(i32, String)>> {
        let mut acknowledged = Vec::new();
        for number in (0..100_000).take_while(|_| !is_over.load(SeqCst)) {
            // Two writers at different instances race for each schema.
            let name = format!("s{}_{number}", writer / 2);
            let id = wait::until("a registration", LIMIT, || Ok(register(&client(writer), &name).ok()))?;
            let elsewhere = status(&client(writer + 1), &format!("/schemas/ids/{id}"));
            ensure!(elsewhere.ok() != Some(404), "another instance does not know id {id}");
            acknowledged.push((id, name));
            count.fetch_add(1, SeqCst);
        }
        Ok(acknowledged)
    };
    let acknowledged = thread::scope(|scope| {
        let writers: Vec<_> = (0..6).map(|writer| scope.spawn(move || write(writer))).collect();
        let killed = (0..kills).try_for_each(|kill| {
            let target = count.load(SeqCst) + 25;
            wait::until("registrations", LIMIT, || Ok((count.load(SeqCst) >= target).then_some(())))?;
            fault(kill)?;
            processes[kill % 3].kill()?;
            (processes[kill % 3], clients.lock().unwrap()[kill % 3]) = spawn()?;
            anyhow::Ok(())
        });
        is_over.store(true, SeqCst);
        let all = writers.into_iter().map(|writer| writer.join().unwrap()).collect::<Result<Vec<_>>>()?;
        killed.map(|()| all.concat())
    })?;
    let listed = client(0).get("/schemas")?;
    assert!(listed == client(1).get("/schemas")? && listed == client(2).get("/schemas")?);
    let mut by_id = BTreeMap::new();
    for version in listed.as_array().unwrap() {
        assert_eq!(version["version"], 1);
        assert_eq!(by_id.insert(version["id"].as_i64().unwrap(), version), None);
    }
    for (id, name) in &acknowledged {
        assert!(
            by_id[&i64::from(*id)]["schema"].as_str().unwrap().contains(&format!("\"{name}\"")),
            "{id} {name}"
        );
    }
    println!("{} registrations of {} schemas, {kills} kills", acknowledged.len(), by_id.len());
    assert!(processes[0].stop()?.success());
    Ok(())
}

#[test]
fn three_instances_agree_on_every_id_through_races_and_kills() -> Result<()> {
    let node = Dev::start_with(&["--no-registry"])?;
    race(3, || instance(&node), |_| Ok(()))
}

#[test]
fn long_instances_agree_while_the_topics_leader_is_killed_and_paused() -> Result<()> {
    let mut cluster = Cluster::planned(Programs::default(), [1, 3, 0], &[])?;
    cluster.start_nodes(&cluster.nodes())?;
    let (controller, dir) = (cluster.controller_address(0), cluster.path(""));
    let fault = |round| {
        cluster.await_in_sync("_schemas", 3)?;
        let leader = cluster.leader_of("_schemas", 0)?;
        if round % 4 != 3 {
            cluster.kill_broker(leader)?;
            return cluster.start_broker(leader);
        }
        cluster.broker(leader)?.pause()?;
        // It is ready once it has read from the next leader.
        Registry::spawn(controller, &dir, "")?;
        cluster.broker(leader)?.resume()
    };
    race(12, || Registry::spawn(controller, &dir, ""), fault)
}

#[test]
fn long_a_registry_follows_the_next_controller_when_the_active_one_hangs() -> Result<()> {
    let mut cluster = Cluster::planned(Programs::default(), [3, 1, 0], &[])?;
    cluster.start_nodes(&cluster.nodes())?;
    let active = cluster.leader()?;
    let (_process, registry) = Registry::spawn(cluster.controller_address(active), &cluster.path(""), "")?;
    cluster.process(Node::Controller(active))?.pause()?;
    assert_eq!(wait::until("a registration", LIMIT, || Ok(register(&registry, "s").ok()))?, 1);
    Ok(())
}

#[test]
fn long_a_slow_change_is_not_starved_by_quick_ones() -> Result<()> {
    let (node, quick) = dev(&[])?;
    let ((_process, slow), is_over) = (instance(&node)?, AtomicBool::new(false));
    let fields: Vec<_> =
        (0..5_000).map(|number| json!({"name": format!("f{number}"), "type": "int"})).collect();
    let wide = json!({"type": "record", "name": "Wide", "fields": fields}).to_string();
    thread::scope(|scope| {
        let others = scope.spawn(|| {
            (0..100_000)
                .take_while(|_| !is_over.load(SeqCst))
                .try_for_each(|number| register(&quick, &format!("q{number}")).map(drop))
        });
        let registered = slow.register("wide", "AVRO", &wide);
        is_over.store(true, SeqCst);
        registered.and(others.join().unwrap())
    })
}

#[test]
fn compaction_neither_frees_an_id_nor_hides_a_deletion_from_a_paused_instance() -> Result<()> {
    let (mut node, registry) = dev(&["--set=log.cleaner.backoff.ms=50"])?;
    assert_eq!(registry.get("/subjects")?, json!([]));
    assert!(!semel(&node, "topic list")?.contains("_schemas"));
    assert_eq!([register(&registry, "kept")?, register(&registry, "gone")?], [1, 2]);
    semel(
        &node,
        "topic alter --yes _schemas --set delete.retention.ms=0 --set min.cleanable.dirty.ratio=0 --set segment.ms=1",
    )?;
    let (process, paused) = instance(&node)?;
    process.pause()?;
    let (foreign, key) =
        (node.scratch().join("foreign"), r#"{"keytype":"SCHEMA","subject":"kept","version":1,"magic":1}"#);
    std::fs::write(&foreign, format!("{key}|garbage"))?;
    let mut produce = Command::new(binary("semel")?);
    produce.arg(format!("--server={}", node.addresses().grpc)).args(["produce", "_schemas", "-k", "|"]);
    tools::run(produce, Some(&foreign), LIMIT)?.ok()?;
    wait::for_text("kept", LIMIT, || semel(&node, "consume _schemas --exit-at-end --from -1"))?;
    for path in ["/subjects/gone", "/subjects/gone?permanent=true"] {
        registry.ok("DELETE", path, &Value::Null)?;
    }
    let mut levels = ["FULL", "NONE"].into_iter().cycle();
    wait::until("compaction", LIMIT, || {
        registry.ok("PUT", "/config", &json!({"compatibility": levels.next()}))?;
        let records = semel(&node, "consume _schemas --exit-at-end --json")?;
        Ok((records.contains("kept") && !records.contains("gone")).then_some(()))
    })?;
    process.resume()?;
    assert_eq!(paused.get("/subjects?deleted=true")?, json!(["kept"]));
    drop(process);
    node.kill()?;
    node.launch()?;
    assert_eq!((register(&registry, "next")?, status(&registry, "/schemas/ids/2")?), (3, 404));
    node.stop()
}

#[test]
fn an_unusable_topic_is_refused_and_lost_records_free_no_id() -> Result<()> {
    let (mut node, registry) = dev(&[])?;
    let refuses = |cause: &str| {
        let error = register(&registry, "refused").unwrap_err().to_string();
        assert!(error.contains(": 500 ") && error.contains(cause), "{error}");
    };
    semel(&node, "topic create _schemas -p 2")?;
    refuses("has 2 partitions");
    semel(&node, "topic delete _schemas --yes")?;
    semel(&node, "topic create _schemas -p 1")?;
    refuses("set cleanup.policy=compact");
    semel(&node, "topic alter --yes _schemas --set cleanup.policy=compact")?;
    assert_eq!(register(&registry, "first")?, 1);

    semel(&node, "topic delete _schemas --yes")?;
    refuses("semel topic restore _schemas");
    assert_eq!(name_of(&registry, 1)?, "first");
    semel(&node, "topic create _schemas -p 1 --set cleanup.policy=compact")?;
    assert_eq!(registry.get("/subjects")?, json!([]));
    assert_eq!(register(&instance(&node)?.1, "second")?, 1001);
    registry.ok("PUT", "/mode/other", &json!({"mode": "IMPORT"}))?;
    let other = json!({"schema": "\"int\"", "id": 1});
    assert_eq!(registry.call("POST", "/subjects/other/versions", &other)?.0, 422);

    node.kill()?;
    node.launch()?;
    semel(&node, "topic alter --yes _schemas --set cleanup.policy=delete")?;
    semel(&node, "topic delete-records _schemas -p 0 --before end --yes")?;
    semel(&node, "topic alter --yes _schemas --set cleanup.policy=compact")?;
    assert!(register(&registry, "third")? > 1001);
    Ok(())
}

#[test]
fn a_topic_that_is_lost_while_no_instance_runs_frees_no_id() -> Result<()> {
    let (mut node, registry) = dev(&[])?;
    registry.ok("PUT", "/semel/highest-id", &json!({"id": 999}))?;
    assert_eq!([register(&registry, "a")?, register(&registry, "b")?], [1000, 1001]);
    semel(&node, "topic delete _schemas --yes")?;
    node.kill()?;
    node.launch()?;
    semel(&node, "topic purge _schemas --yes")?;
    assert_eq!(
        [status(&registry, "/subjects")?, status(&registry, "POST /subjects/s/versions")?],
        [500, 500]
    );
    semel(&node, "topic create _schemas -p 1 --set cleanup.policy=compact")?;
    assert_eq!(register(&registry, "c")?, 2001);
    semel(&node, "topic delete _schemas-ids --yes")?;
    assert_eq!(register(&instance(&node)?.1, "d")?, 2002);
    assert!(semel(&node, "consume _schemas-ids --exit-at-end")?.contains("3000"));
    Ok(())
}

#[test]
fn deleting_both_topics_while_an_instance_runs_frees_no_id() -> Result<()> {
    let (mut node, registry) = dev(&[])?;
    let mut delete_and_run = |repair: &str| {
        // A read, so that the instance has seen its last write.
        registry.get("/subjects")?;
        semel(&node, "topic delete _schemas --yes")?;
        semel(&node, "topic delete _schemas-ids --yes")?;
        wait::until("the ceiling", LIMIT, || {
            Ok(semel(&node, "consume _schemas-ids --exit-at-end").ok().filter(|text| text.contains("000")))
        })?;
        node.kill()?;
        node.launch()?;
        semel(&node, repair)
    };
    assert_eq!(register(&registry, "a")?, 1);
    delete_and_run("topic restore _schemas")?;
    let id = register(&registry, "b")?;
    assert_eq!(name_of(&registry, 1)?, "a");
    delete_and_run("topic create _schemas -p 1 --set cleanup.policy=compact")?;
    assert!(register(&registry, "c")? > id);
    Ok(())
}

#[test]
fn long_an_unclean_election_while_no_instance_runs_frees_no_id() -> Result<()> {
    let mut cluster = Cluster::planned(Programs::default(), [1, 1, 0], &[])?;
    cluster.start_nodes(&cluster.nodes())?;
    let (controller, dir) = (cluster.controller_address(0), cluster.path(""));
    let register_once = |name| register(&Registry::spawn(controller, &dir, "")?.1, name);
    assert_eq!(register_once("lost")?, 1);
    cluster.stop_broker(0)?;
    std::fs::remove_dir_all(cluster.path("b1").join("_schemas-0"))?;
    cluster.start_broker(0)?;
    wait::until("the election", LIMIT, || {
        cluster.semel(30, &["topic", "elect-leaders", "--yes", "_schemas", "--unclean"])?;
        Ok(cluster.leader_of("_schemas", 0).ok())
    })?;
    assert_eq!([register_once("a")?, register_once("b")?], [1001, 1002]);
    Ok(())
}

#[test]
fn known_ids_are_served_while_the_cluster_is_down() -> Result<()> {
    let mut node = Dev::start_with(&["--no-registry"])?;
    let (_process, registry) = instance(&node)?;
    let id = register(&registry, "known")?;
    registry.get("/subjects")?;
    node.kill()?;
    assert_eq!(name_of(&registry, id)?, "known");
    thread::scope(|scope| {
        for request in ["/schemas/ids/2", "/subjects/new/versions/1", "POST /subjects/new/versions"] {
            let registry = &registry;
            scope.spawn(move || assert_eq!(status(registry, request).unwrap(), 503, "{request}"));
        }
    });
    node.launch()?;
    assert_eq!(wait::until("a registration", LIMIT, || Ok(register(&registry, "later").ok()))?, 2);
    Ok(())
}

/// Forwards connections, and cuts each one instead of forwarding the response to an append.
fn lose_responses_to_appends(
    listener: &TcpListener,
    broker: SocketAddr,
    lost: &Arc<AtomicUsize>,
) -> Result<()> {
    for client in listener.incoming() {
        let (client, broker, has_appended) =
            (client?, TcpStream::connect(broker)?, Arc::new(AtomicBool::new(false)));
        for (mut from, mut to, is_request) in
            [(client.try_clone()?, broker.try_clone()?, true), (broker, client, false)]
        {
            let (has_appended, lost, mut buffer) = (has_appended.clone(), lost.clone(), vec![0; 1 << 16]);
            thread::spawn(move || {
                while let Ok(length @ 1..) = from.read(&mut buffer) {
                    let bytes = &buffer[..length];
                    if is_request {
                        has_appended.fetch_or(bytes.windows(7).any(|word| word == b"keytype"), SeqCst);
                    } else if has_appended.load(SeqCst) {
                        lost.fetch_add(1, SeqCst);
                        break;
                    }
                    to.write_all(bytes)?;
                }
                to.shutdown(Shutdown::Both)
            });
        }
    }
    Ok(())
}

#[test]
fn a_deletion_whose_response_is_lost_is_reported_as_done() -> Result<()> {
    let (proxy, lost) = (TcpListener::bind(("127.0.0.1", free_port()?))?, Arc::new(AtomicUsize::new(0)));
    let node = Dev::start_with(&["--no-registry", &format!("--grpc-advertised={}", proxy.local_addr()?)])?;
    let (broker, counted) = (node.addresses().grpc, lost.clone());
    thread::spawn(move || lose_responses_to_appends(&proxy, broker, &counted));
    let (_process, registry) = instance(&node)?;
    assert_eq!(register(&registry, "s")?, 1);
    for path in ["/subjects/s", "/subjects/s?permanent=true"] {
        assert_eq!(registry.ok("DELETE", path, &Value::Null)?, json!([1]));
    }
    assert!(lost.load(SeqCst) >= 3);
    Ok(())
}
