//! The producer against a cluster that misbehaves.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use semel_model::{Offset, PartitionIndex, Timestamp};
use semel_proto::v1::{self, ErrorCode};

use crate::{
    Acks, Appended, Cluster, Codec, Delivery, Error, Interceptor, Kept, NewRecord, Partitioner, Partitioning,
    Producer, ProducerConfig, ProducerRecord, Raw, Reason, Receipt, TopicView, Undelivered,
    fake::{FakeCluster, Fault},
    tests::connect,
};

async fn send(producer: &Producer, partition: i32, values: std::ops::Range<usize>) -> Vec<Receipt> {
    let mut receipts = Vec::new();
    for value in values {
        let value = value.to_string();
        let record = ProducerRecord::to("t").value(&value).partition(PartitionIndex(partition));
        receipts.push(producer.send(record).await.unwrap());
    }
    receipts
}

async fn assert_delivered(receipts: impl IntoIterator<Item = Receipt>) {
    for receipt in receipts {
        receipt.await.unwrap();
    }
}

fn values(fake: &FakeCluster, partition: usize) -> Vec<String> {
    let text = |record: v1::Record| String::from_utf8(record.value.unwrap().to_vec()).unwrap();
    fake.records("t", partition).into_iter().map(text).collect()
}

fn numbers(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

/// Small batches, so that a test's few records are several.
fn small() -> ProducerConfig {
    ProducerConfig { batch_bytes: 80, linger: Duration::from_millis(1), ..ProducerConfig::default() }
}

/// Gives up by count and not by time: a time-out that meets an attempt under way leaves a record in doubt, at random.
fn impatient() -> ProducerConfig {
    ProducerConfig { retries: 2, in_flight_max: 1, ..small() }
}

#[tokio::test]
async fn records_arrive_once_and_in_order_whatever_befalls_the_answers() {
    let faults = [
        vec![Fault::DropAnswer],
        vec![Fault::DropRequest],
        vec![Fault::DropAnswer, Fault::DropAnswer, Fault::DropRequest],
        vec![Fault::Move(1)],
        vec![Fault::Refuse(ErrorCode::NotEnoughReplicas), Fault::Move(2), Fault::DropAnswer],
        vec![Fault::AppendAndRefuse(ErrorCode::RequestTimedOut)],
        vec![Fault::AppendAndRefuse(ErrorCode::NotEnoughReplicasAfterAppend), Fault::DropRequest],
    ];
    for faults in faults {
        let fake = FakeCluster::start(3).await;
        fake.create_topic("t", 1);
        let cluster = connect(&fake).await;
        let producer = cluster.producer(small()).await.unwrap();
        let mut receipts = send(&producer, 0, 0..7).await;
        producer.flush().await.unwrap();
        for fault in &faults {
            fake.fault("t", 0, *fault);
        }
        receipts.extend(send(&producer, 0, 7..40).await);
        for (at, receipt) in receipts.into_iter().enumerate() {
            assert_eq!(receipt.await.unwrap().offset, Some(Offset(at as i64)), "{faults:?}");
        }
        assert_eq!(values(&fake, 0), numbers(0..40), "{faults:?}");
    }
}

#[tokio::test]
async fn faults_from_the_first_batch_on_do_no_harm_either() {
    let fake = FakeCluster::start(2).await;
    fake.create_topic("t", 2);
    for partition in 0..2 {
        fake.fault("t", partition, Fault::DropAnswer);
        fake.fault("t", partition, Fault::Move(1));
        fake.fault("t", partition, Fault::Refuse(ErrorCode::LeaderNotAvailable));
    }
    let producer = connect(&fake).await.producer(small()).await.unwrap();
    let mut receipts = send(&producer, 0, 0..30).await;
    receipts.extend(send(&producer, 1, 0..30).await);
    producer.flush().await.unwrap();
    assert_delivered(receipts).await;
    assert_eq!(values(&fake, 0), numbers(0..30));
    assert_eq!(values(&fake, 1), numbers(0..30));
}

#[tokio::test]
async fn a_refused_batch_fails_alone_and_the_rest_goes_on_in_order() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 1);
    let producer = connect(&fake).await.producer(small()).await.unwrap();
    assert_delivered(send(&producer, 0, 0..2).await).await;
    fake.fault("t", 0, Fault::Refuse(ErrorCode::InvalidRecord));
    let mut failed = 0;
    for receipt in send(&producer, 0, 2..40).await {
        if let Err(error) = receipt.await {
            failed += 1;
            assert_eq!((error.code(), error.is_uncertain()), (Some(ErrorCode::InvalidRecord), false));
        }
    }
    assert!((1..=3).contains(&failed), "{failed} records were in the refused batch");
    let mut expected = numbers(0..2);
    expected.extend(numbers(2 + failed..40));
    assert_eq!(values(&fake, 0), expected);
}

