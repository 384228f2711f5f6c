//! A cluster in this process that behaves like brokers where a client can see it, and misbehaves on command.
//!
//! It keeps records in memory and follows the rules a client relies on: one leader per partition, the producer
//! table's five last batches, ordered answers, resumable reads. For tests only.

mod admin;
mod fetches;
mod groups;
mod log;
mod logins;
mod transactions;
mod unused;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use semel_proto::v1::{
    self, ErrorCode, admin_service_server::AdminServiceServer,
    authentication_service_server::AuthenticationServiceServer, cluster_service_server::ClusterServiceServer,
    group_service_server::GroupServiceServer, log_service_server::LogServiceServer,
    transaction_service_server::TransactionServiceServer,
};
use semel_record::{Batch, DecodeLimits};
use tokio::{net::TcpListener, sync::watch, task::JoinHandle};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Status, service::interceptor::InterceptedService, transport::Server};

use crate::Refusal;

/// What happens to the next produce request of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The broker answers with this error and appends nothing.
    Refuse(ErrorCode),
    /// The broker appends and then breaks the stream instead of answering.
    DropAnswer,
    /// The broker breaks the stream and appends nothing.
    DropRequest,
    /// The broker appends and answers with this error.
    AppendAndRefuse(ErrorCode),
    /// The leader moves to this broker before the request is looked at.
    Move(i32),
}

/// What happens to the next administrative call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallFault {
    /// Refused with this error.
    Refuse(ErrorCode),
    /// Done, and the answer lost.
    DropAnswer,
}

/// Brokers on free ports of 127.0.0.1. Dropping it stops them.
pub struct FakeCluster {
    shared: Shared,
    tasks: Vec<JoinHandle<()>>,
}

#[derive(Clone)]
pub(crate) struct Shared {
    world: Arc<Mutex<World>>,
    changed: watch::Sender<u64>,
}

#[derive(Default)]
pub(crate) struct World {
    brokers: Vec<FakeBroker>,
    topics: BTreeMap<String, FakeTopic>,
    broker_configs: BTreeMap<String, BTreeMap<String, String>>,
    transaction_version: Option<i32>,
    metadata_version: Option<i32>,
    next_producer_id: i64,
    next_topic: u128,
    groups: BTreeMap<String, groups::FakeGroup>,
    /// What open transactions commit, by producer id.
    pending: BTreeMap<i64, Vec<v1::CommitOffsetsRequest>>,
    holders: transactions::Holders,
    /// A longer batch ends its stream. 0: none is too long.
    message_bytes_max: usize,
    call_faults: VecDeque<CallFault>,
    /// Produce requests that were looked at, retries included.
    produced: usize,
    fetches: usize,
    logins: logins::Logins,
}

pub(crate) struct FakeBroker {
    address: String,
    down: bool,
    /// Of a broker that is cut off from the others: the leader and its epoch as it knew them, by topic and partition.
    believes: Option<BTreeMap<(String, i32), (i32, i32)>>,
}

pub(crate) struct FakeTopic {
    id: String,
    configs: BTreeMap<String, String>,
    partitions: Vec<FakePartition>,
    batch_bytes_max: usize,
}

#[derive(Default)]
pub(crate) struct FakePartition {
    leader: i32,
    leader_epoch: i32,
    /// The preferred leader first. Empty: the leader alone.
    replicas: Vec<i32>,
    /// Where it goes. It is there once somebody has seen it on its way.
    moving: Option<Move>,
    log_start: i64,
    records: Vec<v1::Record>,
    producers: BTreeMap<i64, Producer>,
    /// Offsets of open transactions, by producer id.
    open: BTreeMap<i64, Vec<i64>>,
    /// Offsets that no committed reader sees.
    aborted: BTreeSet<i64>,
    faults: VecDeque<Fault>,
    /// Each entry breaks one fetch stream after that many records.
    fetch_breaks: VecDeque<usize>,
}

pub(crate) struct Move {
    to: Vec<i32>,
    seen: bool,
}

#[derive(Default)]
pub(crate) struct Producer {
    epoch: i16,
    /// Of the last five batches: first sequence, record count, first offset.
    last: VecDeque<(i32, i32, i64)>,
}

