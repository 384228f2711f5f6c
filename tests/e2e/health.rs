//! Each cause of ill health, brought about on real processes: `semel cluster health` names it, and the other views agree.
//! The remedies of critical causes are [rehearsed](remedies::rehearse).

mod claims;
pub(crate) mod remedies;
mod store_settings;

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::{FileExt as _, symlink};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};
use semel_kafka_wire::ErrorCode;
use semel_tests::batch::Batch;
use semel_tests::cluster::{Cluster, Kind, Node};
use semel_tests::disk::SmallDisk;
use semel_tests::net::{Fault, Net};
use semel_tests::node::{Dev, binary};
use semel_tests::programs::Programs;
use semel_tests::tools::{self, Output};
use semel_tests::typed::Client;
use semel_tests::wire::{Conn, LIMIT, code};
use semel_tests::{clock, http, wait};
use serde_json::{Value, json};

use self::remedies::{appends, commits, creates_topic, produce_again, reads, rehearse, run_printed, runs};
use crate::nodes::Authority;

/// How soon a cause must be named.
const NAMED_WITHIN: Duration = Duration::from_secs(10);
/// Few shards start sooner.
const SHARDS: [(&str, &str); 2] =
    [("offsets.topic.num.partitions", "2"), ("transaction.state.log.num.partitions", "2")];
/// A node that hangs is not fenced during a test.
const LONG_SESSION: (&str, &str) = ("broker.session.timeout.ms", "60000");

/// The command line, with one broker to ask and further flags.
struct Cli(SocketAddr, String);

impl Cli {
    fn of(cluster: &Cluster) -> Self {
        Self(cluster.grpc_of(0), String::new())
    }

    fn run(&self, words: &str) -> Result<Output> {
        let mut command = Command::new(binary("semel")?);
        command
            .arg(format!("--server={}", self.0))
            .args(words.split_whitespace())
            .args(self.1.split_whitespace());
        tools::run(command, None, LIMIT)
    }

    fn text(&self, words: &str) -> Result<String> {
        self.run(words)?.ok()
    }

    fn json(&self, words: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.text(&format!("{words} --output json"))?)?)
    }

    /// How full the disk of the machine is that runs the tests does not count.
    fn causes(&self) -> Result<Vec<Value>> {
        let said = self.run("cluster health --output json --min-free-disk 0")?;
        let health: Value = serde_json::from_str(&said.stdout).context(said.stderr)?;
        let causes = health["causes"].as_array().cloned().context("causes")?;
        ensure!(
            said.code == Some(i32::from(!causes.is_empty())) && health["healthy"] == causes.is_empty(),
            "{health}"
        );
        Ok(causes)
    }

    fn await_causes<T>(
        &self,
        what: &str,
        limit: Duration,
        find: impl Fn(&[Value]) -> Option<T>,
    ) -> Result<T> {
        let mut last = Vec::new();
        let found = wait::until(what, limit, || {
            last = self.causes()?;
            Ok(find(&last))
        });
        found.with_context(|| format!("{:#}", Value::from(last)))
    }

    /// Waits for a cause whose subject begins so.
    fn names(&self, kind: &str, subject: &str) -> Result<Value> {
        let is_it = |one: &&Value| {
            one["cause"] == kind && one["subject"].as_str().is_some_and(|at| at.starts_with(subject))
        };
        self.await_causes(kind, NAMED_WITHIN, |causes| causes.iter().find(is_it).cloned())
    }

    fn await_healthy(&self) -> Result<()> {
        self.await_causes("no cause", LIMIT, |causes| causes.is_empty().then_some(()))
    }
}

fn await_page(cluster: &Cluster, node: Node, path: &str, text: &str) -> Result<()> {
    wait::until(format!("{text:?} in {path}"), LIMIT, || {
        let (status, body) = http::get(cluster.http_of(node), path)?;
        Ok((status == 200 && body.contains(text)).then_some(()))
    })
}

/// Waits until a node has logged a cause at a level, and gives how often it has.
fn await_logged(cluster: &Cluster, node: Node, level: &str, kind: &str) -> Result<usize> {
    wait::until(format!("{level} of {kind} in the log of {node:?}"), LIMIT, || {
        let log = fs::read_to_string(cluster.path(&format!("{}.log", cluster.name(node))))?;
        let count =
            log.lines().filter(|line| line.contains(level) && line.contains(&format!("\"{kind}\""))).count();
        Ok((count > 0).then_some(count))
    })
}

/// The remedy for a node that hangs.
fn restart(cluster: &mut Cluster, node: Node) -> Result<()> {
    cluster.kill_node(node)?;
    cluster.start_node(node)
}

