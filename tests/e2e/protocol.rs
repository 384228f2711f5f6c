//! Exact answers that clients rely on, where another broker was once wrong. All but the last two were
//! first run on Apache Kafka 4.4.0.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_tests::batch::{Batch, Producer};
use semel_tests::node::{Dev, Kind};
use semel_tests::typed::Client;
use semel_tests::wire::{self, Conn, Produced, Reader, code};
use semel_tests::{clock, requests, wait};

const AT: i64 = 1_750_000_000_000;

fn send(conn: &mut Conn, topic: &str, producer: Producer, sequence: i32) -> Result<Produced> {
    conn.produce(
        topic,
        0,
        &Batch::of(clock::unix_ms(), &[(None, Some(b"x"))]).by(producer, sequence).encode(),
    )
}

#[test]
fn a_change_is_carried_out_when_its_client_hangs_up() -> Result<()> {
    let mut node = Dev::start()?;
    // Several, as the answer may now and then be quicker than the end of the connection.
    let names: Vec<String> = (0..10).map(|number| format!("unawaited-{number}")).collect();
    for name in &names {
        let topic = requests::new_topic(name, 1, 1);
        let request =
            m::CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
        Client::open(node.kafka())?.send(4, request)?;
    }
    let mut conn = Conn::open(node.kafka())?;
    for name in &names {
        conn.await_topic(name, 1)?;
    }
    node.stop()
}

/// The retry of an acknowledged batch gets its first offset; a gap, an old epoch and a forgotten batch get an error.
#[test]
fn retries_gaps_and_epochs() -> Result<()> {
    let mut node = Dev::start()?;
    let mut conn = Conn::open(node.kafka())?;
    conn.create_topic("t", 1, &[])?;
    let producer = conn.init_producer_id()?;
    let ok = |offset| Produced { code: code::NONE, base_offset: offset };
    for sequence in 0..7 {
        ensure!(send(&mut conn, "t", producer, sequence)? == ok(i64::from(sequence)));
    }
    // Once more with the table in memory, once more with the table read back after a crash.
    for round in 0..2 {
        for sequence in (0..7).rev() {
            let got = send(&mut conn, "t", producer, sequence)?;
            // Kafka's snapshot keeps one batch of each producer, and after a crash so does Kafka.
            let forgot = node.kind() == Kind::Kafka && round == 1 && sequence < 6;
            if sequence >= 2 && !forgot {
                ensure!(got == ok(i64::from(sequence)), "round {round}, {sequence} again: {got:?}");
            } else {
                ensure!(
                    got.code == code::OUT_OF_ORDER_SEQUENCE_NUMBER,
                    "round {round}, {sequence} again: {got:?}"
                );
            }
        }
        node.kill()?;
        node.launch()?;
        conn = Conn::open(node.kafka())?;
        conn.await_topic("t", 1)?;
    }
    ensure!(send(&mut conn, "t", producer, 8)?.code == code::OUT_OF_ORDER_SEQUENCE_NUMBER);
    let next = Producer { epoch: producer.epoch + 1, ..producer };
    ensure!(send(&mut conn, "t", next, 0)? == ok(7));
    ensure!(send(&mut conn, "t", producer, 7)?.code == code::INVALID_PRODUCER_EPOCH);
    let later = Producer { epoch: producer.epoch + 2, ..producer };
    ensure!(send(&mut conn, "t", later, 5)?.code == code::OUT_OF_ORDER_SEQUENCE_NUMBER);
    ensure!(conn.list_offset("t", 0, -1)?.2 == 8);
    node.stop()
}

