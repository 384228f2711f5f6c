//! Dead letters of share groups (KIP-1191): a record that is given up is in the dead-letter topic before it is archived.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_record::{Batches, DecodeLimits, Record};
use semel_tests::batch::Batch;
use semel_tests::cluster::{Cluster, Kind, Node};
use semel_tests::node::Dev;
use semel_tests::typed::Client;
use semel_tests::wire::{Conn, LIMIT};
use semel_tests::{clock, http, wait};

use crate::shares::{ACCEPT, GROUP, RELEASE, Worker, write};

pub(crate) const REJECT: i8 = 3;
pub(crate) const DLQ: &str = "dlq.t";
pub(crate) const TOPIC: (&str, &str) = ("errors.deadletterqueue.topic.name", DLQ);
pub(crate) const COPIES: (&str, &str) = ("errors.deadletterqueue.copy.record.enable", "true");
pub(crate) const EARLIEST: (&str, &str) = ("share.auto.offset.reset", "earliest");
const ENABLED: (&str, &str) = ("errors.deadletterqueue.group.enable", "true");

/// A node with the topic `t`, and these settings for the group.
fn start(node: &[&str], partitions: i32, group: &[(&str, &str)]) -> Result<(Dev, Client)> {
    let node = Dev::set(&[&["offsets.topic.num.partitions=1"], node].concat())?;
    Conn::open(node.kafka())?.create_topic("t", partitions, &[])?;
    let mut client = Client::open(node.kafka())?;
    client.set_configs(32, GROUP, &[group, &[EARLIEST]].concat())?;
    Ok((node, client))
}

fn semel(node: &Dev, words: &str) -> Result<String> {
    node.semel(words)?.ok()
}

fn health(node: &Dev) -> Result<String> {
    Ok(node.semel("cluster health")?.stdout)
}

fn read(leader: SocketAddr, topic: &str, partition: i32) -> Result<Vec<Record>> {
    let mut records = Vec::new();
    for batch in Batches::new(Conn::open(leader)?.read_all(topic, partition)?.into()) {
        records.extend(batch?.records(&DecodeLimits::default())?.collect::<Result<Vec<_>, _>>()?);
    }
    Ok(records)
}

/// Waits for at least so many letters in a partition, which need not exist yet.
fn letters(leader: SocketAddr, (topic, partition): (&str, i32), count: usize) -> Result<Vec<Record>> {
    wait::until(format!("{count} letters in {topic}"), LIMIT, || {
        Ok(read(leader, topic, partition).ok().filter(|letters| letters.len() >= count))
    })
}

fn text(bytes: Option<&[u8]>) -> String {
    bytes.map_or_else(|| "null".to_owned(), |bytes| String::from_utf8_lossy(bytes).into_owned())
}

/// The value, and those of Kafka's headers in their order.
fn show(letter: &Record) -> String {
    let headers = letter.headers.iter().filter_map(|header| {
        Some(format!(
            " {}={}",
            text(Some(header.key.strip_prefix(b"__dlq.errors.")?)),
            text(header.value.as_deref())
        ))
    });
    text(letter.value.as_deref()) + &headers.collect::<String>()
}

fn offsets(letters: &[Record]) -> Result<Vec<i64>> {
    let offset = |letter: &Record| {
        let header =
            letter.headers.iter().find(|header| header.key == "__dlq.errors.offset").context("an offset")?;
        Ok(text(header.value.as_deref()).parse()?)
    };
    letters.iter().map(offset).collect()
}

/// The group's start offset in `t-0`, as its coordinator has it; `None` while that does not answer.
fn start_offset(client: &mut Client) -> Result<Option<i64>> {
    use m::describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup as Group;
    let groups = vec![Group { group_id: GROUP.into(), topics: None }];
    let response = client.ask(1, m::DescribeShareGroupOffsetsRequest { groups })?;
    Ok(response.groups[0].topics.first().map(|topic| topic.partitions[0].start_offset))
}