/// The error code of one batch with acks=all.
fn produce(address: SocketAddr, topic: &str, bytes: usize) -> Result<i16> {
    let mut conn = Conn::open(address)?;
    conn.await_topic(topic, 1)?;
    Ok(conn
        .produce(topic, 0, &Batch::of(clock::unix_ms(), &[(None, Some(&vec![b'x'; bytes]))]).encode())?
        .code)
}

#[test]
fn controllers_that_hang_die_or_lose_their_disk() -> Result<()> {
    let mut cluster = Cluster::start(3)?;
    let (cli, broker) = (Cli::of(&cluster), Node::Broker(0));
    cli.await_healthy()?;
    let leader = cluster.leader()?;
    let [first, second] = [(leader + 1) % 3, (leader + 2) % 3];
    let subject = |index: usize| format!("controller {}", index + 1);

    cluster.process(Node::Controller(first))?.pause()?;
    ensure!(cli.names("controller_unreachable", &subject(first))?["severity"] == "warning");
    cluster.kill_controller(first)?;
    cluster.kill_controller(second)?;
    ensure!(cli.names("no_quorum", "cluster")?["affected_count"] == 2);

    let status = cli.text("cluster status")?;
    ensure!(status.contains("critical: no_quorum") && status.contains("no leader"), "{status}");
    let quorum = cli.json("cluster quorum")?;
    for (index, role) in [(leader, "leaderless"), (first, "unreachable"), (second, "unreachable")] {
        let one = &quorum["controllers"][index];
        ensure!(one["role"] == role && one["behind"].is_null() && one["leader"] == false, "{quorum}");
    }
    await_page(&cluster, broker, "/readyz", "no_quorum (cluster)")?;
    await_page(&cluster, broker, "/metrics", "semel_health_causes{cause=\"no_quorum\"} 1")?;
    await_logged(&cluster, Node::Controller(leader), "ERROR", "no_quorum")?;

    // It waits for both others, and one of them is down.
    fs::remove_dir_all(cluster.path(&format!("c{}", first + 1)))?;
    cluster.start_controller(first)?;
    cli.names("controller_refilling", &subject(first))?;
    ensure!(await_logged(&cluster, broker, "ERROR", "no_quorum")? == 1);
    let start = |_: &Value| cluster.start_controller(second);
    rehearse("no_quorum", &cli, "start a majority of the voters", || creates_topic(cli.0), start)?;
    cli.await_healthy()?;
    for node in [broker, Node::Controller(leader)] {
        await_logged(&cluster, node, "INFO", "no_quorum")?;
    }

    for index in 0..3 {
        cluster.process(Node::Controller(index))?.pause()?;
    }
    ensure!(cli.names("no_quorum", "cluster")?["affected_count"] == 3);
    Ok(())
}

#[test]
fn a_broker_that_hangs_and_dies() -> Result<()> {
    let mut cluster = Cluster::of(1, 2, &[LONG_SESSION])?;
    let (cli, brokers) = (Cli::of(&cluster), cluster.addresses());
    cli.text("topic create pair --assign 0=1,2 --set min.insync.replicas=2")?;
    cli.text("topic create alone --assign 0=2")?;
    cli.await_healthy()?;

    cluster.broker(1)?.pause()?;
    ensure!(cli.names("broker_unreachable", "broker 2")?["affected"] == json!(["alone-0"]));
    let hung = Cli(cluster.grpc_of(1), String::new());
    hung.names("broker_unreachable", &hung.0.to_string())?;
    // One that responds is enough, wherever it stands in the list.
    let said = hung.run(&format!("cluster health --output json --server={}", cli.0))?;
    ensure!(said.code == Some(1) && said.stdout.contains("\"checked_by_broker\": 1"), "{said:?}");
    let remedy = |_: &Value| restart(&mut cluster, Node::Broker(1));
    rehearse("broker_unreachable", &cli, "restart it if it hangs", || appends(&brokers, "alone"), remedy)?;
    cli.await_healthy()?;

    cluster.kill_broker(1)?;
    ensure!(cli.names("broker_fenced", "broker 2")?["affected_count"] == 2);
    cli.await_causes("why it is unreachable", NAMED_WITHIN, |causes| {
        causes.iter().any(|one| one["message"].to_string().contains("Connection refused")).then_some(())
    })?;
    for (kind, subject, partition) in [
        ("partitions_offline", "cluster", "alone-0"),
        ("partitions_under_min_isr", "broker 1", "pair-0"),
        ("partitions_under_replicated", "cluster", "pair-0"),
    ] {
        ensure!(cli.names(kind, subject)?["affected"] == json!([partition]), "{kind}");
    }
    await_logged(&cluster, Node::Broker(0), "ERROR", "partitions_offline")?;
    let start = |_: &Value| cluster.start_broker(1);
    rehearse("partitions_offline", &cli, "bring back a broker", || appends(&brokers, "alone"), start)?;
    cli.await_healthy()?;

    cluster.kill_broker(1)?;
    let start = |_: &Value| cluster.start_broker(1);
    rehearse(
        "partitions_under_min_isr",
        &cli,
        "bring back the brokers",
        || appends(&brokers, "pair"),
        start,
    )?;
    cluster.kill_broker(1)?;
    let command = "topic alter TOPIC --set min.insync.replicas=1";
    let lower = |_: &Value| cli.text(&command.replace("TOPIC", "pair")).map(drop);
    rehearse("partitions_under_min_isr", &cli, command, || appends(&brokers, "pair"), lower)?;
    cluster.start_broker(1)?;
    cli.await_healthy()?;
    ensure!(cli.text("cluster health --min-free-disk 0")? == "healthy\n");
    cluster.stop()
}

