//! Settings that decide which segments are deleted, and when their files go.

use anyhow::Result;
use semel_kafka_wire::ErrorCode as E;
use semel_tests::batch::Batch;
use semel_tests::clock;

use super::cases::{all, becomes, each, same};
use super::node::{BROKER, Configs, DAY, HOUR, LONG_MAX, MINUTE, Node, TOPIC, Topic, sized};

const OFTEN: &str = "log.retention.check.interval.ms=50";
/// With a time that is set, a record is as old as its timestamp.
const BY_TIMESTAMP: &str = "log.retention.hours=168";
/// Batches of different ages get a segment each.
const SEGMENT_EACH: Configs<'_> = &[("segment.ms", "1")];

/// A topic whose records always expire, which shows when retention has run.
struct Witness(Topic);

impl Witness {
    fn on(node: &Node) -> Result<Self> {
        let configs = [("cleanup.policy", "delete"), ("retention.ms", "1"), ("file.delete.delay.ms", "0")];
        node.topic(&configs).map(Self)
    }

    /// How many of these batches of `topic` a whole retention check deletes.
    fn deleted(&mut self, topic: &mut Topic, ages: &[i64]) -> Result<i64> {
        topic.append_aged(ages)?;
        // The first check may have passed `topic` already, and the second may not have reached it; the third ends the doubt.
        (0..3).try_for_each(|_| self.0.await_retention())?;
        topic.log_start_offset()
    }
}

const AGES: &[i64] = &[3 * HOUR, 90 * MINUTE, MINUTE];

#[test]
fn segments_are_deleted_by_age() -> Result<()> {
    let node = Node::start(&[OFTEN])?;
    let mut witness = Witness::on(&node)?;
    let mut deleted = |topic: &mut Topic| witness.deleted(topic, AGES);
    let cases = [("-1", 0), ("3600000", 2), (LONG_MAX, 0)];
    all([
        node.expect(["retention.ms", "log.retention.ms"], SEGMENT_EACH, &cases, &mut deleted),
        // The least of each: Kafka takes no 0 from a broker.
        each(&[(TOPIC, "retention.ms", "0"), (BROKER, "log.retention.ms", "1")], |setting| {
            same(node.observe(setting, SEGMENT_EACH, &mut deleted)?, 3)
        }),
    ])
}

#[test]
fn the_finest_unit_of_retention_wins() -> Result<()> {
    let cases: [(&[&str], i64); 5] = [
        (&["log.retention.hours=1"], 3),
        (&["log.retention.hours=-1"], 0),
        (&["log.retention.hours=1", "log.retention.minutes=120"], 2),
        (&["log.retention.hours=1", "log.retention.minutes=-1"], 0),
        (&["log.retention.minutes=1", "log.retention.ms=86400000"], 1),
    ];
    each(&cases, |(settings, expected)| {
        let node = Node::start(&[settings, &[OFTEN]].concat())?;
        let ages = [30 * DAY, 3 * HOUR, 90 * MINUTE, 30 * MINUTE];
        same(Witness::on(&node)?.deleted(&mut node.topic(SEGMENT_EACH)?, &ages)?, expected)
    })
}

#[test]
fn semel_reads_retention_with_units() -> Result<()> {
    let ages = [40 * DAY, 10 * DAY, MINUTE];
    let node = Node::start(&[OFTEN, "log.retention.ms=30d"])?;
    let mut witness = Witness::on(&node)?;
    let cases = [("2_592_000_000", 1), ("9d", 2)];
    all([
        same(witness.deleted(&mut node.topic(SEGMENT_EACH)?, &ages)?, 1),
        node.expect(["retention.ms", "log.retention.ms"], SEGMENT_EACH, &cases, |topic| {
            witness.deleted(topic, &ages)
        }),
    ])
}

#[test]
fn segments_are_deleted_while_the_rest_reaches_the_size_limit() -> Result<()> {
    let node = Node::start(&[OFTEN])?;
    let mut witness = Witness::on(&node)?;
    let [two, more] = [0, 1].map(|more| (2 * sized(0, 10).encode().len() + more).to_string());
    let cases = [("-1", 0), ("1", 2), (&*two, 1), (&*more, 0)];
    node.expect(["retention.bytes", "log.retention.bytes"], SEGMENT_EACH, &cases, |topic| {
        witness.deleted(topic, AGES)
    })
}

#[test]
fn a_size_limit_of_zero_keeps_nothing() -> Result<()> {
    let node = Node::start(&[OFTEN])?;
    let mut witness = Witness::on(&node)?;
    node.expect(["retention.bytes", "log.retention.bytes"], SEGMENT_EACH, &[("0", 3)], |topic| {
        witness.deleted(topic, AGES)
    })
}

#[test]
fn the_cleanup_policy_decides_on_deletion_and_on_keys() -> Result<()> {
    let node = Node::start(&[OFTEN, BY_TIMESTAMP])?;
    let mut witness = Witness::on(&node)?;
    let cases = [
        ("delete", (1, E::None)),
        ("compact", (0, E::InvalidRecord)),
        ("compact,delete", (1, E::InvalidRecord)),
        ("", (0, E::None)),
    ];
    node.expect(["cleanup.policy", "log.cleanup.policy"], &[], &cases, |topic| {
        let without_key = Batch::of(clock::unix_ms(), &[(None, Some(b"value"))]);
        Ok((witness.deleted(topic, &[30 * DAY])?, topic.produce(&without_key)?))
    })
}

#[test]
fn the_files_of_deleted_segments_stay_for_the_delay() -> Result<()> {
    let node = Node::start(&[OFTEN, BY_TIMESTAMP])?;
    let mut witness = Witness::on(&node)?;
    let names = ["file.delete.delay.ms", "log.segment.delete.delay.ms"];
    node.expect(names, &[], &[("0", 0), ("3600000", 1)], |topic| {
        topic.await_retention()?;
        for _ in 0..2 {
            witness.0.await_retention()?;
            becomes(0, || Ok(witness.0.files(".deleted")?.len()))?;
        }
        Ok(topic.files(".log.deleted")?.len())
    })
}
