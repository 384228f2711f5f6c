//! Why a sink, a relay or a verification ended, and which failures time may cure.

use std::{collections::BTreeMap, error::Error as StdError, time::Duration};

use semel_client::{
    ConsumerConfigError, ConsumerError, Offset, PartitionIndex, TopicPartition, TransactionError,
};
use semel_model::causes;
use sqlx::{error::DatabaseError, sqlite::SqliteError};

/// Why it ended. Nothing is lost or doubled by any of these: mend what it names, and start again.
///
/// ```
/// use semel_sql::Error;
///
/// fn needs_a_person(error: &Error) -> bool {
///     !matches!(error, Error::Stalled { .. })
/// }
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A sink's handler failed, and there are no dead letters.
    #[error("the records of {partition} from offset {offset} onwards could not be handled")]
    Handler {
        /// Where they lie.
        partition: TopicPartition,
        /// The first one's.
        offset: Offset,
        /// What the handler returned.
        #[source]
        cause: Box<dyn StdError + Send + Sync>,
    },
    /// The database or the cluster was away for longer than `task_timeout`.
    #[error("no progress for {waited:?}: check the health of the database and the cluster, then try again")]
    Stalled {
        /// Since the first failure.
        waited: Duration,
        /// The last one.
        #[source]
        cause: Box<Error>,
    },
    /// Records were deleted before the sink had them, or the log is shorter than the database remembers.
    #[error(
        "the database is at offset {offset} of {partition}, but the log has offsets {start} to {end}: to skip the missing \
         records, set next_offset in semel_sink_positions"
    )]
    OutOfRange {
        /// Which.
        partition: TopicPartition,
        /// The sink's position.
        offset: Offset,
        /// The log's start, inclusive.
        start: Offset,
        /// Its end, exclusive.
        end: Offset,
    },
    /// The topic was deleted and made again, or this is another cluster, or another restore of the sink's cluster.
    #[error(
        "the database has positions in another topic named {topic}, or in another restore of it. If this is the right cluster, change \
         that topic's rows in semel_sink_positions: for a new topic, delete them to read it from its beginning; after a restore, set \
         topic_id to '{log_id}', and next_offset to the first offset to apply"
    )]
    TopicReplaced {
        /// Its name.
        topic: String,
        /// The id of its log.
        log_id: String,
    },
    /// The cluster was restored from a backup, and has lost records that the sink has applied.
    #[error(
        "topic {topic} was restored from a backup, and has lost records that the sink has applied: those from the offsets below on, and \
         transactions that were open at the cut. If they will be produced again, undo their effects first. If a sink of release 0.1 has \
         already continued after the restore, leave next_offset as it is. To continue, run: {}",
        crate::sink::log::remedy(sink, topic, log_id, continue_at)
    )]
    TopicRestored {
        /// The sink's name.
        sink: String,
        /// The topic's name.
        topic: String,
        /// The id of its restored log.
        log_id: String,
        /// For each partition in which the sink is ahead, the offset from which it neither repeats nor skips a record.
        continue_at: BTreeMap<PartitionIndex, Offset>,
    },
    /// No sink of this name has read anything.
    #[error("this database has no positions of a sink named {sink}")]
    UnknownSink {
        /// As given.
        sink: String,
    },
    /// Relays of two names would not fence each other.
    #[error("this database's outbox is relayed under the name {name}: use that name")]
    OutboxNamedOtherwise {
        /// Which it has.
        name: String,
    },
    /// Two outboxes of one name would take each other's receipts for their own.
    #[error(
        "{receipts} has the receipts of another database: choose another name, or delete that topic if the other database no \
         longer exists. If this is that database, restored from a backup, first delete the rows of semel_outbox that are in their topics"
    )]
    OutboxNameTaken {
        /// The topic.
        receipts: String,
    },
    /// A row of the outbox is no record.
    #[error("row {id} of semel_outbox has {what}: change or delete it")]
    OutboxRow {
        /// Its `id`.
        id: i64,
        /// What is wrong.
        what: &'static str,
    },
    /// A record of the outbox is refused for good. Nothing behind it is sent, as the order is kept.
    #[error(
        "one of the rows {first} to {last} of semel_outbox is refused: change or delete it, or change its topic's settings"
    )]
    OutboxRefused {
        /// The lowest `id` of its batch.
        first: i64,
        /// The highest.
        last: i64,
        /// Why.
        #[source]
        cause: Box<semel_client::Error>,
    },
    /// A sink's handler used a prepared statement that the server lacks, or has from another client. No record is to blame.
    #[error(
        "prepared statements are mixed up, as behind a pooler in transaction mode: give the sink a PgPool of its own with a \
         statement cache, or give every query persistent(false)"
    )]
    PreparedStatement(#[source] Box<dyn StdError + Send + Sync>),
    /// The database says why.
    #[error(transparent)]
    Database(#[from] sqlx::Error),
    /// The cluster says why.
    #[error(transparent)]
    Cluster(#[from] semel_client::Error),
    /// The consumer says why.
    #[error(transparent)]
    Consumer(#[from] ConsumerError),
    /// Above all [`TransactionError::Fenced`]: another relay has taken over.
    #[error(transparent)]
    Transaction(#[from] TransactionError),
    /// A setting is wrong.
    #[error(transparent)]
    Config(#[from] ConsumerConfigError),
    /// A new outbox would write its receipts into an application's topic.
    #[error(
        "the relay keeps its state in the topic {receipts}, which has other records or is not compacted: choose another name, or set \
         cleanup.policy=compact if you created that topic for the relay"
    )]
    OutboxTopicInUse {
        /// The topic.
        receipts: String,
    },
    /// A batch is sealed, and the topic that says whether it was sent has been deleted, emptied or replaced.
    #[error(
        "the topic {receipts} was deleted, emptied or replaced, so the rows of semel_outbox that have a batch may have been sent already: \
         delete those that are in their topics. If the cluster was restored to a time before the relay's first start, also insert all \
         earlier rows again. Then run UPDATE semel_outbox_relay SET batch = NULL; DELETE FROM semel_outbox_progress"
    )]
    OutboxReceiptsLost {
        /// The topic.
        receipts: String,
    },
    /// The log has a later batch than the database knows of.
    #[error(
        "the database has gone back, by a restore or a failover, so rows of semel_outbox may have been sent already: delete those that \
         are in their topics, and then run UPDATE semel_outbox_relay SET batch = NULL; DELETE FROM semel_outbox_progress"
    )]
    OutboxBehindLog,
    /// The database has deleted batches of which the log has no receipt.
    #[error(
        "{receipts} lacks the last {batches} batches that were sent. If the cluster was restored, their rows are lost: insert them into \
         semel_outbox again. Then run UPDATE semel_outbox_relay SET batch = NULL; DELETE FROM semel_outbox_progress"
    )]
    OutboxAheadOfLog {
        /// The topic.
        receipts: String,
        /// How many are missing.
        batches: i64,
    },
}

