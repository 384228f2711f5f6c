//! An ordinary day: slow and failing jobs, several workers, deploys, and a second team.

use std::thread;

use anyhow::{Result, ensure};
use semel_proto::jobs_v1::{JobState, Nack, Outcome, Policy};
use semel_proto::v1::PublishRecord;
use semel_tests::{clock, http, wait};

use super::{LIMIT, Queue, check_outputs, publish, reading, start, value, with_key};
use crate::messaging::stubs::record;

#[test]
fn delayed_jobs_block_nothing_and_keep_their_time_through_restarts() -> Result<()> {
    let (mut node, stubs) = start(&[])?;
    let mut queue = Queue::create(&stubs, "q", reading("in"))?;
    publish(&stubs, "in", 0..2100)?;
    let later = Nack { delay_ms: Some(2 * 3_600_000), error: "later".into(), ..Default::default() };
    queue.nack(&queue.take(600)?, &later)?;
    for is_killed in [true, false] {
        queue.finish(&queue.take(750)?)?;
        if is_killed {
            node.kill()?
        } else {
            node.stop()?
        }
        node.launch()?;
        queue = queue.at(node.addresses().grpc)?;
    }
    ensure!(
        queue.counts()? == [0, 0, 600, 0, 0] && queue.receive(10, 300)?.is_empty(),
        "{:?}",
        queue.status()
    );
    check_outputs(&queue.stubs, "out", 600..2100)?;
    let listed = queue.list()?;
    ensure!(listed.len() == 600, "{}", listed.len());
    for (number, job) in listed.iter().enumerate() {
        let is_as_left = (job.state(), job.failures, &*job.last_error) == (JobState::Delayed, 1, "later");
        let has_record =
            job.record.as_ref().is_some_and(|record| record.value() == number.to_string().as_bytes());
        ensure!(is_as_left && has_record && job.time_ms > clock::unix_ms() + 3_600_000, "{job:?}");
    }
    Ok(())
}

#[test]
fn four_workers_share_one_partition_while_another_has_a_long_job() -> Result<()> {
    let (_node, stubs) = start(&[])?;
    let queue = Queue::create(&stubs, "q", Policy { lease_ms: Some(600_000), ..reading("in") })?;
    publish(&stubs, "in", 0..101)?;
    let long = queue.next()?;
    let work = || -> Result<usize> {
        let mut done = 0;
        while let jobs @ [_] = &queue.receive(1, 0)?[..] {
            queue.finish(jobs)?;
            done += 1;
        }
        Ok(done)
    };
    let shares =
        thread::scope(|scope| [(); 4].map(|()| scope.spawn(work)).map(|one| one.join().expect("no panic")));
    let shares = shares.into_iter().collect::<Result<Vec<_>>>()?;
    ensure!(shares.iter().sum::<usize>() == 100 && shares.iter().all(|share| *share >= 10), "{shares:?}");
    queue.finish(&[long])?;
    check_outputs(&stubs, "out", 0..101)
}

#[test]
fn an_outage_of_the_handlers_database_kills_no_job() -> Result<()> {
    let (node, stubs) = start(&[])?;
    let queue = Queue::create(&stubs, "q", reading("in"))?;
    publish(&stubs, "in", 0..300)?;
    let down = Nack { error: "the database is down".into(), ..Default::default() };
    for _ in 0..2 {
        queue.nack(&queue.take(300)?, &down)?;
    }
    let jobs = queue.take(300)?;
    ensure!(jobs.iter().any(|job| job.attempt >= 3) && queue.counts()? == [0, 300, 0, 0, 0]);
    queue.finish(&jobs)?;
    wait::for_text(r#"semel_queue_attempts_total{outcome="failed",queue="q"} 600"#, LIMIT, || {
        Ok(http::get(node.addresses().http, "/metrics")?.1)
    })?;
    check_outputs(&stubs, "out", 0..300)
}

#[test]
fn the_first_acknowledgement_wins_and_only_the_latest_lease_can_do_more() -> Result<()> {
    let (_node, stubs) = start(&[])?;
    let policy = Policy { lease_ms: Some(1000), min_backoff_ms: Some(1), ..reading("in") };
    let queue = Queue::create(&stubs, "q", policy)?;
    publish(&stubs, "in", 0..1)?;
    let first = queue.take(1)?;
    let second = queue.take(1)?;
    ensure!(
        (first[0].attempt, second[0].attempt) == (1, 2)
            && first[0].idempotency_key == second[0].idempotency_key
    );
    ensure!(
        queue.kill(&first, "late")? == [Outcome::LeaseLost]
            && queue.extend(&first[0], 0)? == Outcome::LeaseLost
    );
    queue.finish(&first)?;
    ensure!(queue.ack_with(&second, |_| vec![record("out", 7)])? == [Outcome::AlreadyFinished]);

    // The next job has the same slot, and a deploy gives it back many times.
    queue.put(Policy { lease_ms: Some(60_000), max_attempts: Some(1), ..Default::default() })?;
    publish(&stubs, "in", 1..2)?;
    for _ in 0..3 {
        ensure!(queue.release(&queue.take(1)?, 0)? == [Outcome::Applied]);
    }
    let third = queue.take(1)?;
    ensure!(third[0].attempt == 1 && third[0].idempotency_key != first[0].idempotency_key);
    ensure!(queue.ack_with(&first, |_| Vec::new())? == [Outcome::AlreadyFinished]);
    queue.finish(&third)?;
    check_outputs(&stubs, "out", 0..2)
}