#[tokio::test]
async fn a_batch_that_is_too_large_is_split_and_a_record_that_is_fails() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 1);
    fake.set_batch_bytes_max("t", 200);
    let producer = connect(&fake).await.producer(ProducerConfig::default()).await.unwrap();
    let mut receipts = send(&producer, 0, 0..60).await;
    let large = "x".repeat(500);
    let refused = producer.send(ProducerRecord::to("t").value(&large)).await.unwrap();
    receipts.extend(send(&producer, 0, 60..90).await);
    assert_eq!(refused.await.unwrap_err().code(), Some(ErrorCode::MessageTooLarge));
    assert_delivered(receipts).await;
    assert_eq!(values(&fake, 0), numbers(0..90));
}

#[tokio::test]
async fn a_batch_without_a_verdict_fails_as_uncertain_when_its_time_is_over() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 1);
    for _ in 0..100_000 {
        fake.fault("t", 0, Fault::DropRequest);
    }
    let config = ProducerConfig { delivery_timeout: Duration::from_millis(200), ..small() };
    let producer = connect(&fake).await.producer(config).await.unwrap();
    for receipt in send(&producer, 0, 0..10).await {
        let error = receipt.await.unwrap_err();
        assert_eq!(error.code(), Some(ErrorCode::NetworkException));
    }
    producer.flush().await.unwrap();
}

#[tokio::test]
async fn a_fresh_identity_follows_a_batch_that_was_given_up() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 1);
    let producer = connect(&fake).await.producer(impatient()).await.unwrap();
    assert_delivered(send(&producer, 0, 0..1).await).await;
    for _ in 0..100_000 {
        fake.fault("t", 0, Fault::Refuse(ErrorCode::NotEnoughReplicas));
    }
    for receipt in send(&producer, 0, 1..2).await {
        let error = receipt.await.unwrap_err();
        assert_eq!((error.code(), error.is_uncertain()), (Some(ErrorCode::NotEnoughReplicas), false));
    }
    fake.heal("t", 0);
    assert_delivered(send(&producer, 0, 2..5).await).await;
    assert_eq!(values(&fake, 0), ["0", "2", "3", "4"]);
}

#[tokio::test]
async fn every_codec_nulls_and_headers_arrive() {
    for codec in Codec::ALL {
        for acks in [Acks::All, Acks::Leader] {
            let fake = FakeCluster::start(1).await;
            fake.create_topic("t", 1);
            let config = ProducerConfig { codec, acks, ..ProducerConfig::default() };
            let producer = connect(&fake).await.producer(config).await.unwrap();
            let header = |value: Option<&'static [u8]>| crate::Header {
                key: Bytes::from_static(b"h"),
                value: value.map(Bytes::from_static),
            };
            let record = NewRecord {
                key: Some(Bytes::new()),
                value: None,
                headers: vec![header(None), header(Some(b"")), header(Some(b"\xff"))],
                timestamp: Some(Timestamp(77)),
            };
            let receipt = producer.send(record.to("t")).await.unwrap();
            producer.flush().await.unwrap();
            assert_eq!(receipt.await.unwrap().timestamp, Timestamp(77));
            let found = fake.records("t", 0).remove(0);
            let header = |value: Option<&'static [u8]>| v1::Header {
                key: "h".to_owned(),
                value: value.map(Bytes::from_static),
            };
            assert_eq!(found.key, Some(Bytes::new()));
            assert_eq!(found.value, None);
            assert_eq!(found.headers, [header(None), header(Some(b"")), header(Some(b"\xff"))]);
        }
    }
}

