//! A queue starts at a time, or where a consumer group has stopped.

use anyhow::{Result, ensure};
use semel_proto::jobs_v1::Policy;
use semel_proto::v1::PublishRecord;
use semel_tests::{tools, wait};

use super::{LIMIT, Queue, publish, reading, start, value};
use crate::messaging::stubs::{Stubs, record, subscription};

fn commit(stubs: &Stubs, group: &str, topic: &str, offset: i64) -> Result<()> {
    wait::until("a coordinator", LIMIT, || Ok(stubs.commit(group, topic, offset).ok()))
}

fn values(queue: &Queue, count: usize) -> Result<String> {
    let jobs = queue.take(count)?;
    ensure!(queue.receive(10, 0)?.is_empty(), "more than {count} jobs");
    if count > 0 {
        queue.finish(&jobs)?;
    }
    let mut values = Vec::from_iter(jobs.iter().map(value));
    values.sort();
    Ok(values.join(" "))
}

#[test]
fn a_queue_takes_over_from_a_group_once() -> Result<()> {
    let (mut node, stubs) = start(&[])?;
    stubs.create("two", (2, 1), &[])?;
    let to = |partition, value| PublishRecord { partition: Some(partition), ..record("two", value) };
    stubs.publish(vec![to(0, "a"), to(0, "b"), to(0, "c"), to(1, "x")], false)?;
    commit(&stubs, "old team", "two", 2)?;
    let from_group = || Policy { start_group: Some("old team".into()), ..reading("two") };
    let queue = Queue::create(&stubs, "q", from_group())?;
    assert_eq!(values(&queue, 2)?, "c x");

    // Neither the group's later offsets, nor the same request, nor a new owner moves it.
    commit(&stubs, "old team", "two", 0)?;
    queue.put(from_group())?;
    queue.put(Policy { max_attempts: Some(3), ..Default::default() })?;
    node.kill()?;
    node.launch()?;
    let (stubs, queue) = (Stubs::new(node.addresses().grpc, None)?, queue.at(node.addresses().grpc)?);
    stubs.publish(vec![to(0, "d")], false)?;
    assert_eq!(values(&queue, 1)?, "d");

    // A topic that is added without a start is read whole.
    publish(&stubs, "in", 0..2)?;
    queue.put(Policy { topics: vec!["two".into(), "in".into()], ..Default::default() })?;
    assert_eq!(values(&queue, 2)?, "0 1");

    commit(&stubs, "ahead", "in", 99)?;
    let queue =
        Queue::create(&stubs, "ahead", Policy { start_group: Some("ahead".into()), ..reading("in") })?;
    publish(&stubs, "in", 2..3)?;
    assert_eq!(values(&queue, 1)?, "2");
    Ok(())
}

#[test]
fn a_queue_starts_at_a_time() -> Result<()> {
    let (_node, stubs) = start(&[])?;
    let now = semel_tests::clock::unix_ms();
    let at = |ago: i64, value| PublishRecord { timestamp_ms: Some(now - ago), ..record("in", value) };
    stubs.publish(vec![at(9000, "a"), at(5000, "b"), at(7000, "c")], false)?;
    for (name, ago, count, expected) in
        [("all", 9999, 3, "a b c"), ("exact", 5000, 2, "b c"), ("none", 1000, 0, "")]
    {
        let queue = Queue::create(&stubs, name, Policy { start_time_ms: Some(now - ago), ..reading("in") })?;
        assert_eq!(values(&queue, count)?, expected);
    }
    Ok(())
}

#[test]
fn a_start_that_would_repeat_or_skip_work_by_mistake_is_refused() -> Result<()> {
    let (node, stubs) = start(&[])?;
    publish(&stubs, "in", 0..3)?;
    commit(&stubs, "elsewhere", "out", 0)?;
    commit(&stubs, "busy", "in", 1)?;
    let mut member = stubs.subscribe(subscription("busy", "in"))?;
    member.until_records(1)?;
    let semel = |words: &str| tools::run(node.command(words.split(' '))?, None, LIMIT);
    semel("queue create hour --topic in --from -1h")?.ok()?;
    for (words, said) in [
        ("create q --topic in --from-group typo", "group typo has no committed offset in topic in"),
        ("create q --topic in --from-group elsewhere", "no committed offset in topic in"),
        ("create q --topic in --from-group busy", "stop them first"),
        ("create q --topic in --from @2999-01-01T00:00Z", "must be in the past"),
        ("create q --topic in --from 7", "expected earliest, latest"),
        ("create q --topic in --from latest --from-group busy", "cannot be used with"),
        ("alter hour --from -5m", "adds none"),
    ] {
        let output = semel(&format!("queue {words}"))?;
        ensure!(output.code != Some(0) && output.stderr.contains(said), "{words}: {output:?}");
    }
    member.close()?;
    let created = semel("queue create q --topic in --from-group busy")?;
    ensure!(created.stderr.contains("2 jobs ready"), "{created:?}");
    Ok(())
}
