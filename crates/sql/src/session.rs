//! Connections and transactions in which every wait has a limit.
//!
//! sqlx bounds only the wait for a connection. In a failover the old server often just stops answering, and a statement would wait
//! for as long as TCP does: for ever, if nothing is left to send.
//!
//! Invariants, for PostgreSQL:
//! - a connection goes back to the pool only after the answer to its last statement, and outside a transaction;
//! - the server ends a transaction whose client has gone, so that its locks go too;
//! - nothing outlives a transaction, neither a setting nor a prepared statement: a pooler may give the next one another server.

use std::{io, time::Duration};

use semel_client::ConsumerConfigError;
use semel_model::Backoff;
use sqlx::{Connection as _, Pool, pool::PoolConnection};
use sqlx_core::transaction::TransactionManager as _;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    Database, Error,
    database::{Dialect, Value},
    error::is_passing,
    watchdog::Watchdog,
};

/// The longest wait for a connection, a statement, a commit or a rollback, where no other timeout is given.
///
/// ```
/// assert_eq!(semel_sql::DEFAULT_TIMEOUT.as_secs(), 30);
/// ```
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// The pause between two attempts.
pub(crate) const RETRY: Duration = Duration::from_millis(250);
/// For so many timeouts [`TimedPool::query_retrying`] begins new attempts.
const RETRY_TIMEOUTS: u32 = 4;
/// Time for the server's own error to arrive, which says more than a timeout here.
const GRACE: Duration = Duration::from_millis(500);

/// A pool, with the timeout of all that is done through it.
#[derive(Debug)]
pub(crate) struct TimedPool<DB: Database> {
    pool: Pool<DB>,
    timeout: Duration,
}

/// A connection of a [`TimedPool`]. Dropping it rolls back what is not committed.
pub(crate) struct Session<DB: Database> {
    pool: TimedPool<DB>,
    connection: PoolConnection<DB>,
    dialect: Dialect,
    /// The application keeps prepared statements on this connection, so no pooler is in the way of them.
    keeps_statements: bool,
    is_finished: bool,
}

