//! Share groups (KIP-932): each record goes to one member, comes back if that one fails, and never comes back once it was accepted.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::messages::share_fetch::{
    AcknowledgementBatch, FetchPartition, FetchTopic, PartitionData,
};
use semel_kafka_wire::{ErrorCode as E, Records, messages as m};
use semel_model::TopicId;
use semel_tests::batch::{Batch, batches};
use semel_tests::cluster::{Cluster, Kind};
use semel_tests::node::Dev;
use semel_tests::routed::{Place, Routed};
use semel_tests::tools::{self, kafka_tool};
use semel_tests::typed::Client;
use semel_tests::wire::{self, Conn};
use semel_tests::{clock, requests, wait};

pub(crate) const GROUP: &str = "workers";
pub(crate) const ACCEPT: i8 = 1;
pub(crate) const RELEASE: i8 = 2;

/// A member that reads one partition of `t`: 0, unless a test says otherwise.
pub(crate) struct Worker {
    name: &'static str,
    client: Client,
    topic_id: TopicId,
    epoch: i32,
    patience_ms: i32,
    pub(crate) partition: i32,
}

impl Worker {
    pub(crate) fn joining(name: &'static str) -> m::ShareGroupHeartbeatRequest {
        requests::join_share_group(GROUP, name, "t")
    }

    pub(crate) fn join(name: &'static str, leader: SocketAddr) -> Result<Self> {
        let (mut routed, began) = (Routed::new(vec![leader], wire::LIMIT), clock::now());
        let joined = routed.ask(
            &Place::Group(GROUP.into()),
            || began.elapsed() < wire::LIMIT,
            |client| Ok((client.ask(1, Self::joining(name))?.error_code, ())),
        );
        ensure!(joined.is_ok(), "{joined:?}");
        Self::on(name, Client::open(leader)?)
    }

    /// One that has joined, on a connection to the leader.
    pub(crate) fn on(name: &'static str, mut client: Client) -> Result<Self> {
        Ok(Self { name, topic_id: client.topic_id("t")?, client, epoch: 0, patience_ms: 200, partition: 0 })
    }

    /// Says this of these offsets, and asks for so many records.
    fn ask(&mut self, said: &[(i64, i8)], max_records: i32) -> Result<PartitionData> {
        let said = said.iter().map(|(at, kind)| AcknowledgementBatch {
            first_offset: *at,
            last_offset: *at,
            acknowledge_types: vec![*kind],
        });
        let partitions =
            vec![FetchPartition { partition_index: self.partition, acknowledgement_batches: said.collect() }];
        let request = m::ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.name.into()),
            share_session_epoch: self.epoch,
            max_wait_ms: self.patience_ms,
            max_records,
            share_acquire_mode: 1,
            topics: vec![FetchTopic { topic_id: self.topic_id, partitions }],
            ..Default::default()
        };
        let answer = self.client.ask(2, request)?;
        ensure!(answer.error_code == E::None, "{answer:?}");
        self.epoch += 1;
        Ok(answer.responses.into_iter().flat_map(|topic| topic.partitions).next().unwrap_or_default())
    }

    pub(crate) fn say(&mut self, said: &[(i64, i8)]) -> Result<E> {
        Ok(self.ask(said, 0)?.acknowledge_error_code)
    }

    /// Waits for records: their offsets, each with how often it was delivered.
    pub(crate) fn take(&mut self, max_records: i32) -> Result<Vec<(i64, i16)>> {
        let data = wait::until(format!("records for {}", self.name), wire::LIMIT, || {
            Ok(Some(self.ask(&[], max_records)?).filter(|data| !data.acquired_records.is_empty()))
        })?;
        let ranges = data.acquired_records.iter();
        let taken: Vec<_> = ranges
            .flat_map(|one| (one.first_offset..=one.last_offset).map(|at| (at, one.delivery_count)))
            .collect();
        let Records::Bytes(bytes) = &data.records else { anyhow::bail!("no records") };
        let there: BTreeSet<i64> =
            batches(bytes).flat_map(|batch| (batch.base_offset..).take(batch.values().count())).collect();
        ensure!(taken.iter().all(|(at, _)| there.contains(at)), "{taken:?} are not all in {there:?}");
        Ok(taken)
    }
}