#[test]
fn dead_jobs_are_redriven_to_their_own_queue_only() -> Result<()> {
    let (_node, stubs) = start(&[])?;
    let [billing, shipping] = ["billing", "shipping"].map(|name| Queue::create(&stubs, name, reading("in")));
    let (billing, shipping) = (billing?, shipping?);
    publish(&stubs, "in", 0..5)?;
    shipping.ack_with(&shipping.take(5)?, |_| Vec::new())?;
    billing.kill(&billing.take(5)?, "no such customer")?;
    ensure!(billing.redrive(&["in/0/3", "in/0/99"])? == 1);
    let job = billing.next()?;
    ensure!((value(&job), job.attempt) == ("3".into(), 1) && billing.counts()? == [0, 1, 0, 0, 4]);
    billing.finish(&[job])?;
    ensure!(billing.redrive(&[])? == 4 && billing.redrive(&[])? == 0);
    billing.finish(&billing.take(4)?)?;
    ensure!(shipping.receive(10, 0)?.is_empty());

    let late = Queue::create(&stubs, "late", Policy { skip_existing: Some(true), ..reading("in") })?;
    publish(&stubs, "in", 5..6)?;
    ensure!(value(&late.next()?) == "5");
    check_outputs(&stubs, "out", 0..5)
}

#[test]
fn a_refused_output_or_a_large_record_stops_no_other_job() -> Result<()> {
    let (_node, stubs) = start(&["message.max.bytes=10000000"])?;
    stubs.create("small", (1, 1), &[("max.message.bytes", "1000")])?;
    let queue = Queue::create(&stubs, "q", Policy { max_attempts: Some(1), ..reading("in") })?;
    let large = "x".repeat(9_000_000);
    stubs.publish(vec![record("in", &large)], false)?;
    publish(&stubs, "in", 0..100)?;
    let alone = queue.receive(100, 30_000)?;
    ensure!(alone.len() == 1 && queue.kill(&alone, "too large")? == [Outcome::Applied]);
    let outputs = |job: &_| match value(job) {
        number if number == "98" => vec![record("out", number), record("small", "x".repeat(2000))],
        number if number == "99" => vec![record("out", number), record("absent", "x")],
        number => vec![record("out", number)],
    };
    let outcomes = queue.ack_with(&queue.take(100)?, outputs)?;
    ensure!(
        outcomes[..98] == [Outcome::Applied; 98] && outcomes[98..] == [Outcome::OutputRefused; 2],
        "{outcomes:?}"
    );
    let dead = queue.list()?;
    ensure!(dead[0].record.as_ref().is_some_and(|record| record.value() == large.as_bytes()));
    ensure!(
        dead[1].last_error.contains("small-0") && dead[2].last_error.contains("absent"),
        "{:?}",
        &dead[1..]
    );
    check_outputs(&stubs, "out", 0..98)
}

#[test]
fn a_key_is_served_in_order_and_holds_up_no_other() -> Result<()> {
    let (mut node, stubs) = start(&[])?;
    let queue = Queue::create(&stubs, "q", Policy { order_by_key: Some(true), ..reading("in") })?;
    let mut records: Vec<PublishRecord> = (0..1200).map(|number| with_key("busy", number)).collect();
    records.push(with_key("quiet", "other"));
    stubs.publish(records, false)?;
    let first = queue.take(2)?;
    ensure!(first.iter().map(value).eq(["0", "other"]) && queue.counts()? == [0, 2, 0, 1199, 0]);
    node.kill()?;
    node.launch()?;
    let queue = queue.at(node.addresses().grpc)?;
    queue.status()?;
    ensure!(queue.receive(10, 0)?.is_empty());
    queue.finish(&first)?;

    queue.kill(&queue.take(1)?, "skipped")?;
    let running = queue.take(1)?;
    ensure!(value(&running[0]) == "2" && queue.redrive(&[])? == 1 && queue.receive(10, 0)?.is_empty());
    queue.finish(&running)?;
    queue.put(Policy { dead_blocks_key: Some(true), ..Default::default() })?;
    let redriven = queue.take(1)?;
    queue.kill(&redriven, "blocks")?;
    ensure!(
        value(&redriven[0]) == "1"
            && queue.receive(10, 0)?.is_empty()
            && queue.counts()? == [0, 0, 0, 1197, 1]
    );
    Ok(())
}

#[test]
fn limits_stop_new_jobs_and_say_so() -> Result<()> {
    let (node, stubs) = start(&[])?;
    let queue = Queue::create(
        &stubs,
        "q",
        Policy { max_unfinished: Some(5), max_running: Some(3), ..reading("in") },
    )?;
    publish(&stubs, "in", 0..7)?;
    let running = queue.receive(10, 30_000)?;
    ensure!(running.len() == 3 && queue.receive(10, 0)?.is_empty());
    queue.kill(&running, "dead")?;
    queue.kill(&queue.take(2)?, "dead")?;
    ensure!(queue.receive(10, 0)?.is_empty() && queue.status()?.full.contains("max_unfinished"));
    queue.put(Policy { max_unfinished: Some(6), ..Default::default() })?;
    ensure!(value(&queue.next()?) == "5");
    let settings = node.semel("topic configs __queue.q")?.ok()?;
    ensure!(
        settings.lines().any(|line| line.contains("semel.queue.policy") && line.contains("max_unfinished=6")),
        "{settings}"
    );
    Ok(())
}