impl FakeCluster {
    pub async fn start(brokers: usize) -> Self {
        let shared = Shared { world: Arc::default(), changed: watch::Sender::new(0) };
        let mut tasks = Vec::new();
        for id in 0..brokers {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
            let address = listener.local_addr().expect("a bound address").to_string();
            shared.lock().brokers.push(FakeBroker { address, down: false, believes: None });
            let node = Node { id: id as i32, shared: shared.clone() };
            let guarded = |service| logins::Guarded(service, shared.clone());
            let log = LogServiceServer::new(node.clone()).max_decoding_message_size(64 << 20);
            let server = Server::builder()
                .add_routes(unused::routes())
                .add_service(InterceptedService::new(log, guarded("log")))
                .add_service(AdminServiceServer::with_interceptor(node.clone(), guarded("admin")))
                .add_service(GroupServiceServer::with_interceptor(node.clone(), guarded("group")))
                .add_service(TransactionServiceServer::with_interceptor(node.clone(), guarded("transaction")))
                .add_service(ClusterServiceServer::with_interceptor(node.clone(), guarded("cluster")))
                .add_service(AuthenticationServiceServer::new(node))
                .serve_with_incoming(TcpListenerStream::new(listener));
            tasks.push(tokio::spawn(async move { server.await.expect("the server runs") }));
        }
        Self { shared, tasks }
    }

    /// All brokers' addresses, by id.
    pub fn addresses(&self) -> Vec<String> {
        self.shared.lock().brokers.iter().map(|broker| broker.address.clone()).collect()
    }

    /// Partition `p` is led by broker `p % brokers`.
    pub fn create_topic(&self, name: &str, partitions: usize) {
        self.shared.lock().create_topic(name, partitions);
        self.shared.bump();
    }

    /// Gives a partition these replicas, at once; its leader stays.
    pub fn place(&self, topic: &str, partition: usize, replicas: &[i32]) {
        self.shared.partition(topic, partition, |partition| partition.replicas = replicas.to_vec());
    }

    pub fn move_leader(&self, topic: &str, partition: usize, broker: i32) {
        self.shared.partition(topic, partition, |partition| partition.lead(broker));
    }

    /// Adds to what befalls the partition's next produce requests, one fault each.
    pub fn fault(&self, topic: &str, partition: usize, fault: Fault) {
        self.shared.partition(topic, partition, |partition| partition.faults.push_back(fault));
    }

    /// Takes back the faults that have not happened yet.
    pub fn heal(&self, topic: &str, partition: usize) {
        self.shared.partition(topic, partition, |partition| partition.faults.clear());
    }

    /// Breaks the partition's next fetch stream after so many records.
    pub fn break_fetch(&self, topic: &str, partition: usize, after_records: usize) {
        self.shared.partition(topic, partition, |partition| partition.fetch_breaks.push_back(after_records));
    }

    pub fn call_fault(&self, fault: CallFault) {
        self.shared.lock().call_faults.push_back(fault);
    }

    /// Takes back the faults of calls that have not happened yet.
    pub fn heal_calls(&self) {
        self.shared.lock().call_faults.clear();
    }

    /// Larger batches are refused with `MESSAGE_TOO_LARGE`.
    pub fn set_batch_bytes_max(&self, topic: &str, bytes: usize) {
        self.shared.lock().topics.get_mut(topic).expect("the topic").batch_bytes_max = bytes;
    }

    /// The level of `metadata.version` that DescribeFeatures tells.
    pub fn set_metadata_version(&self, level: i32) {
        self.shared.lock().metadata_version = Some(level);
    }

    /// A longer batch is not even read: its stream ends.
    pub fn set_message_bytes_max(&self, bytes: usize) {
        self.shared.lock().message_bytes_max = bytes;
    }

    /// From now on the broker hears of nothing, and clients still reach it: it leads what it led, acknowledges nothing and has
    /// nothing new.
    pub fn cut_off(&self, broker: usize) {
        let mut world = self.shared.lock();
        let mut believes = BTreeMap::new();
        for (name, topic) in &world.topics {
            for (at, one) in topic.partitions.iter().enumerate() {
                believes.insert((name.clone(), at as i32), (one.leader, one.leader_epoch));
            }
        }
        world.brokers[broker].believes = Some(believes);
        drop(world);
        self.shared.bump();
    }

    /// A transaction was open for too long: its coordinator aborts it.
    pub fn time_out(&self, transactional_id: &str) {
        self.shared.lock().time_out(transactional_id);
        self.shared.bump();
    }

