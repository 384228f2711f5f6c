//! Settings that say how often periodic work is done.

use anyhow::Result;

use super::cases::{at_once, becomes, each, takes_at_least};
use super::members::{Classic, listed, start};
use super::node::Node;
use super::transactions::{append_idempotent, await_id_expiry, producer_count};

#[derive(Clone, Copy, Debug)]
enum Job {
    Retention,
    Checkpoint,
    ProducerExpiry,
    TransactionalIdExpiry,
    GroupExpiry,
}

/// Gives the job something to do, and waits until it is done.
fn await_run(node: &Node, job: Job) -> Result<()> {
    match job {
        Job::Retention => node.topic(&[])?.await_retention(),
        Job::Checkpoint => {
            let mut topic = node.topic(&[])?;
            topic.append_aged(&[0])?;
            becomes(Some(1), || Ok(topic.checkpointed("replication-offset-checkpoint")))
        }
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

/// Two runs lie an interval apart. The built-in intervals are minutes, which no wait here outlasts, but for the checkpoint's 5 s.
#[test]
fn periodic_jobs_run_at_their_intervals() -> Result<()> {
    each(&[(1, 1), (2000, 6000)], |(interval_ms, checkpoint_ms)| {
        let node = start(&[
            &format!("log.retention.check.interval.ms={interval_ms}"),
            &format!("producer.id.expiration.check.interval.ms={interval_ms}"),
            &format!("transaction.remove.expired.transaction.cleanup.interval.ms={interval_ms}"),
            &format!("offsets.retention.check.interval.ms={interval_ms}"),
            &format!("replica.high.watermark.checkpoint.interval.ms={checkpoint_ms}"),
            "producer.id.expiration.ms=1",
            "transactional.id.expiration.ms=1",
        ])?;
        let jobs = [Job::Retention, Job::ProducerExpiry, Job::TransactionalIdExpiry, Job::GroupExpiry];
        let cases: Vec<_> = jobs
            .map(|job| (job, interval_ms))
            .into_iter()
            .chain([(Job::Checkpoint, checkpoint_ms)])
            .collect();
        at_once(&cases, |(job, millis)| {
            takes_at_least(millis, || (0..2).try_for_each(|_| await_run(&node, job)))
        })
    })
}
