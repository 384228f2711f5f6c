//! Idempotency keys outlast their records, on every replica that may come to lead. Power cuts are in `power`.

use std::fs;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use semel_kafka_wire::ErrorCode as E;
use semel_tests::batch::Batch;
use semel_tests::cluster::Cluster;
use semel_tests::load::keyed::KEYS_ON;
use semel_tests::routed::{Place, Routed};
use semel_tests::typed::Client;
use semel_tests::wire::Conn;
use semel_tests::{clock, disk, wait};

const LIMIT: Duration = Duration::from_secs(90);
/// The cleaner and retention look often.
const OFTEN: &[(&str, &str)] = &[
    ("log.cleaner.backoff.ms", "50"),
    ("log.retention.check.interval.ms", "50"),
    ("log.initial.task.delay.ms", "0"),
];

/// A topic of one partition, and the orders `first..sent` that it has acknowledged. All have one record key.
struct Orders {
    topic: &'static str,
    client: Routed,
    first: u32,
    sent: u32,
}

impl Orders {
    fn create(cluster: &Cluster, topic: &'static str, options: &str) -> Result<Self> {
        semel(cluster, &format!("topic create {topic} {options}"))?;
        Ok(Self { topic, client: Routed::new(cluster.addresses(), LIMIT), first: 0, sent: 0 })
    }

    fn ask<T>(&mut self, request: impl FnMut(&mut Client) -> Result<(E, T)>) -> Result<T> {
        let (leader, began) = (Place::Leader(self.topic.to_owned(), 0), clock::now());
        let answer = self.client.ask(&leader, || began.elapsed() < LIMIT, request);
        answer.map_err(|refusal| anyhow!("{}: {refusal:?}", self.topic))
    }

    fn produce(&mut self, orders: Range<u32>, value: &str) -> Result<()> {
        let (topic, keys): (_, Vec<_>) = (self.topic, orders.map(|order| format!("order-{order}")).collect());
        for keys in keys.chunks(5000) {
            let record = (Some(&b"shop"[..]), Some(value.as_bytes()));
            let records = keys.iter().map(|key| (record, vec![("idempotency-key", Some(key.as_bytes()))]));
            let batch = Batch::with_headers(clock::unix_ms(), &records.collect::<Vec<_>>());
            self.ask(|client| client.produce_batch(9, None, topic, 0, &batch))?;
        }
        Ok(())
    }

    fn add(&mut self, count: u32) -> Result<()> {
        self.sent += count;
        self.produce(self.sent - count..self.sent, "new")
    }

    /// Each new order takes one offset, and a batch that has only duplicates none.
    fn check_known(&mut self, when: &str) -> Result<()> {
        self.produce(self.first..self.sent, "new").with_context(|| when.to_owned())?;
        let reused = self
            .produce(self.first..self.first + 1, "changed")
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default();
        ensure!(reused.contains("InvalidRecord"), "{when}: a key was taken with other content: {reused}");
        self.add(1)?;
        let (topic, sent) = (self.topic, self.sent);
        let end = self.ask(|client| Ok((E::None, client.latest(topic, 0, 0)?)))?;
        ensure!(end == i64::from(sent), "{when}: {topic} has stored {end} records of {sent} orders");
        Ok(())
    }

    fn delete_all(&mut self) -> Result<()> {
        let topic = self.topic;
        let start = self.ask(|client| client.delete_before(topic, 0, -1))?;
        ensure!(start == i64::from(self.sent), "{topic} starts at {start}");
        Ok(())
    }

    /// Adds orders, so that segments roll, until the leader no longer has the record of any earlier one.
    fn await_removal(&mut self, leader: SocketAddr) -> Result<()> {
        let earlier = i64::from(self.sent);
        wait::until(format!("the records of {} to go", self.topic), LIMIT, || {
            self.add(1)?;
            let start = Conn::open(leader)?.list_offset(self.topic, 0, -2)?.2;
            let (code, read) = Client::open(leader)?.fetch_values(self.topic, 0, start)?;
            Ok((code == E::None && read.records.first().is_none_or(|(at, _)| *at >= earlier)).then_some(()))
        })
    }

