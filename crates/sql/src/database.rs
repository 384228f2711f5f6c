//! The databases that are spoken, and all in which they differ.

use futures::future::BoxFuture;
use sqlx::{Connection as _, Executor as _, Pool, Row as _};

use self::sealed::Statements;
pub(crate) use self::sealed::{Dialect, Value};
use crate::{DEFAULT_TIMEOUT, Error, session::TimedPool};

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
/// Errors: [`Error::Database`], also after [`DEFAULT_TIMEOUT`] without an answer.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), semel_sql::Error> {
/// let pool = sqlx::SqlitePool::connect("sqlite::memory:").await?;
/// semel_sql::create_tables(&pool).await
/// # }
/// ```
pub async fn create_tables<DB: Database>(pool: &Pool<DB>) -> Result<(), Error> {
    Ok(create_all_missing(&TimedPool::new(pool.clone(), DEFAULT_TIMEOUT)?).await?)
}

pub(crate) async fn create_missing<DB: Database>(pool: &TimedPool<DB>) -> sqlx::Result<()> {
    // Made after those of a sink and the outbox itself.
    create_unless(pool, "SELECT one FROM semel_outbox_relay").await
}

/// Also the table that only a relay needs, and that a database of 0.1.3 lacks.
pub(crate) async fn create_all_missing<DB: Database>(pool: &TimedPool<DB>) -> sqlx::Result<()> {
    create_missing(pool).await?;
    create_unless(pool, "SELECT one FROM semel_outbox_progress").await
}

/// Makes the tables that are missing, unless the query `probe` finds its own.
async fn create_unless<DB: Database>(pool: &TimedPool<DB>, probe: &'static str) -> sqlx::Result<()> {
    const SCHEMA: &str = include_str!("schema.sql");
    match pool.query(probe, &[]).await {
        Err(sqlx::Error::Database(_)) => {}
        found => return found.map(drop),
    }
    let session = pool.acquire().await?;
    let script = match session.dialect() {
        // One script is one transaction. IF NOT EXISTS alone fails for one of two that start together.
        Dialect::Postgres => {
            format!("SELECT 1 FROM pg_advisory_xact_lock(hashtext('semel tables'));\n{SCHEMA}")
        }
        Dialect::Sqlite => SCHEMA.replace("BYTEA", "BLOB").replace("BIGSERIAL", "INTEGER"),
    };
    session.autocommit(&script, &[]).await.map(drop)
}

/// A column as bytes: SQLite keeps text as text, whatever the column says.
pub(crate) fn as_bytes(dialect: Dialect, column: &str) -> String {
    match dialect {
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
    pub trait Statements: sqlx::Database + sqlx::database::HasStatementCache {
        fn dialect(connection: &Self::Connection) -> Dialect;
        /// One statement, or without values any number, and what they return.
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

            fn rows<'a>(
                on: &'a mut Self::Connection,
                sql: &'a str,
                values: &'a [Value<'a>],
            ) -> BoxFuture<'a, sqlx::Result<Vec<Self::Row>>> {
                // Semel's own statements, in which names are quoted and values are bound.
                let sql = sqlx::AssertSqlSafe(sql);
                if values.is_empty() {
                    return on.fetch_all(sql);
                }
                // A pooler loses named statements. Where the application has some, it is safe to save their round trip.
                let is_kept = Self::dialect(on) == Dialect::Sqlite || on.cached_statements_size() > 0;
                let query = sqlx::query::<Self>(sql).persistent(is_kept);
                on.fetch_all(values.iter().fold(query, |query, value| match *value {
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