#[test]
fn a_disk_that_fills_up_and_fails() -> Result<()> {
    let mut cluster = Cluster::start(1)?;
    let Some(disk) = SmallDisk::mount(&cluster.path("b2"), 48)? else { return Ok(()) };
    cluster.add_broker()?;
    let (cli, broker, brokers) = (Cli::of(&cluster), Node::Broker(1), cluster.addresses());
    cli.text("topic create t --assign 0=2")?;
    ensure!(produce(cluster.kafka_of(1), "t", 10)? == code::NONE);
    let said = cli.run("cluster health --min-free-disk 100")?;
    ensure!(said.code == Some(1) && said.stdout.contains("disk_nearly_full: broker 2"), "{said:?}");

    disk.fill()?;
    ensure!(cli.names("disk_full", "broker 2")?["affected"] == json!(["t-0"]));
    ensure!(cli.text("cluster status")?.contains("critical: disk_full"));
    ensure!(cli.text("cluster log-dirs -b 2")?.contains("disk_full"));
    await_page(&cluster, broker, "/readyz", "disk_full")?;
    rehearse("disk_full", &cli, "remove unrelated files", || appends(&brokers, "t"), |_| disk.relieve())?;
    cli.await_healthy()?;
    await_logged(&cluster, broker, "INFO", "disk_full")?;
    ensure!(await_logged(&cluster, broker, "ERROR", "disk_full")? == 1);

    if disk.can_be_slow() {
        disk.cut_power()?;
        // A checkpoint may meet the failure first, and take the partition's leader away.
        let batch = Batch::of(clock::unix_ms(), &[(None, Some(b"x"))]).encode();
        ensure!(Conn::open(cluster.kafka_of(1))?.produce("t", 0, &batch)?.code != code::NONE);
        cli.names("disk_failed", "broker 2")?;
        let repair = |_: &Value| {
            // With any exit code: it cannot close its logs.
            cluster.broker(1)?.stop()?;
            disk.restore_power()?;
            cluster.start_broker(1)
        };
        rehearse("disk_failed", &cli, "then restart the broker", || appends(&brokers, "t"), repair)?;
    }
    cluster.kill_broker(1)
}

/// The log's file system lies in a file on another one, which is frozen: writes reach the page cache, and syncs never return.
#[test]
fn a_sync_that_does_not_return() -> Result<()> {
    let mut cluster = Cluster::start(1)?;
    let Some(device) = SmallDisk::mount(&cluster.path("device"), 96)?.filter(SmallDisk::can_be_slow) else {
        return Ok(());
    };
    let _disk = SmallDisk::mount(&cluster.path("device/log"), 48)?;
    symlink(cluster.path("device/log"), cluster.path("b2"))?;
    cluster.add_broker()?;
    let cli = Cli::of(&cluster);
    cli.text("topic create t --assign 0=2 --set semel.durability=fsync")?;
    ensure!(produce(cluster.kafka_of(1), "t", 10)? == code::NONE);

    let mut client = Client::open(cluster.kafka_of(1))?;
    let frozen = device.freeze()?;
    client.produce_acked(9, 1, None, "t", 0, &Batch::of(clock::unix_ms(), &[(None, Some(b"x"))]))?;
    cli.names("disk_slow", "broker 2")?;
    await_logged(&cluster, Node::Broker(1), "ERROR", "disk_stalled")?;
    ensure!(cli.names("disk_stalled", "broker 2")?["affected"] == json!(["t-0"]));
    let repair = |_: &Value| {
        drop(frozen);
        Ok(())
    };
    rehearse("disk_stalled", &cli, "repair the device", || appends(&cluster.addresses(), "t"), repair)?;
    await_logged(&cluster, Node::Broker(1), "INFO", "disk_stalled")?;
    cluster.halt()
}

