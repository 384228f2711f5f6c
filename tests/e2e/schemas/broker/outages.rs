//! Validation while the registry fails or is slow.

use std::process::Command;
use std::thread;

use anyhow::{Result, ensure};
use semel_kafka_wire::ErrorCode;
use semel_tests::batch::Batch;
use semel_tests::node::{Dev, binary};
use semel_tests::tools;
use semel_tests::typed::Client;
use semel_tests::wire::{Conn, LIMIT};

use super::{AVRO, BY_ID, GUID_FRAME, UNAVAILABLE, framed, receive, request, start};
use crate::health::remedies::rehearse;
use crate::keys::writer::{Grpc, Writer, batch};

#[test]
fn semel_returns_a_retriable_error_and_keeps_its_cache_while_the_registry_fails() -> Result<()> {
    let (mut node, registry) = start(&["semel.schema.registry.refresh.ms=100"], &[BY_ID])?;
    registry.register(2, &["t-value"], AVRO);
    let mut cached = Writer::idempotent(node.kafka(), "t")?;
    let mut writer = cached.another()?;
    assert_eq!(cached.send(&framed("#1"))?, "0");
    let failures = [
        (500, ""),
        (401, ""),
        (403, "{}"),
        (404, "<html>"),
        (422, r#"{"error_code":422}"#),
        (200, "<html>"),
        (200, "{}"),
    ];
    for (offset, failure) in (1..).zip(failures) {
        registry.with(|state| state.failure = Some(failure));
        registry.await_requests(registry.request_count() + 1)?;
        assert_eq!(writer.send(&framed("#1 #2"))?, UNAVAILABLE, "{failure:?}");
        assert_eq!(cached.send(&framed("#1"))?, offset.to_string());
    }
    let health = Command::new(binary("semel")?)
        .args(["cluster", "health", "--server", &node.addresses().grpc.to_string()])
        .output()?;
    let causes = String::from_utf8(health.stdout)?;
    ensure!(
        causes.contains("schema_registry_unavailable") && !causes.contains("clients_refused"),
        "{causes}"
    );
    registry.with(|state| (state.failure, state.is_stalled) = (None, true));
    assert_eq!(writer.send(&framed("#1 #2"))?, UNAVAILABLE);
    writer.sequence = 2;
    assert_eq!(writer.send(&framed("#1"))?, UNAVAILABLE, "it must not overtake the retry");

    registry.with(|state| state.is_stalled = false);
    registry.await_requests(registry.request_count() + 2)?;
    writer.sequence = 0;
    assert_eq!([writer.send(&framed("#1 #2"))?, writer.send(&framed("#1"))?], ["8", "10"]);
    node.stop()
}

/// It is slow because the cause lasts for 15 s after the last refusal.
#[test]
fn long_semel_accepts_writes_once_the_registry_is_back_or_validation_is_off() -> Result<()> {
    for is_repaired in [true, false] {
        let (node, registry) = start(&[], &[BY_ID])?;
        registry.with(|state| state.failure = Some((503, "")));
        let mut writer = Writer::idempotent(node.kafka(), "t")?;
        let client = || {
            let answer = writer.send(&framed("#1"))?;
            ensure!(answer == "0", "{answer}");
            Ok(())
        };
        let advice =
            if is_repaired { "start the schema registry" } else { "accept records without validation" };
        rehearse("schema_registry_unavailable", &node.addresses().grpc, advice, client, |_| {
            if is_repaired {
                registry.with(|state| state.failure = None);
                return Ok(());
            }
            node.semel("topic alter t --set semel.value.schema.validation=none")?.ok().map(drop)
        })?;
    }
    Ok(())
}

#[test]
fn semel_keeps_the_order_of_batches_behind_a_lookup_and_serves_others() -> Result<()> {
    let (mut node, registry) = start(&[], &[BY_ID])?;
    let mut other = Writer::anonymous(node.kafka(), "t")?;
    assert_eq!(other.send(&framed("#1"))?, "0");
    let (mut early, mut late) = (Client::open(node.kafka())?, Client::open(node.kafka())?);
    registry.with(|state| state.is_stalled = true);
    early.send(9, request(&batch(&framed("#2"))))?;
    registry.await_requests(2)?;

    // The pending lookup has found nothing, which must not count against later batches.
    registry.register(2, &["t-value"], AVRO);
    for value in ["#2", "#1"] {
        late.send(9, request(&batch(&framed(value))))?;
    }
    assert_eq!((&*other.send(&framed("#1"))?, registry.request_count()), ("1", 2));
    registry.with(|state| state.is_stalled = false);
    assert_eq!(receive(&mut early)?.0, ErrorCode::InvalidRecord);
    assert_eq!([receive(&mut late)?, receive(&mut late)?], [(ErrorCode::None, 2), (ErrorCode::None, 3)]);

    let ids: Vec<_> = (1000..3000_i32).map(|id| [&[0][..], &id.to_be_bytes()].concat()).collect();
    let random = Batch::of(0, &ids.iter().map(|id| (None, Some(&id[..]))).collect::<Vec<_>>());
    assert_eq!(
        Conn::open(node.kafka())?.produce("t", 0, &random.encode())?.code,
        ErrorCode::InvalidRecord.code()
    );
    assert_eq!(registry.request_count(), 3 + 8);
    node.stop()
}

/// Runs a client, and ends the registry's outage after its second attempt. Returns its output, and what was stored.
fn through_an_outage(client: impl FnOnce(&Dev) -> Result<Command>) -> Result<(String, String)> {
    let (mut node, registry) = start(&[], &[BY_ID])?;
    registry.with(|state| state.failure = Some((503, "")));
    let (command, input) = (client(&node)?, node.scratch().join("input"));
    std::fs::write(&input, format!("{GUID_FRAME}x\n"))?;
    let running = thread::spawn(move || tools::run(command, Some(&input), 4 * LIMIT)?.ok());
    let retried = registry.await_requests(2);
    registry.with(|state| state.failure = None);
    let output = running.join().unwrap()?;
    retried?;
    let stored = Grpc::open(node.addresses().grpc, "t")?.read()?.replace(GUID_FRAME, "");
    node.stop().map(|()| (output, stored))
}

/// `command` is one of the services of `orders.rs`.
fn retries_and_goes_on(mut command: Command) -> Result<()> {
    let steps = [&format!("{GUID_FRAME}x"), "plain", &format!("{GUID_FRAME}y")]
        .map(|value| format!("send t -={value}"));
    let (output, stored) = through_an_outage(|node| {
        command.arg(node.kafka().to_string()).args(steps);
        Ok(command)
    })?;
    ensure!(stored == "0=x 1=y" && output.matches("refused ").count() == 1, "{stored}: {output}");
    Ok(())
}

#[test]
fn semel_produce_retries_through_an_outage() -> Result<()> {
    let (_, stored) = through_an_outage(|node| node.command(["produce", "t"]))?;
    assert_eq!(stored, "0=x");
    Ok(())
}

#[test]
fn python_on_librdkafka_retries_through_an_outage_and_goes_on_after_a_refusal() -> Result<()> {
    let mut command = Command::new(tools::root().join(".tools/clients/bin/python"));
    command.arg(tools::root().join("tests/clients/python/orders.py"));
    retries_and_goes_on(command)
}

#[test]
fn go_retries_through_an_outage_and_goes_on_after_a_refusal() -> Result<()> {
    retries_and_goes_on(tools::go_client(&["orders"]))
}

#[test]
fn long_java_retries_through_an_outage_and_goes_on_after_a_refusal() -> Result<()> {
    let source = tools::root().join("tests/clients/java/Orders.java");
    retries_and_goes_on(tools::kafka_tool(&source.to_string_lossy(), &[]))
}