/// Deleting a producer's records does not make the node forget the producer.
#[test]
fn a_producer_goes_on_after_its_records_were_deleted() -> Result<()> {
    let mut node = Dev::start()?;
    let mut conn = Conn::open(node.kafka())?;
    conn.create_topic("t", 1, &[])?;
    let producer = conn.init_producer_id()?;
    for sequence in 0..3 {
        ensure!(send(&mut conn, "t", producer, sequence)?.code == code::NONE);
    }
    // DeleteRecords v1 up to the high watermark.
    let body = wire::Body::new().i32(1).str("t").i32(1).i32(0).i64(-1).i32(20_000);
    let answer = conn.call(21, 1, &body)?;
    let mut r = Reader(&answer);
    let (_throttle, _topics, _name, _partitions, _index) = (r.i32()?, r.i32()?, r.str()?, r.i32()?, r.i32()?);
    let (low, error) = (r.i64()?, r.i16()?);
    ensure!((low, error) == (3, code::NONE), "low watermark {low}, error {error}");
    ensure!(send(&mut conn, "t", producer, 3)? == Produced { code: code::NONE, base_offset: 3 });
    ensure!(send(&mut conn, "t", producer, 2)? == Produced { code: code::NONE, base_offset: 2 });
    node.stop()?;
    node.launch()?;
    let mut conn = Conn::open(node.kafka())?;
    conn.await_topic("t", 1)?;
    ensure!(send(&mut conn, "t", producer, 4)? == Produced { code: code::NONE, base_offset: 4 });
    ensure!(conn.fetch("t", 0, 0, 1000)?.code == code::OFFSET_OUT_OF_RANGE);
    node.stop()
}

/// One batch above the limit is refused; one batch above the reader's limit is still read.
#[test]
fn size_limits() -> Result<()> {
    let mut node = Dev::start()?;
    let mut conn = Conn::open(node.kafka())?;
    conn.create_topic("t", 1, &[("max.message.bytes", "2000")])?;
    let of_size = |size: usize| {
        let mut batch = Batch::of(AT, &[(None, Some(&vec![b'x'; size - 80]))]).encode();
        for pad in 0..20 {
            batch = Batch::of(AT, &[(None, Some(&vec![b'x'; size - 80 + pad]))]).encode();
            if batch.len() == size {
                break;
            }
        }
        batch
    };
    let (fits, too_large) = (of_size(2000), of_size(2001));
    ensure!((fits.len(), too_large.len()) == (2000, 2001));
    ensure!(conn.produce("t", 0, &fits)?.code == code::NONE);
    let refused = conn.produce("t", 0, &too_large)?;
    ensure!(refused == Produced { code: code::MESSAGE_TOO_LARGE, base_offset: -1 }, "{refused:?}");
    let got = conn.fetch("t", 0, 0, 100)?;
    ensure!(got.records.len() == 2000, "{} bytes of a batch of 2000", got.records.len());
    node.stop()
}

/// A topic made again under its name is a new topic.
#[test]
fn a_topic_deleted_and_made_again() -> Result<()> {
    let mut node = Dev::start()?;
    let mut conn = Conn::open(node.kafka())?;
    for round in 0..5 {
        conn.create_topic("again", 1, &[])?;
        ensure!(conn.list_offset("again", 0, -1)?.2 == 0, "round {round}: not empty");
        let producer = conn.init_producer_id()?;
        for sequence in 0..3 {
            ensure!(send(&mut conn, "again", producer, sequence)?.code == code::NONE, "round {round}");
        }
        conn.delete_topic("again")?;
    }
    node.stop()?;
    node.launch()?;
    let mut conn = Conn::open(node.kafka())?;
    conn.create_topic("again", 1, &[])?;
    let ends = (conn.list_offset("again", 0, -2)?, conn.list_offset("again", 0, -1)?);
    ensure!((ends.0.2, ends.1.2) == (0, 0), "{ends:?}");
    ensure!(conn.fetch("again", 0, 3, 1000)?.code == code::OFFSET_OUT_OF_RANGE);
    node.stop()
}

/// Some clients give up when they hear of a bad disk, and there is none.
#[test]
fn readers_of_a_topic_that_comes_and_goes_hear_of_no_bad_disk() -> Result<()> {
    let mut node = Dev::start()?;
    let (mut admin, mut reader) = (Conn::open(node.kafka())?, Conn::open(node.kafka())?);
    let heard = std::thread::scope(|scope| {
        let changes = scope.spawn(move || {
            (0..20).try_for_each(|_| admin.create_topic("t", 4, &[]).and_then(|()| admin.delete_topic("t")))
        });
        let mut heard = BTreeSet::new();
        while !changes.is_finished() {
            heard.extend([reader.fetch("t", 0, 0, 1000)?.code, reader.list_offset("t", 0, -1)?.0]);
        }
        changes.join().ok().context("panicked")?.map(|()| heard)
    })?;
    ensure!(heard.contains(&code::NONE) && !heard.contains(&E::KafkaStorageError.code()), "{heard:?}");
    node.stop()
}

