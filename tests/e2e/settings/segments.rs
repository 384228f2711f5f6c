//! Settings that decide when a segment rolls, and what its files look like.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use semel_tests::clock;

use super::cases::{all, becomes, each, same};
use super::node::{DAY, HOUR, INT_MAX, LONG_MAX, Node, Topic, sized};

const INDEX_ENTRY_BYTES: u64 = 8;
/// Enough that a fair coin shows both sides in all but one of eight million runs.
const JITTERED_PARTITIONS: i32 = 24;

/// The segments after one batch at each of these times, counted from a day ago.
fn segments_after(topic: &mut Topic, times: &[i64]) -> Result<Vec<i64>> {
    topic.append_aged(&times.iter().map(|time| DAY - time).collect::<Vec<_>>())?;
    topic.segments()
}

#[test]
fn segments_roll_by_size_by_age_and_when_their_index_is_full() -> Result<()> {
    let node = Node::start(&[])?;
    all([
        node.expect(
            ["segment.bytes", "log.segment.bytes"],
            &[],
            &[("1048576", vec![0, 2]), (INT_MAX, vec![0])],
            |topic| {
                (0..3).try_for_each(|_| topic.append(&sized(clock::unix_ms(), 400_000)))?;
                topic.segments()
            },
        ),
        node.expect(
            ["segment.ms", "log.roll.ms"],
            &[],
            &[("1", vec![0, 2, 3]), ("1000", vec![0, 4]), (LONG_MAX, vec![0])],
            |topic| segments_after(topic, &[0, 1, 2, 1000, 1001]),
        ),
        // The first batch of a segment has no entry, so five entries are six batches.
        node.expect(
            ["segment.index.bytes", "log.index.size.max.bytes"],
            &[("index.interval.bytes", "0")],
            &[("40", vec![0, 6]), ("1000", vec![0])],
            |topic| segments_after(topic, &[0; 8]),
        ),
        node.expect(
            ["index.interval.bytes", "log.index.interval.bytes"],
            &[("segment.ms", "1000")],
            &[("0", 6), ("100", 3), (INT_MAX, 0)],
            |topic| {
                segments_after(topic, &[0, 0, 0, 0, 0, 0, 0, HOUR])?;
                let entries = || Ok(fs::metadata(&topic.files(".index")?[0])?.len() / INDEX_ENTRY_BYTES);
                // Kafka trims the file when the segment rolls.
                becomes(true, || entries().map(|count: u64| count < 8))?;
                entries()
            },
        ),
    ])
}

#[test]
fn semel_takes_an_index_size_below_one_entry_as_the_smallest_index() -> Result<()> {
    let names = ["segment.index.bytes", "log.index.size.max.bytes"];
    Node::start(&[])?.expect(names, &[("index.interval.bytes", "0")], &[("4", vec![0, 2, 4])], |topic| {
        segments_after(topic, &[0; 5])
    })
}

#[test]
fn the_roll_time_in_hours_yields_to_the_one_in_milliseconds() -> Result<()> {
    let cases: [(&[&str], &[i64]); 2] =
        [(&["log.roll.hours=1"], &[0, 3]), (&["log.roll.hours=1", "log.roll.ms=1000"], &[0, 1, 2])];
    each(&cases, |(settings, expected)| {
        same(&*segments_after(&mut Node::start(settings)?.topic(&[])?, &[0, 1001, HOUR, HOUR + 1])?, expected)
    })
}

#[test]
fn jitter_rolls_segments_early_and_not_all_at_once() -> Result<()> {
    // Whether a topic's partitions roll at half of their `segment.ms`: none, or some but not all.
    let rolls = |node: &Node, configs: &[(&str, &str)], is_jittered: bool| {
        let mut topic =
            node.partitioned(JITTERED_PARTITIONS, &[configs, &[("segment.ms", "3600000")]].concat())?;
        let mut rolled = 0;
        for partition in 0..JITTERED_PARTITIONS {
            topic.partition = partition;
            rolled += i32::from(segments_after(&mut topic, &[0, HOUR / 2])?.len() > 1);
        }
        let expected = if is_jittered { 1..JITTERED_PARTITIONS } else { 0..1 };
        ensure!(expected.contains(&rolled), "{rolled} of {JITTERED_PARTITIONS} partitions rolled");
        Ok(())
    };
    let node = Node::start(&["log.roll.jitter.hours=1"])?;
    all([
        rolls(&node, &[], true).context("log.roll.jitter.hours"),
        node.set_default("log.roll.jitter.ms", Some("0")),
        rolls(&node, &[], false).context("log.roll.jitter.ms"),
        // More than `segment.ms` counts as `segment.ms`.
        rolls(&node, &[("segment.jitter.ms", LONG_MAX)], true).context("the largest jitter"),
    ])
}
