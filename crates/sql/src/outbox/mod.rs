//! From a database into the log: what a transaction put into the outbox is sent once.
//!
//! ```text
//!   database   seal the oldest rows as batch B ─┐                          ┌─▶ delete B
//!   log                                         └─▶ B's records, receipt B ┘   (a new relay that finds B sealed and B's receipt
//!                                                   in one transaction          last in the log goes on here)
//! ```
//!
//! Rows are sealed, and not read behind a cursor, because ids are given before their transactions commit: a cursor would pass a
//! row that nobody can see yet, and never come back to it.
//!
//! Batches are numbered, so a relay sees when either side has gone back, and stops.

mod receipts;
mod table;

use std::time::Duration;

use semel_client::{Cluster, Fatal, Isolation, TransactionError, Transactional, TransactionalConfig};
use sqlx::Pool;
use tokio::time::{Instant, sleep};

use self::receipts::Receipts;
pub use self::table::enqueue;
pub(crate) use self::table::enqueue_in;
use crate::{
    DEFAULT_TIMEOUT, Database, Error,
    database::create_all_missing,
    session::{RETRY, TimedPool},
};

/// How an [`OutboxRelay`] works.
///
/// ```
/// use semel_sql::OutboxConfig;
///
/// let config = OutboxConfig { rows_max: 100, ..OutboxConfig::new("shop-outbox") };
/// ```
#[derive(Clone, Debug)]
pub struct OutboxConfig {
    /// One for each database, for good. It is the transactional id, and `NAME.receipts` a topic of the relay's own.
    pub name: String,
    /// Rows in one transaction, and so in memory, at least 1. 1,000.
    pub rows_max: u32,
    /// Between two looks into an empty outbox. 100 ms.
    pub poll_interval: Duration,
    /// How long the database or the cluster may be away, until the relay ends with [`Error::Stalled`]. 5 min.
    pub task_timeout: Duration,
    /// How records are sent.
    pub transaction: TransactionalConfig,
}

impl OutboxConfig {
    /// The defaults for an outbox of this name.
    ///
    /// ```
    /// assert_eq!(semel_sql::OutboxConfig::new("shop-outbox").rows_max, 1_000);
    /// ```
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            rows_max: 1_000,
            poll_interval: Duration::from_millis(100),
            task_timeout: Duration::from_secs(5 * 60),
            transaction: TransactionalConfig::default(),
        }
    }
}

/// Sends what [`enqueue`] has put into a database's outbox: each row once, for readers with read_committed.
///
/// A row comes after those that were committed before it was inserted, and after earlier ones of its own transaction. Rows of one
/// transaction of the database may be in several of the log's.
///
/// ```no_run
/// # async fn example(cluster: semel_client::Cluster, pool: sqlx::PgPool) -> Result<(), semel_sql::Error> {
/// use semel_sql::{OutboxConfig, OutboxRelay};
///
/// let mut relay = OutboxRelay::open(&cluster, pool, OutboxConfig::new("shop-outbox")).await?;
/// let running = tokio::spawn(async move { relay.run().await });
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct OutboxRelay<DB: Database> {
    cluster: Cluster,
    pool: TimedPool<DB>,
    config: OutboxConfig,
    outbox_id: String,
    receipts: Receipts,
    /// Of the receipts' topic.
    topic_id: String,
    producer: Transactional,
    /// The last batch that is known to be in the log.
    sent: Option<String>,
    /// The last one whose commit was asked for.
    committing: Option<String>,
    /// Whether the last transaction was begun and is not known to have committed.
    is_sending: bool,
}

/// The rows that one call of [`OutboxRelay::drain`] takes out. They are counted before their commit, whose answer may be lost: the
/// outbox is not empty until they are gone.
#[derive(Default)]
struct Deleted {
    earlier_rows: usize,
    last_batch: String,
    last_rows: usize,
}

impl Deleted {
    fn note(&mut self, batch: String, rows: usize) {
        if batch != self.last_batch {
            self.earlier_rows += self.last_rows;
        }
        (self.last_batch, self.last_rows) = (batch, rows);
    }
}

