//! A partition's side of transactions and of coordinators' leases, with a coordinator that only does what the test tells it.

use std::{net::SocketAddr, path::Path, time::Duration};

use bytes::Bytes;
use semel_broker::{Broker, FrontDoor, Surroundings};
use semel_env::{Clock as _, RealClock};
use semel_kafka_wire::{
    ErrorCode as E, KString, Reader, Records, ResponseHeader, encode_request,
    messages::{
        ApiRequest, DescribeProducersRequest, FetchRequest, ListOffsetsRequest, Message as _, ProduceRequest,
        describe_producers::TopicRequest,
        fetch::{FetchPartition, FetchTopic, PartitionData},
        list_offsets::{ListOffsetsPartition, ListOffsetsTopic},
        produce::{PartitionProduceData, TopicProduceData},
    },
};
use semel_metadata::CoordinatorKind;
use semel_model::{CoordinatorEpoch, ProducerEpoch, ProducerId, Sequence};
use semel_node::transport::grpc::{Channel, ChannelConfig, channel};
use semel_proto::{
    internal::v1::{
        self as pb,
        shard_log_service_client::ShardLogServiceClient,
        write_markers_request::{Marker, TopicPartitions},
    },
    v1::{self, log_service_client::LogServiceClient, produce_request::Payload},
};
use semel_record::{BatchBuilder, Batches, EndTransactionMarker, Outcome, control::end_txn_marker};
use semel_runtime::{health::Health, metrics::Registry};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    sync::mpsc,
};
use tokio_util::sync::CancellationToken;

use crate::fake::{self, Fake, TOPIC, TOPIC_ID, coordinator::Question};

const OFFSETS: &str = "__consumer_offsets";

/// A broker with everything that it needs.
struct Node {
    broker: Broker,
    kafka: Client,
    shards: ShardLogServiceClient<Channel>,
    log: LogServiceClient<Channel>,
    questions: mpsc::Receiver<Question>,
    coordinator_epoch: i32,
    /// The leadership that markers are sent to, if that is told.
    leader_epoch: Option<i32>,
    registry: Registry,
}

async fn start(log_dir: &Path) -> Node {
    let (fake, controller) = Fake::start().await;
    let (coordinator, questions) = fake::coordinator::start().await;
    fake.coordinate_at(&coordinator);
    let (door, health) = (FrontDoor::new(), Health::new());
    let (grpc, _) = fake::serve_door(&door, &health).await;
    let config = fake::config(log_dir, &controller);
    let registry = Registry::new();
    let surroundings =
        Surroundings { registry: registry.clone(), health, grpc, stop: CancellationToken::new() };
    let start = Broker::start(config, surroundings, &door);
    let broker = tokio::time::timeout(Duration::from_secs(60), start).await.unwrap().unwrap();
    let kafka = Client::connect(broker.kafka_address()).await;
    let channel = channel(&grpc.to_string(), &ChannelConfig::default()).unwrap();
    let (shards, log) = (ShardLogServiceClient::new(channel.clone()), LogServiceClient::new(channel));
    Node { broker, kafka, shards, log, questions, coordinator_epoch: 1, leader_epoch: None, registry }
}

/// A Kafka client whose requests may be sent before the answers to earlier ones are read.
struct Client {
    stream: TcpStream,
    sent: i32,
    answered: i32,
}

impl Client {
    async fn connect(address: SocketAddr) -> Self {
        Self { stream: TcpStream::connect(address).await.unwrap(), sent: 0, answered: 0 }
    }

    async fn send<R: ApiRequest>(&mut self, version: i16, request: R) {
        self.sent += 1;
        let frame = encode_request(self.sent, Some(KString::from_static("test")), version, &request.into());
        self.stream.write_all(&frame.unwrap().assemble(|_| Bytes::new()).unwrap()).await.unwrap();
    }

    async fn answer<R: ApiRequest>(&mut self, version: i16) -> R::Response {
        let length = self.stream.read_u32().await.unwrap();
        let mut frame = vec![0; length as usize];
        self.stream.read_exact(&mut frame).await.unwrap();
        let mut reader = Reader::new(frame.into());
        let header = ResponseHeader::decode(&mut reader, R::KEY, version).unwrap();
        self.answered += 1;
        assert_eq!(header.correlation_id, self.answered);
        R::Response::decode(&mut reader, version).unwrap()
    }