#[tokio::test]
async fn keys_decide_and_keyless_records_take_turns_by_batch() {
    let fake = FakeCluster::start(2).await;
    fake.create_topic("t", 4);
    let producer = connect(&fake).await.producer(small()).await.unwrap();
    let mut used = BTreeSet::new();
    for number in 0..20 {
        let receipt = producer.send(ProducerRecord::to("t").value(&number.to_string())).await.unwrap();
        used.insert(receipt.await.unwrap().partition);
    }
    assert_eq!(used.len(), 4);
    let receipt = producer.send(ProducerRecord::to("t").key("foobar").value("v")).await.unwrap();
    assert_eq!(receipt.await.unwrap().partition, crate::partition_for_key(b"foobar", 4));
    let error = producer.send(ProducerRecord::to("t").partition(PartitionIndex(4))).await.unwrap_err();
    assert_eq!(error.to_string(), "topic t has partitions 0 to 3, not 4");
    let error = producer.send(ProducerRecord::to("absent")).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::UnknownTopicOrPartition));
}

#[tokio::test]
async fn a_small_buffer_slows_the_sender_and_loses_nothing() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 1);
    let config = ProducerConfig { buffer_bytes: 200, ..small() };
    let producer = connect(&fake).await.producer(config).await.unwrap();
    let receipts = send(&producer, 0, 0..200).await;
    producer.flush().await.unwrap();
    drop(receipts);
    assert_eq!(values(&fake, 0), numbers(0..200));
    let error = producer.send(ProducerRecord::to("t").value(&"x".repeat(300))).await.unwrap_err();
    assert!(matches!(error, Error::RecordTooLarge { bound: 200, .. }), "{error}");
}

fn undelivered(error: &Error) -> &Undelivered {
    match error {
        Error::Undelivered(undelivered) => undelivered,
        other => panic!("{other}"),
    }
}

async fn one(cluster: &Cluster, config: ProducerConfig) -> Error {
    let producer = cluster.producer(config).await.unwrap();
    producer.send(ProducerRecord::to("t").value("v")).await.unwrap().await.unwrap_err()
}

/// What a user sees of each way to fail: its kind, its words, and what the broker said.
#[tokio::test]
async fn each_failure_has_a_name_and_says_what_to_do() {
    let fake = FakeCluster::start(2).await;
    fake.create_topic("t", 1);
    let cluster = connect(&fake).await;
    let config = ProducerConfig { delivery_timeout: Duration::from_millis(300), ..small() };
    let refuse = |times: usize, fault: Fault| (0..times).for_each(|_| fake.fault("t", 0, fault));
    let at = fake.addresses()[0].clone();

    refuse(5, Fault::Refuse(ErrorCode::NotEnoughReplicas));
    let error = one(&cluster, impatient()).await;
    assert_eq!(undelivered(&error).reason, Reason::RetriesExhausted);
    assert_eq!(error.code(), Some(ErrorCode::NotEnoughReplicas));
    assert_eq!(
        error.to_string(),
        format!(
            "cannot append to t-0: gave up after 3 attempts, the last at {at}; check that broker's health, or allow \
             more retries"
        )
    );
    fake.heal("t", 0);

    refuse(1000, Fault::AppendAndRefuse(ErrorCode::RequestTimedOut));
    let error = one(&cluster, config.clone()).await;
    assert_eq!((undelivered(&error).reason, error.is_uncertain()), (Reason::TimedOut, true));
    assert_eq!(
        error.to_string(),
        format!(
            "cannot append to t-0 within 300ms, the last attempt was at {at}: check that the broker is healthy and the \
             partition has enough replicas in sync; it may still have been written, so check before sending it again"
        )
    );
    fake.heal("t", 0);

    refuse(1, Fault::Refuse(ErrorCode::InvalidRecord));
    let error = one(&cluster, small()).await;
    assert_eq!((undelivered(&error).reason, error.is_uncertain()), (Reason::Refused, false));
    assert_eq!(
        error.to_string(),
        format!("cannot append to t-0: {at} rejected it, and the error is not retriable")
    );

    // The second broker leads this partition, and this client has no connection to it.
    fake.create_topic("far", 2);
    fake.stop(1);
    let producer = connect(&fake).await.producer(config).await.unwrap();
    let record = ProducerRecord::to("far").partition(PartitionIndex(1)).value("v");
    let error = producer.send(record).await.unwrap().await.unwrap_err();
    assert_eq!((undelivered(&error).reason, error.is_uncertain()), (Reason::Unreachable, false), "{error:?}");
    assert!(
        error.to_string().ends_with("check that the broker is running and reachable from this machine"),
        "{error}"
    );
}

