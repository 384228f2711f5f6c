//! Clients' metrics (KIP-714): subscriptions as settings, and pushes on their way to a mock collector.

use std::fs;
use std::sync::{Arc, Mutex};

use anyhow::{Result, ensure};
use opentelemetry_proto::tonic::metrics::v1::{Metric, MetricsData, ResourceMetrics, ScopeMetrics};
use prost::Message as _;
use semel_kafka_wire::{ApiKey, ErrorCode as E, messages as m};
use semel_tests::batch::zstd_bomb;
use semel_tests::node::{Dev, Process};
use semel_tests::typed::Client;
use semel_tests::wire::{Conn, LIMIT};
use semel_tests::{http, tools, wait};

use super::{APPEND, DELETE, Resource, SET, alter, describe, tool};
use crate::telemetry::{Seen, attribute, collector, exporting_to};

const SUBSCRIPTION: Resource<'_> = (16, "team/web");
const ZSTD: i8 = 4;

/// A node that exports metrics, and what its collector has got.
fn with_a_collector(is_up: bool, arguments: &[&str]) -> Result<(Dev, Arc<Mutex<Seen>>)> {
    let (address, seen) = collector(is_up)?;
    let programs = exporting_to(&format!("http://{address}"))
        .with_variable("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf")
        .with_variable("OTEL_TRACES_EXPORTER", "none")
        .with_variable("OTEL_METRIC_EXPORT_INTERVAL", "60000");
    let mut node = Dev::planned(programs, arguments)?;
    node.launch()?;
    Ok((node, seen))
}

fn subscribe_all(node: &Dev) -> Result<Client> {
    let mut client = Client::open(node.kafka())?;
    client.set_configs(SUBSCRIPTION.0, SUBSCRIPTION.1, &[("metrics", "*")])?;
    Ok(client)
}

/// For each metric that the collector has: these attributes of its resource and its name, with spaces between.
fn collected(seen: &Mutex<Seen>, attributes: &[&str]) -> Vec<String> {
    let mut lines = Vec::new();
    for one in &seen.lock().unwrap().of_clients {
        let resource = one.resource.clone().unwrap_or_default();
        let values: Vec<String> = attributes.iter().map(|key| attribute(&resource, key)).collect();
        let metrics = one.scope_metrics.iter().flat_map(|scope| &scope.metrics);
        lines.extend(metrics.map(|metric| format!("{} {}", values.join(" "), metric.name)));
    }
    lines
}

fn encoded(names: &[&str]) -> Vec<u8> {
    let metrics = names.iter().map(|name| Metric { name: (*name).to_owned(), ..Metric::default() }).collect();
    let scope_metrics = vec![ScopeMetrics { metrics, ..ScopeMetrics::default() }];
    MetricsData { resource_metrics: vec![ResourceMetrics { scope_metrics, ..ResourceMetrics::default() }] }
        .encode_to_vec()
}

fn push(
    client: &mut Client,
    to: &m::GetTelemetrySubscriptionsResponse,
    codec: i8,
    metrics: Vec<u8>,
) -> Result<E> {
    let request = m::PushTelemetryRequest {
        client_instance_id: to.client_instance_id,
        subscription_id: to.subscription_id,
        terminating: false,
        compression_type: codec,
        metrics: metrics.into(),
    };
    Ok(client.ask(0, request)?.error_code)
}

/// The first push of a new client.
fn first_push(client: &mut Client, codec: i8, metrics: Vec<u8>) -> Result<E> {
    let subscription = client.ask(0, m::GetTelemetrySubscriptionsRequest::default())?;
    push(client, &subscription, codec, metrics)
}

fn listed(client: &mut Client) -> Result<Vec<String>> {
    let resources = client.ask(0, m::ListConfigResourcesRequest::default())?.config_resources;
    Ok(resources.iter().map(|one| one.resource_name.to_string()).collect())
}

