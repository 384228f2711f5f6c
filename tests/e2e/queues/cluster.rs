//! A queue on separate processes, whose brokers fail.

use anyhow::{Result, ensure};
use semel_proto::jobs_v1::{Outcome, Policy};
use semel_tests::cluster::Cluster;
use semel_tests::programs::Programs;
use semel_tests::wait;

use super::{LIMIT, Queue, check_outputs, publish, reading, value};
use crate::messaging::stubs::{Stubs, record};

const SETTINGS: [(&str, &str); 3] = [
    ("offsets.topic.num.partitions", "2"),
    ("transaction.state.log.num.partitions", "2"),
    ("min.insync.replicas", "2"),
];

#[test]
fn leases_outlive_their_broker_and_an_offline_output_holds_up_only_its_job() -> Result<()> {
    let mut cluster = Cluster::planned(Programs::default(), [1, 3, 1], &SETTINGS)?;
    cluster.start_nodes(&cluster.nodes())?;
    let stubs = Stubs::new(cluster.grpc_of(0), None)?;
    ["in", "out"].iter().try_for_each(|topic| stubs.create(topic, (1, 3), &[]))?;
    let queue =
        Queue::create(&stubs, "q", Policy { max_attempts: Some(1), lease_ms: Some(8000), ..reading("in") })?;
    let owner = cluster.leader_of("__queue.q", 0)?;
    let queue = Queue { lease_ms: 600_000, ..queue.at(cluster.grpc_of((owner + 1) % 3))? };
    cluster.semel(30, &["topic", "create", "fragile", "--assign", &format!("0={}", owner + 1)])?.ok()?;
    publish(&queue.stubs, "in", 0..40)?;
    let jobs = queue.take(30)?;
    queue.finish(&jobs[..10])?;
    ensure!(queue.extend(&jobs[29], 8000)? == Outcome::Applied);
    cluster.kill_broker(owner)?;

    let outputs = |job: &_| {
        let fragile = (value(job) == "28").then(|| record("fragile", "x"));
        fragile.into_iter().chain([record("out", value(job))]).collect()
    };
    let outcomes = queue.ack_with(&jobs[10..29], outputs)?;
    ensure!(outcomes[..18] == [Outcome::Applied; 18] && outcomes[18] == Outcome::Retry, "{outcomes:?}");
    ensure!(queue.list()?.iter().any(|job| job.failures == 0 && job.last_error.contains("fragile-0")));
    let explained = cluster.semel_beside((owner + 1) % 3, 60, &["explain", "queue", "q"])?.stdout;
    ensure!(explained.contains("cannot finish") && explained.contains("fragile-0"), "{explained}");
    // Its worker may never have got it, so its expiry is no failure, although the job has only one attempt.
    let rest = queue.take(11)?;
    ensure!(rest.iter().all(|job| job.attempt == 1) && rest.iter().any(|job| value(job) == "29"));
    queue.finish(&rest)?;
    cluster.start_broker(owner)?;
    wait::until("the last job", LIMIT, || {
        Ok((queue.ack_with(&jobs[28..29], outputs)? == [Outcome::Applied]).then_some(()))
    })?;
    ensure!(queue.counts()? == [0; 5]);
    check_outputs(&queue.stubs, "out", 0..40)
}

#[test]
fn records_that_replace_those_of_an_unclean_election_become_jobs() -> Result<()> {
    let mut cluster = Cluster::of(1, 3, &SETTINGS[..2])?;
    for (topic, brokers) in [("in", "0=1,2"), ("out", "0=3")] {
        cluster.semel(30, &["topic", "create", topic, "--assign", brokers])?.ok()?;
    }
    let stubs = Stubs::new(cluster.grpc_of(2), None)?;
    let queue = Queue::create(&stubs, "q", reading("in"))?;
    cluster
        .semel(60, &["topic", "reassign", "--yes", "__queue.q", "--partition", "0", "--replicas", "3"])?
        .ok()?;
    wait::until("the queue to move", LIMIT, || {
        Ok((cluster.partitions("__queue.q")?[0]["replicas"] == serde_json::json!([3])).then_some(()))
    })?;
    publish(&stubs, "in", 0..2)?;
    cluster.stop_broker(1)?;
    publish(&stubs, "in", 2..5)?;
    let ack = |count| -> Result<Vec<String>> {
        let jobs = queue.take(count)?;
        queue.ack_with(&jobs, |_| Vec::new())?;
        Ok(jobs.iter().map(value).collect())
    };
    ack(5)?;
    // The queue must find out although the new log is longer than the old when it looks again.
    cluster.stop_broker(2)?;
    cluster.kill_broker(0)?;
    cluster.start_broker(1)?;
    wait::until("the election", LIMIT, || {
        let elect = ["topic", "elect-leaders", "in", "--unclean", "--yes"];
        cluster.semel_beside(1, 30, &elect)?;
        Ok((Stubs::new(cluster.grpc_of(1), None)?.end_offset("in")? == Some(2)).then_some(()))
    })?;
    publish(&Stubs::new(cluster.grpc_of(1), None)?, "in", 5..10)?;
    cluster.start_broker(2)?;
    queue.status()?;
    let after = ack(5)?;
    ensure!(after == ["5", "6", "7", "8", "9"], "{after:?}");
    Ok(())
}
