//! Idempotency keys and conditional appends, by both protocols. Keys whose records are gone are in `keys_outlast`.
//!
//! A batch is written as words: `a=1` has the idempotency key `a` and the value `1`, `=1` has no key, and `a=1@5` must land at
//! offset 5.

mod bounds;
mod conditional;
mod holes;
mod leaders;
mod placing;
mod retries;
pub(crate) mod writer;

use std::time::Duration;

use anyhow::{Result, ensure};
use semel_client::v1;
use semel_kafka_wire::ErrorCode;
use semel_tests::batch::Batch;
use semel_tests::node::Dev;
use semel_tests::wire::{Conn, LIMIT};
use semel_tests::{clock, http, wait};

use self::writer::{Grpc, Writer};

const KEYS_ON: (&str, &str) = ("semel.idempotency.keys", "true");

/// A node with the topics `keyed` and `plain`, of one partition each.
fn start() -> Result<Dev> {
    let node = Dev::start()?;
    let mut conn = Conn::open(node.kafka())?;
    conn.create_topic("keyed", 1, &[KEYS_ON])?;
    conn.create_topic("plain", 1, &[("semel.idempotency.keys", "false")])?;
    Ok(node)
}

#[test]
fn semel_stores_a_key_once_whoever_sends_it_and_however() -> Result<()> {
    let mut node = start()?;
    let (mut first, grpc) =
        (Writer::idempotent(node.kafka(), "keyed")?, Grpc::open(node.addresses().grpc, "keyed")?);
    let mut anonymous = Writer::anonymous(node.kafka(), "keyed")?;
    assert_eq!(first.send("a=1 =x b=2")?, "0");
    // A batch keeps its offsets, and the sequences go on behind them.
    assert_eq!(first.send("a=1 c=3 c=3 =x")?, "3");
    assert_eq!(first.send("b=2 c=3")?, "7");
    assert_eq!(first.send("d=4")?, "9");
    assert_eq!(anonymous.send("d=4")?, "9");
    assert_eq!(grpc.send("b=2 a=1")?, "2 0@2 1@0");
    let idempotence = Some(first.another()?.idempotence());
    let request = v1::ProduceRequest { idempotence, ..grpc.request("e=5 d=4 e=5") };
    for _attempt in 0..2 {
        assert_eq!(grpc.produce(request.clone())?, "10 1@9 2@10");
    }
    let stored = "0=1 1=x 2=2 4=3 6=x 9=4 10=5";
    assert_eq!((first.read()?.as_str(), grpc.read()?.as_str()), (stored, stored));
    ensure!(http::metric(node.addresses().http, "semel_duplicates_dropped_total")? == 9.0);
    let replica = grpc.replica()?;
    assert_eq!((replica.duplicates_dropped, replica.idempotency_keys), (9, 5));

    node.kill()?;
    node.launch()?;
    Conn::open(node.kafka())?.await_topic("keyed", 1)?;
    let grpc = Grpc::open(node.addresses().grpc, "keyed")?;
    assert_eq!(grpc.produce(request)?, "10 1@9 2@10");
    assert_eq!(grpc.send("c=3 f=6")?, "13 0@4");
    // A Kafka client counts up from the answer, which must name no other record.
    let mut anonymous = Writer::anonymous(node.kafka(), "keyed")?;
    assert_eq!(
        [anonymous.send("d=4 e=5")?, anonymous.send("d=4 a=1")?, anonymous.send("=x")?],
        ["9", "15", "17"]
    );
    node.stop()
}

