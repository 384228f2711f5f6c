//! Keeps the balances in a database, each posting once: the position in the log stands in the same database, and moves in
//! the same transaction as the balances.

use std::{collections::BTreeMap, path::Path};

use anyhow::Context as _;
use semel_client::{Cluster, Record};
use semel_sql::{ConnectionString, DEFAULT_TIMEOUT, ExactlyOnceSink, SinkConfig};
use sqlx::{
    AnyPool, Connection, Database, Encode, Executor, IntoArguments, PgPool, Type,
    any::install_default_drivers,
};

use super::{Names, OPENING_BALANCE, Posting, careless_consumer, member};

/// By account.
pub(super) type Balances = BTreeMap<u32, i64>;

/// sqlx's `Any` driver takes only a URL, which cannot express a libpq connection string.
pub(super) enum LedgerPool {
    Postgres(PgPool),
    Other(AnyPool),
}

/// Compiles `$body` for each type of pool.
macro_rules! with_pool {
    ($database:expr, |$pool:ident| $body:expr) => {
        match $database {
            LedgerPool::Postgres($pool) => $body,
            LedgerPool::Other($pool) => $body,
        }
    };
}

impl LedgerPool {
    pub(super) async fn close(&self) {
        with_pool!(self, |pool| pool.close().await);
    }
}

/// The default database.
pub(super) fn sqlite_in(folder: &Path) -> ConnectionString {
    format!("sqlite://{}?mode=rwc", folder.join("ledger.sqlite").display()).into()
}

pub(super) async fn open(url: &ConnectionString) -> anyhow::Result<LedgerPool> {
    let opened = if url.is_postgres() {
        url.connect_postgres(DEFAULT_TIMEOUT).await.map(LedgerPool::Postgres)
    } else {
        install_default_drivers();
        Box::pin(AnyPool::connect(url.expose())).await.map(LedgerPool::Other).map_err(Into::into)
    };
    opened.context("cannot open the ledger's database")
}

/// Opens the accounts, and forgets an earlier bank of this name.
pub(super) async fn create(database: &LedgerPool, names: &Names, accounts: u32) -> anyhow::Result<()> {
    with_pool!(database, |pool| {
        semel_sql::create_tables(pool).await?;
        let mut opening = pool.begin().await?;
        sqlx::query("DELETE FROM semel_sink_positions WHERE sink = $1")
            .bind(&names.ledger)
            .execute(&mut *opening)
            .await?;
        for statement in [
            "DROP TABLE IF EXISTS semel_bank_balances",
            "CREATE TABLE semel_bank_balances (account BIGINT PRIMARY KEY, balance BIGINT NOT NULL)",
        ] {
            sqlx::query(statement).execute(&mut *opening).await?;
        }
        for account in 0..accounts {
            sqlx::query("INSERT INTO semel_bank_balances (account, balance) VALUES ($1, $2)")
                .bind(i64::from(account))
                .bind(OPENING_BALANCE)
                .execute(&mut *opening)
                .await?;
        }
        Ok(opening.commit().await?)
    })
}

pub(super) async fn balances(database: &LedgerPool) -> anyhow::Result<Balances> {
    let rows: Vec<(i64, i64)> = with_pool!(database, |pool| {
        sqlx::query_as("SELECT account, balance FROM semel_bank_balances").fetch_all(pool).await?
    });
    rows.into_iter().map(|(account, balance)| Ok((account.try_into()?, balance))).collect()
}

pub(super) async fn run(cluster: &Cluster, names: &Names, url: &ConnectionString) -> anyhow::Result<()> {
    let config =
        SinkConfig { consumer: member(&names.ledger), ..SinkConfig::new(&names.ledger, [&names.postings]) };
    with_pool!(open(url).await?, |pool| {
        Ok(ExactlyOnceSink::open(cluster, pool, config).await?.run(book).await?)
    })
}

/// Balances in the database, progress afterwards in the group.
pub(super) async fn carelessly(
    cluster: &Cluster,
    names: &Names,
    url: &ConnectionString,
) -> anyhow::Result<()> {
    let database = open(url).await?;
    let mut consumer = careless_consumer(cluster, &names.ledger, &names.postings)?;
    loop {
        let postings = consumer.poll().await?;
        with_pool!(&database, |pool| {
            let mut work = pool.begin().await?;
            book(&postings, &mut *work).await?;
            work.commit().await?;
        });
    }
}

async fn book<C: Connection>(postings: &[Record], work: &mut C) -> anyhow::Result<()>
where
    for<'c> &'c mut C: Executor<'c, Database = C::Database>,
    <C::Database as Database>::Arguments: IntoArguments<C::Database>,
    for<'q> i64: Encode<'q, C::Database> + Type<C::Database>,
{
    let mut changes = Balances::new();
    for record in postings {
        let posting = Posting::decode(record.value.as_deref().unwrap_or_default())?;
        *changes.entry(posting.account).or_default() += posting.amount;
    }
    for (account, amount) in changes {
        sqlx::query("UPDATE semel_bank_balances SET balance = balance + $1 WHERE account = $2")
            .bind(amount)
            .bind(i64::from(account))
            .execute(&mut *work)
            .await?;
    }
    Ok(())
}
