//! A sink or a relay in a process of its own, which kills or stops itself at a named step: the running test, started once more.

use std::os::unix::process::ExitStatusExt as _;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use std::{env, fmt, thread};

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use semel_client::{Cluster, Config, DeadLetters, GroupProtocol, Record, Strategy};
use semel_sql::sqlx::{self, Executor, PgPool, Pool, SqlitePool};
use semel_sql::{Database, ExactlyOnceSink, OutboxConfig, OutboxRelay, SinkConfig};
use semel_tests::node::Process;
use semel_tests::wait;
use tracing::field::Field;
use tracing_subscriber::{Layer, layer::Context, prelude::*};

use super::{LIMIT, Stage, number};

/// `ROLE`, or `ROLE kill|stop STEP N` for a signal when it comes to that step for the n-th time.
const ORDERS: &str = "TEST_WORKER";

impl Stage {
    pub(super) fn worker(&self, orders: &str) -> Result<Process> {
        let mut command = Command::new(env::current_exe()?);
        command.args([thread::current().name().context("a test's thread")?, "--exact", "--nocapture"]);
        command.env(ORDERS, orders).env("RUST_BACKTRACE", "0").envs(self.environment());
        Process::spawn(orders, command, &self.node.scratch().join(format!("{orders}.log")))
    }

    /// Fails unless the worker gets there.
    pub(super) fn kill_at(&self, role: &str, step: &str, nth: u32) -> Result<()> {
        let mut worker = self.worker(&format!("{role} kill {step} {nth}"))?;
        let ended = worker.wait("its step", LIMIT)?;
        ensure!(ended.signal() == Some(Signal::KILL.as_raw()), "{step}: {ended}\n{}", worker.tail());
        Ok(())
    }

    pub(super) fn stop_at(&self, role: &str, step: &str, nth: u32) -> Result<Process> {
        let worker = self.worker(&format!("{role} stop {step} {nth}"))?;
        let status = format!("/proc/{}/status", worker.pid());
        wait::until(step, LIMIT, || {
            Ok(std::fs::read_to_string(&status)?.contains("(stopped)").then_some(()))
        })
        .with_context(|| worker.tail())?;
        Ok(worker)
    }
}

/// The worker must end by itself, with these words.
pub(super) fn ends_with(mut worker: Process, words: &str) -> Result<()> {
    worker.wait(words, LIMIT)?;
    ensure!(worker.tail().contains(words), "not {words:?}: {}", worker.tail());
    Ok(())
}

/// Works if this process is a worker, else tests.
pub(super) fn or(test: impl FnOnce() -> Result<()>) -> Result<()> {
    let Ok(orders) = env::var(ORDERS) else { return test() };
    let orders: Vec<_> = orders.split(' ').collect();
    if let [_, signal, step, nth] = orders[..] {
        let signal = if signal == "kill" { Signal::KILL } else { Signal::STOP };
        let trap = Trap { step: format!("{step:?}"), left: nth.parse::<u32>()?.into(), signal };
        tracing_subscriber::registry().with(trap).init();
    }
    tokio::runtime::Runtime::new()?.block_on(async {
        match env::var("DATABASE_URL")? {
            url if url.starts_with("sqlite") => work(orders[0], SqlitePool::connect(&url).await?).await,
            url => work(orders[0], PgPool::connect(&url).await?).await,
        }
    })
}

async fn work<DB: Database>(role: &str, pool: Pool<DB>) -> Result<()>
where
    for<'c> &'c mut DB::Connection: Executor<'c>,
{
    let cluster = Cluster::connect(&[env::var("SEMEL_SERVER")?], Config::default()).await?;
    if role == "relay" {
        let config = OutboxConfig { rows_max: 3, ..OutboxConfig::new("outbox") };
        return Ok(OutboxRelay::open(&cluster, pool, config).await?.run().await?);
    }
    let mut config = SinkConfig { idle_timeout: Duration::from_secs(2), ..SinkConfig::new("sink", ["in"]) };
    config.consumer.max_poll_records = 4;
    if role != "member" {
        // Each life takes the last one's place at once.
        config.consumer.instance_id = Some("the one".into());
        config.consumer.protocol = GroupProtocol::classic(&[Strategy::Range]);
        config.dead_letters = Some(DeadLetters {
            attempts: 2,
            backoff_first: Duration::from_millis(1),
            ..DeadLetters::to("dead")
        });
    }
    let mut sink = ExactlyOnceSink::open(&cluster, pool, config).await?;
    let ended = sink.run(async |records, database| {
        for Record { partition, offset, value, .. } in records {
            let insert = format!(
                "INSERT INTO applied VALUES ({}, {offset}, {})",
                partition.partition,
                number(value.as_deref())?
            );
            let done = database.execute(sqlx::raw_sql(sqlx::AssertSqlSafe(insert.as_str()))).await;
            if role != "silent" {
                done?;
            }
            tracing::trace!(step = "handling");
        }
        anyhow::Ok(())
    });
    Ok(ended.await?)
}

struct Trap {
    step: String,
    left: AtomicU32,
    signal: Signal,
}

impl<S: tracing::Subscriber> Layer<S> for Trap {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            if field.name() == "step"
                && format!("{value:?}") == self.step
                && self.left.fetch_sub(1, Ordering::Relaxed) == 1
            {
                // By this thread's id, so that Linux has this thread take the signal. A process stops only once the thread that
                // takes it gets a core, and until then this one would run ahead into its next transaction.
                let thread = std::fs::read_link("/proc/thread-self").unwrap_or_default();
                let thread = thread.file_name().unwrap_or_default().display();
                let mut kill = Command::new("sh");
                kill.args(["-c", &format!("kill -{} {thread}", self.signal.as_raw())]);
                assert!(kill.status().is_ok_and(|ended| ended.success()));
            }
        });
    }
}
