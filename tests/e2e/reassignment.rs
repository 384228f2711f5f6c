//! Data that moves between brokers while it is written to: by Semel's command line and by Kafka's own tools. And consumers
//! that read from the replica in their own rack.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use semel_kafka_wire::{ErrorCode, KString, Records, messages as m};
use semel_tests::batch::Batch;
use semel_tests::cluster::Cluster;
use semel_tests::load::set;
use semel_tests::node::{Process, binary};
use semel_tests::tools::{self, kafka_tool};
use semel_tests::typed::Client;
use semel_tests::wait;
use semel_tests::{clock, requests};
use serde_json::{Value, json};

const LIMIT: Duration = Duration::from_secs(120);

/// `semel cluster brokers`, by id.
fn brokers(cluster: &Cluster) -> Result<Vec<Value>> {
    Ok(cluster.json(&["cluster", "brokers"])?.as_array().context("a list")?.clone())
}

fn counts(brokers: &[Value], of: &str) -> Vec<i64> {
    brokers.iter().filter_map(|broker| broker[of].as_i64()).collect()
}

/// A fourth broker comes and takes its share, the first one is emptied and leaves, and no write that was acknowledged is
/// lost on the way.
#[test]
fn brokers_come_and_go_under_load() -> Result<()> {
    let mut cluster = Cluster::of(1, 3, &[])?;
    cluster.create_topic("t", 8, 3)?;
    cluster.await_in_sync("t", 3)?;
    let load = set::Load::start(&cluster.addresses(), "t", 8);
    load.await_more(200, LIMIT)?;

    cluster.add_broker()?;
    let planned = cluster.json(&["cluster", "rebalance", "--dry-run"])?;
    ensure!(planned["moves"].as_array().is_some_and(|moves| !moves.is_empty()), "{planned}");
    ensure!(counts(&brokers(&cluster)?, "replicas") == [8, 8, 8, 0], "a dry run moved something");
    cluster.semel(120, &["cluster", "rebalance", "--at-once", "3"])?.ok()?;
    let now = brokers(&cluster)?;
    ensure!(counts(&now, "replicas") == [6, 6, 6, 6], "{now:?}");
    wait::until("leaders that are spread evenly", LIMIT, || {
        Ok((counts(&brokers(&cluster)?, "leaders") == [2, 2, 2, 2]).then_some(()))
    })?;
    let again = cluster.json(&["cluster", "rebalance"])?;
    ensure!(again["moves"].as_array().is_some_and(Vec::is_empty), "{again}");
    load.await_more(200, LIMIT)?;

    let serving = cluster.semel(30, &["cluster", "unregister", "--yes", "1"])?;
    ensure!(serving.code == Some(1) && serving.stderr.contains("is serving"), "{}", serving.stderr);
    cluster.semel(120, &["cluster", "drain", "1"])?.ok()?;
    ensure!(counts(&brokers(&cluster)?, "replicas") == [0, 8, 8, 8]);
    load.await_more(200, LIMIT)?;
    cluster.stop_broker(0)?;
    wait::until("the stopped broker to be forgotten", LIMIT, || {
        // It is fenced a moment after it has ended.
        Ok(cluster.semel(30, &["cluster", "unregister", "--yes", "1"])?.ok().ok())
    })?;
    ensure!(counts(&brokers(&cluster)?, "id") == [2, 3, 4]);
    load.await_more(200, LIMIT)?;

    let record = load.finish()?;
    let records = record.check(&cluster.addresses()[1..])?;
    println!("{records} records; met on the way: {:?}", record.met());
    cluster.stop()
}

