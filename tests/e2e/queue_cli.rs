//! `semel queue`, and the Rust client's worker.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, ensure};
use semel_client::{Cluster, Config, Error, Job, JobError, JobOutput, ProducerRecord, Worker, v1::ErrorCode};
use semel_tests::node::Dev;
use semel_tests::{tools, wait};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use crate::cli_input::at_terminal;
use crate::console::FEW_SHARDS;

const LIMIT: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

/// A node with the topics `orders` and `invoices`.
struct Shop {
    runtime: Runtime,
    node: Dev,
    cluster: Cluster,
}

/// A worker of the queue `billing`.
struct Running {
    shutdown: oneshot::Sender<()>,
    task: JoinHandle<Result<(), Error>>,
}

impl Shop {
    fn start() -> Result<Self> {
        Self::start_with(&[])
    }

    fn start_with(arguments: &[&str]) -> Result<Self> {
        let (runtime, node) = (Runtime::new()?, Dev::start_with(&[&FEW_SHARDS, arguments].concat())?);
        node.semel("topic create orders invoices -p 1")?.ok()?;
        let cluster =
            runtime.block_on(Cluster::connect(&[node.addresses().grpc.to_string()], Config::default()))?;
        Ok(Self { runtime, node, cluster })
    }

    fn order(&self, lines: &str) -> Result<()> {
        let file = self.node.scratch().join("orders");
        std::fs::write(&file, lines)?;
        tools::run(self.node.command(["produce", "orders"])?, Some(&file), LIMIT)?.ok().map(drop)
    }

    fn json(&self, words: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.node.semel(&format!("{words} --output json"))?.ok()?)?)
    }

    fn refuses(&self, words: &str, code: i32, text: &str) -> Result<()> {
        let output = self.node.semel(words)?;
        ensure!(output.code == Some(code) && output.stderr.contains(text), "{words}: {output:?}");
        Ok(())
    }

    /// Waits for these numbers of ready, running, delayed and dead jobs.
    fn await_counts(&self, counts: [u64; 4]) -> Result<()> {
        wait::until(format!("the counts {counts:?}"), LIMIT, || {
            let status = self.json("queue describe billing").unwrap_or_default()["status"].take();
            Ok((["ready", "running", "delayed", "dead"].map(|state| &status[state]) == counts).then_some(()))
        })
    }

    fn invoices(&self) -> Result<Vec<String>> {
        let text = self.node.semel("consume invoices -eq --isolation committed")?.ok()?;
        let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
        lines.sort();
        Ok(lines)
    }

    fn work<F: Future<Output = Result<Vec<JobOutput>, JobError>> + Send + 'static>(
        &self,
        configure: impl FnOnce(Worker) -> Worker,
        handler: impl Fn(Job) -> F + Send + Sync + 'static,
    ) -> Running {
        let (worker, (shutdown, is_down)) =
            (configure(Worker::new(&self.cluster, "billing")), oneshot::channel());
        Running {
            shutdown,
            task: self.runtime.spawn(async move { worker.run_until(is_down, handler).await }),
        }
    }

    fn join(&self, task: JoinHandle<Result<(), Error>>) -> Result<Result<(), Error>> {
        wait::until("the worker's end", LIMIT, || Ok(task.is_finished().then_some(())))?;
        Ok(self.runtime.block_on(task)?)
    }

    fn stop(&self, worker: Running) -> Result<()> {
        drop(worker.shutdown);
        Ok(self.join(worker.task)??)
    }
}

fn invoice(value: &[u8]) -> JobOutput {
    ProducerRecord::to("invoices").value(value).into()
}

fn numbers(count: usize) -> String {
    (0..count).map(|number| format!("{number:04}\n")).collect()
}