#[tokio::test]
async fn a_full_buffer_fails_the_sender_after_the_time_allowed() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 1);
    (0..100_000).for_each(|_| fake.fault("t", 0, Fault::Refuse(ErrorCode::NotEnoughReplicas)));
    let config = ProducerConfig { buffer_bytes: 100, max_block: Duration::from_millis(50), ..small() };
    let producer = connect(&fake).await.producer(config).await.unwrap();
    let error = loop {
        if let Err(error) = producer.send(ProducerRecord::to("t").value("v")).await {
            break error;
        }
    };
    assert_eq!(
        error.to_string(),
        "the producer's buffer of 100 bytes was full for 50ms: records are produced faster than the cluster accepts them; \
         reduce the rate, or check the brokers' health"
    );
    assert!(producer.buffered_bytes() <= 100);
    fake.heal("t", 0);
    producer.flush().await.unwrap();
    producer.send(ProducerRecord::to("t").value("v")).await.unwrap().await.unwrap();
}

#[tokio::test]
async fn closing_delivers_what_there_is_or_says_that_it_could_not() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 1);
    let cluster = connect(&fake).await;
    let config = ProducerConfig { linger: Duration::from_secs(3600), ..ProducerConfig::default() };
    let producer = cluster.producer(config).await.unwrap();
    let (other, receipts) = (producer.clone(), send(&producer, 0, 0..10).await);
    producer.close(Duration::from_secs(60)).await.unwrap();
    assert_delivered(receipts).await;
    let error = other.send(ProducerRecord::to("t").value("v")).await.unwrap_err();
    assert_eq!(error.to_string(), "the producer is closed: create a new one");

    (0..100_000).for_each(|_| fake.fault("t", 0, Fault::Refuse(ErrorCode::NotEnoughReplicas)));
    let producer = cluster.producer(small()).await.unwrap();
    let receipt = send(&producer, 0, 0..1).await.remove(0);
    let error = producer.close(Duration::from_millis(50)).await.unwrap_err();
    assert!(matches!(error, Error::NotFlushed { .. }), "{error}");
    assert_eq!(undelivered(&receipt.await.unwrap_err()).reason, Reason::Closed);
}

#[tokio::test]
async fn records_of_a_dropped_producer_are_delivered_all_the_same() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 1);
    let receipts = send(&connect(&fake).await.producer(small()).await.unwrap(), 0, 0..50).await;
    assert_delivered(receipts).await;
    assert_eq!(values(&fake, 0), numbers(0..50));
}

