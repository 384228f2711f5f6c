//! Reads the log again, and finds what a sink's database lacks or has twice.

mod tally;

use std::{ops::Range, time::Duration};

use semel_client::{Cluster, Isolation, Offset, ReadOptions, Reader, Resource, TopicPartition};
use sqlx::Pool;

use self::tally::Tally;
pub use self::tally::{Finding, Verified};
use crate::{
    DEFAULT_TIMEOUT, Database, Error,
    database::Value,
    session::TimedPool,
    sink::{
        log::Log,
        table::{self, Progress, Rows, Span},
    },
};

/// Offsets whose rows are in memory at once.
const WINDOW: i64 = 100_000;

/// What in a database tells which records were applied.
///
/// ```
/// let evidence = semel_sql::Evidence::Rows("SELECT 'payments', source_partition, source_offset FROM postings".into());
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// The sink's own journal. It shows positions that somebody moved, and knows nothing of what became of the handler's rows.
    Journal,
    /// A query of yours that gives topic, partition and offset once for each record that was applied; a dead letter is a gap in it.
    /// It is run as it stands, for each 100,000 offsets: have an index on partition and offset.
    Rows(String),
}

/// Holds a sink's database against the committed records of the log, partition by partition. It changes nothing, and the sink may
/// run meanwhile. Each wait for the database ends after [`DEFAULT_TIMEOUT`].
///
/// Errors: [`Error::UnknownSink`], [`Error::TopicReplaced`], [`Error::TopicRestored`], [`Error::OutOfRange`], and the database's and the cluster's.
///
/// ```no_run
/// # async fn example(cluster: semel_client::Cluster, pool: sqlx::PgPool) -> Result<(), semel_sql::Error> {
/// for found in semel_sql::verify(&cluster, &pool, "ledger", &semel_sql::Evidence::Journal).await? {
///     assert!(found.is_exact(), "{found:?}");
/// }
/// # Ok(())
/// # }
/// ```
pub async fn verify<DB: Database>(
    cluster: &Cluster,
    pool: &Pool<DB>,
    sink: &str,
    evidence: &Evidence,
) -> Result<Vec<Verified>, Error> {
    verify_with_timeout(cluster, pool, sink, evidence, DEFAULT_TIMEOUT).await
}

/// As [`verify`], with another limit on each wait for a connection or a query. A query that fails for a reason that may pass, such
/// as a failover, is tried again for four times as long.
///
/// ```no_run
/// # async fn example(cluster: semel_client::Cluster, pool: sqlx::PgPool) -> Result<(), semel_sql::Error> {
/// let timeout = std::time::Duration::from_secs(600);
/// let found = semel_sql::verify_with_timeout(&cluster, &pool, "ledger", &semel_sql::Evidence::Journal, timeout).await?;
/// # Ok(())
/// # }
/// ```
pub async fn verify_with_timeout<DB: Database>(
    cluster: &Cluster,
    pool: &Pool<DB>,
    sink: &str,
    evidence: &Evidence,
    timeout: Duration,
) -> Result<Vec<Verified>, Error> {
    let pool = &TimedPool::new(pool.clone(), timeout)?;
    let mut found = Vec::new();
    // Positions first: what is read later has everything up to them.
    for progress in table::progress(pool, sink).await? {
        let partition = &progress.partition;
        let log = Log::of(cluster, &partition.topic).await?;
        if let Err(outlived) = log.check(&progress.log_id, partition.partition, progress.next) {
            return Err(log.refusal(pool, sink, outlived).await);
        }
        let mut unread = still_there(cluster, &progress).await?;
        let mut tally =
            Tally::new(partition.clone(), unread.clone(), is_compacted(cluster, &partition.topic).await?);
        if *evidence == Evidence::Journal {
            tally.applied(Rows { sink, partition }.journal(pool).await?);
        }
        let mut is_in_gap = false;
        while !unread.is_empty() {
            // A restore leaves a billion offsets without a record, which would be 10,000 windows.
            let first =
                if is_in_gap { first_record(cluster, partition, &unread).await? } else { unread.start };
            let window = unread.start..unread.end.min(first.plus(WINDOW));
            is_in_gap = true;
            if let Evidence::Rows(query) = evidence {
                let rows = rows(pool, query, partition, &window).await?;
                is_in_gap = rows.is_empty();
                tally.applied(rows);
            }
            let mut reader = read(cluster, partition, &window);
            while let Some(answer) = reader.next().await {
                for record in answer?.records.unwrap_or_default().records {
                    is_in_gap = false;
                    tally.record(Offset(record.offset));
                }
            }
            tally.pass(window.end);
            unread.start = window.end;
        }
        found.push(tally.finish());
    }
    if found.is_empty() { Err(Error::UnknownSink { sink: sink.to_owned() }) } else { Ok(found) }
}

fn read(cluster: &Cluster, of: &TopicPartition, offsets: &Range<Offset>) -> Reader {
    cluster.read(ReadOptions {
        until: Some(offsets.end),
        isolation: Isolation::ReadCommitted,
        ..ReadOptions::new(&of.topic, of.partition, offsets.start)
    })
}

/// The end of `offsets` if they have none.
async fn first_record(
    cluster: &Cluster,
    of: &TopicPartition,
    offsets: &Range<Offset>,
) -> Result<Offset, Error> {
    let mut reader = read(cluster, of, offsets);
    while let Some(answer) = reader.next().await {
        if let Some(record) = answer?.records.unwrap_or_default().records.first() {
            return Ok(Offset(record.offset));
        }
    }
    Ok(offsets.end)
}

/// What the log has left of what the sink has read.
async fn still_there(cluster: &Cluster, progress: &Progress) -> Result<Range<Offset>, Error> {
    let Progress { partition, first, next, .. } = progress;
    Ok(crate::sink::log_start(cluster, partition, *next).await?.max(*first).min(*next)..*next)
}

async fn is_compacted(cluster: &Cluster, topic: &str) -> Result<bool, Error> {
    let configs = cluster.admin().describe_configs(&Resource::Topic(topic.to_owned())).await?;
    Ok(configs.iter().any(|entry| entry.name == "cleanup.policy" && entry.value.contains("compact")))
}

async fn rows<DB: Database>(
    pool: &TimedPool<DB>,
    query: &str,
    of: &TopicPartition,
    window: &Range<Offset>,
) -> sqlx::Result<Vec<Span>> {
    let query = query.trim_end().trim_end_matches(';');
    let sql = format!(
        "WITH semel_applied (t, p, o) AS (\n{query}\n) \
         SELECT CAST(o AS BIGINT) FROM semel_applied WHERE t = $1 AND p = $2 AND o >= $3 AND o < $4 ORDER BY 1"
    );
    let [partition, from, until] =
        [of.partition.get().into(), window.start.get(), window.end.get()].map(Value::from);
    let rows = pool.query_retrying(&sql, &[(&*of.topic).into(), partition, from, until]).await?;
    let span = |first: Offset| Span { first, next: first.next(), records: 1 };
    rows.iter().map(|row| table::offset::<DB>(row, 0).map(span)).collect()
}