impl<DB: Database> OutboxRelay<DB> {
    /// Takes the outbox over: an earlier relay is fenced, and ends when it next has something to send. Each wait for the
    /// database ends after [`DEFAULT_TIMEOUT`].
    ///
    /// Errors: [`Error::OutboxNamedOtherwise`], [`Error::OutboxNameTaken`], [`Error::OutboxTopicInUse`],
    /// [`Error::OutboxReceiptsLost`], [`Error::OutboxAheadOfLog`], and the database's and the cluster's.
    ///
    /// ```no_run
    /// # async fn example(cluster: semel_client::Cluster, pool: sqlx::SqlitePool) -> Result<(), semel_sql::Error> {
    /// let relay = semel_sql::OutboxRelay::open(&cluster, pool, semel_sql::OutboxConfig::new("shop-outbox")).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn open(cluster: &Cluster, pool: Pool<DB>, config: OutboxConfig) -> Result<Self, Error> {
        Self::open_with_timeout(cluster, pool, config, DEFAULT_TIMEOUT).await
    }

    /// As [`open`](Self::open), with another limit on each wait for a connection, a statement or a commit. After it the relay takes
    /// a new connection, and goes on from what the database says.
    ///
    /// ```no_run
    /// # async fn example(cluster: semel_client::Cluster, pool: sqlx::PgPool) -> Result<(), semel_sql::Error> {
    /// let (config, timeout) = (semel_sql::OutboxConfig::new("shop-outbox"), std::time::Duration::from_secs(5));
    /// let relay = semel_sql::OutboxRelay::open_with_timeout(&cluster, pool, config, timeout).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn open_with_timeout(
        cluster: &Cluster,
        pool: Pool<DB>,
        config: OutboxConfig,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let pool = TimedPool::new(pool, timeout)?;
        create_all_missing(&pool).await?;
        let id_if_so_named =
            |(name, id)| if name == config.name { Ok(id) } else { Err(Error::OutboxNamedOtherwise { name }) };
        let known = table::identity(&pool).await?.map(id_if_so_named).transpose()?;
        let receipts = Receipts::of(&config.name);
        // Before the topic is created, as a new one would pass for that of an outbox whose first batch is unsent.
        if let Some(sealed) = table::sealed_batch(&pool).await?
            && receipts.are_lost(cluster, &sealed).await?
        {
            return Err(Error::OutboxReceiptsLost { receipts: receipts.topic });
        }
        let topic_id = match receipts.create(cluster).await? {
            Some(id) => id,
            None if known.is_none() && receipts.is_foreign(cluster).await? => {
                return Err(Error::OutboxTopicInUse { receipts: receipts.topic });
            }
            None => cluster.admin().describe_topic(&receipts.topic).await?.topic_id,
        };
        // Before the name is kept, and before its rightful relay is fenced.
        last_sent(cluster, &receipts, known.as_deref(), Isolation::ReadCommitted).await?;
        let outbox_id = id_if_so_named(table::christen(&pool, &config.name).await?)?;
        let producer = cluster.transactional(&config.name, config.transaction.clone()).await?;
        // Only now can nobody else add a receipt.
        let sent = last_sent(cluster, &receipts, Some(&outbox_id), Isolation::ReadUncommitted).await?;
        let in_log = sent.as_deref().map_or(0, table::number_of);
        let in_database = table::progress(&pool, in_log).await?;
        // A relay that has started since may have gone on: only a second look at the log is as new as the database's answer.
        if in_database > in_log {
            check_has_receipt(cluster, &receipts, &outbox_id, in_database).await?;
        }
        let cluster = cluster.clone();
        Ok(Self {
            cluster,
            pool,
            config,
            outbox_id,
            receipts,
            topic_id,
            producer,
            sent,
            committing: None,
            is_sending: false,
        })
    }

    /// Goes on until something ends it. The future may be dropped at any time.
    ///
    /// Errors: as [`drain`](Self::drain).
    ///
    /// ```no_run
    /// # async fn example(mut relay: semel_sql::OutboxRelay<sqlx::Postgres>) -> Result<(), semel_sql::Error> {
    /// relay.run().await
    /// # }
    /// ```
    pub async fn run(&mut self) -> Result<(), Error> {
        loop {
            self.drain().await?;
            sleep(self.config.poll_interval).await;
        }
    }

    /// Sends until the outbox is empty; how many rows it took out.
    ///
    /// Errors: [`Error::OutboxRow`], [`Error::OutboxRefused`], [`Error::OutboxBehindLog`], [`Error::OutboxAheadOfLog`],
    /// [`Error::Stalled`]; [`TransactionError::Fenced`] after a takeover.
    ///
    /// ```no_run
    /// # async fn example(mut relay: semel_sql::OutboxRelay<sqlx::Postgres>) -> Result<(), semel_sql::Error> {
    /// println!("{} records sent", relay.drain().await?);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn drain(&mut self) -> Result<usize, Error> {
        let (mut deleted, mut progress) = (Deleted::default(), Instant::now());
        loop {
            match self.relay_batch(&mut deleted).await {
                Ok(false) => return Ok(deleted.earlier_rows + deleted.last_rows),
                Ok(true) => progress = Instant::now(),
                Err(error) if !error.is_retriable() => return Err(error),
                Err(error) if progress.elapsed() >= self.config.task_timeout => {
                    return Err(Error::Stalled { waited: progress.elapsed(), cause: error.into() });
                }
                Err(error) => {
                    tracing::info!(error = &error as &dyn std::error::Error, "outbox relay failed, retrying");
                    sleep(RETRY).await;
                }
            }
        }
    }

    /// `false`: the outbox is empty.
    async fn relay_batch(&mut self, deleted: &mut Deleted) -> Result<bool, Error> {
        let Some(batch) = table::seal(&self.pool, self.config.rows_max.max(1), &self.topic_id).await? else {
            return Ok(false);
        };
        tracing::trace!(step = "sealed");
        while self.sent.as_ref() != Some(&batch) {
            let in_log = self.sent.as_deref().map_or(0, table::number_of);
            if in_log > 0 && table::number_of(&batch) <= in_log {
                return Err(Error::OutboxBehindLog);
            }
            let entries = table::entries(&self.pool, &batch).await?;
            self.send(&batch, &entries).await?;
            (self.sent, self.is_sending) = (self.committing.take(), false);
            tracing::trace!(step = "sent");
        }
        let (work, rows) = table::delete(&self.pool, &batch).await?;
        deleted.note(batch, rows);
        tracing::trace!(step = "deleting");
        work.commit().await?;
        Ok(true)
    }

    /// `Ok`: the batch in `committing` is in the log. That is this one, or one whose answer nobody had heard.
    async fn send(&mut self, batch: &str, entries: &[table::Entry]) -> Result<(), Error> {
        let is_retry = std::mem::replace(&mut self.is_sending, true);
        let transaction = match self.producer.begin().await {
            Err(TransactionError::Committed(_)) => return Ok(()),
            begun => begun?,
        };
        // A restored cluster fails the first transaction, as it does not know the producer. This receipt would hide what it has lost.
        if is_retry && let Some(sent @ 1..) = self.sent.as_deref().map(table::number_of) {
            check_has_receipt(&self.cluster, &self.receipts, &self.outbox_id, sent).await?;
        }
        let refused = |error| match (error, entries.first().zip(entries.last())) {
            (TransactionError::Fatal(Fatal(cause)), Some((first, last))) => {
                Error::OutboxRefused { first: first.id, last: last.id, cause: cause.into() }
            }
            (error, _) => error.into(),
        };
        transaction.send(self.receipts.record(&self.outbox_id, batch)).await?;
        for entry in entries {
            transaction.send(entry.record()).await.map_err(refused)?;
        }
        tracing::trace!(step = "sending");
        self.committing = Some(batch.to_owned());
        transaction.commit().await.map_err(refused)
    }
}

