//! Consumers against a cluster that moves, forgets and breaks.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use semel_model::{Offset, Timestamp};
use semel_proto::v1;

use super::*;
use crate::{
    Config, ProducerRecord, TransactionError,
    fake::{self, FakeCluster},
    tests::{connect, quick},
};

fn put(fake: &FakeCluster, topic: &str, partition: usize, values: std::ops::Range<i64>) {
    let record = |value: i64| v1::Record {
        value: Some(value.to_string().into()),
        timestamp_ms: Some(value),
        ..v1::Record::default()
    };
    fake.put(topic, partition, values.map(record));
}

fn value(record: &Record) -> i64 {
    std::str::from_utf8(record.value.as_ref().unwrap()).unwrap().parse().unwrap()
}

fn member() -> ConsumerConfig {
    ConsumerConfig { auto_commit: Some(Duration::from_millis(20)), ..ConsumerConfig::group("g") }
}

/// Waits until something is so, in a test that has a limit of its own.
async fn until(mut is_so: impl FnMut() -> bool) {
    while !is_so() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Reads until every partition has given so many records.
async fn read(consumer: &mut Consumer, partitions: usize, each: usize) -> BTreeMap<i32, Vec<i64>> {
    let mut read = BTreeMap::<i32, Vec<i64>>::new();
    while read.len() < partitions || read.values().any(|values| values.len() < each) {
        for record in consumer.poll().await.unwrap() {
            read.entry(record.partition.partition.get()).or_default().push(value(&record));
        }
    }
    read
}

#[tokio::test]
async fn a_group_goes_on_where_it_stopped_whoever_leads() {
    let fake = FakeCluster::start(3).await;
    fake.create_topic("t", 4);
    (0..4).for_each(|partition| put(&fake, "t", partition, 0..10));
    let cluster = connect(&fake).await;
    let mut consumer = cluster.consumer(member()).unwrap();
    consumer.subscribe(["t"]).unwrap();
    let first = read(&mut consumer, 4, 10).await;
    assert!(first.values().all(|values| values.iter().copied().eq(0..10)), "{first:?}");
    assert_eq!(consumer.lags().values().sum::<u64>(), 0);
    fake.move_leader("t", 1, 2);
    fake.stop(0);
    fake.move_leader("t", 0, 1);
    fake.move_leader("t", 3, 1);
    (0..4).for_each(|partition| put(&fake, "t", partition, 10..20));
    let second = read(&mut consumer, 4, 10).await;
    assert!(second.values().all(|values| values.iter().copied().eq(10..20)), "{second:?}");
    consumer.close().await.unwrap();

    let mut successor = cluster.consumer(member()).unwrap();
    successor.subscribe(["t"]).unwrap();
    put(&fake, "t", 2, 20..21);
    let record = successor.next().await.unwrap().unwrap();
    assert_eq!((record.partition, record.offset), (TopicPartition::new("t", 2), Offset(20)));
}

/// What a listener heard.
#[derive(Clone, Default)]
struct Heard(Arc<Mutex<Vec<String>>>);

impl Heard {
    fn note(&self, what: &str, partitions: &Partitions) -> Listening<'static> {
        self.0.lock().unwrap().push(format!("{what} {}", partitions.len()));
        Box::pin(std::future::ready(()))
    }

    fn all(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }
}

impl RebalanceListener for Heard {
    fn assigned<'a>(&'a mut self, _: &'a ConsumerHandle, partitions: &'a Partitions) -> Listening<'a> {
        self.note("assigned", partitions)
    }

    fn revoked<'a>(&'a mut self, _: &'a ConsumerHandle, partitions: &'a Partitions) -> Listening<'a> {
        self.note("revoked", partitions)
    }

    fn lost<'a>(&'a mut self, _: &'a ConsumerHandle, partitions: &'a Partitions, _: Loss) -> Listening<'a> {
        self.note("lost", partitions)
    }
}

