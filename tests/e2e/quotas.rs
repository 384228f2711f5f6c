//! Quotas of Kafka clients.

use std::time::Duration;

use anyhow::{Result, ensure};
use semel_kafka_wire::messages::alter_client_quotas::{EntityData, EntryData, OpData};
use semel_kafka_wire::messages::describe_client_quotas::ComponentData;
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_tests::batch::Batch;
use semel_tests::clock;
use semel_tests::node::Dev;
use semel_tests::typed::Client;
use semel_tests::wire::Conn;

const RATE: f64 = 100_000.0;

fn set(client: &mut Client, kind: &str, name: Option<&str>, key: &str, value: Option<f64>) -> Result<E> {
    let entity = vec![EntityData { entity_type: kind.into(), entity_name: name.map(Into::into) }];
    let ops = vec![OpData { key: key.into(), value: value.unwrap_or(0.0), remove: value.is_none() }];
    let request =
        m::AlterClientQuotasRequest { entries: vec![EntryData { entity, ops }], validate_only: false };
    Ok(client.ask(1, request)?.entries[0].error_code)
}

/// Writes as much as `RATE` allows in a second; how long it is told to rest, in ms.
fn write(client: &mut Client) -> Result<i32> {
    let batch = Batch::of(clock::unix_ms(), &[(None, Some(&vec![7; RATE as usize]))]).encode();
    let partition_data = vec![m::produce::PartitionProduceData { index: 0, records: Some(batch.into()) }];
    let topic_data =
        vec![m::produce::TopicProduceData { name: "t".into(), partition_data, ..Default::default() }];
    let answer = client
        .ask(9, m::ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() })?;
    ensure!(answer.responses[0].partition_responses[0].error_code == E::None);
    Ok(answer.throttle_time_ms)
}

#[test]
fn a_client_over_its_quota_is_told_and_held_up() -> Result<()> {
    let mut node = Dev::start()?;
    Conn::open(node.kafka())?.create_topic("t", 1, &[])?;
    let mut client = Client::open(node.kafka())?;
    for (kind, key, value) in [
        ("ip", "producer_byte_rate", 1.0),
        ("user", "request_percentage", 1.0),
        ("user", "producer_byte_rate", 0.5),
    ] {
        ensure!(set(&mut client, kind, None, key, Some(value))? == E::InvalidRequest, "{kind} {key} {value}");
    }
    ensure!(set(&mut client, "client-id", Some("another"), "producer_byte_rate", Some(1.0))? == E::None);
    ensure!(write(&mut client)? == 0);
    ensure!(set(&mut client, "client-id", None, "producer_byte_rate", Some(RATE))? == E::None);
    ensure!(set(&mut client, "user", Some("ANONYMOUS"), "consumer_byte_rate", Some(RATE))? == E::None);

    node.kill()?;
    node.launch()?;
    let mut client = Client::open(node.kafka())?;
    for (match_type, name, expected) in
        [(0, Some("another"), 1), (0, Some("nobody"), 0), (1, None, 1), (2, None, 2)]
    {
        let components = vec![ComponentData {
            entity_type: "client-id".into(),
            match_type,
            r#match: name.map(Into::into),
        }];
        let found = client.ask(1, m::DescribeClientQuotasRequest { components, strict: true })?.entries;
        ensure!(found.as_ref().map(Vec::len) == Some(expected), "{match_type} {name:?}: {found:?}");
    }
    // This client does not rest by itself.
    let began = clock::now();
    ensure!(write(&mut client)? > 500);
    write(&mut client)?;
    ensure!(began.elapsed() > Duration::from_millis(700), "{:?}", began.elapsed());
    let (mut reader, began) = (Conn::open(node.kafka())?, clock::now());
    for _ in 0..2 {
        reader.fetch("t", 0, 0, 1)?;
    }
    ensure!(began.elapsed() > Duration::from_millis(700), "{:?}", began.elapsed());
    ensure!(set(&mut client, "client-id", None, "producer_byte_rate", None)? == E::None);
    ensure!(write(&mut client)? == 0);
    node.stop()
}
