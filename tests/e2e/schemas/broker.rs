//! Schema validation in the broker. In the records' texts, `#1` stands for the frame of schema id 1.

mod mock;
mod outages;

use std::fs;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use semel_kafka_wire::{ErrorCode, messages as m};
use semel_model::Timestamp;
use semel_record::{BatchBuilder, Codec, Compression};
use semel_tests::batch::Batch;
use semel_tests::node::Dev;
use semel_tests::typed::Client;
use semel_tests::wire::{self, Conn, Fate, LIMIT};
use semel_tests::{clock, http, requests, wait};

use self::mock::{GUID_FRAME, MockRegistry};
use crate::keys::writer::{Grpc, Writer, batch};
use crate::messaging::stubs::{Stubs, record, subscription};
use crate::outgoing_proxy::server_tls;

const TOPIC_RESOURCE: i8 = 2;
const BY_ID: (&str, &str) = ("semel.value.schema.validation", "id");
const AVRO: (&str, &str) =
    ("AVRO", r#"{"type": "record", "name": "shop.Order", "fields": [{"name": "item", "type": "string"}]}"#);
const JSON: (&str, &str) = ("JSON", r#"{"type": "object", "properties": {"item": {"type": "string"}}}"#);
const PROTOBUF: (&str, &str) = (
    "PROTOBUF",
    r#"syntax = "proto3"; package shop; message Cart { string item = 1; } message Other { int32 n = 1; }"#,
);
const UNAVAILABLE: &str = "NotEnoughReplicas SCHEMA_REGISTRY_UNAVAILABLE";

fn framed(text: &str) -> String {
    (1..10_u8).fold(text.to_owned(), |text, id| {
        text.replace(&format!("#{id}"), &format!("\0\0\0\0{}", char::from(id)))
    })
}

fn invalid(indexes: &[i32]) -> String {
    format!("InvalidRecord SCHEMA_VALIDATION_FAILED {indexes:?}")
}

/// A node with the topic `t`, and a registry that has schema 1 under `t-value`.
fn start(settings: &[&str], topic: &[(&str, &str)]) -> Result<(Dev, Arc<MockRegistry>)> {
    let registry = MockRegistry::start(None)?;
    registry.register(1, &["t-value"], AVRO);
    let node = Dev::set(&[&[&*format!("semel.schema.registry.url={}", registry.url)], settings].concat())?;
    Conn::open(node.kafka())?.create_topic("t", 1, topic)?;
    Ok((node, registry))
}

fn request(batch: &Batch) -> m::ProduceRequest {
    requests::produce("t", 0, batch.encode())
}

fn receive(client: &mut Client) -> Result<(ErrorCode, i64)> {
    let response = client.receive::<m::ProduceRequest>(9)?;
    let partition = &response.responses[0].partition_responses[0];
    Ok((partition.error_code, partition.base_offset))
}

#[test]
fn semel_validates_ids_on_every_way_in() -> Result<()> {
    let (mut node, registry) = start(&[], &[BY_ID, ("semel.compressed.validation", "false")])?;
    registry.register(2, &["other-value"], AVRO);
    let mut writer = Writer::idempotent(node.kafka(), "t")?;
    assert_eq!(writer.send(&framed("#1a #2b #3c plain #1d ="))?, invalid(&[1, 2, 3, 5]));
    assert_eq!(
        writer.message,
        "SCHEMA_VALIDATION_FAILED: record 1: the value's schema id 2 is not registered under subject 't-value'"
    );
    registry.register(2, &["other-value", "t-value"], AVRO);
    registry.register(3, &["t-value"], AVRO);
    assert_eq!(writer.send(&framed("#3a #1b #2c #1d"))?, "0", "a new schema is accepted at once");
    assert_eq!(writer.produce(&Batch::of(0, &[(Some(b"tombstone"), None)]))?, "4");
    assert_eq!(writer.produce(&Batch::of(0, &[(None, Some(b"\0\xff\xff\xff\xff"))]))?, invalid(&[0]));

    let (good, bad) = (framed("#1a"), framed("#9a"));
    for (header, value, expected) in
        [(GUID_FRAME, "a", "5"), (&bad, &good, &invalid(&[0])), ("", &good, &invalid(&[0]))]
    {
        let headers = vec![("__value_schema_id", Some(header.as_bytes()))];
        assert_eq!(
            writer.produce(&Batch::with_headers(0, &[((None, Some(value.as_bytes())), headers)]))?,
            expected
        );
    }
    let mut conn = Conn::open(node.kafka())?;
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        for (value, code) in [(&bad, ErrorCode::InvalidRecord), (&good, ErrorCode::None)] {
            let mut builder = BatchBuilder::new().compression(Compression::of(codec));
            builder.push(Timestamp(clock::unix_ms()), None, Some(value.as_bytes()), &[]);
            assert_eq!(conn.produce("t", 0, &builder.build()?.bytes)?.code, code.code(), "{codec:?}");
        }
    }
    let unacknowledged = wire::frame(0, 7, 0, &wire::produce_body("t", 0, &[(0, &batch(&bad).encode())]));
    ensure!(matches!(conn.provoke(&unacknowledged, LIMIT)?, Fate::Closed));

    let grpc = Grpc::open(node.addresses().grpc, "t")?;
    assert_eq!(
        [grpc.send(&bad)?, grpc.send_at(10, &bad)?],
        ["InvalidArgument SCHEMA_VALIDATION_FAILED [0]"; 2]
    );
    assert_eq!(grpc.send_at(10, &good)?, "10");
    let mut transaction = Writer::transactional(node.kafka(), "t", "x")?;
    assert_eq!(
        [transaction.send(&bad)?, transaction.send(&good)?, transaction.send(&bad)?],
        [&invalid(&[0]), "11", &invalid(&[0])]
    );
    transaction.end(true)?;

    let stubs = Stubs::new(node.addresses().grpc, None)?;
    for atomic in [false, true] {
        let status =
            stubs.publish(vec![record("t", &good), record("t", &bad)], atomic).err().context("a refusal")?;
        ensure!(status.message().contains("record 1: the value's schema id 9"), "{status}");
        stubs.publish(vec![record("t", &good)], atomic)?;
    }
    let mut stream = stubs.subscribe(subscription("g", "t"))?;
    stream.until_records(1)?;
    stream.ack(&stream.records[0], vec![record("t", &bad)]);
    ensure!(stream.failure()?.message().contains("schema id 9") && stream.committed.is_empty());
    ensure!(!grpc.read()?.contains(&bad));
    assert_eq!(http::metric(node.addresses().http, "semel_schema_invalid_batches_total")? as u32, 16);
    node.stop()
}

#[test]
fn semel_validates_the_payloads_of_each_format() -> Result<()> {
    let (mut node, registry) = start(&[], &[("semel.value.schema.validation", "payload")])?;
    registry.register(2, &["t-value"], JSON);
    registry.register(3, &["t-value"], PROTOBUF);
    registry.register(4, &["t-value"], ("AVRO", "{"));
    let mut writer = Writer::idempotent(node.kafka(), "t")?;
    let valid = "#1\x02a #2{\"item\":\"a\"} #3\0\x0a\x01a #3\x02\x02\x08\x01";
    for (value, cause) in [
        ("#1\x08a", "schema id 1 of subject 't-value': field 'item'"),
        ("#1\x02ab", "does not match schema id 1"),
        ("#2{\"item\":1}", "field 'item'"),
        ("#3\0\x0a\x05a", "does not match schema id 3"),
        ("#3\x02\x08", "does not match schema id 3"),
        ("#3", "message indexes"),
        ("#4", "cannot be validated with schema id 4"),
    ] {
        assert_eq!(writer.send(&framed(&format!("{valid} {value}")))?, invalid(&[4]), "{value:?}");
        ensure!(writer.message.contains(cause), "{}", writer.message);
    }
    assert_eq!(writer.send(&framed(valid))?, "0");
    let headers = vec![("__value_schema_id", Some(GUID_FRAME.as_bytes()))];
    assert_eq!(writer.produce(&Batch::with_headers(0, &[((None, Some(b"\x02a")), headers)]))?, "4");
    node.stop()
}

#[test]
fn semel_checks_each_record_of_a_batch_that_takes_many_turns() -> Result<()> {
    let (mut node, registry) = start(&[], &[("semel.value.schema.validation", "payload")])?;
    registry.register(2, &["t-value"], ("JSON", r#"{"pattern": "(a){100}$"}"#));
    let mut writer = Writer::idempotent(node.kafka(), "t")?;
    let [good, bad] =
        ["a", "b"].map(|last| vec![framed(&format!("#2\"{}{last}\"", "a".repeat(150))); 40].join(" "));
    assert_eq!(writer.send(&good)?, "0");
    assert_eq!(writer.send(&format!("{good} {bad}"))?, invalid(&Vec::from_iter(40..80)));
    node.stop()
}

#[test]
fn semel_names_the_subjects_of_keys_and_values_by_their_strategies() -> Result<()> {
    let topic = [
        BY_ID,
        ("semel.key.schema.validation", "id"),
        ("semel.key.subject.name.strategy", "record"),
        ("semel.value.subject.name.strategy", "topic-record"),
    ];
    let (mut node, registry) = start(&[], &topic)?;
    registry.register(2, &["shop.Order"], AVRO);
    registry.register(3, &["t-shop.Cart"], PROTOBUF);
    registry.register(4, &["other"], ("AVRO", r#""shop.Secret""#));
    let mut writer = Writer::anonymous(node.kafka(), "t")?;
    for (key, value, cause) in [
        (Some("#2"), "#3\0", None),
        (None, "#3\0", None),
        (Some("#1"), "#3\0", Some("key's schema id 1 is not registered under its record name")),
        (Some("k"), "#3\0", Some("key does not begin with a schema id")),
        (None, "#2", Some("'t-' followed by its record name")),
        (None, "#3\x02\x02", Some("'t-' followed by its record name")),
        (None, "#4", Some("it cannot be parsed")),
    ] {
        let (key, value) = (key.map(framed), framed(value));
        let answer =
            writer.produce(&Batch::of(0, &[(key.as_deref().map(str::as_bytes), Some(value.as_bytes()))]))?;
        ensure!(
            cause.map_or(answer.parse::<i64>().is_ok(), |cause| writer.message.contains(cause)
                && !writer.message.contains("shop")),
            "{answer}: {}",
            writer.message
        );
    }
    node.stop()
}

#[test]
fn semel_recognizes_retries_of_records_that_are_no_longer_valid() -> Result<()> {
    let (mut node, registry) =
        start(&["semel.schema.registry.refresh.ms=100"], &[("semel.idempotency.keys", "true")])?;
    let mut writer = Writer::idempotent(node.kafka(), "t")?;
    let (early, late) = (batch("a=plain plain"), batch(&framed("b=#1 #1")));
    assert_eq!((&*writer.produce(&early)?, registry.request_count()), ("0", 0));
    writer.client.set_configs(TOPIC_RESOURCE, "t", &[BY_ID])?;
    assert_eq!(writer.produce(&late)?, "2");

    registry.with(|state| state.schemas.clear());
    registry.register(2, &["t-value"], AVRO);
    let mut other = writer.another()?;
    wait::until("the deletion to take effect", LIMIT / 2, || {
        Ok((other.send(&framed("#1"))? == invalid(&[0])).then_some(()))
    })?;
    assert_eq!(other.send(&framed("a=plain b=#1 c=#1"))?, invalid(&[2]));
    let grpc = Grpc::open(node.addresses().grpc, "t")?;
    for failure in [None, Some((500, ""))] {
        registry.with(|state| state.failure = failure);
        writer.sequence = 0;
        assert_eq!([writer.produce(&early)?, writer.produce(&late)?], ["0", "2"]);
        let answer = grpc.send(&framed("a=plain b=#1 #2"))?;
        ensure!(answer.ends_with(" 0@0 1@2"), "{answer}");
    }
    node.stop()
}

#[test]
fn semel_logs_in_to_a_registry_over_tls() -> Result<()> {
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    let tls = server_tls(&own)?;
    let (broken, registry) = (MockRegistry::start(None)?, MockRegistry::start(Some(tls.into()))?);
    broken.with(|state| state.failure = Some((503, "")));
    let dir = tempfile::tempdir()?;
    let [ca, password] = ["ca.pem", "password"].map(|name| dir.path().join(name));
    fs::write(&ca, own.cert.pem())?;
    fs::write(&password, "old\n")?;
    let mut node = Dev::set(&[
        &format!("semel.schema.registry.url={},{}", broken.url, registry.url),
        &format!("semel.schema.registry.ca.file={}", ca.display()),
        "semel.schema.registry.username=me",
        &format!("semel.schema.registry.password.file={}", password.display()),
    ])?;
    Conn::open(node.kafka())?.create_topic("t", 1, &[BY_ID])?;
    for (id, login) in [(1, "Basic bWU6b2xk"), (2, "Basic bWU6bmV3")] {
        registry.register(id, &["t-value"], AVRO);
        assert_eq!(
            Writer::anonymous(node.kafka(), "t")?.send(&framed(&format!("#{id}")))?,
            (id - 1).to_string()
        );
        ensure!(registry.with(|state| state.requests.pop()).context("a request")?.contains(login));
        fs::write(&password, "new")?;
    }
    node.stop()
}

#[test]
fn semel_accepts_nothing_unvalidated_without_a_registry() -> Result<()> {
    let (mut before, _registry) = start(&[], &[BY_ID])?;
    before.stop()?;
    let mut node = Dev::planned(semel_tests::programs::Programs::default(), &["--no-registry"])?;
    fs::rename(before.data(), node.data())?;
    node.launch()?;
    let (mut conn, mut writer) = (Conn::open(node.kafka())?, Writer::anonymous(node.kafka(), "t")?);
    conn.await_topic("t", 1)?;
    assert_eq!(writer.send(&framed("#1"))?, UNAVAILABLE);
    for (setting, advice) in [
        (("semel.key.schema.validation", "ID"), "set semel.schema.registry.url"),
        (("confluent.value.schema.validation", "true"), "use semel.value.schema.validation"),
        (("redpanda.key.schema.id.validation", "true"), "use semel.key.schema.validation"),
    ] {
        let error = conn.create_topic("new", 1, &[setting]).err().context("a refusal")?;
        ensure!(error.to_string().contains(advice), "{error}");
        ensure!(writer.client.set_configs(TOPIC_RESOURCE, "t", &[setting]).is_err());
    }
    let off = ("confluent.value.schema.validation", "false");
    conn.create_topic("new", 1, &[off])?;
    writer.client.set_configs(TOPIC_RESOURCE, "t", &[off])?;
    assert_eq!(writer.send("plain")?, "0");
    node.stop()
}