#[tokio::test]
async fn members_share_and_hear_of_it() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 4);
    (0..4).for_each(|partition| put(&fake, "t", partition, 0..3));
    let cluster = connect(&fake).await;
    let heard = Heard::default();
    let mut first = cluster.consumer(member()).unwrap().with_listener(heard.clone());
    first.subscribe(["t"]).unwrap();
    read(&mut first, 4, 3).await;
    let mut second = cluster.consumer(member()).unwrap();
    second.subscribe(["t"]).unwrap();
    // The first gives two up when it comes back for more, and not before.
    assert_eq!(heard.all(), ["assigned 4"]);
    let handle = first.handle();
    tokio::select! {
        _ = first.next() => panic!("there is nothing to read"),
        () = until(|| handle.assignment().len() == 2) => {}
    }
    put(&fake, "t", 0, 3..4);
    put(&fake, "t", 1, 3..4);
    put(&fake, "t", 2, 3..4);
    put(&fake, "t", 3, 3..4);
    let (ours, theirs) = tokio::join!(read(&mut first, 2, 1), read(&mut second, 2, 1));
    // Each from where the other had come to.
    assert!(ours.values().chain(theirs.values()).all(|values| *values == [3]), "{ours:?} {theirs:?}");
    assert!(ours.keys().all(|partition| !theirs.contains_key(partition)));
    assert_eq!(heard.all(), ["assigned 4", "revoked 2"]);
    // One that is dropped leaves too, and what it was handling is read again.
    drop(second);
    let again = first.next().await.unwrap().unwrap();
    assert!(theirs.contains_key(&again.partition.partition.get()), "{again:?}");
    assert_eq!((value(&again), handle.assignment().len()), (3, 4));
}

#[tokio::test]
async fn who_was_forgotten_is_told_and_begins_again() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 1);
    put(&fake, "t", 0, 0..3);
    let heard = Heard::default();
    let config = ConsumerConfig { auto_commit: None, ..member() };
    let mut consumer = connect(&fake).await.consumer(config).unwrap().with_listener(heard.clone());
    consumer.subscribe(["t"]).unwrap();
    assert_eq!(value(&consumer.next().await.unwrap().unwrap()), 0);
    consumer.commit().await.unwrap();
    assert_eq!(value(&consumer.next().await.unwrap().unwrap()), 1);
    fake.forget_members("g");
    // What it holds is not its own any more: a commit would claim what others may do again.
    let refused = consumer.commit().await.unwrap_err();
    assert!(matches!(refused, CommitError::Lost { .. }), "{refused}");
    assert_eq!(value(&consumer.next().await.unwrap().unwrap()), 1);
    assert_eq!(heard.all(), ["assigned 1", "lost 1", "assigned 1"]);
}

#[tokio::test]
async fn a_handler_that_is_stuck_gives_its_partitions_up() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 1);
    put(&fake, "t", 0, 0..2);
    let cluster = connect(&fake).await;
    let config = ConsumerConfig { max_poll_interval: Duration::from_millis(200), ..member() };
    let mut stuck = cluster.consumer(config).unwrap();
    stuck.subscribe(["t"]).unwrap();
    assert_eq!(value(&stuck.next().await.unwrap().unwrap()), 0);
    let mut other = cluster.consumer(member()).unwrap();
    other.subscribe(["t"]).unwrap();
    // It was not done with its record.
    assert_eq!(value(&other.next().await.unwrap().unwrap()), 0);
    assert!(matches!(stuck.commit().await, Err(CommitError::Lost { .. })));
}

#[tokio::test]
async fn a_paused_partition_holds_up_no_other() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 2);
    put(&fake, "t", 0, 0..5);
    put(&fake, "t", 1, 0..500);
    let mut consumer = connect(&fake).await.consumer(ConsumerConfig::default()).unwrap();
    let partitions = [TopicPartition::new("t", 0), TopicPartition::new("t", 1)];
    consumer.assign(partitions.clone()).unwrap();
    consumer.pause([partitions[0].clone()]).unwrap();
    let read_all = read(&mut consumer, 1, 500).await;
    assert_eq!(read_all.keys().copied().collect::<Vec<_>>(), [1]);
    consumer.resume(consumer.paused()).unwrap();
    assert_eq!(read(&mut consumer, 1, 5).await[&0], [0, 1, 2, 3, 4]);
    assert!(matches!(consumer.commit().await, Err(CommitError::NoGroup)));
}