#[test]
fn a_queue_is_created_changed_and_deleted() -> Result<()> {
    let shop = Shop::start()?;
    shop.order("a\nb\n")?;
    shop.refuses("queue create billing --topic ordres", 1, "did you mean orders?")?;
    for outcome in ["created", "already exists"] {
        shop.refuses(
            "queue create billing --topic orders",
            0,
            &format!("queue billing {outcome}; 2 jobs ready"),
        )?;
    }
    for (words, code, text) in [
        ("queue create billing --topic orders --max-attempts 3", 1, "semel queue alter"),
        ("queue create other", 2, "--topic"),
        ("queue alter billing", 2, "required"),
        ("queue alter billing --lease 30", 2, "give a unit"),
        ("queue alter billing --min-backoff 1h --max-backoff 1m", 1, "must not exceed"),
        ("queue alter biling --lease 1m", 1, "did you mean billing?"),
        ("queue describe biling", 1, "did you mean billing?"),
        ("queue redrive billing", 2, "required"),
        ("queue redrive billing 17", 2, "TOPIC/PARTITION/OFFSET"),
    ] {
        shop.refuses(words, code, text)?;
    }
    let changed = shop.json(
        "queue alter billing --topic invoices --skip-existing --max-attempts 10 --min-backoff 250ms --max-backoff 1m --lease 2h \
         --max-running 7 --order-by-key --dead-blocks-key --max-unfinished 1_000 --max-unfinished-bytes 2MiB",
    )?;
    let mut policy = json!({
        "topics": ["invoices", "orders"], "skip_existing": true, "start_time_ms": null, "start_group": null,
    "max_attempts": 10, "min_backoff_ms": 250, "max_backoff_ms": 60_000,
        "lease_ms": 7_200_000, "max_running": 7, "order_by_key": true, "dead_blocks_key": true, "max_unfinished": 1000,
        "max_unfinished_bytes": 2 << 20,
    });
    assert_eq!(changed["policy"], policy);
    for switch in ["skip_existing", "order_by_key", "dead_blocks_key"] {
        policy[switch] = json!(false);
    }
    assert_eq!(shop.json("queue alter billing --no-skip-existing --no-order-by-key")?["policy"], policy);
    wait::for_text("250 ms to 1 min", LIMIT, || shop.node.semel("queue describe billing")?.ok())?;
    ensure!(shop.node.semel("queue list")?.ok()?.contains("billing  invoices,orders"));
    ensure!(!shop.node.semel("topic list")?.ok()?.contains("__queue"));
    ensure!(shop.node.semel("topic list --internal")?.ok()?.contains("__queue.billing"));

    shop.await_counts([2, 0, 0, 0])?;
    ensure!(shop.node.semel("queue delete billing --dry-run")?.ok()?.contains("with 2 unfinished jobs"));
    ensure!(at_terminal(&shop.node, "queue delete billing", "n")?.code == Some(1));
    at_terminal(&shop.node, "queue delete billing", "y")?.ok()?;
    assert_eq!(shop.json("queue list")?, json!([]));
    let worker = shop.work(|worker| worker, async |_| Ok(vec![]));
    assert_eq!(shop.join(worker.task)?.unwrap_err().code(), Some(ErrorCode::UnknownTopicOrPartition));
    Ok(())
}

#[test]
fn changes_of_a_queue_and_of_its_topics_say_what_they_do() -> Result<()> {
    let shop = Shop::start()?;
    shop.order("a\nb\n")?;
    shop.json("queue create billing --topic invoices")?;
    let loss =
        "lose the jobs that queue billing has yet to read from topic orders; the queue has 2 ready jobs";
    for (words, code, text) in [
        ("--min-backoff 10m", 0, "max backoff from 5 min to 10 min"),
        ("--min-backoff 10m", 0, "already has these values"),
        ("--remove-topic invoices", 1, "at least one topic"),
        ("--remove-topic orders", 1, "does not read topic orders"),
        ("--topic orders --remove-topic orders", 1, "both added and removed"),
        ("--topic orders", 0, "topics from invoices to invoices,orders; 2 jobs ready"),
        ("--remove-topic invoices", 0, "topics from invoices,orders to orders; 2 jobs ready"),
    ] {
        shop.refuses(&format!("queue alter billing {words}"), code, text)?;
    }
    let dry_run = |topic: &str| shop.node.semel(&format!("topic delete {topic} --dry-run"))?.ok();
    ensure!(dry_run("orders")?.contains(loss) && !dry_run("invoices")?.contains("queue"));
    ensure!(dry_run("__queue.billing")?.contains("delete queue billing with 2 unfinished jobs"));
    let asked = at_terminal(&shop.node, "topic delete orders", "n")?;
    ensure!(asked.code == Some(1) && format!("{asked:?}").contains(loss), "{asked:?}");
    shop.refuses("topic delete --yes orders", 0, loss)
}

