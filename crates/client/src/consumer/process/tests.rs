//! Processing against handlers and clusters that fail: each failure has its own consequence.

use std::{collections::BTreeMap, time::Duration};

use semel_proto::v1::{self, ErrorCode};

use super::*;
use crate::{
    ConsumerConfig, DeadLetters, ProducerConfig, TransactionalConfig,
    fake::{FakeCluster, Fault},
    tests::connect,
};

/// `in` with numbers, `out` and `dead`, two partitions each.
async fn stage(numbers: std::ops::Range<usize>) -> FakeCluster {
    let fake = FakeCluster::start(2).await;
    ["in", "out", "dead"].iter().for_each(|topic| fake.create_topic(topic, 2));
    for partition in 0..2 {
        let mine = numbers.clone().filter(|number| number % 2 == partition);
        fake.put("in", partition, mine.map(|number| record(&number.to_string())));
    }
    fake
}

fn record(value: &str) -> v1::Record {
    v1::Record { value: Some(value.to_owned().into()), timestamp_ms: Some(7), ..v1::Record::default() }
}

fn config() -> ProcessConfig {
    let letters = DeadLetters {
        attempts: 2,
        backoff_first: Duration::from_millis(1),
        backoff_max: Duration::from_millis(2),
        ..DeadLetters::to("dead")
    };
    let producer =
        ProducerConfig { delivery_timeout: Duration::from_millis(100), ..ProducerConfig::default() };
    ProcessConfig {
        dead_letters: Some(letters),
        task_timeout: Duration::from_millis(400),
        transaction: TransactionalConfig { producer, ..TransactionalConfig::default() },
        consumer: ConsumerConfig::group("g"),
        ..ProcessConfig::new("g", ["in"], "p")
    }
}

/// What a topic's committed readers see, partition after partition.
fn committed(fake: &FakeCluster, topic: &str) -> Vec<v1::Record> {
    (0..2).flat_map(|partition| fake.committed(topic, partition)).collect()
}

fn values(fake: &FakeCluster, topic: &str) -> Vec<String> {
    let text = |record: v1::Record| String::from_utf8(record.value.unwrap_or_default().to_vec()).unwrap();
    committed(fake, topic).into_iter().map(text).collect()
}

fn letters(fake: &FakeCluster) -> BTreeMap<String, DeadLetter> {
    let read = |record: v1::Record| {
        let headers = record.headers.into_iter();
        let headers = headers.map(|header| crate::Header { key: header.key.into(), value: header.value });
        let record = crate::NewRecord {
            value: record.value,
            headers: headers.collect(),
            ..crate::NewRecord::default()
        };
        let letter = DeadLetter::read(record).expect("a dead letter");
        (String::from_utf8(letter.record.value.clone().unwrap().to_vec()).unwrap(), letter)
    };
    let letters: Vec<_> = committed(fake, "dead").into_iter().map(read).collect();
    let count = letters.len();
    let letters: BTreeMap<_, _> = letters.into_iter().collect();
    assert_eq!(letters.len(), count, "a record died twice");
    letters
}

/// Copies to the partition that each record comes from; refuses some.
async fn copy(records: &[Record], output: &ProcessOutput<'_>, bad: &[&str]) -> Result<(), String> {
    for record in records {
        let value = record.value.as_deref().unwrap_or_default();
        let copy = ProducerRecord::to("out").partition(record.partition.partition).value(value);
        output.send(copy).await.map_err(|error| error.to_string())?;
        if bad.iter().any(|bad| bad.as_bytes() == value) {
            return Err("nobody wants this".to_owned());
        }
    }
    Ok(())
}

async fn run(process: &mut Process, count: usize, bad: &[&str]) -> Result<(), ProcessError<String>> {
    let mut done = 0;
    while done < count {
        done += process.step(async |records, output| copy(records, output, bad).await).await?;
    }
    assert_eq!(done, count);
    Ok(())
}

#[tokio::test]
async fn a_poison_record_goes_to_the_dead_letters_and_the_others_go_on() {
    let fake = stage(0..60).await;
    // Trouble of the cluster's in between is nobody's fault.
    for fault in [Fault::DropAnswer, Fault::Refuse(ErrorCode::NotEnoughReplicas), Fault::Move(0)] {
        fake.fault("out", 1, fault);
        fake.fault("dead", 0, fault);
    }
    let mut process = connect(&fake).await.process(config()).await.unwrap();
    run(&mut process, 60, &["7", "8", "31"]).await.unwrap();
    let good = |odd: usize| (0..60).filter(move |n| n % 2 == odd && ![7, 8, 31].contains(n));
    let good: Vec<String> = good(0).chain(good(1)).map(|number| number.to_string()).collect();
    assert_eq!(values(&fake, "out"), good);
    let letters = letters(&fake);
    assert_eq!(letters.keys().collect::<Vec<_>>(), ["31", "7", "8"]);
    let seven = &letters["7"];
    assert_eq!((&*seven.topic, seven.partition.unwrap().get(), seven.offset.unwrap().get()), ("in", 1, 3));
    assert_eq!((seven.group.as_deref(), seven.attempts, &*seven.error), (Some("g"), 2, "nobody wants this"));
    assert_eq!(seven.record.timestamp, Some(Timestamp(7)));
    process.close().await.unwrap();
}

