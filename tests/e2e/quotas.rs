//! Quotas: each limits its own client, by both protocols, and nobody else.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use semel_kafka_wire::messages::alter_client_quotas::{EntityData, EntryData, OpData};
use semel_kafka_wire::messages::describe_client_quotas::ComponentData;
use semel_kafka_wire::{ErrorCode as E, messages as m};
use semel_tests::batch::{Batch, Producer};
use semel_tests::node::Dev;
use semel_tests::typed::Client;
use semel_tests::wire::{Conn, LIMIT};
use semel_tests::{clock, requests, wait};
use serde_json::{Value, json};

use crate::rights::calls::outcome;
use crate::rights::fixture::create_topic;
use crate::rights::secured::Secured;

const RATE: f64 = 100_000.0;
const THROTTLED: &str = "THROTTLING_QUOTA_EXCEEDED";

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
    let answer = client.ask(9, requests::produce("t", 0, batch))?;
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
        ("user", "connection_creation_rate", 1.0),
        ("user", "request_percentage", -1.0),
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

#[test]
fn a_batch_far_over_the_rate_is_paid_in_full_unless_the_quota_is_lifted() -> Result<()> {
    let mut node = Dev::start()?;
    Conn::open(node.kafka())?.create_topic("t", 1, &[])?;
    let (mut writer, mut admin) = (Client::open(node.kafka())?, Client::open(node.kafka())?);
    ensure!(set(&mut admin, "client-id", None, "producer_byte_rate", Some(RATE / 250.0))? == E::None);
    let told = write(&mut writer)?;
    ensure!((245_000..255_000).contains(&told), "{told} ms");
    ensure!(set(&mut admin, "client-id", None, "producer_byte_rate", None)? == E::None);
    ensure!(write(&mut writer)? == 0);
    node.stop()
}

#[test]
fn a_new_connection_escapes_no_quota_and_adds_no_debt() -> Result<()> {
    let mut node = Dev::start()?;
    Conn::open(node.kafka())?.create_topic("t", 1, &[])?;
    let mut admin = Client::open(node.kafka())?;
    ensure!(set(&mut admin, "client-id", None, "producer_byte_rate", Some(RATE / 4.0))? == E::None);
    ensure!(set(&mut admin, "client-id", None, "consumer_byte_rate", Some(RATE / 250.0))? == E::None);
    for _ in 0..2 {
        let told = write(&mut Client::open(node.kafka())?)?;
        ensure!(told < 5500, "{told} ms");
    }
    for attempt in 0..5 {
        ensure!(Conn::open(node.kafka())?.fetch("t", 0, 0, 1)?.records.is_empty() == (attempt > 0));
    }
    node.stop()
}

/// A node with the topic `t` and two users who may do everything, of whom `noisy` has these quotas.
fn with_quotas(quotas: &[(&str, f64)]) -> Result<Secured> {
    let mut secured = Secured::start(&[])?;
    for (key, value) in quotas {
        ensure!(set(&mut secured.admin, "user", Some("noisy"), key, Some(*value))? == E::None);
    }
    secured.add_users(&["noisy", "quiet"])?;
    secured.grant("*", &["ALL topic:*", "ALL cluster"])?;
    create_topic(&mut secured.admin, "t")?;
    Ok(secured)
}

/// The errors of a gRPC call.
fn call(secured: &Secured, user: &str, method: &str, request: &Value) -> Result<Vec<String>> {
    Ok(outcome(secured.broker()?.ask(&secured.identity(user)?, method, request))?.0)
}

#[test]
fn semel_holds_grpc_callers_to_their_byte_rates() -> Result<()> {
    let secured = with_quotas(&[("producer_byte_rate", RATE), ("consumer_byte_rate", RATE)])?;
    let produce =
        json!({"topic": "t", "records": {"records": [{"value": "x".repeat(RATE as usize * 3 / 10)}]}});
    let fetch = json!({"topic": "t", "end_offset": 1});
    let timed = |user: &str, method: &str, request: &Value| {
        let began = clock::now();
        for _ in 0..4 {
            let errors = call(&secured, user, method, request)?;
            ensure!(errors.is_empty(), "{method} of {user}: {errors:?}");
        }
        Ok(began.elapsed())
    };
    for (method, request) in [
        ("LogService/Produce", produce.clone()),
        ("LogService/Fetch", fetch.clone()),
        ("LogService/ProduceStream", json!({"request": produce})),
        ("LogService/FetchMany", json!({"request": fetch})),
    ] {
        let noisy = timed("noisy", method, &request)?;
        ensure!(noisy > Duration::from_millis(450), "{method}: {noisy:?}");
        // A busy machine may delay the quiet one too, but not each time.
        wait::until(format!("a quick {method}"), LIMIT, || {
            Ok((timed("quiet", method, &request)? < noisy / 2).then_some(()))
        })?;
    }
    Ok(())
}

#[test]
fn request_time_is_limited() -> Result<()> {
    let secured = with_quotas(&[("request_percentage", 0.1)])?;
    let (mut noisy, mut quiet) = (secured.client("noisy")?, secured.client("quiet")?);
    let all = m::MetadataRequest { topics: None, ..Default::default() };
    for _ in 0..10_000 {
        let is_throttled = noisy.ask(12, all.clone())?.throttle_time_ms > 0;
        ensure!(quiet.ask(12, all.clone())?.throttle_time_ms == 0);
        if is_throttled {
            return Ok(());
        }
    }
    bail!("never throttled")
}