#[test]
fn whoever_waits_when_the_runtime_ends_is_told() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (folder, first) = (tempfile::tempdir().unwrap(), runtime());
    let log = crate::FailureLog::open(folder.path().join("failed")).unwrap();
    let (fake, producer, receipt) = first.block_on(async {
        let fake = FakeCluster::start(1).await;
        fake.create_topic("t", 1);
        (0..100_000).for_each(|_| fake.fault("t", 0, Fault::Refuse(ErrorCode::NotEnoughReplicas)));
        let config = ProducerConfig { failure_log: Some(log.clone()), ..small() };
        let producer = connect(&fake).await.producer(config).await.unwrap();
        let receipt = send(&producer, 0, 0..1).await.remove(0);
        (fake, producer, receipt)
    });
    drop(first);
    let error = runtime().block_on(receipt).unwrap_err();
    assert_eq!(undelivered(&error).reason, Reason::Closed);
    assert_eq!(undelivered(&error).kept, Some(Kept::File(log.path().to_owned())));
    assert!(!log.is_empty());
    assert!(matches!(runtime().block_on(producer.flush()), Err(Error::Closed)));
    drop(fake);
}

#[derive(Debug, Default)]
struct Watcher(Mutex<Vec<(u32, bool)>>);

impl Interceptor for Watcher {
    fn on_send(&self, record: &mut ProducerRecord<'_>) {
        *record = std::mem::take(record).header("seen", "yes");
    }

    fn on_delivery(&self, delivery: &Delivery<'_>) {
        self.0.lock().unwrap().push((delivery.count, delivery.outcome.is_ok()));
    }
}

#[derive(Debug)]
struct Last;

impl Partitioner for Last {
    fn partition(&self, record: &ProducerRecord<'_>, topic: &TopicView) -> Option<PartitionIndex> {
        record.key.as_ref().map(|_| PartitionIndex(topic.partitions.len() as i32 - 1))
    }
}

#[tokio::test]
async fn interceptors_callbacks_rules_and_serializers_take_part() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 3);
    let watcher = Arc::new(Watcher::default());
    let config = ProducerConfig {
        interceptors: vec![Arc::clone(&watcher) as Arc<dyn Interceptor>],
        partitioning: Partitioning::Custom(Arc::new(Last)),
        ..small()
    };
    let producer = connect(&fake).await.producer(config).await.unwrap();
    let (told, fate) = tokio::sync::oneshot::channel::<Result<Appended, Error>>();
    let record = ProducerRecord::to("t").key("k").value("v");
    producer.send_then(record, |fate| told.send(fate).unwrap()).await.unwrap();
    assert_eq!(fate.await.unwrap().unwrap().partition, PartitionIndex(2));
    let typed = producer.typed("t", Raw, Raw);
    typed.send(Some("k"), "w").await.unwrap().await.unwrap();
    assert_eq!(values(&fake, 2), ["v", "w"]);
    assert_eq!(fake.records("t", 2)[0].headers[0].key, "seen");
    assert_eq!(*watcher.0.lock().unwrap(), [(1, true), (1, true)]);
}