/// An append is written on a network thread, so the broker may stop responding at all.
#[test]
fn a_write_that_does_not_return() -> Result<()> {
    let mut cluster = Cluster::start(1)?;
    let Some(disk) = SmallDisk::mount(&cluster.path("b2"), 48)?.filter(SmallDisk::can_be_slow) else {
        return Ok(());
    };
    cluster.add_broker()?;
    let (cli, address) = (Cli::of(&cluster), cluster.kafka_of(1));
    cli.text("topic create t --assign 0=2")?;
    ensure!(produce(address, "t", 10)? == code::NONE);
    std::thread::scope(|scope| {
        let _frozen = disk.freeze()?;
        scope.spawn(|| produce(address, "t", 10));
        let is_it = |one: &Value| one["cause"] == "disk_slow" || one["cause"] == "broker_unreachable";
        cli.await_causes("a cause", NAMED_WITHIN, |causes| causes.iter().any(is_it).then_some(()))?;
        await_logged(&cluster, Node::Broker(1), "ERROR", "disk_stalled")
    })?;
    cluster.halt()
}

#[test]
fn logs_that_are_damaged_or_set_aside() -> Result<()> {
    let mut cluster = Cluster::start_with(1, &[("semel.log.scrub.interval.ms", "1000")])?;
    let cli = Cli::of(&cluster);
    cli.text("topic create t --set segment.bytes=1048576")?;
    for _ in 0..3 {
        ensure!(produce(cluster.kafka(), "t", 600_000)? == code::NONE);
    }
    cluster.stop_broker(0)?;
    let (segment, unknown) = ("00000000000000000000.log", cluster.path("b1/unknown-0"));
    fs::create_dir(&unknown)?;
    fs::copy(cluster.path("b1/t-0").join(segment), unknown.join(segment))?;
    fs::write(unknown.join("partition.metadata"), "version: 0\ntopic_id: BwcHBwcHBwcHBwcHBwcHBw")?;
    cluster.start_broker(0)?;
    cli.names("logs_set_aside", "broker 1")?;
    cli.text("topic create found")?;
    let export =
        |_: &Value| Ok(fs::remove_dir_all(produce_again(cli.0, &cluster.path("b1"), "-stray", "found")?)?);
    let client = || reads(cli.0, "found --format %S\\n", "600000\n");
    rehearse("logs_set_aside", &cli, "delete the *-stray directories", client, export)?;

    let segment = cluster.path("b1/t-0").join(segment);
    let intact = fs::read(&segment)?;
    let damage = || {
        fs::File::options().write(true).open(&segment)?.write_all_at(b"rot", 5000)?;
        ensure!(cli.names("logs_damaged", "broker 1")?["affected"] == json!(["t-0"]));
        Ok(())
    };
    damage()?;
    let put_back = |_: &Value| {
        cluster.stop_broker(0)?;
        fs::write(&segment, &intact)?;
        cluster.start_broker(0)
    };
    rehearse(
        "logs_damaged",
        &cli,
        "restore the segment",
        || reads(cli.0, "t --format %o\\n", "0\n1\n2\n"),
        put_back,
    )?;
    damage()?;
    let advice = "topic delete-records TOPIC --partition N --before OFFSET";
    let give_up = |_: &Value| cli.text("topic delete-records --yes t --partition 0 --before 1").map(drop);
    rehearse("logs_damaged", &cli, advice, || reads(cli.0, "t --format %o\\n", "1\n2\n"), give_up)?;
    cluster.stop()
}

#[test]
fn a_broken_link_to_the_only_coordinator() -> Result<()> {
    let net = Net::new();
    let mut cluster = Cluster::on(&net, 1, 1, &[SHARDS[0]])?;
    let (cli, number) = (Cli::of(&cluster), cluster.add(Kind::Group)?);
    cli.text("topic create t")?;
    Client::open(cluster.kafka())?.find_group("g")?;
    cluster.await_spread(Kind::Group, 2)?;
    net.between(&["b1"], &[cluster.name(Node::Coordinator(number))], Fault::Cut);
    let start = |_: &Value| cluster.add(Kind::Group).map(drop);
    rehearse("link_broken", &cli, "start another coordinator of that kind", || commits(&cli), start)?;
    net.heal();
    cli.await_healthy()?;
    cluster.stop()
}