    /// From now on the broker serves nobody, and what it was serving ends.
    pub fn stop(&self, broker: usize) {
        self.shared.lock().brokers[broker].down = true;
        self.tasks[broker].abort();
        self.shared.bump();
    }

    /// What a partition holds.
    pub fn records(&self, topic: &str, partition: usize) -> Vec<v1::Record> {
        self.shared.partition(topic, partition, |partition| partition.records.clone())
    }

    /// What a read_committed reader finds in a partition.
    pub fn committed(&self, topic: &str, partition: usize) -> Vec<v1::Record> {
        self.shared.partition(topic, partition, |partition| {
            let open: BTreeSet<i64> = partition.open.values().flatten().copied().collect();
            let counts = |record: &&v1::Record| {
                !open.contains(&record.offset) && !partition.aborted.contains(&record.offset)
            };
            partition.records.iter().filter(counts).cloned().collect()
        })
    }

    /// Appends records as if some producer had.
    pub fn put(&self, topic: &str, partition: usize, records: impl IntoIterator<Item = v1::Record>) {
        self.shared.partition(topic, partition, |partition| {
            for mut record in records {
                record.offset = partition.end();
                partition.records.push(record);
            }
        });
    }

    /// Forgets a group's members, as if they had been silent for too long.
    pub fn forget_members(&self, group_id: &str) {
        self.shared.lock().forget_members(group_id);
    }

    /// How many produce requests were looked at, retries included.
    pub fn produced(&self) -> usize {
        self.shared.lock().produced
    }

    /// How many fetch streams were opened.
    pub fn fetches(&self) -> usize {
        self.shared.lock().fetches
    }
}

impl Drop for FakeCluster {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// One broker's services.
#[derive(Clone)]
pub(crate) struct Node {
    id: i32,
    shared: Shared,
}

impl Node {
    fn up(&self) -> Result<(), Status> {
        if self.shared.lock().brokers[self.id as usize].down {
            return Err(Status::unavailable("the broker is down"));
        }
        Ok(())
    }

    fn is_cut_off(&self) -> bool {
        self.shared.lock().brokers[self.id as usize].believes.is_some()
    }

    /// Runs an administrative call, or what was ordered instead.
    fn call<T>(
        &self,
        run: impl FnOnce(&mut World) -> Result<T, v1::Error>,
    ) -> Result<tonic::Response<T>, Status> {
        self.up()?;
        let mut world = self.shared.lock();
        let fault = world.call_faults.pop_front();
        if let Some(CallFault::Refuse(code)) = fault {
            return Err(v1::Error::new(code, "ordered by the test").into_status());
        }
        let result = run(&mut world);
        drop(world);
        self.shared.bump();
        if fault == Some(CallFault::DropAnswer) {
            return Err(Status::unavailable("ordered by the test"));
        }
        result.map(tonic::Response::new).map_err(v1::Error::into_status)
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn bump(&self) {
        self.changed.send_modify(|count| *count += 1);
    }

    fn partition<T>(&self, topic: &str, partition: usize, run: impl FnOnce(&mut FakePartition) -> T) -> T {
        let result = run(&mut self.lock().topics.get_mut(topic).expect("the topic").partitions[partition]);
        self.bump();
        result
    }
}

impl World {
    fn create_topic(&mut self, name: &str, partitions: usize) -> String {
        self.next_topic += 1;
        let id = semel_model::TopicId::from_bytes(self.next_topic.to_be_bytes()).to_string();
        let brokers = self.brokers.len();
        let partitions = (0..partitions)
            .map(|at| FakePartition { leader: (at % brokers) as i32, ..FakePartition::default() })
            .collect();
        let topic =
            FakeTopic { id: id.clone(), configs: BTreeMap::new(), partitions, batch_bytes_max: usize::MAX };
        self.topics.insert(name.to_owned(), topic);
        id
    }

    /// The partition, if `broker` leads it.
    fn led_by(&mut self, broker: i32, topic: &str, partition: i32) -> Result<&mut FakePartition, v1::Error> {
        let found = self.topics.get_mut(topic).and_then(|topic| topic.partitions.get_mut(partition as usize));
        let Some(found) = found else {
            let text = format!("there is no partition {topic}-{partition}");
            return Err(v1::Error::new(ErrorCode::UnknownTopicOrPartition, text));
        };
        let believes = self.brokers[broker as usize].believes.as_ref();
        let leader = believes.and_then(|all| all.get(&(topic.to_owned(), partition)));
        if leader.map_or(found.leader, |(leader, _)| *leader) != broker {
            let text = format!("broker {broker} does not lead {topic}-{partition}");
            return Err(v1::Error::new(ErrorCode::NotLeaderOrFollower, text));
        }
        Ok(found)
    }
}

impl FakePartition {
    fn end(&self) -> i64 {
        self.records.last().map_or(self.log_start, |last| last.offset + 1)
    }

