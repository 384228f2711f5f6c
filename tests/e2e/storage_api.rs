//! `semel.storage.v1`, and what the command line, `explain` and the console do with tiered records.

use std::fs;

use anyhow::{Result, ensure};
use semel_tests::batch::Batch;
use semel_tests::node::Dev;
use semel_tests::wait;
use semel_tests::wire::{Conn, LIMIT, code};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::console::browser::{Browser, each};
use crate::health::remedies::{reads, rehearse};
use crate::rights::secured::{ADMIN, Secured};

fn json(node: &Dev, line: &str) -> Result<Value> {
    Ok(serde_json::from_str(&node.semel(&format!("{line} --output json"))?.ok()?)?)
}

#[test]
fn no_tool_takes_a_download_or_an_outage_for_the_end_of_a_partition() -> Result<()> {
    let scratch = TempDir::new()?;
    let (store, away) = (scratch.path().join("store"), scratch.path().join("away"));
    let mut node = Dev::set(&[
        &format!("semel.object.store.url=file://{}", store.display()),
        "remote.log.manager.task.interval.ms=100",
        "log.retention.check.interval.ms=100",
        "log.retention.ms=-1",
        "offsets.topic.num.partitions=1",
        "transaction.state.log.num.partitions=1",
    ])?;
    let mut console = Browser::of(node.process()?)?;
    node.semel("topic create plain")?.ok()?;
    node.semel("topic create cold -p 3 --set remote.storage.enable=true --set local.retention.ms=1")?.ok()?;
    // Each reader gets a partition that no other has brought into the cache.
    let batch = Batch::of(1_750_000_000_000, &[(None, Some(b"a")), (None, Some(b"b"))]).encode();
    for partition in 0..3 {
        ensure!(Conn::open(node.kafka())?.produce("cold", partition, &batch)?.code == code::NONE);
    }
    console.until("topic?name=cold", |topic| {
        each(&topic["partitionPage"]["rows"], "/tiered/localStartOffset") == json!([2, 2, 2])
    })?;
    assert_eq!(
        json(&node, "topic describe cold")?[0]["partitions"][0]["tiered"],
        json!({"start_offset": 0, "end_offset": 2, "size_bytes": batch.len(), "local_start_offset": 2})
    );
    ensure!(node.semel("topic describe cold")?.ok()?.contains("TIERED END"));
    ensure!(!node.semel("topic describe plain")?.ok()?.contains("TIERED"));
    assert_eq!(each(&console.get("storage/topics")?["rows"], "/offsets"), json!([6]));

    let consume = |partition| format!("consume cold --partition {partition} --from earliest --exit-at-end");
    assert_eq!(node.semel(&consume(0))?.ok()?, "a\nb\n");
    assert_eq!(each(&console.get("records?topic=cold&partition=1")?["records"], "/offset"), json!([0, 1]));
    node.semel("config set semel.backup.interval.ms=60000")?.ok()?;
    assert_eq!(console.until("storage", |store| store["cutCount"] != 0)?["tieredBytes"], 3 * batch.len());

    fs::rename(&store, &away)?;
    let failed = node.semel(&format!("{} --timeout 1s", consume(2)))?;
    ensure!(failed.code == Some(1), "{}", failed.stderr);
    wait::until("an explanation", LIMIT, || {
        Ok((json(&node, "explain topic cold")?["findings"][0]["cause"] == "tiered_read_failing")
            .then_some(()))
    })?;
    assert_eq!(json(&node, "explain topic plain")?["findings"], json!([]));
    console.until("storage", |store| store["listError"].is_string() && store["problems"] != json!([]))?;
    let server = node.addresses().grpc;
    let (client, advice) = (|| reads(server, "cold --partition 2", "a\nb\n"), "restore access to the store");
    rehearse("tiered_read_failing", &server, advice, client, |_| Ok(fs::rename(&away, &store)?)).map(drop)
}

#[test]
fn the_list_of_tiered_topics_has_only_those_that_the_caller_may_describe() -> Result<()> {
    let store = TempDir::new()?;
    let mut cluster =
        Secured::start(&[("semel.object.store.url", &format!("file://{}", store.path().display()))])?;
    let topic = |name| json!({"name": name, "partitions": 1, "replication_factor": 1, "configs": [{"key": "remote.storage.enable", "value": "true"}]});
    let topics = json!({"topics": [topic("own"), topic("secret")]});
    cluster.broker()?.ask(&cluster.identity(ADMIN)?, "AdminService/CreateTopics", &topics)?;
    cluster.add_users(&["alice"])?;
    cluster.grant("alice", &["DESCRIBE topic:own"])?;
    for (user, names) in [(ADMIN, json!(["own", "secret"])), ("alice", json!(["own"]))] {
        let method = "semel.storage.v1.StorageService/DescribeTiering";
        let listed = cluster.broker()?.ask(&cluster.identity(user)?, method, &json!({}))?;
        assert_eq!(each(&listed["topics"], "/name"), names);
    }
    Ok(())
}