fn await_start(client: &mut Client, offset: i64) -> Result<()> {
    wait::until(format!("the start offset {offset}"), LIMIT, || {
        Ok((start_offset(client)? == Some(offset)).then_some(()))
    })
}

/// The group's `semel_share_dead_letter` and this suffix; 0 without a series.
pub(crate) fn metric(node: SocketAddr, suffix: &str) -> f64 {
    http::metric(node, &format!("semel_share_dead_letter{suffix}{{group=\"{GROUP}\"}}")).unwrap_or(0.0)
}

/// Ends when an attempt has failed since the call, with so many records waiting.
pub(crate) fn await_failure(node: SocketAddr, waiting: u32) -> Result<()> {
    let before = metric(node, "_failures_total");
    wait::until(format!("a failure with {waiting} waiting"), LIMIT, || {
        Ok((metric(node, "_failures_total") > before && metric(node, "s_waiting") == f64::from(waiting))
            .then_some(()))
    })
}

fn reject(worker: &mut Worker, offsets: std::ops::Range<i64>) -> Result<()> {
    let taken = worker.take(offsets.clone().count().try_into()?)?;
    ensure!(taken.iter().map(|(at, _)| *at).eq(offsets.clone()), "{taken:?}");
    ensure!(worker.say(&offsets.map(|at| (at, REJECT)).collect::<Vec<_>>())? == E::None);
    Ok(())
}

#[test]
fn rejected_and_overdelivered_records_get_letters() -> Result<()> {
    let group = [
        ("errors.deadletterqueue.topic.name", DLQ),
        ("share.delivery.count.limit", "2"),
        (COPIES.0, "false"),
    ];
    let (mut node, mut client) = start(&[], 4, &group)?;
    Conn::open(node.kafka())?.create_topic(DLQ, 2, &[ENABLED])?;
    let batch = Batch::of(clock::unix_ms(), &[(Some(&b"k"[..]), Some(&b"job"[..])); 4]);
    ensure!(client.produce_batch(9, None, "t", 3, &batch)?.0 == E::None);
    let mut worker = Worker::join("a", node.kafka())?;
    worker.partition = 3;
    ensure!(worker.take(4)?.len() == 4);
    ensure!(worker.say(&[(0, ACCEPT), (1, REJECT), (2, RELEASE), (3, RELEASE)])? == E::None);
    letters(node.kafka(), (DLQ, 1), 1)?;

    client.set_configs(32, GROUP, &[("errors.deadletterqueue.copy.record.enable", "true")])?;
    ensure!(worker.take(1)? == [(2, 2)]);
    ensure!(worker.say(&[(2, RELEASE)])? == E::None);
    letters(node.kafka(), (DLQ, 1), 2)?;
    ensure!(worker.take(1)? == [(3, 2)]);
    // Its member dies of the last one.
    drop(worker);
    let found = letters(node.kafka(), (DLQ, 1), 3)?;
    let exceeded = "delivery.count=2 message=Offset delivery count exceeded the threshold.";
    let expected = [
        "null topic=t partition=3 offset=1 group=workers delivery.count=1 message=Offset rejected by client."
            .to_owned(),
        format!("job topic=t partition=3 offset=2 group=workers {exceeded}"),
        format!("job topic=t partition=3 offset=3 group=workers {exceeded}"),
    ];
    ensure!(found.iter().map(show).eq(expected), "{found:?}");
    ensure!(found.iter().map(|letter| text(letter.key.as_deref())).eq(["null", "k", "k"]));
    node.stop()
}