#[tokio::test]
async fn a_seek_goes_wherever_it_is_told_and_a_rewind_to_the_last_poll() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 1);
    put(&fake, "t", 0, 0..50);
    let mut consumer = connect(&fake).await.consumer(ConsumerConfig::default()).unwrap();
    let partition = TopicPartition::new("t", 0);
    assert!(consumer.seek(&partition, Seek::To(SeekAt::End)).is_err());
    consumer.assign([partition.clone()]).unwrap();
    for (to, expected) in [
        (Seek::Offset(Offset(7)), 7),
        (Seek::To(SeekAt::Time(Timestamp(33))), 33),
        (Seek::To(SeekAt::Beginning), 0),
    ] {
        consumer.seek(&partition, to).unwrap();
        let records = consumer.poll().await.unwrap();
        assert_eq!(value(&records[0]), expected);
        consumer.rewind();
        assert_eq!(consumer.poll().await.unwrap()[0], records[0]);
    }
    consumer.seek(&partition, Seek::To(SeekAt::End)).unwrap();
    // A wait that is given up loses nothing.
    assert!(tokio::time::timeout(Duration::from_millis(20), consumer.next()).await.is_err());
    put(&fake, "t", 0, 50..51);
    assert_eq!(value(&consumer.next().await.unwrap().unwrap()), 50);
}

#[tokio::test]
async fn records_that_were_deleted_are_skipped_only_on_request() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("t", 1);
    put(&fake, "t", 0, 0..9);
    let cluster = connect(&fake).await;
    let partition = TopicPartition::new("t", 0);
    cluster.delete_records("t", partition.partition, Some(Offset(4))).await.unwrap();
    let mut consumer =
        cluster.consumer(ConsumerConfig { reset: Reset::Earliest, ..ConsumerConfig::default() }).unwrap();
    consumer.assign([partition.clone()]).unwrap();
    consumer.seek(&partition, Seek::Offset(Offset(1))).unwrap();
    assert_eq!(value(&consumer.next().await.unwrap().unwrap()), 4);

    let mut unaware = cluster.consumer(ConsumerConfig::default()).unwrap();
    unaware.assign([partition.clone()]).unwrap();
    unaware.seek(&partition, Seek::Offset(Offset(1))).unwrap();
    assert!(matches!(unaware.next().await, Err(ConsumerError::Gone { .. })));

    let config = ConsumerConfig { reset: Reset::Fail, ..ConsumerConfig::default() };
    let mut strict = cluster.consumer(config).unwrap();
    strict.assign([partition.clone()]).unwrap();
    strict.seek(&partition, Seek::Offset(Offset(1))).unwrap();
    let mut told = Vec::new();
    while !told.iter().any(|error| matches!(error, ConsumerError::Gone { .. })) {
        told.push(strict.next().await.unwrap_err());
    }
    strict.seek(&partition, Seek::Offset(Offset(5))).unwrap();
    assert_eq!(value(&strict.next().await.unwrap().unwrap()), 5);
}

#[tokio::test]
async fn what_is_processed_counts_once_however_often_it_is_handled() {
    let fake = FakeCluster::start(2).await;
    fake.create_topic("in", 2);
    fake.create_topic("out", 2);
    put(&fake, "in", 0, 0..20);
    put(&fake, "in", 1, 20..40);
    let config = ProcessConfig { consumer: member(), ..ProcessConfig::new("g", ["in"], "p") };
    let mut process = connect(&fake).await.process(config).await.unwrap();
    let (mut calls, mut done) = (0, 0);
    while done < 40 {
        let copied = process.step(async |records, output| {
            calls += 1;
            for record in records {
                let copy = ProducerRecord::to("out").partition(record.partition.partition);
                output
                    .send(copy.value(record.value.as_ref().unwrap()))
                    .await
                    .map_err(|error| error.to_string())?;
            }
            if calls % 3 == 1 { Err("now and then".to_owned()) } else { Ok(()) }
        });
        match copied.await {
            Ok(count) => done += count,
            Err(ProcessError::Handler(why)) => assert_eq!(why, "now and then"),
            Err(error) => panic!("{error}"),
        }
        // A future that is dropped in the middle leaves nothing behind either.
        if calls == 5 {
            let stuck =
                process.step(async |_, _| std::future::pending::<Result<(), TransactionError>>().await);
            assert!(tokio::time::timeout(Duration::from_millis(50), stuck).await.is_err());
        }
    }
    assert!(calls > 5);
    let counted = |partition| -> Vec<i64> {
        let text = |record: v1::Record| String::from_utf8(record.value.unwrap().to_vec()).unwrap();
        fake.committed("out", partition).into_iter().map(|record| text(record).parse().unwrap()).collect()
    };
    assert_eq!((counted(0), counted(1)), ((0..20).collect(), (20..40).collect()));
    process.close().await.unwrap();
}