#[tokio::test]
async fn what_the_output_topic_refuses_for_good_is_a_dead_letter_too() {
    let fake = stage(0..10).await;
    let large = "x".repeat(2000);
    fake.put("in", 0, [record(&large), record("after")]);
    fake.set_batch_bytes_max("out", 1000);
    let mut process = connect(&fake).await.process(config()).await.unwrap();
    run(&mut process, 12, &[]).await.unwrap();
    assert_eq!(values(&fake, "out").len(), 11);
    assert_eq!(letters(&fake)[&large].cause, "MESSAGE_TOO_LARGE");

    // If there is no place for dead letters it ends, and what to do is in the error.
    fake.put("in", 0, [record(&large)]);
    fake.set_batch_bytes_max("dead", 1000);
    let error = run(&mut process, 1, &[]).await.unwrap_err();
    assert!(matches!(&error, ProcessError::DeadLetter { topic, .. } if topic == "dead"), "{error:?}");
    fake.set_batch_bytes_max("dead", 9000);
    fake.put("in", 0, [record("last")]);
    run(&mut process, 2, &[]).await.unwrap();
    assert_eq!((values(&fake, "out").len(), committed(&fake, "dead").len()), (12, 2));

    // Without dead letters nobody is told to begin again.
    process.close().await.unwrap();
    fake.put("in", 0, [record(&large)]);
    let config = ProcessConfig { dead_letters: None, ..config() };
    let mut process = connect(&fake).await.process(config).await.unwrap();
    let error = run(&mut process, 1, &[]).await.unwrap_err();
    assert!(matches!(error, ProcessError::Transaction(TransactionError::Fatal(_))), "{error:?}");
}

#[tokio::test]
async fn a_cluster_that_takes_nothing_ends_the_process_and_kills_no_record() {
    let fake = stage(0..2).await;
    (0..1000).for_each(|_| fake.fault("out", 0, Fault::Refuse(ErrorCode::NotEnoughReplicas)));
    let mut process = connect(&fake).await.process(config()).await.unwrap();
    let error = run(&mut process, 2, &[]).await.unwrap_err();
    let ProcessError::Stalled { partition, offset, attempts, waited, .. } = &error else {
        panic!("{error:?}")
    };
    assert_eq!((partition.to_string(), offset.get()), ("in-0".to_owned(), 0));
    assert!(*attempts > 1 && *waited >= Duration::from_millis(400), "{error}");
    assert_eq!(committed(&fake, "dead").len(), 0);
    // Whoever runs it again has all of it.
    fake.heal("out", 0);
    let mut done = values(&fake, "out").len();
    while done < 2 {
        done += process.step(async |records, output| copy(records, output, &[]).await).await.unwrap();
    }
    assert_eq!(values(&fake, "out"), ["0", "1"]);
}

#[tokio::test]
async fn records_that_are_excused_wait_for_better_times() {
    let fake = stage(0..4).await;
    let mut process = connect(&fake).await.process(config()).await.unwrap();
    let mut calls = 0;
    let mut outage = async |records: &[Record], output: &ProcessOutput<'_>| {
        calls += 1;
        if calls < 9 {
            output.excuse();
            return Err("the database is down".to_owned());
        }
        copy(records, output, &[]).await
    };
    let mut done = 0;
    while done < 4 {
        done += process.step(&mut outage).await.unwrap();
    }
    assert_eq!((values(&fake, "out").len(), committed(&fake, "dead").len()), (4, 0));
    fake.put("in", 0, [record("5")]);
    let ended = process.step(async |_, output: &ProcessOutput<'_>| {
        output.excuse();
        Err("it is down for good")
    });
    let error = ended.await.unwrap_err();
    assert!(matches!(error, ProcessError::Handler("it is down for good")), "{error:?}");
    assert_eq!(committed(&fake, "dead").len(), 0);
}

#[tokio::test]
async fn what_can_never_work_is_said_at_the_start() {
    let fake = stage(0..0).await;
    let cluster = connect(&fake).await;
    let refused = async |letters: DeadLetters| {
        let config = ProcessConfig { dead_letters: Some(letters), ..config() };
        cluster.process(config).await.map(drop).unwrap_err().to_string()
    };
    let round = refused(DeadLetters::to("in")).await;
    assert_eq!(round, "dead_letters.topic must be a topic that the consumer does not read");
    assert_eq!(
        refused(DeadLetters { attempts: 0, ..DeadLetters::to("dead") }).await,
        "attempts must be at least 1"
    );
    let absent = refused(DeadLetters::to("absent")).await;
    assert!(absent.contains("the error is not retriable"), "{absent}");
}
