//! Settings that decide what is uploaded, what stays on disk, and how it is read again.

use std::time::Duration;

use anyhow::{Result, ensure};
use semel_kafka_wire::{ErrorCode as E, Records, messages as m};
use semel_tests::{clock, requests};
use tempfile::TempDir;

use super::cases::{all, becomes, each, same, stays, takes_at_least};
use super::node::{Configs, HOUR, MINUTE, Node, TOPIC, Topic, alter, sized};

const EARLIEST_LOCAL: i64 = -4;
const PENDING_UPLOAD: i64 = -6;
const ON: (&str, &str) = ("remote.storage.enable", "true");
/// Batches of different ages get a segment each.
const TIERED: Configs<'_> = &[ON, ("segment.ms", "1")];
const NOTHING_LOCAL: Configs<'_> = &[ON, ("segment.ms", "1"), ("local.retention.ms", "1")];
const AGES: [i64; 4] = [4 * HOUR, 3 * HOUR, HOUR, MINUTE];
const A_FEW_ROUNDS: Duration = Duration::from_millis(150);

fn start(settings: &[&str]) -> Result<(TempDir, Node)> {
    let store = tempfile::tempdir()?;
    let url = format!("semel.object.store.url=file://{}", store.path().display());
    let often = [&url, "log.retention.check.interval.ms=50", "remote.log.manager.task.interval.ms=30"];
    Ok((store, Node::start(&[&often, settings].concat())?))
}

fn offset(topic: &mut Topic, position: i64) -> Result<i64> {
    Ok(topic.conn.list_offset(&topic.name, 0, position)?.2)
}

/// Appends a batch of each age, and waits until `position` has settled at `expected`.
fn fill(topic: &mut Topic, bytes: usize, position: i64, expected: i64) -> Result<()> {
    let now = clock::unix_ms();
    AGES.iter().try_for_each(|age| topic.append(&sized(now - age, bytes)))?;
    becomes(expected, || offset(topic, position))?;
    stays(expected, A_FEW_ROUNDS, || offset(topic, position))
}

#[test]
fn semel_keeps_on_disk_what_local_retention_says() -> Result<()> {
    let (_store, node) = start(&[])?;
    let kept = |topic: &mut Topic| {
        fill(topic, 1000, EARLIEST_LOCAL, 2)?;
        Ok(topic.read()?.len() / 1000)
    };
    all([
        node.expect(["local.retention.ms", "log.local.retention.ms"], TIERED, &[("7200000", 4)], kept),
        node.expect(["local.retention.bytes", "log.local.retention.bytes"], TIERED, &[("2000", 4)], kept),
    ])
}

#[test]
fn semel_finds_the_greatest_time_among_the_tiered_records_that_are_left() -> Result<()> {
    let (_store, node) = start(&[])?;
    let mut topic = node.topic(&[ON])?;
    topic.append_aged(&[MINUTE, 3 * HOUR, HOUR, 2 * HOUR])?;
    alter(&mut node.client()?, TOPIC, &topic.name, "local.retention.ms", Some("1"))?;
    becomes(4, || offset(&mut topic, EARLIEST_LOCAL))?;
    same(offset(&mut topic, -3)?, 0)?;
    let partitions = vec![m::delete_records::DeleteRecordsPartition { partition_index: 0, offset: 1 }];
    let topics = vec![m::delete_records::DeleteRecordsTopic { name: topic.name.as_str().into(), partitions }];
    topic.client.ask(1, m::DeleteRecordsRequest { topics, timeout_ms: 30_000 })?;
    same(offset(&mut topic, -3)?, 2)
}

#[test]
fn semel_delays_uploads_by_the_copy_lag() -> Result<()> {
    let (_store, node) = start(&[])?;
    let delayed = |topic: &mut Topic| fill(topic, 1000, PENDING_UPLOAD, 2);
    let by_size = [TIERED, &[("remote.copy.lag.ms", "-1")]].concat();
    all([
        fill(&mut node.topic(TIERED)?, 1000, PENDING_UPLOAD, 3),
        node.expect(["remote.copy.lag.ms", "log.remote.copy.lag.ms"], TIERED, &[("7200000", ())], delayed),
        node.expect(
            ["remote.copy.lag.bytes", "log.remote.copy.lag.bytes"],
            &by_size,
            &[("2000", ())],
            delayed,
        ),
    ])
}

