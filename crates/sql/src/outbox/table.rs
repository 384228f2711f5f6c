//! The outbox's rows: put in, sealed into a batch, deleted.

use std::time::Duration;

use semel_client::{Header, NewRecord, PartitionIndex, ProducerRecord, Timestamp};
use semel_env::{Entropy as _, RealEntropy};
use serde_json::Value as Json;
use sqlx::{Connection, Pool};

use crate::{
    Database, Error,
    database::{self, Value, as_bytes, required},
};

/// Nothing but statements happens in these transactions.
const IDLE: Duration = Duration::from_secs(10);

/// Puts a record into the outbox: it is sent, once, if the connection's transaction commits. Programs in other languages do the
/// same with `INSERT INTO semel_outbox (topic, record_key, record_value) VALUES (…)`.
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
    let sql = "INSERT INTO semel_outbox (topic, partition_index, record_key, record_value, headers, timestamp_ms) \
               VALUES ($1, $2, $3, $4, $5, $6)";
    let headers = (!record.headers.is_empty()).then(|| write_headers(&record.headers));
    let values = [
        record.topic.into(),
        Value::Number(record.partition.map(|partition| partition.get().into())),
        Value::Bytes(record.key.as_deref()),
        Value::Bytes(record.value.as_deref()),
        Value::Text(headers.as_deref()),
        Value::Number(record.timestamp.map(Timestamp::get)),
    ];
    DB::rows(connection, sql, &values).await.map(|_| ())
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
            partition: partition
                .map_err(|_| wrong("a partition_index that no topic has"))?
                .map(PartitionIndex),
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
pub(super) async fn identity<DB: Database>(pool: &Pool<DB>) -> sqlx::Result<Option<(String, String)>> {
    let row = DB::rows(&mut *pool.acquire().await?, "SELECT name, outbox_id FROM semel_outbox_relay", &[])
        .await?
        .pop();
    row.map(|row| Ok((required(DB::text(&row, 0))?, required(DB::text(&row, 1))?))).transpose()
}

/// Gives the outbox a name and an id, unless it has them; those that it has then.
pub(super) async fn christen<DB: Database>(pool: &Pool<DB>, name: &str) -> sqlx::Result<(String, String)> {
    let sql =
        "INSERT INTO semel_outbox_relay (one, name, outbox_id) VALUES (1, $1, $2) ON CONFLICT DO NOTHING";
    let id = RealEntropy.uuid().to_string();
    DB::rows(&mut *pool.acquire().await?, sql, &[name.into(), id.as_str().into()]).await?;
    identity(pool).await?.ok_or(sqlx::Error::RowNotFound)
}

/// The batch that is sealed; if none is, the oldest `rows_max` rows become one. `None`: the outbox is empty.
///
/// A batch is named at random and not counted: after a restore a number would come again, and new rows pass for sent.
pub(super) async fn seal<DB: Database>(pool: &Pool<DB>, rows_max: u32) -> sqlx::Result<Option<String>> {
    // An idle relay writes nothing.
    if DB::rows(&mut *pool.acquire().await?, "SELECT id FROM semel_outbox LIMIT 1", &[]).await?.is_empty() {
        return Ok(None);
    }
    let new = RealEntropy.uuid().to_string();
    let mut work = database::begin_durable(pool, IDLE).await?;
    let sql = "UPDATE semel_outbox_relay SET batch = COALESCE(batch, $1) RETURNING batch";
    let row =
        DB::rows(&mut work, sql, &[new.as_str().into()]).await?.pop().ok_or(sqlx::Error::RowNotFound)?;
    let batch = required(DB::text(&row, 0))?;
    if batch == new {
        let sql = "UPDATE semel_outbox SET batch = $1 WHERE id IN (SELECT id FROM semel_outbox ORDER BY id LIMIT $2)";
        DB::rows(&mut work, sql, &[new.as_str().into(), i64::from(rows_max).into()]).await?;
    }
    tracing::trace!(step = "sealing");
    work.commit().await?;
    Ok(Some(batch))
}

/// By id.
pub(super) async fn entries<DB: Database>(pool: &Pool<DB>, batch: &str) -> Result<Vec<Entry>, Error> {
    let mut connection = pool.acquire().await?;
    let [key, value] = ["record_key", "record_value"].map(|column| as_bytes::<DB>(&connection, column));
    let sql = format!(
        "SELECT id, topic, partition_index, {key}, {value}, headers, timestamp_ms FROM semel_outbox WHERE batch = $1 ORDER BY id"
    );
    DB::rows(&mut connection, &sql, &[batch.into()]).await?.iter().map(Entry::read::<DB>).collect()
}

/// Deletes a batch that the log has; how many rows it had.
pub(super) async fn delete<DB: Database>(pool: &Pool<DB>, batch: &str) -> sqlx::Result<usize> {
    let mut work = database::begin(pool, IDLE).await?;
    let batch = [batch.into()];
    DB::rows(&mut work, "UPDATE semel_outbox_relay SET batch = NULL WHERE batch = $1", &batch).await?;
    let rows =
        DB::rows(&mut work, "DELETE FROM semel_outbox WHERE batch = $1 RETURNING id", &batch).await?.len();
    tracing::trace!(step = "deleting");
    work.commit().await?;
    Ok(rows)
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
        let pool = sqlx::sqlite::SqlitePoolOptions::new()
            .max_connections(1)
            .connect("sqlite::memory:")
            .await
            .unwrap();
        crate::create_tables(&pool).await.unwrap();
        christen(&pool, "outbox").await.unwrap();
        let script = "PRAGMA synchronous = NORMAL; CREATE TABLE seen (level INTEGER);
            CREATE TRIGGER sealed AFTER UPDATE ON semel_outbox BEGIN INSERT INTO seen SELECT * FROM pragma_synchronous; END;
            INSERT INTO semel_outbox (topic) VALUES ('t')";
        sqlx::raw_sql(script).execute(&pool).await.unwrap();
        assert!(seal(&pool, 10).await.unwrap().is_some());
        let levels: Vec<i64> = sqlx::query_scalar("SELECT level FROM seen").fetch_all(&pool).await.unwrap();
        assert_eq!(levels, [3], "EXTRA");
    }

    #[test]
    fn other_json_is_no_headers() {
        for text in ["", "{}", r#"[["a"]]"#, r#"[["a", 1]]"#, r#"[["a", [256]]]"#, r#"[[null, "a"]]"#] {
            assert_eq!(read_headers(text), None, "{text}");
        }
    }
}
