//! Retries whose sequences do not tell what they are.

use anyhow::{Result, ensure};
use semel_kafka_wire::{ErrorCode, messages as m};
use semel_tests::batch::Producer;
use semel_tests::requests;
use semel_tests::typed::Client;
use semel_tests::wire::Conn;

use super::start;
use super::writer::{Writer, batch};

#[test]
fn semel_acknowledges_no_batch_as_the_retry_of_an_aborted_one() -> Result<()> {
    let mut node = start()?;
    let mut client = Client::open(node.kafka())?;
    let producer = client.init_transactions("x")?;
    assert_eq!(client.add_partition("x", producer, "plain", 0)?, ErrorCode::None);
    for _attempt in 0..2 {
        assert_eq!(client.produce_in(9, "x", producer, "plain", 0, 0)?, (ErrorCode::None, 0));
    }
    assert_eq!(client.end(3, "x", producer, false)?.0, ErrorCode::None);
    assert_eq!(client.add_partition("x", producer, "plain", 0)?, ErrorCode::None);
    for _start in 0..2 {
        let code = Client::open(node.kafka())?.produce_in(9, "x", producer, "plain", 0, 0)?.0;
        assert_eq!(code, ErrorCode::OutOfOrderSequenceNumber);
        node.stop()?;
        node.launch()?;
        Conn::open(node.kafka())?.await_topic("plain", 1)?;
    }
    node.stop()
}

#[test]
fn semel_lets_no_batch_overtake_one_that_came_before_its_partition() -> Result<()> {
    let mut node = start()?;
    let (mut conn, mut client) = (Conn::open(node.kafka())?, Client::open(node.kafka())?);
    let producer = conn.init_producer_id()?;
    let mut send = |topic: &str, sequence| {
        let request = requests::produce(topic, 0, batch("=x").by(producer, sequence).encode());
        anyhow::Ok(client.ask(9, request)?.responses[0].partition_responses[0].base_offset)
    };
    assert_eq!(send("new", 0)?, -1);
    conn.create_topic("new", 1, &[])?;
    assert_eq!(Writer::anonymous(node.kafka(), "new")?.send("=other")?, "0");
    for (sequence, offset) in [(1, -1), (2, -1), (0, 1), (1, 2), (2, 3)] {
        assert_eq!(send("new", sequence)?, offset, "{sequence}");
    }
    // As after its state has expired, or its topic was made again.
    assert_eq!((send("plain", 7)?, send("plain", 7)?), (-1, 0));
    node.stop()
}

#[test]
fn semel_knows_unanswered_batches_under_the_epoch_after_a_refusal() -> Result<()> {
    let mut node = start()?;
    let mut writer = Writer::idempotent(node.kafka(), "plain")?;
    let (conditional, plain) = (batch("=a@0"), batch("=b =c"));
    assert_eq!([writer.produce(&conditional)?, writer.produce(&plain)?], ["0", "1"]);

    // It has its answers, so this is another record.
    writer.raise_epoch(1, false)?;
    ensure!(writer.produce(&conditional)?.ends_with("UNEXPECTED_OFFSET"));
    for epoch in [2, 3] {
        writer.raise_epoch(epoch, true)?;
        assert_eq!([writer.produce(&conditional)?, writer.produce(&plain)?], ["0", "1"]);
    }
    assert_eq!([writer.produce(&plain)?, writer.read()?], ["9", "0=a 1=b 2=c 9=b 10=c"]);
    writer.raise_epoch(4, true)?;
    assert_eq!(writer.produce(&plain)?, "11", "it has sent that batch twice on purpose");

    let mut other = writer.another()?;
    other.produce(&plain)?;
    other.raise_epoch(1, true)?;
    assert_eq!(other.produce(&plain)?, "15", "without a refusal, another client's new epoch has new records");
    node.stop()
}

#[test]
fn semel_knows_librdkafkas_unanswered_batches_among_duplicates_after_a_restart_and_without_their_records()
-> Result<()> {
    let mut node = start()?;
    let producer = Conn::open(node.kafka())?.init_producer_id()?;
    assert_eq!(Writer::anonymous(node.kafka(), "keyed")?.send("a=1")?, "0");
    let batches = [(0, "a=1"), (1, "a=1@2"), (2, "=x a=1 b=1"), (5, "=y"), (6, "=z@7")]
        .map(|(sequence, words)| (sequence, batch(words)));
    for epoch in [0, 1, 1, 2, 3] {
        let mut client = Client::open(node.kafka())?;
        client.ask(
            3,
            m::ApiVersionsRequest {
                client_software_name: "librdkafka".into(),
                client_software_version: "2".into(),
                ..Default::default()
            },
        )?;
        for (sequence, batch) in &batches {
            let batch = batch.clone().by(Producer { epoch, ..producer }, *sequence);
            assert_eq!(
                client.produce_batch(9, None, "keyed", 0, &batch)?,
                (ErrorCode::None, i64::from(sequence + 1)),
                "epoch {epoch}"
            );
        }
        if epoch < 2 {
            node.stop()?;
            node.launch()?;
            Conn::open(node.kafka())?.await_topic("keyed", 1)?;
        } else {
            client.delete_before("keyed", 0, -1)?;
        }
    }
    node.stop()
}

#[test]
fn semel_follows_an_epoch_that_wraps_around() -> Result<()> {
    let mut node = start()?;
    let mut writer = Writer::idempotent(node.kafka(), "plain")?;
    for (epoch, answer) in
        [(32_700, "0"), (32_699, "InvalidProducerEpoch"), (5, "1"), (4, "InvalidProducerEpoch")]
    {
        writer.raise_epoch(epoch, false)?;
        ensure!(writer.send("=x")?.starts_with(answer), "{epoch}: {}", writer.message);
    }
    node.stop()
}