pub(crate) fn write(client: &mut Client, count: usize) -> Result<()> {
    let batch = Batch::of(clock::unix_ms(), &vec![(None, Some(&b"job"[..])); count]);
    ensure!(client.produce_batch(9, None, "t", 0, &batch)?.0 == E::None);
    Ok(())
}

fn node(settings: &[(&str, &str)]) -> Result<(Dev, Client)> {
    let node = Dev::set(&["group.share.record.lock.duration.ms=60000"])?;
    Conn::open(node.kafka())?.create_topic("t", 1, &[])?;
    let mut client = Client::open(node.kafka())?;
    client.set_configs(32, GROUP, &[settings, &[("share.auto.offset.reset", "earliest")]].concat())?;
    Ok((node, client))
}

#[test]
fn who_finds_no_session_free_gets_the_next_that_ends() -> Result<()> {
    let node = Dev::set(&["group.share.max.share.sessions=1"])?;
    Conn::open(node.kafka())?.create_topic("t", 1, &[])?;
    let (mut a, mut b) = (Worker::join("a", node.kafka())?, Worker::join("b", node.kafka())?);
    a.ask(&[], 0)?;
    let refused = b.ask(&[], 0).err().context("a second session")?;
    ensure!(refused.to_string().contains("ShareSessionLimitReached"), "{refused}");
    b.patience_ms = i32::try_from(wire::LIMIT.as_millis())?;
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| b.ask(&[], 0));
        // Takes its 200 ms, as there are no records.
        a.ask(&[], 1)?;
        drop(a);
        waiting.join().ok().context("panicked")?.map(drop)
    })
}

#[test]
fn records_come_back_until_somebody_accepts_them() -> Result<()> {
    let (mut node, mut client) = node(&[])?;
    write(&mut client, 3)?;
    write(&mut client, 3)?;
    let (mut a, mut b) = (Worker::join("a", node.kafka())?, Worker::join("b", node.kafka())?);
    ensure!(a.take(2)? == [(0, 1), (1, 1)]);
    ensure!(b.take(2)? == [(2, 1), (3, 1)]);
    ensure!(b.say(&[(0, ACCEPT)])? == E::InvalidRecordState);
    ensure!(a.say(&[(0, RELEASE), (1, ACCEPT)])? == E::None);
    ensure!(b.take(1)? == [(0, 2)]);
    ensure!(b.say(&[(3, ACCEPT)])? == E::None);
    ensure!(a.take(9)? == [(4, 1), (5, 1)]);
    // Long before its locks run out.
    drop(b);
    ensure!(a.take(9)? == [(0, 3), (2, 2)]);
    ensure!(a.say(&[(4, ACCEPT)])? == E::None);

    node.kill()?;
    node.launch()?;
    let (mut c, mut again) = (Worker::join("c", node.kafka())?, Vec::new());
    // One that has come back so often is handed out apart from the others.
    while again.len() < 3 {
        again.extend(c.take(9)?);
    }
    ensure!(again.iter().map(|(at, _)| *at).eq([0, 2, 5]), "{again:?}");
    node.stop()
}

