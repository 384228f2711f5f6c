//! Settings that decide what compaction removes.

use anyhow::{Context as _, Result};
use semel_tests::batch::{Batch, KeyValue, batches};
use semel_tests::{clock, wait, wire};

use super::cases::{QUIET, all, becomes, same, stays};
use super::node::{BROKER, HOUR, LONG_MAX, MINUTE, Node, Topic, alter};

/// Every record as its key and the start of its value; a tombstone is the key alone.
fn contents(topic: &mut Topic) -> Result<String> {
    let log = topic.read()?;
    let records = batches(&log).flat_map(|batch| batch.records());
    let word = |(key, value): (&[u8], &[u8])| {
        key.iter().chain(value.first()).map(|byte| char::from(*byte)).collect()
    };
    Ok(records.map(word).collect::<Vec<String>>().join(" "))
}

fn append(topic: &mut Topic, age: i64, records: &[KeyValue<'_>]) -> Result<()> {
    topic.append(&Batch::of(clock::unix_ms() - age, records))
}

/// With these, every pass cleans whatever is closed, and tombstones stay.
const EAGER: [(&str, &str); 6] = [
    ("cleanup.policy", "compact"),
    ("delete.retention.ms", "86400000"),
    ("max.compaction.lag.ms", LONG_MAX),
    ("min.cleanable.dirty.ratio", "0"),
    ("min.compaction.lag.ms", "0"),
    ("segment.ms", "1"),
];

/// A topic with [`EAGER`] but for `changes`; a setting without a value takes the broker's default.
fn topic_with(node: &Node, changes: &[(&str, Option<&str>)]) -> Result<Topic> {
    let value =
        |name, eager| changes.iter().find(|change| change.0 == name).map_or(Some(eager), |change| change.1);
    node.topic(
        &EAGER.iter().filter_map(|(name, eager)| Some((*name, value(*name, *eager)?))).collect::<Vec<_>>(),
    )
}

/// Each log gets a large segment that is three hours old and, once that is cleaned, small ones that are two hours old or less.
#[test]
fn the_cleaner_keeps_to_ratio_lags_and_tombstone_retention() -> Result<()> {
    const UNTOUCHED: &str = "f0 a1 a2 b1 b x1 x2 y1";
    const CLEANED_ONCE: &str = "f0 a2 b x1 x2 y1";
    const CLEANED_TWICE: &str = "f0 a2 b x2 y1";
    const WITHOUT_TOMBSTONE: &str = "f0 a2 x2 y1";
    let node = Node::start(&[
        "log.cleanup.policy=compact",
        "log.cleaner.delete.retention.ms=0",
        "log.cleaner.min.cleanable.ratio=0",
        "log.cleaner.min.compaction.lag.ms=9000000",
        "log.cleaner.max.compaction.lag.ms=9000000",
    ])?;
    let (ratio, never) = ("min.cleanable.dirty.ratio", ("min.cleanable.dirty.ratio", Some("1")));
    type Changes<'a> = &'a [(&'a str, Option<&'a str>)];
    let cases: [(Changes<'_>, &str); 16] = [
        (&[], CLEANED_TWICE),
        (&[("cleanup.policy", None)], CLEANED_TWICE),
        (&[("cleanup.policy", Some("compact,delete"))], CLEANED_TWICE),
        (&[("cleanup.policy", Some("delete"))], UNTOUCHED),
        (&[("delete.retention.ms", None)], WITHOUT_TOMBSTONE),
        (&[("delete.retention.ms", Some("0"))], WITHOUT_TOMBSTONE),
        (&[(ratio, None)], CLEANED_TWICE),
        (&[(ratio, Some("0.5"))], CLEANED_ONCE),
        (&[never], UNTOUCHED),
        (&[("min.compaction.lag.ms", None)], CLEANED_ONCE),
        (&[("min.compaction.lag.ms", Some("1"))], CLEANED_TWICE),
        (&[("min.compaction.lag.ms", Some("86400000"))], UNTOUCHED),
        (&[("min.compaction.lag.ms", Some(LONG_MAX))], UNTOUCHED),
        (&[never, ("max.compaction.lag.ms", None)], CLEANED_ONCE),
        (&[never, ("max.compaction.lag.ms", Some("1"))], CLEANED_TWICE),
        (&[(ratio, Some("0.5")), ("max.compaction.lag.ms", Some("86400000"))], CLEANED_ONCE),
    ];
    let mut topics = cases.iter().map(|case| topic_with(&node, case.0)).collect::<Result<Vec<_>>>()?;
    let filler = [b'0'; 10_000];
    let large: [KeyValue<'_>; 5] = [
        (Some(b"f"), Some(&filler)),
        (Some(b"a"), Some(b"1")),
        (Some(b"a"), Some(b"2")),
        (Some(b"b"), Some(b"1")),
        (Some(b"b"), None),
    ];
    for topic in &mut topics {
        append(topic, 3 * HOUR, &large)?;
        append(topic, 2 * HOUR, &[(Some(b"x"), Some(b"1"))])?;
    }
    for (topic, (changes, _)) in topics.iter_mut().zip(cases).filter(|(_, case)| case.1 != UNTOUCHED) {
        becomes(false, || Ok(contents(topic)?.contains("a1"))).with_context(|| format!("{changes:?}"))?;
    }
    for topic in &mut topics {
        append(topic, 100 * MINUTE, &[(Some(b"x"), Some(b"2"))])?;
        append(topic, 90 * MINUTE, &[(Some(b"y"), Some(b"1"))])?;
    }
    // Logs that must stay as they are come last: by then the cleaner has had its chance.
    let mut checks: Vec<_> = topics.iter_mut().zip(cases).collect();
    checks.sort_by_key(|(_, case)| case.1.len());
    all(checks.into_iter().map(|(topic, (changes, expected))| {
        let seen = wait::until("the second pass", wire::LIMIT, || {
            Ok(Some(contents(topic)?).filter(|seen| seen.len() <= expected.len()))
        });
        seen.and_then(|seen| same(&*seen, expected)).with_context(|| format!("{changes:?}"))
    }))
}

/// A value and its tombstone lie in the active segment, and one more record comes a minute later.
#[test]
fn the_largest_compaction_lag_rolls_the_active_segment() -> Result<()> {
    let node = Node::start(&["log.cleaner.max.compaction.lag.ms=1000"])?;
    let written = |lag| -> Result<Topic> {
        let mut topic = topic_with(&node, &[("segment.ms", None), ("max.compaction.lag.ms", lag)])?;
        append(&mut topic, MINUTE, &[(Some(b"k"), Some(b"1")), (Some(b"k"), None)])?;
        append(&mut topic, 0, &[(Some(b"x"), Some(b"1"))])?;
        Ok(topic)
    };
    let (mut kept, mut own, mut default) = (written(Some("3600000"))?, written(Some("1"))?, written(None)?);
    becomes(["k x1"; 2].map(String::from), || Ok([contents(&mut own)?, contents(&mut default)?]))?;
    stays("k1 k x1".to_owned(), QUIET, || contents(&mut kept))
}

#[test]
fn the_cleaner_rests_for_its_backoff() -> Result<()> {
    let node = Node::start(&["log.cleaner.backoff.ms=3600000"])?;
    let mut topic = topic_with(&node, &[])?;
    append(&mut topic, HOUR, &[(Some(b"k"), Some(b"1")), (Some(b"k"), Some(b"2"))])?;
    append(&mut topic, 0, &[(Some(b"x"), Some(b"1"))])?;
    stays("k1 k2 x1".to_owned(), QUIET, || contents(&mut topic))?;
    alter(&mut node.client()?, BROKER, "", "log.cleaner.backoff.ms", Some("0"))?;
    becomes("k2 x1".to_owned(), || contents(&mut topic))
}

/// The smallest map holds some 33,000 keys.
#[test]
fn semel_cleans_in_several_passes_what_its_map_cannot_hold() -> Result<()> {
    let node = Node::start(&["log.cleaner.dedupe.buffer.size=1048576", "log.cleaner.backoff.ms=3600000"])?;
    let mut topic = topic_with(&node, &[])?;
    let keys: Vec<_> = (0..20_000).map(|key| format!("{key}")).collect();
    for (hours, prefix) in [(4, "a"), (3, "b"), (2, "a")] {
        let keys: Vec<_> = keys.iter().map(|key| format!("{prefix}{key}")).collect();
        let records: Vec<KeyValue<'_>> =
            keys.iter().map(|key| (Some(key.as_bytes()), Some(&b"1"[..]))).collect();
        append(&mut topic, hours * HOUR, &records)?;
    }
    append(&mut topic, 0, &[(Some(b"x"), Some(b"1"))])?;
    alter(&mut node.client()?, BROKER, "", "log.cleaner.backoff.ms", Some("0"))?;
    becomes(2 * keys.len() + 1, || Ok(contents(&mut topic)?.split(' ').count()))
}