impl<DB: Database> TimedPool<DB> {
    /// Errors: [`Error::Config`] for a timeout of zero.
    pub(crate) fn new(pool: Pool<DB>, timeout: Duration) -> Result<Self, Error> {
        check_timeout(timeout)?;
        Ok(Self { pool, timeout })
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Begins a transaction whose locks PostgreSQL takes back after `idle` without a statement, so that neither a process that
    /// stands still nor a lost connection holds up its successor.
    ///
    /// If it writes, its first statement must: SQLite waits for its one writer only in a transaction that has read nothing yet.
    pub(crate) async fn begin(&self, idle: Duration) -> sqlx::Result<Session<DB>> {
        let mut session = self.acquire().await?;
        session.begin(idle, "").await?;
        Ok(session)
    }

    /// As [`begin`](Self::begin), and the commit returns when all that the transaction did is on stable storage, that of synchronous
    /// standbys too, whatever the database's default is.
    ///
    /// A connection to SQLite keeps `synchronous = EXTRA` afterwards. Below that, a power cut can leave the journal of a committed
    /// transaction, which then rolls it back.
    pub(crate) async fn begin_durable(&self, idle: Duration) -> sqlx::Result<Session<DB>> {
        let mut session = self.acquire().await?;
        if session.dialect == Dialect::Sqlite {
            // It can't be set within a transaction.
            session.rows("PRAGMA synchronous = EXTRA", &[]).await?;
        }
        session.begin(idle, "SET LOCAL synchronous_commit = on").await?;
        Ok(session)
    }

    /// One statement in a transaction of its own, and what it returns.
    pub(crate) async fn query(&self, sql: &str, values: &[Value<'_>]) -> sqlx::Result<Vec<DB::Row>> {
        let mut session = self.acquire().await?;
        if values.is_empty() || session.dialect == Dialect::Sqlite {
            return session.autocommit(sql, values).await;
        }
        // With arguments it takes two round trips, and only a transaction keeps a pooler from changing servers in between.
        session.begin(self.timeout, "").await?;
        let rows = session.rows(sql, values).await?;
        session.commit().await?;
        Ok(rows)
    }

    /// As [`query`](Self::query) for a statement that may run twice: it outlasts a failover.
    pub(crate) async fn query_retrying(&self, sql: &str, values: &[Value<'_>]) -> sqlx::Result<Vec<DB::Row>> {
        let began = Instant::now();
        let mut retries = Backoff::fixed(RETRY).for_at_least(self.timeout.saturating_mul(RETRY_TIMEOUTS));
        loop {
            let error = match self.query(sql, values).await {
                Err(error) if is_passing(&error) => error,
                result => return result,
            };
            let Some(delay) = retries.next_delay(began.elapsed()) else { return Err(error) };
            tracing::info!(error = &error as &dyn std::error::Error, "query failed, retrying");
            sleep(delay).await;
        }
    }

    pub(crate) async fn acquire(&self) -> sqlx::Result<Session<DB>> {
        let connection = self.bounded(Box::pin(self.pool.acquire())).await?;
        Ok(Session {
            pool: Self { pool: self.pool.clone(), timeout: self.timeout },
            dialect: DB::dialect(&connection),
            keeps_statements: connection.cached_statements_size() > 0,
            connection,
            is_finished: false,
        })
    }

    async fn bounded<T>(&self, step: impl Future<Output = sqlx::Result<T>>) -> sqlx::Result<T> {
        match timeout(self.timeout, step).await {
            Err(_) => Err(self.timed_out(self.timeout)),
            Ok(Err(sqlx::Error::PoolTimedOut)) => {
                Err(self.timed_out(self.pool.options().get_acquire_timeout()))
            }
            Ok(result) => result,
        }
    }

    /// Closes the idle connections too. They lead to the same server, and each would take a timeout to find out.
    fn timed_out(&self, waited: Duration) -> sqlx::Error {
        for idle in (0..self.pool.num_idle()).map_while(|_| self.pool.try_acquire()) {
            if DB::dialect(&idle) == Dialect::Postgres {
                drop(idle.detach());
            }
        }
        no_answer(waited)
    }
}

impl<DB: Database> Session<DB> {
    pub(crate) fn dialect(&self) -> Dialect {
        self.dialect
    }

    /// One statement, and what it returns.
    pub(crate) async fn rows(&mut self, sql: &str, values: &[Value<'_>]) -> sqlx::Result<Vec<DB::Row>> {
        self.pool.bounded(DB::rows(&mut self.connection, sql, values)).await
    }

    /// Runs `sql` outside a transaction. Without values it may have several statements, which to PostgreSQL are one transaction.
    pub(crate) async fn autocommit(mut self, sql: &str, values: &[Value<'_>]) -> sqlx::Result<Vec<DB::Row>> {
        let sql = match self.dialect {
            Dialect::Postgres => {
                format!("SET LOCAL statement_timeout = {}; {sql}", millis(self.pool.timeout))
            }
            Dialect::Sqlite => sql.to_owned(),
        };
        let rows = self.rows(&sql, values).await?;
        self.is_finished = true;
        Ok(rows)
    }

    /// The connection for a sink's handler, in a transaction that was begun with `idle`, and the watchdog to run the handler under.
    pub(crate) fn lend(&mut self, idle: Duration) -> (&mut DB::Connection, Watchdog) {
        let limit = match self.dialect {
            // By then the server has ended the statement, or the transaction.
            Dialect::Postgres => self.pool.timeout.max(idle).saturating_add(GRACE),
            Dialect::Sqlite => Duration::MAX,
        };
        (&mut self.connection, Watchdog { limit })
    }

    /// Closes a connection whose [`Watchdog`] has fired; the error to report.
    pub(crate) fn abandon(self, watchdog: Watchdog) -> sqlx::Error {
        self.pool.timed_out(watchdog.limit)
    }

    /// After an error that is not the database's own, the outcome is unknown.
    pub(crate) async fn commit(mut self) -> sqlx::Result<()> {
        self.close_statements().await?;
        self.pool.bounded(DB::TransactionManager::commit(&mut self.connection)).await?;
        self.is_finished = true;
        Ok(())
    }

    pub(crate) async fn rollback(mut self) -> sqlx::Result<()> {
        self.close_statements().await?;
        self.pool.bounded(DB::TransactionManager::rollback(&mut self.connection)).await?;
        self.is_finished = true;
        Ok(())
    }

    /// Not by `sqlx::Transaction`, which gives its connection back to the pool in whatever state. `settings` are for PostgreSQL.
    async fn begin(&mut self, idle: Duration, settings: &str) -> sqlx::Result<()> {
        let (statement, idle) = (millis(self.pool.timeout), millis(idle));
        // In one message, so that there is no transaction without its limits. A stricter statement_timeout stays. tcp_user_timeout,
        // from PostgreSQL 12 on, ends a server that is stuck in sending a result, which neither of the others does.
        let script = (self.dialect == Dialect::Postgres).then(|| {
            format!(
                "BEGIN; SET LOCAL idle_in_transaction_session_timeout = {idle}; \
                 SELECT set_config('statement_timeout', LEAST({statement}, \
                   NULLIF(1000 * EXTRACT(EPOCH FROM current_setting('statement_timeout')::interval), 0))::int::text, true); \
                 SELECT set_config('tcp_user_timeout', '{idle}', true) WHERE current_setting('tcp_user_timeout', true) IS NOT NULL; \
                 {settings}"
            )
        });
        self.pool
            .bounded(DB::TransactionManager::begin(
                &mut self.connection,
                script.map(|script| sqlx::SqlSafeStr::into_sql_str(sqlx::AssertSqlSafe(script))),
            ))
            .await
    }

    /// Closes what a handler has prepared, while the server that has it is still this connection's.
    async fn close_statements(&mut self) -> sqlx::Result<()> {
        let has_new = !self.keeps_statements && self.connection.cached_statements_size() > 0;
        if has_new && self.dialect == Dialect::Postgres {
            self.pool.bounded(self.connection.clear_cached_statements()).await?;
        }
        Ok(())
    }
}

impl<DB: Database> Drop for Session<DB> {
    fn drop(&mut self) {
        match (self.dialect, self.is_finished) {
            // Left to itself, the pool would ping it without a limit, and a dead one would keep its place there.
            (Dialect::Postgres, true) => {
                drop(tokio::spawn(timeout(self.pool.timeout, self.connection.return_to_pool())));
            }
            // The future owns the socket, so this closes it at once and frees its place.
            (Dialect::Postgres, false) => drop(self.connection.return_to_pool()),
            (Dialect::Sqlite, true) => {}
            // It is not closed: a database in memory would go with it.
            (Dialect::Sqlite, false) => DB::TransactionManager::start_rollback(&mut self.connection),
        }
    }
}

pub(crate) fn check_timeout(timeout: Duration) -> Result<(), Error> {
    if timeout.is_zero() {
        return Err(ConsumerConfigError::OutOfRange { name: "timeout", expected: "more than zero" }.into());
    }
    Ok(())
}

pub(crate) fn no_answer(waited: Duration) -> sqlx::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("no response within {waited:?}")).into()
}

/// As PostgreSQL takes it, to which 0 is no limit.
fn millis(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX).max(1)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A database in memory with Semel's tables, behind one connection.
    pub(crate) async fn sqlite(timeout: Duration) -> TimedPool<sqlx::Sqlite> {
        let options = sqlx::sqlite::SqlitePoolOptions::new().max_connections(1);
        let pool = options.connect("sqlite::memory:").await.unwrap();
        crate::create_tables(&pool).await.unwrap();
        TimedPool::new(pool, timeout).unwrap()
    }

    #[tokio::test]
    async fn a_dropped_transaction_is_rolled_back_and_leaves_a_database_in_memory() {
        let pool = sqlite(DEFAULT_TIMEOUT).await;
        let mut work = pool.begin(DEFAULT_TIMEOUT).await.unwrap();
        work.rows("INSERT INTO semel_outbox (topic) VALUES ($1)", &["t".into()]).await.unwrap();
        drop(work);
        assert!(pool.query("SELECT id FROM semel_outbox", &[]).await.unwrap().is_empty());
    }

    #[tokio::test]
    async fn the_wait_for_a_connection_ends() {
        let pool = sqlite(DEFAULT_TIMEOUT).await;
        let _only = pool.acquire().await.unwrap();
        let hasty = TimedPool::new(pool.pool.clone(), Duration::from_millis(10)).unwrap();
        let error = hasty.acquire().await.err().unwrap();
        assert!(is_passing(&error) && error.to_string().ends_with("no response within 10ms"), "{error}");
        assert!(matches!(TimedPool::new(pool.pool.clone(), Duration::ZERO), Err(Error::Config(_))));
    }
}