#[test]
fn a_coordinator_that_hangs_and_dies() -> Result<()> {
    let mut cluster = Cluster::start_with(1, &[SHARDS[0], LONG_SESSION])?;
    let (cli, number) = (Cli::of(&cluster), cluster.add(Kind::Group)?);
    cli.text("topic create t")?;
    Client::open(cluster.kafka())?.find_group("g")?;
    cluster.await_spread(Kind::Group, 2)?;
    cli.await_healthy()?;
    let shards = json!(["__consumer_offsets-0", "__consumer_offsets-1"]);
    cluster.process(Node::Coordinator(number))?.pause()?;
    let remedy = |_: &Value| restart(&mut cluster, Node::Coordinator(number));
    let cause =
        rehearse("coordinator_unreachable", &cli, "restart it if it hangs", || commits(&cli), remedy)?;
    let subject = cause["subject"].as_str().context("a subject")?;
    ensure!(subject.starts_with("group coordinator") && cause["affected"] == shards, "{cause}");
    cluster.kill(number)?;
    ensure!(cli.names("shards_without_owner", "group coordinators")?["affected"] == shards);
    // A new one, as it needs no data.
    let start = |_: &Value| cluster.add(Kind::Group).map(drop);
    rehearse("shards_without_owner", &cli, "start a coordinator of that kind", || commits(&cli), start)?;
    cli.await_healthy()?;
    cluster.stop()
}

#[test]
fn a_shard_that_cannot_be_loaded_is_named_until_its_damaged_offsets_are_given_up() -> Result<()> {
    let mut cluster = Cluster::start_with(1, &[("offsets.topic.num.partitions", "1")])?;
    let (cli, number) = (Cli::of(&cluster), cluster.add(Kind::Group)?);
    cli.text("topic create t")?;
    for group in ["first", "second"] {
        cli.text(&format!("group reset-offsets --yes {group} --topic t --to beginning"))?;
    }
    cluster.kill(number)?;
    await_page(&cluster, Node::Broker(0), "/metrics", "semel_log_tail_bytes 0")?;
    let path = cluster.path("b1/__consumer_offsets-0/00000000000000000000.log");
    let at = fs::read(&path)?.windows(5).position(|bytes| bytes == b"first").context("the group's record")?;
    fs::File::options().write(true).open(path)?.write_all_at(b"g", at as u64)?;
    cluster.revive(number)?;
    let reason =
        "__consumer_offsets-0: it cannot be loaded: cannot read its log at offset 1: CORRUPT_MESSAGE";
    cli.await_causes("the shard, with the reason", LIMIT, |causes| {
        let cause = causes.iter().find(|one| one["cause"] == "shards_not_served")?;
        cause["message"].as_str()?.contains(reason).then_some(())
    })?;
    await_page(&cluster, Node::Broker(0), "/metrics", "semel_health_causes{cause=\"shards_not_served\"} 1")?;

    let command = "topic alter __consumer_offsets --set semel.coordinator.skip.damaged";
    let skip = |cause: &Value| {
        ensure!(cause["message"].to_string().contains("offsets 1 to 2"), "{cause}");
        cli.text(&format!("{command}=0:1-2")).map(drop)
    };
    rehearse("shards_not_served", &cli, command, || commits(&cli), skip)?;
    cli.await_causes("only the damage", LIMIT, |causes| {
        causes.iter().all(|one| one["cause"] == "logs_damaged").then_some(())
    })?;
    let groups = cli.text("group list")?;
    ensure!(groups.contains("second") && !groups.contains("irst"), "{groups}");
    cluster.stop()
}

#[test]
fn a_coordinators_topic_that_cannot_be_created() -> Result<()> {
    let (broker, factor) = (Node::Broker(0), "offsets.topic.replication.factor");
    for adds_broker in [true, false] {
        let mut cluster = Cluster::planned(Programs::default(), [1, 1, 0], &SHARDS)?;
        cluster.set_file(broker, &[(factor, "2")]);
        cluster.start_nodes(&cluster.nodes())?;
        cluster.add(Kind::Group)?;
        let cli = Cli::of(&cluster);
        cli.text("topic create t")?;
        let remedy = |cause: &Value| {
            ensure!(cause["message"].to_string().contains("__consumer_offsets cannot be created"), "{cause}");
            if adds_broker {
                return cluster.add_broker().map(drop);
            }
            cluster.set_file(broker, &[(factor, "1")]);
            cluster.stop_node(broker)?;
            cluster.start_node(broker)
        };
        let advice = if adds_broker { "start more brokers" } else { "lower its replication factor" };
        rehearse("clients_refused", &cli, advice, || commits(&cli), remedy)?;
    }
    Ok(())
}

#[test]
fn limits_that_turn_new_clients_away() -> Result<()> {
    let cluster = Cluster::of(1, 1, &[("semel.producer.state.max.entries", "1")])?;
    cluster.create_topic("t", 1, 1)?;
    let mut conn = Conn::open(cluster.kafka())?;
    conn.await_topic("t", 1)?;
    let cli = Cli::of(&cluster);
    cli.text("config set max.connections=1")?;
    let raise = |_: &Value| cli.text("config set max.connections=100").map(drop);
    rehearse("clients_refused", &cli, "raise the limit", || appends(&cluster.addresses(), "t"), raise)?;
    for _ in 0..2 {
        let batch = Batch::of(clock::unix_ms(), &[(None, Some(b"x"))]).by(conn.init_producer_id()?, 0);
        conn.produce("t", 0, &batch.encode())?;
    }
    wait::for_text("semel.producer.state.max.entries", LIMIT, || Ok(cli.run("cluster health")?.stdout))
}