#[test]
fn a_handler_that_never_ends_frees_its_slot_at_the_time_limit() -> Result<()> {
    let shop = Shop::start()?;
    shop.order("a\nb\n")?;
    shop.json("queue create billing --topic orders --max-attempts 1")?;
    let worker = shop.work(|worker| worker.time_limit(Duration::from_millis(50)), |_| std::future::pending());
    shop.await_counts([0, 0, 0, 2])?;
    shop.stop(worker)
}

#[test]
fn each_end_of_a_handler_reaches_the_queue_and_its_listing() -> Result<()> {
    let shop = Shop::start()?;
    shop.order("done\nnan\npanic\nslow\nrefused\nmany\ndead\u{1b}[2J\nlater\npostponed\nhuge\n")?;
    shop.json("queue create billing --topic orders --max-attempts 2 --min-backoff 1ms")?;
    let limited = |worker: Worker| worker.concurrency(4).time_limit(Duration::from_millis(300));
    let worker = shop.work(limited, async |job| match job.value() {
        b"done" => Ok(vec![invoice(format!("{} {}", job.id, job.attempt).as_bytes())]),
        b"nan" => Ok(vec![invoice(&str::from_utf8(job.value())?.parse::<u64>()?.to_be_bytes())]),
        b"panic" => panic!("in attempt {}", job.attempt),
        b"slow" => std::future::pending().await,
        b"refused" => Ok(vec![invoice(b"never"), ProducerRecord::to("nowhere").into()]),
        b"many" => Ok(vec![invoice(b"never"); 10_001]),
        b"huge" => Ok(vec![invoice(&vec![0; 20 << 20])]),
        b"later" => Err(JobError::retry_after("closed", HOUR)),
        b"postponed" => Err(JobError::postpone(HOUR)),
        _ => Err(JobError::dead("no \u{1b}[2Jtotal\nstate  ready")),
    });
    shop.await_counts([0, 0, 2, 7])?;
    shop.stop(worker)?;
    assert_eq!(shop.invoices()?, ["orders/0/0 1"]);
    let jobs = shop.json("queue jobs billing")?;
    for (offset, state, failures, error) in [
        (1, "dead", 2, "invalid digit"),
        (2, "dead", 2, "panicked: in attempt 2"),
        (3, "dead", 2, "time limit"),
        (4, "dead", 2, "nowhere"),
        (5, "dead", 2, "10001 outputs"),
        (6, "dead", 1, "total"),
        (7, "delayed", 1, "closed"),
        (8, "delayed", 0, ""),
        (9, "dead", 2, "refused"),
    ] {
        let job = jobs.as_array().into_iter().flatten().find(|job| job["id"] == format!("orders/0/{offset}"));
        let matches = |job: &Value| {
            job["state"] == state
                && job["failures"] == failures
                && job["last_error"].to_string().contains(error)
        };
        ensure!(job.is_some_and(matches), "job {offset}: {jobs:#}");
    }
    let table = shop.node.semel("queue jobs billing --state dead")?.ok()?;
    ensure!(table.lines().count() == 8 && !table.contains('\u{1b}'), "{table}");
    let one = shop.node.semel("queue jobs billing orders/0/6")?.ok()?;
    ensure!(one.contains("    state  ready") && one.contains("[2J") && !one.contains('\u{1b}'), "{one}");
    assert_eq!(shop.json("queue jobs billing orders/0/1")?["value"], "nan");
    shop.refuses("queue jobs billing orders/0/0", 1, "holds no job")?;

    shop.refuses("queue redrive billing orders/0/1 orders/0/7", 1, "skipped 1 of 2 ids")?;
    assert_eq!(shop.json("queue discard --yes billing orders/0/2 orders/0/2")?["discarded"], 1);
    ensure!(shop.node.semel("queue discard billing --all --dry-run")?.ok()?.contains("discard 5 dead jobs"));
    ensure!(at_terminal(&shop.node, "queue discard billing --all", "n")?.code == Some(1));
    assert_eq!(shop.json("queue redrive billing --all")?["redriven"], 5);
    shop.await_counts([6, 0, 2, 0])
}