    async fn ask<R: ApiRequest>(&mut self, version: i16, request: R) -> R::Response {
        self.send(version, request).await;
        self.answer::<R>(version).await
    }

    /// The code and the offset of the oldest produce request that is not answered.
    async fn produced(&mut self, version: i16) -> (E, i64) {
        let answer = self.answer::<ProduceRequest>(version).await;
        let partition = &answer.responses[0].partition_responses[0];
        (partition.error_code, partition.base_offset)
    }

    async fn produce(&mut self, version: i16, request: ProduceRequest) -> (E, i64) {
        self.send(version, request).await;
        self.produced(version).await
    }

    async fn fetch(&mut self, topic: &str, offset: i64, isolation: i8) -> Seen {
        let partitions =
            vec![FetchPartition { fetch_offset: offset, partition_max_bytes: 1 << 20, ..Default::default() }];
        let request = FetchRequest {
            max_bytes: 1 << 20,
            isolation_level: isolation,
            topics: vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }],
            ..Default::default()
        };
        let mut answer = self.ask(11, request).await;
        Seen::new(answer.responses.remove(0).partitions.remove(0))
    }

    async fn latest(&mut self, isolation_level: i8) -> i64 {
        let partitions = vec![ListOffsetsPartition { timestamp: -1, ..Default::default() }];
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level,
            topics: vec![ListOffsetsTopic { name: TOPIC.into(), partitions }],
            ..Default::default()
        };
        self.ask(7, request).await.topics[0].partitions[0].offset
    }

    /// By producer id: where its open transaction began, -1 for none.
    async fn open_transactions(&mut self) -> Vec<(i64, i64)> {
        let request = DescribeProducersRequest {
            topics: vec![TopicRequest { name: TOPIC.into(), partition_indexes: vec![0] }],
        };
        let answer = self.ask(0, request).await;
        let producers = answer.topics[0].partitions[0].active_producers.iter();
        producers.map(|one| (one.producer_id, one.current_txn_start_offset)).collect()
    }
}

/// What a fetch gave.
#[derive(Debug, PartialEq)]
struct Seen {
    high_watermark: i64,
    last_stable_offset: i64,
    /// Base offsets of batches; markers are batches too.
    batches: Vec<i64>,
    /// Producer id and first offset.
    aborted: Vec<(i64, i64)>,
}

impl Seen {
    fn new(data: PartitionData) -> Self {
        assert_eq!(data.error_code, E::None);
        assert_eq!(data.preferred_read_replica, -1);
        let Records::Bytes(records) = data.records else { panic!("records are in the answer") };
        Self {
            high_watermark: data.high_watermark,
            last_stable_offset: data.last_stable_offset,
            batches: Batches::new(records).map(|batch| batch.unwrap().header.base_offset.get()).collect(),
            aborted: data
                .aborted_transactions
                .unwrap_or_default()
                .iter()
                .map(|one| (one.producer_id, one.first_offset))
                .collect(),
        }
    }
}

/// One record for the topic, of a producer (id, epoch, sequence) if one is given.
fn batch(producer: Option<(i64, i16, i32)>, transactional: bool) -> Bytes {
    let mut builder = BatchBuilder::new();
    if let Some((id, epoch, sequence)) = producer {
        builder = builder.producer(ProducerId(id), ProducerEpoch(epoch), Sequence(sequence));
    }
    if transactional {
        builder = builder.transactional();
    }
    // Of today, like the markers: or each would begin a segment.
    builder.push(RealClock::new().now(), Some(b"key"), Some(b"value"), &[]);
    builder.build().unwrap().bytes
}

fn request(topic: &str, transactional_id: Option<&str>, batch: Bytes) -> ProduceRequest {
    let partition_data = vec![PartitionProduceData { index: 0, records: Some(batch) }];
    ProduceRequest {
        transactional_id: transactional_id.map(KString::from),
        acks: -1,
        timeout_ms: 30_000,
        topic_data: vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }],
    }
}

fn plain() -> ProduceRequest {
    request(TOPIC, None, batch(None, false))
}

/// In the transaction of the id `t`.
fn of(id: i64, epoch: i16, sequence: i32) -> ProduceRequest {
    request(TOPIC, Some("t"), batch(Some((id, epoch, sequence)), true))
}