#[test]
fn appends_that_wait_for_a_follower() -> Result<()> {
    let mut cluster = Cluster::of(1, 2, &[LONG_SESSION])?;
    let (cli, brokers) = (Cli::of(&cluster), cluster.addresses());
    cli.text("topic create t --assign 0=1,2 --set min.insync.replicas=2")?;
    ensure!(produce(cluster.kafka(), "t", 10)? == code::NONE);
    cluster.broker(1)?.pause()?;
    let remedy = |_: &Value| restart(&mut cluster, Node::Broker(1));
    let cause =
        rehearse("partitions_stalled", &cli, "restart one that hangs", || appends(&brokers, "t"), remedy)?;
    ensure!(cause["message"].as_str().is_some_and(|text| text.ends_with("waits for broker 2")), "{cause}");
    cli.await_healthy()?;
    cluster.stop()
}

#[test]
fn an_unclean_election_is_shown_first_and_what_it_cuts_off_is_produced_again() -> Result<()> {
    let mut cluster = Cluster::of(1, 3, &[])?;
    Cli::of(&cluster).text("topic create t --assign 0=3,1,2 --set min.insync.replicas=1")?;
    // Brokers 1, 2 and 3 stop with 10, 100 and 105 records.
    for (stopping, (count, value)) in [(10, "early"), (90, "early"), (5, "late")].into_iter().enumerate() {
        let batch = Batch::of(clock::unix_ms(), &vec![(None, Some(value.as_bytes())); count]);
        let mut conn = Conn::open(cluster.kafka_of(2))?;
        conn.await_topic("t", 1)?;
        ensure!(conn.produce("t", 0, &batch.encode())?.code == code::NONE);
        cluster.stop_broker(stopping)?;
    }
    cluster.start_nodes(&[Node::Broker(0), Node::Broker(1)])?;
    let cli = Cli::of(&cluster);
    let remedy = cli.names("election_needed", "topic t")?["remedy"].clone();
    ensure!(
        remedy.as_str().is_some_and(|text| text.ends_with("semel topic elect-leaders t --unclean")),
        "{remedy}"
    );

    let planned = wait::until("the reports of both running replicas", LIMIT, || {
        let planned = cli.json("topic elect-leaders t --unclean --dry-run")?["partitions"][0].take();
        Ok((1..3).all(|at| planned["replicas"][at]["state"] == "complete").then_some(planned))
    })?;
    let ends: Value = (0..3).map(|at| planned["replicas"][at]["log_end_offset"].clone()).collect();
    ensure!(planned["candidate"] == 2 && ends == json!([null, 10, 100]), "{planned}");
    ensure!(
        planned["replicas"][0]["state"] == "unreported" && planned["uncertainty"].is_string(),
        "{planned}"
    );
    let shown = cli.text("topic elect-leaders t --unclean --dry-run")?;
    ensure!(
        shown.starts_with("would elect broker 2 as leader of t-0, which loses an unknown number"),
        "{shown}"
    );
    let elect = |cause: &Value| {
        let done = run_printed(cli.0, cause)?;
        ensure!(done == format!("{}1 partition got another leader\n", &shown["would ".len()..]), "{done}");
        Ok(())
    };
    rehearse("election_needed", &cli, "accept it", || reads(cli.0, "t", &"early\n".repeat(100)), elect)?;

    cluster.start_broker(2)?;
    cli.await_healthy()?;
    let directories = cli.json("cluster log-dirs -b 3")?;
    let kept = directories[0]["truncated"][0].as_str().with_context(|| directories.to_string())?;
    ensure!(cli.text("cluster log-dirs")?.contains(kept));
    produce_again(cli.0, &cluster.path("b3"), kept, "t")?;
    ensure!(cli.text("consume t --exit-at-end")? == "early\n".repeat(100) + &"late\n".repeat(5));
    cluster.stop()
}