#[test]
fn semel_limits_the_request_time_of_grpc_callers() -> Result<()> {
    let secured = with_quotas(&[("request_percentage", 0.02)])?;
    let (broker, users) = (secured.broker()?, [secured.identity("noisy")?, secured.identity("quiet")?]);
    let request = json!({"queries": [{"topic": "t", "position": "POSITION_LATEST"}]});
    let mut taken = [Duration::ZERO; 2];
    for _ in 0..5_000 {
        for (user, taken) in users.iter().zip(&mut taken) {
            let began = clock::now();
            broker.ask(user, "LogService/ListOffsets", &request)?;
            *taken += began.elapsed();
        }
        if taken[0] > Duration::from_millis(500).max(taken[1] * 5) {
            return Ok(());
        }
    }
    bail!("the noisy and the quiet caller took {taken:?}")
}

#[test]
fn controller_mutations_are_limited() -> Result<()> {
    let secured = with_quotas(&[("controller_mutation_rate", 0.01)])?;
    let create = |user: &str, name: String| {
        let topic = requests::new_topic(&name, 2, 1);
        let request =
            m::CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, validate_only: false };
        secured
            .client(user)?
            .ask(7, request)
            .map(|response| (response.topics[0].error_code, response.throttle_time_ms))
    };
    ensure!(create("noisy", "first".into())?.0 == E::None);
    let refused = create("noisy", "second".into())?;
    ensure!(matches!(refused, (E::ThrottlingQuotaExceeded, 1..)), "{refused:?}");
    let topic = m::create_partitions::CreatePartitionsTopic { name: "t".into(), count: 2, assignments: None };
    let grow = m::CreatePartitionsRequest { topics: vec![topic], timeout_ms: 30_000, validate_only: false };
    ensure!(secured.client("noisy")?.ask(3, grow)?.results[0].error_code == E::ThrottlingQuotaExceeded);
    let delete =
        m::DeleteTopicsRequest { topic_names: vec!["t".into()], timeout_ms: 30_000, ..Default::default() };
    ensure!(secured.client("noisy")?.ask(5, delete)?.responses[0].error_code == E::ThrottlingQuotaExceeded);
    ensure!(create("quiet", "second".into())? == (E::None, 0));
    if secured.is_peer() {
        return Ok(());
    }
    for (method, request) in [
        (
            "AdminService/CreateTopics",
            json!({"topics": [{"name": "third", "partitions": 1, "replication_factor": 1}]}),
        ),
        ("AdminService/CreatePartitions", json!({"topic": "third", "count": 2})),
        ("AdminService/DeleteTopics", json!({"names": ["third"]})),
    ] {
        let errors = [call(&secured, "noisy", method, &request)?, call(&secured, "quiet", method, &request)?];
        ensure!(errors[0] == [THROTTLED] && errors[1].is_empty(), "{method}: {errors:?}");
    }
    Ok(())
}

#[test]
fn semel_limits_new_producer_ids() -> Result<()> {
    let secured = with_quotas(&[("producer_ids_rate", 2.0)])?;
    let write = |user: &str, producer: Producer, sequence: i32| {
        let batch = Batch::of(clock::unix_ms(), &[(None, Some(b"x"))]).by(producer, sequence);
        secured.client(user)?.produce_batch(9, None, "t", 0, &batch).map(|(code, _)| code)
    };
    // The id may be refused, or its first batch.
    let begin = |user: &str| {
        let request = m::InitProducerIdRequest { transactional_id: None, ..Default::default() };
        let given = secured.client(user)?.ask(4, request)?;
        let producer = Producer { id: given.producer_id, epoch: given.producer_epoch };
        let code = if given.error_code.is_none() { write(user, producer, 0)? } else { given.error_code };
        anyhow::Ok((code, producer))
    };
    let begun = (0..4).map(|_| begin("noisy")).collect::<Result<Vec<_>>>()?;
    ensure!(
        begun[0].0 == E::None && begun[1].0 == E::None && begun[3].0 == E::ThrottlingQuotaExceeded,
        "{begun:?}"
    );
    ensure!(write("noisy", begun[0].1, 1)? == E::None, "a producer that has its id goes on");
    for (user, expected) in [("noisy", &[THROTTLED][..]), ("quiet", &[])] {
        let given = secured.broker()?.ask(&secured.identity(user)?, "LogService/InitProducer", &json!({}));
        let errors = match given {
            Ok(producer) => {
                let request =
                    json!({"topic": "t", "idempotence": producer, "records": {"records": [{"value": "x"}]}});
                call(&secured, user, "LogService/Produce", &request)?
            }
            refused => outcome(refused)?.0,
        };
        ensure!(errors == expected, "{user}: {errors:?}");
    }
    for _ in 0..4 {
        ensure!(begin("quiet")?.0 == E::None);
    }
    Ok(())
}

/// Whether new connections, one after another, are held below 50 a second, or closed.
fn is_slow_to_connect(node: &Dev) -> bool {
    let began = clock::now();
    let is_refused =
        (0..30).any(|_| Conn::open(node.kafka()).and_then(|mut conn| conn.api_versions()).is_err());
    is_refused || began.elapsed() > Duration::from_millis(600)
}

#[test]
fn semel_limits_new_connections_by_address_and_in_all() -> Result<()> {
    let node = Dev::start()?;
    let mut admin = Client::open(node.kafka())?;
    let becomes = |what: &str, is_slow: bool| {
        wait::until(what, LIMIT, || Ok((is_slow_to_connect(&node) == is_slow).then_some(())))
    };
    for (address, rate, is_slow) in
        [(Some("127.0.0.2"), 1.0, false), (None, 15.0, true), (Some("127.0.0.1"), 1e5, false)]
    {
        ensure!(set(&mut admin, "ip", address, "connection_creation_rate", Some(rate))? == E::None);
        becomes(&format!("the effect of {rate} for {address:?}"), is_slow)?;
    }
    admin.set_configs(4, "", &[("max.connection.creation.rate", "15")])?;
    becomes("the broker's limit", true)
}