    fn replicas(&self) -> Vec<i32> {
        if self.replicas.is_empty() { vec![self.leader] } else { self.replicas.clone() }
    }

    /// Ends a move that was seen, and takes note that one is seen now.
    fn go_on(&mut self) {
        match self.moving.take() {
            Some(Move { to, seen: true }) => {
                if !to.contains(&self.leader) {
                    self.lead(to[0]);
                }
                self.replicas = to;
            }
            moving => self.moving = moving.map(|Move { to, .. }| Move { to, seen: true }),
        }
    }

    fn lead(&mut self, broker: i32) {
        self.leader = broker;
        self.leader_epoch += 1;
    }

    /// The producer table's verdict on a batch and its effect.
    fn append(&mut self, bytes: &Bytes, expected_offset: Option<i64>) -> Result<i64, v1::Error> {
        let corrupt = |text: String| v1::Error::new(ErrorCode::CorruptMessage, text);
        let batch = Batch::parse(bytes.clone()).map_err(|cause| corrupt(cause.to_string()))?;
        batch.verify_crc().map_err(|cause| corrupt(cause.to_string()))?;
        let header = batch.header;
        let base = self.end();
        let known = self.producers.get(&header.producer_id.get());
        let this = (header.base_sequence.get(), header.record_count);
        let is_retry = known.is_some_and(|known| known.last.iter().any(|last| (last.0, last.1) == this));
        if !is_retry && expected_offset.is_some_and(|expected| expected != base) {
            let error = refused(Refusal::UnexpectedOffset, &format!("the log ends at {base}"));
            return Err(v1::Error { end_offset: Some(base), ..error });
        }
        if header.producer_id.get() >= 0 {
            let known = self.producers.contains_key(&header.producer_id.get());
            let producer = self.producers.entry(header.producer_id.get()).or_default();
            if header.producer_epoch.get() < producer.epoch {
                let text = format!("epoch {} is over, {} is now", header.producer_epoch, producer.epoch);
                return Err(v1::Error::new(ErrorCode::InvalidProducerEpoch, text));
            }
            if header.producer_epoch.get() > producer.epoch {
                producer.last.clear();
            }
            producer.epoch = header.producer_epoch.get();
            let sequence = header.base_sequence.get();
            let copy = producer
                .last
                .iter()
                .find(|(first, count, _)| (*first, *count) == (sequence, header.record_count));
            if let Some((_, _, offset)) = copy {
                return Ok(*offset);
            }
            let next = producer.last.back().map_or(sequence, |(first, count, _)| first + count);
            if known && sequence != next {
                let text = format!("expected sequence {next}, got {sequence}");
                return Err(v1::Error::new(ErrorCode::OutOfOrderSequenceNumber, text));
            }
            if header.attributes.is_transactional() {
                let offsets = base..base + i64::from(header.record_count);
                self.open.entry(header.producer_id.get()).or_default().extend(offsets);
            }
            producer.last.push_back((sequence, header.record_count, base));
            if producer.last.len() > 5 {
                producer.last.pop_front();
            }
        }
        for record in batch.records(&DecodeLimits::default()).map_err(|cause| corrupt(cause.to_string()))? {
            let record = record.map_err(|cause| corrupt(cause.to_string()))?;
            let headers = record.headers.iter().map(|header| v1::Header {
                key: String::from_utf8_lossy(&header.key).into_owned(),
                value: header.value.clone(),
            });
            self.records.push(v1::Record {
                headers: headers.collect(),
                key: record.key,
                value: record.value,
                timestamp_ms: Some(record.timestamp.get()),
                offset: base + i64::from(record.offset_delta),
            });
        }
        Ok(base)
    }
}

fn refused(refusal: Refusal, text: &str) -> v1::Error {
    v1::Error { reason: refusal.name().to_owned(), ..v1::Error::new(ErrorCode::InvalidRecord, text) }
}
