//! A sink's rows: positions with their fence, and the journal.

use std::collections::BTreeMap;

use semel_client::{Offset, TopicPartition};
use semel_model::TopicId;
use sqlx::Pool;

use crate::{
    DEFAULT_TIMEOUT, Database, Error,
    database::{Value, required},
    session::{Session, TimedPool},
};

const WHERE: &str = "WHERE sink = $1 AND topic = $2 AND partition_index = $3";
const PROGRESS: &str = "SELECT topic, partition_index, topic_id, first_offset, next_offset FROM semel_sink_positions \
                        WHERE sink = $1 ORDER BY topic, partition_index";

/// How far a sink has come: the next offset of each partition that it has ever had.
///
/// Errors: [`Error::Database`], also after [`DEFAULT_TIMEOUT`] without an answer.
///
/// ```no_run
/// # async fn example(pool: sqlx::PgPool) -> Result<(), semel_sql::Error> {
/// for (partition, next) in semel_sql::positions(&pool, "ledger").await? {
///     println!("{partition} is booked up to {next}");
/// }
/// # Ok(())
/// # }
/// ```
pub async fn positions<DB: Database>(
    pool: &Pool<DB>,
    sink: &str,
) -> Result<BTreeMap<TopicPartition, Offset>, Error> {
    Ok(stored_positions(&TimedPool::new(pool.clone(), DEFAULT_TIMEOUT)?, sink).await?)
}

pub(super) async fn stored_positions<DB: Database>(
    pool: &TimedPool<DB>,
    sink: &str,
) -> sqlx::Result<BTreeMap<TopicPartition, Offset>> {
    let all = read_progress::<DB>(&pool.query(PROGRESS, &[sink.into()]).await?)?;
    Ok(all.into_iter().map(|one| (one.partition, one.next)).collect())
}

/// A row of the positions.
pub(crate) struct Progress {
    pub(crate) partition: TopicPartition,
    /// The column `topic_id`.
    pub(crate) log_id: String,
    /// Where the sink once began.
    pub(crate) first: Offset,
    pub(crate) next: Offset,
}

/// So many records were applied from `first` (inclusive) to `next` (exclusive).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) first: Offset,
    pub(crate) next: Offset,
    pub(crate) records: i64,
}

/// What a writer last saw in a partition's row. It may write for as long as the row says the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) epoch: i64,
    /// The log that the offsets are in; `None` if the cluster's id for it is malformed.
    pub(super) log_id: Option<TopicId>,
    pub(super) first: Offset,
    pub(super) next: Offset,
}

pub(crate) async fn progress<DB: Database>(pool: &TimedPool<DB>, sink: &str) -> sqlx::Result<Vec<Progress>> {
    read_progress::<DB>(&pool.query_retrying(PROGRESS, &[sink.into()]).await?)
}

fn read_progress<DB: Database>(rows: &[DB::Row]) -> sqlx::Result<Vec<Progress>> {
    let read = |row| {
        let index = i32::try_from(required(DB::number(row, 1))?);
        let index = index.map_err(|error| sqlx::Error::Decode(error.into()))?;
        Ok(Progress {
            partition: TopicPartition::new(required(DB::text(row, 0))?, index),
            log_id: required(DB::text(row, 2))?,
            first: offset::<DB>(row, 3)?,
            next: offset::<DB>(row, 4)?,
        })
    };
    rows.iter().map(read).collect()
}

/// The rows of one sink and partition.
#[derive(Clone, Copy)]
pub(crate) struct Rows<'a> {
    pub(crate) sink: &'a str,
    pub(crate) partition: &'a TopicPartition,
}

