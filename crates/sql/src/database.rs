//! The databases that are spoken, and all in which they differ.

use std::time::Duration;

use futures::future::BoxFuture;
use sqlx::{Executor as _, Pool, Row as _, Transaction};

pub(crate) use self::sealed::Value;
use self::sealed::{Dialect, Statements};
use crate::Error;

/// [`sqlx::Postgres`], [`sqlx::Sqlite`], or [`sqlx::Any`] for whichever of the two a URL names.
///
/// ```
/// async fn prepare<DB: semel_sql::Database>(pool: &sqlx::Pool<DB>) -> Result<(), semel_sql::Error> {
///     semel_sql::create_tables(pool).await
/// }
/// ```
pub trait Database: Statements {}

/// Makes the tables of `schema.sql` unless they are there; then it needs no right to make any. Sinks and relays do so when they
/// open, so this is for who only calls [`enqueue`](crate::enqueue).
///
/// Errors: [`Error::Database`].
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), semel_sql::Error> {
/// let pool = sqlx::SqlitePool::connect("sqlite::memory:").await?;
/// semel_sql::create_tables(&pool).await
/// # }
/// ```
pub async fn create_tables<DB: Database>(pool: &Pool<DB>) -> Result<(), Error> {
    const SCHEMA: &str = include_str!("schema.sql");
    let mut connection = pool.acquire().await?;
    // The last one that is made.
    if DB::rows(&mut connection, "SELECT one FROM semel_outbox_relay", &[]).await.is_ok() {
        return Ok(());
    }
    let script = match DB::dialect(&connection) {
        // One script is one transaction. IF NOT EXISTS alone fails for one of two that start together.
        Dialect::Postgres => format!("SELECT pg_advisory_xact_lock(hashtext('semel tables'));\n{SCHEMA}"),
        Dialect::Sqlite => SCHEMA.replace("BYTEA", "BLOB").replace("BIGSERIAL", "INTEGER"),
    };
    Ok(DB::script(&mut connection, &script).await?)
}

/// Begins a transaction whose locks PostgreSQL takes back after `idle`, so that a process that stands still holds up no successor.
///
/// Its first statement must write: SQLite waits for its one writer only in a transaction that has read nothing yet.
pub(crate) async fn begin<DB: Database>(
    pool: &Pool<DB>,
    idle: Duration,
) -> sqlx::Result<Transaction<'static, DB>> {
    begin_as(pool, idle, false).await
}

/// As [`begin`], and the commit returns when all that the transaction did is on stable storage, whatever the database's default is.
///
/// A connection to SQLite keeps `synchronous = EXTRA` afterwards. Below that, a power cut can leave the journal of a committed
/// transaction, which then rolls it back.
pub(crate) async fn begin_durable<DB: Database>(
    pool: &Pool<DB>,
    idle: Duration,
) -> sqlx::Result<Transaction<'static, DB>> {
    begin_as(pool, idle, true).await
}

async fn begin_as<DB: Database>(
    pool: &Pool<DB>,
    idle: Duration,
    is_durable: bool,
) -> sqlx::Result<Transaction<'static, DB>> {
    // In a task of its own: sqlx does not roll back a BEGIN whose answer nobody waited for, and the pool's next user would be in it.
    let pool = pool.clone();
    let begun = tokio::spawn(async move {
        let mut work = pool.begin().await?;
        if is_durable {
            let script = match DB::dialect(&work) {
                Dialect::Postgres => "SET LOCAL synchronous_commit = on",
                // It can't be set within a transaction.
                Dialect::Sqlite => "COMMIT; PRAGMA synchronous = EXTRA; BEGIN",
            };
            DB::script(&mut work, script).await?;
        }
        Ok::<_, sqlx::Error>(work)
    });
    let mut work = begun.await.map_err(|_| sqlx::Error::WorkerCrashed)??;
    if DB::dialect(&work) == Dialect::Postgres {
        let millis = i32::try_from(idle.as_millis()).unwrap_or(i32::MAX).max(1);
        DB::script(&mut work, &format!("SET LOCAL idle_in_transaction_session_timeout = {millis}")).await?;
    }
    Ok(work)
}