    /// Leaves the partition to this broker alone, by its index.
    fn move_to(&self, cluster: &Cluster, broker: usize) -> Result<()> {
        semel(cluster, &format!("topic reassign --yes {} -p 0 --replicas {}", self.topic, broker + 1))?;
        wait::until(format!("the move of {}", self.topic), LIMIT, || {
            let replicas = &cluster.partitions(self.topic)?[0]["replicas"];
            Ok((*replicas == serde_json::json!([broker + 1])).then_some(()))
        })
    }
}

fn semel(cluster: &Cluster, words: &str) -> Result<String> {
    cluster.semel(30, &words.split(' ').collect::<Vec<_>>())?.ok()
}

/// Broker 2 is away while the records go, and broker 3 never had any.
#[test]
fn replicas_that_never_saw_the_records_know_their_keys() -> Result<()> {
    let mut cluster = Cluster::of(1, 3, OFTEN)?;
    let create = |topic, settings: &str| {
        Orders::create(
            &cluster,
            topic,
            &format!("--assign 0=1,2 --set min.insync.replicas=1 --set {KEYS_ON}{settings}"),
        )
    };
    let mut topics = [
        create("deleted", "")?,
        create("retained", " --set segment.ms=1 --set retention.ms=1")?,
        create(
            "compacted",
            " --set segment.ms=1 --set cleanup.policy=compact --set min.cleanable.dirty.ratio=0",
        )?,
    ];
    topics.iter_mut().try_for_each(|orders| orders.add(100))?;
    cluster.stop_broker(1)?;
    topics.iter_mut().try_for_each(|orders| orders.add(100))?;
    topics[0].delete_all()?;
    topics[1..].iter_mut().try_for_each(|orders| orders.await_removal(cluster.kafka_of(0)))?;
    cluster.start_broker(1)?;
    for (broker, when) in [(1, "at a follower that was away"), (2, "at a new replica")] {
        topics.iter().try_for_each(|orders| orders.move_to(&cluster, broker))?;
        topics.iter_mut().try_for_each(|orders| orders.check_known(when))?;
    }
    cluster.kill_broker(2)?;
    cluster.start_broker(2)?;
    topics.iter_mut().try_for_each(|orders| orders.check_known("after a kill of the only replica"))?;
    cluster.stop()
}

/// The snapshot has several chunks.
#[test]
fn a_replica_that_lost_its_disk_or_has_damage_gets_the_keys_back() -> Result<()> {
    let mut cluster = Cluster::of(1, 2, &[])?;
    let mut orders = Orders::create(&cluster, "t", "--assign 0=1,2 --set min.insync.replicas=1")?;
    // Keys are turned on while both replicas run.
    let (name, value) = KEYS_ON.split_once('=').context("a setting")?;
    Client::open(cluster.kafka())?.set_configs(2, "t", &[(name, value)])?;
    wait::until("keys to be checked", LIMIT, || {
        orders.add(1)?;
        let last = orders.sent - 1..orders.sent;
        orders.produce(last, "new")?;
        let end = orders.ask(|client| Ok((E::None, client.latest("t", 0, 0)?)))?;
        let is_checked = end == i64::from(orders.sent);
        orders.sent = u32::try_from(end)?;
        Ok(is_checked.then_some(()))
    })?;
    orders.first = orders.sent;
    orders.add(60_000)?;
    orders.delete_all()?;
    cluster.kill_broker(1)?;
    fs::remove_dir_all(cluster.path("b2"))?;
    cluster.await_in_sync("t", 1)?;
    cluster.start_broker(1)?;
    cluster.await_in_sync("t", 2)?;
    cluster.stop_broker(0)?;
    orders.check_known("after the loss of a disk")?;

    for run in disk::files(&cluster.path("b1/t-0"), "keys")? {
        let mut bytes = fs::read(&run)?;
        bytes.iter_mut().step_by(1000).for_each(|byte| *byte ^= 1);
        fs::write(&run, bytes)?;
    }
    let copies =
        |log| anyhow::Ok(fs::read_to_string(log)?.matches("copied the leader's idempotency keys").count());
    let before = copies(cluster.path("b1.log"))?;
    cluster.start_broker(0)?;
    wait::until(
        "a copy of the keys",
        LIMIT,
        || Ok((copies(cluster.path("b1.log"))? > before).then_some(())),
    )?;
    orders.move_to(&cluster, 0)?;
    orders.check_known("after damage")?;
    cluster.stop()
}