impl Node {
    /// Answers the next question to the coordinator, and checks that it is about this producer.
    async fn coordinator_says(&mut self, producer_id: i64, code: E) {
        let question = self.questions.recv().await.unwrap();
        assert_eq!(question.transaction.producer_id, producer_id);
        question.answer(code);
    }

    /// Waits until the broker works on so many requests, of all connections.
    async fn until_in_flight(&self, requests: usize) {
        let line = format!("kafka_requests_in_flight {requests}");
        while !self.registry.encode().lines().any(|found| found.ends_with(&line)) {
            tokio::task::yield_now().await;
        }
    }

    /// Produces the first batch of a transaction in the older protocol.
    async fn open(&mut self, id: i64, epoch: i16, sequence: i32) -> (E, i64) {
        self.kafka.send(9, of(id, epoch, sequence)).await;
        self.coordinator_says(id, E::None).await;
        self.kafka.produced(9).await
    }

    async fn end(&mut self, producer_id: i64, producer_epoch: i32, committed: bool, version: i32) -> i32 {
        let topics = vec![TopicPartitions {
            last_aborts: Default::default(),
            deleted_in: Default::default(),
            topic_id: Bytes::copy_from_slice(&TOPIC_ID),
            partitions: vec![0],
            leader_epochs: self.leader_epoch.into_iter().collect(),
        }];
        let marker = Marker {
            producer_id,
            producer_epoch,
            committed,
            coordinator_epoch: self.coordinator_epoch,
            transaction_version: version,
            topics,
            transaction_start: 0,
        };
        let request = pb::WriteMarkersRequest { markers: vec![marker] };
        let answer = self.shards.write_markers(request).await.unwrap().into_inner();
        assert_eq!(answer.results.len(), 1);
        answer.results[0].error_code
    }
}

