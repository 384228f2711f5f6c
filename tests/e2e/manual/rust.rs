//! The Rust examples of `docs/getting-started/clients.md`, today's and the last release's, compiled and run.

use std::time::Duration;

use anyhow::{Result, ensure};
use semel_client::{Cluster, Config, ProcessConfig, ProducerRecord, Record, TransactionError};
use semel_sql::{ExactlyOnceSink, SinkConfig, sqlx};
use semel_tests::programs::Programs;
use semel_tests::site::{Shape, Site};
use semel_tests::{tools, wait};

use super::pages;

const LIMIT: Duration = Duration::from_secs(60);

fn invoice(order: &Record) -> String {
    format!("invoice for {}", String::from_utf8_lossy(order.value.as_deref().unwrap_or_default()))
}

async fn bill(server: &str) -> Result<()> {
    let cluster = Cluster::connect(&[server], Config::default()).await?;
    let mut billing = cluster.process(ProcessConfig::new("billing", ["orders"], "billing-1")).await?;
    billing
        .run(async |orders, output| {
            for order in orders {
                output.send(ProducerRecord::to("invoices").value(&invoice(order))).await?;
            }
            Ok::<_, TransactionError>(())
        })
        .await?;
    Ok(())
}

async fn count_visits(server: &str, pool: sqlx::SqlitePool) -> Result<()> {
    let cluster = Cluster::connect(&[server], Config::default()).await?;
    let mut visits = ExactlyOnceSink::open(&cluster, pool, SinkConfig::new("visits", ["clicks"])).await?;
    visits
        .run(async |clicks, database| {
            for click in clicks {
                let count = sqlx::query("UPDATE pages SET visits = visits + 1 WHERE page = $1");
                count.bind(click.key.as_deref()).execute(&mut *database).await?;
            }
            Ok::<_, sqlx::Error>(())
        })
        .await?;
    Ok(())
}

#[test]
fn the_examples_are_those_above_and_do_their_work() -> Result<()> {
    let dense = |code: &str| code.split_whitespace().collect::<String>();
    for id in [
        "docs/getting-started/clients/rust.rust",
        "docs/getting-started/clients/into-a-database-and-out-of-one.rust",
    ] {
        for root in [tools::root(), tools::last_release()?] {
            let example = dense(&pages::code_in(&root, id)?.replace("\"127.0.0.1:9190\"", "server"));
            let has_copy = dense(include_str!("rust.rs")).contains(&example);
            ensure!(has_copy, "{id} of {} has no copy in {}", root.display(), file!());
        }
    }
    let mut site = Site::planned(Shape::Node, Programs::default(), &[])?;
    site.start()?;
    site.semel("topic create orders invoices clicks")?;
    site.run("produce orders", "tea\n")?.ok()?;
    site.run("produce clicks -k :", "home:1\nhome:2\n")?.ok()?;
    let (runtime, server) = (tokio::runtime::Runtime::new()?, site.grpc().to_string());
    let url = format!("sqlite://{}?mode=rwc", site.dir().join("pages.db").display());
    let pool = runtime.block_on(sqlx::SqlitePool::connect(&url))?;
    let table =
        "CREATE TABLE pages (page BLOB, visits INTEGER); INSERT INTO pages VALUES (CAST('home' AS BLOB), 0)";
    runtime.block_on(sqlx::raw_sql(table).execute(&pool))?;

    let (handle, database) = (runtime.handle().clone(), pool.clone());
    let done = runtime.spawn_blocking(move || {
        wait::until("the invoice and both visits", LIMIT, || {
            let query = sqlx::query_scalar("SELECT visits FROM pages");
            let visits: i64 = handle.block_on(query.fetch_one(&database))?;
            let invoices = site.semel("consume invoices -e --isolation committed")?;
            Ok((visits == 2 && invoices == "invoice for tea\n").then_some(()))
        })?;
        // The node lives until the examples have been dropped.
        anyhow::Ok(site)
    });
    runtime.block_on(async {
        tokio::select! {
            ended = Box::pin(bill(&server)) => anyhow::bail!("billing ended: {ended:?}"),
            ended = Box::pin(count_visits(&server, pool)) => anyhow::bail!("the sink ended: {ended:?}"),
            done = done => done?.map(drop),
        }
    })
}
