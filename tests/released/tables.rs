//! The tables of the SQL sink and outbox: in SQLite beside a node, in PostgreSQL beside a cluster.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use semel_client::{Cluster, Config, ProducerRecord};
use semel_sql::sqlx::{self, AnyPool, Executor as _};
use semel_sql::{ExactlyOnceSink, SinkConfig, enqueue};
use semel_tests::postgres::Postgres;
use semel_tests::site::{Shape, Site};
use semel_tests::tools;
use tokio::runtime::Runtime;

use crate::LIMIT;

pub(crate) struct Tables {
    pool: AnyPool,
    pub(crate) url: String,
    /// A server, and the file that an archive keeps its database in.
    postgres: Option<(Postgres, PathBuf)>,
    runtime: Runtime,
}

impl Tables {
    /// The database in `dir`, or an empty one.
    pub(crate) fn open(shape: Shape, dir: &Path) -> Result<Self> {
        let dir = dir.join("database");
        std::fs::create_dir_all(&dir)?;
        let (url, postgres) = match shape {
            Shape::Node => (format!("sqlite://{}/sqlite.db?mode=rwc", dir.display()), None),
            Shape::Cluster => {
                let (server, dump) = (Postgres::start()?, dir.join("postgresql.sql"));
                if dump.exists() {
                    run("psql", &[&server.url(), "--set=ON_ERROR_STOP=1", "--file"], &dump)?;
                }
                (server.url(), Some((server, dump)))
            }
        };
        let runtime = Runtime::new()?;
        sqlx::any::install_default_drivers();
        Ok(Self { pool: runtime.block_on(AnyPool::connect(&url))?, url, postgres, runtime })
    }

    /// Leaves the database in its folder.
    pub(crate) fn close(self) -> Result<()> {
        self.runtime.block_on(self.pool.close());
        self.postgres.iter().try_for_each(|(_, dump)| run("pg_dump", &[&self.url, "--file"], dump))
    }

    /// A sink that is halfway through its topic; an outbox with rows that were sent, sealed, and neither.
    pub(crate) fn fill(&self, site: &Site) -> Result<()> {
        site.create_topic("clicks", 2, "")?;
        site.create_topic("shipped", 1, "")?;
        self.runtime.block_on(self.pool.execute("CREATE TABLE applied (number BIGINT)"))?;
        click(site, 0..10)?;
        self.sink_until(site, 10)?;
        click(site, 10..20)?;

        self.enqueue("shipped", 0..3)?;
        site.semel(&self.relay())?;
        // The relay seals these, and finds no such topic.
        self.enqueue("late", 3..6)?;
        ensure!(site.run(&self.relay(), "")?.code == Some(1), "a row for no topic was sent");
        // Its transaction would time out while an archive is being checked.
        site.semel("txn abort outbox --yes")?;
        site.create_topic("late", 1, "")?;
        self.enqueue("shipped", 6..9)?;
        ensure!(self.numbers("SELECT COUNT(batch) FROM semel_outbox")? == [3], "no batch is sealed");
        Ok(())
    }

    /// Sink and relay go on from [`Tables::fill`], and handle each record once.
    pub(crate) fn resume(&self, site: &Site) -> Result<()> {
        self.sink_until(site, 20)?;
        let applied = self.numbers("SELECT number FROM applied ORDER BY number")?;
        ensure!(applied.iter().copied().eq(0..20), "applied: {applied:?}");
        site.semel(&format!("sink verify visits --database {}", self.url))?;

        site.semel(&self.relay())?;
        for (topic, expected) in [("shipped", "0 1 2 6 7 8"), ("late", "3 4 5")] {
            let sent =
                site.semel(&format!("consume {topic} --from beginning -e --isolation committed -k :"))?;
            let expected = expected.split(' ').map(|number| format!("parcel:{number}"));
            ensure!(sent.lines().eq(expected), "in {topic}:\n{sent}");
        }
        Ok(())
    }

    fn relay(&self) -> String {
        format!("outbox relay outbox --exit --database {}", self.url)
    }

    fn enqueue(&self, topic: &str, numbers: Range<i64>) -> Result<()> {
        self.runtime.block_on(async {
            let mut work = self.pool.begin().await?;
            for number in numbers {
                let value = number.to_string();
                enqueue(
                    &mut *work,
                    ProducerRecord::to(topic).key("parcel").value(&value).header("by", "van"),
                )
                .await?;
            }
            Ok(work.commit().await?)
        })
    }

    fn numbers(&self, query: &str) -> Result<Vec<i64>> {
        Ok(self.runtime.block_on(sqlx::query_scalar(sqlx::AssertSqlSafe(query)).fetch_all(&self.pool))?)
    }

    fn sink_until(&self, site: &Site, rows: i64) -> Result<()> {
        self.runtime.block_on(async {
            let cluster = Cluster::connect(&[site.grpc().to_string()], Config::default()).await?;
            let config = SinkConfig::new("visits", ["clicks"]);
            let mut sink = ExactlyOnceSink::open(&cluster, self.pool.clone(), config).await?;
            let applying = sink.run(async |records, database| {
                for record in records {
                    let number: i64 =
                        std::str::from_utf8(record.value.as_deref().unwrap_or_default())?.parse()?;
                    sqlx::query("INSERT INTO applied VALUES ($1)")
                        .bind(number)
                        .execute(&mut *database)
                        .await?;
                }
                anyhow::Ok(())
            });
            let applied = tokio::time::timeout(LIMIT, async {
                let count = "SELECT COUNT(*) FROM applied";
                while sqlx::query_scalar::<_, i64>(count).fetch_one(&self.pool).await? < rows {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                anyhow::Ok(())
            });
            tokio::select! {
                ended = applying => ended?,
                applied = applied => applied??,
            }
            Ok(sink.close().await?)
        })
    }
}

fn click(site: &Site, numbers: Range<i64>) -> Result<()> {
    for partition in 0..2 {
        let own = numbers.clone().filter(|number| number % 2 == partition);
        let lines: String = own.map(|number| format!("{number}\n")).collect();
        site.run(&format!("produce clicks -p {partition}"), &lines)?.ok()?;
    }
    Ok(())
}

fn run(program: &str, arguments: &[&str], file: &Path) -> Result<()> {
    let mut command = Command::new(program);
    command.args(arguments).arg(file);
    tools::run(command, None, LIMIT)?.ok().map(drop)
}