#[tokio::test]
async fn a_process_can_run_in_a_task_of_its_own() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("in", 1);
    fake.create_topic("out", 1);
    put(&fake, "in", 0, 0..5);
    let cluster = connect(&fake).await;
    let running = tokio::spawn(async move {
        let config = ProcessConfig { consumer: member(), ..ProcessConfig::new("g", ["in"], "p") };
        let mut process = cluster.process(config).await.unwrap();
        let copy = async |records: &[Record], output: &ProcessOutput<'_>| {
            for record in records {
                output.send(ProducerRecord::to("out").value(record.value.as_ref().unwrap())).await?;
            }
            Ok::<_, TransactionError>(())
        };
        process.run(copy).await.unwrap();
    });
    while fake.committed("out", 0).len() < 5 {
        tokio::task::yield_now().await;
    }
    running.abort();
}

#[tokio::test]
async fn a_leader_that_is_cut_off_does_not_hold_its_readers() {
    let fake = FakeCluster::start(3).await;
    fake.create_topic("t", 1);
    put(&fake, "t", 0, 0..1);
    let config = Config { metadata_max_age: Duration::from_millis(50), ..quick() };
    let cluster = Cluster::connect(&fake.addresses()[..1], config).await.unwrap();
    let mut consumer = cluster.consumer(ConsumerConfig::default()).unwrap();
    consumer.assign([TopicPartition::new("t", 0)]).unwrap();
    assert_eq!(value(&consumer.next().await.unwrap().unwrap()), 0);
    let options = crate::ReadOptions::new("t", semel_model::PartitionIndex(0), Offset(0));
    let mut reader = cluster.read(options);
    assert_eq!(reader.next().await.unwrap().unwrap().next_offset, 1);
    fake.cut_off(0);
    fake.move_leader("t", 0, 1);
    put(&fake, "t", 0, 1..2);
    assert_eq!(value(&consumer.next().await.unwrap().unwrap()), 1);
    assert_eq!(reader.next().await.unwrap().unwrap().next_offset, 2);
}

#[tokio::test]
async fn a_process_waits_an_outage_out_and_gives_up_what_is_hopeless() {
    let fake = FakeCluster::start(1).await;
    fake.create_topic("in", 1);
    fake.create_topic("out", 1);
    put(&fake, "in", 0, 0..1);
    let cluster = Cluster::connect(&fake.addresses(), Config { attempts: 1, ..quick() }).await.unwrap();
    let config = ProcessConfig { consumer: member(), ..ProcessConfig::new("g", ["in"], "p") };
    let mut process = cluster.process(config).await.unwrap();
    let mut calls = 0;
    let copied = process.step(async |records, output| {
        calls += 1;
        if calls == 1 {
            let refused = fake::CallFault::Refuse(v1::ErrorCode::CoordinatorNotAvailable);
            (0..30).for_each(|_| fake.call_fault(refused));
        }
        output.send(ProducerRecord::to("out").value(records[0].value.as_ref().unwrap())).await
    });
    assert_eq!(copied.await.unwrap(), 1);
    assert!(calls > 1);
    assert_eq!(fake.committed("out", 0).len(), 1);

    put(&fake, "in", 0, 1..2);
    fake.set_batch_bytes_max("out", 200);
    let large = "x".repeat(500);
    let stuck = process.step(async |_, output| output.send(ProducerRecord::to("out").value(&large)).await);
    let error = stuck.await.unwrap_err();
    assert!(matches!(error, ProcessError::Transaction(TransactionError::Fatal(_))), "{error:?}");
}