#[test]
fn semel_writes_the_letter_of_a_damaged_record_without_its_content() -> Result<()> {
    let (mut node, mut client) = start(&[], 1, &[TOPIC, COPIES])?;
    Conn::open(node.kafka())?.create_topic(DLQ, 1, &[ENABLED])?;
    let batch = Batch::of(clock::unix_ms(), &[(None, Some(b"job"))]);
    for _ in 0..3 {
        ensure!(client.produce_batch(9, None, "t", 0, &batch)?.0 == E::None);
    }
    let mut worker = Worker::join("a", node.kafka())?;
    ensure!(worker.take(3)?.len() == 3);
    let in_second = 2 * batch.encode().len() as u64 - 2;
    crate::rot::flip_in_tail(node.addresses().http, &node.partition_dir("t", 0)?, in_second)?;
    ensure!(worker.say(&[(0, REJECT), (1, REJECT), (2, REJECT)])? == E::None);
    let found = letters(node.kafka(), (DLQ, 0), 3)?;
    ensure!(found.iter().map(|letter| text(letter.value.as_deref())).eq(["job", "null", "job"]), "{found:?}");
    node.stop()
}

#[test]
fn semel_keeps_records_until_their_topic_takes_letters_also_through_a_kill() -> Result<()> {
    let (mut node, mut client) = start(&[], 1, &[TOPIC, COPIES])?;
    write(&mut client, 6)?;
    reject(&mut Worker::join("a", node.kafka())?, 0..3)?;
    await_failure(node.addresses().http, 3)?;
    wait::until("the cause of ill health", LIMIT, || {
        let causes = health(&node)?;
        let said = ["dead_letters_wait", GROUP, "t-0", "(3 waiting)", "does not exist"];
        Ok(said.iter().all(|words| causes.contains(words)).then_some(()))
    })?;
    Conn::open(node.kafka())?.create_topic(DLQ, 1, &[])?;
    await_failure(node.addresses().http, 3)?;

    // No member comes afterwards, and the first record is deleted meanwhile.
    node.kill()?;
    node.launch()?;
    let (mut client, http) = (Client::open(node.kafka())?, node.addresses().http);
    await_failure(http, 3)?;
    ensure!(start_offset(&mut client)? == Some(0) && read(node.kafka(), DLQ, 0)?.is_empty());
    ensure!(client.delete_before("t", 0, 1)?.0 == E::None);
    let compacted = [("errors.deadletterqueue.group.enable", "true"), ("cleanup.policy", "compact,delete")];
    client.set_configs(2, DLQ, &compacted)?;
    wait::for_text("would lose dead-letter records", LIMIT, || Ok(node.process()?.tail()))?;
    client.set_configs(2, DLQ, &[("cleanup.policy", "delete")])?;
    await_start(&mut client, 3)?;
    let found = read(node.kafka(), DLQ, 0)?;
    ensure!(offsets(&found)? == [0, 1, 2]);
    ensure!(found.iter().map(|letter| text(letter.value.as_deref())).eq(["null", "job", "job"]));
    ensure!(
        ["s_total", "s_without_copy_total", "s_waiting"].map(|name| metric(http, name)) == [3.0, 1.0, 0.0]
    );
    ensure!(health(&node).is_ok_and(|causes| !causes.is_empty() && !causes.contains("dead_letters_wait")));

    // Who takes the setting away gives up the letters that wait.
    Conn::open(node.kafka())?.delete_topic(DLQ)?;
    reject(&mut Worker::join("b", node.kafka())?, 3..6)?;
    await_failure(http, 3)?;
    client.set_configs(32, GROUP, &[(TOPIC.0, "")])?;
    await_start(&mut client, 6)?;
    node.stop()
}