#[test]
fn semel_checks_lists_and_keeps_subscriptions() -> Result<()> {
    let mut node = Dev::start()?;
    let mut client = Client::open(node.kafka())?;
    for (name, value, code) in [
        ("metric", "a.", E::InvalidRequest),
        ("interval.ms", "99", E::InvalidRequest),
        ("interval.ms", "often", E::InvalidConfig),
        ("match", "user=a", E::InvalidConfig),
        ("match", "client_id=(", E::InvalidConfig),
    ] {
        let refusal = alter(&mut client, SUBSCRIPTION, &[(SET, name, value)])?;
        ensure!(refusal.0 == code && refusal.1.contains(name), "{name}={value}: {refusal:?}");
    }
    ensure!(alter(&mut client, (16, ""), &[(SET, "metrics", "a.")])?.0 == E::InvalidRequest);
    ensure!(
        alter(&mut client, SUBSCRIPTION, &[(SET, "metrics", "a."), (SET, "interval.ms", "100")])?.0
            == E::None
    );
    ensure!(alter(&mut client, SUBSCRIPTION, &[(APPEND, "metrics", "b.")])?.0 == E::None);

    node.kill()?;
    node.launch()?;
    let mut client = Client::open(node.kafka())?;
    let entries = describe(&mut client, SUBSCRIPTION)?;
    let expected = [("interval.ms", "100", 7), ("match", "", 5), ("metrics", "a.,b.", 7)];
    ensure!(
        entries.iter().map(|(name, (value, source))| (&**name, &**value, *source)).eq(expected),
        "{entries:?}"
    );
    ensure!(listed(&mut client)? == [SUBSCRIPTION.1]);
    ensure!(
        alter(&mut client, SUBSCRIPTION, &[(DELETE, "metrics", ""), (DELETE, "interval.ms", "")])?.0
            == E::None
    );
    wait::until("the subscription's end", LIMIT, || Ok(listed(&mut client)?.is_empty().then_some(())))
}

#[test]
fn semel_without_a_collector_asks_for_no_metrics_and_says_so() -> Result<()> {
    let node = Dev::start()?;
    let apis = subscribe_all(&node)?.ask(0, m::ApiVersionsRequest::default())?.api_keys;
    ensure!(apis.iter().all(|api| api.api_key != ApiKey::GetTelemetrySubscriptions.code()));
    let log = fs::read_to_string(node.scratch().join("node.log"))?;
    ensure!(log.contains("collects no client metrics"), "{log}");
    Ok(())
}

#[test]
fn semel_passes_on_what_a_subscription_asks_of_a_client() -> Result<()> {
    let (mut node, seen) = with_a_collector(true, &[])?;
    let mut client = Client::open(node.kafka())?;
    client.set_configs(16, "another", &[("metrics", "*"), ("match", "client_id=semel")])?;
    let first = client.ask(0, m::GetTelemetrySubscriptionsRequest::default())?;
    ensure!(first.requested_metrics.is_empty() && !first.client_instance_id.is_nil(), "{first:?}");
    let again = m::GetTelemetrySubscriptionsRequest { client_instance_id: first.client_instance_id };
    ensure!(client.ask(0, again.clone())?.error_code == E::ThrottlingQuotaExceeded);
    ensure!(push(&mut client, &first, 0, encoded(&["app.unasked"]))? == E::None);

    let own = [("metrics", "app."), ("interval.ms", "1h"), ("match", "client_id=semel-.*")];
    client.set_configs(SUBSCRIPTION.0, SUBSCRIPTION.1, &own)?;
    ensure!(push(&mut client, &first, 0, encoded(&["app.stale"]))? == E::UnknownSubscriptionId);
    let second = client.ask(0, again)?;
    ensure!(second.requested_metrics == ["app."] && second.push_interval_ms == 3_600_000, "{second:?}");
    ensure!(push(&mut client, &second, 0, encoded(&["app.sent", "other"]))? == E::None);
    ensure!(push(&mut client, &second, 0, encoded(&["app.early"]))? == E::ThrottlingQuotaExceeded);
    let accepted = http::metric(node.addresses().http, "semel_client_metrics_pushes_total{error=\"NONE\"}")?;
    ensure!(accepted as u64 == 2, "{accepted}");

    // A node that stops exports what waits.
    node.stop()?;
    let found = collected(&seen, &["client_id", "client_source_address", "principal", "node_id"]);
    ensure!(found == ["semel-tests 127.0.0.1 User:ANONYMOUS 0 app.sent"], "{found:?}");
    Ok(())
}