/// The move that an earlier command began is still on its way, and its target is down.
#[test]
fn a_drain_says_what_it_waits_for_and_ends_when_the_broker_is_empty() -> Result<()> {
    let mut cluster = Cluster::of(1, 3, &[])?;
    cluster.semel(30, &["topic", "create", "t", "--assign", "0=1,2,3"])?.ok()?;
    cluster.stop_broker(2)?;
    cluster.await_in_sync("t", 2)?;
    let spawn = |cluster: &Cluster, name: &str, words: &str| {
        let mut command = Command::new(binary("semel")?);
        command.args(words.split(' ')).arg("--server").arg(cluster.grpc_of(0).to_string());
        Process::spawn(name, command, &cluster.path(name))
    };
    let await_text = |cluster: &Cluster, name: &str, text: &str| {
        wait::until(text, LIMIT, || Ok(fs::read_to_string(cluster.path(name))?.contains(text).then_some(())))
    };
    let _earlier = spawn(&cluster, "reassign", "topic reassign --yes t --partition 0 --replicas 2,3")?;
    wait::until("the move to begin", LIMIT, || {
        Ok((cluster.partitions("t")?[0]["replicas"] == json!([2, 3, 1])).then_some(()))
    })?;
    let mut drain = spawn(&cluster, "drain", "cluster drain 1")?;
    await_text(&cluster, "drain", "t-0 keeps its old replicas until broker 3 is back")?;
    cluster.start_broker(2)?;
    drain.line("its end", LIMIT, |line| line.contains("has no replicas left").then_some(()))?;
    ensure!(cluster.partitions("t")?[0]["replicas"] == json!([2, 3]));
    Ok(())
}

/// A copy that is held to a rate takes its time, and nothing is held back afterwards.
#[test]
fn a_replica_is_filled_no_faster_than_allowed() -> Result<()> {
    const RATE: u32 = 1_000_000;
    const BATCHES: usize = 6;
    let cluster = Cluster::of(1, 2, &[])?;
    cluster.create_topic("t", 2, 1)?;
    let value = vec![b'x'; RATE as usize / 2];
    for partition in 0..2 {
        let mut client = Client::open(cluster.kafka_of(cluster.leader_of("t", partition)?))?;
        for _ in 0..BATCHES {
            let batch = Batch::of(1, &[(None, Some(&value))]);
            let (code, _) = client.produce_batch(9, None, "t", i32::try_from(partition)?, &batch)?;
            ensure!(code == ErrorCode::None, "{code:?}");
        }
    }
    let begun = clock::now();
    cluster.semel(120, &["cluster", "drain", "1", "--throttle", &RATE.to_string()])?.ok()?;
    let took = begun.elapsed();
    // Half a second's worth of bytes each; a quarter of a second and one batch may go beyond the rate.
    ensure!(took >= Duration::from_millis(500 * (BATCHES as u64 - 1) - 250), "{took:?}");
    let topic = cluster.json(&["topic", "configs", "t", "--changed"])?;
    ensure!(!topic.to_string().contains("throttled"), "{topic}");
    cluster.stop()
}

/// What Kafka ships for the same work: reassignment with its verification, elections, the quorum, features.
#[test]
fn long_kafkas_own_tools_move_partitions() -> Result<()> {
    let cluster = Cluster::of(1, 3, &[])?;
    cluster.create_topic("t", 2, 2)?;
    cluster.await_in_sync("t", 2)?;
    let servers = cluster.bootstrap();
    let tool = |class: &str, arguments: &[&str]| -> Result<String> {
        let all: Vec<&str> =
            ["--bootstrap-server", &servers].into_iter().chain(arguments.iter().copied()).collect();
        tools::run(kafka_tool(&format!("org.apache.kafka.tools.{class}"), &all), None, LIMIT)?.ok()
    };
    let plan = cluster.path("plan.json");
    let partition = |partition: i32, replicas: &[i32]| json!({"topic": "t", "partition": partition, "replicas": replicas});
    let wanted = json!({"version": 1, "partitions": [partition(0, &[3, 1]), partition(1, &[2, 3, 1])]});
    fs::write(&plan, wanted.to_string())?;
    let plan = plan.to_str().context("a UTF-8 path")?;
    let reassign = "reassign.ReassignPartitionsCommand";
    let begun = tool(reassign, &["--reassignment-json-file", plan, "--execute"])?;
    ensure!(begun.contains("Successfully started partition reassignments for t-0,t-1"), "{begun}");
    wait::until("the end of the reassignment", LIMIT, || {
        let state = tool(reassign, &["--reassignment-json-file", plan, "--verify"])?;
        Ok((state.matches("is completed").count() == 2).then_some(()))
    })?;
    let listed = tool(reassign, &["--list"])?;
    ensure!(listed.contains("No partition reassignments found"), "{listed}");

    let elected = tool("LeaderElectionCommand", &["--election-type", "preferred", "--all-topic-partitions"])?;
    println!("{elected}");
    ensure!((cluster.leader_of("t", 0)?, cluster.leader_of("t", 1)?) == (2, 1));
    let described = tool("TopicCommand", &["--describe", "--topic", "t"])?;
    ensure!(described.contains("Replicas: 3,1") && described.contains("Replicas: 2,3,1"), "{described}");

    let quorum = tool("MetadataQuorumCommand", &["describe", "--status"])?;
    let leads = |line: &str| line.split_whitespace().eq(["LeaderId:", "1"]);
    ensure!(quorum.lines().any(leads), "{quorum}");
    let features = tool("FeatureCommand", &["describe"])?;
    ensure!(features.contains("Feature: transaction.version"), "{features}");
    cluster.stop()
}

