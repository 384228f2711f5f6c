//! What time does to a queue: retention, compaction, and topics that change.

use anyhow::{Result, ensure};
use semel_proto::jobs_v1::{Outcome, Policy};
use semel_proto::v1::PublishRecord;
use semel_tests::{clock, wait};

use super::{LIMIT, Queue, check_outputs, publish, reading, start, value};
use crate::messaging::stubs::record;

const HOUR_MS: i64 = 3_600_000;

#[test]
fn jobs_outlive_their_topics_retention_without_a_worker() -> Result<()> {
    let (mut node, stubs) = start(&["log.retention.check.interval.ms=100"])?;
    let queue = Queue::create(&stubs, "q", reading("in"))?;
    let old =
        |number| PublishRecord { timestamp_ms: Some(clock::unix_ms() - 2 * HOUR_MS), ..record("in", number) };
    stubs.publish((0..30).map(old).collect(), false)?;
    let jobs = queue.take(15)?;
    queue.finish(&jobs[..5])?;
    queue.release(&jobs[5..10], 1000)?;
    queue.kill(&jobs[10..], "dead")?;

    node.semel("topic alter in --set retention.ms=1h --yes")?.ok()?;
    wait::for_text("for queue q", LIMIT, || Ok(node.semel("cluster health")?.stdout))?;
    node.kill()?;
    node.launch()?;
    let queue = queue.at(node.addresses().grpc)?;
    ensure!(queue.status()?.lost == 0 && queue.redrive(&[])? == 5);
    queue.finish(&queue.take(24)?)?;
    // A job that has a copy holds nothing.
    queue.kill(&queue.take(1)?, "dead")?;
    wait::until("retention", LIMIT, || {
        Ok(node.semel("consume in --exit-at-end")?.ok().is_ok_and(|out| out.is_empty()).then_some(()))
    })?;
    ensure!(queue.redrive(&[])? == 1);
    queue.finish(&queue.take(1)?)?;
    check_outputs(&queue.stubs, "out", 0..30)
}

#[test]
fn a_job_keeps_its_idempotency_key_when_its_queue_is_made_again() -> Result<()> {
    let (node, stubs) = start(&[])?;
    publish(&stubs, "in", 0..1)?;
    let from_earliest = || Policy { skip_existing: Some(false), ..reading("in") };
    let key_in = |name| anyhow::Ok(Queue::create(&stubs, name, from_earliest())?.next()?.idempotency_key);
    let first = key_in("q")?;
    node.semel("queue delete q --yes")?.ok()?;
    node.semel("topic purge __queue.q --yes")?.ok()?;
    ensure!(node.semel("queue create q --topic in")?.stderr.contains("say where to start"));
    ensure!(key_in("q")? == first && key_in("other")? != first);
    Ok(())
}

#[test]
fn a_receipt_of_an_earlier_queue_is_not_taken_for_that_of_a_finished_job() -> Result<()> {
    let (node, stubs) = start(&[])?;
    publish(&stubs, "in", 0..1)?;
    let create = || Queue::create(&stubs, "q", Policy { skip_existing: Some(false), ..reading("in") });
    let old = create()?.take(1)?;
    node.semel("queue delete q --yes")?.ok()?;
    let queue = create()?;
    let new = queue.take(1)?;
    assert_eq!(queue.ack_with(&old, |_| vec![record("out", 7)])?, [Outcome::LeaseLost]);
    queue.finish(&new)?;
    check_outputs(&stubs, "out", 0..1)
}

