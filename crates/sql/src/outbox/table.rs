//! The outbox's rows: put in, sealed into a batch, deleted.

use std::{io, time::Duration};

use semel_client::{Header, NewRecord, PartitionIndex, ProducerRecord, Timestamp};
use semel_env::{Entropy as _, RealEntropy};
use serde_json::Value as Json;
use sqlx::Connection;

use crate::{
    Database, Error,
    database::{Dialect, Value, as_bytes, required},
    session::{Session, TimedPool},
};

/// Nothing but statements happens in these transactions.
const IDLE: Duration = Duration::from_secs(10);

const INSERT: &str = "INSERT INTO semel_outbox (topic, partition_index, record_key, record_value, headers, timestamp_ms) \
                      VALUES ($1, $2, $3, $4, $5, $6)";

/// Puts a record into the outbox: it is sent, once, if the connection's transaction commits. Programs in other languages do the
/// same with `INSERT INTO semel_outbox (topic, record_key, record_value) VALUES (…)`.
///
/// The connection is the caller's, and so is the timeout. Behind a pooler it must be in a transaction.
///
/// Errors: the database's; the table is made by [`create_tables`](crate::create_tables).
///
/// ```no_run
/// # async fn example(pool: sqlx::PgPool) -> sqlx::Result<()> {
/// use semel_client::ProducerRecord;
///
/// let mut work = pool.begin().await?;
/// sqlx::query("UPDATE orders SET paid = true WHERE id = 7").execute(&mut *work).await?;
/// semel_sql::enqueue(&mut *work, ProducerRecord::to("orders").key("7").value("paid")).await?;
/// work.commit().await
/// # }
/// ```
pub async fn enqueue<DB, C>(connection: &mut C, record: ProducerRecord<'_>) -> sqlx::Result<()>
where
    DB: Database<Connection = C>,
    C: Connection<Database = DB>,
{
    let headers = headers_of(&record);
    DB::rows(connection, INSERT, &row_of(&record, headers.as_deref())).await.map(drop)
}

/// As [`enqueue`], within the session's timeout.
pub(crate) async fn enqueue_in<DB: Database>(
    work: &mut Session<DB>,
    record: ProducerRecord<'_>,
) -> sqlx::Result<()> {
    let headers = headers_of(&record);
    work.rows(INSERT, &row_of(&record, headers.as_deref())).await.map(drop)
}

fn headers_of(record: &ProducerRecord<'_>) -> Option<String> {
    (!record.headers.is_empty()).then(|| write_headers(&record.headers))
}

/// The values of [`INSERT`].
fn row_of<'a>(record: &'a ProducerRecord<'_>, headers: Option<&'a str>) -> [Value<'a>; 6] {
    [
        record.topic.into(),
        Value::Number(record.partition.map(|partition| partition.get().into())),
        Value::Bytes(record.key.as_deref()),
        Value::Bytes(record.value.as_deref()),
        Value::Text(headers),
        Value::Number(record.timestamp.map(Timestamp::get)),
    ]
}

/// One row.
pub(super) struct Entry {
    pub(super) id: i64,
    topic: String,
    partition: Option<PartitionIndex>,
    record: NewRecord,
}