#[test]
fn a_transaction_that_blocks_a_group() -> Result<()> {
    let mut cluster = Cluster::start_with(1, &SHARDS)?;
    for kind in Kind::ALL {
        cluster.add(kind)?;
    }
    let cli = Cli::of(&cluster);
    for words in
        ["topic create t", "topic create gone", "group reset-offsets --yes g --topic t --to beginning"]
    {
        cli.text(words)?;
    }
    for _ in 0..2 {
        ensure!(produce(cluster.kafka(), "t", 10)? == code::NONE);
    }
    let mut client = Client::open(cluster.kafka())?;
    let producer = client.init_transactions("checkout")?;
    for topic in ["t", "gone"] {
        ensure!(client.add_partition("checkout", producer, topic, 0)? == ErrorCode::None);
    }
    ensure!(client.produce_in(9, "checkout", producer, "t", 0, 0)?.0 == ErrorCode::None);
    let records = vec![(None, Some(&b"later"[..])); 5000];
    ensure!(
        client.produce_batch(9, None, "t", 0, &Batch::of(clock::unix_ms(), &records))?.0 == ErrorCode::None
    );

    let group = cli.json("group describe g")?;
    let blocker = &group["partitions"][0]["blocked_by"];
    ensure!(group["lag"] == 2 && group["blocked"] == 5001, "{group}");
    ensure!(blocker["transactional_id"] == "checkout" && blocker["open_from_offset"] == 2, "{group}");
    ensure!(blocker["open_for_ms"].as_i64() > Some(0), "{group}");
    let text = cli.text("group describe g")?;
    ensure!(
        text.contains("5,003 records: 2 readable, 5,001 blocked") && text.contains("checkout, open for"),
        "{text}"
    );
    ensure!(cli.json("txn list")?[0]["open_for_ms"].as_i64() >= blocker["open_for_ms"].as_i64());
    for flag in ["", "--open-for 0s"] {
        let said = cli.run(&format!("txn find-hanging {flag}"))?;
        let is_named = said.stderr.contains("t-0 from offset 2: checkout, open for");
        ensure!(said.code == Some(0) && is_named && !said.stderr.contains("no hanging"), "{said:?}");
    }

    let strict = Cli(cli.0, "--max-transaction-age 1s".to_owned());
    let cause = strict.names("transaction_open_too_long", "t-0")?;
    ensure!(
        cause["message"].as_str().is_some_and(|text| text.contains("\"checkout\"") && text.contains("5001")),
        "{cause}"
    );
    cli.await_healthy()?;

    Conn::open(cluster.kafka())?.delete_topic("gone")?;
    wait::for_text("topic deleted", LIMIT, || cli.text("txn describe checkout"))?;
    cli.text("txn abort --yes checkout")?;
    strict.await_healthy()?;
    let group = cli.json("group describe g")?;
    ensure!(group["lag"] == 5004 && group["blocked"] == 0, "{group}");
    cluster.stop()
}

#[test]
fn certificates_that_expire_or_do_not_fit() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let in_days = |days: u64| {
        date_time_ymd(1970, 1, 1)
            + Duration::from_secs(clock::unix_ms().unsigned_abs() / 1000 + days * 86_400)
    };
    let mut ca = CertificateParams::default();
    (ca.is_ca, ca.not_after) = (IsCa::Ca(BasicConstraints::Unconstrained), in_days(20));
    ca.distinguished_name.push(DnType::CommonName, "CA");
    let (ca, key) = (CertifiedIssuer::self_signed(ca, KeyPair::generate()?)?, KeyPair::generate()?);
    let issue = |days| -> Result<String> {
        let mut own = CertificateParams::new(["127.0.0.1".to_owned()])?;
        own.not_after = in_days(days);
        Ok(own.signed_by(&key, &ca)?.pem())
    };
    let [node_dir, client_dir, own_dir] = ["node", "client", "own"].map(|name| dir.path().join(name));
    for folder in [&node_dir, &client_dir, &own_dir] {
        fs::create_dir(folder)?;
        for (name, pem) in [("ca.crt", ca.pem()), ("tls.crt", issue(60)?), ("tls.key", key.serialize_pem())] {
            fs::write(folder.join(name), pem)?;
        }
    }
    let mut node = Dev::start_with(&[&format!("--tls-dir={}", node_dir.display())])?;
    let cli = Cli(node.addresses().grpc, format!("--tls-dir={}", client_dir.display()));
    cli.await_healthy()?;
    let expiring = |cli: &Cli, file: &str| -> Result<()> {
        let cause = cli.names("certificate_expiring", "broker")?;
        ensure!(cause["subject"].as_str().is_some_and(|subject| subject.ends_with(file)), "{cause}");
        Ok(())
    };
    expiring(&Cli(cli.0, format!("{} --min-certificate-validity 30d", cli.1)), "ca.crt")?;

    fs::write(node_dir.join("tls.crt"), issue(3)?)?;
    expiring(&cli, "tls.crt")?;
    fs::write(node_dir.join("tls.crt"), "half a renewal")?;
    cli.names("certificate_unusable", "broker")?;

    let mut expired = CertificateParams::new(["127.0.0.1".to_owned()])?;
    expired.not_after = date_time_ymd(2020, 1, 1);
    let expired = expired.signed_by(&key, &ca)?.pem();
    fs::write(node_dir.join("tls.crt"), &expired)?;
    let cause = cli.names("broker_unreachable", "127.0.0.1")?;
    ensure!(cause["message"].as_str().is_some_and(|text| text.contains("expired")), "{cause}");
    wait::for_text("certificate_expired", LIMIT, || Ok(http::get(node.addresses().http, "/readyz")?.1))?;
    let renew = |_: &Value| Ok(fs::write(node_dir.join("tls.crt"), issue(60)?)?);
    rehearse("certificate_expired", &cli, "replace the file", || runs(&cli, "topic list").map(drop), renew)?;
    cli.await_healthy()?;
    node.stop()?;

    // As separate processes each role reports its own files.
    let mut cluster = Cluster::planned(Programs::default().with_tls(&node_dir), [1, 1, 1], &[])?;
    cluster.start_nodes(&cluster.nodes())?;
    let cli = Cli(cluster.grpc_of(0), cli.1);
    cli.await_healthy()?;
    fs::write(node_dir.join("tls.crt"), issue(3)?)?;
    for role in ["broker", "controller", "transaction coordinator", "group coordinator"] {
        cli.names("certificate_expiring", role)?;
    }

    // A node with an expired certificate cannot report it.
    cluster.use_programs(Programs::default().with_tls(&own_dir));
    restart(&mut cluster, Node::Coordinator(1))?;
    fs::write(own_dir.join("tls.crt"), expired)?;
    cli.names("certificate_expired", "group coordinator")?;
    cluster.halt()
}