/// The group reads from the latest offset, and records are in a new partition before any member hears of it.
#[test]
fn a_partition_that_is_added_is_read_from_its_start() -> Result<()> {
    let mut node = Dev::start()?;
    Conn::open(node.kafka())?.create_topic("t", 1, &[])?;
    let mut client = Client::open(node.kafka())?;
    write(&mut client, 2)?;
    client.set_configs(32, GROUP, &[("share.auto.offset.reset", "latest")])?;
    let mut a = Worker::join("a", node.kafka())?;
    ensure!(a.ask(&[], 9)?.acquired_records.is_empty());
    let topics =
        vec![m::create_partitions::CreatePartitionsTopic { name: "t".into(), count: 2, assignments: None }];
    client.ask(3, m::CreatePartitionsRequest { topics, timeout_ms: 30_000, validate_only: false })?;
    Conn::open(node.kafka())?.await_topic("t", 2)?;
    let batch = Batch::of(clock::unix_ms(), &[(None, Some(&b"job"[..])); 3]);
    ensure!(client.produce_batch(9, None, "t", 1, &batch)?.0 == E::None);
    let heartbeat = requests::join_share_group(GROUP, "a", "t");
    wait::until("the new partition to be assigned", wire::LIMIT, || {
        let assigned =
            client.ask(1, heartbeat.clone())?.assignment.into_iter().flat_map(|all| all.topic_partitions);
        Ok(assigned.flat_map(|topic| topic.partitions).find(|partition| *partition == 1))
    })?;
    ensure!(Worker { partition: 1, ..Worker::join("b", node.kafka())? }.take(9)? == [(0, 1), (1, 1), (2, 1)]);
    node.stop()
}

#[test]
fn semel_gives_a_group_that_reads_committed_records_no_others() -> Result<()> {
    let (mut node, mut client) = node(&[("share.isolation.level", "read_committed")])?;
    for (id, commits) in [("first", false), ("second", true), ("third", false)] {
        let producer = client.init_transactions(id)?;
        ensure!(client.add_partition(id, producer, "t", 0)? == E::None);
        ensure!(client.produce_in(9, id, producer, "t", 0, 0)?.0 == E::None);
        ensure!(client.end(3, id, producer, commits)?.0 == E::None);
        client.await_stable("t", 0)?;
    }
    write(&mut client, 1)?;
    let mut worker = Worker::join("a", node.kafka())?;
    let taken = worker.take(9)?;
    // Markers are at the odd offsets.
    ensure!(taken == [1, 2, 3, 5, 6].map(|at| (at, 1)), "{taken:?}");

    // A marker is not handed out alone.
    let producer = client.init_transactions("fourth")?;
    ensure!(client.produce_in(12, "fourth", producer, "t", 0, 0)?.0 == E::None);
    ensure!(client.end(5, "fourth", producer, false)?.0 == E::None);
    client.await_stable("t", 0)?;
    write(&mut client, 1)?;
    assert_eq!(worker.take(1)?, [(9, 1)]);
    node.stop()
}

#[test]
fn semel_hands_out_the_holes_of_dropped_duplicates_as_gaps() -> Result<()> {
    const GAP: i8 = 0;
    let mut node = Dev::start()?;
    let mut conn = Conn::open(node.kafka())?;
    conn.create_topic("t", 1, &[("semel.idempotency.keys", "true")])?;
    let (producer, mut client) = (conn.init_producer_id()?, Client::open(node.kafka())?);
    client.set_configs(32, GROUP, &[("share.auto.offset.reset", "earliest")])?;
    for (sequence, keys) in [(0, "a"), (1, "ab"), (3, "a"), (4, "c")] {
        let record = |key| ((None, Some(&b"job"[..])), vec![("idempotency-key", Some(key))]);
        let records: Vec<_> = keys.as_bytes().chunks(1).map(record).collect();
        let batch = Batch::with_headers(clock::unix_ms(), &records).by(producer, sequence);
        ensure!(client.produce_batch(9, None, "t", 0, &batch)?.0 == E::None);
    }
    let mut worker = Worker::join("a", node.kafka())?;
    let taken = wait::until("records", wire::LIMIT, || {
        Ok(Some(worker.ask(&[], 9)?.acquired_records).filter(|ranges| !ranges.is_empty()))
    })?;
    // As after compaction: a batch without records is passed over.
    ensure!(taken.iter().flat_map(|one| one.first_offset..=one.last_offset).eq([0, 1, 2, 4]), "{taken:?}");
    ensure!(worker.say(&[(0, ACCEPT), (1, GAP), (2, ACCEPT), (4, RELEASE)])? == E::None);
    ensure!(worker.take(9)? == [(4, 2)]);
    node.stop()
}