/// Another broker forgot a producer that had nothing to say for a while, and refused its next batch for ever.
#[test]
fn an_idle_producer_goes_on() -> Result<()> {
    let mut node =
        Dev::set(&["producer.id.expiration.ms=1000", "producer.id.expiration.check.interval.ms=100"])?;
    let mut conn = Conn::open(node.kafka())?;
    conn.create_topic("t", 1, &[])?;
    let producer = conn.init_producer_id()?;
    ensure!(send(&mut conn, "t", producer, 0)?.code == code::NONE);
    let mut client = Client::open(node.kafka())?;
    let topics = vec![m::describe_producers::TopicRequest { name: "t".into(), partition_indexes: vec![0] }];
    wait::until("the producer to be forgotten", wire::LIMIT, || {
        let answer = client.ask(0, m::DescribeProducersRequest { topics: topics.clone() })?;
        let partition = answer.topics.first().and_then(|topic| topic.partitions.first());
        Ok(partition.context("a partition")?.active_producers.is_empty().then_some(()))
    })?;
    ensure!(send(&mut conn, "t", producer, 1)? == Produced { code: code::NONE, base_offset: 1 });
    node.stop()
}

/// Whoever knows a deleted topic by its id never reaches the new one of the same name.
#[test]
fn the_id_of_a_deleted_topic_leads_nowhere() -> Result<()> {
    let mut node = Dev::start()?;
    let mut conn = Conn::open(node.kafka())?;
    let mut client = Client::open(node.kafka())?;
    let mut ids = Vec::new();
    for _ in 0..2 {
        conn.create_topic("again", 1, &[])?;
        let topics =
            vec![m::metadata::MetadataRequestTopic { name: Some("again".into()), ..Default::default() }];
        let answer = client.ask(12, m::MetadataRequest { topics: Some(topics), ..Default::default() })?;
        ids.push(answer.topics.first().context("a topic")?.topic_id);
        if ids.len() == 1 {
            conn.delete_topic("again")?;
        }
    }
    // Beside an id Java's clients send an empty name, and others none.
    for name in [Some("".into()), None] {
        for (topic_id, expected) in [(ids[0], E::UnknownTopicId), (ids[1], E::None)] {
            let topics = Some(vec![m::metadata::MetadataRequestTopic { name: name.clone(), topic_id }]);
            let answer = client.ask(12, m::MetadataRequest { topics, ..Default::default() })?;
            ensure!(answer.topics.first().context("a topic")?.error_code == expected, "{answer:?}");
        }
    }
    let mut write = |topic_id| -> Result<E> {
        let data = m::produce::TopicProduceData {
            topic_id,
            partition_data: vec![m::produce::PartitionProduceData {
                records: Some(Batch::of(clock::unix_ms(), &[(None, Some(b"x"))]).encode().into()),
                ..Default::default()
            }],
            ..Default::default()
        };
        let request =
            m::ProduceRequest { acks: -1, timeout_ms: 10_000, topic_data: vec![data], ..Default::default() };
        let answer = client.ask(13, request)?;
        let topic = answer.responses.first().context("a topic")?;
        Ok(topic.partition_responses.first().context("a partition")?.error_code)
    };
    let (old, new) = (write(ids[0])?, write(ids[1])?);
    ensure!((old, new) == (E::UnknownTopicId, E::None), "{old:?}, {new:?}");
    let mut read = |topic_id| -> Result<E> {
        let partition = m::fetch::FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() };
        let topic = m::fetch::FetchTopic { topic_id, partitions: vec![partition], ..Default::default() };
        let request = m::FetchRequest {
            max_wait_ms: 10,
            max_bytes: 1 << 20,
            session_epoch: -1,
            topics: vec![topic],
            ..Default::default()
        };
        let answer = client.ask(13, request)?;
        let topic = answer.responses.first().context("a topic")?;
        Ok(topic.partitions.first().context("a partition")?.error_code)
    };
    let (old, new) = (read(ids[0])?, read(ids[1])?);
    ensure!((old, new) == (E::UnknownTopicId, E::None), "{old:?}, {new:?}");
    node.stop()
}