/// A column as bytes: SQLite keeps text as text, whatever the column says.
pub(crate) fn as_bytes<DB: Database>(connection: &DB::Connection, column: &str) -> String {
    match DB::dialect(connection) {
        Dialect::Postgres => column.to_owned(),
        Dialect::Sqlite => format!("CAST({column} AS BLOB)"),
    }
}

mod sealed {
    use super::BoxFuture;

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Dialect {
        Postgres,
        Sqlite,
    }

    /// An argument of a statement. Nulls have a type too, as PostgreSQL wants it.
    #[derive(Clone, Copy, Debug)]
    pub enum Value<'a> {
        Number(Option<i64>),
        Text(Option<&'a str>),
        Bytes(Option<&'a [u8]>),
    }

    /// sqlx's own traits would put a dozen bounds on each of our users' functions.
    pub trait Statements: sqlx::Database {
        fn dialect(connection: &Self::Connection) -> Dialect;
        /// Any number of statements without arguments.
        fn script<'a>(on: &'a mut Self::Connection, sql: &'a str) -> BoxFuture<'a, sqlx::Result<()>>;
        /// One statement, and what it returns.
        fn rows<'a>(
            on: &'a mut Self::Connection,
            sql: &'a str,
            values: &'a [Value<'a>],
        ) -> BoxFuture<'a, sqlx::Result<Vec<Self::Row>>>;
        fn number(row: &Self::Row, column: usize) -> sqlx::Result<Option<i64>>;
        fn text(row: &Self::Row, column: usize) -> sqlx::Result<Option<String>>;
        fn bytes(row: &Self::Row, column: usize) -> sqlx::Result<Option<Vec<u8>>>;
    }
}

impl From<i64> for Value<'_> {
    fn from(number: i64) -> Self {
        Self::Number(Some(number))
    }
}

impl<'a> From<&'a str> for Value<'a> {
    fn from(text: &'a str) -> Self {
        Self::Text(Some(text))
    }
}

/// Of a column that is never null.
pub(crate) fn required<T>(value: sqlx::Result<Option<T>>) -> sqlx::Result<T> {
    value?.ok_or_else(|| sqlx::Error::Decode(sqlx::error::UnexpectedNullError.into()))
}

macro_rules! speak {
    ($database:ty, |$connection:pat_param| $dialect:expr) => {
        impl Database for $database {}

        impl Statements for $database {
            fn dialect($connection: &Self::Connection) -> Dialect {
                $dialect
            }

            fn script<'a>(on: &'a mut Self::Connection, sql: &'a str) -> BoxFuture<'a, sqlx::Result<()>> {
                let done = on.execute(sql);
                Box::pin(async move { done.await.map(|_| ()) })
            }

            fn rows<'a>(
                on: &'a mut Self::Connection,
                sql: &'a str,
                values: &'a [Value<'a>],
            ) -> BoxFuture<'a, sqlx::Result<Vec<Self::Row>>> {
                on.fetch_all(values.iter().fold(sqlx::query::<Self>(sql), |query, value| match *value {
                    Value::Number(number) => query.bind(number),
                    Value::Text(text) => query.bind(text),
                    Value::Bytes(bytes) => query.bind(bytes),
                }))
            }

            fn number(row: &Self::Row, column: usize) -> sqlx::Result<Option<i64>> {
                row.try_get(column)
            }

            fn text(row: &Self::Row, column: usize) -> sqlx::Result<Option<String>> {
                row.try_get(column)
            }

            fn bytes(row: &Self::Row, column: usize) -> sqlx::Result<Option<Vec<u8>>> {
                row.try_get(column)
            }
        }
    };
}

speak!(sqlx::Postgres, |_| Dialect::Postgres);
speak!(sqlx::Sqlite, |_| Dialect::Sqlite);
speak!(sqlx::Any, |connection| match connection.backend_name() {
    <sqlx::Sqlite as sqlx::Database>::NAME => Dialect::Sqlite,
    _ => Dialect::Postgres,
});
