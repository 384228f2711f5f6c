//! What an [`ExactlyOnceSink`](super::ExactlyOnceSink) may be told.

use std::time::Duration;

use semel_client::{ConsumerConfig, DeadLetters};

/// How a sink reads, and what it does about failures.
///
/// ```
/// use semel_client::DeadLetters;
/// use semel_sql::SinkConfig;
///
/// let config = SinkConfig { dead_letters: Some(DeadLetters::to("payments.dead")), ..SinkConfig::new("ledger", ["payments"]) };
/// ```
#[derive(Clone, Debug)]
pub struct SinkConfig {
    /// What is read.
    pub topics: Vec<String>,
    /// How it is read. Its group is the sink's name: all of one name share the partitions, and must share the database. Only
    /// committed records are read, and `reset` only says where a partition begins that the database has never heard of.
    pub consumer: ConsumerConfig,
    /// What becomes of records that can't be handled. They go into the database's outbox, in one transaction with their position,
    /// and an [`OutboxRelay`](crate::OutboxRelay) takes them to their topic. `None`: the first of them ends the sink.
    pub dead_letters: Option<DeadLetters>,
    /// How long the handler may leave its transaction without a statement, until PostgreSQL ends it: so long a process that stands
    /// still, or a lost connection, holds its successor up. With SQLite it does until it goes on or is killed. 60 s.
    pub idle_timeout: Duration,
    /// How long the database may be away, until the sink ends with [`Error::Stalled`](crate::Error::Stalled). 5 min.
    pub task_timeout: Duration,
}

impl SinkConfig {
    /// The defaults for a sink of this name, which is its consumer group's too.
    ///
    /// ```
    /// let config = semel_sql::SinkConfig::new("ledger", ["payments"]);
    /// assert_eq!(config.consumer.group_id.as_deref(), Some("ledger"));
    /// ```
    #[must_use]
    pub fn new<T: Into<String>>(name: &str, topics: impl IntoIterator<Item = T>) -> Self {
        Self {
            topics: topics.into_iter().map(Into::into).collect(),
            consumer: ConsumerConfig::group(name),
            dead_letters: None,
            idle_timeout: Duration::from_secs(60),
            task_timeout: Duration::from_secs(5 * 60),
        }
    }
}
