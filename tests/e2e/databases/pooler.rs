//! The sink, the relay and verify behind PgBouncer.

use anyhow::{Result, ensure};
use semel_client::ProducerRecord;
use semel_sql::sqlx::{self, Executor as _};
use semel_sql::{DEFAULT_TIMEOUT, Error, connect_postgres, enqueue};
use semel_tests::postgres::{PgBouncer, Postgres};

use super::failover::insert;
use super::{LIMIT, Stage};

/// Each transaction gets another connection to the server than the last one.
const TRANSACTION_MODE: [&str; 3] =
    ["pool_mode = transaction", "server_round_robin = 1", "default_pool_size = 3"];

#[test]
fn postgresql_behind_pgbouncer_with_its_defaults_and_in_transaction_mode() -> Result<()> {
    let mut stage = Stage::new(Some(Postgres::start_with(&["fsync=off"], &[])?))?;
    stage.sql("DROP TABLE semel_outbox_relay")?;
    for (first, settings) in [(0, &TRANSACTION_MODE[..]), (20, &[])] {
        let pooler = PgBouncer::start(stage.server()?.port(), settings)?;
        stage.url = pooler.url();
        let pool = stage.runtime.block_on(connect_postgres(&stage.url, DEFAULT_TIMEOUT))?;
        stage.runtime.block_on(async {
            for work in futures::future::try_join_all((0..3).map(|_| pool.begin())).await? {
                work.commit().await?;
            }
            for number in first..first + 20 {
                let mut work = pool.begin().await?;
                enqueue(&mut *work, ProducerRecord::to("out").value(&number.to_string())).await?;
                work.commit().await?;
            }
            anyhow::Ok(())
        })?;
        stage.write((first..first + 20).chain([-first - 1]))?;
        let sink = stage.spawn_sink(pool, insert);
        stage.until("SELECT COUNT(*) FROM applied", first + 20)?;
        stage.until("SELECT COUNT(*) FROM semel_outbox", 21)?;
        stage.semel(&["outbox", "relay", "outbox", "--exit"])?.ok()?;
        stage.semel(&["sink", "verify", "sink"])?.ok()?;
        sink.abort();
    }
    assert_eq!(stage.sql("SELECT number FROM applied ORDER BY number")?, Vec::from_iter(0..40));
    assert_eq!((stage.numbers("out")?, stage.numbers("dead")?), (Vec::from_iter(0..40), vec![-1, -21]));
    Ok(())
}

#[test]
fn long_postgresql_behind_pgbouncer_blames_no_record_for_another_clients_statement() -> Result<()> {
    let stage = Stage::new(Some(Postgres::start()?))?;
    let pooler =
        PgBouncer::start(stage.server()?.port(), &["pool_mode = transaction", "default_pool_size = 1"])?;
    let connect = || stage.runtime.block_on(connect_postgres(&pooler.url(), DEFAULT_TIMEOUT));
    let other = connect()?;
    stage.runtime.block_on(other.execute(sqlx::query("SELECT $1").bind(1)))?;
    stage.write([0])?;
    let sink = stage.spawn_sink(connect()?, insert);
    let ended = stage.runtime.block_on(async { tokio::time::timeout(LIMIT, sink).await })??;
    ensure!(matches!(ended, Err(Error::PreparedStatement(_))), "{ended:?}");
    assert_eq!(stage.sql("SELECT COUNT(*) FROM semel_outbox")?, [0]);
    Ok(())
}