/// Errors: the log has lost the batch with the number `sent`.
async fn check_has_receipt(
    cluster: &Cluster,
    receipts: &Receipts,
    outbox_id: &str,
    sent: i64,
) -> Result<(), Error> {
    let last = last_sent(cluster, receipts, Some(outbox_id), Isolation::ReadUncommitted).await?;
    let in_log = last.as_deref().map(table::number_of);
    // A receipt without a number is of a relay of the previous release, and says nothing.
    if in_log.is_some_and(|number| !(1..sent).contains(&number)) {
        return Ok(());
    }
    Err(Error::OutboxAheadOfLog { batches: sent - in_log.unwrap_or(0), receipts: receipts.topic.clone() })
}

/// The batch of the last receipt, which must be this outbox's.
async fn last_sent(
    cluster: &Cluster,
    receipts: &Receipts,
    outbox_id: Option<&str>,
    upto: Isolation,
) -> Result<Option<String>, Error> {
    match receipts.last(cluster, upto).await? {
        // An outbox's id is a UUID.
        Some(last) if last.outbox_id.len() != 36 => {
            Err(Error::OutboxTopicInUse { receipts: receipts.topic.clone() })
        }
        Some(last) if Some(&*last.outbox_id) != outbox_id => {
            Err(Error::OutboxNameTaken { receipts: receipts.topic.clone() })
        }
        last => Ok(last.map(|last| last.batch)),
    }
}