impl Entry {
    pub(super) fn record(&self) -> ProducerRecord<'_> {
        ProducerRecord { partition: self.partition, ..self.record.to(&self.topic) }
    }

    fn read<DB: Database>(row: &DB::Row) -> Result<Self, Error> {
        let id = required(DB::number(row, 0))?;
        let wrong = |what| Error::OutboxRow { id, what };
        let partition = DB::number(row, 2)?.map(i32::try_from).transpose();
        let headers = DB::text(row, 5)?.map_or(Some(Vec::new()), |text| read_headers(&text));
        Ok(Self {
            id,
            topic: required(DB::text(row, 1))?,
            partition: partition.map_err(|_| wrong("an invalid partition_index"))?.map(PartitionIndex),
            record: NewRecord {
                key: DB::bytes(row, 3)?.map(Into::into),
                value: DB::bytes(row, 4)?.map(Into::into),
                headers: headers.ok_or_else(|| wrong(r#"headers that are not like [["name", "value"]]"#))?,
                timestamp: DB::number(row, 6)?.map(Timestamp),
            },
        })
    }
}

/// The outbox's name and id, if a relay has had it.
pub(super) async fn identity<DB: Database>(pool: &TimedPool<DB>) -> sqlx::Result<Option<(String, String)>> {
    let row = pool.query_retrying("SELECT name, outbox_id FROM semel_outbox_relay", &[]).await?.pop();
    row.map(|row| Ok((required(DB::text(&row, 0))?, required(DB::text(&row, 1))?))).transpose()
}

/// The batch that a relay has sealed and not deleted yet.
pub(super) async fn sealed_batch<DB: Database>(pool: &TimedPool<DB>) -> sqlx::Result<Option<String>> {
    let row = pool.query_retrying("SELECT batch FROM semel_outbox_relay", &[]).await?.pop();
    row.map_or(Ok(None), |row| DB::text(&row, 0))
}

/// Gives the outbox a name and an id, unless it has them; those that it has then.
pub(super) async fn christen<DB: Database>(
    pool: &TimedPool<DB>,
    name: &str,
) -> sqlx::Result<(String, String)> {
    let sql =
        "INSERT INTO semel_outbox_relay (one, name, outbox_id) VALUES (1, $1, $2) ON CONFLICT DO NOTHING";
    let id = RealEntropy.uuid().to_string();
    pool.query_retrying(sql, &[name.into(), id.as_str().into()]).await?;
    identity(pool).await?.ok_or(sqlx::Error::RowNotFound)
}

/// The number in a batch's name; 0 for one of a release that did not count them.
pub(super) fn number_of(batch: &str) -> i64 {
    batch.split_once('#').and_then(|(number, _)| number.parse().ok()).unwrap_or(0)
}

/// The number of the last batch that was deleted. An outbox that has none takes `in_log`.
pub(super) async fn progress<DB: Database>(pool: &TimedPool<DB>, in_log: i64) -> sqlx::Result<i64> {
    let sql = "INSERT INTO semel_outbox_progress (one, sent) VALUES (1, $1) ON CONFLICT DO NOTHING";
    pool.query_retrying(sql, &[in_log.into()]).await?;
    let row = pool
        .query_retrying("SELECT sent FROM semel_outbox_progress", &[])
        .await?
        .pop()
        .ok_or(sqlx::Error::RowNotFound)?;
    required(DB::number(&row, 0))
}

/// The batch that is sealed; if none is, the oldest `rows_max` rows become one. `None`: the outbox is empty.
///
/// A batch's name is `NUMBER#UUID@TOPIC_ID`, with the id of the topic that gets its receipt. A number alone would come again after a
/// restore, and new rows pass for sent.
pub(super) async fn seal<DB: Database>(
    pool: &TimedPool<DB>,
    rows_max: u32,
    topic_id: &str,
) -> sqlx::Result<Option<String>> {
    // An idle relay writes nothing, but on a server that was made read-only: that fails, and it looks for the new primary.
    let session = pool.acquire().await?;
    let probe = match session.dialect() {
        Dialect::Postgres => {
            "SELECT 1 WHERE current_setting('transaction_read_only') = 'on' OR EXISTS (SELECT FROM semel_outbox)"
        }
        Dialect::Sqlite => "SELECT id FROM semel_outbox LIMIT 1",
    };
    if session.autocommit(probe, &[]).await?.is_empty() {
        return Ok(None);
    }
    let unique = format!("#{}@{topic_id}", RealEntropy.uuid());
    let mut work = pool.begin_durable(idle(pool)).await?;
    let sql = "UPDATE semel_outbox_relay SET batch = COALESCE(batch, $1) RETURNING batch";
    let row = work.rows(sql, &[unique.as_str().into()]).await?.pop().ok_or(sqlx::Error::RowNotFound)?;
    let mut batch = required(DB::text(&row, 0))?;
    if batch == unique {
        // Only with the row locked: a statement that has waited for another relay's delete would still see the number before it.
        let sql = "UPDATE semel_outbox_relay \
                   SET batch = CAST(COALESCE((SELECT sent FROM semel_outbox_progress), 0) + 1 AS TEXT) || batch RETURNING batch";
        let row = work.rows(sql, &[]).await?.pop().ok_or(sqlx::Error::RowNotFound)?;
        batch = required(DB::text(&row, 0))?;
        let sql = "UPDATE semel_outbox SET batch = $1 WHERE id IN (SELECT id FROM semel_outbox ORDER BY id LIMIT $2)";
        work.rows(sql, &[batch.as_str().into(), i64::from(rows_max).into()]).await?;
    }
    tracing::trace!(step = "sealing");
    work.commit().await?;
    Ok(Some(batch))
}

/// The rows of a sealed batch, by id.
pub(super) async fn entries<DB: Database>(pool: &TimedPool<DB>, batch: &str) -> Result<Vec<Entry>, Error> {
    // It locks nothing, and a large batch may still be on its way when the server is done.
    let mut work = pool.begin(pool.timeout()).await?;
    let batch = [batch.into()];
    // In a failover this may be a standby that lacks the seal yet. The batch would seem empty, and be deleted as sent.
    if work.rows("SELECT one FROM semel_outbox_relay WHERE batch = $1", &batch).await?.is_empty() {
        return Err(
            sqlx::Error::Io(io::Error::other("this server does not have the batch that was sealed")).into()
        );
    }
    let [key, value] = ["record_key", "record_value"].map(|column| as_bytes(work.dialect(), column));
    let sql = format!(
        "SELECT id, topic, partition_index, {key}, {value}, headers, timestamp_ms FROM semel_outbox WHERE batch = $1 ORDER BY id"
    );
    let rows = work.rows(&sql, &batch).await?;
    work.commit().await?;
    rows.iter().map(Entry::read::<DB>).collect()
}

/// Deletes a batch that the log has, in a transaction that is yet to be committed; how many rows it had.
pub(super) async fn delete<DB: Database>(
    pool: &TimedPool<DB>,
    batch: &str,
) -> sqlx::Result<(Session<DB>, usize)> {
    let mut work = pool.begin(idle(pool)).await?;
    let (number, batch) = ([number_of(batch).into()], [batch.into()]);
    // After a failover or a restore, the batch may be unknown here. Its rows are not, and must not pass for new.
    if !work
        .rows("UPDATE semel_outbox_relay SET batch = NULL WHERE batch = $1 RETURNING one", &batch)
        .await?
        .is_empty()
    {
        work.rows("UPDATE semel_outbox_progress SET sent = $1 WHERE sent < $1", &number).await?;
    }
    let rows = work.rows("DELETE FROM semel_outbox WHERE batch = $1 RETURNING id", &batch).await?.len();
    Ok((work, rows))
}

/// The locks of a lost connection are gone by the time that the relay has noticed.
fn idle<DB: Database>(pool: &TimedPool<DB>) -> Duration {
    IDLE.min(pool.timeout())
}

fn write_headers(headers: &[Header]) -> String {
    let json = |bytes: &[u8]| std::str::from_utf8(bytes).map_or_else(|_| Json::from(bytes), Json::from);
    let pair = |header: &Header| vec![json(&header.key), header.value.as_deref().map_or(Json::Null, json)];
    headers.iter().map(pair).collect::<Json>().to_string()
}

fn read_headers(text: &str) -> Option<Vec<Header>> {
    let bytes = |json| match json {
        Json::String(text) => Some(text.into_bytes()),
        other => serde_json::from_value(other).ok(),
    };
    let header = |(key, value): (Json, Json)| {
        let value = if value.is_null() { None } else { Some(bytes(value)?.into()) };
        Some(Header { key: bytes(key)?.into(), value })
    };
    serde_json::from_str::<Vec<_>>(text).ok()?.into_iter().map(header).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{DEFAULT_TIMEOUT, session::tests::sqlite};

    proptest! {
        #[test]
        fn headers_come_back_as_they_went(pairs in prop::collection::vec(any::<(String, Option<Vec<u8>>)>(), 0..4)) {
            let header = |(key, value): (String, Option<Vec<u8>>)| Header { key: key.into(), value: value.map(Into::into) };
            let headers: Vec<_> = pairs.into_iter().map(header).collect();
            prop_assert_eq!(read_headers(&write_headers(&headers)), Some(headers));
        }
    }

    /// A seal that a power cut undoes is made again under another name, and its rows are sent twice.
    #[tokio::test]
    async fn sqlite_seals_with_the_syncs_that_outlast_a_power_cut() {
        let pool = sqlite(DEFAULT_TIMEOUT).await;
        christen(&pool, "outbox").await.unwrap();
        let script = "PRAGMA synchronous = NORMAL; CREATE TABLE seen (level INTEGER);
            CREATE TRIGGER sealed AFTER UPDATE ON semel_outbox BEGIN INSERT INTO seen SELECT * FROM pragma_synchronous; END;
            INSERT INTO semel_outbox (topic) VALUES ('t')";
        pool.query(script, &[]).await.unwrap();
        assert!(seal(&pool, 10, "topic").await.unwrap().is_some());
        let seen = pool.query("SELECT level FROM seen", &[]).await.unwrap();
        let levels: Vec<i64> = seen.iter().map(|row| sqlx::Row::get(row, 0)).collect();
        assert_eq!(levels, [3], "EXTRA");
    }

    #[tokio::test]
    async fn a_server_that_lacks_the_seal_does_not_give_an_empty_batch() {
        let pool = sqlite(DEFAULT_TIMEOUT).await;
        christen(&pool, "outbox").await.unwrap();
        pool.query("INSERT INTO semel_outbox (topic) VALUES ('t')", &[]).await.unwrap();
        assert!(entries(&pool, "sealed elsewhere").await.is_err_and(|error| error.is_retriable()));
        let batch = seal(&pool, 10, "topic").await.unwrap().unwrap();
        assert_eq!(entries(&pool, &batch).await.unwrap().len(), 1);
    }

    #[test]
    fn other_json_is_no_headers() {
        for text in ["", "{}", r#"[["a"]]"#, r#"[["a", 1]]"#, r#"[["a", [256]]]"#, r#"[[null, "a"]]"#] {
            assert_eq!(read_headers(text), None, "{text}");
        }
    }
}
