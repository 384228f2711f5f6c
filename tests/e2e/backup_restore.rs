//! `semel backup`: what a restored cluster has, in any size, and what is refused.

mod ordinary_days;
mod positions;

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::ErrorCode as E;
use semel_tests::cluster::{Cluster, Node};
use semel_tests::node::{Dev, binary, free_port};
use semel_tests::programs::Programs;
use semel_tests::typed::{Client, READ_COMMITTED};
use semel_tests::wire::LIMIT;
use semel_tests::{clock, requests, tools, wait};
use serde_json::Value;
use tempfile::TempDir;

use crate::shares::{ACCEPT, GROUP, Worker};
use crate::{lost_metadata, shard_leaders};

const SETTINGS: [(&str, &str); 6] = [
    ("semel.backup.interval.ms", "200"),
    ("offsets.topic.num.partitions", "2"),
    ("transaction.state.log.num.partitions", "1"),
    ("log.cleaner.backoff.ms", "100"),
    ("log.retention.check.interval.ms", "100"),
    ("remote.log.manager.task.interval.ms", "100"),
];

/// A directory as the object store.
pub(crate) struct Store(TempDir);

impl Store {
    pub(crate) fn new() -> Result<Self> {
        Ok(Self(tempfile::tempdir()?))
    }

    fn url(&self) -> String {
        format!("file://{}", self.0.path().display())
    }

    pub(crate) fn node(&self, flags: &str) -> Result<Dev> {
        let settings = SETTINGS.map(|(name, value)| format!("--set {name}={value}")).join(" ");
        let flags = format!("{settings} --set semel.object.store.url={} {flags}", self.url());
        Dev::start_with(&flags.split_whitespace().collect::<Vec<_>>())
    }

    fn backup(&self, words: &str) -> Result<tools::Output> {
        run(&format!("backup {words} --from {} --output json", self.url()), "")
    }

    fn json(&self, words: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.backup(words)?.ok()?)?)
    }

    /// Waits for a cut with all that has been acknowledged.
    pub(crate) fn next_cut(&self) -> Result<Value> {
        let now = clock::unix_ms();
        wait::until("a cut", LIMIT, || {
            Ok(self
                .json("list")?
                .as_array()
                .into_iter()
                .flatten()
                .find(|cut| cut["time_ms"].as_i64() > Some(now))
                .cloned())
        })
    }

    /// Without a gap in the offsets, unless `flags` has one.
    pub(crate) fn replace(&self, node: &mut Dev, flags: &str) -> Result<Value> {
        let gap = if flags.contains("--offset-gap") { "" } else { "--offset-gap 0" };
        self.replace_as_given(node, &format!("{gap} {flags}"))
    }

    /// Destroys the node, and starts the restored one at its addresses.
    pub(crate) fn replace_as_given(&self, node: &mut Dev, flags: &str) -> Result<Value> {
        node.kill()?;
        fs::remove_dir_all(node.data())?;
        let report = self.json(&format!("restore --to {} {flags}", node.data().display()))?;
        node.launch()?;
        Ok(report)
    }
}

fn run(words: &str, input: &str) -> Result<tools::Output> {
    let (mut command, file) = (Command::new(binary("semel")?), tempfile::NamedTempFile::new()?);
    fs::write(&file, input)?;
    command.args(words.split_whitespace());
    tools::run(command, Some(file.path()), LIMIT)
}

fn semel(server: SocketAddr, words: &str, input: &str) -> Result<String> {
    run(&format!("--server {server} {words}"), input)?.ok()
}

/// `OFFSET:VALUE,` for each committed record.
fn read(server: SocketAddr, what: &str) -> Result<String> {
    semel(server, &format!("consume {what} -eq --isolation committed -f %o:%s,"), "")
}

