//! Settings that say how often periodic work is done.

use std::time::Duration;

use anyhow::Result;
use semel_tests::clock;

use super::cases::{at_once, becomes, each, takes_at_least};
use super::members::{Classic, listed, start};
use super::node::Node;
use super::transactions::{append_idempotent, await_id_expiry, producer_count};

#[derive(Clone, Copy, Debug)]
enum Job {
    Retention,
    ProducerExpiry,
    TransactionalIdExpiry,
    GroupExpiry,
}

/// Gives the job something to do, and waits until it is done.
fn await_run(node: &Node, job: Job) -> Result<()> {
    match job {
        Job::Retention => node.topic(&[("retention.ms", "604800000")])?.await_retention(),
        Job::ProducerExpiry => {
            let mut topic = node.topic(&[])?;
            append_idempotent(&mut topic)?;
            becomes(0, || producer_count(&mut topic))
        }
        Job::TransactionalIdExpiry => await_id_expiry(node),
        Job::GroupExpiry => {
            let group = node.unique_name();
            let mut member = Classic::new(node, &group, 60_000)?;
            member.lead()?;
            member.leave()?;
            becomes(false, || Ok(listed(&mut member.client, &group)?.is_some()))
        }
    }
}

/// Two runs of a job lie an interval apart.
fn runs_twice(node: &Node, job: Job, interval_ms: u64) -> Result<()> {
    takes_at_least(interval_ms, || (0..2).try_for_each(|_| await_run(node, job)))
}

/// The built-in intervals are minutes, which no wait here outlasts, but for the checkpoint's 5 s.
#[test]
fn periodic_jobs_run_at_their_intervals() -> Result<()> {
    each(&[1, 1500], |interval_ms| {
        let node = start(&[
            &format!("log.retention.check.interval.ms={interval_ms}"),
            &format!("producer.id.expiration.check.interval.ms={interval_ms}"),
            &format!("offsets.retention.check.interval.ms={interval_ms}"),
            &format!("replica.high.watermark.checkpoint.interval.ms={interval_ms}"),
            "producer.id.expiration.ms=1",
        ])?;
        let jobs = [Job::Retention, Job::ProducerExpiry, Job::GroupExpiry];
        at_once(&jobs, |job| runs_twice(&node, job, interval_ms))?;
        let mut topic = node.topic(&[])?;
        let mut await_checkpoint = || {
            topic.append_aged(&[0])?;
            becomes(Some(topic.log_end_offset()?), || Ok(topic.checkpointed("replication-offset-checkpoint")))
        };
        // The first may have been under way, and the second early: a new topic calls for one.
        takes_at_least(interval_ms, || (0..4).try_for_each(|_| await_checkpoint()))?;
        // A loaded machine may delay one checkpoint, but not all.
        becomes(true, || {
            let began = clock::now();
            await_checkpoint()?;
            Ok(began.elapsed() < Duration::from_secs(3))
        })
    })
}

#[test]
fn transactional_ids_are_swept_at_their_interval() -> Result<()> {
    each(&[1, 1500], |interval_ms| {
        let interval = format!("transaction.remove.expired.transaction.cleanup.interval.ms={interval_ms}");
        let node = Node::start(&[&interval, "transactional.id.expiration.ms=1"])?;
        node.client()?.init_transactions("first")?;
        runs_twice(&node, Job::TransactionalIdExpiry, interval_ms)
    })
}
