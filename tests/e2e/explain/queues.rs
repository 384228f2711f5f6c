//! The causes of `semel explain queue`, and those that the health check shares with it.

use semel_proto::jobs_v1::{self as pb, job_service_client::JobServiceClient};
use semel_tests::node::Dev;

use super::*;

/// Leases up to `count` jobs for an hour, and fails as many of them as there are `nacks`.
pub(crate) fn work(server: SocketAddr, queue: &str, count: usize, nacks: &[pb::Nack]) -> Result<()> {
    runtime()?.block_on(async {
        let (mut client, mut jobs) =
            (JobServiceClient::connect(format!("http://{server}")).await?, Vec::new());
        while jobs.len() < count {
            let max_jobs = i32::try_from(count - jobs.len())?;
            let request =
                pb::ReceiveRequest { queue: queue.into(), max_jobs, wait_ms: None, lease_ms: 3_600_000 };
            let received = client.receive(request).await?.into_inner().jobs;
            ensure!(!received.is_empty(), "{queue} has only {} of {count} jobs", jobs.len());
            jobs.extend(received);
        }
        let nacks: Vec<_> = jobs
            .into_iter()
            .zip(nacks)
            .map(|(job, nack)| pb::Nack { receipt: job.receipt, ..nack.clone() })
            .collect();
        if !nacks.is_empty() {
            let settled =
                client.settle(pb::SettleRequest { queue: queue.into(), nacks, ..Default::default() }).await?;
            ensure!(
                settled.get_ref().results.iter().all(|one| one.outcome() == pb::Outcome::Applied),
                "{settled:?}"
            );
        }
        Ok(())
    })
}

/// A failure that is retried in ten minutes, or never if it is `dead`.
pub(crate) fn failure(error: &str, dead: bool) -> pb::Nack {
    pb::Nack { error: error.into(), delay_ms: (!dead).then_some(600_000), dead, ..Default::default() }
}

fn start() -> Result<(Dev, Cli)> {
    let node = Dev::set(&SETTINGS)?;
    let cli = Cli(node.addresses().grpc, String::new());
    cli.run("topic create orders -p 1")?;
    Ok((node, cli))
}

fn health(cli: &Cli) -> Result<Vec<String>> {
    let report: Value = serde_json::from_str(&cli.shell("semel cluster health --output json")?.stdout)?;
    let causes = report["causes"].as_array().into_iter().flatten();
    let of_queues = causes.filter(|one| one["subject"] == "queue billing");
    Ok(of_queues.filter_map(|one| Some(one["cause"].as_str()?.to_owned())).collect())
}

#[test]
fn a_job_that_blocks_its_key_is_shown_with_its_attempts_error_and_retry_time() -> Result<()> {
    let (_node, cli) = start()?;
    cli.run("queue create billing --topic orders --order-by-key --dead-blocks-key")?;
    cli.shell("printf '%s\\n' a:0 b:1 c:2 d:3 a:4 d:5 e:6 | semel produce orders --key-delimiter :")?.ok()?;
    ensure!(cli.shell("semel explain group billing")?.stderr.contains("semel explain queue billing"));
    ensure!(cli.shell("semel explain queue absent")?.stderr.contains("semel queue list"));
    cli.names("queue billing", "no_workers", &["ready jobs"])?;

    // To reach the last record, the queue takes in the two that wait for their keys.
    let down = |line| failure(&format!("OSError: down\nTraceback\n  line {line}"), false);
    work(
        cli.0,
        "billing",
        5,
        &[down(1), down(2), failure("KeyError: total", false), failure("no such customer", true)],
    )?;
    let words = [r#"2 jobs with \"OSError: down\""#, "1 job with", "1 of 20 attempts", "retried in 9 min"];
    let failing = cli.names("queue billing", "jobs_failing", &words)?;
    ensure!(cli.follow(&failing, 0)?.contains("orders/0/2"));
    cli.names(
        "queue billing",
        "key_blocked",
        &["job orders/0/0, which is failing", "beginning with orders/0/4"],
    )?;
    let held = cli.names("queue billing", "key_blocked", &["job orders/0/3, which is dead"])?;
    let dead = cli.names("queue billing", "dead_jobs", &["1 dead job", "no such customer"])?;
    ensure!(health(&cli)?.is_empty() && cli.follow(&dead, 0)?.contains("orders/0/3"));
    for (finding, command) in [(&dead, 1), (&held, 0)] {
        cli.follow(finding, command)?;
        work(cli.0, "billing", 1, &[failure("still no such customer", true)])?;
    }
    cli.follow(&held, 1)?;
    cli.clears("queue billing", "dead_jobs")?;
    // The job that waited for it.
    work(cli.0, "billing", 1, &[])
}

#[test]
fn a_queue_at_its_limits_is_relieved_and_one_that_loses_records_is_reported() -> Result<()> {
    let (node, cli) = start()?;
    cli.run("queue create billing --topic orders --max-running 2 --max-unfinished 3")?;
    cli.shell("seq 10 | semel produce orders")?.ok()?;
    work(cli.0, "billing", 2, &[])?;
    cli.follow(&cli.names("queue billing", "max_running_reached", &["2 running jobs"])?, 0)?;
    work(cli.0, "billing", 1, &[])?;
    let full = cli.names("queue billing", "queue_full", &[])?;
    ensure!(health(&cli)? == ["queue_full"]);
    wait::until("the monitor's report", LIMIT, || {
        let (_, metrics) = semel_tests::http::get(node.addresses().http, "/metrics")?;
        Ok(metrics.contains(r#"semel_health_causes{cause="queue_full"} 1"#).then_some(()))
    })?;
    cli.run("topic delete-records orders --partition 0 --before 8 --yes")?;
    cli.follow(&full, 0)?;
    cli.clears("queue billing", "queue_full")?;
    let lost = cli.names("queue billing", "queue_records_lost", &["lost 5 records"])?;
    cli.follow(&lost, 0)?;
    ensure!(health(&cli)? == ["queue_records_lost"]);
    let backlog = cli.names("queue billing", "backlog", &["a backlog of 2 ready jobs."])?;
    ensure!(cli.follow(&backlog, 0)?.contains("orders/0/2"));
    Ok(())
}

#[test]
fn the_jobs_of_a_deleted_topic_come_back_with_it() -> Result<()> {
    let (_node, cli) = start()?;
    cli.shell("seq 3 | semel produce orders")?.ok()?;
    cli.run("queue create billing --topic orders")?;
    cli.run("topic delete --yes orders")?;
    cli.follow(&cli.names("queue billing", "missing_topic", &["semel topic restore orders"])?, 0)?;
    work(cli.0, "billing", 3, &[])
}