#[tokio::test]
async fn what_cannot_be_delivered_goes_to_the_dead_letter_topic_or_the_file() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 2);
    fake.create_topic("dead", 1);
    let folder = tempfile::tempdir().unwrap();
    let log = crate::FailureLog::open(folder.path().join("failed")).unwrap();
    let cluster = connect(&fake).await;
    let config = ProducerConfig {
        dead_letter_topic: Some("dead".to_owned()),
        failure_log: Some(log.clone()),
        ..small()
    };
    let producer = cluster.producer(config.clone()).await.unwrap();
    let record = |value| ProducerRecord::to("t").value(value).header("own", "1").partition(PartitionIndex(1));
    fake.fault("t", 1, Fault::Refuse(ErrorCode::InvalidRecord));
    let error = producer.send(record("first")).await.unwrap().await.unwrap_err();
    assert_eq!(undelivered(&error).kept, Some(Kept::Topic("dead".into())));
    assert!(error.to_string().ends_with("; the record is kept in topic dead"), "{error}");
    let letter = fake.records("dead", 0).remove(0);
    assert_eq!(letter.value.as_deref(), Some(&b"first"[..]));
    let headers: Vec<_> = letter.headers.iter().map(|header| header.key.as_str()).collect();
    assert_eq!(headers[0], "own");
    assert_eq!(headers[1..3], [crate::DEAD_LETTER_TOPIC, crate::DEAD_LETTER_PARTITION]);

    fake.fault("t", 1, Fault::Refuse(ErrorCode::InvalidRecord));
    (0..10).for_each(|_| fake.fault("dead", 0, Fault::Refuse(ErrorCode::PolicyViolation)));
    let error = producer.send(record("second")).await.unwrap().await.unwrap_err();
    assert_eq!(undelivered(&error).kept, Some(Kept::File(log.path().to_owned())));
    assert!(!log.is_empty() && values(&fake, 1).is_empty());

    // A later life makes it good.
    drop((producer, config, log));
    let log = crate::FailureLog::open(folder.path().join("failed")).unwrap();
    let producer = cluster.producer(small()).await.unwrap();
    let replayed = log.replay(&producer, crate::Doubtful::Skip).await.unwrap();
    assert_eq!((replayed.sent, replayed.skipped, log.is_empty()), (1, 0, true));
    assert_eq!(values(&fake, 1), ["second"]);
    assert_eq!(fake.records("t", 1)[0].headers.len(), 1);
}

/// Keeps what fails in this log, and gives up soon.
fn keeping(log: &crate::FailureLog) -> ProducerConfig {
    ProducerConfig { failure_log: Some(log.clone()), ..impatient() }
}

#[tokio::test]
async fn a_replay_in_an_outage_doubles_nothing_and_one_refused_record_holds_up_no_other() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 2);
    fake.create_topic("gone", 1);
    let folder = tempfile::tempdir().unwrap();
    let log = crate::FailureLog::open(folder.path().join("failed")).unwrap();
    let cluster = connect(&fake).await;
    let producer = cluster.producer(keeping(&log)).await.unwrap();
    let outage = |fault: Fault| (0..100_000).for_each(|_| fake.fault("t", 0, fault));

    // One for good, then some that an outage keeps off.
    fake.set_batch_bytes_max("t", 300);
    let large = "x".repeat(500);
    let record = ProducerRecord::to("t").value(&large).partition(PartitionIndex(0));
    producer.send(record).await.unwrap().await.unwrap_err();
    outage(Fault::Refuse(ErrorCode::NotEnoughReplicas));
    for receipt in send(&producer, 0, 0..5).await {
        receipt.await.unwrap_err();
    }
    // In the middle of the outage, by the producer that writes into the same log.
    for _ in 0..2 {
        let error = log.replay(&producer, crate::Doubtful::Skip).await.unwrap_err();
        assert!(matches!(error, crate::FailureLogError::Send { .. }), "{error}");
    }
    fake.heal("t", 0);
    let replayed = log.replay(&producer, crate::Doubtful::Skip).await.unwrap();
    assert_eq!((replayed.sent, replayed.skipped, replayed.refused), (5, 0, 1));
    assert_eq!(values(&fake, 0), numbers(0..5));
    assert!(!log.is_empty());
    // Whoever allows more gets it too.
    fake.set_batch_bytes_max("t", 3000);
    drop((producer, log));
    let log = crate::FailureLog::open(folder.path().join("failed")).unwrap();
    let producer = cluster.producer(keeping(&log)).await.unwrap();
    let replayed = log.replay(&producer, crate::Doubtful::Skip).await.unwrap();
    assert_eq!((replayed.sent, replayed.refused, log.is_empty()), (1, 0, true));

    // What may have arrived in a replay is doubtful from then on.
    outage(Fault::Refuse(ErrorCode::NotEnoughReplicas));
    send(&producer, 0, 5..6).await.remove(0).await.unwrap_err();
    fake.heal("t", 0);
    outage(Fault::AppendAndRefuse(ErrorCode::KafkaStorageError));
    log.replay(&producer, crate::Doubtful::Skip).await.unwrap_err();
    fake.heal("t", 0);
    let replayed = log.replay(&producer, crate::Doubtful::Skip).await.unwrap();
    assert_eq!((replayed.sent, replayed.skipped, log.is_empty()), (0, 1, true));
    assert_eq!(values(&fake, 0).iter().filter(|value| *value == "5").count(), 1);
}

