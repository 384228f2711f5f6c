//! Between the log and a database, SQLite and PostgreSQL: sinks, their dead letters, and outboxes, killed at every step.

mod failover;
mod libpq;
mod outbox;
mod pooler;
mod sink;
mod tls;
mod worker;

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use semel_client::{Cluster, Config, Isolation, Offset, PartitionIndex, ReadOptions, v1};
use semel_sql::sqlx::{self, AnyPool};
use semel_tests::node::{Dev, binary};
use semel_tests::postgres::Postgres;
use semel_tests::{tools, wait};
use tokio::runtime::Runtime;

const LIMIT: Duration = Duration::from_secs(60);

/// Makes two tests of each function. Their processes are their workers, too.
macro_rules! on_both {
    ($($test:ident),*) => {$(
        mod $test {
            use crate::databases::{Stage, worker};

            #[test]
            fn sqlite_file() -> anyhow::Result<()> {
                worker::or(|| super::$test(&mut Stage::new(None)?))
            }

            #[test]
            fn postgresql_server() -> anyhow::Result<()> {
                worker::or(|| super::$test(&mut Stage::new(Some(semel_tests::postgres::Postgres::start()?))?))
            }
        }
    )*};
}
use on_both;

/// A node with the topics `in` (two partitions), `out` and `dead`, and a database with the table `applied`.
struct Stage {
    client: Cluster,
    pool: AnyPool,
    url: String,
    runtime: Runtime,
    node: Dev,
    postgres: Option<Postgres>,
}

impl Stage {
    fn new(postgres: Option<Postgres>) -> Result<Self> {
        Self::on(Dev::set(&["group.initial.rebalance.delay.ms=0"])?, postgres)
    }

    fn on(node: Dev, postgres: Option<Postgres>) -> Result<Self> {
        let runtime = Runtime::new()?;
        let file = format!("sqlite://{}/test.db?mode=rwc", node.scratch().display());
        let url = postgres.as_ref().map_or(file, Postgres::url);
        sqlx::any::install_default_drivers();
        let pool = runtime.block_on(AnyPool::connect(&url))?;
        runtime.block_on(semel_sql::create_tables(&pool))?;
        let client =
            runtime.block_on(Cluster::connect(&[node.addresses().grpc.to_string()], Config::default()))?;
        let stage = Self { client, pool, url, runtime, node, postgres };
        for (topic, partitions) in [("in", "2"), ("out", "1"), ("dead", "1")] {
            stage.semel(&["topic", "create", topic, "--partitions", partitions])?.ok()?;
        }
        // No key: nothing but the sink keeps a row from being there twice.
        stage.sql("CREATE TABLE applied (part INTEGER, place BIGINT, number BIGINT CHECK (number >= 0))")?;
        Ok(stage)
    }

    fn environment(&self) -> [(&'static str, String); 2] {
        [("SEMEL_SERVER", self.node.addresses().grpc.to_string()), ("DATABASE_URL", self.url.clone())]
    }

    fn semel(&self, arguments: &[&str]) -> Result<tools::Output> {
        let mut command = Command::new(binary("semel")?);
        command.args(arguments).envs(self.environment());
        tools::run(command, None, LIMIT)
    }

    /// A command that must fail with these words.
    fn refuses(&self, arguments: &[&str], words: &str) -> Result<()> {
        let said = self.semel(arguments)?;
        ensure!(said.code == Some(1) && said.stderr.contains(words), "not {words:?}: {said:?}");
        print!("{}{}", said.stdout, said.stderr);
        Ok(())
    }

    /// The first column of what a statement returns.
    fn sql(&self, statement: &str) -> Result<Vec<i64>> {
        self.runtime
            .block_on(sqlx::query_scalar(sqlx::AssertSqlSafe(statement)).fetch_all(&self.pool))
            .context(statement.to_owned())
    }

    /// What counts in a topic of one partition, once all of it is decided.
    fn read(&self, topic: &str) -> Result<Vec<v1::Record>> {
        self.runtime.block_on(async {
            let until =
                Some(self.client.offsets(topic, PartitionIndex(0), Isolation::ReadUncommitted).await?.end);
            let all = ReadOptions::new(topic, PartitionIndex(0), Offset::ZERO);
            let mut reader =
                self.client.read(ReadOptions { until, isolation: Isolation::ReadCommitted, ..all });
            let mut records = Vec::new();
            while let Some(answer) = tokio::time::timeout(LIMIT, reader.next()).await? {
                records.extend(answer?.records.unwrap_or_default().records);
            }
            Ok(records)
        })
    }

    fn numbers(&self, topic: &str) -> Result<Vec<i64>> {
        self.read(topic)?.iter().map(|record| number(record.value.as_deref())).collect()
    }

    fn until(&self, statement: &str, expected: i64) -> Result<()> {
        wait::until(format!("{statement} = {expected}"), LIMIT, || {
            Ok((self.sql(statement)? == [expected]).then_some(()))
        })
    }
}

fn number(value: Option<&[u8]>) -> Result<i64> {
    Ok(std::str::from_utf8(value.context("a value")?)?.parse()?)
}