#[test]
fn semel_checks_the_name_and_the_feature_and_creates_the_topic_if_it_may() -> Result<()> {
    let node =
        ["errors.deadletterqueue.topic.name.prefix=dead-", "group.share.min.record.lock.duration.ms=1000"];
    let (mut node, mut client) =
        start(&node, 1, &[("share.delivery.count.limit", "2"), ("share.record.lock.duration.ms", "1000")])?;
    let refusal = |client: &mut Client, name| {
        Some(client.set_configs(32, GROUP, &[(TOPIC.0, name)]).err()?.to_string())
    };
    ensure!(
        refusal(&mut client, DLQ).is_some_and(|why| why.contains("must begin with") && why.contains("dead-"))
    );
    semel(
        &node,
        "config set errors.deadletterqueue.topic.name.prefix= errors.deadletterqueue.auto.create.topics.enable=true",
    )?;
    ensure!(
        refusal(&mut client, "__consumer_offsets").is_some_and(|why| why.contains("must not begin with __"))
    );
    semel(&node, "cluster features --set share.version=1 --allow-downgrade --yes")?;
    ensure!(refusal(&mut client, "any").is_some_and(|why| why.contains("needs share.version 2")));
    semel(&node, "cluster features --set share.version=2 --yes")?;

    // The topic is named while the record is out for the last time, and its lock runs out.
    write(&mut client, 1)?;
    let mut worker = Worker::join("a", node.kafka())?;
    ensure!(worker.take(1)? == [(0, 1)]);
    worker.say(&[(0, RELEASE)])?;
    client.set_configs(32, GROUP, &[(TOPIC.0, "any")])?;
    ensure!(worker.take(1)? == [(0, 2)]);
    ensure!(offsets(&letters(node.kafka(), ("any", 0), 1)?)? == [0]);
    await_start(&mut client, 1)?;
    node.stop()
}

#[test]
fn semel_fits_letters_into_their_topic_and_replays_those_with_a_copy() -> Result<()> {
    let (mut node, mut client) = start(&[], 1, &[TOPIC, COPIES])?;
    let small = [ENABLED, ("max.message.bytes", "1000"), ("semel.idempotency.keys", "true")];
    Conn::open(node.kafka())?.create_topic(DLQ, 1, &small)?;
    let headers = vec![("trace", Some(&b"7"[..])), ("idempotency-key", Some(&b"same"[..]))];
    let mut records = vec![((None, Some(&b"job"[..])), headers); 20];
    records[4].0.1 = Some(&[b'x'; 2000]);
    ensure!(
        client.produce_batch(9, None, "t", 0, &Batch::with_headers(clock::unix_ms(), &records))?.0 == E::None
    );
    reject(&mut Worker::join("a", node.kafka())?, 0..20)?;
    await_start(&mut client, 20)?;
    let found = read(node.kafka(), DLQ, 0)?;
    ensure!(offsets(&found)?.into_iter().eq(0..20));
    ensure!(found.iter().enumerate().all(|(at, letter)| letter.value.is_none() == (at == 4)));

    let listed = semel(&node, "dlq list dlq.t")?;
    ensure!(listed.contains("Offset rejected by client."), "{listed}");
    let replayed: serde_json::Value = serde_json::from_str(&semel(&node, "dlq replay dlq.t --output json")?)?;
    ensure!(replayed["put_back"] == 19 && replayed["without_copy"] == 1, "{replayed}");
    let again = letters(node.kafka(), ("t", 0), 39)?;
    ensure!(
        (&again[20].value, &again[20].headers) == (&again[0].value, &again[0].headers),
        "{:?}",
        again[20]
    );
    node.stop()
}

