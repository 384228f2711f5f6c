//! Several Kafka listeners on one broker, each with its protocol and its addresses.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use rcgen::date_time_ymd;
use semel_kafka_wire::messages as m;
use semel_tests::cluster::{Cluster, Node};
use semel_tests::node::Dev;
use semel_tests::programs::Programs;
use semel_tests::programs::semel;
use semel_tests::tools::{self, Output, kcat};
use semel_tests::typed::Client;
use semel_tests::wire::{Body, Conn, frame};
use semel_tests::{clock, wait};

use crate::nodes::{Authority, ready_address};

const LIMIT: Duration = Duration::from_secs(60);

fn librdkafka(broker: SocketAddr, words: &str) -> Result<Output> {
    let mut command = kcat(&["-b", &broker.to_string()]);
    command.args(words.split_whitespace());
    tools::run(command, None, LIMIT)
}

/// The brokers that a client of this address is told, in the order of their ids.
fn told(broker: SocketAddr) -> Result<Vec<String>> {
    let mut brokers = Client::open(broker)?.ask(9, m::MetadataRequest::default())?.brokers;
    brokers.sort_by_key(|one| one.node_id);
    Ok(brokers.iter().map(|one| format!("{}:{}", &*one.host, one.port)).collect())
}

/// A response begins with the high byte of its length, and TLS with the type of a record.
fn answers_plain_text(broker: SocketAddr) -> Result<bool> {
    let (mut stream, mut first) = (Conn::open(broker)?.stream, [0]);
    stream.write_all(&frame(18, 0, 1, &Body::new()))?;
    Ok(stream.read_exact(&mut first).is_ok() && first == [0])
}

#[test]
fn each_client_is_told_the_addresses_of_its_listener() -> Result<()> {
    let ca = Authority::new()?;
    let in_three_days = Duration::from_millis(clock::unix_ms().unsigned_abs()) + Duration::from_hours(72);
    let outer = ca.issue("outer", |params| params.not_after = date_time_ymd(1970, 1, 1) + in_three_days)?;
    fs::remove_file(outer.join("ca.crt"))?;
    let settings = [
        ("sasl.enabled.mechanisms", "SCRAM-SHA-512"),
        ("semel.open.listeners", "INNER,MAPPED,GRPC"),
        ("listener.name.outer.semel.tls.dir", &*outer.to_string_lossy()),
        ("listener.security.protocol.map", "INNER:PLAINTEXT,OUTER:SASL_SSL,MAPPED:PLAINTEXT"),
        ("offsets.topic.num.partitions", "3"),
        ("group.initial.rebalance.delay.ms", "0"),
    ];
    let mut cluster = Cluster::planned(Programs::default(), [1, 3, 1], &settings)?;
    for index in 0..2 {
        let listeners = ("listeners", "INNER://127.0.0.1:0,OUTER://127.0.0.1:0,MAPPED://127.0.0.1:0");
        cluster.set_file(
            Node::Broker(index),
            &[listeners, ("advertised.listeners", "MAPPED://b{id}.invalid:{100+id}")],
        );
    }
    cluster.set_file(Node::Broker(2), &[("listeners", "INNER://127.0.0.1:0,OUTER://127.0.0.1:0")]);
    cluster.start_nodes(&cluster.nodes())?;
    cluster.create_topic("t", 3, 3)?;
    let password = ca.write("password", "pencil")?;
    semel(cluster.grpc_of(0), &format!("user set alice --password-file {password}"))?.ok()?;

    let inner: Vec<_> = cluster.addresses().iter().map(ToString::to_string).collect();
    for broker in cluster.addresses() {
        wait::until("the inner addresses", LIMIT, || Ok((told(broker)? == inner).then_some(())))?;
    }
    let mapped = told(ready_address(&cluster, Node::Broker(0), "kafka-mapped")?)?;
    ensure!(mapped == ["b1.invalid:101", "b2.invalid:102"], "the third has no such listener: {mapped:?}");

    let outer = (0..3).map(|index| ready_address(&cluster, Node::Broker(index), "kafka-outer"));
    let outer = outer.collect::<Result<Vec<_>>>()?;
    ensure!(!answers_plain_text(outer[0])?, "it has answered plain text");
    let login = format!(
        "-Xsecurity.protocol=SASL_SSL -Xssl.ca.location={}/ca.crt -Xsasl.mechanism=SCRAM-SHA-512 -Xsasl.username=alice -Xsasl.password=pencil",
        ca.bare().display()
    );
    let listed = librdkafka(outer[0], &format!("{login} -L"))?.ok()?;
    ensure!(outer.iter().all(|one| listed.contains(&one.to_string())), "{listed}");
    // Each partition has another leader, and the group is found through the listener too.
    let line = ca.write("line", "from outside\n")?;
    for partition in 0..3 {
        librdkafka(outer[0], &format!("{login} -P -t t -p {partition} -l {line}"))?.ok()?;
    }
    let read = librdkafka(outer[1], &format!("{login} -Xauto.offset.reset=earliest -c 3 -G g t"))?.ok()?;
    ensure!(read == "from outside\n".repeat(3), "{read}");
    ensure!(librdkafka(cluster.kafka(), "-C -t t -c 3")?.ok()? == read);

    let health = semel(cluster.grpc_of(0), "--output json cluster health")?.stdout;
    ensure!(health.contains("certificate_expiring") && health.contains("outer/tls.crt"), "{health}");
    cluster.stop()
}

#[test]
fn the_limit_of_connections_is_for_all_listeners_together() -> Result<()> {
    let map = "listener.security.protocol.map=A:PLAINTEXT,B_2:PLAINTEXT";
    let mut node =
        Dev::set(&["listeners=A://127.0.0.1:0,B_2://127.0.0.1:0", map, "max.connections.per.ip=1"])?;
    let log = fs::read_to_string(node.scratch().join("node.log"))?;
    let second: SocketAddr = log
        .split_once(" kafka-b_2=")
        .and_then(|(_, rest)| rest.lines().next())
        .unwrap_or_default()
        .parse()?;
    let mut first = Conn::open(node.kafka())?;
    first.api_versions()?;
    ensure!(told(second).is_err());
    drop(first);
    wait::until("the freed place", LIMIT, || {
        Ok(told(second).ok().filter(|told| *told == [second.to_string()]))
    })?;
    node.stop()
}

#[test]
fn listeners_that_were_once_passed_over_open_no_plain_port() -> Result<()> {
    let ca = Authority::new()?;
    let tls = format!("--tls-dir={}", ca.issue("node", |_| ())?.display());
    let mut node = Dev::start_with(&[&tls, "--set=listeners=PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0"])?;
    let log = fs::read_to_string(node.scratch().join("node.log"))?;
    ensure!(
        log.contains("is not opened") && !log.contains(" kafka-") && !answers_plain_text(node.kafka())?,
        "{log}"
    );
    node.stop()
}