/// Copies what a killed process would leave, while nothing is written.
fn image_of(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            image_of(&entry.path(), &to);
        } else {
            std::fs::copy(entry.path(), to).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn committed_readers_stop_at_the_first_open_transaction_also_after_a_crash() {
    let temporary = tempfile::tempdir().unwrap();
    let first = temporary.path().join("first");
    let mut node = start(&first).await;
    for offset in 0..2 {
        assert_eq!(node.kafka.produce(9, plain()).await, (E::None, offset));
    }
    assert_eq!(node.open(1, 0, 0).await, (E::None, 2));
    assert_eq!(node.open(2, 0, 0).await, (E::None, 3));
    assert_eq!(node.kafka.produce(9, plain()).await, (E::None, 4));
    // It was sent to another leader.
    node.leader_epoch = Some(9);
    assert_eq!(node.end(2, 0, true, 0).await, i32::from(E::UnknownLeaderEpoch.code()));
    node.leader_epoch = None;
    assert_eq!(node.end(2, 0, true, 0).await, 0);
    // A marker that is sent again stands there already.
    assert_eq!(node.end(2, 0, true, 0).await, 0);

    let crashed = temporary.path().join("crashed");
    image_of(&first, &crashed);
    for restarted in [false, true] {
        if restarted {
            node = start(&crashed).await;
        }
        assert_eq!((node.kafka.latest(0).await, node.kafka.latest(1).await), (6, 2));
        let seen = |batches: &[i64]| Seen {
            high_watermark: 6,
            last_stable_offset: 2,
            batches: batches.to_vec(),
            aborted: vec![],
        };
        assert_eq!(node.kafka.fetch(TOPIC, 0, 1).await, seen(&[0, 1]));
        assert_eq!(node.kafka.fetch(TOPIC, 3, 1).await, seen(&[]));
        assert_eq!(node.kafka.fetch(TOPIC, 0, 0).await, seen(&[0, 1, 2, 3, 4, 5]));
        assert_eq!(node.kafka.open_transactions().await, [(1, 2), (2, -1)]);
    }

    assert_eq!(node.end(1, 0, false, 0).await, 0);
    let again = temporary.path().join("again");
    image_of(&crashed, &again);
    // The index of aborted transactions is built again from the markers.
    std::fs::remove_file(again.join(format!("{TOPIC}-0/00000000000000000000.txnindex"))).unwrap();
    for restarted in [false, true] {
        if restarted {
            node = start(&again).await;
        }
        assert_eq!((node.kafka.latest(0).await, node.kafka.latest(1).await), (7, 7));
        for (offset, batches) in [(0, vec![0, 1, 2, 3, 4, 5, 6]), (3, vec![3, 4, 5, 6])] {
            let seen = node.kafka.fetch(TOPIC, offset, 1).await;
            let aborted = vec![(1, 2)];
            assert_eq!(seen, Seen { high_watermark: 7, last_stable_offset: 7, batches, aborted });
        }
    }
    node.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_producer_sends_waits_in_order_while_its_coordinator_is_asked() {
    let temporary = tempfile::tempdir().unwrap();
    let mut node = start(temporary.path()).await;
    for sequence in 0..5 {
        node.kafka.send(12, of(7, 3, sequence)).await;
    }
    let question = node.questions.recv().await.unwrap();
    assert_eq!(&*question.transaction.transactional_id, "t");
    assert_eq!((question.transaction.producer_epoch, question.transaction.verify_only), (3, false));
    node.until_in_flight(5).await;
    // Nobody else waits.
    let mut other = Client::connect(node.broker.kafka_address()).await;
    assert_eq!(other.produce(12, plain()).await, (E::None, 0));
    question.answer(E::None);
    for offset in 1..6 {
        assert_eq!(node.kafka.produced(12).await, (E::None, offset));
    }
    // The transaction is open here: no further question.
    assert_eq!(node.kafka.produce(12, of(7, 3, 5)).await, (E::None, 6));
    assert!(node.questions.try_recv().is_err());

    // The next one, with its epoch; what was late of the last is told from it.
    assert_eq!(node.end(7, 4, true, 2).await, 0);
    assert_eq!(node.kafka.produce(12, of(7, 3, 6)).await.0, E::InvalidProducerEpoch);
    node.kafka.send(12, of(7, 4, 1)).await;
    node.coordinator_says(7, E::None).await;
    assert_eq!(node.kafka.produced(12).await.0, E::OutOfOrderSequenceNumber);
    node.kafka.send(12, of(7, 4, 0)).await;
    node.kafka.send(12, of(7, 4, 1)).await;
    node.until_in_flight(2).await;
    node.coordinator_says(7, E::ConcurrentTransactions).await;
    // All that waited is refused with the first, so that none passes it.
    for _ in 0..2 {
        assert_eq!(node.kafka.produced(12).await.0, E::ConcurrentTransactions);
    }
    node.kafka.send(12, of(7, 4, 0)).await;
    node.coordinator_says(7, E::None).await;
    assert_eq!(node.kafka.produced(12).await, (E::None, 8));
    assert_eq!(node.end(7, 5, true, 2).await, 0);
    // The marker of an earlier transaction ends no later one.
    assert_eq!(node.end(7, 4, false, 2).await, i32::from(E::InvalidProducerEpoch.code()));
    assert_eq!((node.kafka.latest(0).await, node.kafka.latest(1).await), (10, 10));
    node.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_from_before_the_end_lets_no_late_batch_in() {
    let temporary = tempfile::tempdir().unwrap();
    let mut node = start(temporary.path()).await;
    // Without the name of a transaction nobody can be asked.
    let nameless = request(TOPIC, None, batch(Some((7, 0, 0)), true));
    assert_eq!(node.kafka.produce(9, nameless).await.0, E::InvalidTxnState);
    assert_eq!(node.open(7, 0, 0).await, (E::None, 0));
    assert_eq!(node.end(7, 0, false, 0).await, 0);
    // Produce 9 to 11, as Kafka's clients know the errors.
    for (version, told, successor) in [(9, E::InvalidTxnState, 1), (11, E::TransactionAbortable, 0)] {
        node.kafka.send(version, of(7, 0, 1)).await;
        let question = node.questions.recv().await.unwrap();
        assert!(question.transaction.verify_only);
        // A yes that is overtaken by a marker may be about what the marker ended; also if it changes nothing here, which
        // that of another coordinator does.
        node.coordinator_epoch += successor;
        assert_eq!(node.end(7, 0, false, 0).await, 0);
        question.answer(E::None);
        node.coordinator_says(7, E::TransactionAbortable).await;
        assert_eq!(node.kafka.produced(version).await.0, told);
    }
    assert_eq!((node.kafka.latest(0).await, node.kafka.latest(1).await), (3, 3));
    node.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpc_producers_join_their_transactions_too() {
    let temporary = tempfile::tempdir().unwrap();
    let mut node = start(temporary.path()).await;
    let request = |payload, transactional_id: &str| v1::ProduceRequest {
        topic: TOPIC.to_owned(),
        payload: Some(payload),
        idempotence: Some(v1::Idempotence { producer_id: 9, producer_epoch: 0, base_sequence: 1 }),
        transactional_id: transactional_id.to_owned(),
        ..Default::default()
    };
    let whole = || Payload::Batch(batch(Some((9, 0, 0)), true));
    let refused = node.log.produce(request(whole(), "")).await.unwrap_err();
    assert_eq!(v1::Error::from_status(&refused).error_code(), v1::ErrorCode::InvalidTxnState);
    let mut log = node.log.clone();
    let (first, ()) = tokio::join!(log.produce(request(whole(), "t")), node.coordinator_says(9, E::None));
    assert_eq!(first.unwrap().into_inner().base_offset, 0);
    let records = v1::Records { records: vec![v1::Record::default()] };
    let second = node.log.produce(request(Payload::Records(records), "t")).await.unwrap();
    assert_eq!(second.into_inner().base_offset, 1);
    assert_eq!((node.kafka.latest(0).await, node.kafka.latest(1).await), (2, 0));
    node.broker.stop().await;
}

fn leased(epoch: i32, expected_offset: Option<i64>, batches: Bytes) -> pb::ShardAppendRequest {
    pb::ShardAppendRequest {
        kind: pb::CoordinatorKind::Group.into(),
        shard: 0,
        producer_id: 900,
        producer_epoch: epoch,
        expected_offset,
        batches,
    }
}

fn beginning(epoch: i16) -> pb::ShardAppendRequest {
    let marker = EndTransactionMarker {
        outcome: Outcome::Abort,
        coordinator_epoch: CoordinatorEpoch(i32::from(epoch)),
    };
    let batch = end_txn_marker(marker, ProducerId(900), ProducerEpoch(epoch), RealClock::new().now());
    leased(i32::from(epoch), None, batch.bytes)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_owner_of_the_lease_writes_an_internal_topic() {
    let temporary = tempfile::tempdir().unwrap();
    let mut node = start(temporary.path()).await;
    let mut shards = node.shards.clone();
    let mut append = async |request: pb::ShardAppendRequest| match shards.append(request).await {
        Ok(answer) => Ok(answer.into_inner().end_offset),
        Err(status) => Err(v1::Error::from_status(&status).error_code()),
    };
    let own = batch(Some((900, 0, -1)), false);
    let two = Bytes::from([own.clone(), batch(Some((7, 2, -1)), true)].concat());
    assert_eq!(append(beginning(0)).await, Ok(1));
    assert_eq!(append(beginning(0)).await, Ok(1));
    assert_eq!(append(leased(0, Some(1), own.clone())).await, Ok(2));
    assert_eq!(append(leased(0, Some(2), two.clone())).await, Ok(4));
    // Acknowledged again, not appended again.
    assert_eq!(append(leased(0, Some(2), two.clone())).await, Ok(4));
    assert_eq!(append(leased(0, Some(3), two)).await, Err(v1::ErrorCode::OffsetOutOfRange));
    assert_eq!(append(leased(0, Some(9), own.clone())).await, Err(v1::ErrorCode::OffsetOutOfRange));
    assert_eq!(append(leased(0, Some(4), own.slice(..70))).await, Err(v1::ErrorCode::CorruptMessage));
    assert_eq!(append(leased(0, None, own.clone())).await, Err(v1::ErrorCode::InvalidRequest));
    assert_eq!(append(beginning(1)).await, Ok(5));
    for late in [
        leased(0, Some(4), own.clone()),
        leased(0, Some(1), own.clone()),
        leased(1, Some(5), own),
        beginning(0),
    ] {
        assert_eq!(append(late).await, Err(v1::ErrorCode::InvalidProducerEpoch));
    }
    assert_eq!(append(leased(1, Some(5), batch(Some((900, 1, -1)), false))).await, Ok(6));
    // Clients read it, and don't write it.
    let seen = node.kafka.fetch(OFFSETS, 0, 0).await;
    assert_eq!((seen.batches, seen.last_stable_offset), (vec![0, 1, 2, 3, 4, 5], 3));
    let refused = node.kafka.produce(9, request(OFFSETS, None, batch(None, false))).await;
    assert_eq!(refused.0, E::InvalidTopicException);
    assert_eq!(CoordinatorKind::Group.topic(), OFFSETS);
    node.broker.stop().await;
}