/// The source's leader writes letters while the coordinator is dead, and dies before it can store that. The next one writes them again.
#[test]
fn semel_writes_each_letter_once_through_kills_of_brokers_and_the_coordinator() -> Result<()> {
    let mut cluster = Cluster::of(1, 3, &[("offsets.topic.num.partitions", "1")])?;
    let coordinator = cluster.add(Kind::Group)?;
    cluster.create_topic("t", 1, 3)?;
    let leader = cluster.leader_of("t", 0)?;
    let other = (leader + 1) % 3;
    let (assignment, enabled) = (format!("0={}", other + 1), format!("{}=true", ENABLED.0));
    let create = ["topic", "create", DLQ, "--assign", &assignment, "--set", &enabled];
    cluster.semel(30, &create)?.ok()?;
    ensure!(cluster.leader_of(DLQ, 0)? == other);
    let mut client = Client::open(cluster.kafka_of(leader))?;
    client.set_configs(32, GROUP, &[TOPIC, COPIES, EARLIEST])?;
    write(&mut client, 30)?;
    let mut worker = Worker::join("a", cluster.kafka_of(leader))?;
    reject(&mut worker, 0..10)?;
    await_start(&mut client, 10)?;

    cluster.kill_broker(other)?;
    reject(&mut worker, 10..20)?;
    await_failure(cluster.http_of(Node::Broker(leader)), 10)?;
    ensure!(start_offset(&mut client)? == Some(10));
    cluster.kill(coordinator)?;
    cluster.start_broker(other)?;
    letters(cluster.kafka_of(other), (DLQ, 0), 20)?;
    cluster.await_in_sync("t", 3)?;
    cluster.kill_broker(leader)?;
    cluster.revive(coordinator)?;

    let next = wait::until("another leader", LIMIT, || {
        Ok(cluster.leader_of("t", 0).ok().filter(|new| *new != leader))
    })?;
    let mut client = Client::open(cluster.kafka_of(next))?;
    await_start(&mut client, 20)?;
    reject(&mut Worker::join("b", cluster.kafka_of(next))?, 20..30)?;
    await_start(&mut client, 30)?;
    let found = offsets(&read(cluster.kafka_of(other), DLQ, 0)?)?;
    ensure!(found.iter().copied().eq(0..30), "{found:?}");
    cluster.stop()
}

/// More queues wait for the leader that hangs than a broker has batches in flight. Each attempt lasts 11 s before it fails.
#[test]
fn long_semel_writes_letters_to_one_leader_while_another_hangs() -> Result<()> {
    const PARTITIONS: i32 = 70;
    let settings = [
        ("offsets.topic.num.partitions", "1"),
        ("offsets.topic.replication.factor", "1"),
        ("broker.session.timeout.ms", "60000"),
    ];
    let mut cluster = Cluster::of(1, 2, &settings)?;
    cluster.add(Kind::Group)?;
    let find = m::FindCoordinatorRequest { key: GROUP.into(), ..Default::default() };
    Client::open(cluster.kafka())?.ask(3, find)?;
    cluster.await_in_sync("__consumer_offsets", 1)?;
    let home = cluster.leader_of("__consumer_offsets", 0)?;
    let (own, other, kafka) = (home + 1, 2 - home, cluster.kafka_of(home));
    let places: Vec<_> = (0..PARTITIONS).map(|partition| format!("--assign {partition}={own}")).collect();
    for topic in [
        format!("t {}", places.join(" ")),
        format!("{DLQ} --assign 0={other} --assign 1={own} --set {}=true", ENABLED.0),
    ] {
        cluster.semel(30, &format!("topic create {topic}").split(' ').collect::<Vec<_>>())?.ok()?;
    }
    Conn::open(kafka)?.await_topic("t", PARTITIONS)?;
    let mut client = Client::open(kafka)?;
    client.set_configs(32, GROUP, &[TOPIC, EARLIEST, ("share.record.lock.duration.ms", "60000")])?;
    let job = Batch::of(clock::unix_ms(), &[(None, Some(b"job"))]);
    let mut workers = Vec::new();
    for partition in (0..PARTITIONS).step_by(2).chain([1]) {
        ensure!(client.produce_batch(9, None, "t", partition, &job)?.0 == E::None);
        let mut worker = Worker::join(format!("w{partition}").leak(), kafka)?;
        worker.partition = partition;
        worker.take(1)?;
        workers.push(worker);
    }

    cluster.broker(other - 1)?.pause()?;
    for worker in &mut workers {
        ensure!(worker.say(&[(0, REJECT)])? == E::None);
    }
    letters(kafka, (DLQ, 1), 1)?;
    let http = cluster.http_of(Node::Broker(home));
    ensure!(
        metric(http, "s_waiting") >= 32.0 && metric(http, "_failures_total") < 1.0,
        "it waited for a timeout"
    );
    cluster.broker(other - 1)?.resume()?;
    letters(cluster.kafka_of(other - 1), (DLQ, 0), workers.len() - 1)?;
    cluster.stop()
}
