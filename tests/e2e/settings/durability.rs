//! Settings that decide when a log is synced, which its checkpointed recovery point shows.

use anyhow::Result;
use semel_tests::node::Kind;

use super::cases::{all, becomes, same};
use super::node::{LONG_MAX, Node, Topic};

const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";

/// A node on which only the flush settings sync a log, and a topic that is synced at every record.
fn start(settings: &[&str]) -> Result<(Node, Topic)> {
    let own: &[&str] = if Kind::from_env() == Kind::Semel { &["semel.durability=interval"] } else { &[] };
    let node = Node::start(&[settings, own, &["replica.high.watermark.checkpoint.interval.ms=50"]].concat())?;
    let witness = node.topic(&[("flush.ms", "0"), ("flush.messages", LONG_MAX)])?;
    Ok((node, witness))
}

/// The recovery point of `topic` after it got two records and the witness was synced twice.
fn synced(topic: &mut Topic, witness: &mut Topic) -> Result<i64> {
    let mut await_sync = || {
        witness.append_aged(&[0])?;
        becomes(Some(witness.log_end_offset()?), || Ok(witness.checkpointed(RECOVERY_POINTS)))
    };
    // A change of settings syncs a log once, which must not cover the records.
    await_sync()?;
    topic.append_aged(&[0, 0])?;
    (0..2).try_for_each(|_| await_sync())?;
    Ok(topic.checkpointed(RECOVERY_POINTS).unwrap_or(0))
}

#[test]
fn a_log_is_synced_after_so_many_records_or_so_long() -> Result<()> {
    let (node, mut witness) = start(&["log.flush.scheduler.interval.ms=1"])?;
    let (by_count, by_time) = (("flush.messages", LONG_MAX), ("flush.ms", LONG_MAX));
    all([
        // The scheduler's interval is the default of the time.
        same(synced(&mut node.topic(&[])?, &mut witness)?, 2),
        node.expect(
            ["flush.messages", "log.flush.interval.messages"],
            &[by_time],
            &[("1", 2), ("3", 0)],
            |topic| synced(topic, &mut witness),
        ),
        node.expect(
            ["flush.ms", "log.flush.interval.ms"],
            &[by_count],
            &[("0", 2), ("3600000", 0)],
            |topic| synced(topic, &mut witness),
        ),
    ])
}

#[test]
fn semel_syncs_as_the_durability_says() -> Result<()> {
    let node = Node::start(&["replica.high.watermark.checkpoint.interval.ms=50"])?;
    let mut witness = node.topic(&[("semel.durability", "fsync")])?;
    let cases = [("fsync", 2), ("interval", 0), ("os", 0)];
    node.expect(["semel.durability"; 2], &[], &cases, |topic| synced(topic, &mut witness))?;
    let mut topic = node.topic(&[("semel.durability", "interval"), ("flush.messages", "2")])?;
    same(synced(&mut topic, &mut witness)?, 2)
}