#[test]
fn a_renewal_with_a_subject_that_is_no_nodes_is_refused() -> Result<()> {
    let ca = Authority::new()?;
    let (own, stranger) = (ca.issue("node", |_| ())?, ca.issue("semel-2", |_| ())?);
    let mut node = Dev::start_with(&[
        &format!("--tls-dir={}", own.display()),
        "--set=semel.node.principals=CN=node",
        "--set=sasl.enabled.mechanisms=SCRAM-SHA-512",
    ])?;
    let cli = Cli(node.addresses().grpc, format!("--tls-dir={}", ca.issue("admin", |_| ())?.display()));
    cli.await_healthy()?;

    for file in ["tls.key", "tls.crt"] {
        fs::copy(stranger.join(file), own.join(file))?;
    }
    let reason = "\"CN=semel-2\", which is not in semel.node.principals (CN=node)";
    let has_reason = |cause: &Value| {
        cause["cause"] == "certificate_unusable"
            && cause["message"].as_str().is_some_and(|text| text.contains(reason))
    };
    cli.await_causes(reason, LIMIT, |causes| causes.iter().any(has_reason).then_some(()))?;
    let mut handshake = Command::new("openssl");
    handshake.args(["s_client", "-connect", &cli.0.to_string()]);
    let served = tools::run(handshake, None, LIMIT)?.stdout.replace(' ', "");
    ensure!(served.contains("subject=CN=node"), "{served}");

    ca.issue("node", |_| ())?;
    cli.await_healthy()?;
    node.stop()
}

#[test]
fn the_clients_own_certificate_is_named_before_and_after_it_expires() -> Result<()> {
    let ca = Authority::new()?;
    let mut node = Dev::start_with(&[&format!("--tls-dir={}", ca.issue("node", |_| ())?.display())])?;
    let now = date_time_ymd(1970, 1, 1) + Duration::from_millis(clock::unix_ms().unsigned_abs());
    let day = Duration::from_secs(86_400);
    let admin = ca.issue("admin", |params| params.not_after = now + 10 * day)?;
    let file = admin.join("tls.crt").display().to_string();
    let cli = Cli(node.addresses().grpc, format!("--tls-dir={}", admin.display()));
    cli.await_healthy()?;
    let warning = format!("warning: your client certificate {file} expires in ");
    for (flag, warns) in [("", false), ("--min-certificate-validity 30d", true)] {
        let said = cli.run(&format!("cluster health {flag}"))?;
        ensure!(said.stderr.contains(&warning) == warns, "{said:?}");
    }
    ca.issue("admin", |params| params.not_after = now + 3 * day)?;
    ensure!(cli.run("cluster health")?.stderr.contains(&warning));

    ca.issue("admin", |params| params.not_after = now - day)?;
    let causes = cli.causes()?;
    ensure!(
        matches!(&causes[..], [only] if only["cause"] == "certificate_expired" && only["subject"] == *file),
        "{causes:?}"
    );
    let said = cli.run("topic list")?;
    ensure!(said.stderr.contains(&format!("your client certificate {file} has expired")), "{said:?}");
    node.stop()
}