#[test]
fn semel_refuses_pushes_that_are_broken_or_too_large() -> Result<()> {
    let (node, _) = with_a_collector(true, &["--set", "telemetry.max.bytes=1000"])?;
    let mut client = subscribe_all(&node)?;
    let fitting = encoded(&[&"a".repeat(988)]);
    ensure!(fitting.len() == 1000, "{}", fitting.len());
    for (codec, metrics, expected) in [
        (0, fitting.clone(), E::None),
        (ZSTD, zstd_bomb(&fitting[..900], 1000), E::None),
        (0, encoded(&[&"a".repeat(989)]), E::TelemetryTooLarge),
        (ZSTD, zstd_bomb(b"x", 1 << 20), E::TelemetryTooLarge),
        (ZSTD, fitting.clone(), E::InvalidRecord),
        (0, b"no protobuf".to_vec(), E::InvalidRecord),
        (5, fitting, E::UnsupportedCompressionType),
    ] {
        let (size, code) = (metrics.len(), first_push(&mut client, codec, metrics)?);
        ensure!(code == expected, "{size} bytes of codec {codec}: {code:?}");
    }
    ensure!(client.ask(0, m::PushTelemetryRequest::default())?.error_code == E::InvalidRequest);
    Ok(())
}

#[test]
fn semel_asks_no_right_for_a_push() -> Result<()> {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let (node, _) = with_a_collector(true, &["--set", authorizer])?;
    let mut client = Client::open(node.kafka())?;
    ensure!(alter(&mut client, SUBSCRIPTION, &[(SET, "metrics", "*")])?.0 == E::ClusterAuthorizationFailed);
    ensure!(first_push(&mut client, 0, encoded(&["a"]))? == E::None);
    Ok(())
}

#[test]
fn semel_throttles_pushes_when_its_collector_is_down_and_the_queue_is_full() -> Result<()> {
    let (node, _) = with_a_collector(false, &[])?;
    let mut client = subscribe_all(&node)?;
    let megabyte = encoded(&[&*"a".repeat(50_000); 20]);
    for accepted in 0..40 {
        let code = first_push(&mut client, 0, megabyte.clone())?;
        if code != E::None {
            ensure!(code == E::ThrottlingQuotaExceeded && accepted >= 16, "{code:?} after {accepted}");
            return Ok(());
        }
    }
    anyhow::bail!("the queue has no bound")
}

#[test]
fn long_semel_collects_the_metrics_of_javas_producer_by_kafkas_tools() -> Result<()> {
    let (mut node, seen) = with_a_collector(true, &[])?;
    Conn::open(node.kafka())?.create_topic("t", 1, &[])?;
    let configs = |words: &str| {
        tool("ConfigCommand", node.kafka(), &format!("--entity-type client-metrics {words}"))?.ok()
    };
    let entries = "metrics=org.apache.kafka.producer.record.,interval.ms=200,match=[client_software_name=apache-kafka-java]";
    configs(&format!("--alter --entity-name producers --add-config {entries}"))?;
    let described = configs("--describe")?;
    ensure!(described.contains("producers") && described.contains("interval.ms=200"), "{described}");

    let producing = |records: u32| {
        let words = format!(
            "--topic t --num-records {records} --throughput 20 --record-size 10 --producer-props bootstrap.servers={} client.id=shop",
            node.kafka()
        );
        tools::kafka_tool("org.apache.kafka.tools.ProducerPerformance", &words.split(' ').collect::<Vec<_>>())
    };
    let producer = Process::spawn("producer", producing(6000), &node.scratch().join("producer.log"))?;
    wait::until("three pushes", LIMIT * 3, || {
        let found = collected(&seen, &["client_id"]);
        Ok(found.into_iter().filter(|line| line == "shop org.apache.kafka.producer.record.send.total").nth(2))
    })?;
    drop(producer);
    // That one was killed; a subscribed producer must also close cleanly.
    tools::run(producing(60), None, LIMIT * 3)?.ok()?;
    tool("ClientMetricsCommand", node.kafka(), "--delete --name producers")?.ok()?;
    ensure!(listed(&mut Client::open(node.kafka())?)?.is_empty());
    node.stop()?;

    let found = collected(&seen, &["client_id"]);
    ensure!(found.iter().all(|line| line.starts_with("shop org.apache.kafka.producer.record.")), "{found:?}");
    Ok(())
}