#[test]
fn semel_refuses_reused_and_invalid_keys_by_name() -> Result<()> {
    let mut node = start()?;
    let (mut kafka, grpc) =
        (Writer::idempotent(node.kafka(), "keyed")?, Grpc::open(node.addresses().grpc, "keyed")?);
    let (longest, too_long) = (format!("{}=1", "k".repeat(256)), format!("a=1 {}=1", "k".repeat(257)));
    assert_eq!(kafka.send("a=1")?, "0");
    assert_eq!(kafka.send("b=1 a=2 c=1 c=2")?, "InvalidRecord IDEMPOTENCY_KEY_REUSED [1, 3]");
    assert_eq!(grpc.send("b=1 a=2")?, "AlreadyExists IDEMPOTENCY_KEY_REUSED [1]");
    assert_eq!(kafka.send(&too_long)?, "InvalidRecord IDEMPOTENCY_KEY_INVALID [1]");
    assert_eq!(grpc.send(&too_long)?, "InvalidArgument IDEMPOTENCY_KEY_INVALID [1]");
    // Nothing of a refused batch is stored or remembered.
    assert_eq!(kafka.send(&format!("b=2 {longest}"))?, "1");

    let record = |time, key: &'static [u8], trace: &'static [u8]| {
        let headers = vec![("traceparent", Some(trace)), ("idempotency-key", Some(&b"t"[..]))];
        Batch::with_headers(time, &[((Some(key), Some(b"1")), headers)])
    };
    let (mut anonymous, now) = (Writer::anonymous(node.kafka(), "keyed")?, clock::unix_ms());
    assert_eq!(anonymous.produce(&record(1, b"k", b"first"))?, "3");
    assert_eq!(anonymous.produce(&record(now, b"k", b"second"))?, "3");
    assert_eq!(
        anonymous.produce(&record(now, b"other", b"first"))?,
        "InvalidRecord IDEMPOTENCY_KEY_REUSED [0]"
    );

    let plain = Grpc::open(node.addresses().grpc, "plain")?;
    assert_eq!((plain.send("a=1 a=1 a=2")?.as_str(), plain.send(&too_long)?.as_str()), ("0", "3"));
    let requiring = |grpc: &Grpc| {
        grpc.produce(v1::ProduceRequest { require_idempotency_keys: true, ..grpc.request("z=1") })
    };
    assert_eq!(requiring(&plain)?, "FailedPrecondition IDEMPOTENCY_KEYS_OFF");
    assert_eq!(requiring(&grpc)?, "4");
    node.stop()
}

#[test]
fn semel_lets_a_transaction_decide_whether_its_keys_are_taken() -> Result<()> {
    let mut node = start()?;
    let mut owner = Writer::transactional(node.kafka(), "keyed", "owner")?;
    let (mut other, grpc) =
        (Writer::idempotent(node.kafka(), "keyed")?, Grpc::open(node.addresses().grpc, "keyed")?);
    assert_eq!(owner.send("a=1 b=1")?, "0");
    assert_eq!(owner.send("a=1")?, "2");
    assert_eq!(owner.send("a=2")?, "InvalidRecord IDEMPOTENCY_KEY_REUSED [0]");
    assert_eq!(grpc.send("a=1")?, "Unavailable IDEMPOTENCY_KEY_PENDING retriable");
    assert_eq!(other.send("a=2")?, "NotEnoughReplicas IDEMPOTENCY_KEY_PENDING");
    // The batch that a new producer has in flight behind it must not get in first.
    other.sequence = 1;
    ensure!(other.send("=x")?.starts_with("OutOfOrderSequenceNumber"));
    other.sequence = 0;
    owner.end(false)?;
    assert_eq!(other.send("a=2")?, "4");

    // The first batch of this transaction has only a duplicate.
    assert_eq!(owner.send("a=2")?, "5");
    assert_eq!(owner.send("b=2")?, "6");
    owner.end(true)?;
    let mut restarted = Writer::transactional(node.kafka(), "keyed", "owner")?;
    assert_eq!(restarted.send("b=2 c=1")?, "8");
    restarted.end(false)?;
    assert_eq!(grpc.send("a=2 b=2 c=2")?, "11 0@4 1@6");
    assert_eq!(grpc.read()?, "4=2 6=2 13=2");
    node.stop()
}

#[test]
fn semel_remembers_a_key_for_its_window_while_keys_are_on() -> Result<()> {
    let mut node = Dev::set(&["semel.idempotency.keys=true"])?;
    let mut conn = Conn::open(node.kafka())?;
    conn.create_topic("brief", 1, &[("semel.idempotency.window.ms", "700")])?;
    conn.create_topic("switched", 1, &[])?;
    let mut brief = Writer::anonymous(node.kafka(), "brief")?;
    let began = clock::now();
    wait::until("the key to be forgotten", LIMIT, || Ok((brief.send("a=1")? == "1").then_some(())))?;
    ensure!(began.elapsed() >= Duration::from_millis(700), "forgotten after {:?}", began.elapsed());

    let mut switched = Writer::anonymous(node.kafka(), "switched")?;
    assert_eq!((switched.send("a=1")?.as_str(), switched.send("a=1")?.as_str()), ("0", "0"));
    switched.client.set_configs(2, "switched", &[("semel.idempotency.keys", "false")])?;
    wait::until("keys to be off", LIMIT, || Ok((switched.send("a=2")? == "1").then_some(())))?;
    switched.client.set_configs(2, "switched", &[KEYS_ON])?;
    wait::until("keys to be on", LIMIT, || {
        Ok((switched.send("b=1")? == switched.send("b=1")?).then_some(()))
    })?;
    let refused = switched.client.set_configs(2, "switched", &[("semel.idempotency.window.ms", "0")]);
    ensure!(
        refused.is_err_and(|error| error.to_string().contains(&format!("{:?}", ErrorCode::InvalidConfig)))
    );
    node.stop()
}