fn refused(output: &tools::Output, words: &str) -> Result<()> {
    ensure!(
        output.code == Some(1) && [&output.stdout, &output.stderr].iter().any(|text| text.contains(words)),
        "not {words:?}: {output:?}"
    );
    Ok(())
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The first file under `dir` that contains `text`, and where.
fn find(dir: &Path, text: &str) -> Option<(PathBuf, usize)> {
    fs::read_dir(dir).ok()?.flatten().map(|entry| entry.path()).find_map(|path| match fs::read(&path) {
        Ok(bytes) => Some((path, bytes.windows(text.len()).position(|window| window == text.as_bytes())?)),
        Err(_) => find(&path, text),
    })
}

fn flip((path, at): &(PathBuf, usize)) -> Result<()> {
    let mut bytes = fs::read(path)?;
    bytes[*at] ^= 1;
    Ok(fs::write(path, bytes)?)
}

#[test]
fn a_point_in_time_has_its_records_and_keys_and_the_newest_users_and_schemas() -> Result<()> {
    let (store, registry) = (Store::new()?, format!("127.0.0.1:{}", free_port()?));
    let mut node = store.node(&format!("--registry {registry}"))?;
    let at = node.addresses().grpc;
    let register = |kind: &str| -> Result<Value> {
        let words =
            format!("schema register {kind} - --type avro --registry http://{registry} --output json");
        Ok(serde_json::from_str::<Value>(&semel(at, &words, &format!("\"{kind}\""))?)?["id"].clone())
    };
    let send = |key: &str| semel(at, &format!("produce t --idempotency-key {key}"), key);
    semel(at, "topic create t -p 1", "")?;
    semel(
        at,
        "topic create table -p 1 --set cleanup.policy=compact --set segment.ms=1 --set min.cleanable.dirty.ratio=0",
        "",
    )?;
    let compact = |value: &str| {
        semel(at, "produce table --key k", value)?;
        semel(at, "produce table --key other", "x")?;
        wait::until("compaction", LIMIT, || Ok((read(at, "table")?.matches(":v").count() == 1).then_some(())))
    };
    send("deleted")?;
    send("kept")?;
    Client::open(node.kafka())?.delete_before("t", 0, 1)?;
    compact("v1\nv2")?;
    semel(at, "user set dismissed", "password-1")?;
    let cut = store.next_cut()?;

    send("late")?;
    compact("v3")?;
    semel(at, "topic delete --yes t", "")?;
    semel(at, "user delete --yes dismissed", "")?;
    semel(at, "user set hired", "password-2")?;
    assert_eq!(register("int")?, 1);
    store.next_cut()?;

    let report = store.replace(&mut node, &format!("--at {}", text(&cut["time"])))?;
    ensure!(report["cut"] == cut["cut"] && report["cluster_id"] != cut["cluster_id"], "{report}");
    for key in ["deleted", "kept", "late"] {
        send(key)?;
    }
    assert_eq!(semel(at, "consume t -eq", "")?, "kept\nlate\n");
    ensure!(read(at, "table")?.ends_with("1:v2,2:x,"));
    let users = semel(at, "user list", "")?;
    ensure!(users.contains("hired") && !users.contains("dismissed"), "{users}");
    ensure!(register("long")?.as_i64() > Some(1000), "an id from after the last cut is given out again");
    assert_eq!(register("int")?, 1);
    Ok(())
}

#[test]
fn the_newest_acls_are_restored() -> Result<()> {
    let store = Store::new()?;
    let mut node = store.node("--set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer --set super.users=User:ANONYMOUS")?;
    let (at, cut) = (node.addresses().grpc, store.next_cut()?);
    semel(at, "acl grant shop --producer --topic t", "")?;
    store.next_cut()?;
    let report = store.replace(&mut node, &format!("--cut {}", cut["cut"]))?;
    ensure!(
        semel(at, "acl list", "")?.contains("shop") && report["notes"].to_string().contains("full access")
    );
    Ok(())
}

#[test]
fn open_transactions_are_aborted_and_groups_continue_behind_the_gap() -> Result<()> {
    let store = Store::new()?;
    let mut node = store.node("")?;
    let (at, mut client) = (node.addresses().grpc, Client::open(node.kafka())?);
    semel(at, "topic create t -p 1", "")?;
    semel(at, "produce t", "a\nb")?;
    assert_eq!(read(at, "t -g g -c 1")?, "0:a,");
    client.set_configs(
        32,
        GROUP,
        &[("share.auto.offset.reset", "earliest"), ("share.isolation.level", "read_committed")],
    )?;
    let mut worker = Worker::join("old", node.kafka())?;
    worker.take(1)?;
    assert_eq!(worker.say(&[(0, ACCEPT)])?, E::None);
    let producer = client.init_transactions("open")?;
    assert_eq!(client.produce_in(12, "open", producer, "t", 0, 0)?, (E::None, 2));
    let commit = requests::txn_offset_commit("open", producer, "g", "t", 2, "");
    assert_eq!(client.ask(5, commit)?.topics[0].partitions[0].error_code, E::None);
    store.next_cut()?;

    let report = store.replace(&mut node, "--offset-gap 3000000000")?;
    assert_eq!(report["aborted_transactions"], 1);
    assert_eq!(report["first_aborted_offsets"], serde_json::json!({"t-0": 2}));
    let mut client = Client::open(node.kafka())?;
    ensure!(client.init_transactions("new")?.id > 1 << 40);
    assert_eq!(read(at, "t")?, "0:a,1:b,");
    assert_eq!(client.produce_in(12, "open", producer, "t", 0, 1)?.0, E::InvalidProducerEpoch);
    assert_eq!(client.end(5, "open", producer, true)?.0, E::InvalidProducerIdMapping);
    assert_eq!(client.latest("t", 0, READ_COMMITTED)?, 3_000_000_004);
    let mut worker = Worker::join("new", node.kafka())?;
    assert_eq!(worker.take(1)?, [(1, 1)]);
    assert_eq!(worker.say(&[(1, ACCEPT)])?, E::None);
    semel(at, "produce t", "c")?;
    assert_eq!(read(at, "t -g g")?, "1:b,3000000004:c,");
    assert_eq!(read(at, "t --from 500")?, "3000000004:c,");
    assert_eq!(worker.take(1)?, [(3_000_000_004, 1)]);
    Ok(())
}

fn default_gap(report: &Value) -> Result<i64> {
    report["offset_gap"].as_i64().filter(|gap| *gap >= 1_000_000_000).with_context(|| report.to_string())
}

#[test]
fn a_position_from_an_abandoned_restore_skips_nothing_in_the_next() -> Result<()> {
    let store = Store::new()?;
    let mut node = store.node("")?;
    let at = node.addresses().grpc;
    semel(at, "topic create t -p 1", "")?;
    semel(at, "produce t", "a")?;
    let cut = store.next_cut()?;
    let mut restore = || {
        store.replace_as_given(
            &mut node,
            &format!("--cluster-id={} --cut {}", text(&cut["cluster_id"]), cut["cut"]),
        )
    };
    restore()?;
    semel(at, "produce t", "b\nc")?;
    let last: i64 =
        semel(at, "consume t -eq -f %o,", "")?.split_terminator(',').next_back().context("c")?.parse()?;
    restore()?;
    semel(at, "produce t", "d\ne\nf")?;
    assert_eq!(semel(at, &format!("consume t --from {} -eq -f %s", last + 1), "")?, "def");
    Ok(())
}

#[test]
fn positions_in_a_gap_outlast_the_restored_records() -> Result<()> {
    let store = Store::new()?;
    let mut node = store.node("")?;
    let at = node.addresses().grpc;
    semel(at, "topic create t -p 1 --set retention.ms=-1 --set segment.ms=1h", "")?;
    let old = format!(r#"{{"value": "a", "timestamp": {}}}"#, clock::unix_ms() - 7_200_000);
    semel(at, "produce t --json", &old)?;
    assert_eq!(read(at, "t -g g")?, "0:a,");
    store.next_cut()?;
    let restored = store.replace(&mut node, "--offset-gap 1000")?;
    // As in any copy of the log, segments then end elsewhere.
    store.next_cut()?;
    store.replace(&mut node, &format!("--cluster-id={}", text(&restored["cluster_id"])))?;

    semel(at, "topic alter t --set retention.ms=1h --yes", "")?;
    let start = wait::until("the record to expire", LIMIT, || {
        let found: Value =
            serde_json::from_str(&semel(at, "topic offsets t --at earliest --output json", "")?)?;
        Ok(found[0]["offset"].as_i64().filter(|start| *start > 0))
    })?;
    assert_eq!(start, 1);
    assert_eq!(shard_leaders::committed(&mut Client::open(node.kafka())?, "g")?, 1001);
    semel(at, "produce t", "b")?;
    assert_eq!(read(at, "t --from 500")?, "1001:b,");
    Ok(())
}

/// Leader epochs and offsets repeat after that.
#[test]
fn a_cluster_that_is_reset_to_a_copy_does_not_continue_the_later_cuts() -> Result<()> {
    let store = Store::new()?;
    let mut node = store.node("")?;
    let (at, copy, away) = (node.addresses().grpc, node.scratch().join("copy"), node.scratch().join("store"));
    semel(at, "topic create t -p 1", "")?;
    semel(at, "produce t", "a")?;
    node.stop()?;
    ensure!(Command::new("cp").arg("-a").args([&node.data(), &copy]).status()?.success());
    node.launch()?;
    semel(at, "produce t", "old")?;
    store.next_cut()?;
    node.stop()?;

    fs::remove_dir_all(node.data())?;
    fs::rename(&copy, node.data())?;
    // No cut sees the log while it is shorter than the backup's.
    fs::rename(store.0.path(), &away)?;
    node.launch()?;
    semel(at, "produce t", "new")?;
    semel(at, "produce t", "z")?;
    fs::rename(&away, store.0.path())?;
    store.next_cut()?;
    store.replace(&mut node, "")?;
    assert_eq!(read(at, "t")?, "0:a,1:new,2:z,");
    Ok(())
}

#[test]
fn no_cut_expires_by_the_settings_of_recovered_metadata() -> Result<()> {
    let store = Store::new()?;
    let url = store.url();
    let mut cluster = Cluster::start_with(1, &[("semel.object.store.url", &url)])?;
    let set = |cluster: &Cluster, values: &[&str]| {
        cluster.semel(30, &[&["config", "set", "--yes"], values].concat())?.ok()
    };
    set(&cluster, &["semel.backup.retention.ms=1"])?;
    let old = cluster.path("old.log");
    fs::copy(cluster.path("c1/raft.log"), &old)?;
    set(&cluster, &["semel.backup.retention.ms=30d", "semel.backup.interval.ms=200"])?;
    let first = store.next_cut()?;

    for has_forgotten in [false, true] {
        cluster.stop_broker(0)?;
        let before = store.json("list")?.as_array().map(Vec::len);
        lost_metadata::restore(&mut cluster, &old)?;
        lost_metadata::recover(&cluster, 1, &["--accept-loss"])?.ok()?;
        if has_forgotten {
            fs::remove_file(cluster.path("b1/semel-retention"))?;
        }
        cluster.start_nodes(&cluster.nodes())?;
        if has_forgotten {
            set(&cluster, &["semel.backup.interval.ms=200"])?;
        }
        let cuts = wait::until("cuts after the recovery", LIMIT, || {
            let has_grown = |cuts: &Value| cuts.as_array().map(Vec::len) > before.map(|count| count + 2);
            Ok(Some(store.json("list")?).filter(has_grown))
        })?;
        ensure!(cuts.as_array().is_some_and(|cuts| has_cut(cuts, &first)), "{first} is gone");
        let retention = if has_forgotten { "3153600000000" } else { "2592000000" };
        ensure!(
            cluster.semel(30, &["config", "get", "semel.backup.retention.ms"])?.ok()?.contains(retention)
        );
    }
    Ok(())
}

/// Only the newest cuts are listed with a size, so whole rows cannot be compared.
fn has_cut(cuts: &[Value], wanted: &Value) -> bool {
    cuts.iter().any(|cut| ["cluster_id", "cut", "time_ms"].iter().all(|key| cut[key] == wanted[key]))
}

#[test]
fn no_cut_expires_after_an_import_until_every_broker_has_reported() -> Result<()> {
    let store = Store::new()?;
    let url = store.url();
    let settings =
        [("semel.object.store.url", &*url), ("semel.backup.retention.ms", "1"), SETTINGS[0], SETTINGS[5]];
    let mut cluster = Cluster::of(1, 2, &settings)?;
    cluster.create_topic("t", 1, 2)?;
    cluster.stop_broker(0)?;
    cluster.semel(30, &["config", "set", "--yes", "semel.backup.retention.ms=30d"])?.ok()?;
    let first = store.next_cut()?;
    store.next_cut()?;
    cluster.stop_broker(1)?;
    lost_metadata::import(&mut cluster, &["b1", "b2"])?;
    cluster.start_nodes(&[Node::Controller(0), Node::Broker(0)])?;
    wait::until("the sweep to wait", LIMIT, || {
        let health = cluster.semel(30, &["cluster", "health"])?;
        Ok(health.stdout.contains("broker 2 may know a longer retention").then_some(()))
    })?;
    ensure!(store.json("list")?.as_array().is_some_and(|cuts| has_cut(cuts, &first)), "{first} is gone");
    Ok(())
}

#[test]
fn nodes_that_are_restored_separately_form_a_cluster_which_fits_into_one_node_again() -> Result<()> {
    let store = Store::new()?;
    let mut node = store.node("")?;
    let at = node.addresses().grpc;
    semel(at, "topic create t -p 3 --set min.insync.replicas=1", "")?;
    semel(at, "produce t -p 1", "a\nb")?;
    read(at, "t -g g -c 1")?;
    let (cut, url) = (store.next_cut()?, store.url());

    let mut cluster = Cluster::planned(
        Programs::default(),
        [3, 3, 1],
        &[&SETTINGS[..], &[("semel.object.store.url", &url)]].concat(),
    )?;
    let restore = |node: &str, dir: &str| {
        let layout = "--brokers 1,2,3 --controllers 1,2,3 --replication-factor 3";
        format!(
            "restore --cut {} {layout} --name drill --node {node} --to {}",
            cut["cut"],
            cluster.path(dir).display()
        )
    };
    let mut gap = 0;
    for id in 1..=3 {
        store.json(&restore(&format!("controller-{id}"), &format!("c{id}")))?;
        let broker = restore(&format!("broker-{id}"), &format!("b{id}"));
        refused(&store.backup(&format!("{broker} --offset-gap 1"))?, "different options")?;
        gap = default_gap(&store.json(&broker)?)?;
    }
    let again = store.json(&restore("broker-1", "b1"))?;
    assert_eq!(again["already_restored"], true);
    refused(&store.backup(&restore("broker-1", "new-disk"))?, "start it without a restore")?;
    semel(at, "config set semel.backup.interval.ms=0", "")?;
    cluster.start_nodes(&cluster.nodes())?;
    cluster.await_in_sync("t", 3)?;
    semel(cluster.grpc_of(0), "topic alter t --set min.insync.replicas=3", "")?;
    semel(cluster.grpc_of(0), "produce t -p 1", "c")?;
    cluster.await_same_bytes("t", 1)?;
    store.next_cut()?;
    drop(cluster);

    refused(&store.backup("verify")?, "--cluster-id")?;
    store.replace(&mut node, &format!("--cluster-id {}", text(&again["cluster_id"])))?;
    semel(at, "produce t -p 1", "d")?;
    assert_eq!(read(at, "t -g g")?, format!("1:b,{}:c,{}:d,", gap + 2, gap + 3));
    Ok(())
}

#[test]
fn damage_stops_a_restore_and_tiered_records_move_to_the_new_prefix() -> Result<()> {
    let store = Store::new()?;
    let mut node = store.node("")?;
    let at = node.addresses().grpc;
    semel(at, "topic create cold -p 1 --set remote.storage.enable=true --set local.retention.ms=1", "")?;
    semel(at, "topic create t -p 1", "")?;
    semel(at, "produce cold", "tiered-record")?;
    let segment = node.partition_dir("cold", 0)?.join(format!("{:020}.log", 0));
    wait::until("the end of the local copy", LIMIT, || Ok((!segment.exists()).then_some(())))?;
    let prefix = store.0.path().join(text(&store.next_cut()?["cluster_id"]));
    semel(at, "produce t", "local-record")?;
    store.next_cut()?;
    node.kill()?;
    let restore = format!("restore --to {}", node.data().display());
    refused(&store.backup(&restore)?, "never overwrites data")?;
    fs::remove_dir_all(node.data())?;

    for (dir, record) in [("backup", "local-record"), ("tiered", "tiered-record")] {
        let (found, aside) = (find(&prefix.join(dir), record).context(record)?, node.scratch().join("aside"));
        let name = found.0.file_name().unwrap_or_default().to_string_lossy();
        fs::rename(&found.0, &aside)?;
        refused(&store.backup(&restore)?, "cannot restore cut")?;
        assert_eq!(
            store.json(&format!("{restore} --dry-run --drop-tiered cold:0:1")).is_ok(),
            dir == "tiered"
        );
        fs::rename(&aside, &found.0)?;
        flip(&found)?;
        refused(&store.backup("verify")?, &name)?;
        refused(&store.backup(&restore)?, &name)?;
        let error = node.launch().err().context("it starts on half a restore")?;
        ensure!(format!("{error:#}").contains("a restore has not finished"), "{error:#}");
        flip(&found)?;
    }
    assert_eq!(store.json("verify --all")?["intact"], true);
    fs::remove_file(find(&prefix.join("tiered"), "semel-tiered-list").context("a manifest")?.0)?;
    let new = default_gap(&store.json(&restore)?)? + 1;
    fs::remove_dir_all(prefix)?;
    node.launch()?;
    semel(at, "produce cold", "new")?;
    assert_eq!(read(at, "cold")? + &read(at, "t")?, format!("0:tiered-record,{new}:new,0:local-record,"));
    Ok(())
}

#[test]
fn lost_objects_are_uploaded_again_and_retention_ends_a_backup_that_is_off() -> Result<()> {
    let store = Store::new()?;
    let node = store.node("")?;
    let (at, dir) = (node.addresses().grpc, store.0.path());
    semel(at, "topic create t -p 1", "")?;
    semel(at, "produce t", "a precious record")?;
    store.next_cut()?;
    fs::remove_file(find(dir, "a precious record").context("the record is not backed up")?.0)?;
    wait::until("a new copy", LIMIT, || Ok(find(dir, "a precious record")))?;
    store.next_cut()?;
    store.json("verify")?;
    semel(at, "config set --yes semel.backup.interval.ms=0 semel.backup.retention.ms=1", "")?;
    wait::until("the end of the backup", LIMIT, || Ok(find(dir, "a precious record").is_none().then_some(())))
}