#[test]
fn a_worker_keeps_its_leases_and_gives_back_what_a_shutdown_interrupts() -> Result<()> {
    let shop = Shop::start()?;
    shop.order("slow\nendless\nunstarted\n")?;
    shop.json("queue create billing --topic orders --lease 6s")?;
    let (stopping, is_stopping) = watch::channel(false);
    let outlasted = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&outlasted);
    let worker = shop.work(
        |worker| worker.concurrency(2).shutdown_timeout(Duration::from_secs(3)),
        move |job| {
            let (mut is_stopping, counter) = (is_stopping.clone(), Arc::clone(&counter));
            async move {
                tokio::time::sleep(Duration::from_secs(7)).await;
                counter.fetch_add(1, SeqCst);
                is_stopping.wait_for(|is| *is && job.value() == b"slow").await?;
                Ok(vec![invoice(job.value())])
            }
        },
    );
    wait::until("two jobs that outlast their leases", LIMIT, || {
        Ok((outlasted.load(SeqCst) == 2).then_some(()))
    })?;
    shop.await_counts([1, 2, 0, 0])?;
    drop(worker.shutdown);
    stopping.send(true)?;
    shop.join(worker.task)??;
    assert_eq!(shop.invoices()?, ["slow"]);
    shop.await_counts([2, 0, 0, 0])?;
    let jobs = shop.json("queue jobs billing")?;
    ensure!(jobs[0]["id"] == "orders/0/1" && jobs[0]["failures"] == 0, "{jobs:#}");
    Ok(())
}

#[test]
fn a_busy_worker_gives_each_job_one_result_across_a_crash_of_its_broker() -> Result<()> {
    const JOBS: usize = 2500;
    const CONCURRENCY: usize = 200;
    let mut shop = Shop::start()?;
    shop.order(&numbers(JOBS))?;
    // The jobs of a response that the crash cuts off come back after this lease.
    shop.json("queue create billing --topic orders --lease 3s --min-backoff 1ms")?;
    let dying = shop.work(|worker| worker.concurrency(CONCURRENCY), async |_| Err(JobError::dead("closed")));
    shop.await_counts([0, 0, 0, JOBS as u64])?;
    shop.stop(dying)?;
    assert_eq!(shop.json("queue jobs billing")?.as_array().map(Vec::len), Some(JOBS));
    assert_eq!(shop.node.semel("queue jobs billing --limit 1200")?.ok()?.lines().count(), 1201);
    assert_eq!(shop.json("queue redrive billing --all")?["redriven"], JOBS);

    let (crashed, has_crashed) = watch::channel(false);
    let keys = Arc::new(Mutex::new(BTreeSet::new()));
    let seen = Arc::clone(&keys);
    let worker = shop.work(
        |worker| worker.concurrency(CONCURRENCY),
        move |job| {
            let mut seen = seen.lock().unwrap();
            seen.insert(job.idempotency_key.clone());
            let (is_early, mut has_crashed) = (seen.len() <= 1000, has_crashed.clone());
            async move {
                has_crashed.wait_for(|has| *has || is_early).await?;
                Ok(vec![invoice(job.value())])
            }
        },
    );
    let started = || keys.lock().unwrap().len();
    wait::until("full slots", LIMIT, || Ok((started() >= 1000 + CONCURRENCY).then_some(())))?;
    shop.node.kill()?;
    assert_eq!(started(), 1000 + CONCURRENCY);
    crashed.send(true)?;
    shop.node.launch()?;
    shop.await_counts([0, 0, 0, 0])?;
    shop.stop(worker)?;
    assert_eq!(shop.invoices()?, numbers(JOBS).lines().collect::<Vec<_>>());
    assert_eq!(started(), JOBS);
    Ok(())
}

#[test]
fn a_worker_takes_a_job_of_any_size_and_stops_without_its_right() -> Result<()> {
    let mut shop = Shop::start_with(&[
        "--set=authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "--set=allow.everyone.if.no.acl.found=true",
    ])?;
    shop.node.semel("topic alter orders --set max.message.bytes=8MiB")?.ok()?;
    let (address, small) =
        (shop.node.addresses().grpc.to_string(), Config { message_bytes_max: 1 << 20, ..Config::default() });
    shop.order(&"x".repeat(5 << 20))?;
    shop.cluster = shop.runtime.block_on(Cluster::connect(&[address], small))?;
    shop.json("queue create billing --topic orders")?;
    let worker =
        shop.work(|worker| worker, async |job| Ok(vec![invoice(job.value().len().to_string().as_bytes())]));
    shop.await_counts([0, 0, 0, 0])?;
    assert_eq!(shop.invoices()?, ["5242880"]);
    shop.json("acl add User:ANONYMOUS read --group billing --deny")?;
    assert_eq!(shop.join(worker.task)?.unwrap_err().code(), Some(ErrorCode::GroupAuthorizationFailed));
    Ok(())
}