#[test]
fn no_topic_is_deleted_where_that_is_forbidden() -> Result<()> {
    let mut node = Dev::set(&["delete.topic.enable=false"])?;
    let mut conn = Conn::open(node.kafka())?;
    conn.create_topic("kept", 1, &[])?;
    let refusal = conn.delete_topic("kept").err().context("it was deleted")?;
    ensure!(refusal.to_string().ends_with(&E::TopicDeletionDisabled.code().to_string()), "{refusal}");
    conn.await_topic("kept", 1)?;
    node.stop()
}

#[test]
fn semel_admits_the_producers_of_other_topics_when_one_has_filled_the_table() -> Result<()> {
    let mut node = Dev::set(&["semel.producer.state.max.entries=36"])?;
    let mut conn = Conn::open(node.kafka())?;
    conn.create_topic("careless", 1, &[])?;
    conn.create_topic("other", 1, &[])?;
    let mut first_write = |topic| {
        let batch = Batch::of(1_750_000_000_000, &[(None, Some(b"x"))]).by(conn.init_producer_id()?, 0);
        anyhow::Ok(conn.produce(topic, 0, &batch.encode())?.code)
    };
    wait::until("a refusal", wire::LIMIT, || Ok((first_write("careless")? != code::NONE).then_some(())))?;
    ensure!(first_write("other")? == code::NONE);
    ensure!(first_write("careless")? != code::NONE);
    node.stop()
}

#[test]
fn semel_refuses_new_producers_rather_than_forget_one() -> Result<()> {
    const THROTTLING_QUOTA_EXCEEDED: i16 = 89;
    let mut node = Dev::set(&["semel.producer.state.max.entries=3"])?;
    let mut conn = Conn::open(node.kafka())?;
    conn.create_topic("t", 1, &[])?;
    conn.create_topic("other", 1, &[])?;
    let producers = [conn.init_producer_id()?, conn.init_producer_id()?, conn.init_producer_id()?];
    let batch = |at: usize, sequence| {
        Batch::of(1_750_000_000_000, &[(None, Some(b"x"))]).by(producers[at], sequence).encode()
    };
    for (topic, at) in [("t", 0), ("t", 1), ("other", 0)] {
        ensure!(conn.produce(topic, 0, &batch(at, 0))?.code == code::NONE);
    }
    wait::for_text("semel_producer_state_entries 3", wire::LIMIT, || {
        Ok(semel_tests::http::get(node.addresses().http, "/metrics")?.1)
    })?;
    ensure!(conn.produce("t", 0, &batch(2, 0))?.code == THROTTLING_QUOTA_EXCEEDED);
    ensure!(conn.produce("t", 0, &batch(0, 0))?.base_offset == 0, "a retry");
    ensure!(conn.produce("t", 0, &batch(0, 1))?.base_offset == 2);
    conn.delete_topic("other")?;
    wait::until("room", wire::LIMIT, || {
        Ok((conn.produce("t", 0, &batch(2, 0))?.code == code::NONE).then_some(()))
    })?;

    // The runbook's remedy does not wait for producer.id.expiration.check.interval.ms.
    conn.create_topic("later", 1, &[])?;
    ensure!(conn.produce("later", 0, &batch(0, 0))?.code == THROTTLING_QUOTA_EXCEEDED);
    node.semel("config set producer.id.expiration.ms=1s")?.ok()?;
    wait::until("the expiry", wire::LIMIT, || {
        Ok((conn.produce("later", 0, &batch(0, 0))?.code == code::NONE).then_some(()))
    })?;
    node.stop()
}