impl<'a> Rows<'a> {
    /// Raises the epoch, which fences every earlier writer; a new partition begins at `first` of `log_id`. Also returns the log id of the row.
    pub(super) async fn claim<DB: Database>(
        self,
        work: &mut Session<DB>,
        log_id: &'a str,
        first: Offset,
    ) -> sqlx::Result<(Claim, String)> {
        let sql = "INSERT INTO semel_sink_positions AS old (sink, topic, partition_index, topic_id, epoch, first_offset, next_offset) \
                   VALUES ($1, $2, $3, $4, 0, $5, $5) \
                   ON CONFLICT (sink, topic, partition_index) DO UPDATE SET epoch = old.epoch + 1 \
                   RETURNING epoch, first_offset, next_offset, topic_id";
        let values = self.with([log_id.into(), first.get().into()]);
        let row = work.rows(sql, &values).await?.pop().ok_or(sqlx::Error::RowNotFound)?;
        let claim = Claim {
            epoch: required(DB::number(&row, 0))?,
            log_id: TopicId::parse(log_id),
            first: offset::<DB>(&row, 1)?,
            next: offset::<DB>(&row, 2)?,
        };
        if claim.epoch == 0 {
            // Whoever deletes a position begins anew, and so do the epochs.
            work.rows(&format!("DELETE FROM semel_sink_journal {WHERE}"), &self.with([])).await?;
        }
        Ok((claim, required(DB::text(&row, 3))?))
    }

    /// Makes the position one in `log_id`.
    pub(super) async fn move_to_log<DB: Database>(
        self,
        work: &mut Session<DB>,
        log_id: &'a str,
    ) -> sqlx::Result<()> {
        let sql = format!("UPDATE semel_sink_positions SET topic_id = $4 {WHERE}");
        work.rows(&sql, &self.with([log_id.into()])).await.map(drop)
    }

    /// Moves the position and locks its row; `false`: the row is not as `claim` has it. The offset is compared too, for a commit
    /// whose answer was lost and for a database that was restored.
    pub(super) async fn advance<DB: Database>(
        self,
        work: &mut Session<DB>,
        claim: Claim,
        next: Offset,
    ) -> sqlx::Result<bool> {
        let sql = format!(
            "UPDATE semel_sink_positions SET next_offset = $6 {WHERE} AND epoch = $4 AND next_offset = $5 RETURNING epoch"
        );
        let values = self.with([claim.epoch, claim.next.get(), next.get()].map(Value::from));
        Ok(!work.rows(&sql, &values).await?.is_empty())
    }

    /// Adds to what the journal has of an epoch.
    pub(super) async fn note<DB: Database>(
        self,
        work: &mut Session<DB>,
        epoch: i64,
        span: Span,
    ) -> sqlx::Result<()> {
        let sql = "INSERT INTO semel_sink_journal AS old (sink, topic, partition_index, epoch, first_offset, next_offset, records) \
                   VALUES ($1, $2, $3, $4, $5, $6, $7) \
                   ON CONFLICT (sink, topic, partition_index, epoch) DO UPDATE SET next_offset = $6, records = old.records + $7";
        let values = self.with([epoch, span.first.get(), span.next.get(), span.records].map(Value::from));
        work.rows(sql, &values).await.map(|_| ())
    }

    /// By first offset.
    pub(crate) async fn journal<DB: Database>(self, pool: &TimedPool<DB>) -> sqlx::Result<Vec<Span>> {
        let sql = format!(
            "SELECT first_offset, next_offset, records FROM semel_sink_journal {WHERE} ORDER BY first_offset"
        );
        let rows = pool.query_retrying(&sql, &self.with([])).await?;
        let read = |row| {
            let records = required(DB::number(row, 2))?;
            Ok(Span { first: offset::<DB>(row, 0)?, next: offset::<DB>(row, 1)?, records })
        };
        rows.iter().map(read).collect()
    }

    /// The key as `$1` to `$3`, and more.
    fn with<const N: usize>(self, more: [Value<'a>; N]) -> Vec<Value<'a>> {
        let TopicPartition { topic, partition } = self.partition;
        let key = [self.sink.into(), (&**topic).into(), i64::from(partition.get()).into()];
        key.into_iter().chain(more).collect()
    }
}

pub(crate) fn offset<DB: Database>(row: &DB::Row, column: usize) -> sqlx::Result<Offset> {
    required(DB::number(row, column)).map(Offset)
}