#[tokio::test]
async fn what_is_left_when_a_producer_is_closed_is_in_the_file() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 1);
    fake.create_topic("dead", 1);
    let folder = tempfile::tempdir().unwrap();
    let log = crate::FailureLog::open(folder.path().join("failed")).unwrap();
    let cluster = connect(&fake).await;
    let dead_letter_topic = Some("dead".to_owned());
    let config = ProducerConfig { dead_letter_topic, failure_log: Some(log.clone()), ..small() };
    let producer = cluster.producer(config).await.unwrap();
    for topic in ["t", "dead"] {
        (0..100_000).for_each(|_| fake.fault(topic, 0, Fault::Refuse(ErrorCode::NotEnoughReplicas)));
    }
    let receipts = send(&producer, 0, 0..10).await;
    producer.close(Duration::from_millis(50)).await.unwrap_err();
    // Without waiting for anything else.
    for receipt in receipts {
        let error = futures::FutureExt::now_or_never(receipt).unwrap().unwrap_err();
        assert_eq!(undelivered(&error).kept, Some(Kept::File(log.path().to_owned())));
    }
    fake.heal("t", 0);
    let producer = cluster.producer(small()).await.unwrap();
    assert_eq!(log.replay(&producer, crate::Doubtful::Send).await.unwrap().sent, 10);
    assert_eq!(values(&fake, 0), numbers(0..10));
}

#[derive(Debug)]
struct Careless;

impl Interceptor for Careless {
    fn on_delivery(&self, _: &Delivery<'_>) {
        panic!("an interceptor panics, as this test wants it to");
    }
}

#[tokio::test]
async fn a_panic_in_the_callers_code_harms_no_record() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 1);
    let config = ProducerConfig { interceptors: vec![Arc::new(Careless)], ..small() };
    let producer = connect(&fake).await.producer(config).await.unwrap();
    let record = || ProducerRecord::to("t").value("0").partition(PartitionIndex(0));
    producer.send_then(record(), |_| panic!("a callback panics, as this test wants it to")).await.unwrap();
    producer.flush().await.unwrap();
    assert_delivered(send(&producer, 0, 1..9).await).await;
    assert_eq!(values(&fake, 0), numbers(0..9));
}

#[tokio::test]
async fn a_message_that_no_broker_reads_fails_alone() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 2);
    fake.set_message_bytes_max(400);
    let producer = connect(&fake).await.producer(small()).await.unwrap();
    let mut receipts = send(&producer, 0, 0..20).await;
    let large = "x".repeat(500);
    let refused = producer.send(ProducerRecord::to("t").value(&large).partition(PartitionIndex(0))).await;
    receipts.extend(send(&producer, 0, 20..40).await);
    receipts.extend(send(&producer, 1, 0..40).await);
    let error = refused.unwrap().await.unwrap_err();
    assert_eq!((error.code(), undelivered(&error).attempts), (Some(ErrorCode::MessageTooLarge), 1));
    assert_delivered(receipts).await;
    assert_eq!((values(&fake, 0), values(&fake, 1)), (numbers(0..40), numbers(0..40)));

    let config = ProducerConfig { request_bytes_max: 400, ..small() };
    let producer = connect(&fake).await.producer(config).await.unwrap();
    let error = producer.send(ProducerRecord::to("t").value(&large)).await.unwrap_err();
    assert!(matches!(error, Error::RecordTooLarge { bound: 400, .. }), "{error}");
}