/// KIP-392: the leader sends a consumer to the replica in its rack, which serves it, also Kafka's own.
#[test]
fn consumers_read_in_their_own_rack() -> Result<()> {
    const RACK_AWARE: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
    let cluster = Cluster::of(1, 3, &[("replica.selector.class", RACK_AWARE)])?;
    cluster.create_topic("t", 1, 3)?;
    cluster.await_in_sync("t", 3)?;
    let load = set::Load::start(&cluster.addresses(), "t", 1);
    load.await_more(100, LIMIT)?;
    let record = load.finish()?;
    let records = record.check(&cluster.addresses())?;
    let leader = cluster.leader_of("t", 0)?;
    let follower = (leader + 1) % 3;

    let fetch = |broker: usize, version: i16, rack: usize| -> Result<m::fetch::PartitionData> {
        let request = m::FetchRequest {
            max_wait_ms: 10,
            min_bytes: 1,
            max_bytes: 1 << 20,
            rack_id: if version < 11 { KString::default() } else { KString::from(format!("r{}", rack + 1)) },
            ..requests::fetch("t", 0, 0, 1 << 20)
        };
        let answer = Client::open(cluster.kafka_of(broker))?.ask(version, request)?;
        let topic = answer.responses.into_iter().next().context("no topic")?;
        topic.partitions.into_iter().next().context("no partition")
    };
    let is_empty =
        |data: &m::fetch::PartitionData| !matches!(&data.records, Records::Bytes(bytes) if !bytes.is_empty());
    let sent_away = fetch(leader, 12, follower)?;
    ensure!(sent_away.preferred_read_replica == i32::try_from(follower)? + 1, "{sent_away:?}");
    ensure!(is_empty(&sent_away), "records for a consumer that is sent away");
    for (broker, rack) in [(follower, follower), (leader, leader), (leader, 7)] {
        let served = fetch(broker, 12, rack)?;
        ensure!(served.error_code == ErrorCode::None && served.preferred_read_replica == -1, "{served:?}");
        ensure!(!is_empty(&served), "broker {broker} has nothing for rack {rack}");
    }
    // An older client would not understand.
    ensure!(fetch(leader, 10, follower)?.preferred_read_replica == -1);
    ensure!(fetch(follower, 10, follower)?.error_code == ErrorCode::NotLeaderOrFollower);

    // The leader gives this consumer nothing, as was seen: what it reads comes from its own rack.
    let (rack, count) = (format!("client.rack=r{}", follower + 1), records.to_string());
    let servers = cluster.bootstrap();
    let arguments = [
        ["--bootstrap-server", &servers],
        ["--topic", "t"],
        ["--partition", "0"],
        ["--offset", "earliest"],
        ["--max-messages", &count],
        ["--timeout-ms", "30000"],
        ["--command-property", &rack],
    ];
    let consumer = kafka_tool("org.apache.kafka.tools.consumer.ConsoleConsumer", arguments.as_flattened());
    let read = tools::run(consumer, None, LIMIT)?.ok()?;
    ensure!(read.lines().count() as u64 == records, "{} lines of {records}", read.lines().count());
    cluster.stop()
}