#[test]
fn added_partitions_and_a_new_topic_of_the_same_name_are_read_and_deleted_records_are_counted() -> Result<()>
{
    let (node, stubs) = start(&[])?;
    let queue = Queue::create(&stubs, "q", Policy { skip_existing: Some(true), ..reading("in") })?;
    node.semel("topic add-partitions in --total 2")?.ok()?;
    stubs.publish(vec![PublishRecord { partition: Some(1), ..record("in", 0) }], false)?;
    queue.finish(&queue.take(1)?)?;
    stubs.delete("in")?;
    stubs.create("in", (1, 1), &[])?;
    publish(&stubs, "in", 1..3)?;
    queue.finish(&queue.take(2)?)?;
    check_outputs(&stubs, "out", 0..3)?;

    let full = Queue::create(&stubs, "full", Policy { max_unfinished: Some(1), ..reading("in") })?;
    let running = full.take(1)?;
    // A change of the policy drops what was read ahead.
    full.put(Policy { max_attempts: Some(5), ..Default::default() })?;
    publish(&stubs, "in", 3..5)?;
    node.semel("topic delete-records in --partition 0 --before 3 --yes")?.ok()?;
    full.ack_with(&running, |_| Vec::new())?;
    ensure!(value(&full.next()?) == "4" && full.status()?.lost == 2, "{:?}", full.status());
    Ok(())
}

#[test]
fn the_state_is_compacted_and_loads_afterwards() -> Result<()> {
    let (mut node, stubs) = start(&["log.cleaner.backoff.ms=100"])?;
    let queue = Queue::create(&stubs, "q", reading("in"))?;
    // Their copies fill two segments.
    for number in 0..40 {
        stubs.publish(
            vec![PublishRecord { key: Some(vec![0; 1_000_000].into()), ..record("in", number) }],
            false,
        )?;
    }
    let jobs = queue.take(40)?;
    queue.kill(&jobs[..3], "kept")?;
    let dir = node.partition_dir("__queue.q", 0)?;
    let size = || -> Result<u64> {
        let files = std::fs::read_dir(&dir)?
            .flatten()
            .filter(|file| file.path().extension().is_some_and(|kind| kind == "log"));
        Ok(files.filter_map(|file| Some(file.metadata().ok()?.len())).sum())
    };
    wait::until("the copies", LIMIT, || Ok((size()? > 40_000_000).then_some(())))?;
    queue.finish(&jobs[3..])?;
    // The active segment is not compacted, so further jobs close it.
    let mut next = 40;
    wait::until("compaction", LIMIT, || {
        for number in next..next + 16 {
            stubs.publish(
                vec![PublishRecord { key: Some(vec![0; 1_000_000].into()), ..record("in", number) }],
                false,
            )?;
        }
        next += 16;
        queue.finish(&queue.take(16)?)?;
        Ok((size()? < 30_000_000).then_some(()))
    })?;
    node.kill()?;
    node.launch()?;
    let queue = queue.at(node.addresses().grpc)?;
    ensure!(queue.counts()? == [0, 0, 0, 0, 3] && queue.list()?.iter().all(|job| job.last_error == "kept"));
    queue.redrive(&[])?;
    queue.finish(&queue.take(3)?)?;
    check_outputs(&queue.stubs, "out", 0..next)
}

#[test]
fn a_backlog_is_lost_while_its_topic_is_deleted_and_kept_while_that_is_only_removed() -> Result<()> {
    let (node, stubs) = start(&[])?;
    stubs.create("other", (1, 1), &[])?;
    let queue = Queue::create(&stubs, "q", Policy { skip_existing: Some(true), ..reading("in") })?;
    publish(&stubs, "in", 0..5)?;
    queue.finish(&queue.take(1)?)?;
    ensure!(queue.status()?.ready == 4);
    stubs.delete("in")?;
    queue.until("the loss", |status| (status.ready, status.lost) == (0, 4))?;
    node.semel("topic restore in")?.ok()?;
    queue.until("the backlog", |status| (status.ready, status.lost, status.lost_at_ms) == (4, 0, 0))?;

    publish(&stubs, "other", 5..6)?;
    queue.put(reading("other"))?;
    queue.finish(&queue.take(1)?)?;
    ensure!(queue.receive(10, 0)?.is_empty() && queue.status()?.lost == 0);
    queue.put(reading("in"))?;
    queue.finish(&queue.take(4)?)?;
    publish(&stubs, "other", 100..101)?;
    queue.put(Policy { skip_existing: Some(true), ..reading("other") })?;
    publish(&stubs, "other", 6..7)?;
    queue.finish(&queue.take(1)?)?;
    check_outputs(&stubs, "out", 0..7)
}
