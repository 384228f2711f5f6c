//! What a [`Consumer`](crate::Consumer) may be told.

use std::time::Duration;

use semel_client_core::consumer::{Config as CoreConfig, GroupProtocol, Reset};
use semel_model::Millis;

use crate::{Config, Isolation};

/// How a consumer reads, commits, and is a member of its group. The names in brackets are Kafka's.
///
/// ```
/// use semel_client::ConsumerConfig;
/// use std::time::Duration;
///
/// let config = ConsumerConfig {
///     max_poll_interval: Duration::from_secs(30),
///     ..ConsumerConfig::group("billing")
/// };
/// assert_eq!(config.group_id.as_deref(), Some("billing"));
/// ```
#[derive(Clone, Debug)]
pub struct ConsumerConfig {
    /// The group that shares the partitions and keeps the positions (`group.id`). `None`: partitions can only be assigned by
    /// hand, and nothing is committed.
    pub group_id: Option<String>,
    /// Static membership (`group.instance.id`): who comes back under this name within the session timeout gets its partitions
    /// again, without a rebalance. No two live consumers may share it.
    pub instance_id: Option<String>,
    /// Where this consumer runs (`client.rack`).
    pub rack: Option<String>,
    /// Who assigns partitions, and how. The coordinator, unless told otherwise.
    pub protocol: GroupProtocol,
    /// Where to begin in a partition without a committed position, or whose records at the position are gone
    /// (`auto.offset.reset`). Unlike Kafka, the former is the beginning and the latter an error: nothing is skipped unasked.
    pub reset: Reset,
    /// How often the positions of handled records are committed (`auto.commit.interval.ms`); they also are before partitions
    /// are given up. `None`: only by hand (`enable.auto.commit=false`). 5 s.
    pub auto_commit: Option<Duration>,
    /// Which records are seen (`isolation.level`). Committed ones, unlike Kafka.
    pub isolation: Isolation,
    /// The most records of one poll (`max.poll.records`). At least 1; 500.
    pub max_poll_records: usize,
    /// How long the records of one poll may be handled (`max.poll.interval.ms`), and so how long a rebalance may take. After
    /// that the partitions are given to others. 5 min.
    pub max_poll_interval: Duration,
    /// How long a member of a classic group may be silent (`session.timeout.ms`); the coordinator knows it for the others. 45 s.
    pub session_timeout: Duration,
    /// Between two heartbeats of a classic group's member (`heartbeat.interval.ms`). 3 s.
    pub heartbeat_interval: Duration,
    /// Records read ahead, for all partitions together, as they are on the wire. Each partition has an equal share, so that one
    /// whose records wait holds up no other. 64 MiB.
    pub buffer_bytes: usize,
    /// The most that is asked for from one partition at once (`max.partition.fetch.bytes`). 1 MiB.
    pub fetch_bytes: usize,
}

impl Default for ConsumerConfig {
    fn default() -> Self {
        let core = CoreConfig::default();
        Self {
            group_id: None,
            instance_id: None,
            rack: None,
            protocol: core.protocol,
            reset: core.reset,
            auto_commit: core.auto_commit.map(Millis::duration),
            isolation: Isolation::default(),
            max_poll_records: 500,
            max_poll_interval: core.max_poll_interval.duration(),
            session_timeout: core.session_timeout.duration(),
            heartbeat_interval: core.heartbeat_interval.duration(),
            buffer_bytes: core.buffer_bytes,
            fetch_bytes: core.fetch_bytes,
        }
    }
}

impl ConsumerConfig {
    /// The defaults for a member of a group.
    ///
    /// ```
    /// assert!(semel_client::ConsumerConfig::group("billing").auto_commit.is_some());
    /// ```
    #[must_use]
    pub fn group(group_id: &str) -> Self {
        Self { group_id: Some(group_id.to_owned()), ..Self::default() }
    }

    pub(super) fn to_core(&self, cluster: &Config) -> CoreConfig {
        let name = |name: &Option<String>| name.as_deref().map(Into::into);
        CoreConfig {
            group_id: name(&self.group_id),
            instance_id: name(&self.instance_id),
            rack: name(&self.rack),
            protocol: self.protocol.clone(),
            reset: self.reset,
            auto_commit: self.auto_commit.map(Millis::of),
            max_poll_interval: Millis::of(self.max_poll_interval),
            session_timeout: Millis::of(self.session_timeout),
            heartbeat_interval: Millis::of(self.heartbeat_interval),
            buffer_bytes: self.buffer_bytes,
            fetch_bytes: self.fetch_bytes,
            request_timeout: Millis::of(cluster.request_timeout),
            commit_timeout: Millis::of(cluster.operation_timeout),
            backoff_first: Millis::of(cluster.backoff_first).max(Millis(1)),
            backoff_max: Millis::of(cluster.backoff_max).max(Millis(1)),
            ..CoreConfig::default()
        }
    }
}