#[tokio::test]
async fn a_leader_that_is_cut_off_does_not_hold_its_producers() {
    let fake = FakeCluster::start(3).await;
    fake.create_topic("t", 1);
    // It knows the cluster from this one alone.
    let producer = connect(&fake).await.producer(small()).await.unwrap();
    send(&producer, 0, 0..1).await.remove(0).await.unwrap();
    fake.cut_off(0);
    fake.move_leader("t", 0, 1);
    assert_delivered(send(&producer, 0, 1..20).await).await;
    assert_eq!(values(&fake, 0), numbers(0..20));
}

/// One of the things that can befall a produce request; the last two are for good.
fn some_fault() -> impl proptest::strategy::Strategy<Value = Fault> {
    proptest::sample::select(vec![
        Fault::DropAnswer,
        Fault::DropRequest,
        Fault::Move(0),
        Fault::Move(1),
        Fault::Refuse(ErrorCode::NotEnoughReplicas),
        Fault::Refuse(ErrorCode::KafkaStorageError),
        Fault::AppendAndRefuse(ErrorCode::RequestTimedOut),
        Fault::AppendAndRefuse(ErrorCode::NotEnoughReplicasAfterAppend),
        Fault::AppendAndRefuse(ErrorCode::NotLeaderOrFollower),
        Fault::AppendAndRefuse(ErrorCode::KafkaStorageError),
        Fault::Refuse(ErrorCode::InvalidRecord),
        Fault::Refuse(ErrorCode::PolicyViolation),
    ])
}

proptest::proptest! {
    #![proptest_config(proptest::prelude::ProptestConfig { cases: 48, ..Default::default() })]

    /// Invariant 4 as a client sees it: what is acknowledged is there once at its offset, what certainly failed is
    /// not there, and the order is that of sending.
    #[test]
    fn any_run_of_faults_leaves_each_record_once_and_in_order(
        warm in proptest::prelude::any::<bool>(),
        in_flight_max in 1..6_usize,
        batch_bytes in 40..300_usize,
        faults in proptest::collection::vec(some_fault(), 0..12),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let fake = FakeCluster::start(2).await;
            fake.create_topic("t", 1);
            let config = ProducerConfig { in_flight_max, batch_bytes, ..small() };
            let producer = connect(&fake).await.producer(config).await.unwrap();
            let mut receipts = Vec::new();
            if warm {
                receipts.extend(send(&producer, 0, 0..3).await);
                producer.flush().await.unwrap();
            }
            for fault in &faults {
                fake.fault("t", 0, *fault);
            }
            receipts.extend(send(&producer, 0, receipts.len()..60).await);
            producer.flush().await.unwrap();
            let log: Vec<usize> = values(&fake, 0).iter().map(|value| value.parse().unwrap()).collect();
            assert!(log.is_sorted_by(|a, b| a < b), "{faults:?}: {log:?}");
            for (value, receipt) in receipts.into_iter().enumerate() {
                match receipt.await {
                    Ok(appended) => {
                        let at = usize::try_from(appended.offset.unwrap().get()).unwrap();
                        assert_eq!(log.get(at), Some(&value), "{faults:?}");
                    }
                    Err(error) => {
                        assert!(error.is_uncertain() || !log.contains(&value), "{faults:?}: {value}: {error}");
                    }
                }
            }
        });
    }
}

#[tokio::test]
async fn sending_and_a_receipt_cost_no_allocation_per_record() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 1);
    let producer = connect(&fake).await.producer(ProducerConfig::default()).await.unwrap();
    producer.send(ProducerRecord::to("t").value("first")).await.unwrap().await.unwrap();
    let count = 10_000;
    let mut receipts = Vec::with_capacity(count);
    let value = [7; 100];
    let counted = allocation_counter::measure(|| {
        for _ in 0..count {
            let sent = producer.send(ProducerRecord::to("t").key("k").value(&value));
            receipts.push(futures::FutureExt::now_or_never(sent).unwrap().unwrap());
        }
    });
    println!("{} allocations for {count} records", counted.count_total);
    assert!(counted.count_total < count as u64 / 100);
    assert_delivered(receipts).await;
}