impl Error {
    /// Whether the same may go through later.
    pub(crate) fn is_retriable(&self) -> bool {
        match self {
            Self::Database(error) => is_passing(error),
            Self::Handler { cause, .. } => is_passing(&**cause),
            Self::Cluster(error) => error.is_retriable(),
            Self::Transaction(error) => {
                !matches!(error, TransactionError::Fenced(_) | TransactionError::Fatal(_))
            }
            _ => false,
        }
    }
}

/// Whether an error, or one of its causes, is trouble of the database's that says nothing about the statement.
pub(crate) fn is_passing(error: &(dyn StdError + 'static)) -> bool {
    causes::chain(error).any(|error| {
        if let Some(said) = error.downcast_ref::<Box<dyn DatabaseError>>() {
            let code = said.code().unwrap_or_default();
            let is_sqlite = said.try_downcast_ref::<SqliteError>().is_some();
            return if is_sqlite { passes_in_sqlite(&code) } else { passes_in_postgres(&code) };
        }
        matches!(
            error.downcast_ref(),
            Some(sqlx::Error::Io(_) | sqlx::Error::Protocol(_) | sqlx::Error::PoolTimedOut)
        )
    })
}

/// Whether an error, or one of its causes, is PostgreSQL's about a prepared statement that is missing or is there already.
pub(crate) fn is_about_prepared_statement(error: &(dyn StdError + 'static)) -> bool {
    let mut said = causes::chain(error).filter_map(|error| error.downcast_ref::<Box<dyn DatabaseError>>());
    said.any(|said| matches!(said.code().as_deref(), Some("26000" | "42P05")))
}

/// By SQLSTATE: connection, deadlock or serialization, resources, shutdown, I/O; a lock's or an idle transaction's time-out, and a
/// primary that has become a standby.
fn passes_in_postgres(code: &str) -> bool {
    ["08", "40", "53", "57", "58", "55P03", "25P03", "25006"].iter().any(|class| code.starts_with(class))
}

/// By the low byte of an extended result code: BUSY, LOCKED, NOMEM, IOERR, FULL.
fn passes_in_sqlite(code: &str) -> bool {
    code.parse::<u32>().is_ok_and(|code| matches!(code & 0xff, 5 | 6 | 7 | 10 | 13))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_wrong_with_a_statement_does_not_pass() {
        for (code, passes) in
            [("40P01", true), ("57P01", true), ("53100", true), ("23505", false), ("25P02", false)]
        {
            assert_eq!(passes_in_postgres(code), passes, "{code}");
        }
        for (code, passes) in
            [("5", true), ("517", true), ("13", true), ("2067", false), ("1", false), ("", false)]
        {
            assert_eq!(passes_in_sqlite(code), passes, "{code}");
        }
    }
}