#[test]
fn what_was_accepted_outlives_leaders_and_coordinators() -> Result<()> {
    let mut cluster = Cluster::of(1, 3, &[])?;
    let mut coordinator = cluster.add(Kind::Group)?;
    cluster.create_topic("t", 1, 3)?;
    let mut client = Client::open(cluster.kafka_of(cluster.leader_of("t", 0)?))?;
    client.set_configs(
        32,
        GROUP,
        &[("share.auto.offset.reset", "earliest"), ("share.delivery.count.limit", "10")],
    )?;
    write(&mut client, 60)?;
    let mut accepted = BTreeSet::new();
    for round in 0..4 {
        cluster.await_in_sync("t", 3)?;
        let leader = cluster.leader_of("t", 0)?;
        let mut worker = Worker::join("a", cluster.kafka_of(leader))?;
        let taken: Vec<i64> = worker.take(20)?.into_iter().map(|(at, _)| at).collect();
        ensure!(taken.iter().copied().eq((0..60).filter(|at| !accepted.contains(at)).take(20)), "{taken:?}");
        if round % 2 == 1 {
            // The records stay this member's meanwhile.
            let next = cluster.add(Kind::Group)?;
            cluster.kill(std::mem::replace(&mut coordinator, next))?;
        }
        let said: Vec<_> = taken.iter().step_by(2).map(|at| (*at, ACCEPT)).collect();
        ensure!(worker.say(&said)? == E::None, "round {round}");
        accepted.extend(said.iter().map(|(at, _)| *at));
        cluster.kill_broker(leader)?;
        wait::until("another leader", wire::LIMIT, || {
            Ok(cluster.leader_of("t", 0).ok().filter(|new| *new != leader))
        })?;
        cluster.start_broker(leader)?;
    }
    cluster.stop()
}

/// Kafka's console consumer and `kafka-share-groups.sh`.
#[test]
fn java_tools_read_describe_and_reset() -> Result<()> {
    let (mut node, mut client) = node(&[])?;
    write(&mut client, 7)?;
    let bootstrap = node.kafka().to_string();
    let tool = |class: &str, arguments: &[&str]| {
        let arguments = [&["--bootstrap-server", &bootstrap, "--group", GROUP], arguments].concat();
        let command = kafka_tool(&format!("org.apache.kafka.tools.consumer.{class}"), &arguments);
        tools::run(command, None, Duration::from_secs(90))?.ok()
    };
    let read = || tool("ConsoleShareConsumer", &["--topic", "t", "--max-messages", "7"]);
    ensure!(read()? == "job\n".repeat(7));
    write(&mut client, 2)?;
    let described = tool("group.ShareGroupCommand", &["--describe", "--offsets"])?;
    let row: Vec<_> = described
        .lines()
        .rfind(|line| line.starts_with(GROUP))
        .context("a row")?
        .split_whitespace()
        .collect();
    ensure!(row == [GROUP, "t", "0", "7", "2"], "{described}");
    tool("group.ShareGroupCommand", &["--reset-offsets", "--topic", "t", "--to-earliest", "--execute"])?;
    ensure!(read()? == "job\n".repeat(7));
    node.stop()
}

#[test]
fn semel_passes_over_more_holes_than_a_group_may_lock() -> Result<()> {
    let mut node = Dev::start()?;
    Conn::open(node.kafka())?.create_topic("t", 1, &[("semel.idempotency.keys", "true")])?;
    let mut client = Client::open(node.kafka())?;
    client.set_configs(32, GROUP, &[("share.auto.offset.reset", "earliest")])?;
    let record = |key: &'static [u8]| ((None, Some(&b"job"[..])), vec![("idempotency-key", Some(key))]);
    for records in [vec![record(b"a")], [vec![record(b"a"); 4500], vec![record(b"b")]].concat()] {
        ensure!(
            client.produce_batch(9, None, "t", 0, &Batch::with_headers(clock::unix_ms(), &records))?.0
                == E::None
        );
    }
    client.delete_before("t", 0, 1)?;
    let mut worker = Worker::join("a", node.kafka())?;
    let first = wait::until("records", wire::LIMIT, || Ok(worker.ask(&[], 500)?.acquired_records.pop()))?;
    assert_eq!(first.last_offset, 4501);
    node.stop()
}