#[test]
fn semel_stops_uploads_and_deletes_tiered_records_only_when_told_to() -> Result<()> {
    let (_store, node) = start(&[])?;
    let mut topic = node.topic(NOTHING_LOCAL)?;
    let (mut client, name) = (node.client()?, topic.name.clone());
    let mut set = |setting, value| alter(&mut client, TOPIC, &name, setting, Some(value));
    fill(&mut topic, 1000, EARLIEST_LOCAL, 4)?;
    let refused = [
        ("remote.storage.enable", "false"),
        ("remote.log.copy.disable", "true"),
        ("cleanup.policy", "compact"),
        ("local.retention.ms", "-1"),
    ];
    each(&refused, |(setting, value)| same(set(setting, value).is_err(), true))?;
    set("local.retention.ms", "-2")?;
    set("remote.log.copy.disable", "true")?;
    fill(&mut topic, 1000, PENDING_UPLOAD, 4)?;
    same(topic.read()?.len() / 1000, 8)?;
    set("remote.log.delete.on.disable", "true")?;
    set("remote.storage.enable", "false")?;
    becomes(4, || topic.log_start_offset())
}

#[test]
fn semel_tiers_new_topics_as_the_brokers_say() -> Result<()> {
    ensure!(Node::start(&[])?.topic(TIERED).is_err(), "tiered without a store");
    ensure!(
        start(&["remote.log.storage.system.enable=false"])?.1.topic(TIERED).is_err(),
        "tiered although it is off"
    );
    let (_store, node) = start(&["semel.remote.storage.default=true"])?;
    let cases: [(Configs<'_>, i64); 3] =
        [(&[], 0), (&[("cleanup.policy", "compact")], -1), (&[(ON.0, "false")], -1)];
    each(&cases, |(configs, pending)| same(offset(&mut node.topic(configs)?, PENDING_UPLOAD)?, pending))?;
    node.set_default("remote.log.manager.task.interval.ms", Some("3600000"))?;
    fill(&mut node.topic(NOTHING_LOCAL)?, 10, PENDING_UPLOAD, 0)
}

#[test]
fn semel_bounds_transfers_the_cache_and_waits() -> Result<()> {
    let (_store, node) = start(&[
        "remote.log.manager.copy.max.bytes.per.second=2400000",
        "remote.log.manager.fetch.max.bytes.per.second=6000000",
        "semel.tiered.cache.bytes=1048576",
        "remote.fetch.max.wait.ms=800",
        "remote.list.offsets.request.timeout.ms=200",
    ])?;
    let mut topic = node.topic(NOTHING_LOCAL)?;
    takes_at_least(750, || fill(&mut topic, 600_000, EARLIEST_LOCAL, 4))?;
    takes_at_least(300, || (0..4).try_for_each(|at| becomes(true, || has_batches(&mut topic, at))))?;
    // From here on nothing is downloaded, and the cache has room for the last object only.
    node.set_default("remote.log.manager.fetch.max.bytes.per.second", Some("1"))?;
    same(has_batches(&mut topic, 3)?, true)?;
    takes_at_least(800, || same(has_batches(&mut topic, 0)?, false))?;
    takes_at_least(200, || same(topic.conn.list_offset(&topic.name, 0, 0)?.0, E::KafkaStorageError.code()))
}

/// By a fetch that does not ask to wait.
fn has_batches(topic: &mut Topic, fetch_offset: i64) -> Result<bool> {
    let request = m::FetchRequest { min_bytes: 1, ..requests::fetch(&topic.name, 0, fetch_offset, 1 << 20) };
    let response = topic.client.ask(11, request)?;
    let partition = &response.responses[0].partitions[0];
    same(partition.error_code, E::None)?;
    Ok(matches!(&partition.records, Records::Bytes(bytes) if !bytes.is_empty()))
}
